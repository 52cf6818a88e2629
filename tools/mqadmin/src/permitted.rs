//! Lists for users who may see only some topics and groups. The brokers do the filtering.

use super::context::{Context, Target};
use super::error::Error;
use protocol::response_code::ResponseCode;
use std::collections::BTreeSet;

/// Returns `None` if the user lacks the permission for a request.
pub(super) fn unless_denied<T>(result: Result<T, impl Into<Error>>) -> Result<Option<T>, Error> {
    match result.map_err(Into::into) {
        Err(error) if error.code() == Some(ResponseCode::NO_PERMISSION) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the name servers' topics or, if the user may not list those, its own topics on the brokers.
pub(super) async fn topics(context: &Context) -> Result<BTreeSet<String>, Error> {
    if let Some(all) = unless_denied(context.admin.topics().await)? {
        return Ok(all);
    }
    topics_of_brokers(context).await
}

pub(super) async fn topics_of_brokers(context: &Context) -> Result<BTreeSet<String>, Error> {
    let targets = context.targets(&Target::AllClusters).await?;
    let own = targets
        .read(async |broker| context.admin.permitted_topics(&broker.address).await)
        .await;
    Ok(own
        .partial(context)?
        .into_iter()
        .flat_map(|(_broker, topics)| topics)
        .collect())
}
