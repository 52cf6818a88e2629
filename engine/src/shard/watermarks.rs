//! The low watermarks of holders of live records; see [`crate::retention::watermarks`].

use super::Shard;

impl Shard {
    /// Sets the low watermark of `holder`, a component that pins log records. Retention may delete the records below
    /// `position`, so they must not be needed after a crash or failover either.
    ///
    /// With no live records, read the end of [`Shard::log_bounds`], then check the component's state, then publish that
    /// end. This order protects records appended meanwhile. A watermark may move down, for instance after a role change.
    ///
    /// # Panics
    /// If `holder` was not passed to [`Shard::open_with_holders`].
    pub fn publish_low_watermark(&self, holder: &str, position: u64) {
        self.0.retention.publish_low_watermark(holder, position);
    }

    /// Waits until retention wants to delete past the watermark of `holder`, and returns the position up to which it
    /// does.
    ///
    /// The holder should relocate its live records below that position ([`Shard::append_relocated`]), and publish.
    /// The request is repeated in each retention round for as long as the watermark is in the way. Cancel safe.
    ///
    /// # Panics
    /// As [`Shard::publish_low_watermark`].
    pub async fn relocation_request(&self, holder: &str) -> u64 {
        self.0.retention.relocation_request(holder).await
    }

    /// The holder with the lowest watermark, and that watermark; `None` if the shard has no holders.
    #[must_use]
    pub fn low_watermark(&self) -> Option<(&'static str, u64)> {
        self.0.retention.low_watermark()
    }
}
