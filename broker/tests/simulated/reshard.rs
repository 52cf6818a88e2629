//! A store with every kind of state is resharded. Clients then observe the same as on an untouched copy.
//!
//! `mqstore` reads real files, so the store moves between the simulated disk and a temporary directory.

mod backup;

use crate::admin::{create_group, create_topic, delete_group, delete_topic, max_offset, min_offset, ok, runtime_info};
use crate::pending_messages::{COMMIT, end, half};
use crate::pop::{acknowledge, change_time, pop};
use crate::static_topics::map_to_brokers;
use crate::world::{LIMIT, Response, STORE, World};
use mqstore::reshard::Reshard;
use protocol::message::record::Records;
use protocol::model::{ShardCount, names as topics};
use protocol::request_code::RequestCode as Code;
use runtime::file;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SETTINGS: &str = "shards=3\nmappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\nmessageDelayLevel=1s 10m 2h\n\
                        enableLmq=true\nenableMultiDispatch=true\nrecallMessageEnable=true\n\
                        transactionCheckInterval=3600000\n\
                        deleteWhen=0;1;2;3;4;5;6;7;8;9;10;11;12;13;14;15;16;17;18;19;20;21;22;23\n";
const QUEUES: i32 = 4;
const TOPICS: [&str; 10] = [
    "T",
    "Plain",
    "Fifo",
    "Timers",
    "Delayed",
    "Half",
    "Compacted",
    "Expired",
    "Recreated",
    "Parent",
];
const SINGLE_QUEUES: [&str; 5] = ["%LMQ%0", "%LMQ%1", "%LMQ%$Parent$0", "%LMQ%$Parent$1", "%RETRY%g"];
const TWO_HOURS_MS: &str = "7200000";

fn property(name: &str, value: impl std::fmt::Display) -> String {
    format!("{name}\u{1}{value}\u{2}")
}

fn field(response: &Response, name: &str) -> String {
    let value = response.0.ext().get(name);
    value.map(|text| text.to_cow().into_owned()).unwrap_or_default()
}

fn create_tables(world: &World) {
    for topic in TOPICS {
        let attributes = match topic {
            "Compacted" => "+cleanup.policy=COMPACTION",
            "Parent" => "+message.type=LITE",
            _ => "",
        };
        create_topic(world, topic, QUEUES.unsigned_abs(), attributes);
    }
    for group in ["g", "fifo", "reader", "reset", "leaving"] {
        create_group(world, group);
    }
    let lite = br#"{"groupName":"lite","attributes":{"+lite.bind.topic":"Parent"}}"#;
    ok(world.request(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], lite));
    let mode = br#"{"topic":"T","consumerGroup":"g","mode":"POP","popShareQueueNum":0}"#;
    ok(world.request(Code::SET_MESSAGE_REQUEST_MODE, &[], mode));
    let forbid = [("group", "reset"), ("topic", "T"), ("readable", "false")];
    ok(world.request(Code::UPDATE_AND_GET_GROUP_FORBIDDEN, &forbid, b""));
    ok(world.request(Code::UPDATE_COLD_DATA_FLOW_CTR_CONFIG, &[], b"slow=600000\n"));
    crate::quotas::set(world, "group slow consume", "bytes", 1000);
    let user = br#"{"username":"alice","password":"secret","userType":"Normal"}"#;
    ok(world.request(Code::AUTH_CREATE_USER, &[("username", "alice")], user));
    let acl = br#"{"subject":"User:alice","policies":[{"entries":[{"resource":"Topic:T","actions":["Pub"],"decision":"Allow"}]}]}"#;
    ok(world.request(Code::AUTH_CREATE_ACL, &[("subject", "User:alice")], acl));
    ok(map_to_brokers(world, 1, &[("broker-a", 0, 0)]));
    ok(world.send("Static", 0, b"first part"));
    ok(map_to_brokers(world, 2, &[("broker-a", 0, 0), ("broker-a", 1, -1)]));
    ok(map_to_brokers(world, 2, &[("broker-a", 0, 0), ("broker-a", 1, 10)]));
}

fn send_timer(world: &World, queue_id: i32, delay_s: u64, body: &str) -> Response {
    ok(world.send_with(
        "Timers",
        queue_id,
        &property("TIMER_DELAY_SEC", delay_s),
        body.as_bytes(),
    ))
}

fn recall(world: &World, handle: &str) -> Response {
    let fields = [("producerGroup", "p"), ("topic", "Timers"), ("recallHandle", handle)];
    world.request(Code::RECALL_MESSAGE, &fields, b"")
}

fn pop_fifo(world: &World, queue_id: i32, invisible_ms: &str) -> Response {
    let queue_id = queue_id.to_string();
    let fields = [
        ("consumerGroup", "fifo"),
        ("topic", "Fifo"),
        ("order", "true"),
        ("queueId", &queue_id),
        ("invisibleTime", invisible_ms),
    ];
    pop(world, &fields).0
}

fn pop_lite(world: &World, invisible_ms: &str) -> Response {
    let subscription = br#"{"subscriptionSet":[{"action":"PARTIAL_ADD","clientId":"c","group":"lite","liteTopicSet":["0","1"],"topic":"Parent","version":0}]}"#;
    ok(world.request(Code::LITE_SUBSCRIPTION_CTL, &[], subscription));
    let fields = [
        ("clientId", "c"),
        ("consumerGroup", "lite"),
        ("topic", "Parent"),
        ("maxMsgNum", "32"),
        ("invisibleTime", invisible_ms),
        ("pollTime", "0"),
        ("bornTime", "1"),
    ];
    world.request(Code::POP_LITE_MESSAGE, &fields, b"")
}

/// What the source has been through.
#[derive(Clone, Copy, PartialEq, Eq)]
enum History {
    /// It is a few seconds old. Simulating hours takes too long for every test run.
    Young,
    /// Retention has relocated its live records.
    Old,
    /// It is old, and its checkpoint holds the changes that a recovery has found.
    Recovered,
}

/// The handles that clients still hold.
#[derive(Default)]
struct Held {
    /// The keys of the open transactions.
    transactions: Vec<String>,
    timers: Vec<String>,
    receipts: Vec<crate::pop::Popped>,
}

/// Stores live records of each kind, and lets retention relocate them.
fn create_relocated_state(world: &World, held: &mut Held) {
    for queue_id in 0..QUEUES {
        for value in ["superseded", "old value"] {
            ok(world.send_with("Compacted", queue_id, &property("KEYS", queue_id), value.as_bytes()));
        }
        ok(world.send("Expired", queue_id, b"expires"));
        ok(world.send("T", queue_id, b"old in flight"));
        send_timer(world, queue_id, 7000, "old timer");
        ok(world.send_with("Delayed", queue_id, &property("DELAY", 3), b"old delayed"));
        let key = format!("old{queue_id}");
        let more = property("KEYS", &key) + &property("CHECK_IMMUNITY_TIME_IN_SECONDS", 100_000);
        half(world, "Half", queue_id, &more, &key);
        held.transactions.push(key);
    }
    assert_eq!(pop(world, &[("invisibleTime", TWO_HOURS_MS)]).1.len(), 4);
    for number in 0..9 {
        ok(world.send("filling", number % 3, &[7; 400_000]));
    }
    world.run_for(3900);
    assert!((0..QUEUES).all(|queue_id| min_offset(world, "T", queue_id) == 1));
}

/// Performs one operation of each kind, on random queues.
fn operate(world: &World, held: &mut Held, round: u64) {
    let draw = |bound| world.simulation.draw(bound);
    let queue = || i32::try_from(draw(u64::from(QUEUES.unsigned_abs()))).unwrap();
    let body = format!("m{round}");
    let send = |topic, properties: &str| ok(world.send_with(topic, queue(), properties, body.as_bytes()));
    send("Plain", &(property("KEYS", round % 2) + &property("TAGS", draw(2))));
    send("Plain", &property("INNER_MULTI_DISPATCH", format!("%LMQ%{}", draw(2))));
    send("Compacted", &property("KEYS", draw(6)));
    send("Delayed", &property("DELAY", 1 + round % 3));
    send("Parent", &property("__LITE_TOPIC", draw(2)));
    for topic in ["T", "T", "Fifo", "Recreated"] {
        send(topic, "");
    }
    send_timer(
        world,
        queue(),
        [1, 300, 3000][usize::try_from(round % 3).unwrap()],
        &body,
    );
    let handle = field(
        &send_timer(world, queue(), 200 + draw(3000), "recalled"),
        "recallHandle",
    );
    match round % 2 {
        0 => drop(ok(recall(world, &handle))),
        _ => held.timers.push(handle),
    }
    let sent = half(world, "Half", queue(), &property("KEYS", &body), &body);
    match round % 3 {
        0 => held.transactions.push(body.clone()),
        1 => drop(ok(end(world, &sent, "p", COMMIT))),
        _ => drop(ok(end(world, &sent, "p", "12"))),
    }
    for message in pop(world, &[("invisibleTime", "600000")]).1 {
        match draw(4) {
            0 => drop(acknowledge(world, &message)),
            1 => drop(change_time(world, &message, 0)),
            2 => held.receipts.push(message),
            _ => {}
        }
    }
    let invisible_ms = ["1000", "600000"][usize::from(round > 3)];
    pop_fifo(world, queue(), invisible_ms);
    pop_lite(world, invisible_ms);
    for group in ["reader", "leaving"] {
        ok(world.commit(group, "Plain", queue(), 0));
        let queue_id = queue();
        ok(world.commit(group, "Recreated", queue_id, max_offset(world, "Recreated", queue_id)));
    }
    if round == 5 {
        delete_topic(world, "Recreated");
        create_topic(world, "Recreated", QUEUES.unsigned_abs(), "");
        delete_group(world, "leaving");
        create_group(world, "leaving");
    }
    world.run_for(2);
}

fn create_state(world: &World, history: History) -> Held {
    let mut held = Held::default();
    create_tables(world);
    if history != History::Young {
        create_relocated_state(world, &mut held);
    }
    ok(world.send("Static", 0, b"second part"));
    (0..9).for_each(|round| operate(world, &mut held, round));
    let reset = [
        ("topic", "Plain"),
        ("group", "reset"),
        ("timestamp", "0"),
        ("isForce", "true"),
    ];
    ok(world.request(Code::INVOKE_BROKER_TO_RESET_OFFSET, &reset, b""));
    held
}

/// The status of a response and its messages, without the fields that depend on the layout or on the time.
fn messages(response: &Response) -> String {
    let records = Records::new(response.0.body()).map(|record| {
        let record = record.unwrap();
        let (queue_id, queue_offset, times) = (record.queue_id, record.queue_offset.0, record.reconsume_times);
        let body = String::from_utf8_lossy(record.body);
        format!("{}/{queue_id}@{queue_offset} {body} x{times}", record.topic)
    });
    let records: BTreeSet<String> = records.collect();
    format!("{} {records:?}", response.code())
}

fn find_key(world: &World, topic: &str, key: &str) -> Response {
    let fields = [
        ("topic", topic),
        ("key", key),
        ("maxNum", "32"),
        ("beginTimestamp", "0"),
        ("endTimestamp", "9000000000000000"),
    ];
    world.request(Code::QUERY_MESSAGE, &fields, b"")
}

fn observe_queues(world: &World, seen: &mut Vec<String>) {
    let queues = TOPICS.iter().flat_map(|topic| (0..QUEUES).map(move |id| (*topic, id)));
    for (topic, queue_id) in queues
        .chain(SINGLE_QUEUES.map(|topic| (topic, 0)))
        .chain([("Static", 0)])
    {
        let min = world.pull("reader", topic, queue_id, 0);
        let mut next = Some(field(&min, "minOffset").parse().unwrap_or(0));
        // A pull ends at an offset gap, which a kill leaves in the simulator.
        while let Some(from) = next {
            let pulled = world.pull("reader", topic, queue_id, from);
            let max = field(&pulled, "maxOffset");
            seen.push(format!("{topic}/{queue_id} {from}..{max} {}", messages(&pulled)));
            let after = Some(field(&pulled, "nextBeginOffset")).filter(|after| *after != max);
            next = after.and_then(|after| after.parse().ok()).filter(|after| *after > from);
        }
    }
}

fn observe_pops(world: &World, seen: &mut Vec<String>) {
    seen.push(format!("pop {}", messages(&pop(world, &[]).0)));
    let fifo = (0..QUEUES).map(|queue_id| pop_fifo(world, queue_id, "1000"));
    for response in fifo.chain([pop_lite(world, "1000")]) {
        let counts = field(&response, "orderCountInfo");
        let mut counts: Vec<&str> = counts.split(';').collect();
        counts.sort_unstable();
        seen.push(format!("in order {} {counts:?}", messages(&response)));
    }
}

/// Everything that clients observe until the pending messages are due.
fn observe(world: &World, held: &Held, history: History) -> Vec<String> {
    let mut seen = Vec::new();
    let alice = [("username", "alice"), ("subject", "User:alice")];
    for code in [
        Code::GET_ALL_TOPIC_CONFIG,
        Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
        Code::GET_ALL_MESSAGE_REQUEST_MODE,
        Code::GET_COLD_DATA_FLOW_CTR_INFO,
        Code::LIST_QUOTAS,
        Code::GET_ALL_DELAY_OFFSET,
        Code::AUTH_GET_USER,
        Code::AUTH_GET_ACL,
    ] {
        let table = ok(world.request(code, &alice, b""));
        let table = String::from_utf8_lossy(table.0.body());
        // A table version may hold the time of the start.
        seen.push(
            table
                .split(',')
                .filter(|field| !field.contains("\"timestamp\""))
                .collect(),
        );
    }
    for group in ["g", "fifo", "reader", "reset", "leaving"] {
        for topic in ["T", "Plain", "Fifo", "Recreated"] {
            let offsets = (0..QUEUES).map(|queue_id| field(&world.committed(group, topic, queue_id), "offset"));
            seen.push(format!("{topic}@{group} {:?}", offsets.collect::<Vec<_>>()));
        }
    }
    for queue_id in 0..QUEUES {
        let redirected = world.pull("reset", "Plain", queue_id, 1);
        seen.push(format!(
            "reset {} {}",
            redirected.code(),
            field(&redirected, "nextBeginOffset")
        ));
        seen.push(messages(&world.pull_tags("reader", "Plain", queue_id, 0, "1")));
    }
    seen.extend(["0", "1"].map(|key| messages(&ok(find_key(world, "Plain", key)))));
    seen.push(messages(&world.pull("reader", "Static", 0, 10)));
    observe_queues(world, &mut seen);
    for handle in &held.timers {
        ok(recall(world, handle));
    }
    seen.extend(
        held.receipts
            .iter()
            .map(|receipt| acknowledge(world, receipt).to_string()),
    );
    observe_pops(world, &mut seen);

    world.produce("p");
    world.run_for(20);
    seen.push(format!("checks {:?}", BTreeSet::from_iter(world.checks())));
    for key in &held.transactions {
        let found = ok(find_key(world, topics::TRANS_HALF_TOPIC, key));
        let half = Records::new(found.0.body()).last().unwrap().unwrap();
        let fields = [
            ("producerGroup", "p"),
            ("tranStateTableOffset", &half.queue_offset.0.to_string()),
            ("commitLogOffset", &half.physical_offset.to_wire().to_string()),
            ("commitOrRollback", COMMIT),
            ("fromTransactionCheck", "true"),
            ("msgId", "m"),
        ];
        ok(world.request(Code::END_TRANSACTION, &fields, b""));
    }
    let waits: &[u64] = if history == History::Young {
        &[620]
    } else {
        &[620, 6700]
    };
    for &seconds in waits {
        world.run_for(seconds);
        observe_queues(world, &mut seen);
        observe_pops(world, &mut seen);
    }
    assert_eq!(runtime_info(world, "lostMessages"), "0");
    seen
}

/// Copies the store of the stopped broker to a real directory.
fn save(world: &World, to: &Path) {
    let node = world.simulation.node("reader", [10, 0, 1, 1].into());
    world.simulation.set_disk(node, world.simulation.backup(world.broker));
    world.simulation.start(node, runtime::signal::terminated);
    let mut paths = vec![PathBuf::from(STORE)];
    while let Some(path) = paths.pop() {
        let copy = to.join(path.strip_prefix(STORE).unwrap());
        if let Some(bytes) = world.simulation.file(node, &path) {
            std::fs::write(copy, bytes).unwrap();
        } else {
            std::fs::create_dir_all(copy).unwrap();
            let listed = world
                .simulation
                .block_on(node, async move { file::list(&path).await }, LIMIT);
            paths.extend(
                listed
                    .unwrap()
                    .unwrap()
                    .into_iter()
                    .filter(|path| !path.ends_with("reserve")),
            );
        }
    }
}

/// Starts a broker on a copy of a real directory, at a wall clock time.
fn start_on(store: &Path, now_ms: i64) -> World {
    let world = World::on_cores(2, &format!("{SETTINGS}fileReservedTime=1000\n"), &[]);
    world.simulation.kill(world.broker);
    let node = world.simulation.node("writer", [10, 0, 1, 1].into());
    world.simulation.start(node, runtime::signal::terminated);
    let store = store.to_owned();
    let copy = async move {
        let mut paths = vec![store.clone()];
        while let Some(path) = paths.pop() {
            let copy = Path::new(STORE).join(path.strip_prefix(&store).unwrap());
            if path.is_dir() {
                file::create_directory(&copy).await.unwrap();
                paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            } else if !path.ends_with("reserve") {
                file::replace(&copy, std::fs::read(path).unwrap()).await.unwrap();
            }
        }
    };
    world.simulation.block_on(node, copy, LIMIT).unwrap();
    world.simulation.kill(node);
    world.simulation.set_disk(world.broker, world.simulation.backup(node));
    let wait_ms = now_ms - world.simulation.on(world.client, runtime::wall_clock_ms);
    world
        .simulation
        .run_for(Duration::from_millis(wait_ms.try_into().unwrap()));
    world.restart();
    world
}

fn reshard(from: &Path, to: &Path, shards: u8) -> mqstore::reshard::Summary {
    let reshard = Reshard {
        from: from.to_owned(),
        from_commitlog: None,
        to: to.to_owned(),
        to_commitlog: None,
        shards: ShardCount::new(shards).unwrap(),
        segment_size: None,
        accepted_losses: Vec::new(),
    };
    // A thread of its own is outside the simulation.
    let run = std::thread::spawn(move || reshard.run(&mut |_step, _done, _all| {}));
    run.join().unwrap().unwrap()
}

/// Stops the broker, and starts another on its resharded store.
pub(crate) fn resharded(world: &World, shards: u8) -> World {
    let directory = tempfile::tempdir().unwrap();
    let [from, to] = ["from", "to"].map(|name| directory.path().join(name));
    let now_ms = stop_and_save(world, &from);
    reshard(&from, &to, shards);
    start_on(&to, now_ms)
}

/// Stops the broker, copies its store to `path`, and returns the simulated time.
fn stop_and_save(world: &World, path: &Path) -> i64 {
    world.stop();
    let now_ms = world.simulation.on(world.client, runtime::wall_clock_ms);
    save(world, path);
    // This file would reveal that the store is a copy, which may lack messages.
    std::fs::remove_file(path.join("replicaState.json")).unwrap();
    now_ms
}

/// Reshards a store of three shards to each count in turn, and compares the last result with the first store.
fn compare_after(counts: &[u8], history: History) {
    let world = World::on_cores(2, &format!("{SETTINGS}fileReservedTime=1\n"), &[]);
    let held = create_state(&world, history);
    if history == History::Recovered {
        world.simulation.kill(world.broker);
        world.restart();
        ok(world.request(Code::GET_BROKER_CONFIG, &[], b""));
    }
    let directory = tempfile::tempdir().unwrap();
    let original = directory.path().join("original");
    let now_ms = stop_and_save(&world, &original);
    let mut store = original.clone();
    for &shards in counts {
        let next = directory.path().join(shards.to_string());
        let summary = reshard(&store, &next, shards);
        assert_eq!(summary.transactions, held.transactions.len() as u64);
        store = next;
    }

    let expected = observe(&start_on(&original, now_ms), &held, history);
    let is_seen = |text: &str| expected.iter().any(|line| line.contains(text));
    assert!(
        is_seen("Half: m3") && is_seen(" x1") && !is_seen("recalled"),
        "{expected:#?}"
    );
    for text in [
        "old in flight x1",
        "old timer",
        "old delayed",
        "old value",
        "old3 x0",
        "Expired/3 1..1",
    ] {
        assert_eq!(is_seen(text), history != History::Young, "{text}: {expected:#?}");
    }
    for (found, expected) in observe(&start_on(&store, now_ms), &held, history).iter().zip(&expected) {
        assert_eq!(found, expected);
    }
}

#[test]
fn clients_observe_the_same_on_another_number_of_shards() {
    compare_after(&[2], History::Young);
}

#[test]
#[ignore = "ci: simulates five hours for each of three stores"]
fn clients_observe_the_same_after_relocations_a_recovery_and_several_reshards() {
    compare_after(&[4], History::Old);
    compare_after(&[1], History::Recovered);
    compare_after(&[1, 16, 5], History::Old);
}
