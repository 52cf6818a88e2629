//! A master's view of the slaves that replicate a shard: the position sent to each, and the progress that each reports.
//!
//! Reports are validated: within one connection, progress never moves backward and never exceeds the position sent.
//! Only the newest connection of a slave counts, because an older one may be dead without having been detected yet.

use engine::Position;
use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// The slaves of one shard, by connection ID. A later connection has a higher ID.
#[derive(Debug, Default)]
pub struct Slaves {
    next: Cell<u64>,
    all: RefCell<BTreeMap<u64, SlaveConnection>>,
    progressed: Notify,
}

impl Slaves {
    /// The newest connection of each slave.
    #[must_use]
    pub fn list(&self) -> Vec<SlaveConnection> {
        let all = self.all.borrow();
        let newest: BTreeMap<u32, SlaveConnection> = all.values().map(|one| (one.broker_id, *one)).collect();
        newest.into_values().collect()
    }

    pub fn add(&self, slave: SlaveConnection) -> u64 {
        let connection_id = self.next.replace(self.next.get() + 1);
        self.all.borrow_mut().insert(connection_id, slave);
        connection_id
    }

    pub fn remove(&self, connection_id: u64) {
        self.all.borrow_mut().remove(&connection_id);
    }

    pub fn note_sent(&self, connection_id: u64, sent: Position) {
        if let Some(slave) = self.all.borrow_mut().get_mut(&connection_id) {
            slave.throughput.add(sent.bytes_after(slave.sent), Instant::now());
            slave.sent = sent;
        }
    }

    /// Records a slave's progress report.
    ///
    /// # Errors
    /// The progress moved backward or exceeds the position sent.
    pub fn note_progress(&self, connection_id: u64, progress: Progress) -> Result<(), ProgressError> {
        let mut all = self.all.borrow_mut();
        let Some(slave) = all.get_mut(&connection_id) else {
            return Ok(());
        };
        let before = slave.progress;
        if progress.committed < before.committed || progress.synced < before.synced {
            return Err(ProgressError::MovedBackward {
                previous: before,
                reported: progress,
            });
        }
        if progress.committed > slave.sent || progress.synced > slave.sent {
            return Err(ProgressError::BeyondSent {
                reported: progress,
                sent: slave.sent,
            });
        }
        slave.progress = progress;
        drop(all);
        self.progressed.notify_waiters();
        Ok(())
    }

    /// The log position that at least `slaves` slaves have replicated. With `SYNC_FLUSH` the data must be synced;
    /// otherwise it only has to be written.
    #[must_use]
    pub fn acknowledged(&self, slaves: usize) -> Position {
        let mut positions: Vec<Position> = self.list().iter().map(|slave| slave.progress.committed).collect();
        positions.sort_unstable_by(|one, other| other.cmp(one));
        match slaves.checked_sub(1) {
            None => Position::MAX,
            Some(last) => positions.get(last).copied().unwrap_or(Position::ZERO),
        }
    }

    /// The log position that all slaves in `ids` have replicated.
    #[must_use]
    pub fn acknowledged_by(&self, ids: &[u32]) -> Position {
        let all = self.all.borrow();
        let of = |id: &u32| match all.values().rfind(|slave| slave.broker_id == *id) {
            Some(newest) => newest.progress.committed,
            None => Position::ZERO,
        };
        ids.iter().map(of).min().unwrap_or(Position::MAX)
    }

    /// The number of slaves that lag less than `gap` bytes behind `end`.
    #[must_use]
    pub fn in_sync(&self, end: Position, gap: u64) -> usize {
        let lag = |slave: &SlaveConnection| end.bytes_after(slave.progress.committed);
        self.list().iter().filter(|slave| lag(slave) < gap).count()
    }

    /// Waits until a condition on the slaves' progress holds.
    pub async fn await_progress(&self, condition: impl Fn() -> bool) {
        loop {
            let progressed = self.progressed.notified();
            if condition() {
                return;
            }
            progressed.await;
        }
    }

    /// Makes waiting tasks check their condition again, after the set of required slaves has changed.
    pub(crate) fn wake_waiters(&self) {
        self.progressed.notify_waiters();
    }
}

/// The replication progress of a slave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The log is written and indexed up to this position.
    pub committed: Position,
    /// The log is synced to disk up to this position.
    pub synced: Position,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (synced {})", self.committed, self.synced)
    }
}

/// Why a slave's progress report is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProgressError {
    #[error("the slave's progress moved backward from {previous} to {reported}")]
    MovedBackward { previous: Progress, reported: Progress },
    #[error("the slave reported position {reported}, but the log was sent only up to {sent}")]
    BeyondSent { reported: Progress, sent: Position },
}

/// One replication connection of a slave.
#[derive(Clone, Copy, Debug)]
pub struct SlaveConnection {
    pub broker_id: u32,
    pub peer: SocketAddr,
    /// The log position up to which data has been sent.
    pub sent: Position,
    /// The last reported progress.
    pub progress: Progress,
    /// A learner never joins the SyncStateSet.
    pub learner: bool,
    throughput: Throughput,
}

impl SlaveConnection {
    /// Creates the connection state for a slave that starts replicating at position `begin`.
    #[must_use]
    pub fn new(broker_id: u32, peer: SocketAddr, begin: Position) -> SlaveConnection {
        SlaveConnection {
            broker_id,
            peer,
            sent: begin,
            progress: Progress::default(),
            learner: false,
            throughput: Throughput::default(),
        }
    }

    #[must_use]
    pub fn with_learner(self, learner: bool) -> SlaveConnection {
        SlaveConnection { learner, ..self }
    }

    /// Bytes sent to the slave in the last full second.
    #[must_use]
    pub fn bytes_per_second(&self) -> u64 {
        self.throughput.per_second(Instant::now())
    }
}

/// Bytes per second, measured in one-second windows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throughput {
    since: Option<Instant>,
    now: u64,
    last: u64,
}

impl Throughput {
    const STEP: Duration = Duration::from_secs(1);

    pub fn add(&mut self, bytes: u64, now: Instant) {
        match self.since {
            Some(since) if now - since < Throughput::STEP => self.now += bytes,
            Some(since) if now - since < 2 * Throughput::STEP => {
                (self.since, self.last, self.now) = (Some(since + Throughput::STEP), self.now, bytes);
            }
            _ => (self.since, self.last, self.now) = (Some(now), 0, bytes),
        }
    }

    /// Bytes in the last full second.
    #[must_use]
    pub fn per_second(&self, now: Instant) -> u64 {
        match self.since {
            Some(since) if now - since < Throughput::STEP => self.last,
            Some(since) if now - since < 2 * Throughput::STEP => self.now,
            _ => 0,
        }
    }
}

/// The replicas that must have a message before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredReplicas {
    /// At least this many slaves, regardless of which.
    Slaves(usize),
    /// All members of the SyncStateSet at the time of the check.
    InSync,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slave(broker_id: u32) -> SlaveConnection {
        SlaveConnection::new(broker_id, "10.0.0.1:1".parse().unwrap(), Position::new(100))
    }

    fn at(committed: u64, synced: u64) -> Progress {
        Progress {
            committed: Position::new(committed),
            synced: Position::new(synced),
        }
    }

    #[test]
    fn progress_must_be_monotonic_and_within_the_sent_position() {
        let slaves = Slaves::default();
        let connection_id = slaves.add(slave(1));
        assert_eq!(slaves.note_progress(connection_id, at(100, 60)), Ok(()));
        assert!(
            slaves.note_progress(connection_id, at(101, 60)).is_err(),
            "more than was sent"
        );
        slaves.note_sent(connection_id, Position::new(300));
        assert_eq!(slaves.note_progress(connection_id, at(200, 200)), Ok(()));
        assert!(
            slaves.note_progress(connection_id, at(199, 200)).is_err(),
            "the committed position moved backward"
        );
        assert!(
            slaves.note_progress(connection_id, at(200, 199)).is_err(),
            "the synced position moved backward"
        );
        assert!(
            slaves.note_progress(connection_id, at(300, 301)).is_err(),
            "synced, and never sent"
        );
        assert_eq!(
            slaves.acknowledged(1),
            Position::new(200),
            "rejected reports are ignored"
        );
    }

    #[test]
    fn each_slave_counts_once_toward_the_required_number() {
        let slaves = Slaves::default();
        let report = |connection_id, to| {
            slaves.note_sent(connection_id, Position::new(1_000));
            slaves.note_progress(connection_id, at(to, 0)).unwrap();
        };
        let first = slaves.add(slave(1));
        report(first, 500);
        assert_eq!((slaves.acknowledged(1).get(), slaves.acknowledged(2).get()), (500, 0));
        let again = slaves.add(slave(1));
        assert_eq!(
            slaves.acknowledged(1),
            Position::ZERO,
            "the slave may have a different store now"
        );
        report(again, 400);
        assert_eq!((slaves.acknowledged(1).get(), slaves.acknowledged(2).get()), (400, 0));
        report(slaves.add(slave(2)), 300);
        assert_eq!((slaves.acknowledged(1).get(), slaves.acknowledged(2).get()), (400, 300));
        assert_eq!(slaves.acknowledged(0), Position::MAX, "no slave is required");
        assert_eq!(
            (
                slaves.in_sync(Position::new(500), 200),
                slaves.in_sync(Position::new(500), 201)
            ),
            (1, 2)
        );
        slaves.remove(again);
        slaves.remove(first);
        assert_eq!(slaves.acknowledged(1), Position::new(300));
    }
}
