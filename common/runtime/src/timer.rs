//! Sleeps and timeouts.

use crate::clock::Instant;
#[cfg(feature = "sim")]
use crate::sim::time::Sleep;
#[cfg(feature = "sim")]
use crate::sync::Either;
#[cfg(feature = "sim")]
use crate::world::is_simulated;
use std::future::Future;
use std::time::Duration;

/// The timeout elapsed before the work completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

/// Waits for `delay`.
pub async fn sleep(delay: Duration) {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return Sleep::until((Instant::now() + delay).as_nanos()).await;
    }
    tokio::time::sleep(delay).await;
}

/// Waits until `deadline`; returns at once if it has passed.
pub async fn sleep_until(deadline: Instant) {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return Sleep::until(deadline.as_nanos()).await;
    }
    tokio::time::sleep_until(deadline.to_tokio()).await;
}

/// Runs `work` for at most `limit`, and drops it on timeout.
///
/// # Errors
/// [`Elapsed`] when the limit passed first.
pub async fn timeout<F: Future>(limit: Duration, work: F) -> Result<F::Output, Elapsed> {
    #[cfg(feature = "sim")]
    if is_simulated() {
        let over = Sleep::until((Instant::now() + limit).as_nanos());
        return match crate::sync::race(work, over).await {
            Either::First(value) => Ok(value),
            Either::Second(()) => Err(Elapsed),
        };
    }
    tokio::time::timeout(limit, work).await.map_err(|_elapsed| Elapsed)
}
