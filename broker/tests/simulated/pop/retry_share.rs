//! The mix of retries and new messages.

use super::{pop, receipt_fields, request};
use crate::admin::{create_topic, ok};
use crate::world::World;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::ops::Range;

const POPS: usize = 200;

/// Counts the retries in [`POPS`] deliveries, while both kinds have a backlog in their queues.
fn retries(lines: &str, attributes: &str, failing_queues: Range<i32>, new_queues: Range<i32>) -> usize {
    let world = World::on_cores(2, lines, &[]);
    create_topic(&world, "T", 4, attributes);
    let fill = |queues: Range<i32>| {
        for queue_id in queues.cycle().take(POPS) {
            ok(world.send("T", queue_id, b"body"));
        }
    };
    fill(failing_queues);
    while !pop(&world, &[]).1.is_empty() {}
    world.run_for(61);
    fill(new_queues);
    let is_retry = |_number: &usize| pop(&world, &[("maxMsgNums", "1")]).1[0].reconsume_times > 0;
    let retries = (0..POPS).filter(is_retry).count();
    let batches = std::iter::repeat_with(|| pop(&world, &[]).1.len());
    let rest: usize = batches.take_while(|&count| count > 0).sum();
    assert_eq!(rest, POPS, "no pop is empty while either kind remains");
    retries
}

#[test]
fn retries_get_their_share_whichever_queues_they_are_in() {
    for (failing, new) in [(0..4, 0..4), (0..1, 1..4), (1..4, 0..1), (0..1, 0..4)] {
        let count = retries("", "", failing.clone(), new.clone());
        assert!((13..70).contains(&count), "{count} from {failing:?}, against {new:?}");
    }
}

#[test]
fn the_share_of_retries_follows_the_configuration() {
    assert_eq!(retries("popFromRetryProbability=0\n", "", 0..4, 0..1), 0);
    assert_eq!(retries("popFromRetryProbability=100\n", "", 0..1, 0..4), POPS);
    let priority = "+message.type=PRIORITY";
    assert_eq!(retries("", priority, 3..4, 0..1), 0);
    let count = retries("popFromRetryProbabilityForPriority=50\n", priority, 0..1, 3..4);
    assert!((60..140).contains(&count), "{count}");
}

#[test]
fn a_message_that_a_proxy_returns_undelivered_does_not_wait_like_a_retry() {
    for (is_undelivered, next) in [(true, "m0"), (false, "m1")] {
        let world = World::new("popFromRetryProbability=0\n", &[]);
        for body in ["m0", "m1"] {
            world.send("T", 0, body.as_bytes());
        }
        let pop_one = || pop(&world, &[("maxMsgNums", "1")]).1.remove(0);
        let mut fields = receipt_fields(&pop_one());
        fields.extend([
            ("invisibleTime", "0".to_owned()),
            ("suspend", is_undelivered.to_string()),
        ]);
        let returned = request(&world, RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &fields);
        assert_eq!(returned.code(), ResponseCode::SUCCESS);
        assert_eq!(pop_one().body, next);
    }
}
