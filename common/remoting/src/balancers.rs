//! The PROXY protocol, versions 1 and 2, in which a load balancer reports its client's address.
//!
//! The header is optional and precedes everything else, including TLS. Any peer can send one, so its addresses count
//! only if the peer is a configured balancer. Otherwise the client's address is [`UNKNOWN_ADDRESS`]. The socket's
//! address cannot replace it, because all clients of an unlisted balancer would get that balancer's permissions.

use crate::config_table::Settings;
use crate::connection::CloseReason;
use crate::sniff::{self, OtherProtocol};
use auth::{Addresses, Invalid, UNKNOWN_ADDRESS};
use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use ppp::{PartialResult as _, v1, v2};
use runtime::TcpStream;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const V1_PREFIX: &[u8] = b"PROXY ";
/// The protocol's limit for a version 1 header, in bytes. A version 2 header has a 16-bit length.
const V1_SIZE_MAX: usize = 107;
const READ_SIZE: usize = 2048;
/// Bytes per read until the protocol is known. An idle connection keeps this buffer.
const PROTOCOL_READ_SIZE: usize = 512;
/// Maximum number of unlisted senders that are logged.
const LOGGED_MAX: usize = 256;

/// The peers whose PROXY headers are trusted. The default trusts none.
#[derive(Clone, Debug, Default)]
pub struct Balancers(Arc<State>);

#[derive(Debug, Default)]
struct State {
    trusted: Addresses,
    logged: Mutex<BTreeSet<IpAddr>>,
}

/// The beginning of an accepted connection.
#[derive(Debug)]
pub struct Opening {
    /// The client's address, whose IP may be [`UNKNOWN_ADDRESS`].
    pub client: SocketAddr,
    /// The address that the client connected to, if a trusted balancer has reported it.
    pub frontend: Option<SocketAddr>,
    /// Application data that has already been read.
    pub received: BytesMut,
}

impl Opening {
    /// Reads until the client's protocol is known, which completes a TLS handshake. The caller must limit the time.
    ///
    /// # Errors
    /// TLS fails, or the connection ends.
    pub async fn await_protocol(&mut self, stream: &TcpStream) -> Result<(), CloseReason> {
        while sniff::is_undecided(&self.received) {
            self.received.reserve(PROTOCOL_READ_SIZE);
            if stream.read(&mut self.received).await? == 0 {
                return Err(CloseReason::Peer);
            }
        }
        Ok(())
    }

    /// `None` if the client uses remoting.
    #[must_use]
    pub fn other_protocol(&self) -> Option<OtherProtocol> {
        sniff::other_protocol(&self.received)
    }
}

impl Balancers {
    /// The configuration key of every server.
    pub const KEY: &str = "trustedLoadBalancers";

    /// Parses a list in the syntax of ACL source addresses.
    ///
    /// # Errors
    /// An entry is not an IP address or network.
    pub fn parse(list: &str) -> Result<Balancers, Invalid> {
        Ok(Balancers(Arc::new(State {
            trusted: Addresses::parse(list)?,
            logged: Mutex::default(),
        })))
    }

    /// Returns the balancers in a server's settings. A server whose table lacks the key trusts none.
    #[must_use]
    pub fn configured(settings: &Settings) -> Balancers {
        let entry = settings.all().find(|(key, _list)| key.name == Balancers::KEY);
        Balancers::parse(entry.map_or("", |(_key, list)| list)).expect("settings hold only validated values")
    }

    /// Reads the PROXY header of an accepted connection, if it has one. The caller must limit the time.
    ///
    /// # Errors
    /// The header is invalid, or the connection ends.
    #[runtime::boxed(?Send)]
    pub async fn open(&self, stream: &TcpStream, peer: SocketAddr) -> Result<Opening, CloseReason> {
        let mut buffer = BytesMut::new();
        let (client, frontend) = loop {
            buffer.reserve(READ_SIZE);
            if stream.read_preamble(&mut buffer).await? == 0 {
                return Err(CloseReason::Peer);
            }
            match parse(&buffer) {
                Parsed::Incomplete => {}
                Parsed::Absent => break (peer, None),
                Parsed::Invalid => return Err(CloseReason::OtherProtocol(OtherProtocol::InvalidProxyHeader)),
                Parsed::Header(size, endpoints) => {
                    buffer.advance(size);
                    break match endpoints.filter(|_endpoints| self.check_sender(peer.ip())) {
                        Some((client, frontend)) => (client, Some(frontend)),
                        None => (SocketAddr::new(UNKNOWN_ADDRESS, peer.port()), None),
                    };
                }
            }
        };
        let received = stream.end_preamble(buffer)?;
        Ok(Opening {
            client,
            frontend,
            received,
        })
    }

    /// Returns whether `peer` is trusted, and logs it once if it is not.
    fn check_sender(&self, peer: IpAddr) -> bool {
        if self.0.trusted.contains(peer) {
            return true;
        }
        let mut logged = self.0.logged.lock();
        if logged.len() < LOGGED_MAX && logged.insert(peer) {
            tracing::warn!(%peer, "the sender of a PROXY header is not in trustedLoadBalancers; its clients get the unknown address 0.0.0.0");
        }
        false
    }
}

/// A source and a destination.
type Endpoints = (SocketAddr, SocketAddr);

#[derive(Debug, PartialEq, Eq)]
enum Parsed {
    Absent,
    Incomplete,
    Invalid,
    /// A header and its size in bytes. Health checks and clients of Unix sockets have no endpoints.
    Header(usize, Option<Endpoints>),
}

fn parse(input: &[u8]) -> Parsed {
    if input.iter().zip(V1_PREFIX).all(|(byte, expected)| byte == expected) {
        parse_v1(input)
    } else {
        parse_v2(input)
    }
}

fn parse_v1(input: &[u8]) -> Parsed {
    // The library takes some incomplete lines for invalid ones, so it receives only whole lines.
    if !input.iter().take(V1_SIZE_MAX).any(|byte| *byte == b'\n') {
        return if input.len() < V1_SIZE_MAX {
            Parsed::Incomplete
        } else {
            Parsed::Invalid
        };
    }
    let Ok(header) = v1::Header::try_from(input) else {
        return Parsed::Invalid;
    };
    let endpoints = match header.addresses {
        v1::Addresses::Tcp4(addresses) => Some(ipv4_endpoints(addresses)),
        v1::Addresses::Tcp6(addresses) => Some(ipv6_endpoints(addresses)),
        v1::Addresses::Unknown => None,
    };
    Parsed::Header(header.header.len(), endpoints)
}

fn parse_v2(input: &[u8]) -> Parsed {
    let header = match v2::Header::try_from(input) {
        Ok(header) => header,
        Err(v2::ParseError::Prefix) => return Parsed::Absent,
        Err(error) if error.is_incomplete() => return Parsed::Incomplete,
        Err(_) => return Parsed::Invalid,
    };
    let endpoints = match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(addresses)) => Some(ipv4_endpoints(addresses)),
        (v2::Command::Proxy, v2::Addresses::IPv6(addresses)) => Some(ipv6_endpoints(addresses)),
        _ => None,
    };
    Parsed::Header(header.header.len(), endpoints)
}

fn ipv4_endpoints(addresses: v1::IPv4) -> Endpoints {
    (
        (addresses.source_address, addresses.source_port).into(),
        (addresses.destination_address, addresses.destination_port).into(),
    )
}

/// A dual-stack balancer reports IPv4 clients with IPv4-mapped addresses.
fn ipv6_endpoints(addresses: v1::IPv6) -> Endpoints {
    (
        (addresses.source_address.to_canonical(), addresses.source_port).into(),
        (addresses.destination_address.to_canonical(), addresses.destination_port).into(),
    )
}

#[cfg(test)]
mod tests;
