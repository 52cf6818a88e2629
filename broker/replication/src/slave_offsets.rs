//! Consumer offsets that were committed at a slave and have yet to reach its master.

use config::settings::Settings;
use metadata::meta::Meta;
use protocol::model::{QueueId, ShardId};
use shard::core_shard::CoreShard;
use std::io;
use std::path::PathBuf;

/// Takes over where consumers are that went to a slave while this master was away: never further back than they are here. Returns when
/// that lasts.
///
/// # Errors
/// What is no record of consumer offsets, or a log that takes none.
pub async fn merge_offsets(shard: &CoreShard, payload: &[u8]) -> Result<(), String> {
    let meta = Meta::decode(metadata::meta::OFFSETS_KIND, payload).map_err(|error| error.to_string())?;
    let Meta::ConsumerOffsets(mut changes) = meta else {
        return Err("a slave's consumer offsets are a record of another kind".to_owned());
    };
    // An offset beyond its queue's end belongs to a topic that was deleted meanwhile, and would skip messages of a new one.
    for group in &mut changes.groups {
        group.offsets.retain(|change| {
            let queue = shard.engine.find_queue(&group.topic, change.queue_id.get());
            queue.is_some_and(|queue| change.queue_offset <= shard.engine.committed_bounds(queue).1.0)
        });
    }
    shard.consumer_offsets.borrow_mut().merge(&changes);
    shard.save_consumer_offsets().await.map_err(|error| error.to_string())
}

/// Where a slave that stops keeps what consumers have told it and its master does not know yet.
fn told_offsets_file(settings: &Settings, shard: ShardId) -> PathBuf {
    let name = format!("offsetsForMaster-{:02}", shard.get());
    settings.config.store_path_root_dir.join("config").join(name)
}

/// Keeps, when a slave stops, what consumers have told it and its master does not know yet.
///
/// # Errors
/// The file system's.
pub async fn keep_told_offsets(settings: &Settings, shard: &CoreShard) -> io::Result<()> {
    let changes = shard.consumer_offsets.borrow().pending_changes();
    if changes.is_empty() {
        return Ok(());
    }
    let mut bytes = Vec::new();
    for change in changes {
        let record = Meta::ConsumerOffsets(change).to_record();
        bytes.extend_from_slice(&u32::try_from(record.payload.len()).unwrap_or(0).to_be_bytes());
        bytes.extend_from_slice(&record.payload);
    }
    let path = told_offsets_file(settings, shard.id);
    runtime::file::create_directory(path.parent().unwrap_or(&path)).await?;
    runtime::file::replace(&path, bytes).await
}

/// Takes that back at a start. An offset never lies beyond the end of its queue here, which may have been cut.
pub async fn take_told_offsets(settings: &Settings, shard: &CoreShard) {
    let path = told_offsets_file(settings, shard.id);
    let bytes = match runtime::file::read(&path).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => {
            // Without them consumers resume from older offsets, which redelivers but skips nothing.
            return tracing::warn!(path = %path.display(), %error, "failed to read offsets committed at this slave");
        }
    };
    let mut rest = &bytes[..];
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let Some((payload, after)) = after.split_at_checked(length) else {
            break;
        };
        rest = after;
        let Ok(Meta::ConsumerOffsets(changes)) = Meta::decode(metadata::meta::OFFSETS_KIND, payload) else {
            tracing::warn!(path = %path.display(), "a record of consumer offsets cannot be read and is left out");
            continue;
        };
        let end_of = |topic: &str, queue_id: QueueId| {
            let queue = shard.engine.find_queue(topic, queue_id.get());
            queue.map_or(0, |queue| shard.engine.committed_bounds(queue).1.0)
        };
        shard.consumer_offsets.borrow_mut().merge(&changes.clamped(end_of));
    }
    // They count once: later the master may know better.
    if let Err(error) = runtime::file::remove(&path).await {
        tracing::warn!(path = %path.display(), %error, "consumer offsets that were taken back cannot be forgotten");
    }
}
