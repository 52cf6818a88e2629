//! The socket of an HTTP/2 connection, which joins the frames of one poll into one write.
//!
//! `h2` flushes after each data frame of 256 bytes or more, which would cost a system call and a TCP segment each. Its
//! flushes are therefore ignored, and [`Transport::keep_writing`] writes once `h2` has nothing more to add.

use crate::work;
use hyper::rt::Write as _;
use remoting::HttpStream;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum buffered output, in bytes.
const OUTPUT_MAX: usize = 64 << 10;
/// A larger output buffer is freed once it is written.
const KEPT_MAX: usize = 4 << 10;

/// Clones share the socket.
#[derive(Clone)]
pub(super) struct Transport(Rc<RefCell<Socket>>);

struct Socket {
    stream: HttpStream,
    output: Vec<u8>,
    /// The bytes of `output` that the stream has accepted.
    written: usize,
}

impl Transport {
    pub(super) fn new(stream: HttpStream) -> Transport {
        Transport(Rc::new(RefCell::new(Socket {
            stream,
            output: Vec::new(),
            written: 0,
        })))
    }

    /// Writes the buffered output until a write fails. Must be polled after each poll of `h2`, in the same task.
    pub(super) async fn keep_writing(&self) -> io::Error {
        poll_fn(|cx| {
            ready!(self.0.borrow_mut().poll_drain(cx))
                .err()
                .map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Socket {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.output.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.output[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        work::visit();
        self.written = 0;
        self.output.clear();
        if self.output.capacity() > KEPT_MAX {
            self.output = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let taken = self.0.borrow_mut().stream.poll_take(cx, into.remaining());
        taken.map_ok(|bytes| into.put_slice(&bytes))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut socket = self.0.borrow_mut();
        if socket.output.len() == OUTPUT_MAX {
            ready!(socket.poll_drain(cx))?;
        }
        let (before, output) = (socket.output.len(), &mut socket.output);
        for part in parts {
            let room = OUTPUT_MAX - output.len();
            if output.len() + part.len() > KEPT_MAX {
                output.reserve_exact(room);
            }
            output.extend_from_slice(&part[..part.len().min(room)]);
        }
        Poll::Ready(Ok(output.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.0.borrow_mut();
        ready!(socket.poll_drain(cx))?;
        Pin::new(&mut socket.stream).poll_shutdown(cx)
    }
}
