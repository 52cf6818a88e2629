//! Deterministic simulation: many nodes in one thread, under virtual time, from one seed.
//!
//! A [`Simulation`] owns nodes. Each has an address, a disk that survives its crashes, its own wall clock and, while
//! its process runs, tasks on one or more cores. A node runs the code of a real server, through the same types. Every
//! random choice (the next task, delays, faults) derives from the seed, so a run is exactly reproducible;
//! [`Simulation::trace_hash`] shows whether two runs were identical.
//!
//! Not simulated: custom threads, `tokio` types that use a clock or a socket, and anything else that bypasses this
//! crate. `run_cores` and `run_here` block their thread, so they cannot run inside a node; pass the same closure to
//! [`Simulation::start_cores`] instead.
//!
//! A panic in a task fails the run: the seed is printed, and the panic propagates through [`Simulation::run_until`].

mod disk;
mod executor;
mod fault;
pub(crate) mod file;
pub(crate) mod heap;
mod network;
mod node;
pub(crate) mod objects;
mod report;
pub(crate) mod socket;
pub(crate) mod task;
pub(crate) mod time;
mod transient;
mod world;

pub use disk::image::DiskImage;
pub use disk::states::{CrashPoint, Fate, Moment, Tear, Unsynced};
pub use fault::{FaultKind, Faults, MILLION};
pub use heap::{CountingAllocator, Heap};
pub use objects::{LATE_WRITE_MAX, ObjectFaults};
pub use report::Report;
pub use transient::Transient;

use crate::clock::Instant;
use crate::task::JoinHandle;
use crate::world::enter;
use node::End;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use world::{Event, Main, Node, State, Step, World, nanos};

/// One machine of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(usize);

/// Returns the name of the simulated node running on this thread, for log subscribers; `None` outside a simulation.
#[must_use]
pub fn current_node() -> Option<String> {
    let here = crate::world::simulated()?;
    let nodes = here.world.nodes.try_borrow().ok()?;
    Some(nodes.get(here.place.node.0)?.name.clone())
}

/// Identifies a core within one run (incarnation) of a process. Tasks stay on the core where they were spawned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CoreId {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u32,
    pub(crate) core: usize,
}

/// The simulation and core currently running on this thread.
#[derive(Clone)]
pub(crate) struct NodeContext {
    pub(crate) world: Rc<World>,
    pub(crate) place: CoreId,
}

impl NodeContext {
    pub(crate) fn check_alive(&self) -> io::Result<()> {
        if self.world.is_alive(self.place) {
            Ok(())
        } else {
            Err(io::Error::other("the simulated process has exited"))
        }
    }

    pub(crate) fn node_address(&self) -> IpAddr {
        self.world.nodes.borrow()[self.place.node.0].address
    }

    pub(crate) fn node_at(&self, address: IpAddr) -> Option<NodeId> {
        if address.is_loopback() {
            return Some(self.place.node);
        }
        let nodes = self.world.nodes.borrow();
        nodes.iter().position(|node| node.address == address).map(NodeId)
    }

    /// The addresses of a simulated host name, and the time that this node needs to resolve it.
    pub(crate) fn host(&self, name: &str) -> Option<(Vec<IpAddr>, Duration)> {
        let addresses = self.world.hosts.borrow().get(name)?.clone();
        Some((addresses, self.world.nodes.borrow()[self.place.node.0].lookup_delay))
    }

    pub(crate) fn wall_clock_ms(&self) -> i64 {
        let offset = self.world.nodes.borrow()[self.place.node.0].wall_clock_offset_ms;
        let passed = i64::try_from(self.world.now() / 1_000_000).unwrap_or(i64::MAX);
        self.world
            .options
            .wall_clock_start_ms
            .saturating_add(passed)
            .saturating_add(offset)
    }

    /// Draws from the node's own random number generator, which is independent of other nodes' activity.
    pub(crate) fn random(&self, draw: impl FnOnce(&mut fastrand::Rng) -> u64) -> u64 {
        let number = draw(&mut self.world.nodes.borrow_mut()[self.place.node.0].rng);
        self.world.trace(world::Trace::Random, number, 0);
        number
    }

    pub(crate) fn cores(&self) -> usize {
        self.world.nodes.borrow()[self.place.node.0].cores
    }
}

/// The parameters of a simulation, other than its seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// The initial fault settings of every node. [`Simulation::set_faults`] overrides them per node.
    pub faults: Faults,
    /// Maximum virtual time that one poll of a task takes.
    pub poll_time_max: Duration,
    /// Minimum latency of a packet between two nodes.
    pub network_delay_min: Duration,
    /// Maximum latency of a packet without a `NetworkDelay` fault.
    pub network_delay_max: Duration,
    /// Maximum bytes in flight or unread in one direction of a connection.
    pub socket_buffer: usize,
    /// How long the kernel retransmits a packet before it fails the connection.
    pub tcp_timeout: Duration,
    /// Disk capacity of each node, in bytes.
    pub disk_capacity: u64,
    /// The initial wall-clock time, in milliseconds since the Unix epoch.
    pub wall_clock_start_ms: i64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            faults: Faults::power_cuts_only(),
            poll_time_max: Duration::from_micros(2),
            network_delay_min: Duration::from_micros(50),
            network_delay_max: Duration::from_millis(2),
            socket_buffer: 64 * 1024,
            tcp_timeout: Duration::from_secs(60),
            disk_capacity: 1 << 40,
            wall_clock_start_ms: 1_767_225_600_000,
        }
    }
}

/// The reason why [`Simulation::run_until`] returned before its condition was met.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stopped {
    /// The deadline passed.
    #[error("the virtual deadline passed first; tasks by node: {0:?}")]
    Deadline(BTreeMap<String, usize>),
    /// No task is ready, no timer is pending and no packet is in flight.
    #[error("deadlock: no task is ready and no event is pending; tasks by node: {0:?}")]
    Deadlock(BTreeMap<String, usize>),
}

/// A simulated cluster, driven by a test scenario that runs the nodes, injects faults and checks the result.
pub struct Simulation {
    world: Rc<World>,
}

impl Drop for Simulation {
    /// Drops all tasks, because they hold references to the simulation state.
    fn drop(&mut self) {
        let count = self.world.nodes.borrow().len();
        for node in (0..count).map(NodeId) {
            self.world.end(node, End::Process);
            self.world.drop_tasks(node);
            let main = self.world.nodes.borrow_mut()[node.0].main.take();
            drop(main);
        }
    }
}

impl std::fmt::Debug for Simulation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Simulation")
            .field("seed", &self.world.seed)
            .field("now", &self.now())
            .finish_non_exhaustive()
    }
}

impl Simulation {
    /// Creates a simulation without nodes.
    #[must_use]
    pub fn new(seed: u64, options: Options) -> Simulation {
        Simulation {
            world: World::new(seed, options),
        }
    }

    /// Adds a machine with an empty disk. `address` must be unique among the nodes.
    pub fn node(&self, name: &str, address: IpAddr) -> NodeId {
        let mut nodes = self.world.nodes.borrow_mut();
        assert!(
            nodes.iter().all(|node| node.address != address) && !address.is_loopback(),
            "{address} cannot be the address of node {name}: it is loopback or another node's"
        );
        nodes.push(Node {
            name: name.to_owned(),
            address,
            state: State::Idle,
            incarnation: 0,
            cores: 0,
            cores_running: 0,
            main: None,
            paused: false,
            held: Vec::new(),
            wall_clock_offset_ms: 0,
            lookup_delay: Duration::ZERO,
            rng: fastrand::Rng::with_seed(self.world.seed),
            stop_requested: false,
            stop_waiters: Vec::new(),
        });
        self.world.faults.borrow_mut().push(self.world.options.faults.clone());
        self.world
            .disks
            .borrow_mut()
            .push(disk::Disk::new(self.world.options.disk_capacity));
        NodeId(nodes.len() - 1)
    }

    /// Starts a node's process with one core. The process exits when the future completes. `main` is kept for restarts.
    ///
    /// # Panics
    /// The node is already running.
    pub fn start<F>(&self, node: NodeId, main: impl Fn() -> F + 'static)
    where
        F: Future + 'static,
    {
        let main = Rc::new(main);
        self.start_cores(node, 1, move || {
            let main = Rc::clone(&main);
            move |_core| main()
        });
    }

    /// Starts a node's process with several cores. `process` is called once per start, in the node's context. It
    /// creates the state shared between cores (mailboxes) and returns the per-core entry point: the closure that a real
    /// process would pass to [`crate::core::run_cores`]. The process exits when all cores have finished. `process` is
    /// kept for restarts.
    ///
    /// # Panics
    /// The node is already running.
    pub fn start_cores<W, F>(&self, node: NodeId, cores: usize, process: impl Fn() -> W + 'static)
    where
        W: Fn(usize) -> F + 'static,
        F: Future + 'static,
    {
        let main: Main = Rc::new(move || {
            let work = Rc::new(process());
            Rc::new(move |core| {
                let work = Rc::clone(&work);
                // Call the closure inside the task, so that it runs in this node's context.
                Box::pin(async move {
                    let _outcome = work(core).await;
                })
            })
        });
        self.world.start(node, cores, main);
    }

    /// Spawns a task in the running process of `node`, from outside the simulation.
    pub fn spawn<F>(&self, node: NodeId, task: F) -> JoinHandle<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        let incarnation = self.world.nodes.borrow()[node.0].incarnation;
        let place = CoreId {
            node,
            incarnation,
            core: 0,
        };
        let task: crate::task::ErasedTask = Box::pin(task);
        JoinHandle::simulated(self.world.spawn(place, task))
    }

    /// Cuts the power: all tasks are dropped, peers are not notified, and the seed decides which unsynced data
    /// survives.
    pub fn crash(&self, node: NodeId) {
        self.world.count_fault(FaultKind::PowerCut);
        self.world.end(node, End::PowerCut);
    }

    /// Kills the process like kill -9: all tasks are dropped, the kernel closes the sockets and keeps the page cache.
    pub fn kill(&self, node: NodeId) {
        self.world.count_fault(FaultKind::Kill);
        self.world.end(node, End::Process);
    }

    /// Simulates SIGTERM: [`crate::signal::terminated`] returns in the process.
    pub fn stop(&self, node: NodeId) {
        self.world.request_stop(node);
    }

    /// Pauses a node: none of its tasks runs, but its kernel and disk keep working.
    pub fn pause(&self, node: NodeId) {
        self.world.count_fault(FaultKind::Pause);
        self.world.pause(node);
    }

    /// Resumes a paused node.
    pub fn resume(&self, node: NodeId) {
        self.world.resume(node);
    }

    /// Powers the node on if it is off, kills any running process, and starts the process again.
    ///
    /// # Panics
    /// When the node was never started.
    pub fn restart(&self, node: NodeId) {
        self.world.restart(node);
    }

    /// Whether the node's process is running. A paused process counts as running.
    #[must_use]
    pub fn is_running(&self, node: NodeId) -> bool {
        self.world.nodes.borrow()[node.0].state == State::Running
    }

    /// Drops all packets between two nodes, until [`Simulation::heal`].
    pub fn partition(&self, one: NodeId, other: NodeId) {
        self.world.count_fault(FaultKind::Partition);
        let mut network = self.world.network.borrow_mut();
        network.cut(one, other);
        network.cut(other, one);
    }

    /// Drops all packets from one node to the other, until [`Simulation::heal`].
    pub fn partition_one_way(&self, from: NodeId, to: NodeId) {
        self.world.count_fault(FaultKind::OneWayPartition);
        self.world.network.borrow_mut().cut(from, to);
    }

    /// Removes any partition between two nodes.
    pub fn heal(&self, one: NodeId, other: NodeId) {
        self.world.network.borrow_mut().heal(one, other);
    }

    /// Removes all partitions.
    pub fn heal_all(&self) {
        self.world.network.borrow_mut().heal_all();
    }

    /// Loses this share of the packets between two nodes, in both directions, until it is set to 0. As in TCP, the delay
    /// doubles with each loss of the same packet.
    pub fn set_packet_loss(&self, one: NodeId, other: NodeId, per_million: u32) {
        self.world.network.borrow_mut().set_loss(one, other, per_million);
    }

    /// Resets every connection between two nodes.
    pub fn reset_connections(&self, one: NodeId, other: NodeId) {
        self.world.network.borrow_mut().reset_between(&self.world, one, other);
    }

    /// Makes a host name resolve to these addresses on all nodes.
    pub fn set_host(&self, name: &str, addresses: &[IpAddr]) {
        self.world
            .hosts
            .borrow_mut()
            .insert(name.to_owned(), addresses.to_vec());
    }

    /// Makes each lookup of a name from [`Simulation::set_host`] take this long on one node.
    pub fn set_lookup_delay(&self, node: NodeId, delay: Duration) {
        self.world.nodes.borrow_mut()[node.0].lookup_delay = delay;
    }

    /// Moves a node's wall clock, forwards or backwards; monotonic time is not touched.
    pub fn shift_wall_clock(&self, node: NodeId, by_ms: i64) {
        self.world.count_fault(FaultKind::ClockJump);
        let mut nodes = self.world.nodes.borrow_mut();
        nodes[node.0].wall_clock_offset_ms = nodes[node.0].wall_clock_offset_ms.saturating_add(by_ms);
    }

    /// Sets the faults of one node.
    pub fn set_faults(&self, node: NodeId, faults: Faults) {
        self.world.faults.borrow_mut()[node.0] = faults;
    }

    /// Sets the fault settings of all nodes. Pass [`Faults::none`] to let a cluster stabilize before a check.
    pub fn set_all_faults(&self, faults: &Faults) {
        self.world.faults.borrow_mut().fill(faults.clone());
    }

    /// Sets the capacity of a node's disk, in bytes.
    pub fn set_disk_capacity(&self, node: NodeId, bytes: u64) {
        self.world.disks.borrow_mut()[node.0].set_capacity(bytes);
    }

    /// Fills a node's disk with unrelated files until at most `available` bytes are free. Passing `u64::MAX` removes
    /// those files.
    pub fn fill_disk(&self, node: NodeId, available: u64) {
        self.world.disks.borrow_mut()[node.0].fill(available);
    }

    /// Flips one bit of a file, on disk and in the page cache.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist, `InvalidInput` if `position` is past its end.
    pub fn flip_bit(&self, node: NodeId, path: &Path, position: u64, bit: u64) -> io::Result<()> {
        self.world.count_fault(FaultKind::BitRot);
        self.world.disks.borrow_mut()[node.0].flip_bit(path, position, bit)
    }

    /// Returns the contents of a node's file as a process would read them now. Used by test checkers.
    #[must_use]
    pub fn file(&self, node: NodeId, path: &Path) -> Option<Vec<u8>> {
        self.world.disks.borrow()[node.0].peek(path)
    }

    /// A snapshot of a node's disk, including changes that are not durable yet.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> DiskImage {
        DiskImage(self.world.disks.borrow()[node.0].clone())
    }

    /// A backup of a node's disk: its files as they are now, without the locks and descriptors of the running process.
    #[must_use]
    pub fn backup(&self, node: NodeId) -> DiskImage {
        let mut image = self.disk(node);
        image.0.process_ended();
        image.0.abandon_direct_writes();
        image.0.fill(u64::MAX);
        image
    }

    /// Replaces a node's disk. Open files stay open if the image is a modified snapshot of the same disk.
    pub fn set_disk(&self, node: NodeId, image: DiskImage) {
        self.world.disks.borrow_mut()[node.0] = image.0;
    }

    /// Captures the current disk state, from which the possible outcomes of a power cut can be derived.
    #[must_use]
    pub fn crash_point(&self, node: NodeId) -> CrashPoint {
        CrashPoint::new(&self.world.disks.borrow()[node.0], Moment::Changed)
    }

    /// Calls `observer` after every change to this node's disk and before every sync, that is, whenever the set of
    /// possible post-crash states changes. The observer must not use the simulation. Only one node can be observed.
    pub fn observe_disk(&self, node: NodeId, observer: impl Fn(CrashPoint) + 'static) {
        self.world.disk_observer.replace(Some((node, Rc::new(observer))));
    }

    /// Randomly injects a power cut, kill, pause, clock jump or partition into each of `nodes`, according to its fault
    /// settings. Nodes and links recover automatically within `outage`.
    pub fn disturb(&self, nodes: &[NodeId], outage: Duration) {
        let world = &self.world;
        for &node in nodes {
            let until = world.now() + world.below(nanos(outage).max(1));
            if world.allows(node, FaultKind::PowerCut) && self.is_running(node) {
                self.crash(node);
                world.schedule(until, Event::Restart(node));
            } else if world.allows(node, FaultKind::Kill) && self.is_running(node) {
                self.kill(node);
                world.schedule(until, Event::Restart(node));
            } else if world.allows(node, FaultKind::Pause) && self.is_running(node) {
                self.pause(node);
                world.schedule(until, Event::Resume(node));
            }
            if world.allows(node, FaultKind::ClockJump) {
                let hour = 3_600_000;
                let by = i64::try_from(world.below(2 * hour)).unwrap_or(0) - 3_600_000;
                self.shift_wall_clock(node, by);
            }
            let other = nodes[world.below_usize(nodes.len())];
            if other == node {
                continue;
            }
            if world.allows(node, FaultKind::Partition) {
                self.partition(node, other);
                world.schedule(until, Event::Heal(node, other));
            }
            if world.allows(node, FaultKind::OneWayPartition) {
                let (from, to) = if world.below(2) == 0 {
                    (node, other)
                } else {
                    (other, node)
                };
                self.partition_one_way(from, to);
                world.schedule(until, Event::Heal(node, other));
            }
        }
    }

    /// Runs until `done`, which is checked after every step, returns true.
    ///
    /// # Errors
    /// The virtual time `limit` elapses first, or the simulation deadlocks.
    pub fn run_until(&self, mut done: impl FnMut() -> bool, limit: Duration) -> Result<(), Stopped> {
        let _announcer = SeedOnPanic(self.world.seed);
        let deadline = self.world.now().saturating_add(nanos(limit));
        while !done() {
            let stopped = match self.world.step(deadline) {
                Step::Ran if self.world.now() <= deadline => continue,
                Step::Ran | Step::Limit => Stopped::Deadline,
                Step::Idle => Stopped::Deadlock,
            };
            // The last step may have satisfied the condition.
            if !done() {
                return Err(stopped(self.world.tasks_by_node()));
            }
        }
        Ok(())
    }

    /// Advances virtual time by `time`, even if nothing happens.
    pub fn run_for(&self, time: Duration) {
        let deadline = self.world.now().saturating_add(nanos(time));
        // Both a deadline and a deadlock are expected here.
        let _over = self.run_until(|| false, time);
        self.world.set_now(deadline);
    }

    /// Runs `task` to completion in the running process of `node`, and returns its output.
    ///
    /// # Errors
    /// Same as [`Simulation::run_until`].
    ///
    /// # Panics
    /// The process of `node` exits before the task completes.
    pub fn block_on<F>(&self, node: NodeId, task: F, limit: Duration) -> Result<F::Output, Stopped>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        let outcome = Rc::new(std::cell::RefCell::new(None));
        let kept = Rc::clone(&outcome);
        let handle = self.spawn(node, async move {
            let value = task.await;
            *kept.borrow_mut() = Some(value);
        });
        self.run_until(|| handle.is_finished(), limit)?;
        let value = outcome.borrow_mut().take();
        Ok(value.unwrap_or_else(|| panic!("seed {}: the node's process exited before the task", self.world.seed)))
    }

    /// Runs the synchronous closure `work` in the process context of `node`.
    pub fn on<T>(&self, node: NodeId, work: impl FnOnce() -> T) -> T {
        let incarnation = self.world.nodes.borrow()[node.0].incarnation;
        let place = CoreId {
            node,
            incarnation,
            core: 0,
        };
        let _entered = enter(NodeContext {
            world: Rc::clone(&self.world),
            place,
        });
        work()
    }

    /// The current virtual time.
    #[must_use]
    pub fn now(&self) -> Instant {
        Instant::from_nanos(self.world.now())
    }

    #[must_use]
    pub fn seed(&self) -> u64 {
        self.world.seed
    }

    /// A seeded random number below `bound`, for a scenario's own choices; 0 if `bound` is 0.
    #[must_use]
    pub fn draw(&self, bound: u64) -> u64 {
        self.world.below(bound)
    }

    /// A hash of all events so far. Two runs with the same seed have different hashes only if the simulation is
    /// nondeterministic.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.world.trace_hash()
    }

    /// How often a coverage mark was hit so far. With [`Simulation::run_until`], it stops a run at that mark.
    #[must_use]
    pub fn hits(&self, mark: &str) -> u64 {
        self.world.hits(mark)
    }

    /// Statistics of the run so far.
    #[must_use]
    pub fn report(&self) -> Report {
        self.world.report()
    }
}

/// Prints the seed when a run panics, so that the failure can be reproduced.
struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    #[expect(clippy::print_stderr, reason = "the seed belongs next to the panic message")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("simulation seed {} failed", self.0);
        }
    }
}
