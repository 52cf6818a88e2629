//! GET_GROUP_BACKLOG and GET_LMQ_LAG, which gather the observations that explain lag. Runs on core 0.

pub(crate) mod losses;
mod queues;

use crate::core::Core;
use crate::handlers::lag_scope::LagScope;
use crate::handlers::{has_members, listing};
use auth::Need;
use delivery::pop::requests::lite::home_of;
use metadata::backlog::{
    CLIENTS_RETURN, GroupBacklog, LmqLag, Member, QueueBacklog, Refusal, RefusalKind, expressions, millis,
};
use metadata::clients::Channel;
use metadata::error::Error;
use protocol::access::Action;
use protocol::body::heartbeat::ConsumeType;
use protocol::header::group::GetConsumerConnectionListRequest;
use protocol::lite_topic;
use protocol::model::QueueId;
use protocol::model::names::TOOLS_GROUP;
use protocol::suspension::Suspension;
use queues::{Found, Selection};
use runtime::{Instant, TimeSlice};
use shard::admission;
use shard::context::PerCore;
use shard::control::Control;
use shard::requests::{Call, Nothing, Origin};
use shard::response::{Outcome, Response};
use stats::StatName;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// GET_LMQ_LAG lists this many groups, those with the highest lag.
const LMQ_GROUPS_MAX: usize = 20_000;

/// GET_GROUP_BACKLOG: reports a group's clients and queues, in the topics that the requester may see.
pub(crate) async fn of_group(
    core: Rc<Core>,
    control: Rc<Control>,
    call: Call<GetConsumerConnectionListRequest>,
) -> Outcome {
    let group: Arc<str> = call.parameters.consumer_group.into();
    let scope = LagScope::of(&core, &control, &group).await;
    let elected_at = core.replica.elected_at.get();
    let mut report = GroupBacklog {
        is_slave: core.is_slave(),
        awaits_clients: elected_at.is_some_and(|time| time.elapsed() < CLIENTS_RETURN),
        is_broadcasting: scope.is_broadcasting,
        full_share: super::memory::share_holding_back_consumers(&core),
        members: members(&control, &group).await,
        refusals: refusals(&core, Some(Arc::clone(&group)))
            .await
            .into_iter()
            .map(|(_group, one)| one)
            .collect(),
        ..GroupBacklog::default()
    };
    if has_members(&core, &group) {
        // Each client has its own filter, so tools must not compare them.
        report
            .members
            .values_mut()
            .for_each(|member| member.subscriptions = None);
    }
    let config = control.subscription_groups.borrow().get(&group).cloned();
    report.suspension = config.map(|config| Suspension::of(&config.attributes));
    report.shared_ids = control.consumer_groups.borrow().shared_ids(&group);
    let mut losses = losses::of_group(&core, Arc::clone(&group)).await;
    losses.retain(|topic, _loss| admission::allows(&core, &call.request.principal, Need::Topic(Action::Use, topic)));
    report.losses = losses;
    let selection = Selection {
        group: Arc::clone(&group),
        principal: call.request.principal.clone(),
        scope,
    };
    let mut slice = TimeSlice::start();
    for all in report.members.values_mut().flat_map(|member| &mut member.subscriptions) {
        all.retain(|topic, _filter| admission::allows(&core, &selection.principal, Need::Topic(Action::Use, topic)));
        slice.step().await;
    }
    report.lane = lane(&core, &control, &selection).await;
    let own_lane = core.tables.borrow().lane_of_base(&group);
    let unfinished = own_lane.filter(|lane| lane.state == metadata::lanes::State::Unfinished);
    report.unfinished_lane = unfinished.map(|lane| lane.name.to_string());
    if !report.is_broadcasting {
        report.sent_back = sent_back(&core, &control, &selection).await;
        let found = queues::gather(&core, selection, &mut report).await?;
        report.queues = with_clients(&core, &control, &group, found).await;
        add_quotas(&core, &group, &mut report.queues).await;
        add_departed_holders(&core, &group, &mut report).await;
        report.queues = with_lite_subscriptions(&core, &group, report.queues).await?;
    }
    report.exists |= !report.members.is_empty()
        || !report.refusals.is_empty()
        || control.subscription_groups.borrow().get(&group).is_some();
    let body = listing::encode("the group's clients", "use mqadmin consumerProgress", move || report);
    Ok(Response::body(body.await?))
}

async fn lane(core: &Core, control: &Control, selection: &Selection) -> Option<metadata::backlog::LaneBacklog> {
    let lane = core.tables.borrow().lane(&selection.group)?;
    let of_base = members(control, &lane.base).await.into_values();
    let is_shown = |topic: &str| {
        lane.owns_part_of(topic) && admission::allows(core, &selection.principal, Need::Topic(Action::Use, topic))
    };
    let all = of_base.filter_map(|member| member.subscriptions).flatten();
    Some(metadata::backlog::LaneBacklog {
        state: lane.state,
        base_subscriptions: all.filter(|(topic, _filter)| is_shown(topic)).collect(),
    })
}

/// The current refusals of one group, or of all.
async fn refusals(core: &Rc<Core>, group: Option<Arc<str>>) -> Vec<(String, Refusal)> {
    let of_cores = core.call_all(move |core| {
        let mut current = core
            .group_refusals
            .current(|name| group.as_deref().is_none_or(|group| group == name));
        current.retain(|(group, one)| one.kind != RefusalKind::UnknownGroup || !core.knows_group(group));
        std::future::ready(current)
    });
    of_cores.await.concat()
}

async fn sent_back(core: &Rc<Core>, control: &Control, selection: &Selection) -> u64 {
    super::admin::gather_stats(core, control).await;
    let (mut count, mut slice) = (0, TimeSlice::start());
    for topic in &selection.scope.subscribed {
        let key = format!("{topic}@{}", selection.group);
        let windows = control.stats.borrow().windows(StatName::SNDBCK_PUT_NUMS, &key);
        // The window of the hour lacks its last minutes.
        count += windows.map_or(0, |windows| windows.hour.sum.max(windows.minute.sum));
        slice.step().await;
    }
    count
}

async fn members(control: &Control, group: &str) -> BTreeMap<String, Member> {
    let (mut members, mut slice) = (BTreeMap::new(), TimeSlice::start());
    let registered = control.consumer_groups.borrow().member_subscriptions(group);
    for (client_id, joined, subscriptions) in registered {
        let member = Member {
            joined_ms: millis(joined.elapsed()),
            subscriptions: subscriptions.as_deref().cloned(),
            is_renewed: false,
        };
        members.insert(client_id.to_string(), member);
        slice.step().await;
    }
    let now_ms = runtime::wall_clock_ms();
    for (client_id, client) in control.proxied_clients.borrow().consumers(group) {
        let Some(consumer) = &client.consumer else { continue };
        let member = Member {
            joined_ms: u64::try_from(now_ms.saturating_sub(client.since_ms)).unwrap_or(0),
            subscriptions: expressions(&consumer.subscription_data_set),
            is_renewed: consumer.consume_type == ConsumeType::Passively,
        };
        members.insert(client_id.to_owned(), member);
    }
    members
}

/// Replaces the addresses of registered readers with their client IDs, and checks the readers' connections.
async fn with_clients(core: &Rc<Core>, control: &Control, group: &str, found: Vec<Found>) -> Vec<QueueBacklog> {
    let channel = |Origin { core, connection, .. }| Channel { core, connection };
    let readers = found.iter().filter_map(|(_queue, reader)| reader.as_ref());
    let channels: Arc<[Channel]> = readers.map(|reader| channel(reader.origin)).collect();
    let of_cores = core.call_all(move |core| {
        let is_open = |one: &Channel| one.core == core.index && core.connections.get(one.connection).is_some();
        std::future::ready(channels.iter().copied().filter(is_open).collect::<Vec<_>>())
    });
    let mut open = runtime::collections::hash_set();
    open.extend(of_cores.await.concat());
    let (groups, mut ids) = (control.consumer_groups.borrow(), runtime::collections::hash_map());
    ids.extend(groups.clients(group).map(|client| (client.channel, &client.client_id)));
    let identified = found.into_iter().map(|(mut queue, reader)| {
        if let Some((activity, reader)) = queue.activity.as_mut().zip(reader) {
            activity.is_connected = open.contains(&channel(reader.origin));
            if let (None, Some(client_id)) = (reader.proxied, ids.get(&channel(reader.origin))) {
                activity.client = client_id.to_string();
            }
        }
        queue
    });
    identified.collect()
}

/// A pop waits for its quota on the core of its request, which need not be that of the queue.
async fn add_quotas(core: &Rc<Core>, group: &Arc<str>, queues: &mut [QueueBacklog]) {
    let group = Arc::clone(group);
    let of_cores = core.call_all(move |core| std::future::ready(core.quotas.recent_delays(&group)));
    let by_topic: BTreeMap<_, _> = of_cores.await.into_iter().flatten().collect();
    for queue in queues {
        let of_parent = || by_topic.get(lite_topic::of_light_queue(&queue.topic)?.0);
        queue.quota = by_topic.get(queue.topic.as_str()).or_else(of_parent).cloned();
    }
}

async fn add_departed_holders(core: &Core, group: &str, report: &mut GroupBacklog) {
    let (locks, mut slice) = (&core.delivery.locks.table, TimeSlice::start());
    for queue in report.queues.iter_mut().filter(|queue| queue.lag > 0) {
        let holder = QueueId::from_wire(queue.queue_id).and_then(|queue_id| {
            locks
                .borrow()
                .last_holder((&queue.topic, group), queue_id, Instant::now())
        });
        let departed = holder.filter(|holder| !report.members.contains_key(&**holder));
        queue.departed_holder = departed.map(|holder| holder.to_string());
        slice.step().await;
    }
}

/// Marks the lite topics without a subscriber. Their subscriptions are on the core of their parent topic.
async fn with_lite_subscriptions(
    core: &Rc<Core>,
    group: &Arc<str>,
    mut queues: Vec<QueueBacklog>,
) -> Result<Vec<QueueBacklog>, Error> {
    let lite = core.tables.borrow().group(group).and_then(|group| group.lite.clone());
    let Some(lite) = lite.filter(|lite| !lite.wildcard) else {
        return Ok(queues);
    };
    let group = Arc::clone(group);
    let marked = core.call(home_of(&core.delivery.pops, &lite.parent), move |core| async move {
        let table = core.delivery.pops.lite_topics.borrow();
        for queue in &mut queues {
            let mut subscribers = table.subscribers_of(&queue.topic).iter();
            queue.is_unsubscribed = !subscribers.any(|key| key.consumer_group == group);
        }
        queues
    });
    marked.await.ok_or_else(Error::stopping)
}

/// GET_LMQ_LAG: supplements RocketMQ's progress requests, which omit LMQs, lite topics and groups without offsets.
pub(crate) async fn of_lmqs(core: Rc<Core>, control: Rc<Control>, _call: Call<Nothing>) -> Outcome {
    let online = Arc::new(LagScope::of_online_groups(&core, &control).await);
    let committing = online
        .iter()
        .filter(|(group, scope)| !scope.is_broadcasting && *group != TOOLS_GROUP);
    let mut listed = Vec::from_iter(committing.map(|(group, _scope)| group.clone()));
    listed.extend(refusals(&core, None).await.into_iter().map(|(group, _refusal)| group));
    listed.extend(losses::all(&core).await.into_keys().map(|(group, _topic)| group));
    let of_cores = core
        .call_all(move |core| queues::lmq_lag(core, Arc::clone(&online)))
        .await;
    let body = listing::encode("groups with LMQs", "delete unused groups", move || {
        let mut all: LmqLag = listed.into_iter().map(|group| (group, BTreeMap::new())).collect();
        for ((group, parent), lag) in of_cores.into_iter().flatten() {
            *all.entry(group).or_default().entry(parent).or_default() += lag;
        }
        let mut all = Vec::from_iter(all);
        all.sort_by_cached_key(|(_group, parts)| Reverse(parts.values().sum::<i64>()));
        all.into_iter().take(LMQ_GROUPS_MAX).collect::<LmqLag>()
    });
    Ok(Response::body(body.await?))
}
