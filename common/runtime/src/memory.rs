//! Shares of a server's memory, and the reservations that count against them. All threads use the same shares.
//!
//! A client reserves through its own [`Share::account`]. As a share fills, it refuses the largest holders first
//! ([`Class`]), so that the clients that cause a shortage do not stop the others.
//!
//! A task must not wait for a share while it holds a reservation of that share, or all holders could wait for each
//! other.
//!
//! In a running server, [`process`] changes the limits to follow the memory that is really free.

pub mod process;
mod recall;
#[cfg(test)]
mod tests;

pub use recall::Recall;

use crate::invariant::{self, Broken, require};
use crate::sync::{Notify, Semaphore, race};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::SemaphorePermit;

/// A limited amount of memory, in bytes.
#[derive(Debug)]
pub struct Share {
    /// The planned limit.
    size: usize,
    limit: AtomicUsize,
    /// The share of which this is an account.
    whole: Option<Arc<Share>>,
    used: AtomicUsize,
    peak: AtomicUsize,
    /// The number of tasks in `queues`.
    waiting: AtomicUsize,
    /// The waiting tasks, by the class of the amount that they need. The queue of [`Class::Largest`] has them all.
    queues: [Semaphore; Class::Largest as usize + 1],
    /// The class of the task that has waited longest; 0 if none waits.
    oldest: AtomicUsize,
    /// The part of `used` that smaller holders took while that task waited. It is limited and the task ignores it, so
    /// the task waits only for memory that was taken before it.
    overtaking: AtomicUsize,
    released: Notify,
    overdrawn: Notify,
}

/// Bytes that count against a share until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Reservation {
    share: Arc<Share>,
    bytes: usize,
}

/// The size of a holder. Each class leaves a sixteenth of the share to the smaller ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Tiny,
    Small,
    Medium,
    /// Needs one large amount, and holds little else.
    Large,
    Largest,
}

impl Class {
    #[inline]
    fn of(limit: usize, held: usize, added: usize) -> Class {
        match held.saturating_add(added) {
            total if total <= limit / 8192 => Class::Tiny,
            total if total <= limit / 512 => Class::Small,
            total if total <= limit / 32 => Class::Medium,
            _ if held <= limit / 512 => Class::Large,
            _ => Class::Largest,
        }
    }

    /// The part of the share that is left to smaller holders.
    #[inline]
    fn margin(self, limit: usize) -> usize {
        limit / 16 * self as usize
    }

    /// An amount that could never fit is admitted when the share is nearly empty.
    #[inline]
    fn admits(self, limit: usize, used: usize, added: usize) -> bool {
        used.saturating_add(added) <= limit - self.margin(limit) || (used <= limit / 16 && self != Class::Largest)
    }
}

/// The bytes that a holder of `held` may still add to a share of which `used` are in use.
#[must_use]
pub fn room(limit: usize, used: usize, held: usize) -> usize {
    (limit - Class::of(limit, held, 0).margin(limit)).saturating_sub(used)
}

/// Whether a holder may add bytes to a share of which `used` are in use. `held` returns the holder's part of them. It
/// is called only if the share is nearly full, and may stop counting above its argument.
#[must_use]
pub fn admits(limit: usize, used: usize, added: usize, held: impl FnOnce(usize) -> usize) -> bool {
    Class::Largest.admits(limit, used, added)
        || (added <= limit / 4 * 3 && Class::of(limit, held(limit / 32), added).admits(limit, used, added))
}

impl Share {
    #[must_use]
    pub fn new(limit: usize) -> Arc<Share> {
        Share::within(None, limit)
    }

    /// Creates the account of one holder. It admits nothing more once it has reached `limit`.
    #[must_use]
    pub fn account(self: &Arc<Self>, limit: usize) -> Arc<Share> {
        assert!(self.whole.is_none(), "an account has no accounts");
        Share::within(Some(Arc::clone(self)), limit)
    }

    fn within(whole: Option<Arc<Share>>, limit: usize) -> Arc<Share> {
        Arc::new(Share {
            size: limit,
            limit: AtomicUsize::new(limit),
            whole,
            used: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            queues: std::array::from_fn(|_class| Semaphore::new(1)),
            oldest: AtomicUsize::new(0),
            overtaking: AtomicUsize::new(0),
            released: Notify::new(),
            overdrawn: Notify::new(),
        })
    }

    /// The planned limit. Derive from it what must not change with the free memory.
    #[must_use]
    #[inline]
    pub fn size(&self) -> usize {
        self.size
    }

    /// The current limit.
    #[must_use]
    #[inline]
    pub fn limit(&self) -> usize {
        self.limit.load(SeqCst)
    }

    /// Changes the limit. If more than that is in use, it starts a [`Recall`].
    pub fn set_limit(&self, limit: usize) {
        if self.limit.swap(limit, SeqCst) < limit && self.is_awaited() {
            self.released.notify_waiters();
        }
        if self.used() > limit - limit / 64 {
            self.overdrawn.notify_waiters();
        }
    }

    #[must_use]
    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(SeqCst)
    }

    /// The highest use of the whole share so far.
    #[must_use]
    #[inline]
    pub fn peak(&self) -> usize {
        self.whole().peak.load(SeqCst)
    }

    /// Whether a task is waiting for the whole share.
    #[must_use]
    #[inline]
    pub fn is_awaited(&self) -> bool {
        self.whole().has_waiters()
    }

    /// Whether a task is waiting for this account.
    #[must_use]
    #[inline]
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }

    /// Whether the whole share is refusing holders, or is about to.
    #[must_use]
    #[inline]
    pub fn is_scarce(&self) -> bool {
        self.is_awaited() || self.whole().used() > self.whole().limit() / 3 * 2
    }

    /// Whether this holder is well below the use at which it is refused. Memory should be kept for long only then, so
    /// that the holder's short requests still fit.
    #[must_use]
    #[inline]
    pub fn has_headroom(&self) -> bool {
        let (limit, used) = (self.whole().limit(), self.whole().used());
        self.class(self.used(), 0).admits(limit, used, limit / 32)
    }

    /// The bytes that can be added before a holder of `held` loses its [headroom](Share::has_headroom).
    #[must_use]
    pub fn headroom(&self, held: usize) -> usize {
        let limit = self.whole().limit();
        room(limit, self.whole().used() + limit / 32, held)
    }

    /// A reservation of no bytes.
    #[inline]
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        let share = Arc::clone(self);
        Reservation { share, bytes: 0 }
    }

    #[must_use]
    pub fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.reservation();
        reservation.try_grow_to(bytes).then_some(reservation)
    }

    /// Waits for memory. Accounts take turns, however many tasks each has waiting.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        if !self.try_take(bytes) {
            Box::pin(self.take_in_turn(bytes)).await;
        }
        let share = Arc::clone(self);
        Reservation { share, bytes }
    }

    async fn take_in_turn(&self, bytes: usize) {
        let class = self.class(0, bytes);
        let _own_turn = self.turn(class).await;
        let Some(whole) = &self.whole else {
            return self.until(|| self.take(class, bytes, false)).await;
        };
        // A holder queues for the whole share only after it has released its own memory. It may never do so.
        let mut is_taken = false;
        self.until(|| {
            is_taken = self.take_unless_awaited(self.class(self.used(), bytes), bytes);
            is_taken || self.used() <= whole.limit() / 512
        })
        .await;
        if !is_taken {
            let in_class = async {
                let _turn = whole.turn(class).await;
                whole.until(|| self.take(class, bytes, false)).await;
            };
            let as_oldest = async {
                let _turn = whole.turn(Class::Largest).await;
                whole.oldest.store(class as usize, SeqCst);
                let _oldest = Oldest(whole);
                whole.until(|| self.take(class, bytes, true)).await;
            };
            race(in_class, as_oldest).await;
        }
    }

    async fn turn(&self, class: Class) -> (SemaphorePermit<'_>, Waiting<'_>) {
        self.waiting.fetch_add(1, SeqCst);
        let waiting = Waiting(self);
        let permit = self.queues[class as usize].acquire().await;
        (permit.expect("a queue is never closed"), waiting)
    }

    async fn until(&self, mut is_done: impl FnMut() -> bool) {
        loop {
            let released = self.released.notified();
            if is_done() {
                return;
            }
            released.await;
        }
    }

    #[inline]
    fn whole(&self) -> &Share {
        self.whole.as_deref().unwrap_or(self)
    }

    /// Without an account, the holder is unknown and may use the whole share.
    #[inline]
    fn class(&self, held: usize, added: usize) -> Class {
        let class = |whole: &Arc<Share>| Class::of(whole.limit(), held, added);
        self.whole.as_ref().map_or(Class::Tiny, class)
    }

    /// Whether a task of this class or a smaller one is waiting.
    #[inline]
    fn has_queue(&self, class: Class) -> bool {
        let mut ahead = self.queues.iter().take(class as usize + 1);
        self.has_waiters() && ahead.any(|queue| queue.available_permits() == 0)
    }

    #[inline]
    fn try_take(&self, bytes: usize) -> bool {
        let class = self.class(self.used(), bytes);
        !self.has_queue(class) && self.take_unless_awaited(class, bytes)
    }

    #[inline]
    fn take_unless_awaited(&self, class: Class, bytes: usize) -> bool {
        self.used() < self.limit() && !self.whole().has_queue(class) && self.take(class, bytes, false)
    }

    #[inline]
    fn take(&self, class: Class, bytes: usize, is_oldest: bool) -> bool {
        let whole = self.whole();
        let (limit, overtaking) = (whole.limit(), || whole.overtaking.load(SeqCst));
        let classes_passed = whole.oldest.load(SeqCst).saturating_sub(class as usize);
        if classes_passed > 0 && overtaking() + bytes > limit / 16 * classes_passed {
            return false;
        }
        let ignored = if is_oldest {
            overtaking().min(class.margin(limit))
        } else {
            0
        };
        let grown = |used: usize| {
            class
                .admits(limit, used.saturating_sub(ignored), bytes)
                .then(|| used + bytes)
        };
        let Ok(before) = whole.used.try_update(SeqCst, SeqCst, grown) else {
            return false;
        };
        self.note_taken(before, bytes);
        if classes_passed > 0 && self.whole.is_some() {
            whole.overtaking.fetch_add(bytes, SeqCst);
            self.overtaking.fetch_add(bytes, SeqCst);
        }
        invariant::check_in_simulation(|| self.invariants(Some(before.saturating_sub(ignored)..before + bytes)));
        true
    }

    /// `admitted` is the use of the whole share before and after a reservation that could have been refused.
    fn invariants(&self, admitted: Option<Range<usize>>) -> Result<(), Broken> {
        let whole = self.whole();
        require(
            "an account is a part of its share",
            self.whole.is_none() || self.used() <= whole.used(),
        )?;
        require(
            "only a nearly empty share admits more than its limit",
            admitted.is_none_or(|used| used.end <= whole.limit() || used.start <= whole.limit() / 16),
        )
    }

    #[inline]
    fn note_taken(&self, whole_before: usize, bytes: usize) {
        if self.whole.is_some() {
            self.used.fetch_add(bytes, SeqCst);
        }
        if whole_before + bytes > self.peak() {
            self.whole().peak.fetch_max(whole_before + bytes, SeqCst);
        }
    }

    fn release(&self, bytes: usize) {
        let before = self.used.fetch_sub(bytes, SeqCst);
        assert!(bytes <= before, "released {bytes} bytes, but {before} were reserved");
        if self.waiting.load(SeqCst) > 0 {
            self.released.notify_waiters();
        }
        if let Some(whole) = &self.whole {
            // A holder releases its oldest memory first.
            let rest = before - bytes;
            if self.overtaking.load(SeqCst) > rest {
                let ended = self.overtaking.fetch_min(rest, SeqCst).saturating_sub(rest);
                whole.overtaking.fetch_sub(ended, SeqCst);
            }
            whole.release(bytes);
        }
        invariant::check_in_simulation(|| self.invariants(None));
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        invariant::check_in_simulation(|| require("every byte in use has a reservation", self.used() == 0));
    }
}

struct Waiting<'a>(&'a Share);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

/// Lets smaller holders continue when the oldest task stops waiting.
struct Oldest<'a>(&'a Share);

impl Drop for Oldest<'_> {
    fn drop(&mut self) {
        self.0.oldest.store(0, SeqCst);
        self.0.released.notify_waiters();
    }
}

impl Reservation {
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[must_use]
    #[inline]
    pub fn share(&self) -> &Arc<Share> {
        &self.share
    }

    /// Returns whether the reservation now has at least this size.
    #[must_use]
    #[inline]
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes && self.share.try_take(bytes - self.bytes) {
            self.bytes = bytes;
        }
        bytes <= self.bytes
    }

    #[inline]
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.share.release(std::mem::replace(&mut self.bytes, bytes) - bytes);
        }
    }

    /// Sets the size regardless of the limit, for memory that is in use already.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes <= self.bytes {
            return self.shrink_to(bytes);
        }
        let added = bytes - std::mem::replace(&mut self.bytes, bytes);
        let before = self.share.whole().used.fetch_add(added, SeqCst);
        self.share.note_taken(before, added);
    }

    /// Moves the bytes into a new reservation.
    #[inline]
    pub fn take(&mut self) -> Reservation {
        Reservation {
            share: Arc::clone(&self.share),
            bytes: std::mem::take(&mut self.bytes),
        }
    }

    /// # Panics
    /// `other` belongs to another share or account.
    #[inline]
    pub fn merge(&mut self, mut other: Reservation) {
        assert!(Arc::ptr_eq(&self.share, &other.share), "the shares differ");
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Returns the same bytes, which keep `reservation` until their last slice is dropped.
pub fn attach<R: Send + 'static>(bytes: Bytes, reservation: R) -> Bytes {
    struct Owner<R>(Bytes, R);
    impl<R> AsRef<[u8]> for Owner<R> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Owner(bytes, reservation))
}

/// The state of a named share, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub name: &'static str,
    pub used: usize,
    pub peak: usize,
    pub limit: usize,
    /// Whether it keeps holders waiting, or refuses the largest ones.
    pub is_refusing: bool,
}

impl Usage {
    /// Adds up the parts of a share.
    #[must_use]
    pub fn of(name: &'static str, parts: &[&Share]) -> Usage {
        let sum = |value: fn(&Share) -> usize| parts.iter().map(|part| value(part)).sum();
        Usage {
            name,
            used: sum(Share::used),
            peak: sum(Share::peak),
            limit: sum(Share::limit),
            is_refusing: parts
                .iter()
                .any(|part| part.is_awaited() || part.headroom(usize::MAX) < part.limit() / 64),
        }
    }
}
