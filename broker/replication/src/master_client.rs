//! One core's connections to the client port of a master.

use crate::peer::Peer;
use remoting::{Connections, NoRequests, RpcClient};
use std::rc::Rc;

/// Each election replaces this client, even if the address is the same. The master may have lost power since its last
/// epoch, and a send that fails on a half-open connection cannot be repeated without risking a duplicate.
///
/// Dropping the client closes its connections, so each request in flight must hold a reference.
#[derive(Debug)]
pub struct MasterClient {
    pub address: String,
    /// For the requests that a slave forwards.
    pub forwarding: Peer,
    /// For the broker's own requests, which must not wait behind forwarded sends.
    pub counterpart: Peer,
}

impl MasterClient {
    pub(crate) fn new(address: String, broker_name: &str, connections: &Connections) -> MasterClient {
        let client = || RpcClient::new(connections.clone(), Rc::new(NoRequests));
        MasterClient {
            forwarding: Peer::in_group(&client(), &address, broker_name),
            counterpart: Peer::in_group(&client(), &address, broker_name),
            address,
        }
    }
}

impl Drop for MasterClient {
    fn drop(&mut self) {
        self.forwarding.disconnect();
        self.counterpart.disconnect();
    }
}
