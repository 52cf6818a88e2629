//! Attributes of topics and subscription groups: which there are, and how edits change them.
//!
//! An edit is `+key=value` (add or change) or `-key` (drop); a request joins them by commas. The rules are those of RocketMQ's
//! `AttributeParser` and `AttributeUtil`: a new topic may only add, an attribute that is fixed may only be given to a new
//! one, no key may come twice.

use crate::error::Error;
use protocol::model::check_new_topic;
use std::collections::{BTreeMap, BTreeSet};

/// Attributes, or edits of attributes, whose keys begin with a sign.
pub type Attributes = BTreeMap<String, String>;

/// An attribute that there is.
#[derive(Debug)]
pub struct Attribute {
    /// Its key.
    pub key: &'static str,
    /// Whether it may change after its topic was made.
    pub changeable: bool,
    /// Values that it may have.
    pub values: Values,
}

/// The values that an attribute may have.
#[derive(Debug)]
pub enum Values {
    /// One of these words.
    Words(&'static [&'static str]),
    /// The same; and words that RocketMQ knows and this broker does not serve, so that nobody relies on what does not happen.
    WordsBut(&'static [&'static str], &'static [&'static str]),
    /// A whole number between these.
    Numbers(i64, i64),
    /// The name of a topic.
    Topic,
}

const YES_OR_NO: Values = Values::Words(&["true", "false"]);

/// Attributes of topics.
pub const OF_TOPICS: &[Attribute] = &[
    Attribute {
        key: "message.type",
        changeable: true,
        values: Values::Words(&[
            "UNSPECIFIED",
            "NORMAL",
            "FIFO",
            "DELAY",
            "TRANSACTION",
            "PRIORITY",
            "LITE",
            "MIXED",
        ]),
    },
    Attribute {
        key: "queue.type",
        changeable: false,
        values: Values::WordsBut(&["SimpleCQ"], &["BatchCQ"]),
    },
    Attribute {
        key: "cleanup.policy",
        changeable: false,
        values: Values::Words(&["DELETE", "COMPACTION"]),
    },
    Attribute {
        key: LITE_EXPIRATION,
        changeable: true,
        values: Values::Numbers(-1, 30 * 24 * 60),
    },
];
/// Minutes after its last message at which a lite topic is deleted; -1: never.
pub const LITE_EXPIRATION: &str = "lite.topic.expiration";

/// Attributes of subscription groups.
pub const OF_GROUPS: &[Attribute] = &[
    changeable(PRIORITY_FACTOR, Values::Numbers(0, 100)),
    changeable(LITE_BIND_TOPIC, Values::Topic),
    changeable(LITE_SUB_MODEL, Values::Words(&["Shared", "Exclusive"])),
    changeable(LITE_RESET_EXCLUSIVE, YES_OR_NO),
    changeable(LITE_RESET_UNSUBSCRIBE, YES_OR_NO),
    changeable(LITE_CLIENT_QUOTA, Values::Numbers(-1, i64::MAX)),
    changeable("lite.sub.client.max.event.cnt", Values::Numbers(10, i64::MAX)),
    changeable(LITE_WILDCARD, YES_OR_NO),
];
/// Of 100 pops of a topic with priorities so many begin with the most urgent messages.
pub const PRIORITY_FACTOR: &str = "priority.factor";
/// The parent whose lite topics the group consumes.
pub const LITE_BIND_TOPIC: &str = "lite.bind.topic";
/// Exclusive: a lite topic belongs to the client that has subscribed to it last.
pub const LITE_SUB_MODEL: &str = "lite.sub.model";
/// With Exclusive: that one gets it from its first message on.
pub const LITE_RESET_EXCLUSIVE: &str = "lite.sub.reset.offset.exclusive";
/// Who subscribes after somebody has unsubscribed gets the lite topic from its first message on.
pub const LITE_RESET_UNSUBSCRIBE: &str = "lite.sub.reset.offset.unsubscribe";
/// Lite topics that one client may have.
pub const LITE_CLIENT_QUOTA: &str = "lite.sub.client.quota";
/// The group gets all lite topics of its parent.
pub const LITE_WILDCARD: &str = "lite.sub.wildcard";

const fn changeable(key: &'static str, values: Values) -> Attribute {
    Attribute {
        key,
        changeable: true,
        values,
    }
}

/// Takes a request's text apart.
///
/// # Errors
/// A part that is no edit, or a key that comes twice.
pub fn parse_edits(text: &str) -> Result<Attributes, Error> {
    let mut edits = Attributes::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        let sign = if part.contains('=') { '+' } else { '-' };
        if !key.starts_with(sign) {
            return Err(refused(part, "is no edit; write +key=value or -key"));
        }
        if edits.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(refused(key, "comes twice"));
        }
    }
    Ok(edits)
}

/// What the attributes are after the edits. `current` is `None` for a topic or group that is new.
///
/// # Errors
/// An edit that breaks a rule; then none of them counts.
pub fn edited(known: &[Attribute], current: Option<&Attributes>, edits: &Attributes) -> Result<Attributes, Error> {
    let mut after = current.cloned().unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (edit, value) in edits {
        let (adds, key) = match (edit.strip_prefix('+'), edit.strip_prefix('-')) {
            (Some(key), _) => (true, key),
            (_, Some(key)) => (false, key),
            _ => return Err(refused(edit, "has no sign; write +key=value or -key")),
        };
        if !seen.insert(key) {
            return Err(refused(key, "comes twice"));
        }
        let attribute = known.iter().find(|attribute| attribute.key == key);
        let attribute = attribute.ok_or_else(|| {
            let keys: Vec<&str> = known.iter().map(|attribute| attribute.key).collect();
            refused(key, &format!("is not supported; there are [{}]", keys.join(", ")))
        })?;
        if current.is_some() && !attribute.changeable {
            return Err(refused(key, "is fixed when its topic is made"));
        }
        if adds {
            attribute.check(value)?;
            after.insert(key.to_owned(), value.clone());
        } else if after.remove(key).is_none() {
            return Err(refused(key, "is not there to be dropped"));
        }
    }
    Ok(after)
}

impl Attribute {
    fn check(&self, value: &str) -> Result<(), Error> {
        let (words, not_served) = match self.values {
            Values::Words(words) => (words, &[][..]),
            Values::WordsBut(words, not_served) => (words, not_served),
            Values::Numbers(min, max) => {
                let is_one = value.parse().is_ok_and(|number| (min..=max).contains(&number));
                let problem = || refused(self.key, &format!("has the value {value:?}; it may be {min} to {max}"));
                return is_one.then_some(()).ok_or_else(problem);
            }
            Values::Topic => {
                return check_new_topic(value).map_err(|error| refused(self.key, &format!("names no topic: {error}")));
            }
        };
        if words.contains(&value) {
            return Ok(());
        }
        let problem = if not_served.contains(&value) {
            "is not served by this version"
        } else {
            "is unknown"
        };
        Err(refused(
            self.key,
            &format!(
                "has the value {value:?}, which {problem}; it may be [{}]",
                words.join(", ")
            ),
        ))
    }
}

fn refused(what: &str, problem: &str) -> Error {
    Error::System(format!("attribute {what} {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(current: Option<&str>, edits: &str) -> Result<String, Error> {
        let list = |text: &str| {
            let pairs = text
                .split(',')
                .filter(|part| !part.is_empty())
                .map(|part| part.split_once('=').unwrap());
            pairs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect::<Attributes>()
        };
        let after = edited(OF_TOPICS, current.map(list).as_ref(), &parse_edits(edits)?)?;
        Ok(after
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect::<Vec<_>>()
            .join(","))
    }

    #[test]
    fn a_new_topic_gets_what_is_added() {
        assert_eq!(edit(None, "").unwrap(), "");
        assert_eq!(
            edit(None, "+message.type=FIFO,+queue.type=SimpleCQ").unwrap(),
            "message.type=FIFO,queue.type=SimpleCQ"
        );
        assert!(edit(None, "-message.type").is_err());
    }

    #[test]
    fn an_attribute_is_changed_and_dropped() {
        assert_eq!(
            edit(Some("message.type=FIFO"), "+message.type=DELAY").unwrap(),
            "message.type=DELAY"
        );
        assert_eq!(edit(Some("message.type=FIFO"), "-message.type").unwrap(), "");
        assert_eq!(edit(Some("message.type=FIFO"), "").unwrap(), "message.type=FIFO");
    }

    #[test]
    fn what_is_wrong_is_refused_with_its_name() {
        for (current, edits, named) in [
            (Some(""), "-message.type", "message.type is not there"),
            (Some(""), "+cleanup.policy=DELETE", "cleanup.policy is fixed"),
            (None, "+message.type=Fifo", "\"Fifo\""),
            (None, "+queue.type=BatchCQ", "not served"),
            (None, "+color=red", "color is not supported"),
            (None, "message.type=FIFO", "is no edit"),
            (None, "+message.type", "is no edit"),
            (None, "+message.type=FIFO,+message.type=DELAY", "comes twice"),
            (
                Some("message.type=FIFO"),
                "+message.type=FIFO,-message.type",
                "comes twice",
            ),
            (None, "+=x", " is not supported"),
            (None, "+,", "is no edit"),
        ] {
            let error = edit(current, edits).unwrap_err().to_string();
            assert!(error.contains(named), "{edits}: {error}");
        }
    }

    #[test]
    fn edits_in_a_body_need_a_sign() {
        let edits = Attributes::from([("message.type".to_owned(), "FIFO".to_owned())]);
        assert!(
            edited(OF_TOPICS, None, &edits)
                .unwrap_err()
                .to_string()
                .contains("no sign")
        );
    }
}
