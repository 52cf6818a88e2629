//! Adapts a `runtime` TCP stream to hyper's I/O traits.

use bytes::BytesMut;
use hyper::rt::{Read, ReadBufCursor, Write};
use runtime::{TcpStream, tls};
use std::fmt;
use std::future::Future;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

type Writable = Pin<Box<dyn Future<Output = io::Result<()>>>>;

/// Bytes per read.
const READ_SIZE: usize = 16 * 1024;

/// A connection that hyper reads and writes.
pub struct HttpStream {
    stream: Rc<TcpStream>,
    /// Saved for the log, because a socket forgets it when the peer resets the connection.
    peer: Option<SocketAddr>,
    read: BytesMut,
    /// Resolves when the socket is writable again.
    writable: Option<Writable>,
}

impl HttpStream {
    /// Wraps a connection on which the client sends first.
    #[must_use]
    pub fn new(stream: TcpStream) -> HttpStream {
        HttpStream {
            peer: stream.peer_address().ok(),
            stream: Rc::new(stream),
            read: BytesMut::new(),
            writable: None,
        }
    }
}

impl fmt::Debug for HttpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HttpStream").field(&self.stream).finish()
    }
}

impl Read for HttpStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, mut into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.read.is_empty() {
            this.read.reserve(READ_SIZE);
            // The read is cancel-safe: dropping it loses no bytes, and the socket still wakes this task.
            let read = ready!(pin!(this.stream.read(&mut this.read)).poll(cx));
            // hyper's server discards an error that precedes a request.
            if let Some(failure) = read.as_ref().err().and_then(tls::Failure::of)
                && let Some(peer) = this.peer
            {
                crate::log_closed(peer, this.stream.local_port(), failure);
            }
            read?;
        }
        let size = this.read.len().min(into.remaining());
        into.put_slice(&this.read.split_to(size));
        Poll::Ready(Ok(()))
    }
}

impl Write for HttpStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            if let Some(writable) = &mut self.writable {
                ready!(writable.as_mut().poll(cx))?;
                self.writable = None;
            }
            match self.stream.try_write(parts) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let stream = Rc::clone(&self.stream);
                    self.writable = Some(Box::pin(async move { stream.writable().await }));
                }
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.shut_down();
        Poll::Ready(Ok(()))
    }
}

/// Runs hyper's tasks on the current core.
#[derive(Clone, Copy, Debug)]
pub struct HttpTasks;

impl<F> hyper::rt::Executor<F> for HttpTasks
where
    F: Future + 'static,
    F::Output: 'static,
{
    fn execute(&self, task: F) {
        let _runs_on = runtime::spawn(task);
    }
}
