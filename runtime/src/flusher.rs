//! The flusher thread of a core: makes the writes of its logs one after the other while the core's loop goes on, whether the
//! disk takes them or not.
//!
//! It starts with the first file that needs it and ends with the last; who drops that one waits for the write under way, so
//! that nothing lands in a file after its store is taken to be closed.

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

/// The flusher of this thread's core, started if there is none.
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
    /// `None` once it is being dropped: the thread ends when there is no sender.
    jobs: Option<mpsc::Sender<Job>>,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// How bytes get to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// Past the page cache, in whole blocks of aligned memory.
    Direct,
    /// Into the page cache, from where they are.
    Buffered,
}

struct Job {
    way: Way,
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
                // Writes that were only queued when the core ended were acknowledged to nobody.
                if seen.load(Ordering::Relaxed) {
                    return;
                }
                let parts = match job.way {
                    Way::Direct => in_whole_blocks(job.parts),
                    Way::Buffered => job.parts,
                };
                let written = crate::real_file::write_all(&job.file, job.position, &parts);
                // Nobody may be waiting any more.
                let _told = job.done.send(written);
            }
        })?;
        Ok(Flusher {
            jobs: Some(jobs),
            ends,
            thread: Some(thread),
        })
    }

    /// Writes `parts` one after the other; of a direct write the caller has checked the alignment.
    pub(crate) async fn write(
        &self,
        way: Way,
        file: &Arc<OpenFile>,
        position: u64,
        parts: Vec<Bytes>,
    ) -> io::Result<()> {
        let (done, outcome) = oneshot::channel();
        let job = Job {
            way,
            file: Arc::clone(file),
            position,
            parts,
            done,
        };
        let gone = || io::Error::new(io::ErrorKind::BrokenPipe, "the flusher thread has ended");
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
