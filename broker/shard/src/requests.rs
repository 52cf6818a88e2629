//! A request on its way through the cores, and the way back of its answer.

mod bodies;
mod call;
pub mod logical_part;

pub use call::{Call, Json, Nothing, Parameters};

use crate::requests::logical_part::LogicalPart;
use auth::Principal;
use protocol::access::Access;
use protocol::frame::{Frame, Serialize};
use protocol::model::QueueId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::ConnectionId;
use runtime::Instant;
use stats::answers::AnswerKind;
use std::net::SocketAddr;

/// A request as it goes to its home core.
#[derive(Debug)]
pub struct Request {
    /// Where it came from.
    pub origin: Origin,
    /// What was sent.
    pub frame: Frame,
    /// When it came. Latencies count from here.
    pub arrived: Instant,
    /// The queue that the core it came by chose: for a client that left it to the broker, or that named one of a static topic.
    pub chosen_queue: Option<QueueId>,
    /// The queue of a static topic that the client named.
    pub logical: Option<LogicalPart>,
    /// Its authenticated sender.
    pub principal: Principal,
    /// The permission that the request needs, from its row in the request table.
    pub access: &'static Access,
    /// It was held until there was something to answer.
    pub was_held: bool,
}

/// The connection a request came by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The core that owns the connection.
    pub core: usize,
    /// Its name in that core.
    pub connection: ConnectionId,
    /// The client's address: becomes the born host of what it sends.
    pub peer: SocketAddr,
    /// It counts against the connection's bound of requests in flight until it is answered. Pulls do not: they may be held.
    pub counted: bool,
}

/// All that is needed to answer a request later.
#[derive(Clone, Copy, Debug)]
pub struct ReplyTo {
    /// The connection.
    pub origin: Origin,
    /// The number by which the client knows its request.
    pub opaque: i32,
    /// The form the client wrote its header in; the answer takes the same.
    pub serialize: Serialize,
    /// No answer is wanted.
    pub oneway: bool,
    /// What was asked.
    pub code: RequestCode,
    /// When it came.
    pub arrived: Instant,
    /// It was held until there was something to answer.
    pub was_held: bool,
}

impl ReplyTo {
    /// What an answer with this code is counted with.
    #[must_use]
    pub fn kind(&self, response: ResponseCode) -> AnswerKind {
        AnswerKind {
            request: self.code,
            response,
            held: self.was_held,
            oneway: self.oneway,
        }
    }
}

impl Request {
    /// How to answer it.
    #[must_use]
    pub fn reply_to(&self) -> ReplyTo {
        ReplyTo {
            origin: self.origin,
            opaque: self.frame.opaque(),
            serialize: self.frame.serialize(),
            oneway: self.frame.is_oneway(),
            code: self.code(),
            arrived: self.arrived,
            was_held: self.was_held,
        }
    }

    /// Its code.
    #[must_use]
    pub fn code(&self) -> RequestCode {
        self.frame.request_code()
    }
}
