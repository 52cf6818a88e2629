//! A few seeds with operator actions and with transient errors; `cargo xtask sim --operator` and `--transient` run
//! many.

use runtime::sim::Transient;
use simulation::{Options, Outcome, run};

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
    let features = if options.features { " --features" } else { "" };
    assert_eq!(
        outcome.failure, None,
        "cargo xtask sim {flag}{features} --from {seed} --seeds 1"
    );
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
fn a_lite_pop_ends_although_an_overdue_message_is_unreadable_after_an_election() {
    let options = Options {
        tiered: true,
        ..options(true, false)
    };
    assert_eq!(run(187, &options).failure, None);
}

#[test]
fn only_expired_and_purged_messages_are_hidden_whatever_the_operator_does() {
    let options = Options {
        features: true,
        ..options(true, false)
    };
    let outcomes: Vec<Outcome> = (0..4).map(|seed| run_passing(seed, &options)).collect();
    for mark in ["start of a queue raised", "broadcasting member popped"] {
        assert!(
            outcomes.iter().any(|outcome| outcome.world.marks.contains_key(mark)),
            "{mark}"
        );
    }
}

#[test]
fn pauses_and_exclusions_hold_through_restarts_and_failovers() {
    let options = Options {
        features: true,
        ..options(true, false)
    };
    let seeds = 10..skip::sample_or_full(16, 110);
    let outcomes: Vec<Outcome> = seeds.map(|seed| run_passing(seed, &options)).collect();
    for mark in [
        "group paused through an interruption",
        "client excluded through an interruption",
    ] {
        let was_hit = |outcome: &Outcome| outcome.world.marks.contains_key(mark);
        assert!(outcomes.iter().any(was_hit), "{mark}");
    }
}

#[test]
fn a_seed_repeats() {
    for seed in 0..skip::sample_or_full(1, 6) {
        let hash = || run(seed, &options(true, true)).trace_hash;
        assert_eq!(hash(), hash(), "seed {seed}");
    }
}
