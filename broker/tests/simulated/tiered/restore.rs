//! Brokers that are restored from their bucket.

use super::{evict, expected, fill_segments, force_cleaning, objects_with, prefix, read_all, send, world};
use crate::admin::{create_group, create_topic, delete_topic, listing, lists, max_offset, ok, runtime_info};
use crate::pending_messages::half;
use crate::pop::pop;
use crate::world::{LIMIT, STORE, World};
use engine::archive::RESTORE_OFFSET_GAP;
use protocol::message::delay_levels::DelayLevels;
use protocol::request_code::RequestCode;
use std::path::Path;
use tiered::restore::{Error, Restore, Restored, Users};
use tiered::tables::SecretKey;

const KEY: &str = "0123456789abcdef";

/// Destroys the broker's disk, restores its store, and starts it.
pub(super) fn restore(world: &World, key: Option<&'static str>) -> Result<Restored, Error> {
    let restored = restore_store(world, key)?;
    world.restart();
    Ok(restored)
}

fn restore_store(world: &World, key: Option<&'static str>) -> Result<Restored, Error> {
    let simulation = &world.simulation;
    simulation.kill(world.broker);
    let run = async move {
        let restore = Restore {
            prefix: prefix(),
            to: STORE.into(),
            commitlog: None,
            users: Users::Restore(key.map(SecretKey::new)),
            delay_levels: DelayLevels::parse("1s 3h").unwrap(),
        };
        restore.run(&mut |_, _| {}).await
    };
    let node = super::copy_matrix::new_node(world);
    let restored = simulation.block_on(node, run, LIMIT).unwrap()?;
    simulation.crash(node);
    simulation.set_disk(world.broker, simulation.disk(node));
    Ok(restored)
}

#[test]
fn a_restore_outlasts_an_outage_and_keeps_its_downloads() {
    let world = world("");
    send(&world, "T", 0..4, false);
    ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}200\u{2}", b"m0"));
    world.run_for(40);
    let simulation = &world.simulation;
    simulation.kill(world.broker);
    let node = super::copy_matrix::new_node(&world);
    let patient = simulation.on(node, || prefix().patient(|_error, _limit| {}));
    let read = || {
        let prefix = patient.clone().keeping_downloads_in("/downloads".as_ref());
        async move {
            runtime::file::create_directory("/downloads".as_ref()).await.unwrap();
            let plan = tiered::restore::Plan::read(&prefix, &Users::Skip, tiered::restore::Expiry::SHORTEST).await;
            plan.map(|plan| plan.report.damage.len()).ok()
        }
    };
    assert_eq!(simulation.block_on(node, read(), LIMIT).unwrap(), Some(0));
    for (key, bytes) in simulation
        .objects()
        .into_iter()
        .filter(|(key, _bytes)| key.contains("/objects/"))
    {
        simulation.set_object(&key, Some(vec![0; bytes.len()].into()));
    }
    simulation.set_object_faults(runtime::sim::ObjectFaults {
        failed: runtime::sim::MILLION,
        ..runtime::sim::ObjectFaults::default()
    });
    let reading = simulation.on(node, || runtime::spawn(read()));
    world.run_for(300);
    simulation.set_object_faults(runtime::sim::ObjectFaults::default());
    assert_eq!(simulation.block_on(node, reading, LIMIT).unwrap(), Some(Some(0)));
}

#[test]
fn a_restore_has_everything_up_to_its_recovery_point_and_reuses_no_offset() {
    let world = world("enableLmq=true\nenableMultiDispatch=true\n");
    create_topic(&world, "C", 1, "+cleanup.policy=COMPACTION");
    create_topic(&world, "empty", 1, "");
    send(&world, "T", 0..4, true);
    send(&world, "deleted", 0..1, true);
    send(&world, "C", 0..1, false);
    ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}200\u{2}", b"m0"));
    ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}1\u{2}", b"m1"));
    half(&world, "transaction", 0, "", "half");
    assert_eq!(
        pop(&world, &[("maxMsgNums", "1"), ("invisibleTime", "100000")]).1.len(),
        1
    );
    create_group(&world, "puller");
    ok(world.commit("puller", "T", 0, 3));
    delete_topic(&world, "deleted");
    evict(&world);
    ok(world.send_with("multi", 0, "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}", b"m0"));
    world.run_for(6);
    let lost = send(&world, "T", 4..5, false).remove(0).number("queueOffset");
    let restored = restore(&world, None).unwrap();
    assert!(
        restored.downloaded_bytes < 100_000 && restored.tiered_bytes > 2_000_000,
        "{restored:?}"
    );
    assert_eq!(world.committed("puller", "T", 0).number("offset"), 3);
    assert!(!listing(&world, RequestCode::GET_ALL_TOPIC_CONFIG).contains("deleted"));
    assert_eq!(max_offset(&world, "T", 0), lost + RESTORE_OFFSET_GAP);
    for (topic, first) in [("T", lost + RESTORE_OFFSET_GAP), ("unknown", 0)] {
        assert_eq!(send(&world, topic, 5..6, false)[0].number("queueOffset"), first);
    }
    // The bucket does not know this topic, so its offsets may be assigned again.
    assert_eq!(world.pull("puller", "unknown", 0, 1).number("nextBeginOffset"), 0);
    for topic in ["C", "%LMQ%a", "empty"] {
        assert!(max_offset(&world, topic, 0) >= RESTORE_OFFSET_GAP, "{topic}");
    }
    world.produce("p");
    world.run_for(200);
    assert_eq!(world.checks()[0], "transaction: half");
    let check = |messages: &[&str]| {
        assert_eq!(read_all(&world, "T"), messages);
        assert_eq!(read_all(&world, "timer"), ["m1", "m0"]);
        assert_eq!(
            (read_all(&world, "C"), read_all(&world, "%LMQ%a")),
            (expected(0..1), expected(0..1))
        );
        assert_eq!(runtime_info(&world, "lostMessages"), "0");
    };
    check(&["m0", "m1", "m2", "m3", "m5"]);
    let mut popped: Vec<String> = (0..6)
        .flat_map(|_| pop(&world, &[]).1)
        .map(|message| message.body)
        .collect();
    popped.sort();
    assert_eq!(popped, ["m0", "m1", "m2", "m3", "m5"]);
    // The second restore follows the first at once, and the third follows uploads of the restored store.
    restore(&world, None).unwrap();
    let next = send(&world, "T", 6..7, false)[0].number("queueOffset");
    restore(&world, None).unwrap();
    assert!(send(&world, "T", 7..8, true)[0].number("queueOffset") > next);
    check(&["m0", "m1", "m2", "m3", "m5", "m7"]);
}

#[test]
fn a_restored_store_needs_only_one_valid_checkpoint() {
    for name in ["checkpoint", "checkpoint.previous"] {
        let world = world("");
        create_group(&world, "puller");
        send(&world, "T", 0..4, true);
        ok(world.commit("puller", "T", 0, 3));
        evict(&world);
        restore_store(&world, None).unwrap();
        for shard in ["shard-00", "shard-01"] {
            let path = Path::new(STORE).join(shard).join(name);
            world.simulation.flip_bit(world.broker, &path, 20, 0).unwrap();
        }
        world.restart();
        assert!(lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "T"), "{name}");
        assert_eq!(world.committed("puller", "T", 0).number("offset"), 3, "{name}");
        assert_eq!(read_all(&world, "T"), expected(0..4), "{name}");
    }
}

#[test]
fn the_log_is_searched_at_most_once_for_the_offsets_that_a_restore_skipped() {
    let world = world("");
    create_topic(&world, "C", 1, "+cleanup.policy=COMPACTION");
    send(&world, "C", 0..1, true);
    restore(&world, None).unwrap();
    send(&world, "C", 1..2, false);
    let searches = || {
        assert_eq!(read_all(&world, "C"), expected(0..2));
        world.simulation.hits("log searched for missing entries")
    };
    let first = searches();
    assert_eq!([searches(), searches()], [first; 2]);
}

/// The retry is in the other shard, whose upload lags, and the consumer's progress would skip the original.
#[test]
fn progress_is_not_restored_ahead_of_the_messages_of_other_shards() {
    let world = world("tieredStoreGroupCommitTimeout=600000\ntieredStoreGroupCommitSize=100000\n");
    create_group(&world, "g");
    send(&world, "T", 0..1, true);
    ok(world.send("T", 1, b"retry"));
    ok(world.commit("g", "T", 0, 1));
    ok(world.send("T", 0, &[7; 400_000]));
    world.run_for(3);
    restore(&world, None).unwrap();
    assert_eq!(read_all(&world, "T").len(), 2);
    assert_eq!(super::bodies(&world.pull("g", "T", 1, 0)), [""; 0]);
    assert_ne!(
        world.committed("g", "T", 0).code(),
        protocol::response_code::ResponseCode::SUCCESS
    );
}

#[test]
fn passwords_reach_the_bucket_only_encrypted() {
    for key in [None, Some(KEY)] {
        let world = world(&key.map_or_else(String::new, |key| format!("tieredStoreEncryptionKey={key}\n")));
        let user = br#"{"username":"ada","password":"hunter2","userType":"Normal"}"#;
        ok(world.request(RequestCode::AUTH_CREATE_USER, &[("username", "ada")], user));
        world.run_for(5);
        assert_eq!(objects_with(&world, "hunter2"), [""; 0]);
        if key.is_some() {
            assert!(matches!(restore(&world, None), Err(Error::WrongKey)));
            assert!(matches!(restore(&world, Some("another key")), Err(Error::WrongKey)));
        }
        assert_eq!(restore(&world, key).unwrap().lacks_users, key.is_none());
        assert_eq!(lists(&world, RequestCode::AUTH_LIST_USER, "ada"), key.is_some());
    }
}

#[test]
fn a_broker_of_the_old_store_cannot_change_a_restored_bucket() {
    let world = world("");
    send(&world, "T", 0..2, true);
    let old = world.simulation.backup(world.broker);
    restore(&world, None).unwrap();
    world.run_for(5);
    world.simulation.kill(world.broker);
    let objects = world.simulation.objects();
    world.simulation.set_disk(world.broker, old);
    world.restart();
    send(&world, "T", 2..3, true);
    world.run_for(70);
    assert!(runtime_info(&world, "tieredStoreUploadError").contains("belongs to store"));
    assert!(world.simulation.objects() == objects);
}

/// Sends to the compacted topic C, whose messages a restore copies into the log. Then deletes and recreates it.
fn recreate_compacted_topic(world: &World) {
    create_topic(world, "C", 1, "+cleanup.policy=COMPACTION");
    send(world, "C", 0..2, true);
    delete_topic(world, "C");
    create_topic(world, "C", 1, "+cleanup.policy=COMPACTION");
}

/// Starts the stopped broker, which uploads a new snapshot, and restores it. No earlier change is replayed.
fn restore_from_new_snapshot(world: &World) {
    world.restart();
    world.run_for(15);
    restore(world, None).unwrap();
}

#[test]
fn a_recreated_topic_that_is_still_empty_is_restored_empty() {
    let world = world("");
    recreate_compacted_topic(&world);
    world.run_for(5);
    world.stop();
    restore_from_new_snapshot(&world);
    assert_eq!(read_all(&world, "C"), [""; 0]);
}

#[test]
fn a_restore_skips_deleted_messages_whose_deletion_has_left_the_log() {
    let world = world("");
    recreate_compacted_topic(&world);
    fill_segments(&world);
    fill_segments(&world);
    send(&world, "C", 10..30, true);
    // The cleanup merges the deleted messages into one object with those that stay in the log.
    world.run_for(70);
    force_cleaning(&world);
    assert_ne!(runtime_info(&world, "commitLogMinOffset"), "0");
    world.stop();
    // Consume queues that are rebuilt from the remaining log have no record of the deletion.
    let mut disk = world.simulation.backup(world.broker);
    for (path, _length) in disk.files() {
        if path.to_string_lossy().contains("/consumequeue/") {
            disk.remove(&path).unwrap();
        }
    }
    world.simulation.set_disk(world.broker, disk);
    restore_from_new_snapshot(&world);
    assert_eq!(read_all(&world, "C"), expected(10..30));
}

#[test]
fn a_restore_survives_damage_to_any_one_manifest() {
    for (third, is_missing) in [0, 1, 2].into_iter().flat_map(|third| [(third, false), (third, true)]) {
        let world = world("shards=1\n");
        send(&world, "T", 0..4, true);
        world.simulation.kill(world.broker);
        let mut manifests = Vec::from_iter(world.simulation.objects());
        manifests.retain(|(key, _bytes)| key.contains("/manifests/"));
        let (key, bytes) = &manifests[(manifests.len() - 1) * third / 2];
        world
            .simulation
            .set_object(key, (!is_missing).then(|| bytes.slice(1..)));
        assert_eq!(restore(&world, None).unwrap().recovered_manifests, [0], "{key}");
        send(&world, "T", 4..5, true);
        assert_eq!(restore(&world, None).unwrap().recovered_manifests, [0; 0], "{key}");
        assert_eq!(read_all(&world, "T"), expected(0..5), "{key}");
    }
}

#[test]
fn the_messages_of_a_moved_queue_are_forwarded_from_the_bucket() {
    use crate::static_topics::map_to_brokers;
    let world = world("");
    let parts = [("broker-a", 0, 0), ("unreachable", 0, 10), ("broker-a", 1, 20)];
    ok(map_to_brokers(&world, 1, &parts[..1]));
    ok(world.send_with("Static", 0, "TIMER_DELAY_MS\u{1}5000\u{2}", b"late"));
    ok(map_to_brokers(&world, 2, &parts[..2]));
    world.run_for(120);
    restore(&world, None).unwrap();
    ok(map_to_brokers(&world, 3, &parts));
    world.run_for(10);
    assert_eq!(crate::pending_messages::bodies(&world, "Static", 1), ["late"]);
}
