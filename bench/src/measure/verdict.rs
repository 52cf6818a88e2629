//! The result of `--verify`.

use checker::Report;
use runtime::Instant;
use serde::Serialize;
use std::collections::BTreeMap;

/// The result of verification.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// Messages that were sent.
    pub sent: u64,
    /// Sent messages that received `SEND_OK`.
    pub acknowledged: u64,
    /// Sent messages that did not receive `SEND_OK`.
    pub unknown: u64,
    /// Messages that were read back.
    pub read: u64,
    /// Acknowledged messages in the part of a queue that could not be read. They need not be lost.
    pub unverified: u64,
    /// Extra copies of messages. They are allowed only after a retried send.
    pub duplicates: u64,
    /// Violation counts by class.
    pub violations: BTreeMap<String, u64>,
    /// The first few violations of each class, with queue and offset.
    pub examples: Vec<String>,
    /// Queues that could not be read to their end.
    pub unread: Vec<String>,
    /// How long reading back and comparing took, in seconds.
    pub seconds: f64,
}

impl Verdict {
    pub(crate) fn of(report: &Report, unread: Vec<String>, began: Instant) -> Verdict {
        Verdict {
            sent: report.sent,
            acknowledged: report.acknowledged,
            unknown: report.unknown,
            read: report.reads,
            unverified: report.unseen,
            duplicates: report.duplicates.values().sum(),
            violations: report
                .violations
                .iter()
                .map(|(class, count)| (format!("{class:?}"), *count))
                .collect(),
            examples: report.examples.iter().map(ToString::to_string).collect(),
            unread,
            seconds: began.elapsed().as_secs_f64(),
        }
    }

    /// Whether all queues were read completely and no violation was found.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violations.is_empty() && self.unread.is_empty()
    }

    /// Formats the verdict for the report.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "{} sent, {} acknowledged, {} unknown, {} read back in {:.1} s: {}",
            self.sent,
            self.acknowledged,
            self.unknown,
            self.read,
            self.seconds,
            match (self.violations.is_empty(), self.unread.is_empty()) {
                (true, true) => "nothing lost, duplicated, reordered or modified".to_owned(),
                (true, false) => format!("INCOMPLETE, {} could not be checked", self.unverified),
                (false, _) => "FAILED".to_owned(),
            }
        )];
        lines.extend(
            self.violations
                .iter()
                .map(|(class, count)| format!("{count} x {class}")),
        );
        lines.extend(self.examples.iter().cloned());
        lines.extend(self.unread.iter().map(|queue| format!("not read: {queue}")));
        lines
    }
}
