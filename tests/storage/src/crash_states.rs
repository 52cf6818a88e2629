//! Runs workloads and checks the disk states that a crash can leave. Each state is recovered, checked, and recovered
//! again after a worst-case power cut. Some recoveries are themselves interrupted, and some recovered logs are
//! truncated.

use crate::examine::{Examined, examine};
use crate::history::{End, Expectation};
use crate::workload::{Incarnation, options, run_incarnation};
use crate::{divergence, fates, stale};
use engine::{FlushMode, StoreOptions, WritePath};
use runtime::sim::{CrashPoint, DiskImage, Fate, FaultKind, Faults, MILLION, Moment};
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Incarnations per store. Each starts from a crash state of the previous one.
const INCARNATIONS: u64 = 3;
/// States checked per incarnation.
const STATES_PER_INCARNATION: usize = 200;
/// One in this many recoveries is interrupted, and one in this many finds a stale batch after the end of the log.
const EXTRA_CHECK_ONE_IN: u64 = 3;
/// One in this many recovered logs is truncated.
const TRUNCATION_ONE_IN: u64 = 20;
/// Message numbers reserved per incarnation.
const NUMBERS_PER_INCARNATION: u32 = 10_000;

/// The behavior of the simulated disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disks {
    /// Syncs work, but can fail in a quarter of the seeds.
    Honest,
    /// Syncs have no effect, which the check must detect.
    Lying,
}

/// Identifies a state by its seed, incarnation and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StateId {
    pub(crate) seed: u64,
    pub(crate) incarnation: u64,
    pub(crate) number: usize,
}

impl fmt::Display for StateId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.seed, self.incarnation, self.number)
    }
}

impl std::str::FromStr for StateId {
    type Err = String;

    fn from_str(text: &str) -> Result<StateId, String> {
        let wrong = || format!("invalid state {text:?}: expected SEED:INCARNATION:NUMBER");
        let mut parts = text.split(':').map(|part| part.parse::<u64>().map_err(|_| wrong()));
        let mut next = || parts.next().unwrap_or_else(|| Err(wrong()));
        Ok(StateId {
            seed: next()?,
            incarnation: next()?,
            number: usize::try_from(next()?).map_err(|_| wrong())?,
        })
    }
}

/// Which states of a seed are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    All,
    UntilFirstFailure,
    Only(StateId),
}

impl Extent {
    fn includes(self, id: StateId, totals: &Totals) -> bool {
        match self {
            Extent::All => true,
            Extent::UntilFirstFailure => totals.failures.is_empty(),
            Extent::Only(only) => only == id && totals.failures.is_empty(),
        }
    }
}

/// Statistics of the checked states.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) seeds: u64,
    /// States by kind.
    pub(crate) states: BTreeMap<&'static str, u64>,
    /// Messages that had to survive, summed over all states.
    pub(crate) required: u64,
    /// Messages that were found.
    pub(crate) found: u64,
    /// States that lost messages which were not guaranteed to survive.
    pub(crate) shortened: u64,
    pub(crate) failures: Vec<String>,
}

impl Totals {
    pub(crate) fn count(&self) -> u64 {
        self.states.values().sum()
    }

    pub(crate) fn add(&mut self, other: Totals) {
        self.seeds += other.seeds;
        for (kind, count) in other.states {
            *self.states.entry(kind).or_default() += count;
        }
        self.required += other.required;
        self.found += other.found;
        self.shortened += other.shortened;
        self.failures.extend(other.failures);
    }

    fn state(&mut self, kind: &'static str) {
        *self.states.entry(kind).or_default() += 1;
    }
}

/// A crash: its point in the incarnation, and the outcome of each unsynced change.
#[derive(Clone, Debug)]
pub(crate) struct Crash {
    point: usize,
    /// `None`: the process is killed.
    pub(crate) fates: Option<Vec<Fate>>,
}

impl Crash {
    fn end(&self) -> End {
        match self.fates {
            None => End::Killed,
            Some(_) => End::PowerCut,
        }
    }

    pub(crate) fn disk(&self, incarnation: &Incarnation) -> DiskImage {
        let point = &incarnation.points[self.point].at;
        match &self.fates {
            None => point.killed(),
            Some(fates) => point.cut(fates),
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.fates {
            None => write!(f, "killed at moment {}", self.point),
            Some(fates) => write!(f, "power cut at moment {}, unsynced changes {fates:?}", self.point),
        }
    }
}

/// The seeds cover both flush modes with both write paths.
pub(crate) fn options_of(seed: u64) -> StoreOptions {
    let flush = if seed.is_multiple_of(2) {
        FlushMode::Sync
    } else {
        FlushMode::Async
    };
    StoreOptions {
        write_path: if seed % 16 >= 8 {
            WritePath::Buffered
        } else {
            WritePath::Auto
        },
        // The smallest cache makes the consume queues move their runs to scratch files.
        queue_cache_bytes: if seed % 3 == 2 { 64 << 10 } else { 1 },
        ..options(flush)
    }
}

/// Checks the states of one seed that `extent` selects.
pub(crate) fn run_seed(seed: u64, disks: Disks, extent: Extent) -> Totals {
    let mut totals = Totals {
        seeds: 1,
        ..Totals::default()
    };
    let options = options_of(seed);
    let flush = options.flush;
    let faults = match disks {
        Disks::Lying => Faults::none().with(FaultKind::LyingSync, MILLION),
        Disks::Honest if seed % 8 >= 6 => Faults::none().with(FaultKind::SyncError, MILLION / 50),
        Disks::Honest => Faults::none(),
    };
    let mut random = fastrand::Rng::with_seed(seed);
    let mut start: (Option<DiskImage>, Expectation) = (None, Expectation::default());
    for incarnation_number in 0..INCARNATIONS {
        let first = u32::try_from(incarnation_number).unwrap_or(0) * NUMBERS_PER_INCARNATION + 1;
        let (disk, baseline) = start;
        let finished = catch(|| run_incarnation(random.u64(..), disk, baseline, &options, &faults, first));
        let incarnation = match finished {
            Ok(incarnation) => incarnation,
            Err(reason) => {
                totals
                    .failures
                    .push(format!("seed {seed}, incarnation {incarnation_number}: {reason}"));
                return totals;
            }
        };
        let crashes = crashes(&incarnation, &mut random);
        for (number, crash) in crashes.iter().enumerate() {
            let id = StateId {
                seed,
                incarnation: incarnation_number,
                number,
            };
            let salt = random.u64(..);
            if extent.includes(id, &totals) {
                let check = || check_state(&incarnation, crash, &options, (flush, &faults), salt, &mut totals);
                if let Err(reason) = catch(check) {
                    totals.failures.push(format!("state {id} ({crash}): {reason}"));
                }
            }
        }
        let next = &crashes[random.usize(..crashes.len())];
        let expectation = incarnation.history.expectation(incarnation.points[next.point].events);
        start = (
            Some(next.disk(&incarnation)),
            expectation.after(end_of(next, flush, &faults)),
        );
    }
    totals
}

/// After a failed sync the kernel discards unwritten pages, so with async flush a kill can lose data like a power cut.
fn end_of(crash: &Crash, flush: FlushMode, faults: &Faults) -> End {
    let forgets = faults.get(FaultKind::SyncError) > 0 && flush == FlushMode::Async;
    if forgets { End::PowerCut } else { crash.end() }
}

/// Selects the distinct crashes to check for one incarnation.
pub(crate) fn crashes(incarnation: &Incarnation, random: &mut fastrand::Rng) -> Vec<Crash> {
    let mut found = Vec::new();
    let last = incarnation.points.len() - 1;
    for (point, moment) in incarnation.points.iter().enumerate() {
        match moment.at.moment {
            Moment::Changed if point < last => found.push(Crash { point, fates: None }),
            _ => {
                let fates = fates::all(&moment.at.unsynced(), random);
                found.extend(fates.into_iter().map(|fates| Crash {
                    point,
                    fates: Some(fates),
                }));
            }
        }
    }
    random.shuffle(&mut found);
    found.truncate(STATES_PER_INCARNATION);
    found
}

fn check_state(
    incarnation: &Incarnation,
    crash: &Crash,
    options: &StoreOptions,
    (flush, faults): (FlushMode, &Faults),
    salt: u64,
    totals: &mut Totals,
) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(salt);
    let expectation = incarnation.history.expectation(incarnation.points[crash.point].events);
    let end = end_of(crash, flush, faults);
    let interrupts = random.u64(..EXTRA_CHECK_ONE_IN) == 0;
    let kind = match crash.end() {
        End::Killed => "killed",
        End::PowerCut => "power cut",
    };
    let first = examine(crash.disk(incarnation), options, interrupts, false)?;
    totals.state(kind);
    totals.found += first.contents.messages.len() as u64;
    totals.shortened += u64::from(first.contents.messages.len() < expectation.messages.len());
    totals.required += check(&expectation, end, &first)?;
    // Data that a recovery has exposed must survive any later power cut.
    let again = examine(first.left.cut(&[]), options, false, true).map_err(in_second)?;
    totals.state("power cut after recovery");
    if again.contents != first.contents {
        return Err(format!(
            "a second recovery found different contents: {}",
            first.contents.difference(&again.contents)
        ));
    }
    if random.u64(..EXTRA_CHECK_ONE_IN) == 0 {
        check_stale_batch(&first, options, totals)
            .map_err(|error| format!("with a stale batch after the end: {error}"))?;
    }
    if interrupts && let Some((disk, how)) = interrupt_recovery(&first.moments, &mut random) {
        // A power cut may have interrupted the first recovery.
        let third = examine(disk, options, false, false).map_err(|error| format!("after {how}: {error}"))?;
        totals.state("power cut during recovery");
        check(&expectation, End::PowerCut, &third).map_err(|error| format!("after {how}: {error}"))?;
    }
    if random.u64(..TRUNCATION_ONE_IN) == 0
        && divergence::check(&first, options, &mut random).map_err(|error| format!("in a truncated log: {error}"))?
    {
        totals.state("truncated after divergence");
    }
    Ok(())
}

/// Recovery must ignore a stale batch after the end of the log, even if its checksums are valid.
fn check_stale_batch(first: &Examined, options: &StoreOptions, totals: &mut Totals) -> Result<(), String> {
    let mut disk = first.left.killed();
    if !stale::plant(&mut disk, first.contents.min, first.contents.end)? {
        return Ok(());
    }
    let found = examine(disk, options, false, false)?;
    totals.state("stale batch after the end");
    if found.contents == first.contents {
        return Ok(());
    }
    Err(format!(
        "recovery found different contents: {}",
        first.contents.difference(&found.contents)
    ))
}

fn in_second(error: String) -> String {
    format!("in the second recovery: {error}")
}

fn check(expectation: &Expectation, end: End, examined: &Examined) -> Result<u64, String> {
    let contents = &examined.contents;
    expectation.check(end, contents.min, &contents.messages, &contents.metadata)
}

/// Returns the disk after a power cut at a random point of a recovery, and a description.
pub(crate) fn interrupt_recovery(moments: &[CrashPoint], random: &mut fastrand::Rng) -> Option<(DiskImage, String)> {
    let at = random.usize(..moments.len().max(1));
    let point = moments.get(at)?;
    let all = fates::all(&point.unsynced(), random);
    let fates = random.choice(all)?;
    let how = format!("a power cut at moment {at} of the recovery, unsynced changes {fates:?}");
    Some((point.cut(&fates), how))
}

/// Converts a panic of the engine into a failure.
pub(crate) fn catch<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("panicked: {}", text.unwrap_or_default()))
    })
}
