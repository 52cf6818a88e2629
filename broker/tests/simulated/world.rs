//! The test fixture: a simulated broker, by default with one core and two shards, and a client.

use broker::config::memory::MemoryPlan;
use broker::config::plan;
use broker::config::settings::Settings;
use broker::config::{BrokerConfig, Machine, Sources};
use broker::metrics::{MetricFilter, Monitor};
use broker::startup::broker::Broker;
use broker::startup::start;
use bytes::{Bytes, BytesMut};
use protocol::body::heartbeat::{ConsumerData, HeartbeatData, ProducerData};
use protocol::body::to_java_json;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::message::record::RecordView;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, RpcClient};
use runtime::file;
use runtime::sim::{NodeId, Options, Simulation};
use runtime::sync::Notify;
use shard::memory::Budget;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const STORE: &str = "/store";
pub(crate) const ADDRESS: &str = "10.0.0.1:10911";
const CONF: &str = "brokerIP1=10.0.0.1\nbrokerIP2=10.0.0.1\nbindAddress=10.0.0.1\nbrokerName=broker-a\nshards=2\n\
                    storePathRootDir=/store\nmappedFileSizeCommitLog=8388608\n";
const SLAVE_ADDRESS: &str = "10.0.0.3:10911";
const SLAVE_CONF: &str = "brokerIP1=10.0.0.3\nbrokerIP2=10.0.0.3\nbindAddress=10.0.0.3\nbrokerName=broker-a\nbrokerId=1\nbrokerRole=SLAVE\n\
                          haMasterAddress=10.0.0.1:10912\nstorePathRootDir=/store\n";
const CONF_FILE: &str = "/conf/broker.conf";
/// The timeout of every wait, in virtual time.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Handles the broker's requests to the client. It acts as a consumer at offset 7 in queue 2 of topic T, and as a
/// producer that never responds to transaction checks.
#[derive(Default)]
struct ClientSide {
    /// The transaction checks (topic and body), replies and offset resets that the client has received.
    checks: Rc<RefCell<Vec<String>>>,
    membership_notices: Rc<Cell<usize>>,
}

impl Handler for ClientSide {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if request.request_code() == RequestCode::CHECK_TRANSACTION_STATE {
            let half = RecordView::decode(request.body()).unwrap();
            let body = String::from_utf8_lossy(half.body);
            self.checks.borrow_mut().push(format!("{}: {body}", half.topic));
        }
        if request.request_code() == RequestCode::RESET_CONSUMER_CLIENT_OFFSET {
            let body = String::from_utf8_lossy(request.body());
            self.checks.borrow_mut().push(format!("reset: {body}"));
        }
        if request.request_code() == RequestCode::NOTIFY_CONSUMER_IDS_CHANGED {
            self.membership_notices.update(|count| count + 1);
        }
        if request.is_oneway() {
            return;
        }
        if request.request_code() == RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT {
            let body = String::from_utf8_lossy(request.body());
            self.checks.borrow_mut().push(format!("reply: {body}"));
            let write = |out: &mut BytesMut| {
                let header = HeaderWriter::response(out, request.serialize(), ResponseCode::SUCCESS, request.opaque());
                header.finish(0).unwrap();
            };
            return connection.reply_parts(write, []);
        }
        assert_eq!(request.request_code(), RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT);
        let body: &[u8] = br#"{"messageQueueTable":{{"brokerName":"broker-a","queueId":2,"topic":"T"}:7}}"#;
        let write = |out: &mut BytesMut| {
            let header = HeaderWriter::response(out, request.serialize(), ResponseCode::SUCCESS, request.opaque());
            header.finish(body.len()).unwrap();
        };
        connection.reply_parts(write, [Bytes::from_static(body)]);
    }
}

#[derive(Debug)]
pub(crate) struct Response(pub(crate) Frame);

impl Response {
    pub(crate) fn code(&self) -> ResponseCode {
        self.0.response_code()
    }

    pub(crate) fn remark(&self) -> String {
        self.0.remark().unwrap_or_default().into_owned()
    }

    pub(crate) fn number(&self, field: &str) -> i64 {
        let value = self.0.ext().get(field).map(|text| text.to_cow().into_owned());
        value.and_then(|text| text.parse().ok()).unwrap_or_else(|| {
            panic!("no number {field} in {:?}: {}", self.code(), self.remark());
        })
    }
}

pub(crate) struct World {
    pub(crate) simulation: Simulation,
    pub(crate) broker: NodeId,
    pub(crate) client: NodeId,
    /// Set by [`World::with_slave`].
    pub(crate) slave: Option<NodeId>,
    /// The slave has exited in order to be restarted.
    slave_restart: Rc<Cell<bool>>,
    /// The address to which the client sends requests.
    address: Cell<&'static str>,
    /// The result of the broker's last run, once it has exited.
    pub(crate) ended: Rc<RefCell<Option<Result<(), String>>>>,
    /// The configuration for the broker's next start.
    conf: Rc<RefCell<String>>,
    /// `None` only during drop.
    rpc: Option<(Connections, RpcClient)>,
    checks: Rc<RefCell<Vec<String>>>,
    /// The number of membership changes that the client has been notified of.
    pub(crate) membership_notices: Rc<Cell<usize>>,
    pub(crate) monitor: Monitor,
    memory: Rc<Memory>,
}

#[derive(Default)]
struct Memory {
    /// Changes the shares at each start of the broker.
    adjust: Cell<Option<fn(&mut MemoryPlan)>>,
    current: RefCell<Option<Arc<Budget>>>,
}

impl Drop for World {
    fn drop(&mut self) {
        // Simulated sockets must be dropped inside the simulation.
        let rpc = self.rpc.take();
        self.simulation.on(self.client, || drop(rpc));
        if !std::thread::panicking() {
            for broker in self.slave.into_iter().chain([self.broker]) {
                assert_files_registered(&self.simulation, broker);
            }
        }
    }
}

/// Fails if a broker's store has a file whose handling by backups, reshards and exports is not decided.
pub(crate) fn assert_files_registered(simulation: &Simulation, broker: NodeId) {
    for (path, _length) in simulation.disk(broker).files() {
        if let Ok(name) = path.strip_prefix(STORE) {
            assert!(
                engine::store_files::find(name).is_some(),
                "add {} to engine/src/store_files.rs",
                name.display()
            );
        }
    }
}

/// Whether the broker has saved the truncated end of a log.
pub(crate) fn has_truncated(simulation: &Simulation, broker: NodeId) -> bool {
    let files = simulation.disk(broker).files();
    files
        .iter()
        .any(|(path, _length)| path.to_string_lossy().contains("/cut-"))
}

/// The state that the cores share during one run of a broker.
#[derive(Default)]
struct RunState {
    broker: OnceCell<Arc<Broker>>,
    prepared: Notify,
    memory: Rc<Memory>,
    monitor: Monitor,
}

/// Runs a single-core broker until it stops. Returns whether it requests a restart.
async fn run_broker(conf: &str, files: &[(&str, &str)]) -> Result<bool, String> {
    run_core((0, 1), Rc::default(), conf, files).await
}

/// Runs one of a broker's cores. Core 0 prepares the store.
async fn run_core(
    (core, cores): (usize, usize),
    state: Rc<RunState>,
    conf: &str,
    files: &[(&str, &str)],
) -> Result<bool, String> {
    if core == 0 {
        let broker = prepare(cores, conf, files, &state.memory).await?;
        state.memory.current.replace(Some(Arc::clone(broker.memory())));
        broker.serve_metrics(state.monitor.clone());
        runtime::spawn(start::stop_on_signal(Arc::clone(&broker)));
        assert!(state.broker.set(broker).is_ok(), "core 0 prepares the store once");
        state.prepared.notify_waiters();
    } else if state.broker.get().is_none() {
        state.prepared.notified().await;
    }
    let broker = Arc::clone(state.broker.get().unwrap());
    Arc::clone(&broker)
        .run_core(core)
        .await
        .map_err(|error| error.to_string())?;
    Ok(broker.restart_requested())
}

async fn prepare(cores: usize, conf: &str, files: &[(&str, &str)], memory: &Memory) -> Result<Arc<Broker>, String> {
    let machine = Machine {
        cpus: 1,
        host_name: "host".to_owned(),
        home: PathBuf::from("/home/mq"),
        address: None,
        namesrv_addr: None,
        rocketmq_home: None,
    };
    let sources = Sources {
        file: Some((Path::new(CONF_FILE), conf.as_bytes())),
        options: &[],
        machine: &machine,
    };
    let config = BrokerConfig::load(&sources)
        .map_err(|findings| format!("{findings:?}"))?
        .0;
    for (path, text) in files.iter().copied().chain([(CONF_FILE, conf)]) {
        let path = Path::new(path);
        if !file::exists(path).await {
            file::create_directory(path.parent().unwrap()).await.unwrap();
            file::replace(path, text.as_bytes().to_vec()).await.unwrap();
        }
    }
    let mut store = plan::store_options(&config, cores);
    let settings = Settings::new(config).map_err(|error| error.to_string())?;
    let (layout, origin) = start::open_store(&settings, &mut store)
        .await
        .map_err(|error| error.to_string())?;
    let adjust = memory.adjust.get().unwrap_or(|_plan| {});
    Ok(Broker::with_memory(settings, layout, cores, origin, adjust))
}

/// `RINGMQ_TEST_SEED` runs the same tests with different delays and a different order of events.
pub(crate) fn seed() -> u64 {
    std::env::var("RINGMQ_TEST_SEED").map_or(1, |seed| seed.parse().expect("RINGMQ_TEST_SEED is a number"))
}

impl World {
    /// Starts a client, and a broker with `lines` added to its configuration and `files` on its disk.
    pub(crate) fn new(lines: &str, files: &'static [(&'static str, &'static str)]) -> World {
        World::with_options(lines, files, Options::default())
    }

    pub(crate) fn with_options(lines: &str, files: &'static [(&'static str, &'static str)], options: Options) -> World {
        World::build(seed(), 1, lines, files, options)
    }

    /// As [`World::new`], with a broker that has `cores` cores.
    pub(crate) fn on_cores(cores: usize, lines: &str, files: &'static [(&'static str, &'static str)]) -> World {
        World::build(seed(), cores, lines, files, Options::default())
    }

    pub(crate) fn build(
        seed: u64,
        cores: usize,
        lines: &str,
        files: &'static [(&'static str, &'static str)],
        options: Options,
    ) -> World {
        let simulation = Simulation::new(seed, options);
        let broker = simulation.node("broker", IpAddr::from([10, 0, 0, 1]));
        let client = simulation.node("client", IpAddr::from([10, 0, 0, 2]));
        let conf = Rc::new(RefCell::new([CONF, lines].concat()));
        let next_conf = Rc::clone(&conf);
        let ended: Rc<RefCell<Option<Result<(), String>>>> = Rc::default();
        let outcome = Rc::clone(&ended);
        let monitor = Monitor::default();
        let memory = Rc::<Memory>::default();
        let (served, shared_memory) = (monitor.clone(), Rc::clone(&memory));
        simulation.start_cores(broker, cores, move || {
            let (conf, outcome) = (conf.borrow().clone(), Rc::clone(&outcome));
            *outcome.borrow_mut() = None;
            let state = Rc::new(RunState {
                monitor: served.clone(),
                memory: Rc::clone(&shared_memory),
                ..RunState::default()
            });
            move |core| {
                let (conf, outcome, state) = (conf.clone(), Rc::clone(&outcome), Rc::clone(&state));
                async move {
                    let end = run_core((core, cores), state, &conf, files).await;
                    if core == 0 {
                        *outcome.borrow_mut() = Some(end.map(drop));
                    }
                }
            }
        });
        simulation.start(client, runtime::signal::terminated);
        let side = ClientSide::default();
        let checks = Rc::clone(&side.checks);
        let membership_notices = Rc::clone(&side.membership_notices);
        let rpc = simulation.on(client, || {
            let connections = Connections::new(Limits::default());
            let rpc = RpcClient::new(connections.clone(), Rc::new(side));
            (connections, rpc)
        });
        World {
            simulation,
            broker,
            client,
            slave: None,
            slave_restart: Rc::default(),
            address: Cell::new(ADDRESS),
            ended,
            conf: next_conf,
            rpc: Some(rpc),
            checks,
            membership_notices,
            monitor,
            memory,
        }
    }

    /// Changes the shares of the broker's memory from its next start on. The first start is at the first request.
    pub(crate) fn adjust_memory(&self, adjust: fn(&mut MemoryPlan)) {
        self.memory.adjust.set(Some(adjust));
    }

    pub(crate) fn memory(&self) -> Arc<Budget> {
        self.memory.current.borrow().clone().unwrap()
    }

    /// Starts a master and a slave, each with its lines added to its configuration.
    pub(crate) fn with_slave(lines: &str, slave_lines: &str) -> World {
        let mut world = World::new(lines, &[]);
        let slave = world.simulation.node("slave", IpAddr::from([10, 0, 0, 3]));
        let conf = Rc::new([SLAVE_CONF, slave_lines].concat());
        let again = Rc::clone(&world.slave_restart);
        world.simulation.start(slave, move || {
            let (conf, again) = (Rc::clone(&conf), Rc::clone(&again));
            async move {
                again.set(run_broker(&conf, &[]).await.unwrap());
            }
        });
        world.slave = Some(slave);
        world
    }

    /// Starts a further master at `10.0.0.HOST`.
    pub(crate) fn add_master(&self, host: u8, lines: &str) -> NodeId {
        let node = self
            .simulation
            .node(&format!("master {host}"), IpAddr::from([10, 0, 0, host]));
        self.start_master(node, host, lines)
    }

    /// Starts a master on the machine `10.0.0.HOST`, on which no broker runs.
    pub(crate) fn start_master(&self, node: NodeId, host: u8, lines: &str) -> NodeId {
        let conf = Rc::new(CONF.replace("10.0.0.1", &format!("10.0.0.{host}")) + lines);
        self.simulation.start(node, move || {
            let conf = Rc::clone(&conf);
            async move { run_broker(&conf, &[]).await.unwrap() }
        });
        node
    }

    /// Directs the client's further requests to a broker.
    pub(crate) fn use_broker(&self, address: &'static str) {
        self.address.set(address);
    }

    /// Directs the client's further requests to the slave.
    pub(crate) fn use_slave(&self) {
        self.address.set(SLAVE_ADDRESS);
    }

    /// Directs the client's further requests to the master.
    pub(crate) fn use_master(&self) {
        self.address.set(ADDRESS);
    }

    /// Polls until the condition holds, for up to 30 s.
    pub(crate) fn await_that(&self, what: &str, holds: impl Fn(&World) -> bool) {
        for _try in 0..300 {
            if holds(self) {
                return;
            }
            self.simulation.run_for(Duration::from_millis(100));
            if let Some(slave) = self.slave.filter(|_slave| self.slave_restart.take()) {
                self.simulation.restart(slave);
            }
        }
        panic!("not within 30 s: {what}");
    }

    pub(crate) fn await_end(&self) -> Result<(), String> {
        let ended = Rc::clone(&self.ended);
        self.simulation.run_until(|| ended.borrow().is_some(), LIMIT).unwrap();
        self.ended.borrow().clone().unwrap()
    }

    /// Stops the broker and waits for a clean exit.
    pub(crate) fn stop(&self) {
        self.simulation.stop(self.broker);
        assert_eq!(self.await_end(), Ok(()));
        // The other cores may still be closing their shards.
        let has_exited = || !self.simulation.is_running(self.broker);
        self.simulation.run_until(has_exited, LIMIT).unwrap();
    }

    pub(crate) fn restart(&self) {
        self.simulation.restart(self.broker);
    }

    /// Restarts the broker with a boot ID that never changes. Without one, it treats a kill as a power failure.
    pub(crate) fn with_boot_id(self) -> World {
        self.run_for(1);
        let write = async {
            let directory = std::path::Path::new("/proc/sys/kernel/random");
            runtime::file::create_directory(directory).await?;
            runtime::file::replace(&directory.join("boot_id"), b"boot".to_vec()).await
        };
        self.simulation.block_on(self.broker, write, LIMIT).unwrap().unwrap();
        self.stop();
        self.restart();
        self.run_for(1);
        self
    }

    /// Replaces the added configuration lines for the next start.
    pub(crate) fn configure(&self, lines: &str) {
        *self.conf.borrow_mut() = [CONF, lines].concat();
    }

    /// Stops the broker cleanly, and starts it with these added configuration lines.
    pub(crate) fn restart_with(&self, lines: &str) {
        self.stop();
        self.configure(lines);
        self.restart();
    }

    /// Counts the changes of the broker's disk from now on.
    pub(crate) fn count_writes(&self) -> Rc<Cell<usize>> {
        let writes = Rc::new(Cell::new(0));
        let counted = Rc::clone(&writes);
        self.simulation.observe_disk(self.broker, move |point| {
            counted.set(counted.get() + usize::from(point.moment == runtime::sim::Moment::Changed));
        });
        writes
    }

    pub(crate) fn run_for(&self, seconds: u64) {
        self.simulation.run_for(Duration::from_secs(seconds));
    }

    /// Makes the client's next request use a new connection.
    pub(crate) fn reconnect(&self) {
        let (_connections, rpc) = self.rpc.as_ref().unwrap();
        self.simulation.on(self.client, || rpc.disconnect(self.address.get()));
    }

    /// Whether the client is connected.
    pub(crate) fn is_connected(&self) -> bool {
        self.rpc
            .as_ref()
            .is_some_and(|(connections, _rpc)| connections.count() > 0)
    }

    pub(crate) fn file(&self, name: &str) -> Option<String> {
        let bytes = self.simulation.file(self.broker, &Path::new(STORE).join(name))?;
        Some(String::from_utf8(bytes).unwrap())
    }

    /// Sends a request to the broker, retrying until it responds.
    pub(crate) fn request(&self, code: RequestCode, fields: &[(&str, &str)], body: &[u8]) -> Response {
        let fields: Vec<(String, String)> = fields.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let (rpc, body) = (self.rpc.clone().unwrap().1, Bytes::copy_from_slice(body));
        let address = self.address.get();
        let call = async move {
            loop {
                let fill = |out: &mut HeaderWriter<'_>| {
                    for (key, value) in &fields {
                        out.put(key, value);
                    }
                };
                match rpc.invoke(address, code, fill, body.clone(), RESPONSE_TIMEOUT).await {
                    Ok(response) => return Response(response),
                    Err(_not_there) => {
                        rpc.disconnect(address);
                        runtime::sleep(Duration::from_millis(50)).await;
                    }
                }
            }
        };
        match self.simulation.block_on(self.client, call, LIMIT) {
            Ok(response) => response,
            Err(stopped) => panic!(
                "no response to {code}: {stopped}; broker exit result: {:?}",
                self.ended.borrow()
            ),
        }
    }

    pub(crate) fn send(&self, topic: &str, queue_id: i32, body: &[u8]) -> Response {
        self.send_with(topic, queue_id, "", body)
    }

    pub(crate) fn send_tagged(&self, topic: &str, queue_id: i32, tag: &str) -> Response {
        self.send_with(topic, queue_id, &format!("TAGS\u{1}{tag}\u{2}"), b"body")
    }

    pub(crate) fn send_delayed(&self, topic: &str, queue_id: i32, level: i32) -> Response {
        self.send_with(topic, queue_id, &format!("DELAY\u{1}{level}\u{2}"), b"body")
    }

    /// Sends with properties in wire format: name, 0x01, value, 0x02.
    pub(crate) fn send_with(&self, topic: &str, queue_id: i32, properties: &str, body: &[u8]) -> Response {
        self.send_as(RequestCode::SEND_MESSAGE, topic, queue_id, properties, body)
    }

    pub(crate) fn send_as(
        &self,
        code: RequestCode,
        topic: &str,
        queue_id: i32,
        properties: &str,
        body: &[u8],
    ) -> Response {
        let properties = [properties, "WAIT\u{1}true\u{2}"].concat();
        let queue_id = queue_id.to_string();
        let fields = [
            ("producerGroup", "p"),
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("defaultTopicQueueNums", "4"),
            ("queueId", &queue_id),
            ("sysFlag", "0"),
            ("bornTimestamp", "1"),
            ("flag", "0"),
            ("properties", &properties),
            ("reconsumeTimes", "0"),
            ("unitMode", "false"),
            ("batch", "false"),
        ];
        self.request(code, &fields, body)
    }

    /// Pulls all tags, without long polling.
    pub(crate) fn pull(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> Response {
        self.pull_tags(group, topic, queue_id, offset, "*")
    }

    pub(crate) fn pull_tags(&self, group: &str, topic: &str, queue_id: i32, offset: i64, tags: &str) -> Response {
        // The pull carries its subscription: bit 2.
        self.pull_with(
            group,
            topic,
            (queue_id, offset),
            &[("sysFlag", "4"), ("subscription", tags)],
        )
    }

    /// Pulls with the subscription that the group has registered by heartbeat.
    pub(crate) fn pull_registered(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> Response {
        self.pull_with(group, topic, (queue_id, offset), &[("sysFlag", "0")])
    }

    /// Pulls with long polling for up to 20 s, and waits for the response.
    pub(crate) fn pull_held(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> Response {
        let more = [
            ("sysFlag", "6"),
            ("subscription", "*"),
            ("suspendTimeoutMillis", "20000"),
        ];
        self.pull_with(group, topic, (queue_id, offset), &more)
    }

    /// Sends `count` long-polling pulls without waiting for their responses.
    pub(crate) fn hold_pulls(&self, group: &str, topic: &str, queue_id: i32, offset: i64, count: usize) {
        let rpc = self.rpc.clone().unwrap().1;
        let fields = [
            ("consumerGroup", group.to_owned()),
            ("topic", topic.to_owned()),
            ("queueId", queue_id.to_string()),
            ("queueOffset", offset.to_string()),
            ("maxMsgNums", "1".to_owned()),
            ("commitOffset", "0".to_owned()),
            ("suspendTimeoutMillis", "3600000".to_owned()),
            ("subVersion", "0".to_owned()),
            ("sysFlag", "6".to_owned()),
            ("subscription", "*".to_owned()),
        ];
        let send_all = async move {
            for sent in 0..count {
                let fill = |out: &mut HeaderWriter<'_>| {
                    for (key, value) in &fields {
                        out.put(key, value);
                    }
                };
                rpc.notify(ADDRESS, RequestCode::PULL_MESSAGE, fill, Bytes::new())
                    .await
                    .unwrap();
                if sent % 64 == 0 {
                    // Let the simulated network drain.
                    runtime::sleep(Duration::from_millis(3)).await;
                }
            }
            runtime::sleep(Duration::from_secs(1)).await;
        };
        self.simulation.block_on(self.client, send_all, LIMIT).unwrap();
    }

    pub(crate) fn pull_with(&self, group: &str, topic: &str, position: (i32, i64), more: &[(&str, &str)]) -> Response {
        let (queue_id, offset) = (position.0.to_string(), position.1.to_string());
        let mut fields = vec![
            ("consumerGroup", group),
            ("topic", topic),
            ("queueId", &queue_id),
            ("queueOffset", &offset),
            ("maxMsgNums", "32"),
            ("commitOffset", "0"),
            ("subVersion", "0"),
            ("expressionType", "TAG"),
            ("suspendTimeoutMillis", "0"),
        ];
        fields.retain(|(name, _value)| more.iter().all(|(other, _value)| other != name));
        fields.extend_from_slice(more);
        self.request(RequestCode::PULL_MESSAGE, &fields, b"")
    }

    /// Starts a pull with the group's registered subscription, held for up to an hour. The returned cell receives the
    /// response.
    pub(crate) fn hold_registered(&self, group: &str, topic: &str, offset: i64) -> Rc<RefCell<Option<Response>>> {
        let fields = [
            ("consumerGroup", group),
            ("topic", topic),
            ("queueId", "0"),
            ("queueOffset", &offset.to_string()),
            ("maxMsgNums", "32"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "3600000"),
            ("subVersion", "0"),
            ("sysFlag", "2"),
        ];
        self.start_request(RequestCode::PULL_MESSAGE, &fields)
    }

    /// Starts a request that may be held for up to an hour. The returned cell receives the response.
    pub(crate) fn start_request(&self, code: RequestCode, fields: &[(&str, &str)]) -> Rc<RefCell<Option<Response>>> {
        let response = self.spawn_request(code, fields);
        self.run_for(1);
        response
    }

    /// Like [`World::start_request`], but lets no time pass.
    pub(crate) fn spawn_request(&self, code: RequestCode, fields: &[(&str, &str)]) -> Rc<RefCell<Option<Response>>> {
        self.spawn_request_with(code, fields, b"")
    }

    pub(crate) fn spawn_request_with(
        &self,
        code: RequestCode,
        fields: &[(&str, &str)],
        body: &[u8],
    ) -> Rc<RefCell<Option<Response>>> {
        let (response, body) = (Rc::<RefCell<Option<Response>>>::default(), Bytes::copy_from_slice(body));
        let (rpc, kept) = (self.rpc.clone().unwrap().1, Rc::clone(&response));
        let fields: Vec<(String, String)> = fields.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        self.simulation.on(self.client, || {
            drop(runtime::spawn(async move {
                let fill = |out: &mut HeaderWriter<'_>| fields.iter().for_each(|(key, value)| out.put(key, value));
                let hour = Duration::from_secs(3600);
                let response = rpc.invoke(ADDRESS, code, fill, body, hour);
                *kept.borrow_mut() = response.await.ok().map(Response);
            }));
        });
        response
    }

    pub(crate) fn commit(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> Response {
        let (queue_id, offset) = (queue_id.to_string(), offset.to_string());
        let fields = [
            ("consumerGroup", group),
            ("topic", topic),
            ("queueId", &queue_id),
            ("commitOffset", &offset),
        ];
        self.request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields, b"")
    }

    pub(crate) fn committed(&self, group: &str, topic: &str, queue_id: i32) -> Response {
        let queue_id = queue_id.to_string();
        let fields = [
            ("consumerGroup", group),
            ("topic", topic),
            ("queueId", queue_id.as_str()),
            ("setZeroIfNotFound", "false"),
        ];
        self.request(RequestCode::QUERY_CONSUMER_OFFSET, &fields, b"")
    }

    /// Sends a heartbeat as a producer of this group.
    pub(crate) fn produce(&self, group: &str) {
        let producer = ProducerData {
            group_name: group.to_owned(),
        };
        let beat = HeartbeatData {
            client_id: "10.0.0.2@1".to_owned(),
            producer_data_set: vec![producer],
            ..HeartbeatData::default()
        };
        let response = self.request(RequestCode::HEART_BEAT, &[], &to_java_json(&beat));
        assert_eq!(response.code(), ResponseCode::SUCCESS);
    }

    /// The transaction checks (topic and body), replies and offset resets that the client has received.
    pub(crate) fn checks(&self) -> Vec<String> {
        self.checks.borrow().clone()
    }

    /// The broker's metrics in Prometheus text format.
    pub(crate) fn metrics(&self) -> String {
        self.selected_metrics(MetricFilter::default())
    }

    pub(crate) fn selected_metrics(&self, filter: MetricFilter) -> String {
        let monitor = self.monitor.clone();
        let page = async move { monitor.snapshot(filter.clone()).await.unwrap().page(&filter) };
        self.simulation.block_on(self.broker, page, LIMIT).unwrap()
    }

    /// Sends a heartbeat as a consumer.
    pub(crate) fn heartbeat(&self, data: ConsumerData) -> Response {
        let beat = HeartbeatData {
            client_id: "10.0.0.2@1".to_owned(),
            consumer_data_set: vec![data].into_iter().collect(),
            ..HeartbeatData::default()
        };
        self.request(RequestCode::HEART_BEAT, &[], &to_java_json(&beat))
    }
}
