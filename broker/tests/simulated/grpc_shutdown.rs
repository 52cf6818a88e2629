//! A proxy that stops leaves no message popped but undelivered.

use crate::grpc_client::Cluster;
use crate::pop::pop;
use std::time::Duration;

const POLLING: Duration = Duration::from_secs(20);

#[test]
fn messages_for_the_held_pops_of_a_stopping_proxy_are_released() {
    for consumers in [4, 100] {
        let cluster = Cluster::new("");
        let (world, client) = (&cluster.world, cluster.client("c", 0));
        let calls: Vec<_> = (0..consumers)
            .map(|_number| client.start_receive("g", "*", 32, POLLING))
            .collect();
        world.run_for(2);
        world.simulation.stop(cluster.proxies[0]);
        for _ in 0..10 {
            world.send("T", 0, b"m");
        }
        world.run_for(3);
        assert!(!world.simulation.is_running(cluster.proxies[0]));
        let delivered: usize = calls.iter().map(|call| call.messages().len()).sum();
        assert_eq!(delivered + pop(world, &[]).1.len(), 10, "{consumers} consumers");
    }
}

#[test]
fn a_slow_client_completes_its_download() {
    let cluster = Cluster::new("mappedFileSizeCommitLog=16777216\n");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    world.send("T", 0, &vec![b'x'; 3 << 20]);
    let call = client.start_receive("g", "*", 1, POLLING);
    let has_begun = || !call.responses.borrow().is_empty();
    world.simulation.run_until(has_begun, POLLING).unwrap();
    world.simulation.pause(world.client);
    world.simulation.stop(cluster.proxies[0]);
    world.run_for(10);
    world.simulation.resume(world.client);
    world.run_for(2);
    assert_eq!((call.status.get(), call.messages().len()), (Some(0), 1));
    assert!(!world.simulation.is_running(cluster.proxies[0]));
}
