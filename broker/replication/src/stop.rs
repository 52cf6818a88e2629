//! The request to stop a broker, or to restart it within its process.

use runtime::sync::Notify;
use std::sync::atomic::{AtomicBool, Ordering};

/// Shared by all cores.
#[derive(Debug, Default)]
pub struct StopSignal {
    requested: Notify,
    restart: AtomicBool,
}

impl StopSignal {
    pub fn stop(&self) {
        self.requested.notify_one();
    }

    /// Restarts the broker. The log can be truncated, and a master can become a slave, only during startup.
    pub fn restart(&self) {
        self.restart.store(true, Ordering::Release);
        self.stop();
    }

    #[must_use]
    pub fn is_restart(&self) -> bool {
        self.restart.load(Ordering::Acquire)
    }

    /// Waits for the request. Only one task may wait.
    pub async fn requested(&self) {
        self.requested.notified().await;
    }
}
