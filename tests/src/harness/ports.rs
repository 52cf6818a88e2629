//! Allocates free ports in blocks, because a broker also listens two below its port (VIP) and one above it (HA).

use std::net::{TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

const FIRST: u16 = 12_000;
/// The tests of the package `ringmq` have fixed ports above this one.
const END: u16 = 20_000;
const BLOCK: u16 = 10;
const BLOCKS: u16 = 50;

static NEXT: AtomicU16 = AtomicU16::new(0);
/// The first port of this process's blocks. A stopped server's port looks free, so a process reserves its whole range,
/// by holding the UDP port of that number until it exits.
static RANGE: LazyLock<(u16, UdpSocket)> = LazyLock::new(reserve_range);

fn reserve_range() -> (u16, UdpSocket) {
    let mut firsts = (FIRST..END).step_by(usize::from(BLOCK * BLOCKS));
    let reserved = firsts.find_map(|first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?)));
    reserved.unwrap_or_else(|| panic!("other tests have reserved all ports from {FIRST} to {END}"))
}

/// Ports for one name server with its controller, one broker and its proxy, on 127.0.0.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortBlock {
    pub namesrv: u16,
    pub broker: u16,
    pub grpc: u16,
    pub remoting_proxy: u16,
}

impl PortBlock {
    /// The next block in which every port can be bound.
    pub fn free() -> PortBlock {
        let first = RANGE.0;
        for _ in 0..BLOCKS {
            let block = NEXT.fetch_add(1, Ordering::Relaxed) % BLOCKS;
            let base = first + block * BLOCK;
            if (base..base + BLOCK).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
                return PortBlock {
                    namesrv: base,
                    broker: base + 5,
                    grpc: base + 8,
                    remoting_proxy: base + 9,
                };
            }
        }
        panic!(
            "no {BLOCK} free ports in a row from {first} to {}",
            first + BLOCK * BLOCKS
        );
    }

    pub fn namesrv_address(&self) -> String {
        format!("127.0.0.1:{}", self.namesrv)
    }

    pub fn controller_address(&self) -> String {
        format!("127.0.0.1:{}", self.namesrv + 1)
    }

    pub fn broker_address(&self) -> String {
        format!("127.0.0.1:{}", self.broker)
    }
}

#[cfg(test)]
mod unit {
    use super::{BLOCK, BLOCKS, PortBlock, reserve_range};

    #[test]
    fn a_reserved_range_is_not_reserved_again() {
        let (one, two) = (reserve_range(), reserve_range());
        assert!(one.0.abs_diff(two.0) >= BLOCK * BLOCKS, "{one:?} {two:?}");
    }

    #[test]
    fn two_blocks_share_no_port() {
        let (one, two) = (PortBlock::free(), PortBlock::free());
        assert!(one.namesrv.abs_diff(two.namesrv) >= 10, "{one:?} {two:?}");
    }
}
