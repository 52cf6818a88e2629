//! Connections to brokers that can be reopened after a failure, and a pool of them.

use crate::error::Error;
use client::{Admin, Client, RouteQueue, environment};
use protocol::body::group::SubscriptionGroupConfig;
use remoting::{Connection, Connections, Limits, NoRequests};
use runtime::Instant;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// The pause between reconnection attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

/// Returns high limits, so that requests to a stalled server queue up in the client and are included in the latency.
fn limits() -> Limits {
    Limits {
        output_max: 1 << 30,
        stall: Duration::from_secs(24 * 3600),
        ..Limits::default()
    }
}

/// Creates a client that signs its requests if the environment has credentials.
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

/// Creates an empty set of broker connections that sign their requests as [`client`] does.
#[must_use]
pub fn connections() -> Connections {
    Connections::new(limits()).signing(environment::credentials())
}

/// A connection to one broker that can be reopened.
#[derive(Debug)]
pub struct Channel {
    address: String,
    connections: Connections,
    connection: RefCell<Rc<Connection>>,
}

impl Channel {
    /// Connects to the broker at `address`.
    ///
    /// # Errors
    /// [`Error::NoConnection`].
    pub async fn open(connections: &Connections, address: &str) -> Result<Channel, Error> {
        let connection = connect(connections, address).await?;
        Ok(Channel {
            address: address.to_owned(),
            connections: connections.clone(),
            connection: RefCell::new(connection),
        })
    }

    /// Returns the current connection.
    #[must_use]
    pub fn connection(&self) -> Rc<Connection> {
        Rc::clone(&self.connection.borrow())
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.connection.borrow().is_closed()
    }

    /// Reconnects if the connection is closed, retrying until `until`. Returns whether it is open.
    pub async fn reopen(&self, until: Instant) -> bool {
        while self.is_closed() && Instant::now() < until {
            match connect(&self.connections, &self.address).await {
                // Several tasks can share a channel. The first new connection wins.
                Ok(connection) if self.is_closed() => *self.connection.borrow_mut() = connection,
                Ok(_second) => {}
                Err(_refused) => runtime::sleep(PAUSE).await,
            }
        }
        !self.is_closed()
    }
}

/// A fixed number of connections per broker, assigned to queues round-robin.
#[derive(Debug)]
pub struct ChannelPool {
    connections: Connections,
    per_broker: usize,
    assigned: usize,
    open: BTreeMap<(String, usize), Rc<Channel>>,
}

impl ChannelPool {
    /// Creates an empty pool. Connections are opened on first use.
    #[must_use]
    pub fn new(per_broker: usize) -> ChannelPool {
        ChannelPool {
            connections: connections(),
            per_broker: per_broker.max(1),
            assigned: 0,
            open: BTreeMap::new(),
        }
    }

    /// Returns the channel for the next queue of the broker at `address`.
    ///
    /// # Errors
    /// Same as [`Channel::open`].
    pub async fn next(&mut self, address: &str) -> Result<Rc<Channel>, Error> {
        let key = (address.to_owned(), self.assigned % self.per_broker);
        self.assigned += 1;
        if let Some(channel) = self.open.get(&key) {
            return Ok(Rc::clone(channel));
        }
        let channel = Rc::new(Channel::open(&self.connections, address).await?);
        self.open.insert(key, Rc::clone(&channel));
        Ok(channel)
    }
}

async fn connect(connections: &Connections, address: &str) -> Result<Rc<Connection>, Error> {
    let no_connection = |why: String| Error::NoConnection {
        address: address.to_owned(),
        why,
    };
    let attempt = async {
        let peer = remoting::address::resolve(address).await?;
        connections.connect(peer, Rc::new(NoRequests)).await
    };
    match runtime::timeout(CONNECT_LIMIT, attempt).await {
        Ok(connected) => connected.map_err(|error| no_connection(error.to_string())),
        Err(_late) => Err(no_connection(format!("timed out after {CONNECT_LIMIT:?}"))),
    }
}

/// Returns every readable queue of every topic with its master's address. Creates missing topics.
///
/// # Errors
/// When a request fails, or a topic has no readable queue.
pub async fn all_queues(
    client: &Client,
    options: &crate::options::Options,
) -> Result<Vec<(RouteQueue, String)>, Error> {
    let admin = Admin::new(client);
    let names = options.topic_names();
    let routes = admin.ensure_topics(&names, options.queues).await?;
    crate::monitor::warn_of_missing_masters(&routes);
    let mut queues = Vec::new();
    for (topic, route) in names.into_iter().zip(routes) {
        let before = queues.len();
        queues.extend(route.read_queues.iter().filter_map(|queue| {
            let master = route.master(&queue.broker_name)?;
            Some((queue.clone(), master.to_owned()))
        }));
        if queues.len() == before {
            let wanted = "readable";
            return Err(Error::NoQueue { topic, wanted });
        }
    }
    Ok(queues)
}

/// Creates consumer groups on the masters of `queues`, which often have `autoCreateSubscriptionGroup=false`. An existing
/// group keeps its settings.
///
/// # Errors
/// When a request fails.
pub async fn create_missing_groups(
    admin: &Admin,
    names: &[String],
    queues: &[(RouteQueue, String)],
) -> Result<(), Error> {
    for master in BTreeSet::from_iter(queues.iter().map(|(_queue, master)| master)) {
        for group_name in missing_groups(admin, master, names).await? {
            let config = SubscriptionGroupConfig {
                group_name,
                ..SubscriptionGroupConfig::default()
            };
            admin.create_group(master, &config).await?;
        }
    }
    Ok(())
}

/// Reads the whole table, because RocketMQ's request for one group creates it.
pub(crate) async fn missing_groups(admin: &Admin, master: &str, names: &[String]) -> Result<Vec<String>, Error> {
    let existing = admin.all_group_config(master).await?.subscription_group_table;
    Ok(names
        .iter()
        .filter(|name| !existing.contains_key(*name))
        .cloned()
        .collect())
}
