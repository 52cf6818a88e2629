//! The attributes of topics and subscription groups. Each is declared here once, with its rules for the broker, the
//! proxy and the tools.

use crate::access::Action;
use crate::broadcast_member::{self, BROADCASTING};
use crate::model::check_new_topic;
use std::collections::BTreeMap;

/// Attributes, or attribute edits. The key of an edit begins with `+` or `-`.
pub type Attributes = BTreeMap<String, String>;

/// The definition of a supported attribute.
#[derive(Clone, Copy, Debug)]
pub struct Attribute {
    pub key: &'static str,
    values: Values,
    /// The unit of a number, as it follows the number in a sentence.
    unit: &'static str,
    change: Change,
    /// The permission for setting or lowering the value, in addition to that for the update.
    lowering_needs: Option<Action>,
    /// Whether Apache RocketMQ lacks the attribute. Its broker would load it, but refuse every update that names it, so
    /// an export omits it.
    pub is_own: bool,
    /// Whether operators set it during an incident. A cluster file then neither sets nor removes it.
    pub is_temporary: bool,
}

/// The valid values of an attribute.
#[derive(Clone, Copy, Debug)]
enum Values {
    /// One of these words.
    Words(&'static [&'static str]),
    /// An integer in this inclusive range.
    Numbers(i64, i64),
    /// The name of a topic.
    Topic,
    /// A list of client IDs, of at most this many bytes.
    ClientIds(usize),
    /// A value that only the broker writes.
    Recorded,
}

/// Whether an update of an existing topic or group can edit an attribute.
#[derive(Clone, Copy, Debug)]
enum Change {
    Allowed,
    /// As in RocketMQ, even an edit that repeats the value is refused.
    FixedForTopic,
    /// An edit may repeat the value, because a command that has failed on one broker is repeated on all.
    FixedForGroup,
    /// Only `CHANGE_LANE` changes it.
    OfLane,
}

/// Declares a constant for each key, and a table with the definitions.
macro_rules! attributes {
    (
        $(#[$about:meta])* $table:ident:
        $($(#[$doc:meta])* $name:ident = $key:expr, $values:expr $(, $field:ident: $rule:expr)*;)*
    ) => {
        $($(#[$doc])* pub const $name: &str = $key;)*

        $(#[$about])*
        pub const $table: &[Attribute] = &[$(Attribute { $($field: $rule,)* ..Attribute::new($name, $values) }),*];
    };
}

const BOOLEAN: Values = Values::Words(&["true", "false"]);

attributes! {
    /// Attributes of topics.
    TOPIC_ATTRIBUTES:
    /// The type of the messages that the topic accepts.
    MESSAGE_TYPE = "message.type",
        Values::Words(&["UNSPECIFIED", "NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "LITE", "MIXED"]);
    /// RocketMQ stores a batch as one record for BatchCQ. RingMQ stores both types alike: it already writes a batch at
    /// once, and clients receive the same messages at the same offsets.
    QUEUE_TYPE = "queue.type", Values::Words(&["SimpleCQ", "BatchCQ"]), change: Change::FixedForTopic;
    /// If `COMPACTION`, the latest message of each key is retained.
    CLEANUP_POLICY = "cleanup.policy", Values::Words(&["DELETE", "COMPACTION"]), change: Change::FixedForTopic;
    /// Minutes from a lite topic's last message until the lite topic is deleted. -1 means never.
    LITE_EXPIRATION = "lite.topic.expiration", Values::Numbers(-1, 30 * 24 * 60), unit: " minutes";
    /// Hours for which tiered storage keeps a topic's messages. 0 and -1 mean `tieredStoreFileReservedTime`.
    RESERVE_TIME = "reserve.time", Values::Numbers(-1, i64::MAX), unit: " hours";
    /// Seconds from a message's arrival in its queue until it is hidden from consumers for good.
    MESSAGE_TTL = "message.ttl", Values::Numbers(1, i32::MAX as i64), unit: " seconds",
        lowering_needs: Some(Action::Delete), is_own: true;
}

attributes! {
    /// Attributes of subscription groups.
    GROUP_ATTRIBUTES:
    /// The group is [paused](crate::suspension).
    CONSUME_PAUSED = "consume.paused", BOOLEAN, is_own: true, is_temporary: true;
    /// The IDs of the group's [excluded](crate::suspension) clients.
    CONSUME_EXCLUDED = "consume.excluded", Values::ClientIds(8192), is_own: true, is_temporary: true;
    /// Percentage of pops on a priority topic that start with the highest priority.
    PRIORITY_FACTOR = "priority.factor", Values::Numbers(0, 100);
    /// The parent topic whose lite topics the group consumes.
    LITE_BIND_TOPIC = "lite.bind.topic", Values::Topic;
    /// If `Exclusive`, a lite topic belongs to the client that subscribed to it last.
    LITE_SUB_MODEL = "lite.sub.model", Values::Words(&["Shared", "Exclusive"]);
    /// With `Exclusive`, a client that takes over a lite topic consumes it from the first message.
    LITE_RESET_EXCLUSIVE = "lite.sub.reset.offset.exclusive", BOOLEAN;
    /// After a client unsubscribes, the next subscriber consumes the lite topic from the first message.
    LITE_RESET_UNSUBSCRIBE = "lite.sub.reset.offset.unsubscribe", BOOLEAN;
    /// Maximum number of lite topics per client.
    LITE_CLIENT_QUOTA = "lite.sub.client.quota", Values::Numbers(-1, i64::MAX);
    /// Accepted and stored, but without effect.
    LITE_CLIENT_EVENTS_MAX = "lite.sub.client.max.event.cnt", Values::Numbers(10, i64::MAX);
    /// The group consumes all lite topics of its parent.
    LITE_WILDCARD = "lite.sub.wildcard", BOOLEAN;
    /// Makes the group a lane of this group.
    LANE_BASE = "lane.base", Values::Recorded, change: Change::OfLane, is_own: true;
    /// The comma-separated topics that a lane divides with its base.
    LANE_TOPICS = "lane.topics", Values::Recorded, change: Change::OfLane, is_own: true;
    /// The SQL92 expression that selects a lane's messages.
    LANE_WHERE = "lane.where", Values::Recorded, change: Change::OfLane, is_own: true;
    /// When a lane was last opened on this broker, in Unix milliseconds.
    LANE_OPENED = "lane.opened", Values::Numbers(0, i64::MAX), change: Change::OfLane, is_own: true;
    /// When a lane was closed. It is set only after the base has got the lane's unconsumed messages.
    LANE_CLOSED = "lane.closed", Values::Numbers(0, i64::MAX), change: Change::OfLane, is_own: true;
    /// The group's retry limit and delays replace those that its remoting clients request.
    RETRY_ENFORCE = "retry.enforce", BOOLEAN, is_own: true;
    /// Whether the group has [members](broadcast_member). A change would strand their offsets, or those of the group.
    CONSUME_MODEL = broadcast_member::CONSUME_MODEL, Values::Words(&["CLUSTERING", BROADCASTING]),
        change: Change::FixedForGroup, is_own: true;
}

/// The keys of all attributes that [Apache RocketMQ lacks](Attribute::is_own).
pub fn own_keys() -> impl Iterator<Item = &'static str> {
    let all = TOPIC_ATTRIBUTES.iter().chain(GROUP_ATTRIBUTES);
    all.filter(|attribute| attribute.is_own).map(|attribute| attribute.key)
}

/// Whether a key is that of a [temporary](Attribute::is_temporary) attribute, which only groups have.
#[must_use]
pub fn is_temporary(key: &str) -> bool {
    GROUP_ATTRIBUTES
        .iter()
        .any(|known| known.is_temporary && known.key == key)
}

/// The value to which `edits` set an attribute.
#[must_use]
pub fn added<'a>(edits: &'a Attributes, key: &str) -> Option<&'a str> {
    edits.get(&format!("+{key}")).map(String::as_str)
}

impl Attribute {
    const fn new(key: &'static str, values: Values) -> Attribute {
        Attribute {
            key,
            values,
            unit: "",
            change: Change::Allowed,
            lowering_needs: None,
            is_own: false,
            is_temporary: false,
        }
    }

    /// Why a value is invalid, as the predicate of a sentence about the attribute.
    #[must_use]
    pub fn value_problem(&self, value: &str) -> Option<String> {
        match self.values {
            Values::Words(words) => (!words.contains(&value)).then(|| {
                let valid = words.join(", ");
                format!("has the value {value:?}, which is unknown; valid values: [{valid}]")
            }),
            Values::Numbers(min, max) => match value.parse::<i64>() {
                Ok(number) if (min..=max).contains(&number) => None,
                _ => Some(format!(
                    "has the value {value:?}; it must be from {min} to {max}{}",
                    self.unit
                )),
            },
            Values::ClientIds(max) => (value.len() > max).then(|| {
                let size = value.len();
                format!("has {size} bytes of client IDs, and may have {max}; remove some with mqadmin group include")
            }),
            Values::Recorded => None,
            Values::Topic => check_new_topic(value)
                .err()
                .map(|error| format!("is not a valid topic name: {error}")),
        }
    }

    /// Why an existing topic or group refuses an edit. `is_repeat` is true if the edit sets the current value.
    #[must_use]
    pub fn change_problem(&self, is_repeat: bool) -> Option<&'static str> {
        match self.change {
            Change::Allowed => None,
            Change::FixedForTopic => Some("cannot be changed after the topic is created"),
            Change::FixedForGroup | Change::OfLane if is_repeat => None,
            Change::OfLane => Some("can be changed only with `mqadmin lane open` and `mqadmin lane close`"),
            Change::FixedForGroup => Some("cannot be changed; stop the clients, delete the group and create it again"),
        }
    }

    /// The additional permission that `edits` need because of this attribute. `current` is `None` for a new topic.
    #[must_use]
    pub fn needed_action(&self, current: Option<&Attributes>, edits: &Attributes) -> Option<Action> {
        let action = self.lowering_needs?;
        let after: i64 = added(edits, self.key)?.parse().ok()?;
        let before = current.and_then(|current| current.get(self.key)?.parse::<i64>().ok());
        before.is_none_or(|before| after < before).then_some(action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_or_lower_ttl_needs_the_permission_to_delete() {
        let one = |key: &str, value: &str| Attributes::from([(key.to_owned(), value.to_owned())]);
        let needs = |current: Option<&Attributes>, edits: Attributes| {
            let all = TOPIC_ATTRIBUTES.iter();
            Vec::from_iter(all.filter_map(|attribute| attribute.needed_action(current, &edits)))
        };
        let current = one(MESSAGE_TTL, "60");
        assert_eq!(needs(None, one("+message.ttl", "60")), [Action::Delete]);
        assert_eq!(needs(Some(&current), one("+message.ttl", "59")), [Action::Delete]);
        for (edit, value) in [("+message.ttl", "60"), ("-message.ttl", ""), ("+reserve.time", "1")] {
            assert!(needs(Some(&current), one(edit, value)).is_empty(), "{edit}");
        }
    }

    #[test]
    fn the_error_for_a_duration_names_its_unit() {
        let ttl = TOPIC_ATTRIBUTES.iter().find(|attribute| attribute.key == MESSAGE_TTL);
        let problem = ttl.unwrap().value_problem("5m").unwrap();
        assert!(problem.ends_with("from 1 to 2147483647 seconds"), "{problem}");
    }

    /// The handlers of groups do not call `needed_action`, so they would ignore such a rule.
    #[test]
    fn no_group_attribute_needs_a_permission() {
        assert!(
            GROUP_ATTRIBUTES
                .iter()
                .all(|attribute| attribute.lowering_needs.is_none())
        );
    }
}
