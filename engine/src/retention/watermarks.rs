//! Low watermarks: the lowest log position that each holder of live records (timers, half messages and so on) still needs.
//!
//! Retention deletes only below the minimum. When it wants to delete more, or the disk nears the force ratio, it asks the holders that are in the way
//! to carry their records forward. A holder that has not published since the shard was opened needs the whole log.

use crate::shard::Shard;
use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

/// How long no carrying is requested after a pass over the whole log has freed next to nothing.
const FUTILE_PAUSE: Duration = Duration::from_secs(60);

/// The watermarks of one shard. No borrow outlives a call.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    holders: RefCell<Vec<Holder>>,
    requested: Notify,
    /// A holder has published.
    published: Notify,
    /// In the last retention round a watermark kept a segment from being deleted.
    blocking: Cell<bool>,
    pass: Cell<Pass>,
    paused_until: Cell<Option<Instant>>,
}

/// One pass of retention over the log, to notice that it only moves live records in circles.
#[derive(Clone, Copy, Debug, Default)]
struct Pass {
    /// The pass is complete when the log begins here. It starts with the first record that is carried.
    end: u64,
    deleted_bytes: u64,
    carried_bytes: u64,
}

#[derive(Debug)]
struct Holder {
    name: &'static str,
    needs_from: u64,
    /// A carry request that the holder has not received yet.
    request: Option<u64>,
}

impl Watermarks {
    pub(crate) fn register(&self, names: &[&'static str]) {
        self.holders.borrow_mut().extend(names.iter().map(|name| Holder {
            name,
            needs_from: 0,
            request: None,
        }));
    }

    /// The holder with the lowest watermark, and that watermark.
    pub(crate) fn lowest(&self) -> Option<(&'static str, u64)> {
        let holders = self.holders.borrow();
        let lowest = holders.iter().min_by_key(|holder| holder.needs_from)?;
        Some((lowest.name, lowest.needs_from))
    }

    /// Whether no holder needs anything below `position`.
    pub(crate) fn allow(&self, position: u64) -> bool {
        self.lowest().is_none_or(|(_, needs_from)| needs_from >= position)
    }

    /// Asks every holder that needs something below `position` to carry it forward.
    pub(crate) fn request_carry(&self, position: u64) {
        if self.is_carrying_futile() {
            return;
        }
        for holder in self.holders.borrow_mut().iter_mut() {
            if holder.needs_from < position {
                holder.request = holder.request.max(Some(position));
            }
        }
        self.requested.notify_waiters();
    }

    /// Waits until no holder needs anything below `position`.
    pub(crate) async fn released(&self, position: u64) {
        loop {
            let published = self.published.notified();
            if self.allow(position) {
                return;
            }
            published.await;
        }
    }

    pub(crate) fn is_blocking(&self) -> bool {
        self.blocking.get()
    }

    pub(crate) fn set_blocking(&self, blocking: bool) {
        self.blocking.set(blocking);
    }

    /// Notes bytes that were carried forward while the log's last segment began at `last_base`.
    pub(crate) fn note_carried(&self, bytes: u64, last_base: u64) {
        let mut pass = self.pass.get();
        if pass.carried_bytes == 0 {
            pass.end = last_base;
        }
        pass.carried_bytes += bytes;
        self.pass.set(pass);
    }

    /// Notes that a range of the log was deleted. Returns whether carrying is paused because of it.
    pub(crate) fn note_deletion(&self, deleted: Range<u64>) -> bool {
        let mut pass = self.pass.take();
        pass.deleted_bytes += deleted.end - deleted.start;
        if deleted.end < pass.end {
            self.pass.set(pass);
            return false;
        }
        // Seals and the unused ends of segments are not counted as carried.
        let is_futile = pass.carried_bytes > pass.deleted_bytes / 5 * 4;
        if is_futile {
            self.paused_until.set(Some(Instant::now() + FUTILE_PAUSE));
        }
        is_futile
    }

    /// Whether the log was recently found to hold little else than live records.
    pub(crate) fn is_carrying_futile(&self) -> bool {
        self.paused_until.get().is_some_and(|until| Instant::now() < until)
    }

    fn with_holder<T>(&self, name: &str, change: impl FnOnce(&mut Holder) -> T) -> T {
        let mut holders = self.holders.borrow_mut();
        let holder = holders.iter_mut().find(|holder| holder.name == name);
        change(holder.unwrap_or_else(|| panic!("{name} was not named as a holder when the shard was opened")))
    }
}

impl Shard {
    /// Declares that `holder` needs no record below `position`, which must be the case after a crash and on a new master too.
    ///
    /// A holder without live records publishes the end of [`Shard::log_bounds`] as it was before the holder inspected its
    /// state, so that records appended later stay protected. A watermark may move down, for instance after a role change.
    ///
    /// # Panics
    /// If `holder` was not passed to [`Shard::open_with_holders`].
    pub fn publish_low_watermark(&self, holder: &str, position: u64) {
        let watermarks = &self.0.watermarks;
        let first_needed_segment = || watermarks.lowest().map(|(_, position)| self.0.log.base_of(position));
        let before = first_needed_segment();
        watermarks.with_holder(holder, |holder| holder.needs_from = position);
        if watermarks.is_blocking() && first_needed_segment() > before {
            self.0.wakes.retention.notify_one();
        }
        watermarks.published.notify_waiters();
    }

    /// Waits until retention wants to delete past the watermark of `holder`, and returns the position up to which it does.
    ///
    /// The holder should carry its live records below that position forward ([`Shard::append_carried`]), and publish. The
    /// request is repeated in each retention round for as long as the watermark is in the way. Cancel safe.
    ///
    /// # Panics
    /// As [`Shard::publish_low_watermark`].
    pub async fn carry_request(&self, holder: &str) -> u64 {
        let watermarks = &self.0.watermarks;
        loop {
            let requested = watermarks.requested.notified();
            if let Some(position) = watermarks.with_holder(holder, |holder| holder.request.take()) {
                return position;
            }
            requested.await;
        }
    }

    /// The holder with the lowest watermark, and that watermark; `None` if the shard has no holders.
    #[must_use]
    pub fn low_watermark(&self) -> Option<(&'static str, u64)> {
        self.0.watermarks.lowest()
    }
}
