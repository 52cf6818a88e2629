//! TLS on real sockets: the process-wide configuration and the per-connection state.
//!
//! An accepted connection starts undecided, and its first byte shows whether the peer uses TLS. After that, a plaintext
//! connection bypasses TLS entirely, and an encrypted one goes through rustls. The configuration can be replaced at any
//! time; existing connections keep the one they started with.

use bytes::{Buf, BytesMut};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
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
/// Bytes read from the socket per call.
const RAW_SIZE: usize = 32 * 1024;

/// The server side of the TLS configuration.
#[derive(Clone, Debug)]
pub struct ServerTls {
    /// Certificates and client authentication requirements.
    pub config: Arc<ServerConfig>,
    /// Rejects peers that do not use TLS.
    pub required: bool,
}

/// The TLS configuration for new connections of this process.
#[derive(Clone, Debug, Default)]
pub struct TlsConfig {
    /// The configuration for incoming connections; `None` if the server does not offer TLS.
    pub server: Option<ServerTls>,
    /// For outgoing connections; `None` for plaintext.
    pub client: Option<Arc<ClientConfig>>,
}

static CONFIG: RwLock<TlsConfig> = RwLock::new(TlsConfig {
    server: None,
    client: None,
});

/// Replaces the configuration for new connections of this process.
pub fn set_config(tls_config: TlsConfig) {
    *CONFIG.write().unwrap_or_else(PoisonError::into_inner) = tls_config;
}

fn tls_config() -> TlsConfig {
    CONFIG.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The TLS settings of an outgoing connection.
#[derive(Clone, Debug)]
pub enum Outgoing {
    /// No TLS.
    Plain,
    /// TLS with this configuration and server name.
    Secure(Arc<ClientConfig>, ServerName<'static>),
}

impl Outgoing {
    /// The settings for connections to other servers of the cluster.
    #[must_use]
    pub fn for_cluster(address: IpAddr) -> Outgoing {
        let client = tls_config().client;
        client.map_or(Outgoing::Plain, |client| {
            Outgoing::Secure(client, ServerName::from(address))
        })
    }
}

/// The reason why TLS failed on an accepted connection. Reads return it inside an [`io::Error`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    #[error(
        "the peer does not use TLS, but tls.server.mode=enforcing: enable TLS in the client (tls.enable=true or \
         enableSsl in Java, useTLS=true on servers, RINGMQ_TLS=true for tools, https:// for HTTP), or set \
         tls.server.mode=permissive for clients that lack TLS"
    )]
    Plain,
    #[error(
        "the peer closed the connection during the TLS handshake: unless it timed out, check that it trusts tls.server.certPath"
    )]
    Abandoned,
    #[error("TLS: {0}: {fix}", fix = fix(.0))]
    Protocol(rustls::Error),
}

impl Failure {
    /// `None` for other errors, such as those of the socket.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<&Failure> {
        error.get_ref()?.downcast_ref()
    }
}

fn fix(error: &rustls::Error) -> &'static str {
    match error {
        rustls::Error::NoCertificatesPresented => {
            "give the client a certificate (tls.client.certPath and tls.client.keyPath), or change \
             tls.server.need.client.auth"
        }
        rustls::Error::InvalidCertificate(_) => {
            "give the client a valid certificate from the CA in tls.server.trustCertPath"
        }
        rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate,
        ) => "the peer rejected tls.server.certPath; check its expiry, its names and the peer's trusted CAs",
        _ => "check that the peer uses this port's protocol over TLS 1.2 or 1.3, within tls.protocols and tls.ciphers",
    }
}

/// The TLS state of one connection.
#[derive(Debug)]
pub(crate) enum State {
    /// No byte has arrived yet. Holds the ALPN protocol to offer, if any.
    Undecided(ServerTls, Option<&'static str>),
    Plain,
    Secure(Box<Connection>),
}

/// The TLS layer of a connection that uses TLS or may still negotiate it.
#[derive(Debug)]
pub(crate) struct Session {
    state: RefCell<State>,
    writer: Rc<OwnedWriteHalf>,
    /// Whether a task is waiting to write buffered bytes that the socket did not accept.
    draining: Cell<bool>,
    /// Application data received together with the last handshake message. This happens because an HTTP/2 server sends
    /// first.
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

    /// Creates the session for an incoming connection, if this process offers TLS.
    pub(crate) fn accepted(writer: &Rc<OwnedWriteHalf>, protocol: Option<&'static str>) -> Option<Rc<Session>> {
        let server = tls_config().server?;
        Some(Session::new(State::Undecided(server, protocol), writer))
    }

    pub(crate) fn is_plain(&self) -> bool {
        matches!(*self.state.borrow(), State::Plain)
    }

    /// The session of an outgoing connection, if it uses TLS. Returns after the handshake.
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
                    "the server closed the connection during the TLS handshake",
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

    fn is_accepted(&self) -> bool {
        matches!(&*self.state.borrow(), State::Secure(connection) if matches!(**connection, Connection::Server(_)))
    }

    /// Appends received data to `buffer`. Returns 0 if the peer has closed its side.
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

    /// Reads from the socket and appends any application data to `plain`. Returns false if the peer has closed its
    /// side.
    fn poll_raw(
        &self,
        cx: &mut Context<'_>,
        reader: &RefCell<OwnedReadHalf>,
        plain: &mut BytesMut,
    ) -> Poll<io::Result<bool>> {
        let mut raw = BytesMut::with_capacity(RAW_SIZE);
        let count = ready!(pin!(reader.borrow_mut().read_buf(&mut raw)).poll(cx))?;
        if count == 0 {
            if self.is_handshaking() && self.is_accepted() {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, Failure::Abandoned)));
            }
            return Poll::Ready(Ok(false));
        }
        Poll::Ready(self.receive(raw, plain))
    }

    /// Processes bytes from the socket, of which there must be at least one. Returns false if they end the session.
    pub(crate) fn receive(&self, raw: BytesMut, plain: &mut BytesMut) -> io::Result<bool> {
        let mut state = self.state.borrow_mut();
        if let State::Undecided(server, protocol) = &*state {
            let is_tls = raw.first() == Some(&HANDSHAKE);
            if !is_tls && server.required {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, Failure::Plain));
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
            return Ok(true);
        };
        let taken = take(connection, raw, plain);
        // Flush even after an error, so that the peer receives the alert.
        let flushed = self.flush(&mut state);
        taken.and_then(|is_open| flushed.map(|_all| is_open))
    }

    /// Accepts as much of `parts` as can be buffered. Accepted bytes will be sent, even if the socket blocks now.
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

    /// Writes the output that rustls has buffered. Returns false if the socket would block.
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

    /// Ensures that buffered output is sent even if there is no further write.
    pub(crate) fn drain(self: &Rc<Self>) {
        let wants = matches!(&*self.state.borrow(), State::Secure(connection) if connection.wants_write());
        if !wants || self.draining.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        crate::spawn(async move {
            while this.writer.writable().await.is_ok() {
                // The next read or write reports any error.
                if !matches!(this.flush(&mut this.state.borrow_mut()), Ok(false)) {
                    break;
                }
            }
            this.draining.set(false);
        });
    }

    /// Sends `close_notify`.
    pub(crate) fn close(&self) {
        let mut state = self.state.borrow_mut();
        if let State::Secure(connection) = &mut *state {
            connection.send_close_notify();
            // The peer may already have closed the connection.
            let _gone_already = self.flush(&mut state);
        }
    }

    /// Extracts the state, to resume the session on another core.
    pub(crate) fn into_state(self: Rc<Self>) -> io::Result<State> {
        let whole = Rc::into_inner(self).ok_or_else(|| io::Error::other("a write is still in flight"))?;
        if !whole.early.into_inner().is_empty() {
            return Err(io::Error::other("data received from the server has not been read yet"));
        }
        Ok(whole.state.into_inner())
    }
}

/// Decrypts `raw` and appends the result to `plain`. Returns false if the peer has closed its side.
fn take(connection: &mut Connection, raw: BytesMut, plain: &mut BytesMut) -> io::Result<bool> {
    let mut raw = raw.reader();
    loop {
        if connection.read_tls(&mut raw)? == 0 {
            return Ok(true);
        }
        let state = connection.process_new_packets().map_err(|error| match connection {
            Connection::Server(_) => io::Error::new(io::ErrorKind::InvalidData, Failure::Protocol(error)),
            Connection::Client(_) => io::Error::new(io::ErrorKind::InvalidData, format!("TLS: {error}")),
        })?;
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

/// Adapts the socket to the `Write` trait for rustls.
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
        // send(2) is a shorter path through the kernel, and most responses have one part.
        [part] => writer.try_write(part),
        parts => writer.try_write_vectored(parts),
    }
}
