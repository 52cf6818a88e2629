//! How much a slave would lose if it became master now.
//!
//! The lag in bytes comes from the connection, so it stops changing when that breaks. These values do not need one.

use crate::core::Core;
use shard::context::PerCore;
use shard::core_shard::CoreShard;
use std::rc::Rc;

/// The sum of the shards' committed positions. Replicas have the same positions, so their difference is a lag.
pub(super) async fn log_end(core: &Core) -> u64 {
    let of_core = |core: Rc<Core>| async move {
        let ends = core.own_shards().map(|shard| shard.engine.committed_position().get());
        ends.sum::<u64>()
    };
    core.call_all(of_core).await.into_iter().sum()
}

/// The time before which this slave has everything that its master stored, in Unix milliseconds.
pub(super) async fn of_slave(core: &Core) -> Option<i64> {
    let of_core = |core: Rc<Core>| async move {
        let mut times = Vec::new();
        for shard in Vec::from_iter(core.own_shards().cloned()) {
            times.push(of_shard(&shard).await);
        }
        times
    };
    core.call_all(of_core).await.into_iter().flatten().min()
}

async fn of_shard(shard: &CoreShard) -> i64 {
    let state = &shard.slave_state;
    // Only a heartbeat proves that an idle log is still complete. A seal also dates a log that lags or was reopened.
    let complete_at_ms = match state.caught_up.get() && state.master_end.get() <= shard.engine.committed_position() {
        true => Some(state.last_read_ms.get()),
        false => shard.engine.last_sealed_ms().await,
    };
    state.complete_at_ms.update(|before| before.max(complete_at_ms));
    state.complete_at_ms.get().unwrap_or(shard.engine.store_created_ms())
}
