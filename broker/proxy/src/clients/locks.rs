//! Runs the operations of one client one after another, without delaying other clients.

use runtime::sync::Semaphore;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// One lock for each client that has an operation running or waiting.
#[derive(Default)]
pub(crate) struct ClientLocks(RefCell<BTreeMap<Rc<str>, Rc<Semaphore>>>);

impl ClientLocks {
    /// Runs `operation` after the client's earlier operations have ended or been cancelled.
    pub(crate) async fn run<T>(&self, client_id: &str, operation: impl Future<Output = T>) -> T {
        let client_id: Rc<str> = client_id.into();
        let lock =
            Rc::clone((self.0.borrow_mut().entry(Rc::clone(&client_id))).or_insert_with(|| Rc::new(Semaphore::new(1))));
        let user = User {
            locks: self,
            client_id,
            lock,
        };
        let _permit = user.lock.acquire().await.expect("the semaphore is never closed");
        operation.await
    }
}

/// Removes a lock from the table when its last user is dropped.
struct User<'a> {
    locks: &'a ClientLocks,
    client_id: Rc<str>,
    lock: Rc<Semaphore>,
}

impl Drop for User<'_> {
    fn drop(&mut self) {
        // The other reference is the table's.
        if Rc::strong_count(&self.lock) == 2 {
            self.locks.0.borrow_mut().remove(&self.client_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::task::{Context, Poll, Waker};

    #[test]
    fn a_client_waits_only_for_itself_and_leaves_no_lock() {
        let (locks, mut context) = (ClientLocks::default(), Context::from_waker(Waker::noop()));
        let mut first = Box::pin(locks.run("a", pending::<()>()));
        let (mut second, mut other) = (Box::pin(locks.run("a", ready(2))), Box::pin(locks.run("b", ready(3))));
        assert!(first.as_mut().poll(&mut context).is_pending());
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert_eq!(other.as_mut().poll(&mut context), Poll::Ready(3));
        drop(first);
        assert_eq!(second.as_mut().poll(&mut context), Poll::Ready(2));
        assert!(locks.0.borrow().is_empty());
    }
}
