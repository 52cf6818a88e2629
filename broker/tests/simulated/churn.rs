//! Departed clients and deleted objects leave no memory behind, and a name that is used again behaves like a new one.

use crate::admin::{create_group, create_topic, delete_group, delete_topic, max_offset, ok, runtime_info};
use crate::lite;
use crate::pop::pop;
use crate::world::World;
use protocol::body::heartbeat::{ConsumerData, MessageModel};
use protocol::body::subscription::SubscriptionData;
use protocol::message::properties::{self, names};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::{Heap, NodeId};

/// Keeps the messages themselves from growing the heap.
const NO_CACHES: &str = "tailCacheBytes=1\ncoldCacheBytes=1\nmessageIndexEnable=false\n";
const LMQS: &str = "enableLmq=true\nenableMultiDispatch=true\n";
const EXPIRY: &str = "minLiteTTl=0\nliteTtlCheckInterval=10000\nliteSubscriptionCheckTimeoutMills=100000000\n";
const EACH: usize = 300;
/// Allows for the lists of index pages, which are not full yet.
const BYTES_MAX: isize = 70;
/// Longer than any release takes.
const RELEASE_SECONDS: u64 = 150;

/// The cache of index pages has a limit, which these few rounds do not reach.
fn live_outside_cache(world: &World, node: NodeId) -> isize {
    let live = Heap::sample(node).live;
    let cached = || runtime_info(world, "consumeQueueCacheBytes").parse::<isize>().unwrap();
    if node == world.broker {
        return live - cached();
    }
    world.use_slave();
    let cached = cached();
    world.use_master();
    live - cached
}

/// Runs `live` for ever new numbers, and checks that they leave nothing on these nodes.
fn assert_levels_off(world: &World, nodes: &[NodeId], live: impl Fn(usize)) {
    let round = |number: usize| {
        (number * EACH..(number + 1) * EACH).for_each(&live);
        world.run_for(700);
        Vec::from_iter(nodes.iter().map(|&node| live_outside_cache(world, node)))
    };
    // Bounded tables still fill during the first five rounds.
    let heaps = Vec::from_iter((0..7).map(round));
    for (before, after) in heaps[4].iter().zip(&heaps[6]) {
        assert!(*before > 0, "allocations are not counted");
        let each = (after - before) / (2 * EACH).cast_signed();
        assert!(each <= BYTES_MAX, "each leaves {each} bytes: {heaps:?}");
    }
    assert!(world.simulation.hits("unused topic released") >= (7 * EACH * nodes.len()) as u64);
}

fn send_to_lmq(world: &World, lmq: &str, body: &str) {
    let mut text = String::new();
    properties::push(&mut text, names::INNER_MULTI_DISPATCH, lmq);
    ok(world.send_with("T", 0, &text, body.as_bytes()));
}

fn pulled(world: &World, topic: &str) -> Vec<(i64, String)> {
    let response = world.pull("g", topic, 0, 0);
    let records = Records::new(response.0.body()).map(Result::unwrap);
    records
        .map(|one| (one.queue_offset.0, String::from_utf8_lossy(one.body).into_owned()))
        .collect()
}

fn has_statistics(world: &World, key: &str) -> bool {
    let fields = [("statsName", "GROUP_GET_NUMS"), ("statsKey", key)];
    world.request(RequestCode::VIEW_BROKER_STATS_DATA, &fields, b"").code() == ResponseCode::SUCCESS
}

fn broadcast(world: &World, group: &str) {
    ok(world.heartbeat(ConsumerData {
        group_name: group.to_owned(),
        message_model: MessageModel::Broadcasting,
        subscription_data_set: [SubscriptionData::of_tags("T", "*").unwrap()].into_iter().collect(),
        ..ConsumerData::default()
    }));
}

fn pull_offsets(world: &World, group: &str) -> Vec<i64> {
    let fields = [("consumerGroup", group), ("topic", "T")];
    let response = ok(world.request(RequestCode::GET_CONSUME_STATS, &fields, b""));
    let stats: protocol::body::offset::ConsumeStats = protocol::body::lenient::from_slice(response.0.body()).unwrap();
    stats.offset_table.values().map(|offsets| offsets.pull_offset).collect()
}

#[test]
fn expired_lite_topics_leave_nothing_on_a_master_or_its_slave() {
    let lines = [NO_CACHES, EXPIRY].concat();
    let world = World::with_slave(&lines, &lines);
    let world = lite::with_topic_and_group(world, ",+lite.topic.expiration=1", r#","+lite.sub.wildcard":"true""#);
    ok(lite::subscribe(&world, "c", "COMPLETE_ADD", ""));
    assert_levels_off(&world, &[world.broker, world.slave.unwrap()], |number| {
        ok(lite::send(&world, &format!("session-{number}"), "m"));
        lite::acknowledge(&world, &lite::pop(&world, "c", &[("pollTime", "1000")]).1[0]);
    });
    ok(lite::send(&world, "session-7", "again"));
    assert_eq!(
        lite::texts(&lite::pop(&world, "c", &[("pollTime", "1000")]).1),
        ["session-7 again 0"]
    );
}

#[test]
fn deleted_topics_and_groups_leave_nothing() {
    let world = World::on_cores(2, NO_CACHES, &[]);
    assert_levels_off(&world, &[world.broker], |number| {
        let (topic, group) = (format!("topic-{number}"), format!("group-{number}"));
        create_topic(&world, &topic, 4, "");
        create_group(&world, &group);
        ok(world.send(&topic, 1, b"m"));
        ok(world.pull(&group, &topic, 1, 0));
        assert_eq!(pop(&world, &[("topic", &topic), ("consumerGroup", &group)]).1.len(), 1);
        delete_group(&world, &group);
        delete_topic(&world, &topic);
    });
}

#[test]
fn lmqs_that_were_only_polled_leave_nothing() {
    let world = World::new(&[NO_CACHES, LMQS].concat(), &[]);
    assert_levels_off(&world, &[world.broker], |number| {
        assert_eq!(
            world.pull("g", &format!("%LMQ%{number}"), 0, 0).code(),
            ResponseCode::PULL_NOT_FOUND
        );
    });
}

#[test]
fn a_recreated_topic_starts_empty_whichever_slot_it_gets() {
    let world = World::with_slave("", "");
    for topic in ["A", "B"] {
        create_topic(&world, topic, 1, "");
        (0..3).for_each(|_| drop(ok(world.send(topic, 0, b"deleted"))));
    }
    // The old entries are in the pages of the index.
    world.restart();
    ["A", "B"].into_iter().for_each(|topic| delete_topic(&world, topic));
    world.run_for(RELEASE_SECONDS);
    assert_eq!(world.simulation.hits("unused topic released"), 4);
    for topic in ["C", "B", "A"] {
        create_topic(&world, topic, 1, "");
        ok(world.send(topic, 0, topic.as_bytes()));
    }
    let check = || {
        for topic in ["A", "B", "C"] {
            assert_eq!(
                (pulled(&world, topic), max_offset(&world, topic, 0)),
                (vec![(0, topic.to_owned())], 1)
            );
        }
    };
    check();
    world.simulation.kill(world.broker);
    world.simulation.restart(world.broker);
    world.run_for(10);
    check();
    world.restart();
    check();
    world.use_slave();
    check();
}

#[test]
fn waiting_consumers_get_the_first_message_of_an_lmq_however_late() {
    let world = World::on_cores(2, LMQS, &[]);
    create_topic(&world, "T", 1, "");
    let polled = [("topic", "%LMQ%popped"), ("consumerGroup", "g"), ("queueId", "-1")];
    assert!(pop(&world, &polled).1.is_empty());
    let more = [
        ("maxMsgNums", "1"),
        ("invisibleTime", "60000"),
        ("bornTime", "1"),
        ("initMode", "0"),
    ];
    let held_pull = world.start_request(
        RequestCode::PULL_MESSAGE,
        &[
            ("consumerGroup", "g"),
            ("topic", "%LMQ%pulled"),
            ("queueId", "0"),
            ("queueOffset", "0"),
            ("maxMsgNums", "32"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "3600000"),
            ("subVersion", "0"),
            ("subscription", "*"),
            ("sysFlag", "6"),
        ],
    );
    for _keep_alive in 0..RELEASE_SECONDS / 30 {
        world.run_for(30);
        assert_eq!(max_offset(&world, "T", 0), 0);
    }
    assert_eq!(world.simulation.hits("unused topic released"), 1);
    let held_pop = world.start_request(
        RequestCode::POP_MESSAGE,
        &[&polled[..], &more, &[("pollTime", "20000")]].concat(),
    );
    for lmq in ["%LMQ%other", "%LMQ%popped", "%LMQ%pulled"] {
        send_to_lmq(&world, lmq, lmq);
    }
    world.run_for(1);
    for held in [held_pop, held_pull] {
        assert_eq!(held.take().map(|response| response.code()), Some(ResponseCode::SUCCESS));
    }
}

#[test]
fn a_subscriber_gets_a_lite_topic_that_is_recreated_after_its_release() {
    let world = lite::with_topic_and_group(World::on_cores(2, EXPIRY, &[]), ",+lite.topic.expiration=1", "");
    ok(lite::subscribe(&world, "c", "COMPLETE_ADD", r#""a","never""#));
    ok(lite::send(&world, "a", "old"));
    lite::acknowledge(&world, &lite::pop(&world, "c", &[]).1[0]);
    world.run_for(2 * RELEASE_SECONDS);
    assert_eq!(world.simulation.hits("unused topic released"), 2);
    for lite_topic in ["other", "a", "never"] {
        ok(lite::send(&world, lite_topic, "new"));
    }
    world.run_for(1);
    assert_eq!(lite::texts(&lite::pop(&world, "c", &[]).1), ["a new 0", "never new 0"]);
}

#[test]
fn idle_lite_subscriptions_delay_no_delivery_when_the_tables_are_full() {
    let world = World::new(EXPIRY, &[]);
    world.adjust_memory(|plan| plan.tables = 4 << 20);
    let world = lite::with_topic_and_group(world, "", "");
    let idle = String::from_iter((0..2 * EACH).map(|number| format!(r#""idle-{number}","#)));
    ok(lite::subscribe(&world, "c", "COMPLETE_ADD", &format!(r#"{idle}"z""#)));
    ok(lite::send(&world, "z", "first"));
    lite::acknowledge(&world, &lite::pop(&world, "c", &[]).1[0]);
    world.run_for(RELEASE_SECONDS);
    let mut others = world.memory().tables.clients.reservation();
    others.set(1 << 20);
    let fields = [("clientId", "c"), ("group", "g")];
    ok(world.request(RequestCode::TRIGGER_LITE_DISPATCH, &fields, b""));
    ok(lite::send(&world, "z", "second"));
    assert_eq!(lite::texts(&lite::pop(&world, "c", &[]).1), ["z second 0"]);
}

#[test]
fn departed_broadcasting_groups_make_room_for_an_active_one() {
    const QUEUES: i32 = 16;
    const SHARE: usize = 128 << 10;
    let world = World::new(NO_CACHES, &[]);
    world.adjust_memory(|plan| plan.statistics = SHARE);
    create_topic(&world, "T", QUEUES.unsigned_abs(), "");
    (0..QUEUES).for_each(|queue_id| drop(ok(world.send("T", queue_id, b"m"))));
    let read = |group: &str| (0..QUEUES).for_each(|queue_id| drop(ok(world.pull(group, "T", queue_id, 0))));
    let groups = Vec::from_iter((0..EACH).map(|number| format!("departed-{number}")));
    groups.iter().for_each(|group| create_group(&world, group));
    broadcast(&world, "active");
    read("active");
    create_group(&world, "durable");
    ok(world.commit("durable", "T", 0, 0));
    ok(world.pull("durable", "T", 0, 0));
    let before = Heap::sample(world.broker).live;
    groups.iter().for_each(|group| read(group));
    let each = (Heap::sample(world.broker).live - before) / EACH.cast_signed();
    assert!(each < 2500, "each group keeps {each} bytes");
    assert_eq!(pull_offsets(&world, "active"), [1; QUEUES.unsigned_abs() as usize]);
    for _heartbeat in 0..25 {
        world.run_for(30);
        broadcast(&world, "active");
    }
    assert!(world.memory().statistics.used() < SHARE);
    assert_eq!(pull_offsets(&world, "active"), [1; QUEUES.unsigned_abs() as usize]);
    assert!(pull_offsets(&world, "durable").contains(&1));

    read("new");
    assert!(has_statistics(&world, "T@active") && has_statistics(&world, "T@new"));
    let series = world
        .metrics()
        .lines()
        .filter(|line| line.starts_with("rocketmq_messages_out_total"))
        .count();
    assert!(
        (2..EACH / 3).contains(&series),
        "{series}: {}",
        runtime_info(&world, "limit.stats_items")
    );
}

#[test]
fn statistics_with_room_stay_for_a_day_after_their_group_has_left() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    ok(world.pull("departed", "T", 0, 0));
    let is_shown = || {
        (
            has_statistics(&world, "T@departed"),
            world.metrics().contains("\"departed\""),
        )
    };
    world.run_for(23 * 3600);
    assert_eq!(is_shown(), (true, true));
    world.run_for(3 * 3600);
    assert_eq!(
        (is_shown(), pull_offsets(&world, "departed").contains(&1)),
        ((false, false), false)
    );
}

#[test]
fn the_positions_of_proxied_broadcasting_clients_are_counted_until_they_expire() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    create_group(&world, "g");
    ok(world.commit("g", "T", 0, 0));
    ok(world.pull("g", "T", 0, 0));
    let used = || world.memory().tables.clients.used();
    // Such a client begins again after each restart, so other tables must not keep it out.
    let mut others = world.memory().tables.for_objects();
    others.set(world.memory().tables.all.size());
    let before = used();
    for number in 0..EACH {
        let client = format!("client-{number}");
        let fields = [
            ("requestSource", "1"),
            ("proxyFrowardClientId", &client),
            ("sysFlag", "4"),
            ("subscription", "*"),
        ];
        ok(world.pull_with("g", "T", (0, 0), &fields));
    }
    assert!(used() > before + EACH * 80);
    world.run_for(RELEASE_SECONDS);
    assert_eq!(used(), before);
}
