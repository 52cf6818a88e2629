//! Tells a slow request from a stalled one. A request may take any time while its bytes move.

use runtime::objects::Error;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The stall limit of a request without a payload.
const LIMIT_MIN: Duration = Duration::from_secs(5);
const LIMIT_MAX: Duration = Duration::from_secs(60);
/// Each byte postpones the deadline by this much, so a transfer below 1 kB/s counts as stalled.
const TIME_PER_BYTE: Duration = Duration::from_millis(1);

/// The deadline of one request, which its transfer postpones. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    stall_limit: Duration,
    deadline: Arc<Mutex<Instant>>,
}

impl Progress {
    pub(crate) fn new(stall_limit: Duration) -> Progress {
        let deadline = Arc::new(Mutex::new(Instant::now() + stall_limit));
        Progress { stall_limit, deadline }
    }

    /// Written bytes wait in the buffers of the kernel and of proxies, where their progress cannot be seen. A large write
    /// therefore gets more time.
    pub(crate) fn of_write(bytes: usize) -> Progress {
        Progress::new(LIMIT_MAX.min(LIMIT_MIN + Duration::from_secs(bytes as u64 / (8 << 10))))
    }

    /// The limit is short for small reads, because a consumer waits for them.
    pub(crate) fn of_read(bytes: u64) -> Progress {
        Progress::new(LIMIT_MAX.min(LIMIT_MIN + Duration::from_secs(bytes / (512 << 10))))
    }

    pub(crate) fn advance(&self, bytes: usize) {
        let earned = TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        let mut deadline = self.deadline();
        *deadline = (*deadline + earned).min(Instant::now() + self.stall_limit);
    }

    /// A server has responded, so the next round trip gets the whole limit.
    pub(crate) fn restart(&self) {
        *self.deadline() = Instant::now() + self.stall_limit;
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.remaining().is_zero()
    }

    /// Waits for the response, unless the request stalls.
    pub(crate) async fn watch<T>(&self, response: impl Future<Output = T>) -> Result<T, Error> {
        let mut response = pin!(response);
        loop {
            if let Ok(response) = runtime::timeout(self.remaining(), &mut response).await {
                return Ok(response);
            }
            if self.is_stalled() {
                let seconds = self.stall_limit.as_secs();
                return Err(Error::Unavailable(format!("no response within {seconds} s")));
            }
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline().saturating_duration_since(Instant::now())
    }

    fn deadline(&self) -> MutexGuard<'_, Instant> {
        self.deadline.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
