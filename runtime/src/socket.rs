//! TCP sockets of one core.

use crate::descriptors::{self, Peers};
use crate::dual_stack::{self, canonical};
use crate::sim::socket::{SimListener, SimStream};
use crate::tls::{Outgoing, Session, State, write_plain};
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

/// A peer that vanished (power, cable, firewall) says nothing: the kernel asks a silent one after so long, then so often, and a
/// connection on which nothing was acknowledged for [`UNACKNOWLEDGED_MAX`] is broken. No process wakes up for any of it.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES: u32 = 3;
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);

/// Makes the kernel notice within half a minute that the other end is gone. Connections inherit it from their listener.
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
    /// What is spoken here, for peers that ask for it in their TLS handshake.
    protocol: Option<&'static str>,
    peers: Peers,
}

#[derive(Debug)]
enum Listener {
    /// With the address as configured: a dual-stack socket reports `::` for `0.0.0.0`.
    Real(tokio::net::TcpListener, SocketAddr),
    Simulated(SimListener),
}

impl TcpListener {
    /// Listens on `address`. `shared`: other sockets of this process may listen there too (SO_REUSEPORT). A wildcard
    /// address serves IPv4 and IPv6.
    ///
    /// # Errors
    /// When the address is taken or not of this machine.
    pub fn bind(address: SocketAddr, shared: bool) -> io::Result<TcpListener> {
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

    /// Marks the port as one for replicas or controllers, which are still admitted when clients are refused for lack of descriptors.
    #[must_use]
    pub fn for_cluster(self) -> TcpListener {
        TcpListener {
            peers: Peers::Cluster,
            ..self
        }
    }

    /// The same, with a name for what is spoken here: clients of HTTP/2 speak TLS with nobody who does not confirm `h2`.
    #[must_use]
    pub fn speaking(self, protocol: &'static str) -> TcpListener {
        TcpListener {
            protocol: Some(protocol),
            ..self
        }
    }

    /// The next connection and where it comes from. Connections that would take a reserved descriptor are closed and skipped.
    ///
    /// # Errors
    /// As accept(2): some errors (no file descriptor left) pass, so callers wait and go on.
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
            Listener::Simulated(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok((TcpStream(Stream::Simulated(stream)), peer))
            }
        }
    }

    /// The address it listens on, with the port that was given for port 0.
    ///
    /// # Errors
    /// As getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        match &self.listener {
            Listener::Real(_listener, address) => Ok(*address),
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
        /// There is one where TLS is spoken, or may be.
        session: Option<Rc<Session>>,
    },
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
    /// Connects to a server of our own kind.
    ///
    /// # Errors
    /// As connect(2). Callers set their own time limit.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect_speaking(address, Outgoing::among_ours(address.ip())).await
    }

    /// Connects to `address`, which speaks so.
    ///
    /// # Errors
    /// As connect(2), and a TLS handshake that fails. Callers set their own time limit.
    pub async fn connect_speaking(address: SocketAddr, outgoing: Outgoing) -> io::Result<TcpStream> {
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

    /// Appends what has arrived to the spare capacity of `buffer` (which must not be zero) and returns how many bytes
    /// that was; 0 when the peer has closed its side.
    ///
    /// # Errors
    /// As read(2).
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
            // A read that does not fill its room has emptied the socket, and tokio's poll_read remembers that: the next
            // read waits at once, without a recv(2) that would only hear EAGAIN.
            Stream::Real { reader, .. } => {
                std::future::poll_fn(|cx| pin!(reader.borrow_mut().read_buf(buffer)).poll(cx)).await
            }
            Stream::Simulated(stream) => stream.read(buffer).await,
        }
    }

    /// Writes as much of `parts` as the socket takes now and returns how many bytes that was.
    ///
    /// # Errors
    /// `WouldBlock` when the socket takes nothing: await [`TcpStream::writable`]; else as writev(2).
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
            Stream::Simulated(stream) => stream.try_write(parts),
        }
    }

    /// Whether bytes are encrypted, so that they have to pass through memory.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        matches!(&self.0, Stream::Real { session: Some(session), .. } if !session.is_plain())
    }

    /// The socket, if bytes may be written to it as they are.
    pub(crate) fn plain(&self) -> Option<&tokio::net::TcpStream> {
        match &self.0 {
            Stream::Real { writer, .. } if !self.is_encrypted() => Some((**writer).as_ref()),
            _ => None,
        }
    }

    /// Lets the other end stand still with bytes on the way, for as long as its kernel answers: it may be collecting garbage, or in
    /// a debugger. Whoever calls this has a limit of its own for a peer that takes nothing.
    ///
    /// # Errors
    /// As setsockopt(2).
    pub fn wait_for_slow_peer(&self) -> io::Result<()> {
        match &self.0 {
            Stream::Real { writer, .. } => {
                let socket: &tokio::net::TcpStream = (**writer).as_ref();
                Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, 0)?)
            }
            Stream::Simulated(_) => Ok(()),
        }
    }

    /// Whether few file descriptors were left for clients when this connection was accepted.
    #[must_use]
    pub fn has_scarce_descriptor(&self) -> bool {
        match &self.0 {
            Stream::Real { writer, .. } => {
                let socket: &tokio::net::TcpStream = (**writer).as_ref();
                descriptors::is_scarce(socket.as_raw_fd())
            }
            Stream::Simulated(_) => false,
        }
    }

    /// Waits until the socket may take bytes.
    ///
    /// # Errors
    /// When the connection is broken.
    pub async fn writable(&self) -> io::Result<()> {
        match &self.0 {
            Stream::Real { writer: stream, .. } => stream.writable().await,
            Stream::Simulated(stream) => stream.writable().await,
        }
    }

    /// The other end.
    ///
    /// # Errors
    /// As getpeername(2).
    pub fn peer_address(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Stream::Real { writer: stream, .. } => stream.peer_addr().map(canonical),
            Stream::Simulated(stream) => stream.peer_address(),
        }
    }

    /// This end.
    ///
    /// # Errors
    /// As getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Stream::Real { writer: stream, .. } => stream.local_addr().map(canonical),
            Stream::Simulated(stream) => stream.local_address(),
        }
    }

    /// Takes the connection out of this core, so that another one can [`Detached::attach`] it.
    ///
    /// # Errors
    /// As fcntl(2) and epoll_ctl(2).
    pub fn detach(self) -> io::Result<Detached> {
        Ok(Detached(match self.0 {
            Stream::Real {
                reader,
                writer,
                session,
            } => {
                let state = session.map(Session::into_state).transpose()?;
                let writer = Rc::into_inner(writer).ok_or_else(|| io::Error::other("it is still writing"))?;
                let whole = reader.into_inner().reunite(writer).map_err(io::Error::other)?;
                DetachedStream::Real(whole.into_std()?, state)
            }
            Stream::Simulated(stream) => DetachedStream::Simulated(stream),
        }))
    }

    /// Ends both directions; what the peer sends after that is lost.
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
                // The peer may have gone first, and there is nobody left to tell.
                let _gone_already = rustix::net::shutdown(stream.as_ref().as_ref(), rustix::net::Shutdown::Both);
            }
            Stream::Simulated(stream) => stream.shut_down(),
        }
    }
}

/// A connection on its way from one core to another.
#[derive(Debug)]
pub struct Detached(DetachedStream);

#[derive(Debug)]
enum DetachedStream {
    Real(std::net::TcpStream, Option<State>),
    Simulated(SimStream),
}

impl Detached {
    /// The connection, on this core from now on.
    ///
    /// # Errors
    /// As epoll_ctl(2).
    pub fn attach(self) -> io::Result<TcpStream> {
        Ok(TcpStream(match self.0 {
            DetachedStream::Real(stream, state) => Stream::real(tokio::net::TcpStream::from_std(stream)?, |writer| {
                state.map(|state| Session::new(state, writer))
            }),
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
            Stream::Simulated(_) => panic!("this is the real world"),
        };
        let work = async {
            let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)), false).unwrap();
            let connecting = TcpStream::connect(listener.local_address().unwrap());
            let (accepted, connected) = tokio::join!(listener.accept(), connecting);
            let (accepted, connected) = (accepted.unwrap().0, connected.unwrap());
            let before = (options(&accepted), options(&connected));
            // A client that stands still for a minute is no client that has vanished.
            accepted.wait_for_slow_peer().unwrap();
            assert_eq!(options(&accepted), (true, SILENCE_MAX, 0));
            before
        };
        let both = crate::core::run_here(&IoPath::Blocking(Refusal::Configured), work).unwrap();
        let expected = (true, SILENCE_MAX, 30_000);
        assert_eq!(both, (expected, expected));
    }
}
