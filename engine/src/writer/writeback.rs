//! The way from the page cache to the disk, for a log that is written through the page cache.
//!
//! The kernel by itself begins late and then stops whoever writes, at times for tenths of a second. So parts are sent to the disk as soon
//! as they are full, one after the other: the disk is busy from the first MiB on, and syncs find little to do. What it cannot take in time:
//! [`crate::writer::pace`].

use crate::inner::Inner;
use runtime::sync::race;
use std::rc::Rc;

/// Bytes that go to the disk at once.
pub(super) const PART_SIZE: u64 = 4 << 20;

/// Sends full parts of the log to the disk.
pub(crate) async fn run_writeback(inner: Rc<Inner>) {
    let positions = &inner.positions;
    while !inner.stopping() {
        let from = positions.writeback.get();
        let to = inner.end_of_part(from);
        if to > positions.written.get() {
            race(inner.wakes.writeback.notified(), inner.stopped()).await;
            continue;
        }
        positions.writeback.set(to);
        let Some(segment) = inner.log.get(from) else { continue };
        let begun = match segment.file().await {
            Ok(file) => file.start_writeback(from - segment.base, to - from).await,
            Err(error) => Err(error),
        };
        if let Err(error) = begun {
            tracing::debug!(%error, "early writeback refused");
        }
    }
}

impl Inner {
    /// Where the part ends that `position` is in.
    pub(super) fn end_of_part(&self, position: u64) -> u64 {
        let base = self.log.base_of(position);
        let end = base + (position - base) / PART_SIZE * PART_SIZE + PART_SIZE;
        end.min(self.log.end_of(position))
    }
}
