//! A deleted topic or group leaves no state, and no held request or pending message recreates it.

use crate::admin::{create_group, create_topic, delete_group, delete_topic, listing, lists, max_offset, ok};
use crate::live_records::{SMALL_SEGMENTS, fill};
use crate::pop::pop;
use crate::world::{Response, World};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::cell::RefCell;
use std::rc::Rc;

/// Starts a pop of group `gone` that is held for up to 20 s.
fn hold_pop(world: &World) -> Rc<RefCell<Option<Response>>> {
    let fields = [
        ("consumerGroup", "gone"),
        ("topic", "T"),
        ("queueId", "-1"),
        ("maxMsgNums", "1"),
        ("invisibleTime", "60000"),
        ("pollTime", "20000"),
        ("bornTime", "1"),
        ("initMode", "0"),
    ];
    let response = world.start_request(RequestCode::POP_MESSAGE, &fields);
    world.run_for(1);
    response
}

fn has_statistics(world: &World, name: &str, key: &str) -> bool {
    let fields = [("statsName", name), ("statsKey", key)];
    world.request(RequestCode::VIEW_BROKER_STATS_DATA, &fields, b"").code() == ResponseCode::SUCCESS
}

#[test]
fn held_pulls_and_pops_do_not_bring_back_a_deleted_group() {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 2, "");
    create_group(&world, "gone");
    world.hold_pulls("gone", "T", 0, 0, 1);
    hold_pop(&world);
    delete_group(&world, "gone");
    ok(world.send("T", 0, b"wakes both"));
    world.run_for(30);
    assert!(!listing(&world, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG).contains("gone"));
    assert!(!listing(&world, RequestCode::GET_ALL_CONSUMER_OFFSET).contains("gone"));
    assert!(!has_statistics(&world, "GROUP_GET_NUMS", "T@gone"));
}

#[test]
fn a_deletion_ends_held_pops_so_that_clients_poll_the_new_topic_or_group() {
    let deletions: [(fn(&World), _); 2] = [
        (|world| delete_topic(world, "T"), ResponseCode::TOPIC_NOT_EXIST),
        (
            |world| delete_group(world, "gone"),
            ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST,
        ),
    ];
    for (delete, code) in deletions {
        let world = World::on_cores(2, "", &[]);
        create_topic(&world, "T", 2, "");
        create_group(&world, "gone");
        let held = [hold_pop(&world), hold_pop(&world), hold_pop(&world)];
        delete(&world);
        world.run_for(1);
        assert_eq!(
            held.map(|pop| pop.take().map(|response| response.code())),
            [Some(code); 3]
        );
    }
}

#[test]
fn deletion_removes_offsets_modes_and_statistics_on_master_and_slave() {
    let deletions: [fn(&World); 2] = [|world| delete_topic(world, "T"), |world| delete_group(world, "g")];
    for delete in deletions {
        let world = World::with_slave("", "");
        ok(world.send("T", 0, b"m"));
        assert_eq!(pop(&world, &[]).1.len(), 1);
        let mode = br#"{"topic":"T","consumerGroup":"g","mode":"POP","popShareQueueNum":0}"#;
        ok(world.request(RequestCode::SET_MESSAGE_REQUEST_MODE, &[], mode));
        let state = |world: &World| {
            [
                lists(world, RequestCode::GET_ALL_CONSUMER_OFFSET, "T@g"),
                lists(world, RequestCode::GET_ALL_MESSAGE_REQUEST_MODE, "POP"),
                has_statistics(world, "GROUP_GET_NUMS", "T@g"),
            ]
        };
        world.use_slave();
        world.await_that("the slave has the offsets, modes and statistics", |world| {
            world.pull("g", "T", 0, 0);
            state(world) == [true; 3]
        });
        // Counted, but not yet gathered when the deletion arrives.
        ok(world.pull("g", "T", 0, 0));
        world.use_master();
        ok(world.pull("g", "T", 0, 0));
        delete(&world);
        world.run_for(12);
        assert_eq!(state(&world), [false; 3]);
        world.use_slave();
        assert_eq!(state(&world), [false; 3]);
        world.use_master();
        world.simulation.kill(world.broker);
        world.restart();
        assert_eq!(state(&world), [false; 3]);
    }
}

#[test]
fn a_recreated_group_does_not_inherit_forbidden_topics() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    create_group(&world, "g");
    let forbid = [("group", "g"), ("topic", "T"), ("readable", "false")];
    ok(world.request(RequestCode::UPDATE_AND_GET_GROUP_FORBIDDEN, &forbid, b""));
    assert_eq!(pop(&world, &[]).0.code(), ResponseCode::NO_PERMISSION);
    delete_group(&world, "g");
    assert_eq!(pop(&world, &[]).1.len(), 1);
}

#[test]
fn deleting_a_topic_deletes_its_pop_retry_topics_but_not_another_groups_retry_topic() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    assert_eq!(pop(&world, &[]).1.len(), 1);
    create_group(&world, "g_T");
    create_topic(&world, "%RETRY%g_T", 1, "");
    create_topic(&world, "%RETRY%g+T", 1, "");
    delete_topic(&world, "T");
    assert!(!listing(&world, RequestCode::GET_ALL_TOPIC_CONFIG).contains("%RETRY%g+T"));
    assert!(lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "%RETRY%g_T"));
}

#[test]
fn a_queue_that_a_late_timer_has_created_again_is_deleted_when_its_message_expires() {
    let world = World::new(&format!("{SMALL_SEGMENTS}fileReservedTime=1\n"), &[]);
    ok(world.send("kept", 0, b"body"));
    ok(world.send_with("gone", 0, "TIMER_DELAY_SEC\u{1}5\u{2}", b"late"));
    delete_topic(&world, "gone");
    world.run_for(60);
    assert_eq!(max_offset(&world, "gone", 0), 1);
    fill(&world);
    fill(&world);
    world.run_for(2 * 3600);
    assert_eq!((max_offset(&world, "gone", 0), max_offset(&world, "kept", 0)), (0, 1));
}

#[test]
fn a_lite_topic_that_a_late_timer_has_created_again_is_deleted_when_its_message_expires() {
    let world = World::new(&format!("{SMALL_SEGMENTS}fileReservedTime=1\n"), &[]);
    for parent in ["gone", "kept"] {
        create_topic(&world, parent, 1, "+message.type=LITE");
        ok(world.send_with(parent, 0, "TIMER_DELAY_SEC\u{1}5\u{2}__LITE_TOPIC\u{1}a\u{2}", b"late"));
    }
    delete_topic(&world, "gone");
    world.run_for(60);
    let ends = || ["%LMQ%$gone$a", "%LMQ%$kept$a"].map(|lmq| max_offset(&world, lmq, 0));
    assert_eq!(ends(), [1, 1]);
    fill(&world);
    fill(&world);
    world.run_for(2 * 3600);
    assert_eq!(ends(), [0, 1]);
}
