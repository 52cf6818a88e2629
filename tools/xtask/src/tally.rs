//! The results of one or more test suites.

use serde::{Deserialize, Serialize};
use std::fmt;

const PANIC: &str = " panicked at ";
/// The number of lines of each panic that are repeated at the end of the run.
const PANIC_LINES: usize = 16;

/// A suite that is a single program, such as the simulator, counts as one test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) passed: usize,
    /// The name and the cause of each failure.
    pub(crate) failed: Vec<String>,
    /// The name and the reason of each test that cannot run on this machine.
    pub(crate) skipped: Vec<String>,
}

impl Tally {
    pub(crate) fn one_passed() -> Tally {
        Tally {
            passed: 1,
            ..Tally::default()
        }
    }

    pub(crate) fn one_failed(name: &str, cause: &str) -> Tally {
        Tally {
            failed: vec![format!("{name}: {cause}")],
            ..Tally::default()
        }
    }

    /// The result of one test, which has called `skip::because` if there is a `skip`. Prints the output of a failure.
    pub(crate) fn of_test(name: &str, failure: Option<&str>, skip: Option<&str>, output: &str) -> Tally {
        // A skip unwinds without a panic message. Anything else is a failure, even if one thread has skipped.
        let only_unwound = failure.is_none_or(|kind| kind.contains("exit code 101")) && !output.contains(PANIC);
        match (skip, failure) {
            (Some(reason), _) if only_unwound => Tally {
                skipped: vec![format!("{name}: {reason}")],
                ..Tally::default()
            },
            (_, Some(kind)) => {
                println!("---- output of {name} ----\n{output}");
                Tally::one_failed(name, &format!("{kind}{}", first_panic(output)))
            }
            (_, None) => Tally::one_passed(),
        }
    }

    pub(crate) fn add(&mut self, other: Tally) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
    }

    /// Prints the skipped and failed tests, and the totals as the last line.
    pub(crate) fn report(self) -> Result<(), String> {
        self.skipped.iter().for_each(|test| println!("skipped {test}"));
        self.print_failures();
        println!("{self}");
        self.verdict(std::env::var_os("RINGMQ_TEST_NO_SKIPS").is_some())
    }

    pub(crate) fn print_failures(&self) {
        self.failed.iter().for_each(|test| println!("FAILED {test}"));
    }

    fn verdict(&self, forbids_skips: bool) -> Result<(), String> {
        if !self.failed.is_empty() {
            Err("tests have failed".to_owned())
        } else if forbids_skips && !self.skipped.is_empty() {
            Err("tests were skipped, which RINGMQ_TEST_NO_SKIPS forbids".to_owned())
        } else if self.passed == 0 {
            Err("no test could run".to_owned())
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (failed, skipped) = (self.failed.len(), self.skipped.len());
        write!(f, "{} passed, {failed} failed, {skipped} skipped", self.passed)
    }
}

/// CI services often keep only the end of a long log.
fn first_panic(output: &str) -> String {
    let lines = output.lines().skip_while(|line| !line.contains(PANIC));
    let lines = lines.take_while(|line| *line != "stack backtrace:").take(PANIC_LINES);
    lines.flat_map(|line| ["\n    ", line]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_panic_of_a_failed_test_is_kept_without_its_other_output() {
        let output = "progress\nthread 'a' panicked at a.rs:1:\nlost\nstack backtrace:\n 0: x\n";
        assert_eq!(first_panic(output), "\n    thread 'a' panicked at a.rs:1:\n    lost");
    }

    #[test]
    fn a_run_succeeds_only_with_a_passed_test_and_without_failures_or_forbidden_skips() {
        let mut tally = Tally::default();
        tally.skipped.push("a: needs root".to_owned());
        assert!(tally.verdict(false).is_err());
        tally.add(Tally::one_passed());
        assert!(tally.verdict(false).is_ok() && tally.verdict(true).is_err());
        tally.add(Tally::one_failed("b", "lost"));
        assert!(tally.verdict(false).is_err());
        assert_eq!(tally.to_string(), "1 passed, 1 failed, 1 skipped");
    }
}
