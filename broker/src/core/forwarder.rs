//! The state with which one core forwards requests to other brokers of its group.

use replication::master_lookup::MasterClient;
use runtime::Instant;
use shard::requests::Request;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The header field that counts how often a request was forwarded, to end loops while roles change.
pub(crate) const FORWARDED: &str = "handedOver";

#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    /// In arrival order.
    pub(crate) waiting: RefCell<Vec<Request>>,
    pub(crate) is_running: Cell<bool>,
    /// The master that received the last request. Each request in flight to it holds a reference.
    pub(crate) destination: RefCell<Rc<Option<Rc<MasterClient>>>>,
    /// When the counterpart last failed to list the members of a consumer group.
    pub(crate) members_failed_at: Cell<Option<Instant>>,
}

impl Forwarder {
    pub(crate) fn is_destination(&self, master: Option<&Rc<MasterClient>>) -> bool {
        Option::as_ref(&self.destination.borrow()).map(Rc::as_ptr) == master.map(Rc::as_ptr)
    }

    pub(crate) fn has_in_flight(&self) -> bool {
        Rc::strong_count(&*self.destination.borrow()) > 1
    }
}
