//! The shares of a running broker's memory, which all cores use.

use config::memory::MemoryPlan;
use metadata::table_memory::TableMemory;
use runtime::memory::process::{self, Growth};
use runtime::memory::{Reservation, Share, Usage};
use std::sync::Arc;

#[derive(Debug)]
pub struct Budget {
    pub plan: MemoryPlan,
    pub connections: Arc<remoting::Memory>,
    /// See [`MemoryPlan::queued`].
    pub queued: Arc<Share>,
    /// The accounts in `queued` of the mailboxes, and of the large messages that requests have looked up.
    pub(crate) mailboxes: Arc<Share>,
    pub(crate) lookups: Arc<Share>,
    /// See [`crate::context::work`].
    pub(crate) handlers: Arc<Share>,
    pub tables: TableMemory,
    /// It evicts entries instead of refusing clients, so it is no problem when it is full, and has no metrics.
    pub statistics: Arc<Share>,
}

impl Budget {
    /// `signed` is whether clients must authenticate.
    #[must_use]
    pub fn new(plan: MemoryPlan, cores: usize, signed: bool) -> Arc<Budget> {
        let queued = Share::new(plan.queued);
        Arc::new(Budget {
            plan,
            connections: remoting::Memory::new(plan.connections, signed),
            mailboxes: queued.account(plan.queued / 2),
            lookups: queued.account(plan.queued / 2),
            queued,
            handlers: Share::new(plan.handlers),
            statistics: Share::new(plan.statistics),
            tables: TableMemory::new(plan.tables, cores),
        })
    }

    /// Makes the shares follow the memory that the process really uses.
    pub fn watch(&self) {
        self.connections.watch(Growth::Borrows);
        process::watch(Growth::Fixed, [&self.queued, &self.tables.all]);
        process::watch(Growth::Expands, [&self.handlers, &self.tables.clients]);
    }

    /// Reserves in the share `handlers`, unless that would come near to slowing other requests.
    #[must_use]
    pub fn spare_for_handler(&self, bytes: usize) -> Option<Reservation> {
        let is_spare = self.handlers.used() + bytes <= self.handlers.limit() / 2;
        is_spare.then(|| self.handlers.try_reserve(bytes)).flatten()
    }

    #[must_use]
    pub fn usage(&self) -> Vec<Usage> {
        let own = [
            Usage::of("queued", &[&self.queued]),
            Usage::of("handlers", &[&self.handlers]),
            Usage::of("tables", &[&self.tables.all]),
            Usage::of("clients", &[&self.tables.clients]),
        ];
        self.connections.usage().into_iter().chain(own).collect()
    }
}
