//! The flusher thread of a core. It performs the core's log writes sequentially, so the event loop keeps running even
//! if the disk stalls.
//!
//! It starts with the first file that needs it and stops with the last. Dropping that file waits for the write in
//! flight, so that no write reaches a file after its store is closed.

use crate::aligned::in_whole_blocks;
use crate::open_file::OpenFile;
use bytes::Bytes;
use std::cell::RefCell;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use tokio::sync::oneshot;

thread_local! {
    static FLUSHER: RefCell<Weak<Flusher>> = const { RefCell::new(Weak::new()) };
}

/// Returns the flusher of the current core, starting it if necessary.
pub(crate) fn of_this_thread() -> io::Result<Rc<Flusher>> {
    if let Some(flusher) = FLUSHER.with_borrow(Weak::upgrade) {
        return Ok(flusher);
    }
    let flusher = Rc::new(Flusher::start()?);
    FLUSHER.with_borrow_mut(|current| *current = Rc::downgrade(&flusher));
    Ok(flusher)
}

#[derive(Debug)]
pub(crate) struct Flusher {
    /// Set to `None` on drop, because the thread exits once the sender is dropped.
    jobs: Option<mpsc::Sender<Job>>,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// How a write reaches the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteMode {
    /// Bypasses the page cache, in whole blocks of aligned memory.
    Direct,
    /// Goes through the page cache and needs no alignment.
    Buffered,
}

struct Job {
    mode: WriteMode,
    file: Arc<OpenFile>,
    position: u64,
    parts: Vec<Bytes>,
    done: oneshot::Sender<io::Result<()>>,
}

impl Flusher {
    fn start() -> io::Result<Flusher> {
        let (jobs, waiting) = mpsc::channel::<Job>();
        let ends = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&ends);
        let thread = std::thread::Builder::new().name("flusher".to_owned()).spawn(move || {
            for job in waiting {
                // Writes still queued when the core stopped were never acknowledged, so they can be skipped.
                if seen.load(Ordering::Relaxed) {
                    return;
                }
                let parts = match job.mode {
                    WriteMode::Direct => in_whole_blocks(job.parts),
                    WriteMode::Buffered => job.parts,
                };
                let written = crate::real_file::write_all(&job.file, job.position, &parts);
                // The receiver may have been dropped.
                let _sent = job.done.send(written);
            }
        })?;
        Ok(Flusher {
            jobs: Some(jobs),
            ends,
            thread: Some(thread),
        })
    }

    /// Writes `parts` consecutively. For a direct write, the caller has checked the alignment.
    pub(crate) async fn write(
        &self,
        mode: WriteMode,
        file: &Arc<OpenFile>,
        position: u64,
        parts: Vec<Bytes>,
    ) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        let job = Job {
            mode,
            file: Arc::clone(file),
            position,
            parts,
            done,
        };
        let gone = || io::Error::new(io::ErrorKind::BrokenPipe, "the flusher thread has exited");
        let jobs = self.jobs.as_ref().ok_or_else(gone)?;
        jobs.send(job).map_err(|_unsent| gone())?;
        outcome.await.map_err(|_dropped| gone())?
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        self.jobs = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the flusher thread has panicked");
        }
    }
}
