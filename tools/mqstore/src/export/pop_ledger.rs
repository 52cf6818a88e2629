//! Replays the pop records of a shard's metadata, to find the in-flight messages of each group.
//!
//! The format is defined in `broker/metadata/src/meta/pop.rs`.

use bytes::Buf as _;
use engine::{LATER_META_KINDS, MetaRecord};
use std::collections::BTreeMap;

const KINDS: [u16; 2] = [LATER_META_KINDS + 16, LATER_META_KINDS + 51];
const FORMAT: u8 = 1;

/// Topic, queue and group.
pub(super) type GroupQueue = (String, u32, String);

/// The pops of one group in one queue.
#[derive(Debug, Default)]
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
    let mut ledgers: BTreeMap<GroupQueue, Ledger> = BTreeMap::new();
    for record in records.iter().filter(|record| KINDS.contains(&record.kind)) {
        let payload = &mut record.payload.strip_prefix(&[FORMAT])?;
        let (topic, group) = (text(payload)?, text(payload)?);
        let ledger = ledgers.entry((topic, payload.try_get_u32().ok()?, group)).or_default();
        for _event in 0..payload.try_get_u32().ok()? {
            ledger.apply(payload)?;
        }
    }
    ledgers.retain(|_queue, ledger| !ledger.in_flight.is_empty());
    Some(ledgers)
}

impl Ledger {
    fn apply(&mut self, event: &mut &[u8]) -> Option<()> {
        match event.try_get_u8().ok()? {
            0 => {
                self.next = number(event)?;
                self.in_flight.clear();
                let _reset_at_ms = number(event)?;
            }
            1 => {
                let (popped_at_ms, invisible_ms) = (number(event)?, event.try_get_u32().ok()?);
                self.next = number(event)?;
                self.is_orderly = !text(event)?.is_empty();
                for _message in 0..event.try_get_u32().ok()? {
                    let message = self.in_flight.entry(number(event)?).or_insert(InFlight {
                        first_popped_at_ms: popped_at_ms,
                        ..InFlight::default()
                    });
                    message.visible_at_ms = popped_at_ms.saturating_add(invisible_ms.into());
                    message.deliveries = event.try_get_u32().ok()?;
                }
            }
            2 => {
                for _message in 0..event.try_get_u32().ok()? {
                    self.in_flight.remove(&number(event)?);
                }
            }
            3 => {
                for _message in 0..event.try_get_u32().ok()? {
                    let (queue_offset, copy) = (number(event)?, number(event)?);
                    if let Some(message) = self.in_flight.get_mut(&queue_offset) {
                        message.copy = Some(copy);
                    }
                }
            }
            _ => return None,
        }
        Some(())
    }
}

fn number(payload: &mut &[u8]) -> Option<i64> {
    payload.try_get_i64().ok()
}

fn text(payload: &mut &[u8]) -> Option<String> {
    let length = payload.try_get_u16().ok()?;
    String::from_utf8(payload.split_off(..usize::from(length))?.to_vec()).ok()
}
