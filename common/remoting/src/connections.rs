//! The connection table of one core, and the tasks that serve all its connections.
//!
//! The flusher writes the queued output of each connection once per event loop iteration. The sweeper scans all
//! connections several times within the shortest timeout. For 40,000 connections that takes a millisecond every few
//! seconds, and it needs no per-connection timers.

use crate::balancers::Balancers;
use crate::connection::{self, CloseReason, Connection, ConnectionId, Direction, Gatherings, Handler};
use crate::memory::{Memory, MemorySizes};
use auth::Credentials;
use runtime::sync::Notify;
use runtime::{JoinHandle, TcpStream};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// After this many bytes in one iteration, large output waits for the next. Thousands of large responses would
/// otherwise delay all other tasks for seconds, including the heartbeats of a master.
const FLUSH_BYTES_MAX: usize = 8 << 20;

/// Limits per connection and per core.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The number of connections per core from which incoming ones are refused.
    pub connections_max: usize,
    /// Maximum number of in-flight requests per connection. Reading pauses at the limit.
    pub in_flight_max: usize,
    /// Queued output per connection, in bytes, at which request processing pauses until the peer reads. Reserved
    /// responses do not count.
    pub output_pause: usize,
    /// Like `output_pause`, but the connection is closed above it. Responses to earlier requests can reach it.
    pub output_max: usize,
    /// Maximum length of a received frame, in bytes.
    pub frame_length_max: u32,
    pub memory: Arc<Memory>,
    /// While other connections need its memory, a connection that transfers almost nothing for this long is closed.
    pub stall_under_pressure: Duration,
    /// Time limit for a peer's first request, or for its first authenticated request if `signed` is set.
    pub introduction: Duration,
    /// Maximum number of unauthenticated connections per core. The oldest is closed to admit a new one, so a flood of
    /// silent peers cannot lock out real clients.
    pub strangers_max: usize,
    /// Whether peers must authenticate. The server calls [`Connection::recognize`] once a peer has done so.
    pub signed: bool,
    /// A connection whose output makes no progress for this long is closed.
    pub stall: Duration,
    /// A connection is closed after this long without reads or writes: `serverChannelMaxIdleTimeSeconds`. Outgoing
    /// connections are closed after three quarters of it.
    pub idle: Duration,
    /// Timeout of one outgoing connection attempt: `connectTimeoutMillis`.
    pub connect: Duration,
    /// The peers that may report their clients' addresses.
    pub balancers: Balancers,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections_max: 100_000,
            in_flight_max: 1024,
            output_pause: 8 * 1024 * 1024,
            output_max: 512 * 1024 * 1024,
            frame_length_max: protocol::frame::FRAME_LENGTH_MAX,
            memory: Memory::new(MemorySizes::default(), true),
            stall_under_pressure: Duration::from_secs(5),
            introduction: Duration::from_secs(15),
            strangers_max: 10_000,
            signed: false,
            balancers: Balancers::default(),
            connect: Duration::from_secs(3),
            stall: Duration::from_secs(120),
            idle: Duration::from_secs(120),
        }
    }
}

impl Limits {
    /// Returns the sweep interval. Timeouts fire at most 1/12 of their duration late, except `introduction`, which
    /// fires at most 1/2 of its duration late.
    fn sweep_period(&self) -> Duration {
        let roughly = self.introduction.saturating_mul(6);
        let shortest = self.idle.min(self.stall).min(roughly);
        (shortest / 12).clamp(Duration::from_millis(10), Duration::from_secs(5))
    }
}

/// Connection statistics of one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    pub open: usize,
    /// Connections established since startup.
    pub made: u64,
    /// Connections refused because of [`Limits::connections_max`].
    pub refused: u64,
    /// Bytes queued for all peers.
    pub queued: usize,
}

/// State shared by the connections and tasks of a core.
pub(crate) struct Core {
    pub(crate) limits: Limits,
    /// Number of sweeper passes, used as a cheap, coarse clock.
    pub(crate) tick: Cell<u32>,
    connections: RefCell<Slab<Rc<Connection>>>,
    generation: Cell<u32>,
    made: Cell<u64>,
    refused: Cell<u64>,
    /// The most recently accepted connections. A connection evicted from this queue is closed unless it has
    /// authenticated.
    unauthenticated: RefCell<VecDeque<ConnectionId>>,
    /// Signs requests on outgoing connections.
    credentials: RefCell<Option<Rc<Credentials>>>,
    dirty: RefCell<Vec<Rc<Connection>>>,
    pub(crate) gatherings: Gatherings,
    flusher: RefCell<Option<Waker>>,
    /// Notified when a connection is added or removed.
    changed: Notify,
}

impl Core {
    pub(crate) fn mark_dirty(&self, connection: Rc<Connection>) {
        let mut dirty = self.dirty.borrow_mut();
        dirty.push(connection);
        if dirty.len() == 1
            && let Some(flusher) = self.flusher.borrow().as_ref()
        {
            flusher.wake_by_ref();
        }
    }

    pub(crate) fn forget(&self, id: ConnectionId) {
        let key = usize::try_from(id.key).unwrap_or(usize::MAX);
        let mut connections = self.connections.borrow_mut();
        if connections.get(key).is_some_and(|connection| connection.id() == id) {
            self.gatherings.forget(&connections.remove(key));
        }
        drop(connections);
        self.changed.notify_waiters();
    }

    fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }

    fn all(&self) -> Vec<Rc<Connection>> {
        self.connections
            .borrow()
            .iter()
            .map(|(_key, connection)| Rc::clone(connection))
            .collect()
    }
}

/// The connections of one core. Clones share the table; dropping the last clone closes all connections.
#[derive(Clone)]
pub struct Connections(Rc<Owner>);

struct Owner {
    core: Rc<Core>,
    tasks: [JoinHandle<()>; 3],
}

impl Connections {
    /// Creates an empty table. Must be called on the core that will own the connections.
    #[must_use]
    pub fn new(limits: Limits) -> Connections {
        let core = Rc::new(Core {
            unauthenticated: RefCell::default(),
            limits,
            tick: Cell::new(0),
            connections: RefCell::default(),
            generation: Cell::new(0),
            made: Cell::new(0),
            refused: Cell::new(0),
            credentials: RefCell::new(None),
            dirty: RefCell::default(),
            gatherings: Gatherings::default(),
            flusher: RefCell::new(None),
            changed: Notify::new(),
        });
        let tasks = [
            runtime::spawn(flush(Rc::clone(&core))),
            runtime::spawn(sweep(Rc::clone(&core))),
            runtime::spawn(limit_waits(Rc::clone(&core))),
        ];
        Connections(Rc::new(Owner { core, tasks }))
    }

    /// Returns a new table for outgoing connections, with the same credentials, that accepts responses of up to 1 GiB.
    /// Apache's broker applies the frame limit only to what it receives, and returns some tables in one response.
    #[must_use]
    pub fn for_large_responses(&self) -> Connections {
        let sizes = MemorySizes {
            requests: 3 << 30,
            ..MemorySizes::default()
        };
        let connections = Connections::new(Limits {
            frame_length_max: 1 << 30,
            memory: Memory::new(sizes, false),
            ..self.0.core.limits.clone()
        });
        let credentials = self.0.core.credentials.borrow().clone();
        connections.0.core.credentials.replace(credentials);
        connections
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        self.0.core.limits.connect
    }

    /// Signs requests on all outgoing connections opened from now on.
    pub fn sign_as(&self, credentials: Credentials) {
        *self.0.core.credentials.borrow_mut() = Some(Rc::new(credentials));
    }

    /// Calls [`Connections::sign_as`] if there are credentials.
    #[must_use]
    pub fn signing(self, credentials: Option<Credentials>) -> Connections {
        if let Some(credentials) = credentials {
            self.sign_as(credentials);
        }
        self
    }

    /// Adds an accepted connection and starts reading from it.
    ///
    /// # Errors
    /// [`Limits::connections_max`] is reached, or the socket has failed.
    pub fn accept(&self, stream: TcpStream, peer: SocketAddr, handler: Rc<dyn Handler>) -> io::Result<()> {
        let core = &self.0.core;
        if core.limits.signed && stream.has_scarce_descriptor() {
            self.close_oldest_unauthenticated();
        }
        stream.limit_unsent(core.limits.memory.unsent_max());
        let newest = self.adopt(stream, peer, handler, core.limits.clone(), Direction::Incoming)?;
        let mut unauthenticated = core.unauthenticated.borrow_mut();
        unauthenticated.push_back(newest.id());
        let first = (unauthenticated.len() > core.limits.strangers_max).then(|| unauthenticated.pop_front());
        drop(unauthenticated);
        if let Some(first) = first.flatten().and_then(|id| self.get(id))
            && !first.is_recognized()
        {
            first.close(CloseReason::Stranger);
        }
        Ok(())
    }

    /// Closes the oldest quarter of the unauthenticated connections, so that they cannot exhaust a low file descriptor
    /// limit. Closing one at a time is not enough: new connections would occupy the last descriptors long before their
    /// turn for eviction.
    fn close_oldest_unauthenticated(&self) {
        let ids = self.0.core.unauthenticated.take();
        let open = ids.into_iter().filter_map(|id| self.get(id));
        let unauthenticated: Vec<Rc<Connection>> =
            open.filter(|peer| !peer.is_recognized() && !peer.is_closed()).collect();
        let (oldest, rest) = unauthenticated.split_at(unauthenticated.len() / 4);
        self.0
            .core
            .unauthenticated
            .replace(rest.iter().map(|peer| peer.id()).collect());
        for peer in oldest {
            peer.close(CloseReason::Stranger);
        }
    }

    fn adopt(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        handler: Rc<dyn Handler>,
        limits: Limits,
        direction: Direction,
    ) -> io::Result<Rc<Connection>> {
        let core = &self.0.core;
        let mut connections = core.connections.borrow_mut();
        if matches!(direction, Direction::Incoming) && connections.len() >= core.limits.connections_max {
            core.refused.set(core.refused.get() + 1);
            let problem = format!("this core has reached its limit of {} connections", connections.len());
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, problem));
        }
        let entry = connections.vacant_entry();
        let key = u32::try_from(entry.key()).map_err(io::Error::other)?;
        let generation = core.generation.get().wrapping_add(1);
        core.generation.set(generation);
        core.made.set(core.made.get() + 1);
        let connection = Rc::new(Connection::new(
            ConnectionId { key, generation },
            stream,
            peer,
            core,
            limits,
        )?);
        entry.insert(Rc::clone(&connection));
        drop(connections);
        core.changed.notify_waiters();
        runtime::spawn(connection::run(Rc::clone(&connection), handler, direction));
        Ok(connection)
    }

    /// Connects to `address`. The peer's requests go to `handler`.
    ///
    /// # Errors
    /// The connection attempt fails. Callers set their own timeout.
    #[runtime::boxed(?Send)]
    pub async fn connect(&self, address: SocketAddr, handler: Rc<dyn Handler>) -> io::Result<Rc<Connection>> {
        let stream = TcpStream::connect(address).await?;
        // Close an idle connection before the peer does. Otherwise a request could race with the peer's close, and its
        // outcome would be unknown.
        let limits = &self.0.core.limits;
        let limits = Limits {
            idle: limits.idle * 3 / 4,
            ..limits.clone()
        };
        let connection = self.adopt(stream, address, handler, limits, Direction::Outgoing)?;
        connection.recognize();
        if let Some(credentials) = &*self.0.core.credentials.borrow() {
            connection.sign_as(Rc::clone(credentials));
        }
        Ok(connection)
    }

    /// The connection with this ID, unless it has been removed.
    #[must_use]
    pub fn get(&self, id: ConnectionId) -> Option<Rc<Connection>> {
        let connections = self.0.core.connections.borrow();
        let connection = connections.get(usize::try_from(id.key).ok()?)?;
        (connection.id() == id).then(|| Rc::clone(connection))
    }

    /// All connections, in unspecified order.
    #[must_use]
    pub fn all(&self) -> Vec<Rc<Connection>> {
        self.0.core.all()
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.0.core.connections.borrow().len()
    }

    /// Statistics of this core. Iterates over all connections.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let core = &self.0.core;
        let connections = core.connections.borrow();
        Statistics {
            open: connections.len(),
            made: core.made.get(),
            refused: core.refused.get(),
            queued: connections.iter().map(|(_key, connection)| connection.queued()).sum(),
        }
    }

    /// Closes all connections, allowing up to `grace` for queued output to be written.
    pub async fn close_all(&self, reason: &'static str, grace: Duration) {
        for connection in self.all() {
            connection.close_after_output(CloseReason::Ours(reason));
        }
        let _late = runtime::timeout(grace, self.empty()).await;
        for connection in self.all() {
            connection.close(CloseReason::Ours(reason));
        }
        self.empty().await;
    }

    async fn empty(&self) {
        while !self.0.core.is_empty() {
            self.0.core.changed.notified().await;
        }
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections")
            .field("count", &self.count())
            .finish_non_exhaustive()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        for connection in self.core.all() {
            connection.close(CloseReason::Ours("the core has stopped"));
        }
    }
}

/// The flusher task: writes the output queued in each loop iteration.
async fn flush(core: Rc<Core>) {
    let mut batch = Vec::new();
    let mut until_limit = |cx: &mut Context<'_>| {
        let mut flusher = core.flusher.borrow_mut();
        if flusher.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            *flusher = Some(cx.waker().clone());
        }
        drop(flusher);
        std::mem::swap(&mut batch, &mut *core.dirty.borrow_mut());
        let mut copied = 0;
        for connection in batch.drain(..) {
            if copied >= FLUSH_BYTES_MAX && connection.has_large_output() {
                core.dirty.borrow_mut().push(connection);
            } else {
                copied += connection.flush(core.tick.get());
            }
        }
        match copied >= FLUSH_BYTES_MAX {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    };
    loop {
        std::future::poll_fn(&mut until_limit).await;
        runtime::yield_now().await;
    }
}

async fn limit_waits(core: Rc<Core>) {
    core.gatherings.limit_waits().await;
}

/// The sweeper task: scans every connection once per period.
async fn sweep(core: Rc<Core>) {
    let period = core.limits.sweep_period();
    loop {
        while core.is_empty() {
            // Set no timer, so that an idle process stays asleep.
            core.changed.notified().await;
        }
        runtime::sleep(period).await;
        let tick = core.tick.get().wrapping_add(1);
        core.tick.set(tick);
        for (_key, connection) in core.connections.borrow().iter() {
            connection.sweep(tick, period);
        }
    }
}
