//! Machine faults: crashes, freezes, partitions, full disks, transient errors, clock steps and long suspensions.

use super::machines::{BROKER_MACHINES, DISK_CAPACITY};
use super::site::{HOUR, Repair, Site};
use runtime::sim::{Faults, MILLION, NodeId, Transient};
use std::time::Duration;

/// The furthest that a wall clock is set from the true time.
pub(super) const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(25 * 3600);
/// Brokers take a step of up to this size, in either direction, for the true time.
const CLOCK_TOLERANCE: Duration = HOUR;
/// A round of forced cleaning may still be running this long after space was freed.
const CLEANING_ENDS: Duration = Duration::from_secs(2);

impl Site {
    pub(super) fn enable_background_faults(&mut self) {
        for machine in &self.machines {
            self.simulation.set_faults(machine.node, self.plan.faults.clone());
        }
        self.set_object_faults(true);
        self.may_be_fenced |= self.plan.disk_errors;
    }

    pub(super) fn end_faults(&mut self) {
        self.simulation.set_all_faults(&Faults::none());
        for (_at, repair) in std::mem::take(&mut self.repairs) {
            self.repair(repair);
        }
        self.set_object_faults(false);
        let now = self.now();
        for machine in &mut self.machines {
            self.simulation.end_injections(machine.node);
            machine.down_until = now;
        }
        self.supervise();
    }

    pub(super) fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Resume(node) => self.simulation.resume(node),
            Repair::ObjectStore => self.set_object_faults(false),
            Repair::ResumeTiering => self.set_tiering_paused(false),
            Repair::Heal(one, other) => self.simulation.heal(one, other),
            Repair::FreeDisk(node) => self.free_disk(node),
        }
    }

    /// A full disk excuses deletions only with forced cleaning.
    pub(super) fn note_full_disk(&self) {
        self.ledger.borrow_mut().full_disks += usize::from(self.plan.cleans_forcibly);
    }

    pub(super) fn free_disk(&self, node: NodeId) {
        self.simulation.fill_disk(node, u64::MAX);
        if self.plan.cleans_forcibly {
            let mut ledger = self.ledger.borrow_mut();
            ledger.retention.pressure_until = Some(self.now() + CLEANING_ENDS);
            ledger.full_disks -= 1;
        }
    }

    fn repair_later(&mut self, repair: Repair) {
        self.repairs.push((self.now() + self.outage(), repair));
    }

    fn outage(&self) -> Duration {
        self.draw_ms(500 << self.draw(4))
    }

    /// Brokers are twice as likely as name servers.
    fn pick_server(&mut self) -> usize {
        let index = self.pick(&[self.servers(), self.members()].concat()).unwrap_or(0);
        self.note(self.machines[index].name.clone());
        index
    }

    pub(super) fn restart_server(&mut self) {
        let index = self.pick_server();
        self.stop(index);
        self.keep_down(index, self.outage());
    }

    pub(super) fn crash_server(&mut self) {
        let index = self.pick_server();
        self.crash(index, self.outage());
    }

    fn crash(&mut self, index: usize, outage: Duration) {
        if self.draw(2) == 0 {
            self.kill(index);
        } else {
            self.simulation.crash(self.machines[index].node);
        }
        self.keep_down(index, outage);
    }

    /// Lasts long enough for an election and for the next failure to overlap it.
    pub(super) fn fail_host(&mut self) {
        let broker = self.pick(&self.members()).unwrap_or(0);
        self.note(self.machines[broker].name.clone());
        let outage = Duration::from_secs(2) + self.draw_ms(6_000);
        let name_server = BROKER_MACHINES + broker % usize::from(self.controller_count.max(1));
        self.crash(broker, outage);
        self.crash(name_server, outage);
        self.wait(self.draw_ms(4_000));
    }

    pub(super) fn pause_server(&mut self) {
        let index = self.pick_server();
        if self.is_running(index) {
            self.simulation.pause(self.machines[index].node);
            self.repair_later(Repair::Resume(self.machines[index].node));
        }
    }

    pub(super) fn partition(&mut self) {
        let index = self.pick_server();
        let (node, one_way) = (self.machines[index].node, self.draw(3) == 0);
        for other in self.servers() {
            let other = self.machines[other].node;
            if other == node || self.draw(3) == 0 {
                continue;
            }
            if one_way {
                self.simulation.partition_one_way(node, other);
            } else {
                self.simulation.partition(node, other);
            }
            self.repair_later(Repair::Heal(node, other));
        }
    }

    /// The levels lie on both sides of the thresholds for cleaning, forced cleaning and refusing sends.
    pub(super) fn fill_disks(&mut self) {
        let free_percent = self.pick(&[20, 13, 13, 5, 0]).unwrap_or(0);
        let mut members = self.members();
        if self.draw(2) == 0 {
            members = self.pick(&members).into_iter().collect();
        }
        self.note(format!("{members:?} to {free_percent}% free"));
        for index in members {
            let node = self.machines[index].node;
            self.simulation.fill_disk(node, DISK_CAPACITY / 100 * free_percent);
            self.note_full_disk();
            self.repairs.push((
                self.now() + Duration::from_secs(1) + self.outage(),
                Repair::FreeDisk(node),
            ));
        }
    }

    pub(super) fn inject_error(&mut self) {
        let index = self.pick_server();
        let kind = self.pick(&Transient::ALL).unwrap_or(Transient::Descriptors);
        let per_million = self
            .pick(&[MILLION, MILLION, MILLION / 3, MILLION / 20])
            .unwrap_or(MILLION);
        // Some errors last until the operator ends all faults, which may be after a long suspension.
        let period = if self.draw(4) == 0 { 100 * HOUR } else { self.outage() };
        self.note(format!("{kind:?} {}% for {period:?}", per_million / 10_000));
        self.simulation
            .inject(self.machines[index].node, kind, per_million, period);
        // Synchronous flush writes with O_DSYNC, where EIO is a failed sync.
        self.may_be_fenced |= kind == Transient::WriteError && self.plan.sync_flush;
    }

    pub(super) fn step_clock(&mut self) {
        let index = self.pick_server();
        for _step in 0..=self.draw(3) {
            let sizes = [Duration::ZERO, Duration::from_secs(3), HOUR, CLOCK_OFFSET_MAX];
            let size = self.pick(&sizes).unwrap_or_default().as_secs().cast_signed() * 1_000;
            let offset_ms = if self.draw(2) == 0 { size } else { -size };
            self.note(format!("{}s", offset_ms / 1_000));
            self.set_clock(index, offset_ms);
            self.wait(self.draw_ms(600));
        }
    }

    pub(super) fn set_clock(&mut self, index: usize, offset_ms: i64) {
        let machine = &mut self.machines[index];
        let by_ms = offset_ms - std::mem::replace(&mut machine.clock_offset_ms, offset_ms);
        if by_ms != 0 {
            let mut ledger = self.ledger.borrow_mut();
            ledger.retention.clock_error = 2 * CLOCK_OFFSET_MAX;
            ledger.hidden_clock_error = ledger.hidden_clock_error.max(2 * CLOCK_TOLERANCE);
            self.simulation.shift_wall_clock(machine.node, by_ms);
        }
    }

    /// Suspends every machine, so that a long time passes at no cost. All timers that expired meanwhile then fire in
    /// any order.
    pub(super) fn skip_time(&mut self, time: Duration) {
        self.note(format!("{}min", time.as_secs() / 60));
        let running = self.servers().into_iter().filter(|index| self.is_running(*index));
        let nodes: Vec<_> = running
            .map(|index| self.machines[index].node)
            .chain([self.client_node])
            .collect();
        nodes.iter().for_each(|node| self.simulation.pause(*node));
        self.simulation.run_for(time);
        nodes.iter().for_each(|node| self.simulation.resume(*node));
    }
}
