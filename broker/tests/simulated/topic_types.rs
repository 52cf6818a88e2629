//! LMQs, priority topics, compacted topics, and cold read limits.

use crate::admin::runtime_info;
use crate::world::{Response, World};
use protocol::body::from_slice;
use protocol::body::stats::ColdReadInfo;
use protocol::message::id::OffsetMessageId;
use protocol::message::properties::names;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) fn create_topic(world: &World, topic: &str, queues: &str, attributes: &str) {
    let fields = [
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", queues),
        ("writeQueueNums", queues),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("topicSysFlag", "0"),
        ("order", "false"),
        ("attributes", attributes),
    ];
    let created = world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b"");
    assert_eq!(created.code(), ResponseCode::SUCCESS, "{}", created.remark());
}

fn assert_ok(response: &Response) {
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
}

/// Keys and bodies of all messages of a queue.
fn all(world: &World, topic: &str, queue_id: i32) -> Vec<(String, String)> {
    let (mut got, mut next) = (Vec::new(), 0);
    loop {
        let response = world.pull("g", topic, queue_id, next);
        let before = got.len();
        for record in Records::new(response.0.body()) {
            let record = record.unwrap();
            let key = record.property(names::KEYS).unwrap_or_default().to_owned();
            got.push((key, String::from_utf8(record.body.to_vec()).unwrap()));
        }
        match response.code() {
            ResponseCode::SUCCESS | ResponseCode::PULL_OFFSET_MOVED | ResponseCode::PULL_RETRY_IMMEDIATELY => {
                let requested = std::mem::replace(&mut next, response.number("nextBeginOffset"));
                assert_ne!(next, requested, "{}", response.remark());
            }
            _ => return got,
        }
        if got.len() == before && response.number("minOffset") == response.number("maxOffset") {
            return got;
        }
    }
}

fn bodies(world: &World, topic: &str, queue_id: i32) -> Vec<String> {
    all(world, topic, queue_id)
        .into_iter()
        .map(|(_key, body)| body)
        .collect()
}

const LMQ_ENABLED: &str = "enableLmq=true\nenableMultiDispatch=true\n";

#[test]
fn a_message_is_stored_in_its_own_queue_and_each_named_lmq() {
    let world = World::new(LMQ_ENABLED, &[]);
    let to_two = "INNER_MULTI_DISPATCH\u{1}%LMQ%a,%LMQ%home%x.y\u{2}";
    assert_ok(&world.send_with("T", 1, to_two, b"at once"));
    assert_ok(&world.send_with(
        "T",
        2,
        &[to_two, "TIMER_DELAY_MS\u{1}500\u{2}"].concat(),
        b"by its time",
    ));
    assert_ok(&world.send_with("T", 3, &[to_two, "DELAY\u{1}1\u{2}"].concat(), b"by its level"));
    assert_ok(&world.send("%LMQ%a", 0, b"sent there itself"));
    world.run_for(2);
    let everywhere = ["at once", "by its time", "by its level"];
    assert_eq!(bodies(&world, "%LMQ%home%x.y", 0), everywhere);
    assert_eq!(bodies(&world, "%LMQ%a", 0).len(), 4);
    for (queue_id, body) in [1, 2, 3].into_iter().zip(everywhere) {
        assert_eq!(bodies(&world, "T", queue_id), [body]);
    }
    // LMQ messages and their consumer offsets survive a kill like any others.
    assert_ok(&world.commit("%LMQ%client-7", "%LMQ%a", 0, 3));
    world.run_for(10);
    world.simulation.kill(world.broker);
    world.restart();
    assert_eq!(bodies(&world, "%LMQ%a", 0).len(), 4);
    assert_eq!(world.committed("%LMQ%client-7", "%LMQ%a", 0).number("offset"), 3);
    let unused = world.request(RequestCode::CLEAN_UNUSED_TOPIC, &[], b"");
    assert_ok(&unused);
    assert_eq!(
        bodies(&world, "%LMQ%a", 0).len(),
        4,
        "LMQs are not cleaned as unused topics"
    );
}

#[test]
fn a_message_and_its_copies_in_one_shard_share_a_write() {
    let world = World::on_cores(1, &format!("{LMQ_ENABLED}cores=1\nshards=1\n"), &[]);
    let writes_of = |properties| {
        assert_ok(&world.send_with("T", 0, properties, b"creates the queues"));
        world.run_for(30);
        let writes = world.count_writes();
        assert_ok(&world.send_with("T", 0, properties, b"body"));
        writes.get()
    };
    assert_eq!(writes_of("INNER_MULTI_DISPATCH\u{1}%LMQ%a,%LMQ%b\u{2}"), writes_of(""));
    assert_eq!(
        [bodies(&world, "%LMQ%b", 0).len(), bodies(&world, "T", 0).len()],
        [2, 4]
    );
}

#[test]
fn invalid_lmq_names_are_refused_and_nothing_is_stored() {
    let world = World::new(LMQ_ENABLED, &[]);
    assert_ok(&world.send("T", 0, b"first"));
    for names in ["orders", "%LMQ%a,orders"] {
        let refused = world.send_with("T", 0, &format!("INNER_MULTI_DISPATCH\u{1}{names}\u{2}"), b"never");
        assert_eq!(refused.code(), ResponseCode::MESSAGE_ILLEGAL, "{names}");
    }
    assert_eq!(bodies(&world, "T", 0), ["first"]);
    assert_eq!(bodies(&world, "%LMQ%a", 0), [""; 0]);
}

#[test]
fn without_enable_lmq_a_message_is_stored_only_in_its_own_queue() {
    let world = World::new("", &[]);
    assert_ok(&world.send_with("T", 0, "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}", b"body"));
    assert_eq!(bodies(&world, "T", 0), ["body"]);
    assert_eq!(world.pull("g", "%LMQ%a", 0, 0).code(), ResponseCode::TOPIC_NOT_EXIST);
}

fn pop_one(world: &World, group: &str) -> String {
    let fields = [
        ("consumerGroup", group),
        ("topic", "P"),
        ("queueId", "-1"),
        ("maxMsgNums", "1"),
        ("invisibleTime", "60000"),
        ("pollTime", "0"),
        ("bornTime", "1"),
        ("initMode", "0"),
    ];
    let response = world.request(RequestCode::POP_MESSAGE, &fields, b"");
    let record = Records::new(response.0.body()).next();
    record.map_or(String::new(), |record| {
        String::from_utf8(record.unwrap().body.to_vec()).unwrap()
    })
}

#[test]
fn the_highest_priority_is_popped_first() {
    let world = World::new("", &[]);
    create_topic(&world, "P", "4", "+message.type=PRIORITY");
    for priority in [1, 9, 0, 2] {
        let properties = format!("_SYS_MSG_PRIORITY_\u{1}{priority}\u{2}");
        let response = world.send_with("P", 1, &properties, priority.to_string().as_bytes());
        assert_ok(&response);
        assert_eq!(
            response.number("queueId"),
            priority.min(3),
            "the priority selects the queue"
        );
    }
    let popped: Vec<String> = (0..5).map(|_pop| pop_one(&world, "g")).collect();
    assert_eq!(popped, ["9", "2", "1", "0", ""]);
    let changed = world.request(RequestCode::UPDATE_BROKER_CONFIG, &[], b"priorityOrderAsc=false");
    assert_ok(&changed);
    let popped: Vec<String> = (0..4).map(|_pop| pop_one(&world, "h")).collect();
    assert_eq!(popped, ["0", "1", "2", "9"]);
}

/// Messages are kept for an hour, and segments are small.
const SHORT: &str = "fileReservedTime=1\ndeleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n\
                     mappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\n";

fn fill_a_segment(world: &World) {
    for number in 0..8 {
        assert_ok(&world.send("filling", number % 4, &[7; 400_000]));
    }
}

/// The latest value of each key, as seen by a consumer that reads the whole queue.
fn state(world: &World, topic: &str) -> BTreeMap<String, String> {
    let mut state = BTreeMap::new();
    for (key, value) in all(world, topic, 0) {
        if value.is_empty() {
            state.remove(&key);
        } else {
            state.insert(key, value);
        }
    }
    state
}

#[test]
fn compaction_keeps_the_newest_message_of_each_key() {
    let world = World::new(SHORT, &[]);
    create_topic(&world, "C", "1", "+cleanup.policy=COMPACTION");
    let put = |key: &str, value: &str| world.send_with("C", 0, &format!("KEYS\u{1}{key}\u{2}"), value.as_bytes());
    let keyless = world.send("C", 0, b"whose?");
    assert_eq!(keyless.code(), ResponseCode::MESSAGE_ILLEGAL);
    assert!(
        keyless.remark().contains("cleanup.policy=COMPACTION"),
        "{}",
        keyless.remark()
    );
    for number in 0..300 {
        // More messages than one compaction step scans, most of them superseded.
        assert_ok(&put(&format!("k{}", number % 40), &format!("v{number}")));
    }
    assert_ok(&put("gone", "soon"));
    let first = put("gone", "");
    assert_ok(&first);
    let mut expected: BTreeMap<String, String> = (260..300)
        .map(|number| (format!("k{}", number % 40), format!("v{number}")))
        .collect();
    for round in 0..12 {
        fill_a_segment(&world);
        // One key keeps changing, also while the old messages are being scanned.
        assert_ok(&put("k7", &format!("round {round}")));
        expected.insert("k7".to_owned(), format!("round {round}"));
        if round % 5 == 3 {
            world.simulation.kill(world.broker);
            world.restart();
        }
        world.run_for(1800);
        assert_eq!(state(&world, "C"), expected, "round {round}");
    }
    let begin = world.pull("g", "C", 0, 0).number("minOffset");
    assert!(begin > 302, "nothing was deleted: the queue begins at {begin}");
    let physical_offset = |response: &Response| {
        let id = response.0.ext().get("msgId").unwrap().to_cow().into_owned();
        OffsetMessageId::decode(&id)
            .unwrap()
            .physical_offset
            .to_wire()
            .to_string()
    };
    let offset = physical_offset(&first);
    let old = [("topic", "C"), ("offset", &*offset)];
    assert_ne!(
        world.request(RequestCode::VIEW_MESSAGE_BY_ID, &old, b"").code(),
        ResponseCode::SUCCESS
    );
}

#[test]
fn values_that_share_only_some_of_their_keys_are_compacted_separately() {
    let world = World::new(SHORT, &[]);
    create_topic(&world, "C", "1", "+cleanup.policy=COMPACTION");
    let mut expected = BTreeMap::new();
    for number in 0..40 {
        let (keys, value) = (format!("shared a{} b{}", number % 3, number % 5), format!("v{number}"));
        assert_ok(&world.send_with("C", 0, &format!("KEYS\u{1}{keys}\u{2}"), value.as_bytes()));
        expected.insert(keys, value);
    }
    for _round in 0..3 {
        fill_a_segment(&world);
        world.run_for(1800);
    }
    assert!(world.pull("g", "C", 0, 0).number("minOffset") >= 40);
    assert_eq!(state(&world, "C"), expected);
}

#[test]
fn compacted_values_that_aged_during_downtime_are_relocated_soon_after_the_start() {
    let world = World::new(SHORT, &[]);
    create_topic(&world, "C", "1", "+cleanup.policy=COMPACTION");
    assert_ok(&world.send_with("C", 0, "KEYS\u{1}k\u{2}", b"value"));
    world.stop();
    world.run_for(50 * 60);
    world.restart();
    world.run_for(30);
    assert_eq!(world.pull("g", "C", 0, 0).number("maxOffset"), 2);
}

#[test]
fn without_the_key_index_an_old_compacted_value_never_follows_a_newer_one() {
    let world = World::new(SHORT, &[]);
    create_topic(&world, "C", "1", "+cleanup.policy=COMPACTION");
    let put = |value: &[u8]| assert_ok(&world.send_with("C", 0, "KEYS\u{1}k\u{2}", value));
    put(b"old");
    world.stop();
    world.run_for(50 * 60);
    world.configure(&format!("{SHORT}messageIndexEnable=false\n"));
    world.restart();
    world.run_for(2);
    put(b"new");
    world.run_for(30);
    assert_eq!(state(&world, "C")["k"], "new");
    assert_eq!(world.pull("g", "C", 0, 0).number("maxOffset"), 2, "nothing is copied");
}

#[test]
fn a_consumer_that_is_up_to_date_does_not_get_the_newest_values_again() {
    let world = World::new(SHORT, &[]);
    create_topic(&world, "C", "1", "+cleanup.policy=COMPACTION");
    assert_ok(&world.send_with("C", 0, "KEYS\u{1}k\u{2}KEPT_FROM\u{1}7\u{2}", b"value"));
    let mut next = 0;
    let mut got = Vec::new();
    for _round in 0..12 {
        fill_a_segment(&world);
        world.run_for(600);
        loop {
            let response = world.pull("g", "C", 0, next);
            got.extend(Records::new(response.0.body()).map(|record| record.unwrap().queue_offset.0));
            if response.number("nextBeginOffset") <= next {
                break;
            }
            next = response.number("nextBeginOffset");
        }
    }
    assert!(next > 1, "the value was never relocated");
    assert_eq!(got, [0]);
    world.run_for(3600);
    assert_eq!(
        state(&world, "C"),
        BTreeMap::from([("k".to_owned(), "value".to_owned())])
    );
}

#[test]
fn live_records_survive_downtime_longer_than_the_retention_period() {
    let eight_hours = SHORT.replace("fileReservedTime=1\n", "fileReservedTime=8\n");
    let world = World::new(&eight_hours, &[]);
    create_topic(&world, "C", "1", "+cleanup.policy=COMPACTION");
    assert_ok(&world.send_with("C", 0, "KEYS\u{1}k\u{2}", b"value"));
    assert_ok(&world.send_with("T", 1, "TIMER_DELAY_SEC\u{1}129600\u{2}", b"in 36 hours"));
    fill_a_segment(&world);
    fill_a_segment(&world);
    world.run_for(60);
    world.stop();
    world.run_for(20 * 3600);
    world.restart();
    world.run_for(1800);
    fill_a_segment(&world);
    world.run_for(16 * 3600);
    assert_eq!(
        state(&world, "C"),
        BTreeMap::from([("k".to_owned(), "value".to_owned())])
    );
    assert_eq!(bodies(&world, "T", 1), ["in 36 hours"]);
    let begin = world.pull("g", "C", 0, 0).number("minOffset");
    assert!(begin > 0, "nothing was deleted");
}

#[test]
fn cold_reads_are_throttled_to_the_groups_limit() {
    // The queue is on one core, but the limit applies to the whole broker.
    let world = World::on_cores(2, "", &[]);
    for _message in 0..40 {
        assert_ok(&world.send("T", 0, &[7; 60_000]));
    }
    // After a restart, the messages are read from disk.
    world.stop();
    world.restart();
    let read_all = |group: &str| {
        let began = world.simulation.on(world.client, Instant::now);
        let mut next = 0;
        while next < 40 {
            let response = world.pull(group, "T", 0, next);
            assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
            next = response.number("nextBeginOffset");
        }
        world.simulation.on(world.client, Instant::now) - began
    };
    assert!(read_all("free") < Duration::from_secs(2));
    // 2.4 MB at 600,000 bytes per five seconds.
    assert_ok(&world.request(RequestCode::UPDATE_COLD_DATA_FLOW_CTR_CONFIG, &[], b"slow=600000\n"));
    let took = read_all("slow");
    assert!(
        (Duration::from_secs(15)..Duration::from_secs(25)).contains(&took),
        "{took:?}"
    );
    let info = world.request(RequestCode::GET_COLD_DATA_FLOW_CTR_INFO, &[], b"");
    let info: ColdReadInfo = from_slice(info.0.body()).unwrap();
    assert_eq!(info.config_table["slow"], 600_000);
    assert!(info.runtime_table["slow"].cold_acc > 0);
    let longest_ms: u64 = runtime_info(&world, "getMessageEntireTimeMax").parse().unwrap();
    // At this limit, a pull waits 8.5 s after a response of 17 messages.
    assert!((8000..=9000).contains(&longest_ms), "{longest_ms}");
    // The limit survives a restart, and applies until it is removed.
    world.simulation.kill(world.broker);
    world.restart();
    assert!(read_all("slow") > Duration::from_secs(15));
    assert_ok(&world.request(RequestCode::REMOVE_COLD_DATA_FLOW_CTR_CONFIG, &[], b"slow"));
    world.run_for(10);
    assert!(read_all("slow") < Duration::from_secs(2));
    for wrong in ["slow=-1", "slow=many", "slow=0", ""] {
        let refused = world.request(RequestCode::UPDATE_COLD_DATA_FLOW_CTR_CONFIG, &[], wrong.as_bytes());
        assert_eq!(refused.code(), ResponseCode::INVALID_PARAMETER, "{wrong}");
    }
}
