//! What leaves the bucket, and when.

use super::{count_objects, evict, expected, fill_segments, lines, metric, objects_with, query, read_all, send, world};
use crate::admin::{create_group, create_topic, delete_topic, min_offset, ok};
use crate::live_records::SMALL_SEGMENTS;
use crate::pop::{bodies, pop};
use crate::world::World;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use tiered::catalog::Class;

/// Lets hours pass without simulating them, and then a cleanup.
pub(super) fn skip_hours(world: &World, hours: u64) {
    world.simulation.pause(world.broker);
    world.run_for(hours * 3600);
    world.simulation.resume(world.broker);
    world.run_for(70);
}

#[test]
fn each_topic_expires_by_its_current_reserve_time() {
    let world = world("tieredStoreFileReservedTime=4\n");
    let topics = [
        ("default", ""),
        ("short", "2"),
        ("long", "8"),
        ("lengthened", "2"),
        ("shortened", "8"),
    ];
    for (topic, hours) in topics {
        create_topic(
            &world,
            topic,
            1,
            &if hours.is_empty() {
                String::new()
            } else {
                format!("+reserve.time={hours}")
            },
        );
        send(&world, topic, 0..2, true);
    }
    evict(&world);
    skip_hours(&world, 1);
    create_topic(&world, "lengthened", 1, "+reserve.time=8");
    create_topic(&world, "shortened", 1, "+reserve.time=2");
    for (topic, _hours) in topics {
        send(&world, topic, 2..3, false);
    }
    evict(&world);
    let mins = || topics.map(|(topic, _hours)| min_offset(&world, topic, 0));
    for (hours, wanted) in [(1, [0, 2, 0, 0, 2]), (2, [2, 3, 0, 0, 3]), (2, [3, 3, 0, 0, 3])] {
        skip_hours(&world, hours);
        assert_eq!(mins(), wanted);
        for ((topic, _hours), min) in topics.into_iter().zip(wanted) {
            assert_eq!(read_all(&world, topic), expected(min..3), "{topic}");
        }
    }
    assert_eq!(query(&world, "short", "all").code(), ResponseCode::QUERY_NOT_FOUND);
    skip_hours(&world, 4);
    assert_eq!(mins(), [3; 5]);
    assert_eq!(objects_with(&world, "KEYS"), [""; 0]);
}

#[test]
fn an_unacknowledged_pop_outlives_local_retention() {
    let paused = lines("tieredStorageLevel=DISABLE\n");
    for meanwhile in [&lines(""), &paused, SMALL_SEGMENTS] {
        let world = world("fileReservedTime=1\n");
        send(&world, "T", 0..2, true);
        assert_eq!(bodies(&pop(&world, &[]).1), expected(0..2));
        fill_segments(&world);
        world.run_for(3);
        world.restart_with(&format!("{meanwhile}fileReservedTime=1\ncleanResourceInterval=1000\n"));
        skip_hours(&world, 3);
        evict(&world);
        world.restart_with(&lines("fileReservedTime=1\n"));
        evict(&world);
        assert_eq!(bodies(&pop(&world, &[]).1), expected(0..2), "{meanwhile}");
    }
}

#[test]
fn an_in_flight_pop_that_expires_in_the_bucket_is_counted() {
    // Either the next pop finds out, or the relocation of a later message does.
    for is_relocating in [false, true] {
        let world = world("");
        send(&world, "T", 0..3, false);
        evict(&world);
        assert_eq!(bodies(&pop(&world, &[("invisibleTime", "200000")]).1), expected(0..3));
        ok(world.request(
            RequestCode::UPDATE_BROKER_CONFIG,
            &[],
            b"tieredStoreFileReservedTime=0\n",
        ));
        world.run_for(70);
        assert_eq!(min_offset(&world, "T", 0), 3);
        if is_relocating {
            send(&world, "T", 3..4, false);
            assert_eq!(bodies(&pop(&world, &[("invisibleTime", "900000")]).1), ["m3"]);
            evict(&world);
            assert_eq!(metric(&world, "ringmq_pop_messages_expired_total"), 3);
        }
        world.run_for(200);
        assert!(pop(&world, &[]).1.is_empty());
        assert_eq!(metric(&world, "ringmq_pop_messages_expired_total"), 3);
    }
}

#[test]
fn a_clock_that_jumps_ahead_expires_nothing() {
    let world = world("");
    send(&world, "T", 0..2, true);
    evict(&world);
    world.simulation.shift_wall_clock(world.broker, 365 * 24 * 3_600_000);
    world.run_for(130);
    assert_eq!(read_all(&world, "T"), expected(0..2));
}

#[test]
fn a_deleted_topic_is_invisible_at_once_and_leaves_the_objects_that_it_shared() {
    let world = world("");
    for number in 0..3 {
        for queue_id in 0..2 {
            ok(world.send_with("T", queue_id, "KEYS\u{1}all\u{2}", b"to be forgotten"));
        }
        send(&world, "kept", number..number + 1, true);
    }
    evict(&world);
    assert!(!objects_with(&world, "to be forgotten").is_empty());
    delete_topic(&world, "T");
    send(&world, "T", 7..9, false);
    assert_eq!(read_all(&world, "T"), expected(7..9));
    assert_eq!(super::bodies(&query(&world, "T", "all")), expected(7..9));
    evict(&world);
    world.run_for(70);
    assert_eq!(objects_with(&world, "to be forgotten"), [""; 0]);
    assert_eq!(
        (read_all(&world, "T"), read_all(&world, "kept")),
        (expected(7..9), expected(0..3))
    );
}

#[test]
fn abandoned_uploads_are_deleted_and_foreign_files_are_not() {
    let world = world("");
    send(&world, "T", 0..1, true);
    let uploaded = objects_with(&world, "KEYS").remove(0);
    let (abandoned, foreign) = (
        format!("{}99", &uploaded[..uploaded.len() - 2]),
        format!("{uploaded}.bak"),
    );
    for key in [&abandoned, &foreign] {
        world.simulation.set_object(key, Some("bytes".into()));
    }
    world.run_for(70);
    let objects = world.simulation.objects();
    assert!(!objects.contains_key(&abandoned) && objects.contains_key(&foreign));
}

#[test]
fn metadata_and_manifests_do_not_accumulate() {
    let world = world("");
    send(&world, "T", 0..1, false);
    create_group(&world, "g");
    ok(world.send_delayed("T", 0, 1));
    for offset in 0..200 {
        ok(world.commit("g", "T", 0, offset % 2));
        world.run_for(2);
    }
    assert_eq!(count_objects(&world, Class::Local), 1);
    evict(&world);
    world.run_for(130);
    assert_eq!(
        (
            count_objects(&world, Class::Local),
            count_objects(&world, Class::Snapshot)
        ),
        (0, 2)
    );
    assert!(
        world.simulation.objects().len() < 90,
        "{:?}",
        world.simulation.objects().keys()
    );
}
