//! Decides whether the servers have levelled off.

use super::MIB;
use super::usage::Usage;

/// Two periods of a run. Each sample has the usage of every server, in the same order.
pub(crate) struct Growth<'a> {
    early: &'a [Vec<Usage>],
    late: &'a [Vec<Usage>],
    findings: Vec<String>,
}

impl<'a> Growth<'a> {
    pub(crate) fn between(early: &'a [Vec<Usage>], late: &'a [Vec<Usage>]) -> Growth<'a> {
        let findings = Vec::new();
        Growth { early, late, findings }
    }

    /// Checks a value of each server.
    pub(crate) fn check(&mut self, what: &str, value: fn(&Usage) -> u64, allowed: fn(u64) -> u64) {
        for (server, Usage { name, .. }) in self.early[0].iter().enumerate() {
            self.compare(&format!("{name}: {what}"), |sample| value(&sample[server]), allowed);
        }
    }

    /// The least late value is compared with the greatest early one, so that a sample taken just before a periodic
    /// cleanup does not count as growth.
    fn compare(&mut self, what: &str, value: impl Fn(&Vec<Usage>) -> u64, allowed: fn(u64) -> u64) {
        let before = self.early.iter().map(&value).max().unwrap();
        let after = self.late.iter().map(&value).min().unwrap();
        if after > allowed(before) {
            self.findings.push(format!("{what} grew from {before} to {after}"));
        }
    }

    pub(crate) fn check_resident_memory(&mut self) {
        self.check(
            "memory",
            |usage| usage.resident,
            |before| before + before / 10 + 4 * MIB,
        );
    }

    /// Checks the resources that level off even in a short run.
    pub(crate) fn check_leaks(&mut self) {
        self.check("groups", |usage| usage.groups, |before| before);
        self.check("metric series", |usage| usage.series, |before| before + before / 10);
        self.check(
            "other descriptors",
            |usage| usage.other_descriptors,
            |before| before + 16,
        );
        self.check("other files", |usage| usage.other_files, |before| before + 16);
        let (logged, allowed) = (
            |usage: &Usage| usage.logged_per_session,
            |before| before + before / 4 + 100,
        );
        self.check("logged bytes per session", logged, allowed);
        // A slave logs little, so a change of roles could hide the growth of each broker.
        self.compare(
            "all servers: logged bytes per session",
            |sample| sample.iter().map(logged).sum(),
            allowed,
        );
    }

    /// Checks the resources that level off once retention deletes as much as the clients send.
    pub(crate) fn check_segments(&mut self) {
        self.check("descriptors", |usage| usage.descriptors, |before| before + 16);
        self.check("files", |usage| usage.files, |before| before + before / 4);
        // Each of two shards can begin another consume queue file.
        self.check(
            "stored bytes",
            |usage| usage.stored,
            |before| before + before / 4 + 32 * MIB,
        );
    }

    pub(crate) fn assert_none(self) {
        assert!(self.findings.is_empty(), "{}", self.findings.join("\n"));
    }
}
