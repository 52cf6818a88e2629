//! The request to stop a broker, or to restart it within its process.

use runtime::Instant;
use runtime::sync::Notify;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The stop or restart signal, shared by all cores.
#[derive(Debug, Default)]
pub struct StopSignal {
    requested: Notify,
    restart: AtomicBool,
    stopping_since: OnceLock<Instant>,
}

impl StopSignal {
    /// Begins a stop, or continues one that a restart has interrupted. Only the first call has an effect.
    pub fn stop(&self, since: Instant) {
        if self.stopping_since.set(since).is_ok() {
            self.requested.notify_one();
        }
    }

    #[must_use]
    pub fn stopping_since(&self) -> Option<Instant> {
        self.stopping_since.get().copied()
    }

    /// Ends the time for which a stopping broker still serves.
    pub(crate) fn end_wait(&self) {
        self.requested.notify_one();
    }

    /// Restarts the broker. Log truncation and demotion from master to slave are possible only during startup.
    pub fn restart(&self) {
        self.restart.store(true, Ordering::Release);
        self.requested.notify_one();
    }

    #[must_use]
    pub fn is_restart(&self) -> bool {
        self.restart.load(Ordering::Acquire)
    }

    /// Waits until a stop or restart is requested. Only one task may wait.
    pub async fn requested(&self) {
        self.requested.notified().await;
    }
}

/// How far a shutdown or restart has progressed. It never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shutdown {
    #[default]
    None,
    /// The broker must not be elected, but may still serve for a while.
    Leaving,
    Stopping,
}
