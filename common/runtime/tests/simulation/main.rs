//! Black-box tests of the simulator: the guarantees that a scenario can rely on.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

mod determinism;
mod disk;
mod execution;
mod ledger;
mod network;
mod transient;

use runtime::sim::{Faults, NodeId, Options, Simulation};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// Long enough for anything a test waits for.
const LIMIT: Duration = Duration::from_secs(600);

fn address(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, number))
}

fn options(faults: Faults) -> Options {
    Options {
        faults,
        ..Options::default()
    }
}

/// A simulation with one node whose process only waits to be stopped. Tests spawn their tasks in it.
fn one_node(seed: u64, faults: Faults) -> (Simulation, NodeId) {
    let simulation = Simulation::new(seed, options(faults));
    let node = simulation.node("one", address(1));
    simulation.start(node, wait_for_stop);
    (simulation, node)
}

async fn wait_for_stop() {
    runtime::signal::terminated().await.unwrap();
}
