//! The brokers at which one thread waits for the messages of each lite simple consumer.
//!
//! A held request cannot be withdrawn. The receives of a client therefore share one per broker, or a busy client would
//! pile them up at an idle broker.

use runtime::sync::Notify;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// By client ID.
#[derive(Default)]
pub(crate) struct LiteWatches(RefCell<BTreeMap<Arc<str>, Watches>>);

#[derive(Default)]
struct Watches {
    addresses: BTreeSet<String>,
    ended: Rc<Notify>,
}

impl LiteWatches {
    /// Returns whether the broker is not watched yet, in which case the caller must watch it, and the signal for the end
    /// of any of the client's watches.
    pub(crate) fn begin(&self, client_id: &Arc<str>, address: &str) -> (bool, Rc<Notify>) {
        let mut all = self.0.borrow_mut();
        let watches = all.entry(Arc::clone(client_id)).or_default();
        (watches.addresses.insert(address.to_owned()), Rc::clone(&watches.ended))
    }

    pub(crate) fn end(&self, client_id: &str, address: &str) {
        let mut all = self.0.borrow_mut();
        let Some(watches) = all.get_mut(client_id) else { return };
        watches.addresses.remove(address);
        watches.ended.notify_waiters();
        if watches.addresses.is_empty() {
            all.remove(client_id);
        }
    }
}
