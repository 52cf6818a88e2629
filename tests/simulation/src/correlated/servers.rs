//! Three servers, each with a name server, its controller and at most one broker of each group, under a supervisor.
//!
//! A simulated node runs one process, so a server is a set of nodes that fail together.

use super::clients::{Group, new_client};
use super::disks;
use super::plan::{GroupPlan, Incident, Plan};
use crate::cluster::{self, CLUSTER, ProcessState};
use crate::operator::ledger::Id;
use crate::operator::logs::Logs;
use client::Client;
use runtime::Instant;
use runtime::sim::{self, NodeId, Simulation};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

pub(super) const SERVERS: usize = 3;
/// `shutdownWaitTimeSeconds`. It outlasts an election among the controllers and a route refresh.
pub(super) const SHUTDOWN_WAIT: Duration = Duration::from_secs(6);
pub(super) const FLUSH_INTERVAL_MAX: Duration = Duration::from_millis(600);
/// Polling interval of the supervisor.
const TICK: Duration = Duration::from_millis(20);
/// A broker tells a power cut from a kill by this file.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

pub(super) struct Process {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) server: usize,
    /// The group of a broker; `None` for a name server.
    pub(super) group: Option<usize>,
    /// Where its broker or its controller listens.
    pub(super) address: String,
    /// From when the supervisor keeps it running; `None` while it is out of service.
    pub(super) boots_at: Option<Instant>,
    pub(super) state: Rc<ProcessState>,
    /// The messages that the last power cut has left, until recovery has removed the torn batches after them.
    survivors: Option<BTreeSet<Id>>,
}

pub(super) struct Servers<'a> {
    pub(super) plan: &'a Plan,
    pub(super) groups: [Rc<Group>; 2],
    /// The name servers in the order of their servers, then the brokers.
    pub(super) processes: Vec<Process>,
    /// By group: the process that was master when the group last served.
    pub(super) masters: [usize; 2],
    pub(super) client_node: NodeId,
    logs: Logs,
    began: Instant,
    history: Vec<String>,
    pub(super) simulation: Simulation,
}

impl<'a> Servers<'a> {
    pub(super) fn new(plan: &'a Plan, logs: Logs) -> Servers<'a> {
        let options = sim::Options {
            faults: plan.faults.clone(),
            network_delay_max: Duration::from_millis(plan.latency_ms),
            tcp_timeout: Duration::from_secs(30),
            ..sim::Options::default()
        };
        let simulation = Simulation::new(plan.seed, options);
        let client_node = simulation.node("clients", IpAddr::from([10, 0, 9, 1]));
        simulation.start(client_node, runtime::signal::terminated);
        let mut servers = Servers {
            plan,
            groups: plan.groups.map(Group::new),
            processes: Vec::new(),
            masters: [0; 2],
            client_node,
            logs,
            began: simulation.now(),
            history: Vec::new(),
            simulation,
        };
        let created = servers.call(async |_client| {
            let path = Path::new(BOOT_ID);
            runtime::file::create_directory(path.parent().unwrap_or(path)).await?;
            runtime::file::replace(path, vec![b'0'; 20]).await
        });
        created.expect("a file can be created on a disk without faults");
        (0..SERVERS).for_each(|server| servers.add_name_server(server));
        for (group, group_plan) in plan.groups.iter().enumerate() {
            (0..group_plan.replicas).for_each(|replica| servers.add_broker(group, replica));
        }
        servers
    }

    fn add_process(&mut self, server: usize, group: Option<usize>, port: u16) -> (NodeId, IpAddr, Rc<ProcessState>) {
        let parts = [10, 0, group.map_or(0, |group| group + 1), server + 1];
        let ip = IpAddr::from(parts.map(|part| u8::try_from(part).expect("there are few servers")));
        let kind = group.map_or("namesrv", |group| self.plan.groups[group].name);
        let name = format!("{kind}-{}", server + 1);
        let (node, state) = (self.simulation.node(&name, ip), Rc::default());
        self.simulation.set_host(&name, &[ip]);
        self.simulation.set_disk(node, self.simulation.backup(self.client_node));
        self.processes.push(Process {
            node,
            name,
            server,
            group,
            address: format!("{ip}:{port}"),
            boots_at: Some(self.began),
            state: Rc::clone(&state),
            survivors: None,
        });
        (node, ip, state)
    }

    fn add_name_server(&mut self, server: usize) {
        let (node, ..) = self.add_process(server, None, 9878);
        let number = u8::try_from(server + 1).ok().filter(|_number| self.plan.elected);
        let peers = self.name_server_list(9878);
        self.simulation
            .start(node, move || cluster::name_server(number, peers.clone()));
    }

    fn name_server_list(&self, port: u16) -> String {
        let by_name = self.plan.incidents.contains(&Incident::SlowDns);
        let prefix = if by_name { "namesrv-" } else { "10.0.0." };
        let addresses: Vec<String> = (1..=SERVERS).map(|number| format!("{prefix}{number}:{port}")).collect();
        addresses.join(";")
    }

    fn add_broker(&mut self, group: usize, replica: usize) {
        let (node, ip, state) = self.add_process((group + replica) % SERVERS, Some(group), 10911);
        let GroupPlan {
            name,
            copies,
            shards,
            sync_flush,
            ..
        } = self.plan.groups[group];
        let role = match (self.plan.elected, replica) {
            (true, _) => format!(
                "enableControllerMode=true\ncontrollerAddr={}\nminInSyncReplicas={copies}",
                self.name_server_list(9878)
            ),
            (false, 0) => "brokerRole=SYNC_MASTER".to_owned(),
            (false, _) => format!("brokerRole=SLAVE\nbrokerId={replica}"),
        };
        let cores = self.pick(&[1, 1, 2]);
        let flush = if sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        // With different intervals, the replicas of a shard sync at different times.
        let flush_interval = FLUSH_INTERVAL_MAX - self.up_to(FLUSH_INTERVAL_MAX / 2);
        let text = format!(
            "brokerName={name}\nbrokerClusterName={CLUSTER}\nbrokerIP1={ip}\nnamesrvAddr={}\nstorePathRootDir=/store\n\
             cores={cores}\nshards={shards}\nflushDiskType={flush}\nflushIntervalCommitLog={}\n\
             autoCreateTopicEnable=false\nregisterNameServerPeriod=10000\n\
             enableShutdownGracefully=true\nshutdownWaitTimeSeconds={}\n{role}",
            self.name_server_list(9876),
            flush_interval.as_millis(),
            SHUTDOWN_WAIT.as_secs(),
        );
        let config = cluster::parse(name, ip, cores, &text);
        let store = cluster::store_options(&config, (64 << 10, cores), false);
        cluster::start_process(&self.simulation, node, &state, move || (config.clone(), store.clone()));
    }

    pub(super) fn select(&self, matches: impl Fn(&Process) -> bool) -> Vec<usize> {
        let all = 0..self.processes.len();
        all.filter(|index| matches(&self.processes[*index])).collect()
    }

    pub(super) fn members(&self, group: usize) -> Vec<usize> {
        self.select(|process| process.group == Some(group))
    }

    pub(super) fn on_server(&self, server: usize) -> Vec<usize> {
        self.select(|process| process.server == server)
    }

    pub(super) fn is_running(&self, index: usize) -> bool {
        self.simulation.is_running(self.processes[index].node)
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.simulation.draw(choices.len() as u64)).unwrap_or(0)]
    }

    pub(super) fn up_to(&self, longest: Duration) -> Duration {
        Duration::from_micros(
            self.simulation
                .draw(u64::try_from(longest.as_micros()).unwrap_or(u64::MAX)),
        )
    }

    pub(super) fn mark(&self, name: &'static str) {
        self.simulation.on(self.client_node, || runtime::mark::hit(name));
    }

    /// Adds to the history that is printed with a failure.
    pub(super) fn note(&mut self, text: &str) {
        self.simulation
            .on(self.client_node, || tracing::info!("incident: {text}"));
        let at = self.simulation.now() - self.began;
        self.history.push(format!("{:.3} {text}", at.as_secs_f64()));
    }

    pub(super) fn history(&self) -> String {
        let error = self.logs.find(self.began, |line| line.is_error);
        let error = error.map(|line| format!("\n  last error: {}: {}", line.node, line.text));
        let Plan { elected, groups, .. } = self.plan;
        format!(
            "  elected={elected} {groups:?}\n  {}{}",
            self.history.join("; "),
            error.unwrap_or_default()
        )
    }

    /// Lets time pass while the supervisor starts processes. Returns whether `done` became true within `limit`.
    pub(super) fn wait_until(&mut self, limit: Duration, done: impl Fn(&Simulation) -> bool) -> bool {
        let (simulation, end) = (&self.simulation, self.simulation.now() + limit);
        while !done(simulation) && simulation.now() < end {
            for process in &mut self.processes {
                if simulation.is_running(process.node) {
                    process.survivors.take_if(|_survivors| process.state.ready.get());
                } else if process.boots_at.is_some_and(|at| at <= simulation.now()) {
                    simulation.restart(process.node);
                }
            }
            // The clients always have a timer pending, so the only error is the deadline.
            let tick = simulation.now() + TICK;
            let _deadline =
                simulation.run_until(|| simulation.now() >= tick || done(simulation), end - simulation.now());
        }
        done(simulation)
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.wait_until(time, |_simulation| false);
    }

    /// Runs a task with a new client on the clients' machine.
    pub(super) fn call<T: 'static>(&mut self, task: impl AsyncFnOnce(Client) -> T + 'static) -> T {
        let outcome = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&outcome);
        self.simulation.spawn(self.client_node, async move {
            slot.replace(Some(task(new_client()).await));
        });
        self.wait_until(Duration::from_secs(600), |_simulation| outcome.borrow().is_some());
        outcome.take().expect("every request has a timeout")
    }

    /// The messages in a broker's logs.
    pub(super) fn stored(&self, index: usize) -> BTreeSet<Id> {
        let process = &self.processes[index];
        let read = || disks::messages(&self.simulation.disk(process.node));
        process.survivors.clone().unwrap_or_else(read)
    }

    pub(super) fn kill(&mut self, index: usize) {
        self.processes[index].boots_at = None;
        self.simulation.kill(self.processes[index].node);
    }

    /// Cuts the power of one process, and excuses the messages that no replica has any more.
    pub(super) fn cut_power(&mut self, index: usize) {
        let Process { node, group, .. } = self.processes[index];
        let before = self.simulation.disk(node);
        self.processes[index].boots_at = None;
        self.simulation.crash(node);
        let Some(group) = group else { return };
        let mut after = self.simulation.disk(node);
        let mut kept = disks::surviving_messages(&before, &after);
        let mut lost = &disks::messages(&before) - &kept;
        if let Some(earlier) = &self.processes[index].survivors {
            kept = &kept & earlier;
        }
        self.processes[index].survivors = Some(kept);
        for member in self.members(group) {
            lost = &lost - &self.stored(member);
        }
        self.groups[group].destroyed.borrow_mut().extend(lost);
        let boot_id = format!("{:020}", self.simulation.now().as_nanos());
        let written = after.overwrite(Path::new(BOOT_ID), 0, boot_id.as_bytes());
        written.expect("the boot id is durable");
        self.simulation.set_disk(node, after);
    }
}
