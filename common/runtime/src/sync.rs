//! Synchronization between the tasks of one core. It uses no clock or randomness, so it also works in a simulation.

pub use tokio::sync::{Notify, Semaphore, mpsc, oneshot};

use std::future::Future;
use std::pin::{Pin, pin};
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
    let futures = futures.into_iter();
    let mut slots: Vec<Slot<'_, F::Output>> = Vec::with_capacity(futures.size_hint().0);
    for future in futures {
        slots.push((Box::pin(future), None));
    }
    join_slots(slots).await
}

/// A future without its type, so that the code that joins it is compiled once for each type of output.
type Slot<'a, T> = (Pin<Box<dyn Future<Output = T> + 'a>>, Option<T>);

fn join_slots<T>(mut slots: Vec<Slot<'_, T>>) -> impl Future<Output = Vec<T>> {
    std::future::poll_fn(move |cx| {
        let mut is_pending = false;
        for (future, output) in &mut slots {
            if output.is_none() {
                match future.as_mut().poll(cx) {
                    Poll::Ready(value) => *output = Some(value),
                    Poll::Pending => is_pending = true,
                }
            }
        }
        if is_pending {
            return Poll::Pending;
        }
        let mut outputs = Vec::with_capacity(slots.len());
        for (_future, output) in &mut slots {
            outputs.push(output.take().expect("no future is pending"));
        }
        Poll::Ready(outputs)
    })
}
