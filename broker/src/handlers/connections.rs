//! Admin requests that list connected clients or query a consumer directly. Runs on core 0.

use crate::core::Core;
use auth::Need;
use bytes::Bytes;
use metadata::clients::producer_groups::ListPosition;
use metadata::clients::{Channel, Client};
use metadata::error::Error;
use protocol::access::Action;
use protocol::body::group::ProducerTableInfo;
use protocol::body::group::QuerySubscriptionResponseBody;
use protocol::body::json::to_java_json;
use protocol::body::lenient;
use protocol::body::offset::GetConsumerStatusBody;
use protocol::body::proxied_clients::ProxiedClient;
use protocol::body::queue::WireQueue;
use protocol::body::running_info::ConsumerRunningInfo;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::group::{
    ConsumeMessageDirectlyRequest, GetConsumerConnectionListRequest, GetConsumerRunningInfoRequest,
    GetProducerConnectionListRequest, QuerySubscriptionByConsumerRequest,
};
use protocol::header::offset::GetConsumerStatusRequest;
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use protocol::version::Version;
use runtime::Instant;
use shard::admission;
use shard::context::PerCore;
use shard::context::work::TASK_BYTES;
use shard::control::Control;
use shard::requests::{Call, Nothing};
use shard::response::{Outcome, Response};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Timeout of a request to a client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// GET_CONSUMER_CONNECTION_LIST.
pub(crate) async fn consumers(
    _core: Rc<Core>,
    control: Rc<Control>,
    call: Call<GetConsumerConnectionListRequest>,
) -> Outcome {
    let header = call.parameters;
    let members = control.consumer_groups.borrow().connection(&header.consumer_group);
    let proxied = control.proxied_clients.borrow();
    let connection = proxied
        .consumer_connection(&header.consumer_group, members)
        .ok_or_else(|| Error::ConsumerNotOnline(format!("the consumer group[{}] not online", header.consumer_group)))?;
    Ok(Response::body(to_java_json(&connection)))
}

/// GET_PRODUCER_CONNECTION_LIST.
pub(crate) async fn producers(
    _core: Rc<Core>,
    control: Rc<Control>,
    call: Call<GetProducerConnectionListRequest>,
) -> Outcome {
    let header = call.parameters;
    let members = control.producer_groups.borrow().connection(&header.producer_group);
    let proxied = control.proxied_clients.borrow();
    let connection = proxied.producer_connection(&header.producer_group, members);
    let connection =
        connection.ok_or_else(|| Error::System(format!("the producer group[{}] not exist", header.producer_group)))?;
    Ok(Response::body(to_java_json(&connection)))
}

/// GET_ALL_PRODUCER_INFO.
pub(crate) async fn all_producers(_core: Rc<Core>, control: Rc<Control>, _call: Call<Nothing>) -> Outcome {
    let members = producer_table(&control).await;
    let table = control
        .proxied_clients
        .borrow()
        .producer_table(members, Instant::now(), runtime::wall_clock_ms());
    let fix = "list one group at a time with mqadmin producerConnection";
    Ok(Response::body(
        super::listing::encode("producers", fix, move || table).await?,
    ))
}

/// Describes all remoting producers, in slices.
pub(crate) async fn producer_table(control: &Control) -> ProducerTableInfo {
    let (mut table, mut position) = (ProducerTableInfo::default(), ListPosition::default());
    loop {
        let (now, wall_ms) = (Instant::now(), runtime::wall_clock_ms());
        let next = control
            .producer_groups
            .borrow()
            .describe_after(&position, &mut table, now, wall_ms);
        let Some(next) = next else { return table };
        position = next;
        runtime::yield_now().await;
    }
}

/// QUERY_SUBSCRIPTION_BY_CONSUMER.
pub(crate) async fn subscription(
    core: Rc<Core>,
    control: Rc<Control>,
    call: Call<QuerySubscriptionByConsumerRequest>,
) -> Outcome {
    let header = call.parameters;
    let topic = header.topic.unwrap_or_default();
    let of_requests = core.request_subscription(&header.group, &topic).await;
    let members = control.consumer_groups.borrow();
    let subscription_data = members.subscription(&header.group, &topic).map(|data| (**data).clone());
    let subscription_data = subscription_data.or_else(|| {
        let proxied = control.proxied_clients.borrow();
        let mut connection = proxied.consumer_connection(&header.group, None)?;
        connection.subscription_table.remove(&topic)
    });
    let body = QuerySubscriptionResponseBody {
        group: header.group,
        subscription_data: subscription_data.or(of_requests),
        topic,
    };
    Ok(Response::body(to_java_json(&body)))
}

/// GET_CONSUMER_RUNNING_INFO: forwards the request to a consumer and returns its report. For a gRPC
/// consumer, returns the data that its proxy has reported.
pub(crate) async fn running_info(core: Rc<Core>, call: Call<GetConsumerRunningInfoRequest>) -> Outcome {
    let header = call.parameters;
    let proxied = {
        let control = super::control_of(&core)?;
        let table = control.proxied_clients.borrow();
        let client = table
            .consumers(&header.consumer_group)
            .remove(header.client_id.as_str());
        client.and_then(running_info_of)
    };
    if let Some(info) = proxied {
        return Ok(Response::body(to_java_json(&info)));
    }
    let client = client_of(&core, &header.consumer_group, &header.client_id)?;
    let fill = move |out: &mut HeaderWriter<'_>| header.encode(out);
    relay_to_client(
        &core,
        &client,
        RequestCode::GET_CONSUMER_RUNNING_INFO,
        fill,
        Bytes::new(),
    )
    .await
}

fn running_info_of(client: &ProxiedClient) -> Option<ConsumerRunningInfo> {
    let consumer = client.consumer.as_ref()?;
    // Apache's tools fail without the type and the start time. `mqadmin redeliver` recognizes a gRPC consumer by the
    // protocol.
    let properties = [
        ("PROP_CONSUME_TYPE", consumer.consume_type.as_str().to_owned()),
        ("PROP_CONSUMER_START_TIMESTAMP", client.since_ms.to_string()),
        ("PROP_PROTOCOL", "grpc".to_owned()),
        ("PROP_CLIENT_VERSION", Version(client.connection.version).name()),
    ];
    Some(ConsumerRunningInfo {
        properties: properties.map(|(name, value)| (name.to_owned(), value)).into(),
        subscription_set: consumer.subscription_data_set.clone(),
        ..ConsumerRunningInfo::default()
    })
}

/// INVOKE_BROKER_TO_GET_CONSUMER_STATUS: requests the current offsets from every member of a group, or from the named
/// member. Members that do not respond are skipped.
pub(crate) async fn consumer_status(
    core: Rc<Core>,
    control: Rc<Control>,
    call: Call<GetConsumerStatusRequest>,
) -> Outcome {
    let header = call.parameters;
    let wanted = header
        .client_addr
        .as_deref()
        .filter(|client_id| !client_id.trim().is_empty());
    let clients: Vec<Client<Channel>> = control
        .consumer_groups
        .borrow()
        .clients(&header.group)
        .cloned()
        .collect();
    if clients.is_empty() {
        let group = &header.group;
        return Err(Error::System(format!(
            "No Any Consumer online in the consumer group: [{group}]"
        )));
    }
    let _work = core.start_work(&call.request.reply_to(), clients.len() * TASK_BYTES);
    let pending: Vec<_> = clients
        .into_iter()
        .filter(|client| wanted.is_none_or(|wanted| *client.client_id == *wanted))
        .map(|client| {
            let (core, header) = (Rc::clone(&core), header.clone());
            runtime::spawn(async move { (client.client_id.to_string(), status_of(&core, &client, header).await) })
        })
        .collect();
    let mut body = GetConsumerStatusBody::default();
    for task in pending {
        match task.await {
            Some((client_id, Ok(queues))) => drop(body.consumer_table.insert(client_id, queues)),
            Some((client_id, Err(error))) => {
                tracing::warn!(group = header.group, client_id, %error, "failed to get a consumer's offsets; skipping the consumer");
            }
            None => return Err(Error::stopping()),
        }
    }
    Ok(Response::body(to_java_json(&body)))
}

async fn status_of(
    core: &Rc<Core>,
    client: &Client<Channel>,
    header: GetConsumerStatusRequest,
) -> Result<BTreeMap<WireQueue, i64>, Error> {
    let fill = move |out: &mut HeaderWriter<'_>| header.encode(out);
    let code = RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT;
    let response = invoke(core, client, code, fill, Bytes::new()).await?;
    if response.response_code() != ResponseCode::SUCCESS {
        return Err(Error::System(response.remark().unwrap_or_default().into_owned()));
    }
    let body: GetConsumerStatusBody =
        lenient::from_request(response.body()).map_err(|error| Error::body(code, error))?;
    Ok(body.message_queue_table)
}

/// CONSUME_MESSAGE_DIRECTLY: makes a consumer process one message now, regardless of its group's offsets.
pub(crate) async fn consume_directly(core: Rc<Core>, call: Call<ConsumeMessageDirectlyRequest>) -> Outcome {
    let header = call.parameters;
    let client_id = header.client_id.clone().unwrap_or_default();
    let client = client_of(&core, &header.consumer_group, &client_id)?;
    let id = header.msg_id.clone().unwrap_or_default();
    let physical_offset = OffsetMessageId::decode(&id)
        .map_err(|error| Error::InvalidParameter(format!("msgId {id}: {error}")))?
        .physical_offset;
    let missing = move || Error::System(format!("can not find message by the offset, {physical_offset}"));
    let home = core.map.shard_at(physical_offset).ok_or_else(missing)?;
    let record = core
        .call(core.map.core_of(home), move |core| async move {
            let shard = core.shard_at(physical_offset).ok_or_else(Error::stopping)?;
            if shard.engine.is_hidden(physical_offset) {
                return Ok(None);
            }
            shard.engine.record_at(physical_offset).await
        })
        .await
        .ok_or_else(Error::stopping)??;
    let record = record.ok_or_else(missing)?;
    let may_receive = admission::allows(&core, &client.principal, Need::Topic(Action::Sub, record.topic()));
    let record = record.unlock(&core, &call.request, Action::Sub)?;
    if core.is_removed(&record).await? {
        return Err(super::query::removed(physical_offset));
    }
    if !may_receive {
        return Err(Error::NoPermission(format!(
            "the user of consumer <{client_id}> has no Sub permission on the topic of this message"
        )));
    }
    let record = match super::listeners::advertised_to(&core, client.channel).await {
        Some(advertised) => advertised.records(&[record]),
        None => record,
    };
    let fill = move |out: &mut HeaderWriter<'_>| header.encode(out);
    relay_to_client(&core, &client, RequestCode::CONSUME_MESSAGE_DIRECTLY, fill, record).await
}

fn client_of(core: &Core, group: &str, client_id: &str) -> Result<Client<Channel>, Error> {
    let control = super::control_of(core)?;
    let client = control.consumer_groups.borrow().client(group, client_id).cloned();
    client.ok_or_else(|| {
        let is_proxied = control
            .proxied_clients
            .borrow()
            .consumers(group)
            .contains_key(client_id);
        Error::System(if is_proxied {
            format!("consumer <{client_id}> is a gRPC client; this request needs a remoting client")
        } else {
            format!("The Consumer <{group}> <{client_id}> not online")
        })
    })
}

/// Sends a request to a client and relays its response.
async fn relay_to_client(
    core: &Rc<Core>,
    client: &Client<Channel>,
    code: RequestCode,
    fill: impl FnOnce(&mut HeaderWriter<'_>) + Send + 'static,
    body: Bytes,
) -> Outcome {
    let response = invoke(core, client, code, fill, body).await?;
    if response.response_code() == ResponseCode::SUCCESS {
        return Ok(Response::body(response.into_body()));
    }
    let remark = response.remark().unwrap_or_default().into_owned();
    Ok(Response::success().with_code(response.response_code(), remark))
}

/// Sends a request to a client, from the core that owns its connection.
pub(super) async fn invoke(
    core: &Rc<Core>,
    client: &Client<Channel>,
    code: RequestCode,
    fill: impl FnOnce(&mut HeaderWriter<'_>) + Send + 'static,
    body: Bytes,
) -> Result<Frame, Error> {
    if !core.memory.connections.admits_unreserved(body.len()) {
        return Err(Error::Busy(
            "[OVERLOAD]system busy: no memory for more requests to clients".to_owned(),
        ));
    }
    let (id, connection) = (client.client_id.clone(), client.channel.connection);
    let pending = core.call(client.channel.core, move |core| async move {
        let connection = core.connections.get(connection)?;
        Some(
            connection
                .invoke(code, fill, body, CLIENT_TIMEOUT)
                .await
                .map_err(|error| error.to_string()),
        )
    });
    match pending.await.flatten() {
        None => Err(Error::ConsumerNotOnline(format!(
            "the consumer <{id}> has disconnected"
        ))),
        Some(Err(error)) => Err(Error::ClientTimeout(format!("consumer <{id}>: {error}"))),
        Some(Ok(response)) => Ok(response),
    }
}
