//! Waits for the requests in flight on all cores, before a handover or a shutdown.

use crate::replica::Replica;
use shard::context::PerCore;
use std::rc::Rc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Rejects further requests on all cores, and waits until the accepted ones have their responses.
pub async fn shut(replica: &Replica) {
    let shut = |replica: Rc<Replica>| async move { replica.gate.shut() };
    replica.call_all(shut).await;
    drain(replica).await;
}

/// Waits until the requests that have passed the gates have their responses. Held pops get an empty response.
pub(crate) async fn drain(replica: &Replica) {
    let count = |replica: Rc<Replica>| async move {
        let connections = replica.connections.all();
        let in_flight: usize = connections.iter().map(|connection| connection.in_flight()).sum();
        let polling = replica.delivery.pops.end_held_pops();
        (in_flight + polling, replica.gate.exempt_count())
    };
    loop {
        // The pause also lets one-way requests, which are not counted, reach their home cores.
        runtime::sleep(POLL_INTERVAL).await;
        let (in_flight, exempt): (Vec<usize>, Vec<usize>) = replica.call_all(count).await.into_iter().unzip();
        if in_flight.iter().sum::<usize>() <= exempt.iter().sum::<usize>() {
            return;
        }
    }
}
