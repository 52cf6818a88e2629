//! Writes the output of a connection, and counts its memory while it waits for the peer.

use super::{CloseReason, Connection, PROGRESS_MIN};
use crate::output::Written;
use runtime::Instant;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Output up to this size never pauses its connection, and is counted only if the socket does not accept it.
pub(super) const UNCOUNTED_MAX: usize = 32 * 1024;
/// The kernel fills its last packet beyond the limit on unsent data, and TLS buffers as much.
const PACKET_MAX: usize = 64 * 1024;

impl Connection {
    /// Call this after relaying a frame to `target`. While memory is scarce, it pauses this connection until the frame
    /// is written.
    pub fn pace_by(&self, target: &Rc<Connection>) {
        let is_full = target.limits.memory.buffers.is_scarce() || target.queued() > target.limits.output_max / 2;
        if !is_full || target.queued() <= UNCOUNTED_MAX {
            return;
        }
        target.blocked_source.replace(Some(Arc::clone(&self.limits.memory)));
        let target = Rc::clone(target);
        self.pause_until(async move {
            while target.queued() > 0 {
                target.drained.notified().await;
            }
        });
    }

    /// Whether the output is so large that it may have to wait for the next loop iteration.
    pub(crate) fn has_large_output(&self) -> bool {
        self.queued() > UNCOUNTED_MAX
    }

    /// Writes the queued output, and returns about how many bytes that has copied. Called by the flusher.
    pub(crate) fn flush(self: &Rc<Self>, tick: u32) -> usize {
        self.dirty.set(false);
        self.gathering.end_wait();
        if self.is_closed() {
            return 0;
        }
        let queued = self.queued();
        let detached = self.write(tick);
        let Some((since, _written)) = self.draining.get() else {
            return queued;
        };
        let copied = queued - self.queued() + detached;
        if since.elapsed() >= self.limits.stall_under_pressure && self.holds_scarce_memory() {
            self.close(CloseReason::SlowReader { queued: self.queued() });
        } else {
            runtime::spawn(flush_when_writable(Rc::clone(self)));
        }
        copied
    }

    /// Returns the number of bytes that were detached because the socket did not accept them.
    fn write(&self, tick: u32) -> usize {
        let written = self.output.borrow_mut().write_to(&self.stream);
        let written = written.unwrap_or_else(|error| {
            self.close(error.into());
            Written::All
        });
        self.draining.update(|before| match (written, before) {
            (Written::All, _) => None,
            (Written::Some(count), Some((since, sum))) if sum + count < PROGRESS_MIN => Some((since, sum + count)),
            (Written::Some(_), _) => Some((Instant::now(), 0)),
        });
        let detached = self.count_output();
        if self.paused.get() && !self.is_output_backlogged() {
            self.paused.set(false);
            self.reader.raise();
        }
        if written != Written::Some(0) {
            self.active_at.set(tick);
            self.progress_at.set(tick);
        }
        if written == Written::All {
            if self.blocked_source.take().is_some() {
                self.drained.notify_waiters();
            }
            if let Some(reason) = self.closing.borrow_mut().take() {
                self.close(reason);
            }
        }
        detached
    }

    /// Adjusts the reservations to the queued output. Returns the number of bytes that it has detached.
    #[inline(always)]
    pub(super) fn count_output(&self) -> usize {
        let (mut output, mut reserved) = (self.output.borrow_mut(), self.reserved_output.borrow_mut());
        reserved.shrink_to(output.held());
        let (mut other, mut detached) = (output.held() - reserved.bytes(), 0);
        if self.draining.get().is_some() && !self.is_closed() {
            detached = output.detach();
            other += self.limits.memory.unsent_max() as usize + (PACKET_MAX << u8::from(self.stream.is_encrypted()));
        }
        self.other_output.borrow_mut().set(other);
        detached
    }

    pub(super) fn unreserved(&self) -> usize {
        self.queued().saturating_sub(self.reserved_output.borrow().bytes())
    }

    /// Whether request processing must pause until the peer reads its responses.
    #[inline]
    pub(super) fn is_output_backlogged(&self) -> bool {
        let is_over = |bytes| {
            bytes >= self.limits.output_pause || (bytes > UNCOUNTED_MAX && self.limits.memory.buffers.is_scarce())
        };
        self.queued() > UNCOUNTED_MAX && is_over(self.unreserved())
    }

    fn holds_scarce_memory(&self) -> bool {
        let (memory, source) = (&self.limits.memory, self.blocked_source.borrow());
        memory.buffers.is_scarce()
            || memory.responses.is_scarce()
            || self.frame_memory().is_some_and(|frame| frame.share().is_awaited())
            || source
                .as_ref()
                .is_some_and(|source| source.uploads(true).main.is_awaited())
    }
}

/// Returns a connection to the flusher when its socket is writable, or in time to notice that the peer has stalled.
async fn flush_when_writable(connection: Rc<Connection>) {
    let mut writable = pin!(connection.stream.writable());
    let ready = std::future::poll_fn(|cx: &mut Context<'_>| {
        if connection.is_closed() {
            return Poll::Ready(Ok(()));
        }
        connection.drainer.listen(cx.waker());
        writable.as_mut().poll(cx)
    });
    if let Ok(Err(error)) = runtime::timeout(connection.limits.stall_under_pressure / 4, ready).await {
        connection.close(error.into());
    } else if let Some(core) = connection.core.upgrade() {
        core.mark_dirty(Rc::clone(&connection));
    }
}
