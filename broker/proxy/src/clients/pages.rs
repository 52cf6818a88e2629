//! Divides the clients into pages, which are reported to the brokers separately, and tracks the pages that changed.

use runtime::sync::Notify;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum clients per page.
const PAGE_SIZE: usize = 128;

/// The client IDs of each page. A client stays on its page until it is removed.
#[derive(Default)]
pub(crate) struct Pages {
    ids: Vec<BTreeSet<Arc<str>>>,
    with_room: BTreeSet<usize>,
    changed: BTreeSet<usize>,
    on_change: Arc<Notify>,
}

impl Pages {
    /// Adds a client to the first page with room, and returns that page.
    pub(crate) fn add(&mut self, id: &Arc<str>) -> usize {
        let page = self.with_room.pop_first().unwrap_or(self.ids.len());
        self.ids.resize_with(self.ids.len().max(page + 1), BTreeSet::new);
        if let Some(ids) = self.ids.get_mut(page) {
            ids.insert(Arc::clone(id));
            self.with_room.extend((ids.len() < PAGE_SIZE).then_some(page));
        }
        self.mark_changed(page);
        page
    }

    pub(crate) fn remove(&mut self, page: usize, id: &str) {
        if self.ids.get_mut(page).is_some_and(|ids| ids.remove(id)) {
            self.with_room.insert(page);
            self.mark_changed(page);
        }
    }

    pub(crate) fn ids(&self, page: usize) -> impl Iterator<Item = &Arc<str>> {
        self.ids.get(page).into_iter().flatten()
    }

    pub(crate) fn count(&self) -> usize {
        self.ids.len()
    }

    pub(crate) fn mark_changed(&mut self, page: usize) {
        self.changed.insert(page);
        self.on_change.notify_one();
    }

    /// Returns the pages that have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<usize> {
        std::mem::take(&mut self.changed)
    }

    /// Returns the notifier of changes. It supports one waiter.
    pub(crate) fn on_change(&self) -> Arc<Notify> {
        Arc::clone(&self.on_change)
    }
}
