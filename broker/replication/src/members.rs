//! What a broker without controllers knows about the other brokers of its replica group.

use crate::master_lookup::Peer;
use remoting::RpcClient;
use runtime::Instant;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The other brokers of the replica group. Used on core 0 for queue lock voting.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) rpc: OnceCell<RpcClient>,
    /// The members by their last known addresses, which stay in use while no name server responds.
    pub(crate) peers: RefCell<BTreeMap<String, Rc<Peer>>>,
    pub(crate) fetched_at: Cell<Option<Instant>>,
    /// Whether the last vote received too few responses for a majority.
    pub(crate) lacks_quorum: Cell<bool>,
}
