//! Gives other commands the read-only view that a reshard has of its source.

use super::Error;
use super::merge::Merge;
use super::source::Source;
use super::survey::Survey;
use engine::{MetaRecord, StoreState};
use protocol::message::record::RecordView;
use std::path::Path;

/// The store of a broker that was shut down cleanly. No file of it is opened for writing, and no broker can start on it
/// while this value exists.
#[derive(Debug)]
pub(crate) struct StoppedStore {
    source: Source,
    survey: Survey,
}

/// The size of a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueSize<'a> {
    pub(crate) topic: &'a str,
    pub(crate) queue_id: u32,
    /// The number of readable messages.
    pub(crate) messages: u64,
    /// The number of messages that the consume queue lists in corrupt ranges of the log.
    pub(crate) lost: u64,
    /// The offset of the next new message.
    pub(crate) end: i64,
}

impl StoppedStore {
    /// Locks the store and reads it once. The caller will write to `output`, which must be outside the store.
    /// `progress` receives the bytes read and their total.
    pub(crate) fn open(
        root: &Path,
        commitlog: Option<&Path>,
        output: &Path,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<StoppedStore, Error> {
        let source = Source::lock(root, commitlog, &[output])?;
        let survey = Survey::of(&source.files, progress)?;
        Ok(StoppedStore { source, survey })
    }

    /// The store is ready, or awaits its takeover from Apache.
    pub(crate) fn state(&self) -> StoreState {
        self.source.state
    }

    /// The metadata records of each shard.
    pub(crate) fn metadata(&self) -> impl Iterator<Item = &[MetaRecord]> {
        self.survey.shards().map(|shard| &shard.checkpoint.metadata[..])
    }

    /// The queues that have messages or a next offset above 0.
    pub(crate) fn queues(&self) -> impl Iterator<Item = QueueSize<'_>> {
        let all = self.survey.shards().flat_map(|shard| shard.queues.iter());
        all.filter(|(.., queue)| queue.end > 0)
            .map(|(topic, queue_id, queue)| QueueSize {
                topic,
                queue_id,
                messages: queue.messages,
                lost: queue.entries.saturating_sub(queue.messages),
                end: queue.end,
            })
    }

    /// Passes each message of the queues to `visit` with the index of its shard. Shards are merged by store time, and
    /// each queue keeps its order.
    pub(crate) fn for_each_message<E: From<Error>>(
        &self,
        mut visit: impl FnMut(usize, &RecordView<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut merge = Merge::new(&self.source.files, &self.survey)?;
        while let Some(found) = merge.next()? {
            let (shard, position) = (found.shard, found.position);
            let record = RecordView::decode(&found.bytes).map_err(|error| error.to_string());
            let record = record.map_err(|cause| Error::Record { shard, position, cause })?;
            if engine::in_consume_queue(&record) && !self.survey.shard(shard).is_deleted(&record, position) {
                visit(shard.index(), &record)?;
            }
        }
        Ok(())
    }
}
