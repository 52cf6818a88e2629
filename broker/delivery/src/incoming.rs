//! Parses the properties of a sent message, and builds the properties to store.
//!
//! The stored properties are the producer's without `POP_CK` and `WAIT=true`, followed by `MSG_REGION`, `TRACE_ON`,
//! `CLUSTER`, and a `UNIQ_KEY` if the producer supplied none (as in RocketMQ's `AbstractSendMessageProcessor` and
//! `SendMessageProcessor`).

use config::settings::AddedProperties;
use filter::KEPT_FROM;
use metadata::error::Error;
use protocol::ext::ExtText;
use protocol::message::properties::{self, names};
use protocol::model::tag_hash;
use std::ops::Range;
use std::str::FromStr;

/// Maximum size of a record's properties, in bytes.
const PROPERTIES_MAX: usize = 32_767;

/// A message's properties to store, and the values that the broker parses from them. Each core reuses one instance to
/// avoid per-message allocations.
#[derive(Debug, Default)]
pub struct Incoming {
    /// The sent properties, if they had to be unescaped.
    sent: String,
    /// The properties of the messages so far. Those of the last one begin at `start`.
    stored: String,
    start: usize,
    unique_id: Option<Range<usize>>,
    keys: Option<Range<usize>>,
    tag_hash: i64,
    timing: Timing,
    wait: bool,
    transaction_half: bool,
    priority: Option<i64>,
    in_order: bool,
    names_requester: bool,
    lmqs: Option<Range<usize>>,
    lite_topic: Option<Range<usize>>,
}

/// The values of one message in an [`Incoming`].
#[derive(Debug)]
pub struct Place {
    stored: Range<usize>,
    unique_id: Option<Range<usize>>,
    keys: Option<Range<usize>>,
    pub tag_hash: i64,
}

impl Incoming {
    /// An instance with room for `size` bytes of properties.
    #[must_use]
    pub fn with_capacity(size: usize) -> Incoming {
        Incoming {
            stored: String::with_capacity(size),
            ..Incoming::default()
        }
    }

    /// Parses the properties of a send request. Calls `make_unique_id` if the message has no unique ID.
    ///
    /// # Errors
    /// The properties are too large for a record, or a property that controls delivery is invalid.
    pub fn read(
        &mut self,
        sent: &ExtText<'_>,
        added: &AddedProperties,
        make_unique_id: impl FnOnce(&mut String),
    ) -> Result<(), Error> {
        self.stored.clear();
        let ExtText::Escaped(raw) = sent else {
            return self.read_next(&sent.to_cow(), added, make_unique_id);
        };
        self.begin();
        if self.take_escaped(raw)? {
            return self.end(added, make_unique_id);
        }
        self.stored.clear();
        let mut unescaped = std::mem::take(&mut self.sent);
        unescaped.clear();
        sent.push_to(&mut unescaped);
        let read = self.read_next(&unescaped, added, make_unique_id);
        self.sent = unescaped;
        read
    }

    /// Like [`Incoming::read`], for a message of a batch. The earlier ones stay available through [`Incoming::place`].
    ///
    /// # Errors
    /// Same as [`Incoming::read`].
    pub fn read_next(
        &mut self,
        sent: &str,
        added: &AddedProperties,
        make_unique_id: impl FnOnce(&mut String),
    ) -> Result<(), Error> {
        self.begin();
        self.take_all(sent)?;
        self.end(added, make_unique_id)
    }

    fn begin(&mut self) {
        self.start = self.stored.len();
        (self.unique_id, self.keys, self.timing) = (None, None, Timing::default());
        (self.tag_hash, self.wait, self.transaction_half) = (0, true, false);
        (self.priority, self.in_order, self.names_requester) = (None, false, false);
        (self.lmqs, self.lite_topic) = (None, None);
    }

    fn end(&mut self, added: &AddedProperties, make_unique_id: impl FnOnce(&mut String)) -> Result<(), Error> {
        self.stored.push_str(added.as_str());
        if self.unique_id.is_none() {
            self.stored.push_str(names::UNIQ_KEY);
            self.stored.push(properties::NAME_VALUE_SEPARATOR);
            let start = self.stored.len();
            make_unique_id(&mut self.stored);
            self.unique_id = Some(start..self.stored.len());
            self.stored.push(properties::PROPERTY_SEPARATOR);
        }
        if self.stored().len() > PROPERTIES_MAX {
            return Err(Error::too_large(format_args!(
                "the message properties have {} bytes; the maximum is {PROPERTIES_MAX}",
                self.stored().len()
            )));
        }
        Ok(())
    }

    /// Returns false if the text must be unescaped first.
    fn take_escaped(&mut self, raw: &str) -> Result<bool, Error> {
        for entry in properties::iter_escaped(raw) {
            let Some((name, value)) = entry else { return Ok(false) };
            if self.take(name, value, self.stored.len())? {
                self.stored.push_str(name);
                self.stored.push(properties::NAME_VALUE_SEPARATOR);
                self.push_terminated(value);
            }
        }
        Ok(true)
    }

    fn take_all(&mut self, sent: &str) -> Result<(), Error> {
        // Adjacent properties are copied together. The range includes the last separator, which `sent` may lack.
        let mut kept = 0..0;
        for (start, (name, value)) in properties::iter_with_starts(sent) {
            if start != kept.end {
                self.push_kept(sent, std::mem::replace(&mut kept, start..start));
            }
            if self.take(name, value, self.stored.len() + (start - kept.start))? {
                kept.end = start + name.len() + value.len() + 2;
            }
        }
        self.push_kept(sent, kept);
        Ok(())
    }

    #[inline(always)]
    fn push_kept(&mut self, sent: &str, kept: Range<usize>) {
        if !kept.is_empty() {
            self.push_terminated(&sent[kept.start..kept.end - 1]);
        }
    }

    #[inline(always)]
    fn push_terminated(&mut self, text: &str) {
        self.stored.push_str(text);
        self.stored.push(properties::PROPERTY_SEPARATOR);
    }

    /// Parses a property. Returns whether the caller must store it, which it does at position `at`.
    #[inline(always)]
    fn take(&mut self, name: &str, value: &str, at: usize) -> Result<bool, Error> {
        let start = at + name.len() + 1;
        let range = Some(start..start + value.len());
        match name {
            names::UNIQ_KEY => self.unique_id = range,
            names::KEYS => self.keys = range,
            names::LITE_TOPIC => self.lite_topic = range,
            names::WAIT => {
                // As in Java, every value other than "true" is false.
                self.wait = value == "true" || value.eq_ignore_ascii_case("true");
                if self.wait {
                    // The default is not stored with every message.
                    return Ok(false);
                }
            }
            names::POP_CK | names::MSG_REGION | names::TRACE_ON | names::CLUSTER | KEPT_FROM => return Ok(false),
            // A message that is sent again still has the offset at which its LMQ consumer received it.
            names::INNER_MULTI_QUEUE_OFFSET => return Ok(false),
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
            names::REPLY_TO_CLIENT => self.names_requester = true,
            // The authorized value must be the one that is read when the message is delivered.
            names::INNER_MULTI_DISPATCH if self.lmqs.is_some() => {
                return Err(Error::MessageIllegal(format!(
                    "property {name} occurs twice; the message was not stored"
                )));
            }
            names::INNER_MULTI_DISPATCH => self.lmqs = range,
            _ => {}
        }
        Ok(true)
    }

    /// Locates the last message's values, so that they can be read after further calls of [`Incoming::read_next`].
    #[must_use]
    #[inline]
    pub fn place(&self) -> Place {
        Place {
            stored: self.start..self.stored.len(),
            unique_id: self.unique_id.clone(),
            keys: self.keys.clone(),
            tag_hash: self.tag_hash,
        }
    }

    /// The properties to store for an earlier message.
    #[must_use]
    #[inline]
    pub fn stored_at(&self, place: &Place) -> &str {
        self.text(Some(&place.stored))
    }

    /// Passes the unique ID and the keys of a message to `add`, for the key index.
    #[inline]
    pub fn index_keys<'a>(&'a self, place: &Place, mut add: impl FnMut(&'a str)) {
        add(self.text(place.unique_id.as_ref()));
        properties::split_keys(self.text(place.keys.as_ref())).for_each(add);
    }

    /// The properties to store.
    #[must_use]
    #[inline]
    pub fn stored(&self) -> &str {
        &self.stored[self.start..]
    }

    #[must_use]
    #[inline]
    pub fn unique_id(&self) -> &str {
        self.text(self.unique_id.as_ref())
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        properties::split_keys(self.text(self.keys.as_ref()))
    }

    #[must_use]
    pub fn has_key(&self) -> bool {
        self.keys().next().is_some()
    }

    /// The priority, where a higher value is more urgent. `None` for a message with a sharding key, which must keep its
    /// order.
    #[must_use]
    #[inline]
    pub fn priority(&self) -> Option<u32> {
        let priority = self.priority.filter(|&priority| priority >= 0 && !self.in_order)?;
        Some(u32::try_from(priority).unwrap_or(u32::MAX))
    }

    /// The comma-separated LMQs that receive the message in addition to its own queue.
    #[must_use]
    #[inline]
    pub fn lmqs(&self) -> Option<&str> {
        self.lmqs.as_ref().map(|range| self.text(Some(range)))
    }

    /// The lite topic within the message's topic.
    #[must_use]
    #[inline]
    pub fn lite_topic(&self) -> Option<&str> {
        let range = self.lite_topic.as_ref().filter(|range| !range.is_empty());
        range.map(|range| self.text(Some(range)))
    }

    /// The hash of the tag; 0 without a tag.
    #[must_use]
    pub fn tag_hash(&self) -> i64 {
        self.tag_hash
    }

    #[must_use]
    pub(crate) fn timing(&self) -> &Timing {
        &self.timing
    }

    /// Whether the response waits for the flush and for slaves.
    #[must_use]
    pub fn wait(&self) -> bool {
        self.wait
    }

    /// Whether this is a request or a reply of request-reply messaging.
    #[must_use]
    pub fn names_requester(&self) -> bool {
        self.names_requester
    }

    /// Treats the message as an ordinary one, even if it has `TRAN_MSG`. The property is still stored.
    pub fn ignore_transaction(&mut self) {
        self.transaction_half = false;
    }

    /// Whether this is a half message.
    #[must_use]
    pub(crate) fn transaction_half(&self) -> bool {
        self.transaction_half
    }

    #[inline]
    fn text(&self, range: Option<&Range<usize>>) -> &str {
        range
            .and_then(|range| self.stored.get(range.clone()))
            .unwrap_or_default()
    }
}

/// The delivery time that a message requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    delay_level: Option<i32>,
    delay_s: Option<i64>,
    delay_ms: Option<i64>,
    deliver_ms: Option<i64>,
    /// The timer has already fired. RocketMQ keeps the timer properties in the delivered message.
    fired: bool,
}

impl Timing {
    /// Parses the properties of a stored message.
    #[must_use]
    pub fn of(stored: &str) -> Timing {
        let mut timing = Timing::default();
        // Every timing property has one of these in its name, and a search is faster than a visit to each entry.
        if !stored.contains(names::DELAY) && !stored.contains("TIMER_") {
            return timing;
        }
        for (name, value) in properties::iter(stored) {
            // The values were validated when the message was sent.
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
            names::TIMER_OUT_MS => self.fired = true,
            _ => {}
        }
        Ok(())
    }

    /// Whether the message has no timing property, which is the common case.
    #[must_use]
    #[inline]
    pub(crate) fn is_default(&self) -> bool {
        *self == Timing::default()
    }

    /// The `DELAY` level, if it is above 0. It takes precedence over the timer properties.
    #[must_use]
    pub fn delay_level(&self) -> Option<i32> {
        self.delay_level.filter(|&level| level > 0)
    }

    /// The requested due time in milliseconds since 1970. Multiple timer properties have the same precedence as in
    /// RocketMQ.
    #[must_use]
    pub fn due_ms(&self, now_ms: i64) -> Option<i64> {
        if self.fired || self.delay_level().is_some() {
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

/// Parses a numeric property that controls delivery. Ignoring an invalid value would deliver the message differently
/// than the sender intended.
fn number<N: FromStr>(name: &str, value: &str) -> Result<N, Error> {
    let wrong = || {
        Error::MessageIllegal(format!(
            "property {name}={value:?} is not a whole number; the message was not stored"
        ))
    };
    value.parse().map_err(|_invalid| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(sent: &str) -> Incoming {
        let mut incoming = Incoming::default();
        let added = AddedProperties::new("R", true, "C");
        let read = incoming.read(&ExtText::Plain(sent), &added, |id| id.push_str("MADE"));
        read.expect("the properties are valid");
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
    fn the_lmq_offset_of_an_earlier_delivery_is_dropped() {
        assert_eq!(read("INNER_MULTI_QUEUE_OFFSET\u{1}7\u{2}").stored(), read("").stored());
    }

    #[test]
    fn dropped_and_malformed_properties_do_not_move_the_values_of_the_others() {
        let pieces = [
            "KEYS\u{1}é",
            "UNIQ_KEY\u{1}U\u{1}",
            "WAIT\u{1}true",
            "",
            "a",
            "b\u{1}",
            "\u{1}c",
            "d\u{1}e",
        ];
        for number in 0..pieces.len().pow(4) {
            let sent = [0, 3, 6, 9].map(|shift| pieces[number >> shift & 7]).join("\u{2}");
            let kept = properties::iter(&sent).filter(|(name, _value)| *name != names::WAIT);
            let kept: String = kept.flat_map(|(name, value)| [name, "\u{1}", value, "\u{2}"]).collect();
            let incoming = read(&sent);
            assert!(incoming.stored().starts_with(&(kept + names::MSG_REGION)), "{sent:?}");
            assert_eq!(incoming.keys().next(), properties::get(&sent, names::KEYS));
            assert_eq!(
                incoming.unique_id(),
                properties::get(&sent, names::UNIQ_KEY).unwrap_or("MADE")
            );
        }
    }

    #[test]
    fn wait_false_is_stored() {
        let incoming = read("WAIT\u{1}false\u{2}");
        assert!(!incoming.wait());
        assert!(incoming.stored().starts_with("WAIT\u{1}false\u{2}"));
    }

    #[test]
    fn an_invalid_number_is_reported_with_its_property() {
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
                    .read(&ExtText::Plain(&sent), &added, |_id| {})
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
    fn delay_and_transaction_properties_are_parsed() {
        assert_eq!(read("DELAY\u{1}3\u{2}").timing().delay_level(), Some(3));
        assert_eq!(read("DELAY\u{1}0\u{2}").timing().delay_level(), None);
        assert!(read("TRAN_MSG\u{1}true\u{2}").transaction_half());
    }

    #[test]
    fn timer_properties_have_rocketmq_precedence() {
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
            "a delay level takes precedence"
        );
        assert_eq!(
            due("TIMER_DELAY_MS\u{1}5\u{2}TIMER_OUT_MS\u{1}9\u{2}"),
            None,
            "the timer has already fired"
        );
    }

    #[test]
    fn a_sharding_key_overrides_the_priority() {
        assert_eq!(read("_SYS_MSG_PRIORITY_\u{1}7\u{2}").priority(), Some(7));
        assert_eq!(read("_SYS_MSG_PRIORITY_\u{1}-1\u{2}").priority(), None);
        assert_eq!(
            read("_SYS_MSG_PRIORITY_\u{1}7\u{2}__SHARDINGKEY\u{1}k\u{2}").priority(),
            None
        );
    }

    #[test]
    fn the_messages_of_a_batch_keep_their_own_properties_and_limits() {
        let (mut batch, added) = (Incoming::default(), AddedProperties::new("R", true, "C"));
        let long = format!("long\u{1}{}", "x".repeat(PROPERTIES_MAX / 2));
        let all = ["KEYS\u{1}a b\u{2}TAGS\u{1}T", &long, &long, "UNIQ_KEY\u{1}U"];
        let places = all.map(|sent| {
            batch.read_next(sent, &added, |id| id.push_str("MADE")).unwrap();
            batch.place()
        });
        let expected_keys = ["MADE a b", "MADE", "MADE", "U"];
        for ((sent, place), expected) in all.into_iter().zip(&places).zip(expected_keys) {
            let (alone, mut keys) = (read(sent), Vec::new());
            batch.index_keys(place, |key| keys.push(key));
            assert_eq!(
                (batch.stored_at(place), place.tag_hash),
                (alone.stored(), alone.tag_hash())
            );
            assert_eq!(keys.join(" "), expected);
        }
    }

    #[test]
    fn escaped_properties_are_stored_as_their_text_is() {
        let (mut incoming, added) = (Incoming::default(), AddedProperties::new("R", true, "C"));
        for end in ["", r"\u0002", r#"\"\u0002KEYS\u0001b"#, r"\u0002\u0002", r"\u0001"] {
            let raw = format!(r"INNER_MULTI_DISPATCH\u0001%LMQ%a\u0002KEYS\u0001a\u0002TAGS\u0001T{end}");
            let sent = ExtText::Escaped(&raw);
            incoming.read(&sent, &added, |id| id.push_str("MADE")).unwrap();
            let expected = read(&sent.to_cow());
            assert_eq!(
                (incoming.stored(), incoming.tag_hash()),
                (expected.stored(), expected.tag_hash())
            );
            assert!(
                incoming.keys().eq(expected.keys()) && incoming.lmqs() == Some("%LMQ%a"),
                "{raw}"
            );
        }
    }

    #[test]
    fn reading_again_resets_the_previous_message() {
        let mut incoming = read("KEYS\u{1}a\u{2}DELAY\u{1}3\u{2}WAIT\u{1}false\u{2}");
        let added = AddedProperties::new("R", true, "C");
        incoming.read(&ExtText::Plain(""), &added, |id| id.push('M')).unwrap();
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
