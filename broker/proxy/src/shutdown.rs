//! The state of a graceful shutdown: whether it has begun, and the work that it waits for.

use runtime::sync::Notify;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Graceful shutdown state of one thread, shared by all clones.
#[derive(Clone, Debug)]
pub(crate) struct Shutdown {
    has_begun: Rc<Cell<bool>>,
    beginning: Rc<Notify>,
    work: Counter,
}

impl Shutdown {
    /// `work` counts the work of all threads.
    pub(crate) fn new(work: Counter) -> Shutdown {
        Shutdown {
            has_begun: Rc::default(),
            beginning: Rc::default(),
            work,
        }
    }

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
pub(crate) struct Counter(Arc<(AtomicUsize, Notify)>);

/// Guard for one in-progress operation. Decrements the counter on drop.
#[derive(Debug)]
#[must_use]
pub(crate) struct Counted(Counter);

impl Counter {
    pub(crate) fn add(&self) -> Counted {
        self.0.0.fetch_add(1, Ordering::AcqRel);
        Counted(self.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.0.load(Ordering::Acquire)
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
        if count.fetch_sub(1, Ordering::AcqRel) == 1 {
            idle.notify_one();
        }
    }
}
