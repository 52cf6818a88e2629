//! Tiered storage: reads of messages that the local log no longer has.

mod copies;
mod copy_matrix;
mod damaged_restore;
mod deleted_topics;
mod expiry;
mod failures;
mod missing_catalog;
mod recorded_retention;
mod restore;
mod restore_gaps;
mod retention;
mod uploads;

use crate::admin::{create_topic, max_offset, min_offset, ok, runtime_info};
use crate::live_records::SMALL_SEGMENTS;
use crate::pop::{acknowledge, pop};
use crate::story;
use crate::world::{LIMIT, Response, World};
use metadata::story::Verdict;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::objects::{Bucket, Operation};
use runtime::sim::{MILLION, ObjectFaults};
use tiered::catalog::{Catalog, Class};
use tiered::prefix::Prefix;

const ON: &str = "tieredStoreUrl=/bucket\ntieredStoreGroupCommitTimeout=1000\ntieredStoreDeleteFileInterval=60000\n\
                  cleanResourceInterval=1000\n";
const DISK_SIZE: u64 = 4 << 30;

fn lines(more: &str) -> String {
    format!("{SMALL_SEGMENTS}{ON}{more}")
}

fn world(more: &str) -> World {
    World::new(&lines(more), &[])
}

fn set_outage(world: &World, is_down: bool) {
    let failed = if is_down { MILLION } else { 0 };
    world.simulation.set_object_faults(ObjectFaults {
        failed,
        ..ObjectFaults::default()
    });
}

/// Sends messages whose body, key and tag follow from their number, each in its own upload if `pause` is set.
fn send(world: &World, topic: &str, numbers: std::ops::Range<i64>, pause: bool) -> Vec<Response> {
    let send = |number: i64| {
        let properties = format!("KEYS\u{1}k{number} all\u{2}TAGS\u{1}t{}\u{2}", number % 2);
        let response = ok(world.send_with(topic, 0, &properties, format!("m{number}").as_bytes()));
        world.run_for(if pause { 2 } else { 0 });
        response
    };
    numbers.map(send).collect()
}

fn fill_segments(world: &World) {
    for number in 0..6 {
        ok(world.send("filling", number % 2, &[7; 400_000]));
    }
}

/// Makes the local logs drop as much as they may of what was sent so far.
fn evict(world: &World) {
    fill_segments(world);
    force_cleaning(world);
}

fn force_cleaning(world: &World) {
    for available in [DISK_SIZE / 100 * 12, u64::MAX] {
        for node in world.slave.into_iter().chain([world.broker]) {
            world.simulation.set_disk_capacity(node, DISK_SIZE);
            world.simulation.fill_disk(node, available);
        }
        world.run_for(if available < DISK_SIZE { 8 } else { 1 });
    }
}

fn bodies(response: &Response) -> Vec<String> {
    let records = Records::new(response.0.body());
    records
        .map(|record| String::from_utf8_lossy(record.unwrap().body).into_owned())
        .collect()
}

/// Reads queue 0 of a topic from its min offset to its end, as a consumer would.
fn read_all(world: &World, topic: &str) -> Vec<String> {
    let (mut offset, mut read) = (min_offset(world, topic, 0), Vec::new());
    while offset < max_offset(world, topic, 0) {
        let response = world.pull("g", topic, 0, offset);
        read.extend(bodies(&response));
        let next = response.number("nextBeginOffset");
        assert!(
            next > offset,
            "{:?} at {offset}: {}",
            response.code(),
            response.remark()
        );
        offset = next;
    }
    read
}

fn expected(numbers: std::ops::Range<i64>) -> Vec<String> {
    numbers.map(|number| format!("m{number}")).collect()
}

fn prefix() -> Prefix {
    Prefix::new(Bucket::simulated("/bucket").unwrap(), "DefaultCluster", "broker-a")
}

fn catalogs(world: &World) -> Vec<Catalog> {
    let load = async { tiered::restore::load_all(&prefix()).await.unwrap() };
    let shards = world.simulation.block_on(world.client, load, LIMIT).unwrap();
    shards.into_iter().map(|(_head, catalog, _chain)| catalog).collect()
}

fn count_objects(world: &World, class: Class) -> usize {
    catalogs(world)
        .iter()
        .map(|catalog| catalog.of_class(class).count())
        .sum()
}

/// The keys of the objects that contain these bytes, oldest first.
fn objects_with(world: &World, text: &str) -> Vec<String> {
    let has = |bytes: &[u8]| bytes.len() < 300_000 && bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let objects = world.simulation.objects().into_iter();
    objects
        .filter(|(key, bytes)| key.contains("/objects/") && has(bytes))
        .map(|(key, _bytes)| key)
        .collect()
}

fn metric(world: &World, name: &str) -> i64 {
    let page = world.metrics();
    let series = page.lines().filter(|line| line.starts_with(&format!("{name}{{")));
    series
        .map(|line| line.rsplit_once(' ').unwrap().1.parse::<i64>().unwrap())
        .sum()
}

fn search(world: &World, time_ms: i64, boundary: &str) -> i64 {
    let time = time_ms.to_string();
    let fields = [
        ("topic", "T"),
        ("queueId", "0"),
        ("timestamp", &time),
        ("boundaryType", boundary),
    ];
    ok(world.request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &fields, b"")).number("offset")
}

fn query(world: &World, topic: &str, key: &str) -> Response {
    let end = i64::MAX.to_string();
    let fields = [
        ("topic", topic),
        ("key", key),
        ("maxNum", "64"),
        ("beginTimestamp", "0"),
        ("endTimestamp", &end),
    ];
    world.request(RequestCode::QUERY_MESSAGE, &fields, b"")
}

#[test]
fn every_kind_of_read_reaches_tiered_messages_before_and_after_they_are_merged() {
    let world = world("tieredStoreDeleteFileEnable=false\n");
    send(&world, "T", 0..21, true);
    let stored: Vec<_> = (0..21).map(|offset| world.pull("g", "T", 0, offset)).collect();
    let stored: Vec<_> = stored
        .iter()
        .map(|pulled| Records::new(pulled.0.body()).next().unwrap().unwrap())
        .collect();
    evict(&world);
    send(&world, "T", 21..24, false);
    let check = || {
        assert_eq!(read_all(&world, "T"), expected(0..24));
        for (offset, original) in (0..).zip(&stored) {
            let pulled = world.pull("g", "T", 0, offset);
            assert!(pulled.0.body().starts_with(original.bytes) && pulled.number("minOffset") == 0);
            let time_ms = original.store_timestamp;
            let found = [(-1, "lower"), (0, "lower"), (1, "lower"), (0, "upper"), (1, "upper")];
            let found = found.map(|(shift, boundary)| search(&world, time_ms + shift, boundary) - offset);
            assert_eq!(found, [0, 0, 1, 0, 0], "offset {offset}");
            let id = original.physical_offset.to_string();
            let viewed = ok(world.request(RequestCode::VIEW_MESSAGE_BY_ID, &[("offset", &id)], b""));
            assert_eq!(viewed.0.body(), original.bytes);
            assert_eq!(
                bodies(&query(&world, "T", &format!("k{offset}"))),
                [format!("m{offset}")]
            );
        }
        assert_eq!(bodies(&query(&world, "T", "all")), expected(0..24));
        assert_eq!(query(&world, "filling", "all").code(), ResponseCode::QUERY_NOT_FOUND);
        let earliest = world.request(
            RequestCode::GET_EARLIEST_MSG_STORETIME,
            &[("topic", "T"), ("queueId", "0")],
            b"",
        );
        assert_eq!(earliest.number("timestamp"), stored[0].store_timestamp);
        assert_eq!(bodies(&world.pull_tags("g", "T", 0, 1, "t1"))[0], "m1");
        assert!(!bodies(&world.pull_tags("g", "T", 0, 0, "t1")).contains(&"m0".to_owned()));
    };
    check();
    assert!(metric(&world, "rocketmq_tiered_store_messages_out_total") >= 21);
    let before = count_objects(&world, Class::Tiered(0));
    ok(world.request(
        RequestCode::UPDATE_BROKER_CONFIG,
        &[],
        b"tieredStoreDeleteFileEnable=true\n",
    ));
    world.run_for(70);
    assert!(
        before > 21 && count_objects(&world, Class::Tiered(0)) == 2,
        "{before} objects are merged"
    );
    world.simulation.crash(world.broker);
    world.restart();
    check();
}

#[test]
fn a_popped_tiered_message_is_redelivered_and_does_not_hold_the_local_log() {
    let world = world("");
    send(&world, "T", 0..3, false);
    evict(&world);
    assert_eq!(crate::pop::bodies(&pop(&world, &[("maxMsgNums", "2")]).1), ["m0", "m1"]);
    send(&world, "T", 3..4, false);
    let start = runtime_info(&world, "commitLogMinOffset").parse::<u64>().unwrap();
    evict(&world);
    evict(&world);
    assert!(runtime_info(&world, "commitLogMinOffset").parse::<u64>().unwrap() >= start + (4 << 20));
    world.run_for(60);
    let mut popped = pop(&world, &[]).1;
    popped.extend(pop(&world, &[]).1);
    assert_eq!(crate::pop::bodies(&popped), expected(0..4));
    assert!(
        popped
            .iter()
            .all(|message| acknowledge(&world, message) == ResponseCode::SUCCESS)
    );
    assert_eq!(world.committed("g", "T", 0).number("offset"), 4);
    assert_eq!(runtime_info(&world, "lostMessages"), "0");
}

#[test]
fn a_new_group_does_not_start_at_a_tiered_offset_zero() {
    let world = world("");
    send(&world, "T", 0..3, false);
    evict(&world);
    send(&world, "T", 3..5, false);
    assert_eq!(crate::pop::bodies(&pop(&world, &[("initMode", "1")]).1), ["m4"]);
}

#[test]
fn a_new_slave_copies_only_the_local_part_and_serves_the_rest_from_the_bucket() {
    let world = World::with_slave(&lines(""), ON);
    let slave = world.slave.unwrap();
    world.simulation.kill(slave);
    send(&world, "T", 0..5, true);
    evict(&world);
    world.simulation.restart(slave);
    crate::replication::await_slave(&world);
    world.use_slave();
    assert_ne!(runtime_info(&world, "commitLogMinOffset"), "0");
    assert_eq!(read_all(&world, "T"), expected(0..5));
}

#[test]
fn requests_depend_neither_on_the_queues_nor_on_idle_time() {
    let puts = |queues: u32| {
        let world = world("tieredStoreDeleteFileInterval=3600000\ntieredStoreGroupCommitTimeout=30000\n");
        // The upload at the start would otherwise split the messages, depending on timing.
        world.run_for(5);
        create_topic(&world, "T", queues, "");
        for number in 0..400 {
            ok(world.send("T", i32::try_from(number % queues).unwrap(), b"body"));
        }
        world.run_for(200);
        let puts = world.simulation.object_requests(Operation::Put);
        world.run_for(1000);
        assert_eq!(
            world.simulation.object_requests(Operation::Put),
            puts,
            "an idle broker writes nothing"
        );
        assert_eq!(metric(&world, "rocketmq_tiered_store_messages_dispatch_total"), 400);
        assert_eq!(metric(&world, "rocketmq_tiered_store_dispatch_behind"), 0);
        puts
    };
    assert!(puts(400) <= puts(2) + 2);
}

#[test]
fn the_cache_stays_within_its_limit_and_reads_ahead() {
    let world = world("tieredStoreCacheBytes=8000000\n");
    for _message in 0..40 {
        ok(world.send("T", 0, &[1; 300_000]));
    }
    evict(&world);
    for offset in 0..40 {
        assert!(world.pull("g", "T", 0, offset).number("nextBeginOffset") > offset);
        assert!(metric(&world, "rocketmq_tiered_store_read_ahead_cache_bytes") <= 4_000_000);
        world.simulation.run_for(std::time::Duration::from_millis(50));
    }
    assert!(metric(&world, "rocketmq_tiered_store_read_ahead_cache_hit_total") >= 38);
    world.run_for(25);
    assert_eq!(metric(&world, "rocketmq_tiered_store_read_ahead_cache_bytes"), 0);
}

#[test]
fn without_a_bucket_nothing_is_requested_and_reserve_time_is_refused() {
    let world = World::new(SMALL_SEGMENTS, &[]);
    send(&world, "T", 0..1, true);
    assert!(world.simulation.objects().is_empty() && !world.metrics().contains("tiered"));
    let fields = [
        ("topic", "T"),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "1"),
        ("writeQueueNums", "1"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
        ("attributes", "+reserve.time=1"),
    ];
    let refused = world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b"");
    assert!(
        refused.remark().contains("needs tiered storage"),
        "{}",
        refused.remark()
    );
}

#[test]
fn a_message_that_only_the_bucket_has_keeps_its_story() {
    let world = world("");
    let ids = Vec::from_iter(send(&world, "T", 0..2, true).iter().map(story::offset_id));
    crate::admin::create_group(&world, "late");
    story::consume(&world, "T", 0, 0);
    evict(&world);
    assert_eq!(story::told(&world, "T", &ids[0], "g"), (Verdict::Consumed, None));
    assert_eq!(story::told(&world, "T", &ids[0], "late").0, Verdict::Waiting);
    let mut next = 0;
    while next < 2 {
        next = world.pull_tags("late", "T", 0, next, "t1").number("nextBeginOffset");
    }
    ok(world.commit("late", "T", 0, next));
    let verdicts = Vec::from_iter(ids.iter().map(|id| story::told(&world, "T", id, "late").0));
    assert_eq!(verdicts, [Verdict::FilteredOut, Verdict::Consumed]);
}
