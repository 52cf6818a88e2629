//! Passes a server's state to its metrics exporter. The exporter has its own thread, so it cannot delay requests, and it
//! can report an event loop that has stopped.

use runtime::Instant;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// The age from which a state shows that the event loop is stuck.
const STALE: Duration = Duration::from_secs(6);

/// A state, and when it was published.
type Stamped<T> = (Arc<T>, Instant);

/// The latest state of a server. Clones share it.
#[derive(Debug)]
pub struct Published<T>(Arc<Mutex<Option<Stamped<T>>>>);

impl<T> Clone for Published<T> {
    fn clone(&self) -> Self {
        Published(Arc::clone(&self.0))
    }
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Published(Arc::default())
    }
}

impl<T> Published<T> {
    /// Returns `None` while the server starts.
    #[must_use]
    pub fn latest(&self) -> Option<Arc<T>> {
        Some(self.stamped()?.0)
    }

    /// How long the event loop has not published its state, if that is too long.
    #[must_use]
    pub fn stuck_for(&self) -> Option<Duration> {
        Some(self.stamped()?.1.elapsed()).filter(|age| *age >= STALE)
    }

    fn stamped(&self) -> Option<Stamped<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Publishes the result of `state` every second. It must not wait for a disk or another server.
    pub async fn keep_current(&self, state: impl AsyncFn() -> T) -> Infallible {
        loop {
            let stamped = (Arc::new(state().await), Instant::now());
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(stamped);
            runtime::sleep(INTERVAL).await;
        }
    }
}
