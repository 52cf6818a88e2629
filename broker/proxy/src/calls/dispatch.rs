//! Runs each gRPC call as a task: authenticates it, reads its request, calls its handler and sends the response.
//!
//! Spawning a task copies its future. Each method therefore has its own, large futures are pinned before they are passed
//! on, and rare waits are boxed.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{self, Code, Status};
use crate::calls::{lite, offsets, receipts, receiving, routes, sending, sessions, transactions};
use crate::clients::access::Needs;
use crate::clients::caller::Caller;
use crate::service::Proxy;
use crate::shutdown::Counted;
use crate::transport::grpc::{Messages, OVERHEAD_MAX, Responder, framed, framed_all};
use crate::transport::grpc_error::{GrpcError, GrpcStatus};
use crate::transport::http2::{Headers, Stream};
use crate::transport::long_polls::{LongPolls, Poll};
use crate::transport::request_memory::Accounts;
use crate::transport::unread::Unread;
use bytes::Bytes;
use runtime::Instant;
use runtime::memory::Reservation;
use runtime::sync::{Either, race};
use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const SERVICE: &str = "/apache.rocketmq.v2.MessagingService/";
/// A smaller response reaches even a slow client within the grace period of a shutdown.
const DOWNLOAD_MIN: usize = 64 << 10;
/// Unary responses up to this size are never refused, so that a client with a backlog can still send and acknowledge.
const UNCOUNTED_MAX: usize = 16 << 10;

/// The connection on which a call arrived.
pub(crate) struct Origin {
    pub(crate) peer: SocketAddr,
    pub(crate) accounts: Rc<Accounts>,
    pub(crate) unread: Arc<Unread>,
    pub(crate) long_polls: LongPolls,
    /// When the last response of at least [`DOWNLOAD_MIN`] bytes was queued.
    pub(crate) last_download: Cell<Option<Instant>>,
    /// The target of [`Caller::connection`].
    pub(crate) alive: Arc<()>,
}

/// A call whose request has not been read yet.
struct Call {
    proxy: Rc<Proxy>,
    caller: Outcome<Caller>,
    messages: Messages,
    origin: Rc<Origin>,
    is_send: bool,
    in_flight: Counted,
}

/// Why a call has no response from its handler.
enum Failure {
    /// Reported in a response message.
    Refused(Refusal),
    Transport(GrpcError),
}

/// Starts the task of a call.
pub(crate) fn dispatch(proxy: &Rc<Proxy>, origin: &Rc<Origin>, headers: &Headers, body: Stream) {
    proxy.shared.calls.fetch_add(1, Ordering::Relaxed);
    let responder = Responder(body.clone());
    let path = headers.iter().find(|(name, _value)| *name == b":path");
    let path = path.and_then(|(_name, value)| str::from_utf8(value).ok());
    let (path, options) = (path.unwrap_or_default(), &proxy.options);
    let method = path.strip_prefix(SERVICE).unwrap_or_default();
    let size_max = match method {
        "Telemetry" => OVERHEAD_MAX,
        // A batch has the same size limit as a single message.
        _ => options
            .max_message_size
            .saturating_add(OVERHEAD_MAX)
            .min(options.limits.request_size_max),
    };
    let waits = matches!(method, "ReceiveMessage" | "PullMessage");
    let mut call = Call {
        proxy: Rc::clone(proxy),
        caller: Caller::of(headers.iter(), origin.peer),
        messages: Messages::new(body, size_max, origin.accounts.for_request(waits)),
        origin: Rc::clone(origin),
        is_send: method == "SendMessage",
        in_flight: proxy.shutdown.track(),
    };
    if let Ok(caller) = &mut call.caller
        && (caller.may_share_id() || method == "Telemetry")
    {
        caller.connection = Arc::downgrade(&origin.alive);
    }
    let no_message = || Failure::Refused(Refusal::new(Code::MessageNotFound, "no new message"));
    let unavailable = || Failure::Transport(GrpcError::stopping());
    match method {
        "QueryRoute" => unary(call, responder, routes::query_route),
        "Heartbeat" => unary(call, responder, sessions::heartbeat),
        "SendMessage" => unary(call, responder, sending::send),
        "QueryAssignment" => unary(call, responder, routes::query_assignment),
        "ReceiveMessage" => long_poll(call, responder, receiving::receive, no_message),
        "AckMessage" => unary(call, responder, receipts::acknowledge),
        "ForwardMessageToDeadLetterQueue" => unary(call, responder, receipts::forward_to_dead_letters),
        "PullMessage" => long_poll(call, responder, offsets::pull, unavailable),
        "UpdateOffset" => unary(call, responder, offsets::update),
        "GetOffset" => unary(call, responder, offsets::get),
        "QueryOffset" => unary(call, responder, offsets::query),
        "SyncLiteSubscription" => unary(call, responder, lite::synchronize),
        "RecallMessage" => unary(call, responder, sending::recall),
        "EndTransaction" => unary(call, responder, transactions::end),
        "Telemetry" => drop(runtime::spawn(telemetry(call, responder))),
        "NotifyClientTermination" => unary(call, responder, sessions::terminate),
        "ChangeInvisibleDuration" => unary(call, responder, receipts::change_invisible_duration),
        _ => {
            let text = format!("{path} is not implemented");
            responder.send(Err(GrpcError::new(GrpcStatus::Unimplemented, text)));
        }
    }
}

/// Serves a call that has one response message.
fn unary<Q, A>(
    mut call: Call,
    responder: Responder,
    handler: impl AsyncFnOnce(&Rc<Proxy>, &Caller, Q) -> Outcome<A> + 'static,
) where
    Q: prost::Message + Default + Needs + 'static,
    A: prost::Message + From<Status> + 'static,
{
    runtime::spawn(async move {
        let Some(result) = responder.unless_cancelled(pin!(call.run(handler))).await else {
            return;
        };
        let unread = &call.origin.unread;
        let response = result.and_then(|response| match framed(&response) {
            small if small.len() <= UNCOUNTED_MAX => Ok(small),
            // The client would repeat a refused send, whose messages are already stored.
            large if call.is_send => Ok(unread.count(large, unread.reservation())),
            large => {
                let reserved = unread.try_reserve(large.len()).map_err(Failure::Refused)?;
                Ok(unread.count(large, reserved))
            }
        });
        responder.send(response.or_else(Failure::into_response::<A>));
    });
}

/// Serves a call that waits for messages and returns them as a stream. A shutdown ends it with `interrupted`.
/// `handler` must reserve the size of its messages as soon as it has them.
fn long_poll<Q, A>(
    mut call: Call,
    responder: Responder,
    handler: impl AsyncFnOnce(&Rc<Proxy>, &Caller, &Q, &Poll) -> Outcome<(Vec<A>, Reservation)> + 'static,
    interrupted: fn() -> Failure,
) where
    Q: prost::Message + Default + Needs + 'static,
    A: prost::Message + From<Status> + 'static,
{
    let (shutdown, origin) = (call.proxy.shutdown.clone(), Rc::clone(&call.origin));
    if shutdown.has_begun() {
        return responder.send(interrupted().into_response::<A>());
    }
    let stream = responder.0.clone();
    let handler = async move |proxy: &Rc<Proxy>, caller: &Caller, request: Q| {
        origin.unread.check()?;
        let poll = Poll {
            unread: Arc::clone(&origin.unread),
            arrival: OnceCell::new(),
            _admitted: origin.long_polls.admit(&stream)?,
        };
        let handled = handler(proxy, caller, &request, &poll).await;
        let response = handled.map(|(messages, reserved)| origin.unread.count(framed_all(&messages), reserved))?;
        // The user may have lost the permission while the request was held.
        proxy.admit(caller, &request).await?.check_covers(&caller.scope)?;
        if let Some(arrival) = poll.arrival.get() {
            stream.track(arrival.clone());
        }
        Ok(response)
    };
    runtime::spawn(async move {
        let origin = Rc::clone(&call.origin);
        let handled = pin!(call.run(handler));
        let ended = race(shutdown.begun(), origin.long_polls.evicted());
        let result = match race(responder.unless_cancelled(handled), ended).await {
            Either::First(Some(result)) => result,
            Either::First(None) => return,
            Either::Second(Either::First(())) => Err(interrupted()),
            Either::Second(Either::Second(refusal)) => Err(Failure::Refused(refusal)),
        };
        if result.as_ref().is_ok_and(|response| response.len() >= DOWNLOAD_MIN) {
            origin.last_download.set(Some(Instant::now()));
        }
        responder.send(result.or_else(Failure::into_response::<A>));
    });
}

async fn telemetry(call: Call, responder: Responder) {
    let Call {
        proxy,
        caller,
        messages,
        ..
    } = call;
    let caller = match caller {
        Ok(caller) => caller,
        Err(refusal) => return responder.send(Err(GrpcError::new(GrpcStatus::InvalidArgument, refusal.text))),
    };
    let admitted = responder.unless_cancelled(pin!(proxy.authenticate(&caller))).await;
    // An open stream is not a call in flight.
    drop(call.in_flight);
    match admitted {
        Some(Ok(())) => sessions::telemetry(proxy, caller, messages, Arc::clone(&call.origin.unread), responder).await,
        Some(Err(refusal)) => responder.send(Failure::Refused(refusal).into_response::<wire::TelemetryCommand>()),
        None => {}
    }
}

impl Call {
    /// Reads and authorizes the request, and passes it to `handler`.
    async fn run<Q, A>(&mut self, handler: impl AsyncFnOnce(&Rc<Proxy>, &Caller, Q) -> Outcome<A>) -> Result<A, Failure>
    where
        Q: prost::Message + Default + Needs,
    {
        let (proxy, messages) = (&self.proxy, &mut self.messages);
        // Authenticate before reading the request body.
        let accepted = async {
            if self.is_send {
                self.origin.unread.check_send()?;
            }
            let caller = self.caller.as_mut().map_err(|refusal| refusal.clone())?;
            proxy.authenticate(caller).await.map(|()| caller)
        };
        let caller = match accepted.await {
            Ok(caller) => caller,
            Err(refusal) => {
                Box::pin(messages.skip_briefly()).await;
                return Err(Failure::Refused(refusal));
            }
        };
        let request = match messages.next::<Q>().await {
            Ok(Some(request)) => request,
            Ok(None) => {
                let error = GrpcError::new(GrpcStatus::InvalidArgument, "the request has no message");
                return Err(Failure::Transport(error));
            }
            Err(_too_large) if self.is_send && messages.skip_oversized(proxy.options.limits.request_size_max).await => {
                return Err(Failure::Refused(sending::body_too_large(
                    proxy.options.max_message_size,
                )));
            }
            Err(error) => return Err(Failure::Transport(error)),
        };
        caller.scope = proxy.admit(caller, &request).await.map_err(Failure::Refused)?;
        let outcome = handler(proxy, caller, request).await;
        outcome.map_err(|refusal| Failure::Refused(caller.version.decodable(refusal)))
    }
}

impl Failure {
    fn into_response<A: prost::Message + From<Status>>(self) -> Result<Bytes, GrpcError> {
        match self {
            Failure::Refused(refusal) => Ok(framed(&A::from(refusal.into()))),
            Failure::Transport(error) => Err(error),
        }
    }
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
    TelemetryCommand,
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
