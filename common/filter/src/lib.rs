//! Message filtering by tag, or by an SQL92 expression over message properties.
//!
//! A tag filter uses only the tag hash in the consume queue. Hashes can collide, so clients check the tags again. An
//! SQL92 filter needs the record, and clients do not check its result.

mod sql;
mod stored;
mod tags;

pub use sql::{DEPTH_MAX, EXPRESSION_MAX, Incomparable, Sql, SqlError};
pub use tags::Tags;

use protocol::body::subscription::{self, SQL92, SubscriptionData, SubscriptionError};
use protocol::message::properties::names::{RETRY_TOPIC, TAGS};
use protocol::message::record::{PROPERTIES_LENGTH_MAX, RecordView};
use protocol::model::java_trim;
use std::sync::Arc;

/// Selects the messages that a consumer receives.
#[derive(Clone, Debug, PartialEq)]
pub enum Filter {
    /// Matches every message.
    All,
    /// Matches messages that have one of the tags.
    Tags(Tags),
    /// Matches messages whose properties satisfy the expression.
    Sql(Sql),
    /// For a retry topic: applies the filter of each message's original topic. Messages of unlisted topics always
    /// match.
    Retried(Vec<(Arc<str>, Arc<Filter>)>),
    /// For a compacted topic: a message rewritten by compaction matches only if its original has been deleted. If the
    /// original still exists, a consumer reading the queue in order has already received the message.
    Kept {
        /// The consumer's own filter.
        of: Arc<Filter>,
        /// The queue's minimum offset.
        oldest: i64,
    },
    /// The rule of a lane. It omits a message whose properties leave no room for those of a retry, because the lane
    /// could never return it to its base.
    Lane(Sql),
    /// For a lane or its base: the consumer's own filter, restricted to one side of the lane's rule.
    Divided {
        of: Arc<Filter>,
        rule: Arc<Filter>,
        keeps_matching: bool,
    },
    /// Matches no message.
    Nothing,
}

/// Property of a message rewritten by compaction: its previous queue offset.
pub const KEPT_FROM: &str = "KEPT_FROM";

/// More than the properties that a delayed retry adds, which include the names of two topics.
const RETRY_PROPERTIES_BYTES: usize = 1024;

/// Why a filter is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The tag expression names no tag.
    #[error(transparent)]
    Tags(#[from] SubscriptionError),
    /// The SQL92 expression is invalid.
    #[error(transparent)]
    Sql(#[from] SqlError),
    /// The expression type is neither `TAG` nor `SQL92`.
    #[error("unsupported filter type {0:?}; use TAG or SQL92")]
    UnknownType(String),
}

impl Filter {
    /// Parses the filter expression of a pull request.
    ///
    /// # Errors
    /// The type is unknown, or the expression is invalid.
    pub fn parse(expression_type: &str, expression: &str) -> Result<Filter, Error> {
        if subscription::is_tag_type(expression_type) {
            return Ok(Filter::of_tags(Tags::of_expression(java_trim(expression))?));
        }
        if expression_type != SQL92 {
            return Err(Error::UnknownType(expression_type.to_owned()));
        }
        Ok(Filter::Sql(Sql::parse(expression)?))
    }

    /// Builds the filter of a subscription from a heartbeat.
    ///
    /// # Errors
    /// Same as [`Filter::parse`].
    pub fn of(data: &SubscriptionData) -> Result<Filter, Error> {
        if data.class_filter_mode {
            Ok(Filter::All)
        } else if subscription::is_tag_type(&data.expression_type) {
            Ok(Filter::of_tags(Tags::of_subscription(data)))
        } else {
            Filter::parse(&data.expression_type, &data.sub_string)
        }
    }

    fn of_tags(tags: Tags) -> Filter {
        if tags.is_empty() {
            Filter::All
        } else {
            Filter::Tags(tags)
        }
    }

    /// The consumer's own filter, without the wrapper for compacted topics.
    #[must_use]
    pub fn asked_for(&self) -> &Filter {
        match self {
            Filter::Kept { of, .. } => of,
            other => other,
        }
    }

    /// Whether a message with this tag hash can match.
    #[must_use]
    pub fn wants_tag(&self, tag_hash: i64) -> bool {
        match self {
            Filter::Tags(tags) => tags.contains(tag_hash),
            Filter::Kept { of, .. } | Filter::Divided { of, .. } => of.wants_tag(tag_hash),
            Filter::Nothing => false,
            Filter::All | Filter::Sql(_) | Filter::Lane(_) | Filter::Retried(_) => true,
        }
    }

    /// Whether the listener of a consumer with this filter receives a message. Unlike the broker, a client compares the
    /// tags themselves.
    #[must_use]
    pub fn reaches_listener(&self, record: &RecordView<'_>) -> bool {
        match self {
            Filter::Tags(tags) => record.property(TAGS).is_some_and(|tag| tags.contains_exactly(tag)),
            Filter::Kept { of, .. } | Filter::Divided { of, .. } => self.wants(record) && of.reaches_listener(record),
            _ => self.wants(record),
        }
    }

    /// Whether [`Filter::wants`] must be checked in addition to [`Filter::wants_tag`].
    #[must_use]
    pub fn reads_properties(&self) -> bool {
        matches!(
            self,
            Filter::Sql(_) | Filter::Lane(_) | Filter::Retried(_) | Filter::Kept { .. } | Filter::Divided { .. }
        )
    }

    /// Whether a record matches, given that its tag hash passed [`Filter::wants_tag`].
    #[must_use]
    pub fn wants(&self, record: &RecordView<'_>) -> bool {
        match self {
            Filter::All | Filter::Tags(_) => true,
            Filter::Nothing => false,
            Filter::Divided {
                of,
                rule,
                keeps_matching,
            } => rule.wants(record) == *keeps_matching && of.wants(record),
            Filter::Sql(sql) => sql.matches(|name| record.property(name)),
            Filter::Lane(sql) => {
                record.properties.len() + RETRY_PROPERTIES_BYTES <= PROPERTIES_LENGTH_MAX
                    && sql.matches(|name| record.property(name))
            }
            Filter::Kept { of, oldest } => {
                let before = record.property(KEPT_FROM).and_then(|offset| offset.parse::<i64>().ok());
                before.is_none_or(|before| before < *oldest) && of.wants(record)
            }
            Filter::Retried(topics) => {
                let topic = record.property(RETRY_TOPIC);
                let filter = topics.iter().find(|(name, _filter)| Some(&**name) == topic);
                filter.is_none_or(|(_name, filter)| filter.wants(record))
            }
        }
    }
}
