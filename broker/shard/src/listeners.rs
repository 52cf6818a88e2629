//! The addresses that replace a message's store host for clients that cannot reach it.
//!
//! Some clients send a failed message back to its store host, and tools look up an offset message ID at the host in it.
//! A NAT hides where a client is, so the port of its connection selects the address. Only copies are changed.
//!
//! A message names the broker that returns it, not the one that stored it, which may be gone after a failover. Without
//! controllers, a slave rejects send-backs, so it names its master.

use bytes::{Bytes, BytesMut};
use config::settings::Settings;
use config::split_address;
use protocol::message::id::OffsetMessageId;
use protocol::message::record::{Records, replace_store_hosts};
use remoting::address::split_listeners;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The `host:port` of one broker, by the name of the listener.
pub type Addresses = BTreeMap<String, String>;

/// What DNS and the name servers have reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovered {
    /// The IP addresses of each host name, sorted.
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
    /// The brokers of this replica group, by internal address.
    pub replicas: BTreeMap<String, Addresses>,
    /// The internal address of the last known master.
    pub master: Option<String>,
}

/// An address that clients can reach, in each IP version, because a record keeps its length.
#[derive(Clone, Copy, Debug, Default)]
pub struct Advertised {
    v4: Option<SocketAddr>,
    v6: Option<SocketAddr>,
}

/// The listeners of one core.
#[derive(Debug, Default)]
pub struct Listeners {
    /// Notified when the configuration has changed.
    pub reconfigured: Notify,
    discovered: RefCell<Discovered>,
    by_port: RefCell<BTreeMap<u16, Advertised>>,
    /// The address of this broker, and the advertised addresses of all brokers of the group.
    of_group: RefCell<BTreeSet<SocketAddr>>,
    /// The ports that have had a connection.
    used: RefCell<BTreeSet<u16>>,
    has_moved: Cell<bool>,
}

impl Listeners {
    pub(crate) fn new(settings: &Settings) -> Listeners {
        let listeners = Listeners::default();
        listeners.derive(settings);
        listeners
    }

    pub(crate) fn reconfigure(&self, settings: &Settings) {
        self.derive(settings);
        self.reconfigured.notify_one();
    }

    pub fn set_discovered(&self, settings: &Settings, discovered: Discovered) {
        self.discovered.replace(discovered);
        self.derive(settings);
    }

    fn derive(&self, settings: &Settings) {
        let (config, known) = (&settings.config, self.discovered.borrow());
        let own: BTreeMap<&str, &str> = split_listeners(&config.advertised_listeners).collect();
        let rejects_send_backs = rejects_send_backs(settings);
        let master = known.master.as_ref().filter(|_master| rejects_send_backs);
        let master = master.and_then(|master| known.replicas.get(master));
        let mut by_port = BTreeMap::new();
        for (port, name) in config.listener_ports() {
            let of_master = master.and_then(|master| master.get(&name)).map(String::as_str);
            let address = of_master.or_else(|| own.get(name.as_str()).copied());
            by_port.extend(address.map(|address| (port, Advertised::of(known.resolve(address)))));
        }
        // After `--advertise` or a runtime update, the routes of listenPort have another address than the store too.
        let moved = config.advertised.as_deref().filter(|_address| !rejects_send_backs);
        let moved = moved.filter(|address| known.resolve(address).all(|found| found != settings.store_host));
        by_port.extend(moved.map(|address| (config.listen_port, Advertised::of(known.resolve(address)))));
        self.has_moved.set(moved.is_some());
        self.by_port.replace(by_port);
        let all = known.addresses(settings).flat_map(|address| known.resolve(address));
        // `name_this_broker` puts the store host into the messages of earlier masters.
        self.of_group.replace(all.chain([settings.store_host]).collect());
    }

    /// The address for the clients of a local port. `None` if they get the stored one.
    #[must_use]
    pub fn advertised(&self, port: u16) -> Option<Advertised> {
        self.by_port.borrow().get(&port).copied()
    }

    /// Whether any port has an address of its own.
    #[must_use]
    pub fn are_in_use(&self) -> bool {
        !self.by_port.borrow().is_empty()
    }

    /// Whether routes have another address than stored messages, also for the clients of listenPort.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.has_moved.get()
    }

    /// Whether the host in an offset message ID stands for the host that has stored a record of this log.
    #[must_use]
    pub fn is_same_host(&self, in_id: SocketAddr, stored: SocketAddr) -> bool {
        in_id == stored || self.of_group.borrow().contains(&in_id)
    }

    pub fn note_connection(&self, port: u16) {
        self.used.borrow_mut().insert(port);
    }

    /// The ports that have had a connection on this core.
    #[must_use]
    pub fn used_ports(&self) -> BTreeSet<u16> {
        self.used.borrow().clone()
    }
}

fn rejects_send_backs(settings: &Settings) -> bool {
    settings.assigned_identity.is_none() && settings.starts_as_slave()
}

/// For a client of listenPort that sends failed messages back to their store host: replaces the host of an earlier
/// master, which may be gone. Records are copied only if one has such a host.
#[inline(never)]
pub fn name_this_broker(settings: &Settings, parts: &mut Vec<Bytes>) {
    let mut records = parts.iter().flat_map(|part| Records::new(part).flatten());
    if !rejects_send_backs(settings) && records.any(|record| record.store_host != settings.store_host) {
        *parts = vec![Advertised::of(std::iter::once(settings.store_host)).records(parts)];
    }
}

impl Discovered {
    /// Every `host:port` that this broker and the others of its group advertise.
    pub fn addresses<'a>(&'a self, settings: &'a Settings) -> impl Iterator<Item = &'a str> {
        let own = split_listeners(&settings.config.advertised_listeners).map(|(_name, address)| address);
        let others = self.replicas.values().flat_map(BTreeMap::values);
        own.chain(others.chain(&settings.config.advertised).map(String::as_str))
    }

    fn resolve(&self, address: &str) -> impl Iterator<Item = SocketAddr> {
        split_address(address).into_iter().flat_map(|(host, port)| {
            let named = self.hosts.get(host).into_iter().flatten().copied();
            let all = host.parse().ok().into_iter().chain(named);
            all.map(move |ip| SocketAddr::new(ip, port))
        })
    }
}

impl Advertised {
    fn of(addresses: impl Iterator<Item = SocketAddr>) -> Advertised {
        let mut advertised = Advertised::default();
        for address in addresses {
            match address {
                SocketAddr::V4(_) => advertised.v4.get_or_insert(address),
                SocketAddr::V6(_) => advertised.v6.get_or_insert(address),
            };
        }
        advertised
    }

    /// Whether the host has any IP address.
    #[must_use]
    pub fn is_resolved(self) -> bool {
        self.v4.or(self.v6).is_some()
    }

    /// The address that fits into the field of a stored host.
    #[must_use]
    pub fn fitting(self, stored: SocketAddr) -> Option<SocketAddr> {
        if stored.is_ipv4() { self.v4 } else { self.v6 }
    }

    #[must_use]
    pub fn host(self, stored: SocketAddr) -> SocketAddr {
        self.fitting(stored).unwrap_or(stored)
    }

    /// Translates comma-separated offset message IDs. Any other text stays.
    #[must_use]
    pub fn ids(self, stored: &str) -> String {
        let translate = |text: &str| match OffsetMessageId::decode(text) {
            Ok(mut id) => {
                id.store_host = self.host(id.store_host);
                id.to_string()
            }
            Err(_other) => text.to_owned(),
        };
        stored.split(',').map(translate).collect::<Vec<_>>().join(",")
    }

    /// Returns a translated copy of the records that the parts form together.
    #[must_use]
    pub fn records(self, parts: &[Bytes]) -> Bytes {
        let mut copy = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
        for part in parts {
            copy.extend_from_slice(part);
        }
        replace_store_hosts(&mut copy, |stored| self.host(stored));
        copy.freeze()
    }
}
