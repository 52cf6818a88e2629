//! Replays the pop records of a shard's metadata, to find the in-flight messages of each group.
//!
//! The events have the same effect as in the broker's ledger, `broker/delivery/src/pop/pop_ledger.rs`.

use super::decoded;
use engine::MetaRecord;
use metadata::meta::Meta;
use metadata::meta::pop::PopEvent;
use metadata::pair_map::PairMap;
use std::collections::BTreeMap;

/// Topic, queue and group.
pub(super) type GroupQueue = (String, u32, String);

/// The pops of one group in one queue.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    /// The offset of the first message that was never popped.
    pub(super) next: i64,
    pub(super) is_orderly: bool,
    pub(super) in_flight: BTreeMap<i64, InFlight>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct InFlight {
    pub(super) first_popped_at_ms: i64,
    pub(super) visible_at_ms: i64,
    pub(super) deliveries: u32,
    /// The queue offset of the copy, if retention has relocated the message.
    pub(super) copy: Option<i64>,
}

/// Returns the queues with in-flight messages; `None` if a record is invalid.
pub(super) fn replay(records: &[MetaRecord]) -> Option<BTreeMap<GroupQueue, Ledger>> {
    let mut pairs: PairMap<BTreeMap<u32, Ledger>> = PairMap::default();
    for meta in decoded(records) {
        match meta.ok()? {
            Meta::Pop(change) => {
                let queues = pairs.get_or_default(&change.topic, &change.consumer_group);
                let ledger = queues.entry(change.queue_id.get()).or_default();
                change.events.into_iter().for_each(|event| ledger.apply(event));
            }
            // After a recovery, a checkpoint also holds the changes that were logged since its snapshot.
            Meta::ConsumerOffsetsRemoved(removed) => {
                pairs.remove_matching(removed.topic.as_deref(), removed.consumer_group.as_deref());
            }
            _ => {}
        }
    }
    let mut ledgers = BTreeMap::new();
    for (topic, group, queues) in pairs.iter() {
        for (queue_id, ledger) in queues.iter().filter(|(_id, ledger)| !ledger.in_flight.is_empty()) {
            ledgers.insert((topic.to_owned(), *queue_id, group.to_owned()), ledger.clone());
        }
    }
    Some(ledgers)
}

impl Ledger {
    fn apply(&mut self, event: PopEvent) {
        match event {
            PopEvent::Begin { queue_offset, .. } => {
                self.next = queue_offset;
                self.in_flight.clear();
            }
            PopEvent::Popped(popped) => {
                self.next = popped.next;
                self.is_orderly = !popped.attempt.is_empty();
                for (queue_offset, deliveries) in popped.messages {
                    let message = self.in_flight.entry(queue_offset).or_insert(InFlight {
                        first_popped_at_ms: popped.popped_at_ms,
                        ..InFlight::default()
                    });
                    message.visible_at_ms = popped.popped_at_ms.saturating_add(popped.invisible_ms.into());
                    message.deliveries = deliveries;
                }
            }
            PopEvent::Acked { queue_offsets } => {
                for queue_offset in queue_offsets {
                    self.in_flight.remove(&queue_offset);
                }
            }
            PopEvent::Relocated { copies } => {
                for (queue_offset, copy) in copies {
                    if let Some(message) = self.in_flight.get_mut(&queue_offset) {
                        message.copy = Some(copy);
                    }
                }
            }
        }
    }
}
