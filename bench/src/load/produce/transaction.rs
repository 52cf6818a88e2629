//! Commits transactions as the Java client does: with a one-way request, as soon as the half message is stored.

use bytes::Bytes;
use client::{Decision, Producer, RouteQueue};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::request_code::RequestCode;
use remoting::Connection;
use std::rc::Rc;

/// A transaction that is not committed yet.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) connection: Rc<Connection>,
    pub(super) producer: Producer,
    pub(super) queue: RouteQueue,
}

impl Open {
    /// Commits the transaction. `response` is the broker's response to the half message.
    ///
    /// # Errors
    /// The cause of the failure, as text for the report.
    pub(super) fn commit(self, response: &Frame) -> Result<(), String> {
        let peer = self.connection.peer().to_string();
        let half = Producer::result(&peer, &self.queue, response).map_err(|error| error.to_string())?;
        let end = self.producer.end_of(&half, Decision::Commit);
        let end = end.map_err(|error| error.to_string())?;
        let code = RequestCode::END_TRANSACTION;
        let sent = self.connection.notify(code, |writer| end.encode(writer), Bytes::new());
        sent.map_err(|error| format!("failed to commit a transaction: {error}"))
    }
}
