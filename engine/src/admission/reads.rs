//! Keeps the reads of backlogs from filling the disk's queue, in which commits would wait behind them.
//!
//! The limit grows while reads complete within [`LATENCY_TARGET`], and shrinks otherwise. Their times also show
//! what a request costs on this disk.

use super::{Slots, lock};
use runtime::Instant;
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

/// One request costs a disk at most as much as transferring this many bytes. This is the ratio of a general-purpose cloud
/// volume, with 3,000 requests and 125 MiB per second.
pub(crate) const REQUEST_COST: u64 = (125 << 20) / 3_000;

const LATENCY_TARGET: Duration = Duration::from_millis(10);
/// The bounds of the limit, in requests. The lower one admits the records of one pull.
const LIMIT_MIN: u32 = 32;
const LIMIT_MAX: u32 = 1024;
/// The time per request is averaged over about this many.
const MEASURED_REQUESTS: u32 = 2048;
/// In a smaller sample, the missing requests count as instant.
const SAMPLE_MIN: u32 = 256;
/// The time of a scan on a fast disk, with a margin for the scheduling delays in the measured time of requests.
const SCAN_NS_PER_BYTE: u128 = 2;

#[derive(Debug)]
pub(crate) struct ReadAdmission {
    slots: Slots,
    /// The number of recent small requests, and the disk's time for them.
    measured: Mutex<(u32, Duration)>,
}

impl Default for ReadAdmission {
    fn default() -> ReadAdmission {
        ReadAdmission {
            slots: Slots::new(LIMIT_MIN),
            measured: Mutex::default(),
        }
    }
}

impl ReadAdmission {
    /// The number of bytes that can be read in the time of one small request. If that is below [`REQUEST_COST`], the
    /// disk is so fast that the CPU limits a scan. A disk counts as fast until enough requests have been slow, because
    /// only exact reads measure it.
    pub(crate) fn request_cost(&self) -> u64 {
        let (requests, time) = *lock(&self.measured);
        let bytes = (time / requests.max(SAMPLE_MIN)).as_nanos() / SCAN_NS_PER_BYTE;
        u64::try_from(bytes).map_or(REQUEST_COST, |cost| {
            cost.clamp(2 * runtime::BLOCK_SIZE as u64, REQUEST_COST)
        })
    }

    /// Runs `read` once the disk has room for it. It makes one request for each of `sizes`.
    pub(crate) async fn run<T>(&self, sizes: impl Iterator<Item = usize>, read: impl Future<Output = T>) -> T {
        let (mut requests, mut cost) = (0, 0);
        for size in sizes {
            requests += 1;
            cost += (size as u64 / REQUEST_COST).max(1);
        }
        let is_small = cost == u64::from(requests);
        let cost = u32::try_from(cost).map_or(LIMIT_MIN, |cost| cost.min(LIMIT_MIN));
        let is_limited = self.slots.free() < cost as usize;
        let held = self.slots.acquire(cost).await;
        let (began, in_flight, mut is_cached) = (Instant::now(), self.slots.held().max(cost), true);
        let outcome = held.during(noting_wait(read, || is_cached = false)).await;
        if is_cached {
            return outcome;
        }
        let latency = began.elapsed();
        if latency > LATENCY_TARGET {
            self.slots.resize(|limit| (limit - cost.div_ceil(2)).max(LIMIT_MIN));
        } else if is_limited {
            self.slots.resize(|limit| (limit + cost.div_ceil(4)).min(LIMIT_MAX));
        }
        if is_small && let Some(share) = (latency * cost).checked_div(in_flight) {
            let mut measured = lock(&self.measured);
            let divisor = if measured.0 >= MEASURED_REQUESTS { 2 } else { 1 };
            *measured = (measured.0 / divisor + requests, measured.1 / divisor + share);
        }
        outcome
    }
}

/// Runs a read, and calls `on_wait` if it does not complete immediately.
pub(crate) async fn noting_wait<T>(read: impl Future<Output = T>, on_wait: impl FnOnce()) -> T {
    let mut read = pin!(read);
    match std::future::poll_fn(|context| Poll::Ready(read.as_mut().poll(context))).await {
        Poll::Ready(cached) => cached,
        Poll::Pending => {
            on_wait();
            read.await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_expensive_only_after_many_slow_ones() {
        let cost = |requests, each_us| {
            let admission = ReadAdmission::default();
            *lock(&admission.measured) = (requests, Duration::from_micros(each_us) * requests);
            admission.request_cost()
        };
        assert_eq!([cost(0, 0), cost(32, 100), cost(2_000, 15)], [8_192; 3]);
        assert_eq!(cost(100, 333), REQUEST_COST);
    }
}
