//! Recognizes the records that Apache writes for one pending message: the original, its copies, and the delivered
//! message. None of them refers to another by a position that survives a migration, so they are matched by content.

use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::model::QueueId;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// A 128-bit hash of the fields that Apache keeps when it copies or delivers a message. It is never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity([u64; 2]);

/// The topic and queue in which a pending message will be delivered; `None` if they are missing or invalid.
#[must_use]
pub fn destination<'a>(record: &RecordView<'a>) -> Option<(&'a str, QueueId)> {
    let queue_id = QueueId::new(record.property(names::REAL_QID)?.parse().ok()?)?;
    Some((record.property(names::REAL_TOPIC)?, queue_id))
}

impl Identity {
    /// Identifies a timer message, or the message that it became in `queue`.
    #[must_use]
    pub fn of_timer(record: &RecordView<'_>, queue: (&str, QueueId)) -> Identity {
        let id = record.property(names::UNIQ_KEY);
        let born = id.is_none().then_some((record.born_timestamp, record.born_host));
        let timer = [names::TIMER_OUT_MS, names::TIMER_DEL_UNIQKEY].map(|name| record.property(name));
        Identity::of(&(queue.0, queue.1.get(), id, born, record.body_crc, timer))
    }

    /// Identifies a half message, or the message that its commit stored in `queue`.
    #[must_use]
    pub fn of_half(record: &RecordView<'_>, queue: (&str, QueueId)) -> Identity {
        let (id, born) = (record.property(names::UNIQ_KEY), record.born_timestamp);
        Identity::of(&(queue.0, queue.1.get(), id, born, record.born_host, record.body_crc))
    }

    /// Identifies a message of a delay level, or the message that it became in `queue`. The retries of one message
    /// differ only in their number.
    #[must_use]
    pub fn of_delayed(record: &RecordView<'_>, queue: (&str, QueueId)) -> Identity {
        Identity::of(&(Identity::of_half(record, queue).0, record.reconsume_times))
    }

    pub(crate) fn of(fields: &impl Hash) -> Identity {
        Identity([0_u8, 1].map(|salt| {
            let mut hasher = DefaultHasher::new();
            (salt, fields).hash(&mut hasher);
            hasher.finish()
        }))
    }
}
