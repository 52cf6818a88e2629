//! Request and response headers, one module per family. Clients and brokers use the same types to encode and decode.
//!
//! Hot-path headers ([`send::SendHeader`], [`pull::PullHeader`] and their responses) borrow from the frame; the others
//! own their data. An absent field takes Java's default, unless Java marks it not-null, in which case it is an error.

use std::borrow::Cow;

use thiserror::Error;

use crate::ext::{ExtFields, RawText};
use crate::header_writer::{FieldName, HeaderWriter};

pub mod access;
pub mod admin;
pub mod controller;
pub mod group;
pub mod lite;
pub mod name_server;
pub mod offset;
pub mod pop;
pub mod pull;
pub mod query;
pub mod send;
pub(crate) mod slots;
pub mod topic;
pub mod transaction;

/// An invalid ext field in a request or response.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HeaderError {
    /// A required field is missing.
    #[error("the required header field {field} is missing")]
    Missing {
        /// Its name on the wire.
        field: &'static str,
    },
    /// A value cannot be parsed as its type.
    #[error("the header field {field} is {value:?}, which is not a {expected}")]
    Unparsable {
        /// Its name on the wire.
        field: &'static str,
        /// The value, shortened to 64 characters.
        value: String,
        /// The expected type.
        expected: &'static str,
    },
}

/// A header type that is encoded as ext fields.
pub trait Header {
    /// Decodes the known fields and ignores all others.
    ///
    /// # Errors
    /// A required field is missing, or a value cannot be parsed as its type.
    fn decode(ext: ExtFields<'_>) -> Result<Self, HeaderError>
    where
        Self: Sized;

    /// Encodes the fields, omitting those that are `None`.
    fn encode(&self, writer: &mut HeaderWriter<'_>);
}

/// A value type for an ext field.
pub(crate) trait Field: Sized {
    fn parse(field: &'static str, value: RawText<'_>) -> Result<Self, HeaderError>;
    fn absent(field: &'static str) -> Result<Self, HeaderError>;
    fn put(&self, field: FieldName, writer: &mut HeaderWriter<'_>);
    fn text(&self) -> Option<&str> {
        None
    }
}

/// A decoded header whose text fields can be looked up by their names on the wire.
pub trait TextFields {
    /// Returns a text field's value, or `None` if the header has no such field or the request omitted it.
    fn text(&self, name: &str) -> Option<&str>;
}

impl Field for String {
    fn parse(_: &'static str, value: RawText<'_>) -> Result<Self, HeaderError> {
        Ok(value.text().into_cow().into_owned())
    }
    fn absent(field: &'static str) -> Result<Self, HeaderError> {
        Err(HeaderError::Missing { field })
    }
    fn put(&self, field: FieldName, writer: &mut HeaderWriter<'_>) {
        writer.put_named(field, self);
    }
    fn text(&self) -> Option<&str> {
        Some(self)
    }
}

impl Field for i32 {
    fn parse(field: &'static str, value: RawText<'_>) -> Result<Self, HeaderError> {
        parse_i32(field, value)
    }
    fn absent(field: &'static str) -> Result<Self, HeaderError> {
        Err(HeaderError::Missing { field })
    }
    fn put(&self, field: FieldName, writer: &mut HeaderWriter<'_>) {
        i64::from(*self).put(field, writer);
    }
}

impl Field for i64 {
    fn parse(field: &'static str, value: RawText<'_>) -> Result<Self, HeaderError> {
        parse_i64(field, value)
    }
    fn absent(field: &'static str) -> Result<Self, HeaderError> {
        Err(HeaderError::Missing { field })
    }
    fn put(&self, field: FieldName, writer: &mut HeaderWriter<'_>) {
        writer.put_named_i64(field, *self);
    }
}

impl Field for bool {
    fn parse(_: &'static str, value: RawText<'_>) -> Result<Self, HeaderError> {
        Ok(parse_bool(value))
    }
    fn absent(field: &'static str) -> Result<Self, HeaderError> {
        Err(HeaderError::Missing { field })
    }
    fn put(&self, field: FieldName, writer: &mut HeaderWriter<'_>) {
        writer.put_named_bool(field, *self);
    }
}

impl<T: Field> Field for Option<T> {
    fn parse(field: &'static str, value: RawText<'_>) -> Result<Self, HeaderError> {
        T::parse(field, value).map(Some)
    }
    fn absent(_: &'static str) -> Result<Self, HeaderError> {
        Ok(None)
    }
    fn put(&self, field: FieldName, writer: &mut HeaderWriter<'_>) {
        if let Some(value) = self {
            value.put(field, writer);
        }
    }
    fn text(&self) -> Option<&str> {
        self.as_ref()?.text()
    }
}

/// Reads an int as Java's `Integer.parseInt` does.
#[inline(always)]
pub(crate) fn parse_i32(field: &'static str, value: RawText<'_>) -> Result<i32, HeaderError> {
    number(field, value, <i32 as slots::Number>::NAME)
}

/// Reads a long as Java's `Long.parseLong` does.
#[inline(always)]
pub(crate) fn parse_i64(field: &'static str, value: RawText<'_>) -> Result<i64, HeaderError> {
    number(field, value, <i64 as slots::Number>::NAME)
}

/// Parses a boolean like Java's `Boolean.parseBoolean`: `true` in any letter case is true, and anything else is false.
#[inline(always)]
pub(crate) fn parse_bool(value: RawText<'_>) -> bool {
    match value.plain() {
        Some(bytes) => bytes.eq_ignore_ascii_case(b"true"),
        None => value.text().into_cow().eq_ignore_ascii_case("true"),
    }
}

#[inline(always)]
fn number<T: core::str::FromStr + TryFrom<i64>>(
    field: &'static str,
    value: RawText<'_>,
    expected: &'static str,
) -> Result<T, HeaderError> {
    match value.number() {
        Some(number) => Ok(number),
        None => Err(unparsable(field, value, expected)),
    }
}

#[cold]
pub(crate) fn unparsable(field: &'static str, value: RawText<'_>, expected: &'static str) -> HeaderError {
    HeaderError::Unparsable {
        field,
        value: value.text().to_cow().chars().take(64).collect(),
        expected,
    }
}

/// Unwraps a required field of a borrowed header.
#[inline(always)]
pub(crate) fn required<T>(field: &'static str, value: Option<T>) -> Result<T, HeaderError> {
    match value {
        Some(value) => Ok(value),
        None => Err(HeaderError::Missing { field }),
    }
}

/// Declares header types. Each field is written `field "wireName": Type`, optionally followed by `= default`, which is
/// used if the field is absent. A field without a default is required unless its type is an `Option`.
macro_rules! headers {
    ($($(#[$meta:meta])* $name:ident { $($(#[$field_meta:meta])* $field:ident $wire:literal: $ty:ty $(= $default:expr)?,)* })*) => { $(
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {
            $(
                $(#[$field_meta])*
                #[doc = concat!("`", $wire, "` on the wire.")]
                pub $field: $ty,
            )*
        }

        impl $name {
            /// Names of its fields on the wire, in order.
            pub const FIELDS: &'static [&'static str] = &[$($wire),*];
        }

        impl $crate::header::TextFields for $name {
            fn text(&self, name: &str) -> Option<&str> {
                match name {
                    $($wire => $crate::header::Field::text(&self.$field),)*
                    _ => None,
                }
            }
        }

        impl $crate::header::Header for $name {
            fn decode(ext: $crate::ext::ExtFields<'_>) -> Result<Self, $crate::header::HeaderError> {
                $(let mut $field: Option<$ty> = None;)*
                for (key, value) in ext.raw() {
                    match &*key.bytes() {
                        $(key if key == $wire.as_bytes() => $field = Some(<$ty as $crate::header::Field>::parse($wire, value)?),)*
                        _ => {}
                    }
                }
                Ok(Self {
                    $($field: match $field {
                        Some(value) => value,
                        None => $crate::header::headers!(@absent $wire, $ty $(, $default)?),
                    },)*
                })
            }

            fn encode(&self, writer: &mut $crate::header_writer::HeaderWriter<'_>) {
                $($crate::header::Field::put(&self.$field, $crate::field_name!($wire), writer);)*
            }
        }
    )* };
    (@absent $wire:literal, $ty:ty) => { <$ty as $crate::header::Field>::absent($wire)? };
    (@absent $wire:literal, $ty:ty, $default:expr) => { $default };
}

pub(crate) use headers;

headers! {
    /// Fields that any request may carry in addition to its own (RocketMQ's `RpcRequestHeader` and
    /// `TopicRequestHeader`).
    CommonHeader {
        /// Namespace of the resources that the request names.
        namespace "ns": Option<String>,
        /// Whether the resource names already include the namespace.
        namespaced "nsd": Option<bool>,
        /// Broker that the request is meant for.
        broker_name "bname": Option<String>,
        /// A hint that the sender expects no response.
        oneway "oway": Option<bool>,
        /// Whether queue IDs are the logical IDs of a static topic.
        logical "lo": Option<bool>,
    }
}

/// A header string, borrowed from the frame where possible.
pub type Text<'a> = Cow<'a, str>;

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::offset::{GetMaxOffsetRequest, ResetOffsetRequest};
    use super::pull::PullHeader;
    use super::send::SendHeader;
    use super::*;
    use crate::ext::ExtText;
    use crate::frame::{Frame, Serialize, split_frame};
    use crate::request_code::RequestCode;

    fn frame(ext: &[(&str, &str)]) -> Frame {
        let mut out = BytesMut::new();
        let mut writer = HeaderWriter::request(&mut out, Serialize::Json, RequestCode::GET_MAX_OFFSET, 1, 0);
        for (key, value) in ext {
            writer.put(key, value);
        }
        writer.finish(0).unwrap();
        split_frame(&mut out).unwrap().unwrap()
    }

    #[test]
    fn missing_fields_and_invalid_numbers_are_reported_by_name() {
        let decode = |ext| GetMaxOffsetRequest::decode(frame(ext).ext());
        assert_eq!(
            decode(&[("queueId", "1")]),
            Err(HeaderError::Missing { field: "topic" })
        );
        let error = decode(&[("topic", "t"), ("queueId", "1 ")]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the header field queueId is \"1 \", which is not a 32-bit number"
        );
        let header = decode(&[("topic", "t"), ("queueId", "1"), ("queueId", "2"), ("other", "x")]).unwrap();
        assert_eq!(
            header,
            GetMaxOffsetRequest {
                topic: "t".into(),
                queue_id: 2,
                committed: true
            }
        );
    }

    #[test]
    fn optional_fields_take_javas_defaults() {
        let ext = [("topic", "t"), ("group", "g"), ("timestamp", "5"), ("isForce", "TRUE")];
        let header = ResetOffsetRequest::decode(frame(&ext).ext()).unwrap();
        assert_eq!((header.queue_id, header.offset, header.is_force), (-1, None, true));
    }

    #[test]
    fn the_index_and_the_general_decoder_agree_on_unusual_values() {
        let values = [
            "7",
            "-1",
            "+1",
            "",
            "2147483648",
            "true",
            "TRUE",
            "false",
            "a\"b",
            "1\n",
        ];
        let send = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n"];
        let pull = "consumerGroup topic queueId queueOffset maxMsgNums sysFlag commitOffset suspendTimeoutMillis \
                    subscription subVersion expressionType maxMsgBytes requestSource proxyFrowardClientId liteTopic bname";
        for names in [send.to_vec(), pull.split(' ').collect()] {
            for (changed, value) in
                (0..names.len()).flat_map(|at| values.map(Some).into_iter().chain([None]).map(move |value| (at, value)))
            {
                let [json, binary] = [Serialize::Json, Serialize::Binary].map(|serialize| {
                    let mut out = BytesMut::new();
                    let mut writer = HeaderWriter::request(&mut out, serialize, RequestCode::SEND_MESSAGE, 1, 0);
                    for (at, name) in names.iter().enumerate() {
                        match (at == changed, value) {
                            (false, _) => writer.put(name, &at.to_string()),
                            (true, Some(value)) => writer.put(name, value),
                            (true, None) => {}
                        }
                    }
                    writer.finish(0).unwrap();
                    let frame = split_frame(&mut out).unwrap().unwrap();
                    let unescaped =
                        |text: Option<ExtText<'_>>| text.map(|text| ExtText::Repaired(text.into_cow().into_owned()));
                    let send = SendHeader::decode(frame.ext()).map(|send| SendHeader {
                        properties: unescaped(send.properties.clone()),
                        ..send
                    });
                    let pull = PullHeader::decode(frame.ext()).map(|pull| PullHeader {
                        subscription: unescaped(pull.subscription.clone()),
                        ..pull
                    });
                    format!("{send:?} {pull:?}")
                });
                assert_eq!(json, binary, "{} = {value:?}", names[changed]);
            }
        }
    }

    #[test]
    fn a_send_reads_alike_under_long_and_short_names() {
        let send = SendHeader {
            producer_group: "g".into(),
            topic: "t".into(),
            default_topic: "TBW102".into(),
            default_topic_queue_nums: 4,
            queue_id: -1,
            sys_flag: 1,
            born_timestamp: 1_700_000_000_000,
            flag: 2,
            properties: Some(ExtText::Plain("K\u{1}v\u{2}")),
            reconsume_times: 3,
            unit_mode: true,
            max_reconsume_times: Some(16),
            batch: true,
            broker_name: Some("b".into()),
        };
        for long in [false, true] {
            for serialize in [Serialize::Json, Serialize::Binary] {
                let mut out = BytesMut::new();
                let mut writer = HeaderWriter::request(&mut out, serialize, RequestCode::SEND_MESSAGE, 1, 0);
                if long {
                    send.encode_v1(&mut writer)
                } else {
                    send.encode_v2(&mut writer)
                }
                writer.finish(0).unwrap();
                let frame = split_frame(&mut out).unwrap().unwrap();
                let mut read = SendHeader::decode(frame.ext()).unwrap();
                let properties = read.properties.take().unwrap();
                assert_eq!(properties.to_cow(), "K\u{1}v\u{2}");
                assert_eq!(
                    read,
                    SendHeader {
                        properties: None,
                        ..send.clone()
                    }
                );
            }
        }
        let error = SendHeader::decode(frame(&[("a", "g"), ("b", "t")]).ext()).unwrap_err();
        assert_eq!(error, HeaderError::Missing { field: "defaultTopic" });
    }
}
