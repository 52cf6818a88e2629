//! The command line.

use clap::{Parser, ValueEnum};
use runtime::sim::FaultKind;
use simulation::Options;
use simulation::operator::plan::Action;

/// Plays a whole cluster in a simulated world, seed after seed.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "simulate",
    after_help = "Examples:\n  simulate --seeds 2000           two thousand seeds from 0 on\n  simulate --from 77 --seeds 1    seed 77 alone\n  \
                  simulate --from 77 --seeds 1 --log    the same, and what the servers log\n  simulate --shrink 77            what of seed 77 is needed to fail"
)]
pub(crate) struct Arguments {
    /// How many seeds are played.
    #[arg(long, default_value_t = 100)]
    pub(crate) seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    pub(crate) from: u64,
    /// Stop after so many minutes, even if seeds are left.
    #[arg(long)]
    pub(crate) minutes: Option<f64>,
    /// Processes at a time; as many as there are CPUs if it is not given.
    #[arg(long)]
    pub(crate) jobs: Option<u64>,
    /// A kind of fault that never happens, for example PowerCut. May be given several times.
    #[arg(long = "off", value_parser = fault_kind)]
    pub(crate) off: Vec<FaultKind>,
    /// The share of the usual length of a seed.
    #[arg(long, default_value_t = 100)]
    pub(crate) length_percent: u64,
    /// Give each broker a slave; of some synchronous masters the disk is lost in the end, and the slave is read.
    #[arg(long)]
    pub(crate) replicated: bool,
    /// Give each broker name two brokers, of which controllers elect the master.
    #[arg(long, conflicts_with = "replicated")]
    pub(crate) elected: bool,
    /// Also consumers that pop, timers, and transactions.
    #[arg(long)]
    pub(crate) waiting: bool,
    /// Run one broker group with every message type while an operator changes, wipes, restores and elects.
    #[arg(long, conflicts_with_all = ["replicated", "elected", "waiting", "canary"])]
    pub(crate) operator: bool,
    /// Run that group with transient system errors and wall clock steps. May be combined with --operator.
    #[arg(long, conflicts_with_all = ["replicated", "elected", "waiting", "canary"])]
    pub(crate) transient: bool,
    /// An action of --operator or --transient that never happens. May be given several times.
    #[arg(long, value_name = "ACTION")]
    pub(crate) without: Vec<Action>,
    /// Plant a bug, disks that ignore syncs, and succeed only if the checker catches it in at least half of the seeds.
    #[arg(long)]
    pub(crate) canary: bool,
    /// Play every seed twice and compare what happened.
    #[arg(long)]
    pub(crate) twice: bool,
    /// Write what the servers log to standard error.
    #[arg(long)]
    pub(crate) log: bool,
    /// Make this failing seed smaller: switch off what it does not need to fail.
    #[arg(long)]
    pub(crate) shrink: Option<u64>,
    /// End at the first seed that fails.
    #[arg(long)]
    pub(crate) first: bool,
    /// Plant old bugs of clusters, one by one, and find each.
    #[cfg(feature = "museum")]
    #[arg(long)]
    pub(crate) museum: bool,
    /// Plant this one.
    #[cfg(feature = "museum")]
    #[arg(long)]
    pub(crate) planted: Option<runtime::planted::Bug>,
    /// Play every so many-th seed, in this process.
    #[arg(long, hide = true)]
    pub(crate) worker: Option<u64>,
}

fn fault_kind(text: &str) -> Result<FaultKind, String> {
    let found = FaultKind::ALL.into_iter().find(|kind| kind.to_string() == text);
    found.ok_or_else(|| {
        let known: Vec<String> = FaultKind::ALL.iter().map(ToString::to_string).collect();
        format!("there is no such kind of fault; there are {}", known.join(", "))
    })
}

impl Arguments {
    /// What they mean for one seed.
    pub(crate) fn options(&self) -> Options {
        Options {
            off: self.off.iter().copied().collect(),
            length_percent: self.length_percent,
            replicated: self.replicated,
            elected: self.elected,
            waiting: self.waiting,
            canary: self.canary,
            operator: self.operator,
            transient: self.transient,
            without: self.without.iter().copied().collect(),
            log: self.log,
        }
    }

    /// How many processes play.
    pub(crate) fn jobs(&self) -> u64 {
        let cpus = std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
        self.jobs.unwrap_or(cpus).clamp(1, self.seeds.max(1))
    }

    /// Arguments that give a seed the same options.
    pub(crate) fn option_words(&self) -> Vec<String> {
        let mut words: Vec<String> = self
            .off
            .iter()
            .flat_map(|kind| ["--off".to_owned(), kind.to_string()])
            .collect();
        if self.length_percent != 100 {
            words.extend(["--length-percent".to_owned(), self.length_percent.to_string()]);
        }
        words.extend(self.replicated.then(|| "--replicated".to_owned()));
        words.extend(self.elected.then(|| "--elected".to_owned()));
        words.extend(self.waiting.then(|| "--waiting".to_owned()));
        words.extend(self.canary.then(|| "--canary".to_owned()));
        words.extend(self.operator.then(|| "--operator".to_owned()));
        words.extend(self.transient.then(|| "--transient".to_owned()));
        let without = self.without.iter().filter_map(ValueEnum::to_possible_value);
        words.extend(without.flat_map(|action| ["--without".to_owned(), action.get_name().to_owned()]));
        #[cfg(feature = "museum")]
        words.extend(
            self.planted
                .iter()
                .flat_map(|bug| ["--planted".to_owned(), format!("{bug:?}")]),
        );
        words
    }
}
