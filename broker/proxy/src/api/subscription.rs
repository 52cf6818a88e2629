//! A consumer's filter, in the brokers' format.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{Code, FilterExpression, FilterType};
use protocol::body::subscription::{ALL, SQL92, SubscriptionData, matches_all};
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::model::java_trim;

/// Converts a filter. SQL92 expressions are validated by the broker.
pub(crate) fn subscription_of(topic: &str, filter: Option<&FilterExpression>) -> Outcome<SubscriptionData> {
    if let Some(filter) = filter.filter(|filter| filter.kind() == FilterType::Sql) {
        return Ok(SubscriptionData {
            topic: topic.to_owned(),
            expression_type: SQL92.to_owned(),
            sub_string: filter.expression.clone(),
            ..SubscriptionData::default()
        });
    }
    let expression = filter.map_or(ALL, |filter| java_trim(&filter.expression));
    SubscriptionData::of_tags(topic, expression)
        .map_err(|error| Refusal::new(Code::IllegalFilterExpression, error.to_string()))
}

/// Whether a record has one of the subscribed tags. Brokers compare only hashes, and gRPC clients do not filter.
pub(crate) fn has_wanted_tag(subscription: &SubscriptionData, record: &RecordView<'_>) -> bool {
    let tags = &subscription.tags_set;
    tags.is_empty()
        || matches_all(&subscription.sub_string)
        || record.property(names::TAGS).is_some_and(|tag| tags.contains(tag))
}
