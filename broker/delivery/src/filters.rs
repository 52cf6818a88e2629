//! Applies a consumer's filter to new messages, and checks whether the configuration permits it.

use config::BrokerConfig;
use engine::Arrival;
use filter::Filter;
use metadata::error::Error;
use protocol::message::record::RecordView;
use std::sync::Arc;

/// Returns the filter if the configuration permits it.
///
/// # Errors
/// The expression is invalid, or it filters by properties without `enablePropertyFilter`.
#[inline(always)]
pub fn allowed(config: &BrokerConfig, filter: Result<Arc<Filter>, filter::Error>) -> Result<Arc<Filter>, Error> {
    let by_properties = match &filter {
        Ok(filter) => filter.reads_properties(),
        Err(error) => !matches!(error, filter::Error::Tags(_)),
    };
    if by_properties && !config.enable_property_filter {
        return Err(Error::System(
            "The broker does not support consumer to filter message by SQL92: enablePropertyFilter=false".to_owned(),
        ));
    }
    filter.map_err(|error| Error::SubscriptionParse(error.to_string()))
}

/// Whether a new message matches. `record` reads the message; one that is no longer in memory is assumed to match.
#[inline]
pub(crate) fn wants_arrival<'a>(
    filter: &Filter,
    arrival: &Arrival,
    record: impl FnOnce() -> Option<&'a RecordView<'a>>,
) -> bool {
    filter.wants_tag(arrival.tag_hash)
        && (!filter.reads_properties() || record().is_none_or(|record| filter.wants(record)))
}
