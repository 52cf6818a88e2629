//! The result of a check: counts, and examples of violations.

use crate::history::{MessageId, Tick};
use crate::reader::Cause;
use std::collections::BTreeMap;
use std::fmt;

/// A class of violation. Duplicates are allowed, and are counted in [`Report::duplicates`] instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// An acknowledged message no longer exists.
    Lost,
    /// A reader skipped a message that was later found to be readable.
    LostThenReread,
    /// A reader received a message that was never sent, or whose send request was rejected.
    Phantom,
    /// Two messages have the same queue offset.
    DuplicateOffset,
    /// A message that was sent once has two offsets, or is not at its acknowledged offset.
    InconsistentOffset,
    /// A queue offset has no message.
    Gap,
    /// Message B has a lower offset than message A, although A was acknowledged before B was sent.
    Reorder,
    /// A poll's offsets are out of sequence. For example, it returned an offset lower than the requested offset, or
    /// lower than an earlier offset in the same poll.
    NonMonotonicPoll,
    /// A reported end offset does not cover an acknowledged message.
    StaleEnd,
    /// A body differs from the one that was sent.
    CorruptBody,
    /// A message is in a different topic or queue than it was sent to.
    WrongQueue,
}

/// One violation that the checker found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub class: Class,
    /// `broker/topic/queue ID`.
    pub queue: String,
    /// The affected offset, if known.
    pub queue_offset: u64,
    /// The affected message, if known.
    pub id: Option<MessageId>,
    /// A human-readable explanation.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {} at {}", self.class, self.queue, self.queue_offset)?;
        if let Some(id) = self.id {
            write!(f, ", message {} of producer {}", id.sequence, id.producer)?;
        }
        write!(f, ": {}", self.detail)
    }
}

/// Maximum number of examples per class.
const EXAMPLES_MAX: u64 = 10;

/// The result of checking a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Messages whose send started.
    pub sent: u64,
    /// Sent messages that were acknowledged.
    pub acknowledged: u64,
    /// Sent messages that were definitely rejected.
    pub rejected: u64,
    /// Sent messages with an unknown outcome.
    pub unknown: u64,
    /// Messages with an unknown outcome that turned out to be stored.
    pub unknown_stored: u64,
    /// Deliveries, including repeated ones.
    pub reads: u64,
    /// Redundant deliveries or stored copies, by cause.
    pub duplicates: BTreeMap<Cause, u64>,
    /// Acknowledged messages beyond the highest offset that any reader reached.
    pub unseen: u64,
    /// Acknowledged messages that retention deleted.
    pub expired: u64,
    /// Acknowledged messages whose topic was deleted.
    pub deleted: u64,
    /// Acknowledged messages whose loss in a power cut is allowed, because they were recent and at the tail of their
    /// queue.
    pub lost_to_power_cut: u64,
    /// The longest time from an acknowledgement to the power cut that lost the message.
    pub power_cut_loss_window: Tick,
    /// Acknowledged messages that a broker did not deliver after its disk was declared corrupt.
    pub lost_to_corruption: u64,
    /// Violation counts by class.
    pub violations: BTreeMap<Class, u64>,
    /// The first few violations of each class.
    pub examples: Vec<Violation>,
}

impl Report {
    /// Whether there are no violations.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.violations.is_empty()
    }

    /// Returns the number of violations of a class.
    #[must_use]
    pub fn count(&self, class: Class) -> u64 {
        self.violations.get(&class).copied().unwrap_or(0)
    }

    /// Merges the report of another history into this one.
    pub fn add(&mut self, other: Report) {
        let counts = [
            (&mut self.sent, other.sent),
            (&mut self.acknowledged, other.acknowledged),
            (&mut self.rejected, other.rejected),
            (&mut self.unknown, other.unknown),
            (&mut self.unknown_stored, other.unknown_stored),
            (&mut self.reads, other.reads),
            (&mut self.unseen, other.unseen),
            (&mut self.expired, other.expired),
            (&mut self.deleted, other.deleted),
            (&mut self.lost_to_power_cut, other.lost_to_power_cut),
            (&mut self.lost_to_corruption, other.lost_to_corruption),
        ];
        for (count, more) in counts {
            *count += more;
        }
        self.power_cut_loss_window = self.power_cut_loss_window.max(other.power_cut_loss_window);
        for (cause, more) in other.duplicates {
            *self.duplicates.entry(cause).or_insert(0) += more;
        }
        for (class, more) in other.violations {
            *self.violations.entry(class).or_insert(0) += more;
        }
        for example in other.examples {
            let alike = self.examples.iter().filter(|known| known.class == example.class);
            if (alike.count() as u64) < EXAMPLES_MAX {
                self.examples.push(example);
            }
        }
    }

    pub(crate) fn found(&mut self, violation: Violation) {
        let count = self.violations.entry(violation.class).or_insert(0);
        *count += 1;
        if *count <= EXAMPLES_MAX {
            self.examples.push(violation);
        }
    }

    pub(crate) fn duplicate(&mut self, cause: Cause) {
        *self.duplicates.entry(cause).or_insert(0) += 1;
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "sent {}, acknowledged {}, rejected {}, unknown {} ({} stored), reads {}, unseen {}, expired {}, deleted {}, \
             lost to power cuts {}, lost to corruption {}; duplicates:",
            self.sent,
            self.acknowledged,
            self.rejected,
            self.unknown,
            self.unknown_stored,
            self.reads,
            self.unseen,
            self.expired,
            self.deleted,
            self.lost_to_power_cut,
            self.lost_to_corruption
        )?;
        for (cause, count) in &self.duplicates {
            write!(f, " {cause:?} {count}")?;
        }
        f.write_str("; violations:")?;
        if self.is_ok() {
            f.write_str(" none")?;
        }
        for (class, count) in &self.violations {
            write!(f, " {class:?} {count}")?;
        }
        for example in &self.examples {
            write!(f, "\n  {example}")?;
        }
        Ok(())
    }
}
