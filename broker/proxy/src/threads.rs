//! Passes work between the threads of a proxy.
//!
//! A call runs on the thread of its connection, and uses that thread's connections to the brokers. Everything that a
//! client could observe from two connections exists once, in [`crate::service::Shared`]. The *main thread* also accepts
//! connections, serves the remoting port, queries the name servers, and runs the periodic tasks.

use runtime::sync::{Either, mpsc, oneshot, race};
use std::rc::Rc;
use std::sync::Arc;

const MAIN: usize = 0;

type Job<P> = Box<dyn FnOnce(&Rc<P>) + Send>;

/// The job queues of all threads. `P` is the state of one thread.
pub(crate) struct Threads<P>(Arc<[mpsc::UnboundedSender<Job<P>>]>);

/// The receiving end of one thread's queue.
pub(crate) struct Jobs<P>(mpsc::UnboundedReceiver<Job<P>>);

impl<P> Clone for Threads<P> {
    fn clone(&self) -> Self {
        Threads(Arc::clone(&self.0))
    }
}

impl<P: 'static> Threads<P> {
    /// Creates the queues. The first is the main thread's.
    pub(crate) fn new(count: usize) -> (Threads<P>, Vec<Jobs<P>>) {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..count).map(|_thread| mpsc::unbounded_channel()).unzip();
        (Threads(senders.into()), receivers.into_iter().map(Jobs).collect())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn run_on(&self, thread: usize, job: impl FnOnce(&Rc<P>) + Send + 'static) {
        let _has_stopped = self.0[thread].send(Box::new(job));
    }

    pub(crate) fn run_on_main(&self, job: impl FnOnce(&Rc<P>) + Send + 'static) {
        self.run_on(MAIN, job);
    }

    pub(crate) fn run_on_all(&self, job: impl FnOnce(&Rc<P>) + Clone + Send + 'static) {
        (0..self.count()).for_each(|thread| self.run_on(thread, job.clone()));
    }

    /// Like [`call`], on the main thread.
    pub(crate) async fn call_main<T, F>(&self, work: impl FnOnce(Rc<P>) -> F + Send + 'static) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        call(|job| self.run_on_main(move |proxy| job(Rc::clone(proxy))), work).await
    }
}

/// Runs `work` on the thread to which `submit` passes it, and cancels it with its caller. Returns `None` if that thread
/// has stopped.
pub(crate) async fn call<S, T, F>(
    submit: impl FnOnce(Box<dyn FnOnce(S) + Send>),
    work: impl FnOnce(S) -> F + Send + 'static,
) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    let (mut sender, receiver) = oneshot::channel();
    submit(Box::new(move |state| {
        let work = Box::pin(work(state));
        runtime::spawn(async move {
            if let Either::First(result) = race(work, sender.closed()).await {
                let _cancelled = sender.send(result);
            }
        });
    }));
    receiver.await.ok()
}

impl<P> Jobs<P> {
    /// Runs the jobs of this thread in order. Never returns.
    pub(crate) async fn run(mut self, proxy: Rc<P>) {
        while let Some(job) = self.0.recv().await {
            job(&proxy);
        }
    }
}
