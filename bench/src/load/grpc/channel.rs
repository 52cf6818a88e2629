//! A client's session with a proxy, which can be reopened after a failure.
//!
//! Apache's proxy serves a consumer only after it has sent its settings, and only while it sends heartbeats.

use super::connection::{CallError, Connection, take_message};
use super::wire::{HeartbeatRequest, NotifyClientTerminationRequest, Settings, TelemetryCommand};
use crate::error::Error;
use crate::load::channel::PAUSE;
use bytes::Bytes;
use prost::Message;
use runtime::Instant;
use runtime::sync::Semaphore;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// The time allowed to begin or end a session. The first call to a new JVM takes seconds.
const SESSION_LIMIT: Duration = Duration::from_secs(10);
/// How long an unprocessed call is retried. It is less than a run's grace period, so that the report has the cause.
const RETRY_LIMIT: Duration = Duration::from_secs(5);
/// The official clients use the same interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// One producer or consumer, as the proxy sees it.
#[derive(Debug)]
pub(crate) struct Channel {
    proxy: String,
    settings: Settings,
    connection: RefCell<Rc<Connection>>,
    /// Several tasks can share a channel, and only one of them may begin the next session.
    reopening: Semaphore,
}

impl Channel {
    pub(super) async fn open(proxy: &str, settings: Settings) -> Result<Channel, Error> {
        Ok(Channel {
            connection: RefCell::new(connect(proxy, &settings).await?),
            proxy: proxy.to_owned(),
            settings,
            reopening: Semaphore::new(1),
        })
    }

    /// Makes a call that has one response.
    pub(super) async fn unary<R: Message + Default>(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<R, CallError> {
        take_message(&mut self.call(method, request).await?)
    }

    /// Like [`Connection::call`], but retries an unprocessed call on the next connection.
    pub(super) async fn call(&self, method: &'static str, request: &impl Message) -> Result<Bytes, CallError> {
        let mut deadline = None;
        loop {
            match self.connection().call(method, request).await {
                Err(CallError::Unprocessed) => {}
                result => return result,
            }
            let now = Instant::now();
            let until = *deadline.get_or_insert(now + RETRY_LIMIT);
            // Another task may be reconnecting, with a later deadline.
            if now >= until || !runtime::timeout(until - now, self.reopen(until)).await.unwrap_or(false) {
                return Err(CallError::Unprocessed);
            }
        }
    }

    fn connection(&self) -> Rc<Connection> {
        Rc::clone(&self.connection.borrow())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.connection.borrow().is_closed()
    }

    /// Reconnects if the connection is closed, retrying until `until`. Returns whether it is open.
    pub(crate) async fn reopen(&self, until: Instant) -> bool {
        let _permit = self.reopening.acquire().await;
        while self.is_closed() && Instant::now() < until {
            match Box::pin(connect(&self.proxy, &self.settings)).await {
                Ok(connection) => *self.connection.borrow_mut() = connection,
                Err(_refused) => runtime::sleep(PAUSE).await,
            }
        }
        !self.is_closed()
    }

    /// Ends the session. If that fails, the session expires later.
    pub(crate) async fn close(&self) {
        let (connection, group) = (self.connection(), self.settings.group());
        let request = NotifyClientTerminationRequest { group };
        let _ended = runtime::timeout(SESSION_LIMIT, connection.call("NotifyClientTermination", &request)).await;
    }
}

async fn connect(proxy: &str, settings: &Settings) -> Result<Rc<Connection>, Error> {
    let why = match runtime::timeout(SESSION_LIMIT, begin_session(proxy, settings.clone())).await {
        Ok(Ok(connection)) => return Ok(connection),
        Ok(Err(error)) => error.to_string(),
        Err(_late) => format!("timed out after {SESSION_LIMIT:?}"),
    };
    let address = proxy.to_owned();
    Err(Error::NoSession { address, why })
}

async fn begin_session(proxy: &str, settings: Settings) -> Result<Rc<Connection>, CallError> {
    let heartbeat = HeartbeatRequest {
        group: settings.group(),
        client_type: settings.client_type,
    };
    let mut connection = Connection::open(proxy).await?;
    connection
        .open_stream("Telemetry", &TelemetryCommand { settings })
        .await?;
    let connection = Rc::new(connection);
    let in_use = Rc::downgrade(&connection);
    runtime::spawn(async move {
        loop {
            runtime::sleep(HEARTBEAT_INTERVAL).await;
            let Some(connection) = in_use.upgrade() else { return };
            // If a failure matters, the sends and receives report it.
            let _response = connection.call("Heartbeat", &heartbeat).await;
        }
    });
    Ok(connection)
}
