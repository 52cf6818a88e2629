//! What retention must keep: live records ([`crate::retention::watermarks`]) and [`crate::retention::unread`] messages.

use super::Shard;
use crate::position::Position;
use crate::retention::unread::{UnreadHold, UnreadMessages};
use std::rc::Weak;
use std::sync::Arc;

impl Shard {
    /// Sets the low watermark of `holder`, a component that pins log records. Retention may delete the records below
    /// `position`, so they must not be needed even after a crash or failover.
    ///
    /// A holder with no live records must read [`Shard::committed_position`], then check its own state, and then
    /// publish that position. This order protects records appended in between. A watermark may move backwards, for
    /// instance after a role change.
    ///
    /// # Panics
    /// If `holder` was not passed to [`Shard::open_with_holders`].
    pub fn publish_low_watermark(&self, holder: &str, position: Position) {
        self.0.retention.publish_low_watermark(holder, position);
    }

    /// Waits until the watermark of `holder` blocks retention, and returns the position up to which retention needs to
    /// delete.
    ///
    /// The holder should relocate its live records below that position ([`Shard::append_relocated`]), and then publish
    /// a new watermark. The request is repeated in each retention round while the watermark blocks deletion. Cancel
    /// safe.
    ///
    /// # Panics
    /// Same as [`Shard::publish_low_watermark`].
    pub async fn relocation_request(&self, holder: &str) -> Position {
        self.0.retention.relocation_request(holder).await
    }

    /// Sets whether forced cleaning ignores the watermark of `holder`. Deletion by age always respects it.
    ///
    /// # Panics
    /// Same as [`Shard::publish_low_watermark`].
    pub fn set_watermark_expendable(&self, holder: &str, is_expendable: bool) {
        self.0.retention.set_expendable(holder, is_expendable);
    }

    /// With [`crate::Retention::keeps_unread`], forced cleaning deletes nothing until this is called.
    pub fn set_unread_messages(&self, source: Weak<dyn UnreadMessages>) {
        self.0.retention.set_unread_messages(source);
    }

    /// The oldest unread message, with the percentage of the log's possible space that it keeps. `None` unless that is at
    /// least half, or the message stops forced cleaning.
    #[must_use]
    pub fn unread_hold(&self) -> Option<(Arc<UnreadHold>, u8)> {
        self.0.retention.reported_hold()
    }

    /// The holder with the lowest watermark, and that watermark; `None` if the shard has no holders.
    #[must_use]
    pub fn low_watermark(&self) -> Option<(&'static str, Position)> {
        self.0.retention.low_watermark()
    }
}
