//! Pops that found nothing and wait for a message, and who is to be told when one comes.
//!
//! A pop may take messages from any queue of its topic, and those lie on all cores. So the pops of a group in a topic are held in one
//! place, and each core that has looked for them notes in [`Interests`] whom to tell. A message that comes, one whose time is over and one
//! whose time was changed ring there ([`HeldPops::ring`]): that takes one pop out to look again. One that finds something rings for the next.
//!
//! No ring is lost: a core notes the interest before it looks, and a pop that was ringed for while it was looking looks once more
//! before it is held.

use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use shard::map::QueueKey;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// What a pop waits for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Wanted {
    /// The topic.
    pub topic: Arc<str>,
    /// The consumer group.
    pub consumer_group: Arc<str>,
    /// The queue; negative for any.
    pub queue_id: i32,
    /// It only asks whether there is something: one that asks takes nothing away from one that pops.
    pub asks_only: bool,
    /// The client whose lite topics it wants ([`crate::pop::lite_topics`]); blank for those of a group that gets all of them.
    pub lite_client: Option<Arc<str>>,
}

/// Why a pop is not held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotHeld {
    /// Something has come while it was looking.
    LookAgain,
    /// Too many wait already.
    Full,
}

/// What a ring has come to.
#[derive(Debug, PartialEq, Eq)]
pub enum Rung<P> {
    /// This pop is to look again.
    Look(P),
    /// Whoever looks now looks once more.
    Noted,
    /// Nobody waits.
    Nobody,
}

/// What has become due.
#[derive(Debug, PartialEq, Eq)]
pub enum Due<P> {
    /// A pop has waited long enough.
    TimeOut(P),
    /// The time of a message is over: this pop is to look again.
    Look(P),
}

/// The pops that one core holds. `P` is what is needed to run one again.
#[derive(Debug)]
pub struct HeldPops<P> {
    waiting: HashMap<Wanted, Waiting<P>>,
    timers: BTreeMap<(Instant, u64), Timer>,
    /// Names timers, and through them pops.
    last: u64,
    count: usize,
}

#[derive(Debug)]
struct Waiting<P> {
    /// Oldest first, each with its timer.
    pops: VecDeque<((Instant, u64), P)>,
    /// Pops that look now.
    looking: usize,
    rings: u64,
    /// When the time of a message is over.
    message_due: Option<(Instant, u64)>,
}

#[derive(Debug)]
enum Timer {
    Pop(Wanted),
    Message(Wanted),
}

impl<P> Default for HeldPops<P> {
    fn default() -> Self {
        HeldPops {
            waiting: hash_map(),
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
            looking: 0,
            rings: 0,
            message_due: None,
        }
    }
}

/// Most pops that one core holds, and most of one kind.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Of all.
    pub all: usize,
    /// Of those that want the same.
    pub same: usize,
}

/// When things happen to a pop that is to be held.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// It has waited long enough.
    pub deadline: Instant,
    /// The time of a message it could have is over.
    pub message_due: Option<Instant>,
}

impl<P> HeldPops<P> {
    /// A pop begins to look. What it gives is to be given back with the pop, should that find nothing.
    pub fn begin_look(&mut self, wanted: &Wanted) -> u64 {
        if !self.waiting.contains_key(wanted) {
            self.waiting.insert(wanted.clone(), Waiting::default());
        }
        let Some(waiting) = self.waiting.get_mut(wanted) else {
            return 0;
        };
        waiting.looking += 1;
        waiting.rings
    }

    /// A pop has ended its look and does not want to be held.
    pub fn end_look(&mut self, wanted: &Wanted) {
        if let Some(waiting) = self.waiting.get_mut(wanted) {
            waiting.looking = waiting.looking.saturating_sub(1);
        }
        self.forget_if_unused(wanted);
    }

    /// A pop has found nothing and is to wait.
    ///
    /// # Errors
    /// The pop, and why it is not held; its look has ended all the same.
    pub fn hold(
        &mut self,
        wanted: &Wanted,
        rings: u64,
        pop: P,
        times: Times,
        limits: Limits,
    ) -> Result<(), (NotHeld, P)> {
        let all = self.count;
        let waiting = self.waiting.get_mut(wanted);
        let refused = waiting.as_ref().and_then(|waiting| {
            if waiting.rings != rings {
                Some(NotHeld::LookAgain)
            } else {
                (all >= limits.all || waiting.pops.len() >= limits.same).then_some(NotHeld::Full)
            }
        });
        if let Some(why) = refused {
            self.end_look(wanted);
            return Err((why, pop));
        }
        self.last += 1;
        let timer = (times.deadline, self.last);
        self.timers.insert(timer, Timer::Pop(wanted.clone()));
        if let Some(waiting) = waiting {
            waiting.looking = waiting.looking.saturating_sub(1);
            waiting.pops.push_back((timer, pop));
            self.count += 1;
        }
        if let Some(due) = times.message_due {
            self.note_message_due(wanted, due);
        }
        runtime::mark!("pop held");
        Ok(())
    }

    /// The time of a message is over then: one of those who wait for this is to look again.
    pub fn note_message_due(&mut self, wanted: &Wanted, due: Instant) {
        let Some(waiting) = self.waiting.get_mut(wanted) else {
            return;
        };
        if waiting.message_due.is_some_and(|(known, _)| known <= due) {
            return;
        }
        self.last += 1;
        if let Some(later) = waiting.message_due.replace((due, self.last)) {
            self.timers.remove(&later);
        }
        self.timers.insert((due, self.last), Timer::Message(wanted.clone()));
    }

    /// There may be something for one of those who want this.
    pub fn ring(&mut self, wanted: &Wanted) -> Rung<P> {
        let Some(waiting) = self.waiting.get_mut(wanted) else {
            return Rung::Nobody;
        };
        waiting.rings += 1;
        let Some((timer, pop)) = waiting.pops.pop_front() else {
            return Rung::Noted;
        };
        self.count -= 1;
        self.timers.remove(&timer);
        self.forget_if_unused(wanted);
        Rung::Look(pop)
    }

    /// Takes out what is due, first deadline first.
    pub fn expire(&mut self, now: Instant) -> Vec<Due<P>> {
        let mut due = Vec::new();
        while let Some(first) = self.timers.first_entry()
            && first.key().0 <= now
        {
            let (timer, what) = first.remove_entry();
            match what {
                Timer::Pop(wanted) => due.extend(self.take(&wanted, timer).map(Due::TimeOut)),
                Timer::Message(wanted) => {
                    if let Some(waiting) = self.waiting.get_mut(&wanted) {
                        waiting.message_due = None;
                    }
                    if let Rung::Look(pop) = self.ring(&wanted) {
                        due.push(Due::Look(pop));
                    }
                }
            }
        }
        due
    }

    fn take(&mut self, wanted: &Wanted, timer: (Instant, u64)) -> Option<P> {
        let waiting = self.waiting.get_mut(wanted)?;
        let place = waiting.pops.iter().position(|(held, _)| *held == timer)?;
        let (_, pop) = waiting.pops.remove(place)?;
        self.count -= 1;
        self.forget_if_unused(wanted);
        Some(pop)
    }

    fn forget_if_unused(&mut self, wanted: &Wanted) {
        let unused = |waiting: &Waiting<P>| waiting.looking == 0 && waiting.pops.is_empty();
        if self.waiting.get(wanted).is_some_and(unused)
            && let Some(waiting) = self.waiting.remove(wanted)
            && let Some(timer) = waiting.message_due
        {
            self.timers.remove(&timer);
        }
    }

    /// When something is due next.
    #[must_use]
    pub fn first_timer(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|(&(at, _), _)| at)
    }

    /// How many wait for this.
    #[must_use]
    pub fn count_of(&self, wanted: &Wanted) -> usize {
        self.waiting.get(wanted).map_or(0, |waiting| waiting.pops.len())
    }
}

/// Who is to be told when there may be something in a queue of this core: cores that hold pops.
#[derive(Debug)]
pub struct Interests(HashMap<QueueKey, Vec<(usize, Wanted)>>);

impl Default for Interests {
    fn default() -> Self {
        Interests(hash_map())
    }
}

impl Interests {
    /// That core is to be told from now on.
    pub fn note(&mut self, queue: QueueKey, core: usize, wanted: &Wanted) {
        let interested = self.0.entry(queue).or_default();
        if !interested.iter().any(|(known, what)| *known == core && what == wanted) {
            interested.push((core, wanted.clone()));
        }
    }

    /// Nobody there waits any more.
    pub fn forget(&mut self, queue: QueueKey, core: usize, wanted: &Wanted) {
        if let Some(interested) = self.0.get_mut(&queue) {
            interested.retain(|(known, what)| *known != core || what != wanted);
            if interested.is_empty() {
                self.0.remove(&queue);
            }
        }
    }

    /// Forgets all other interests.
    pub fn retain(&mut self, keep: impl Fn(&Wanted) -> bool) {
        self.0.retain(|_queue, interested| {
            interested.retain(|(_core, wanted)| keep(wanted));
            !interested.is_empty()
        });
    }

    /// Whom to tell of something in a queue. The one look-up that every arriving message pays.
    #[must_use]
    pub fn of(&self, queue: QueueKey) -> &[(usize, Wanted)] {
        if self.0.is_empty() {
            return &[];
        }
        self.0.get(&queue).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const LIMITS: Limits = Limits { all: 3, same: 2 };

    fn wanted(queue_id: i32) -> Wanted {
        Wanted {
            topic: "T".into(),
            consumer_group: "g".into(),
            queue_id,
            asks_only: false,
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
        let rings = held.begin_look(&wanted(queue_id));
        held.hold(&wanted(queue_id), rings, pop, times, LIMITS)
    }

    #[test]
    fn a_ring_takes_the_oldest_and_is_not_lost_on_one_that_looks() {
        let mut held = HeldPops::default();
        assert_eq!(held.ring(&wanted(1)), Rung::Nobody);
        hold(&mut held, 1, 10, at(9)).unwrap();
        hold(&mut held, 1, 11, at(9)).unwrap();
        assert_eq!(held.count_of(&wanted(1)), 2);
        assert_eq!(held.ring(&wanted(1)), Rung::Look(10));
        assert_eq!(held.ring(&wanted(1)), Rung::Look(11));
        let rings = held.begin_look(&wanted(1));
        assert_eq!(held.ring(&wanted(1)), Rung::Noted);
        let again = held.hold(&wanted(1), rings, 12, at(9), LIMITS);
        assert_eq!(again, Err((NotHeld::LookAgain, 12)));
        assert_eq!(held.ring(&wanted(1)), Rung::Nobody);
        assert_eq!(held.first_timer(), None);
    }

    #[test]
    fn what_is_due_comes_in_its_order() {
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
        assert_eq!(held.expire(second(3)), [Due::TimeOut(3), Due::Look(1)]);
        assert!(held.expire(second(6)).is_empty());
        assert_eq!(held.expire(second(7)), [Due::TimeOut(2)]);
        assert_eq!((held.first_timer(), held.count), (None, 0));
    }

    #[test]
    fn only_so_many_wait() {
        let mut held = HeldPops::default();
        hold(&mut held, 1, 1, at(9)).unwrap();
        hold(&mut held, 1, 2, at(9)).unwrap();
        assert_eq!(hold(&mut held, 1, 3, at(9)), Err((NotHeld::Full, 3)));
        hold(&mut held, 2, 4, at(9)).unwrap();
        assert_eq!(hold(&mut held, 3, 5, at(9)), Err((NotHeld::Full, 5)));
        assert_eq!(held.waiting.len(), 2, "those that were refused leave nothing behind");
    }
}
