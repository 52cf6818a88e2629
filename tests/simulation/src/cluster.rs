//! The simulated machines: name servers, two brokers with optional slaves, producers and consumers.

use crate::plan::{BrokerPlan, Plan, SlavePlan};
use broker::config::settings::Settings;
use broker::config::{BrokerConfig, Machine, Sources};
use broker::metrics::Monitor;
use broker::startup::broker::Broker;
use engine::{Retention, StoreOptions};
use namesrv::NameServer;
use runtime::sim::{self, DiskImage, Faults, NodeId, Simulation};
use runtime::sync::{Either, Notify, race};
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The name server addresses that clients use.
pub const NAME_SERVERS: &str = "10.0.0.1:9876;10.0.0.2:9876";
/// The controller addresses in controller mode. The third controller's name server is not used by clients or brokers.
pub(crate) const CONTROLLERS: &str = "10.0.0.1:9878;10.0.0.2:9878;10.0.0.3:9878";
/// The path that brokers see as their configuration file.
pub(crate) const CONFIG_FILE: &str = "simulated.conf";
pub const CLUSTER: &str = "simulated";

/// A simulation and its machines.
#[derive(Debug)]
pub struct Cluster {
    pub simulation: Simulation,
    pub name_servers: Vec<NodeId>,
    pub brokers: Vec<BrokerNode>,
    pub producers: NodeId,
    pub consumers: NodeId,
    /// Whether controllers elect the masters.
    pub elects: bool,
    pub empty_disk: DiskImage,
}

/// A broker and its machine.
#[derive(Debug)]
pub struct BrokerNode {
    pub node: NodeId,
    pub name: String,
    /// The address that clients connect to.
    pub address: String,
    pub plan: BrokerPlan,
    pub state: Rc<ProcessState>,
    pub slave: Option<SlaveNode>,
}

/// A slave and its machine.
#[derive(Debug)]
pub struct SlaveNode {
    pub node: NodeId,
    /// The address that clients connect to.
    pub address: String,
    pub plan: SlavePlan,
    pub state: Rc<ProcessState>,
    /// Whether the slave registers with the name servers from its next start on, so that consumers can read from it. A
    /// lagging slave shows a shorter queue, which the checker cannot distinguish from data loss.
    pub registers: Rc<Cell<bool>>,
}

/// The observed state of a broker process.
#[derive(Debug, Default)]
pub struct ProcessState {
    /// Whether the broker serves requests.
    pub ready: Cell<bool>,
    /// Why the last start failed.
    pub failure: RefCell<Option<String>>,
    /// Access to the health check and metrics, if enabled.
    pub monitor: Option<Monitor>,
    /// See [`Plan::tiny_memory`].
    has_tiny_memory: Cell<bool>,
}

impl ProcessState {
    /// The state of a process that serves its health check and metrics.
    pub(crate) fn observed() -> ProcessState {
        ProcessState {
            monitor: Some(Monitor::default()),
            ..ProcessState::default()
        }
    }
}

fn ip(network: u8, last: u8) -> IpAddr {
    IpAddr::from([10, 0, network, last])
}

impl Cluster {
    /// Creates the machines without faults and starts their processes.
    #[must_use]
    pub fn new(plan: &Plan) -> Cluster {
        let options = sim::Options {
            faults: Faults::none(),
            disk_capacity: 1 << 30,
            tcp_timeout: Duration::from_secs(10),
            ..sim::Options::default()
        };
        let simulation = Simulation::new(plan.seed, options);
        let elected = plan.elected;
        let name_servers: Vec<NodeId> = (1..=if elected { 3 } else { 2 })
            .map(|number| {
                let node = simulation.node(&format!("name-server-{number}"), ip(0, number));
                simulation.start(node, move || {
                    name_server(elected.then_some(number), CONTROLLERS.to_owned())
                });
                node
            })
            .collect();
        // No process has run yet, so this disk is empty.
        let empty_disk = simulation.disk(name_servers[0]);
        let brokers = (1_u8..)
            .zip(&plan.brokers)
            .map(|(number, broker)| BrokerNode::start(&simulation, number, broker, plan))
            .collect();
        let client = |name, number| {
            let node = simulation.node(name, ip(2, number));
            simulation.start(node, runtime::signal::terminated);
            node
        };
        let (producers, consumers) = (client("producers", 1), client("consumers", 2));
        Cluster {
            simulation,
            name_servers,
            brokers,
            producers,
            consumers,
            elects: plan.elected,
            empty_disk,
        }
    }

    /// Every machine.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.name_servers.clone();
        nodes.extend(self.servers());
        nodes.extend([self.producers, self.consumers]);
        nodes
    }

    /// The machines of masters and slaves.
    pub fn servers(&self) -> impl Iterator<Item = NodeId> {
        self.brokers.iter().flat_map(|broker| {
            let slave = broker.slave.iter().map(|slave| slave.node);
            std::iter::once(broker.node).chain(slave)
        })
    }

    /// Whether every broker is ready.
    #[must_use]
    pub fn all_ready(&self) -> bool {
        self.brokers.iter().all(|broker| {
            let slave = broker.slave.as_ref();
            broker.state.ready.get() && slave.is_none_or(|slave| slave.state.ready.get())
        })
    }
}

/// `controllerDLegerPeers` for controllers at these addresses.
pub(crate) fn peer_list(controllers: &str) -> String {
    let peers = (1..).zip(controllers.split(';'));
    let peers: Vec<String> = peers.map(|(id, address)| format!("n{id}-{address}")).collect();
    peers.join(";")
}

/// Runs a name server. `controller` is the number of its embedded controller, if any, and `controllers` lists all
/// controller addresses.
pub(crate) async fn name_server(controller: Option<u8>, controllers: String) {
    let mut settings = namesrv::config::TABLE.defaults();
    let mut text =
        "kvConfigPath=/data/kv.json\nconfigStorePath=/data/n.properties\nscanNotActiveBrokerInterval=1000\n".to_owned();
    if let Some(number) = controller {
        text = format!(
            "{text}enableControllerInNamesrv=true\ncontrollerDLegerGroup=g\ncontrollerDLegerPeers={}\ncontrollerDLegerSelfId=n{number}\n\
             controllerStorePath=/data/controller\n",
            peer_list(&controllers)
        );
    }
    settings
        .read_file("simulated.conf", text)
        .expect("the simulated name server's configuration is valid");
    // After a disk failure the process exits, and the supervisor restarts it.
    if let Ok(_server) = NameServer::start(settings, None, |_name| None).await {
        std::future::pending::<()>().await;
    }
}

/// State shared by the cores of one broker process.
#[derive(Default)]
struct Process {
    broker: OnceCell<Arc<Broker>>,
    prepared: Notify,
    failed: Notify,
    /// Needed by cores that start after `failed` was notified.
    has_failed: Cell<bool>,
}

impl BrokerNode {
    fn start(simulation: &Simulation, number: u8, plan: &BrokerPlan, all: &Plan) -> BrokerNode {
        let address = ip(1, number);
        let name = format!("broker-{number}");
        let node = simulation.node(&name, address);
        let state = Rc::<ProcessState>::default();
        let election = election(all);
        let config = config(&name, address, plan, &election);
        let mut store = store_options(&config, (plan.segment_size, plan.cores), all.retention);
        if all.bursts {
            store.staged_bytes_max = 1 << 20;
        }
        start_process(simulation, node, &state, move || (config.clone(), store.clone()));
        let slave = plan
            .slave
            .as_ref()
            .map(|slave| SlaveNode::start(simulation, number, &name, plan, slave, &election));
        for state in slave.iter().map(|slave| &slave.state).chain([&state]) {
            state.has_tiny_memory.set(all.tiny_memory);
        }
        BrokerNode {
            node,
            name,
            address: format!("{address}:10911"),
            plan: plan.clone(),
            state,
            slave,
        }
    }
}

impl BrokerNode {
    /// Whether this master and its disk are lost at the end, so that its slave is read instead.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.slave.as_ref().is_some_and(|slave| slave.plan.master_is_lost)
    }

    /// Whether the broker for the final read is ready: the master, or the slave of a lost master.
    #[must_use]
    pub fn is_readable(&self) -> bool {
        match &self.slave {
            Some(slave) if self.is_lost() => slave.state.ready.get(),
            _ => self.state.ready.get(),
        }
    }
}

impl SlaveNode {
    fn start(
        simulation: &Simulation,
        number: u8,
        master: &str,
        broker: &BrokerPlan,
        plan: &SlavePlan,
        election: &str,
    ) -> SlaveNode {
        let address = ip(3, number);
        let node = simulation.node(&format!("{master}-slave"), address);
        let (state, registers) = (Rc::<ProcessState>::default(), Rc::<Cell<bool>>::default());
        let elected = !election.is_empty();
        let of_master = if elected {
            election.to_owned()
        } else {
            format!("haMasterAddress={}:10912\n", ip(1, number))
        };
        let of_master = format!("{of_master}offsetGapAfterLoss={}\n", broker.makes_gaps);
        let hidden = slave_config(&of_master, master, address, plan, elected);
        let known = slave_config(&of_master, master, address, plan, true);
        let shown = Rc::clone(&registers);
        let segment_size = broker.segment_size;
        start_process(simulation, node, &state, move || {
            let config = if shown.get() { &known } else { &hidden };
            let store = store_options(config, (segment_size, usize::from(config.cores)), false);
            (config.clone(), store)
        });
        SlaveNode {
            node,
            address: format!("{address}:10911"),
            plan: plan.clone(),
            state,
            registers,
        }
    }
}

pub(crate) fn start_process(
    simulation: &Simulation,
    node: NodeId,
    state: &Rc<ProcessState>,
    configured: impl Fn() -> (BrokerConfig, StoreOptions) + 'static,
) {
    let shared = Rc::clone(state);
    let cores = usize::from(configured().0.cores);
    simulation.start_cores(node, cores, move || {
        shared.ready.set(false);
        let (process, shared) = (Rc::<Process>::default(), Rc::clone(&shared));
        let (config, store) = configured();
        move |core| {
            run_core(
                core,
                Rc::clone(&process),
                Rc::clone(&shared),
                config.clone(),
                store.clone(),
            )
        }
    });
}

/// Runs one core of a broker. As in a real process, the failure of one core stops all of them.
async fn run_core(
    core: usize,
    process: Rc<Process>,
    state: Rc<ProcessState>,
    config: BrokerConfig,
    mut store: StoreOptions,
) {
    if process.has_failed.get() {
        return;
    }
    let failed = process.failed.notified();
    let prepared = process.prepared.notified();
    let work = async {
        if core == 0 {
            let cores = usize::from(config.cores);
            let mut settings = Settings::new(config).map_err(|error| error.to_string())?;
            broker::replication::register_identity(&mut settings)
                .await
                .map_err(|error| error.to_string())?;
            let (layout, origin) = broker::startup::start::open_store(&settings, &mut store)
                .await
                .map_err(|error| error.to_string())?;
            let broker = Broker::with_memory(settings, layout, cores, origin, |memory| {
                if state.has_tiny_memory.get() {
                    (memory.connections.responses, memory.connections.requests) = (4 << 10, 256 << 10);
                    (memory.queued, memory.tables) = (64 << 10, 384 << 10);
                }
            });
            if let Some(monitor) = &state.monitor {
                broker.serve_metrics(monitor.clone());
            }
            assert!(process.broker.set(broker).is_ok(), "core 0 prepares the store once");
            process.prepared.notify_waiters();
        } else {
            prepared.await;
        }
        let broker = process
            .broker
            .get()
            .expect("the broker is created before the cores are notified");
        if core == 0 {
            runtime::spawn(report_ready(Arc::clone(broker), Rc::clone(&state)));
            runtime::spawn(stop_on_signal(Arc::clone(broker)));
        }
        let ended = Arc::clone(broker).run_core(core).await;
        ended.map_err(|error| error.to_string())
    };
    let outcome: Either<Result<(), String>, ()> = race(work, failed).await;
    state.ready.set(false);
    if let Either::First(Err(error)) = outcome {
        tracing::error!(error, "the broker exits");
        *state.failure.borrow_mut() = Some(error);
        process.has_failed.set(true);
        process.failed.notify_waiters();
    }
}

async fn report_ready(broker: Arc<Broker>, state: Rc<ProcessState>) {
    broker.ready().await;
    *state.failure.borrow_mut() = None;
    state.ready.set(true);
}

async fn stop_on_signal(broker: Arc<Broker>) {
    if runtime::signal::terminated().await.is_ok() {
        broker.stop();
    }
}

/// Transaction checks come sooner than in production, and the broker never gives up on a transaction.
const TRANSACTIONS: &str = "transactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=100000\n";

/// The additional broker configuration for controller mode; empty in other modes.
fn election(plan: &Plan) -> String {
    if !plan.elected {
        return String::new();
    }
    let named = plan.named_controller.map(|number| format!("{}:9878", ip(0, number)));
    let named = named.unwrap_or_else(|| CONTROLLERS.to_owned());
    format!("enableControllerMode=true\ncontrollerAddr={named}\ncontrollerHeartBeatTimeoutMills=1000\n")
}

fn config(name: &str, address: IpAddr, plan: &BrokerPlan, election: &str) -> BrokerConfig {
    let role = match &plan.slave {
        Some(slave) if slave.synchronous => "SYNC_MASTER",
        _ => "ASYNC_MASTER",
    };
    let more = format!(
        "namesrvAddr={NAME_SERVERS}\nbrokerRole={role}\nslaveTimeout=1000\noffsetGapAfterLoss={}\n{TRANSACTIONS}{election}",
        plan.makes_gaps
    );
    load(name, address, (plan.flush, plan.cores, plan.flush_interval), &more)
}

fn slave_config(of_master: &str, master: &str, address: IpAddr, plan: &SlavePlan, registers: bool) -> BrokerConfig {
    let mut more = format!("brokerRole=SLAVE\nbrokerId=1\nslaveTimeout=1000\n{TRANSACTIONS}{of_master}");
    if registers {
        more = format!("{more}namesrvAddr={NAME_SERVERS}\n");
    }
    load(master, address, (plan.flush, plan.cores, plan.flush_interval), &more)
}

/// Builds the configuration from text, so that the simulation also covers the configuration parser.
fn load(
    name: &str,
    address: IpAddr,
    (flush, cores, flush_interval): (engine::FlushMode, usize, Duration),
    more: &str,
) -> BrokerConfig {
    let flush = match flush {
        engine::FlushMode::Async => "ASYNC_FLUSH",
        engine::FlushMode::Sync => "SYNC_FLUSH",
    };
    let text = format!(
        "brokerName={name}\nbrokerClusterName={CLUSTER}\nbrokerIP1={address}\n\
         storePathRootDir=/store\nflushDiskType={flush}\ncores={cores}\nflushIntervalCommitLog={}\n\
         registerNameServerPeriod=10000\nautoCreateTopicEnable=false\nflushConsumerOffsetInterval=1000\n{more}",
        flush_interval.as_millis()
    );
    parse(name, address, cores, &text)
}

/// Loads the text of a configuration file on a machine with this name, address and number of CPUs.
pub(crate) fn parse(name: &str, address: IpAddr, cores: usize, text: &str) -> BrokerConfig {
    let machine = Machine {
        cpus: cores,
        host_name: name.to_owned(),
        home: PathBuf::from("/home"),
        address: Some(address),
        namesrv_addr: None,
        rocketmq_home: None,
    };
    let sources = Sources {
        file: Some((Path::new(CONFIG_FILE), text.as_bytes())),
        options: &[],
        machine: &machine,
    };
    match BrokerConfig::load(&sources) {
        Ok((config, _notices)) => config,
        Err(error) => panic!("invalid configuration of the simulated broker: {error:?}"),
    }
}

/// Scales sizes and intervals down, so that a run of seconds reaches the states that take a real broker days.
pub(crate) fn store_options(
    config: &BrokerConfig,
    (segment_size, cores): (u64, usize),
    retention: bool,
) -> StoreOptions {
    let retention = Retention {
        reserved: if retention {
            Duration::from_secs(2)
        } else {
            Duration::from_secs(72 * 3600)
        },
        delete_hours: if retention { (0..24).collect() } else { Vec::new() },
        utc_offset_minutes: 0,
        force_ratio: None,
        interval: Duration::from_secs(1),
        ..Retention::default()
    };
    StoreOptions {
        segment_size,
        retention,
        tail_cache_bytes: 64 << 10,
        cold_cache_bytes: 64 << 10,
        // So small that the consume queues move their runs to scratch files.
        queue_cache_bytes: 1,
        staged_bytes_max: 256 << 10,
        unsynced_bytes_max: 1 << 20,
        in_memory_distance: 64 << 10,
        checkpoint_bytes: 128 << 10,
        checkpoint_interval: Duration::from_secs(3),
        ..broker::config::plan::store_options(config, cores)
    }
}
