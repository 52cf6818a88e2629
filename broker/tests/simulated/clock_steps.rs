//! The wall clock repeatedly steps back. Nothing may be delivered late or early.

use crate::admin::ok;
use crate::pending_messages::{bodies, half};
use crate::pop::{acknowledge, pop};
use crate::world::World;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const DAY_MS: i64 = 86_400_000;

fn step_back(world: &World) {
    world.simulation.shift_wall_clock(world.broker, -DAY_MS);
}

fn send_timer(world: &World, seconds: u32, body: &str) {
    ok(world.send_with("T", 0, &format!("TIMER_DELAY_SEC\u{1}{seconds}\u{2}"), body.as_bytes()));
}

#[test]
fn a_delay_level_keeps_its_delay_through_steps_back() {
    let world = World::new("messageDelayLevel=5s\n", &[]);
    for round in 0..3 {
        ok(world.send_delayed("T", 0, 1));
        step_back(&world);
        ok(world.send_delayed("T", 0, 1));
        world.run_for(4);
        assert_eq!(bodies(&world, "T", 0).len(), 2 * round, "early");
        world.run_for(2);
        assert_eq!(bodies(&world, "T", 0).len(), 2 * round + 2);
    }
}

#[test]
fn a_delayed_message_from_the_future_does_not_block_its_level_after_a_restart() {
    let world = World::new("messageDelayLevel=1h\n", &[]);
    ok(world.send_delayed("T", 0, 1));
    step_back(&world);
    ok(world.send_delayed("T", 0, 1));
    world.run_for(3000);
    world.stop();
    world.restart();
    world.run_for(610);
    assert_eq!(bodies(&world, "T", 0).len(), 2);
}

#[test]
fn timers_are_on_time_after_any_number_of_steps_back_and_earlier_ones_stay_pending() {
    let world = World::new("", &[]);
    let rounds = 10;
    for round in 0..rounds {
        // Stays pending, so that no lane is empty.
        send_timer(&world, 500, "pending");
        send_timer(&world, 2, "soon");
        if round % 3 == 2 {
            world.simulation.kill(world.broker);
            world.restart();
        }
        assert_eq!(bodies(&world, "T", 0).len(), round, "early");
        world.run_for(3);
        assert_eq!(bodies(&world, "T", 0), vec!["soon"; round + 1]);
        step_back(&world);
    }
    world.simulation.shift_wall_clock(world.broker, 11 * DAY_MS);
    world.run_for(11);
    assert_eq!(bodies(&world, "T", 0)[rounds..], vec!["pending"; rounds]);
}

#[test]
fn a_popped_message_is_redelivered_after_its_invisible_time() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    let invisible = [("invisibleTime", "10000")];
    let mut last = pop(&world, &invisible).1;
    for restart in [false, false, true] {
        step_back(&world);
        if restart {
            world.stop();
            world.restart();
            assert!(pop(&world, &invisible).1.is_empty());
        }
        world.run_for(9);
        assert!(pop(&world, &invisible).1.is_empty());
        world.run_for(2);
        last = pop(&world, &invisible).1;
        assert_eq!(last.len(), 1);
    }
    assert_eq!(acknowledge(&world, &last[0]), ResponseCode::SUCCESS);
    world.run_for(11);
    assert!(pop(&world, &invisible).1.is_empty());
}

#[test]
fn an_acknowledgement_counts_although_an_offset_reset_lies_in_the_future() {
    let world = World::new("", &[]);
    ok(world.send("T", 0, b"m"));
    ok(world.pull("g", "T", 0, 0));
    world.run_for(1);
    let reset = [("topic", "T"), ("group", "g"), ("timestamp", "0"), ("isForce", "true")];
    ok(world.request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &reset, b""));
    assert_eq!(pop(&world, &[("invisibleTime", "1000")]).1.len(), 1);
    step_back(&world);
    let again = pop(&world, &[("pollTime", "5000")]).1;
    assert_eq!(acknowledge(&world, &again[0]), ResponseCode::SUCCESS);
    assert_eq!(world.committed("g", "T", 0).number("offset"), 1);
}

#[test]
fn transactions_are_checked_on_schedule() {
    let world = World::new("transactionCheckInterval=5000\n", &[]);
    half(&world, "T", 0, "", "open");
    world.produce("p");
    world.run_for(2);
    for checks in 1..4 {
        step_back(&world);
        world.run_for(5);
        assert_eq!(world.checks().len(), checks);
    }
}
