//! Reports the progress of a long command on standard error: as a bar on a terminal, and otherwise as a line every few
//! seconds, for logs.

use crate::cli::progress_bar;
use indicatif::{HumanDuration, ProgressBar};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of a command that consists of named steps.
#[derive(Debug)]
pub(crate) struct Reporter {
    bar: ProgressBar,
    lines: Option<Lines>,
    step: &'static str,
}

impl Reporter {
    pub(crate) fn new(quiet: bool) -> Reporter {
        let bar = progress_bar(quiet);
        if let Ok(style) = indicatif::ProgressStyle::with_template("{msg} [{bar:40}] {percent}% {eta}") {
            bar.set_style(style.progress_chars("=> "));
        }
        Reporter {
            bar,
            lines: (!quiet && !io::stderr().is_terminal()).then(|| Lines::new(Instant::now())),
            step: "",
        }
    }

    /// Reports that a step has completed `done` of `all` units.
    pub(crate) fn report(&mut self, step: &'static str, done: u64, all: u64) {
        let is_new = std::mem::replace(&mut self.step, step) != step;
        self.bar.set_length(all);
        self.bar.set_position(done);
        if is_new {
            self.bar.set_message(step);
            self.bar.reset_eta();
        }
        let lines = self.lines.as_mut();
        if let Some(line) = lines.and_then(|lines| lines.due(Instant::now(), is_new, done, all)) {
            let _closed = writeln!(io::stderr().lock(), "{step}: {line}");
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

#[derive(Debug)]
struct Lines {
    printed: Instant,
    /// The time and the progress at the start of the step. A resumed step does not start at 0.
    step_start: (Instant, u64),
}

impl Lines {
    fn new(now: Instant) -> Lines {
        Lines {
            printed: now,
            step_start: (now, 0),
        }
    }

    fn due(&mut self, now: Instant, is_new_step: bool, done: u64, all: u64) -> Option<String> {
        if is_new_step {
            self.step_start = (now, done);
        }
        if now - self.printed < LINE_INTERVAL {
            return None;
        }
        let (started, done_before) = self.step_start;
        let left_ms = ((now - started).as_millis() * u128::from(all.saturating_sub(done)))
            .checked_div(done.saturating_sub(done_before).into())?;
        let left = HumanDuration(Duration::from_millis(left_ms.try_into().unwrap_or(u64::MAX)));
        self.printed = now;
        let percent = u128::from(done) * 100 / u128::from(all.max(done));
        Some(format!("{percent}%, about {left} left"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_step_estimates_from_its_own_speed_and_prints_few_lines() {
        let start = Instant::now();
        let mut lines = Lines::new(start);
        let mut at = |seconds, done| lines.due(start + Duration::from_secs(seconds), seconds == 0, done, 100);
        assert_eq!(at(0, 50), None);
        assert_eq!(at(1, 51), None);
        assert_eq!(at(10, 60).as_deref(), Some("60%, about 40 seconds left"));
        assert_eq!(at(11, 61), None);
    }
}
