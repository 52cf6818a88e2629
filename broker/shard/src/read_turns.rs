//! Reads of older messages give way to sends.
//!
//! A send takes two or three turns of its core's loop, and a consumer that catches up would fill each turn with the pulls of all its queues. So while a
//! log grows, a turn has one such read, and more only for half as long as the turn before took: busy producers do not starve the consumer either.
//! Where nobody sends, all are read at once, and their answers share a write.

use runtime::Instant;
use runtime::sync::Semaphore;
use std::cell::Cell;
use std::time::Duration;

/// Sends are expected for so long after the last one.
const LATELY: Duration = Duration::from_millis(20);

/// Those of one shard.
#[derive(Debug)]
pub struct ReadTurns {
    line: Semaphore,
    /// Where the log ended at the last read, and since when.
    log_end: Cell<Option<(u64, Instant)>>,
    /// Reads may begin in this turn until then.
    open_until: Cell<Option<Instant>>,
}

impl Default for ReadTurns {
    fn default() -> ReadTurns {
        ReadTurns {
            line: Semaphore::new(1),
            log_end: Cell::new(None),
            open_until: Cell::new(None),
        }
    }
}

impl ReadTurns {
    /// Waits until a read may begin.
    pub async fn wait(&self, log_end: u64) {
        if !self.has_grown_lately(log_end) {
            return;
        }
        let _first_in_line = self.line.acquire().await;
        let begin = Instant::now();
        if self.open_until.get().is_none_or(|until| begin >= until) {
            runtime::yield_now().await;
            self.open_until.set(Some(Instant::now() + begin.elapsed() / 2));
        }
    }

    fn has_grown_lately(&self, log_end: u64) -> bool {
        match self.log_end.get() {
            Some((end, since)) if end == log_end => since.elapsed() < LATELY,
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
    fn reads_have_a_share_of_each_turn_while_the_log_grows() {
        let simulation = Simulation::new(1, Options::default());
        let reads = async {
            let turns = ReadTurns::default();
            let mut first = pin!(turns.wait(100));
            assert!(!is_ready(first.as_mut()), "sends go first");
            runtime::sleep(Duration::from_millis(10)).await;
            first.await;
            assert!(is_ready(pin!(turns.wait(200))), "a long turn leaves time for more");
            runtime::sleep(Duration::from_millis(8)).await;
            assert!(!is_ready(pin!(turns.wait(200))), "that time is used up");
            runtime::sleep(LATELY).await;
            assert!(is_ready(pin!(turns.wait(200))), "nobody sends");
        };
        let node = simulation.node("broker", [10, 0, 0, 1].into());
        simulation.start(node, std::future::pending::<()>);
        simulation.block_on(node, reads, Duration::from_secs(1)).unwrap();
    }
}
