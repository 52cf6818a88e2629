//! A few seeds with operator actions and with transient errors; `cargo xtask sim --operator` and `--transient` run
//! many.

use runtime::sim::Transient;
use simulation::{Options, Outcome, regressions, run};

fn options(operator: bool, transient: bool) -> Options {
    Options {
        operator,
        transient,
        ..Options::default()
    }
}

fn run_passing(seed: u64, options: &Options) -> Outcome {
    let outcome = run(seed, options);
    let flag = if options.operator { "--operator" } else { "--transient" };
    assert_eq!(outcome.failure, None, "cargo xtask sim {flag} --from {seed} --seeds 1");
    assert!(outcome.messages.acknowledged > 0, "seed {seed} has sent nothing");
    outcome
}

#[test]
fn acknowledged_messages_are_delivered_whatever_the_operator_does() {
    for seed in 0..5 {
        run_passing(seed, &options(true, false));
    }
}

#[test]
#[ignore = "long: thirteen seeds"]
fn seeds_that_once_failed_do_not_fail_again() {
    for (seed, _found) in regressions::OPERATOR_SEEDS {
        run_passing(seed, &options(true, false));
    }
    for (seed, _found) in regressions::TRANSIENT_SEEDS {
        run_passing(seed, &options(false, true));
    }
}

#[test]
fn transient_errors_leave_no_trace() {
    let outcomes: Vec<Outcome> = (0..4).map(|seed| run_passing(seed, &options(false, true))).collect();
    let was_hit = |outcome: &Outcome| {
        Transient::ALL
            .iter()
            .any(|kind| outcome.world.marks.contains_key(kind.mark()))
    };
    assert!(outcomes.iter().any(was_hit), "no error was injected");
}

#[test]
fn a_seed_repeats() {
    for seed in 0..skip::sample_or_full(1, 6) {
        let hash = || run(seed, &options(true, true)).trace_hash;
        assert_eq!(hash(), hash(), "seed {seed}");
    }
}

#[test]
fn tiered_storage_loses_and_leaks_nothing() {
    let options = Options {
        tiered: true,
        ..options(true, false)
    };
    // 43 has a corrupt write that arrives late, and 66 an in-flight message that outlives local retention. 2236 creates
    // a topic on a full disk, 2271 restores a recreated topic, and 3400 reads from a slave that lacks its catalog.
    let seeds = [43, 66, 2236, 2271, 3400];
    let outcomes = seeds.map(|seed| run(seed, &options));
    for (seed, outcome) in seeds.iter().zip(&outcomes) {
        assert_eq!(
            outcome.failure, None,
            "cargo xtask sim --operator --tiered --from {seed} --seeds 1"
        );
    }
    assert!(
        outcomes
            .iter()
            .any(|outcome| outcome.world.marks.contains_key("tiered block read"))
    );
}
