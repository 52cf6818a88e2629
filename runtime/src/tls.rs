//! TLS on sockets of the real world: what the process shows and accepts, and the state of one connection.
//!
//! A server's connection begins undecided: its first byte says whether the peer speaks TLS. From then on a plain one reads and writes as if there
//! were no TLS, and a secure one goes through rustls. The material is the process's own and may be replaced at any time; connections that are
//! there go on with what they began with.

use bytes::{Buf, BytesMut};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use std::cell::{Cell, RefCell};
use std::future::Future as _;
use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll, ready};
use tokio::io::AsyncReadExt as _;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The first byte of a TLS handshake record.
const HANDSHAKE: u8 = 0x16;
/// Bytes of the wire that are read at once.
const RAW_SIZE: usize = 32 * 1024;

/// What a server shows its peers.
#[derive(Clone, Debug)]
pub struct ServerTls {
    /// Certificates, and what is asked of clients.
    pub config: Arc<ServerConfig>,
    /// Peers without TLS are refused.
    pub only: bool,
}

/// What this process does with connections from now on.
#[derive(Clone, Debug, Default)]
pub struct Material {
    /// For those that it takes; none, if it serves no TLS.
    pub server: Option<ServerTls>,
    /// For those that it makes; none, if it speaks in the clear.
    pub client: Option<Arc<ClientConfig>>,
}

static MATERIAL: RwLock<Material> = RwLock::new(Material {
    server: None,
    client: None,
});

/// Replaces what holds for new connections of this process.
pub fn set_material(material: Material) {
    *MATERIAL.write().unwrap_or_else(PoisonError::into_inner) = material;
}

fn material() -> Material {
    MATERIAL.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// What a connection speaks that is made.
#[derive(Clone, Debug)]
pub enum Outgoing {
    /// No TLS.
    Plain,
    /// TLS, with the server of this name.
    Secure(Arc<ClientConfig>, ServerName<'static>),
}

impl Outgoing {
    /// What this process speaks with servers of its own kind.
    pub(crate) fn among_ours(address: IpAddr) -> Outgoing {
        let client = material().client;
        client.map_or(Outgoing::Plain, |client| {
            Outgoing::Secure(client, ServerName::from(address))
        })
    }
}

/// What one connection speaks.
#[derive(Debug)]
pub(crate) enum State {
    /// Nothing has come yet. The peer may ask for the protocol that is spoken here, if it has a name.
    Undecided(ServerTls, Option<&'static str>),
    Plain,
    Secure(Box<Connection>),
}

/// The TLS of one connection, where there may be some.
#[derive(Debug)]
pub(crate) struct Session {
    state: RefCell<State>,
    writer: Rc<OwnedWriteHalf>,
    /// A task waits to write what the socket did not take.
    draining: Cell<bool>,
    /// What the server has said with the end of the handshake: in HTTP/2 it need not be asked first.
    early: RefCell<BytesMut>,
}

impl Session {
    pub(crate) fn new(state: State, writer: &Rc<OwnedWriteHalf>) -> Rc<Session> {
        Rc::new(Session {
            state: RefCell::new(state),
            writer: Rc::clone(writer),
            draining: Cell::new(false),
            early: RefCell::default(),
        })
    }

    /// The session of a connection that was accepted, if this process serves TLS.
    pub(crate) fn accepted(writer: &Rc<OwnedWriteHalf>, protocol: Option<&'static str>) -> Option<Rc<Session>> {
        let server = material().server?;
        Some(Session::new(State::Undecided(server, protocol), writer))
    }

    pub(crate) fn is_plain(&self) -> bool {
        matches!(*self.state.borrow(), State::Plain)
    }

    /// The session of a connection that was made, if it speaks TLS. The handshake is over when it returns.
    pub(crate) async fn connected(
        outgoing: Outgoing,
        reader: &RefCell<OwnedReadHalf>,
        writer: &Rc<OwnedWriteHalf>,
    ) -> io::Result<Option<Rc<Session>>> {
        let Outgoing::Secure(client, name) = outgoing else {
            return Ok(None);
        };
        let connection = ClientConnection::new(client, name).map_err(io::Error::other)?;
        let session = Session::new(State::Secure(Box::new(Connection::Client(connection))), writer);
        let mut early = BytesMut::new();
        while session.is_handshaking() {
            session.flush(&mut session.state.borrow_mut())?;
            if !std::future::poll_fn(|cx| session.poll_raw(cx, reader, &mut early)).await? {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the server has ended the connection within the TLS handshake",
                ));
            }
        }
        session.flush(&mut session.state.borrow_mut())?;
        session.early.replace(early);
        Ok(Some(session))
    }

    fn is_handshaking(&self) -> bool {
        matches!(&*self.state.borrow(), State::Secure(connection) if connection.is_handshaking())
    }

    /// Appends what has arrived to `buffer`; 0 when the peer has closed its side.
    pub(crate) async fn read(&self, reader: &RefCell<OwnedReadHalf>, buffer: &mut BytesMut) -> io::Result<usize> {
        std::future::poll_fn(|cx| self.poll_read(cx, reader, buffer)).await
    }

    fn poll_read(
        &self,
        cx: &mut Context<'_>,
        reader: &RefCell<OwnedReadHalf>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        if matches!(&*self.state.borrow(), State::Plain) {
            return pin!(reader.borrow_mut().read_buf(buffer)).poll(cx);
        }
        let early = self.early.take();
        if !early.is_empty() {
            buffer.extend_from_slice(&early);
            return Poll::Ready(Ok(early.len()));
        }
        let before = buffer.len();
        loop {
            // A record may hold nothing for the application.
            let is_open = ready!(self.poll_raw(cx, reader, buffer))?;
            if !is_open || buffer.len() > before {
                return Poll::Ready(Ok(buffer.len() - before));
            }
        }
    }

    /// Takes bytes of the wire; what they hold for the application is appended to `plain`. False when the peer has closed its side.
    fn poll_raw(
        &self,
        cx: &mut Context<'_>,
        reader: &RefCell<OwnedReadHalf>,
        plain: &mut BytesMut,
    ) -> Poll<io::Result<bool>> {
        let mut raw = BytesMut::with_capacity(RAW_SIZE);
        let count = ready!(pin!(reader.borrow_mut().read_buf(&mut raw)).poll(cx))?;
        if count == 0 {
            return Poll::Ready(Ok(false));
        }
        let mut state = self.state.borrow_mut();
        if let State::Undecided(server, protocol) = &*state {
            let is_tls = raw.first() == Some(&HANDSHAKE);
            if !is_tls && server.only {
                let text =
                    "the peer speaks in the clear, and tls.server.mode=enforcing: set tls.enable=true in the client";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, text)));
            }
            *state = if is_tls {
                let mut config = Arc::clone(&server.config);
                if let Some(protocol) = protocol {
                    Arc::make_mut(&mut config).alpn_protocols = vec![protocol.as_bytes().to_vec()];
                }
                let connection = ServerConnection::new(config).map_err(io::Error::other)?;
                State::Secure(Box::new(Connection::Server(connection)))
            } else {
                State::Plain
            };
        }
        let State::Secure(connection) = &mut *state else {
            plain.extend_from_slice(&raw);
            return Poll::Ready(Ok(true));
        };
        let taken = take(connection, raw, plain);
        // An alert tells the peer what was wrong.
        let flushed = self.flush(&mut state);
        Poll::Ready(taken.and_then(|is_open| flushed.map(|_all| is_open)))
    }

    /// Takes as much of `parts` as there is room for. What is taken goes out, though the socket may not take it now.
    pub(crate) fn try_write(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut state = self.state.borrow_mut();
        if !matches!(&*state, State::Secure(_)) {
            drop(state);
            return write_plain(&self.writer, parts);
        }
        if !self.flush(&mut state)? {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let State::Secure(connection) = &mut *state else {
            return Ok(0);
        };
        let mut taken = 0;
        for part in parts.iter().filter(|part| !part.is_empty()) {
            let count = connection.writer().write(part)?;
            taken += count;
            if count < part.len() {
                break;
            }
        }
        self.flush(&mut state)?;
        Ok(taken)
    }

    /// Writes what rustls has ready; false when the socket takes no more now.
    fn flush(&self, state: &mut State) -> io::Result<bool> {
        let State::Secure(connection) = state else {
            return Ok(true);
        };
        while connection.wants_write() {
            match connection.write_tls(&mut Wire(&self.writer)) {
                Ok(_count) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Sees to it that what is ready goes out, though nobody writes again.
    pub(crate) fn drain(self: &Rc<Self>) {
        let wants = matches!(&*self.state.borrow(), State::Secure(connection) if connection.wants_write());
        if !wants || self.draining.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        crate::spawn(async move {
            while this.writer.writable().await.is_ok() {
                // Who writes or reads next hears of what is broken.
                if !matches!(this.flush(&mut this.state.borrow_mut()), Ok(false)) {
                    break;
                }
            }
            this.draining.set(false);
        });
    }

    /// Says that nothing more comes.
    pub(crate) fn close(&self) {
        let mut state = self.state.borrow_mut();
        if let State::Secure(connection) = &mut *state {
            connection.send_close_notify();
            // The peer may have gone first, and there is nobody left to tell.
            let _gone_already = self.flush(&mut state);
        }
    }

    /// The state, to go on with it on another core.
    pub(crate) fn into_state(self: Rc<Self>) -> io::Result<State> {
        let whole = Rc::into_inner(self).ok_or_else(|| io::Error::other("it is still writing"))?;
        if !whole.early.into_inner().is_empty() {
            return Err(io::Error::other("what the server has said is not read yet"));
        }
        Ok(whole.state.into_inner())
    }
}

/// What the wire's bytes hold, decrypted and appended to `plain`. False when the peer has closed its side.
fn take(connection: &mut Connection, raw: BytesMut, plain: &mut BytesMut) -> io::Result<bool> {
    let mut raw = raw.reader();
    loop {
        if connection.read_tls(&mut raw)? == 0 {
            return Ok(true);
        }
        let state = connection.process_new_packets();
        let state = state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("TLS: {error}")))?;
        let mut reader = connection.reader();
        while let Ok(chunk) = reader.fill_buf() {
            if chunk.is_empty() {
                break;
            }
            let count = chunk.len();
            plain.extend_from_slice(chunk);
            reader.consume(count);
        }
        if state.peer_has_closed() {
            return Ok(false);
        }
    }
}

/// The socket, as rustls writes to it.
struct Wire<'a>(&'a OwnedWriteHalf);

impl io::Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn write_plain(writer: &OwnedWriteHalf, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    match parts {
        // send(2), a shorter way through the kernel: most answers are one part.
        [part] => writer.try_write(part),
        parts => writer.try_write_vectored(parts),
    }
}
