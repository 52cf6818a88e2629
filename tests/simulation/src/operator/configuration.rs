//! Configuration changes of running brokers.

use super::faults::CLOCK_OFFSET_MAX;
use super::site::{HOUR, Site, Stop};
use super::tiered::RETENTION_KEY;
use super::topics::LMQ_KEYS;
use remoting::config_table::{Key, Kind, Status};
use std::collections::BTreeMap;

/// Changing these removes messages by design.
const DESTRUCTIVE: [&str; 5] = [
    RETENTION_KEY,
    "transactionCheckMax",
    "fileReservedTime",
    "timerMaxDelaySec",
    "tieredStoreDropWhenDiskFull",
];

impl Site {
    /// Returns whether the broker has confirmed the change.
    pub(super) fn update_config(&self, index: usize, key: &'static str, value: &str) -> bool {
        let (link, address, value) = (
            self.link.clone(),
            self.machines[index].address.clone(),
            value.to_owned(),
        );
        self.call(async move {
            let updated = link.admin().update_broker_config(&address, &[(key, &value)]).await;
            link.accept(&address, updated).is_some()
        })
    }

    /// A broker's configuration and its id in the group.
    fn settings_of(&self, index: usize) -> Option<BTreeMap<String, String>> {
        let (link, address) = (self.link.clone(), self.machines[index].address.clone());
        self.call(async move {
            let mut settings = link.accept(&address, link.admin().broker_config(&address).await)?;
            let epochs = link.admin().epochs(&address).await.ok();
            // A master reports 0, and an election may take effect between two requests.
            let is_master =
                async || Some(link.admin().runtime_info(&address).await.ok()?.get("electedAs")? == "master");
            let id = epochs.map(|epochs| epochs.broker_id);
            if id != Some(0) || is_master().await == Some(false) {
                settings.extend(id.map(|id| ("id in the group".to_owned(), id.to_string())));
            }
            Some(settings)
        })
    }

    fn other_value(&self, key: &Key, current: &str) -> Option<String> {
        match key.kind {
            Kind::Bool => Some((current != "true").to_string()),
            Kind::Choice(words) => self.pick(words).map(str::to_owned),
            Kind::Int { min, max } => {
                let current: i64 = current.parse().ok()?;
                let value = self.pick(&[current / 2, current.saturating_add(1), current.saturating_mul(2)])?;
                Some(value.clamp(min, max).to_string())
            }
            _ => Some(current.to_owned()),
        }
    }

    fn is_destructive(&self, key: &str) -> bool {
        DESTRUCTIVE.contains(&key)
            || key == "cleanFileForciblyEnable" && !self.plan.cleans_forcibly
            || LMQ_KEYS.contains(&key) && self.plan.has_lmqs()
    }

    /// Changes any key for a while, and checks that nothing else changes with it.
    pub(super) fn configure(&mut self) -> Result<(), Stop> {
        let index = self.pick(&self.members()).unwrap_or(0);
        let keys = broker::config::table().keys.iter();
        let keys =
            keys.filter(|key| key.updatable && matches!(key.status, Status::Used) && !self.is_destructive(key.name));
        let key = self.pick(&keys.collect::<Vec<_>>()).expect("some keys are updatable");
        let Some(mut before) = self.settings_of(index) else {
            return Ok(());
        };
        let Some(current) = before.remove(key.name) else {
            return Ok(());
        };
        let Some(value) = self.other_value(key, &current) else {
            return Ok(());
        };
        self.note(format!("{} {}={value}", self.machines[index].name, key.name));
        let started = self.machines[index].started;
        self.update_config(index, key.name, &value);
        let mut after = self.settings_of(index).unwrap_or_default();
        if self.plan.controllers > 0 {
            // These show the elected role, which can change at any time.
            after.retain(|name, _value| !["brokerId", "brokerRole"].contains(&name.as_str()));
        }
        let changed = before
            .iter()
            .find(|(name, value)| after.get(*name).is_some_and(|after| after != *value));
        if let Some((name, old)) = changed.filter(|_change| started == self.machines[index].started) {
            let (key, new) = (key.name, &after[name]);
            return Err(Stop::Failed(format!(
                "side effect: updating {key} changed {name} from {old} to {new}"
            )));
        }
        self.wait(self.draw_ms(1_500));
        self.restore_config(index, key.name, &current);
        Ok(())
    }

    /// A broker that cannot be reached gets the value from its file when it is restarted.
    pub(super) fn restore_config(&mut self, index: usize, key: &'static str, value: &str) {
        if !self.update_config(index, key, value) {
            self.kill(index);
        }
    }

    /// Sets `fileReservedTime` on all machines.
    pub(super) fn set_retention(&mut self, hours: u32) {
        self.allow_retention(hours);
        if let Some((_master, shortest)) = &mut self.ledger.borrow_mut().fixed_master {
            *shortest = (hours * HOUR).min(*shortest);
        }
        self.set_everywhere("fileReservedTime", hours);
    }

    fn allow_retention(&self, hours: u32) {
        let retention = &mut self.ledger.borrow_mut().retention;
        retention.shortest = retention.shortest.min(hours * HOUR);
    }

    /// Sets a key on all machines. Returns true if that was at run time, and false if by a restart.
    pub(super) fn set_everywhere(&mut self, key: &'static str, hours: u32) -> bool {
        for machine in &mut self.machines {
            machine.overrides.insert(key, hours.to_string());
        }
        let live = self.draw(2) == 0;
        self.note(if live { "(live)" } else { "(by restart)" });
        for index in self.members() {
            if live {
                self.restore_config(index, key, &hours.to_string());
            } else {
                self.stop(index);
            }
        }
        live
    }

    /// The slave's own log may then expire earlier. The shared history may not, even after its promotion and a restart.
    pub(super) fn misconfigure_slave(&mut self) -> Result<(), Stop> {
        if self.members().len() < 2 {
            return Ok(());
        }
        self.settle_with_bucket()?;
        let mut slaves = self.members();
        slaves.retain(|index| *index != self.master);
        let index = self.pick(&slaves).expect("there are two members");
        self.note(self.machines[index].name.clone());
        match self.draw(if self.plan.tiering.is_some() { 5 } else { 2 }) {
            0 => {
                self.note("clock");
                let sign = self.pick(&[1, 1, -1]).unwrap_or(1);
                self.set_clock(index, sign * CLOCK_OFFSET_MAX.as_secs().cast_signed() * 1_000);
            }
            1 => {
                self.allow_retention(1);
                self.set_on_slave(index, "fileReservedTime", "1");
            }
            2 => self.set_on_slave(index, RETENTION_KEY, "1"),
            _ => self.set_on_slave(index, RETENTION_KEY, "0"),
        }
        if self.plan.controllers > 0 && self.draw(3) > 0 {
            self.settle()?;
            if self.broker_id(index).and_then(|id| self.elect_id(id)).is_some() {
                self.note("(elected)");
                self.mark("slave with other settings promoted");
            }
        }
        Ok(())
    }

    fn set_on_slave(&mut self, index: usize, key: &'static str, value: &str) {
        self.note(format!("{key}={value}"));
        self.machines[index].overrides.insert(key, value.to_owned());
        if self.draw(2) == 0 {
            self.note("(live)");
            self.restore_config(index, key, value);
        } else {
            self.stop(index);
        }
    }

    pub(super) fn drain_broker(&mut self) {
        let index = self.pick(&self.members()).unwrap_or(0);
        self.note(self.machines[index].name.clone());
        self.update_config(index, "brokerPermission", "4");
        self.wait(self.draw_ms(2_000));
        self.restore_config(index, "brokerPermission", "6");
    }
}
