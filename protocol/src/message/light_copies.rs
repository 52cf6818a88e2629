//! Converts LMQ messages from Apache's commitlog. Apache stores a message once, and indexes it in each LMQ listed in
//! `INNER_MULTI_DISPATCH` at the offset listed in `INNER_MULTI_QUEUE_OFFSET`. RingMQ stores a separate record for each
//! LMQ, so one such record becomes several.

use crate::message::properties::{self, names};
use crate::message::record::{PROPERTIES_LENGTH_MAX, RecordError, RecordView};
use crate::model::{QueueId, QueueOffset, check_topic, names as topics};
use bytes::{Bytes, BytesMut};
use core::fmt::NumBuffer;

/// The property in which a copy keeps `INNER_MULTI_DISPATCH`. Under that name, an Apache broker would dispatch an
/// exported copy again.
pub const LMQ_LIST: &str = "INNER_LMQ_LIST";
/// Every copy stores the list, so the cost of a list grows with the square of its length.
const LMQ_LIST_LENGTH_MAX: usize = 4096;

/// The properties of the copies of a message that has these properties and this queue.
#[must_use]
pub fn copy_properties(original: &str, topic: &str, queue_id: QueueId) -> String {
    let removed = [
        names::INNER_MULTI_DISPATCH,
        names::INNER_MULTI_QUEUE_OFFSET,
        LMQ_LIST,
        names::REAL_TOPIC,
        names::REAL_QID,
    ];
    let mut text = properties::without(original, &removed);
    properties::push(&mut text, names::REAL_TOPIC, topic);
    properties::push(
        &mut text,
        names::REAL_QID,
        queue_id.get().format_into(&mut NumBuffer::new()),
    );
    let list = properties::get(original, names::INNER_MULTI_DISPATCH).unwrap_or_default();
    // Consumers also get an offset for each name.
    let fits = list.len() <= LMQ_LIST_LENGTH_MAX && text.len() + 4 * LMQ_LIST_LENGTH_MAX < PROPERTIES_LENGTH_MAX;
    if fits && list.contains(topics::LMQ_DISPATCH_SEPARATOR) {
        properties::push(&mut text, LMQ_LIST, list);
    }
    text
}

/// The topic to which a message was sent, if this record is its copy in an LMQ.
#[must_use]
pub fn original_topic<'a>(record: &RecordView<'a>) -> Option<&'a str> {
    let is_valid = |topic: &&str| record.topic.starts_with(topics::LMQ_PREFIX) && check_topic(topic).is_ok();
    record.property(names::REAL_TOPIC).filter(is_valid)
}

/// Returns a standalone copy of the record for each LMQ that it is dispatched to. The record's own queue is not
/// included.
///
/// # Errors
/// A copy would exceed the record size limits.
pub fn light_copies(record: &RecordView<'_>) -> Result<Vec<Bytes>, RecordError> {
    let (Some(queues), Some(offsets)) = (
        record.property(names::INNER_MULTI_DISPATCH),
        record.property(names::INNER_MULTI_QUEUE_OFFSET),
    ) else {
        return Ok(Vec::new());
    };
    let queues: Vec<&str> = queues.split(topics::LMQ_DISPATCH_SEPARATOR).collect();
    let offsets: Vec<&str> = offsets.split(topics::LMQ_DISPATCH_SEPARATOR).collect();
    if queues.len() != offsets.len() {
        // In this case Apache's broker dispatches the message to none of the LMQs.
        return Ok(Vec::new());
    }
    let text = copy_properties(&record.properties_text(), record.topic, record.queue_id);
    let mut copies = Vec::with_capacity(queues.len());
    for (queue, offset) in queues.into_iter().zip(offsets) {
        let offset = offset.trim().parse().ok().filter(|&offset| offset >= 0);
        let is_lmq = queue.starts_with(topics::LMQ_PREFIX) && check_topic(queue).is_ok();
        let Some(offset) = offset.filter(|_offset| is_lmq) else {
            continue;
        };
        let mut out = BytesMut::new();
        let mut fields = record.fields(&text);
        (fields.topic, fields.queue_id, fields.queue_offset) = (queue, QueueId::ZERO, QueueOffset(offset));
        fields.encode(&mut out)?;
        copies.push(out.freeze());
    }
    Ok(copies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::record::RecordFields;
    use crate::model::PhysicalOffset;

    fn copies(properties: &str) -> Vec<(String, i64, String)> {
        let host = "10.0.0.1:10911".parse().unwrap();
        let fields = RecordFields {
            queue_id: QueueId::new(3).unwrap(),
            flag: 0,
            queue_offset: QueueOffset(100),
            physical_offset: PhysicalOffset::from_wire(7).unwrap(),
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"body",
            topic: "T",
            properties,
        };
        let mut out = BytesMut::new();
        fields.encode(&mut out).unwrap();
        let copies = light_copies(&RecordView::decode(&out).unwrap()).unwrap();
        let known = copies.iter().map(|copy| {
            let view = RecordView::decode(copy).unwrap();
            assert_eq!((view.body, view.property(names::REAL_QID)), (&b"body"[..], Some("3")));
            let tag = view.property(names::TAGS).unwrap_or_default();
            (view.topic.to_owned(), view.queue_offset.0, tag.to_owned())
        });
        known.collect()
    }

    #[test]
    fn each_lmq_gets_a_record_at_its_own_offset() {
        let sent =
            "TAGS\u{1}t\u{2}INNER_MULTI_DISPATCH\u{1}%LMQ%a,other,%LMQ%b\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}5,1,0\u{2}";
        let expected = [("%LMQ%a", 5), ("%LMQ%b", 0)].map(|(queue, offset)| (queue.to_owned(), offset, "t".to_owned()));
        assert_eq!(copies(sent), expected);
        assert_eq!(copies("TAGS\u{1}t\u{2}"), []);
        assert_eq!(
            copies("INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}5,1\u{2}"),
            []
        );
    }
}
