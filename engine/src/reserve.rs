//! Space set aside for the moment when the disk is full: the file `reserve` in a shard's directory.
//!
//! Checkpoints, index pages and manifests are written to new files, so startup, shutdown and even the deletion of old
//! segments need free space. The reserve is released when such a write has failed, and allocated again when there is
//! plenty of room. Checkpoints and queue floors grow with the broker's tables, so the reserve follows their size.
//!
//! Whatever filled the disk may take the released space too. A running shard therefore never releases the last part,
//! and each startup releases only half of the remainder.

use crate::inspect::PAGE_SIZE;
use crate::recovery::QUEUE_FILE_PAGES;
use crate::store_files::{CHECKPOINT, PREVIOUS_CHECKPOINT, QUEUE_FLOORS};
use runtime::file::{self, File, OpenOptions};
use runtime::volume::Volume;
use std::io;
use std::path::{Path, PathBuf};

/// The minimum disk space reserved per shard, in bytes: enough for one more consume queue file, key index tables and
/// a small checkpoint.
const SIZE_MIN: u64 = QUEUE_FILE_PAGES as u64 * PAGE_SIZE as u64 + (8 << 20);
/// Additional bytes that are released only at startup.
const START_SIZE: u64 = 4 << 20;
/// The reserve changes in multiples of this many bytes. [`SIZE_MIN`] covers the remainder.
const STEP: u64 = 1 << 20;
/// Allocation requires this multiple of the reserve to be free, so that the reserve itself does not fill the disk.
const ROOM_FACTOR: u64 = 3;
/// The free inodes required to allocate the reserve. A checkpoint creates several files.
const INODES_ROOM: u64 = 16;

/// The reserve of one shard.
#[derive(Debug)]
pub(crate) struct Reserve {
    directory: PathBuf,
    path: PathBuf,
}

impl Reserve {
    /// Creates a handle of the reserve in a directory, without I/O.
    pub(crate) fn new(directory: &Path) -> Reserve {
        Reserve {
            directory: directory.to_owned(),
            path: directory.join("reserve"),
        }
    }

    /// Allocates as much of the reserve as leaves plenty of free space, and shrinks a reserve that is far too large.
    pub(crate) async fn allocate_if_space_allows(&self) {
        if let Err(error) = self.resize().await {
            tracing::debug!(path = %self.path.display(), %error, "failed to reserve space for a full disk");
        }
    }

    async fn resize(&self) -> io::Result<()> {
        let (size, len) = (self.size().await?, self.len().await?);
        if len > 2 * size + START_SIZE {
            return self.open().await?.set_len(size + START_SIZE).await;
        }
        // A file system that reports no size has `u64::MAX` bytes available.
        let available = self.available().await.unwrap_or(0);
        let room = available.saturating_add(len.saturating_sub(START_SIZE));
        let size = size.min(room / ROOM_FACTOR / STEP * STEP);
        if size < SIZE_MIN || len >= size + START_SIZE || self.inodes() < INODES_ROOM {
            return Ok(());
        }
        let file = File::open(&self.path, OpenOptions::read_write()).await?;
        file.allocate(size + START_SIZE).await
    }

    /// The bytes to reserve. Deleting a segment may take two new checkpoints and a new queue floors file. The space of
    /// the files that they replace is not counted, which leaves room for tables that have grown in the meantime.
    async fn size(&self) -> io::Result<u64> {
        // After a write has failed on a full disk, only the previous checkpoint may exist.
        let current = len_of(&self.directory.join(CHECKPOINT)).await?;
        let previous = len_of(&self.directory.join(PREVIOUS_CHECKPOINT)).await?;
        let floors = len_of(&self.directory.join(QUEUE_FLOORS)).await?;
        Ok(SIZE_MIN + (2 * current.max(previous) + floors) / STEP * STEP)
    }

    /// Releases the reserved space if the disk is full. Call this after a failed write or just before many writes,
    /// because other writers can consume space that is released too early.
    pub(crate) async fn release_if_needed(&self) {
        let size = self.size().await.unwrap_or(SIZE_MIN);
        self.shrink_below(size, |len| len.min(START_SIZE)).await;
    }

    /// Releases space for the files that recovery writes, if the disk is full.
    pub(crate) async fn release_for_startup(&self) {
        self.release_if_needed().await;
        self.shrink_below(START_SIZE / 2, |len| len / 2).await;
    }

    /// Shrinks the reserve if fewer than `wanted` bytes are free, and deletes it if there are no free inodes.
    async fn shrink_below(&self, wanted: u64, keep: impl FnOnce(u64) -> u64) {
        let lacks_inodes = self.inodes() == 0;
        if !lacks_inodes && self.available().await.is_none_or(|available| available >= wanted) {
            return;
        }
        let shrunk = async {
            let len = self.len().await?;
            let kept = if lacks_inodes { 0 } else { keep(len) };
            match kept {
                _ if kept == len => {}
                0 => file::remove(&self.path).await?,
                _ => self.open().await?.set_len(kept).await?,
            }
            io::Result::Ok(len - kept)
        };
        match shrunk.await {
            Ok(0) => {}
            Ok(bytes) => tracing::warn!(
                path = %self.path.display(),
                bytes,
                "the disk is full; released reserved space for checkpoints and indexes"
            ),
            Err(error) => tracing::warn!(path = %self.path.display(), %error, "failed to release reserved space"),
        }
    }

    /// Whether allocating `bytes` leaves room for the reserve. Released space must not be used for messages.
    pub(crate) async fn has_room_for(&self, bytes: u64) -> bool {
        let held = self.len().await.map_or(0, |len| len.saturating_sub(START_SIZE));
        let missing = self.size().await.unwrap_or(SIZE_MIN).saturating_sub(held);
        missing == 0
            || self
                .available()
                .await
                .is_none_or(|available| available >= bytes + missing)
    }

    async fn open(&self) -> io::Result<File> {
        File::open(&self.path, OpenOptions::existing()).await
    }

    async fn len(&self) -> io::Result<u64> {
        len_of(&self.path).await
    }

    /// Free inodes; `u64::MAX` if there is no known limit.
    fn inodes(&self) -> u64 {
        let inodes = Volume::of(&self.directory).ok().and_then(|volume| volume.inodes);
        inodes.map_or(u64::MAX, |inodes| inodes.available)
    }

    async fn available(&self) -> Option<u64> {
        file::disk_space(&self.directory)
            .await
            .ok()
            .map(|space| space.available)
    }
}

/// The length of a file; 0 if it does not exist.
async fn len_of(path: &Path) -> io::Result<u64> {
    match File::open(path, OpenOptions::read_only()).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        opened => opened?.len().await,
    }
}
