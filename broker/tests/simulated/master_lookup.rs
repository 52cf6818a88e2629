//! A slave truncates its log only at startup. It would restart forever if it gave up there on a master that it can
//! reach once it runs.

use crate::registration::start_name_server;
use crate::replication::{await_slave, diverge};
use crate::world::{LIMIT, World};
use runtime::sim::{FaultKind, Faults, MILLION, NodeId};
use std::net::IpAddr;
use std::time::Duration;

const MASTER: &str = "writePath=buffered\nflushIntervalCommitLog=1000000\nnamesrvAddr=10.0.1.1:9876\n";
const NAME_SERVER: [u8; 4] = [10, 0, 1, 1];

/// Returns a world whose slave has diverged and is down, and the name server. `first.test` and `second.test` name it.
fn diverged(slave_lines: &str) -> (World, NodeId) {
    let world = World::with_slave(MASTER, slave_lines);
    for name in ["first.test", "second.test"] {
        world.simulation.set_host(name, &[IpAddr::from(NAME_SERVER)]);
    }
    let name_server = start_name_server(&world);
    let world = diverge(world);
    world.simulation.kill(world.slave.unwrap());
    (world, name_server)
}

#[track_caller]
fn assert_one_start_truncates(world: &World) {
    let (simulation, slave) = (&world.simulation, world.slave.unwrap());
    let has_truncated = || {
        let files = simulation.disk(slave).files();
        files
            .iter()
            .any(|(path, _length)| path.to_string_lossy().contains("/cut-"))
    };
    assert!(!has_truncated());
    simulation.restart(slave);
    let deadline = simulation.now() + LIMIT;
    while !has_truncated() {
        assert!(simulation.is_running(slave), "the slave has requested a restart");
        assert!(simulation.now() < deadline, "the slave has not truncated its log");
        world.run_for(1);
    }
    simulation.set_all_faults(&Faults::default());
    await_slave(world);
}

#[test]
fn a_frozen_name_server_does_not_hide_the_next_one() {
    let (world, _name_server) = diverged("haMasterAddress=\nnamesrvAddr=first.test:9876;second.test:9876\n");
    let address = IpAddr::from([10, 0, 1, 2]);
    let frozen = world.simulation.node("frozen", address);
    world.simulation.start(frozen, move || async move {
        let _listener = runtime::TcpListener::bind((address, 9876).into(), false).unwrap();
        std::future::pending::<()>().await;
    });
    world.simulation.set_host("first.test", &[address]);
    assert_one_start_truncates(&world);
}

#[test]
fn a_configured_master_needs_no_name_server() {
    let (world, name_server) = diverged("namesrvAddr=first.test:9876\n");
    world.simulation.pause(name_server);
    assert_one_start_truncates(&world);
}

#[test]
fn every_address_of_a_name_is_tried() {
    let (world, _name_server) =
        diverged("haMasterAddress=\nnamesrvAddr=first.test:9876\nfetchNameSrvAddrByDnsLookup=true\n");
    let addresses = [[10, 0, 0, 9], NAME_SERVER].map(IpAddr::from);
    world.simulation.set_host("first.test", &addresses);
    assert_one_start_truncates(&world);
}

#[test]
fn a_dns_lookup_may_outlast_the_connect_timeout() {
    let (world, _name_server) = diverged("haMasterAddress=\nnamesrvAddr=first.test:9876\n");
    world
        .simulation
        .set_lookup_delay(world.slave.unwrap(), Duration::from_secs(5));
    assert_one_start_truncates(&world);
}

#[test]
fn a_comparison_continues_while_the_master_responds() {
    let (world, _name_server) = diverged("");
    let slow = Faults::none().with(FaultKind::NetworkDelay, MILLION);
    world.simulation.set_all_faults(&slow);
    assert_one_start_truncates(&world);
}
