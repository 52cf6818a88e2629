//! The properties of correlated mode. The checks only query and send; they repair nothing.

use super::clients::SEND_TIMEOUT;
use super::servers::{FLUSH_INTERVAL_MAX, SERVERS, Servers};
use crate::producers::{TOPIC, topic_config};
use client::Admin;
use protocol::body::controller::ReplicasInfo;
use protocol::body::topic::TopicConfig;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The time in which a group must repair itself. It covers a TCP timeout and a registration period.
const REPAIR_LIMIT: Duration = Duration::from_secs(60);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) const SERVED_DEGRADED: &str = "group served with a replica down";

impl Servers<'_> {
    pub(super) fn set_up(&mut self) -> Result<(), String> {
        for (index, group) in self.groups.clone().into_iter().enumerate() {
            let started = self.eventually(|servers| {
                servers.check_in_sync(index)?;
                let master = servers.find_master(index)?;
                let topic = TopicConfig {
                    read_queue_nums: group.plan.shards,
                    write_queue_nums: group.plan.shards,
                    ..topic_config(TOPIC)
                };
                group.route.replace(master.clone());
                let created = servers.call(async move |client| Admin::new(&client).create_topic(&master, &topic).await);
                created.map_err(|error| error.to_string())
            });
            started.map_err(|problem| format!("the cluster failed to start: {problem}"))?;
            self.simulation
                .on(self.client_node, || group.start_clients(self.plan.elected));
        }
        // Lets the topics become durable.
        self.wait(FLUSH_INTERVAL_MAX + POLL_INTERVAL);
        Ok(())
    }

    /// Repeats `check` until it passes; returns its last error after [`REPAIR_LIMIT`].
    pub(super) fn eventually<T>(&mut self, check: impl Fn(&mut Self) -> Result<T, String>) -> Result<T, String> {
        let began = self.simulation.now();
        loop {
            let (outcome, waited) = (check(self), self.simulation.now() - began);
            if outcome.is_ok() || waited >= REPAIR_LIMIT {
                return outcome;
            }
            self.wait(POLL_INTERVAL.max(waited / 8));
        }
    }

    /// The servers whose name server is in service.
    pub(super) fn live_name_servers(&self) -> Vec<usize> {
        self.select(|process| process.group.is_none() && process.boots_at.is_some())
    }

    pub(super) fn at_controllers(&mut self, group: usize) -> Result<ReplicasInfo, String> {
        let address = self.processes[self.pick(&self.live_name_servers())].address.clone();
        let name = self.plan.groups[group].name;
        let info = self.call(async move |client| Admin::new(&client).replicas(&address, &[name.to_owned()]).await);
        let found = info
            .map_err(|error| error.to_string())?
            .replicas_info_table
            .remove(name);
        found.ok_or_else(|| "the controllers do not know the group".to_owned())
    }

    /// The server of the controllers' leader.
    pub(super) fn leader(&mut self) -> Result<usize, String> {
        self.eventually(|servers| {
            let address = servers.processes[servers.pick(&servers.live_name_servers())]
                .address
                .clone();
            let metadata = servers.call(async move |client| Admin::new(&client).controller_metadata(&address).await);
            let id = metadata.map_err(|error| error.to_string())?.controller_leader_id;
            let leader = (0..SERVERS).find(|server| id == Some(format!("n{}", server + 1)));
            leader.ok_or_else(|| "the controllers have no leader".to_owned())
        })
    }

    /// Updates [`Servers::masters`] and returns the master's address.
    fn find_master(&mut self, group: usize) -> Result<String, String> {
        let mut members = self.members(group);
        if self.plan.elected {
            let address = self.at_controllers(group)?.master_address;
            members.retain(|index| Some(&self.processes[*index].address) == address.as_ref());
        }
        let master = members
            .first()
            .filter(|index| self.processes[**index].boots_at.is_some());
        self.masters[group] = *master.ok_or("there is no master")?;
        Ok(self.processes[self.masters[group]].address.clone())
    }

    fn check_in_sync(&mut self, group: usize) -> Result<(), String> {
        for index in self.members(group) {
            let process = &self.processes[index];
            if !self.is_running(index) || !process.state.ready.get() {
                return Err(format!(
                    "{} does not serve: {:?}",
                    process.name,
                    process.state.failure.borrow()
                ));
            }
        }
        if self.plan.elected {
            let in_sync = self.at_controllers(group)?.in_sync_replicas;
            let alive = in_sync.iter().filter(|replica| replica.alive);
            let alive: Vec<&String> = alive.map(|replica| &replica.broker_address).collect();
            if alive.len() < self.plan.groups[group].replicas {
                return Err(format!("only {alive:?} are in sync"));
            }
        }
        let master = self.find_master(group)?;
        for index in self.select(|process| process.group == Some(group) && process.address != master) {
            let address = self.processes[index].address.clone();
            let info = self.call(async move |client| Admin::new(&client).runtime_info(&address).await);
            let info = info.map_err(|error| error.to_string())?;
            if info.get("slaveCopies").is_none_or(|replicates| replicates != "true") {
                return Err(format!("{} does not replicate", self.processes[index].name));
            }
        }
        Ok(())
    }

    pub(super) fn routed_master(&mut self, group: usize, server: usize) -> Result<String, String> {
        let group = Rc::clone(&self.groups[group]);
        self.call(async move |client| group.routed_master(&client, server).await)
    }

    /// The master is in a route, accepts a send to each queue, and serves all that the group owes.
    fn check_serving(&mut self, group: usize) -> Result<(), String> {
        let master = self.find_master(group)?;
        let mut name_servers = self.live_name_servers().into_iter();
        if !name_servers.any(|server| self.routed_master(group, server).as_ref() == Ok(&master)) {
            return Err(format!("no route has the master {master}"));
        }
        let group = Rc::clone(&self.groups[group]);
        self.call(async move |client| {
            let (mut missing, mut served) = (group.owed(), BTreeSet::new());
            for queue_id in 0..group.plan.shards {
                group.send(&client, &master, queue_id).await?;
                let mut queue_offset = 0;
                loop {
                    let (messages, next) = group
                        .pull(&client, &master, (queue_id, queue_offset), Duration::ZERO)
                        .await?;
                    served.extend(messages);
                    if next <= std::mem::replace(&mut queue_offset, next) {
                        break;
                    }
                }
            }
            missing.retain(|id, place| !served.contains(&(*id, *place)));
            missing.first_key_value().map_or(Ok(()), |first| {
                Err(format!(
                    "{master} lacks {} messages that reached a disk, such as {first:?}",
                    missing.len()
                ))
            })
        })
    }

    pub(super) fn has_everything(&self, group: usize, index: usize) -> bool {
        let stored = self.stored(index);
        self.groups[group].owed().keys().all(|id| stored.contains(id))
    }

    /// While the failed processes stay down, each group serves unless the survivors justify a refusal.
    pub(super) fn verify_survivors_serve(&mut self) -> Result<(), String> {
        for (group, plan) in self.plan.groups.iter().enumerate() {
            let survivors = self.select(|process| process.group == Some(group) && process.boots_at.is_some());
            let may_have_master = match self.plan.elected {
                true => self.live_name_servers().len() > SERVERS / 2,
                false => survivors.contains(&self.masters[group]),
            };
            if !may_have_master || survivors.len() < plan.copies {
                continue;
            }
            match self.eventually(|servers| servers.check_serving(group)) {
                Ok(()) if survivors.len() < plan.replicas => self.mark(SERVED_DEGRADED),
                Err(problem) if survivors.iter().any(|index| self.has_everything(group, *index)) => {
                    return Err(format!(
                        "group {} refuses although a survivor has every message: {problem}",
                        plan.name
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Starts the processes that are down. Each group must then serve, with every message on every replica.
    pub(super) fn verify_repair(&mut self) -> Result<(), String> {
        let last_boot = self.boot(Duration::from_millis(500));
        self.wait(last_boot);
        for (group, plan) in self.plan.groups.iter().enumerate() {
            let repaired = self.eventually(|servers| {
                servers.check_in_sync(group)?;
                servers.check_serving(group)?;
                // A send may have succeeded only because the master has since removed a slave whose packets are late.
                servers.check_in_sync(group)?;
                let mut members = servers.members(group).into_iter();
                let lagging = members.find(|index| !servers.has_everything(group, *index));
                lagging.map_or(Ok(()), |index| {
                    Err(format!("{} lacks messages", servers.processes[index].name))
                })
            });
            repaired.map_err(|problem| format!("group {} did not repair itself: {problem}", plan.name))?;
        }
        Ok(())
    }

    /// Waits until all name servers and clients know the masters, so that no earlier incident fails a send.
    pub(super) fn await_routes(&mut self) -> Result<(), String> {
        for group in &self.groups {
            group.generation.update(|before| before + 1);
        }
        self.eventually(|servers| {
            for group in 0..servers.groups.len() {
                let master = servers.find_master(group)?;
                for server in 0..SERVERS {
                    if servers.routed_master(group, server)? != master
                        || *servers.groups[group].route.borrow() != master
                    {
                        return Err(format!("not all routes have the master {master}"));
                    }
                }
            }
            Ok(())
        })
    }

    /// Performs planned maintenance, during which no send to these groups may fail.
    pub(super) fn without_failed_sends(
        &mut self,
        groups: &[usize],
        maintain: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let first_ids = self.groups.each_ref().map(|group| group.next_id.get());
        maintain(self)?;
        for index in groups {
            let group = Rc::clone(&self.groups[*index]);
            let sent = first_ids[*index]..group.next_id.get();
            self.wait_until(SEND_TIMEOUT, |_simulation| {
                group.in_flight.borrow().range(sent.clone()).next().is_none()
            });
            if let Some((id, error)) = group.last_failure.take().filter(|(id, _error)| *id >= sent.start) {
                return Err(format!(
                    "group {} failed send {id} during planned maintenance: {error}",
                    group.plan.name
                ));
            }
        }
        Ok(())
    }
}
