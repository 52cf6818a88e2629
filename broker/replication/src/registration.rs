//! Registers this broker and its topics with every name server.
//!
//! Each name server has its own task (`link`), so an unresponsive one does not delay the others. On a new connection
//! the task registers all topics, page by page, and afterwards only those that change (`session`).
//!
//! A request every registerNameServerPeriod keeps the routes alive: a name server drops a broker after four missed
//! periods, or when its connection breaks. The broker detects a broken connection too, and retries every
//! brokerHeartbeatInterval. Otherwise the period is the only timer. With enableSlaveActingMaster the broker also sends
//! heartbeats, as RocketMQ does, so that a stalled master is replaced after brokerNotActiveTimeoutMillis.

mod link;
mod session;

use crate::dns_lookup::DnsLookup;
use crate::name_server_requests::{heartbeat_timeout_ms, members};
use crate::registration_status::{RegistrationStatus, State};
use crate::replica::Replica;
use bytes::Bytes;
use link::Link;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::{BrokerHeartbeatRequest, UnregisterBrokerRequest};
use protocol::request_code::RequestCode;
use remoting::{CloseReason, Connection, Handler, NoRequests, RpcClient};
use runtime::JoinHandle;
use runtime::sync::Notify;
use shard::control::Control;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Timeout for unregistering, so that an unreachable name server does not delay the shutdown.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the first registration round may delay the "boot success" message if a name server does not respond.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(3);

/// The broker's registration with its name servers. Runs on core 0.
#[derive(Debug)]
pub struct Registration {
    replica: Rc<Replica>,
    control: Rc<Control>,
    rpc: RpcClient,
    /// The link to each name server, by address.
    links: RefCell<BTreeMap<String, RunningLink>>,
    /// The resolved name server addresses. Empty unless fetchNameSrvAddrByDnsLookup is set.
    dns: DnsLookup,
    /// The number of the newest request that the links have received.
    requested: Cell<u64>,
    first: Notify,
    /// Notified when a connection to a name server closes.
    disconnected: Rc<Notify>,
}

type RunningLink = (Rc<Link>, JoinHandle<()>);

/// Detects closed connections to name servers.
struct DisconnectHandler {
    disconnected: Rc<Notify>,
}

impl Handler for DisconnectHandler {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        NoRequests.on_request(connection, request);
    }

    fn on_close(&self, _connection: &Rc<Connection>, _reason: &CloseReason) {
        self.disconnected.notify_waiters();
    }
}

/// Starts the tasks that keep the broker registered.
#[must_use]
pub fn start(replica: &Rc<Replica>, control: &Rc<Control>) -> Rc<Registration> {
    let disconnected = Rc::new(Notify::new());
    let handler = DisconnectHandler {
        disconnected: Rc::clone(&disconnected),
    };
    let registration = Rc::new(Registration {
        replica: Rc::clone(replica),
        control: Rc::clone(control),
        rpc: RpcClient::new(replica.connections.clone(), Rc::new(handler)),
        links: RefCell::default(),
        requested: Cell::new(0),
        dns: DnsLookup::default(),
        first: Notify::new(),
        disconnected,
    });
    runtime::spawn(Rc::clone(&registration).run());
    if replica.settings().config.address_server().is_some() {
        runtime::spawn(Rc::clone(&registration).follow_address_server());
    }
    if replica.settings().config.enable_slave_acting_master {
        runtime::spawn(Rc::clone(&registration).send_heartbeats());
    }
    registration
}

impl Registration {
    /// Waits until the first registration with every name server has completed or timed out.
    pub async fn first_round(&self) {
        let _elapsed = runtime::timeout(FIRST_ROUND_TIMEOUT, self.first.notified()).await;
    }

    /// Unregisters from all name servers, so that clients switch to other brokers.
    pub async fn unregister(self: &Rc<Self>) {
        self.status().unregistered.set(true);
        self.update_links(&[]);
        self.report_progress();
        let settings = self.replica.settings();
        let unregister = self.name_servers().into_iter().map(|address| {
            let rpc = self.rpc.clone();
            let header = UnregisterBrokerRequest {
                broker_name: settings.config.broker_name.clone(),
                broker_addr: settings.broker_address.clone(),
                cluster_name: settings.config.broker_cluster_name.clone(),
                broker_id: self.replica.advertised_broker_id(),
            };
            runtime::spawn(async move {
                let fill = |out: &mut protocol::header_writer::HeaderWriter<'_>| header.encode(out);
                let outcome = rpc
                    .invoke(
                        &address,
                        RequestCode::UNREGISTER_BROKER,
                        fill,
                        Bytes::new(),
                        UNREGISTER_TIMEOUT,
                    )
                    .await;
                if let Err(error) = outcome {
                    tracing::warn!(name_server = address, %error, "failed to unregister from the name server");
                }
                // A name server may apply an earlier registration after this request. Closing removes that one too.
                rpc.disconnect(&address);
            })
        });
        let tasks: Vec<_> = unregister.collect();
        for one in tasks {
            let _ended = one.await;
        }
    }

    fn name_servers(&self) -> Vec<String> {
        self.dns.expand(self.replica.settings().config.name_servers())
    }

    fn status(&self) -> &RegistrationStatus {
        &self.replica.coordination().registration_status
    }

    /// Repeats the DNS lookup and registers with newly discovered name servers.
    async fn follow_dns(self: Rc<Self>) {
        loop {
            runtime::sleep(self.replica.settings().name_server_lookup_interval()).await;
            let before = self.name_servers();
            self.dns.refresh(&self.replica.settings().config.name_servers()).await;
            if self.name_servers() != before {
                self.control.pending_registration.request();
            }
        }
    }

    /// Registers with the name servers that the address server lists. Ends when namesrvAddr is set.
    async fn follow_address_server(self: Rc<Self>) {
        while let Some(server) = self.replica.settings().config.address_server() {
            let before = self.name_servers();
            self.replica.settings().config.fetch_name_servers().await;
            if self.name_servers() != before {
                tracing::info!(addresses = self.name_servers().join(";"), "using these name servers");
                self.control.pending_registration.request();
            }
            server.pause().await;
        }
    }

    /// Passes each registration request on to the links.
    async fn run(self: Rc<Self>) {
        if self.replica.settings().config.fetch_namesrv_addr_by_dns_lookup {
            self.dns.refresh(&self.replica.settings().config.name_servers()).await;
            runtime::spawn(Rc::clone(&self).follow_dns());
        }
        let pending = &self.control.pending_registration;
        loop {
            self.requested.set(pending.begin());
            let topics = Rc::new(pending.take_topics());
            if !self.status().unregistered.get() {
                self.update_links(&self.name_servers());
            }
            for (link, _task) in self.links.borrow().values() {
                link.request(self.requested.get(), &topics);
            }
            drop(topics);
            self.report_progress();
            pending.wait_for_request().await;
        }
    }

    /// Starts a link for each new name server, and stops the links of all that are not in `addresses`.
    fn update_links(self: &Rc<Self>, addresses: &[String]) {
        let mut links = self.links.borrow_mut();
        for (address, (_link, task)) in links.extract_if(.., |address, _link| !addresses.contains(address)) {
            task.abort();
            self.status().remove(&address);
        }
        for address in addresses {
            links.entry(address.clone()).or_insert_with(|| {
                self.status().set(address, State::Starting);
                let link = Rc::new(Link::new(address.clone()));
                (Rc::clone(&link), runtime::spawn(link.run(Rc::clone(self))))
            });
        }
    }

    /// Releases the requests that wait for changes which the links have handled.
    fn report_progress(&self) {
        let links = self.links.borrow();
        let states = || {
            links
                .iter()
                .map(|(address, (link, _task))| (link, self.status().get(address)))
        };
        // A failing or stalled name server delays no request while another one works.
        let any_works = states().any(|(link, state)| state == Some(State::Registered) && !link.is_stalled());
        let fails = |link: &Link, state: &Option<State>| link.is_stalled() || matches!(state, Some(State::Failed(_)));
        let awaited = states().filter(|(link, state)| !(any_works && fails(link, state)));
        let handled = awaited.map(|(link, _state)| link.handled()).min();
        self.control
            .pending_registration
            .finish(handled.unwrap_or(self.requested.get()));
        if self.replica.is_fenced() || states().all(|(_link, state)| state != Some(State::Starting)) {
            self.first.notify_one();
        }
    }

    /// Sends periodic heartbeats to the name servers.
    async fn send_heartbeats(self: Rc<Self>) {
        loop {
            let settings = self.replica.settings();
            let config = &settings.config;
            runtime::sleep(Duration::from_millis(config.broker_heartbeat_interval_ms)).await;
            let header = BrokerHeartbeatRequest {
                cluster_name: config.broker_cluster_name.clone(),
                broker_addr: settings.broker_address.clone(),
                broker_name: config.broker_name.clone(),
                broker_id: Some(self.replica.advertised_broker_id()),
                heartbeat_timeout_mills: Some(heartbeat_timeout_ms(config)),
                epoch: None,
                max_offset: None,
                confirm_offset: None,
                election_priority: None,
            };
            for address in self.name_servers() {
                // Without a connection, the next registration opens one and serves as the heartbeat.
                if self.rpc.open_connection(&address).is_some() {
                    let fill = |out: &mut protocol::header_writer::HeaderWriter<'_>| header.encode(out);
                    let sent = self
                        .rpc
                        .notify(&address, RequestCode::BROKER_HEARTBEAT, fill, Bytes::new())
                        .await;
                    if let Err(error) = sent {
                        tracing::debug!(name_server = address, %error, "failed to send a heartbeat");
                    }
                }
            }
        }
    }
}

/// Waits until no reachable name server has this broker as the master of its group.
pub(crate) async fn await_new_master(replica: &Replica, rpc: &RpcClient) {
    let settings = replica.settings();
    let is_master = |members: BTreeMap<i64, String>| members.get(&0) == Some(&settings.broker_address);
    for address in settings.config.name_servers() {
        while is_master(members(&settings, rpc, &address, UNREGISTER_TIMEOUT).await) {
            runtime::sleep(ROUTE_POLL_INTERVAL).await;
        }
    }
}
