//! The rules that decide whether the readers of one group in one queue have a valid position. This module does no I/O.
//!
//! The group's *target* is the highest offset that is known to be valid: its committed offset, or the queue's offset at
//! the loss point. A higher one may come from the lost messages, and is trusted only if this broker has led the reader
//! there. Trust belongs to a reader and not to its group, because each member has a position of its own.

use remoting::ConnectionId;
use runtime::Instant;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A reader that keeps returning to its position means it, and would otherwise never be served.
const REDIRECTS_MAX: u8 = 3;
/// Bounds the search for a reader. Further ones replace an idle one, or are not checked.
const READERS_MAX: usize = 4096;
/// Longer than a held pull. The connection has then probably closed, and if not, it costs only a redirect.
const IDLE_MIN: Duration = Duration::from_secs(60);
/// Bounds a log record. Only broadcasting groups have more positions, and they commit none.
const POSITIONS_MAX: usize = 16;
/// The Go client keeps committing its old position for 10 s after a reset has reached it.
const RESET_GUARD: Duration = Duration::from_secs(60);

/// Identifies a reader that keeps its own position in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderId {
    /// The index of a core, one of its connections, and the client's address.
    Connection(usize, ConnectionId, IpAddr),
    /// The address of a client that commits over the VIP channel, on which it cannot pull.
    Vip(IpAddr),
    /// The hash of a client's ID. A proxy shares its connections among its clients.
    Proxied(u64),
}

/// What happens to a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Serve,
    /// The reader must continue at this offset.
    Redirect(i64),
    /// The reader must repeat the pull at the master.
    Defer,
}

/// The facts that a decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    /// The queue's first offset at or after the loss point. `None` if the position cannot come from lost messages.
    pub start: Option<i64>,
    pub committed: Option<i64>,
    /// The next offset that the queue assigns.
    pub end: i64,
    pub in_window: bool,
    pub window: Duration,
    pub is_slave: bool,
    pub is_connected_slave: bool,
    /// Whether the memory allows another reader.
    pub has_room: bool,
    pub now: Instant,
}

impl Situation {
    fn target(&self) -> Option<i64> {
        Some(self.start?.max(self.committed.unwrap_or(0)).min(self.end))
    }

    fn is_recent(&self, time: Option<Instant>) -> bool {
        is_within(self.window, time, self.now)
    }
}

fn is_within(window: Duration, time: Option<Instant>, now: Instant) -> bool {
    time.is_some_and(|time| now - time < window)
}

/// The readers of one group in one queue.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Caches [`Situation::start`]. An operator's reset replaces it.
    pub(super) start: Option<i64>,
    /// The positions from which readers were redirected in the window. They are logged.
    pub(super) redirected_from: Vec<i64>,
    readers: Vec<Reader>,
    has_verified: bool,
    reset: Option<Reset>,
}

#[derive(Debug)]
struct Reader {
    id: ReaderId,
    is_verified: bool,
    was_deferred: bool,
    redirects: u8,
    /// The highest offset that it was led to since its last redirect.
    served: i64,
    /// The `nextBeginOffset` that it was given and has not pulled yet.
    next: Option<i64>,
    seen_at: Instant,
    redirected_at: Option<Instant>,
    /// When a commit was last ignored.
    ignored_at: Option<Instant>,
}

/// A reset whose target the group has not pulled yet.
#[derive(Debug)]
struct Reset {
    /// From the old committed offset to the old pull offset. A consumer finishes its cached messages meanwhile.
    old: RangeInclusive<i64>,
    target: i64,
    at: Instant,
}

impl Readers {
    /// Decides about a pull. `consumed` is the offset below which the reader has processed everything, if it is known.
    pub(super) fn check_pull(&mut self, id: ReaderId, from: i64, consumed: Option<i64>, at: &Situation) -> Verdict {
        self.reset.take_if(|reset| reset.target == from);
        let is_beyond = from > at.end;
        // The master may have the messages that a slave lacks, so the pull waits there as always.
        let Some(target) = at.target().filter(|_target| !(is_beyond && at.is_slave)) else {
            return Verdict::Serve;
        };
        self.has_verified |= from <= target;
        if !is_beyond && !self.is_checked(id, at) {
            return Verdict::Serve;
        }
        // A push consumer drops its cached messages at a redirect, also the unprocessed ones from before the loss.
        let resume_at = consumed.map_or(target, |consumed| consumed.max(at.committed.unwrap_or(0)).min(target));
        self.take_over(id, from);
        let Some(reader) = self.reader(id, at) else {
            // A reader that cannot be remembered would be redirected for ever.
            return if is_beyond {
                Verdict::Redirect(resume_at)
            } else {
                Verdict::Serve
            };
        };
        if !is_beyond && (reader.is_verified || from <= target || reader.redirects >= REDIRECTS_MAX) {
            (reader.is_verified, reader.served, reader.next) = (true, reader.served.max(from), None);
            self.has_verified = true;
            if consumed == Some(from) {
                // A push consumer has caught up with this position again. A quiet queue would otherwise keep its lag.
                self.redirected_from.retain(|&position| position != from);
            }
            return Verdict::Serve;
        }
        // The master logs the position, and receives the commits. A client that stays with the slave is checked here.
        if at.is_connected_slave && !std::mem::replace(&mut reader.was_deferred, true) {
            return Verdict::Defer;
        }
        reader.redirects += u8::from(!is_beyond);
        (reader.served, reader.next, reader.redirected_at) = (resume_at, Some(resume_at), Some(at.now));
        if at.in_window && self.redirected_from.len() < POSITIONS_MAX && !self.redirected_from.contains(&from) {
            self.redirected_from.push(from);
        }
        Verdict::Redirect(resume_at)
    }

    /// Records the `nextBeginOffset` of a response.
    pub(super) fn note_response(&mut self, id: ReaderId, next: i64) {
        let verified = |reader: &&mut Reader| reader.id == id && reader.is_verified;
        if let Some(reader) = self.readers.iter_mut().find(verified) {
            (reader.served, reader.next) = (reader.served.max(next), Some(next));
        }
    }

    /// Whether a commit may take effect.
    pub(super) fn check_commit(&mut self, id: ReaderId, queue_offset: i64, at: &Situation) -> bool {
        let predates = |reset: &Reset| {
            at.now - reset.at < RESET_GUARD && queue_offset != reset.target && reset.old.contains(&queue_offset)
        };
        if self.reset.as_ref().is_some_and(predates) {
            return false;
        }
        let Some(target) = at.target().filter(|&target| target != queue_offset) else {
            return true;
        };
        // A lite pull consumer commits its old position until it has polled a new message.
        if at.in_window && self.redirected_from.contains(&queue_offset) {
            return false;
        }
        let id = self.puller_of(id);
        let (is_beyond, is_checked) = (queue_offset > at.end && !at.is_slave, self.is_checked(id, at));
        if queue_offset < target || !(is_beyond || is_checked) {
            return true;
        }
        match self.reader(id, at) {
            Some(reader) if is_beyond || queue_offset > reader.served => {
                reader.ignored_at = Some(at.now);
                false
            }
            _ => !is_beyond,
        }
    }

    /// Begins or extends the time in which commits of the positions `old` cannot undo a reset.
    pub(super) fn guard_reset(&mut self, old: RangeInclusive<i64>, target: i64, now: Instant) {
        let old = match self.reset.take().filter(|earlier| now - earlier.at < RESET_GUARD) {
            Some(Reset { old: earlier, .. }) => *old.start().min(earlier.start())..=*old.end().max(earlier.end()),
            None => old,
        };
        self.reset = Some(Reset { old, target, at: now });
    }

    /// Forgets what an earlier window has shown.
    pub(super) fn distrust(&mut self) {
        (self.start, self.readers, self.has_verified) = (None, Vec::new(), false);
    }

    /// After the window, removes what no decision needs any more. Returns whether anything is left.
    pub(super) fn expire(&mut self, window: Duration, now: Instant) -> bool {
        let is_recent = |time| is_within(window, time, now);
        self.readers
            .retain(|reader| is_recent(reader.redirected_at) || is_recent(reader.ignored_at));
        self.redirected_from = Vec::new();
        self.reset.take_if(|reset| now - reset.at >= RESET_GUARD);
        self.reset.is_some() || !self.readers.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Readers>()
            + self.readers.capacity() * size_of::<Reader>()
            + self.redirected_from.capacity() * size_of::<i64>()
    }

    /// A reader that has shown a stale position stays suspect after the window, because it may not have recovered yet.
    fn is_checked(&self, id: ReaderId, at: &Situation) -> bool {
        let is_suspect = |reader: &Reader| {
            at.is_recent(reader.redirected_at) || (at.is_recent(reader.ignored_at) && !self.has_verified)
        };
        at.in_window || self.readers.iter().any(|reader| reader.id == id && is_suspect(reader))
    }

    /// The reader whose pulls a commit belongs to. Only its address links the two connections of a VIP client.
    fn puller_of(&self, id: ReaderId) -> ReaderId {
        let is_of_client = |reader: &&Reader| {
            reader.is_verified && matches!(reader.id, ReaderId::Connection(_, _, host) if id == ReaderId::Vip(host))
        };
        let furthest = self
            .readers
            .iter()
            .filter(is_of_client)
            .max_by_key(|reader| reader.served);
        furthest.map_or(id, |reader| reader.id)
    }

    /// Lets an unverified reader continue where a response has ended, as clients with a pool of connections do. The
    /// entry moves, so that each response vouches for one reader only.
    fn take_over(&mut self, id: ReaderId, from: i64) {
        if self.readers.iter().any(|reader| reader.id == id && reader.is_verified) {
            return;
        }
        if let Some(index) = self.readers.iter().position(|reader| reader.next == Some(from)) {
            let mut reader = self.readers.swap_remove(index);
            (reader.id, reader.is_verified) = (id, true);
            self.readers.retain(|other| other.id != id);
            self.readers.push(reader);
        }
    }

    fn reader(&mut self, id: ReaderId, at: &Situation) -> Option<&mut Reader> {
        if let Some(index) = self.readers.iter().position(|reader| reader.id == id) {
            self.readers[index].seen_at = at.now;
            return self.readers.get_mut(index);
        }
        if !at.has_room || self.readers.len() >= READERS_MAX {
            let is_idle = |reader: &Reader| at.now - reader.seen_at >= IDLE_MIN;
            let idle = self.readers.iter().position(is_idle)?;
            self.readers.swap_remove(idle);
        }
        if self.readers.is_empty() {
            // Most queues have one reader per group, and the default capacity is four.
            self.readers.reserve_exact(1);
        }
        self.readers.push(Reader {
            id,
            is_verified: false,
            was_deferred: false,
            redirects: 0,
            served: 0,
            next: None,
            seen_at: at.now,
            redirected_at: None,
            ignored_at: None,
        });
        self.readers.last_mut()
    }
}
