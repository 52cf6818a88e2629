//! The results of one or more test suites.

use serde::{Deserialize, Serialize};
use std::fmt;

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

#[cfg(test)]
mod tests {
    use super::Tally;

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
