//! TCP sockets of one core.

use crate::descriptors::{self, Peers};
use crate::dual_stack::{self, canonical};
#[cfg(feature = "sim")]
use crate::sim::socket::{SimListener, SimStream};
use crate::tls::{Outgoing, Session, State, write_plain};
#[cfg(feature = "sim")]
use crate::world::{is_simulated, simulated};
use bytes::BytesMut;
use std::cell::RefCell;
use std::future::Future as _;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// TCP keepalive settings for detecting a dead peer (power loss, cable fault, firewall): the idle time before the first
/// probe, the probe interval and the probe count. A connection also fails if data stays unacknowledged for
/// [`UNACKNOWLEDGED_MAX`]. The kernel handles both without waking the process.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES: u32 = 3;
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);

/// Resolves a host name with the system resolver. A simulation can define names of its own.
///
/// # Errors
/// As getaddrinfo(3).
pub async fn lookup_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut found = crate::resolver::Lookup::start(host)?.current().await?;
    found.iter_mut().for_each(|address| address.set_port(port));
    Ok(found)
}

/// Makes the kernel detect an unreachable peer within 30 seconds. Accepted connections inherit this from their
/// listener.
fn notice_vanished_peers(socket: impl std::os::fd::AsFd) -> io::Result<()> {
    use rustix::net::sockopt;
    let socket = socket.as_fd();
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, SILENCE_MAX)?;
    sockopt::set_tcp_keepintvl(socket, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, PROBES)?;
    let unacknowledged = u32::try_from(UNACKNOWLEDGED_MAX.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(socket, unacknowledged)?;
    Ok(())
}

/// A listening socket. With `shared`, every core binds the same address and the kernel spreads connections over them.
#[derive(Debug)]
pub struct TcpListener {
    listener: Listener,
    /// The protocol to offer through ALPN in the TLS handshake.
    protocol: Option<&'static str>,
    peers: Peers,
}

#[derive(Debug)]
enum Listener {
    /// A real listener and its configured address, which is stored because a dual-stack socket reports `::` for
    /// `0.0.0.0`.
    Real(tokio::net::TcpListener, SocketAddr),
    #[cfg(feature = "sim")]
    Simulated(SimListener),
}

impl TcpListener {
    /// Listens on `address`. If `shared` is set, other sockets of this process may listen on the same address
    /// (SO_REUSEPORT). A wildcard address serves IPv4 and IPv6.
    ///
    /// # Errors
    /// The address is in use or is not local.
    pub fn bind(address: SocketAddr, shared: bool) -> io::Result<TcpListener> {
        #[cfg(feature = "sim")]
        if let Some(here) = simulated() {
            let listener = SimListener::bind(&here, address, shared)?;
            return Ok(TcpListener::new(Listener::Simulated(listener)));
        }
        let socket = dual_stack::bind(address, shared)?;
        socket.set_nonblocking(true)?;
        notice_vanished_peers(&socket)?;
        socket.listen(1024)?;
        let listener = tokio::net::TcpListener::from_std(socket.into())?;
        let address = SocketAddr::new(address.ip(), listener.local_addr()?.port());
        Ok(TcpListener::new(Listener::Real(listener, address)))
    }

    fn new(listener: Listener) -> TcpListener {
        TcpListener {
            listener,
            protocol: None,
            peers: Peers::Clients,
        }
    }

    /// Marks this as a replication or controller port. It keeps accepting connections when clients are rejected because
    /// file descriptors are running out.
    #[must_use]
    pub fn for_cluster(self) -> TcpListener {
        TcpListener {
            peers: Peers::Cluster,
            ..self
        }
    }

    /// Offers `protocol` through ALPN. HTTP/2 clients reject a TLS server that does not confirm `h2`.
    #[must_use]
    pub fn with_alpn(self, protocol: &'static str) -> TcpListener {
        TcpListener {
            protocol: Some(protocol),
            ..self
        }
    }

    /// Accepts the next connection and returns it with its peer address. Connections that would use a reserved file
    /// descriptor are closed and skipped.
    ///
    /// # Errors
    /// Any error from accept(2). Some errors, such as running out of descriptors, are transient, so callers should wait
    /// and retry.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match &self.listener {
            Listener::Real(listener, _address) => {
                let (stream, peer) = loop {
                    let (stream, peer) = listener.accept().await?;
                    if descriptors::admit(stream.as_raw_fd(), self.peers) {
                        break (stream, canonical(peer));
                    }
                };
                stream.set_nodelay(true)?;
                let session = |writer: &Rc<OwnedWriteHalf>| Session::accepted(writer, self.protocol);
                Ok((TcpStream(Stream::real(stream, session)), peer))
            }
            #[cfg(feature = "sim")]
            Listener::Simulated(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok((TcpStream(Stream::Simulated(stream)), peer))
            }
        }
    }

    /// The listening address, with the assigned port if port 0 was requested.
    ///
    /// # Errors
    /// Any error from getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        match &self.listener {
            Listener::Real(_listener, address) => Ok(*address),
            #[cfg(feature = "sim")]
            Listener::Simulated(listener) => listener.local_address(),
        }
    }
}

/// A connection. Reading and writing take `&self`, so that one task can read while another writes.
#[derive(Debug)]
pub struct TcpStream(Stream);

#[derive(Debug)]
enum Stream {
    Real {
        reader: RefCell<OwnedReadHalf>,
        writer: Rc<OwnedWriteHalf>,
        /// Present if the connection uses TLS or may still negotiate it.
        session: Option<Rc<Session>>,
    },
    #[cfg(feature = "sim")]
    Simulated(SimStream),
}

impl Stream {
    fn real(stream: tokio::net::TcpStream, session: impl FnOnce(&Rc<OwnedWriteHalf>) -> Option<Rc<Session>>) -> Stream {
        let (reader, writer) = stream.into_split();
        let writer = Rc::new(writer);
        Stream::Real {
            reader: RefCell::new(reader),
            session: session(&writer),
            writer,
        }
    }
}

impl TcpStream {
    /// Connects to another server in the cluster, using this process's TLS settings.
    ///
    /// # Errors
    /// Any error from connect(2). Callers set their own timeout.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect_with(address, Outgoing::for_cluster(address.ip())).await
    }

    /// Connects to `address` with the given TLS settings.
    ///
    /// # Errors
    /// Any error from connect(2), or a TLS handshake failure. Callers set their own timeout.
    pub async fn connect_with(address: SocketAddr, outgoing: Outgoing) -> io::Result<TcpStream> {
        #[cfg(feature = "sim")]
        if is_simulated() {
            let stream = SimStream::connect(address).await?;
            return Ok(TcpStream(Stream::Simulated(stream)));
        }
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        notice_vanished_peers(&stream)?;
        let (reader, writer) = stream.into_split();
        let (reader, writer) = (RefCell::new(reader), Rc::new(writer));
        let session = Session::connected(outgoing, &reader, &writer).await?;
        Ok(TcpStream(Stream::Real {
            reader,
            writer,
            session,
        }))
    }

    /// Reads into `buffer`, which must have spare capacity. Returns the number of bytes read, or 0 if the peer has
    /// closed its side.
    ///
    /// # Errors
    /// Any error from read(2).
    pub async fn read(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match &self.0 {
            Stream::Real {
                reader,
                session: Some(session),
                ..
            } => {
                let read = session.read(reader, buffer).await;
                session.drain();
                read
            }
            // A read that does not fill the buffer has drained the socket, and tokio's poll_read remembers that: the
            // next read waits immediately, without a recv(2) that would only return EAGAIN.
            Stream::Real { reader, .. } => {
                std::future::poll_fn(|cx| pin!(reader.borrow_mut().read_buf(buffer)).poll(cx)).await
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.read(buffer).await,
        }
    }

    /// Like [`TcpStream::read`], but for a preamble that precedes TLS on an accepted connection. The caller must pass
    /// the bytes after the preamble to [`TcpStream::end_preamble`] before any other use of the stream.
    ///
    /// # Errors
    /// Any error from read(2).
    pub async fn read_preamble(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match &self.0 {
            Stream::Real { reader, .. } => {
                std::future::poll_fn(|cx| pin!(reader.borrow_mut().read_buf(buffer)).poll(cx)).await
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.read(buffer).await,
        }
    }

    /// Returns the application data in the bytes that followed a preamble. They may start a TLS handshake instead.
    ///
    /// # Errors
    /// The handshake fails, or TLS is required and the peer does not use it.
    pub fn end_preamble(&self, rest: BytesMut) -> io::Result<BytesMut> {
        match &self.0 {
            Stream::Real {
                session: Some(session), ..
            } if !rest.is_empty() => {
                let mut plain = BytesMut::new();
                let received = session.receive(rest, &mut plain);
                session.drain();
                received.map(|_is_open| plain)
            }
            _ => Ok(rest),
        }
    }

    /// Writes as much of `parts` as the socket accepts without blocking, and returns the number of bytes written.
    ///
    /// # Errors
    /// `WouldBlock` if the socket accepts nothing; await [`TcpStream::writable`] and retry. Otherwise any error from
    /// writev(2).
    pub fn try_write(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.0 {
            Stream::Real {
                session: Some(session), ..
            } => {
                let written = session.try_write(parts);
                session.drain();
                written
            }
            Stream::Real { writer, .. } => write_plain(writer, parts),
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.try_write(parts),
        }
    }

    /// Whether the connection is encrypted, in which case data must be copied through user-space memory.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        matches!(&self.0, Stream::Real { session: Some(session), .. } if !session.is_plain())
    }

    /// The underlying socket, unless it is simulated or encrypted.
    pub(crate) fn plain(&self) -> Option<&tokio::net::TcpStream> {
        match &self.0 {
            Stream::Real { writer, .. } if !self.is_encrypted() => Some((**writer).as_ref()),
            _ => None,
        }
    }

    /// Disables `TCP_USER_TIMEOUT`, so that a stalled peer (for example, in a GC pause or a debugger) stays connected
    /// with data in flight as long as its kernel responds. The caller must enforce its own timeout for a peer that
    /// never reads.
    ///
    /// # Errors
    /// Any error from setsockopt(2).
    pub fn wait_for_slow_peer(&self) -> io::Result<()> {
        match &self.0 {
            Stream::Real { writer, .. } => {
                let socket: &tokio::net::TcpStream = (**writer).as_ref();
                Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, 0)?)
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(_) => Ok(()),
        }
    }

    /// Limits the data that the kernel accepts before it can send it. A peer that does not read would otherwise hold
    /// several MiB, which count against the memory limit of a cgroup. Data in flight is not limited.
    pub fn limit_unsent(&self, bytes: u32) {
        self.set_option(|socket| socket.set_tcp_notsent_lowat(bytes));
    }

    /// Makes closing reset the connection. The kernel would otherwise keep the unsent data for minutes.
    pub fn discard_unsent(&self) {
        self.set_option(|socket| socket.set_linger(Some(Duration::ZERO)));
    }

    /// Sets an option without which the connection still works. Some sandboxes do not support all options.
    fn set_option(&self, set: impl FnOnce(socket2::SockRef<'_>) -> io::Result<()>) {
        match &self.0 {
            Stream::Real { writer, .. } => {
                let socket: &tokio::net::TcpStream = (**writer).as_ref();
                if let Err(error) = set(socket.into()) {
                    tracing::debug!(%error, "failed to set a socket option; keeping its default");
                }
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(_) => {}
        }
    }

    /// Whether file descriptors for clients were running low when this connection was accepted.
    #[must_use]
    pub fn has_scarce_descriptor(&self) -> bool {
        match &self.0 {
            Stream::Real { writer, .. } => {
                let socket: &tokio::net::TcpStream = (**writer).as_ref();
                descriptors::is_scarce(socket.as_raw_fd())
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(_) => false,
        }
    }

    /// Waits until the socket is writable.
    ///
    /// # Errors
    /// When the connection is broken.
    pub async fn writable(&self) -> io::Result<()> {
        match &self.0 {
            Stream::Real { writer: stream, .. } => stream.writable().await,
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.writable().await,
        }
    }

    /// The remote address.
    ///
    /// # Errors
    /// Any error from getpeername(2).
    pub fn peer_address(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Stream::Real { writer: stream, .. } => stream.peer_addr().map(canonical),
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.peer_address(),
        }
    }

    /// The local port for a log line, or 0 if it is unknown.
    #[must_use]
    pub fn local_port(&self) -> u16 {
        self.local_address().map_or(0, |address| address.port())
    }

    /// The local address.
    ///
    /// # Errors
    /// Any error from getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Stream::Real { writer: stream, .. } => stream.local_addr().map(canonical),
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.local_address(),
        }
    }

    /// Detaches the connection from this core, so that another core can [`Detached::attach`] it.
    ///
    /// # Errors
    /// Any error from fcntl(2) or epoll_ctl(2).
    pub fn detach(self) -> io::Result<Detached> {
        Ok(Detached(match self.0 {
            Stream::Real {
                reader,
                writer,
                session,
            } => {
                let state = session.map(Session::into_state).transpose()?;
                let writer = Rc::into_inner(writer).ok_or_else(|| io::Error::other("a write is still in flight"))?;
                let whole = reader.into_inner().reunite(writer).map_err(io::Error::other)?;
                DetachedStream::Real(whole.into_std()?, state)
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => DetachedStream::Simulated(stream),
        }))
    }

    /// Shuts down both directions. Data that the peer sends afterwards is lost.
    pub fn shut_down(&self) {
        match &self.0 {
            Stream::Real {
                writer: stream,
                session,
                ..
            } => {
                if let Some(session) = session {
                    session.close();
                }
                // The peer may already have closed the connection.
                let _gone_already = rustix::net::shutdown(stream.as_ref().as_ref(), rustix::net::Shutdown::Both);
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => stream.shut_down(),
        }
    }
}

/// A connection in transit between two cores.
#[derive(Debug)]
pub struct Detached(DetachedStream);

#[derive(Debug)]
enum DetachedStream {
    Real(std::net::TcpStream, Option<State>),
    #[cfg(feature = "sim")]
    Simulated(SimStream),
}

impl Detached {
    /// Attaches the connection to the current core.
    ///
    /// # Errors
    /// Any error from epoll_ctl(2).
    pub fn attach(self) -> io::Result<TcpStream> {
        Ok(TcpStream(match self.0 {
            DetachedStream::Real(stream, state) => Stream::real(tokio::net::TcpStream::from_std(stream)?, |writer| {
                state.map(|state| Session::new(state, writer))
            }),
            #[cfg(feature = "sim")]
            DetachedStream::Simulated(stream) => Stream::Simulated(stream),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::{IoPath, Refusal};
    use rustix::net::sockopt;

    #[test]
    fn an_ipv4_peer_of_a_wildcard_listener_stays_ipv4() {
        let work = async {
            let listener = TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], 0)), false).unwrap();
            let listening = listener.local_address().unwrap();
            assert_eq!(listening.ip().to_string(), "0.0.0.0");
            let server = SocketAddr::from(([127, 0, 0, 1], listening.port()));
            let (accepted, client) = tokio::join!(listener.accept(), TcpStream::connect(server));
            let ((accepted, peer), client) = (accepted.unwrap(), client.unwrap().local_address().unwrap());
            assert_eq!((peer, accepted.peer_address().unwrap()), (client, client));
            assert_eq!(accepted.local_address().unwrap(), server);
        };
        crate::core::run_here(&IoPath::Blocking(Refusal::Configured), work).unwrap();
    }

    #[test]
    fn both_ends_of_a_connection_notice_a_peer_that_vanished() {
        let options = |stream: &TcpStream| match &stream.0 {
            Stream::Real { writer, .. } => {
                let socket: &tokio::net::TcpStream = writer.as_ref().as_ref();
                (
                    sockopt::socket_keepalive(socket).unwrap(),
                    sockopt::tcp_keepidle(socket).unwrap(),
                    sockopt::tcp_user_timeout(socket).unwrap(),
                )
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(_) => panic!("expected a real socket"),
        };
        let work = async {
            let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)), false).unwrap();
            let connecting = TcpStream::connect(listener.local_address().unwrap());
            let (accepted, connected) = tokio::join!(listener.accept(), connecting);
            let (accepted, connected) = (accepted.unwrap().0, connected.unwrap());
            let before = (options(&accepted), options(&connected));
            // A client that stalls for a minute must not be treated as unreachable.
            accepted.wait_for_slow_peer().unwrap();
            assert_eq!(options(&accepted), (true, SILENCE_MAX, 0));
            before
        };
        let both = crate::core::run_here(&IoPath::Blocking(Refusal::Configured), work).unwrap();
        let expected = (true, SILENCE_MAX, 30_000);
        assert_eq!(both, (expected, expected));
    }
}
