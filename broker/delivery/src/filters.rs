//! Checks whether the configuration permits a consumer's filter.

use config::BrokerConfig;
use filter::Filter;
use metadata::error::Error;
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
