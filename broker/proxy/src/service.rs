//! The gRPC service: dispatch of calls to handlers, and the state that handlers share.

use crate::access::{Access, AuthenticationOnly, Needs};
use crate::brokers::Brokers;
use crate::client_locks::ClientLocks;
use crate::client_version::ClientVersion;
use crate::clients::{Clients, Library};
use crate::error::Error;
use crate::group_configs::GroupConfigs;
use crate::grpc::{GrpcError, GrpcStatus, Messages, OVERHEAD_MAX, Reply, framed};
use crate::in_flight::InFlight;
use crate::options::Options;
use crate::refusal::{Outcome, Refusal};
use crate::request_limits::Budget;
use crate::server::{self, Ports};
use crate::shutdown::Shutdown;
use crate::wire::{self, Code, Status};
use crate::{lite, offsets, receipts, receiving, registration, renewal, routes, sending, sessions, transactions};
use http::{HeaderMap, Request};
use hyper::body::Incoming;
use protocol::request_code::RequestCode;
use remoting::{Connection, Handler};
use runtime::Instant;
use runtime::background::{BackgroundService, StartError};
use runtime::sync::Semaphore;
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

const SERVICE: &str = "/apache.rocketmq.v2.MessagingService/";
/// Deadline of a call that has no `grpc-timeout` header.
const DEADLINE: Duration = Duration::from_secs(60);

/// A running proxy. It belongs to one event loop.
pub struct Proxy {
    pub(crate) brokers: Brokers,
    access: Access,
    pub(crate) clients: RefCell<Clients>,
    /// Orders each client's changes of lite subscriptions, because a full sync would undo a change in flight.
    pub(crate) lite_changes: ClientLocks,
    pub(crate) in_flight: RefCell<InFlight>,
    pub(crate) options: Options,
    pub(crate) group_configs: GroupConfigs,
    /// Limits the number of transaction checks forwarded concurrently.
    pub(crate) check_slots: Semaphore,
    pub(crate) ports: Ports,
    pub(crate) shutdown: Shutdown,
    /// The number of gRPC calls so far.
    pub(crate) calls: Cell<u64>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// Handles requests from brokers, once the proxy has been created.
#[derive(Default)]
struct FromBrokers(OnceCell<Weak<Proxy>>);

impl Handler for FromBrokers {
    fn on_request(&self, connection: &Rc<Connection>, request: protocol::frame::Frame) {
        if !request.is_oneway() {
            connection.finish_request();
        }
        if let Some(proxy) = self.0.get().and_then(Weak::upgrade) {
            match request.request_code() {
                RequestCode::NOTIFY_UNSUBSCRIBE_LITE => lite::on_taken_over(&proxy, &request),
                RequestCode::CHECK_TRANSACTION_STATE => transactions::on_check(&proxy, connection, request),
                _ => {}
            }
        }
    }
}

impl Proxy {
    /// Creates the proxy and binds its ports.
    ///
    /// # Errors
    /// A port is in use, or no name server is configured.
    pub fn start(options: Options) -> Result<Rc<Proxy>, Error> {
        let ports = Ports::bind(&options)?;
        let handler = Rc::new(FromBrokers::default());
        let brokers = Brokers::new(&options, Rc::clone(&handler) as Rc<dyn Handler>)?;
        match &options.credentials {
            Some(_own) if options.guard.is_open() && !options.allow_anonymous => tracing::warn!(
                "the proxy does not authenticate gRPC clients, so it does not sign their requests and secured brokers will deny them; \
                 fix: set authenticationEnabled=true in its file"
            ),
            Some(own) => brokers.cluster().rpc.connections().sign_as(own.clone()),
            None => {}
        }
        let proxy = Rc::new(Proxy {
            brokers,
            access: Access::new(options.guard.clone()),
            clients: RefCell::new(Clients::new(options.limits.client_idle)),
            lite_changes: ClientLocks::default(),
            in_flight: RefCell::default(),
            group_configs: GroupConfigs::new(options.limits.groups.entries_max),
            options,
            check_slots: Semaphore::new(transactions::CHECKS_MAX),
            ports,
            shutdown: Shutdown::default(),
            calls: Cell::default(),
        });
        // The handler was created above, so its cell is still empty.
        let _first = handler.0.set(Rc::downgrade(&proxy));
        Ok(proxy)
    }

    /// Checks that the caller has the permissions that the request requires.
    pub(crate) async fn admit(&self, caller: &Caller, request: &impl Needs) -> Outcome<()> {
        self.access
            .admit(&self.brokers, caller.signed(), &request.needs())
            .await
    }

    /// The user whose quotas apply to an admitted call. Without authentication, the caller's name is unverified.
    pub(crate) fn quota_user(&self, caller: &Caller) -> Option<Rc<str>> {
        let is_verified = !self.options.guard.is_open();
        caller.signed().username().filter(|_name| is_verified).map(Rc::from)
    }

    /// Returns the address of the gRPC listener.
    ///
    /// # Errors
    /// As getsockname(2).
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.ports.grpc_address()
    }

    /// Serves until `stopped` is ready, then lets the calls in flight finish.
    pub async fn serve(self: &Rc<Self>, stopped: impl Future<Output = ()>) {
        runtime::stalls::watch();
        let cluster = Rc::clone(self.brokers.cluster());
        // Early connections wait in the listeners' backlogs until the name servers are known.
        cluster.name_servers.refresh().await;
        let background_tasks = [
            runtime::spawn(async move { cluster.name_servers.keep_current().await }),
            runtime::spawn(renewal::renew(Rc::clone(self))),
            runtime::spawn(registration::stay_registered(Rc::clone(self))),
            runtime::spawn(sessions::expire(Rc::clone(self))),
        ];
        server::serve(self, stopped).await;
        for task in background_tasks {
            task.abort();
        }
    }
}

/// Runs the proxy on a dedicated thread of the current process.
///
/// # Errors
/// A port is in use, or no name server is configured.
pub fn start_in_background(options: Options) -> Result<BackgroundService, StartError> {
    BackgroundService::start("proxy", move |life| async move {
        let proxy = Proxy::start(options)?;
        proxy.serve(life.started()).await;
        Ok::<(), Error>(())
    })
}

/// The connection on which a call arrived.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) peer: SocketAddr,
    pub(crate) budget: Budget,
}

/// The identity and deadline of a call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The client's own ID, prefixed with its user name so that no user can impersonate another user's client.
    pub(crate) client_id: Rc<str>,
    pub(crate) peer: SocketAddr,
    pub(crate) deadline: Instant,
    pub(crate) version: ClientVersion,
    pub(crate) library: Library,
    authorization: Option<Rc<str>>,
    date_time: Option<Rc<str>>,
}

impl Caller {
    pub(crate) fn of(headers: &HeaderMap, peer: SocketAddr) -> Outcome<Caller> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let client_id = text("x-mq-client-id").filter(|id| !id.trim().is_empty());
        let client_id =
            client_id.ok_or_else(|| Refusal::new(Code::ClientIdRequired, "the header x-mq-client-id is missing"))?;
        let mut caller = Caller {
            client_id: client_id.into(),
            peer,
            deadline: Instant::now() + text("grpc-timeout").and_then(timeout_of).unwrap_or(DEADLINE),
            version: ClientVersion::of(headers),
            library: Library::of(headers),
            authorization: text("authorization").map(Rc::from),
            date_time: text("x-mq-date-time").map(Rc::from),
        };
        if let Some(username) = caller.signed().username() {
            caller.client_id = format!("{username}/{client_id}").into();
        }
        Ok(caller)
    }

    fn signed(&self) -> auth::Caller<'_> {
        auth::Caller {
            authorization: self.authorization.as_deref(),
            date_time: self.date_time.as_deref(),
            peer: self.peer.ip(),
        }
    }

    /// Returns the time until the deadline.
    pub(crate) fn remaining(&self) -> Duration {
        let now = Instant::now();
        if self.deadline > now {
            self.deadline - now
        } else {
            Duration::ZERO
        }
    }
}

/// Parses a `grpc-timeout` value: up to eight digits and a unit.
pub(crate) fn timeout_of(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok().filter(|_number| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Serves a unary call. An application error is also sent as a response message.
#[runtime::boxed(?Send)]
async fn unary<Q, A, F>(
    proxy: Rc<Proxy>,
    origin: Origin,
    request: Request<Incoming>,
    handler: impl FnOnce(Rc<Proxy>, Caller, Q) -> F + 'static,
) -> Result<Reply, GrpcError>
where
    Q: prost::Message + Default + Needs,
    A: prost::Message + From<Status>,
    F: Future<Output = Outcome<A>>,
{
    let response = call(proxy, origin, request, handler).await?;
    Ok(Reply::of([framed(
        &response.unwrap_or_else(|refusal| A::from(refusal.into())),
    )]))
}

/// Serves a server-streaming call.
#[runtime::boxed(?Send)]
async fn server_streaming<Q, A, F>(
    proxy: Rc<Proxy>,
    origin: Origin,
    request: Request<Incoming>,
    handler: impl FnOnce(Rc<Proxy>, Caller, Q) -> F + 'static,
) -> Result<Reply, GrpcError>
where
    Q: prost::Message + Default + Needs + Clone,
    A: prost::Message + From<Status>,
    F: Future<Output = Outcome<Vec<A>>>,
{
    let long_poll = |proxy: Rc<Proxy>, caller: Caller, message: Q| async move {
        let response = handler(Rc::clone(&proxy), caller.clone(), message.clone()).await?;
        // The user may have lost the permission while the request was held.
        proxy.admit(&caller, &message).await.map(|()| response)
    };
    let response = call(proxy, origin, request, long_poll).await?;
    let response = response.unwrap_or_else(|refusal| vec![A::from(refusal.into())]);
    Ok(Reply::of(response.iter().map(framed)))
}

async fn call<Q, A, F>(
    proxy: Rc<Proxy>,
    origin: Origin,
    request: Request<Incoming>,
    handler: impl FnOnce(Rc<Proxy>, Caller, Q) -> F,
) -> Result<Outcome<A>, GrpcError>
where
    Q: prost::Message + Default + Needs,
    F: Future<Output = Outcome<A>>,
{
    let (parts, body) = request.into_parts();
    let caller = match Caller::of(&parts.headers, origin.peer) {
        Ok(caller) => caller,
        Err(refusal) => return Ok(Err(refusal)),
    };
    // Authenticate before reading the request body.
    if let Err(refusal) = proxy.admit(&caller, &AuthenticationOnly).await {
        return Ok(Err(refusal));
    }
    // A batch has the same size limit as a single message.
    let (body_max, request_max) = (proxy.options.max_message_size, proxy.options.limits.request_size_max);
    let size_max = body_max.saturating_add(OVERHEAD_MAX).min(request_max);
    let mut messages = Messages::new(body, size_max, origin.budget.reservation());
    let message = match messages.next().await {
        Err(_too_large) if parts.uri.path().ends_with("/SendMessage") && messages.skip_oversized(request_max).await => {
            return Ok(Err(sending::body_too_large(body_max)));
        }
        message => message?,
    };
    let message = message.ok_or_else(|| GrpcError::new(GrpcStatus::InvalidArgument, "the request has no message"))?;
    if let Err(refusal) = proxy.admit(&caller, &message).await {
        return Ok(Err(refusal));
    }
    let version = caller.version;
    let outcome = handler(proxy, caller, message).await;
    Ok(outcome.map_err(|refusal| version.decodable(refusal)))
}

/// Dispatches a call to its handler.
#[runtime::boxed(?Send)]
pub(crate) async fn dispatch(proxy: Rc<Proxy>, origin: Origin, request: Request<Incoming>) -> Reply {
    let path = request.uri().path().to_owned();
    let result = match path.strip_prefix(SERVICE).unwrap_or_default() {
        "QueryRoute" => unary(proxy, origin, request, routes::query_route).await,
        "Heartbeat" => unary(proxy, origin, request, sessions::heartbeat).await,
        "SendMessage" => unary(proxy, origin, request, sending::send).await,
        "QueryAssignment" => unary(proxy, origin, request, routes::query_assignment).await,
        "ReceiveMessage" => server_streaming(proxy, origin, request, receiving::receive).await,
        "AckMessage" => unary(proxy, origin, request, receipts::acknowledge).await,
        "ForwardMessageToDeadLetterQueue" => unary(proxy, origin, request, receipts::forward_to_dead_letters).await,
        "PullMessage" => server_streaming(proxy, origin, request, offsets::pull).await,
        "UpdateOffset" => unary(proxy, origin, request, offsets::update).await,
        "GetOffset" => unary(proxy, origin, request, offsets::get).await,
        "QueryOffset" => unary(proxy, origin, request, offsets::query).await,
        "SyncLiteSubscription" => unary(proxy, origin, request, lite::synchronize).await,
        "RecallMessage" => unary(proxy, origin, request, sending::recall).await,
        "EndTransaction" => unary(proxy, origin, request, transactions::end).await,
        "Telemetry" => telemetry(proxy, origin, request).await,
        "NotifyClientTermination" => unary(proxy, origin, request, sessions::terminate).await,
        "ChangeInvisibleDuration" => unary(proxy, origin, request, receipts::change_invisible_duration).await,
        _ => {
            let text = format!("{path} is not implemented");
            Err(GrpcError::new(GrpcStatus::Unimplemented, text))
        }
    };
    result.unwrap_or_else(|failure| Reply::failure(&failure))
}

async fn telemetry(proxy: Rc<Proxy>, origin: Origin, request: Request<Incoming>) -> Result<Reply, GrpcError> {
    let (parts, body) = request.into_parts();
    let caller = Caller::of(&parts.headers, origin.peer)
        .map_err(|refusal| GrpcError::new(GrpcStatus::InvalidArgument, refusal.text))?;
    if let Err(refusal) = proxy.admit(&caller, &AuthenticationOnly).await {
        let (status, command) = (Some(refusal.into()), None);
        return Ok(Reply::of([framed(&wire::TelemetryCommand { status, command })]));
    }
    let commands = Messages::new(body, OVERHEAD_MAX, origin.budget.reservation());
    Ok(sessions::telemetry(proxy, caller, commands))
}

/// Implements `From<Status>` for response types, so that an error becomes a response with only a status.
macro_rules! impl_from_status {
    ($($response:ident),*) => { $(
        impl From<Status> for wire::$response {
            fn from(status: Status) -> wire::$response {
                let mut response = wire::$response::default();
                response.status = Some(status);
                response
            }
        }
    )* };
}

impl_from_status!(
    QueryRouteResponse,
    HeartbeatResponse,
    SendMessageResponse,
    RecallMessageResponse,
    SyncLiteSubscriptionResponse,
    QueryAssignmentResponse,
    AckMessageResponse,
    ForwardMessageToDeadLetterQueueResponse,
    UpdateOffsetResponse,
    GetOffsetResponse,
    QueryOffsetResponse,
    EndTransactionResponse,
    NotifyClientTerminationResponse,
    ChangeInvisibleDurationResponse
);

impl From<Status> for wire::ReceiveMessageResponse {
    fn from(status: Status) -> wire::ReceiveMessageResponse {
        let content = Some(wire::Received::Status(status));
        wire::ReceiveMessageResponse { content }
    }
}

impl From<Status> for wire::PullMessageResponse {
    fn from(status: Status) -> wire::PullMessageResponse {
        let content = Some(wire::Pulled::Status(status));
        wire::PullMessageResponse { content }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limits_read_as_grpc_writes_them() {
        for (text, limit) in [("20S", 20_000), ("100m", 100), ("3M", 180_000), ("1H", 3_600_000)] {
            assert_eq!(timeout_of(text), Some(Duration::from_millis(limit)), "{text}");
        }
        for text in ["", "S", "20", "20s", "-1S", "123456789S", "é"] {
            assert_eq!(timeout_of(text), None, "{text:?}");
        }
    }
}
