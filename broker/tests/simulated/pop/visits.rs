//! A pop visits only the queues that may have something for its group, and only such a queue wakes it.

use super::*;
use crate::admin::{create_topic, ok};
use std::cell::RefCell;
use std::rc::Rc;

type Held = Rc<RefCell<Option<Response>>>;

const TAG: [(&str, &str); 2] = [("expType", "TAG"), ("exp", "own")];
const SQL: [(&str, &str); 2] = [("expType", "SQL92"), ("exp", "TAGS = 'own'")];

fn worlds(queues: u32) -> impl Iterator<Item = World> {
    [1, 4].into_iter().map(move |cores| {
        let lines = format!("cores={cores}\nshards={cores}\nenablePropertyFilter=true\n");
        let world = World::on_cores(cores, &lines, &[]);
        create_topic(&world, "T", queues, "");
        world
    })
}

/// The number of queues that pops visit during `work`.
fn visits(world: &World, work: impl FnOnce()) -> u64 {
    let count = || world.simulation.report().marks.get("pop visits a queue").copied();
    let before = count().unwrap_or(0);
    work();
    world.simulation.run_for(Duration::from_millis(10));
    count().unwrap_or(0) - before
}

fn fields<'a>(more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let mut fields = vec![
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "-1"),
        ("maxMsgNums", "1"),
        ("invisibleTime", "60000"),
        ("pollTime", "20000"),
        ("bornTime", "1"),
        ("initMode", "0"),
    ];
    fields.retain(|(name, _value)| more.iter().all(|(other, _value)| other != name));
    fields.extend(more);
    fields
}

fn hold(world: &World, code: RequestCode, more: &[(&str, &str)]) -> Held {
    let held = world.start_request(code, &fields(more));
    assert!(held.borrow().is_none(), "the request is held");
    held
}

#[track_caller]
fn assert_woken(world: &World, held: &Held) {
    world.simulation.run_for(Duration::from_millis(100));
    assert_eq!(held.take().expect("the request is woken").code(), ResponseCode::SUCCESS);
}

fn send_others(world: &World, count: usize) {
    (0..count).for_each(|_number| drop(ok(world.send_tagged("T", 0, "other"))));
}

#[test]
fn a_message_wakes_only_the_groups_that_want_it() {
    for filter in [TAG, SQL] {
        for world in worlds(4) {
            for code in [RequestCode::POP_MESSAGE, RequestCode::NOTIFICATION] {
                pop(&world, &filter);
                let held = hold(&world, code, &filter);
                assert_eq!(visits(&world, || send_others(&world, 20)), 0, "{code:?} {filter:?}");
                ok(world.send_tagged("T", 1, "own"));
                assert_woken(&world, &held);
            }
        }
    }
}

#[test]
fn a_commit_evaluates_filters_for_one_time_slice_and_leaves_the_others_to_their_pops() {
    let world = worlds(1).next().unwrap();
    let groups = (0..100).map(|number| format!("g{number}"));
    let start = |group: String| {
        world.spawn_request(
            RequestCode::POP_MESSAGE,
            &fields(&[SQL[0], SQL[1], ("consumerGroup", &group)]),
        )
    };
    let held: Vec<Held> = groups.map(start).collect();
    world.run_for(5);
    let woken = visits(&world, || send_others(&world, 1));
    assert!((1..50).contains(&woken), "{woken} visits");
    assert!(held.iter().all(|held| held.borrow().is_none()));
    ok(world.send_tagged("T", 0, "own"));
    for held in &held {
        assert_woken(&world, held);
    }
}

#[test]
fn the_offset_of_a_held_group_follows_in_steps_and_reaches_the_end_within_seconds() {
    for world in worlds(4) {
        let held = hold(
            &world,
            RequestCode::POP_MESSAGE,
            &[TAG[0], TAG[1], ("pollTime", "60000")],
        );
        assert_eq!(visits(&world, || send_others(&world, 300)), 2);
        assert!((256..300).contains(&consumer_offset(&world, 0)));
        world.run_for(2);
        assert_eq!(consumer_offset(&world, 0), 300);
        assert_eq!(visits(&world, || world.run_for(30)), 0);
        assert!(held.borrow().is_none());
        world.restart();
        assert_eq!(consumer_offset(&world, 0), 300);
    }
}

#[test]
fn a_group_that_was_busy_or_does_not_wait_passes_the_messages_with_its_next_pop() {
    for world in worlds(4) {
        pop(&world, &TAG);
        send_others(&world, 3);
        pop(&world, &TAG);
        assert_eq!(consumer_offset(&world, 0), 3);
        send_others(&world, 3);
        world.run_for(2);
        assert_eq!(
            consumer_offset(&world, 0),
            3,
            "the next consumer may have another filter"
        );
        ok(world.send_tagged("T", 1, "own"));
        assert_eq!(pop(&world, &[TAG[0], TAG[1], ("pollTime", "20000")]).1.len(), 1);
        assert_eq!(consumer_offset(&world, 0), 6);
    }
}

#[test]
fn a_commit_unblocks_an_ordered_queue_before_its_invisible_time_ends() {
    for world in worlds(4) {
        send_others(&world, 2);
        pop(&world, &[("order", "true"), ("maxMsgNums", "1")]);
        assert!(pop(&world, &[("order", "true")]).1.is_empty());
        ok(world.commit("g", "T", 0, 1));
        world.run_for(10);
        assert_eq!(pop(&world, &[("order", "true")]).1[0].queue_offset, 1);
    }
}

#[test]
fn a_notification_reports_a_long_backlog_of_other_tags() {
    for world in worlds(4) {
        pop(&world, &TAG);
        send_others(&world, 30);
        let held = hold(&world, RequestCode::NOTIFICATION, &TAG);
        send_others(&world, 33);
        assert!(held.borrow().is_none());
        send_others(&world, 1);
        assert_woken(&world, &held);
    }
}

#[test]
fn a_changed_filter_applies_to_wakeups_and_the_held_pops_of_the_old_one_keep_theirs() {
    let new = [("expType", "TAG"), ("exp", "new")];
    for world in worlds(4) {
        let first = hold(&world, RequestCode::POP_MESSAGE, &TAG);
        let second = hold(&world, RequestCode::POP_MESSAGE, &new);
        for (tag, held) in [("own", first), ("new", second)] {
            ok(world.send_tagged("T", 2, tag));
            assert_woken(&world, &held);
        }
        world.run_for(20);
        let held = hold(&world, RequestCode::POP_MESSAGE, &new);
        assert_eq!(visits(&world, || drop(world.send_tagged("T", 2, "own"))), 0);
        ok(world.send_tagged("T", 2, "new"));
        assert_woken(&world, &held);
    }
}

#[test]
fn a_pop_visits_only_the_queue_of_its_message() {
    for world in worlds(512) {
        pop(&world, &[]);
        for queue_id in [0, 17, 511] {
            let consume = || {
                let held = hold(&world, RequestCode::POP_MESSAGE, &[]);
                ok(world.send("T", queue_id, b"m"));
                assert_woken(&world, &held);
            };
            assert_eq!(visits(&world, consume), 1);
        }
    }
}

#[test]
fn a_full_response_counts_few_queues_and_every_queue_gets_its_turn() {
    for world in worlds(200) {
        (0..200).for_each(|queue_id| drop(ok(world.send("T", queue_id, b"m"))));
        let one = [("maxMsgNums", "1"), ("invisibleTime", "600000")];
        assert_eq!(pop(&world, &one).0.number("restNum"), 199, "a new group visits all");
        assert!((1..64).contains(&pop(&world, &one).0.number("restNum")));
        assert_eq!(pop(&world, &[("invisibleTime", "600000")]).1.len(), 32);
        for left in (0..166).rev() {
            assert_eq!(pop(&world, &one).1.len(), 1, "{left} are left");
        }
        assert!(pop(&world, &one).1.is_empty());
    }
}

#[test]
fn a_blocked_ordered_queue_wakes_its_group_only_at_the_acknowledgement() {
    let ordered = |attempt| [("order", "true"), ("attemptId", attempt), ("maxMsgNums", "1")];
    for world in worlds(4) {
        let other = [("consumerGroup", "other"), TAG[0], TAG[1]];
        let _bystander = hold(&world, RequestCode::POP_MESSAGE, &other);
        send_others(&world, 2);
        let first = pop(&world, &ordered("a")).1.remove(0);
        let held = hold(&world, RequestCode::POP_MESSAGE, &ordered("b"));
        assert_eq!(visits(&world, || send_others(&world, 5)), 0);
        assert_eq!(
            visits(&world, || assert_eq!(
                acknowledge(&world, &first),
                ResponseCode::SUCCESS
            )),
            1
        );
        assert_woken(&world, &held);
        let retry = [ordered("b").as_slice(), &[("pollTime", "20000")]].concat();
        let started = world.simulation.now();
        assert_eq!(pop(&world, &retry).1[0].queue_offset, 1);
        assert!(world.simulation.now() - started < Duration::from_millis(100));
    }
}
