//! The servers' machines: their configuration, how they start and stop, and the supervisor.

use super::plan::Plan;
use super::producers::{LEVELS, TIMER_MAX};
use super::site::Site;
use super::topics::LMQ_KEYS;
use crate::cluster::{self, CLUSTER, ProcessState};
use engine::StoreOptions;
use runtime::Instant;
use runtime::sim::{DiskImage, NodeId, Simulation};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

pub(super) const BROKER_NAME: &str = "broker-a";
pub(super) const DISK_CAPACITY: u64 = 4 << 30;
pub(super) const SEGMENT_SIZE: u64 = 64 << 10;
/// Machines for brokers, including spare ones.
pub(super) const BROKER_MACHINES: usize = 4;
const STOP_LIMIT: Duration = Duration::from_secs(8);
/// The supervisor's pause after a start that failed.
const BACKOFF: Duration = Duration::from_millis(500);

pub(super) struct Machine {
    pub(super) node: NodeId,
    pub(super) name: String,
    ip: IpAddr,
    /// Where its broker or its controller listens.
    pub(super) address: String,
    /// The supervisor keeps its server running.
    pub(super) in_service: bool,
    pub(super) down_until: Instant,
    /// When the operator or the supervisor last started its server.
    pub(super) started: Instant,
    /// When the operator last stopped its server; earlier log lines are out of date.
    pub(super) disturbed: Instant,
    /// The state of its latest broker process.
    pub(super) process: Rc<ProcessState>,
    /// Keys that the operator has changed; they are part of every later start.
    pub(super) overrides: BTreeMap<&'static str, String>,
    pub(super) backup: Option<DiskImage>,
    pub(super) clock_offset_ms: i64,
}

pub(super) fn create(simulation: &Simulation, plan: &Plan, empty_disk: &DiskImage) -> Vec<Machine> {
    let machine = |name: String, ip: IpAddr, port: u16, in_service: bool| {
        let node = simulation.node(&name, ip);
        simulation.set_disk(node, empty_disk.clone());
        Machine {
            node,
            name,
            ip,
            address: format!("{ip}:{port}"),
            in_service,
            down_until: simulation.now(),
            started: simulation.now(),
            disturbed: simulation.now(),
            process: Rc::default(),
            overrides: BTreeMap::new(),
            backup: None,
            clock_offset_ms: 0,
        }
    };
    let brokers = (1_u8..).take(BROKER_MACHINES).map(|number| {
        let in_service = usize::from(number) <= plan.brokers;
        machine(
            format!("broker-{number}"),
            IpAddr::from([10, 0, 1, number]),
            10911,
            in_service,
        )
    });
    let name_servers = (1..=3).map(|number| {
        machine(
            format!("namesrv-{number}"),
            IpAddr::from([10, 0, 0, number]),
            9878,
            number <= plan.controllers.max(1),
        )
    });
    brokers.chain(name_servers).collect()
}

pub(super) fn name_servers(plan: &Plan) -> String {
    addresses(plan.controllers.max(1), 9876)
}

pub(super) fn controller_addresses(count: u8) -> String {
    addresses(count, 9878)
}

fn addresses(count: u8, port: u16) -> String {
    let addresses: Vec<String> = (1..=count).map(|number| format!("10.0.0.{number}:{port}")).collect();
    addresses.join(";")
}

impl Site {
    /// The machines whose brokers belong to the group.
    pub(super) fn members(&self) -> Vec<usize> {
        (0..BROKER_MACHINES)
            .filter(|index| self.machines[*index].in_service)
            .collect()
    }

    pub(super) fn controllers(&self) -> Vec<usize> {
        (BROKER_MACHINES..).take(usize::from(self.controller_count)).collect()
    }

    pub(super) fn servers(&self) -> Vec<usize> {
        (0..self.machines.len())
            .filter(|index| self.machines[*index].in_service)
            .collect()
    }

    pub(super) fn publish_members(&self) {
        let addresses = self
            .members()
            .into_iter()
            .map(|index| self.machines[index].address.clone());
        self.link.shared.members.replace(addresses.collect());
    }

    pub(super) fn set_in_service(&mut self, index: usize, in_service: bool) {
        self.machines[index].in_service = in_service;
        self.publish_members();
    }

    pub(super) fn is_running(&self, index: usize) -> bool {
        self.simulation.is_running(self.machines[index].node)
    }

    pub(super) fn is_ready(&self, index: usize) -> bool {
        self.is_running(index) && self.machines[index].process.ready.get()
    }

    /// Starts the servers that should run and do not.
    pub(super) fn supervise(&mut self) {
        for index in self.servers() {
            let (machine, now) = (&self.machines[index], self.now());
            if self.is_running(index) || now < machine.down_until {
                continue;
            }
            if machine.process.failure.borrow().is_some() && now < machine.started + BACKOFF {
                continue;
            }
            self.machines[index].started = now;
            match index.checked_sub(BROKER_MACHINES) {
                None => self.start_broker(index),
                Some(number) => {
                    let number = u8::try_from(number + 1)
                        .ok()
                        .filter(|number| *number <= self.controller_count);
                    let peers = controller_addresses(self.controller_count);
                    let node = self.machines[index].node;
                    self.simulation
                        .start(node, move || cluster::name_server(number, peers.clone()));
                }
            }
        }
    }

    fn start_broker(&mut self, index: usize) {
        let cores = self.pick(&[1, 1, 2, 3]).unwrap_or(1);
        let machine = &self.machines[index];
        let config = cluster::parse(BROKER_NAME, machine.ip, cores, &self.broker_config(index, cores));
        let process = Rc::new(ProcessState::observed());
        cluster::start_process(&self.simulation, machine.node, &process, move || {
            let store = StoreOptions {
                segment_size: SEGMENT_SIZE,
                tail_cache_bytes: 16 << 10,
                cold_cache_bytes: 64 << 10,
                queue_cache_bytes: 16 << 10,
                staged_bytes_max: 256 << 10,
                unsynced_bytes_max: 1 << 20,
                in_memory_distance: 16 << 10,
                checkpoint_bytes: 64 << 10,
                checkpoint_interval: Duration::from_secs(3),
                ..broker::config::plan::store_options(&config, cores)
            };
            (config.clone(), store)
        });
        self.machines[index].process = process;
    }

    fn broker_config(&self, index: usize, cores: usize) -> String {
        let (plan, machine) = (&self.plan, &self.machines[index]);
        let hours: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
        let flush = if plan.sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let mut lines = vec![
            format!(
                "brokerName={BROKER_NAME}\nbrokerClusterName={CLUSTER}\nbrokerIP1={}",
                machine.ip
            ),
            format!("namesrvAddr={}\nstorePathRootDir=/store", name_servers(plan)),
            format!("cores={cores}\nshards={}\nflushDiskType={flush}", plan.shards),
            format!(
                "autoCreateTopicEnable=false\nautoCreateSubscriptionGroup={}",
                plan.auto_create_groups
            ),
            format!(
                "deleteWhen={}\ncleanResourceInterval=1000\nslaveTimeout=900",
                hours.join(";")
            ),
            format!("cleanFileForciblyEnable={}", plan.cleans_forcibly),
            format!("messageDelayLevel={}", level_setting()),
            format!("timerMaxDelaySec={}", TIMER_MAX.as_secs()),
            "transactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=100000000".to_owned(),
        ];
        lines.push(match (self.controller_count, index) {
            (0, 0) if plan.brokers == 1 => "brokerRole=ASYNC_MASTER".to_owned(),
            (0, 0) => "brokerRole=SYNC_MASTER".to_owned(),
            (0, _) => format!("brokerRole=SLAVE\nbrokerId={index}"),
            (count, _) => format!(
                "enableControllerMode=true\ncontrollerAddr={}",
                controller_addresses(count)
            ),
        });
        lines.extend((plan.copies > 1).then(|| format!("minInSyncReplicas={}", plan.copies)));
        lines.extend(
            LMQ_KEYS
                .iter()
                .filter(|_key| plan.has_lmqs())
                .map(|key| format!("{key}=true")),
        );
        lines.extend(plan.tiering.as_ref().map(|tiering| tiering.config.clone()));
        lines.extend(machine.overrides.iter().map(|(key, value)| format!("{key}={value}")));
        lines.join("\n")
    }

    /// Stops a broker in an orderly way, and kills it if that takes too long. A name server is killed at once.
    pub(super) fn stop(&mut self, index: usize) {
        let node = self.machines[index].node;
        if index < BROKER_MACHINES && self.is_ready(index) {
            self.simulation.stop(node);
            let _in_time = self.simulation.run_until(|| !self.is_running(index), STOP_LIMIT);
        }
        self.kill(index);
    }

    pub(super) fn kill(&mut self, index: usize) {
        self.machines[index].disturbed = self.now();
        if self.is_running(index) {
            self.simulation.kill(self.machines[index].node);
        }
    }

    /// Keeps the supervisor from starting a server for a while.
    pub(super) fn keep_down(&mut self, index: usize, time: Duration) {
        self.machines[index].down_until = self.now() + time;
    }

    /// Kills a server and replaces its disk.
    pub(super) fn replace_disk(&mut self, index: usize, disk: DiskImage) {
        self.kill(index);
        self.simulation.set_disk(self.machines[index].node, disk);
        self.last_replacement = Some(self.now());
    }
}

/// The value of `messageDelayLevel`.
pub(super) fn level_setting() -> String {
    LEVELS.map(|seconds| format!("{seconds}s")).join(" ")
}
