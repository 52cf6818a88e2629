//! Which incarnation of each broker is alive, as the leading controller sees it.
//!
//! Nothing here is replicated or stored: a new leader rebuilds it from heartbeats within a moment. Each broker id has at
//! most one admitted incarnation; heartbeats of any other are refused for as long as that one lives.

use crate::groups::Group;
use crate::incarnation::Report;
use remoting::ConnectionId;
use runtime::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a broker whose connection broke has to reconnect.
const RECONNECT_LIMIT: Duration = Duration::from_millis(250);
/// Heartbeats of a process that has exited can still be in flight; two incarnations that overlap for longer both live.
const OVERLAP_MAX: Duration = Duration::from_millis(500);

/// A broker's latest heartbeat.
#[derive(Clone, Debug)]
pub struct Sign {
    /// The connection on which it arrived.
    pub connection: ConnectionId,
    /// When it arrived.
    pub heard: Instant,
    /// Without a heartbeat for this long the broker counts as dead.
    pub silence_max: Duration,
    /// The address that the heartbeat names.
    pub address: String,
    /// The latest epoch that the broker knows of, from its log or from controllers.
    pub epoch: i32,
    /// Its persisted SyncStateSet; empty if it has none.
    pub last_in_sync: BTreeSet<i64>,
    /// The master epoch and SyncStateSet epoch of that set.
    pub last_epochs: (i32, i32),
    /// The length of its log, summed over the shards.
    pub max_offset: i64,
    /// Among equal logs the lowest value is elected.
    pub priority: i32,
    /// It can be the first master of a group.
    pub may_be_first: bool,
    /// It prefers another broker to be master.
    pub hands_over: bool,
    /// When its connection broke.
    pub broken: Option<Instant>,
    /// `None` for brokers of earlier releases.
    pub report: Option<Report>,
}

impl Sign {
    fn is_alive(&self, now: Instant) -> bool {
        now - self.heard < self.silence_max && self.broken.is_none_or(|at| now - at < RECONNECT_LIMIT)
    }

    fn incarnation(&self) -> Option<i64> {
        self.report.as_ref().map(|report| report.incarnation)
    }

    fn is_same_incarnation(&self, other: &Sign) -> bool {
        self.incarnation() == other.incarnation() && self.address == other.address
    }

    /// Whether the broker has sent a report for which `condition` holds.
    pub(crate) fn reports(&self, condition: impl FnOnce(&Report) -> bool) -> bool {
        self.report.as_ref().is_some_and(condition)
    }

    /// Whether its log needs no comparison before an election. Earlier releases cannot say, and are trusted as they were.
    pub(crate) fn is_verified(&self) -> bool {
        self.report.as_ref().is_none_or(|report| report.verified)
    }
}

/// A heartbeat was refused because another incarnation of the broker is admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The address of the admitted incarnation.
    pub admitted: String,
    /// Both incarnations are certainly alive.
    pub proven: bool,
    /// This heartbeat is the one that proved it.
    pub newly_proven: bool,
}

#[derive(Debug)]
struct Admitted {
    sign: Sign,
    since: Instant,
    /// The first refused heartbeat of each other incarnation, and whether it has been reported.
    rivals: Vec<(Sign, bool)>,
}

/// The incarnation that this controller elected for an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Grant {
    epoch: i32,
    incarnation: Option<i64>,
}

#[derive(Debug, Default)]
struct GroupLiveness {
    brokers: BTreeMap<i64, Admitted>,
    grant: Option<Grant>,
    /// An epoch, and the most that its master has reported as acknowledged.
    acknowledged: Option<(i32, i64)>,
    obstacle: Option<String>,
}

/// The admitted incarnations, by brokerName and id.
#[derive(Debug, Default)]
pub struct Liveness(BTreeMap<String, GroupLiveness>);

impl Liveness {
    /// Rivals remembered for each broker id; a crash loop must not grow the list.
    const RIVALS_MAX: usize = 8;

    /// Records a heartbeat.
    ///
    /// # Errors
    /// When another incarnation with this id is alive and has at least as good a claim to it.
    pub fn admit(&mut self, name: &str, group: &Group, id: i64, sign: Sign) -> Result<(), Conflict> {
        let displaces = self.would_admit(name, group, id, &sign);
        let state = self.0.entry(name.to_owned()).or_default();
        if !displaces && let Some(admitted) = state.brokers.get_mut(&id) {
            return Err(admitted.refuse(sign));
        }
        if let Some(report) = sign.report.as_ref().filter(|report| report.held_epoch > 0) {
            state.acknowledged = state.acknowledged.max(Some((report.held_epoch, report.acknowledged)));
        }
        match state.brokers.get_mut(&id) {
            Some(admitted) if admitted.sign.is_same_incarnation(&sign) => {
                // If this controller was paused or cut off, it has not heard the other brokers meanwhile either.
                if !admitted.sign.is_alive(sign.heard) {
                    admitted.since = sign.heard;
                }
                admitted.sign = sign;
            }
            _ => {
                let (since, rivals) = (sign.heard, Vec::new());
                state.brokers.insert(id, Admitted { sign, since, rivals });
            }
        }
        Ok(())
    }

    /// Whether [`Liveness::admit`] would accept this heartbeat.
    #[must_use]
    pub fn would_admit(&self, name: &str, group: &Group, id: i64, sign: &Sign) -> bool {
        self.alive(name, id, sign.heard).is_none_or(|admitted| {
            let restarted = admitted.broken.is_some() && admitted.address == sign.address;
            let claim = |sign: &Sign| {
                let leads = self.holds_epoch(name, group, id, sign)
                    || sign.reports(|report| report.held_epoch > group.master_epoch);
                (leads, sign.is_verified(), !sign.reports(|report| report.duplicate))
            };
            restarted || admitted.is_same_incarnation(sign) || claim(sign) > claim(admitted)
        })
    }

    /// Whether this incarnation of broker `id` is the master of the group's current epoch.
    #[must_use]
    pub fn holds_epoch(&self, name: &str, group: &Group, id: i64, sign: &Sign) -> bool {
        let grant = Grant {
            epoch: group.master_epoch,
            incarnation: sign.incarnation(),
        };
        group.master == Some(id)
            && sign.report.as_ref().is_none_or(|report| {
                report.held_epoch == group.master_epoch || self.0.get(name).and_then(|state| state.grant) == Some(grant)
            })
    }

    /// Reserves an epoch for the admitted incarnation of a broker. Called before the election is proposed, because a
    /// heartbeat may see its result before the proposer does.
    pub fn grant(&mut self, name: &str, id: i64, epoch: i32) {
        if let Some(state) = self.0.get_mut(name) {
            let incarnation = state.brokers.get(&id).and_then(|admitted| admitted.sign.incarnation());
            state.grant = Some(Grant { epoch, incarnation });
        }
    }

    /// Withdraws the reservation of an election that failed.
    pub fn revoke(&mut self, name: &str, epoch: i32) {
        if let Some(state) = self.0.get_mut(name) {
            state.grant.take_if(|grant| grant.epoch == epoch);
        }
    }

    /// How much of the log the master of `epoch` has reported as acknowledged, if this controller has heard from it.
    #[must_use]
    pub fn acknowledged(&self, name: &str, epoch: i32) -> Option<i64> {
        let (reported_in, acknowledged) = self.0.get(name)?.acknowledged?;
        (reported_in == epoch).then_some(acknowledged)
    }

    /// Why the group cannot get a master.
    #[must_use]
    pub fn obstacle(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.obstacle.as_deref()
    }

    /// Sets why the group cannot get a master. Returns whether that has changed.
    pub fn set_obstacle(&mut self, name: &str, obstacle: Option<String>) -> bool {
        let changed = self.obstacle(name) != obstacle.as_deref();
        if changed {
            self.0.entry(name.to_owned()).or_default().obstacle = obstacle;
        }
        changed
    }

    /// Records a broken connection. Returns whether a broker was on it.
    pub fn note_broken(&mut self, connection: ConnectionId, now: Instant) -> bool {
        let mut found = false;
        let brokers = self.0.values_mut().flat_map(|state| state.brokers.values_mut());
        for admitted in brokers.filter(|admitted| admitted.sign.connection == connection) {
            admitted.sign.broken.get_or_insert(now);
            found = true;
        }
        found
    }

    /// The latest heartbeat of a broker that is alive.
    #[must_use]
    pub fn alive(&self, name: &str, id: i64, now: Instant) -> Option<&Sign> {
        let sign = &self.0.get(name)?.brokers.get(&id)?.sign;
        sign.is_alive(now).then_some(sign)
    }

    /// Since when the current incarnation of a broker has been heard without interruption.
    #[must_use]
    pub fn admitted_at(&self, name: &str, id: i64) -> Option<Instant> {
        Some(self.0.get(name)?.brokers.get(&id)?.since)
    }

    fn signs(&self, name: &str) -> impl Iterator<Item = (i64, &Sign)> {
        let brokers = self.0.get(name).into_iter().flat_map(|state| &state.brokers);
        brokers.map(|(id, admitted)| (*id, &admitted.sign))
    }

    /// All brokers of a group that are alive.
    pub fn all_alive(&self, name: &str, now: Instant) -> impl Iterator<Item = (i64, &Sign)> {
        self.signs(name).filter(move |(_id, sign)| sign.is_alive(now))
    }

    /// The latest epoch that a live broker of a group knows of.
    #[must_use]
    pub fn last_epoch(&self, name: &str, now: Instant) -> i32 {
        let epochs = self.all_alive(name, now).map(|(_id, sign)| sign.epoch);
        epochs.max().unwrap_or(0)
    }

    /// The connections of a group's brokers.
    pub fn connections(&self, name: &str) -> impl Iterator<Item = ConnectionId> {
        self.signs(name).map(|(_id, sign)| sign.connection)
    }

    /// Drops what is known of groups that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|name, _state| exists(name));
    }

    /// Drops everything: this controller no longer leads.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl Admitted {
    fn refuse(&mut self, sign: Sign) -> Conflict {
        let mut conflict = Conflict {
            admitted: self.sign.address.clone(),
            proven: false,
            newly_proven: false,
        };
        let mut rivals = self.rivals.iter_mut();
        if let Some((first, reported)) = rivals.find(|(first, _reported)| first.is_same_incarnation(&sign)) {
            // A partition can delay the heartbeats of an exited process for any time, and its successor has the same address.
            conflict.proven = self.sign.address != sign.address && self.sign.heard > first.heard + OVERLAP_MAX;
            conflict.newly_proven = conflict.proven && !*reported;
            *reported = conflict.proven;
        } else {
            self.rivals.insert(0, (sign, false));
            self.rivals.truncate(Liveness::RIVALS_MAX);
        }
        conflict
    }
}
