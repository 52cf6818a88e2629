//! One connection to a broker that is made again when it breaks.

use crate::error::Error;
use client::{Client, environment};
use remoting::{Connection, Connections, Limits, NoRequests};
use runtime::Instant;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// How long connecting may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Between two attempts to connect again.
const PAUSE: Duration = Duration::from_millis(50);

/// Bounds for a load generator: what a stalled server does not read waits here, and is measured.
fn limits() -> Limits {
    Limits {
        output_max: 1 << 30,
        stall: Duration::from_secs(24 * 3600),
        ..Limits::default()
    }
}

/// A client that signs if the environment has credentials.
///
/// # Errors
/// When no name server is given.
pub fn client(namesrv: &str) -> Result<Client, Error> {
    let client = Client::new(namesrv)?;
    if let Some(credentials) = environment::credentials() {
        client.sign_as(credentials);
    }
    Ok(client)
}

/// No connections yet, to brokers; they sign as [`client`] does.
#[must_use]
pub fn connections() -> Connections {
    Connections::new(limits()).signing(environment::credentials())
}

/// A connection and where it leads to.
#[derive(Debug)]
pub struct Lane {
    address: SocketAddr,
    connections: Connections,
    connection: RefCell<Rc<Connection>>,
}

impl Lane {
    /// A new connection.
    ///
    /// # Errors
    /// [`Error::BadAddress`] and [`Error::NoConnection`].
    pub async fn open(connections: &Connections, address: &str) -> Result<Lane, Error> {
        let socket = address.parse().map_err(|error| Error::BadAddress {
            address: address.to_owned(),
            error,
        })?;
        let connection = connect(connections, socket).await?;
        Ok(Lane {
            address: socket,
            connections: connections.clone(),
            connection: RefCell::new(connection),
        })
    }

    /// The connection as it is now.
    #[must_use]
    pub fn connection(&self) -> Rc<Connection> {
        Rc::clone(&self.connection.borrow())
    }

    /// Whether it is broken.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.connection.borrow().is_closed()
    }

    /// Makes the connection again if it is broken, trying until `until`. Whether there is one.
    pub async fn reopen(&self, until: Instant) -> bool {
        while self.is_closed() && Instant::now() < until {
            match connect(&self.connections, self.address).await {
                // Of several tasks that share the lane, one makes the connection that all use.
                Ok(connection) if self.is_closed() => *self.connection.borrow_mut() = connection,
                Ok(_second) => {}
                Err(_refused) => runtime::sleep(PAUSE).await,
            }
        }
        !self.is_closed()
    }
}

/// A fixed number of connections per broker, which queues share in turn.
#[derive(Debug)]
pub struct Lanes {
    connections: Connections,
    per_broker: usize,
    assigned: usize,
    open: BTreeMap<(String, usize), Rc<Lane>>,
}

impl Lanes {
    /// Connections are opened when they are first needed.
    #[must_use]
    pub fn new(per_broker: usize) -> Lanes {
        Lanes {
            connections: connections(),
            per_broker: per_broker.max(1),
            assigned: 0,
            open: BTreeMap::new(),
        }
    }

    /// The connection for the next queue, which is on the broker at `address`.
    ///
    /// # Errors
    /// As [`Lane::open`].
    pub async fn next(&mut self, address: &str) -> Result<Rc<Lane>, Error> {
        let key = (address.to_owned(), self.assigned % self.per_broker);
        self.assigned += 1;
        if let Some(lane) = self.open.get(&key) {
            return Ok(Rc::clone(lane));
        }
        let lane = Rc::new(Lane::open(&self.connections, address).await?);
        self.open.insert(key, Rc::clone(&lane));
        Ok(lane)
    }
}

async fn connect(connections: &Connections, address: SocketAddr) -> Result<Rc<Connection>, Error> {
    let no_connection = |why: String| Error::NoConnection {
        address: address.to_string(),
        why,
    };
    let attempt = runtime::timeout(CONNECT_LIMIT, connections.connect(address, Rc::new(NoRequests))).await;
    match attempt {
        Ok(connected) => connected.map_err(|error| no_connection(error.to_string())),
        Err(_late) => Err(no_connection(format!("no answer within {CONNECT_LIMIT:?}"))),
    }
}
