//! What readers see of a queue: all that is committed, or less, while others must have a message before it is acknowledged. One that a
//! consumer has seen and that is lost with its master would leave the consumer behind messages that it never got.
//!
//! A queue that readers see only a part of is noted with its first hidden message. The broker hides what it is told of commits, one by one, and shows
//! it again; a start that finds such messages at the end of its log, from before, hides them all at once.

use super::Indexes;
use crate::QueueSlot;
use crate::message::Arrival;
use std::collections::BTreeMap;
use std::ops::Range;

/// What readers do not see.
#[derive(Debug, Default)]
pub(super) struct Hidden {
    /// From this position on; `None`: nothing.
    from: Option<u64>,
    /// Queues with hidden messages.
    queues: BTreeMap<QueueSlot, HiddenPart>,
    /// What a start has found.
    found: Option<FoundEnd>,
}

/// The end of a queue that readers do not see.
#[derive(Clone, Copy, Debug)]
struct HiddenPart {
    /// Its first message.
    first: i64,
    /// How often something was hidden, less how often it was shown.
    times: usize,
}

/// The end of the log that a start has found.
#[derive(Debug)]
struct FoundEnd {
    /// Where the log ended.
    end: u64,
    /// Queues with messages in it, and the last one of each.
    last: BTreeMap<QueueSlot, i64>,
}

impl Hidden {
    fn hide(&mut self, queue: QueueSlot, offset: i64) {
        let part = self.queues.entry(queue).or_insert(HiddenPart {
            first: offset,
            times: 0,
        });
        // A topic that was deleted and made again begins at 0.
        part.first = part.first.min(offset);
        part.times += 1;
    }

    /// Shows a queue up to this message, where all before it are shown.
    fn show(&mut self, queue: QueueSlot, offsets: Range<i64>) {
        let Some(part) = self.queues.get_mut(&queue) else {
            return;
        };
        if offsets.contains(&part.first) {
            part.first = offsets.end;
        }
        part.times -= 1;
        if part.times == 0 {
            self.queues.remove(&queue);
        }
    }
}

impl Indexes {
    pub(crate) fn hide_from(&self, position: Option<u64>) -> Vec<QueueSlot> {
        let mut hidden = self.hidden.borrow_mut();
        hidden.from = position;
        let shown = hidden
            .found
            .take_if(|found| position.is_none_or(|position| position >= found.end));
        let shown = shown.map_or_else(BTreeMap::new, |shown| shown.last);
        for (queue, last) in &shown {
            hidden.show(*queue, 0..*last + 1);
        }
        if position.is_none() {
            hidden.queues.clear();
        }
        shown.into_keys().collect()
    }

    pub(crate) fn hide(&self, arrival: &Arrival) {
        self.hidden.borrow_mut().hide(arrival.queue, arrival.queue_offset.0);
    }

    pub(crate) fn show(&self, arrival: &Arrival) {
        let offset = arrival.queue_offset.0;
        self.hidden.borrow_mut().show(arrival.queue, offset..offset + 1);
    }

    pub(crate) async fn hide_end(&self, from: u64) {
        let end = self.log.confirmed();
        if from >= end {
            return;
        }
        let mut last = BTreeMap::new();
        let whole = self
            .log
            .each_record(from, end, |_position, view| {
                if let Some(queue) = self.queues.find(view.topic, view.queue_id.get()) {
                    let offset = view.queue_offset.0;
                    let range = last.entry(queue).or_insert(offset..offset);
                    *range = range.start.min(offset)..range.end.max(offset);
                }
            })
            .await;
        if !whole.is_ok_and(|whole| whole) {
            // What cannot be read now may be of any queue, and may be read a moment later.
            self.queues.for_each(|queue, _topic, _queue_id, bounds| {
                if !bounds.is_empty() {
                    last.insert(queue, bounds.start..bounds.end - 1);
                }
            });
        }
        let mut hidden = self.hidden.borrow_mut();
        hidden.from = Some(from);
        for (queue, offsets) in &last {
            hidden.hide(*queue, offsets.start);
        }
        let last = last.into_iter().map(|(queue, offsets)| (queue, offsets.end));
        hidden.found = Some(FoundEnd {
            end,
            last: last.collect(),
        });
    }

    pub(crate) fn hidden_from(&self) -> Option<u64> {
        self.hidden.borrow().from
    }

    /// The oldest queue offset, and the one behind the last that readers may see.
    pub(crate) fn readable_bounds(&self, queue: QueueSlot) -> Range<i64> {
        let all = self.queues.bounds(queue);
        match self.hidden.borrow().queues.get(&queue) {
            Some(part) => all.start..part.first.clamp(all.start, all.end),
            None => all,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: QueueSlot = QueueSlot(7);

    fn first(hidden: &Hidden) -> Option<i64> {
        hidden.queues.get(&QUEUE).map(|part| part.first)
    }

    #[test]
    fn messages_are_shown_in_the_order_in_which_they_were_hidden() {
        let mut hidden = Hidden::default();
        (5..8).for_each(|offset| hidden.hide(QUEUE, offset));
        assert_eq!(first(&hidden), Some(5));
        hidden.show(QUEUE, 5..6);
        assert_eq!(first(&hidden), Some(6));
        (6..8).for_each(|offset| hidden.show(QUEUE, offset..offset + 1));
        assert_eq!(first(&hidden), None);
        hidden.show(QUEUE, 8..9);
    }

    #[test]
    fn a_topic_that_is_made_again_hides_its_first_messages_too() {
        let mut hidden = Hidden::default();
        hidden.hide(QUEUE, 40);
        (0..2).for_each(|offset| hidden.hide(QUEUE, offset));
        hidden.show(QUEUE, 40..41);
        assert_eq!(first(&hidden), Some(0));
        hidden.show(QUEUE, 0..1);
        assert_eq!(first(&hidden), Some(1));
    }
}
