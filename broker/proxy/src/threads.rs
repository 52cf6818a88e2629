//! Passes work between the threads of a proxy.
//!
//! A call runs on the thread of its connection, and uses that thread's connections to the brokers. Everything that a
//! client could observe from two connections exists once, in [`crate::service::Shared`]. The *main thread* also accepts
//! connections, serves the remoting port, queries the name servers, and runs the periodic tasks.

use crate::service::Proxy;
use runtime::sync::{Either, mpsc, oneshot, race};
use std::rc::Rc;
use std::sync::Arc;

const MAIN: usize = 0;

type Job = Box<dyn FnOnce(&Rc<Proxy>) + Send>;

/// The job queues of all threads.
#[derive(Clone)]
pub(crate) struct Threads(Arc<[mpsc::UnboundedSender<Job>]>);

/// The receiving end of one thread's queue.
pub(crate) struct Jobs(mpsc::UnboundedReceiver<Job>);

impl Threads {
    /// Creates the queues. The first is the main thread's.
    pub(crate) fn new(count: usize) -> (Threads, Vec<Jobs>) {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..count).map(|_thread| mpsc::unbounded_channel()).unzip();
        (Threads(senders.into()), receivers.into_iter().map(Jobs).collect())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn run_on(&self, thread: usize, job: impl FnOnce(&Rc<Proxy>) + Send + 'static) {
        let _has_stopped = self.0[thread].send(Box::new(job));
    }

    pub(crate) fn run_on_main(&self, job: impl FnOnce(&Rc<Proxy>) + Send + 'static) {
        self.run_on(MAIN, job);
    }

    pub(crate) fn run_on_all(&self, job: impl FnOnce(&Rc<Proxy>) + Clone + Send + 'static) {
        (0..self.count()).for_each(|thread| self.run_on(thread, job.clone()));
    }

    /// Runs `work` on the main thread, and cancels it with its caller. Returns `None` if that thread has stopped.
    pub(crate) async fn call_main<T, F>(&self, work: impl FnOnce(Rc<Proxy>) -> F + Send + 'static) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let (mut sender, receiver) = oneshot::channel();
        self.run_on_main(move |proxy| {
            let work = Box::pin(work(Rc::clone(proxy)));
            runtime::spawn(async move {
                if let Either::First(result) = race(work, sender.closed()).await {
                    let _cancelled = sender.send(result);
                }
            });
        });
        receiver.await.ok()
    }
}

impl Jobs {
    /// Runs the jobs of this thread in order. Never returns.
    pub(crate) async fn run(mut self, proxy: Rc<Proxy>) {
        while let Some(job) = self.0.recv().await {
            job(&proxy);
        }
    }
}
