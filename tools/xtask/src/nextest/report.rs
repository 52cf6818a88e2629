//! Counts the results in nextest's JUnit report, and separates skipped tests from failed ones.

use crate::tally::Tally;
use roxmltree::{Document, Node};

const PANIC: &str = " panicked at ";
/// The number of lines of each panic that are repeated at the end of the run.
const PANIC_LINES: usize = 16;

/// The lines that `skip::because` has written: the binary and name of a test, a tab, and the reason.
#[derive(Debug)]
pub(super) struct Skips(pub(super) String);

impl Skips {
    fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once('\t'))
    }

    /// Whether a line of nextest's progress ends with a skipped test.
    pub(super) fn ends(&self, line: &str) -> bool {
        self.entries().any(|(test, _reason)| line.ends_with(test))
    }
}

/// Also prints the output of the failed tests.
pub(super) fn count(junit: &str, skips: &Skips) -> Result<Tally, String> {
    let report = Document::parse(junit).map_err(|error| format!("failed to parse nextest's report: {error}"))?;
    let mut tally = Tally::default();
    for case in report.descendants().filter(|node| node.has_tag_name("testcase")) {
        let name = ["classname", "name"].map(|key| case.attribute(key).unwrap_or_default());
        let name = name.join(" ");
        let failure = children(case, ["failure", "error"]).next();
        let failure = failure.map(|failure| failure.attribute("type").unwrap_or_default());
        let output: String = children(case, ["system-out", "system-err"])
            .filter_map(|stream| stream.text())
            .collect();
        // A skip unwinds without a panic message. Anything else is a failure, even if one thread has skipped.
        let only_unwound = failure.is_none_or(|kind| kind.contains("exit code 101")) && !output.contains(PANIC);
        match (skips.entries().find(|(test, _reason)| *test == name), failure) {
            (Some((_test, reason)), _) if only_unwound => tally.skipped.push(format!("{name}: {reason}")),
            (_, Some(kind)) => {
                println!("---- output of {name} ----\n{output}");
                tally.failed.push(format!("{name}: {kind}{}", first_panic(&output)));
            }
            (_, None) => tally.passed += 1,
        }
    }
    Ok(tally)
}

fn children<'a, 'text>(node: Node<'a, 'text>, tags: [&str; 2]) -> impl Iterator<Item = Node<'a, 'text>> {
    node.children()
        .filter(move |child| tags.contains(&child.tag_name().name()))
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

    const UNWOUND: &str = r#"<failure type="test failure with exit code 101"/>"#;

    /// The result of the test `t` in `binary`, after the test `t` in the binary `a` has skipped.
    fn result(binary: &str, contents: &str) -> Tally {
        let junit = format!(r#"<testsuite><testcase classname="{binary}" name="t">{contents}</testcase></testsuite>"#);
        count(&junit, &Skips("a t\tneeds root\n".to_owned())).unwrap()
    }

    #[test]
    fn a_skipped_test_is_neither_passed_nor_failed() {
        // A test with `should_panic` has no failure.
        for contents in [UNWOUND, ""] {
            let tally = result("a", contents);
            assert_eq!(tally.to_string(), "0 passed, 0 failed, 1 skipped");
            assert_eq!(tally.skipped, ["a t: needs root"]);
        }
        assert_eq!(result("b", ""), Tally::one_passed());
    }

    #[test]
    fn a_skip_hides_no_failure() {
        let panic = format!("{UNWOUND}<system-err>thread 'x' panicked at a.rs:1:</system-err>");
        let (timeout, abort) = (r#"<failure type="test timeout"/>"#, r#"<error type="test abort"/>"#);
        for (binary, contents) in [("b", UNWOUND), ("a", &panic), ("a", timeout), ("a", abort)] {
            assert_eq!(result(binary, contents).to_string(), "0 passed, 1 failed, 0 skipped");
        }
    }

    #[test]
    fn the_panic_of_a_failed_test_is_kept_without_its_other_output() {
        let output = "progress\nthread 'a' panicked at a.rs:1:\nlost\nstack backtrace:\n 0: x\n";
        assert_eq!(first_panic(output), "\n    thread 'a' panicked at a.rs:1:\n    lost");
    }

    #[test]
    fn a_missing_report_is_an_error() {
        assert!(count("", &Skips(String::new())).is_err());
    }
}
