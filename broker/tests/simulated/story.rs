//! A message's story has the right verdict for every kind of consumer, and finds its times in the log.

use crate::admin::{create_group, create_topic, delete_topic, max_offset, ok};
use crate::expiry::purge;
use crate::grpc_client::Cluster;
use crate::lite;
use crate::pending_messages::{end, half};
use crate::pop::{acknowledge, change_time, pop};
use crate::redelivery;
use crate::replication::await_slave;
use crate::world::{Response, World};
use metadata::story::EventKind::{
    self, Acknowledged, DeadLettered, Delivered, InvisibleTimeChanged, OffsetPassed, Removed, ResetPast, RetryQueued,
    SentBack, Skipped,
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

pub(crate) fn offset_id(sent: &Response) -> String {
    sent.0.ext().get("msgId").unwrap().into_cow().into_owned()
}

/// Sends a message with the tag A to queue 1, and returns its offset message ID.
fn send(world: &World, id: &str, more: &str) -> String {
    let properties = format!("{}TAGS\u{1}A\u{2}{more}", id_property(id));
    offset_id(&ok(world.send_with("T", 1, &properties, b"body")))
}

/// The verdict of a group on a message of any topic.
pub(crate) fn told(world: &World, topic: &str, id: &str, group: &str) -> (Verdict, Option<Note>) {
    let fields = [("topic", topic), ("msgId", id), ("consumerGroup", group), SCAN];
    let response = ok(world.request(RequestCode::GET_MESSAGE_STORY, &fields, b""));
    let story: Story = protocol::body::from_slice(response.0.body()).unwrap();
    assert_eq!(story.groups.len(), 1, "{story:?}");
    (story.groups[0].verdict, story.groups[0].note)
}

/// Whether the broker has the message, and knows that a group has consumed it.
pub(crate) fn is_consumed(world: &World, topic: &str, id: &str) -> bool {
    let response = ok(world.request(RequestCode::GET_MESSAGE_STORY, &[("topic", topic), ("msgId", id)], b""));
    let story: Story = protocol::body::from_slice(response.0.body()).unwrap();
    story.groups.iter().any(|group| group.verdict == Verdict::Consumed)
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

/// Pulls from an offset for the group g, and commits what it has received.
pub(crate) fn consume(world: &World, topic: &str, queue_id: i32, from: i64) {
    let next = ok(world.pull("g", topic, queue_id, from)).number("nextBeginOffset");
    ok(world.commit("g", topic, queue_id, next));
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
    assert_eq!(
        scanned(&world, &first, "g"),
        (Verdict::Consumed, None, vec![OffsetPassed])
    );
    assert_eq!(scanned(&world, "second", "g"), (Verdict::Waiting, None, vec![]));
    assert_eq!(told(&world, "T", "first", "picky"), (Verdict::FilteredOut, None));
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
                false => consume(&world, "%RETRY%g", 0, 0),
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
fn a_failed_message_is_not_consumed_after_the_topic_of_its_copy_was_deleted() {
    let unchecked = (Verdict::Unknown, Some(Note::RetriesUnchecked));
    for index in ["", "messageIndexEnable=false\n"] {
        for (topic, level) in [("%DLQ%g", "-1"), ("%RETRY%g", "1")] {
            let config = format!("{SHARDS}{index}");
            let world = World::on_cores(2, &config, &[]);
            create_topic(&world, "T", 4, "");
            create_group(&world, "g");
            let consumed = send(&world, "consumed", "");
            consume(&world, "T", 1, 0);
            let failed = send(&world, "failed", "");
            fail(&world, ("T", 1), level);
            world.run_for(3);
            let check = |stage: &str| {
                assert_eq!(told(&world, "T", &failed, "g"), unchecked, "{index} {topic} {stage}");
                assert_eq!(
                    verdict(&world, &consumed) == Verdict::Consumed,
                    index.is_empty(),
                    "{stage}"
                );
            };
            delete_topic(&world, topic);
            check("deleted");
            world.run_for(300);
            check("released");
            world.restart_with(&config);
            check("restarted");
            create_topic(&world, topic, 1, "");
            ok(world.send(topic, 0, b"other"));
            consume(&world, topic, 0, 0);
            check("recreated");
        }
    }
}

#[test]
fn a_broker_without_the_topic_finds_the_copies_of_the_named_groups() {
    let world = world();
    create_topic(&world, "%DLQ%g", 1, "");
    ok(world.send_with(
        "%DLQ%g",
        0,
        &(id_property("id") + "RETRY_TOPIC\u{1}Elsewhere\u{2}"),
        b"body",
    ));
    let fields = [("topic", "Elsewhere"), ("msgId", "id"), ("copiesSince", "0")];
    let request = |groups: &[u8]| world.request(RequestCode::GET_MESSAGE_STORY, &fields, groups);
    let story: Story = protocol::body::from_slice(ok(request(b"other\ng")).0.body()).unwrap();
    let found = Vec::from_iter(story.groups.iter().map(|group| (&*group.consumer_group, group.verdict)));
    assert_eq!(found, [("g", Verdict::DeadLetter)]);
    for invalid in [&b"\xff"[..], &[b'g'; 1000]] {
        assert_ne!(request(invalid).code(), ResponseCode::SUCCESS);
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
fn a_filter_or_a_reset_that_skipped_a_message_is_known_after_a_restart() {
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
    assert_eq!(scanned(&world, "id", "g"), (Verdict::FilteredOut, None, vec![Skipped]));
    assert_eq!(
        scanned(&world, "id", "reset"),
        (Verdict::Skipped, Some(Note::Reset), vec![ResetPast])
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
    assert_eq!(
        scanned(&world, "acknowledged", "g"),
        (Verdict::Consumed, None, vec![Delivered, Acknowledged])
    );
    assert_eq!(
        scanned(&world, "dropped", "g"),
        (Verdict::Expired, Some(Note::Uncommitted), vec![Delivered, Removed])
    );
    assert_eq!(scanned(&world, "dropped", "late").0, Verdict::Expired);
    ok(world.commit("late", "T", 1, 2));
    assert_eq!(
        scanned(&world, "dropped", "late"),
        (Verdict::Expired, None, vec![OffsetPassed])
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
    consume(&world, "T", 1, 0);
    assert_eq!(
        ids[..3].iter().map(|id| verdict(&world, id)).collect::<Vec<_>>(),
        [Verdict::Consumed; 3]
    );
    assert_eq!([state(&ids[3]), state("rolled back")], [Some(State::RolledBack); 2]);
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
    ok(world.pull("g", "T", 1, 0));
    world.reconnect();
    world.run_for(5);
    assert_eq!(
        told(&world, "T", "id", "g"),
        (Verdict::Unknown, Some(Note::Broadcasting))
    );
    let of_other = offset_id(&ok(world.send("Other", 0, b"body")));
    let delayed = offset_id(&ok(world.send_delayed("Other", 0, 5)));
    for id in [&of_other, &delayed, "missing", "", &format!("0B{}", &id[2..])] {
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
    let world = lite::with_topic_and_group(World::on_cores(2, SHARDS, &[]), "", "");
    ok(lite::subscribe(&world, "c", "PARTIAL_ADD", r#""chat""#));
    let send = |id| {
        offset_id(&ok(world.send_with(
            "P",
            2,
            &(id_property(id) + "__LITE_TOPIC\u{1}chat\u{2}"),
            b"body",
        )))
    };
    let first = send("first");
    let popped = lite::pop(&world, "c", &[]).1;
    assert_eq!(told(&world, "P", &first, "g"), (Verdict::InFlight, None));
    lite::acknowledge(&world, &popped[0]);
    let ids = [first, send("second")];
    world.restart_with(SHARDS);
    assert_eq!(
        ids.map(|id| told(&world, "P", &id, "g").0),
        [Verdict::Consumed, Verdict::Waiting]
    );
}

#[test]
fn an_offset_alone_is_no_evidence() {
    let world = world();
    for id in ["first", "second"] {
        send(&world, id, "");
    }
    for group in ["late", "copied", "crashed"] {
        create_group(&world, group);
    }
    world.pull("late", "T", 1, 2);
    ok(world.pull("crashed", "T", 1, 0));
    world.reconnect();
    for group in ["late", "copied", "crashed"] {
        ok(world.commit(group, "T", 1, 2));
    }
    let expected = [
        (Verdict::Skipped, Some(Note::StartedLater)),
        (Verdict::Unknown, Some(Note::Unrecorded)),
        (Verdict::Unknown, Some(Note::Uncommitted)),
    ];
    assert_eq!(
        ["late", "copied", "crashed"].map(|group| told(&world, "T", "first", group)),
        expected
    );
    assert!(story(&world, "first", &[("consumerGroup", "nosuch")]).lacks_group);
}

#[test]
fn a_reset_that_is_undone_does_not_turn_consumed_messages_into_skipped_ones() {
    let world = world();
    send(&world, "unrecorded", "");
    ok(world.commit("g", "T", 1, 1));
    send(&world, "consumed", "");
    consume(&world, "T", 1, 1);
    for (target, expected) in [
        ("0", [(Verdict::Waiting, None), (Verdict::Waiting, Some(Note::Rewound))]),
        (
            "2",
            [(Verdict::Unknown, Some(Note::Unrecorded)), (Verdict::Consumed, None)],
        ),
    ] {
        let fields = [
            ("consumerGroup", "g"),
            ("topic", "T"),
            ("queueId", "1"),
            ("commitOffset", target),
            ("reset", "true"),
        ];
        ok(world.request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields, b""));
        assert_eq!(
            ["unrecorded", "consumed"].map(|id| told(&world, "T", id, "g")),
            expected
        );
    }
}

#[test]
fn a_member_with_other_tags_than_its_group_may_have_discarded_a_message() {
    let world = world();
    let join = |tags, sub_version| {
        ok(world.heartbeat(ConsumerData {
            group_name: "g".to_owned(),
            message_model: MessageModel::Clustering,
            subscription_data_set: vec![SubscriptionData {
                sub_version,
                ..SubscriptionData::of_tags("T", tags).unwrap()
            }],
            ..ConsumerData::default()
        }));
    };
    join("B", 1);
    join("A", 2);
    for (from, (id, version)) in (0..).zip([("discarded", "1"), ("kept", "2")]) {
        send(&world, id, "");
        ok(world.pull_with("g", "T", (1, from), &[("sysFlag", "0"), ("subVersion", version)]));
        ok(world.commit("g", "T", 1, from + 1));
    }
    let expected = [
        (Verdict::Unknown, Some(Note::FiltersDiffered)),
        (Verdict::Consumed, None),
    ];
    assert_eq!(["discarded", "kept"].map(|id| told(&world, "T", id, "g")), expected);
}

#[test]
fn a_failed_message_without_retries_is_not_consumed() {
    let world = world();
    let group = br#"{"groupName":"g","retryQueueNums":0}"#;
    ok(world.request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], group));
    send(&world, "id", "");
    fail(&world, ("T", 1), "1");
    assert_eq!(told(&world, "T", "id", "g"), (Verdict::Skipped, Some(Note::Dropped)));
}

#[test]
fn a_dead_letter_follows_its_redelivery() {
    for topic in ["%RETRY%g", "T", "Other"] {
        let world = world();
        for name in ["%RETRY%g", "Other"] {
            create_topic(&world, name, 1, "");
        }
        let id = send(&world, "id", "");
        fail(&world, ("T", 1), "-1");
        assert_eq!(verdict(&world, &id), Verdict::DeadLetter);
        let before = Vec::from_iter((0..4).map(|queue_id| max_offset(&world, topic, queue_id)));
        redelivery::request(&world, &redelivery::sending(&world, topic, &[0]));
        if topic == "Other" {
            assert_eq!(told(&world, "T", &id, "g"), (Verdict::Unknown, Some(Note::Redelivered)));
            continue;
        }
        assert_eq!(verdict(&world, &id), Verdict::Retrying);
        let has_copy = |&(queue_id, end): &(i32, i64)| max_offset(&world, topic, queue_id) > end;
        let (queue_id, from) = (0..).zip(before).find(has_copy).unwrap();
        consume(&world, topic, queue_id, from);
        let (verdict, _note, events) = scanned(&world, &id, "g");
        assert!(
            verdict == Verdict::Consumed && events.contains(&EventKind::Redelivered),
            "{topic}: {events:?}"
        );
    }
}

#[test]
fn a_recalled_message_is_recalled_before_and_after_its_time() {
    let world = World::new("recallMessageEnable=true\n", &[]);
    create_topic(&world, "T", 4, "");
    let sent = ok(world.send_with("T", 1, &(id_property("id") + "TIMER_DELAY_SEC\u{1}5\u{2}"), b"body"));
    let handle = sent.0.ext().get("recallHandle").unwrap().into_cow();
    let fields = [("topic", "T"), ("recallHandle", &handle), ("producerGroup", "p")];
    ok(world.request(RequestCode::RECALL_MESSAGE, &fields, b""));
    for seconds in [0, 10] {
        world.run_for(seconds);
        for id in ["id", &offset_id(&sent)] {
            assert_eq!(story(&world, id, &[]).message.unwrap().state, State::Recalled);
        }
    }
}

#[test]
fn a_key_finds_its_messages_whatever_their_state() {
    let world = world();
    send(&world, "purged", "KEYS\u{1}order\u{2}");
    purge(&world, "T", None);
    let rolled_back = half(
        &world,
        "T",
        1,
        &(id_property("rolled back") + "KEYS\u{1}order\u{2}"),
        "body",
    );
    ok(end(&world, &rolled_back, "p", "12"));
    send(&world, "queued", "KEYS\u{1}order\u{2}");
    send(&world, "other", "KEYS\u{1}invoice\u{2}");
    let matches = story(&world, "", &[("key", "order")]).matches.unwrap();
    let ids = Vec::from_iter(matches.messages.iter().map(|(_time_ms, id)| id.as_str()));
    assert_eq!(
        (ids, matches.is_partial),
        (vec!["purged", "rolled back", "queued"], false)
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
