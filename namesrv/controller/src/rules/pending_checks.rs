//! The replica groups that an event has affected, so that the leader checks only those.

use runtime::sync::Notify;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The groups whose master must be checked before the next periodic check of all groups.
#[derive(Debug, Default)]
pub(crate) struct PendingChecks {
    names: RefCell<BTreeSet<String>>,
    added: Notify,
}

impl PendingChecks {
    pub(crate) fn add(&self, name: &str) {
        self.names.borrow_mut().insert(name.to_owned());
        self.added.notify_one();
    }

    /// Waits until a group is pending.
    pub(crate) async fn wait(&self) {
        while self.names.borrow().is_empty() {
            self.added.notified().await;
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<String> {
        self.names.take()
    }
}
