//! The low watermarks of holders of live records; see [`crate::retention::watermarks`].

use super::Shard;

impl Shard {
    /// Declares that `holder` needs no record below `position`, which must be the case after a crash and on a new
    /// master too.
    ///
    /// A holder without live records publishes the end of [`Shard::log_bounds`] as it was before the holder inspected
    /// its state, so that records appended later stay protected. A watermark may move down, for instance after a role
    /// change.
    ///
    /// # Panics
    /// If `holder` was not passed to [`Shard::open_with_holders`].
    pub fn publish_low_watermark(&self, holder: &str, position: u64) {
        self.0.retention.publish_low_watermark(holder, position);
    }

    /// Waits until retention wants to delete past the watermark of `holder`, and returns the position up to which it
    /// does.
    ///
    /// The holder should carry its live records below that position forward ([`Shard::append_carried`]), and publish.
    /// The request is repeated in each retention round for as long as the watermark is in the way. Cancel safe.
    ///
    /// # Panics
    /// As [`Shard::publish_low_watermark`].
    pub async fn carry_request(&self, holder: &str) -> u64 {
        self.0.retention.carry_request(holder).await
    }

    /// The holder with the lowest watermark, and that watermark; `None` if the shard has no holders.
    #[must_use]
    pub fn low_watermark(&self) -> Option<(&'static str, u64)> {
        self.0.retention.low_watermark()
    }
}
