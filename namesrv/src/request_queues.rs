//! Keeps the registration requests of each connection in order, although a large one takes several time slices.

use remoting::ConnectionId;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

/// The waiting requests of each connection that has one in progress.
#[derive(Debug)]
pub(crate) struct RequestQueues<T> {
    queues: RefCell<BTreeMap<ConnectionId, VecDeque<T>>>,
}

impl<T> RequestQueues<T> {
    pub(crate) fn new() -> RequestQueues<T> {
        RequestQueues {
            queues: RefCell::default(),
        }
    }

    /// Adds a request. Returns true if the caller must now serve the queue until [`RequestQueues::pop`] returns `None`.
    pub(crate) fn push(&self, connection: ConnectionId, request: T) -> bool {
        let mut queues = self.queues.borrow_mut();
        let was_idle = !queues.contains_key(&connection);
        queues.entry(connection).or_default().push_back(request);
        was_idle
    }

    /// Finishes the connection's request in progress, and returns the next one.
    pub(crate) fn pop(&self, connection: ConnectionId) -> Option<T> {
        let mut queues = self.queues.borrow_mut();
        let next = queues.get_mut(&connection)?.pop_front();
        if next.is_none() {
            queues.remove(&connection);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_served_by_one_task_until_its_last_request_is_finished() {
        let (queues, connection) = (RequestQueues::new(), ConnectionId::default());
        assert!(queues.push(connection, "first"));
        assert_eq!(queues.pop(connection), Some("first"));
        assert!(!queues.push(connection, "second"));
        assert_eq!((queues.pop(connection), queues.pop(connection)), (Some("second"), None));
        assert!(queues.push(connection, "third"));
    }
}
