//! A few seeds with correlated faults; `cargo xtask sim --correlated` runs many.

use simulation::{Options, Outcome, run};

fn run_passing(seed: u64) -> Outcome {
    let options = Options {
        correlated: true,
        ..Options::default()
    };
    let outcome = run(seed, &options);
    assert_eq!(
        outcome.failure, None,
        "cargo xtask sim --correlated --from {seed} --seeds 1"
    );
    assert!(outcome.messages.acknowledged > 0, "seed {seed} has sent nothing");
    outcome
}

#[test]
fn replica_groups_repair_themselves_without_an_operator() {
    for seed in 0..8 {
        run_passing(seed);
    }
}

#[test]
fn a_seed_repeats() {
    assert_eq!(run_passing(14).trace_hash, run_passing(14).trace_hash);
}
