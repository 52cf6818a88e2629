//! One core's connections to the client port of a master.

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
    pub forwarding: RpcClient,
    /// For requests between a new and a former master, which must not wait behind forwarded sends.
    pub counterpart: RpcClient,
}

impl MasterClient {
    pub(crate) fn new(address: String, connections: &Connections) -> MasterClient {
        let client = || RpcClient::new(connections.clone(), Rc::new(NoRequests));
        MasterClient {
            address,
            forwarding: client(),
            counterpart: client(),
        }
    }
}

impl Drop for MasterClient {
    fn drop(&mut self) {
        self.forwarding.disconnect(&self.address);
        self.counterpart.disconnect(&self.address);
    }
}
