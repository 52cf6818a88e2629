//! Pop state in edge cases: empty queues, shrunk topics, and recreated topics and groups.

use crate::admin::{create_group, create_topic, delete_group, delete_topic, ok};
use crate::pop::{acknowledge, bodies, pop};
use crate::world::World;
use protocol::response_code::ResponseCode;

const FROM_NEWEST: (&str, &str) = ("initMode", "1");

#[test]
fn a_group_that_polled_an_empty_queue_gets_everything_sent_afterwards() {
    let world = World::new("", &[]);
    create_topic(&world, "T", 1, "");
    assert!(pop(&world, &[FROM_NEWEST]).1.is_empty());
    // Without this offset the group would start at the newest message once the first has left memory.
    assert_eq!(ok(world.committed("g", "T", 0)).number("offset"), 0);
    for body in ["a", "b", "c"] {
        ok(world.send("T", 0, body.as_bytes()));
    }
    assert_eq!(bodies(&pop(&world, &[FROM_NEWEST]).1), ["a", "b", "c"]);
}

#[test]
fn a_group_has_an_offset_in_queues_that_are_added_to_its_topic() {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 1, "");
    assert!(pop(&world, &[FROM_NEWEST]).1.is_empty());
    create_topic(&world, "T", 3, "");
    world.simulation.kill(world.broker);
    world.restart();
    let offsets = ok(world.request(protocol::request_code::RequestCode::GET_ALL_CONSUMER_OFFSET, &[], b""));
    let offsets = String::from_utf8_lossy(offsets.0.body()).into_owned();
    assert!(offsets.contains(r#""T@g":{0:0,1:0,2:0}"#), "{offsets}");
}

#[test]
fn a_deleted_topic_leaves_no_pop_state_after_two_crashes() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"old"));
    assert_eq!(pop(&world, &[]).1.len(), 1);
    delete_topic(&world, "T");
    ok(world.send("T", 0, b"new"));
    for _crash in 0..2 {
        world.simulation.kill(world.broker);
        world.restart();
    }
    assert_eq!(bodies(&pop(&world, &[]).1), ["new"]);
}

#[test]
fn a_full_first_pop_still_fixes_the_start_in_every_queue() {
    let world = World::on_cores(2, "", &[]);
    create_topic(&world, "T", 2, "");
    ok(world.send("T", 0, b"first"));
    ok(world.send("T", 1, b"first"));
    assert_eq!(pop(&world, &[FROM_NEWEST, ("maxMsgNums", "1")]).1.len(), 1);
    for queue_id in [0, 1] {
        assert_eq!(ok(world.committed("g", "T", queue_id)).number("offset"), 0);
    }
}

#[test]
fn in_flight_messages_of_a_removed_queue_are_redelivered_and_can_be_acknowledged() {
    for restart in [false, true] {
        let world = World::on_cores(2, "", &[]);
        create_topic(&world, "T", 4, "");
        ok(world.send("T", 3, b"in flight"));
        assert_eq!(pop(&world, &[("invisibleTime", "3000")]).1.len(), 1);
        ok(world.send("T", 3, b"never popped"));
        create_topic(&world, "T", 1, "");
        if restart {
            world.stop();
            world.restart();
        }
        let again = pop(&world, &[("pollTime", "15000")]).1;
        assert_eq!(bodies(&again), ["in flight"]);
        assert_eq!(acknowledge(&world, &again[0]), ResponseCode::SUCCESS);
        world.run_for(61);
        assert!(pop(&world, &[]).1.is_empty());
    }
}

#[test]
fn a_receipt_from_a_deleted_topic_acknowledges_nothing_in_the_recreated_one() {
    for restart in [false, true] {
        let world = World::new("", &[]);
        ok(world.send("T", 0, b"old"));
        let old = pop(&world, &[]).1;
        world.run_for(1);
        delete_topic(&world, "T");
        ok(world.send("T", 0, b"new"));
        assert_eq!(bodies(&pop(&world, &[("invisibleTime", "3000")]).1), ["new"]);
        if restart {
            world.stop();
            world.restart();
        }
        acknowledge(&world, &old[0]);
        assert_eq!(bodies(&pop(&world, &[("pollTime", "15000")]).1), ["new"]);
    }
}

#[test]
fn a_receipt_from_a_deleted_group_acknowledges_nothing_for_the_recreated_one() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    let old = pop(&world, &[]).1;
    world.run_for(1);
    delete_group(&world, "g");
    create_group(&world, "g");
    assert_eq!(pop(&world, &[("invisibleTime", "3000")]).1[0].reconsume_times, 0);
    acknowledge(&world, &old[0]);
    assert_eq!(bodies(&pop(&world, &[("pollTime", "15000")]).1), ["m"]);
}

#[test]
fn a_new_group_starts_at_the_time_of_its_first_pop() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"old"));
    world.run_for(5);
    ok(world.send("T", 0, b"second"));
    ok(world.send("T", 0, b"third"));
    let pulled = ok(world.pull("other", "T", 0, 1));
    let wanted = protocol::message::record::Records::new(pulled.0.body()).next();
    let time = wanted.unwrap().unwrap().store_timestamp.to_string();
    let refused = pop(&world, &[("initMode", "2")]).0;
    assert!(refused.remark().contains("initTime is required"));
    let from_time = pop(&world, &[("initMode", "2"), ("initTime", &time)]).1;
    assert_eq!(bodies(&from_time), ["second", "third"]);
    ok(world.send("T", 0, b"new"));
    assert_eq!(bodies(&pop(&world, &[("initMode", "2"), ("initTime", "0")]).1), ["new"]);
}

#[test]
fn an_unknown_start_is_refused_only_while_the_group_has_no_offset() {
    let world = World::new("", &[]);
    create_topic(&world, "T", 1, "");
    ok(world.send("T", 0, b"old"));
    let refused = pop(&world, &[("initMode", "3")]).0;
    assert_eq!(refused.code(), ResponseCode::INVALID_PARAMETER);
    assert!(refused.remark().contains("initMode 3 is unknown"));
    assert_eq!(bodies(&pop(&world, &[]).1), ["old"]);
    ok(world.send("T", 0, b"new"));
    assert_eq!(bodies(&pop(&world, &[("initMode", "3")]).1), ["new"]);
}
