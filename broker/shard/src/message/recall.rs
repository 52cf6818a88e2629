//! The handle with which a producer recalls a timer message: RocketMQ's `v1 topic broker time uniqueKey` in base64. The
//! queue ID is appended, because it determines the shard that stores the timer. A handle from an Apache broker
//! has none.

use crate::message::OwnedMessage;
use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use protocol::message::properties::names;
use protocol::model::{QueueId, names as topics};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Identifies a pending timer message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handle {
    /// The real topic.
    pub topic: String,
    pub broker_name: String,
    /// The due time in milliseconds since 1970.
    pub due_ms: i64,
    pub unique_id: String,
    /// The queue in the real topic; `None` if an Apache broker issued the handle.
    pub queue_id: Option<QueueId>,
}

impl Handle {
    #[must_use]
    pub fn encode(&self) -> String {
        let queue_id = self.queue_id.map(|queue_id| queue_id.to_string());
        encode(
            [
                &self.topic,
                &self.broker_name,
                &self.due_ms.to_string(),
                &self.unique_id,
            ],
            queue_id.as_deref(),
        )
    }

    /// Returns `None` if the text is not a recall handle.
    #[must_use]
    pub fn decode(text: &str) -> Option<Handle> {
        let text = String::from_utf8(BASE64.decode(text).ok()?).ok()?;
        let mut parts = text.split(' ');
        let mut next = || parts.next().filter(|part| !part.is_empty());
        if next()? != "v1" {
            return None;
        }
        Some(Handle {
            topic: next()?.to_owned(),
            broker_name: next()?.to_owned(),
            due_ms: next()?.parse().ok()?,
            unique_id: next()?.to_owned(),
            queue_id: match next() {
                Some(queue_id) => Some(QueueId::new(queue_id.parse().ok()?)?),
                None => None,
            },
        })
    }
}

/// The key under which the recall of a message is indexed.
#[must_use]
pub fn key_of(unique_id: &str) -> String {
    format!("%RECALL%{unique_id}")
}

impl OwnedMessage {
    /// The encoded recall handle; `None` unless this is a timer message.
    #[must_use]
    pub(crate) fn recall_handle(&self, broker_name: &str, unique_id: &str) -> Option<String> {
        if self.topic != topics::TIMER_TOPIC {
            return None;
        }
        let (topic, queue_id) = (self.property(names::REAL_TOPIC)?, self.property(names::REAL_QID)?);
        let due_ms = self.property(names::TIMER_OUT_MS)?;
        Some(encode([topic, broker_name, due_ms, unique_id], Some(queue_id)))
    }
}

fn encode([topic, broker_name, due_ms, unique_id]: [&str; 4], queue_id: Option<&str>) -> String {
    let text = [
        "v1",
        topic,
        broker_name,
        due_ms,
        unique_id,
        queue_id.unwrap_or_default(),
    ]
    .join(" ");
    BASE64.encode(text.trim_ascii_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_round_trips_and_invalid_text_is_rejected() {
        let handle = Handle {
            topic: "T".to_owned(),
            broker_name: "broker-a".to_owned(),
            due_ms: 1_700_000_000_123,
            unique_id: "0A000001000118B4AAC20000000000AA".to_owned(),
            queue_id: Some(QueueId::ZERO),
        };
        assert_eq!(Handle::decode(&handle.encode()), Some(handle.clone()));
        assert_eq!(Handle::decode(handle.encode().trim_end_matches('=')), Some(handle));
        let decode_text = |text: &str| Handle::decode(&BASE64.encode(text));
        assert_eq!(decode_text("v1 T b 1 U").unwrap().queue_id, None);
        for text in ["", "v1", "v2 T b 1 U 0", "v1 T b 1", "v1 T b x U 0", "v1 T b 1 U -1"] {
            assert_eq!(decode_text(text), None, "{text}");
        }
        assert_eq!(Handle::decode("no base64!"), None);
    }
}
