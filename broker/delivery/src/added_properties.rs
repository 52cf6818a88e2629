//! Adds informational properties to a message that has already been accepted. They are omitted if the message has no
//! room for them, because it must be delivered in any case.

use bytes::BytesMut;
use protocol::message::properties;
use protocol::message::record::{PROPERTIES_LENGTH_MAX, RecordView};
use shard::message::OwnedMessage;

/// Property space reserved for properties that are added later, for example on a retry or for a dead letter.
const RESERVED_BYTES: usize = 1024;

/// Sets a time or a count in a message that is about to be stored.
pub(crate) fn set(message: &mut OwnedMessage, name: &str, value: i64) {
    if message.properties.len() + name.len() + RESERVED_BYTES < PROPERTIES_LENGTH_MAX {
        message.set_number(name, value);
    }
}

/// Copies a record for a response and sets the `added` properties; an empty value removes one. The copy is unmodified if
/// its properties are not UTF-8 or are too close to the size limit.
pub(crate) fn copy_record(record: &RecordView<'_>, added: &[(&str, &str)]) -> BytesMut {
    let text = str::from_utf8(record.properties).ok();
    let changed = text
        .filter(|text| text.len() + RESERVED_BYTES < PROPERTIES_LENGTH_MAX)
        .and_then(|text| {
            let names: Vec<&str> = added.iter().map(|&(name, _value)| name).collect();
            let mut text = properties::without(text, &names);
            for (name, value) in added.iter().filter(|(_name, value)| !value.is_empty()) {
                properties::push(&mut text, name, value);
            }
            let mut copy = BytesMut::new();
            record.fields(&text).encode(&mut copy).ok()?;
            Some(copy)
        });
    changed.unwrap_or_else(|| BytesMut::from(record.bytes))
}
