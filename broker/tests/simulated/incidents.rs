//! The requests for incidents: moving a blocked head to the dead letters, and previewing a reset.

use crate::admin::{create_group, max_offset, ok};
use crate::group_failures::report;
use crate::grpc_client::{Cluster, OK, Proto};
use crate::offset_bases::{GAPS, consume, send};
use crate::pending_messages::bodies as stored;
use crate::pop::{acknowledge, bodies, pop};
use crate::unsynced_tail::lose_unsynced_writes;
use crate::world::{Response, World};
use protocol::body::from_slice;
use protocol::body::heartbeat::ConsumerData;
use protocol::body::offset::{Continuation, ResetPreview, UnblockedQueue};
use protocol::body::subscription::SubscriptionData;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::time::Duration;

const DEAD: &str = "%DLQ%g";
const ORDERLY: (&str, &str) = ("order", "true");

fn fields(offset: &str) -> [(&'static str, &str); 6] {
    [
        ("group", "g"),
        ("topic", "T"),
        ("queueId", "0"),
        ("offset", offset),
        ("timestamp", "0"),
        ("isForce", "true"),
    ]
}

fn request(world: &World, code: RequestCode, offset: i64) -> Response {
    world.request(code, &fields(&offset.to_string()), b"")
}

#[track_caller]
fn unblock(world: &World, offset: i64) -> Continuation {
    let response = ok(request(world, RequestCode::UNBLOCK_QUEUE, offset));
    from_slice::<UnblockedQueue>(response.0.body()).unwrap().continuation
}

#[track_caller]
fn assert_refused(world: &World, offset: i64, problem: &str) {
    let remark = request(world, RequestCode::UNBLOCK_QUEUE, offset).remark();
    assert!(remark.contains(problem), "{remark}");
}

fn committed(world: &World) -> i64 {
    ok(world.committed("g", "T", 0)).number("offset")
}

/// The messages that a reset to this offset would repeat and skip.
fn effect(world: &World, offset: i64) -> Option<(i64, i64)> {
    let response = ok(request(world, RequestCode::PREVIEW_OFFSET_RESET, offset));
    let [queue]: [ResetPreview; 1] = from_slice(response.0.body()).unwrap();
    queue.repeated.zip(queue.skipped)
}

fn with_poison(lines: &str) -> World {
    let world = World::on_cores(2, lines, &[]);
    create_group(&world, "g");
    send(&world, "T", &["0 poison", "1", "2"]);
    world
}

fn subscribe(world: &World, tags: &str) {
    ok(world.heartbeat(ConsumerData {
        group_name: "g".to_owned(),
        subscription_data_set: [SubscriptionData::of_tags("T", tags).unwrap()].into_iter().collect(),
        ..ConsumerData::default()
    }));
}

fn lock(world: &World, client_id: &str) {
    let queue = r#"{"topic":"T","brokerName":"broker-a","queueId":0}"#;
    let body = format!(r#"{{"consumerGroup":"g","clientId":"{client_id}","mqSet":[{queue}]}}"#);
    ok(world.request(RequestCode::LOCK_BATCH_MQ, &[], body.as_bytes()));
}

#[test]
fn a_head_without_room_for_further_properties_is_moved_too() {
    let world = with_poison("");
    let properties = format!("large\u{1}{}\u{2}", "x".repeat(32_640));
    ok(world.send_with("T", 0, &properties, b"large"));
    ok(world.commit("g", "T", 0, 3));
    unblock(&world, 3);
    assert_eq!((committed(&world), crate::admin::max_offset(&world, DEAD, 0)), (4, 1));
    let letter = ok(world.pull("reader", DEAD, 0, 0));
    let letter = protocol::message::record::RecordView::decode(letter.0.body()).unwrap();
    assert_eq!(letter.property("RETRY_TOPIC"), Some("T"));
}

#[test]
fn the_holder_of_the_lock_is_told_to_continue_and_a_repeat_moves_nothing() {
    let world = with_poison("");
    assert_refused(&world, 0, "no offset of the group");
    subscribe(&world, "*");
    lock(&world, "10.0.0.2@1");
    ok(world.commit("g", "T", 0, 0));
    assert_refused(&world, 1, "the head is at offset 0");
    let client_id = "10.0.0.2@1".to_owned();
    assert_eq!(unblock(&world, 0), Continuation::Notified { client_id });
    world.await_that("the client has the offset", |world| {
        world
            .checks()
            .iter()
            .any(|notice| notice.starts_with("reset: ") && notice.contains("}:1}"))
    });
    // The client commits its old position, before and after a pull has told it the new one.
    ok(world.commit("g", "T", 0, 0));
    let moved = world.pull("g", "T", 0, 3);
    assert_eq!(
        (moved.code(), moved.number("nextBeginOffset")),
        (ResponseCode::PULL_OFFSET_MOVED, 1)
    );
    ok(world.commit("g", "T", 0, 0));
    assert_refused(&world, 0, "already at offset 1");
    assert_eq!(stored(&world, DEAD, 0), ["0 poison"]);
}

#[test]
fn the_response_says_when_no_client_could_be_told() {
    let world = with_poison("");
    ok(world.commit("g", "T", 0, 0));
    assert_eq!(unblock(&world, 0), Continuation::NextPull);
    lock(&world, "gone");
    let client_id = "gone".to_owned();
    assert_eq!(unblock(&world, 1), Continuation::Unreachable { client_id });
    unblock(&world, 2);
    assert_refused(&world, 3, "the queue ends");
}

#[test]
fn the_head_of_a_filtering_consumer_is_its_first_wanted_message() {
    let world = World::new("", &[]);
    for tag in ["other", "other", "wanted", "wanted"] {
        ok(world.send_tagged("T", 0, tag));
    }
    subscribe(&world, "wanted");
    ok(world.commit("g", "T", 0, 0));
    assert_eq!(
        report(&world, "g")
            .queues
            .iter()
            .filter_map(|queue| queue.head_offset)
            .max(),
        Some(2)
    );
    for wrong in [0, 3] {
        assert_refused(&world, wrong, "the head is at offset 2");
    }
    unblock(&world, 2);
    assert_eq!((committed(&world), max_offset(&world, DEAD, 0)), (3, 1));
}

#[test]
fn an_orderly_pop_continues_after_the_rest_of_its_batch() {
    let world = with_poison("flushDiskType=SYNC_FLUSH\n");
    let batch = pop(&world, &[ORDERLY, ("maxMsgNums", "2")]).1;
    assert_refused(&world, 1, "the head is at offset 0");
    assert_eq!(unblock(&world, 0), Continuation::NextPop { in_flight: 1 });
    world.simulation.kill(world.broker);
    world.restart();
    assert_refused(&world, 0, "already at offset 1");
    assert!(pop(&world, &[ORDERLY]).1.is_empty());
    assert_eq!(acknowledge(&world, &batch[1]), ResponseCode::SUCCESS);
    assert_eq!(bodies(&pop(&world, &[ORDERLY]).1), ["2"]);
    assert_eq!(stored(&world, DEAD, 0), ["0 poison"]);
}

#[test]
fn a_held_fifo_receive_continues_and_the_clients_own_dead_letter_is_not_stored() {
    let cluster = Cluster::new("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    cluster.set_group("g", true, 16);
    send(world, "T", &["poison", "next"]);
    let poison = client.receive("g", 1);
    let held = client.start_receive("g", "*", 1, Duration::from_secs(20));
    world.run_for(1);
    assert_eq!(unblock(world, 0), Continuation::NextPop { in_flight: 0 });
    world.run_for(1);
    assert_eq!(held.bodies(), ["next"]);
    for (received, expected) in [(&poison, &["poison"][..]), (&held, &["poison", "next"])] {
        let request = Proto::new()
            .with(1, Proto::resource("g"))
            .with(2, Proto::resource("T"))
            .with(3, received.messages()[0].text(&[3, 12]));
        assert_eq!(client.call("ForwardMessageToDeadLetterQueue", &request).code(), OK);
        assert_eq!(stored(world, DEAD, 0), expected);
    }
}

#[test]
fn a_kill_at_any_moment_never_passes_the_head_without_its_dead_letter() {
    let mut outcomes = std::collections::BTreeSet::new();
    for micros in (0..16).map(|step| 25 << step) {
        let world = with_poison("flushDiskType=SYNC_FLUSH\nshards=4\n");
        assert_eq!(pop(&world, &[ORDERLY, ("maxMsgNums", "1")]).1.len(), 1);
        world.run_for(1);
        world.spawn_request(RequestCode::UNBLOCK_QUEUE, &fields("0"));
        world.simulation.run_for(Duration::from_micros(micros));
        world.simulation.kill(world.broker);
        world.restart();
        let outcome = (committed(&world), max_offset(&world, DEAD, 0));
        assert!(outcome.0 <= outcome.1, "{outcome:?} after {micros} µs");
        outcomes.insert(outcome);
    }
    assert!(outcomes.contains(&(0, 0)) && outcomes.contains(&(1, 1)), "{outcomes:?}");
}

#[test]
fn concurrent_requests_store_one_dead_letter() {
    let world = with_poison("flushDiskType=SYNC_FLUSH\n");
    ok(world.commit("g", "T", 0, 0));
    let responses = [(); 3].map(|()| world.spawn_request(RequestCode::UNBLOCK_QUEUE, &fields("0")));
    world.run_for(5);
    let codes = responses.map(|response| response.take().unwrap().code());
    assert_eq!(codes.iter().filter(|&&code| code == ResponseCode::SUCCESS).count(), 1);
    assert_eq!((committed(&world), max_offset(&world, DEAD, 0)), (1, 1));
}

#[test]
fn a_preview_counts_a_pop_groups_acknowledgements_and_changes_nothing() {
    let world = with_poison("");
    send(&world, "T", &["3", "4"]);
    assert_eq!(effect(&world, 0), None);
    let batch = pop(&world, &[("maxMsgNums", "3")]).1;
    assert_eq!(acknowledge(&world, &batch[1]), ResponseCode::SUCCESS);
    let effects = [0, 1, 2, 5].map(|offset| effect(&world, offset).unwrap());
    assert_eq!(effects, [(1, 0), (1, 1), (0, 1), (0, 4)]);
    assert_eq!(bodies(&pop(&world, &[]).1), ["3", "4"]);
}

#[test]
fn a_preview_does_not_count_an_offset_gap() {
    let world = World::new(GAPS, &[]);
    send(&world, "T", &["old"]);
    consume(&world, "T", &mut 0);
    world.restart_with(GAPS);
    send(&world, "T", &["lost"]);
    lose_unsynced_writes(&world);
    let end = send(&world, "T", &["a", "b"]) + 1;
    assert!(end > 1000);
    ok(world.commit("g", "T", 0, 0));
    assert_eq!(effect(&world, end), Some((0, 3)));
    ok(request(&world, RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, end));
    assert_eq!(effect(&world, 0), Some((3, 0)));
}

#[test]
fn a_reset_to_the_end_plus_one_misses_no_later_message() {
    let world = with_poison("");
    ok(request(&world, RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, 4));
    send(&world, "T", &["new"]);
    assert_eq!(bodies(&pop(&world, &[]).1), ["new"]);
}
