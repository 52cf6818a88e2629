//! Records the suites of `cargo xtask test --all` that have passed, so that an interrupted run can continue.

use crate::run;
use crate::tally::Tally;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, DefaultHasher, Hash as _, Hasher as _, RandomState};
use std::io::ErrorKind;
use std::path::Path;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The value of [`sources`] that the results apply to.
    sources: String,
    /// A continued run keeps its seeds, so that repeating it cannot hide a failure.
    seed: u32,
    /// The tally and the seconds of each suite. A name includes the suite's seed and length.
    finished: BTreeMap<String, (Tally, u64)>,
}

impl Progress {
    /// Continues the recorded run if it has the same sources.
    pub(super) fn open(file: &Path, sources: String, seed: Option<u32>) -> Result<Progress, String> {
        let recorded: Option<Progress> = match std::fs::read(file) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| format!("failed to parse {}: {error}; fix: delete it", file.display()))?,
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(run::failed_to("read", file)(error)),
        };
        let recorded = recorded.filter(|recorded| recorded.sources == sources);
        let mut progress = recorded.unwrap_or_else(|| Progress {
            sources,
            seed: (RandomState::new().hash_one(()) >> 32) as u32,
            finished: BTreeMap::new(),
        });
        progress.seed = seed.unwrap_or(progress.seed);
        println!("testing {} with --seed {}", progress.sources, progress.seed);
        Ok(progress)
    }

    pub(super) fn seed(&self) -> u32 {
        self.seed
    }

    pub(super) fn finished(&self, suite: &str) -> Option<(Tally, u64)> {
        self.finished.get(suite).cloned()
    }

    /// A suite that has failed, or has skipped all its tests, runs again the next time.
    pub(super) fn record(&mut self, file: &Path, suite: &str, result: &(Tally, u64)) -> Result<(), String> {
        if result.0.failed.is_empty() && result.0.passed > 0 {
            self.finished.insert(suite.to_owned(), result.clone());
        }
        let text = serde_json::to_vec_pretty(self).expect("all keys are strings");
        let temporary = file.with_extension("new");
        let written = std::fs::write(&temporary, text).and_then(|()| std::fs::rename(&temporary, file));
        written.map_err(run::failed_to("write", file))
    }
}

/// Identifies the commit and any uncommitted changes.
pub(super) fn sources() -> Result<String, String> {
    let commit = run::output("git", &["rev-parse", "--short=12", "HEAD"])?
        .trim()
        .to_owned();
    let changes = run::output("git", &["diff", "--no-ext-diff", "--binary", "HEAD"])?;
    // A new file in the root directory is more likely the log of this run than a source.
    let untracked = run::output("git", &["ls-files", "-z", "--others", "--exclude-standard", "*/*"])?;
    if changes.is_empty() && untracked.is_empty() {
        return Ok(commit);
    }
    let mut hasher = DefaultHasher::new();
    changes.hash(&mut hasher);
    for name in untracked.split_terminator('\0') {
        (name, std::fs::read(run::workspace().join(name)).ok()).hash(&mut hasher);
    }
    Ok(format!("{commit} and changes {:016x}", hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_passed_suites_of_the_same_sources_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("progress.json");
        let open = |sources: &str, seed| Progress::open(&file, sources.to_owned(), seed).unwrap();
        let (mut first, passed) = (open("one", Some(7)), (Tally::one_passed(), 3));
        let mut partly_failed = Tally::one_failed("b", "lost");
        partly_failed.add(Tally::one_passed());
        first.record(&file, "a", &passed).unwrap();
        first.record(&file, "b", &(partly_failed, 1)).unwrap();
        first.record(&file, "c", &(Tally::default(), 1)).unwrap();

        let continued = open("one", None);
        assert_eq!(continued.seed(), 7);
        assert_eq!(
            ["a", "b", "c"].map(|suite| continued.finished(suite)),
            [Some(passed), None, None]
        );
        assert_eq!(open("two", None).finished("a"), None);
    }
}
