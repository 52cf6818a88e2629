//! Snapshots of a shard's metadata, for a checkpoint or a new slave.
//!
//! A large snapshot is taken in slices while the shard keeps serving, so it shows each entry as of a different instant.
//! This is correct because every change during the snapshot is logged, and is replayed after it.
//!
//! Only one entry depends on another: a pop record also sets the consumer offset, but only while the ledger has messages
//! of that queue in flight. The offsets are therefore read last. In the other order, the last acknowledgement of a queue
//! could fall between an old offset and an empty ledger, and its replay would not advance the offset.

use crate::core_shard::CoreShard;
use engine::MetaRecord;
use metadata::meta::{Meta, OffsetChanges, UnreadLoss};
use metadata::walk::walk;
use runtime::TimeSlice;
use runtime::task::blocking;
use std::rc::Rc;

impl CoreShard {
    /// The shard's metadata as of this instant. It blocks the core, so it is only for shutdown.
    #[must_use]
    pub fn snapshot(self: &Rc<Self>) -> Vec<MetaRecord> {
        self.offsets_with_activity()
            .chain(self.feature_records())
            .map(|record| record.to_record())
            .collect()
    }

    /// The shard's metadata, read in slices. When it returns, every change that it reflects has been appended.
    pub async fn snapshot_in_slices(self: &Rc<Self>) -> Vec<MetaRecord> {
        let features = encode_in_slices(self.feature_records()).await;
        let offsets = encode_in_slices(self.offsets_with_activity()).await;
        self.log_consumer_offsets();
        blocking(move || offsets.into_iter().chain(features).flatten().collect()).await
    }

    /// A lazy [`walk`] over all consumer offsets. Each item takes well below one time slice.
    pub fn offset_records(self: &Rc<Self>) -> impl Iterator<Item = OffsetChanges> + use<> {
        let shard = Rc::clone(self);
        walk(move |last| shard.consumer_offsets.borrow().records_after(last))
    }

    fn offsets_with_activity(self: &Rc<Self>) -> impl Iterator<Item = Meta> + use<> {
        let shard = Rc::clone(self);
        self.offset_records().flat_map(move |changes| {
            let activity = shard.consumer_offsets.borrow().activity_of(&changes);
            std::iter::once(Meta::ConsumerOffsets(changes)).chain(activity.into_iter().map(Meta::GroupActivity))
        })
    }

    /// A lazy [`walk`] over the messages that groups lost unread.
    pub fn loss_records(self: &Rc<Self>) -> impl Iterator<Item = UnreadLoss> + use<> {
        let shard = Rc::clone(self);
        walk(move |last| shard.unread_losses.borrow().records_after(last))
    }

    pub(super) fn snapshot_in_slices_from_now(self: &Rc<Self>) {
        // The shard owns the engine, so the reference is weak.
        let shard = Rc::downgrade(self);
        self.engine.unchecked().set_async_snapshot(move || {
            let shard = shard.upgrade();
            async move {
                match shard {
                    Some(shard) => shard.snapshot_in_slices().await,
                    // The core is exiting. An empty snapshot would replace the last checkpoint's.
                    None => std::future::pending().await,
                }
            }
        });
    }

    fn feature_records(self: &Rc<Self>) -> impl Iterator<Item = Meta> + use<> {
        let mut features = Vec::new();
        self.each_feature(|feature| features.push(feature));
        let of_features = features.into_iter().flat_map(|feature| {
            let mut records = Vec::new();
            feature.snapshot(&mut records);
            records.into_iter().chain(feature.snapshot_tables())
        });
        let (shard, log_start) = (Rc::clone(self), self.engine.log_start());
        self.stale_positions.borrow_mut().forget_point_below(log_start);
        let redirects = walk(move |last| shard.stale_positions.borrow().records_after(last));
        let shard = Rc::clone(self);
        let histories = walk(move |last| shard.read_histories.borrow().records_after(last));
        let shard = Rc::clone(self);
        let histories = histories.filter(move |record| shard.is_logged(record));
        of_features
            .chain(histories.map(Meta::ReadHistory))
            .chain(self.loss_markers())
            .chain(self.window_records().map(Meta::LossWindows))
            .chain(redirects)
            .chain(self.loss_records().map(Meta::UnreadLoss))
            .chain(self.start_records().map(Meta::QueueStart))
            .chain(self.clock_record())
    }
}

/// Reads one slice of records at a time, and encodes it in the blocking pool while the core serves other tasks.
async fn encode_in_slices(records: impl Iterator<Item = Meta>) -> Vec<Vec<MetaRecord>> {
    let (mut records, mut encoded) = (records.fuse(), Vec::new());
    loop {
        let (mut slice, mut read) = (TimeSlice::start(), Vec::new());
        for record in records.by_ref() {
            read.push(record);
            if slice.is_over() {
                break;
            }
        }
        if read.is_empty() {
            return encoded;
        }
        runtime::mark!("snapshot slice read");
        encoded.push(blocking(move || read.iter().map(Meta::to_record).collect()).await);
    }
}
