//! Protocol detection from the first bytes of a connection.
//!
//! A frame starts with its big-endian length of at most 16 MiB, so its first byte is 0 or 1. Other protocols start
//! differently, and are identified here so that the log can name the fix.

use std::fmt;

const HTTP2_PREFIX: &[u8] = b"PRI ";

/// A protocol that is not served on this port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherProtocol {
    /// A TLS handshake record.
    Tls,
    /// A PROXY header that follows another one, or is inside TLS.
    ProxyPreamble,
    /// A malformed PROXY header.
    InvalidProxyHeader,
    /// HTTP/2, which gRPC uses.
    Grpc,
    /// A text protocol such as HTTP/1, with its first byte.
    Text(u8),
    /// Any other first byte.
    Unknown(u8),
}

impl OtherProtocol {
    /// Whether a connection that starts with these bytes uses TLS.
    #[must_use]
    pub fn is_tls(arrived: &[u8]) -> bool {
        other_protocol(arrived) == Some(OtherProtocol::Tls)
    }
}

impl fmt::Display for OtherProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OtherProtocol::Tls => f.write_str(
                "the peer started a TLS handshake, but tls.server.mode=disabled: set tls.enable=false in the client, \
                 or tls.server.mode=permissive on this server",
            ),
            OtherProtocol::ProxyPreamble => f.write_str(
                "the peer sent a PROXY header after the start of the connection: if load balancers are chained, the \
                 last one must consume the header that it receives (HAProxy: accept-proxy with send-proxy)",
            ),
            OtherProtocol::InvalidProxyHeader => f.write_str(
                "the peer sent a malformed PROXY header: configure the load balancer for version 1 or 2 over TCP",
            ),
            OtherProtocol::Grpc => f.write_str(
                "the peer uses gRPC (HTTP/2), but this port serves RocketMQ remoting: connect 5.x gRPC clients to a \
                 proxy (port 8081), or use a remoting client",
            ),
            OtherProtocol::Text(byte) => write!(
                f,
                "the peer sent {:?} first, which suggests a text protocol such as HTTP; this port serves \
                 RocketMQ remoting",
                char::from(*byte)
            ),
            OtherProtocol::Unknown(byte) => {
                write!(
                    f,
                    "the peer sent byte {byte:#04x} first, which cannot start a RocketMQ remoting frame"
                )
            }
        }
    }
}

/// Whether more bytes are needed to distinguish the protocols that a port can serve.
pub(crate) fn is_undecided(arrived: &[u8]) -> bool {
    arrived.len() < HTTP2_PREFIX.len() && HTTP2_PREFIX.starts_with(arrived)
}

/// Returns `None` if the received bytes can start a remoting frame.
pub(crate) fn other_protocol(arrived: &[u8]) -> Option<OtherProtocol> {
    let first = *arrived.first()?;
    match first {
        0 | 1 => None,
        0x16 => Some(OtherProtocol::Tls),
        // Version 1, and the first byte of the version 2 signature.
        _ if arrived.starts_with(b"PROXY") || first == b'\r' => Some(OtherProtocol::ProxyPreamble),
        _ if arrived.starts_with(HTTP2_PREFIX) => Some(OtherProtocol::Grpc),
        b' '..=b'~' => Some(OtherProtocol::Text(first)),
        _ => Some(OtherProtocol::Unknown(first)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_byte_of_a_length_up_to_the_limit_passes() {
        let passing: Vec<u8> = (0..=u8::MAX)
            .filter(|byte| other_protocol(&[*byte]).is_none())
            .collect();
        let longest = protocol::frame::FRAME_LENGTH_MAX.to_be_bytes()[0];
        assert_eq!(passing, (0..=longest).collect::<Vec<_>>());
    }

    #[test]
    fn other_protocols_are_identified_with_a_fix() {
        for (arrived, word) in [
            (&b"\x16\x03"[..], "tls.enable=false"),
            (b"PROXY TCP4 10.0.0.1", "send-proxy"),
            (b"\r\n\r\n\0\r\nQUIT\n", "PROXY"),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "gRPC"),
            (b"POST / HTTP/1.1", "HTTP"),
            (b"GET /metrics", "HTTP"),
        ] {
            let message = other_protocol(arrived).unwrap().to_string();
            assert!(message.contains(word), "{message}");
        }
    }
}
