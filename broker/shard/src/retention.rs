//! Low watermarks: keeps retention from deleting records that delivery still needs.
//!
//! Each feature with [`LiveRecords`] has one task per shard. When the engine wants to delete past the feature's
//! watermark, the task:
//!
//! 1. relocates the live records in the segments to delete;
//! 2. computes the new watermark;
//! 3. waits until the log that justifies it is synced here and acknowledged, so that no truncation can undo the relocation;
//! 4. publishes it.

use crate::context::PerCore;
use crate::core_shard::{CoreShard, append_error};
use crate::feature::LiveRecords;
use crate::map::CONTROL_CORE;
use crate::retry::Retry;
use crate::store::MessageStore;
use engine::Position;
use metadata::error::Error;
use protocol::model::ShardId;
use runtime::sync::{Either, race};
use std::rc::Rc;
use std::time::Duration;

/// Delay between [`crate::feature::Watermark::invalidate`] and the recomputation. It limits the cost of recomputation
/// under load.
const RECOMPUTE_DELAY: Duration = Duration::from_secs(2);

/// Starts the tasks for this core's shards, in any role.
pub fn start(store: &Rc<MessageStore>) {
    for shard in store.own_shards() {
        shard.each_feature(|feature| {
            if let Some(holder) = feature.live_records() {
                runtime::spawn(run(Rc::clone(store), Rc::clone(shard), holder));
            }
        });
    }
}

async fn run(store: Rc<MessageStore>, shard: Rc<CoreShard>, holder: Rc<dyn LiveRecords>) {
    let watermark = holder.watermark();
    let mut retry = Retry::new(&shard, format!("retention of {}", watermark.holder));
    let mut request = None;
    while !shard.engine.is_stopping() {
        let relocated = match request.filter(|_below| shard.delivers.get()) {
            Some(below) => holder.relocate(below).await,
            None => Ok(()),
        };
        // A partial relocation may free the space that the rest needs.
        let advanced = advance(&store, &shard, &*holder, request).await;
        if let Err(error) = relocated.and(advanced) {
            retry.back_off(&error).await;
            continue;
        }
        retry.reset();
        let invalidated = async {
            watermark.invalidated.notified().await;
            runtime::sleep(RECOMPUTE_DELAY).await;
        };
        let requested = race(
            shard.engine.relocation_request(watermark.holder),
            holder.early_request(),
        );
        request = match race(requested, invalidated).await {
            Either::First(Either::First(below) | Either::Second(below)) => Some(below),
            Either::Second(()) => None,
        };
    }
}

async fn advance(
    store: &MessageStore,
    shard: &CoreShard,
    holder: &dyn LiveRecords,
    request: Option<Position>,
) -> Result<(), Error> {
    if !shard.delivers.get() && awaits_metadata(store, shard).await {
        // The engine repeats its request.
        return Ok(());
    }
    let watermark = holder.watermark();
    // Records committed during the computation are at or after this position.
    watermark.ceiling.set(shard.engine.committed_position());
    let mut needed = holder.low_watermark().await?.unwrap_or(Position::MAX);
    if holder.depends_on_control_tables() && !shard.delivers.get() {
        needed = needed.min(request.unwrap_or(Position::ZERO).max(watermark.published.get()));
    }
    let position = || needed.min(watermark.ceiling.get());
    if position() > watermark.published.get() && !make_durable(shard).await? {
        // Replication logs slave timeouts itself, and the engine repeats its request.
        return Ok(());
    }
    if position() != watermark.published.get() {
        watermark.publish(&shard.engine, position());
    }
    Ok(())
}

/// Whether this slave is waiting for metadata. After a truncation, it does not know its topics and in-flight messages
/// until the master resends them.
async fn awaits_metadata(store: &MessageStore, shard: &CoreShard) -> bool {
    let tables_are_missing = store.call(CONTROL_CORE, |store| async move {
        match store.shard(ShardId::ZERO) {
            Some(control) => control.engine.metadata_wanted().await,
            None => true,
        }
    });
    tables_are_missing.await.unwrap_or(true) || shard.engine.metadata_wanted().await
}

/// Syncs all data appended so far. Returns whether all electable replicas have also replicated it.
async fn make_durable(shard: &CoreShard) -> Result<bool, Error> {
    let is_master = shard.delivers.get();
    if is_master {
        let committed = shard.engine.committed(shard.delivery_batch.get()).await;
        committed.map_err(|error| append_error(&error))?;
    }
    let end = shard.engine.committed_position();
    let synced = shard.engine.flush().await;
    synced.map_err(|error| Error::store("syncing the log", &error))?;
    Ok(match is_master {
        true => shard.await_slaves(end).await,
        false => !shard.engine.follows() || shard.slave_state.await_acknowledged(end).await,
    })
}
