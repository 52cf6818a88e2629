//! Adapts `runtime` to openraft's `AsyncRuntime`, so that the same code runs in a server and in the simulator.

use crate::raft::RPC_TIMEOUT;
use openraft::AsyncRuntime;
use openraft::async_runtime::AsyncOneshotSendExt;
use runtime::sync::oneshot;
use std::fmt;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Runs openraft's tasks on the current core.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CoreTasks;

/// Monotonic time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(Duration);

impl openraft::Instant for Moment {
    fn now() -> Moment {
        Moment(Duration::from_nanos(runtime::Instant::now().as_nanos()))
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;
    fn add(self, delay: Duration) -> Moment {
        Moment(self.0.saturating_add(delay))
    }
}

impl AddAssign<Duration> for Moment {
    fn add_assign(&mut self, delay: Duration) {
        *self = *self + delay;
    }
}

impl Sub<Duration> for Moment {
    type Output = Moment;
    fn sub(self, delay: Duration) -> Moment {
        Moment(self.0.saturating_sub(delay))
    }
}

impl SubAssign<Duration> for Moment {
    fn sub_assign(&mut self, delay: Duration) {
        *self = *self - delay;
    }
}

impl Sub for Moment {
    type Output = Duration;
    fn sub(self, earlier: Moment) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// A task was aborted before it completed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the task was aborted")]
pub struct Aborted;

/// The join handle of a task.
#[derive(Debug)]
pub struct Join<T>(runtime::JoinHandle<T>);

impl<T: 'static> Future for Join<T> {
    type Output = Result<T, Aborted>;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|done| done.ok_or(Aborted))
    }
}

type Pause = Pin<Box<dyn Future<Output = ()>>>;

/// A future with a timeout.
pub struct WithTimeout<F> {
    work: Pin<Box<F>>,
    timer: Pause,
}

impl<F> fmt::Debug for WithTimeout<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WithTimeout")
    }
}

impl<F: Future> Future for WithTimeout<F> {
    type Output = Result<F::Output, runtime::timer::Elapsed>;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(done) = self.work.as_mut().poll(cx) {
            return Poll::Ready(Ok(done));
        }
        self.timer.as_mut().poll(cx).map(|()| Err(runtime::timer::Elapsed))
    }
}

/// The sender of a oneshot channel.
pub struct OneshotSender<T>(oneshot::Sender<T>);

impl<T> fmt::Debug for OneshotSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OneshotSender")
    }
}

impl<T> AsyncOneshotSendExt<T> for OneshotSender<T> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

/// The core's random number generator, which is deterministic in a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Rng;

impl rand::RngCore for Rng {
    fn next_u32(&mut self) -> u32 {
        u32::try_from(self.next_u64() >> 32).unwrap_or_default()
    }

    fn next_u64(&mut self) -> u64 {
        runtime::rng::random_u64()
    }

    fn fill_bytes(&mut self, out: &mut [u8]) {
        for part in out.chunks_mut(8) {
            let bytes = self.next_u64().to_le_bytes();
            part.copy_from_slice(&bytes[..part.len()]);
        }
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), rand::Error> {
        self.fill_bytes(out);
        Ok(())
    }
}

impl AsyncRuntime for CoreTasks {
    type JoinError = Aborted;
    type JoinHandle<T: 'static> = Join<T>;
    type Sleep = Pause;
    type Instant = Moment;
    type TimeoutError = runtime::timer::Elapsed;
    type Timeout<R, F: Future<Output = R>> = WithTimeout<F>;
    type ThreadLocalRng = Rng;
    type OneshotSender<T> = OneshotSender<T>;
    type OneshotReceiverError = oneshot::error::RecvError;
    type OneshotReceiver<T> = oneshot::Receiver<T>;

    fn spawn<F>(work: F) -> Join<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        Join(runtime::spawn(work))
    }

    fn sleep(time: Duration) -> Pause {
        Box::pin(runtime::sleep(time))
    }

    fn sleep_until(deadline: Moment) -> Pause {
        Self::sleep(deadline - <Moment as openraft::Instant>::now())
    }

    /// Applies a timeout of at least `RPC_TIMEOUT`. openraft 0.9 calls this only for its RPCs, and derives their
    /// timeouts from the heartbeat interval and the election timeout. Raising those would slow down every failover, so
    /// the timeout is raised here instead.
    fn timeout<R, F: Future<Output = R>>(limit: Duration, work: F) -> WithTimeout<F> {
        WithTimeout {
            work: Box::pin(work),
            timer: Self::sleep(limit.max(RPC_TIMEOUT)),
        }
    }

    fn timeout_at<R, F: Future<Output = R>>(deadline: Moment, work: F) -> WithTimeout<F> {
        WithTimeout {
            work: Box::pin(work),
            timer: Self::sleep_until(deadline),
        }
    }

    fn is_panic(_ended: &Aborted) -> bool {
        // `runtime` propagates panics, so a join error is never one.
        false
    }

    fn thread_rng() -> Rng {
        Rng
    }

    fn oneshot<T>() -> (OneshotSender<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (OneshotSender(sender), receiver)
    }
}
