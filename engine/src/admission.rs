//! Limits the disk requests that all shards of a store have in flight together.
//!
//! Requests beyond what a disk serves in parallel only wait in its queue. There, reads of a backlog delay commits
//! ([`reads`]), and a commit can no longer take further messages ([`commits`]). Both limits follow the measured disk.

pub(crate) mod commits;
mod pacing;
pub(crate) mod reads;
#[cfg(test)]
mod tests;

use runtime::sync::Semaphore;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A request gives up its slots after this time, so that a hung or retried request does not stop the other shards.
const HOLD_MAX: Duration = Duration::from_millis(250);

/// A fair semaphore whose size can change while it is in use.
#[derive(Debug)]
struct Slots {
    free: Semaphore,
    size: Mutex<Size>,
}

#[derive(Debug)]
struct Size {
    wanted: u32,
    /// Free and held slots. The excess over `wanted` is removed as slots are released.
    actual: u32,
}

/// Slots that are released on drop.
#[derive(Debug)]
struct Held<'a> {
    slots: &'a Slots,
    count: u32,
}

impl Slots {
    fn new(size: u32) -> Slots {
        Slots {
            free: Semaphore::new(size as usize),
            size: Mutex::new(Size {
                wanted: size,
                actual: size,
            }),
        }
    }

    fn free(&self) -> usize {
        self.free.available_permits()
    }

    fn held(&self) -> u32 {
        lock(&self.size)
            .actual
            .saturating_sub(u32::try_from(self.free()).unwrap_or(u32::MAX))
    }

    async fn acquire(&self, count: u32) -> Held<'_> {
        let permits = self.free.acquire_many(count).await;
        permits.expect("the semaphore is never closed").forget();
        Held { slots: self, count }
    }

    /// Takes effect as slots are released.
    fn resize(&self, change: impl FnOnce(u32) -> u32) {
        let mut size = lock(&self.size);
        size.wanted = change(size.wanted);
    }
}

impl Held<'_> {
    /// Runs `request`, and releases the slots when it completes or after [`HOLD_MAX`].
    async fn during<T>(self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        let in_time = runtime::timeout(HOLD_MAX, request.as_mut()).await;
        drop(self);
        match in_time {
            Ok(outcome) => outcome,
            Err(_elapsed) => request.await,
        }
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        let mut size = lock(&self.slots.size);
        size.actual -= self.count;
        let released = size.wanted.saturating_sub(size.actual);
        size.actual += released;
        drop(size);
        self.slots.free.add_permits(released as usize);
    }
}

/// The locks of this module are held only to update a few numbers.
/// The time that a transfer takes at a rate.
pub(crate) fn time_for(bytes: u64, bytes_per_second: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / bytes_per_second.max(1))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
