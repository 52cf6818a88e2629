//! Verifies the key index: its pages, and its entries against the log.
//!
//! Runs may legitimately have extra entries. Entries of expired messages remain until a merge drops them. An entry can
//! be duplicated, because recovery reindexes messages that no manifest covers. Entries can also belong to messages that
//! were truncated before they were durable; newer records now occupy those positions.

use super::super::files::Error;
use super::super::findings::Part;
use super::super::key_pages::KeyRuns;
use super::super::key_sums::{Covered, KeySums};
use super::super::walk::{LogWalk, Step};
use super::{RunError, Verify};
use engine::inspect::{Checkpoint, KeyEntry, KeyManifest, Metadata, RecordKind, key_entries_of};
use mqadmin::output::counted;
use protocol::message::record::RecordView;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Maximum number of entries compared individually in one pass. This bounds memory use, and equals the number of
/// entries that recovery can reindex.
const ENTRIES_AT_ONCE: usize = 1 << 20;

/// The expected entries and the record times for a part of the log.
#[derive(Debug)]
struct Expected {
    /// Each expected entry, and whether it was found in a run.
    entries: BTreeMap<KeyEntry, bool>,
    /// Position and store time in seconds of each record, in log order.
    records: Vec<(u64, i64)>,
    /// The covered positions, excluding corrupt ranges found while reading.
    covered: Covered,
    from: u64,
    to: u64,
}

/// Key index entries that match no message.
#[derive(Debug, Default)]
struct Strays {
    count: u64,
    first: Option<(PathBuf, u64)>,
}

impl Strays {
    fn add(&mut self, run: &Path, entry: KeyEntry) {
        self.count += 1;
        self.first.get_or_insert_with(|| (run.to_owned(), entry.position));
    }
}

impl Expected {
    fn is_full(&self) -> bool {
        self.entries.len().max(self.records.len()) >= ENTRIES_AT_ONCE
    }

    fn record(&mut self, sums: &KeySums, kind: RecordKind, position: u64, bytes: &[u8]) {
        let last = position + (bytes.len() as u64).saturating_sub(1);
        if position < self.from || !(sums.differ_at(position) || sums.differ_at(last)) {
            return;
        }
        match kind {
            RecordKind::Message => {
                let Ok(record) = RecordView::decode(bytes) else { return };
                self.records.push((position, record.store_timestamp.div_euclid(1000)));
                if self.covered.holds(position) {
                    let entries = key_entries_of(&record, position);
                    self.entries.extend(entries.map(|entry| (entry, false)));
                }
            }
            RecordKind::Metadata => {
                let time = Metadata::decode(bytes).map(|metadata| metadata.wall_clock_ms.div_euclid(1000));
                self.records.extend(time.map(|second| (position, second)));
            }
            RecordKind::Seal => {}
        }
    }

    /// Whether an entry may refer to a message removed by log truncation. This is the case if the record now at its
    /// position is newer than the entry.
    fn may_be_cut(&self, entry: KeyEntry) -> bool {
        let after = self
            .records
            .partition_point(|(position, _)| *position <= entry.position);
        let there = after.checked_sub(1).and_then(|at| self.records.get(at));
        there.is_some_and(|(_, second)| i64::from(entry.second) < *second)
    }

    /// Matches an entry from a key index run against the expected entries.
    fn match_entry(&mut self, covered: &Covered, run: &Path, entry: KeyEntry, strays: &mut Strays) {
        if !(self.from..self.to).contains(&entry.position) || !covered.holds(entry.position) {
            return;
        }
        if let Some(is_there) = self.entries.get_mut(&entry) {
            *is_there = true;
        } else if !self.may_be_cut(entry) {
            strays.add(run, entry);
        }
    }

    /// Describes the expected entries that were not found, if any.
    fn lacking(&self, covered: &Covered) -> Option<String> {
        let lacking = self.entries.iter().filter(|(_, is_there)| !**is_there);
        let positions = lacking.map(|(entry, _)| entry.position);
        let positions = positions.filter(|position| covered.holds(*position));
        let count = positions.clone().count();
        let (first, last) = (positions.clone().min()?, positions.max()?);
        Some(format!(
            "the key index lacks {} for the messages at {first} to {last}",
            counted(count, "entry")
        ))
    }
}

impl Verify<'_> {
    fn key_dir(&self) -> PathBuf {
        self.files.shard_dir(self.shard).join("index")
    }

    /// Returns the log positions that the key index must cover, based on the manifest read before the log scan. A
    /// running broker can only extend this coverage.
    pub(super) fn covered_keys(&self, checkpoint: Option<&Checkpoint>) -> Result<Covered, RunError> {
        let manifest = super::key_pages::manifest(&self.key_dir(), self.shard)?.and_then(Result::ok);
        let mut covered = manifest.as_ref().map_or_else(Covered::default, Covered::by);
        // Recovery does not index ranges marked corrupt, even if they are now readable.
        for corruption in checkpoint.map_or(&[][..], |checkpoint| &checkpoint.damage) {
            covered.exclude(corruption);
        }
        Ok(covered)
    }

    pub(super) fn key_index(&mut self, checkpoint: Option<&Checkpoint>) -> Result<(), RunError> {
        let mut findings = Vec::new();
        if let Some(runs) = KeyRuns::open(&self.key_dir(), self.shard, &mut findings)? {
            let covered = self.still_covered(&self.covered, &runs.manifest)?;
            let (mut sums, mut entries) = (std::mem::take(&mut self.key_sums), 0);
            let checked = runs.check(&mut findings, &mut |_run, entry| {
                if covered.holds(entry.position) {
                    entries += 1;
                    sums.take(entry);
                }
            })?;
            (self.counts.key_pages, self.counts.index_entries) = (checked.pages, entries);
            // With a corrupt run, all of its entries would be reported as missing.
            if checked.is_whole {
                self.keys_one_by_one(&sums, checkpoint, &mut findings)?;
            }
        }
        for (path, reason) in findings {
            self.found_in_file(Part::KeyIndex, &path, &reason)?;
        }
        Ok(())
    }

    /// Removes from the coverage any positions that retention has deleted in the meantime. The run files were opened
    /// before this call, so they can lack only entries that were already deleted.
    fn still_covered(&self, covered: &Covered, manifest: &KeyManifest) -> Result<Covered, Error> {
        let min = self.files.log(self.shard)?.min().unwrap_or(self.counts.end);
        let mut covered = covered.clone();
        covered.narrow(manifest, &(min..self.counts.end));
        Ok(covered)
    }

    /// Compares entries individually in the ranges whose checksums differ, and stops after the first pass that finds a
    /// problem.
    fn keys_one_by_one(
        &self,
        sums: &KeySums,
        checkpoint: Option<&Checkpoint>,
        findings: &mut Vec<(PathBuf, String)>,
    ) -> Result<(), RunError> {
        let mut next = sums.differing_from(0);
        while let Some(from) = next {
            let mut expected = self.expected(sums, from, checkpoint)?;
            let Some(runs) = KeyRuns::open(&self.key_dir(), self.shard, findings)? else {
                return Ok(());
            };
            let covered = self.still_covered(&expected.covered, &runs.manifest)?;
            let mut strays = Strays::default();
            let checked = runs.check(findings, &mut |run, entry| {
                if sums.differ_at(entry.position) {
                    expected.match_entry(&covered, run, entry, &mut strays);
                }
            })?;
            if !checked.is_whole {
                return Ok(());
            }
            let problems = self.problems(&expected, &covered, strays, sums.count_differing_from(expected.to));
            next = problems.is_empty().then(|| sums.differing_from(expected.to)).flatten();
            findings.extend(problems);
        }
        Ok(())
    }

    /// Describes the problems in the compared entries. `more` is the number of differing ranges not yet compared.
    fn problems(&self, expected: &Expected, covered: &Covered, strays: Strays, more: usize) -> Vec<(PathBuf, String)> {
        let lacking = expected.lacking(covered).map(|reason| (self.key_dir(), reason));
        let mut problems: Vec<(PathBuf, String)> = lacking.into_iter().collect();
        if let Some((run, position)) = strays.first {
            let count = counted(strays.count, "entry");
            let reason = format!(
                "the key index has {count} matching no key of the indexed message; the first points to {position}"
            );
            problems.push((run, reason));
        }
        if !problems.is_empty() && more > 0 {
            let from = expected.to;
            let reason = format!("{more} more log ranges from {from} on may also not match the index");
            problems.push((self.key_dir(), reason));
        }
        problems
    }

    /// Rereads the mismatching ranges starting at `from`, up to the memory limit, and collects their expected entries.
    fn expected(&self, sums: &KeySums, from: u64, checkpoint: Option<&Checkpoint>) -> Result<Expected, RunError> {
        let mut walk = LogWalk::new(
            self.files.log(self.shard)?,
            self.shard,
            &self.files.description,
            checkpoint,
        );
        let mut expected = Expected {
            entries: BTreeMap::new(),
            records: Vec::new(),
            covered: self.covered.clone(),
            from,
            to: u64::MAX,
        };
        while let Some(next) = sums.differing_from(walk.position().max(from)) {
            if expected.is_full() {
                expected.to = walk.position();
                break;
            }
            walk.skip_to_segment_of(next);
            match walk.step()? {
                Step::Batch(batch) => walk.records::<RunError>(&batch, |kind, position, bytes| {
                    expected.record(sums, kind, position, bytes);
                    Ok(())
                })?,
                Step::Corrupt(range) => expected.covered.exclude(&(range.from..range.to)),
                Step::End(end) => {
                    expected.covered.exclude(&(end.position..u64::MAX));
                    break;
                }
            }
        }
        Ok(expected)
    }
}
