//! Requests to the client port of one server.
//!
//! A slave keeps the address of a master that has exited, and another group can reuse it. An address therefore proves
//! nothing, so the group is verified on each new connection, before any other request.

use bytes::Bytes;
use protocol::body::properties_text;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, RequestError, RpcClient};
use runtime::sync::Semaphore;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// A server, and the replica group that it must belong to.
#[derive(Debug)]
pub struct Peer {
    pub(crate) address: String,
    rpc: RpcClient,
    broker_name: Option<String>,
    verified: RefCell<Weak<Connection>>,
    /// Makes concurrent requests share one verification.
    verifying: Semaphore,
}

impl Peer {
    /// A broker of the group `broker_name`, RingMQ's or Apache's.
    pub(crate) fn in_group(rpc: &RpcClient, address: &str, broker_name: &str) -> Peer {
        Peer {
            broker_name: Some(broker_name.to_owned()),
            ..Peer::unverified(rpc, address)
        }
    }

    pub(crate) fn unverified(rpc: &RpcClient, address: &str) -> Peer {
        Peer {
            address: address.to_owned(),
            rpc: rpc.clone(),
            broker_name: None,
            verified: RefCell::default(),
            verifying: Semaphore::new(1),
        }
    }

    /// Returns the connection, which is opened and verified if necessary. `limit` applies to the verification.
    ///
    /// # Errors
    /// The server is unreachable, does not return its configuration, or belongs to another group.
    pub async fn connection(&self, limit: Duration) -> Result<Rc<Connection>, RequestError> {
        let connection = self.rpc.connection(&self.address).await?;
        let _permit = self.verifying.acquire().await;
        if let Some(broker_name) = &self.broker_name
            && self.verified.borrow().as_ptr() != Rc::as_ptr(&connection)
        {
            let response = connection.invoke(RequestCode::GET_BROKER_CONFIG, |_none| {}, Bytes::new(), limit);
            self.verify(&response.await?, broker_name)?;
            self.verified.replace(Rc::downgrade(&connection));
        }
        Ok(connection)
    }

    /// Sends a request and waits for the response. `limit` includes the time to connect.
    ///
    /// # Errors
    /// Those of [`Peer::connection`], or no response arrives.
    pub async fn invoke(
        &self,
        code: RequestCode,
        fill: impl FnOnce(&mut HeaderWriter<'_>),
        body: Bytes,
        limit: Duration,
    ) -> Result<Frame, RequestError> {
        let work = async { self.connection(limit).await?.request(code, fill, body)?.await };
        let response = runtime::timeout(limit, work).await;
        response.unwrap_or(Err(RequestError::TimedOut { limit }))
    }

    pub(crate) fn disconnect(&self) {
        self.rpc.disconnect(&self.address);
    }

    fn verify(&self, response: &Frame, broker_name: &str) -> Result<(), RequestError> {
        let code = response.response_code();
        let cause = if code != ResponseCode::SUCCESS {
            let remark = response.remark().unwrap_or_default();
            format!("it responded to GET_BROKER_CONFIG with {code}: {remark}")
        } else if let Some(other) = other_group(&String::from_utf8_lossy(response.body()), broker_name) {
            format!("that broker has brokerName={other}, not {broker_name}")
        } else {
            return Ok(());
        };
        // A name or a port forwarder may lead the next connection to the right broker.
        self.disconnect();
        let address = self.address.clone();
        Err(RequestError::Connect { address, cause })
    }
}

/// Returns the `brokerName` in a response to GET_BROKER_CONFIG, if it differs from `broker_name`.
///
/// Apache 5.0.0 omits a name that is not in its configuration file. Its address is then the only evidence.
pub(crate) fn other_group<'a>(config: &'a str, broker_name: &str) -> Option<&'a str> {
    const KEY: &str = "brokerName=";
    let line = config.lines().find(|line| line.starts_with(KEY))?;
    // RingMQ escapes the value, and Apache does not.
    let is_escaped_name = properties_text::parse(line)
        .iter()
        .any(|entry| entry.value == broker_name);
    line.strip_prefix(KEY)
        .filter(|name| name.trim() != broker_name && !is_escaped_name)
}
