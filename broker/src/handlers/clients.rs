//! Client registration: heartbeats, unregistering, group members and membership notifications. Runs on core 0.

mod deferred;

use crate::core::Core;
use auth::Need;
use delivery::filters::allowed;
use delivery::pop;
use filter::Filter;
use metadata::backlog::RefusalKind;
use metadata::clients::consumer_groups::{Changes, GroupHeartbeat};
use metadata::clients::proxied::ClientPage;
use metadata::clients::{Channel, Client};
use metadata::copies::TableUpdate;
use metadata::error::Error;
use metadata::topics::GroupTopic;
use protocol::access::Action;
use protocol::body::group::GetConsumerListByGroupResponseBody;
use protocol::body::heartbeat::{CheckClientRequestBody, ConsumeType, ConsumerData, HeartbeatData, MessageModel};
use protocol::body::json::to_java_json;
use protocol::body::lenient;
use protocol::body::proxied_clients::{PROXY_HEARTBEAT, ProxyHeartbeat};
use protocol::broadcast_member::{LEAVING_PROXY, parent_of};
use protocol::header::Header;
use protocol::header::group::{
    GetConsumerListByGroupRequest, NotifyConsumerIdsChangedRequest, UnregisterClientRequest, heartbeat_response,
};
use protocol::message::sys_flag::topic_flag;
use protocol::model::{check_group, names as topics};
use protocol::request_code::RequestCode;
use protocol::suspension::ExcludedClients;
use remoting::ConnectionId;
use runtime::Instant;
use shard::admission;
use shard::context::PerCore;
use shard::control::Control;
use shard::requests::{Call, Json, Parameters, Request};
use shard::response::{Outcome, Response};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The body of a heartbeat. A proxy's also has a page of its clients.
pub(crate) struct Heartbeat {
    beat: Json<HeartbeatData>,
    page: Option<ClientPage>,
}

impl Parameters for Heartbeat {
    fn read(request: &Request) -> Result<Heartbeat, Error> {
        let Some(number) = request.frame.ext().get(PROXY_HEARTBEAT) else {
            return Json::read(request).map(|beat| Heartbeat { beat, page: None });
        };
        let body = request.frame.body();
        let report: ProxyHeartbeat = lenient::from_request(body).map_err(|error| Error::body(request.code(), error))?;
        let beat = Json(HeartbeatData {
            client_id: report.client_id,
            producer_data_set: report.producer_data_set,
            ..HeartbeatData::default()
        });
        // A proxy with only one page need not number it.
        let (number, clients, size) = (
            number.into_cow().parse().unwrap_or(0),
            report.proxied_clients,
            body.len(),
        );
        Ok(Heartbeat {
            beat,
            page: Some(ClientPage { number, clients, size }),
        })
    }

    fn in_body(&self, action: Action) -> Option<Vec<Need<'_>>> {
        self.beat.in_body(action)
    }
}

/// HEART_BEAT: registers or refreshes a client in its groups, and creates missing groups and retry topics.
pub(crate) async fn heartbeat(core: Rc<Core>, control: Rc<Control>, call: Call<Heartbeat>) -> Outcome {
    let Heartbeat { beat: Json(beat), page } = call.parameters;
    let client = super::client_of(&call.request, Arc::from(beat.client_id.as_str()));
    let (mut subscription_changed, mut failed) = (false, None);
    let mut slice = runtime::TimeSlice::start();
    let groups = beat.consumer_data_set.iter().map(|data| data.group_name.as_str());
    // A client that has left during the lookup would stay a member, with its share of the queues, until it expires.
    if control.adopt_groups(groups).await && !is_connected(&core, client.channel).await {
        return Ok(Response::success());
    }
    for data in beat.consumer_data_set {
        slice.step().await;
        if core.settings().config.reject_pull_consumer_enable && data.consume_type == ConsumeType::Actively {
            continue;
        }
        let notify = match prepare_group(&core, &control, &data).await {
            Ok(notify) => notify,
            Err(error) => {
                tracing::warn!(group = data.group_name, client = beat.client_id, %error, "failed to register a consumer group from a heartbeat; skipping the group");
                // An invalid or unknown group is the client's error, and must not leave the client's other groups
                // without queues.
                failed = failed.or((!is_client_error(&error)).then_some(error));
                continue;
            }
        };
        let (fingerprint, without_sub) = (beat.heartbeat_fingerprint, beat.without_sub);
        let mut beat = GroupHeartbeat {
            client: &client,
            data,
            fingerprint,
            without_sub,
            notify,
        };
        let mut groups = control.consumer_groups.borrow_mut();
        if let Err(error) = groups.check_memory(&beat, &core.memory.tables) {
            failed = failed.or(Some(error));
            if !groups.is_member(&beat.data.group_name, client.channel) {
                continue;
            }
            // The member stays, with its earlier subscriptions. Without a fingerprint, it is asked for the new ones again.
            (beat.without_sub, beat.fingerprint) = (true, 0);
        }
        let registered = groups.on_heartbeat(beat, Instant::now());
        drop(groups);
        control.count_clients();
        subscription_changed |= registered.subscription_changed;
        apply_changes(&core, registered.changes);
    }
    let mut excluded = Vec::new();
    if let Some(page) = page {
        excluded = excluded_in(&core, &control, &call.request, &page);
        failed = failed.or(store_report(&core, &control, &call.request, &client, page).await.err());
    }
    if core.settings().config.enable_register_producer {
        let producers = beat.producer_data_set.iter().map(|data| &data.group_name);
        for group in producers.filter(|group| check_group(group).is_ok()) {
            slice.step().await;
            let mut groups = control.producer_groups.borrow_mut();
            match groups.check_memory(group, &client, &core.memory.tables) {
                Ok(()) => drop(groups.on_heartbeat(group, &client, Instant::now())),
                Err(error) => failed = failed.or(Some(error)),
            }
            drop(groups);
            control.count_clients();
        }
    }
    if let Some(error) = failed {
        return Err(error);
    }
    let response = if excluded.is_empty() {
        Response::success()
    } else {
        Response::body(to_java_json(&ExcludedClients {
            broker_name: core.settings().config.broker_name.clone(),
            client_ids: excluded,
        }))
    };
    Ok(response.with_fields(move |header| {
        header.put(heartbeat_response::SUPPORTS_V2, "true");
        header.put_bool(heartbeat_response::SUBSCRIPTION_CHANGED, subscription_changed);
    }))
}

/// The IDs of the clients in a proxy's page whose exclusion applies.
fn excluded_in(core: &Core, control: &Control, request: &Request, page: &ClientPage) -> Vec<String> {
    if !core.tables.borrow().has_suspended_groups() {
        return Vec::new();
    }
    let excluded = page.clients.iter().filter_map(|client| {
        let (group, client_id) = (&client.consumer.as_ref()?.group_name, &client.connection.client_id);
        let is_excluded = control.excludes_proxied(group, client_id)
            && admission::allows(core, &request.principal, Need::Group(Action::Sub, group));
        is_excluded.then(|| client_id.clone())
    });
    excluded.collect()
}

async fn is_connected(core: &Core, channel: Channel) -> bool {
    let is_open = move |core: Rc<Core>| async move { core.connections.get(channel.connection).is_some() };
    core.call(channel.core, is_open).await == Some(true)
}

fn is_client_error(error: &Error) -> bool {
    matches!(error, Error::Name(_) | Error::SubscriptionGroupNotExist(_))
}

/// Records the clients listed in a proxy's heartbeat. Skips consumers whose group the sender itself may not join.
async fn store_report(
    core: &Rc<Core>,
    control: &Control,
    request: &Request,
    proxy: &Client<Channel>,
    mut page: ClientPage,
) -> Result<(), Error> {
    let mut is_accepted: BTreeMap<String, bool> = BTreeMap::new();
    let mut slice = runtime::TimeSlice::start();
    for client in &mut page.clients {
        slice.step().await;
        let registers_producers = core.settings().config.enable_register_producer;
        let groups = &mut client.producer_groups;
        groups.retain(|group| registers_producers && check_group(group).is_ok());
        let member = client.member.take();
        let Some(data) = &mut client.consumer else { continue };
        if super::has_members(core, &data.group_name) {
            data.message_model = MessageModel::Broadcasting;
        }
        if !is_accepted.contains_key(&data.group_name) {
            // Admin tools find a group's brokers by its retry topic. After a storage error the group is still listed,
            // and the next report creates the topic.
            let accepted = admission::allows(core, &request.principal, Need::Group(Action::Sub, &data.group_name))
                && !prepare_group(core, control, data)
                    .await
                    .is_err_and(|error| is_client_error(&error));
            is_accepted.insert(data.group_name.clone(), accepted);
        }
        if is_accepted.get(&data.group_name) != Some(&true) {
            client.consumer = None;
        } else if let Some(member) = member.filter(|member| parent_of(member) == Some(&data.group_name))
            && super::has_members(core, &data.group_name)
        {
            for subscription in &data.subscription_data_set {
                pop::members::note_connected(&core.delivery.pops, &subscription.topic, &member);
            }
        }
    }
    let mut table = control.proxied_clients.borrow_mut();
    table.check_memory(proxy.channel, &page, &core.memory.tables)?;
    let stored = table.on_page(proxy.channel, proxy.client_id.to_string(), page, Instant::now());
    drop(table);
    control.count_clients();
    stored
}

/// Creates a consumer's group and retry topic if they are missing. Returns whether members are notified of membership
/// changes.
async fn prepare_group(core: &Rc<Core>, control: &Control, data: &ConsumerData) -> Result<bool, Error> {
    check_group(&data.group_name)?;
    let config = control.get_or_create_group(&data.group_name).await;
    if let Err(error @ Error::SubscriptionGroupNotExist(_)) = &config {
        core.group_refusals
            .note(&data.group_name, RefusalKind::UnknownGroup, error);
    }
    let config = config?;
    // Consumers must be able to read from a full disk. A later heartbeat or the first retry creates the topic.
    if config.retry_queue_nums > 0 && control.check_writable().is_ok() {
        let retry_topic = topics::retry_topic(&data.group_name);
        let queues = u32::try_from(config.retry_queue_nums).unwrap_or(1);
        let order = {
            let topics = control.topics.borrow();
            data.subscription_data_set
                .iter()
                .any(|subscription| topics.is_order(&subscription.topic))
        };
        let wanted = GroupTopic {
            order,
            sys_flag: if data.unit_mode { topic_flag::UNIT_SUB } else { 0 },
            ..GroupTopic::new(&retry_topic, queues)
        };
        control.ensure_group_topic(wanted).await?;
    }
    Ok(config.notify_consumer_ids_changed_enable && core.settings().config.notify_consumer_ids_changed_enable)
}

/// UNREGISTER_CLIENT: removes a client from its groups, or the member of a gRPC client that has terminated.
pub(crate) async fn unregister(core: Rc<Core>, control: Rc<Control>, call: Call<UnregisterClientRequest>) -> Outcome {
    let header = call.parameters;
    let leaving_proxy = call
        .request
        .frame
        .ext()
        .get(LEAVING_PROXY)
        .map(|id| id.into_cow().into_owned());
    if let Some((proxy_id, member)) = leaving_proxy.zip(header.consumer_group.as_ref()) {
        let parent = core.tables.borrow().parent_of(member);
        let is_last = parent.is_some_and(|parent| {
            let mut clients = control.proxied_clients.borrow_mut();
            clients.on_termination(&proxy_id, &parent.name, &header.client_id)
        });
        if is_last && !core.is_slave() {
            pop::members::remove(&core.delivery.pops, [member.clone()].into()).await?;
        }
        return Ok(Response::success());
    }
    let channel = Channel {
        core: call.request.origin.core,
        connection: call.request.origin.connection,
    };
    if let Some(group) = header.producer_group {
        control.producer_groups.borrow_mut().unregister(&group, channel);
    }
    if let Some(group) = header.consumer_group {
        let changes = control.consumer_groups.borrow_mut().unregister(&group, channel);
        apply_changes(&core, changes);
    }
    control.count_clients();
    Ok(Response::success())
}

/// GET_CONSUMER_LIST_BY_GROUP: returns the members of a group. Consumers use this list to rebalance.
pub(crate) async fn members(
    core: Rc<Core>,
    control: Rc<Control>,
    call: Call<GetConsumerListByGroupRequest>,
) -> Outcome {
    let header = call.parameters;
    let members = super::members::client_ids(&core, &control, &call.request, &header.consumer_group).await;
    let consumer_id_list =
        members.ok_or_else(|| Error::System(format!("no consumer for this group, {}", header.consumer_group)))?;
    Ok(Response::body(to_java_json(&GetConsumerListByGroupResponseBody {
        consumer_id_list,
    })))
}

/// CHECK_CLIENT_CONFIG: checks that this broker supports a consumer's filter.
pub(crate) async fn check(core: Rc<Core>, call: Call<Json<CheckClientRequestBody>>) -> Outcome {
    let Json(body) = call.parameters;
    if let Some(data) = &body.subscription_data {
        allowed(&core.settings().config, Filter::of(data).map(Arc::new))?;
    }
    Ok(Response::success())
}

/// Unregisters the clients of a closed connection.
pub(crate) fn disconnected(core: &Rc<Core>, owner_core: usize, connection: ConnectionId) {
    let Some(control) = core.control() else { return };
    let channel = Channel {
        core: owner_core,
        connection,
    };
    control.producer_groups.borrow_mut().on_close(channel);
    core.requesters.borrow_mut().on_close(channel);
    control.proxied_clients.borrow_mut().on_close(channel);
    let changes = control.consumer_groups.borrow_mut().on_close(channel);
    apply_changes(core, changes);
    control.count_clients();
}

/// Unregisters clients whose heartbeats have timed out, scanning several times per timeout period. Their connections
/// stay open: a proxy multiplexes many clients over one connection, with other clients' requests in flight. A client
/// that is still alive registers again with its next heartbeat.
pub(crate) async fn expire(core: Rc<Core>, control: Rc<Control>) {
    loop {
        let limit = core.settings().client_expiry;
        runtime::sleep(limit / 12).await;
        let now = Instant::now();
        loop {
            let (changes, consumers) = control.consumer_groups.borrow_mut().expire(now, limit);
            apply_changes(&core, changes);
            let producers = control.producer_groups.borrow_mut().expire(now, limit);
            if consumers.is_empty() && producers.is_empty() {
                break;
            }
            // A proxy leaves a producer group by omitting it from its heartbeats.
            let is_direct = |client: &&Client<Channel>| !control.proxied_clients.borrow().is_proxy(client.channel);
            for client in consumers.iter().chain(producers.iter().filter(is_direct)) {
                tracing::warn!(client = %client.client_id, address = %client.address, "client heartbeat timed out; unregistered the client");
            }
            runtime::yield_now().await;
        }
        control.proxied_clients.borrow_mut().expire(now, limit);
        control.count_clients();
        core.delivery.locks.forget_expired().await;
    }
}

/// Applies a membership change: updates the tables, then notifies the members.
fn apply_changes(core: &Core, changes: Changes<Channel>) {
    for update in &changes.updates {
        core.publish(update);
        if let TableUpdate::Subscriptions(group, _all) = update {
            for other in 0..core.map.cores() {
                let group = Arc::clone(group);
                core.run_on(other, move |core| core.delivery.long_polling.on_subscriptions(&group));
            }
        }
    }
    for notice in changes.notices {
        if !core.settings().config.real_time_notify_consumer_change {
            deferred::notify_later(core, notice.consumer_group);
            continue;
        }
        notify_all(core, &notice.consumer_group, notice.channels);
    }
}

/// Sends NOTIFY_CONSUMER_IDS_CHANGED on these connections.
pub(super) fn notify_all(core: &Core, group: &Arc<str>, channels: impl IntoIterator<Item = Channel>) {
    for channel in channels {
        let group = Arc::clone(group);
        core.run_on(channel.core, move |core| notify(core, channel.connection, &group));
    }
}

fn notify(core: &Core, connection: ConnectionId, group: &str) {
    let Some(connection) = core.connections.get(connection) else {
        return;
    };
    let header = NotifyConsumerIdsChangedRequest {
        consumer_group: group.to_owned(),
    };
    let fill = |out: &mut protocol::header_writer::HeaderWriter<'_>| header.encode(out);
    if let Err(error) = connection.notify(RequestCode::NOTIFY_CONSUMER_IDS_CHANGED, fill, bytes::Bytes::new()) {
        tracing::debug!(%error, group, "failed to notify a consumer of a group membership change");
    }
}
