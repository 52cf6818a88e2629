//! Client sessions: the telemetry stream, heartbeats, termination and expiry.

use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::wire::{
    Code, Command, HeartbeatRequest, HeartbeatResponse, NotifyClientTerminationRequest,
    NotifyClientTerminationResponse, PubSub, Settings, TelemetryCommand,
};
use crate::calls::{broadcasting, lite, renewal, settings};
use crate::clients::caller::Caller;
use crate::clients::links::Stream;
use crate::clients::registry::Client;
use crate::cluster::brokers::group_of;
use crate::cluster::members::member_of;
use crate::service::Proxy;
use crate::transport::grpc::{Messages, Responder, framed};
use crate::transport::grpc_error::{GrpcError, GrpcStatus};
use crate::transport::unread::Unread;
use auth::Need;
use protocol::access::Action;
use runtime::sync::{Either, mpsc, oneshot, race};
use runtime::{Instant, TimeSlice};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Maximum commands queued for a client that is not reading.
const UNREAD_MAX: usize = 64;
/// Minimum interval between two commands from one client.
const COMMAND_PAUSE: Duration = Duration::from_millis(50);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3);

/// Handles `Telemetry`: the client sends its settings and receives the effective ones. The proxy later sends its
/// commands on the same stream.
pub(crate) async fn telemetry(
    proxy: Rc<Proxy>,
    caller: Caller,
    mut incoming: Messages,
    unread: Arc<Unread>,
    responder: Responder,
) {
    let stopping = proxy.shutdown.clone().begun();
    let (commands, messages) = mpsc::channel(UNREAD_MAX);
    let (fail, failure) = oneshot::channel();
    runtime::spawn(async move {
        let close = Arc::default();
        let stream = Stream { commands, close };
        let served = serve_stream(&proxy, &caller, &mut incoming, &stream, &unread);
        // Clients wait for their settings for as long as the stream is open, so a rejection must end it.
        if let Either::First(Err(refusal)) = race(served, stream.close.notified()).await {
            if let Some(error) = stream_error(&refusal) {
                let _client_gone = fail.send(error);
            }
            let (status, command) = (Some(refusal.into()), None);
            let _dropped = stream.commands.try_send(framed(&TelemetryCommand { status, command }));
        }
        on_stream_end(&proxy, &caller.client_id, &stream);
    });
    responder.stream(messages, failure, stopping).await;
}

/// Responds to the client's settings until the stream ends or they are rejected.
async fn serve_stream(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    incoming: &mut Messages,
    stream: &Stream,
    unread: &Arc<Unread>,
) -> Outcome<()> {
    let mut has_settings = false;
    while let Ok(Some(received)) = incoming.next::<TelemetryCommand>().await {
        // Other commands are responses to commands that this proxy never sends.
        if let Some(Command::Settings(settings)) = received.command {
            match negotiate(proxy, caller, settings, stream, unread).await {
                Ok(()) => has_settings = true,
                // The client keeps its settings, and its stream, which not every client would open again.
                Err(refusal) if has_settings && is_temporary(&refusal) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        // Clients normally send a command every few minutes. The pause keeps a flooding client from starving others.
        runtime::sleep(COMMAND_PAUSE).await;
    }
    Ok(())
}

async fn negotiate(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    mut requested: Settings,
    stream: &Stream,
    unread: &Arc<Unread>,
) -> Outcome<()> {
    let mut admitted = proxy.admit(caller, &requested).await;
    if let Err(refusal) = admitted {
        // The Java client lists every topic that it has tried, so a denied one must not end the checks of the others.
        let denied = denied_topics(proxy, caller, &requested).await?;
        let Some(PubSub::Publishing(publishing)) = &mut requested.pub_sub else {
            return Err(refusal);
        };
        publishing.topics.retain(|topic| !denied.contains(&topic.name));
        if publishing.topics.is_empty() {
            return Err(refusal);
        }
        admitted = proxy.admit(caller, &requested).await;
    }
    let mut caller = caller.clone();
    caller.scope = admitted?;
    let consumer = settings::consumer_of(&requested)?;
    let (settings, broadcasts) = settings::effective(proxy, &caller, requested).await?;
    let broadcasting_group = consumer
        .as_ref()
        .filter(|_consumer| broadcasts)
        .map(|data| data.group_name.clone());
    let reserved = unread.try_reserve(prost::Message::encoded_len(&settings))?;
    proxy.clients().check_memory(&caller.client_id, &settings)?;
    {
        let mut clients = proxy.clients();
        clients.set(&caller, settings.clone(), consumer, stream);
        // A route query on another thread must not take this for an ordinary client.
        if let Some(group) = &broadcasting_group {
            clients.membership(&caller.client_id, &member_of(group, &caller.client_id));
        }
    }
    if let Some(group) = broadcasting_group {
        broadcasting::start_all(proxy, &caller, &group).await;
    }
    let command = TelemetryCommand {
        status: ok(),
        command: Some(Command::Settings(settings)),
    };
    // A disconnected client is cleaned up when its stream ends.
    let _dropped = stream.commands.try_send(unread.count(framed(&command), reserved));
    Ok(())
}

/// The topics in a producer's settings to which it may not send.
async fn denied_topics(proxy: &Proxy, caller: &Caller, settings: &Settings) -> Outcome<BTreeSet<String>> {
    let (mut denied, mut slice) = (BTreeSet::new(), runtime::TimeSlice::start());
    let Some(PubSub::Publishing(publishing)) = &settings.pub_sub else {
        return Ok(denied);
    };
    for topic in &publishing.topics {
        match proxy.admit(caller, &Need::Topic(Action::Pub, &topic.name)).await {
            Err(refusal) if refusal.code == Code::Unauthorized => denied.extend([topic.name.clone()]),
            outcome => drop(outcome?),
        }
        slice.step().await;
    }
    Ok(denied)
}

fn is_temporary(refusal: &Refusal) -> bool {
    refusal.code >= Code::InternalError || refusal.code == Code::TooManyRequests
}

/// Returns the gRPC status that ends a telemetry stream after its settings are rejected. As in RocketMQ's proxy, an
/// authorization failure is reported only in the last command, not in the stream status.
fn stream_error(refusal: &Refusal) -> Option<GrpcError> {
    let status = match refusal.code {
        Code::Unauthorized => return None,
        _ if is_temporary(refusal) => GrpcStatus::Unavailable,
        _ => GrpcStatus::InvalidArgument,
    };
    let text = format!("process client telemetryCommand failed. {}", refusal.text);
    Some(GrpcError::new(status, text))
}

/// Handles the end of a telemetry stream. The client's in-flight messages stay invisible until the client expires,
/// because it may still be alive and processing them.
fn on_stream_end(proxy: &Rc<Proxy>, client_id: &Arc<str>, stream: &Stream) {
    let mut clients = proxy.clients();
    if !clients.stream_ended(client_id, stream) || proxy.shutdown.has_begun() {
        return;
    }
    if let Some(lite_topics) = clients.mark_for_resync(client_id) {
        lite::leave(proxy, client_id, lite_topics.clone());
    }
}

/// Handles `Heartbeat`.
pub(crate) async fn heartbeat(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    _request: HeartbeatRequest,
) -> Outcome<HeartbeatResponse> {
    let settings = proxy.clients().renew(caller).and_then(Client::settings);
    let settings = settings.ok_or_else(unknown_client)?;
    let denied = match proxy.admit(caller, &*settings).await {
        Ok(scope) => {
            proxy.clients().extend_scope(&caller.client_id, &scope);
            Ok(BTreeSet::new())
        }
        Err(_refusal) => denied_topics(proxy, caller, &settings).await,
    };
    // A registered producer receives half messages in transaction checks, which must stop if it loses permission.
    if let Ok(denied) = denied {
        proxy
            .clients()
            .allow_checks(&caller.client_id, |topic| Some(!denied.contains(topic)));
    }
    Ok(HeartbeatResponse { status: ok() })
}

/// Handles `NotifyClientTermination`: removes the client and its member, and releases its in-flight messages immediately.
/// All of them stay while another client with its ID is running.
pub(crate) async fn terminate(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: NotifyClientTerminationRequest,
) -> Outcome<NotifyClientTerminationResponse> {
    let (outcome, member) = {
        let mut clients = proxy.clients();
        if clients.on_termination(caller) {
            return Ok(NotifyClientTerminationResponse { status: ok() });
        }
        if let Some(mut client) = clients.remove(&caller.client_id) {
            let member = client
                .membership
                .take()
                .map(|membership| (client.scope.clone(), membership.member));
            on_removed(proxy, &caller.client_id, client);
            (Ok(NotifyClientTerminationResponse { status: ok() }), member)
        } else {
            // The client may have a member from another proxy, or from before a restart.
            let member = group_of(request.group.as_ref()).map(|group| member_of(group, &caller.client_id));
            (
                Err(unknown_client()),
                member.ok().map(|member| (caller.scope.clone(), member)),
            )
        }
    };
    if let Some((scope, member)) = member {
        Box::pin(broadcasting::leave(proxy, caller, scope, member)).await;
    }
    outcome
}

fn unknown_client() -> Refusal {
    Refusal::new(
        Code::UnrecognizedClientType,
        "cannot find client settings for this client",
    )
}

/// The caller keeps the clients locked, so that the client cannot return on another thread and lose its new messages.
fn on_removed(proxy: &Rc<Proxy>, client_id: &str, client: Client) {
    renewal::release(proxy, client_id);
    if let Some(lite_topics) = client.into_lite_topics() {
        lite::leave(proxy, client_id, lite_topics);
    }
}

/// Periodically removes inactive clients. Never returns.
pub(crate) async fn expire(proxy: Rc<Proxy>) {
    loop {
        runtime::sleep(EXPIRY_INTERVAL).await;
        let (now, mut slice) = (Instant::now(), TimeSlice::start());
        // During a shutdown, clients are silent because they have moved to another proxy.
        while !proxy.shutdown.has_begun() && proxy.clients().has_due_expiry(now) {
            expire_next(&proxy, now);
            slice.step().await;
        }
    }
}

fn expire_next(proxy: &Rc<Proxy>, now: Instant) {
    let mut clients = proxy.clients();
    if let Some((client_id, client)) = clients.check_next_expiry(now) {
        on_removed(proxy, &client_id, client);
    }
}
