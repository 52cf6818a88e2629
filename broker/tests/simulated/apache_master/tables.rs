//! The tables and compacted topics of an Apache master.

use super::{Apache, GROUPS, MASTER, Pair, SLAVE, STATS, TOPICS, refused_takeover};
use crate::world::World;
use bytes::BytesMut;
use protocol::frame::Frame;
use protocol::message::record::{RecordFields, Records};
use protocol::model::{PhysicalOffset, QueueId, QueueOffset};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::CloseReason;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// Responses that replace those of the mock.
#[derive(Clone, Default)]
struct Bodies(Rc<RefCell<Vec<(RequestCode, String)>>>);

impl Bodies {
    fn of(apache: &Apache) -> Bodies {
        let bodies = Bodies::default();
        let shared = bodies.clone();
        apache.extra.replace(Some(Box::new(move |request| {
            if request.request_code() == RequestCode::GET_TOPIC_STATS_INFO && field(request, "topic") != "T" {
                return Some((ResponseCode::TOPIC_NOT_EXIST, Vec::new(), Vec::new()));
            }
            if request.request_code() == RequestCode::GET_MAX_OFFSET {
                return Some((ResponseCode::SUCCESS, vec![("offset", "0".to_owned())], Vec::new()));
            }
            let bodies = shared.0.borrow();
            let (_code, body) = bodies.iter().rfind(|(code, _body)| *code == request.request_code())?;
            Some((ResponseCode::SUCCESS, Vec::new(), body.clone().into_bytes()))
        })));
        bodies
    }

    fn set(&self, code: RequestCode, body: &str) {
        self.0.borrow_mut().push((code, body.to_owned()));
    }
}

fn field(request: &Frame, name: &str) -> String {
    request.ext().get(name).unwrap().to_cow().into_owned()
}

fn body(world: &World, code: RequestCode) -> String {
    String::from_utf8_lossy(world.request(code, &[], b"").0.body()).into_owned()
}

fn end_of(world: &World, topic: &str, queue_id: i32) -> i64 {
    let fields = [("topic", topic), ("queueId", &queue_id.to_string())];
    world
        .request(RequestCode::GET_MAX_OFFSET, &fields, b"")
        .number("offset")
}

fn metadata_age_ms(world: &World) -> Option<u64> {
    let info = world.request(RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
    let info: protocol::body::stats::KvTable = protocol::body::lenient::from_slice(info.0.body()).unwrap();
    info.table
        .get("apacheMetadataAgeMillis")
        .map(|age| age.parse().unwrap())
}

fn take_over(pair: &Pair) {
    pair.world.simulation.kill(pair.master);
    pair.world.restart_with(MASTER);
}

#[test]
fn the_tables_of_another_group_at_the_address_of_the_master_are_not_imported() {
    let pair = Pair::new(40);
    let (world, apache) = (&pair.world, &pair.apache);
    let restart_as = |name: &str, offset: u8| {
        world.simulation.kill(pair.master);
        apache.config.replace(format!("brokerName={name}\n"));
        let offsets = format!(r#"{{"offsetTable":{{"T@g":{{0:{offset}}}}}}}"#);
        apache.offsets.replace(offsets);
        world.simulation.restart(pair.master);
        world.run_for(10);
        world.committed("g", "T", 0).number("offset")
    };
    pair.await_replication();
    assert_eq!(restart_as("broker-a", 2), 2);
    assert_eq!(restart_as("broker-b", 9), 2);
    assert_eq!(restart_as("broker-a", 3), 3);
}

/// The master lists an LMQ only among the consumer offsets.
#[test]
fn an_lmq_whose_messages_have_all_expired_continues_at_its_end_offset() {
    const LMQ: &str = "%LMQ%expired";
    let pair = Pair::configured(&format!("{SLAVE}enableLmq=true\n"), 4);
    let (world, apache) = (&pair.world, &pair.apache);
    world.stop();
    let offsets = format!(r#"{{"offsetTable":{{"{LMQ}@%LMQ%g":{{0:50}}}}}}"#);
    apache.offsets.replace(offsets);
    apache.extra.replace(Some(Box::new(|request| {
        let is_of_lmq = request.request_code() == RequestCode::GET_TOPIC_STATS_INFO && field(request, "topic") == LMQ;
        let stats = STATS.replace(r#"5,"topic":"T""#, &format!(r#"0,"topic":"{LMQ}""#));
        is_of_lmq.then(|| (ResponseCode::SUCCESS, Vec::new(), stats.into_bytes()))
    })));
    world.restart();
    world.await_that("the empty queues have their ends", |world| end_of(world, "T", 5) == 50);
    world.run_for(3);
    assert_eq!(end_of(world, LMQ, 0), 50);
    assert_eq!(world.committed("%LMQ%g", LMQ, 0).number("offset"), 50);
}

#[test]
fn no_end_offset_is_requested_for_an_lmq_with_messages() {
    let pair = Pair::configured(&format!("{SLAVE}enableLmq=true\n"), 4);
    let (world, apache) = (&pair.world, &pair.apache);
    world.stop();
    let dispatch = "INNER_MULTI_DISPATCH\u{1}%LMQ%full\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}0\u{2}";
    world.simulation.on(pair.master, || apache.put("T", 4, 0, dispatch));
    let offsets = r#"{"offsetTable":{"%LMQ%full@%LMQ%g":{0:1},"%LMQ%gone@%LMQ%g":{0:50}}}"#;
    apache.offsets.replace(offsets.to_owned());
    let requested = Rc::new(RefCell::new(Vec::new()));
    let noted = Rc::clone(&requested);
    apache.extra.replace(Some(Box::new(move |request| {
        if request.request_code() == RequestCode::GET_TOPIC_STATS_INFO {
            noted.borrow_mut().push(field(request, "topic"));
        }
        None
    })));
    world.restart();
    world.await_that("the empty queues have their ends", |world| end_of(world, "T", 5) == 50);
    assert_eq!(end_of(world, "%LMQ%full", 0), 1);
    let requested = requested.take();
    let lmqs: Vec<_> = requested.iter().filter(|topic| topic.starts_with("%LMQ%")).collect();
    assert_eq!(lmqs, ["%LMQ%gone"]);
}

/// The connection to the HA port can outlive the one to the client port, for example behind a port forwarder.
#[test]
fn queues_are_not_compared_with_another_group_at_the_address_of_the_master() {
    let pair = Pair::new(40);
    let (world, apache, bodies) = (&pair.world, &pair.apache, Bodies::of(&pair.apache));
    pair.await_replication();
    apache.config.replace("brokerName=broker-b\n".to_owned());
    let info = format!(
        r#"{{"table":{{"commitLogMinOffset":"0","commitLogMaxOffset":"{}","dispatchBehindBytes":"0"}}}}"#,
        apache.end()
    );
    bodies.set(RequestCode::GET_BROKER_RUNTIME_INFO, &info);
    let changed = TOPICS.replace(r#""counter":7"#, r#""counter":8"#);
    bodies.set(RequestCode::GET_ALL_TOPIC_CONFIG, &changed);
    world.simulation.on(pair.master, || {
        for client in apache.clients.take().iter().filter_map(Weak::upgrade) {
            client.close(CloseReason::Ours("the address has moved"));
        }
    });
    world.run_for(30);
    pair.assert_replicated();
}

#[test]
fn users_are_replicated_only_to_a_broker_that_is_as_protected_or_accepts_the_loss() {
    const ACCEPT: &str = "migrationAcceptLoss=access-control\n";
    let user = |name: &str| format!(r#"{{"username":"{name}","password":"p","userType":"Normal"}}"#);
    let pair = Pair::new(4);
    let (world, bodies) = (&pair.world, Bodies::of(&pair.apache));
    world.stop();
    let config = "authenticationEnabled=true\nauthenticationMetadataProvider=Local\n";
    pair.apache.config.replace(config.to_owned());
    bodies.set(
        RequestCode::AUTH_LIST_USER,
        &format!("[{},{}]", user("kept"), user("gone")),
    );
    world.restart();
    world.run_for(3);
    assert!(!body(world, RequestCode::AUTH_LIST_USER).contains("kept"));
    assert!(refused_takeover(world).contains("migrationAcceptLoss=access-control"));

    world.configure(&format!("{SLAVE}{ACCEPT}"));
    world.restart();
    let has = |name: &str| body(world, RequestCode::AUTH_LIST_USER).contains(name);
    world.await_that("the users arrive", |_world| has("kept") && has("gone"));
    bodies.set(RequestCode::AUTH_LIST_USER, &format!("[{}]", user("kept")));
    world.await_that("a user is deleted", |_world| !has("gone"));
    assert!(refused_takeover(world).contains("access-control"));
    world.simulation.kill(pair.master);
    world.configure(&format!("{MASTER}{ACCEPT}"));
    world.restart();
    assert!(has("kept") && !has("gone") && world.file("config/apacheAccess.json").is_none());
}

#[test]
fn deletions_resets_and_request_modes_are_replicated() {
    let pair = Pair::new(8);
    let (world, apache, bodies) = (&pair.world, &pair.apache, Bodies::of(&pair.apache));
    let more = r#""topicConfigTable":{"gone":{"topicName":"gone"},"again":{"topicName":"again"},"#;
    let topics = TOPICS.replace(r#""topicConfigTable":{"#, more);
    bodies.set(RequestCode::GET_ALL_TOPIC_CONFIG, &topics.replace(":7,", ":5,"));
    let groups = GROUPS.replace(r#""g":{"#, r#""gone":{"groupName":"gone"},"g":{"#);
    let groups = groups.replace(r#""forbiddenTable":{}"#, r#""forbiddenTable":{"g":{"T":4}}"#);
    bodies.set(
        RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
        &groups.replace(":3,", ":2,"),
    );
    let modes = r#"{"messageRequestModeMap":{"T":{"g":{"consumerGroup":"g","mode":"POP","topic":"T"}}}}"#;
    bodies.set(RequestCode::GET_ALL_MESSAGE_REQUEST_MODE, modes);
    apache
        .offsets
        .replace(r#"{"offsetTable":{"T@g":{0:2},"T@h":{0:2}}}"#.to_owned());
    world.simulation.on(pair.master, || {
        [("gone", 0), ("again", 0), ("again", 1)].map(|(topic, queue_id)| apache.put(topic, queue_id, 0, ""))
    });
    pair.await_replication();
    world.run_for(3);
    assert_eq!(world.committed("h", "T", 0).number("offset"), 2);
    assert!(body(world, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG).contains(r#"{"T":4}"#));

    bodies.set(RequestCode::GET_ALL_TOPIC_CONFIG, TOPICS);
    bodies.set(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, GROUPS);
    apache.offsets.replace(r#"{"offsetTable":{"T@g":{0:1}}}"#.to_owned());
    world.run_for(3);
    // A topic is created again after the last poll that succeeds.
    bodies.set(RequestCode::GET_ALL_TOPIC_CONFIG, "invalid");
    world.run_for(2);
    world.simulation.on(pair.master, || apache.put("again", 0, 0, ""));
    pair.await_replication();
    take_over(&pair);

    let topics = body(world, RequestCode::GET_ALL_TOPIC_CONFIG);
    assert!(
        topics.contains(r#""again""#) && !topics.contains(r#""gone""#),
        "{topics}"
    );
    assert_eq!([0, 1].map(|queue_id| end_of(world, "again", queue_id)), [1, 0]);
    let groups = body(world, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG);
    assert!(
        !groups.contains(r#""gone""#) && !groups.contains(r#"{"T":4}"#),
        "{groups}"
    );
    let offsets = body(world, RequestCode::GET_ALL_CONSUMER_OFFSET);
    assert!(
        offsets.contains(r#""T@g":{0:1}"#) && !offsets.contains("T@h"),
        "{offsets}"
    );
    assert!(body(world, RequestCode::GET_ALL_MESSAGE_REQUEST_MODE).contains("POP"));
}

#[test]
fn a_recreated_topic_loses_its_old_queues_and_offsets_once_the_master_has_dispatched_its_log() {
    let pair = Pair::new(12);
    let (world, apache) = (&pair.world, &pair.apache);
    world.simulation.on(pair.master, || {
        apache.put("deleted", 0, 0, "");
        [4, 6, 7].map(|queue_id| apache.put("T", queue_id, 0, ""))
    });
    apache
        .offsets
        .replace(r#"{"offsetTable":{"T@g":{0:2,1:2},"T@h":{1:2}}}"#.to_owned());
    pair.await_replication();
    world.run_for(3);
    world.stop();

    apache.offsets.replace(r#"{"offsetTable":{"T@g":{1:1}}}"#.to_owned());
    world.simulation.on(pair.master, || apache.put("T", 1, 0, ""));
    let (log_end, behind) = (apache.end(), Rc::new(Cell::new(1)));
    let shared = Rc::clone(&behind);
    apache.extra.replace(Some(Box::new(move |request| {
        let (fields, body) = match request.request_code() {
            RequestCode::GET_BROKER_RUNTIME_INFO => {
                let bounds = format!(r#""commitLogMinOffset":"0","commitLogMaxOffset":"{log_end}""#);
                let info = format!(r#"{{"table":{{{bounds},"dispatchBehindBytes":"{}"}}}}"#, shared.get());
                (Vec::new(), info)
            }
            RequestCode::GET_TOPIC_STATS_INFO if field(request, "topic") == "deleted" => {
                return Some((ResponseCode::TOPIC_NOT_EXIST, Vec::new(), Vec::new()));
            }
            RequestCode::GET_TOPIC_STATS_INFO => (Vec::new(), r#"{"offsetTable":{}}"#.to_owned()),
            // The end of queue 7 is unknown.
            RequestCode::GET_MAX_OFFSET if field(request, "queueId") != "7" => {
                let end = u8::from(field(request, "queueId") == "1");
                (vec![("offset", end.to_string())], String::new())
            }
            _ => return None,
        };
        Some((ResponseCode::SUCCESS, fields, body.into_bytes()))
    })));
    world.restart();
    world.run_for(12);
    assert_eq!(end_of(world, "T", 0), 3);
    assert_eq!(metadata_age_ms(world), None);
    behind.set(0);
    world.await_that("the old queues are deleted", |world| end_of(world, "T", 0) == 0);
    world.await_that("the metadata is current", |world| {
        metadata_age_ms(world).is_some_and(|age| age < 3000)
    });
    apache.offsets.replace("invalid".to_owned());
    world.run_for(5);
    assert!(metadata_age_ms(world).unwrap() >= 4000);
    take_over(&pair);
    assert!(!body(world, RequestCode::GET_ALL_TOPIC_CONFIG).contains("deleted"));
    let ends: Vec<i64> = (0..8).map(|queue_id| end_of(world, "T", queue_id)).collect();
    assert_eq!(ends, [0, 1, 0, 0, 0, 0, 0, 1]);
    let offsets = body(world, RequestCode::GET_ALL_CONSUMER_OFFSET);
    assert!(
        offsets.contains(r#""T@g":{1:1}"#) && !offsets.contains("T@h"),
        "{offsets}"
    );
}

#[test]
fn compacted_values_that_precede_the_log_are_all_copied_despite_failures_and_compaction() {
    const FIRST: i64 = 50;
    let pair = Pair::new(1);
    let (world, apache) = (&pair.world, &pair.apache);
    world.stop();
    let position = apache.end();
    world.simulation.on(pair.master, || {
        apache.put_body("C", (0, FIRST), "KEYS\u{1}50\u{2}", b"50")
    });
    apache.min.set(usize::try_from(position).unwrap());
    let (values, pulls) = (RefCell::new(vec![0, 3, 7, 20, 21, 49, FIRST]), Cell::new(0));
    apache.extra.replace(Some(Box::new(move |request| {
        let (fields, body) = match request.request_code() {
            RequestCode::GET_ALL_TOPIC_CONFIG => {
                let topic = r#""C":{"topicName":"C","perm":6,"readQueueNums":1,
                    "attributes":{"cleanup.policy":"COMPACTION"}},"T":{"#;
                (Vec::new(), TOPICS.replacen(r#""T":{"#, topic, 1).into_bytes())
            }
            RequestCode::GET_TOPIC_STATS_INFO if field(request, "topic") == "C" => {
                let stats = r#"{"offsetTable":{{"queueId":0,"topic":"C"}:{"maxOffset":51,"minOffset":50}}}"#;
                (Vec::new(), stats.into())
            }
            RequestCode::GET_EARLIEST_MSG_STORETIME => (vec![("timestamp", "1".to_owned())], Vec::new()),
            RequestCode::PULL_MESSAGE => {
                let from: i64 = field(request, "queueOffset").parse().unwrap();
                // The pass that stores the values fails after the first three, and one of those is compacted away.
                if from == 8 && pulls.replace(pulls.get() + 1) == 1 {
                    values.borrow_mut().retain(|offset| *offset != 3);
                    return Some((ResponseCode::SYSTEM_BUSY, Vec::new(), Vec::new()));
                }
                let offset = *values.borrow().iter().find(|offset| **offset >= from)?;
                let fields = vec![
                    ("nextBeginOffset", (offset + 1).to_string()),
                    ("maxOffset", "51".to_owned()),
                ];
                (fields, value(offset))
            }
            _ => return None,
        };
        Some((ResponseCode::SUCCESS, fields, body))
    })));
    world.restart();
    pair.await_replication();
    take_over(&pair);
    let pulled = world.pull("g", "C", 0, FIRST - 6);
    let records = Records::new(pulled.0.body()).map(Result::unwrap);
    let bodies: Vec<_> = records
        .map(|record| String::from_utf8_lossy(record.body).into_owned())
        .collect();
    assert_eq!(bodies, ["0", "3", "7", "20", "21", "49", "50"]);
    assert_eq!(pulled.number("minOffset"), FIRST - 6);
}

/// A record of topic C whose key and body are its offset.
fn value(offset: i64) -> Vec<u8> {
    let (host, mut record) = ("10.0.0.3:10911".parse().unwrap(), BytesMut::new());
    let fields = RecordFields {
        queue_id: QueueId::ZERO,
        flag: 0,
        queue_offset: QueueOffset(offset),
        physical_offset: PhysicalOffset::from_wire(0).unwrap(),
        sys_flag: 0,
        born_timestamp: 1,
        born_host: host,
        store_timestamp: runtime::wall_clock_ms(),
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: &offset.to_string().into_bytes(),
        topic: "C",
        properties: &format!("KEYS\u{1}{offset}\u{2}"),
    };
    fields.encode(&mut record).unwrap();
    record.to_vec()
}
