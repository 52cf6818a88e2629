//! Gives sends priority over cold reads, and over reads of a backlog in the tail cache.
//!
//! A send takes two or three iterations of its core's event loop, and a consumer that is catching up would fill each
//! iteration with pulls for all its queues. While the log grows, an iteration therefore starts one cold read, and
//! further ones only for half the duration of the previous iteration, so that busy producers do not starve the consumer
//! either. Without sends, reads start together and their responses share a write.

use crate::checked_engine::CheckedEngine;
use engine::Position;
use runtime::Instant;
use runtime::sync::Semaphore;
use std::cell::Cell;
use std::time::Duration;

/// How long the throttle stays active after the log last grew.
const ACTIVE_PERIOD: Duration = Duration::from_millis(20);
/// A read from the tail cache is throttled if it ends this many bytes before the end of the log.
const BACKLOG_MIN: u64 = 32 << 20;

/// The cold read throttle of one shard.
#[derive(Debug)]
pub struct ReadThrottle {
    readers: Semaphore,
    /// The log end position at the last read, and when that position was first observed.
    log_end: Cell<Option<(Position, Instant)>>,
    /// The deadline for starting reads in the current event loop iteration.
    open_until: Cell<Option<Instant>>,
}

impl Default for ReadThrottle {
    fn default() -> ReadThrottle {
        ReadThrottle {
            readers: Semaphore::new(1),
            log_end: Cell::new(None),
            open_until: Cell::new(None),
        }
    }
}

impl ReadThrottle {
    /// Waits until a read may begin.
    pub async fn wait(&self, log_end: Position) {
        if !self.has_grown_recently(log_end) {
            return;
        }
        let _permit = self.readers.acquire().await;
        let begin = Instant::now();
        if self.open_until.get().is_none_or(|until| begin >= until) {
            runtime::yield_now().await;
            self.open_until.set(Some(Instant::now() + begin.elapsed() / 2));
        }
    }

    /// Whether the response to a read from memory must [wait](ReadThrottle::wait).
    #[must_use]
    #[inline]
    pub fn delays(&self, result: &engine::ReadResult, engine: &CheckedEngine) -> bool {
        result.behind > BACKLOG_MIN && self.has_grown_recently(engine.end_position())
    }

    fn has_grown_recently(&self, log_end: Position) -> bool {
        match self.log_end.get() {
            Some((end, since)) if end == log_end => since.elapsed() < ACTIVE_PERIOD,
            _ => {
                self.log_end.set(Some((log_end, Instant::now())));
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::sim::{Options, Simulation};
    use std::pin::pin;
    use std::task::{Context, Waker};

    fn is_ready(wait: std::pin::Pin<&mut impl Future>) -> bool {
        wait.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn reads_get_a_share_of_each_iteration_while_the_log_grows() {
        let simulation = Simulation::new(1, Options::default());
        let reads = async {
            let throttle = ReadThrottle::default();
            let mut first = pin!(throttle.wait(Position::new(100)));
            assert!(!is_ready(first.as_mut()), "sends go first");
            runtime::sleep(Duration::from_millis(10)).await;
            first.await;
            assert!(
                is_ready(pin!(throttle.wait(Position::new(200)))),
                "a long iteration allows more reads"
            );
            runtime::sleep(Duration::from_millis(8)).await;
            assert!(
                !is_ready(pin!(throttle.wait(Position::new(200)))),
                "that time is used up"
            );
            runtime::sleep(ACTIVE_PERIOD).await;
            assert!(
                is_ready(pin!(throttle.wait(Position::new(200)))),
                "no sends, no throttling"
            );
        };
        let node = simulation.node("broker", [10, 0, 0, 1].into());
        simulation.start(node, std::future::pending::<()>);
        simulation.block_on(node, reads, Duration::from_secs(1)).unwrap();
    }
}
