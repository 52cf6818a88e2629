//! A table of queues with a summary of each. Its size depends on the number of queues, not on their length.

use protocol::message::record::{PHYSICAL_OFFSET_AT, RecordView};
use std::collections::BTreeMap;
use std::fmt;

/// The contents of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) messages: u64,
    /// The offset after the last message in the log.
    pub(super) next: i64,
    /// The offset of the next new message. It is above `next` if the last messages have expired or are lost.
    pub(super) end: i64,
    /// CRC-32 of the records without their physical offsets.
    crc: u32,
    /// The number of consume queue entries that point into the retained log.
    pub(super) entries: u64,
}

impl Queue {
    /// Adds the next message.
    pub(super) fn add(&mut self, record: &RecordView<'_>) {
        let mut crc = crc32fast::Hasher::new_with_initial(self.crc);
        crc.update(&record.bytes[..PHYSICAL_OFFSET_AT]);
        crc.update(&record.bytes[PHYSICAL_OFFSET_AT + size_of::<i64>()..]);
        self.crc = crc.finalize();
        self.messages += 1;
        self.next = record.queue_offset.0.saturating_add(1);
    }

    /// Forgets the messages that were added, because a later record deletes them.
    pub(super) fn forget_messages(&mut self) {
        (self.messages, self.next, self.crc) = (0, 0, 0);
    }

    /// The summary of an intact copy of this queue.
    pub(super) fn of_copy(&self) -> Queue {
        Queue {
            entries: self.messages,
            ..*self
        }
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} messages with CRC {:08x}, {} entries and next offset {}",
            self.messages, self.crc, self.entries, self.end
        )
    }
}

/// Values by topic and queue id. Most topics of a large store are LMQs with one queue, so a topic is a sorted list.
#[derive(Debug)]
pub(super) struct Queues<T = Queue>(BTreeMap<Box<str>, Vec<(u32, T)>>);

impl<T> Default for Queues<T> {
    fn default() -> Self {
        Queues(BTreeMap::new())
    }
}

impl<T: Default> Queues<T> {
    pub(super) fn get(&self, topic: &str, queue_id: u32) -> Option<&T> {
        let queues = self.0.get(topic)?;
        let index = queues.binary_search_by_key(&queue_id, |(id, _)| *id).ok()?;
        Some(&queues[index].1)
    }

    pub(super) fn entry(&mut self, topic: &str, queue_id: u32) -> &mut T {
        if !self.0.contains_key(topic) {
            self.0.insert(topic.into(), Vec::with_capacity(1));
        }
        let queues = self.0.get_mut(topic).expect("the topic was inserted above");
        let found = queues.binary_search_by_key(&queue_id, |(id, _)| *id);
        let index = found.unwrap_or_else(|index| {
            queues.insert(index, (queue_id, T::default()));
            index
        });
        &mut queues[index].1
    }

    /// One queue of a topic, or all of them.
    pub(super) fn matching(&mut self, topic: &str, queue_id: Option<u32>) -> impl Iterator<Item = &mut T> {
        let queues = self.0.get_mut(topic).into_iter().flatten();
        queues
            .filter(move |(id, _)| queue_id.is_none_or(|wanted| wanted == *id))
            .map(|(_, value)| value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, u32, &T)> {
        let topics = self.0.iter();
        topics.flat_map(|(topic, queues)| queues.iter().map(move |(id, value)| (&**topic, *id, value)))
    }
}
