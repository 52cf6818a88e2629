//! The role of a shard and the epochs of its log.

use super::Shard;
use crate::error::Error;
use crate::metadata_markers;
use crate::role::{EpochStart, Role};

impl Shard {
    /// The current role. A newly opened shard is a master in the last epoch of its log.
    #[must_use]
    pub fn role(&self) -> Role {
        self.0.writer.role()
    }

    /// Whether the shard is a slave.
    #[must_use]
    pub fn follows(&self) -> bool {
        self.role() == Role::Follower
    }

    /// Makes the shard a master in this epoch. Waits until the replicated batches are committed and durable.
    ///
    /// # Errors
    /// [`Error::OldEpoch`] if the log has a later epoch; an I/O error; [`Error::Fenced`]. The role is then
    /// unchanged.
    pub async fn lead(&self, epoch: u32) -> Result<(), Error> {
        self.0.transitions.lead(epoch).await?;
        let metadata = &self.0.metadata;
        metadata.set(metadata_markers::accept(&self.directory(), metadata.get()).await);
        Ok(())
    }

    /// Makes the shard a slave. It refuses local appends at once. On return, earlier appends are committed and durable,
    /// and it accepts replicated batches.
    ///
    /// # Errors
    /// An I/O error or [`Error::Fenced`]. The shard still refuses local appends.
    pub async fn follow(&self) -> Result<(), Error> {
        self.0.transitions.follow().await
    }

    /// Starts or stops an import, during which messages are accepted only through [`Shard::append_imported`].
    pub fn set_importing(&self, importing: bool) {
        self.0.writer.set_importing(importing);
    }

    /// The current epoch of a master, or the epoch of a slave's last batch.
    #[must_use]
    pub fn epoch(&self) -> u32 {
        self.0.writer.epoch()
    }

    /// The log's epochs with their start positions, beginning with the epoch of the oldest batch. Two logs are
    /// identical up to the smaller of their end positions for the last common epoch.
    #[must_use]
    pub fn epochs(&self) -> Vec<EpochStart> {
        self.0.writer.epochs().0.clone()
    }
}
