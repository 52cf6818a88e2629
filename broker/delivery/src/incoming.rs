//! What a producer's properties say, and the properties that are stored.
//!
//! Stored are the producer's own properties without `POP_CK` and `WAIT=true`, then `MSG_REGION`, `TRACE_ON` and `CLUSTER`, and
//! a `UNIQ_KEY` if the producer gave none (RocketMQ's `AbstractSendMessageProcessor` and `SendMessageProcessor`).

use config::settings::AddedProperties;
use filter::KEPT_FROM;
use metadata::error::Error;
use protocol::message::properties::{self, names};
use protocol::model::tag_hash;
use std::ops::Range;
use std::str::FromStr;

/// Longest properties that a record can hold, in bytes.
const PROPERTIES_MAX: usize = 32_767;

/// Properties as they will be stored, and what the broker reads from them. Kept by each core and used again, so that a
/// message costs no allocation here.
#[derive(Debug, Default)]
pub struct Incoming {
    sent: String,
    stored: String,
    unique_id: Option<Range<usize>>,
    keys: Option<Range<usize>>,
    tag_hash: i64,
    timing: Timing,
    wait: bool,
    transaction_half: bool,
    priority: Option<i64>,
    in_order: bool,
    light_queues: Option<Range<usize>>,
    lite_topic: Option<Range<usize>>,
}

/// When a message wants to be delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    delay_level: Option<i32>,
    delay_s: Option<i64>,
    delay_ms: Option<i64>,
    deliver_ms: Option<i64>,
    /// It has waited already: RocketMQ leaves the properties of a timer in the message.
    over: bool,
}

impl Timing {
    /// What the properties of a stored message say.
    #[must_use]
    pub fn of(stored: &str) -> Timing {
        let mut timing = Timing::default();
        for (name, value) in properties::iter(stored) {
            // They were read once before.
            let _read = timing.take(name, value);
        }
        timing
    }

    fn take(&mut self, name: &str, value: &str) -> Result<(), Error> {
        match name {
            names::DELAY => self.delay_level = Some(number(name, value)?),
            names::TIMER_DELAY_SEC => self.delay_s = Some(number(name, value)?),
            names::TIMER_DELAY_MS => self.delay_ms = Some(number(name, value)?),
            names::TIMER_DELIVER_MS => self.deliver_ms = Some(number(name, value)?),
            names::TIMER_OUT_MS => self.over = true,
            _ => {}
        }
        Ok(())
    }

    /// Whether it says nothing of it, as most messages.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Timing::default()
    }

    /// `DELAY`, if it asks for one: above 0. It counts before any time.
    #[must_use]
    pub fn delay_level(&self) -> Option<i32> {
        self.delay_level.filter(|&level| level > 0)
    }

    /// The time that it asks for, in milliseconds since 1970. Of several the first counts that RocketMQ looks at.
    #[must_use]
    pub fn due_ms(&self, now_ms: i64) -> Option<i64> {
        if self.over || self.delay_level().is_some() {
            return None;
        }
        let delay_ms = self
            .delay_s
            .map(|seconds| seconds.saturating_mul(1000))
            .or(self.delay_ms);
        delay_ms
            .map(|delay_ms| now_ms.saturating_add(delay_ms))
            .or(self.deliver_ms)
    }
}

impl Incoming {
    /// Reads what was sent; `fill` appends it to an empty text. `make_unique_id` is asked for one if none was sent.
    ///
    /// # Errors
    /// More than a record can hold, or no number where one decides what becomes of the message.
    pub fn read(
        &mut self,
        fill: impl FnOnce(&mut String),
        added: &AddedProperties,
        make_unique_id: impl FnOnce(&mut String),
    ) -> Result<(), Error> {
        self.sent.clear();
        self.stored.clear();
        fill(&mut self.sent);
        (self.unique_id, self.keys, self.timing) = (None, None, Timing::default());
        (self.tag_hash, self.wait, self.transaction_half) = (0, true, false);
        (self.priority, self.in_order) = (None, false);
        (self.light_queues, self.lite_topic) = (None, None);
        let sent = std::mem::take(&mut self.sent);
        let taken = properties::iter(&sent).try_for_each(|(name, value)| self.take(name, value));
        self.sent = sent;
        taken?;
        self.stored.push_str(added.as_str());
        if self.unique_id.is_none() {
            self.stored.push_str(names::UNIQ_KEY);
            self.stored.push(properties::NAME_VALUE_SEPARATOR);
            let start = self.stored.len();
            make_unique_id(&mut self.stored);
            self.unique_id = Some(start..self.stored.len());
            self.stored.push(properties::PROPERTY_SEPARATOR);
        }
        if self.stored.len() > PROPERTIES_MAX {
            return Err(Error::MessageIllegal(format!(
                "the properties have {} bytes, more than the {PROPERTIES_MAX} that a message may have",
                self.stored.len()
            )));
        }
        Ok(())
    }

    fn take(&mut self, name: &str, value: &str) -> Result<(), Error> {
        match name {
            names::WAIT => {
                // As Java reads a boolean: all but "true" is false.
                self.wait = value.eq_ignore_ascii_case("true");
                if self.wait {
                    // What every message says need not be stored with each.
                    return Ok(());
                }
            }
            names::POP_CK | names::MSG_REGION | names::TRACE_ON | names::CLUSTER | KEPT_FROM => return Ok(()),
            names::TAGS => self.tag_hash = tag_hash(Some(value)),
            names::TRAN_MSG => self.transaction_half = value.eq_ignore_ascii_case("true"),
            names::DELAY
            | names::TIMER_DELIVER_MS
            | names::TIMER_DELAY_SEC
            | names::TIMER_DELAY_MS
            | names::TIMER_OUT_MS => self.timing.take(name, value)?,
            names::CHECK_IMMUNITY_TIME_IN_SECONDS => drop(number::<i64>(name, value)?),
            names::PRIORITY => self.priority = Some(number(name, value)?),
            names::SHARDING_KEY => self.in_order = true,
            // The authorized value must be the one that is read when the message is delivered.
            names::INNER_MULTI_DISPATCH if self.light_queues.is_some() => {
                return Err(Error::MessageIllegal(format!(
                    "property {name} is given twice; nothing is stored"
                )));
            }
            _ => {}
        }
        self.stored.push_str(name);
        self.stored.push(properties::NAME_VALUE_SEPARATOR);
        let start = self.stored.len();
        self.stored.push_str(value);
        let range = start..self.stored.len();
        self.stored.push(properties::PROPERTY_SEPARATOR);
        match name {
            names::UNIQ_KEY => self.unique_id = Some(range),
            names::KEYS => self.keys = Some(range),
            names::INNER_MULTI_DISPATCH => self.light_queues = Some(range),
            names::LITE_TOPIC => self.lite_topic = Some(range),
            _ => {}
        }
        Ok(())
    }

    /// What was read, for who reads on: the next message will need about as much room.
    pub fn take_one(&mut self) -> Incoming {
        let next = Incoming {
            sent: std::mem::take(&mut self.sent),
            stored: String::with_capacity(self.stored.len()),
            ..Incoming::default()
        };
        std::mem::replace(self, next)
    }

    /// The properties to store.
    #[must_use]
    pub fn stored(&self) -> &str {
        &self.stored
    }

    /// The id by which the producer knows its message.
    #[must_use]
    pub fn unique_id(&self) -> &str {
        self.text(self.unique_id.as_ref())
    }

    /// The keys to find it by.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.text(self.keys.as_ref())
            .split(properties::KEY_SEPARATOR)
            .filter(|key| !key.is_empty())
    }

    /// Whether it has any key.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.keys().next().is_some()
    }

    /// How urgent it is, if it says so; the more, the higher. A message group keeps its order, whatever else its messages say.
    #[must_use]
    pub fn priority(&self) -> Option<u32> {
        let priority = self.priority.filter(|&priority| priority >= 0 && !self.in_order)?;
        Some(u32::try_from(priority).unwrap_or(u32::MAX))
    }

    /// The light queues that it is for, beside its own: names separated by commas.
    #[must_use]
    pub fn light_queues(&self) -> Option<&str> {
        self.light_queues.as_ref().map(|range| self.text(Some(range)))
    }

    /// The lite topic that it is for, below its own.
    #[must_use]
    pub fn lite_topic(&self) -> Option<&str> {
        let range = self.lite_topic.as_ref().filter(|range| !range.is_empty());
        range.map(|range| self.text(Some(range)))
    }

    /// Hash of its tag, 0 without one.
    #[must_use]
    pub fn tag_hash(&self) -> i64 {
        self.tag_hash
    }

    /// When it wants to be delivered.
    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// Whether the answer waits for flush and slaves.
    #[must_use]
    pub fn wait(&self) -> bool {
        self.wait
    }

    /// Whether it is the first half of a transaction.
    #[must_use]
    pub fn transaction_half(&self) -> bool {
        self.transaction_half
    }

    fn text(&self, range: Option<&Range<usize>>) -> &str {
        range
            .and_then(|range| self.stored.get(range.clone()))
            .unwrap_or_default()
    }
}

/// A number that decides what becomes of a message. Without it the message would go another way than its sender wants.
fn number<N: FromStr>(name: &str, value: &str) -> Result<N, Error> {
    let wrong = || {
        Error::MessageIllegal(format!(
            "property {name}={value:?} is not a whole number; nothing is stored"
        ))
    };
    value.parse().map_err(|_not_one| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(sent: &str) -> Incoming {
        let mut incoming = Incoming::default();
        let added = AddedProperties::new("R", true, "C");
        let read = incoming.read(|text| text.push_str(sent), &added, |id| id.push_str("MADE"));
        read.expect("these properties are good");
        incoming
    }

    #[test]
    fn the_brokers_own_properties_are_added_and_transport_ones_dropped() {
        let incoming = read("KEYS\u{1}a b\u{2}WAIT\u{1}true\u{2}UNIQ_KEY\u{1}U\u{2}POP_CK\u{1}x\u{2}TAGS\u{1}T\u{2}");
        assert_eq!(
            incoming.stored(),
            "KEYS\u{1}a b\u{2}UNIQ_KEY\u{1}U\u{2}TAGS\u{1}T\u{2}MSG_REGION\u{1}R\u{2}TRACE_ON\u{1}true\u{2}CLUSTER\u{1}C\u{2}"
        );
        assert_eq!(incoming.unique_id(), "U");
        assert_eq!(incoming.keys().collect::<Vec<_>>(), ["a", "b"]);
        assert!(incoming.wait());
        assert_eq!(incoming.tag_hash(), i64::from(protocol::model::java_hash("T")));
    }

    #[test]
    fn a_message_that_does_not_wait_keeps_saying_so() {
        let incoming = read("WAIT\u{1}false\u{2}");
        assert!(!incoming.wait());
        assert!(incoming.stored().starts_with("WAIT\u{1}false\u{2}"));
    }

    #[test]
    fn a_number_that_decides_and_is_none_is_named() {
        let added = AddedProperties::new("R", true, "C");
        for name in [
            "DELAY",
            "TIMER_DELAY_SEC",
            "TIMER_DELIVER_MS",
            "CHECK_IMMUNITY_TIME_IN_SECONDS",
        ] {
            for value in ["4x", " 4", "1e3", "99999999999999999999"] {
                let sent = format!("{name}\u{1}{value}\u{2}");
                let error = Incoming::default()
                    .read(|text| text.push_str(&sent), &added, |_id| {})
                    .expect_err(&sent);
                assert!(error.to_string().contains(name) && error.to_string().contains(value));
            }
        }
    }

    #[test]
    fn a_message_without_a_unique_id_gets_one() {
        let incoming = read("");
        assert_eq!(incoming.unique_id(), "MADE");
        assert!(incoming.stored().ends_with("UNIQ_KEY\u{1}MADE\u{2}"));
        assert!(incoming.wait());
    }

    #[test]
    fn what_asks_for_another_path_is_seen() {
        assert_eq!(read("DELAY\u{1}3\u{2}").timing().delay_level(), Some(3));
        assert_eq!(read("DELAY\u{1}0\u{2}").timing().delay_level(), None);
        assert!(read("TRAN_MSG\u{1}true\u{2}").transaction_half());
    }

    #[test]
    fn of_several_times_the_first_counts_that_rocketmq_looks_at() {
        let due = |sent: &str| read(sent).timing().due_ms(1_000_000);
        assert_eq!(due("TIMER_DELIVER_MS\u{1}7\u{2}"), Some(7));
        assert_eq!(
            due("TIMER_DELIVER_MS\u{1}7\u{2}TIMER_DELAY_MS\u{1}5\u{2}"),
            Some(1_000_005)
        );
        assert_eq!(
            due("TIMER_DELAY_MS\u{1}5\u{2}TIMER_DELAY_SEC\u{1}3\u{2}"),
            Some(1_003_000)
        );
        assert_eq!(due("TIMER_DELAY_SEC\u{1}9223372036854775807\u{2}"), Some(i64::MAX));
        assert_eq!(
            due("TIMER_DELAY_MS\u{1}5\u{2}DELAY\u{1}2\u{2}"),
            None,
            "a delay level counts before"
        );
        assert_eq!(
            due("TIMER_DELAY_MS\u{1}5\u{2}TIMER_OUT_MS\u{1}9\u{2}"),
            None,
            "it has waited"
        );
    }

    #[test]
    fn a_priority_counts_unless_the_message_is_one_of_a_group() {
        assert_eq!(read("_SYS_MSG_PRIORITY_\u{1}7\u{2}").priority(), Some(7));
        assert_eq!(read("_SYS_MSG_PRIORITY_\u{1}-1\u{2}").priority(), None);
        assert_eq!(
            read("_SYS_MSG_PRIORITY_\u{1}7\u{2}__SHARDINGKEY\u{1}k\u{2}").priority(),
            None
        );
    }

    #[test]
    fn reading_again_forgets_the_message_before() {
        let mut incoming = read("KEYS\u{1}a\u{2}DELAY\u{1}3\u{2}WAIT\u{1}false\u{2}");
        let added = AddedProperties::new("R", true, "C");
        incoming.read(|_text| {}, &added, |id| id.push('M')).unwrap();
        assert_eq!(
            (
                incoming.keys().count(),
                incoming.timing().delay_level(),
                incoming.wait()
            ),
            (0, None, true)
        );
    }
}
