//! Truncates a slave's log that has diverged from its master's.
//!
//! A master that loses power loses its unsynced data, so its slave may have more. Once the master appends again, the
//! two logs differ from some batch on, and the slave must truncate its log before replication can resume. Only data
//! that the master never recorded as durable is truncated, and it is saved in a file beside the log for inspection.
//!
//! Each step is durable before the next one:
//! 1. Save the data that will be truncated.
//! 2. Record that the metadata must be fetched from the master again, since the last snapshot may reflect that data.
//! 3. Update the checkpoint, which must not mark that data as durable.
//! 4. Truncate the log.
//!
//! After a crash in between, the log still has its diverged end, and the truncation is repeated.

use crate::checkpoint::Checkpoint;
use crate::error::{Error, ReadError};
use crate::log::batches::LogPosition;
use crate::log::crash_memory::{self, Owner};
use crate::log::log_walk::{LogWalk, Unsound};
use crate::log::segmented_log::SegmentedLog;
use crate::metadata_markers;
use crate::position::Position;
use crate::recovery::{Recovered, boot_id};
use crate::store::StoreLayout;
use bytes::Bytes;
use protocol::model::ShardId;
use runtime::{File, OpenOptions, file};
use std::path::{Path, PathBuf};

/// The chunk size for saving truncated data.
const COPY_SIZE: usize = 4 << 20;

/// The result of [`cut_log`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutLog {
    /// The number of truncated bytes.
    pub bytes: u64,
    /// The file in which the truncated bytes are saved.
    pub kept_in: PathBuf,
}

/// Truncates a shard's log at `at`, which must be the start of a batch. The shard must not be open.
///
/// # Errors
/// On an I/O error, after which the truncation must be repeated.
pub async fn cut_log(layout: &StoreLayout, id: ShardId, at: LogPosition) -> Result<CutLog, Error> {
    let (directory, end) = (layout.shard_dir(id), at.position);
    let log = SegmentedLog::open(layout, id).await?;
    let owner = Owner::of(layout, id);
    // Otherwise the next recovery would write the diverged batches in shared memory back into the log.
    crash_memory::settle(&directory, owner, &log, &boot_id().await?, &mut Recovered::default()).await?;
    if log.min().is_some_and(|min| end < min) {
        return Err(Error::BadOption {
            option: "the truncation point",
            value: end.to_string(),
            reason: "it is before the start of the log",
        });
    }
    let old_end = valid_end(&log, layout, id, at).await?;
    let kept_in = directory.join(format!("cut-{end:020}-{}", runtime::wall_clock_ms()));
    let bytes = keep(&log, end, old_end, &kept_in).await?;
    // The snapshot is cleared below. After a crash without this marker, the shard would take its metadata for complete.
    metadata_markers::mark_wanted(&directory).await?;
    let mut reports = Vec::new();
    let checkpoint = Checkpoint::read(&directory, layout.store_id(), id.get(), &mut reports).await?;
    if let Some(mut checkpoint) = checkpoint {
        // Recovery stops at the end of a clean checkpoint, and would miss diverged batches that a crash has left.
        checkpoint.clean = false;
        if checkpoint.start > end {
            (checkpoint.start, checkpoint.start_crc) = (end, at.chain);
        }
        checkpoint.synced = checkpoint.synced.min(end);
        checkpoint.end = end;
        checkpoint.shown = checkpoint.shown.map(|shown| shown.min(end));
        checkpoint.snapshot_position = end;
        checkpoint.metadata.clear();
        checkpoint.damage.retain(|range| range.from < end);
        // Write twice, so that recovery cannot fall back to a checkpoint from before the truncation.
        checkpoint.write(&directory).await?;
        checkpoint.write(&directory).await?;
    }
    // This comes last. While the checkpoint calls the removed range durable, recovery would mark it as corrupt and
    // continue the log after it.
    log.cut(end).await?;
    runtime::mark!("diverged log cut");
    Ok(CutLog { bytes, kept_in })
}

/// The end of the valid batches from `at` on.
async fn valid_end(
    log: &SegmentedLog,
    layout: &StoreLayout,
    id: ShardId,
    at: LogPosition,
) -> Result<Position, ReadError> {
    let mut walk = LogWalk::new(log, layout.log_identity(id));
    let (mut position, mut previous) = (at.position, Some(at.chain));
    loop {
        match walk.batch(position, previous).await {
            Ok(batch) => (position, previous) = (batch.next, Some(batch.seal.crc)),
            Err(Unsound::Corrupt(_)) => return Ok(position),
            Err(Unsound::Unreadable(error)) => return Err(error),
        }
    }
}

/// Copies a part of the log into a file, durably.
async fn keep(log: &SegmentedLog, from: Position, to: Position, path: &Path) -> Result<u64, Error> {
    let directory = path.parent().unwrap_or(path).to_owned();
    let copied = async {
        let kept = File::open(path, OpenOptions::read_write()).await?;
        let (mut at, mut written) = (from, 0_u64);
        while at < to {
            let size = usize::try_from(to - at).unwrap_or(COPY_SIZE).min(COPY_SIZE);
            let bytes: Bytes = log.read(at, size).await?;
            if bytes.is_empty() {
                break;
            }
            at += bytes.len() as u64;
            kept.write_at(written, std::slice::from_ref(&bytes)).await?;
            written += bytes.len() as u64;
        }
        kept.sync_data().await?;
        file::sync_directory(&directory).await?;
        Ok(written)
    };
    copied.await.map_err(Error::io("save the truncated data in", path))
}
