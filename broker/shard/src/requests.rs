//! A request as it passes between cores, and the data needed to route its response back.

mod bodies;
mod call;
pub mod logical_part;
mod memory;

pub use call::{Call, Json, Nothing, Parameters};
pub use memory::RequestMemory;

use crate::requests::logical_part::LogicalPart;
use auth::Principal;
use protocol::access::Access;
use protocol::frame::{Frame, Serialize};
use protocol::model::QueueId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::ConnectionId;
use runtime::Instant;
use stats::responses::ResponseKind;
use std::net::SocketAddr;

/// A request that can be forwarded to its home core. Each step passes it on, and one allocation costs less than copying
/// its 500 bytes at each.
pub type Request = Box<RequestData>;

#[derive(Debug)]
pub struct RequestData {
    pub origin: Origin,
    pub frame: Frame,
    /// The arrival time, from which latencies are measured.
    pub arrived: Instant,
    /// The queue selected by the receiving core. Set if the client let the broker choose, or addressed a static topic's
    /// logical queue.
    pub chosen_queue: Option<QueueId>,
    /// The part that serves this request, if the client addressed a static topic's logical queue.
    pub logical: Option<LogicalPart>,
    /// The authenticated sender.
    pub principal: Principal,
    /// The permission that the request needs, from its row in the request table.
    pub access: &'static Access,
    /// Whether the request was held for long polling.
    pub was_held: bool,
    pub memory: RequestMemory,
}

/// The connection on which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The core that owns the connection.
    pub core: usize,
    pub connection: ConnectionId,
    /// The client's address, which becomes the born host of its messages.
    pub peer: SocketAddr,
    /// Whether the request counts against the connection's in-flight limit until the response is sent. Pulls do not
    /// count, because they may be held for long polling.
    pub counted: bool,
    /// Whether a counted request is [gathered](remoting::Connection::gather).
    pub is_gathered: bool,
    /// Whether the connection is to the port of the VIP channel.
    pub is_vip: bool,
    /// The local port, if its clients get [another store host](crate::listeners).
    pub listener_port: Option<u16>,
}

/// The data needed to respond to a request later.
#[derive(Clone, Copy, Debug)]
pub struct ReplyTo {
    pub origin: Origin,
    /// The client's request ID.
    pub opaque: i32,
    /// The header format of the request, which the response also uses.
    pub serialize: Serialize,
    /// Whether the client expects no response.
    pub oneway: bool,
    /// Whether the errors that [`can_pass`] get no response. See [`Frame::takes_errors_for_success`].
    pub omits_errors: bool,
    pub code: RequestCode,
    pub arrived: Instant,
    /// Whether the request was held for long polling.
    pub was_held: bool,
}

impl ReplyTo {
    /// For a response from another replica group, whose messages cannot be found at this broker's addresses.
    #[must_use]
    pub fn with_stored_hosts(mut self) -> ReplyTo {
        self.origin.listener_port = None;
        self
    }

    /// The metric labels for a response with this code.
    #[must_use]
    pub fn kind(&self, response: ResponseCode) -> ResponseKind {
        ResponseKind {
            request: self.code,
            response,
            held: self.was_held,
            oneway: self.oneway,
        }
    }
}

/// Whether a send-back with this response code has failed, but may succeed when it is repeated. The code alone decides,
/// so that a slave can apply this to its master's response. An unknown failure counts, because waiting loses nothing.
#[must_use]
pub fn can_pass(code: ResponseCode) -> bool {
    !matches!(
        code,
        ResponseCode::SUCCESS
            | ResponseCode::QUERY_NOT_FOUND
            | ResponseCode::MESSAGE_ILLEGAL
            | ResponseCode::INVALID_PARAMETER
            | ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST
    )
}

impl RequestData {
    /// The memory that the request retains, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        size_of::<RequestData>() + self.frame.size()
    }

    /// Whether a header field that RocketMQ's request lacks is `true`.
    #[must_use]
    pub fn has_flag(&self, field: &str) -> bool {
        self.frame
            .ext()
            .get(field)
            .is_some_and(|value| value.to_cow() == "true")
    }

    #[must_use]
    #[inline]
    pub fn reply_to(&self) -> ReplyTo {
        ReplyTo {
            origin: self.origin,
            opaque: self.frame.opaque(),
            serialize: self.frame.serialize(),
            oneway: self.frame.is_oneway(),
            omits_errors: self.frame.takes_errors_for_success(),
            code: self.code(),
            arrived: self.arrived,
            was_held: self.was_held,
        }
    }

    #[must_use]
    pub fn code(&self) -> RequestCode {
        self.frame.request_code()
    }
}
