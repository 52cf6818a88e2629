//! Compares brokers in interleaved rounds. Each round runs every broker once, so that drift in the machine (heat, noisy
//! neighbours, background work of the disk) affects all of them equally.

use super::{Mode, one};
use crate::error::Error;
use crate::measure::{Measured, percentile_ms};
use crate::options::{Options, Target};
use crate::report::Entry;
use crate::report::comparison::{Comparison, Contender, Ratio, Ratios};

/// Runs all rounds. The order rotates, so that no broker always runs first.
pub(super) fn rounds(mode: Mode, options: &Options) -> Result<(Vec<Entry>, Comparison), Error> {
    let targets = &options.output.against;
    let rounds = options.output.rounds.max(1);
    let mut runs: Vec<Vec<Measured>> = vec![Vec::new(); targets.len()];
    let mut entries = Vec::new();
    for round in 0..rounds {
        for step in 0..targets.len() {
            let index = (round + step) % targets.len();
            let target = &targets[index];
            let name = format!("{} #{}", target.name, round + 1);
            let entry = one(mode, &of_target(options, target), &name)?;
            runs[index].push(entry.measured.clone());
            entries.push(entry);
        }
    }
    let mut contenders: Vec<Contender> = targets
        .iter()
        .zip(&runs)
        .map(|(target, runs)| contender(&target.name, runs))
        .collect();
    if let Some((first, others)) = contenders.split_first_mut() {
        for other in others {
            let rate = Ratio::of(&other.messages_per_second, &first.messages_per_second);
            let p99 = Ratio::of(&other.p99_ms, &first.p99_ms);
            other.ratio = rate.zip(p99).map(|(messages_per_second, p99)| Ratios {
                messages_per_second,
                p99,
            });
        }
    }
    // Group the runs by broker for tables and plots.
    entries.sort_by_key(|entry| targets.iter().position(|target| target.name == entry.series()));
    Ok((entries, Comparison { rounds, contenders }))
}

fn of_target(options: &Options, target: &Target) -> Options {
    let mut options = options.clone();
    options.namesrv.clone_from(&target.namesrv);
    options.pid.clone_from(&target.pids);
    options
}

fn contender(name: &str, runs: &[Measured]) -> Contender {
    let p99 = |run: &Measured| percentile_ms(run.primary_latency(&run.total), 99.0);
    Contender {
        name: name.to_owned(),
        messages_per_second: runs.iter().map(Measured::rate).collect(),
        p99_ms: runs.iter().map(p99).collect(),
        server_cpu_us_per_message: runs.iter().filter_map(Measured::server_cpu_us_per_message).collect(),
        errors: runs.iter().map(|run| run.total.errors()).collect(),
        ratio: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_taken_within_each_round() {
        // The machine was half as fast in the second round. The ratio of the overall medians would be 1.5.
        let ratio = Ratio::of(&[200.0, 100.0, 210.0], &[100.0, 50.0, 100.0]).unwrap();
        assert!((ratio.median - 2.0).abs() < 1e-9 && (ratio.min - 2.0).abs() < 1e-9 && (ratio.max - 2.1).abs() < 1e-9);
    }

    #[test]
    fn a_round_without_a_result_is_skipped() {
        let ratio = Ratio::of(&[f64::NAN, 6.0, 8.0], &[1.0, 2.0, 2.0]).unwrap();
        assert!((ratio.median - 3.5).abs() < 1e-9);
        assert_eq!(Ratio::of(&[f64::NAN], &[1.0]), None);
        assert_eq!(Ratio::of(&[], &[]), None);
    }
}
