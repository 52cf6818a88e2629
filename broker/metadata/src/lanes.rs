//! Lanes: consumer groups that take the matching messages of another group, their *base*.
//!
//! A lane is described by its group's attributes, and its `consumeEnable` is the only switch. The base skips messages
//! only while the lane is [open](State::Open). Every skipped message is at or after the lane's offset until the lane
//! has consumed it, and the lane counts as [closed](State::Closed) only after the rest is copied to the base.

use crate::error::Error;
use filter::{Filter, Sql};
use protocol::attributes::{LANE_BASE, LANE_CLOSED, LANE_OPENED, LANE_TOPICS, LANE_WHERE, LITE_BIND_TOPIC};
use protocol::body::group::SubscriptionGroupConfig;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

pub const TOPICS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq)]
pub struct Lane {
    pub name: Arc<str>,
    pub base: Arc<str>,
    pub topics: BTreeSet<String>,
    pub expression: String,
    /// Selects the lane's messages.
    pub rule: Arc<Filter>,
    pub state: State,
    /// When the lane was last opened and closed on this broker, in Unix milliseconds. Only reports use them.
    pub opened_ms: Option<i64>,
    pub closed_ms: Option<i64>,
}

/// The rule follows from the expression, whose comparison is total.
impl Eq for Lane {}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Open,
    /// Disabled, but it may still have messages that the base has skipped. Opening and closing both pass through this.
    Unfinished,
    Closed,
}

impl State {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            State::Open => "open",
            State::Unfinished => "unfinished",
            State::Closed => "closed",
        }
    }
}

impl Lane {
    /// `None` for an ordinary group.
    #[must_use]
    pub fn of(config: &SubscriptionGroupConfig) -> Option<Lane> {
        let text = |key: &str| config.attributes.get(key).map(String::as_str);
        let (base, expression) = (text(LANE_BASE)?, text(LANE_WHERE).unwrap_or_default());
        Some(Lane {
            name: config.group_name.as_str().into(),
            base: base.into(),
            topics: text(LANE_TOPICS)
                .unwrap_or_default()
                .split(',')
                .map(str::to_owned)
                .collect(),
            expression: expression.to_owned(),
            // Only an edited file can have an invalid one. The base then keeps all messages.
            rule: Arc::new(Sql::parse(expression).map_or(Filter::Nothing, Filter::Lane)),
            state: match (config.consume_enable, text(LANE_CLOSED)) {
                (_, Some(_time)) => State::Closed,
                (true, None) => State::Open,
                (false, None) => State::Unfinished,
            },
            opened_ms: text(LANE_OPENED).and_then(|time| time.parse().ok()),
            closed_ms: text(LANE_CLOSED).and_then(|time| time.parse().ok()),
        })
    }

    /// Whether the lane is responsible for any message of a topic.
    #[must_use]
    pub fn owns_part_of(&self, topic: &str) -> bool {
        self.state != State::Closed && self.topics.contains(topic)
    }

    /// Whether the lane is in use, and needs this group.
    fn holds(&self, group: &str) -> bool {
        self.state != State::Closed && [&*self.name, &*self.base].contains(&group)
    }

    /// The error for a change that must wait until the lane is closed.
    #[must_use]
    pub fn refusal(&self, change: &str) -> Error {
        let (lane, base, state) = (&self.name, &self.base, self.state.name());
        Error::InvalidParameter(format!(
            "cannot {change} while lane {lane} of group {base} is {state}; fix: run `mqadmin lane close --lane {lane}`"
        ))
    }
}

#[must_use]
pub fn is_lane(config: &SubscriptionGroupConfig) -> bool {
    config.attributes.contains_key(LANE_BASE)
}

/// Checks that an update of a group neither switches a lane, nor keeps a lane or its base from reading retries.
///
/// # Errors
/// One of `lanes` forbids the update.
pub fn check_update(
    before: &SubscriptionGroupConfig,
    after: &SubscriptionGroupConfig,
    mut lanes: impl Iterator<Item = Lane>,
) -> Result<(), Error> {
    let group = &after.group_name;
    if is_lane(before) && before.consume_enable != after.consume_enable {
        return Err(Error::InvalidParameter(format!(
            "group {group} is a lane, so its consumeEnable must stay {}; fix: use `mqadmin lane open` or \
             `mqadmin lane close`",
            before.consume_enable
        )));
    }
    let is_ordered = |config: &SubscriptionGroupConfig| {
        config.consume_message_orderly || config.attributes.contains_key(LITE_BIND_TOPIC)
    };
    if is_ordered(after)
        && !is_ordered(before)
        && let Some(lane) = lanes.find(|lane| lane.holds(group))
    {
        return Err(lane.refusal(&format!("make group {group} a FIFO or lite group")));
    }
    Ok(())
}

/// Checks that a group is neither a lane in use nor its base.
///
/// # Errors
/// One of `lanes` forbids the deletion.
pub fn check_deletion<'a>(group: &str, mut lanes: impl Iterator<Item = &'a Lane>) -> Result<(), Error> {
    let in_use = lanes.find(|lane| lane.holds(group));
    in_use.map_or(Ok(()), |lane| Err(lane.refusal(&format!("delete group {group}"))))
}

/// Closes a lane that is new on this broker. A copy from another broker, or a user without permissions on the base,
/// must not make the base skip messages.
///
/// # Errors
/// The group has only some attributes of a lane.
pub(crate) fn close_new(config: &mut SubscriptionGroupConfig) -> Result<(), Error> {
    let has = |key: &str| config.attributes.contains_key(key);
    if ![LANE_BASE, LANE_TOPICS, LANE_WHERE, LANE_OPENED, LANE_CLOSED]
        .into_iter()
        .any(has)
    {
        return Ok(());
    }
    if !(has(LANE_BASE) && has(LANE_TOPICS) && has(LANE_WHERE) && (has(LANE_OPENED) || has(LANE_CLOSED))) {
        return Err(Error::InvalidParameter(format!(
            "group {} has only some attributes of a lane; fix: create lanes with `mqadmin lane open`",
            config.group_name
        )));
    }
    config.consume_enable = false;
    config.attributes.remove(LANE_OPENED);
    config.attributes.insert(LANE_CLOSED.to_owned(), "0".to_owned());
    Ok(())
}

/// The body of `CHANGE_LANE`. Each step can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LaneChange {
    pub step: Step,
    pub lane: String,
    pub base: String,
    /// Only the steps that open a lane have topics and an expression.
    #[serde(default)]
    pub topics: BTreeSet<String>,
    #[serde(default)]
    pub expression: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Changes nothing, but fails as [`Step::Open`] would.
    Check,
    /// Creates the lane closed, so that its consumers cannot create an ordinary group of that name.
    Create,
    Open,
    Disable,
    /// Disables the lane, and copies its unconsumed messages to the base.
    Close,
}

/// The response to `CHANGE_LANE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LaneChanged {
    /// The requested topics to which the base's consumers on this broker subscribe.
    pub subscribed: BTreeSet<String>,
    /// The number of messages that were copied to the base.
    pub copied: u64,
}
