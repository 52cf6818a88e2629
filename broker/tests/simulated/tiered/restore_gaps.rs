//! The offsets that a restore skips are not messages.

use super::restore::restore;
use super::{evict, expected, metric, read_all, send, world};
use crate::admin::{create_group, create_topic, ok};
use crate::world::World;
use protocol::body::offset::ConsumeStats;
use protocol::request_code::RequestCode;

/// The lag that tools compute from the offsets, and the metric.
fn lags(world: &World) -> [i64; 2] {
    let response = ok(world.request(RequestCode::GET_CONSUME_STATS, &[("consumerGroup", "slow")], b""));
    let stats: ConsumeStats = protocol::body::from_slice(response.0.body()).unwrap();
    let lags = stats
        .offset_table
        .values()
        .map(|offsets| offsets.broker_offset - offsets.consumer_offset);
    [lags.sum(), metric(world, "rocketmq_consumer_lag_messages")]
}

#[test]
fn lag_counts_only_messages_wherever_the_gaps_are() {
    for (attributes, before) in [("", 3), ("", 0), ("+cleanup.policy=COMPACTION", 3)] {
        let world = world("");
        create_topic(&world, "T", 2, attributes);
        create_group(&world, "slow");
        send(&world, "T", 0..before, true);
        ok(world.commit("slow", "T", 0, 0));
        for sent in [before, before + 3] {
            world.run_for(10);
            restore(&world, None).unwrap();
            assert_eq!(lags(&world), [sent; 2], "{attributes} after a restore");
            send(&world, "T", sent..sent + 3, true);
            assert_eq!(lags(&world), [sent + 3; 2], "{attributes} after uploads");
        }
        if attributes.is_empty() {
            evict(&world);
            assert_eq!(read_all(&world, "T"), expected(0..before + 6));
            world.run_for(70);
            assert_eq!(read_all(&world, "T"), expected(0..before + 6));
        }
        // The consumer had received messages that the restore lacks.
        ok(world.commit("slow", "T", 0, before + 5));
        super::set_outage(&world, true);
        assert_eq!(lags(&world), [6; 2], "{attributes} within a gap");
    }
}
