//! Copies from the page cache through a mapping, which needs no kernel request per range.
//!
//! A window is only a shortcut. It holds what was cached, never reports an error, and leaves every other case to an
//! ordinary read. Each core has a *mapper* thread, which maps and unmaps its windows in order. The core never waits for
//! that thread to read, and checks before each copy that the pages are still cached, because a fault would wait for
//! the disk.

mod bus_error;
mod pages;

use crate::file::{self, File};
use crate::kernel::Fallback;
use crate::real_file::RealFile;
#[cfg(feature = "sim")]
use crate::sim::file::SimWindow;
use crate::sync::oneshot;
use pages::Pages;
use std::cell::{Cell, OnceCell};
use std::ops::Range;
use std::sync::{Arc, OnceLock, mpsc};

static NO_MAPPING: Fallback = Fallback::new("failed to map a cached part of the commitlog; reading it instead");

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The mapper exits with the thread that has started it.
    static MAPPER: OnceCell<Option<mpsc::Sender<Job>>> = const { OnceCell::new() };
}

/// A read-only view of a part of a file. It keeps the space of a deleted file until it is dropped and [`unmapped`].
#[derive(Debug)]
pub struct MappedWindow {
    inner: Inner,
    has_lost_pages: Cell<bool>,
}

#[derive(Debug)]
enum Inner {
    /// The mapper fills the cell.
    Real(Arc<OnceLock<Pages>>),
    #[cfg(feature = "sim")]
    Simulated(SimWindow),
}

impl MappedWindow {
    /// Starts to map a part of a file, up to its first page that is not cached. The part must start at a page boundary.
    #[must_use]
    pub fn new(file: &File, part: Range<u64>) -> MappedWindow {
        let inner = match &file.inner {
            file::Inner::Real(file) => Inner::Real(map_off_core(file, part)),
            #[cfg(feature = "sim")]
            file::Inner::Simulated(simulated) => Inner::Simulated(SimWindow::new(simulated, part)),
        };
        MappedWindow {
            inner,
            has_lost_pages: Cell::new(false),
        }
    }

    /// Appends ascending (position, size) ranges of the file to `into`. Returns false, and appends nothing, if they are
    /// not mapped yet, or if this window has ever lost a page.
    ///
    /// The caller must verify the bytes: after a truncation, the rest of the file's last page reads as zeros.
    #[must_use]
    pub fn copy(&self, ranges: &[(u64, usize)], into: &mut Vec<u8>) -> bool {
        if self.has_lost_pages.get() {
            return false;
        }
        let length = into.len();
        let copied = match &self.inner {
            Inner::Real(pages) => pages
                .get()
                .map_or(Err(Miss::NotMapped), |pages| pages.copy(ranges, into)),
            #[cfg(feature = "sim")]
            Inner::Simulated(window) => window.copy(ranges, into),
        };
        if let Err(miss) = copied {
            into.truncate(length);
            self.has_lost_pages.set(miss == Miss::LostPage);
        }
        copied.is_ok()
    }
}

impl Drop for MappedWindow {
    fn drop(&mut self) {
        match &mut self.inner {
            Inner::Real(pages) => {
                let pages = std::mem::take(pages);
                on_mapper(Box::new(move || drop(pages)));
            }
            #[cfg(feature = "sim")]
            Inner::Simulated(_) => {}
        }
    }
}

/// Why a copy has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Miss {
    NotMapped,
    /// A page was evicted, truncated or unreadable.
    LostPage,
}

/// Waits until the windows that this core has dropped are unmapped.
pub async fn unmapped() {
    if !crate::world::is_simulated() && MAPPER.with(|mapper| mapper.get().is_some()) {
        let (reached, done) = oneshot::channel::<()>();
        on_mapper(Box::new(move || drop(reached)));
        let _closed = done.await;
    }
}

fn map_off_core(file: &RealFile, part: Range<u64>) -> Arc<OnceLock<Pages>> {
    let pages = Arc::new(OnceLock::new());
    file.prepare_scattered_reads();
    let (file, cell) = (Arc::downgrade(&file.shared()), Arc::downgrade(&pages));
    on_mapper(Box::new(move || {
        let Some((file, cell)) = file.upgrade().zip(cell.upgrade()) else {
            return;
        };
        match Pages::map(&file, part) {
            Ok(pages) => drop(cell.set(pages)),
            Err(error) => NO_MAPPING.taken(error),
        }
    }));
    pages
}

/// Queues a job. Without a mapper nothing is mapped, so the job is dropped.
///
/// The blocking pool would not keep the order, and a slow disk can occupy all of its threads.
fn on_mapper(job: Job) {
    let start = || {
        let (jobs, queue) = mpsc::channel::<Job>();
        let thread = std::thread::Builder::new().name("mapper".to_owned());
        let started = thread.spawn(move || queue.into_iter().for_each(|job| job()));
        started.inspect_err(|error| NO_MAPPING.taken(error)).ok().map(|_| jobs)
    };
    let _sent = MAPPER.try_with(|mapper| mapper.get_or_init(start).as_ref().map(|jobs| jobs.send(job)));
}
