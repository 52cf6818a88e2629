//! Returns the cluster to health after the faults, using only the remedies that the logs name.

use super::ledger::{self, Id, Kind, MARKER, Sent};
use super::logs::Line;
use super::machines::BROKER_MACHINES;
use super::producers::probe;
use super::site::{Site, Stop};
use super::topics::{BULK, QUEUES_MAX};
use broker::metrics::Health;

use runtime::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that the cluster gets to recover by itself before the operator helps.
const PATIENCE: Duration = Duration::from_secs(4);
/// The rounds outlast one registration period of 30 s, for which a name server that lost power knows no master.
const ROUNDS: usize = 10;

/// The replication state that a broker reports.
#[derive(Debug)]
struct Replica {
    is_master: bool,
    in_sync: bool,
    epoch: Option<String>,
}

impl Site {
    /// Ends all faults and waits until the cluster is healthy.
    pub(super) fn settle(&mut self) -> Result<(), Stop> {
        self.end_faults();
        self.await_healthy()
    }

    pub(super) fn await_healthy(&mut self) -> Result<(), Stop> {
        let (began, mut problem) = (self.now(), String::new());
        for round in 0..ROUNDS {
            match self.eventually(PATIENCE, Site::check_health) {
                Ok(()) => return Ok(()),
                Err(found) => problem = found,
            }
            self.simulation.on(self.client_node, || {
                tracing::info!(error = problem, "the cluster is not healthy")
            });
            self.restart_fenced(round);
            self.replace_refused_slaves();
            self.confirm_survivor(began);
        }
        let refused = self.servers().into_iter().any(|index| self.prints_remedy(index));
        if refused && self.last_replacement.is_some() {
            self.mark("the cluster refuses and names a remedy");
            return Err(Stop::Refused);
        }
        let last = self.logs.find(began, |line| !line.text.contains("heartbeat"));
        let last = last
            .map(|line| format!("{}: {}", line.node, line.text))
            .unwrap_or_default();
        Err(Stop::Failed(format!("no recovery: {problem}; last warning: {last}")))
    }

    pub(super) fn prints_remedy(&self, index: usize) -> bool {
        let machine = &self.machines[index];

        self.logs
            .find(machine.disturbed, |line| line.node == machine.name && line.has_remedy())
            .is_some()
    }

    fn replica(&self, index: usize) -> Result<Replica, String> {
        let (link, machine) = (self.link.clone(), &self.machines[index]);
        if !self.is_ready(index) {
            return Err(format!("{} does not serve", machine.name));
        }
        let address = machine.address.clone();
        let info = self.call(async move { link.accept(&address, link.admin().runtime_info(&address).await) });
        let info = info.ok_or_else(|| format!("{} does not respond", machine.name))?;
        let is = |key: &str, value: &str| info.get(key).is_some_and(|found| found == value);
        let is_master = !info.contains_key("slaveCopies");
        Ok(Replica {
            is_master,
            in_sync: (self.plan.controllers == 0 || is("inSync", "true"))
                && (is_master || is("slaveCopies", "true") && is("slaveBehindBytes", "0")),
            epoch: info.get("masterEpoch").cloned(),
        })
    }

    /// The problems that keep a broker from accepting messages, according to its health check.
    fn troubles(&self, index: usize) -> Vec<String> {
        let Some(monitor) = self.machines[index].process.monitor.clone() else {
            return Vec::new();
        };
        match self.call(async move { monitor.health().await }) {
            Health::Serving(troubles) => troubles,
            Health::Stalled(cause) => vec![cause],
            Health::NotServing => Vec::new(),
        }
    }

    /// Healthy: there is one master, all members are in sync, every shard acknowledges sends, and the controllers
    /// agree.
    fn check_health(&mut self) -> Result<(), String> {
        self.check_members_serve()?;
        let (mut masters, mut epochs) = (Vec::new(), BTreeSet::new());
        for index in self.members() {
            let (replica, name) = (self.replica(index)?, &self.machines[index].name);
            if let Some(trouble) = self.troubles(index).first() {
                return Err(format!("{name}: {trouble}"));
            }
            if !replica.in_sync {
                return Err(format!("{name} is not in sync"));
            }
            masters.extend(replica.is_master.then_some(index));
            epochs.insert(replica.epoch);
        }
        let ([master], 1) = (&masters[..], epochs.len()) else {
            return Err(format!("the masters are {masters:?} in epochs {epochs:?}"));
        };
        self.master = *master;
        self.check_controllers()?;
        if self.plan.controllers > 0 {
            // Brokers keep reporting their old roles to controllers that have lost their state.
            let group = self
                .group_at_controllers()
                .ok_or("the controllers do not know the group")?;
            let in_sync = group.in_sync_replicas.iter().filter(|replica| replica.alive).count();
            if group.master_address.as_ref() != Some(&self.machines[*master].address) || in_sync < self.members().len()
            {
                return Err(format!("the controllers have another view of the group: {group:?}"));
            }
        }
        let (link, address) = (self.link.clone(), self.machines[*master].address.clone());
        let has_topics = self.ledger.borrow().stream_of(BULK).is_some();
        self.call(async move {
            for queue in (0..QUEUES_MAX).filter(|_queue| has_topics) {
                probe(&link, &address, queue)
                    .await
                    .ok_or("the master does not acknowledge sends")?;
            }
            link.set_master(Some(address));
            Ok::<(), &str>(())
        })?;
        self.controllers_intact = true;
        Ok(())
    }

    pub(super) fn check_members_serve(&self) -> Result<(), String> {
        let down = self.members().into_iter().find(|index| !self.is_ready(*index));
        down.map_or(Ok(()), |index| {
            Err(format!("{} does not serve", self.machines[index].name))
        })
    }

    fn check_controllers(&self) -> Result<(), String> {
        let mut leaders = BTreeSet::new();
        for index in self.controllers() {
            let (link, address) = (self.link.clone(), self.machines[index].address.clone());
            let metadata =
                self.call(async move { link.accept(&address, link.admin().controller_metadata(&address).await) });
            let leader = metadata.and_then(|metadata| metadata.controller_leader_address);
            let leader = leader.filter(|leader| !leader.is_empty());
            leaders.insert(leader.ok_or_else(|| format!("{} knows no leader", self.machines[index].name))?);
        }
        if leaders.len() > 1 {
            Err(format!("the controllers' leaders are {leaders:?}"))
        } else {
            Ok(())
        }
    }

    /// A failed write or sync fences a shard, and stops a controller, until the server is restarted.
    fn restart_fenced(&mut self, round: usize) {
        if !self.may_be_fenced {
            return;
        }
        for index in self.servers() {
            let fenced = match index {
                ..BROKER_MACHINES => {
                    let needs_no_restart = |trouble: &String| {
                        ["refuses to truncate", "is stalled"]
                            .iter()
                            .any(|text| trouble.contains(text))
                    };
                    self.is_ready(index) && !self.troubles(index).iter().all(needs_no_restart)
                }
                _ => round == 1 && self.plan.controllers > 0,
            };
            if fenced {
                self.note(format!("(restart fenced {})", self.machines[index].name));
                self.mark("fenced server restarted");
                self.kill(index);
            }
        }
    }

    /// A slave that cannot replicate its master, for example because retention has overtaken it, logs that it must be
    /// emptied.
    fn replace_refused_slaves(&mut self) {
        if self.last_replacement.is_none() && !self.retention_may_have_run() {
            return;
        }
        let replicas: Vec<_> = self
            .members()
            .into_iter()
            .map(|index| (index, self.replica(index).ok()))
            .collect();
        let is_serving = |replica: &Replica| replica.is_master && replica.in_sync;
        let serving = replicas
            .iter()
            .find(|(_index, replica)| replica.as_ref().is_some_and(is_serving));
        let Some(&(master, _)) = serving else {
            return;
        };
        for (index, replica) in replicas {
            let is_refused = replica.is_none_or(|replica| !replica.is_master && !replica.in_sync);
            // The remedy leaves it to the operator which log to give up, and they keep the one with the messages.
            if is_refused
                && self.prints_remedy(index)
                && self.first_lost(Some(index)).is_none()
                && !self.has_the_only_log(index, master)
            {
                self.note(format!("(empty refused {})", self.machines[index].name));
                self.mark("refused slave emptied");
                self.note_queue_starts();
                self.replace_disk(index, self.empty_disk.clone());
            }
        }
    }

    /// Whether the master has started an empty store of its own. The slave's tables then exist nowhere else, even if
    /// all of its messages may expire.
    fn has_the_only_log(&self, slave: usize, master: usize) -> bool {
        let machine = &self.machines[slave];
        let is_other_store = |line: &Line| line.node == machine.name && line.text.contains("they are different logs");
        self.logs.find(machine.disturbed, is_other_store).is_some()
            && self.stored_messages(master).is_empty()
            && !self.stored_messages(slave).is_empty()
    }

    /// The controllers wait for a broker that the operator has wiped, and name the command that elects the remaining
    /// one.
    fn confirm_survivor(&mut self, since: Instant) -> Option<()> {
        let serving = self
            .members()
            .into_iter()
            .any(|index| self.replica(index).is_ok_and(|replica| replica.is_master));
        let asks = |line: &Line| line.text.contains("may lack acknowledged messages that brokers");
        let line = self
            .logs
            .find(self.last_replacement?.min(since), asks)
            .filter(|_line| !serving)?;
        let id = line
            .text
            .rsplit_once(" -b ")?
            .1
            .split(|letter: char| !letter.is_ascii_digit())
            .next()?
            .parse()
            .ok()?;
        self.note(format!("(elect {id} as told)"));
        self.mark("election confirmed by the operator");
        self.elect_id(id)
    }

    /// The messages in a broker's log files, including the parts that it has truncated and kept.
    pub(super) fn stored_messages(&self, index: usize) -> BTreeSet<Id> {
        let (disk, mut stored) = (self.simulation.disk(self.machines[index].node), BTreeSet::new());
        for (path, _length) in disk.files() {
            if ["commitlog", "cut-"]
                .iter()
                .any(|part| path.to_string_lossy().contains(part))
            {
                let bytes = disk.file(&path).unwrap_or_default();
                let starts = (0..bytes.len()).filter(|start| bytes[*start] == MARKER.as_bytes()[0]);
                stored.extend(starts.filter_map(|start| Some(ledger::parse_header(&bytes[start..])?.0)));
            }
        }
        stored
    }

    /// After a refusal, every acknowledged message that retention may not remove must still be on some disk.
    pub(super) fn verify_data_is_kept(&self) -> Result<(), Stop> {
        match self.first_lost(None) {
            Some((id, sent)) => Err(Stop::Failed(format!("refused, but no disk has message {id}: {sent:?}"))),
            None => Ok(()),
        }
    }

    /// A message that must be kept and is on no member's disk, not counting that of `without`.
    fn first_lost(&self, without: Option<usize>) -> Option<(Id, Sent)> {
        let members = self.members().into_iter().filter(|index| Some(*index) != without);
        let stored: BTreeSet<Id> = members.flat_map(|index| self.stored_messages(index)).collect();
        let ledger = self.ledger.borrow();
        let live = ledger.streams.iter().filter(|stream| stream.live);
        let lost = live.flat_map(|stream| &stream.messages).find(|(id, sent)| {
            let expirable = ledger.retention.may_remove(sent.began, self.now());
            sent.acknowledged && !expirable && !matches!(sent.kind, Kind::Retry(_)) && !stored.contains(id)
        });
        lost.map(|(id, sent)| (*id, sent.clone()))
    }
}
