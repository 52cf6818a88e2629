//! Counts the results in nextest's JUnit report, and separates skipped tests from failed ones.

use crate::tally::Tally;
use roxmltree::{Document, Node};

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
        let skip = skips
            .entries()
            .find_map(|(test, reason)| (test == name).then_some(reason));
        tally.add(Tally::of_test(&name, failure, skip, &output));
    }
    Ok(tally)
}

fn children<'a, 'text>(node: Node<'a, 'text>, tags: [&str; 2]) -> impl Iterator<Item = Node<'a, 'text>> {
    node.children()
        .filter(move |child| tags.contains(&child.tag_name().name()))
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
    fn a_missing_report_is_an_error() {
        assert!(count("", &Skips(String::new())).is_err());
    }
}
