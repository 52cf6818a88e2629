//! A message's story has the right verdict for every kind of consumer, and finds its times in the log.

use crate::admin::{create_group, create_topic, delete_topic, max_offset, ok};
use crate::expiry::purge;
use crate::grpc_client::Cluster;
use crate::pending_messages::{end, half};
use crate::pop::{acknowledge, change_time, pop};
use crate::replication::await_slave;
use crate::world::{Response, World};
use metadata::story::EventKind::{
    self, Acknowledged, AcknowledgedOrExpired, DeadLettered, Delivered, InvisibleTimeChanged, OffsetPassed, ResetPast,
    RetryQueued, SentBack, Skipped,
};
use metadata::story::{GroupStory, Note, State, Story, Verdict};
use protocol::body::heartbeat::{ConsumerData, MessageModel};
use protocol::body::subscription::SubscriptionData;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const SHARDS: &str = "shards=4\nflushDiskType=SYNC_FLUSH\n";
const SCAN: (&str, &str) = ("scanBytes", "67108864");

fn world() -> World {
    let world = World::on_cores(2, SHARDS, &[]);
    create_topic(&world, "T", 4, "");
    create_group(&world, "g");
    world
}

fn id_property(id: &str) -> String {
    format!("UNIQ_KEY\u{1}{id}\u{2}")
}

fn offset_id(sent: &Response) -> String {
    sent.0.ext().get("msgId").unwrap().into_cow().into_owned()
}

/// Sends a message with the tag A to queue 1, and returns its offset message ID.
fn send(world: &World, id: &str, more: &str) -> String {
    let properties = format!("{}TAGS\u{1}A\u{2}{more}", id_property(id));
    offset_id(&ok(world.send_with("T", 1, &properties, b"body")))
}

fn story(world: &World, id: &str, more: &[(&str, &str)]) -> Story {
    let fields = [&[("topic", "T"), ("msgId", id)], more].concat();
    protocol::body::from_slice(ok(world.request(RequestCode::GET_MESSAGE_STORY, &fields, b"")).0.body()).unwrap()
}

fn of_group(world: &World, id: &str, group: &str, more: &[(&str, &str)]) -> GroupStory {
    story(world, id, &[&[("consumerGroup", group)], more].concat())
        .groups
        .remove(0)
}

fn verdict(world: &World, id: &str) -> Verdict {
    of_group(world, id, "g", &[]).verdict
}

fn scanned(world: &World, id: &str, group: &str) -> (Verdict, Option<Note>, Vec<EventKind>) {
    // Offsets are logged within a second.
    world.run_for(2);
    let story = of_group(world, id, group, &[SCAN]);
    (
        story.verdict,
        story.note,
        story.events.iter().map(|event| event.kind).collect(),
    )
}

/// Pulls the last message of a queue, sends it back and commits past it.
fn fail(world: &World, (topic, queue_id): (&str, i32), level: &str) {
    let end = max_offset(world, topic, queue_id);
    let pulled = ok(world.pull("g", topic, queue_id, end - 1));
    let record = Records::new(pulled.0.body()).next().unwrap().unwrap();
    let offset = record.physical_offset.to_wire().to_string();
    let fields = [("group", "g"), ("offset", &offset), ("delayLevel", level)];
    ok(world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, b""));
    ok(world.commit("g", topic, queue_id, end));
}

#[test]
fn a_pull_group_is_judged_by_its_offset_and_its_filter_also_after_a_crash() {
    let world = world();
    create_group(&world, "picky");
    for group in ["g", "picky"] {
        ok(world.commit(group, "T", 1, 0));
    }
    let first = send(&world, "first", "");
    assert_eq!(verdict(&world, "first"), Verdict::Waiting);
    ok(world.pull("g", "T", 1, 0));
    send(&world, "second", "");
    assert_eq!(
        [verdict(&world, &first), verdict(&world, "second")],
        [Verdict::InFlight, Verdict::Waiting]
    );
    world.run_for(5);
    ok(world.commit("g", "T", 1, 1));
    world.pull_tags("picky", "T", 1, 0, "B");
    ok(world.commit("picky", "T", 1, 2));
    assert_eq!(
        scanned(&world, "first", "g"),
        (Verdict::Consumed, None, vec![OffsetPassed])
    );
    assert_eq!(scanned(&world, "first", "picky").0, Verdict::FilteredOut);
    let found = story(&world, "first", &[SCAN]);
    let waited_ms = found.groups[0].events[0].timestamp - found.message.unwrap().store_timestamp;
    assert!((5000..7000).contains(&waited_ms), "{waited_ms}");

    world.simulation.crash(world.broker);
    world.restart();
    let unsure = Some(Note::FilterUnknown);
    assert_eq!(
        scanned(&world, &first, "g"),
        (Verdict::Consumed, unsure, vec![OffsetPassed])
    );
    assert_eq!(scanned(&world, "second", "g"), (Verdict::Waiting, unsure, vec![]));
}

#[test]
fn a_message_that_was_sent_back_follows_its_latest_copy() {
    for is_enforced in [false, true] {
        let world = world();
        let group = format!(r#"{{"groupName":"g","attributes":{{"+retry.enforce":"{is_enforced}"}}}}"#);
        ok(world.request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group.as_bytes()));
        for (id, is_poison) in [("recovers", false), ("poison", true)] {
            send(&world, id, "");
            fail(&world, ("T", 1), "1");
            assert_eq!(verdict(&world, id), Verdict::Retrying);
            world.run_for(3);
            assert_eq!(verdict(&world, id), Verdict::Retrying);
            match is_poison {
                true => fail(&world, ("%RETRY%g", 0), "-1"),
                false => drop(ok(world.commit("g", "%RETRY%g", 0, 1))),
            }
        }
        world.restart_with(SHARDS);
        let (verdict, _note, mut events) = scanned(&world, "poison", "g");
        events.sort();
        assert_eq!(
            (verdict, events),
            (
                Verdict::DeadLetter,
                vec![SentBack, RetryQueued, DeadLettered, OffsetPassed]
            )
        );
        assert_eq!(scanned(&world, "recovers", "g").0, Verdict::Consumed);

        // The same ID is sent again, and this message has not failed.
        let again = send(&world, "poison", "");
        assert_eq!(scanned(&world, &again, "g").0, Verdict::Waiting);
        assert_eq!(story(&world, "poison", &[]).duplicates, std::slice::from_ref(&again));
        let remote = story(&world, "poison", &[("copiesSince", "0")]);
        assert_eq!((remote.message, remote.groups[0].verdict), (None, Verdict::DeadLetter));
    }
}

#[test]
fn without_the_key_index_a_group_with_retries_is_not_called_consumed() {
    let world = World::new("messageIndexEnable=false\n", &[]);
    create_group(&world, "g");
    let id = send(&world, "poison", "");
    fail(&world, ("T", 1), "-1");
    assert_eq!(
        scanned(&world, &id, "g"),
        (Verdict::Unknown, Some(Note::RetriesUnchecked), vec![OffsetPassed])
    );
    let refused = world.request(
        RequestCode::GET_MESSAGE_STORY,
        &[("topic", "T"), ("msgId", "poison")],
        b"",
    );
    assert!(refused.remark().contains("messageIndexEnable"), "{}", refused.remark());
}

#[test]
fn a_popped_message_has_its_own_verdict_and_all_its_deliveries() {
    for order in ["false", "true"] {
        let world = world();
        for id in ["slow", "fast", "later"] {
            send(&world, id, "");
        }
        let options = [("order", order), ("maxMsgNums", "2"), ("invisibleTime", "10000")];
        let popped = pop(&world, &options).1;
        assert_eq!(acknowledge(&world, &popped[1]), ResponseCode::SUCCESS);
        let expected = [Verdict::InFlight, Verdict::Consumed, Verdict::Waiting];
        assert_eq!(["slow", "fast", "later"].map(|id| verdict(&world, id)), expected);
        assert_eq!(
            scanned(&world, "fast", "g").1,
            (order == "true").then_some(Note::MayRepeat)
        );
        ok(change_time(&world, &popped[0], 3000));
        world.restart_with(SHARDS);
        world.run_for(15);
        assert_eq!(verdict(&world, "slow"), Verdict::Retrying);
        for message in pop(&world, &[("order", order)]).1 {
            assert_eq!(acknowledge(&world, &message), ResponseCode::SUCCESS);
        }
        world.restart_with(SHARDS);
        let events = vec![Delivered, InvisibleTimeChanged, Delivered, Acknowledged];
        assert_eq!(scanned(&world, "slow", "g"), (Verdict::Consumed, None, events));
    }
}

#[test]
fn a_grpc_group_is_judged_like_any_pop_group() {
    for is_fifo in [false, true] {
        let cluster = Cluster::new("");
        let (world, client) = (&cluster.world, cluster.client("c", 0));
        cluster.set_group("g", is_fifo, 16);
        ok(world.send_with("T", 0, &id_property("id"), b"body"));
        let received = client.receive("g", 1);
        assert_eq!(scanned(world, "id", "g"), (Verdict::InFlight, None, vec![Delivered]));
        client.acknowledge("g", &received);
        assert_eq!(
            scanned(world, "id", "g"),
            (Verdict::Consumed, None, vec![Delivered, Acknowledged])
        );
    }
}

#[test]
fn the_log_shows_that_a_filter_or_a_reset_skipped_a_message() {
    let world = world();
    create_group(&world, "reset");
    ok(world.commit("reset", "T", 1, 0));
    send(&world, "id", "");
    assert!(pop(&world, &[("exp", "B"), ("expType", "TAG")]).1.is_empty());
    assert_eq!(scanned(&world, "id", "g"), (Verdict::FilteredOut, None, vec![Skipped]));
    let fields = [
        ("consumerGroup", "reset"),
        ("topic", "T"),
        ("queueId", "1"),
        ("commitOffset", "1"),
        ("reset", "true"),
    ];
    ok(world.request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields, b""));
    world.restart_with(SHARDS);
    assert_eq!(
        scanned(&world, "id", "g"),
        (Verdict::Unknown, Some(Note::Skipped), vec![Skipped])
    );
    assert_eq!(
        scanned(&world, "id", "reset"),
        (Verdict::Unknown, Some(Note::Skipped), vec![ResetPast])
    );
}

#[test]
fn an_expired_message_is_consumed_only_with_evidence() {
    let world = world();
    create_group(&world, "late");
    ok(world.commit("late", "T", 1, 0));
    for id in ["acknowledged", "dropped"] {
        send(&world, id, "");
    }
    let popped = pop(&world, &[("invisibleTime", "10000")]).1;
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    assert_eq!(purge(&world, "T", None), 2);
    world.run_for(30);
    let doubt = Some(Note::MayHaveExpired);
    assert_eq!(
        scanned(&world, "acknowledged", "g"),
        (Verdict::Consumed, None, vec![Delivered, Acknowledged])
    );
    assert_eq!(
        scanned(&world, "dropped", "g"),
        (Verdict::Unknown, doubt, vec![Delivered, AcknowledgedOrExpired])
    );
    assert_eq!(scanned(&world, "dropped", "late").0, Verdict::Expired);
    ok(world.commit("late", "T", 1, 2));
    assert_eq!(
        scanned(&world, "dropped", "late"),
        (Verdict::Unknown, doubt, vec![OffsetPassed])
    );
}

#[test]
fn a_pending_message_is_followed_into_its_queue() {
    let world = world();
    ok(world.commit("g", "T", 1, 0));
    let halves = ["committed", "rolled back"].map(|id| half(&world, "T", 1, &id_property(id), "body"));
    let ids = [
        send(&world, "level", "DELAY\u{1}2\u{2}"),
        send(&world, "timer", "TIMER_DELAY_SEC\u{1}5\u{2}"),
        offset_id(&halves[0]),
        offset_id(&halves[1]),
    ];
    let state = |id: &str| story(&world, id, &[]).message.map(|message| message.state);
    let pending = [State::Delayed, State::Delayed, State::Uncommitted, State::Uncommitted].map(Some);
    assert_eq!(ids.each_ref().map(|id| state(id)), pending);
    assert_eq!(["level", "timer", "committed", "rolled back"].map(state), pending);
    assert_eq!(verdict(&world, "timer"), Verdict::Waiting);
    ok(end(&world, &halves[0], "p", "8"));
    ok(end(&world, &halves[1], "p", "12"));
    world.run_for(8);
    ok(world.commit("g", "T", 1, 3));
    assert_eq!(
        ids[..3].iter().map(|id| verdict(&world, id)).collect::<Vec<_>>(),
        [Verdict::Consumed; 3]
    );
    assert_eq!([state(&ids[3]), state("rolled back")], [Some(State::Withdrawn), None]);
}

#[test]
fn a_broadcasting_group_is_unknown_and_other_topics_do_not_have_the_message() {
    let world = world();
    let id = send(&world, "id", "");
    ok(world.heartbeat(ConsumerData {
        group_name: "g".to_owned(),
        message_model: MessageModel::Broadcasting,
        subscription_data_set: vec![SubscriptionData::of_tags("T", "*").unwrap()],
        ..ConsumerData::default()
    }));
    assert_eq!(
        scanned(&world, "id", "g"),
        (Verdict::Unknown, Some(Note::Broadcasting), vec![])
    );
    let of_other = offset_id(&ok(world.send("Other", 0, b"body")));
    for id in [&of_other, "missing", "", &format!("0B{}", &id[2..])] {
        assert_eq!(story(&world, id, &[SCAN]), Story::default(), "{id}");
    }
    delete_topic(&world, "T");
    send(&world, "new", "");
    assert_eq!(story(&world, &id, &[]).message.unwrap().state, State::Deleted);
}

#[test]
fn a_unique_id_of_the_cpp_client_is_not_taken_for_an_offset_message_id() {
    let (world, id) = (world(), "0100007F000000140000EC979D2D0100");
    let stored = send(&world, id, "");
    assert_eq!(story(&world, id, &[]).message.unwrap().offset_message_id, stored);
}

#[test]
fn a_lite_group_is_judged_in_the_lite_topic() {
    let world = World::on_cores(2, SHARDS, &[]);
    create_topic(&world, "T", 4, "+message.type=LITE");
    create_group(&world, "g");
    let lmq = protocol::lite_topic::light_queue("T", "chat");
    let ids = ["first", "second"].map(|id| send(&world, id, "__LITE_TOPIC\u{1}chat\u{2}"));
    ok(world.commit("g", &lmq, 0, 1));
    assert_eq!(
        ids.map(|id| verdict(&world, &id)),
        [Verdict::Consumed, Verdict::Waiting]
    );
}

#[test]
fn a_slave_tells_the_same_story() {
    let world = World::with_slave("", "");
    send(&world, "id", "");
    assert_eq!(acknowledge(&world, &pop(&world, &[]).1[0]), ResponseCode::SUCCESS);
    let expected = scanned(&world, "id", "g");
    await_slave(&world);
    world.simulation.kill(world.broker);
    world.use_slave();
    assert_eq!(scanned(&world, "id", "g"), expected);
}

#[test]
fn a_scan_keeps_its_budget_and_the_cold_read_limit_and_continues_across_segments() {
    let world = world();
    send(&world, "id", "");
    let popped = pop(&world, &[]).1;
    for _count in 0..100 {
        ok(world.send("T", 1, &[7; 100 << 10]));
    }
    assert_eq!(acknowledge(&world, &popped[0]), ResponseCode::SUCCESS);
    world.restart_with(SHARDS);
    let mut part = story(&world, "id", &[]);
    let (mut kinds, mut parts) = (Vec::new(), 0);
    while let Some(cursor) = part.cursor {
        part = story(&world, "id", &[("scanBytes", "1000000"), ("cursor", &cursor)]);
        assert!(part.scanned_bytes < 1_110_000, "{}", part.scanned_bytes);
        kinds.extend(part.groups[0].events.iter().map(|event| event.kind));
        parts += 1;
    }
    assert!(parts >= 9, "{parts}");
    assert_eq!((kinds, part.scan_error), (vec![Delivered, Acknowledged], None));

    ok(world.request(
        RequestCode::UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
        &[],
        b"TOOLS_CONSUMER=5000000\n",
    ));
    let limited = story(&world, "id", &[SCAN]);
    assert!(
        limited.cursor.is_some() && limited.scanned_bytes < 2_000_000,
        "{limited:?}"
    );
    let fields = [("topic", "T"), ("msgId", "id"), ("cursor", "7")];
    let refused = world.request(RequestCode::GET_MESSAGE_STORY, &fields, b"");
    assert!(refused.remark().contains("invalid cursor 7"), "{}", refused.remark());
}
