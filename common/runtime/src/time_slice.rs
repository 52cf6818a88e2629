//! Splits a long loop into slices, so that the core serves other tasks between them.

use crate::clock::Instant;
use crate::world::is_simulated;
use std::time::Duration;

const LENGTH: Duration = Duration::from_millis(1);
/// Simulated time does not advance while a task runs, so a simulated slice is a fixed number of steps.
const SIMULATED_STEPS: u32 = 64;

/// The time that a loop may run before it yields: about 1 ms.
///
/// Call [`TimeSlice::step`] after each item. A loop that holds a borrow checks [`TimeSlice::is_over`] instead, releases
/// the borrow, and calls [`TimeSlice::next`]. Other tasks can change shared state between two slices.
#[derive(Debug)]
pub struct TimeSlice {
    started: Instant,
    steps: u32,
}

impl TimeSlice {
    /// Starts the first slice.
    #[must_use]
    pub fn start() -> TimeSlice {
        TimeSlice {
            started: Instant::now(),
            steps: 0,
        }
    }

    /// Counts one step, and returns whether the loop must yield. Reads the clock once.
    #[must_use]
    pub fn is_over(&mut self) -> bool {
        if is_simulated() {
            self.steps = self.steps.saturating_add(1);
            return self.steps >= SIMULATED_STEPS;
        }
        self.started.elapsed() >= LENGTH
    }

    /// Yields to the other tasks of the core, then starts a new slice.
    pub async fn next(&mut self) {
        crate::task::yield_now().await;
        *self = TimeSlice::start();
    }

    /// Counts one step, and yields if the slice is over.
    pub async fn step(&mut self) {
        if self.is_over() {
            self.next().await;
        }
    }
}
