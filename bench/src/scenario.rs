//! Scenarios: a single run, a comparison of brokers in rounds, or a search over increasing rates.

mod comparison;
mod sweep;

use crate::error::Error;
use crate::load::mix::MixOptions;
use crate::load::mix::added::Added;
use crate::load::plan::{Plan, ReadFrom};
use crate::measure::lag::Lag;
use crate::monitor::{self, Progress};
use crate::options::Options;
use crate::report::machine::{COMMIT, Machine, brokers};
use crate::report::summary::Origin;
use crate::report::{Entry, Findings};
use crate::run::run;
use crate::self_test;
use sweep::Goal;

/// The rate search of the production mix ends when a passing and a failing rate differ by at most this fraction.
const MIX_PRECISION: f64 = 0.05;

/// The workload of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mode {
    Produce,
    /// Consumes messages from other producers, or a backlog.
    Consume {
        /// Start at the oldest message.
        from_first: bool,
    },
    /// Sends and consumes. The primary latency is from the scheduled send time to arrival at the consumer.
    EndToEnd,
    /// Sends and consumes. The primary latency is the send latency.
    Mixed,
    /// Consumes a backlog at maximum speed, while sending at `--rate` if it is given.
    CatchUp {
        /// Messages to send first; 0 uses the existing backlog.
        backlog: u64,
    },
    /// The production mix: sends while three groups consume, one of them with the given lag. The primary latency is end
    /// to end.
    Mix(Lag),
}

impl Mode {
    /// Returns the name shown in results.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Mode::Produce => "produce",
            Mode::Consume { .. } => "consume",
            Mode::EndToEnd => "e2e",
            Mode::Mixed => "mixed",
            Mode::CatchUp { .. } => "catch-up",
            Mode::Mix(_) => "mix",
        }
    }

    fn sends(self, options: &Options) -> bool {
        match self {
            Mode::Produce | Mode::EndToEnd | Mode::Mixed | Mode::Mix(_) => true,
            Mode::Consume { .. } => false,
            Mode::CatchUp { .. } => options.pace.rate > 0.0,
        }
    }

    fn lag(self) -> Option<Lag> {
        match self {
            Mode::Mix(lag) => Some(lag),
            _ => None,
        }
    }

    fn reads(self) -> Option<ReadFrom> {
        match self {
            Mode::Produce => None,
            Mode::Consume { from_first: true } => Some(ReadFrom::Begin),
            Mode::Consume { from_first: false } | Mode::EndToEnd | Mode::Mixed | Mode::Mix(_) => Some(ReadFrom::End),
            Mode::CatchUp { .. } => Some(ReadFrom::Backlog),
        }
    }
}

/// Runs a workload against one broker, or against several in rounds.
///
/// # Errors
/// When a run fails.
pub fn measure(mode: Mode, options: &Options) -> Result<Findings, Error> {
    let origin = origin(options)?;
    let (entries, comparison) = if options.output.against.is_empty() {
        (vec![one(mode, options, mode.name())?], None)
    } else {
        let (entries, comparison) = comparison::rounds(mode, options)?;
        (entries, Some(comparison))
    };
    Ok(Findings {
        entries,
        comparison,
        sweep: None,
        leftovers: Vec::new(),
        origin,
    })
}

/// Searches for the highest rate at which the objectives are met.
///
/// # Errors
/// When a run fails.
pub fn sweep(options: &Options, from: f64, precision: f64) -> Result<Findings, Error> {
    let goal = Goal {
        mode: Mode::Produce,
        from,
        precision,
        time_limit: None,
    };
    search(options, goal)
}

/// Runs the production mix at a fixed rate, or searches for its highest rate. However it ends, it then deletes the topics
/// and groups that it has created.
///
/// # Errors
/// When the options do not apply to the mix, or a run fails.
pub fn mix(mix: &MixOptions) -> Result<Findings, Error> {
    let options = mix.run_options()?;
    options.check()?;
    let added = Added::find(&options)?;
    let findings = run_mix(mix, &options);
    let leftovers = added.delete();
    // An error of the run must not hide them.
    leftovers.iter().for_each(|text| monitor::warn(text));
    findings.map(|findings| Findings { leftovers, ..findings })
}

fn run_mix(mix: &MixOptions, options: &Options) -> Result<Findings, Error> {
    let mode = Mode::Mix(mix.lag());
    if !mix.search {
        return measure(mode, options);
    }
    let goal = Goal {
        mode,
        from: options.pace.rate,
        precision: MIX_PRECISION,
        time_limit: Some(mix.time_limit()),
    };
    search(options, goal)
}

fn search(options: &Options, goal: Goal) -> Result<Findings, Error> {
    let origin = origin(options)?;
    let (entries, sweep) = sweep::find_knee(options, goal)?;
    Ok(Findings {
        entries,
        comparison: None,
        sweep: Some(sweep),
        leftovers: Vec::new(),
        origin,
    })
}

/// Executes one run of a workload.
fn one(mode: Mode, options: &Options, name: &str) -> Result<Entry, Error> {
    let verifies = options.checks.verify;
    if verifies && !mode.sends(options) {
        return Err(Error::Arguments(
            "--verify checks only messages that this run sends; use it with produce, e2e or mixed".to_owned(),
        ));
    }
    let progress = Progress::of(&options.output, name);
    if let Mode::CatchUp { backlog } = mode {
        if options.grpc.proxy.is_some() {
            return Err(Error::Arguments(
                "catch-up does not support --grpc; use consume --from-first --quantity N".to_owned(),
            ));
        }
        fill_backlog(options, backlog, &progress)?;
    }
    let plan = Plan {
        options: options.clone(),
        sends: mode.sends(options),
        reads: mode.reads(),
        verifies,
        lag: mode.lag(),
    };
    let mut measured = run(plan, progress)?;
    measured.delivery_is_primary = matches!(mode, Mode::EndToEnd | Mode::Mix(_));
    Ok(Entry {
        name: name.to_owned(),
        mode: mode.name(),
        options: options.clone(),
        measured,
    })
}

/// Sends the messages that a catch-up run will read.
fn fill_backlog(options: &Options, backlog: u64, progress: &Progress) -> Result<(), Error> {
    if backlog == 0 {
        return Ok(());
    }
    let mut before = options.clone();
    before.quantity = backlog;
    before.pace.rate = 0.0;
    before.pace.open_loop = false;
    before.duration = None;
    before.depth = before.depth.max(8);
    let plan = Plan {
        options: before,
        sends: true,
        reads: None,
        verifies: false,
        lag: None,
    };
    let filled = run(plan, progress.clone())?;
    match filled.total.causes().next() {
        None => Ok(()),
        Some((cause, count)) => Err(Error::Backlog {
            count,
            cause: cause.to_owned(),
        }),
    }
}

fn origin(options: &Options) -> Result<Origin, Error> {
    let ceilings = options
        .output
        .self_test
        .as_deref()
        .map(self_test::measure)
        .transpose()?;
    let mut versions = brokers(&options.namesrv);
    for target in &options.output.against {
        versions.extend(brokers(&target.namesrv));
    }
    Ok(Origin {
        machine: Machine::here(),
        commit: COMMIT,
        brokers: versions,
        command: std::env::args().collect(),
        ceilings,
    })
}
