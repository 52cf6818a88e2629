//! Tasks of one core. They never leave their thread, so they need not be `Send`.

use crate::stalls::{TaskName, Watched};
#[cfg(feature = "sim")]
use crate::world::{is_simulated, simulated};
use std::any::Any;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A handle to a spawned task. Dropping the handle leaves the task running.
#[derive(Debug)]
pub struct JoinHandle<T>(Inner, PhantomData<fn() -> T>);

#[derive(Debug)]
enum Inner {
    Real(tokio::task::JoinHandle<Box<dyn Any>>),
    #[cfg(feature = "sim")]
    Simulated(crate::sim::task::Join<Box<dyn Any>>),
}

impl<T> JoinHandle<T> {
    #[cfg(feature = "sim")]
    pub(crate) fn simulated(join: crate::sim::task::Join<Box<dyn Any>>) -> Self {
        JoinHandle(Inner::Simulated(join), PhantomData)
    }

    /// Cancels the task at its next suspension point.
    pub fn abort(&self) {
        match &self.0 {
            Inner::Real(handle) => handle.abort(),
            #[cfg(feature = "sim")]
            Inner::Simulated(handle) => handle.abort(),
        }
    }

    /// Whether the task has finished.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Inner::Real(handle) => handle.is_finished(),
            #[cfg(feature = "sim")]
            Inner::Simulated(handle) => handle.is_finished(),
        }
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    /// `None` if the task was aborted. A task's panic is propagated, so that a failed task is not mistaken for a slow
    /// one.
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let output = ready!(self.0.poll(cx));
        Poll::Ready(output.map(|output| *output.downcast().expect("the task returns this type")))
    }
}

impl Inner {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Box<dyn Any>>> {
        match self {
            Inner::Real(handle) => Pin::new(handle).poll(cx).map(|joined| match joined {
                Ok(value) => Some(value),
                Err(error) if error.is_cancelled() => None,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }),
            #[cfg(feature = "sim")]
            Inner::Simulated(handle) => handle.poll(cx),
        }
    }
}

/// Starts a task on this core.
#[track_caller]
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    JoinHandle(spawn_erased(Box::pin(task), TaskName::of::<F>()), PhantomData)
}

fn spawn_erased(task: ErasedTask, name: TaskName) -> Inner {
    #[cfg(feature = "sim")]
    if let Some(here) = simulated() {
        return Inner::Simulated(here.world.spawn(here.place, task));
    }
    Inner::Real(tokio::task::spawn_local(Watched::new(task, name)))
}

/// A task without its type and that of its output, so that tokio's code for tasks is compiled once. Most tasks return
/// `()`, whose box needs no allocation.
pub(crate) type ErasedTask = Pin<Box<dyn AnyFuture>>;

/// An `async` block could box the output too, but would double the size of the task.
pub(crate) trait AnyFuture {
    fn poll_any(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Box<dyn Any>>;
}

impl<F: Future<Output: 'static>> AnyFuture for F {
    fn poll_any(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Box<dyn Any>> {
        Poll::Ready(Box::new(ready!(self.poll(cx))))
    }
}

impl Future for dyn AnyFuture {
    type Output = Box<dyn Any>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Box<dyn Any>> {
        self.poll_any(cx)
    }
}

/// Lets the other ready tasks of this core run first, for example to batch the work of one loop iteration.
pub async fn yield_now() {
    #[cfg(feature = "sim")]
    if is_simulated() {
        return crate::sim::task::yield_now().await;
    }
    tokio::task::yield_now().await;
}

/// Runs `work`, which may block, on the core's small thread pool.
///
/// Only for work that io_uring does not handle: directory listings, one-off reads at startup, compression of admin
/// bodies.
pub async fn blocking<T, F>(work: F) -> T
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    #[cfg(feature = "sim")]
    if is_simulated() {
        return crate::sim::task::blocking(work).await;
    }
    match spawn_blocking_erased(Box::new(|| Box::new(work()))).await {
        Ok(value) => *value.downcast().expect("the work returns this type"),
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

type AnyOutput = Box<dyn Any + Send>;

/// This is not generic, so that tokio's code for blocking tasks is compiled once.
fn spawn_blocking_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> tokio::task::JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}
