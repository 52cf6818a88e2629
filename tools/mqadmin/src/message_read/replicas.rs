//! Reads a topic from one replica of each broker group: the master if it responds, and otherwise a slave.

use super::TOOLS_GROUP;
use crate::context::{Context, request_all};
use crate::error::Error;
use bytes::Bytes;
use client::{Admin, Client, PullConsumer, ReceivedMessage};
use protocol::header::pull::{PullHeader, pull_flag};
use protocol::message::id::OffsetMessageId;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::{body::subscription, ext::ExtText, header::query::ViewMessageRequest};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;

/// A reason why a result may be incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Warning {
    pub(crate) broker_name: String,
    pub(crate) kind: Gap,
    pub(crate) detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Gap {
    /// No replica returned a result.
    Failed,
    /// A slave was read, which may lack the newest messages.
    Slave,
    /// The broker did not search all pending messages.
    Pending,
    /// More messages have the key in one millisecond than the broker returns.
    Crowded,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(super) client: Client,
    pub(super) topic: String,
    pub(super) broker_name: String,
    pub(crate) address: String,
    /// The retained offsets of each queue.
    pub(super) queues: BTreeMap<i32, Range<i64>>,
}

impl Replica {
    pub(super) fn warning(&self, kind: Gap, detail: impl Into<String>) -> Warning {
        Warning {
            broker_name: self.broker_name.clone(),
            kind,
            detail: detail.into(),
        }
    }

    /// Reads a range of a queue, oldest first. The pulls commit no offset.
    pub(super) async fn read(&self, queue_id: i32, mut range: Range<i64>) -> Result<Vec<ReceivedMessage>, Error> {
        let mut all = Vec::new();
        while !range.is_empty() {
            let header = PullHeader {
                consumer_group: TOOLS_GROUP.into(),
                topic: self.topic.as_str().into(),
                queue_id,
                queue_offset: range.start,
                max_msg_nums: i32::try_from(range.end - range.start).unwrap_or(i32::MAX),
                sys_flag: pull_flag::SUBSCRIPTION,
                commit_offset: 0,
                suspend_timeout_millis: 0,
                subscription: Some(ExtText::Plain(subscription::ALL)),
                sub_version: 0,
                expression_type: Some(subscription::TAG.into()),
                max_msg_bytes: None,
                request_source: None,
                proxy_forward_client_id: None,
                lite_topic: None,
                broker_name: Some(self.broker_name.as_str().into()),
            };
            let (request, address) = (RequestCode::PULL_MESSAGE, &self.address);
            let limit = self.client.request_limit();
            let response = self
                .client
                .rpc()
                .invoke(address, request, |writer| header.encode(writer), Bytes::new(), limit)
                .await;
            let response = response.map_err(|error| client::Error::NoAnswer {
                request,
                address: address.clone(),
                error,
            })?;
            let result = PullConsumer::result(address, response)?;
            let messages = result.messages().map_err(client::Error::from)?;
            all.extend(
                messages
                    .into_iter()
                    .filter(|message| range.contains(&message.queue_offset)),
            );
            if result.next_begin_offset <= range.start {
                break;
            }
            range.start = result.next_begin_offset;
        }
        Ok(all)
    }
}

/// Selects a replica of each broker group that has the topic. Fails if no group has one that responds.
pub(crate) async fn select(context: &Context, topic: &str) -> Result<(Vec<Rc<Replica>>, Vec<Warning>), Error> {
    let groups = context.admin.topic_route(topic).await?.broker_datas;
    let names: Vec<String> = groups.iter().map(|group| group.broker_name.clone()).collect();
    let results = request_all(groups, |group| {
        let (client, topic) = (context.client.clone(), topic.to_owned());
        async move {
            let mut failure = None;
            for (id, address) in group.broker_addrs {
                match Admin::new(&client).topic_stats(&address, &topic).await {
                    Ok(stats) => {
                        let queues = stats.offset_table.iter();
                        let queues =
                            queues.map(|(queue, offsets)| (queue.queue_id, offsets.min_offset..offsets.max_offset));
                        let (broker_name, queues) = (group.broker_name, queues.collect());
                        return Ok((
                            id,
                            Replica {
                                client,
                                topic,
                                broker_name,
                                address,
                                queues,
                            },
                        ));
                    }
                    // A slave must not serve what its master refuses.
                    Err(error) if error.code().is_some() => return Err(error.into()),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
            Err(failure
                .unwrap_or(client::Error::NoBroker {
                    broker_name: group.broker_name,
                })
                .into())
        }
    });
    let (mut replicas, mut warnings, mut failure) = (Vec::new(), Vec::new(), None);
    for (broker_name, result) in names.into_iter().zip(results.await) {
        match result {
            Ok((id, replica)) => {
                if id != 0 {
                    let detail = format!("the master is unavailable; slave {} may lag", replica.address);
                    warnings.push(replica.warning(Gap::Slave, detail));
                }
                replicas.push(Rc::new(replica));
            }
            Err(error) => {
                warnings.push(Warning {
                    broker_name,
                    kind: Gap::Failed,
                    detail: cause(&error),
                });
                failure = Some(error);
            }
        }
    }
    match failure {
        Some(error) if replicas.is_empty() => Err(error),
        _ => Ok((replicas, warnings)),
    }
}

/// An error without its fix.
pub(crate) fn cause(error: &Error) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

/// Fails if a broker group could not be read, for commands whose output cannot describe a partial result.
pub(crate) fn require_all(warnings: &[Warning]) -> Result<(), Error> {
    match warnings.iter().find(|warning| warning.kind == Gap::Failed) {
        Some(failed) => Err(Error::other(
            format!("failed to read from {}: {}", failed.broker_name, failed.detail),
            "start a replica of that broker group; `mqadmin message search` returns the messages of the others",
        )),
        None => Ok(()),
    }
}

/// Fetches a message by offset message ID. If the broker in the ID does not respond, tries the topic's other brokers,
/// because replicas store a message at the same physical offset.
pub(crate) async fn by_offset_id(context: &Context, topic: &str, text: &str) -> Result<ReceivedMessage, Error> {
    let failure = match context.admin.message_by_id(topic, text).await {
        Err(error @ client::Error::NoAnswer { .. }) => error,
        result => return Ok(result?),
    };
    let id = OffsetMessageId::decode(text).map_err(client::Error::from)?;
    let (host, offset) = (id.store_host, id.physical_offset.to_wire());
    let groups = context.admin.topic_route(topic).await?.broker_datas;
    let others = groups.into_iter().flat_map(|group| group.broker_addrs.into_values());
    let others = others.filter(|address| *address != host.to_string());
    let copy = find_copy(context, topic, (host, offset), others).await;
    copy.map(|(_address, message)| message).ok_or_else(|| failure.into())
}

/// Returns the first of these brokers that has the message with this store host and physical offset.
pub(crate) async fn find_copy(
    context: &Context,
    topic: &str,
    (host, offset): (SocketAddr, i64),
    brokers: impl Iterator<Item = String>,
) -> Option<(String, ReceivedMessage)> {
    let copies = request_all(brokers, |address| {
        let (client, header) = (
            context.client.clone(),
            ViewMessageRequest {
                topic: Some(topic.to_owned()),
                offset,
            },
        );
        async move {
            let response = client
                .invoke(&address, RequestCode::VIEW_MESSAGE_BY_ID, &header, Bytes::new())
                .await?;
            Ok(messages_in(response.body())?.pop().map(|message| (address, message)))
        }
    });
    // Another broker group can have a different message at this offset.
    let mut copies = copies.await.into_iter().flatten().flatten();
    copies.find(|(_address, message)| message.store_host == host)
}

pub(super) fn messages_in(records: &Bytes) -> Result<Vec<ReceivedMessage>, Error> {
    let messages = Records::new(records).map(|record| record.map(|record| ReceivedMessage::new(&record, records)));
    Ok(messages.collect::<Result<_, _>>().map_err(client::Error::from)?)
}
