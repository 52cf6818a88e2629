//! Chooses between io_uring and the flusher thread for writes to a log.

use crate::aligned::in_whole_blocks;
use crate::flusher::{self, Flusher, WriteMode};
use crate::open_file::OpenFile;
use crate::ring::{self, Ring};
use bytes::{Buf as _, Bytes};
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

/// The kernel accepts at most 1,024 buffers per write (`IOV_MAX`).
const PARTS_MAX: usize = 1024;

static CHOICE: OnceLock<LogIo> = OnceLock::new();

/// How logs are written. A core without io_uring always uses its flusher thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogIo {
    /// Buffered writes use io_uring, and direct writes the flusher thread.
    #[default]
    Auto,
    /// All writes use io_uring.
    Ring,
    /// All writes use the flusher thread.
    Thread,
}

impl LogIo {
    /// Sets the log I/O mode for the whole process. Only the first call has an effect.
    pub fn install(self) {
        CHOICE.get_or_init(|| self);
    }

    fn uses_ring(self, mode: WriteMode) -> bool {
        self == LogIo::Ring || self == LogIo::Auto && mode == WriteMode::Buffered
    }
}

/// Writes to one log file.
#[derive(Debug)]
pub(crate) struct LogWrites {
    mode: WriteMode,
    ring: Option<Rc<Ring>>,
    flusher: OnceCell<Rc<Flusher>>,
}

impl LogWrites {
    pub(crate) fn new(mode: WriteMode) -> LogWrites {
        LogWrites::by(CHOICE.get().copied().unwrap_or_default(), mode)
    }

    fn by(choice: LogIo, mode: WriteMode) -> LogWrites {
        LogWrites {
            mode,
            ring: ring::of_this_thread().filter(|_ring| choice.uses_ring(mode)),
            flusher: OnceCell::new(),
        }
    }

    /// Starts the flusher thread in advance, if it is needed, so that a later write cannot fail because the thread is
    /// missing.
    pub(crate) fn prepare(&self) -> io::Result<Option<&Rc<Flusher>>> {
        if self.ring.is_none() && self.flusher.get().is_none() {
            let started = flusher::of_this_thread()?;
            self.flusher.get_or_init(|| started);
        }
        Ok(self.flusher.get())
    }

    /// Writes all `parts` consecutively.
    pub(crate) async fn write(&self, file: &Arc<OpenFile>, position: u64, parts: Vec<Bytes>) -> io::Result<()> {
        match (self.prepare()?, &self.ring, self.mode) {
            (Some(flusher), _, mode) => flusher.write(mode, file, position, parts).await,
            (None, Some(ring), WriteMode::Direct) => write_through(ring, file, position, in_whole_blocks(parts)).await,
            (None, Some(ring), WriteMode::Buffered) => write_through(ring, file, position, parts).await,
            (None, None, _) => unreachable!("without a ring the flusher thread was started"),
        }
    }
}

/// Writes through io_uring, continuing after short writes.
async fn write_through(ring: &Ring, file: &Arc<OpenFile>, mut position: u64, mut parts: Vec<Bytes>) -> io::Result<()> {
    parts.retain(|part| !part.is_empty());
    let mut parts = VecDeque::from(parts);
    while !parts.is_empty() {
        let mut written = match ring
            .write(file, position, parts.iter().take(PARTS_MAX).cloned().collect())
            .await
        {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            written => written?,
        };
        position += written as u64;
        while let Some(part) = parts.pop_front_if(|part| part.len() <= written) {
            written -= part.len();
        }
        if let Some(part) = parts.front_mut() {
            part.advance(written);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_and_the_thread_write_the_same_bytes_from_any_number_of_parts() {
        let parts: Vec<Bytes> = (0..3072_u32)
            .map(|number| number.to_be_bytes().to_vec().into())
            .collect();
        for (choice, mode) in [LogIo::Ring, LogIo::Thread]
            .map(|choice| [(choice, WriteMode::Buffered), (choice, WriteMode::Direct)])
            .concat()
        {
            let temporary = tempfile::NamedTempFile::new().unwrap();
            let file = Arc::new(OpenFile::from(temporary.reopen().unwrap()));
            let write = async { LogWrites::by(choice, mode).write(&file, 4096, parts.clone()).await };
            crate::core::run_here(&crate::probe::probe(), write).unwrap().unwrap();
            assert!(
                std::fs::read(temporary.path()).unwrap()[4096..] == parts.concat(),
                "{choice:?}, {mode:?}"
            );
        }
    }
}
