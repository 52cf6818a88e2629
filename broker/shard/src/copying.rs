//! A slave's replication state for one shard.

use crate::followers::Speed;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// How long a slave waits to learn that the end of its log is acknowledged.
pub const ACKNOWLEDGED_WAIT: Duration = Duration::from_secs(2);

/// The acknowledged position is polled, so that replication pays nothing for the rare task that waits for it.
const ACKNOWLEDGED_POLL: Duration = Duration::from_millis(50);

/// How the copying of a shard goes.
#[derive(Debug, Default)]
pub struct Copying {
    /// There is a connection to the master.
    pub connected: Cell<bool>,
    /// What the master has, as it last said.
    pub master_end: Cell<u64>,
    /// When it last said anything, milliseconds since 1970.
    pub last_read_ms: Cell<i64>,
    /// When it was last told how far this shard is.
    pub last_write_ms: Cell<i64>,
    /// What comes.
    pub speed: RefCell<Speed>,
    /// The log below this position is known to be acknowledged: see [`CoreShard::acknowledged_position`].
    pub acknowledged: Cell<u64>,
    /// The master does not report that position, because it runs an earlier release.
    pub is_unreported: Cell<bool>,
    /// Where the master's bytes were invalid. A master that verifies its log there reports and skips the corruption.
    pub rejected_at: Cell<Option<u64>>,
    /// The log has reached the master's end since the start.
    pub caught_up: Cell<bool>,
    /// The log has acknowledged messages that the master lacks, and only an operator can choose between them.
    pub conflicts: Cell<bool>,
    /// Tasks that may write what they copied.
    writers: Cell<u32>,
    ended: Notify,
}

impl Copying {
    pub fn enter(&self) {
        self.writers.set(self.writers.get() + 1);
    }

    pub fn leave(&self) {
        self.writers.set(self.writers.get() - 1);
        self.ended.notify_waiters();
    }

    /// Waits a moment until the log up to `end` is acknowledged, and returns whether it is.
    pub async fn await_acknowledged(&self, end: u64) -> bool {
        let acknowledged = async {
            while self.acknowledged.get() < end && !self.is_unreported.get() {
                runtime::sleep(ACKNOWLEDGED_POLL).await;
            }
        };
        runtime::timeout(ACKNOWLEDGED_WAIT, acknowledged).await.is_ok()
    }

    /// Waits until nothing is copied any more: see [`replication::replica::Standing::copies`].
    pub async fn ended(&self) {
        loop {
            let ended = self.ended.notified();
            if self.writers.get() == 0 {
                return;
            }
            ended.await;
        }
    }
}
