//! The state with which one core forwards requests to the master.

use remoting::RpcClient;
use shard::requests::Request;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    pub(crate) client: OnceCell<RpcClient>,
    /// In arrival order.
    pub(crate) waiting: RefCell<Vec<Request>>,
    pub(crate) waiting_bytes: Cell<usize>,
    pub(crate) is_running: Cell<bool>,
    /// The master that received the last request. Each request in flight to it holds a reference.
    pub(crate) destination: RefCell<Rc<Option<String>>>,
}

impl Forwarder {
    pub(crate) fn has_in_flight(&self) -> bool {
        Rc::strong_count(&*self.destination.borrow()) > 1
    }
}
