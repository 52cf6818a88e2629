//! Rehearsals and restores of a bucket with corrupt or missing objects, and their replacement by a master.

use super::copy_matrix::{assert_verifies, new_node};
use super::{catalogs, expected, metric, objects_with, prefix, read_all, send, set_outage, world};
use crate::admin::{create_topic, delete_topic, listing, lists, ok};
use crate::pending_messages::{COMMIT, end, half};
use crate::pop::{self, pop};
use crate::world::{LIMIT, STORE, World};
use protocol::message::delay_levels::DelayLevels;
use protocol::request_code::RequestCode;
use runtime::objects::Operation;
use tiered::catalog::Class;
use tiered::restore::{Error, Expiry, Loss, Plan, Restore, Restored, Users};

const COMPACTED: &str = "+cleanup.policy=COMPACTION";

fn rehearse(world: &World) -> Plan {
    let read = async {
        let mut plan = Plan::read(&prefix(), &Users::Skip, Expiry::SHORTEST).await.unwrap();
        plan.read_history(&mut |_, _| {}).await.unwrap();
        plan
    };
    world.simulation.block_on(world.client, read, LIMIT).unwrap()
}

/// Replaces the broker's store. Checks that a failure leaves the bucket as it was.
fn apply(world: &World, plan: Plan, accepted: &'static [Loss]) -> Result<Restored, Error> {
    let (simulation, node) = (&world.simulation, new_node(world));
    simulation.kill(world.broker);
    world.run_for(1);
    let before = simulation.objects();
    let run = async move {
        let restore = Restore {
            prefix: prefix(),
            to: STORE.into(),
            commitlog: None,
            users: Users::Skip,
            delay_levels: DelayLevels::parse("1s 3h").unwrap(),
        };
        restore.apply(plan, accepted, &mut |_, _| {}).await
    };
    let restored = simulation.block_on(node, run, LIMIT).unwrap();
    assert_eq!(simulation.objects() == before, restored.is_err());
    if restored.is_ok() {
        simulation.crash(node);
        simulation.set_disk(world.broker, simulation.disk(node));
        world.restart();
    }
    restored
}

/// Restores a bucket that needs this consent.
pub(super) fn salvage(world: &World, losses: &'static [Loss]) -> Restored {
    let refused = apply(world, rehearse(world), &[]).unwrap_err().to_string();
    assert!(
        refused.ends_with(&format!("--accept-loss={}", losses[0].name())),
        "{refused}"
    );
    apply(world, rehearse(world), losses).unwrap()
}

fn lose_broker(world: &World) {
    world.run_for(6);
    world.simulation.kill(world.broker);
}

fn keys_of(world: &World, class: Class) -> Vec<String> {
    let mut keys = Vec::new();
    for (shard, catalog) in catalogs(world).iter().enumerate() {
        for object in catalog.of_class(class) {
            let name = format!("shard-{shard:02}/objects/{}", object.id);
            keys.extend(
                world
                    .simulation
                    .objects()
                    .into_keys()
                    .filter(|key| key.ends_with(&name)),
            );
        }
    }
    assert!(!keys.is_empty(), "no object of {class:?}");
    keys
}

fn edit(world: &World, key: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = world.simulation.objects()[key].to_vec();
    change(&mut bytes);
    world.simulation.set_object(key, Some(bytes.into()));
}

fn flip(world: &World, key: &str) {
    edit(world, key, |bytes| bytes[1] ^= 1);
}

fn remove(world: &World, key: &str) {
    world.simulation.set_object(key, None);
}

#[test]
fn a_rehearsal_only_reads_and_reports_the_retention_and_corrupt_history() {
    let world = world("tieredStoreFileReservedTime=2160\n");
    create_topic(&world, "T", 1, "+reserve.time=24");
    send(&world, "T", 0..2, true);
    world.run_for(10);
    flip(&world, &keys_of(&world, Class::Tiered(24))[0]);
    let writes = || [Operation::Put, Operation::Delete].map(|operation| world.simulation.object_requests(operation));
    let (before, plan) = (writes(), rehearse(&world));
    assert_eq!(writes(), before);
    assert!(plan.check_losses(&[]).is_ok() && plan.report.damage.len() == 1);
    let mut report = plan.report;
    assert_eq!(report.reserve_hours, [("T".into(), 24)].into());
    let applied = |report: &Restored| [72, 9000].map(|hours| report.expiry(Expiry { hours, deletes: true }).hours);
    assert_eq!(applied(&report), [2160, 9000]);
    report.heads[1].retention = None;
    assert_eq!((report.recorded_expiry(), applied(&report)), (None, [72, 9000]));
}

#[test]
fn a_restore_that_fails_after_its_check_takes_nothing_over() {
    let world = world("");
    create_topic(&world, "C", 1, COMPACTED);
    send(&world, "C", 0..1, true);
    let outdated = rehearse(&world);
    send(&world, "C", 1..2, true);
    assert!(matches!(
        apply(&world, outdated, &Loss::ALL),
        Err(Error::StillWritten(_))
    ));
    let [first, second] = [rehearse(&world), rehearse(&world)];
    set_outage(&world, true);
    assert!(matches!(apply(&world, first, &Loss::ALL), Err(Error::Bucket(_))));
    set_outage(&world, false);
    flip(&world, &keys_of(&world, Class::Local)[0]);
    assert!(matches!(apply(&world, second, &Loss::ALL), Err(Error::Bucket(_))));
}

#[test]
fn only_the_damaged_blocks_of_timers_and_compacted_messages_are_lost() {
    let truncate: fn(&World, &str) = |world, key| edit(world, key, |bytes| bytes.truncate(bytes.len() - 1));
    for (damage, lost, kept) in [
        (truncate, Some(0), [3, 3]),
        (flip, Some(1), [2, 3]),
        (remove, None, [2, 2]),
    ] {
        let world = world("shards=1\n");
        create_topic(&world, "C", 1, COMPACTED);
        send(&world, "T", 0..2, true);
        for number in 0..3 {
            world.run_for(8);
            ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}50\u{2}", b"timer"));
            send(&world, "C", number..number + 1, false);
        }
        lose_broker(&world);
        damage(&world, &keys_of(&world, Class::Local)[1]);
        let named = salvage(&world, &[Loss::Messages]).damage.remove(0).lost_messages;
        assert_eq!(named.map(|topics| topics.values().sum::<u64>()), lost);
        world.run_for(55);
        assert_eq!(read_all(&world, "T"), expected(0..2));
        assert_eq!(["C", "timer"].map(|topic| read_all(&world, topic).len()), kept);
        assert!(rehearse(&world).report.damage.is_empty());
        assert_verifies(&world);
    }
}

#[test]
fn new_pending_messages_do_not_inherit_the_progress_of_lost_ones() {
    let world = world("shards=1\n");
    let send_pending = |body: &str| {
        for property in ["TIMER_DELAY_SEC\u{1}3\u{2}", "DELAY\u{1}1\u{2}"] {
            ok(world.send_with("T", 0, property, body.as_bytes()));
        }
        half(&world, "T", 0, "", body)
    };
    world.run_for(5);
    let lost = send_pending("old");
    world.run_for(5);
    let keys = keys_of(&world, Class::Local);
    ok(end(&world, &lost, "p", COMMIT));
    lose_broker(&world);
    keys.iter().for_each(|key| remove(&world, key));
    salvage(&world, &[Loss::Messages]);
    send_pending("new");
    world.simulation.kill(world.broker);
    world.restart();
    world.produce("p");
    world.run_for(40);
    assert_eq!(world.checks()[0], "T: new");
    assert_eq!(read_all(&world, "T"), ["old", "old", "old", "new", "new"]);
}

#[test]
fn messages_stay_readable_and_retained_without_their_metadata() {
    for (class, damage) in [(Class::Snapshot, remove as fn(&World, &str)), (Class::Changes, flip)] {
        let world = world("");
        world.run_for(5);
        create_topic(&world, "T", 1, "+reserve.time=9000");
        create_topic(&world, "C", 1, COMPACTED);
        send(&world, "C", 10..13, true);
        delete_topic(&world, "C");
        create_topic(&world, "C", 1, COMPACTED);
        send(&world, "C", 0..2, true);
        send(&world, "T", 0..2, true);
        ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}30\u{2}", b"timer"));
        if class == Class::Snapshot {
            world.run_for(3);
            world.stop();
            world.restart();
        }
        lose_broker(&world);
        keys_of(&world, class).iter().for_each(|key| damage(&world, key));
        let restored = salvage(&world, &[Loss::Metadata]);
        assert_eq!(restored.rebuilt_topics, ["C".into(), "T".into()].into(), "{class:?}");
        assert!(restored.lacks_users);
        world.run_for(40);
        for setting in ["COMPACTION", r#""reserve.time":"9000""#] {
            assert!(listing(&world, RequestCode::GET_ALL_TOPIC_CONFIG).contains(setting));
        }
        assert_eq!(
            [read_all(&world, "T"), read_all(&world, "C")],
            [expected(0..2), expected(0..2)]
        );
        create_topic(&world, "timer", 1, "");
        assert_eq!(read_all(&world, "timer"), ["timer"]);
        assert!(rehearse(&world).report.damage.is_empty());
        assert_verifies(&world);
    }
}

#[test]
fn a_message_whose_pop_is_in_lost_changes_is_delivered_again() {
    let world = world("shards=1\n");
    send(&world, "T", 0..3, true);
    let pop_one = || {
        assert_eq!(
            pop(&world, &[("maxMsgNums", "1"), ("invisibleTime", "20000")]).1.len(),
            1
        );
        world.run_for(3);
        keys_of(&world, Class::Changes).pop().unwrap()
    };
    let keys = [pop_one(), pop_one(), pop_one()];
    lose_broker(&world);
    flip(&world, &keys[1]);
    salvage(&world, &[Loss::Metadata]);
    world.run_for(20);
    let popped: Vec<_> = (0..4).flat_map(|_| pop(&world, &[]).1).collect();
    assert_eq!(pop::bodies(&popped), expected(0..3));
}

#[test]
fn an_idle_master_replaces_damaged_metadata_and_manifests() {
    let world = world("tieredStoreDeleteFileInterval=10000\n");
    for (round, damage) in (0..).zip([flip, remove]) {
        for class in [Class::Snapshot, Class::Changes] {
            create_topic(&world, &format!("{class:?}{round}"), 1, "");
            world.run_for(8);
            keys_of(&world, class).iter().for_each(|key| damage(&world, key));
            world.await_that("the damage is reported", |world| {
                metric(world, "ringmq_tiered_damaged_objects") > 0
            });
            world.run_for(20);
            assert_eq!(metric(&world, "ringmq_tiered_damaged_objects"), 0);
            assert!(rehearse(&world).report.damage.is_empty());
        }
        let manifest = world
            .simulation
            .objects()
            .into_keys()
            .find(|key| key.contains("/manifests/"));
        damage(&world, &manifest.unwrap());
        world.run_for(20);
        assert!(rehearse(&world).report.damage.is_empty());
    }
    apply(&world, rehearse(&world), &[]).unwrap();
    assert!(lists(&world, RequestCode::GET_ALL_TOPIC_CONFIG, "Changes1"));
}

#[test]
fn a_master_reports_missing_timers_until_their_object_is_put_back() {
    let world = world("tieredStoreDeleteFileInterval=10000\n");
    ok(world.send_with("timer", 0, "TIMER_DELAY_SEC\u{1}500\u{2}", b"reminder"));
    world.run_for(3);
    let key = objects_with(&world, "reminder").remove(0);
    for (bytes, damaged) in [(None, 1), (world.simulation.objects().remove(&key), 0)] {
        world.simulation.set_object(&key, bytes);
        world.run_for(12);
        assert_eq!(metric(&world, "ringmq_tiered_damaged_objects"), damaged);
    }
}
