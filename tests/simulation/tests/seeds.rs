//! A few seeds of the whole cluster, wherever tests run; `cargo xtask sim` plays many.

use checker::{Cause, Class};
use runtime::sim::FaultKind;
use simulation::{Options, plan, regressions, run};

fn assert_well(seed: u64, options: &Options) {
    let outcome = run(seed, options);
    assert_eq!(outcome.failure, None, "cargo xtask sim --from {seed} --seeds 1");
    assert!(outcome.messages.acknowledged > 0, "seed {seed} has sent nothing");
}

#[test]
fn seeds_keep_every_promise() {
    (0..6).for_each(|seed| assert_well(seed, &Options::default()));
}

#[test]
fn seeds_with_slaves_keep_every_promise() {
    let options = Options {
        replicated: true,
        ..Options::default()
    };
    // 1009: a slave that lost power took its torn end for rot, by what its master's seals called durable.
    [0, 1, 2, 1009].into_iter().for_each(|seed| {
        let outcome = run(seed, &options);
        assert_eq!(
            outcome.failure, None,
            "cargo xtask sim --replicated --from {seed} --seeds 1"
        );
        assert!(outcome.messages.acknowledged > 0, "seed {seed} has sent nothing");
    });
}

#[test]
fn seeds_with_elections_keep_every_promise() {
    let options = Options {
        elected: true,
        ..Options::default()
    };
    // 0: an old master showed the end of its log that nobody else had. 6: a read went on behind the last acknowledged message. 50: a broker that
    // controllers had forgotten was elected without an address. 3343, 3871: a master that was none any more kept its last proposal as the newest set in
    // sync, and controllers without memory elected it. 3896: they elected one that could not read what it had kept. 5021, 6725: a checkpoint that was
    // taken while a start compared its log let the next start show what was never acknowledged. 17176: a controller whose disk stood still went on
    // telling brokers who had been master. 27865: a master that started again acknowledged alone, and then the slave that it had proposed
    // before came into the set in sync.
    [0, 6, 50, 3343, 3871, 3896, 5021, 6725, 17176, 27865]
        .into_iter()
        .for_each(|seed| {
            let outcome = run(seed, &options);
            assert_eq!(
                outcome.failure, None,
                "cargo xtask sim --elected --from {seed} --seeds 1"
            );
            assert!(outcome.messages.acknowledged > 0, "seed {seed} has sent nothing");
        });
}

#[test]
fn what_waits_and_what_is_popped_comes_as_promised() {
    let plain = Options {
        waiting: true,
        ..Options::default()
    };
    let replicated = Options {
        replicated: true,
        ..plain.clone()
    };
    let elected = Options {
        elected: true,
        ..plain.clone()
    };
    // 253: a late receipt of a message that a power cut had taken was taken for one of the message that lay at its place by then. 1162: a half
    // message whose commit took longer than its producer's time was given up. 1229: acknowledgements of popped messages did not wait for the
    // brokers in sync, and a start that hides the end of its log sent groups back. 21294: a master that had lost power, and whose disk failed when it
    // took the end of its log back from a slave, went on without it.
    for (options, seeds, word) in [
        (plain, &[0, 1, 2, 253, 1162][..], ""),
        (replicated, &[0, 1, 21294], " --replicated"),
        (elected, &[0, 1, 1229], " --elected"),
    ] {
        for &seed in seeds {
            let outcome = run(seed, &options);
            let again = format!("cargo xtask sim --waiting{word} --from {seed} --seeds 1");
            assert_eq!(outcome.failure, None, "{again}");
            assert!(outcome.popped > 0 && outcome.waited > 0, "{again}: {outcome:?}");
        }
    }
}

#[test]
fn seeds_that_once_failed_do_not_fail_again() {
    for (seed, found) in regressions::SEEDS {
        println!("seed {seed}: {found}");
        assert_well(seed, &Options::default());
    }
}

#[test]
fn without_faults_nothing_is_stored_twice() {
    let options = Options {
        off: plan::kinds().into_iter().collect(),
        ..Options::default()
    };
    let outcome = run(3, &options);
    assert_eq!(outcome.failure, None);
    // The mending at the end kills or stops every broker; all else is off.
    let faults = &outcome.world.faults;
    assert!(faults.keys().all(|kind| *kind == FaultKind::Kill), "{faults:?}");
    assert!(
        outcome
            .messages
            .duplicates
            .keys()
            .all(|cause| *cause != Cause::SendRetry),
        "{}",
        outcome.messages
    );
    assert!(outcome.messages.acknowledged > 500, "{}", outcome.messages);
}

#[test]
fn a_seed_repeats_and_seeds_differ() {
    let hash = |seed| run(seed, &Options::default()).trace_hash;
    let hashes: Vec<u64> = (10..14).map(hash).collect();
    assert_eq!(hashes, (10..14).map(hash).collect::<Vec<u64>>());
    assert!(hashes.windows(2).all(|pair| pair[0] != pair[1]), "{hashes:x?}");
}

#[test]
fn a_disk_that_lies_about_its_syncs_is_found_out() {
    let options = Options {
        canary: true,
        ..Options::default()
    };
    let found_out = |seed: &u64| run(*seed, &options).messages.count(Class::Lost) > 0;
    let count = (0..8).filter(found_out).count();
    assert!(count >= 4, "found out in {count} of 8 seeds");
}
