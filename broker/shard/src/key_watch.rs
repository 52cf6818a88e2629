//! Records the keys of the messages that are appended to one queue, so that compaction never relocates a value past a
//! newer one.

use engine::{NewMessage, QueueSlot};
use protocol::message::properties::{self, names};
use runtime::collections::{HashSet, hash_set};
use std::cell::{Cell, RefCell};

#[derive(Debug)]
pub struct KeyWatch {
    queue: Cell<Option<QueueSlot>>,
    appended: RefCell<HashSet<String>>,
}

impl Default for KeyWatch {
    fn default() -> KeyWatch {
        KeyWatch {
            queue: Cell::default(),
            appended: RefCell::new(hash_set()),
        }
    }
}

impl KeyWatch {
    /// Clears the recorded keys and starts watching `queue`.
    pub fn watch(&self, queue: Option<QueueSlot>) {
        self.appended.borrow_mut().clear();
        self.queue.set(queue);
    }

    /// Whether a message with these keys was appended since [`KeyWatch::watch`].
    #[must_use]
    pub fn has_seen(&self, keys: &str) -> bool {
        self.appended.borrow().contains(keys)
    }

    pub(crate) fn note(&self, message: &NewMessage<'_>) {
        if self.queue.get() == Some(message.queue)
            && let Some(keys) = properties::get(message.properties, names::KEYS)
        {
            self.appended.borrow_mut().insert(keys.to_owned());
        }
    }
}
