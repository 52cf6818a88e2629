//! Counts the tasks of requests that are being handled, and slows the connections that start too many.
//!
//! A task never waits for this share, and is never refused. While the share is scarce, a connection with many requests
//! in flight is not read until its newest one has finished.

use crate::context::{Context, PerCore};
use crate::requests::{Origin, ReplyTo};
use runtime::memory::Reservation;
use runtime::sync::oneshot;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The usual memory of a task and of the calls that it makes, without its request.
pub const TASK_BYTES: usize = 2 << 10;
/// A core counts in steps of this size, so that it rarely touches the shared counter.
const STEP: usize = 64 << 10;
/// A connection with so few requests in flight is never paused, so the clients that fill the share do not slow others.
const UNPAUSED_REQUESTS: usize = 8;
/// A request may be waiting for a response from its own connection.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The memory of all tasks of one core.
#[derive(Debug)]
pub(crate) struct CoreWork {
    bytes: Cell<usize>,
    reserved: RefCell<Reservation>,
}

/// The memory of one task, until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Work {
    core: Rc<CoreWork>,
    bytes: usize,
    _resumes_connection: Option<oneshot::Sender<()>>,
}

impl CoreWork {
    pub(crate) fn new(reserved: Reservation) -> Rc<CoreWork> {
        Rc::new(CoreWork {
            bytes: Cell::new(0),
            reserved: RefCell::new(reserved),
        })
    }

    #[inline]
    fn set(&self, bytes: usize) {
        if self.bytes.replace(bytes) / STEP != bytes / STEP {
            self.reserved.borrow_mut().set(bytes / STEP * STEP);
        }
    }
}

impl Drop for Work {
    #[inline]
    fn drop(&mut self) {
        self.core.set(self.core.bytes.get() - self.bytes);
    }
}

impl Context {
    /// Counts a task that handles a request.
    #[inline]
    pub fn start_work(&self, to: &ReplyTo, bytes: usize) -> Work {
        let total = self.work.bytes.get() + bytes;
        self.work.set(total);
        Work {
            core: Rc::clone(&self.work),
            bytes,
            _resumes_connection: (total >= STEP && self.memory.handlers.is_scarce()).then(|| self.pause(to)),
        }
    }

    /// Whether a connection of this core is paused while the share is scarce.
    #[cold]
    pub(crate) fn has_many_requests(&self, origin: &Origin) -> bool {
        let connection = self.connections.get(origin.connection);
        connection.is_some_and(|connection| connection.in_flight() > UNPAUSED_REQUESTS)
    }

    #[cold]
    fn pause(&self, to: &ReplyTo) -> oneshot::Sender<()> {
        let ((resume, resumed), ReplyTo { origin, oneway, .. }) = (oneshot::channel(), *to);
        let pause = move |context: &Context| {
            // A connection does not count its one-way requests.
            let connection = context.connections.get(origin.connection);
            if let Some(connection) = connection.filter(|_one| oneway || context.has_many_requests(&origin)) {
                runtime::mark!("connection paused for its handlers");
                connection.pause_until(async { drop(runtime::timeout(PAUSE_MAX, resumed).await) });
            }
        };
        if origin.core == self.index {
            pause(self);
        } else {
            self.run_on(origin.core, move |context| pause(context));
        }
        resume
    }
}
