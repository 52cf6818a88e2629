//! The held pops of one core.
//!
//! A pop may take messages from any queue of its topic, and those queues are on all cores. The pops of a group in a
//! topic are therefore held on one core, which has an [interest](crate::pop::interests) in each of those queues. A new
//! message, an expired invisible time or a changed one calls `HeldPops::wake`, which removes one pop so that it polls
//! again. A pop that finds messages wakes the next.
//!
//! No wakeup is lost: a core records the interest in a queue that had nothing, and sends a wakeup if the queue changed
//! during the poll. A pop that was woken while polling polls once more before it is held.

#[cfg(test)]
use crate::pop::counted_map::SplitMap;
#[cfg(not(test))]
use metadata::split_map::SplitMap;
use runtime::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

/// Maximum pops that one call of [`HeldPops::expire`] returns, so that many equal deadlines do not stall the core.
const EXPIRED_MAX: usize = 256;

/// Key shared by all held pops that wait for the same messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PopKey {
    pub topic: Arc<str>,
    pub consumer_group: Arc<str>,
    /// Negative for any queue.
    pub queue_id: i32,
    /// Set for `NOTIFICATION` requests. They are held separately, so that they do not consume wakeups meant for pop
    /// requests.
    pub is_notification: bool,
    /// The client whose lite topics are popped ([`crate::pop::lite_topics`]); empty for a wildcard group.
    pub lite_client: Option<Arc<str>>,
}

/// Why a pop is not held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotHeld {
    /// A wakeup arrived while the pop was polling.
    PollAgain,
    /// Too many pops are held.
    Full,
}

/// The result of [`HeldPops::wake`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WakeResult<P> {
    /// This pop must poll again.
    Poll(P),
    /// No pop is held, but the pops that are polling will poll once more.
    Polling,
    NoWaiters,
}

/// An expired timer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due<P> {
    /// This pop has reached its deadline.
    TimeOut(P),
    /// A message's invisible time has expired, so this pop must poll again.
    Poll(P),
}

/// The held pops of one core. `P` is the state needed to resume a pop.
#[derive(Debug)]
pub(super) struct HeldPops<P> {
    waiting: SplitMap<PopKey, Waiting<P>>,
    timers: BTreeMap<(Instant, u64), Timer>,
    /// The most recently assigned timer ID. A held pop is identified by its timer.
    last: u64,
    count: usize,
}

#[derive(Debug)]
struct Waiting<P> {
    /// Oldest first, each with its timer.
    pops: VecDeque<((Instant, u64), P)>,
    /// The number of pops that are polling.
    polling: usize,
    wakeups: u64,
    /// The timer for the earliest expiry of an invisible time.
    message_due: Option<(Instant, u64)>,
}

#[derive(Debug)]
enum Timer {
    Pop(PopKey),
    Message(PopKey),
}

impl<P> Default for HeldPops<P> {
    fn default() -> Self {
        HeldPops {
            waiting: SplitMap::default(),
            timers: BTreeMap::new(),
            last: 0,
            count: 0,
        }
    }
}

impl<P> Default for Waiting<P> {
    fn default() -> Self {
        Waiting {
            pops: VecDeque::new(),
            polling: 0,
            wakeups: 0,
            message_due: None,
        }
    }
}

impl<P> Waiting<P> {
    fn is_unused(&self) -> bool {
        self.polling == 0 && self.pops.is_empty()
    }
}

/// Limits on the number of held pops.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Per core.
    pub all: usize,
    /// Per [`PopKey`].
    pub same: usize,
}

/// The timers of a pop that is about to be held.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub deadline: Instant,
    /// The time at which an in-flight message that this pop could receive becomes visible again.
    pub message_due: Option<Instant>,
}

impl<P> HeldPops<P> {
    /// Starts a poll. Returns the wakeup count to pass to [`HeldPops::hold`] if the poll finds nothing.
    pub(super) fn begin_poll(&mut self, key: &PopKey) -> u64 {
        let waiting = self
            .waiting
            .get_or_insert_with(key, || (key.clone(), Waiting::default()));
        waiting.polling += 1;
        waiting.wakeups
    }

    /// Ends a poll without holding the pop.
    pub(super) fn end_poll(&mut self, key: &PopKey) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.polling = waiting.polling.saturating_sub(1);
            if waiting.is_unused() {
                self.forget(key);
            }
        }
    }

    /// Ends a poll that found nothing, and holds the pop.
    ///
    /// # Errors
    /// Returns the pop and the reason why it is not held. The poll has ended in either case.
    pub(super) fn hold(
        &mut self,
        key: &PopKey,
        wakeups: u64,
        pop: P,
        times: Times,
        limits: Limits,
    ) -> Result<(), (NotHeld, P)> {
        let all = self.count;
        let waiting = self.waiting.get_mut(key);
        let refused = waiting.as_ref().and_then(|waiting| {
            if waiting.wakeups != wakeups {
                Some(NotHeld::PollAgain)
            } else {
                (all >= limits.all || waiting.pops.len() >= limits.same).then_some(NotHeld::Full)
            }
        });
        if let Some(why) = refused {
            self.end_poll(key);
            return Err((why, pop));
        }
        self.last += 1;
        let timer = (times.deadline, self.last);
        self.timers.insert(timer, Timer::Pop(key.clone()));
        if let Some(waiting) = waiting {
            waiting.polling = waiting.polling.saturating_sub(1);
            if waiting.pops.is_empty() {
                // Most keys have only one pop, and a pop is large.
                waiting.pops.reserve_exact(1);
            }
            waiting.pops.push_back((timer, pop));
            self.count += 1;
        }
        if let Some(due) = times.message_due {
            self.note_message_due(key, due);
        }
        runtime::mark!("pop held");
        Ok(())
    }

    /// Schedules a wakeup for the time at which a message becomes visible again.
    pub(super) fn note_message_due(&mut self, key: &PopKey, due: Instant) {
        let Some(waiting) = self.waiting.get_mut(key) else {
            return;
        };
        if waiting.message_due.is_some_and(|(known, _)| known <= due) {
            return;
        }
        self.last += 1;
        if let Some(later) = waiting.message_due.replace((due, self.last)) {
            self.timers.remove(&later);
        }
        self.timers.insert((due, self.last), Timer::Message(key.clone()));
    }

    /// Wakes the oldest pop with this key, because a message may be available.
    pub(super) fn wake(&mut self, key: &PopKey) -> WakeResult<P> {
        self.wake_if(key, |_pop| true)
    }

    /// Like [`HeldPops::wake`], but only for a pop for which `wanted` returns true.
    pub(super) fn wake_if(&mut self, key: &PopKey, wanted: impl Fn(&P) -> bool) -> WakeResult<P> {
        let Some(waiting) = self.waiting.get_mut(key) else {
            return WakeResult::NoWaiters;
        };
        waiting.wakeups += 1;
        let oldest = waiting.pops.iter().position(|(_timer, pop)| wanted(pop));
        let Some((timer, pop)) = oldest.and_then(|index| waiting.pops.remove(index)) else {
            return WakeResult::Polling;
        };
        self.count -= 1;
        self.timers.remove(&timer);
        if waiting.is_unused() {
            self.forget(key);
        }
        WakeResult::Poll(pop)
    }

    /// Removes expired timers, earliest first, until [`EXPIRED_MAX`] pops are due.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Due<P>> {
        let mut due = Vec::new();
        while due.len() < EXPIRED_MAX
            && let Some(first) = self.timers.first_entry()
            && first.key().0 <= now
        {
            let (timer, entry) = first.remove_entry();
            match entry {
                Timer::Pop(key) => due.extend(self.take(&key, timer).map(Due::TimeOut)),
                Timer::Message(key) => {
                    if let Some(waiting) = self.waiting.get_mut(&key) {
                        waiting.message_due = None;
                    }
                    if let WakeResult::Poll(pop) = self.wake(&key) {
                        due.push(Due::Poll(pop));
                    }
                }
            }
        }
        due
    }

    /// Visits the first timer after `cursor`, and removes its pop if `wanted` returns true. Returns `None` at the end.
    #[expect(clippy::option_option, reason = "the caller yields after each timer")]
    pub(super) fn take_next_if(
        &mut self,
        cursor: &mut Bound<(Instant, u64)>,
        wanted: impl FnOnce(&P) -> bool,
    ) -> Option<Option<P>> {
        let (&timer, entry) = self.timers.range((*cursor, Bound::Unbounded)).next()?;
        *cursor = Bound::Excluded(timer);
        let Timer::Pop(key) = entry else { return Some(None) };
        let mut pops = self.waiting.get(key).into_iter().flat_map(|waiting| &waiting.pops);
        if !pops
            .find(|(held, _pop)| *held == timer)
            .is_some_and(|(_timer, pop)| wanted(pop))
        {
            return Some(None);
        }
        let key = key.clone();
        self.timers.remove(&timer);
        Some(self.take(&key, timer))
    }

    fn take(&mut self, key: &PopKey, timer: (Instant, u64)) -> Option<P> {
        let waiting = self.waiting.get_mut(key)?;
        let index = waiting.pops.iter().position(|(held, _)| *held == timer)?;
        let (_, pop) = waiting.pops.remove(index)?;
        self.count -= 1;
        if waiting.is_unused() {
            self.forget(key);
        }
        Some(pop)
    }

    fn forget(&mut self, key: &PopKey) {
        if let Some(waiting) = self.waiting.remove(key)
            && let Some(timer) = waiting.message_due
        {
            self.timers.remove(&timer);
        }
    }

    /// When the next timer expires.
    #[must_use]
    pub(super) fn first_timer(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|(&(at, _), _)| at)
    }

    #[must_use]
    pub(super) fn last_timer(&self) -> Option<Instant> {
        self.timers.last_key_value().map(|(&(at, _), _)| at)
    }

    /// The number of keys with a held or polling pop.
    #[must_use]
    pub(super) fn keys(&self) -> usize {
        self.waiting.len()
    }

    #[must_use]
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The number of held pops with this key.
    #[must_use]
    pub(super) fn count_of(&self, key: &PopKey) -> usize {
        self.waiting.get(key).map_or(0, |waiting| waiting.pops.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const LIMITS: Limits = Limits { all: 3, same: 2 };

    fn key(queue_id: i32) -> PopKey {
        PopKey {
            topic: "T".into(),
            consumer_group: "g".into(),
            queue_id,
            is_notification: false,
            lite_client: None,
        }
    }

    fn at(seconds: u64) -> Times {
        Times {
            deadline: Instant::now() + Duration::from_secs(seconds),
            message_due: None,
        }
    }

    fn hold(held: &mut HeldPops<u32>, queue_id: i32, pop: u32, times: Times) -> Result<(), (NotHeld, u32)> {
        let wakeups = held.begin_poll(&key(queue_id));
        held.hold(&key(queue_id), wakeups, pop, times, LIMITS)
    }

    #[test]
    fn a_wakeup_takes_the_oldest_pop_and_is_not_lost_during_a_poll() {
        let mut held = HeldPops::default();
        assert_eq!(held.wake(&key(1)), WakeResult::NoWaiters);
        hold(&mut held, 1, 10, at(9)).unwrap();
        hold(&mut held, 1, 11, at(9)).unwrap();
        assert_eq!(held.count_of(&key(1)), 2);
        assert_eq!(held.wake(&key(1)), WakeResult::Poll(10));
        assert_eq!(held.wake(&key(1)), WakeResult::Poll(11));
        let wakeups = held.begin_poll(&key(1));
        assert_eq!(held.wake(&key(1)), WakeResult::Polling);
        let result = held.hold(&key(1), wakeups, 12, at(9), LIMITS);
        assert_eq!(result, Err((NotHeld::PollAgain, 12)));
        assert_eq!(held.wake(&key(1)), WakeResult::NoWaiters);
        assert_eq!(held.first_timer(), None);
    }

    #[test]
    fn timers_expire_in_order() {
        let mut held = HeldPops::default();
        let now = Instant::now();
        let second = |seconds| now + Duration::from_secs(seconds);
        let times = |deadline, due: Option<u64>| Times {
            deadline: second(deadline),
            message_due: due.map(second),
        };
        hold(&mut held, -1, 1, times(9, Some(5))).unwrap();
        hold(&mut held, -1, 2, times(7, Some(3))).unwrap();
        hold(&mut held, 4, 3, times(2, None)).unwrap();
        assert_eq!(held.first_timer(), Some(second(2)));
        assert_eq!(held.expire(second(3)), [Due::TimeOut(3), Due::Poll(1)]);
        assert!(held.expire(second(6)).is_empty());
        assert_eq!(held.expire(second(7)), [Due::TimeOut(2)]);
        assert_eq!((held.first_timer(), held.count), (None, 0));
    }

    #[test]
    fn the_number_of_held_pops_is_limited() {
        let mut held = HeldPops::default();
        hold(&mut held, 1, 1, at(9)).unwrap();
        hold(&mut held, 1, 2, at(9)).unwrap();
        assert_eq!(hold(&mut held, 1, 3, at(9)), Err((NotHeld::Full, 3)));
        hold(&mut held, 2, 4, at(9)).unwrap();
        assert_eq!(hold(&mut held, 3, 5, at(9)), Err((NotHeld::Full, 5)));
        assert_eq!(held.waiting.len(), 2, "rejected pops leave no entry");
    }
}
