//! Checks a broker's tiered storage. A broker without it reports none of these statistics.

use super::{Finding, error, warning};
use indicatif::HumanBytes;
use std::collections::BTreeMap;

/// How long the bucket may be behind, in addition to twice the time for which the broker collects messages.
const BACKLOG_MS: u64 = 120_000;

pub(super) fn findings(about: &str, statistics: &BTreeMap<String, String>) -> Vec<Finding> {
    let number = |key: &str| {
        statistics
            .get(key)
            .and_then(|text| text.parse::<u64>().ok())
            .unwrap_or(0)
    };
    let (backlog, backlog_ms) = (
        HumanBytes(number("tieredStoreBacklogBytes")),
        number("tieredStoreBacklogMillis"),
    );
    let is_late = backlog_ms > BACKLOG_MS + 2 * number("config.tieredStoreGroupCommitTimeout");
    let (seconds, mut findings) = (backlog_ms / 1000, Vec::new());
    if let Some(reason) = statistics.get("tieredStoreUploadError") {
        let cause =
            format!("it fails to write to tiered storage, with a backlog of {backlog} and {seconds} s: {reason}");
        let fix = "check the bucket and its credentials; the broker retries, and keeps its log until the disk is full";
        let finding = warning("tiered_upload_failing", about, cause, fix).error_if(is_late || reason.contains("fix:"));
        findings.push(
            finding
                .with("backlog", backlog)
                .with("seconds", seconds)
                .with("error", reason),
        );
    } else if is_late {
        let cause = format!("tiered storage has a backlog of {backlog} and {seconds} s");
        let fix = "check the bucket's speed and the slaves, or raise tieredStoreUploadConcurrency";
        findings.push(
            warning("tiered_backlog", about, cause, fix)
                .with("backlog", backlog)
                .with("seconds", seconds),
        );
    }
    if let Some(reason) = statistics.get("tieredStoreReadError") {
        let cause = format!("consumers of tiered messages are waiting: {reason}");
        let fix = "check the bucket and its credentials; consumers retry and skip nothing";
        findings.push(error("tiered_read_failing", about, cause, fix).with("error", reason));
    }
    if let Some(reason) = statistics.get("tieredStoreDamage") {
        let count = number("tieredStoreDamagedObjects");
        let cause = format!("corrupt or missing objects in tiered storage: {count}, for example {reason}");
        let fix = "list them with mqstore tiered verify, and restore them from the bucket's versions or a copy";
        findings.push(
            error("tiered_objects_damaged", about, cause, fix)
                .with("count", count)
                .with("error", reason),
        );
    }
    if let bytes @ 1.. = number("tieredStoreDroppedBytes") {
        let cause = format!("it has deleted {} of its log without an upload", HumanBytes(bytes));
        let fix = "those messages are lost; add disk space, or set tieredStoreDropWhenDiskFull=false";
        findings.push(warning("tiered_data_dropped", about, cause, fix).with("bytes", HumanBytes(bytes)));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::doctor::finding::Severity;

    fn check(entries: &[(&str, &str)]) -> Vec<(&'static str, Severity)> {
        let statistics = entries
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let findings = findings("broker", &statistics.collect()).into_iter();
        findings.map(|finding| (finding.code, finding.severity)).collect()
    }

    #[test]
    fn a_failure_becomes_an_error_when_it_lasts_or_needs_an_operator() {
        let (late, failing) = (
            ("tieredStoreBacklogMillis", "200000"),
            ("tieredStoreUploadError", "timeout"),
        );
        assert_eq!(
            check(&[("tieredStoreBacklogMillis", "30000"), ("tieredStoreDroppedBytes", "0")]),
            []
        );
        assert_eq!(check(&[late, ("config.tieredStoreGroupCommitTimeout", "600000")]), []);
        assert_eq!(check(&[late]), [("tiered_backlog", Severity::Warning)]);
        assert_eq!(check(&[failing]), [("tiered_upload_failing", Severity::Warning)]);
        assert_eq!(check(&[late, failing]), [("tiered_upload_failing", Severity::Error)]);
        assert_eq!(
            check(&[("tieredStoreUploadError", "denied; fix: x")]),
            [("tiered_upload_failing", Severity::Error)]
        );
    }
}
