//! The incidents of correlated mode. Each starts in a healthy cluster, and may leave processes down.

use super::clients::{SEND_TIMEOUT, new_client};
use super::plan::Incident;
use super::servers::{FLUSH_INTERVAL_MAX, SERVERS, SHUTDOWN_WAIT, Servers};
use super::verify::{POLL_INTERVAL, SERVED_DEGRADED};
use client::Admin;
use runtime::sim::MILLION;
use std::time::Duration;

/// The mark that a server hits at a step of a protocol, and the mark for a fault at that step.
type Step = (&'static str, &'static str);

const HANDOVER_STEPS: [Step; 6] = [
    ("handover holds requests", "fault in a handover: requests held"),
    ("handover stops writes", "fault in a handover: writes stopped"),
    ("handover requests an election", "fault in a handover: log replicated"),
    ("election committed", "fault in a handover: election committed"),
    ("promotion began", "fault in a handover: promotion"),
    ("master handed over", "fault in a handover: requests forwarded"),
];
const ELECTION_STEPS: [Step; 3] = [
    (MASTER_FAILED, "fault in an election: master failed"),
    ("election committed", "fault in an election: election committed"),
    ("promotion began", "fault in an election: promotion"),
];
const BOOT_STEPS: [Step; 3] = [
    (
        "end of the log taken back from a slave",
        "fault after a power failure: tail fetched",
    ),
    ("election committed", "fault after a power failure: election committed"),
    ("promotion began", "fault after a power failure: promotion"),
];

const MASTER_FAILED: &str = "master failed";
const SCATTERED: &str = "power failure: no replica has every message";
const LATE_SLAVE: &str = "power failure: a SYNC_MASTER lacks messages and boots long before its slaves";
const MASTER_WITH_LEADER_FAILED: &str = "master and leading controller failed together";
const MASTER_WITH_LEADER_DRAINED: &str = "master and leading controller stopped together";
const HANDOVER_WITH_MINIMUM: &str = "handover with a minimum of two copies";
const LOSSY_SLAVE: &str = "master kept its role beside a lossy server";

/// The states that a run of many seeds must reach.
pub(crate) fn marks() -> Vec<&'static str> {
    let steps = HANDOVER_STEPS.iter().chain(&ELECTION_STEPS).chain(&BOOT_STEPS);
    let states = [
        SCATTERED,
        LATE_SLAVE,
        MASTER_WITH_LEADER_FAILED,
        MASTER_WITH_LEADER_DRAINED,
        HANDOVER_WITH_MINIMUM,
        LOSSY_SLAVE,
        SERVED_DEGRADED,
        "slow name lookup",
    ];
    steps.map(|(_step, fault)| *fault).chain(states).collect()
}

impl Servers<'_> {
    pub(super) fn suffer(&mut self, incident: Incident) -> Result<(), String> {
        let (group, server) = (self.pick(&[0, 1]), self.pick(&[0, 1, 2]));
        self.note(&format!("{incident:?}"));
        match incident {
            Incident::PowerFailure => {
                self.fail_power();
                Ok(())
            }
            Incident::ServerFailure => {
                self.mark_if_master_with_leader(server, MASTER_WITH_LEADER_FAILED)?;
                self.load(FLUSH_INTERVAL_MAX);
                self.fail_server(server);
                self.verify_survivors_serve()
            }
            Incident::Drain => self.drain(server),
            Incident::Handovers => self.hand_over_repeatedly(group),
            Incident::DisturbedHandover => self.disturb_handover(group),
            Incident::DisturbedElection => self.disturb_election(group),
            Incident::PacketLoss => self.lose_packets(server),
            Incident::SlowDns => self.slow_down_lookups(server),
        }
    }

    /// Starts a burst of sends of this length, and returns during it.
    fn load(&mut self, length: Duration) {
        self.groups.iter().for_each(|group| group.burst(length));
        self.wait(self.up_to(length));
    }

    /// About the time that a handover takes.
    fn handover_time(&self) -> Duration {
        Duration::from_millis(20 + 10 * self.plan.latency_ms)
    }

    fn mark_if_master_with_leader(&mut self, server: usize, mark: &'static str) -> Result<(), String> {
        let has_master = self.masters.iter().any(|index| self.processes[*index].server == server);
        if self.plan.elected && has_master && self.leader()? == server {
            self.mark(mark);
        }
        Ok(())
    }

    /// Schedules the start of the processes that are out of service, and returns the time until the last start.
    pub(super) fn boot(&mut self, spread: Duration) -> Duration {
        let mut last = Duration::ZERO;
        for server in 0..SERVERS {
            let booted = self.pick(&[Duration::ZERO, self.up_to(spread), spread]);
            for index in self.select(|process| process.server == server && process.boots_at.is_none()) {
                let delay = booted + self.up_to(Duration::from_millis(300));
                self.simulation.resume(self.processes[index].node);
                self.processes[index].boots_at = Some(self.simulation.now() + delay);
                self.note(&format!("{} is back in {delay:.1?}", self.processes[index].name));
                last = last.max(delay);
            }
        }
        last
    }

    fn cut_server(&mut self, server: usize) {
        self.note(&format!("server {} loses power", server + 1));
        self.on_server(server)
            .into_iter()
            .for_each(|index| self.cut_power(index));
    }

    fn fail_server(&mut self, server: usize) {
        if self.pick(&[true, false]) {
            self.cut_server(server);
        } else {
            self.note(&format!("server {} is killed", server + 1));
            self.on_server(server).into_iter().for_each(|index| self.kill(index));
        }
    }

    /// Kills or freezes a process, or fails its whole server.
    fn fail(&mut self, index: usize) {
        match self.simulation.draw(4) {
            0 => {
                self.note(&format!("{} is killed", self.processes[index].name));
                self.kill(index);
            }
            1 if self.is_running(index) => {
                self.note(&format!("{} freezes", self.processes[index].name));
                self.processes[index].boots_at = None;
                self.simulation.pause(self.processes[index].node);
            }
            _ => self.fail_server(self.processes[index].server),
        }
    }

    /// Power supplies hold their charge for different times.
    fn cut_all_servers(&mut self) {
        let first = self.pick(&[0, 1, 2]);
        let spread = Duration::from_millis(self.pick(&[0, 0, 30]));
        for server in first..first + SERVERS {
            self.cut_server(server % SERVERS);
            self.wait(self.up_to(spread));
        }
    }

    fn fail_power(&mut self) {
        self.load(FLUSH_INTERVAL_MAX);
        self.cut_all_servers();
        let last_boot = self.boot(Duration::from_secs(self.pick(&[0, 1, 3, 15])));
        for group in 0..self.groups.len() {
            let (master, mut complete) = (self.masters[group], self.members(group));
            complete.retain(|index| self.has_everything(group, *index));
            let long_after = self.processes[master].boots_at.map(|at| at + Duration::from_secs(12));
            if complete.is_empty() {
                self.mark(SCATTERED);
            } else if !self.plan.elected
                && complete
                    .iter()
                    .all(|index| self.processes[*index].boots_at > long_after)
            {
                self.mark(LATE_SLAVE);
            }
        }
        if self.simulation.draw(3) > 0 {
            return self.wait(last_boot);
        }
        let steps = if self.plan.elected {
            &BOOT_STEPS
        } else {
            &BOOT_STEPS[..1]
        };
        self.run_to_step(steps, last_boot + SEND_TIMEOUT);
        if self.pick(&[true, false]) {
            self.cut_all_servers();
        } else {
            self.fail_server(self.pick(&[0, 1, 2]));
        }
    }

    /// Runs until one of these steps, or a little further.
    fn run_to_step(&mut self, steps: &[Step], limit: Duration) {
        let (step, fault) = self.pick(steps);
        let before = self.simulation.hits(step);
        if step == MASTER_FAILED || self.wait_until(limit, |simulation| simulation.hits(step) > before) {
            self.mark(fault);
            self.note(step);
            self.wait(self.up_to(self.handover_time() * self.pick(&[0, 0, 1, 8]) / 8));
        }
    }

    /// At one of these steps, fails a broker of the group, the leading controller or everything.
    fn fail_at_step(&mut self, steps: &[Step], group: usize, leader: usize) -> Result<(), String> {
        self.run_to_step(steps, 2 * SEND_TIMEOUT);
        let brokers = self.select(|process| process.group == Some(group) && process.boots_at.is_some());
        let mut successors = self.members(group);
        successors.retain(|index| *index != self.masters[group]);
        match self.simulation.draw(8) {
            0 => self.cut_all_servers(),
            1 | 2 => self.fail(leader),
            3 | 4 => self.fail(self.pick(&successors)),
            _ => self.fail(self.pick(&brokers)),
        }
        // A process that returns at once meets the protocol in another state.
        if self.simulation.draw(4) == 0 {
            return Ok(());
        }
        self.verify_survivors_serve()
    }

    fn disturb_handover(&mut self, group: usize) -> Result<(), String> {
        let leader = self.leader()?;
        self.groups[group].burst(2 * self.handover_time());
        let master = self.processes[self.masters[group]].address.clone();
        self.note(&format!("{} hands over", self.processes[self.masters[group]].name));
        self.simulation.spawn(self.client_node, async move {
            let _may_fail = Admin::new(&new_client()).hand_over_master(&master, None).await;
        });
        self.fail_at_step(&HANDOVER_STEPS, group, leader)
    }

    fn disturb_election(&mut self, group: usize) -> Result<(), String> {
        let leader = self.leader()?;
        self.load(self.handover_time());
        self.fail(self.masters[group]);
        self.fail_at_step(&ELECTION_STEPS, group, leader)
    }

    fn hand_over_repeatedly(&mut self, group: usize) -> Result<(), String> {
        self.await_routes()?;
        if self.plan.groups[group].copies > 1 {
            self.mark(HANDOVER_WITH_MINIMUM);
        }
        let addresses = self
            .members(group)
            .into_iter()
            .map(|index| self.processes[index].address.clone());
        self.groups[group].former_masters.replace(addresses.collect());
        self.without_failed_sends(&[0, 1], |servers| {
            for _handover in 0..3 {
                servers.groups[group].burst(servers.handover_time());
                let master = servers.processes[servers.masters[group]].address.clone();
                let handed = servers.call(async move |client| {
                    client.set_request_limit(3 * SEND_TIMEOUT);
                    Admin::new(&client).hand_over_master(&master, None).await
                });
                handed.map_err(|error| format!("a handover failed in a healthy cluster: {error}"))?;
                servers.verify_repair()?;
            }
            servers.groups[group].former_masters.take();
            Ok(())
        })
    }

    fn drain(&mut self, server: usize) -> Result<(), String> {
        self.await_routes()?;
        self.mark_if_master_with_leader(server, MASTER_WITH_LEADER_DRAINED)?;
        let mut redundant = vec![0, 1];
        redundant.retain(|group| {
            let others = self.select(|process| process.group == Some(*group) && process.server != server);
            others.len() >= self.plan.groups[*group].copies
                && (self.plan.elected || others.contains(&self.masters[*group]))
        });
        self.note(&format!("server {} stops", server + 1));
        self.without_failed_sends(&redundant, |servers| {
            // A name server exits at once.
            servers.kill(server);
            servers.load(Duration::from_millis(servers.pick(&[1, 300])));
            let processes = servers.on_server(server);
            for index in &processes {
                servers.processes[*index].boots_at = None;
                servers.simulation.stop(servers.processes[*index].node);
            }
            let deadline = servers.simulation.now() + SHUTDOWN_WAIT + Duration::from_secs(50);
            while processes.iter().any(|index| servers.is_running(*index)) {
                if servers.simulation.now() > deadline {
                    return Err("a broker did not exit after SIGTERM".to_owned());
                }
                for group in &redundant {
                    let routed = servers.routed_master(*group, servers.pick(&servers.live_name_servers()));
                    routed.map_err(|problem| format!("during a graceful stop, {problem}"))?;
                }
                servers.wait(POLL_INTERVAL);
            }
            servers.verify_survivors_serve()
        })
    }

    fn set_packet_loss(&self, server: usize, per_million: u32) {
        for lossy in self.processes.iter().filter(|process| process.server == server) {
            let others = self.processes.iter().filter(|process| process.server != server);
            for other in others.map(|process| process.node).chain([self.client_node]) {
                self.simulation.set_packet_loss(lossy.node, other, per_million);
            }
        }
    }

    fn lose_packets(&mut self, server: usize) -> Result<(), String> {
        let mut epochs = Vec::new();
        for group in 0..self.groups.len() {
            if self.plan.elected && self.processes[self.masters[group]].server != server {
                epochs.push((
                    group,
                    self.eventually(|servers| servers.at_controllers(group))?.master_epoch,
                ));
            }
        }
        let percent = self.pick(&[25, 35, 50]);
        self.note(&format!("server {} loses {percent}% of its packets", server + 1));
        self.set_packet_loss(server, MILLION / 100 * percent);
        self.wait(Duration::from_secs(self.pick(&[5, 15])));
        self.set_packet_loss(server, 0);
        for (group, epoch) in epochs {
            if self.eventually(|servers| servers.at_controllers(group))?.master_epoch != epoch {
                let name = &self.processes[self.masters[group]].name;
                return Err(format!("a lossy server deposed the healthy master {name}"));
            }
            self.mark(LOSSY_SLAVE);
        }
        Ok(())
    }

    /// A resolver waits 5 s for a dead DNS server before it tries the next one.
    fn slow_down_lookups(&mut self, server: usize) -> Result<(), String> {
        let set_delay = |servers: &Self, delay| {
            for process in &servers.processes {
                servers.simulation.set_lookup_delay(process.node, delay);
            }
        };
        set_delay(self, Duration::from_secs(self.pick(&[1, 5])));
        self.fail_server(server);
        self.verify_survivors_serve()?;
        self.verify_repair()?;
        set_delay(self, Duration::ZERO);
        Ok(())
    }
}
