//! Lets a long command outlast a broker that throttles it, or is briefly unavailable.

use protocol::response_code::ResponseCode;
use runtime::Instant;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Whether the broker has rejected a request only because of its load.
pub(crate) fn is_throttled(error: &client::Error) -> bool {
    matches!(
        error.code(),
        Some(ResponseCode::SYSTEM_BUSY | ResponseCode::FLOW_CONTROL)
    )
}

/// Repeats a request while its error `can_pass`, and returns the last result.
pub(crate) async fn retry<T, E>(
    can_pass: impl Fn(&E) -> bool,
    request: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    let (began, mut pause) = (Instant::now(), FIRST_PAUSE);
    loop {
        match request().await {
            Err(error) if can_pass(&error) && began.elapsed() < WAIT_MAX => runtime::sleep(pause).await,
            result => return result,
        }
        pause = PAUSE_MAX.min(pause * 2);
    }
}
