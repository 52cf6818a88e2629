//! A slave of an Apache master. A mock serves the name server, the master's tables and its HA port from one address.

mod controller_mode;
mod pending;
mod tables;

use crate::world::{LIMIT, World};
use bytes::{Bytes, BytesMut};
use protocol::body::topic::{TopicConfig, TopicConfigAndMappingSerializeWrapper};
use protocol::body::{from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::message::properties::names;
use protocol::message::record::{self, RecordFields};
use protocol::model::{PhysicalOffset, QueueId, QueueOffset};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits};
use runtime::{TcpListener, TcpStream};
use std::cell::{Cell, RefCell};
use std::io::IoSlice;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

const SLAVE: &str = "brokerRole=SLAVE\nbrokerId=1\nnamesrvAddr=10.0.0.3:10911\n";
const MASTER: &str = "brokerRole=ASYNC_MASTER\nbrokerId=0\nnamesrvAddr=10.0.0.3:10911\n";
const FILE_SIZE: usize = 16 << 10;
/// The number of queues of topic T that get messages. The last one starts at a higher offset.
const QUEUES: i32 = 4;
const FIRST_OF_LAST: i64 = 100;

const TOPICS: &str = r#"{"dataVersion":{"counter":7,"stateVersion":0,"timestamp":1700000000000},"mappingDataVersion":{"counter":0,"stateVersion":0,"timestamp":0},
    "topicConfigTable":{"T":{"attributes":{},"order":false,"perm":6,"readQueueNums":8,"topicFilterType":"SINGLE_TAG","topicName":"T","topicSysFlag":0,"writeQueueNums":8}},
    "topicQueueMappingDetailMap":{},"topicQueueMappingInfoMap":{}}"#;
const GROUPS: &str = r#"{"dataVersion":{"counter":3,"stateVersion":0,"timestamp":1700000000000},"forbiddenTable":{},"subscriptionGroupTable":{
    "g":{"groupName":"g","consumeEnable":true,"retryMaxTimes":5,"retryQueueNums":1}}}"#;
/// Queue 5 is empty: its messages have been deleted.
const STATS: &str = r#"{"offsetTable":{{"brokerName":"broker-a","queueId":5,"topic":"T"}:{"lastUpdateTimestamp":0,"maxOffset":50,"minOffset":50}},"topicPutTps":0.0}"#;

/// The state of the mock master.
#[derive(Default)]
struct Apache {
    log: RefCell<Vec<u8>>,
    next: RefCell<Vec<i64>>,
    offsets: RefCell<String>,
    delays: RefCell<String>,
    config: RefCell<String>,
    /// The minimum commitlog offset that it reports.
    min: Cell<usize>,
    acknowledged: Cell<u64>,
    connections: Cell<u32>,
    /// The connection of each request.
    clients: RefCell<Vec<Weak<Connection>>>,
    /// If not empty, the sorted names of the topics, which are served in pages instead of [`TOPICS`].
    paged_topics: RefCell<Vec<String>>,
    topic_changes: Cell<i64>,
    topics_sent: Cell<usize>,
    group: controller_mode::Group,
    /// Responds to a request instead of the mock, unless it returns `None`.
    extra: RefCell<Option<Box<Responder>>>,
}

/// The code, header fields and body of a response.
type Response = (ResponseCode, Vec<(&'static str, String)>, Vec<u8>);
type Responder = dyn Fn(&Frame) -> Option<Response>;

impl Apache {
    fn put(&self, topic: &str, queue_id: i32, queue_offset: i64, properties: &str) {
        let body = vec![b'x'; 100 + self.log.borrow().len() % 700];
        self.put_body(topic, (queue_id, queue_offset), properties, &body);
    }

    fn put_body(&self, topic: &str, (queue_id, queue_offset): (i32, i64), properties: &str, body: &[u8]) {
        let mut log = self.log.borrow_mut();
        loop {
            let mut out = BytesMut::new();
            let fields = RecordFields {
                queue_id: QueueId::from_wire(queue_id).unwrap(),
                flag: 0,
                queue_offset: QueueOffset(queue_offset),
                physical_offset: PhysicalOffset::from_wire(i64::try_from(log.len()).unwrap()).unwrap(),
                sys_flag: 0,
                born_timestamp: 1,
                born_host: "10.0.0.9:1".parse().unwrap(),
                store_timestamp: runtime::wall_clock_ms(),
                store_host: "10.0.0.3:10911".parse().unwrap(),
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body,
                topic,
                properties,
            };
            fields.encode(&mut out).unwrap();
            let rest = FILE_SIZE - log.len() % FILE_SIZE;
            if out.len() + 8 <= rest {
                log.extend_from_slice(&out);
                return;
            }
            let mut blank = BytesMut::new();
            record::put_blank(&mut blank, i32::try_from(rest).unwrap());
            let end = log.len() + rest;
            log.extend_from_slice(&blank);
            log.resize(end, 0xcd);
        }
    }

    /// Appends messages to the queues of topic T, round-robin.
    fn put_some(&self, count: usize) {
        for _ in 0..count {
            let mut next = self.next.borrow_mut();
            if next.is_empty() {
                *next = vec![0, 0, 0, FIRST_OF_LAST];
            }
            let queue_id = (0..4).min_by_key(|queue| next[*queue] % FIRST_OF_LAST).unwrap();
            let properties = format!("UNIQ_KEY\u{1}{queue_id}-{}\u{2}", next[queue_id]);
            self.put("T", i32::try_from(queue_id).unwrap(), next[queue_id], &properties);
            next[queue_id] += 1;
        }
    }

    fn end(&self) -> u64 {
        self.log.borrow().len() as u64
    }

    /// Responds with two of `paged_topics`, by Apache's rules.
    fn topic_page(&self, request: &Frame) -> (Vec<(&'static str, String)>, String) {
        let field = |name| request.ext().get(name).map(|value| value.to_cow().into_owned());
        let mut topics = self.paged_topics.borrow_mut();
        let mut page = TopicConfigAndMappingSerializeWrapper::default();
        page.data_version.counter = self.topic_changes.get();
        let known = field("dataVersion").map(|text| from_slice(text.as_bytes()).unwrap());
        let index = field("topicSeq").filter(|_index| known == Some(page.data_version));
        let index = index.map_or(0, |index| index.parse().unwrap());
        for name in topics.iter().skip(index).take(2) {
            let config = TopicConfig {
                topic_name: name.clone(),
                ..TopicConfig::default()
            };
            page.topic_config_table.insert(name.clone(), config);
        }
        self.topics_sent.update(|sent| sent + page.topic_config_table.len());
        let total = vec![("totalTopicNum", topics.len().to_string())];
        // A deletion in the middle of every pass moves the remaining topics to lower indexes.
        if index == 4 && topics[0].starts_with('A') {
            topics.remove(0);
            self.topic_changes.update(|changes| changes + 1);
        }
        (total, String::from_utf8(to_java_json(&page)).unwrap())
    }

    fn respond(&self, request: &Frame) -> (Vec<(&'static str, String)>, String) {
        let body = match request.request_code() {
            RequestCode::QUERY_DATA_VERSION => return (vec![("changed", "false".to_owned())], String::new()),
            RequestCode::GET_ALL_TOPIC_CONFIG if !self.paged_topics.borrow().is_empty() => {
                return self.topic_page(request);
            }
            RequestCode::REGISTER_BROKER => {
                let fields = vec![
                    ("haServerAddr", "10.0.0.3:10912".to_owned()),
                    ("masterAddr", "10.0.0.3:10911".to_owned()),
                ];
                return (fields, String::new());
            }
            RequestCode::GET_BROKER_RUNTIME_INFO => format!(
                r#"{{"table":{{"brokerVersionDesc":"V5_5_0","commitLogMinOffset":"{}","commitLogMaxOffset":"{}"}}}}"#,
                self.min.get(),
                self.end()
            ),
            code @ (RequestCode::GET_BROKER_EPOCH_CACHE | RequestCode::GET_BROKER_HA_STATUS) => {
                self.group.respond(code, self.end())
            }
            RequestCode::GET_BROKER_CONFIG => self.config.borrow().clone(),
            RequestCode::GET_ALL_TOPIC_CONFIG => TOPICS.to_owned(),
            RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => GROUPS.to_owned(),
            RequestCode::GET_ALL_CONSUMER_OFFSET => self.offsets.borrow().clone(),
            RequestCode::GET_ALL_DELAY_OFFSET => self.delays.borrow().clone(),
            RequestCode::GET_TOPIC_STATS_INFO => STATS.to_owned(),
            _ => String::new(),
        };
        (Vec::new(), body)
    }
}

struct Server(Rc<Apache>);

impl Handler for Server {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        self.0.clients.borrow_mut().push(Rc::downgrade(connection));
        let extra = self.0.extra.borrow().as_ref().and_then(|extra| extra(&request));
        let (code, fields, body) = extra.unwrap_or_else(|| {
            let (fields, body) = self.0.respond(&request);
            (ResponseCode::SUCCESS, fields, body.into_bytes())
        });
        let write = |out: &mut BytesMut| {
            let mut header = HeaderWriter::response(out, request.serialize(), code, request.opaque());
            for (name, value) in &fields {
                header.put(name, value);
            }
            header.finish(body.len()).unwrap();
        };
        connection.reply_parts(write, [Bytes::from(body.clone())]);
    }
}

async fn run(apache: Rc<Apache>) {
    let ha = TcpListener::bind("10.0.0.3:10912".parse().unwrap(), false).unwrap();
    let shared = Rc::clone(&apache);
    runtime::spawn(async move {
        loop {
            let (stream, _peer) = ha.accept().await.unwrap();
            runtime::spawn(serve_slave(Rc::clone(&shared), stream));
        }
    });
    let listener = TcpListener::bind("10.0.0.3:10911".parse().unwrap(), false).unwrap();
    let connections = Connections::new(Limits::default());
    remoting::serve(listener, connections, Rc::new(Server(apache))).await;
}

/// Apache's HA connection. The slave's first report is the start position, except that 0 means the last file.
async fn serve_slave(apache: Rc<Apache>, stream: TcpStream) {
    let number = apache.connections.get() + 1;
    apache.connections.set(number);
    if apache.group.is_enabled() {
        controller_mode::serve_learner(apache, stream, number).await;
        return;
    }
    let stream = Rc::new(stream);
    let mut received = BytesMut::new();
    while received.len() < 8 {
        received.reserve(64);
        if stream.read(&mut received).await.unwrap_or(0) == 0 {
            return;
        }
    }
    let mut at = usize::try_from(u64::from_be_bytes(received.split_to(8)[..].try_into().unwrap())).unwrap();
    if at == 0 {
        at = (apache.log.borrow().len() - 1) / FILE_SIZE * FILE_SIZE;
    }
    let (listening, master) = (Rc::clone(&stream), Rc::clone(&apache));
    runtime::spawn(async move {
        let mut last = 0;
        while listening.read(&mut received).await.unwrap_or(0) > 0 {
            while received.len() >= 8 {
                let position = u64::from_be_bytes(received.split_to(8)[..].try_into().unwrap());
                assert!(position >= last, "acknowledged positions must not decrease");
                last = position;
                if master.connections.get() == number {
                    master.acknowledged.set(position);
                }
            }
            received.reserve(64);
        }
    });
    loop {
        let part = {
            let log = apache.log.borrow();
            let size = log.len().saturating_sub(at).min(700).min(FILE_SIZE - at % FILE_SIZE);
            log.get(at..at + size).unwrap_or_default().to_vec()
        };
        let size = u32::try_from(part.len()).unwrap();
        let frame = [&(at as u64).to_be_bytes()[..], &size.to_be_bytes(), &part].concat();
        if write_all(&stream, &frame).await.is_none() {
            return;
        }
        at += part.len();
        runtime::sleep(Duration::from_millis(if part.is_empty() { 100 } else { 1 })).await;
    }
}

/// Returns `None` if the slave has closed the connection.
async fn write_all(stream: &TcpStream, mut frame: &[u8]) -> Option<()> {
    while !frame.is_empty() {
        match stream.try_write(&[IoSlice::new(frame)]) {
            Ok(written) => frame = &frame[written..],
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => stream.writable().await.ok()?,
            Err(_gone) => return None,
        }
    }
    Some(())
}

struct Pair {
    world: World,
    apache: Rc<Apache>,
    master: runtime::sim::NodeId,
}

impl Pair {
    fn new(messages: usize) -> Pair {
        Pair::configured(SLAVE, messages)
    }

    fn configured(lines: &str, messages: usize) -> Pair {
        let world = World::new(lines, &[]);
        let master = world.simulation.node("apache", IpAddr::from([10, 0, 0, 3]));
        let apache: Rc<Apache> = Rc::default();
        *apache.offsets.borrow_mut() = r#"{"offsetTable":{}}"#.to_owned();
        *apache.delays.borrow_mut() = r#"{"offsetTable":{}}"#.to_owned();
        let shared = Rc::clone(&apache);
        world.simulation.start(master, move || run(Rc::clone(&shared)));
        world.simulation.on(master, || apache.put_some(messages));
        Pair { world, apache, master }
    }

    fn put_some(&self, count: usize) {
        self.world.simulation.on(self.master, || self.apache.put_some(count));
    }

    /// Waits until the slave has acknowledged the whole log.
    fn await_replication(&self) {
        let apache = Rc::clone(&self.apache);
        let all = move || apache.acknowledged.get() == apache.end();
        self.world.simulation.run_until(all, LIMIT).unwrap();
    }

    /// Asserts that each queue of T has the messages that the master stored.
    fn assert_replicated(&self) {
        for queue_id in 0..QUEUES {
            let first = if queue_id == 3 { FIRST_OF_LAST } else { 0 };
            let end = self.apache.next.borrow()[usize::try_from(queue_id).unwrap()];
            let mut at = first;
            while at < end {
                let pulled = self.world.pull("g", "T", queue_id, at);
                assert_eq!(pulled.code(), ResponseCode::SUCCESS, "queue {queue_id} at {at}");
                assert_eq!((pulled.number("minOffset"), pulled.number("maxOffset")), (first, end));
                for record in record::Records::new(pulled.0.body()) {
                    let record = record.unwrap();
                    let expected = format!("{queue_id}-{at}");
                    assert_eq!(record.property(names::UNIQ_KEY), Some(expected.as_str()));
                    at += 1;
                }
            }
        }
    }
}

#[test]
fn a_slave_replicates_an_apache_masters_messages_tables_and_offsets_and_takes_over() {
    let pair = Pair::new(300);
    let (world, apache) = (&pair.world, &pair.apache);
    // The offset in queue 1 is beyond the end of the queue.
    *apache.offsets.borrow_mut() = r#"{"offsetTable":{"T@g":{0:5,1:100000,3:110}}}"#.to_owned();
    pair.await_replication();
    let topics = world.request(RequestCode::GET_ALL_TOPIC_CONFIG, &[], b"");
    let topics = String::from_utf8_lossy(topics.0.body()).into_owned();
    assert!(
        topics.contains("\"T\""),
        "the tables are replicated before the log: {topics}"
    );
    world.run_for(3);
    pair.assert_replicated();
    let committed = |queue_id| world.committed("g", "T", queue_id).number("offset");
    assert_eq!((committed(0), committed(3)), (5, 110));
    assert_eq!(committed(1), apache.next.borrow()[1]);
    assert_ne!(world.send("T", 0, b"to a slave").code(), ResponseCode::SUCCESS);
    // Offsets follow the master's in both directions.
    *apache.offsets.borrow_mut() = r#"{"offsetTable":{"T@g":{0:9,3:104}}}"#.to_owned();
    pair.put_some(40);
    pair.await_replication();
    world.run_for(3);
    assert_eq!((committed(0), committed(3)), (9, 104));
    world.simulation.kill(pair.master);
    world.restart_with(MASTER);
    pair.assert_replicated();
    assert_eq!((committed(0), committed(3)), (9, 104));
    for (queue_id, next) in [
        (0, apache.next.borrow()[0]),
        (3, apache.next.borrow()[3]),
        (5, 50),
        (6, 0),
    ] {
        let sent = world.send("T", queue_id, b"to the new master");
        assert_eq!((sent.code(), sent.number("queueOffset")), (ResponseCode::SUCCESS, next));
    }
    // The store is no longer marked as a replica of an Apache master.
    assert!(world.file("copies-apache-master").is_none());
}

/// The master's tables are replicated once per second and its log continuously, so the log may contain a topic that the
/// tables lack.
#[test]
fn a_topic_missing_from_the_tables_is_recreated_at_takeover() {
    let pair = Pair::new(10);
    let world = &pair.world;
    pair.await_replication();
    // The master has messages in topics that are missing from its tables.
    world.simulation.on(pair.master, || {
        pair.apache.put("fresh", 2, 0, "");
        pair.apache.put("%RETRY%g", 0, 0, "");
    });
    pair.await_replication();
    world.simulation.kill(pair.master);
    world.restart_with(MASTER);
    assert_eq!(world.pull("g", "fresh", 2, 0).code(), ResponseCode::SUCCESS);
    assert_eq!(world.pull("g", "%RETRY%g", 0, 0).code(), ResponseCode::SUCCESS);
    let sent = world.send("fresh", 2, b"to the new master");
    assert_eq!((sent.code(), sent.number("queueOffset")), (ResponseCode::SUCCESS, 1));
}

#[test]
fn a_killed_slave_resumes_without_loss_or_duplicates() {
    let pair = Pair::new(50);
    for round in 0..12 {
        pair.put_some(40);
        pair.world.simulation.run_for(Duration::from_millis(40 * round));
        if round % 3 == 0 {
            pair.world.simulation.crash(pair.world.broker);
        } else {
            pair.world.simulation.kill(pair.world.broker);
        }
        // With async flush, a power loss drops data that was acknowledged but not synced. The master still has it.
        pair.apache.acknowledged.set(0);
        pair.apache.connections.set(pair.apache.connections.get() + 1);
        pair.world.restart();
    }
    pair.await_replication();
    pair.world.run_for(3);
    pair.assert_replicated();
    assert!(
        pair.apache.connections.get() > 15,
        "{} connections",
        pair.apache.connections.get()
    );
}

/// Messages that are due together are read together and stored in order. Separate disk reads could reorder them.
#[test]
fn only_undelivered_delayed_messages_are_delivered_after_takeover() {
    let pair = Pair::new(4);
    let (world, apache) = (&pair.world, &pair.apache);
    world.simulation.on(pair.master, || {
        for queue_offset in 0..3 {
            let properties = format!(
                "DELAY\u{1}5\u{2}REAL_TOPIC\u{1}T\u{2}REAL_QID\u{1}6\u{2}UNIQ_KEY\u{1}late-{queue_offset}\u{2}"
            );
            // Level 5 is a minute.
            apache.put("SCHEDULE_TOPIC_XXXX", 4, queue_offset, &properties);
        }
    });
    *apache.delays.borrow_mut() = r#"{"offsetTable":{5:1}}"#.to_owned();
    pair.await_replication();
    world.run_for(3);
    world.simulation.kill(pair.master);
    world.restart_with(MASTER);
    let waiting = world.pull("g", "T", 6, 0);
    assert_ne!(waiting.code(), ResponseCode::SUCCESS);
    world.run_for(70);
    let pulled = world.pull("g", "T", 6, 0);
    let keys: Vec<String> = record::Records::new(pulled.0.body())
        .map(|record| record.unwrap().property(names::UNIQ_KEY).unwrap().to_owned())
        .collect();
    assert_eq!(keys, ["late-1", "late-2"]);
}

#[test]
fn a_master_that_has_lost_its_log_is_not_replicated() {
    let pair = Pair::new(100);
    pair.await_replication();
    pair.world.simulation.kill(pair.world.broker);
    pair.apache.log.borrow_mut().clear();
    pair.apache.next.borrow_mut().clear();
    pair.put_some(10);
    let connections = pair.apache.connections.get();
    pair.world.restart();
    pair.world.run_for(10);
    assert_eq!(pair.apache.connections.get(), connections);
    assert_eq!(pair.world.pull("g", "T", 0, 0).number("maxOffset"), 25);
}

#[test]
fn a_master_with_state_in_rocksdb_is_not_replicated_until_the_loss_is_accepted() {
    let pair = Pair::new(10);
    let world = &pair.world;
    world.stop();
    pair.apache
        .config
        .replace("storeType=default\npopConsumerKVServiceEnable=true\n".to_owned());
    pair.put_some(10);
    let connections = pair.apache.connections.get();
    world.restart();
    world.run_for(5);
    assert_eq!(pair.apache.connections.get(), connections);
    assert!(refused_takeover(world).contains("migrationAcceptLoss=rocksdb-pops"));
    world.configure(&format!("{SLAVE}migrationAcceptLoss=rocksdb-pops\n"));
    world.restart();
    pair.await_replication();
    world.simulation.kill(pair.master);
    world.restart_with(MASTER);
    pair.assert_replicated();
}

#[test]
fn a_configured_ha_port_must_send_the_log_of_the_registered_master() {
    let pair = Pair::configured(&format!("{SLAVE}haMasterAddress=other.test:10912\n"), 10);
    let (world, apache) = (&pair.world, Rc::downgrade(&pair.apache));
    world.simulation.set_host("other.test", &[IpAddr::from([10, 0, 0, 3])]);
    let differs = Rc::new(Cell::new(true));
    let is_other_log = Rc::clone(&differs);
    pair.apache.extra.replace(Some(Box::new(move |request| {
        (request.request_code() == RequestCode::VIEW_MESSAGE_BY_ID).then(|| {
            let offset: usize = request.ext().get("offset").unwrap().to_cow().parse().unwrap();
            let mut record = apache.upgrade().unwrap().log.borrow()[offset..].to_vec();
            record.truncate(u32::from_be_bytes(record[..4].try_into().unwrap()) as usize);
            record[100] ^= u8::from(is_other_log.get());
            (ResponseCode::SUCCESS, Vec::new(), record)
        })
    })));
    world.run_for(10);
    assert_eq!(world.pull("g", "T", 0, 0).number("maxOffset"), 0);
    differs.set(false);
    pair.await_replication();
    pair.assert_replicated();
}

#[test]
fn a_copy_that_has_not_caught_up_does_not_take_over() {
    let pair = Pair::new(10);
    let world = &pair.world;
    pair.await_replication();
    world.stop();
    // The master reports a longer log than it sends.
    let info = format!(
        r#"{{"table":{{"commitLogMinOffset":"0","commitLogMaxOffset":"{}"}}}}"#,
        pair.apache.end() + 1000
    );
    pair.apache.extra.replace(Some(Box::new(move |request| {
        let is_info = request.request_code() == RequestCode::GET_BROKER_RUNTIME_INFO;
        is_info.then(|| (ResponseCode::SUCCESS, Vec::new(), info.clone().into_bytes()))
    })));
    world.restart();
    world.run_for(5);
    world.simulation.kill(pair.master);
    assert!(refused_takeover(world).contains("the master's log had reached"));
    pair.apache.extra.take();
    world.simulation.restart(pair.master);
    world.configure(SLAVE);
    world.restart();
    world.run_for(5);
    world.simulation.kill(pair.master);
    world.restart_with(MASTER);
    pair.assert_replicated();
}

#[test]
fn a_running_master_and_then_its_later_messages_prevent_the_takeover() {
    const CLUSTER: &str = r#"{"brokerAddrTable":{"broker-a":{"brokerAddrs":{0:"10.0.0.3:10911"},"brokerName":"broker-a","cluster":"c"}},"clusterAddrTable":{}}"#;
    // Apache 5.0.0 does not report a default brokerName.
    let (name, role) = ("brokerName=broker-a\n", "brokerRole=ASYNC_MASTER\n");
    for (is_only_registered, name, role) in [
        (false, name, role),
        (true, name, role),
        (false, "", role),
        (false, name, ""),
    ] {
        let pair = Pair::new(10);
        let (world, simulation) = (&pair.world, &pair.world.simulation);
        pair.apache.config.replace(format!("{name}{role}"));
        pair.await_replication();
        world.stop();
        if is_only_registered {
            let mut disk = simulation.backup(world.broker);
            disk.remove("/store/config/apacheMaster.json".as_ref()).unwrap();
            simulation.set_disk(world.broker, disk);
            pair.apache.extra.replace(Some(Box::new(|request| {
                let is_lookup = request.request_code() == RequestCode::GET_BROKER_CLUSTER_INFO;
                is_lookup.then(|| (ResponseCode::SUCCESS, Vec::new(), CLUSTER.into()))
            })));
        }
        pair.put_some(10);
        world.configure(MASTER);
        let assert_refused = |text: &str| {
            world.restart();
            let error = world.await_end().unwrap_err();
            assert!(error.contains(text), "{error}");
        };
        assert_refused("10.0.0.3:10911 is still running");
        simulation.kill(pair.master);
        assert_refused("the master's log had reached");
        simulation.restart(pair.master);
        world.configure(SLAVE);
        world.restart();
        pair.await_replication();
        // The address now belongs to another group.
        let other = "brokerName=broker-b\nbrokerRole=ASYNC_MASTER\n";
        pair.apache.config.replace(other.to_owned());
        world.restart_with(MASTER);
        pair.assert_replicated();
    }
}

#[test]
fn another_group_at_the_address_of_the_master_is_not_replicated() {
    let pair = Pair::new(10);
    let simulation = &pair.world.simulation;
    pair.await_replication();
    let replicated = pair.apache.acknowledged.get();
    simulation.kill(pair.master);
    pair.apache.config.replace("brokerName=broker-b\n".to_owned());
    simulation.restart(pair.master);
    pair.put_some(10);
    pair.world.run_for(30);
    assert_eq!(pair.apache.acknowledged.get(), replicated);
    pair.apache.config.replace("brokerName=broker-a\n".to_owned());
    pair.await_replication();
}

#[test]
fn a_copy_that_fell_behind_while_connected_does_not_take_over() {
    let pair = Pair::new(10);
    pair.await_replication();
    pair.apache.extra.replace(Some(Box::new(|request| {
        let info = r#"{"table":{"commitLogMinOffset":"0","commitLogMaxOffset":"999999"}}"#;
        let is_info = request.request_code() == RequestCode::GET_BROKER_RUNTIME_INFO;
        is_info.then(|| (ResponseCode::SUCCESS, Vec::new(), info.into()))
    })));
    pair.world.run_for(12);
    assert_eq!(pair.apache.connections.get(), 1);
    pair.world.simulation.kill(pair.master);
    assert!(refused_takeover(&pair.world).contains("had reached 999999"));
}

#[test]
fn other_delay_levels_stop_replication_and_the_takeover() {
    const LEVELS: &str = "messageDelayLevel=60m 2h 3h\n";
    let pair = Pair::new(10);
    let world = &pair.world;
    pair.apache.config.replace("messageDelayLevel=1h 2h\n".to_owned());
    world.run_for(5);
    assert_eq!(pair.apache.connections.get(), 0);
    world.restart_with(&format!("{SLAVE}{LEVELS}"));
    pair.await_replication();
    world.simulation.kill(pair.master);
    assert!(refused_takeover(world).contains("messageDelayLevel is 3600s, not 1s"));
    world.configure(&format!("{MASTER}{LEVELS}"));
    world.restart();
    pair.assert_replicated();
    // After the takeover, the levels may change.
    world.restart_with(MASTER);
    pair.assert_replicated();
}

fn refused_takeover(world: &World) -> String {
    world.stop();
    world.configure(MASTER);
    world.simulation.restart(world.broker);
    world.await_end().unwrap_err()
}

#[test]
fn topics_are_fetched_in_pages_despite_deletions_and_only_after_a_change() {
    let pair = Pair::new(1);
    // Every pass sees a deletion, until the twenty topics that start with A are gone.
    let deleted = (10..30).map(|number| format!("A{number}"));
    let kept = ["T", "U", "V", "W", "X", "Y", "Z"].map(str::to_owned);
    *pair.apache.paged_topics.borrow_mut() = deleted.chain(kept.clone()).collect();
    let exists = |topic: &str| {
        let response = pair
            .world
            .request(RequestCode::GET_TOPIC_CONFIG, &[("topic", topic)], b"");
        response.code() == ResponseCode::SUCCESS
    };
    pair.await_replication();
    assert!(pair.apache.topic_changes.get() > 0 && pair.apache.paged_topics.borrow().len() > kept.len());
    let remaining = pair.apache.paged_topics.borrow().clone();
    assert!(remaining.iter().all(|topic| exists(topic)));

    pair.world.run_for(30);
    pair.apache.topics_sent.set(0);
    pair.world.run_for(5);
    assert_eq!(pair.apache.topics_sent.get(), 0);
    pair.apache.paged_topics.borrow_mut().push("ZZ".to_owned());
    pair.apache.topic_changes.update(|changes| changes + 1);
    pair.world.await_that("the new topic arrives", |_world| exists("ZZ"));
}
