//! Synchronization between the tasks of one core. It uses no clock or randomness, so it also works in a simulation.

pub use tokio::sync::{Notify, Semaphore, mpsc, oneshot};

use std::future::Future;
use std::pin::pin;
use std::task::Poll;

/// The outcome of [`race`].
#[derive(Debug)]
pub enum Either<A, B> {
    /// The first future was ready (it wins when both are).
    First(A),
    /// The second future was ready.
    Second(B),
}

/// Waits for whichever of two futures is ready first; the first wins a tie, so runs are reproducible.
pub async fn race<A: Future, B: Future>(first: A, second: B) -> Either<A::Output, B::Output> {
    let mut first = pin!(first);
    let mut second = pin!(second);
    std::future::poll_fn(move |cx| {
        if let Poll::Ready(value) = first.as_mut().poll(cx) {
            return Poll::Ready(Either::First(value));
        }
        second.as_mut().poll(cx).map(Either::Second)
    })
    .await
}

/// Waits for all futures and returns their outputs in order.
pub async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut futures: Vec<_> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    std::future::poll_fn(move |cx| {
        for (future, output) in futures.iter_mut().filter(|(_, output)| output.is_none()) {
            if let Poll::Ready(value) = future.as_mut().poll(cx) {
                *output = Some(value);
            }
        }
        if futures.iter().any(|(_, output)| output.is_none()) {
            return Poll::Pending;
        }
        Poll::Ready(futures.iter_mut().filter_map(|(_, output)| output.take()).collect())
    })
    .await
}
