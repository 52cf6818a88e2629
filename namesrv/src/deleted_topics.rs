//! Remembers when topics were deleted.
//!
//! A proxy keeps an unreachable broker group in a topic's route, so that its message groups stay in order. The time of
//! the deletion lets the proxy recognize a topic that has since been created again without that group.

use crate::route_table::NAME_LENGTH_MAX;
use runtime::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Beyond this number of topics, the oldest deletion is forgotten.
const TOPICS_MAX: usize = 10_000;

/// The latest deletion of each recently deleted topic.
#[derive(Debug, Default)]
pub(crate) struct DeletedTopics {
    by_topic: BTreeMap<Rc<str>, Instant>,
    by_time: BTreeSet<(Instant, Rc<str>)>,
}

impl DeletedTopics {
    pub(crate) fn insert(&mut self, topic: &str, now: Instant) {
        // No such topic can exist, and its name could take megabytes.
        if topic.len() > NAME_LENGTH_MAX {
            return;
        }
        let topic: Rc<str> = topic.into();
        if let Some(earlier) = self.by_topic.insert(Rc::clone(&topic), now) {
            self.by_time.remove(&(earlier, Rc::clone(&topic)));
        }
        self.by_time.insert((now, topic));
        if self.by_time.len() > TOPICS_MAX
            && let Some((_time, oldest)) = self.by_time.pop_first()
        {
            self.by_topic.remove(&oldest);
        }
    }

    /// Returns the time since the topic was last deleted.
    pub(crate) fn age(&self, topic: &str, now: Instant) -> Option<Duration> {
        self.by_topic.get(topic).map(|deleted| now - *deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_deletions_are_kept() {
        let (mut deleted, start, second) = (DeletedTopics::default(), Instant::now(), Duration::from_secs(1));
        deleted.insert("again", start);
        deleted.insert("once", start + second);
        deleted.insert("again", start + 2 * second);
        let now = start + 3 * second;
        (1..TOPICS_MAX).for_each(|number| deleted.insert(&number.to_string(), now));
        assert_eq!(deleted.age("again", now), Some(second));
        assert_eq!(deleted.age("once", now), None);
    }

    #[test]
    fn a_name_that_no_topic_can_have_is_not_kept() {
        let (mut deleted, name) = (DeletedTopics::default(), "x".repeat(NAME_LENGTH_MAX + 1));
        deleted.insert(&name, Instant::now());
        assert_eq!(deleted.age(&name, Instant::now()), None);
    }
}
