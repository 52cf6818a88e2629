//! A client's session with a proxy, which can be reopened after a failure.
//!
//! Apache's proxy serves a consumer only after it has sent its settings, and only while it sends heartbeats.

use super::connection::{CallError, Connection};
use super::wire::{HeartbeatRequest, NotifyClientTerminationRequest, Settings, TelemetryCommand};
use crate::channel::PAUSE;
use crate::error::Error;
use runtime::Instant;
use runtime::sync::Semaphore;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// The time allowed to begin or end a session. The first call to a new JVM takes seconds.
const SESSION_LIMIT: Duration = Duration::from_secs(10);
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

    pub(super) fn connection(&self) -> Rc<Connection> {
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
    let connection = Rc::new(Connection::open(proxy).await?);
    let telemetry = connection
        .open_stream("Telemetry", &TelemetryCommand { settings })
        .await?;
    let in_use = Rc::downgrade(&connection);
    runtime::spawn(async move {
        let _open = telemetry;
        loop {
            runtime::sleep(HEARTBEAT_INTERVAL).await;
            let Some(connection) = in_use.upgrade() else { return };
            // If a failure matters, the sends and receives report it.
            let _response = connection.call("Heartbeat", &heartbeat).await;
        }
    });
    Ok(connection)
}
