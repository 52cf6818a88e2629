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
use engine::{AppendError, Hooks, ImportError, LogPosition, MetaRecord, Shard, StoreLayout};
use protocol::message::delay_levels::DelayLevels;
use protocol::message::waiting::tag_hash_field;
use protocol::model::{QueueOffset, ShardId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause while the engine rejects appends as busy.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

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
    let (engine, _recovered) = Shard::open(layout, id, hooks).await?;
    let begin = LogPosition {
        position: source.head.uploaded,
        chain: 0,
    };
    engine.begin_at(begin).map_err(|error| rejected(&engine, &error))?;
    engine.set_importing(true);
    let imported = source.import_local_messages(&engine).await?;
    source.set_ends(&engine, imported).await?;
    engine.close().await?;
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
    async fn import_local_messages(&mut self, engine: &Shard) -> Result<BTreeMap<QueueName, i64>, Error> {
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
                        retry(engine, || engine.append_imported(&[&message.record], count..count + 1)).await?;
                        next.insert(run.queue.clone(), message.point.queue_offset + 1);
                        count += 1;
                    }
                }
            }
        }
        Ok(next)
    }

    async fn set_ends(&mut self, engine: &Shard, imported: BTreeMap<QueueName, i64>) -> Result<(), Error> {
        for (name, next) in &imported {
            let end = self.state.ends.entry(name.clone()).or_default();
            *end = (*end).max(*next);
        }
        // Each restore skips more, because the offsets that an earlier one assigned may not have been uploaded.
        let gap = RESTORE_OFFSET_GAP * i64::from(self.head.restores);
        let next = |topic: &str, end: i64| QueueOffset(if crate::is_internal(topic) { end } else { end + gap });
        // The log needs a batch, from which recovery and slaves learn where it starts.
        let marker = Record::Entries(Vec::new()).to_meta().to_record();
        let last = retry(engine, || Ok(engine.append_metadata(marker.kind, &marker.payload)?)).await?;
        engine.committed(last).await.map_err(|error| rejected(engine, &error))?;
        for ((topic, queue_id), end) in &self.state.ends {
            retry(engine, || engine.extend_queue(topic, *queue_id, next(topic, *end))).await?;
        }
        Ok(())
    }
}

async fn retry<T>(engine: &Shard, append: impl Fn() -> Result<T, ImportError>) -> Result<T, Error> {
    loop {
        match append() {
            Err(ImportError::Refused(AppendError::Busy { .. })) => runtime::sleep(BUSY_PAUSE).await,
            outcome => return outcome.map_err(|error| rejected(engine, &error)),
        }
    }
}

fn rejected(engine: &Shard, error: &dyn std::error::Error) -> Error {
    Error::Rejected {
        shard: engine.id().get(),
        cause: error.to_string(),
    }
}
