//! The role of a shard and the epochs of its log.

use super::Shard;
use crate::error::Error;
use crate::role::{EpochStart, Role};

impl Shard {
    /// What the log takes now. A shard that was opened leads, in the epoch in which its log ends.
    #[must_use]
    pub fn role(&self) -> Role {
        self.0.writer.role()
    }

    /// Whether the log follows another.
    #[must_use]
    pub fn follows(&self) -> bool {
        self.role() == Role::Follower
    }

    /// From now on the log takes appends of its own, in this epoch. Waits until what was copied is committed and durable.
    ///
    /// # Errors
    /// [`Error::OldEpoch`] when the log has a later one; the file system's; [`Error::Fenced`]. The role is what it was.
    pub async fn lead(&self, epoch: u32) -> Result<(), Error> {
        self.0.transitions.lead(epoch).await
    }

    /// From now on the log takes no appends of its own, and when this returns copies of another's batches. What was appended is committed
    /// and durable then.
    ///
    /// # Errors
    /// The file system's; [`Error::Fenced`]. The log takes no appends of its own all the same.
    pub async fn follow(&self) -> Result<(), Error> {
        self.0.transitions.follow().await
    }

    /// From now on, or no longer, messages come from another broker's log by [`Shard::append_imported`] alone.
    pub fn set_importing(&self, importing: bool) {
        self.0.writer.set_importing(importing);
    }

    /// The last epoch of the log: that of its last batch, or the one in which it leads.
    #[must_use]
    pub fn epoch(&self) -> u32 {
        self.0.writer.epoch()
    }

    /// The epochs of the log and where each begins, from the one that holds its oldest batch on. Two logs are the same up to the
    /// lesser end of the last epoch that both have.
    #[must_use]
    pub fn epochs(&self) -> Vec<EpochStart> {
        self.0.writer.epochs().0.clone()
    }
}
