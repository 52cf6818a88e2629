//! The tail of a slave's log, which its master has made durable and the slave has not.

use super::*;
use runtime::file;
use runtime::sim::{FaultKind, Faults, MILLION};

/// Opens a master and a slave without periodic syncs. Also returns the slave's options.
async fn pair(flush: FlushMode, write_path: WritePath) -> (Shard, Shard, StoreOptions) {
    let layout = prepare_store(&options(Path::new("/master"))).await.unwrap();
    let (master, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
    let slave_side = StoreOptions {
        copy_of: Some(layout.identity()),
        flush,
        flush_interval: Duration::from_secs(3600),
        write_path,
        ..options(Path::new("/slave"))
    };
    let (slave, _) = open(&slave_side).await;
    slave.follow().await.unwrap();
    (master, slave, slave_side)
}

/// Makes a message durable on the master, and appends it to the slave without waiting for the commit.
async fn replicate(master: &Shard, slave: &Shard, number: u32) {
    send(master, "t", 0, format!("body {number}").as_bytes()).await;
    master.flush().await.unwrap();
    for (mut batches, _next) in master.batches_from(slave.end_position(), 1 << 20).await.unwrap() {
        slave.append_copied(&mut batches).unwrap();
    }
}

fn has_committed_all(slave: &Shard) -> bool {
    slave.committed_position() == slave.end_position()
}

#[test]
fn a_promoted_slave_assigns_offsets_only_after_its_replicated_batches_are_committed() {
    Machine::new().run(async |Machine { world, node }| {
        let (master, slave, _options) = pair(FlushMode::Sync, WritePath::Direct).await;
        replicate(&master, &slave, 0).await;
        until(|| has_committed_all(&slave)).await;
        replicate(&master, &slave, 1).await;
        // Only the write of that batch stalls, so the promotion's checkpoint could overtake it.
        world.set_faults(node, Faults::none().with(FaultKind::DiskStall, MILLION));
        runtime::sleep(Duration::from_millis(10)).await;
        world.set_faults(node, Faults::none());
        assert!(!has_committed_all(&slave));

        slave.lead(2).await.unwrap();
        let appended = append(&slave, "t", 0, b"body 2").await;
        assert_eq!(appended.queue_offset.0, 2, "an offset of the previous master is reused");
        slave.committed(appended.batch).await.unwrap();
        assert_eq!(read_all(&slave, "t", 0).await, numbered(3));
    });
}

#[test]
fn a_slave_truncates_a_torn_write_that_its_masters_seals_call_durable() {
    let machine = Machine::new();
    let slave_side = machine.run(async |_machine| {
        let (master, slave, slave_side) = pair(FlushMode::Async, WritePath::Buffered).await;
        for number in 0..4 {
            replicate(&master, &slave, number).await;
        }
        until(|| has_committed_all(&slave)).await;
        slave_side
    });
    machine.run(async move |_machine| {
        // A power cut can keep later writes and lose a part of an earlier one.
        let segment = Path::new("/slave/shard-00/commitlog/00000000000000000000");
        let mut bytes = file::read(segment).await.unwrap();
        let torn = bytes.windows(6).position(|body| body == b"body 1").unwrap();
        bytes[torn..torn + 6].fill(0);
        file::replace(segment, bytes).await.unwrap();

        let (slave, recovered) = open(&slave_side).await;
        assert!(recovered.damage.is_empty(), "{:?}", recovered.damage);
        assert_eq!(read_all(&slave, "t", 0).await, numbered(1));
    });
}
