//! The wait of a pull or pop whose group is paused, or whose client is excluded. It always ends in an empty response,
//! because an error would make clients log warnings, and return late.

use runtime::Instant;
use std::time::Duration;

/// Clients time out after 30 s, which includes their long polling before this wait.
const WAIT_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when `applies` is false, or after `patience`.
pub async fn wait(patience: Duration, applies: impl AsyncFn() -> bool) {
    let end = Instant::now() + patience.min(WAIT_MAX);
    loop {
        runtime::sleep_until(end.min(Instant::now() + CHECK_INTERVAL)).await;
        if Instant::now() >= end || !applies().await {
            return;
        }
    }
}
