//! Listening sockets that serve IPv4 and IPv6 on a wildcard address, as Java's do.

use crate::kernel::Fallback;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

static IPV4_ONLY: Fallback = Fallback::new("IPv6 is not available; listening on IPv4 only");

/// A socket bound to `address`. `0.0.0.0` and `::` both mean every address of both families.
pub(crate) fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<Socket> {
    bind_with(address, |address| bind_exactly(address, reuse_port))
}

fn bind_with<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    use rustix::io::Errno;
    if !address.ip().is_unspecified() {
        return bind(address);
    }
    let port = address.port();
    bind((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|error| match Errno::from_io_error(&error) {
        // A kernel without IPv6, or a security policy that forbids the family.
        Some(
            Errno::AFNOSUPPORT
            | Errno::PROTONOSUPPORT
            | Errno::ADDRNOTAVAIL
            | Errno::NOPROTOOPT
            | Errno::PERM
            | Errno::ACCESS,
        ) => bind((Ipv4Addr::UNSPECIFIED, port).into()).inspect(|_bound| IPV4_ONLY.taken(&error)),
        _ => Err(error),
    })
}

fn bind_exactly(address: SocketAddr, reuse_port: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // The default depends on net.ipv6.bindv6only.
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Turns `::ffff:a.b.c.d` into `a.b.c.d`, so that IPv4 peers stay IPv4 in records, message ids and allow-lists.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    fn bound(address: &str, ipv6_error: Option<Errno>) -> Result<String, io::ErrorKind> {
        let bind = |address: SocketAddr| match ipv6_error {
            Some(error) if address.is_ipv6() => Err(error.into()),
            _ => Ok(address.to_string()),
        };
        bind_with(address.parse().unwrap(), bind).map_err(|error| error.kind())
    }

    #[test]
    fn only_a_wildcard_address_is_widened() {
        assert_eq!(bound("0.0.0.0:1", None).unwrap(), "[::]:1");
        assert_eq!(bound("127.0.0.1:1", None).unwrap(), "127.0.0.1:1");
    }

    #[test]
    fn missing_ipv6_falls_back_but_a_port_in_use_does_not() {
        assert_eq!(bound("0.0.0.0:1", Some(Errno::AFNOSUPPORT)).unwrap(), "0.0.0.0:1");
        assert_eq!(bound("[::]:1", Some(Errno::AFNOSUPPORT)).unwrap(), "0.0.0.0:1");
        assert_eq!(
            bound("0.0.0.0:1", Some(Errno::ADDRINUSE)),
            Err(io::ErrorKind::AddrInUse)
        );
        assert!(bound("[::1]:1", Some(Errno::AFNOSUPPORT)).is_err());
    }

    #[test]
    fn mapped_addresses_become_ipv4() {
        let canonical = |address: &str| canonical(address.parse().unwrap()).to_string();
        assert_eq!(canonical("[::ffff:10.0.0.1]:7"), "10.0.0.1:7");
        assert_eq!(canonical("[fe80::1%2]:7"), "[fe80::1%2]:7");
    }
}
