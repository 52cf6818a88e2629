//! Moves clients away from a name server that is in a minority partition.
//!
//! Such a name server does not learn of a master elected by the majority. A client keeps its name server for as long as
//! the connection is open, so it would keep sending to the old master, which cannot acknowledge writes. The name server
//! therefore disconnects clients when its embedded controller loses its majority.
//!
//! A partition cannot be distinguished from the other servers being down. So every request is still served, and clients
//! are disconnected only for part of the time.

use crate::name_server::NameServer;
use crate::route_table::Source;
use remoting::{CloseReason, ConnectionId};
use runtime::Instant;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How often the controller's status is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Controllers that can reach each other elect a new leader within this time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// While clients are being disconnected, a new connection is closed after one to two grace periods. Java clients
/// reconnect every 3 s, and switch to the next name server only if they are disconnected when they refresh their
/// routes.
const GRACE_PERIOD: Duration = Duration::from_millis(700);
/// Duration of one client disconnection period. By default, each client refreshes its routes twice in this time.
const DISCONNECT_PERIOD: Duration = Duration::from_secs(65);
/// The pause between two client disconnection periods.
const DISCONNECT_PAUSE: Duration = Duration::from_secs(235);

/// Monitors whether the embedded controller is part of a majority, until the task is dropped.
pub(crate) async fn watch(server: Rc<NameServer>) {
    // The first server of a cluster has no majority until the others have started.
    while !server.is_with_majority() {
        runtime::sleep(POLL_INTERVAL).await;
    }
    let mut due = Instant::now() + ELECTION_TIMEOUT;
    loop {
        if server.is_with_majority() {
            due = Instant::now() + ELECTION_TIMEOUT;
        } else if Instant::now() >= due {
            tracing::warn!("lost contact with the controller majority; routes may be stale, disconnecting clients");
            disconnect_clients(&server).await;
            due = Instant::now() + DISCONNECT_PAUSE;
            continue;
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}

async fn disconnect_clients(server: &NameServer) {
    let begin = Instant::now();
    let mut clients = connected(server);
    while begin.elapsed() < DISCONNECT_PERIOD && !server.is_with_majority() {
        // Keep broker connections open: closing one would remove its registration.
        let brokers = server.routes.borrow().sources();
        clients.retain(|id| !brokers.contains(&Source::from(*id)));
        for client in clients.iter().filter_map(|id| server.connections.get(*id)) {
            client.close_after_output(CloseReason::Ours("another name server may have newer routes"));
        }
        clients = connected(server);
        runtime::sleep(GRACE_PERIOD).await;
    }
}

fn connected(server: &NameServer) -> BTreeSet<ConnectionId> {
    let all = server.connections.all();
    all.iter().map(|connection| connection.id()).collect()
}
