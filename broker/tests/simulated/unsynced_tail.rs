//! Receipts, transactions and starts that depend on a part of the log that has not reached the disk.

use crate::pop::{acknowledge, bodies, pop};
use crate::replication::await_slave;
use crate::world::{LIMIT, World};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::{FaultKind, Faults, MILLION, Transient};

pub(crate) const RARE_SYNCS: &str = "writePath=buffered\nflushIntervalCommitLog=1000000\n";

/// Cuts the broker's power so that every unsynced write is lost, and starts it again.
pub(crate) fn lose_unsynced_writes(world: &World) {
    let disk = world.simulation.crash_point(world.broker).cut(&[]);
    world.simulation.crash(world.broker);
    world.simulation.set_disk(world.broker, disk);
    world.run_for(1);
    world.restart();
}

#[test]
fn the_receipt_of_a_lost_message_does_not_acknowledge_the_message_that_reuses_its_offset() {
    // With the same boot ID, as in a reverted snapshot of a virtual machine, the broker cannot notice the loss.
    for is_unnoticed in [true, false] {
        let world = World::new(RARE_SYNCS, &[]);
        let world = if is_unnoticed { world.with_boot_id() } else { world };
        world.send("T", 0, b"durable");
        assert_eq!(acknowledge(&world, &pop(&world, &[]).1[0]), ResponseCode::SUCCESS);
        world.restart_with(RARE_SYNCS);
        assert_eq!(world.send("T", 0, b"lost").number("queueOffset"), 1);
        let lost = pop(&world, &[]).1;
        lose_unsynced_writes(&world);

        assert_eq!(world.send("T", 0, b"new").number("queueOffset"), 1);
        acknowledge(&world, &lost[0]);
        assert_eq!(bodies(&pop(&world, &[]).1), ["new"]);
    }
}

#[test]
fn a_transaction_stays_open_if_its_check_is_due_before_its_half_message_is_committed() {
    let world = World::new(
        "flushDiskType=SYNC_FLUSH\ntransactionTimeOut=100\ntransactionCheckInterval=500\n",
        &[],
    );
    assert_eq!(world.send("T", 0, b"first").code(), ResponseCode::SUCCESS);
    let stalls = Faults::none().with(FaultKind::DiskStall, MILLION);
    world.simulation.set_faults(world.broker, stalls);
    world.send_with("T", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}", b"slow");
    world.simulation.set_faults(world.broker, Faults::none());
    world.produce("p");
    world.await_that("the producer receives a check", |world| {
        world.checks().contains(&"T: slow".to_owned())
    });
}

#[test]
fn a_master_whose_disk_fails_during_tail_recovery_exits_and_recovers_the_tail_at_its_next_start() {
    let world = World::with_slave(&format!("brokerRole=SYNC_MASTER\n{RARE_SYNCS}"), "");
    await_slave(&world);
    world.run_for(1);
    assert_eq!(world.send("T", 0, b"acknowledged").code(), ResponseCode::SUCCESS);
    lose_unsynced_writes(&world);

    // Tail recovery begins with the first checkpoint after the shards have opened.
    let simulation = &world.simulation;
    let hits = |mark: &str| simulation.report().marks.get(mark).copied().unwrap_or(0);
    let before = hits("checkpoint taken");
    simulation
        .run_until(|| hits("checkpoint taken") > before, LIMIT)
        .unwrap();
    simulation.inject(world.broker, Transient::WriteError, MILLION, LIMIT);
    world.run_for(5);
    let ended = world.ended.take();
    assert!(
        matches!(&ended, Some(Err(error)) if error.contains("failed to recover them")),
        "{ended:?}"
    );

    simulation.end_injections(world.broker);
    world.restart();
    assert_eq!(bodies(&pop(&world, &[]).1), ["acknowledged"]);
    assert!(hits("end of the log taken back from a slave") > 0);
}

/// Returns a read-only master that has lost the message "acknowledged". Its slave has it, but is down.
fn master_without_its_slave(changed: &str) -> World {
    let lines = format!("brokerRole=SYNC_MASTER\n{RARE_SYNCS}");
    let world = World::with_slave(&lines, "");
    world.send("T", 0, b"durable");
    world.restart_with(&lines);
    await_slave(&world);
    world.run_for(1);
    assert_eq!(world.send("T", 0, b"acknowledged").code(), ResponseCode::SUCCESS);
    world.simulation.kill(world.slave.unwrap());
    world.configure(&(lines + changed));
    lose_unsynced_writes(&world);
    world.run_for(60);
    assert_eq!(world.send("T", 0, b"early").code(), ResponseCode::SERVICE_NOT_AVAILABLE);
    assert!(world.send("T", 0, b"early").remark().contains("skip-recovery"));
    assert_eq!(world.pull("reader", "T", 0, 0).number("nextBeginOffset"), 1);
    world
}

#[test]
fn a_sync_master_that_lost_power_waits_for_its_slave_across_restarts_with_another_flush_mode() {
    let world = master_without_its_slave("flushDiskType=SYNC_FLUSH\n");
    world.stop();
    world.restart();
    world.run_for(60);
    world.simulation.restart(world.slave.unwrap());
    world.run_for(5);
    assert_eq!(world.send("T", 0, b"new").code(), ResponseCode::SUCCESS);
    assert_eq!(
        crate::pending_messages::bodies(&world, "T", 0),
        ["durable", "acknowledged", "new"]
    );
}

#[test]
fn a_command_or_the_timeout_ends_the_wait_for_a_slave() {
    let skip = |world: &World| world.request(RequestCode::SKIP_TAIL_RECOVERY, &[], b"").code();
    for by_command in [true, false] {
        let world = master_without_its_slave("");
        world.commit("reader", "T", 0, 1);
        world.commit("reader", "T", 0, 2);
        if by_command {
            assert_eq!(skip(&world), ResponseCode::SUCCESS);
        }
        world.run_for(if by_command { 1 } else { 245 });
        assert_eq!(world.send("T", 0, b"new").code(), ResponseCode::SLAVE_NOT_AVAILABLE);
        assert_eq!(world.committed("reader", "T", 0).number("offset"), 1);
        assert_eq!(skip(&world), ResponseCode::SYSTEM_ERROR);
    }
}
