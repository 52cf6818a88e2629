//! Reserves file descriptors that accepted connections may not use.
//!
//! The kernel always returns the lowest free descriptor. Refusing connections whose descriptor lies near RLIMIT_NOFILE
//! therefore keeps the highest numbers for files and outgoing connections, across all listeners and cores and without
//! counting. The limit is read for each connection, so prlimit(1) takes effect at once.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, Ordering};

/// The kind of peer that connects to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// Applications, tools and browsers.
    Clients,
    /// Replicas and controllers, which may also use [`Reserve::cluster`].
    Cluster,
}

/// File descriptors that client connections may not use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// Descriptors reserved for files and outgoing connections.
    pub internal: u64,
    /// Descriptors reserved for incoming connections from replicas and controllers.
    pub cluster: u64,
}

impl Reserve {
    /// The reserve of a server without a store.
    pub const DEFAULT: Reserve = Reserve {
        internal: 64,
        cluster: 32,
    };

    /// Returns the exclusive upper bound on descriptor numbers for accepting connections from `peers`. The reserve is
    /// capped at half of `limit`.
    #[must_use]
    pub fn ceiling(self, limit: u64, peers: Peers) -> u64 {
        let all = (self.internal + self.cluster).min(limit / 2);
        match peers {
            Peers::Clients => limit - all,
            Peers::Cluster => limit - self.internal.min(all - self.cluster.min(all / 4)),
        }
    }
}

static INTERNAL: AtomicU64 = AtomicU64::new(Reserve::DEFAULT.internal);
static CLUSTER: AtomicU64 = AtomicU64::new(Reserve::DEFAULT.cluster);
static ADDED: AtomicU64 = AtomicU64::new(0);
static REFUSED: AtomicU64 = AtomicU64::new(0);
/// When a refused connection was last logged, in units of [`WARNING_INTERVAL_MS`] since 1970.
static WARNED: AtomicU64 = AtomicU64::new(0);
const WARNING_INTERVAL_MS: u64 = 10_000;

/// Sets the reserve of this process.
pub fn reserve(reserve: Reserve) {
    INTERNAL.store(reserve.internal, Ordering::Relaxed);
    CLUSTER.store(reserve.cluster, Ordering::Relaxed);
}

/// Reserves more descriptors for the outgoing connections of another service in this process. [`reserve`] keeps them.
pub fn add_to_reserve(descriptors: u64) {
    ADDED.fetch_add(descriptors, Ordering::Relaxed);
}

/// Connections closed to protect the reserve since the process started.
#[must_use]
pub fn refused_connections() -> u64 {
    REFUSED.load(Ordering::Relaxed)
}

/// Returns the process's file descriptor limit and the ceiling for `peers`.
fn limit_and_ceiling(peers: Peers) -> (u64, u64) {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let limit = limit.current.unwrap_or(u64::MAX);
    let reserve = Reserve {
        internal: INTERNAL.load(Ordering::Relaxed) + ADDED.load(Ordering::Relaxed),
        cluster: CLUSTER.load(Ordering::Relaxed),
    };
    (limit, reserve.ceiling(limit, peers))
}

/// Whether few descriptors are left for clients. The kernel always allocates the lowest free descriptor, so its number
/// indicates how many are in use.
pub(crate) fn is_scarce(descriptor: RawFd) -> bool {
    u64::from(descriptor.unsigned_abs()) >= limit_and_ceiling(Peers::Clients).1 / 8 * 7
}

/// Whether a connection accepted on `descriptor` may stay open. Refused connections are counted and logged.
pub(crate) fn admit(descriptor: RawFd, peers: Peers) -> bool {
    let (limit, ceiling) = limit_and_ceiling(peers);
    if u64::from(descriptor.unsigned_abs()) < ceiling {
        return true;
    }
    let refused = REFUSED.fetch_add(1, Ordering::Relaxed) + 1;
    let interval = crate::wall_clock_ms().unsigned_abs() / WARNING_INTERVAL_MS;
    if WARNED.swap(interval, Ordering::Relaxed) != interval {
        tracing::warn!(
            limit,
            refused,
            "refusing connections: the remaining file descriptors are reserved; fix: raise LimitNOFILE or ulimit -n"
        );
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESERVE: Reserve = Reserve {
        internal: 200,
        cluster: 40,
    };

    #[test]
    fn replicas_are_admitted_after_clients_are_refused() {
        assert_eq!(RESERVE.ceiling(1024, Peers::Clients), 784);
        assert_eq!(RESERVE.ceiling(1024, Peers::Cluster), 824);
    }

    #[test]
    fn a_limit_below_the_reserve_still_admits_everyone_in_order() {
        assert_eq!(RESERVE.ceiling(128, Peers::Clients), 64);
        assert_eq!(RESERVE.ceiling(128, Peers::Cluster), 80);
        assert_eq!(RESERVE.ceiling(0, Peers::Cluster), 0);
    }
}
