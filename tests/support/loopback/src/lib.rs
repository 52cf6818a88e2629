//! Loopback addresses for tests that rely on a port that they do not hold.
//!
//! Tests run concurrently in separate processes, so any of them can take a released ephemeral port or its neighbors.
//! Linux routes all of 127.0.0.0/8 to the loopback interface, which leaves an IP address for every process.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};

/// A process ID has at most 22 bits, so it fits into 127.64.0.0/10.
const NETWORK: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 0);
/// A wildcard listener occupies its port on every address, so these ports are below the ephemeral range, and no test
/// uses them as fixed ports.
const FIRST_PORT: u16 = 29_005;
const PORT_STEP: u16 = 10;

/// Separates the tests of one process under plain `cargo test`.
static NEXT_PORT: AtomicU16 = AtomicU16::new(FIRST_PORT);

/// Returns an address that refuses connections until the caller listens on it. The four ports on each side of it also
/// belong to the caller.
#[must_use]
pub fn private_address() -> SocketAddr {
    let ip = Ipv4Addr::from_bits(NETWORK.to_bits() | std::process::id());
    SocketAddr::from((ip, NEXT_PORT.fetch_add(PORT_STEP, Ordering::Relaxed)))
}
