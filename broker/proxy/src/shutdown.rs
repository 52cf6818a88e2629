//! The state of a graceful shutdown: whether it has begun, and the work that it waits for.

use runtime::sync::Notify;
use std::cell::Cell;
use std::rc::Rc;

/// Graceful shutdown state, shared by all clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shutdown {
    has_begun: Rc<Cell<bool>>,
    beginning: Rc<Notify>,
    work: Counter,
}

impl Shutdown {
    pub(crate) fn begin(&self) {
        self.has_begun.set(true);
        self.beginning.notify_waiters();
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.get()
    }

    /// Waits until the shutdown begins.
    pub(crate) async fn begun(self) {
        if !self.has_begun() {
            self.beginning.notified().await;
        }
    }

    /// Returns a guard that delays shutdown until it is dropped.
    pub(crate) fn track(&self) -> Counted {
        self.work.add()
    }

    pub(crate) fn work(&self) -> &Counter {
        &self.work
    }
}

/// Counts in-progress operations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counter(Rc<(Cell<usize>, Notify)>);

/// Guard for one in-progress operation. Decrements the counter on drop.
#[derive(Debug)]
#[must_use]
pub(crate) struct Counted(Counter);

impl Counter {
    pub(crate) fn add(&self) -> Counted {
        self.0.0.set(self.count() + 1);
        Counted(self.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.0.get()
    }

    /// Waits until the count drops to zero. Supports only one waiter.
    pub(crate) async fn idle(&self) {
        while self.count() > 0 {
            self.0.1.notified().await;
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let (count, idle) = &*self.0.0;
        count.set(count.get() - 1);
        if count.get() == 0 {
            idle.notify_one();
        }
    }
}
