//! Decides whether the exclusion of a gRPC client applies.

use crate::control::Control;

impl Control {
    /// Whether a client of a proxy is excluded, and another client of its group can take over its messages.
    #[must_use]
    pub fn excludes_proxied(&self, group: &str, client_id: &str) -> bool {
        // The clients of a broadcasting group cannot take over from each other.
        let known = self
            .store
            .tables
            .borrow()
            .group(group)
            .filter(|known| !known.has_members);
        let suspension = known.and_then(|known| known.suspension.clone());
        suspension.is_some_and(|suspension| {
            suspension.excluded.contains(client_id)
                && (suspension.has_substitute(self.consumer_groups.borrow().clients(group).map(|one| &*one.client_id))
                    || suspension.has_substitute(self.proxied_clients.borrow().consumer_ids(group)))
        })
    }
}
