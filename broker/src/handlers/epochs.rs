//! GET_BROKER_EPOCH_CACHE (`mqadmin getBrokerEpoch`): the epochs of this broker's log. Each shard has its own log, so
//! positions are summed over all shards, as they are for the controllers.

use crate::core::Core;
use crate::handlers::ha::to_i64;
use engine::EpochStart;
use protocol::body::ha::{EpochEntry, EpochEntryCache};
use protocol::body::to_java_json;
use shard::context::{PerCore, Role};
use shard::requests::{Call, Nothing};
use shard::response::{Outcome, Response};
use std::collections::BTreeSet;
use std::rc::Rc;

/// A shard's epochs and its log end position.
type ShardEpochs = (Vec<EpochStart>, u64);

/// GET_BROKER_EPOCH_CACHE.
pub(crate) async fn list(core: Rc<Core>, _call: Call<Nothing>) -> Outcome {
    let collect_epochs = |core: Rc<Core>| async move {
        let shards = core.own_shards();
        shards
            .map(|shard| (shard.engine.epochs(), shard.engine.end_position().get()))
            .collect::<Vec<ShardEpochs>>()
    };
    let shards: Vec<ShardEpochs> = core.call_all(collect_epochs).await.into_iter().flatten().collect();
    let settings = core.settings();
    let is_master = matches!(core.role(), Role::Master { .. });
    Ok(Response::body(to_java_json(&EpochEntryCache {
        broker_id: if is_master { 0 } else { settings.broker_id() },
        broker_name: settings.config.broker_name.clone(),
        cluster_name: settings.config.broker_cluster_name.clone(),
        epoch_list: summed(&shards),
        max_offset: to_i64(shards.iter().map(|(_epochs, end)| end).sum()),
    })))
}

fn summed(shards: &[ShardEpochs]) -> Vec<EpochEntry> {
    let epochs = shards
        .iter()
        .flat_map(|(epochs, _end)| epochs.iter().map(|start| start.epoch));
    let epochs: BTreeSet<u32> = epochs.collect();
    // For a shard without batches in an epoch, use the start of its next epoch.
    let begin = |epoch: u32| {
        let of_shard = |(epochs, end): &ShardEpochs| {
            let first = epochs.iter().find(|start| start.epoch >= epoch);
            first.map_or(*end, |start| start.position.get())
        };
        to_i64(shards.iter().map(of_shard).sum())
    };
    let ends = epochs.iter().skip(1).map(|next| begin(*next));
    let log_end = to_i64(shards.iter().map(|(_epochs, end)| end).sum());
    let ends = ends.chain([log_end]);
    let entry = |(epoch, end_offset): (&u32, i64)| EpochEntry {
        epoch: i32::try_from(*epoch).unwrap_or(i32::MAX),
        start_offset: begin(*epoch),
        end_offset,
    };
    epochs.iter().zip(ends).map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_ranges_are_summed_over_shards_and_contiguous() {
        let start = |epoch, position| EpochStart {
            epoch,
            position: engine::Position::new(position),
        };
        let shards = [
            (vec![start(1, 0), start(3, 100)], 150),
            (vec![start(1, 0), start(2, 10), start(3, 20)], 30),
        ];
        let found: Vec<(i32, i64, i64)> = summed(&shards)
            .iter()
            .map(|entry| (entry.epoch, entry.start_offset, entry.end_offset))
            .collect();
        assert_eq!(found, [(1, 0, 110), (2, 110, 120), (3, 120, 180)]);
        assert!(summed(&[(Vec::new(), 0)]).is_empty());
    }
}
