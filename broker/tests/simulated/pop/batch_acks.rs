//! The entries of BATCH_ACK_MESSAGE are committed together.

use super::*;
use crate::admin::{create_topic, ok};

#[test]
fn a_batch_for_eight_queues_costs_one_log_write() {
    let world = World::new("shards=1\n", &[]);
    create_topic(&world, "T", 8, "");
    for queue_id in 0..8 {
        ok(world.send("T", queue_id, b"m"));
    }
    let entry = |popped: &Popped| {
        let (queue_id, pop_time) = (popped.receipt.queue_id, popped.receipt.pop_time);
        format!(r#"{{"c":"g","t":"T","r":"0","so":0,"q":{queue_id},"pt":{pop_time},"b":"AQ=="}}"#)
    };
    let entries: Vec<String> = pop(&world, &[("invisibleTime", "10000")]).1.iter().map(entry).collect();
    assert_eq!(entries.len(), 8);
    world.run_for(2);
    let (writes, body) = (world.count_writes(), format!(r#"{{"acks":[{}]}}"#, entries.join(",")));
    ok(world.request(RequestCode::BATCH_ACK_MESSAGE, &[], body.as_bytes()));
    assert_eq!(writes.get(), 1);
    world.run_for(20);
    assert!(pop(&world, &[]).1.is_empty());
}
