//! Messages that push consumers have in hand, whose time this proxy renews: by the handle that the client was given, the one that
//! holds now.
//!
//! A broker gives a message to somebody else when its time is over. A push consumer does not know how long its listener will
//! take, so the proxy asks for more time as long as the client lives, up to [`LONGEST`].

use crate::receipts::Source;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::rc::Rc;
use std::time::Duration;

/// Time that a message is asked for at once.
pub(crate) const SPAN: Duration = Duration::from_secs(60);
/// Time that is left when more is asked for.
const AHEAD: Duration = Duration::from_secs(20);
/// A listener that takes longer has lost its message.
const LONGEST: Duration = Duration::from_secs(3 * 3600);
/// Messages whose time is renewed; others go back when it is over.
const HELD_MAX: usize = 1_000_000;

/// Whose message it is, and what it takes to ask for more time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) client_id: Rc<str>,
    pub(crate) source: Source,
    /// The handle that holds now.
    pub(crate) handle: String,
}

/// The group, the topic, and the handle that the client was given. Handles of different groups can be equal.
pub(crate) type Key = (Rc<str>, Rc<str>, String);

fn key(source: &Source, given: &str) -> Key {
    (Rc::clone(&source.group), Rc::clone(&source.topic), given.to_owned())
}

struct Entry {
    held: Held,
    since: Instant,
    until: Instant,
}

#[derive(Default)]
pub(crate) struct InHand(Option<HashMap<Key, Entry>>);

impl InHand {
    fn table(&mut self) -> &mut HashMap<Key, Entry> {
        self.0.get_or_insert_with(hash_map)
    }

    /// A client has been given a message for [`SPAN`].
    pub(crate) fn add(&mut self, held: Held, now: Instant) {
        let table = self.table();
        if table.len() < HELD_MAX {
            let until = now + SPAN;
            let (given, since) = (key(&held.source, &held.handle), now);
            table.insert(given, Entry { held, since, until });
        }
    }

    /// A client is done with a message. Gives the handle that holds now.
    pub(crate) fn take(&mut self, source: &Source, given: &str) -> Option<String> {
        self.table().remove(&key(source, given)).map(|entry| entry.held.handle)
    }

    /// Those whose time ends soon, by the handle that was given.
    pub(crate) fn ending(&mut self, now: Instant) -> Vec<(Key, Held)> {
        let table = self.table();
        table.retain(|_given, entry| entry.since + LONGEST > now);
        table
            .iter()
            .filter(|(_given, entry)| entry.until <= now + AHEAD)
            .map(|(given, entry)| (given.clone(), entry.held.clone()))
            .collect()
    }

    /// A message has been given more time. `None`: it is somebody else's now.
    pub(crate) fn renewed(&mut self, given: &Key, handle: Option<String>, now: Instant) {
        let Some(handle) = handle else {
            self.table().remove(given);
            return;
        };
        if let Some(entry) = self.table().get_mut(given) {
            entry.held.handle = handle;
            entry.until = now + SPAN;
        }
    }

    /// A client has gone. Gives what it had.
    pub(crate) fn release(&mut self, client_id: &str) -> Vec<Held> {
        let table = self.table();
        let theirs: Vec<Key> = table
            .iter()
            .filter(|(_given, entry)| *entry.held.client_id == *client_id)
            .map(|(given, _entry)| given.clone())
            .collect();
        let taken = theirs.iter().filter_map(|given| table.remove(given));
        taken.map(|entry| entry.held).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> Source {
        Source {
            group: "g".into(),
            topic: "t".into(),
            lite_topic: None,
        }
    }

    fn held(client_id: &str, handle: &str) -> Held {
        Held {
            client_id: client_id.into(),
            source: source(),
            handle: handle.to_owned(),
        }
    }

    #[test]
    fn a_message_is_renewed_before_its_time_ends_and_acknowledged_by_the_newest_handle() {
        let (mut in_hand, start) = (InHand::default(), Instant::now());
        in_hand.add(held("a", "1"), start);
        assert!(in_hand.ending(start).is_empty());
        let late = start + (SPAN - AHEAD);
        assert_eq!(in_hand.ending(late), [(key(&source(), "1"), held("a", "1"))]);
        in_hand.renewed(&key(&source(), "1"), Some("2".to_owned()), late);
        assert!(in_hand.ending(late).is_empty());
        let other_group = Source {
            group: "other".into(),
            ..source()
        };
        assert_eq!(in_hand.take(&other_group, "1"), None);
        assert_eq!(in_hand.take(&source(), "1").as_deref(), Some("2"));
        assert_eq!(in_hand.take(&source(), "1"), None);
    }

    #[test]
    fn a_listener_that_never_ends_loses_its_message() {
        let (mut in_hand, start) = (InHand::default(), Instant::now());
        in_hand.add(held("a", "1"), start);
        assert!(in_hand.ending(start + LONGEST).is_empty());
        assert_eq!(in_hand.take(&source(), "1"), None);
    }

    #[test]
    fn what_a_client_had_is_free_when_it_goes() {
        let (mut in_hand, now) = (InHand::default(), Instant::now());
        in_hand.add(held("a", "1"), now);
        in_hand.add(held("b", "2"), now);
        assert_eq!(in_hand.release("a"), [held("a", "1")]);
        assert_eq!(in_hand.take(&source(), "2").as_deref(), Some("2"));
    }
}
