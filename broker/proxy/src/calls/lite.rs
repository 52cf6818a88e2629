//! Lite topic subscriptions. Each is sent to every broker of the parent topic, which uses it for the client's pops.
//!
//! Only the main thread sends them. A broker notifies the connection that subscribed, and heartbeats keep only that
//! thread's connections open.

use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::wire::{
    Code, Command, LiteSubscriptionAction, NotifyUnsubscribeLiteCommand, OffsetType, SyncLiteSubscriptionRequest,
    SyncLiteSubscriptionResponse, TelemetryCommand,
};
use crate::clients::caller::Caller;
use crate::clients::registry::LiteTopics;
use crate::cluster::brokers::{REQUEST_TIMEOUT, check_success, group_of, topic_of};
use crate::cluster::scope::Scope;
use crate::service::Proxy;
use protocol::body::lite::{LiteAction, LiteSubscription, LiteSubscriptionCtlRequestBody, OffsetKind, OffsetOption};
use protocol::body::to_standard_json;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::lite::NotifyUnsubscribeLiteRequest;
use protocol::lite_topic;
use protocol::request_code::RequestCode;
use runtime::sync::join_all;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// Handles `SyncLiteSubscription`.
pub(crate) async fn synchronize(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: SyncLiteSubscriptionRequest,
) -> Outcome<SyncLiteSubscriptionResponse> {
    let caller = caller.clone();
    let synchronized = proxy
        .shared
        .threads
        .call_main(|proxy| async move { synchronize_on_main(&proxy, &caller, request).await });
    synchronized.await.ok_or_else(Refusal::stopping)?
}

async fn synchronize_on_main(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: SyncLiteSubscriptionRequest,
) -> Outcome<SyncLiteSubscriptionResponse> {
    let (topic, group) = (topic_of(request.topic.as_ref())?, group_of(request.group.as_ref())?);
    let names: BTreeSet<String> = request.lite_topic_set.iter().cloned().collect();
    let action = match request.action() {
        LiteSubscriptionAction::PartialAdd => LiteAction::PartialAdd,
        LiteSubscriptionAction::PartialRemove => LiteAction::PartialRemove,
        LiteSubscriptionAction::CompleteAdd => LiteAction::CompleteAdd,
        LiteSubscriptionAction::CompleteRemove => LiteAction::CompleteRemove,
    };
    for name in &names {
        lite_topic::check(name).map_err(|error| Refusal::new(Code::IllegalLiteTopic, error.to_string()))?;
    }
    let from = request.offset_option.and_then(|option| option.from);
    let subscription = LiteSubscription {
        action,
        client_id: caller.client_id.to_string(),
        group: group.to_owned(),
        lite_topic_set: names.clone(),
        offset_option: from.map(offset_option),
        topic: topic.to_owned(),
        version: request.version.unwrap_or(0),
    };
    let change = |known: &mut BTreeSet<String>| match action {
        LiteAction::PartialAdd => known.extend(names),
        LiteAction::PartialRemove => names.iter().for_each(|name| {
            known.remove(name);
        }),
        LiteAction::CompleteAdd | LiteAction::CompleteRemove => *known = names,
    };
    let apply = async {
        sync_to_brokers(proxy, &caller.scope, subscription, |_all| true).await?;
        let mut clients = proxy.clients();
        clients.change_lite_topics(caller, (group, topic), change);
        Ok(SyncLiteSubscriptionResponse { status: ok() })
    };
    proxy.main().lite_changes.run(&caller.client_id, apply).await
}

fn offset_option(from: OffsetType) -> OffsetOption {
    let (kind, value) = match from {
        OffsetType::Policy(policy) => (OffsetKind::Policy, policy.into()),
        OffsetType::Offset(queue_offset) => (OffsetKind::Offset, queue_offset),
        OffsetType::TailN(count) => (OffsetKind::TailN, count),
        OffsetType::Timestamp(time_ms) => (OffsetKind::Timestamp, time_ms),
    };
    OffsetOption { kind, value }
}

/// Sends the subscription to all brokers of the parent topic, because a lite topic may be on any one of them and the
/// broker set can change. Returns false if `is_wanted` has excluded the address of one.
async fn sync_to_brokers(
    proxy: &Proxy,
    scope: &Scope,
    subscription: LiteSubscription,
    is_wanted: impl Fn(&str) -> bool,
) -> Outcome<bool> {
    let route = scope.restrict(proxy.brokers.cluster().route(&subscription.topic).await?)?;
    let body = to_standard_json(&LiteSubscriptionCtlRequestBody {
        subscription_set: vec![subscription],
    });
    let send = async |address| {
        let (code, body) = (RequestCode::LITE_SUBSCRIPTION_CTL, body.clone().into());
        let pending = proxy
            .brokers
            .invoke_with(address, code, |_no_fields| {}, body, REQUEST_TIMEOUT);
        check_success(pending.await?).map(drop)
    };
    let masters = route.masters().filter(|(member, _address)| member.is_readable());
    let addresses = masters.map(|(_member, address)| address);
    let (wanted, others): (Vec<_>, Vec<_>) = addresses.partition(|address| is_wanted(address));
    let results = join_all(wanted.into_iter().map(send)).await;
    results.into_iter().collect::<Outcome<()>>()?;
    Ok(others.is_empty())
}

/// Sends the client's subscriptions again if a broker may have lost them. Before a pop at the address `popped`, other
/// brokers that seem to be down are left for later, so that they do not block it.
pub(crate) async fn renew(proxy: &Proxy, client_id: &Arc<str>, popped: Option<&str>) -> Outcome<()> {
    if !proxy.clients().needs_resync(client_id) {
        return Ok(());
    }
    let (client_id, popped) = (Arc::clone(client_id), popped.map(str::to_owned));
    let renewed = proxy.shared.threads.call_main(|proxy| async move {
        proxy
            .main()
            .lite_changes
            .run(&client_id, resync(&proxy, &client_id, popped.as_deref()))
            .await
    });
    renewed.await.ok_or_else(Refusal::stopping)?
}

/// Sends all subscriptions again, for a new master. Pops do not fail in a handover, and may already be held there.
pub(crate) fn renew_all(proxy: &Rc<Proxy>) {
    let proxy = Rc::clone(proxy);
    runtime::spawn(async move {
        let pages = proxy.clients().pages().count();
        for page in 0..pages {
            let mut ids: Vec<Arc<str>> = proxy.clients().pages().ids(page).cloned().collect();
            // A client that is marked already may have disconnected, and must not be subscribed until it pops.
            ids.retain(|id| {
                let mut clients = proxy.clients();
                !clients.needs_resync(id) && clients.mark_for_resync(id).is_some()
            });
            // After a failure the client stays marked, and its next pop tries again.
            join_all(ids.iter().map(|id| renew(&proxy, id, None))).await;
            runtime::yield_now().await;
        }
    });
}

async fn resync(proxy: &Proxy, client_id: &str, popped: Option<&str>) -> Outcome<()> {
    let marked = proxy.clients().take_for_resync(client_id);
    let Some(lite_topics) = marked else { return Ok(()) };
    let synced = sync_to_brokers(
        proxy,
        &lite_topics.scope,
        LiteSubscription {
            action: LiteAction::CompleteAdd,
            client_id: client_id.to_owned(),
            group: lite_topics.group,
            lite_topic_set: lite_topics.names,
            topic: lite_topics.topic,
            ..LiteSubscription::default()
        },
        |address| popped.is_none_or(|popped| popped == address || !proxy.brokers.is_suspect(address)),
    );
    let synced = synced.await;
    if !matches!(synced, Ok(true)) {
        proxy.clients().mark_for_resync(client_id);
    }
    synced.map(drop)
}

/// Unsubscribes a disconnected client, so that its messages go to other members of its group.
pub(crate) fn leave(proxy: &Rc<Proxy>, client_id: &str, lite_topics: LiteTopics) {
    let subscription = LiteSubscription {
        action: LiteAction::CompleteRemove,
        client_id: client_id.to_owned(),
        group: lite_topics.group,
        topic: lite_topics.topic,
        ..LiteSubscription::default()
    };
    let mut memory = proxy.shared.memory.tables.reservation();
    proxy.shared.threads.run_on_main(|proxy| {
        let left = Box::pin(leave_on_main(Rc::clone(proxy), lite_topics.scope, subscription));
        // Its requests to the brokers take as much again.
        memory.set(2 * size_of_val(&*left));
        runtime::spawn(async move {
            left.await;
            drop(memory);
        });
    });
}

async fn leave_on_main(proxy: Rc<Proxy>, scope: Scope, subscription: LiteSubscription) {
    let client_id = subscription.client_id.clone();
    let unsubscribe = async {
        // The client may be back, and have had its subscriptions renewed while this waited for the lock.
        proxy.clients().mark_for_resync(&client_id);
        sync_to_brokers(&proxy, &scope, subscription, |_all| true).await
    };
    if let Err(refusal) = proxy.main().lite_changes.run(&client_id, unsubscribe).await {
        tracing::debug!(
            cause = refusal.text,
            "failed to unsubscribe a disconnected client; the broker will expire it"
        );
    }
}

/// Handles a broker's notification that another client of the group has taken over a lite topic.
pub(crate) fn on_taken_over(proxy: &Proxy, request: &Frame) {
    let Ok(header) = NotifyUnsubscribeLiteRequest::decode(request.ext()) else {
        return;
    };
    let mut clients = proxy.clients();
    clients.lose_lite_topic(&header.client_id, &header.lite_topic);
    let command = TelemetryCommand {
        status: ok(),
        command: Some(Command::NotifyUnsubscribeLite(NotifyUnsubscribeLiteCommand {
            lite_topic: header.lite_topic,
        })),
    };
    clients.send_command(&header.client_id, &command);
}
