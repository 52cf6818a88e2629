//! Three servers with controllers, real processes and Java clients: masters die, stand still, are cut off and lose their disks, and all is
//! upgraded. Judged: who takes over, and that nothing acknowledged is lost. Times are printed (`-- --nocapture --test-threads 1`).
//!
//! `RINGMQ_TEST_KILLS=30` is the long form. `-- --ignored` runs the same kills against Apache's controller mode.
#![expect(clippy::print_stdout, reason = "the figures are what it is run for")]

mod cluster;
mod drill;
mod faults;

use cluster::{Cluster, MASTERS, NAME_SERVERS, Programs, SLAVES, Service};
use drill::At::{Leader, Master, MasterAndLeader, Slave};
use drill::Drill;
use drill::Then::{NothingIsAcknowledged, SendsGoOn, SlaveTakesOver};
use faults::Fault;
use tests::disks::{Means, missing};
use tests::harness::{Release, apache_jars, setting};

const HOUR: i64 = 3600;

fn drill(programs: Programs, means: &[Means], prepare: impl FnOnce(&mut Cluster)) -> Drill {
    let cluster = missing(means).map_or_else(|| Cluster::new(programs), Err);
    let mut cluster = cluster.unwrap_or_else(|why| skip::because(&why));
    prepare(&mut cluster);
    Drill::start(cluster)
}

fn kill_masters(drill: &mut Drill) {
    let kills = 0..setting("RINGMQ_TEST_KILLS", 2).max(1);
    let mut gaps: Vec<_> = kills
        .map(|_kill| drill.play(&[(Master, Fault::Killed)], SlaveTakesOver))
        .collect();
    gaps.sort();
    let (median, longest) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    println!(
        "{} kills: no SEND_OK for {median:.2?} at the median, {longest:.2?} at most",
        gaps.len()
    );
}

#[test]
fn a_slave_takes_over_from_a_master_that_ends() {
    let mut drill = drill(Programs::Today, &[], |_cluster| {});
    kill_masters(&mut drill);
    drill.play(&[(Master, Fault::Stopped)], SlaveTakesOver);
    drill.play(&[(Master, Fault::Replaced)], SlaveTakesOver);
    drill.play(
        &[(Leader, Fault::ControllerKilled), (Master, Fault::Killed)],
        SlaveTakesOver,
    );
    drill.play(
        &[(Slave, Fault::Killed), (Master, Fault::Killed)],
        NothingIsAcknowledged,
    );
    drill.judge();
}

#[test]
fn queue_locks_go_on_at_the_next_master() {
    let mut drill = drill(Programs::Today, &[], |_cluster| {});
    assert!(drill.quick.lock("first"));
    // The second master has the lock from the log, the third one from its own checkpoint.
    for fault in [Fault::Stopped, Fault::Killed] {
        drill.play(&[(Master, fault)], SlaveTakesOver);
        assert!(!drill.quick.lock("second"), "after {fault:?}");
    }
    drill.quick.unlock("first");
    drill.play(&[(Master, Fault::Killed)], SlaveTakesOver);
    assert!(drill.stale.lock("second"), "it was given back");
    assert!(!drill.quick.lock("first"), "a former master has the new one grant it");
    drill.judge();
}

#[test]
fn a_controller_is_replaced_by_one_elsewhere_while_the_others_run() {
    let mut drill = drill(Programs::Today, &[], |_cluster| {});
    drill.cluster.move_controller(NAME_SERVERS[0].host());
    // Without the new one there is no majority.
    drill.play(
        &[(Master, Fault::ControllerKilled), (Master, Fault::Killed)],
        SlaveTakesOver,
    );
    drill.judge();
}

#[test]
#[ignore = "long: measures Apache's failover for comparison"]
fn apache_plays_the_same_kills() {
    let mut drill = drill(Programs::Apache(apache_jars()), &[], |_cluster| {});
    kill_masters(&mut drill);
    drill.play(&[(Master, Fault::Paused)], SlaveTakesOver);
    drill.end();
}

#[test]
fn the_others_go_on_without_one_that_falls_silent() {
    let mut drill = drill(Programs::Today, &[], |_cluster| {});
    for fault in [Fault::Paused, Fault::ServerDeaf, Fault::ServerMute] {
        drill.play(&[(Master, fault)], SlaveTakesOver);
    }
    drill.play(&[(Slave, Fault::Paused)], SendsGoOn);
    drill.play(&[(Leader, Fault::ControllerPaused)], SendsGoOn);
    drill.play(&[(MasterAndLeader, Fault::ServerLost)], SlaveTakesOver);
    drill.play(
        &[(Master, Fault::ServerMute), (Slave, Fault::ServerDeaf)],
        NothingIsAcknowledged,
    );
    drill.judge();
}

#[test]
fn the_others_go_on_without_one_whose_disk_takes_nothing() {
    let means = [Means::LoopExt4, Means::Freeze];
    let mut drill = drill(Programs::Today, &means, Cluster::add_disks);
    for fault in [Fault::DiskFrozen, Fault::DiskFails, Fault::DiskFull] {
        drill.play(&[(Master, fault)], SlaveTakesOver);
        drill.play(&[(Slave, fault)], SendsGoOn);
    }
    drill.play(
        &[(Leader, Fault::ControllerKilled), (Master, Fault::DiskFails)],
        SlaveTakesOver,
    );
    drill.play(
        &[(Slave, Fault::Paused), (Master, Fault::DiskFails)],
        NothingIsAcknowledged,
    );
    drill.judge();
}

#[test]
fn wall_clocks_decide_nothing() {
    let mut drill = drill(Programs::Today, &[Means::FakeTime], Cluster::add_clocks);
    let (ahead, back) = (Fault::ClockJumps(HOUR), Fault::ClockJumps(-HOUR));
    drill.play(&[(Master, back), (Slave, ahead), (Leader, ahead)], SendsGoOn);
    drill.play(
        &[(Leader, back), (Slave, back), (Master, Fault::Paused)],
        SlaveTakesOver,
    );
    drill.judge();
}

#[test]
fn a_cluster_of_the_first_release_is_upgraded_given_controllers_and_restarted_under_load() {
    let mut drill = drill(Programs::Released(Release::FIRST), &[], |cluster| {
        cluster.elects = false
    });
    drill.cluster.programs = Programs::Today;
    drill.restart("upgrade", NAME_SERVERS.into_iter().chain(SLAVES).chain(MASTERS));
    drill.cluster.elects = true;
    drill.restart("controllers", Service::all());
    for service in Service::all() {
        drill.cluster.await_in_sync();
        drill.restart("restart", [service]);
    }
    drill.play(&[(Master, Fault::Killed)], SlaveTakesOver);
    drill.judge();
}

#[test]
fn a_cluster_with_controllers_is_upgraded_then_a_slave_is_replaced_and_a_master_killed() {
    let mut drill = drill(Programs::Released(Release::SECOND), &[], |_cluster| {});
    drill.cluster.programs = Programs::Today;
    // This order mixes the versions among the controllers, within both broker groups, and between brokers and controllers.
    let [first, second, third] = NAME_SERVERS;
    for service in [first, SLAVES[0], MASTERS[1], second, MASTERS[0], third, SLAVES[1]] {
        drill.cluster.await_in_sync();
        drill.restart("upgrade", [service]);
    }
    drill.play(&[(Slave, Fault::Replaced)], SendsGoOn);
    drill.play(&[(Master, Fault::Killed)], SlaveTakesOver);
    drill.judge();
}
