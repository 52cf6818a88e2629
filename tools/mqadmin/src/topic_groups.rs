//! The consumer groups of a topic on one broker.

use crate::error::Error;
use bytes::Bytes;
use client::Client;
use client::Flagged;
use protocol::body::group::GroupList;
use protocol::header::group::QueryTopicConsumeByWhoRequest;
use protocol::request_code::RequestCode;
use std::collections::BTreeSet;

/// The groups that the user may see. Omits the deleted groups whose offsets remain; Apache's broker returns them too.
pub(crate) async fn existing_groups(
    client: &Client,
    address: &str,
    topic: &str,
) -> Result<BTreeSet<String>, client::Error> {
    Ok(request(client, address, topic).await?.0)
}

/// Like [`existing_groups`], for a decision that affects all groups. Fails if the user may not see one of them.
pub(crate) async fn all_groups(client: &Client, address: &str, topic: &str) -> Result<BTreeSet<String>, Error> {
    match request(client, address, topic).await? {
        (groups, false) => Ok(groups),
        (_groups, true) => Err(Error::other(
            format!("topic {topic} has groups that this user may not see"),
            "sign as a user with Get on all its groups",
        )),
    }
}

/// Also returns whether the broker has hidden some groups.
async fn request(client: &Client, address: &str, topic: &str) -> Result<(BTreeSet<String>, bool), client::Error> {
    let (request, topic) = (RequestCode::QUERY_TOPIC_CONSUME_BY_WHO, topic.to_owned());
    let header = Flagged(QueryTopicConsumeByWhoRequest { topic }, &["skipDeleted"]);
    let response = client.invoke(address, request, &header, Bytes::new()).await?;
    let list: GroupList = client::body_of(request, address, &response)?;
    Ok((list.group_list, response.ext().get("hasHidden").is_some()))
}
