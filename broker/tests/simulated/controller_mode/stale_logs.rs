//! The log that a resynchronization has moved aside.

use super::{Group, Member};
use crate::live_records::SMALL_SEGMENTS;
use crate::world::LIMIT;
use protocol::response_code::ResponseCode;
use runtime::file;
use std::path::Path;

/// Kills the slave and leaves it with a disposable stale log and a nearly full disk, outside the SyncStateSet.
fn leave_stale_log(group: &Group, slave: Member) {
    let write = async {
        file::create_directory(Path::new("/store/stale-1/shard-00"))
            .await
            .unwrap();
        for name in ["store.json", "disposable"] {
            file::replace(&Path::new("/store/stale-1").join(name), Vec::new())
                .await
                .unwrap();
        }
        let segment = file::File::open(Path::new(STALE_SEGMENT), file::OpenOptions::read_write());
        segment.await.unwrap().allocate(1 << 20).await.unwrap();
    };
    group.simulation.block_on(slave.node, write, LIMIT).unwrap();
    group.simulation.kill(slave.node);
    group.await_that("the slave has left the SyncStateSet", || group.state().in_sync == 1);
    group.simulation.fill_disk(slave.node, 1 << 20);
}

const STALE_SEGMENT: &str = "/store/stale-1/shard-00/segment";

#[test]
fn a_stale_log_yields_its_space_but_only_while_the_master_is_reachable() {
    let (group, master, slave) = Group::pair(SMALL_SEGMENTS);
    leave_stale_log(&group, slave);
    // The slave has no room for these messages, so it cannot rejoin the SyncStateSet before the deletion.
    for _message in 0..12 {
        assert_eq!(group.send_with(master, "", &[7; 400_000]), Some(ResponseCode::SUCCESS));
    }
    group.run_for(1);
    let has_stale_log = || {
        let exists = async { file::try_exists(Path::new(STALE_SEGMENT)).await.unwrap() };
        group.simulation.block_on(slave.node, exists, LIMIT).unwrap()
    };
    group.simulation.kill(master.node);
    group.simulation.restart(slave.node);
    group.run_for(20);
    assert!(has_stale_log());
    group.simulation.fill_disk(slave.node, 0);
    group.simulation.restart(master.node);
    group.await_that("the stale log is deleted", || !has_stale_log());
}
