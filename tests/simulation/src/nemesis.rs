//! Injects the faults of a seed's plan, and repairs each after a random time.

use crate::cluster::{BrokerNode, Cluster, SlaveNode};
use crate::plan::Plan;
use crate::recorder::{Loss, Shared};
use engine::FlushMode;
use runtime::sim::{FaultKind, Faults, MILLION, NodeId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

/// Time allowed for a graceful shutdown.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// How far beyond the flush interval a power cut may lose messages: the duration of a flush on a stalled disk or in a
/// paused process.
const FLUSH_SLACK: Duration = Duration::from_secs(8);
/// Maximum time until another batch follows while clients are sending.
const NEXT_BATCH: Duration = Duration::from_secs(1);

/// The action that ends a fault.
#[derive(Clone, Copy, Debug)]
enum Repair {
    Restart(NodeId),
    Resume(NodeId),
    Heal(NodeId, NodeId),
    Space(NodeId),
}

/// The fault injector of one cluster.
#[derive(Debug)]
pub struct Nemesis<'a> {
    cluster: &'a Cluster,
    plan: &'a Plan,
    recorder: Shared,
    /// Pending repairs, with their due times in virtual nanoseconds.
    broken: Vec<(u64, Repair)>,
    /// Brokers that may have lost acknowledged data.
    cut: RefCell<BTreeSet<String>>,
}

impl<'a> Nemesis<'a> {
    #[must_use]
    pub fn new(cluster: &'a Cluster, plan: &'a Plan, recorder: &Shared) -> Nemesis<'a> {
        Nemesis {
            cluster,
            plan,
            recorder: recorder.clone(),
            broken: Vec::new(),
            cut: RefCell::default(),
        }
    }

    /// Runs the simulation with faults enabled.
    pub fn inject_faults(&mut self) {
        let simulation = &self.cluster.simulation;
        for node in &self.cluster.name_servers {
            simulation.set_faults(*node, self.plan.name_servers.clone());
        }
        for broker in &self.cluster.brokers {
            simulation.set_faults(broker.node, broker.plan.faults.clone());
            if let Some(slave) = &broker.slave {
                simulation.set_faults(slave.node, slave.plan.faults.clone());
            }
        }
        simulation.set_faults(self.cluster.producers, self.plan.clients.clone());
        simulation.set_faults(self.cluster.consumers, self.plan.clients.clone());
        let end = self.now() + nanos(self.plan.faults_for);
        let mut forget_at = self.plan.wipe_controllers_after.map(|after| self.now() + nanos(after));
        while self.now() < end {
            if forget_at.take_if(|at| *at <= self.now()).is_some() {
                self.lose_controllers_disks();
            }
            simulation.run_for(Duration::from_millis(20 + simulation.draw(230)));
            self.repair_due();
            self.restart_exited();
            self.disturb();
        }
    }

    /// Ends all faults and restarts every server, because a fenced shard recovers only by a restart.
    pub fn repair_all(&mut self) {
        let simulation = &self.cluster.simulation;
        simulation.set_all_faults(&Faults::none());
        simulation.heal_all();
        self.broken.clear();
        for node in self.cluster.nodes() {
            simulation.resume(node);
            simulation.set_disk_capacity(node, 1 << 30);
        }
        for node in &self.cluster.name_servers {
            if !simulation.is_running(*node) {
                simulation.restart(*node);
            }
        }
        for broker in &self.cluster.brokers {
            if let Some(slave) = &broker.slave {
                self.note_discarded_pages_of_slave(broker, slave);
                simulation.kill(slave.node);
                slave.registers.set(broker.is_lost());
                simulation.restart(slave.node);
            }
            if broker.is_lost() {
                // The master's disk is lost too. If the master had lost the end of its log and continued, the slave may
                // still have the old, divergent end.
                if self.cut.borrow().contains(&broker.name) {
                    self.note_loss(broker, u64::MAX);
                }
                simulation.kill(broker.node);
                continue;
            }
            if simulation.draw(2) == 0 {
                self.stop(broker);
            } else {
                self.kill(broker);
            }
            simulation.restart(broker.node);
        }
    }

    /// Restarts all controllers with empty disks.
    fn lose_controllers_disks(&mut self) {
        for &node in &self.cluster.name_servers {
            self.cluster.simulation.crash(node);
            self.cluster.simulation.set_disk(node, self.cluster.empty_disk.clone());
            self.later(Repair::Restart(node));
        }
    }

    fn now(&self) -> u64 {
        self.cluster.simulation.now().as_nanos()
    }

    fn rolls(&self, faults: &Faults, kind: FaultKind) -> bool {
        self.cluster.simulation.draw(u64::from(MILLION)) < u64::from(faults.get(kind)) / 4
    }

    fn disturb(&mut self) {
        for broker in &self.cluster.brokers {
            self.disturb_broker(broker);
            if let Some(slave) = &broker.slave {
                self.disturb_slave(broker, slave);
            }
        }
        let name_servers = &self.plan.name_servers;
        for &node in &self.cluster.name_servers {
            if !self.cluster.simulation.is_running(node) {
                continue;
            }
            if self.rolls(name_servers, FaultKind::PowerCut) {
                self.cluster.simulation.crash(node);
                self.later(Repair::Restart(node));
            } else if self.rolls(name_servers, FaultKind::Kill) {
                self.cluster.simulation.kill(node);
                self.later(Repair::Restart(node));
            }
        }
        let faults = |node: &NodeId| {
            let broker = self.cluster.brokers.iter().find(|broker| broker.node == *node);
            let slaves = self.cluster.brokers.iter().filter_map(|broker| broker.slave.as_ref());
            let slave = slaves.into_iter().find(|slave| slave.node == *node);
            match (broker, slave) {
                (Some(broker), _) => broker.plan.faults.clone(),
                (_, Some(slave)) => slave.plan.faults.clone(),
                _ if self.cluster.name_servers.contains(node) => self.plan.name_servers.clone(),
                _ => self.plan.clients.clone(),
            }
        };
        let nodes: Vec<(NodeId, Faults)> = self.cluster.nodes().iter().map(|node| (*node, faults(node))).collect();
        for (node, faults) in &nodes {
            self.disturb_any(*node, faults);
        }
    }

    fn disturb_broker(&mut self, broker: &BrokerNode) {
        let simulation = &self.cluster.simulation;
        let (faults, node) = (&broker.plan.faults, broker.node);
        if !simulation.is_running(node) {
            return;
        }
        if self.rolls(faults, FaultKind::PowerCut) {
            self.note_power_cut(broker);
            simulation.crash(node);
            self.later(Repair::Restart(node));
        } else if self.rolls(faults, FaultKind::Kill) {
            if simulation.draw(3) == 0 {
                self.stop(broker);
            } else {
                self.kill(broker);
            }
            self.later(Repair::Restart(node));
        }
        if self.rolls(faults, FaultKind::DiskFull) {
            simulation.set_disk_capacity(node, 0);
            self.later(Repair::Space(node));
        }
    }

    fn disturb_slave(&mut self, broker: &BrokerNode, slave: &SlaveNode) {
        let simulation = &self.cluster.simulation;
        let (faults, node) = (&slave.plan.faults, slave.node);
        if !simulation.is_running(node) {
            return;
        }
        if self.rolls(faults, FaultKind::PowerCut) {
            // The slave replicates lost data again, unless its master is lost too.
            if slave.plan.master_is_lost && slave.plan.flush == FlushMode::Async {
                let window = nanos(slave.plan.flush_interval + FLUSH_SLACK);
                self.note_loss(broker, window);
            }
            simulation.crash(node);
            self.later(Repair::Restart(node));
        } else if self.rolls(faults, FaultKind::Kill) {
            self.note_discarded_pages_of_slave(broker, slave);
            simulation.kill(node);
            self.later(Repair::Restart(node));
        }
        if self.rolls(faults, FaultKind::DiskFull) {
            simulation.set_disk_capacity(node, 0);
            self.later(Repair::Space(node));
        }
    }

    fn disturb_any(&mut self, node: NodeId, faults: &Faults) {
        let simulation = &self.cluster.simulation;
        if self.rolls(faults, FaultKind::Pause) && simulation.is_running(node) {
            simulation.pause(node);
            self.later(Repair::Resume(node));
        }
        if self.rolls(faults, FaultKind::ClockJump) {
            let hour = 3_600_000;
            let by = i64::try_from(simulation.draw(2 * hour)).unwrap_or(0) - 3_600_000;
            simulation.shift_wall_clock(node, by);
        }
        for kind in [FaultKind::Partition, FaultKind::OneWayPartition] {
            if self.rolls(faults, kind) {
                self.cut_off(node, kind);
            }
        }
    }

    /// Partitions a machine from a random other one.
    fn cut_off(&mut self, node: NodeId, kind: FaultKind) {
        let (simulation, nodes) = (&self.cluster.simulation, self.cluster.nodes());
        let place = simulation.draw(u64::try_from(nodes.len()).unwrap_or(1));
        let other = nodes[usize::try_from(place).unwrap_or(0)];
        if other == node {
            return;
        }
        match (kind, simulation.draw(2)) {
            (FaultKind::Partition, _) => simulation.partition(node, other),
            (_, 0) => simulation.partition_one_way(node, other),
            (_, _) => simulation.partition_one_way(other, node),
        }
        self.later(Repair::Heal(node, other));
    }

    fn later(&mut self, repair: Repair) {
        let longest = nanos(self.plan.outage).max(1);
        let until = self.now() + self.cluster.simulation.draw(longest);
        self.broken.push((until, repair));
    }

    fn repair_due(&mut self) {
        let (now, simulation) = (self.now(), &self.cluster.simulation);
        let (due, later) = self.broken.drain(..).partition(|(until, _repair)| *until <= now);
        self.broken = later;
        let due: Vec<(u64, Repair)> = due;
        for (_until, repair) in due {
            match repair {
                Repair::Restart(node) if !simulation.is_running(node) => simulation.restart(node),
                // Already restarted.
                Repair::Restart(_) => {}
                Repair::Resume(node) => simulation.resume(node),
                Repair::Heal(one, other) => simulation.heal(one, other),
                Repair::Space(node) => simulation.set_disk_capacity(node, 1 << 30),
            }
        }
    }

    /// Acts as a supervisor: schedules the restart of servers that failed to start or exited.
    fn restart_exited(&mut self) {
        let broken = |node: NodeId| {
            let waits = |repair: &Repair| matches!(repair, Repair::Restart(broken) if *broken == node);
            self.broken.iter().any(|(_until, repair)| waits(repair))
        };
        let servers = self.cluster.servers().chain(self.cluster.name_servers.iter().copied());
        let ended: Vec<NodeId> = servers
            .filter(|node| !self.cluster.simulation.is_running(*node) && !broken(*node))
            .collect();
        for node in ended {
            self.later(Repair::Restart(node));
        }
    }

    fn stop(&self, broker: &BrokerNode) {
        let simulation = &self.cluster.simulation;
        simulation.stop(broker.node);
        // A paused broker, or one with a stalled disk, does not stop in time and is killed.
        let _in_time = simulation.run_until(|| !simulation.is_running(broker.node), STOP_LIMIT);
        if simulation.is_running(broker.node) {
            simulation.kill(broker.node);
        }
        // Recorded only after the exit: until then the broker may still serve data that the kernel will discard.
        self.note_discarded_pages(broker);
    }

    fn kill(&self, broker: &BrokerNode) {
        self.note_discarded_pages(broker);
        self.note_recent_corruption(broker);
        self.cluster.simulation.kill(broker.node);
    }

    /// Records the loss that async flush allows.
    fn note_power_cut(&self, broker: &BrokerNode) {
        if broker.plan.flush == FlushMode::Async {
            self.note_loss(broker, nanos(broker.plan.flush_interval + FLUSH_SLACK));
        }
    }

    /// Records that data acknowledged in the last `window` nanoseconds may be lost. If a reachable slave has that data,
    /// only unacknowledged data may be lost, even if it was already readable.
    fn note_loss(&self, broker: &BrokerNode, window: u64) {
        if self.plan.elected {
            return;
        }
        let is_calm = broker.slave.as_ref().is_some_and(|slave| slave.plan.calm);
        let window_of_messages = if is_calm { 0 } else { window };
        self.cut.borrow_mut().insert(broker.name.clone());
        let at = self.now();
        let loss = Loss {
            at,
            window,
            window_of_messages,
        };
        let mut losses = self.recorder.losses.borrow_mut();
        losses.entry(broker.name.clone()).or_default().push(loss);
        let mut history = self.recorder.history.borrow_mut();
        history.power_cut(&broker.name, at, window_of_messages);
    }

    fn note_discarded_pages_of_slave(&self, broker: &BrokerNode, slave: &SlaveNode) {
        let forgets = slave.plan.flush == FlushMode::Async && slave.plan.faults.get(FaultKind::SyncError) > 0;
        if slave.plan.master_is_lost && forgets {
            self.note_loss(broker, u64::MAX);
        }
    }

    /// Only the seal of a later batch, written after the sync, proves that a batch was durable. Until then, corruption
    /// in the batch looks like a torn write, so recovery truncates the log there and the queue offsets are reused.
    fn note_recent_corruption(&self, broker: &BrokerNode) {
        if broker.plan.corrupt() {
            self.note_loss(broker, nanos(broker.plan.flush_interval + NEXT_BATCH));
        }
    }

    /// After a failed sync, the kernel discards the unwritten pages even without a power cut. The shard is then fenced.
    fn note_discarded_pages(&self, broker: &BrokerNode) {
        if broker.plan.flush == FlushMode::Async && broker.plan.faults.get(FaultKind::SyncError) > 0 {
            self.note_loss(broker, u64::MAX);
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
