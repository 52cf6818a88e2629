//! The inbox of a core: one vector under a short lock, and the receiver's waker.
//!
//! Invariants, which `tests/loom.rs` checks across thread interleavings: the next `put` wakes a waiting receiver; the
//! messages of one sender stay in order; no message is lost or duplicated.

use super::primitives::{AtomicUsize, AtomicWaker, Mutex, MutexGuard, Ordering};
use std::task::{Context, Poll};

pub(super) struct Inbox<M> {
    messages: Mutex<Vec<M>>,
    /// A copy of `messages.len()` that senders read without the lock.
    length: AtomicUsize,
    receiver: AtomicWaker,
}

impl<M> Default for Inbox<M> {
    fn default() -> Self {
        Inbox {
            messages: Mutex::new(Vec::new()),
            length: AtomicUsize::new(0),
            receiver: AtomicWaker::new(),
        }
    }
}

impl<M> Inbox<M> {
    /// The number of queued messages. May be stale.
    pub(super) fn length(&self) -> usize {
        self.length.load(Ordering::Relaxed)
    }

    /// Appends all of `messages`, leaving it empty.
    pub(super) fn put(&self, messages: &mut Vec<M>) {
        let mut waiting = self.lock();
        if waiting.is_empty() {
            std::mem::swap(&mut *waiting, messages);
        } else {
            waiting.append(messages);
        }
        self.length.store(waiting.len(), Ordering::Relaxed);
        drop(waiting);
        self.receiver.wake();
    }

    /// Appends all queued messages to `into`; pending if there are none.
    pub(super) fn poll_take(&self, into: &mut Vec<M>, cx: &Context<'_>) -> Poll<()> {
        if self.take(into) {
            return Poll::Ready(());
        }
        self.receiver.register(cx.waker());
        // A message may have arrived between the first check and the registration.
        if self.take(into) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    fn take(&self, into: &mut Vec<M>) -> bool {
        let mut waiting = self.lock();
        if waiting.is_empty() {
            return false;
        }
        if into.is_empty() {
            std::mem::swap(&mut *waiting, into);
        } else {
            into.append(&mut waiting);
        }
        self.length.store(0, Ordering::Relaxed);
        true
    }

    fn lock(&self) -> MutexGuard<'_, Vec<M>> {
        // Nothing that can panic runs under the lock, so a poisoned lock still guards a consistent vector.
        self.messages.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}
