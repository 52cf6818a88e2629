//! Sends parts of a file to a socket without copying them: splice(2) passes references to the page cache through a
//! pipe.
//!
//! Filling the pipe may wait for the disk, so it runs on the blocking pool. The core drains the pipe into the socket,
//! which never blocks.

use crate::kernel::{Fallback, is_unavailable};
use crate::task::blocking;
use crate::{File, TcpStream};
use bytes::{Buf as _, Bytes};
use rustix::io::retry_on_intr;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::Interest;

/// The default maximum pipe size for an unprivileged process.
const PIPE_SIZE: usize = 1 << 20;

static NO_SPLICE: Fallback = Fallback::new("splice is not available; replication reads the log and sends it");

/// Transfers ranges of a file to one socket.
#[derive(Debug)]
pub struct Splice<'a> {
    stream: &'a TcpStream,
    /// The read and write ends of the pipe. If `None`, the bytes are read into memory instead.
    pipe: Option<(OwnedFd, Arc<OwnedFd>)>,
    in_pipe: usize,
    in_memory: Bytes,
}

impl<'a> Splice<'a> {
    /// Creates a transfer to `stream`. Never fails: it falls back to copying with TLS, in the simulator, or when no
    /// file descriptors are free.
    #[must_use]
    pub fn new(stream: &'a TcpStream) -> Splice<'a> {
        let pipe = stream.plain().and_then(|_socket| pipe_with(PipeFlags::CLOEXEC).ok());
        if let Some((_reader, writer)) = &pipe
            && let Err(error) = fcntl_setpipe_size(writer, PIPE_SIZE)
        {
            tracing::debug!(%error, "failed to enlarge the pipe; using the default size");
        }
        Splice {
            stream,
            pipe: pipe.map(|(reader, writer)| (reader, Arc::new(writer))),
            in_pipe: 0,
            in_memory: Bytes::new(),
        }
    }

    /// Loads up to `size` bytes of a file and returns the count, which is 0 only at the end of the file.
    ///
    /// # Errors
    /// Any error from pread(2).
    ///
    /// # Panics
    /// The previously loaded bytes have not been sent.
    pub async fn load(&mut self, file: &File, mut position: u64, size: usize) -> io::Result<usize> {
        assert!(
            self.in_pipe == 0 && self.in_memory.is_empty(),
            "the previously loaded bytes were not sent"
        );
        let size = size.min(PIPE_SIZE);
        if let (Some((_reader, writer)), Some(file)) = (&self.pipe, file.real()) {
            let writer = Arc::clone(writer);
            let fill = move || splice(&*file, Some(&mut position), &*writer, None, size, SpliceFlags::empty());
            match blocking(move || retry_on_intr(fill)).await.map_err(io::Error::from) {
                Err(error) if is_unavailable(&error) => NO_SPLICE.taken(error),
                filled => return filled.inspect(|count| self.in_pipe = *count),
            }
            self.pipe = None;
        }
        self.in_memory = file.read_at(position, size).await?;
        Ok(self.in_memory.len())
    }

    /// Sends the bytes loaded by [`Splice::load`].
    ///
    /// # Errors
    /// Any error from write(2).
    pub async fn send(&mut self) -> io::Result<()> {
        while self.in_pipe > 0 || !self.in_memory.is_empty() {
            match self.try_send() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.stream.writable().await?,
                sent => sent?,
            }
        }
        Ok(())
    }

    fn try_send(&mut self) -> io::Result<()> {
        if let (Some((reader, _writer)), Some(socket)) = (&self.pipe, self.stream.plain())
            && self.in_pipe > 0
        {
            let empty = || splice(reader, None, socket, None, self.in_pipe, SpliceFlags::NONBLOCK);
            self.in_pipe -= socket.try_io(Interest::WRITABLE, || Ok(retry_on_intr(empty)?))?;
        } else {
            let sent = self.stream.try_write(&[IoSlice::new(&self.in_memory)])?;
            self.in_memory.advance(sent);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OpenOptions, TcpListener};
    use bytes::BytesMut;

    #[test]
    fn a_file_arrives_whole_without_passing_through_memory() {
        let content: Vec<u8> = (0..9_000_000_u32).map(|number| (number % 251) as u8).collect();
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&path, &content).unwrap();
        let work = async {
            let listener = TcpListener::bind(([127, 0, 0, 1], 0).into(), false).unwrap();
            let sender = TcpStream::connect(listener.local_address().unwrap()).await.unwrap();
            let (receiver, _peer) = listener.accept().await.unwrap();
            let file = File::open(&path, OpenOptions::read_only()).await.unwrap();
            let send = async {
                let (mut splice, mut position) = (Splice::new(&sender), 7);
                while let count @ 1.. = splice.load(&file, position, usize::MAX).await.unwrap() {
                    assert_eq!(splice.in_pipe, count);
                    splice.send().await.unwrap();
                    position += count as u64;
                }
                sender.shut_down();
            };
            let receive = async {
                let mut received = BytesMut::with_capacity(content.len());
                while receiver.read(&mut received).await.unwrap() > 0 {}
                received
            };
            tokio::join!(send, receive).1
        };
        assert!(crate::core::run_here(&crate::probe::probe(), work).unwrap() == content[7..]);
    }
}
