//! Low watermarks: the lowest log position that each holder of live records (timers, half messages and so on) still needs.
//!
//! Retention deletes only below the minimum. When it wants to delete more, now or soon, it asks the holders that are in the way
//! to carry their records forward. A holder that has not published since the shard was opened needs the whole log.

use crate::shard::Shard;
use runtime::sync::Notify;
use std::cell::RefCell;

/// The watermarks of one shard. No borrow outlives a call.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    holders: RefCell<Vec<Holder>>,
    requested: Notify,
    /// A holder has published.
    pub(crate) published: Notify,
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
        for holder in self.holders.borrow_mut().iter_mut() {
            if holder.needs_from < position {
                holder.request = holder.request.max(Some(position));
            }
        }
        self.requested.notify_waiters();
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
        watermarks.with_holder(holder, |holder| holder.needs_from = position);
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
