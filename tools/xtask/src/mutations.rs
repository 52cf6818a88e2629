//! Mutation tests: patches known bugs into a copy of the sources, and verifies that the checks detect each one.
//!
//! The bugs are listed in `tests/mutations`. `## NAME: description` starts a mutation and `@ PATH` selects a file.
//! Lines with `-` give text that must occur exactly once in that file, whatever its indentation, and the following
//! lines with `+` replace it. In a replacement, `MUTATED` is true while the environment selects this mutation, so one
//! build contains all of them.
//!
//! `? PATH::FUNCTION` names a scripted test, which must pass without the mutation and fail with it. Only `--scripted`
//! runs such a mutation. The storage checks must detect the others in `storage.txt`, and the simulator those in
//! `cluster.txt`. `! ARGUMENTS` selects another storage check than `crash-states`, or another mode of the simulator
//! than `--elected --waiting`.

mod copy;
mod lists;
mod scripted;
mod seeded;

use copy::MutatedCopy;
use lists::Mutation;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

const VARIABLE: &str = "RINGMQ_MUTATION";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Test the bugs of clusters with the simulator, instead of those of the storage engine.
    #[arg(long)]
    clusters: bool,
    /// Test the bugs that name a scripted test, with an unoptimized build.
    #[arg(long, conflicts_with_all = ["clusters", "seeds"])]
    scripted: bool,
    /// Maximum number of simulator seeds per bug.
    #[arg(long, default_value_t = 4000)]
    seeds: u64,
    /// Test only these mutations, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
}

/// The checks that must detect a mutation.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Suite {
    Storage,
    Clusters,
    Scripted,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let suite = match (options.scripted, options.clusters) {
        (true, _) => Suite::Scripted,
        (false, true) => Suite::Clusters,
        (false, false) => Suite::Storage,
    };
    let mut mutations = lists::read(suite)?;
    let is_unknown = |name: &&String| mutations.iter().all(|known| known.name != **name);
    if let Some(name) = options.only.iter().find(is_unknown) {
        return Err(format!(
            "this suite has no mutation {name}; see tests/mutations, --clusters and --scripted"
        ));
    }
    // The copy has all mutations of the suite, so that another `--only` needs no new build.
    let changed = lists::mutated_files(&mutations)?;
    mutations.retain(|mutation| options.only.is_empty() || options.only.contains(&mutation.name));
    if mutations.is_empty() {
        return Err("this suite has no mutations; see tests/mutations".to_owned());
    }
    // Profiles and package selections are those of the real builds, whose dependencies are then reused.
    match suite {
        Suite::Storage => {
            let arguments = ["build", "--profile", "checks", "--package", "storage-checks"];
            let copy = MutatedCopy::build(suite, changed, &arguments)?;
            let program = copy.executable(Path::new("tests/storage"), "storage-checks")?;
            detect_all(&mutations, |mutation| {
                // At least 16 seeds, which cover every combination of flush mode, write path and failing syncs.
                let check = mutation.mode.as_deref().unwrap_or("crash-states --states 27000");
                seeded::detect(program, check, &mutation.name)
            })
        }
        Suite::Clusters => {
            let arguments = ["build", "--release", "--workspace", "--bin", "simulate"];
            let copy = MutatedCopy::build(suite, changed, &arguments)?;
            let program = copy.executable(Path::new("tests/simulation"), "simulate")?;
            detect_all(&mutations, |mutation| {
                let mode = mutation.mode.as_deref().unwrap_or("--elected --waiting");
                let check = format!("{mode} --first --jobs 1 --seeds {}", options.seeds);
                seeded::detect(program, &check, &mutation.name)
            })
        }
        Suite::Scripted => run_scripted(&mutations, changed),
    }
}

fn run_scripted(mutations: &[Mutation], mut changed: BTreeMap<String, String>) -> Result<(), String> {
    let mut arguments = vec!["test", "--no-run", "--workspace"];
    for test in mutations.iter().flat_map(|mutation| &mutation.test) {
        test.declare_target(&mut changed)?;
        if !arguments.contains(&test.target.as_str()) {
            arguments.extend(["--test", &test.target]);
        }
    }
    let copy = MutatedCopy::build(Suite::Scripted, changed, &arguments)?;
    detect_all(mutations, |mutation| {
        let test = mutation.test.as_ref().expect("a scripted mutation names a test");
        test.detect(&copy, &mutation.name)
    })
}

/// Tests one mutation per CPU at a time. `detect` returns the failure that a mutation causes.
fn detect_all(
    mutations: &[Mutation],
    detect: impl Fn(&Mutation) -> Result<Option<String>, String> + Sync,
) -> Result<(), String> {
    let (next, (report_missed, missed)) = (AtomicUsize::new(0), mpsc::channel());
    let work = || {
        while let Some(mutation) = mutations.get(next.fetch_add(1, Ordering::Relaxed)) {
            let (name, started) = (mutation.name.as_str(), Instant::now());
            let outcome = detect(mutation);
            let seconds = started.elapsed().as_secs_f64();
            match &outcome {
                Ok(Some(failure)) => println!("{name}: detected in {seconds:.1} s: {failure:.240}"),
                Ok(None) => println!("{name}: NOT DETECTED in {seconds:.1} s"),
                Err(error) => println!("{name}: ERROR after {seconds:.1} s: {error}"),
            }
            if !matches!(outcome, Ok(Some(_))) {
                report_missed.send(name).expect("the receiver outlives the threads");
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let (tested, missed) = (mutations.len(), missed.try_iter().collect::<Vec<_>>());
    println!("{} of {tested} mutations detected", tested - missed.len());
    match missed.is_empty() {
        true => Ok(()),
        false => Err(format!("not detected: {}", missed.join(", "))),
    }
}
