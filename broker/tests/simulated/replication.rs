//! Master-slave replication: what a send response guarantees, and how a slave behaves while its master is down.

use crate::corruption::find;
use crate::world::{Response, World, has_truncated};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) fn ha_status(world: &World) -> String {
    let response = world.request(RequestCode::GET_BROKER_HA_STATUS, &[], b"");
    assert_eq!(response.code(), ResponseCode::SUCCESS);
    String::from_utf8(response.0.body().to_vec()).unwrap()
}

/// Waits until the slave is connected and has caught up.
pub(crate) fn await_slave(world: &World) {
    world.await_that("the slave has everything", |world| {
        let status = ha_status(world);
        status.contains("\"diff\":0") && status.contains("\"inSyncSlaveNums\":1")
    });
}

fn send_until_ok(world: &World, topic: &str) {
    world.await_that("a send succeeds", |world| {
        world.send(topic, 0, b"body").code() == ResponseCode::SUCCESS
    });
}

pub(crate) fn create_topic(world: &World, topic: &str, queues: &str) {
    let fields = [
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", queues),
        ("writeQueueNums", queues),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("topicSysFlag", "0"),
        ("order", "false"),
    ];
    let created = world.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, b"");
    assert_eq!(created.code(), ResponseCode::SUCCESS);
}

fn bodies(response: &Response) -> usize {
    protocol::message::record::Records::new(response.0.body()).count()
}

#[test]
fn a_synchronous_master_responds_ok_after_replication_or_reports_a_timeout() {
    let world = World::with_slave("brokerRole=SYNC_MASTER\nslaveTimeout=2000\n", "");
    send_until_ok(&world, "T");
    await_slave(&world);
    let slave = world.slave.unwrap();
    let started = world.simulation.now();
    assert_eq!(world.send("T", 1, b"both have it").code(), ResponseCode::SUCCESS);
    assert!(world.simulation.now() - started < Duration::from_secs(1));

    world.simulation.partition(world.broker, slave);
    let started = world.simulation.now();
    let late = world.send("T", 1, b"one has it");
    let took = world.simulation.now() - started;
    assert_eq!(late.code(), ResponseCode::FLUSH_SLAVE_TIMEOUT);
    assert_eq!(late.number("queueOffset"), 1, "it is stored");
    assert!(
        took > Duration::from_secs(1) && took < Duration::from_secs(2),
        "a client that waits as long as slaveTimeout must get the response: {took:?}"
    );
    assert_eq!(bodies(&world.pull("g", "T", 1, 0)), 2, "and can be read");
    // A delayed message takes a different path through the broker, and also waits for the slave.
    let delayed = world.send_delayed("T", 1, 1);
    assert_eq!(delayed.code(), ResponseCode::FLUSH_SLAVE_TIMEOUT);

    world.simulation.heal_all();
    await_slave(&world);
    assert_eq!(world.send("T", 1, b"both again").code(), ResponseCode::SUCCESS);
    await_slave(&world);
    world.simulation.kill(world.broker);
    world.use_slave();
    assert_eq!(
        bodies(&world.pull("g", "T", 1, 0)),
        4,
        "the slave has caught up, including the delayed message"
    );
}

#[test]
fn a_synchronous_master_without_a_slave_responds_slave_not_available_immediately() {
    let world = World::with_slave("brokerRole=SYNC_MASTER\n", "");
    send_until_ok(&world, "T");
    world.simulation.kill(world.slave.unwrap());
    world.await_that("the master detects that its slave is down", |world| {
        ha_status(world).contains("\"haConnectionInfo\":[]")
    });
    let started = world.simulation.now();
    let alone = world.send("T", 1, b"body");
    assert_eq!(alone.code(), ResponseCode::SLAVE_NOT_AVAILABLE);
    assert_eq!(alone.number("queueOffset"), 0, "it is stored");
    assert!(world.simulation.now() - started < Duration::from_millis(100));
    world.simulation.restart(world.slave.unwrap());
    send_until_ok(&world, "T");
    assert_eq!(bodies(&world.pull("g", "T", 1, 0)), 1);
}

#[test]
fn an_invalid_numeric_property_is_refused_and_nothing_is_stored() {
    let world = World::new("", &[]);
    world.await_that("a send succeeds", |world| {
        world.send("T", 0, b"body").code() == ResponseCode::SUCCESS
    });
    for property in ["DELAY\u{1}4x\u{2}", "CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}soon\u{2}"] {
        let refused = world.send_with("T", 1, property, b"body");
        assert_eq!(refused.code(), ResponseCode::MESSAGE_ILLEGAL);
        assert!(
            refused.remark().contains("is not a whole number"),
            "{}",
            refused.remark()
        );
    }
    assert_eq!(world.pull("g", "T", 1, 0).number("maxOffset"), 0);
}

#[test]
fn an_asynchronous_master_waits_for_no_slave() {
    let world = World::with_slave("", "");
    send_until_ok(&world, "T");
    await_slave(&world);
    world.simulation.kill(world.slave.unwrap());
    let started = world.simulation.now();
    assert_eq!(world.send("T", 0, b"body").code(), ResponseCode::SUCCESS);
    assert!(world.simulation.now() - started < Duration::from_secs(1));
}

#[test]
fn with_acting_masters_a_send_is_refused_unstored_while_too_few_slaves_keep_up() {
    let lines = "brokerRole=SYNC_MASTER\nenableSlaveActingMaster=true\n";
    let world = World::with_slave(lines, "enableSlaveActingMaster=true\n");
    send_until_ok(&world, "T");
    world.simulation.kill(world.slave.unwrap());
    world.await_that("the master detects that its slave is down", |world| {
        ha_status(world).contains("\"inSyncSlaveNums\":0")
    });
    let end = world.pull("g", "T", 1, 0).number("maxOffset");
    let refused = world.send("T", 1, b"body");
    assert_eq!(refused.code(), ResponseCode::SYSTEM_ERROR);
    assert_eq!(refused.remark(), "in-sync replicas not enough");
    assert_eq!(world.pull("g", "T", 1, 0).number("maxOffset"), end, "nothing is stored");
    world.simulation.restart(world.slave.unwrap());
    send_until_ok(&world, "T");
}

#[test]
fn offsets_committed_on_the_slave_reach_the_master_when_it_returns() {
    let world = World::with_slave("", "");
    for _message in 0..20 {
        send_until_ok(&world, "T");
    }
    world.pull("g", "T", 0, 0);
    assert_eq!(world.commit("g", "T", 0, 5).code(), ResponseCode::SUCCESS);
    world.simulation.run_for(Duration::from_secs(1));
    await_slave(&world);

    world.simulation.kill(world.broker);
    world.use_slave();
    world.await_that("the slave has the group's offset", |world| {
        world.committed("g", "T", 0).number("offset") == 5
    });
    assert_eq!(bodies(&world.pull("g", "T", 0, 5)), 15);
    assert_eq!(world.commit("g", "T", 0, 12).code(), ResponseCode::SUCCESS);
    // A pull beyond the slave's end waits; its offset is not corrected.
    let beyond = world.pull("g", "T", 0, 30);
    assert_eq!(beyond.code(), ResponseCode::PULL_NOT_FOUND);
    assert_eq!(beyond.number("nextBeginOffset"), 30);

    world.restart();
    world.use_master();
    let mut seen = BTreeSet::new();
    world.await_that("the master has the slave's offset", |world| {
        // The offset arrives once the slave has connected, and never decreases.
        let offset = world.committed("g", "T", 0).number("offset");
        offset == 12
    });
    world.use_slave();
    for _poll in 0..20 {
        seen.insert(world.committed("g", "T", 0).number("offset"));
        world.simulation.run_for(Duration::from_millis(50));
    }
    assert_eq!(seen, BTreeSet::from([12]), "the slave's offset never decreased");

    // The master's offsets take precedence again: a rewind on the master persists.
    world.use_master();
    assert_eq!(world.commit("g", "T", 0, 3).code(), ResponseCode::SUCCESS);
    world.use_slave();
    world.await_that("the slave replicates the rewind", |world| {
        world.committed("g", "T", 0).number("offset") == 3
    });
    world.simulation.reset_connections(world.broker, world.slave.unwrap());
    world.simulation.run_for(Duration::from_secs(5));
    world.use_master();
    assert_eq!(
        world.committed("g", "T", 0).number("offset"),
        3,
        "a stale offset is not restored"
    );
}

#[test]
fn a_slave_redirects_pulls_to_a_connected_master() {
    let world = World::with_slave("slaveReadEnable=true\n", "slaveReadEnable=true\n");
    send_until_ok(&world, "T");
    await_slave(&world);
    world.use_slave();
    let pulled = world.pull("g", "T", 0, 0);
    assert_eq!((bodies(&pulled), pulled.number("suggestWhichBrokerId")), (1, 0));
    world.use_master();
    assert_eq!(
        world.pull("g", "T", 0, 0).number("suggestWhichBrokerId"),
        0,
        "the consumer has caught up"
    );
}

#[test]
fn a_lagging_consumer_is_redirected_to_the_slave_until_it_catches_up() {
    // One percent of the memory size that is assumed when it cannot be detected.
    let lines = "slaveReadEnable=true\naccessMessageInMemoryMaxRatio=1\n";
    let world = World::with_slave(lines, lines);
    send_until_ok(&world, "T");
    for _message in 1..80 {
        let sent = world.send("T", 0, &[7; 500_000]);
        assert_eq!(sent.code(), ResponseCode::SUCCESS);
    }
    await_slave(&world);
    let suggested = |from| {
        let pulled = world.pull("g", "T", 0, from);
        assert!(bodies(&pulled) > 0);
        (pulled.number("suggestWhichBrokerId"), pulled.number("nextBeginOffset"))
    };
    let (broker, next) = suggested(0);
    assert_eq!(broker, 1, "the lag exceeds the master's memory");
    world.use_slave();
    assert_eq!(suggested(next).0, 1, "the consumer stays on the slave");
    assert_eq!(suggested(79).0, 0, "the consumer has caught up");
    world.use_master();
    assert_eq!(suggested(79).0, 0);
}

/// A master that crashed with acknowledged messages that it had not flushed, and a slave that has them.
fn crashed_before_flush(role: &str) -> World {
    let world = World::with_slave(
        &format!("brokerRole={role}\nwritePath=buffered\nflushIntervalCommitLog=1000000\n"),
        "",
    );
    // Otherwise a synchronous master immediately responds SLAVE_NOT_AVAILABLE.
    await_slave(&world);
    for _message in 0..7 {
        send_until_ok(&world, "T");
    }
    create_topic(&world, "new", "3");
    assert_eq!(bodies(&world.pull("g", "T", 0, 0)), 7);
    assert_eq!(world.commit("g", "T", 0, 4).code(), ResponseCode::SUCCESS);
    world.simulation.run_for(Duration::from_secs(6));
    await_slave(&world);
    world.simulation.crash(world.broker);
    world
}

fn messages(world: &World) -> Vec<String> {
    crate::pending_messages::bodies(world, "T", 0)
}

fn assert_nothing_lost(world: &World) {
    world.use_master();
    assert_eq!(messages(world).len(), 7);
    await_slave(world);
    assert_eq!(world.committed("g", "T", 0).number("offset"), 4);
    assert_eq!(
        world.send("new", 2, b"to a topic of the lost end").code(),
        ResponseCode::SUCCESS
    );
    let next = world.send("T", 0, b"body");
    assert_eq!(next.number("queueOffset"), 7);
    // Consumers may have read later messages that the slave lacks too.
    assert_eq!(world.pull("returning", "T", 0, 8).number("nextBeginOffset"), 7);
    await_slave(world);
    world.use_slave();
    assert_eq!(messages(world).len(), 8);
    assert!(!has_truncated(&world.simulation, world.slave.unwrap()));
}

#[test]
fn a_master_recovers_its_lost_tail_from_its_slave_after_a_power_loss() {
    for role in ["SYNC_MASTER", "ASYNC_MASTER"] {
        let world = crashed_before_flush(role);
        world.restart();
        assert_nothing_lost(&world);
    }
}

#[test]
fn a_synchronous_master_that_lost_power_waits_some_seconds_for_its_slave() {
    let world = crashed_before_flush("SYNC_MASTER");
    world.simulation.kill(world.slave.unwrap());
    world.restart();
    world.run_for(6);
    world.simulation.restart(world.slave.unwrap());
    assert_nothing_lost(&world);

    let world = crashed_before_flush("SYNC_MASTER");
    world.simulation.kill(world.slave.unwrap());
    let started = world.simulation.now();
    world.restart();
    world.use_master();
    world.pull("g", "T", 0, 0);
    let waited = world.simulation.now() - started;
    assert!((10..15).contains(&waited.as_secs()), "{waited:?}");
}

fn diverged(flush_interval_ms: u32) -> World {
    let lines = format!("writePath=buffered\nflushIntervalCommitLog={flush_interval_ms}\n");
    diverge(World::with_slave(&lines, ""))
}

/// Rolls the master's disk back to before some messages that its slave has, and stores others on it.
pub(crate) fn diverge(world: World) -> World {
    for _message in 0..5 {
        send_until_ok(&world, "T");
    }
    await_slave(&world);
    world.stop();
    world.restart();
    await_slave(&world);
    let before = world.simulation.crash_point(world.broker).cut(&[]);
    for _message in 0..7 {
        send_until_ok(&world, "T");
    }
    create_topic(&world, "lost", "1");
    await_slave(&world);
    world.simulation.run_for(Duration::from_secs(2));
    // This batch's seal records the current durable position.
    send_until_ok(&world, "T");
    await_slave(&world);
    let slave = world.slave.unwrap();
    world.simulation.partition(world.broker, slave);
    world.simulation.kill(world.broker);
    world.use_slave();
    assert_eq!(messages(&world).len(), 13);
    assert_eq!(world.commit("g", "T", 0, 11).code(), ResponseCode::SUCCESS);
    world.simulation.set_disk(world.broker, before);
    world.restart();
    world.use_master();
    assert_eq!(messages(&world).len(), 5);
    for _message in 0..2 {
        assert_eq!(world.send("T", 0, b"another").code(), ResponseCode::SUCCESS);
    }
    world.simulation.heal_all();
    world
}

#[test]
fn a_slave_truncates_and_saves_the_tail_that_its_master_lost_in_a_power_loss() {
    let world = diverged(1_000_000);
    await_slave(&world);
    let new = world.pull("g", "T", 0, 5).number("nextBeginOffset");
    let records = || [0, new].map(|offset| world.pull("g", "T", 0, offset).0.body().to_vec());
    let at_master = records();
    world.use_slave();
    assert_eq!(messages(&world).len(), 7);
    assert!(at_master == records(), "the same messages");
    let lost = world.pull("g", "lost", 0, 0);
    assert_eq!(
        lost.code(),
        ResponseCode::TOPIC_NOT_EXIST,
        "topic changes in the truncated range are undone"
    );
    // The consumer offset is not beyond the end of the queue.
    assert_eq!(world.committed("g", "T", 0).number("offset"), 5);
    let image = world.simulation.disk(world.slave.unwrap());
    let kept: u64 = image
        .files()
        .into_iter()
        .filter(|(path, _length)| path.to_string_lossy().contains("/cut-"))
        .map(|(_path, length)| length)
        .sum();
    assert!(kept > 8 * 100, "{kept} bytes");
    // From now on the slave replicates normally.
    world.use_master();
    send_until_ok(&world, "T");
    await_slave(&world);
    world.simulation.kill(world.broker);
    world.use_slave();
    assert_eq!(messages(&world).len(), 8);
}

#[test]
fn a_slave_truncates_nothing_that_was_durable_on_its_master() {
    let world = diverged(100);
    world.simulation.run_for(Duration::from_secs(30));
    assert!(
        ha_status(&world).contains("\"inSyncSlaveNums\":0"),
        "{}",
        ha_status(&world)
    );
    world.use_slave();
    assert_eq!(messages(&world).len(), 13, "the slave has kept all messages");
}

#[test]
fn a_slave_keeps_the_last_acknowledged_message_of_a_master_that_was_restored() {
    for lines in [
        "flushDiskType=SYNC_FLUSH\n",
        "brokerRole=SYNC_MASTER\nflushIntervalCommitLog=1000000\n",
    ] {
        let world = World::with_slave(lines, "");
        await_slave(&world);
        send_until_ok(&world, "T");
        world.stop();
        let backup = world.simulation.backup(world.broker);
        world.restart();
        await_slave(&world);
        // No later seal records that this message is durable.
        send_until_ok(&world, "T");
        world.run_for(2);
        world.simulation.kill(world.broker);
        world.simulation.set_disk(world.broker, backup);
        world.restart();
        world.use_slave();
        world.await_that("the slave refuses to truncate", |world| {
            let info = world.request(RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
            String::from_utf8_lossy(info.0.body()).contains("\"truncationRefused\":\"true\"")
        });
        assert_eq!(bodies(&world.pull("g", "T", 0, 0)), 2, "{lines}");
    }
}

#[test]
fn a_stalled_slave_does_not_delay_sends_and_catches_up() {
    // The tail cache is small, so the slave must be served from disk.
    let world = World::with_slave("tailCacheBytes=1048576\n", "");
    send_until_ok(&world, "T");
    await_slave(&world);
    let slave = world.slave.unwrap();
    world.simulation.pause(slave);
    let body = vec![7; 60_000];
    for number in 0..150 {
        let started = world.simulation.now();
        assert_eq!(world.send("T", number % 4, &body).code(), ResponseCode::SUCCESS);
        assert!(world.simulation.now() - started < Duration::from_secs(1));
    }
    let status = ha_status(&world);
    let lag: u64 = status.split("\"diff\":").nth(1).map_or(0, |rest| {
        rest.chars()
            .take_while(char::is_ascii_digit)
            .collect::<String>()
            .parse()
            .unwrap()
    });
    assert!(lag > 8_000_000, "{status}");
    world.simulation.resume(slave);
    await_slave(&world);
    // The slave also catches up after connection resets.
    for number in 0..40 {
        world.send("T", number % 4, &body);
        if number % 10 == 0 {
            world.simulation.reset_connections(world.broker, slave);
        }
    }
    await_slave(&world);
    world.simulation.kill(world.broker);
    world.use_slave();
    let counts = (0..4).map(|queue| world.pull("g", "T", queue, 0).number("maxOffset"));
    assert_eq!(counts.sum::<i64>(), 191);
}

#[test]
fn a_slave_catches_up_over_several_segments_that_its_master_sends_unverified() {
    let lines = "mappedFileSizeCommitLog=4194304\nmaxMessageSize=3000000\ntailCacheBytes=1\n";
    let world = World::with_slave(lines, lines);
    assert_eq!(world.send("T", 0, b"first").code(), ResponseCode::SUCCESS);
    await_slave(&world);
    world.simulation.kill(world.slave.unwrap());
    // Batches that span several parts, and segments that end with more than a part of unused space.
    let sizes = [2_900_000, 10, 2_900_000, 700_000, 10, 700_000, 2_900_000, 10];
    for size in sizes {
        assert_eq!(world.send("T", 0, &vec![7; size]).code(), ResponseCode::SUCCESS);
    }
    world.simulation.restart(world.slave.unwrap());
    await_slave(&world);
    let marks = world.simulation.report().marks;
    assert!(marks.contains_key("log sent unverified") && !marks.contains_key("replicated bytes rejected"));
    world.use_slave();
    for (offset, size) in (1..).zip(sizes) {
        let pulled = world.pull("g", "T", 0, offset);
        let first = protocol::message::record::Records::new(pulled.0.body()).next().unwrap();
        assert!(first.unwrap().body == vec![7; size], "message {offset}");
    }
}

/// A slave rejects a batch that does not match its seal. If the master kept sending it unverified, the slave would
/// request it forever.
#[test]
fn a_slave_continues_after_corrupt_ranges_of_its_masters_log() {
    for write_path in ["buffered", "direct"] {
        let lines = format!("writePath={write_path}\n");
        let world = World::with_slave(&lines, &lines);
        assert_eq!(world.send("T", 0, b"message-0").code(), ResponseCode::SUCCESS);
        await_slave(&world);
        // The slave's log ends just before the messages that will be corrupted.
        world.simulation.kill(world.slave.unwrap());
        for number in 1..6 {
            let body = format!("message-{number}");
            assert_eq!(world.send("T", 0, body.as_bytes()).code(), ResponseCode::SUCCESS);
        }
        world.stop();
        for lost in ["message-1", "message-2", "message-4"] {
            let (path, at) = find(&world, lost.as_bytes());
            world.simulation.flip_bit(world.broker, &path, at as u64, 0).unwrap();
        }
        world.restart();
        world.simulation.restart(world.slave.unwrap());
        await_slave(&world);
        send_until_ok(&world, "T");
        await_slave(&world);
        // The slave also recovers its log, with the gaps, after a restart.
        world.simulation.kill(world.slave.unwrap());
        world.simulation.restart(world.slave.unwrap());
        await_slave(&world);
        world.simulation.kill(world.broker);
        world.use_slave();
        let (mut offset, mut read) = (0, Vec::new());
        while offset < 7 {
            let pulled = world.pull("g", "T", 0, offset);
            let records = protocol::message::record::Records::new(pulled.0.body());
            read.extend(records.map(|record| String::from_utf8(record.unwrap().body.to_vec()).unwrap()));
            let next = pulled.number("nextBeginOffset");
            assert!(
                next > offset,
                "{:?} moves the offset from {offset} to {next}",
                pulled.code()
            );
            offset = next;
        }
        assert_eq!(read, ["message-0", "message-3", "message-5", "body"], "{write_path}");
    }
}
