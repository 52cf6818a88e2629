//! Seeds that once failed, each with the bug that it found and the guards against that bug.
//!
//! A seed stops reproducing its bug when the code changes, so every bug of the product also has a scripted test or a
//! mutation. A test's name is its mode and its seed: `waiting_elected_1229` runs
//! `cargo xtask sim --waiting --elected --from 1229 --seeds 1`.

use Guard::{Mutation, Test, TestBug};
use simulation::{Options, Outcome, run};
use std::path::Path;

/// The check that detects a bug independently of its seed.
#[derive(Debug)]
enum Guard {
    /// A scripted test, as `PATH::FUNCTION`.
    Test(&'static str),
    /// A mutation in `tests/mutations`. Its `?` line, if any, names the scripted test.
    Mutation(&'static str),
    /// The bug was in the simulation, so the product needs no guard.
    TestBug,
}

macro_rules! seeds {
    ($($(#[$attribute:meta])* $name:ident: $($guard:expr),+;)+) => {
        const SEEDS: &[(&str, &[Guard])] = &[$((stringify!($name), &[$($guard),+])),+];
        $(
            #[test]
            $(#[$attribute])*
            fn $name() {
                run_passing(stringify!($name));
            }
        )+
    };
}

seeds! {
    /// A late registration from a restarted broker's previous process removed the broker from one name server.
    #[ignore = "ci: a regression seed"]
    default_105: Test("namesrv/src/name_server_tests.rs::a_restarted_broker_stays_registered_after_a_late_request_of_its_old_process");

    /// A broker exited when its fenced shard wrote again: a write across two segments had failed in the second.
    #[ignore = "ci: a regression seed"]
    default_188: Test("engine/src/tests/writing.rs::a_write_that_fails_in_its_second_segment_loses_no_acknowledged_message_in_a_power_cut");

    /// As seed 105, with paused brokers.
    #[ignore = "ci: a regression seed"]
    default_247: Test("namesrv/src/name_server_tests.rs::a_restarted_broker_stays_registered_after_a_late_request_of_its_old_process");

    /// As seed 105, with power cuts and half-open connections.
    #[ignore = "ci: a regression seed"]
    default_391: Test("namesrv/src/name_server_tests.rs::a_restarted_broker_stays_registered_after_a_late_request_of_its_old_process");

    /// The loss that a failed sync allows was recorded before the process had exited.
    #[ignore = "ci: a regression seed"]
    default_2231: TestBug;

    /// Messages were unreadable unless the cache held all blocks of their batch.
    #[ignore = "ci: a regression seed"]
    default_13990: Test("engine/src/tests/reading.rs::a_batch_that_is_larger_than_the_cache_is_read_cold");

    /// As seed 13990, with power cuts under async flush.
    #[ignore = "ci: a regression seed"]
    default_13994: Test("engine/src/tests/reading.rs::a_batch_that_is_larger_than_the_cache_is_read_cold");

    /// After a corrupt checkpoint, recovery took the end of the log from the previous one and reused queue offsets.
    #[ignore = "ci: a regression seed"]
    default_54744: Test("engine/src/tests/crash.rs::the_previous_checkpoint_does_not_determine_the_end_of_the_log");

    /// As seed 54744.
    #[ignore = "ci: a regression seed"]
    default_207195: Test("engine/src/tests/crash.rs::the_previous_checkpoint_does_not_determine_the_end_of_the_log");

    /// A producer had not yet deleted its topic at the final read.
    #[ignore = "ci: a regression seed"]
    default_317495: TestBug;

    /// The final pops waited for memory that only their own acknowledgements could release.
    #[ignore = "ci: a regression seed"]
    waiting_elected_tiny_memory_8800012: TestBug;

    /// The final read needed a new group, but topics had filled the tables.
    #[ignore = "ci: a regression seed"]
    waiting_elected_tiny_memory_731200076: TestBug;

    /// After a kill, corruption in a batch not yet proven durable is truncated as a torn write, and its offsets are
    /// reused.
    #[ignore = "ci: a regression seed"]
    default_335173: TestBug;

    /// A consumer skipped a message that a failed sync had corrupted in the page cache but that was intact on disk.
    #[ignore = "ci: a regression seed"]
    default_342935: Test("broker/tests/simulated/corruption.rs::a_corrupt_message_is_not_skipped_until_it_is_durable");

    /// A batch ended on a block boundary so close to the segment's end that the segment's final seal did not fit.
    #[ignore = "ci: a regression seed"]
    default_702221: Test("engine/src/log/staging.rs::a_batch_that_ends_with_its_block_leaves_room_for_the_end_of_the_segment");

    /// A fenced shard kept acknowledged messages only in memory until a power cut, long after the disk had recovered.
    #[ignore = "ci: a regression seed"]
    default_2005352: Test("engine/src/tests/writing.rs::a_write_that_fails_in_its_second_segment_loses_no_acknowledged_message_in_a_power_cut");

    /// A slave mistook its torn write for corruption, because its master's seals marked that data as durable.
    replicated_1009: Mutation("TrustsMastersSeals");

    /// A former master exposed the end of its log, which no other replica had.
    #[ignore = "ci: a regression seed"]
    elected_0: Mutation("ServesUncomparedTail");

    /// A read continued past the last acknowledged message.
    #[ignore = "ci: a regression seed"]
    elected_6: Mutation("ReadsPastConfirmOffset");

    /// A broker that the controllers had forgotten was elected without an address.
    #[ignore = "ci: a regression seed"]
    elected_50: Mutation("ElectedWithoutAddress");

    /// A deposed master kept its last proposal as the newest SyncStateSet, and wiped controllers elected it.
    #[ignore = "ci: a regression seed"]
    elected_3343: Mutation("DeposedMasterKeepsProposal");

    /// As seed 3343.
    #[ignore = "ci: a regression seed"]
    elected_3871: Mutation("DeposedMasterKeepsProposal");

    /// Wiped controllers elected a broker that could not read its persisted state.
    #[ignore = "ci: a regression seed"]
    elected_3896: Mutation("UnreadableSetIsEmpty");

    /// A checkpoint taken while a starting broker compared its log let the next start expose unacknowledged messages.
    #[ignore = "ci: a regression seed"]
    elected_5021: Mutation("CheckpointConfirmsTail");

    /// As seed 5021.
    #[ignore = "ci: a regression seed"]
    elected_6725: Mutation("CheckpointConfirmsTail");

    /// A controller with a stalled disk kept reporting the former master to brokers.
    #[ignore = "ci: a regression seed"]
    elected_17176: Mutation("StalledControllerLeads");

    /// A restarted master acknowledged alone, and then the slave that it had proposed earlier joined the SyncStateSet.
    #[ignore = "ci: a regression seed"]
    elected_27865: Mutation("RestartDropsProposal"), Test("namesrv/controller/src/rules/groups.rs::resubmitting_the_same_set_cancels_a_change_in_flight");

    /// A late ack for a message lost in a power cut was applied to the message that had reused its offset.
    #[ignore = "ci: a regression seed"]
    waiting_253: Mutation("AcksReusedOffset");

    /// A half message was abandoned because its commit took longer than the producer's timeout.
    #[ignore = "ci: a regression seed"]
    waiting_1162: Mutation("UncommittedIsLost");

    /// A master's disk failed while it recovered the end of its log from a slave, and it continued without that data.
    #[ignore = "ci: a regression seed"]
    waiting_replicated_21294: Mutation("SkipsTailRecovery");

    /// Pop acks did not wait for the SyncStateSet, and a start that held the confirm offset moved groups backward.
    #[ignore = "ci: a regression seed"]
    waiting_elected_1229: Mutation("UnreplicatedAcks"), Mutation("RewindsGroups"), Mutation("RewindsPulls");

    /// A new slave lacked the end offsets of queues that forced cleaning had emptied, and reused them as master.
    #[ignore = "ci: a regression seed"]
    operator_19: Test("broker/tests/simulated/slave_retention.rs::a_new_slave_that_becomes_master_reuses_no_offset_of_an_expired_queue");

    /// After a site outage, a restored master was elected although the member with the newer log was alive.
    #[ignore = "ci: a regression seed"]
    operator_78: Mutation("RestartedMemberIsIntact");

    /// A replaced slave lacked the progress of a delay level whose queue had expired.
    #[ignore = "ci: a regression seed"]
    operator_177: Test("broker/tests/simulated/slave_retention.rs::a_new_slave_has_the_progress_of_a_delay_level_whose_queue_has_expired");

    /// An operator could elect a restored copy beside a live member with a longer log.
    #[ignore = "ci: a regression seed"]
    operator_258: Mutation("OperatorElectsShorterLog");

    /// Controllers that had lost their state elected an empty broker beside the old master.
    #[ignore = "ci: a regression seed"]
    operator_478: Mutation("MasterIgnoresLowerEpoch"), Mutation("ElectsEmptyBrokerAtOnce");

    /// One failed checkpoint at a master's start left a shard read-only for ever.
    #[ignore = "ci: a regression seed"]
    operator_578: Test("broker/tests/simulated/rejected_writes.rs::a_master_accepts_sends_although_the_checkpoint_after_its_tail_recovery_failed");

    /// Consumer offsets that a full disk had rejected were saved in a checkpoint and never replicated.
    #[ignore = "ci: a regression seed"]
    operator_628: Test("broker/tests/simulated/rejected_writes.rs::an_offset_committed_on_a_full_disk_reaches_the_slave_after_a_restart");

    /// A restored controller rejected every SyncStateSet change for ever.
    #[ignore = "ci: a regression seed"]
    operator_765: Mutation("MasterIgnoresRollback");

    /// After the controllers were wiped, an empty broker received the id of a member that was down.
    #[ignore = "ci: a regression seed"]
    operator_1117: Mutation("ReassignsBrokerId");

    /// A slave silently ignored the master that wiped controllers had elected in a lower epoch.
    #[ignore = "ci: a regression seed"]
    operator_2064: Mutation("SlaveIgnoresLowerEpoch");

    /// After a truncation, a slave deleted compacted values before it had the topic table again.
    #[ignore = "ci: a regression seed"]
    operator_3079: Test("broker/tests/simulated/slave_retention.rs::a_truncated_slave_keeps_compacted_values_while_it_lacks_the_topic_table");

    /// A checkpoint that had failed on a slave was never retried.
    #[ignore = "ci: a regression seed"]
    transient_72: Test("engine/src/tests/unavailable.rs::an_idle_shard_retries_a_checkpoint_that_failed_for_another_caller");

    /// A topic whose log record was refused stayed in the master's table and never reached the slave.
    #[ignore = "ci: a regression seed"]
    transient_98: Test("broker/tests/simulated/rejected_writes.rs::a_table_change_that_the_log_rejected_reaches_the_slave_without_another_request");

    /// Delay progress that the log had refused was never saved.
    #[ignore = "ci: a regression seed"]
    transient_154: Test("broker/tests/simulated/rejected_writes.rs::delay_progress_that_the_log_rejected_reaches_the_slave_without_another_delivery");

    /// An elected master whose log was not writable confirmed an offset reset, and never logged it.
    #[ignore = "ci: a regression seed"]
    transient_89: Test("broker/tests/simulated/controller_mode.rs::a_new_master_confirms_no_offset_reset_until_its_log_is_writable");

    /// A corrupt upload that had timed out arrived late and replaced its verified retry.
    operator_tiered_43: Test("broker/tests/simulated/tiered/uploads.rs::a_late_upload_does_not_replace_a_verified_object");

    /// An in-flight message expired with local retention, although the bucket still had it.
    operator_tiered_66: Test("broker/tests/simulated/tiered/retention.rs::an_unacknowledged_pop_outlives_local_retention");

    /// A topic that a send had created on a full disk was saved in a checkpoint and never replicated.
    operator_tiered_2236: Test("broker/tests/simulated/rejected_writes.rs::a_topic_first_used_on_a_full_disk_reaches_the_slave_after_a_restart");

    /// A restore copied the messages of a deleted topic into its empty successor.
    operator_tiered_2271: Test("broker/tests/simulated/tiered/restore.rs::a_recreated_topic_that_is_still_empty_is_restored_empty");

    /// A truncated slave without its catalog reported its local min offset, so a consumer skipped the tiered messages.
    operator_tiered_3400: Test("broker/tests/simulated/tiered/missing_catalog.rs::a_truncated_slave_lets_no_consumer_skip_the_history_until_its_master_sends_the_catalog");

    /// A master that lost power waited for a slave that had been replaced.
    operator_17: Test("broker/replication/src/known_slaves.rs::slaves_are_persisted_until_they_are_replaced_and_a_corrupt_file_is_rewritten");

    /// The checker expected a pop to extend the retention of the bucket.
    operator_tiered_20: TestBug;

    /// A rounding error left the disk one byte too full for a log of exactly the allowed size.
    #[ignore = "ci: a regression seed"]
    operator_tiered_114: TestBug;

    /// A retention that was lowered on a running slave deleted the history after its promotion and a restart.
    #[ignore = "ci: a regression seed"]
    operator_tiered_352: Test("broker/tests/simulated/controller_mode/tiered.rs::a_file_that_was_edited_on_a_running_slave_does_not_shorten_the_retention_at_a_later_restart");

    /// A master that was just elected with a full disk handed over to a restored backup.
    #[ignore = "ci: a regression seed"]
    operator_tiered_691: Test("namesrv/controller/src/rules/election/tests.rs::a_master_that_was_just_elected_does_not_hand_over_to_a_shorter_log");

    /// A slave that was promoted before a shard's first upload applied its own retention.
    #[ignore = "ci: a regression seed"]
    operator_tiered_2977: Test("broker/tests/simulated/tiered/recorded_retention.rs::a_slave_that_is_promoted_before_the_first_upload_inherits_the_retention");

    /// Wiped controllers that were paused during an election reused the master's epoch.
    #[ignore = "ci: a regression seed"]
    operator_tiered_508: Test("namesrv/controller/src/rules/election/tests.rs::the_epoch_of_a_heartbeat_that_has_timed_out_is_not_reused");

    /// Members that had caught up after a power failure were removed from the SyncStateSet.
    correlated_486: Test("broker/tests/simulated/controller_mode/succession.rs::members_that_catch_up_after_a_power_failure_never_leave_the_set");

    /// A Raft connection stayed in TCP's backoff long after its packet loss had ended.
    correlated_257: Test("namesrv/controller/src/simulation_tests/network_faults.rs::a_follower_returns_promptly_when_its_packet_loss_ends");

    /// A group counted as repaired although its SyncStateSet had shrunk during the check.
    #[ignore = "ci: a regression seed"]
    correlated_700698: TestBug;

    /// The checker stopped reading where a slave refers the start of a gap to its master.
    #[ignore = "ci: a regression seed"]
    operator_tiered_1925: TestBug;

    /// The consumer acknowledged the messages of an LMQ in its parent, so they stayed in flight on a full disk.
    #[ignore = "ci: a regression seed"]
    operator_tiered_4009: TestBug;

    /// One shard of a slave lagged behind the deletion of an LMQ, and its min offset was taken for that of the new one.
    #[ignore = "ci: a regression seed"]
    operator_tiered_3025526502: TestBug;

    /// A half-open connection to a name server delayed every change of a topic.
    #[ignore = "ci: a regression seed"]
    operator_features_77: Test("broker/tests/simulated/registration.rs::a_stalled_name_server_delays_only_the_first_change_and_is_awaited_again_afterwards");

    /// A relocated in-flight message reached its `message.ttl`, which was removed before the queue's start rose.
    #[ignore = "ci: a regression seed"]
    operator_tiered_features_3025526554: TestBug;

    /// The operator repeated the removal of an attribute after its response was lost.
    #[ignore = "ci: a regression seed"]
    operator_tiered_features_3025527406: TestBug;

    /// Timers of a removed queue entered another queue, and expired there unread.
    #[ignore = "ci: a regression seed"]
    operator_3025527214: TestBug;

    /// A send during the move of a static queue got no offset, and expired in a part that the consumer skipped.
    #[ignore = "ci: a regression seed"]
    operator_3025527679: TestBug;

    /// As the previous seed, but the message was purged, and counted as consumed after later ones.
    #[ignore = "ci: a regression seed"]
    operator_tiered_features_3025527808: TestBug;

    /// A sole replica was cloned while an earlier fault still delayed its heartbeat.
    #[ignore = "ci: a regression seed"]
    operator_810294: TestBug;

    /// A former master forwarded a send over a connection that an earlier power cut had left half open.
    #[ignore = "ci: a regression seed"]
    correlated_700671: Test("broker/tests/simulated/controller_mode/mixed_routes.rs::a_send_on_the_old_route_reaches_a_new_master_that_once_lost_power");

    /// A starting slave gave up on the controllers before their names were resolved, so it never truncated its log.
    #[ignore = "ci: a regression seed"]
    correlated_731201088: Test("broker/tests/simulated/controller_mode/network_faults.rs::a_former_master_truncates_its_log_although_each_lookup_outlasts_the_request");

    /// A delayed heartbeat bound a master to a connection that it had abandoned, whose close then deposed it.
    #[ignore = "ci: a regression seed"]
    correlated_731200535: Test("namesrv/controller/src/simulation_tests/network_faults.rs::the_close_of_an_abandoned_connection_is_not_taken_for_an_exit");
}

/// Returns the seed, the options and the command that a test's name stands for.
fn parse(name: &str) -> (u64, Options, String) {
    let (mode, seed) = name.rsplit_once('_').expect("a name is MODE_SEED");
    let (mut options, mut command) = (Options::default(), format!("cargo xtask sim --from {seed} --seeds 1"));
    let mode = mode.replace("tiny_memory", "tiny-memory");
    for flag in mode.split('_').filter(|flag| *flag != "default") {
        match flag {
            "replicated" => options.replicated = true,
            "elected" => options.elected = true,
            "waiting" => options.waiting = true,
            "operator" => options.operator = true,
            "transient" => options.transient = true,
            "correlated" => options.correlated = true,
            "tiny-memory" => options.tiny_memory = true,
            "tiered" => options.tiered = true,
            "features" => options.features = true,
            _ => panic!("{name}: the simulator has no option --{flag}"),
        }
        command.extend([" --", flag]);
    }
    (seed.parse().expect("a name ends with its seed"), options, command)
}

fn run_passing(name: &str) -> Outcome {
    let (seed, options, command) = parse(name);
    let outcome = run(seed, &options);
    assert_eq!(outcome.failure, None, "{command}");
    assert!(outcome.messages.acknowledged > 0, "{command} has sent nothing");
    if options.waiting {
        assert!(outcome.popped > 0 && outcome.waited > 0, "{command}: {outcome:?}");
    }
    outcome
}

#[test]
fn a_tiered_seed_reads_from_the_bucket() {
    let mut tiered = SEEDS.iter().filter(|(name, _guards)| parse(name).1.tiered);
    assert!(tiered.any(|(name, _guards)| run_passing(name).world.marks.contains_key("tiered block read")));
}

impl Guard {
    fn exists(&self) -> bool {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let read = |path: &str| std::fs::read_to_string(workspace.join(path)).unwrap_or_default();
        match self {
            Test(reference) => reference.split_once("::").is_some_and(|(path, function)| {
                let (text, signature) = (read(path), format!("{function}()"));
                let mut tests = text.split("#[test]").skip(1).filter_map(|test| test.split_once("fn "));
                tests.any(|(_attributes, rest)| rest.starts_with(&signature))
            }),
            Mutation(name) => ["storage", "cluster", "regressions"]
                .iter()
                .any(|list| read(&format!("tests/mutations/{list}.txt")).contains(&format!("\n## {name}:"))),
            TestBug => true,
        }
    }
}

#[test]
fn every_guard_exists() {
    for (name, guards) in SEEDS {
        for guard in *guards {
            assert!(guard.exists(), "{name}: {guard:?} does not exist");
        }
    }
    assert!(!Test("tests/simulation/tests/cluster/regressions.rs::every_guard").exists());
    assert!(!Mutation("Rewinds").exists());
}
