//! Routes a request from its connection to its home core and handler, as [`request_table`] specifies.

use crate::core::Core;
use crate::handlers::{self, static_topics};
use crate::serving::broker_names::BrokerNames;
use crate::serving::core_loads::CoreLoads;
use crate::serving::request_table::{self, Home, OnSlave, Row};
use crate::serving::{admission, forwarding, send_quotas};
use auth::{Peer, Principal};
use config::FlushDiskType;
use metadata::error::Error;
use protocol::access::Access;
use protocol::frame::Frame;
use protocol::model::{PhysicalOffset, QueueId, ShardId, java_hash, names};
use protocol::request_code::{RequestCode, RequestKind};
use remoting::{CloseReason, Connection, ConnectionId, Handler};
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use shard::context::PerCore;
use shard::map::CONTROL_CORE;
use shard::requests::{Origin, Request, RequestData, RequestMemory};
use shard::response::Response;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// Receives the requests on a core's connections.
#[derive(Debug)]
pub(crate) struct Service {
    core: Rc<Core>,
    port: Port,
    /// Maps each connection opened by a proxy to the client whose traffic it relays.
    relayed: RefCell<HashMap<ConnectionId, Peer>>,
    broker_names: BrokerNames,
    loads: Arc<CoreLoads>,
}

/// What the port of a connection means for its requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Port {
    pub(crate) is_vip: bool,
    /// See [`Origin::listener_port`].
    pub(crate) listener: Option<u16>,
}

impl Service {
    /// Creates the service for one port.
    #[must_use]
    pub(crate) fn new(core: &Rc<Core>, port: Port, broker_names: BrokerNames, loads: &Arc<CoreLoads>) -> Rc<Service> {
        Rc::new(Service {
            core: Rc::clone(core),
            loads: Arc::clone(loads),
            port,
            relayed: RefCell::new(hash_map()),
            broker_names,
        })
    }

    fn peer_of(&self, connection: &Connection) -> Peer {
        let relayed = self.relayed.borrow().get(&connection.id()).copied();
        relayed.unwrap_or_else(|| connection.peer().ip().into())
    }

    /// Records which client a proxy connection relays. Only the first announcement is accepted, because a later one
    /// could come from the client itself.
    fn note_relay(&self, connection: &Connection, announcement: &Frame) {
        let (guard, rights) = (&self.core.settings().guard, &self.core.tables.borrow().acl);
        let peer = guard.relayed_peer(rights, announcement, connection.peer().ip().into());
        self.relayed.borrow_mut().entry(connection.id()).or_insert(peer);
    }
}

impl Handler for Service {
    fn on_request(&self, connection: &Rc<Connection>, frame: Frame) {
        let row = request_table::row_of(frame.request_code());
        let held = row.is_some_and(|row| row.held);
        let mut request = Box::new(RequestData {
            origin: Origin {
                core: self.core.index,
                connection: connection.id(),
                peer: connection.peer(),
                counted: !held,
                is_gathered: false,
                is_vip: self.port.is_vip,
                listener_port: self.port.listener,
            },
            memory: RequestMemory::of(connection, row.is_some_and(|row| row.polls)),
            frame,
            arrived: Instant::now(),
            chosen_queue: None,
            logical: None,
            principal: Principal::anonymous(connection.peer().ip()),
            access: row.map_or(&Access::Open, |row| &row.access),
            was_held: false,
        });
        if held {
            connection.finish_request();
        }
        if let Some(row) = row {
            if let Err(error) = admission::admit(&self.core, row, &mut request, self.peer_of(connection)) {
                return self.core.refuse(&request.reply_to(), &error);
            }
            connection.recognize();
            if let Err(error) = self.broker_names.check(&self.core, row, &request) {
                return self.core.refuse(&request.reply_to(), &error);
            }
            if row.marks_tool {
                self.core.tool_connections.borrow_mut().insert(connection.id());
            }
            if self.core.quotas.in_use() {
                match send_quotas::admit(&self.core, request) {
                    Some(admitted) => request = admitted,
                    None => return,
                }
            }
            if self.core.map.shards().get() > 1 && is_quick_send(&self.core, row, &request) {
                request.origin.is_gathered = true;
                connection.gather();
            }
        } else if request.code() == RequestCode::RELAY_CLIENT {
            self.note_relay(connection, &request.frame);
            let checks = self.peer_of(connection).checks();
            let response = Response::success().with_fields(move |out| out.put(auth::Checks::FIELD, checks.name()));
            return response.send(&self.core, &request.reply_to());
        }
        match row {
            Some(row) if !(held && self.port.is_vip) => proceed(&self.core, row, request),
            _ => {
                let denied = row.and_then(|row| (row.check)(&self.core, &request).err());
                let error = denied.unwrap_or(Error::NotSupported(request.code()));
                self.core.refuse(&request.reply_to(), &error);
            }
        }
    }

    fn on_close(&self, connection: &Rc<Connection>, _reason: &CloseReason) {
        let (core, id) = (self.core.index, connection.id());
        self.loads.remove(core);
        self.relayed.borrow_mut().remove(&id);
        self.core.tool_connections.borrow_mut().remove(&id);
        self.broker_names.forget(id);
        self.core.run_on(CONTROL_CORE, move |control| {
            handlers::clients::disconnected(control, core, id)
        });
    }
}

/// Whether the response to a request is that of a send, and waits for neither a sync nor another broker.
fn is_quick_send(core: &Core, row: &Row, request: &Request) -> bool {
    if !matches!(row.kind, RequestKind::Send | RequestKind::Batch) || request.frame.is_oneway() || core.is_slave() {
        return false;
    }
    let settings = core.settings();
    settings.slave_rule.is_none() && settings.config.flush_disk_type == FlushDiskType::AsyncFlush
}

/// Continues with an admitted request, unless the broker is handing over or stopping.
pub(crate) fn proceed(core: &Rc<Core>, row: &'static Row, request: Request) {
    let gate = &core.replica.gate;
    // Monitoring continues during a handover.
    if gate.is_open() || (matches!(row.access, Access::Cluster(_)) && row.on_slave != OnSlave::MastersOnly) {
        send_to(core, row, request);
    } else {
        gate.hold(core, request);
    }
}

/// Routes a request to its home core and runs it there.
pub(crate) fn route(core: &Rc<Core>, request: Request) {
    match request_table::row_of(request.code()) {
        Some(row) => send_to(core, row, request),
        None => core.refuse(&request.reply_to(), &Error::NotSupported(request.code())),
    }
}

fn send_to(core: &Rc<Core>, row: &Row, mut request: Request) {
    if core.tables.borrow().has_static_topics() || core.is_slave() {
        match static_topics::intercept(core, request, row.action(), row.check) {
            Some(ordinary) => request = ordinary,
            None => return,
        }
    }
    let home = home_core(core, row, &request);
    if home == core.index {
        forwarding::serve(core, row, request);
    } else {
        core.forward(home, request);
    }
}

/// The core on which a request runs. A request without a valid queue or offset runs on the control core, where its
/// handler reports the error.
fn home_core(core: &Core, row: &Row, request: &Request) -> usize {
    if core.map.cores() == 1 {
        return core.index;
    }
    let shard = match row.home {
        Home::Queue(topic, queue_id) => queue_home(core, request, topic, queue_id),
        Home::AnyQueue => any_queue_home(core, request),
        Home::FirstQueue(field) => {
            let topic = request.frame.ext().get(field);
            topic.map(|topic| core.map.home(&topic.to_cow(), QueueId::ZERO))
        }
        Home::Record(field) => record_home(core, request, field),
        Home::Here => return core.index,
        Home::Control => None,
    };
    shard.map_or(CONTROL_CORE, |shard| core.map.core_of(shard))
}

fn queue_home(core: &Core, request: &Request, topic_field: &str, queue_field: &str) -> Option<ShardId> {
    let topic = request.frame.ext().get(topic_field)?;
    let named = request.frame.ext().number::<i64>(queue_field)?;
    let named = || QueueId::from_wire(i32::try_from(named).ok()?);
    Some(core.map.home(&topic.to_cow(), request.chosen_queue.or_else(named)?))
}

fn any_queue_home(core: &Core, request: &Request) -> Option<ShardId> {
    let text = |name| Some(request.frame.ext().get(name)?.into_cow());
    let topic = text("topic")?;
    let is_lite = request.code() == RequestCode::NOTIFICATION
        && request
            .frame
            .ext()
            .get("isLiteConsumer")
            .is_some_and(|value| value.to_cow().eq_ignore_ascii_case("true"));
    let queue_id = match QueueId::from_wire(request.frame.ext().number("queueId")?) {
        // Lite subscriptions are on the core of the first queue, and an LMQ has no other.
        _ if is_lite || topic.starts_with(names::LMQ_PREFIX) => QueueId::ZERO,
        Some(named) => named,
        // Held pops must stay on one core, so this cannot depend on the topic's queue count.
        None => QueueId::from_wire(java_hash(&text("consumerGroup")?) & i32::MAX)?,
    };
    Some(core.map.home(&topic, queue_id))
}

fn record_home(core: &Core, request: &Request, field: &str) -> Option<ShardId> {
    let offset = request.frame.ext().get(field)?;
    core.map
        .shard_at(PhysicalOffset::from_wire(offset.to_cow().parse().ok()?)?)
}

/// Runs a request on this core, which is its home core.
pub(crate) fn run_here(core: &Rc<Core>, request: Request) {
    let _serving = request.code().name().map(runtime::stalls::serving);
    match request_table::row_of(request.code()) {
        Some(row) => forwarding::serve(core, row, request),
        None => core.refuse(&request.reply_to(), &Error::NotSupported(request.code())),
    }
}
