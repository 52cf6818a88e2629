//! Compares the growth of a simulated process's live bytes with that of its shares.
#![expect(clippy::print_stdout, reason = "the results are shown with --nocapture")]

use crate::world::LIMIT;
use runtime::memory::Usage;
use runtime::sim::{Heap, NodeId, Simulation};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const KIB: isize = 1 << 10;
pub(super) const MIB: isize = 1 << 20;
/// The memory of the connections, and of the requests that the cores are decoding.
const PEAK_SLACK: isize = MIB + MIB / 2;
/// The capacity that emptied tables and mailboxes keep.
const KEPT_CAPACITY: isize = MIB;
/// The shares are read whenever the live bytes have changed by this much.
const RESOLUTION: isize = 32 * KIB;

/// How far the shares may be from the live bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The most that a load uses of the memory that has only a planned size, such as `store`.
    pub(super) fixed: isize,
    /// The highest ratio of the counted to the live bytes.
    pub(super) ratio: isize,
}

impl Bounds {
    pub(super) const USUAL: Bounds = Bounds { fixed: 0, ratio: 2 };
}

/// Bytes since the start of a case.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    counted: isize,
    live: isize,
}

impl Sample {
    /// Estimates may be a fifth too low.
    fn uncounted(self) -> isize {
        self.live - self.counted.max(0) / 4 * 5
    }

    fn overcounted(self, bounds: Bounds) -> isize {
        self.counted - bounds.ratio * self.live.max(0)
    }
}

impl std::fmt::Display for Sample {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} KiB counted, {} KiB live", self.counted / KIB, self.live / KIB)
    }
}

#[derive(Default)]
pub(super) struct Results {
    problems: Vec<String>,
    /// By share: its highest growth, the sample of all shares at that moment, and the case.
    heaviest: BTreeMap<&'static str, (isize, Sample, String)>,
}

pub(super) struct Meter<'a> {
    simulation: &'a Simulation,
    node: NodeId,
    usage: Box<dyn Fn() -> Vec<Usage> + 'a>,
    case: String,
    bounds: Bounds,
    live_before: isize,
    usage_before: Vec<Usage>,
    results: Results,
}

impl<'a> Meter<'a> {
    pub(super) fn new(simulation: &'a Simulation, node: NodeId, usage: impl Fn() -> Vec<Usage> + 'a) -> Meter<'a> {
        Meter {
            simulation,
            node,
            usage: Box::new(usage),
            case: String::new(),
            bounds: Bounds::USUAL,
            live_before: 0,
            usage_before: Vec::new(),
            results: Results::default(),
        }
    }

    pub(super) fn start(&mut self, case: String, bounds: Bounds) {
        (self.case, self.bounds) = (case, bounds);
        (self.live_before, self.usage_before) = (Heap::sample(self.node).live, (self.usage)());
    }

    fn sample(&mut self, live: isize) -> Sample {
        let growth = |(now, before): (Usage, &Usage)| (now.name, now.used.cast_signed() - before.used.cast_signed());
        let shares: Vec<_> = (self.usage)().into_iter().zip(&self.usage_before).map(growth).collect();
        let sample = Sample {
            counted: shares.iter().map(|(_name, bytes)| bytes).sum(),
            live: live - self.live_before,
        };
        for (name, bytes) in shares {
            let heaviest = self.results.heaviest.entry(name).or_default();
            if bytes > heaviest.0 {
                *heaviest = (bytes, sample, self.case.clone());
            }
        }
        sample
    }

    /// Runs the load, and checks the moment with the most uncounted bytes, and the peak.
    pub(super) fn run_until(&mut self, is_done: impl Fn() -> bool) {
        let (mut worst, mut highest, mut last) = (Sample::default(), Sample::default(), Sample::default());
        let simulation = self.simulation;
        let step = || {
            let heap = Heap::sample(self.node);
            let (live, peak) = (heap.live - self.live_before, heap.peak - self.live_before);
            if peak.max(last.live) - live.min(last.live) > RESOLUTION {
                let now = self.sample(heap.live);
                // The peak was at some time during the step.
                let counted = now.counted.max(last.counted);
                worst = std::cmp::max_by_key(worst, Sample { counted, live: peak }, |one| one.uncounted());
                (highest.counted, highest.live) = (highest.counted.max(counted), highest.live.max(peak));
                last = now;
            }
            is_done()
        };
        simulation.run_until(step, 10 * LIMIT).unwrap();
        println!("{}\n    peak: {highest}; worst: {worst}", self.case);
        self.report(
            (worst.uncounted() > PEAK_SLACK + self.bounds.fixed).then(|| format!("uncounted in flight: {worst}")),
        );
        self.report(
            (highest.overcounted(self.bounds) > PEAK_SLACK).then(|| format!("overestimated in flight: {highest}")),
        );
    }

    /// Checks the bytes that remain once the responses are written.
    pub(super) fn check_rest(&mut self, moment: &str, slack: isize) {
        self.simulation.run_for(Duration::from_millis(500));
        let rest = self.sample(Heap::sample(self.node).live);
        println!("    {moment}: {rest}");
        self.report((rest.uncounted() > slack).then(|| format!("uncounted when {moment}: {rest}")));
        self.report((rest.overcounted(self.bounds) > slack).then(|| format!("overestimated when {moment}: {rest}")));
    }

    /// Checks that both have returned to about their earlier size.
    pub(super) fn check_released(&mut self) {
        let rest = self.sample(Heap::sample(self.node).live);
        println!("    deleted or expired: {rest}");
        self.report(
            (rest.live > KEPT_CAPACITY + self.bounds.fixed / 8 || rest.counted > RESOLUTION)
                .then(|| format!("not released: {rest}")),
        );
    }

    pub(super) fn report(&mut self, problem: Option<String>) {
        let problem = problem.map(|problem| format!("{}: {problem}", self.case));
        self.results.problems.extend(problem);
    }

    pub(super) fn into_results(self) -> Results {
        self.results
    }

    pub(super) fn finish(self) {
        finish([self.results]);
    }
}

/// Prints the heaviest load of each share, and fails if any case had a problem.
pub(super) fn finish(all: impl IntoIterator<Item = Results>) {
    let (mut problems, mut loads) = (Vec::new(), Vec::new());
    for results in all {
        problems.extend(results.problems);
        loads.extend(results.heaviest.into_iter().filter(|(_name, load)| load.0 > 0));
    }
    loads.sort_by_key(|(name, load)| (*name, -load.0));
    loads.dedup_by_key(|(name, _load)| *name);
    for (name, (bytes, sample, case)) in loads {
        println!("share {name}: {} KiB of {sample}, in {case}", bytes / KIB);
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}
