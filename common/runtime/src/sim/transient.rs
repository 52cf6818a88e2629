//! Transient system errors: for a bounded time, a share of a node's file and socket operations fails.
//!
//! Unlike the disk faults of [`crate::sim::FaultKind`], they never corrupt stored bytes, so a server must recover from
//! them without a restart. Syncs of files are not affected: a failed sync loses pages, which
//! [`crate::sim::FaultKind::SyncError`] models.

use crate::sim::world::{World, nanos};
use crate::sim::{NodeContext, NodeId, Simulation};
use rustix::io::Errno;
use std::io;
use std::time::Duration;

/// A kind of transient error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transient {
    /// EMFILE from everything that needs a new descriptor: open, list, directory sync, bind, connect and accept.
    Descriptors,
    /// ENOMEM from every file and socket operation except syncs.
    Memory,
    /// ENOSPC from creating, allocating, renaming and writing, even into preallocated space, as on a copy-on-write file
    /// system.
    NoSpace,
    /// EIO from open, list, stat and read.
    ReadError,
    /// EIO from write, allocate, truncate, rename and remove. A write may have been done in part.
    WriteError,
    /// Reads return fewer bytes than are available. Like the real implementation, a file read then issues further
    /// reads, each of which takes time and may fail. A mapped window loses a page.
    ShortRead,
}

impl Transient {
    /// All kinds.
    pub const ALL: [Transient; 6] = [
        Transient::Descriptors,
        Transient::Memory,
        Transient::NoSpace,
        Transient::ReadError,
        Transient::WriteError,
        Transient::ShortRead,
    ];

    /// The name of the coverage mark that counts the affected operations in [`crate::sim::Report::marks`].
    #[must_use]
    pub const fn mark(self) -> &'static str {
        match self {
            Transient::Descriptors => "injected EMFILE",
            Transient::Memory => "injected ENOMEM",
            Transient::NoSpace => "injected ENOSPC",
            Transient::ReadError => "injected EIO on read",
            Transient::WriteError => "injected EIO on write",
            Transient::ShortRead => "injected short read",
        }
    }
}

/// A period in which one kind of error is injected on one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Injection {
    node: NodeId,
    kind: Transient,
    per_million: u32,
    until: u64,
}

/// System calls, grouped by the errors that they can return.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Open,
    Create,
    Read,
    Write,
    Remove,
    OpenSocket,
    UseSocket,
}

impl Operation {
    fn errors(self) -> &'static [(Transient, Errno)] {
        const DESCRIPTORS: (Transient, Errno) = (Transient::Descriptors, Errno::MFILE);
        const MEMORY: (Transient, Errno) = (Transient::Memory, Errno::NOMEM);
        const NO_SPACE: (Transient, Errno) = (Transient::NoSpace, Errno::NOSPC);
        const READ: (Transient, Errno) = (Transient::ReadError, Errno::IO);
        const WRITE: (Transient, Errno) = (Transient::WriteError, Errno::IO);
        match self {
            Operation::Open => &[DESCRIPTORS, MEMORY, READ],
            Operation::Create => &[DESCRIPTORS, MEMORY, NO_SPACE, READ],
            Operation::Read => &[MEMORY, READ],
            Operation::Write => &[MEMORY, NO_SPACE, WRITE],
            Operation::Remove => &[MEMORY, WRITE],
            Operation::OpenSocket => &[DESCRIPTORS, MEMORY],
            Operation::UseSocket => &[MEMORY],
        }
    }
}

impl World {
    /// Whether to inject this kind of error into the node's current operation. Draws a random number only while an
    /// injection is active, so that runs without injections stay reproducible.
    pub(crate) fn injects(&self, node: NodeId, kind: Transient) -> bool {
        let injections = self.injections.borrow();
        let hit = injections.iter().any(|injection| {
            (injection.node, injection.kind) == (node, kind)
                && self.now() < injection.until
                && self.chance(injection.per_million)
        });
        if hit {
            self.count_mark(kind.mark());
        }
        hit
    }
}

impl NodeContext {
    /// Fails if an injected error affects this operation.
    pub(crate) fn attempt(&self, operation: Operation) -> io::Result<()> {
        let mut errors = operation.errors().iter();
        match errors.find(|(kind, _errno)| self.world.injects(self.place.node, *kind)) {
            Some((_kind, errno)) => Err(io::Error::from_raw_os_error(errno.raw_os_error())),
            None => Ok(()),
        }
    }
}

impl Simulation {
    /// Injects `kind` errors into the node's applicable operations at a rate of `per_million`, for the next `period` of
    /// virtual time. The injection survives node restarts. With `Duration::MAX`, it lasts until
    /// [`Simulation::end_injections`].
    pub fn inject(&self, node: NodeId, kind: Transient, per_million: u32, period: Duration) {
        let now = self.world.now();
        let mut injections = self.world.injections.borrow_mut();
        injections.retain(|injection| now < injection.until);
        injections.push(Injection {
            node,
            kind,
            per_million,
            until: now.saturating_add(nanos(period)),
        });
    }

    /// Ends all transient errors of a node.
    pub fn end_injections(&self, node: NodeId) {
        let mut injections = self.world.injections.borrow_mut();
        injections.retain(|injection| injection.node != node);
    }
}
