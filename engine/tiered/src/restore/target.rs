//! Writes one shard of a restored store through the engine's import mode.
//!
//! Imported messages keep their queue offsets, so the progress of timers, transactions and consumers stays valid.

use super::Error;
use super::state::State;
use crate::catalog::{Catalog, Class, Head, QueueName};
use crate::messages;
use crate::prefix::Prefix;
use crate::record::{Record, next_chunk};
use engine::archive::RESTORE_OFFSET_GAP;
use engine::{Hooks, ImportWriter, MetaRecord, StoreLayout};
use protocol::message::delay_levels::DelayLevels;
use protocol::message::waiting::tag_hash_field;
use protocol::model::{QueueOffset, ShardId};
use std::collections::BTreeMap;
use std::slice;

/// What the bucket has of a shard.
pub(super) struct Source<'a> {
    pub(super) prefix: Prefix,
    /// The head after the takeover.
    pub(super) head: &'a Head,
    pub(super) catalog: &'a Catalog,
    pub(super) state: State,
}

/// Writes and closes the shard. Returns the bytes that were downloaded for it.
pub(super) async fn write(
    layout: &StoreLayout,
    id: ShardId,
    mut source: Source<'_>,
    levels: &DelayLevels,
) -> Result<u64, Error> {
    let (snapshot, levels) = (source.take_snapshot(), levels.clone());
    let hooks = Hooks {
        snapshot: Box::new(move || snapshot.clone()),
        tag_hash: Box::new(move |record| tag_hash_field(&levels, record)),
        ..Hooks::default()
    };
    let writer = ImportWriter::open(layout, id, hooks).await?;
    writer.begin_at(source.head.uploaded)?;
    let imported = source.import_local_messages(&writer).await?;
    source.set_ends(&writer, imported).await?;
    writer.shard().close().await?;
    Ok(source.state.downloaded_bytes)
}

impl Source<'_> {
    fn take_snapshot(&mut self) -> Vec<MetaRecord> {
        let mut entries = self.catalog.entries();
        let entries = std::iter::from_fn(|| next_chunk(&mut entries)).map(Record::Entries);
        let catalog = std::iter::once(Record::Reset(Some(self.head.clone()))).chain(entries);
        let records = std::mem::take(&mut self.state.records).into_iter();
        records
            .chain(catalog.map(|record| record.to_meta().to_record()))
            .collect()
    }

    /// Returns the next offset of each queue that has received messages.
    async fn import_local_messages(&mut self, writer: &ImportWriter) -> Result<BTreeMap<QueueName, i64>, Error> {
        let (mut next, mut count) = (BTreeMap::new(), 0);
        for object in self.catalog.of_class(Class::Local) {
            self.state.downloaded_bytes += object.size;
            for run in messages::join_runs(messages::read_object(&self.prefix, object).await?) {
                for message in &run.messages {
                    // After an earlier restore, the bucket may have a message twice.
                    let is_new = next
                        .get(&run.queue)
                        .is_none_or(|next| message.point.queue_offset >= *next);
                    if is_new && self.state.is_live(&run.queue, message.point.position) {
                        writer
                            .append(slice::from_ref(&message.record), count..count + 1)
                            .await?;
                        next.insert(run.queue.clone(), message.point.queue_offset + 1);
                        count += 1;
                    }
                }
            }
        }
        Ok(next)
    }

    async fn set_ends(&mut self, writer: &ImportWriter, imported: BTreeMap<QueueName, i64>) -> Result<(), Error> {
        for (name, next) in &imported {
            let end = self.state.ends.entry(name.clone()).or_default();
            *end = (*end).max(*next);
        }
        // Each restore skips more, because the offsets that an earlier one assigned may not have been uploaded.
        let gap = RESTORE_OFFSET_GAP * i64::from(self.head.restores);
        let next = |topic: &str, end: i64| QueueOffset(if crate::is_internal(topic) { end } else { end + gap });
        // The log needs a batch, from which recovery and slaves learn where it starts.
        let marker = Record::Entries(Vec::new()).to_meta().to_record();
        writer.append_metadata(&marker).await?;
        writer.committed().await?;
        for ((topic, queue_id), end) in &self.state.ends {
            writer.extend_queue(topic, *queue_id, next(topic, *end)).await?;
        }
        Ok(())
    }
}
