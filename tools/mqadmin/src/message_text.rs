//! Formats messages for output.

mod fields;

use super::time_text::local_with_millis;
use client::{Body, ReceivedMessage, Stop};
use encoding_rs::{Encoding, UTF_8};
use fields::Field;
use protocol::message::id::OffsetMessageId;
use protocol::message::properties::{self, names};
use protocol::model::{PhysicalOffset, names as topics};
use serde_json::Value;
use std::io::{self, Write};
use std::ops::Range;

pub(super) type Charset = &'static Encoding;

/// The size of the start of a body in lists, in bytes.
const PREVIEW_MAX: usize = 256;
/// The field that only an export has.
const STORED_BODY: &str = "storedBodyBase64";

/// Returns the offset message ID.
pub(super) fn offset_id(message: &ReceivedMessage) -> String {
    let place = PhysicalOffset::from_wire(message.physical_offset);
    place.map_or_else(String::new, |physical_offset| {
        let store_host = message.store_host;
        OffsetMessageId {
            store_host,
            physical_offset,
        }
        .to_string()
    })
}

/// Returns the unique ID, or the offset message ID if there is none.
pub(super) fn id(message: &ReceivedMessage) -> String {
    message.unique_id().map_or_else(|| offset_id(message), str::to_owned)
}

/// Returns the body as text, decompressed up to `max` bytes. Invalid UTF-8 becomes replacement characters.
pub(super) fn body(message: &ReceivedMessage, max: u64) -> String {
    body_in(UTF_8, message, max)
}

/// Like [`body`], for a body in any charset.
pub(super) fn body_in(charset: Charset, message: &ReceivedMessage, max: u64) -> String {
    text_of(charset, &decode(message, max))
}

/// Parses the name of a charset.
pub(super) fn charset(name: &str) -> Result<Charset, &'static str> {
    // Without a byte order mark, Java reads UTF-16 as big-endian.
    let label = if name.eq_ignore_ascii_case("UTF-16") {
        "UTF-16BE"
    } else {
        name
    };
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or("use a charset such as UTF-8 or GBK")
}

/// Returns the body, decompressed up to `max` bytes, and whether that is all of it.
pub(super) fn plain_body(message: &ReceivedMessage, max: u64) -> (std::borrow::Cow<'_, [u8]>, bool) {
    let body = decode(message, max);
    (body.bytes, body.stop.is_none())
}

fn decode(message: &ReceivedMessage, max: u64) -> Body<'_> {
    Body::decode(
        &message.body,
        message.sys_flag,
        usize::try_from(max).unwrap_or(usize::MAX),
    )
}

fn text_of(charset: Charset, body: &Body<'_>) -> String {
    let text = match charset == UTF_8 {
        true => String::from_utf8_lossy(&body.bytes),
        false => charset.decode(&body.bytes).0,
    };
    let size = body.bytes.len();
    match body.stop {
        None => text.into_owned(),
        Some(Stop::Limit) => format!("{text} (truncated after {size} bytes)"),
        Some(Stop::Invalid) => format!("({size} bytes that cannot be decompressed)"),
    }
}

/// The kind of a message that is stored in a system topic until its delivery.
pub(super) fn waiting(message: &ReceivedMessage) -> Option<&'static str> {
    match message.topic.as_str() {
        topics::TIMER_TOPIC => Some("timer"),
        topics::SCHEDULE_TOPIC => Some("delayed"),
        topics::TRANS_HALF_TOPIC => Some("half"),
        _ => None,
    }
}

/// The topic to which a message was sent, even if it awaits its delivery in another.
pub(super) fn real_topic(message: &ReceivedMessage) -> &str {
    let real = waiting(message).and_then(|_kind| message.property(names::REAL_TOPIC));
    real.unwrap_or(&message.topic)
}

/// Formats everything except the body as Java's `toString` does.
pub(super) fn java_text(message: &ReceivedMessage, broker_name: &str) -> String {
    let properties = properties::iter(&message.properties)
        .map(|(name, value)| format!("{name}={value}"))
        .collect::<Vec<_>>();
    format!(
        "MessageExt [brokerName={broker_name}, queueId={}, queueOffset={}, sysFlag={}, bornTimestamp={}, bornHost=/{}, storeTimestamp={}, storeHost=/{}, msgId={}, commitLogOffset={}, reconsumeTimes={}, toString()=Message{{topic='{}', flag={}, properties={{{}}}, bodyLength={}}}]",
        message.queue_id,
        message.queue_offset,
        message.sys_flag,
        message.born_timestamp,
        message.born_host,
        message.store_timestamp,
        message.store_host,
        offset_id(message),
        message.physical_offset,
        message.reconsume_times,
        message.topic,
        message.flag,
        properties.join(", "),
        message.body.len()
    )
}

/// Returns the message as JSON.
pub(super) fn document(message: &ReceivedMessage, body_max: u64) -> Value {
    describe(message, &decode(message, body_max))
}

/// Like [`document`], with only the start of the body.
pub(super) fn preview(message: &ReceivedMessage) -> Value {
    let mut body = decode(message, PREVIEW_MAX as u64);
    if body.bytes.len() > PREVIEW_MAX {
        body.bytes = body.bytes[..PREVIEW_MAX].to_vec().into();
        body.stop = body.stop.or(Some(Stop::Limit));
    }
    describe(message, &body)
}

/// Like [`document`], with the stored bytes of the body, so that nothing is lost.
pub(super) fn exported(message: &ReceivedMessage, body_max: u64) -> Value {
    fields::to_value(fields_of(message, &decode(message, body_max)).into_iter())
}

/// Returns a range of the decompressed body as JSON, so that a large body needs no large response.
pub(super) fn body_part(message: &ReceivedMessage, range: Range<u64>) -> Value {
    let body = decode(message, range.end);
    let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(body.bytes.len());
    let (start, end) = (within(range.start), within(range.end));
    let has_more = body.stop == Some(Stop::Limit) || end < body.bytes.len();
    let part = [
        ("bodyBase64", Field::Base64(&body.bytes[start..end])),
        ("bodyTruncated", Field::Bool(has_more)),
        ("bodyUndecodable", Field::Bool(body.stop == Some(Stop::Invalid))),
    ];
    fields::to_value(part.into_iter())
}

/// Appends the text of [`exported`] and a line break.
pub(super) fn put_exported(out: &mut Vec<u8>, message: &ReceivedMessage, body_max: u64) {
    fields::put_line(out, fields_of(message, &decode(message, body_max)).into_iter());
}

fn describe(message: &ReceivedMessage, body: &Body<'_>) -> Value {
    let all = fields_of(message, body).into_iter();
    fields::to_value(all.filter(|(name, _field)| *name != STORED_BODY))
}

/// The fields of an exported message, sorted by name.
fn fields_of<'a>(message: &'a ReceivedMessage, body: &'a Body<'_>) -> [(&'static str, Field<'a>); 25] {
    let size = match body.compression {
        None => Some(message.body.len()),
        Some(_) => body.stop.is_none().then_some(body.bytes.len()),
    };
    let (text, bytes) = match (body.stop, std::str::from_utf8(&body.bytes)) {
        (None, Ok(text)) => (Field::Body(text), Field::Null),
        (None, Err(_binary)) => (Field::Lossy(&body.bytes), Field::Base64(&body.bytes)),
        (Some(_), _) => (Field::Text(text_of(UTF_8, body).into()), Field::Base64(&body.bytes)),
    };
    [
        ("body", text),
        ("bodyBase64", bytes),
        ("bodySize", size.map_or(Field::Null, Field::size)),
        ("bodyTruncated", Field::Bool(body.stop == Some(Stop::Limit))),
        ("bodyUndecodable", Field::Bool(body.stop == Some(Stop::Invalid))),
        ("bornHost", Field::Text(message.born_host.to_string().into())),
        ("bornTimestamp", Field::Number(message.born_timestamp)),
        ("compression", Field::text(body.compression)),
        ("flag", Field::Number(message.flag.into())),
        ("keys", Field::text(message.property(names::KEYS))),
        ("messageId", Field::text(message.unique_id())),
        ("offsetMessageId", Field::Text(offset_id(message).into())),
        ("physicalOffset", Field::Number(message.physical_offset)),
        ("properties", Field::Properties(&message.properties)),
        ("queueId", Field::Number(message.queue_id.into())),
        ("queueOffset", Field::Number(message.queue_offset)),
        ("reconsumeTimes", Field::Number(message.reconsume_times.into())),
        ("storeHost", Field::Text(message.store_host.to_string().into())),
        ("storeTimestamp", Field::Number(message.store_timestamp)),
        (STORED_BODY, Field::Base64(&message.body)),
        ("storedBodySize", Field::size(message.body.len())),
        ("sysFlag", Field::Number(message.sys_flag.into())),
        ("tags", Field::text(message.tag())),
        ("topic", Field::text(Some(&message.topic))),
        ("waiting", Field::text(waiting(message))),
    ]
}

/// Prints one line per message field. `more` holds the additional properties that a client sets on delivery.
pub(super) fn lines(
    out: &mut dyn Write,
    message: &ReceivedMessage,
    more: &[(&str, String)],
    charset: Charset,
    body_max: u64,
) -> io::Result<()> {
    let mut line = |name: &str, value: &str| writeln!(out, "{name:<20} {value}");
    let in_brackets = |text: Option<&str>| format!("[{}]", text.unwrap_or("null"));
    let own = properties::iter(&message.properties).map(|(name, value)| format!("{name}={value}"));
    let properties: Vec<String> = own
        .chain(more.iter().map(|(name, value)| format!("{name}={value}")))
        .collect();
    line("OffsetID:", &offset_id(message))?;
    line("Topic:", &message.topic)?;
    line("Tags:", &in_brackets(message.tag()))?;
    line("Keys:", &in_brackets(message.property(names::KEYS)))?;
    line("Queue ID:", &message.queue_id.to_string())?;
    line("Queue Offset:", &message.queue_offset.to_string())?;
    line("CommitLog Offset:", &message.physical_offset.to_string())?;
    line("Reconsume Times:", &message.reconsume_times.to_string())?;
    line("Born Timestamp:", &local_with_millis(message.born_timestamp))?;
    line("Store Timestamp:", &local_with_millis(message.store_timestamp))?;
    line("Born Host:", &message.born_host.to_string())?;
    line("Store Host:", &message.store_host.to_string())?;
    line("System Flag:", &message.sys_flag.to_string())?;
    line("Properties:", &format!("{{{}}}", properties.join(", ")))?;
    let head = format!("{:<20}", "Message Body:");
    crate::terminal::write_body(out, &head, &body_in(charset, message, body_max))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::sys_flag::COMPRESSED;

    #[test]
    fn the_line_of_an_export_is_the_text_of_its_document() {
        let zlib = b"\x78\x9C\x4B\x4C\x4A\x06\x00\x02\x4D\x01\x27";
        for (body, sys_flag, body_max) in [
            ("text \"\u{E9}\"\n".as_bytes(), 0, 9),
            (b"\xFF\0", 0, 9),
            (zlib, COMPRESSED, 9),
            (zlib, COMPRESSED, 2),
            (b"corrupt", COMPRESSED, 9),
        ] {
            let message = ReceivedMessage {
                topic: "T".to_owned(),
                queue_id: 1,
                queue_offset: 2,
                physical_offset: 3,
                body: bytes::Bytes::copy_from_slice(body),
                flag: -4,
                sys_flag,
                properties: "TAGS\u{1}a\u{2}KEYS\u{1}k\u{2}".to_owned(),
                born_timestamp: 5,
                born_host: "[::1]:6".parse().unwrap(),
                store_timestamp: 7,
                store_host: "10.0.0.1:8".parse().unwrap(),
                reconsume_times: 9,
            };
            let mut line = Vec::new();
            put_exported(&mut line, &message, body_max);
            let document = exported(&message, body_max);
            assert_eq!(String::from_utf8(line).unwrap(), format!("{document}\n"));
        }
    }
}
