//! Allocating commitlog space ahead of the log's end, so that appends are refused before a write can meet a full disk.
//!
//! On a large volume whole segments are allocated: the current one and at least the next. Otherwise the last segment grows in
//! steps, which bounds the space that idle shards hold.

use crate::error::{AppendError, Error};
use crate::inner::Inner;
use crate::log::health::{Activity, is_out_of_space};
use runtime::BLOCK_SIZE;
use runtime::sync::race;
use std::io;
use std::rc::Rc;
use std::time::Duration;

const RETRY: Duration = Duration::from_secs(1);
/// Bytes of whole segments allocated after the current one: at least one segment, at most [`SEGMENTS_AHEAD_MAX`].
const AHEAD: u64 = 16 << 20;
const SEGMENTS_AHEAD_MAX: u64 = 8;
/// Smaller steps would refuse bursts of large messages.
const STEP_MIN: u64 = 8 << 20;
/// Without an explicit limit, all shards together preallocate about one part in this many of the volume.
const VOLUME_PARTS: u64 = 20;

/// The allocation step for a store; `None` for whole segments.
pub(crate) fn allocation_step(limit: Option<u64>, volume_bytes: u64, shards: u8, segment_size: u64) -> Option<u64> {
    let step = limit.unwrap_or(volume_bytes / VOLUME_PARTS / 2 / u64::from(shards));
    let step = step.max(STEP_MIN);
    (step < segment_size).then_some(step - step % BLOCK_SIZE as u64)
}

/// Keeps space allocated ahead of the log.
pub(crate) async fn run_preparer(inner: Rc<Inner>) {
    while !inner.stopping() {
        let prepared = inner.prepare_ahead().await;
        inner.note_outcome(Activity::Allocate, &prepared);
        if let Err(error) = prepared {
            let refusal = inner.no_segment_error(&error).await;
            if inner.no_segment.replace(Some(refusal)).is_none() {
                inner.wakes.retention.notify_one();
            }
            inner.wakes.prepared.notify_waiters();
            race(runtime::sleep(RETRY), inner.stopped()).await;
        } else {
            inner.no_segment.replace(None);
            race(inner.wakes.preparer.notified(), inner.stopped()).await;
        }
    }
}

impl Inner {
    /// Checks that space is allocated up to `end`, and requests it otherwise.
    pub(crate) fn check_allocated(&self, end: u64) -> Result<(), AppendError> {
        let prepared = self.positions.prepared.get();
        if end <= prepared {
            return Ok(());
        }
        self.positions.wanted.set(self.positions.wanted.get().max(end));
        self.wakes.preparer.notify_one();
        runtime::mark!("append refused: no segment is ready");
        Err(self.no_segment.borrow().clone().unwrap_or(AppendError::Busy {
            resource: "allocated commitlog space",
            used: end,
            limit: prepared,
        }))
    }

    /// Waits while the allocated space would not hold what may be appended before the next commit. On a busy disk, allocation can
    /// take longer than filling the space: producers that wait for their responses are then slowed down instead of refused.
    pub(crate) async fn await_allocation(&self) {
        if self.positions.prepared.get() < self.allocation_target() && self.no_segment.borrow().is_none() {
            self.wakes.preparer.notify_one();
        }
        let staged_max = self.options().staged_bytes_max as u64;
        let room = match self.layout.allocation_step() {
            Some(step) => staged_max.min(step / 2),
            // So much may never be allocated.
            None if staged_max > self.layout.segment_size() => return,
            None => staged_max,
        };
        let is_late = || self.end() + room > self.positions.prepared.get() && self.no_segment.borrow().is_none();
        while is_late() && !self.stopping() {
            self.wakes.preparer.notify_one();
            race(self.wakes.prepared.notified(), self.stopped()).await;
        }
    }

    /// Waits until the log has a segment. A new slave must not record where its log begins before one exists there.
    pub(crate) async fn await_first_segment(&self) -> Result<(), Error> {
        while self.log.first_from(self.positions.min.get()).is_none() {
            if self.stopping() || self.no_segment.borrow().is_some() {
                let missing = io::Error::from(io::ErrorKind::NotFound);
                return Err(Error::io("find a segment in", self.log.directory())(missing));
            }
            race(self.wakes.prepared.notified(), self.stopped()).await;
        }
        Ok(())
    }

    /// The position up to which space should be allocated.
    fn allocation_target(&self) -> u64 {
        let (end, segment_size) = (self.end(), self.layout.segment_size());
        match self.layout.allocation_step() {
            Some(step) => (end + step).max(self.positions.wanted.get()),
            None => self.log.end_of(end) + AHEAD.clamp(segment_size, SEGMENTS_AHEAD_MAX * segment_size),
        }
    }

    pub(crate) async fn prepare_ahead(&self) -> Result<(), Error> {
        while self.positions.prepared.get() < self.allocation_target() {
            self.allocate_next().await?;
        }
        Ok(())
    }

    /// Allocates space at the log's end, which is all that a start has to wait for.
    pub(crate) async fn prepare_current(&self) -> Result<(), Error> {
        while self.positions.prepared.get() <= self.end() {
            self.allocate_next().await?;
        }
        Ok(())
    }

    async fn allocate_next(&self) -> Result<(), Error> {
        let from = self.positions.prepared.get().max(self.end());
        let (base, segment_size) = (self.log.base_of(from), self.layout.segment_size());
        let size = self.layout.allocation_step().map_or(segment_size, |step| {
            (from - base + step)
                .next_multiple_of(BLOCK_SIZE as u64)
                .min(segment_size)
        });
        let allocated = self.log.get(base).map_or(0, |segment| segment.allocated());
        if size > allocated {
            self.check_reserve(size - allocated).await?;
        }
        self.log.prepare(base, size).await?;
        // A slave may have moved the log's end in the meantime.
        let prepared = self.positions.prepared.get().max(base + size);
        self.positions.prepared.set(prepared);
        self.wakes.prepared.notify_waiters();
        self.wakes.zeros.notify_one();
        if size > allocated {
            // The disk may be over a threshold now.
            self.wakes.retention.notify_one();
        }
        Ok(())
    }

    /// Refuses space that would come out of the reserve for a full disk. A commitlog on its own disk takes nothing from it.
    async fn check_reserve(&self, bytes: u64) -> Result<(), Error> {
        if self.options().commitlog_dir.is_some() || self.reserve.is_left_by(bytes).await {
            return Ok(());
        }
        let full = io::Error::from(io::ErrorKind::StorageFull);
        Err(Error::io("allocate space in", self.log.directory())(full))
    }

    async fn no_segment_error(&self, error: &Error) -> AppendError {
        match error {
            Error::Io { source, .. } => self.refusal_for(source).await,
            _ => self.retrying(),
        }
    }

    /// The refusal for appends while an operation that failed with `error` is being retried.
    pub(crate) async fn refusal_for(&self, error: &io::Error) -> AppendError {
        if !is_out_of_space(error) {
            return self.retrying();
        }
        match self.exhausted_inodes() {
            Some(refusal) => refusal,
            None => self.disk_full(self.log.disk_space().await.ok()),
        }
    }

    pub(crate) fn retrying(&self) -> AppendError {
        AppendError::Busy {
            resource: "commitlog (a system error is being retried, see the broker's log)",
            used: self.end(),
            limit: self.positions.written.get(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_volumes_and_many_shards_allocate_in_steps() {
        const GIB: u64 = 1 << 30;
        assert_eq!(allocation_step(None, 1000 * GIB, 8, GIB), None);
        assert_eq!(allocation_step(None, 20 * GIB, 8, GIB), Some(64 << 20));
        assert_eq!(allocation_step(None, GIB, 64, GIB), Some(STEP_MIN));
        assert_eq!(allocation_step(None, GIB, 64, 1 << 20), None);
        assert_eq!(allocation_step(Some((16 << 20) + 1), u64::MAX, 1, GIB), Some(16 << 20));
    }
}
