//! The shares of a proxy's memory, which all its threads use.
//!
//! An embedded proxy does not use its broker's shares. A message is in both at once, so each could wait for memory
//! that the other holds.

use parking_lot::Mutex;
use remoting::{Memory, MemorySizes};
use runtime::memory::process::{self, Growth};
use runtime::memory::{Share, Usage};
use std::sync::{Arc, Weak};

/// The budget of the proxy that this process runs.
static RUNNING: Mutex<Weak<Budget>> = Mutex::new(Weak::new());

#[derive(Debug)]
pub(crate) struct Budget {
    /// For the clients of both ports. Its share for long polls holds the small gRPC calls that do not wait.
    pub(crate) clients: Arc<Memory>,
    /// The calls that wait for messages. They live on borrowed memory, so their size is not a part of the sum.
    pub(crate) receives: Arc<Share>,
    /// For the broker connections of gRPC calls.
    pub(crate) brokers: Arc<Memory>,
    /// For the broker connections of the remoting port, whose responses can wait for a slow client.
    pub(crate) relay: Arc<Memory>,
    /// The messages whose invisible time the proxy renews.
    pub(crate) renewals: Arc<Share>,
    /// The registered clients, and the caches of routes and configurations. They live on borrowed memory too.
    pub(crate) tables: Arc<Share>,
    /// The account of all large requests that wait, among the small calls.
    pub(crate) waiting_uploads: Arc<Share>,
}

impl Budget {
    pub(crate) fn new(bytes: usize) -> Arc<Budget> {
        let parts = |count: usize| bytes / 32 * count;
        let sizes = MemorySizes {
            requests: parts(9),
            responses: parts(7),
            long_polls: parts(7),
            buffers: parts(2),
        };
        // The output to a broker for a gRPC call is part of that call's request.
        let brokers = MemorySizes {
            requests: parts(1),
            ..MemorySizes::default()
        };
        let relay = MemorySizes {
            buffers: parts(1),
            ..brokers
        };
        let clients = Memory::new(sizes, false);
        Arc::new(Budget {
            waiting_uploads: clients.long_polls.account(usize::MAX),
            clients,
            receives: Share::new(parts(7)),
            brokers: Memory::new(brokers, false),
            relay: Memory::new(relay, false),
            renewals: Share::new(parts(4)),
            tables: Share::new(parts(8)),
        })
    }

    /// Makes this the budget that [`memory_usage`] reports, and that follows the memory of the process.
    pub(crate) fn publish(self: &Arc<Self>) {
        self.clients.watch(Growth::Fixed);
        self.relay.watch(Growth::Fixed);
        process::watch(Growth::Borrows, [&self.receives]);
        process::watch(Growth::Expands, [&self.renewals, &self.tables]);
        *RUNNING.lock() = Arc::downgrade(self);
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        let buffers = vec![&*self.clients.buffers, &*self.relay.buffers];
        vec![
            Usage::of("proxy_requests", &self.clients.requests()),
            Usage::of("proxy_responses", &[&self.clients.responses]),
            Usage::of("proxy_calls", &[&self.clients.long_polls]),
            Usage::of("proxy_receives", &[&self.receives]),
            Usage::of("proxy_renewals", &[&self.renewals]),
            Usage::of("proxy_tables", &[&self.tables]),
            Usage::of(
                "proxy_buffers",
                &[buffers, self.brokers.requests(), self.relay.requests()].concat(),
            ),
        ]
    }
}

/// The shares of the proxy that this process runs; empty if it runs none.
#[must_use]
pub fn memory_usage() -> Vec<Usage> {
    RUNNING.lock().upgrade().map_or_else(Vec::new, |budget| budget.usage())
}
