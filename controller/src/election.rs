//! Chooses the master of a group.
//!
//! Every member of the SyncStateSet has all acknowledged messages, unless its store was replaced while it was down. So a
//! member that has replicated since its start is elected at once, and one that has restarted only after its log was
//! compared with those of the other members and with what is known to be acknowledged.

use crate::groups::Group;
use crate::incarnation::Report;
use crate::liveness::{Liveness, Sign};
use runtime::Instant;
use runtime::planted::{self, Bug};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

/// A new leader receives a heartbeat from every live broker within this time.
pub const SETTLE: Duration = Duration::from_millis(700);
/// How long a restarted broker, whose store shows no sign of loss, waits for the rest of the SyncStateSet.
pub const COMPARISON_WAIT: Duration = Duration::from_secs(5);

type Candidate<'a> = (i64, &'a Sign);

/// Why a group that needs a master cannot get one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// No member of this SyncStateSet is alive and eligible.
    NoCandidate(BTreeSet<i64>),
    /// The controllers have no record of the group, and these brokers, which may have its newest messages, are down.
    Forgotten(BTreeSet<i64>),
    /// The candidate may have lost messages, and cannot be compared with the absent members.
    Uncompared {
        /// The best candidate.
        id: i64,
        /// Members of the SyncStateSet that are down.
        absent: BTreeSet<i64>,
    },
    /// The best candidate's log is shorter than what was acknowledged.
    Behind(i64),
    /// The best candidate has restarted, and a member that cannot be master now has a longer log.
    Shorter {
        /// The best candidate.
        id: i64,
        /// The member with the longer log.
        longer: i64,
    },
    /// The best candidate ran beside another copy of its store, which may be newer.
    Duplicate(i64),
}

impl Obstacle {
    /// The cause and the commands that resolve it.
    #[must_use]
    pub fn explain(&self, name: &str, cluster: &str, controller: &str) -> String {
        let elect = |id: &str| format!("mqadmin electMaster -a {controller} -c {cluster} -bn {name} -b {id}");
        let other = format!(
            "mqadmin cleanBrokerMetadata -a {controller} -bn {name} -l, then {}",
            elect("ID")
        );
        match self {
            Obstacle::NoCandidate(ids) => format!(
                "only brokers {ids:?} have all acknowledged messages, and each is down, a learner or unable to write; fix: start one \
                 of them; or, if their stores are gone, accept the loss with {other}"
            ),
            Obstacle::Forgotten(ids) => format!(
                "the controllers have no record of this group, and brokers {ids:?}, which may have its newest messages, are down; \
                 fix: start them; or give up the messages that only they have with {}",
                elect("ID")
            ),
            Obstacle::Uncompared { id, absent } => format!(
                "broker {id} lost power or runs on a copied store, so it may lack acknowledged messages that brokers {absent:?} have; \
                 fix: start them; or give up the messages that only they have with {}",
                elect(&id.to_string())
            ),
            Obstacle::Behind(id) => format!(
                "the log of broker {id} ends before messages that were acknowledged; fix: start it on its current store; or \
                 accept the loss with {}; or continue from another broker with {other}",
                elect(&id.to_string())
            ),
            Obstacle::Shorter { id, longer } => format!(
                "broker {id} has restarted with a shorter log than broker {longer}, whose disk is full or has failed; fix: free or \
                 repair that disk; or elect that broker with {}; or stop it to give up the messages that only it has",
                elect(&longer.to_string())
            ),
            Obstacle::Duplicate(id) => format!(
                "broker {id} was started on a copy of a store that was still in use, and may lack later messages; fix: start the \
                 original; or continue from the copy with {}",
                elect(&id.to_string())
            ),
        }
    }
}

/// The broker to elect now; `None` if the group keeps its master or it is too early to decide.
///
/// # Errors
/// The group has no master, and no broker can be elected safely.
pub fn choose(
    name: &str,
    group: &Group,
    liveness: &Liveness,
    now: Instant,
    leads_since: Instant,
) -> Result<Option<i64>, Obstacle> {
    let settled = now - leads_since >= SETTLE;
    let alive = members(name, group, liveness, now);
    let master = alive
        .iter()
        .find(|(id, sign)| liveness.holds_epoch(name, group, *id, sign));
    match master {
        Some((_id, sign)) if !sign.hands_over => return Ok(None),
        None if group.master.is_some() && !settled => return Ok(None),
        _ => {}
    }
    if group.in_sync.is_empty() {
        let mut absent = last_in_sync(name, liveness, now);
        absent.retain(|id| liveness.alive(name, *id, now).is_none());
        return match absent.is_empty() {
            // A new, empty broker must not win before a broker with the group's messages could be heard.
            true if !settled && last_in_sync(name, liveness, now).is_empty() => Ok(None),
            true => match first(name, group, liveness, now) {
                Some(id) => confirm_first(name, liveness, id, now, leads_since),
                None => Ok(None),
            },
            false => Err(Obstacle::Forgotten(absent)),
        };
    }
    let in_sync = electable(group, &alive);
    let mut candidates = alive.clone();
    candidates.retain(|(id, sign)| {
        (in_sync.contains(id) || planted::is(Bug::ElectsLongestLog)) && !sign.reports(|report| report.ineligible)
    });
    if master.is_some() || candidates.iter().any(|(_id, sign)| !sign.hands_over) {
        candidates.retain(|(_id, sign)| !sign.hands_over);
    } else {
        // A master that restarts with a full disk must still serve its consumers.
        candidates.retain(|(id, _sign)| group.master == Some(*id));
    }
    // A master that hands over is still acknowledging, so its position runs ahead of its slaves' heartbeats.
    let acknowledged = liveness
        .acknowledged(name, group.master_epoch)
        .filter(|_offset| master.is_none());
    // Another broker goes before a new incarnation of the master: an old one that still runs cannot acknowledge without it.
    let verified = candidates.iter().copied().filter(|(id, sign)| {
        let has_all = Some(sign.max_offset) >= acknowledged || planted::is(Bug::ElectsLongestLog);
        sign.is_verified() && group.master != Some(*id) && has_all
    });
    if let Some((id, _sign)) = longest_log(verified) {
        return Ok(Some(id));
    }
    if !settled {
        return Ok(None);
    }
    let comparison = Comparison {
        in_sync,
        alive: &alive,
        candidates,
        acknowledged,
        master: master.map(|(id, _sign)| *id),
    };
    match comparison.winner(|id| liveness.admitted_at(name, id).unwrap_or(now), now) {
        Err(_obstacle) if master.is_some() => Ok(None),
        decision => decision,
    }
}

/// Why an operator may not elect a broker that has not replicated since its start, and whose store may thus be an old copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objection {
    /// This live member of the SyncStateSet has a longer log.
    Longer(i64),
    /// This member has not been heard since the broker's start, and may only be starting too.
    Unheard(i64),
}

/// Checks an operator's election of broker `id`. If the controllers have no SyncStateSet, the one that the brokers have
/// persisted counts.
#[must_use]
pub fn objection(name: &str, group: &Group, liveness: &Liveness, id: i64, now: Instant) -> Option<Objection> {
    let restarted = liveness.alive(name, id, now).filter(|sign| !sign.is_verified())?;
    let in_sync = match group.in_sync.is_empty() {
        true => last_in_sync(name, liveness, now),
        false => group.in_sync.clone(),
    };
    let mut longer = members(name, group, liveness, now);
    longer.retain(|(other, sign)| in_sync.contains(other) && sign.max_offset > restarted.max_offset);
    if let Some((other, _sign)) = longest_log(longer) {
        return Some(Objection::Longer(other));
    }
    // A reported obstacle names this command and the loss that it accepts.
    let admitted_at = liveness.admitted_at(name, id)?;
    if now - admitted_at >= COMPARISON_WAIT || liveness.obstacle(name).is_some() {
        return None;
    }
    let is_heard = |other: i64| {
        let sign = liveness.alive(name, other, now);
        sign.is_some_and(|sign| sign.heard >= admitted_at)
    };
    let unheard = in_sync.into_iter().find(|other| !is_heard(*other));
    unheard.map(Objection::Unheard)
}

/// The logs of a group none of whose candidates has replicated since its start.
struct Comparison<'a> {
    in_sync: BTreeSet<i64>,
    alive: &'a [Candidate<'a>],
    candidates: Vec<Candidate<'a>>,
    /// What the last master reported.
    acknowledged: Option<i64>,
    /// The master, if it is alive and hands over. It reports exactly how much of its log is acknowledged.
    master: Option<i64>,
}

impl Comparison<'_> {
    fn winner(self, admitted_at: impl Fn(i64) -> Instant, now: Instant) -> Result<Option<i64>, Obstacle> {
        let log_epoch = |sign: &Sign| sign.report.as_ref().map_or(sign.epoch, |report| report.log_epoch);
        let newest = self.candidates.iter().map(|(_id, sign)| log_epoch(sign)).max();
        let of_newest = self
            .candidates
            .iter()
            .filter(|(_id, sign)| Some(log_epoch(sign)) == newest);
        let Some((id, best)) = longest_log(of_newest.copied()) else {
            return Err(Obstacle::NoCandidate(self.in_sync));
        };
        let is_suspect = |sign: &Sign| sign.reports(|report| report.lost_tail || report.restored || report.duplicate);
        let trusted = self.candidates.iter().any(|(_id, sign)| !is_suspect(sign));
        let mut absent = self.in_sync.clone();
        absent.retain(|id| self.alive.iter().all(|(alive, _sign)| alive != id));
        if !absent.is_empty() && !trusted {
            return Err(Obstacle::Uncompared { id, absent });
        }
        // The original of a copied store may only be reconnecting, and displaces the copy when it is back.
        let may_be_clone = !trusted && best.reports(|report| report.restored);
        if (!absent.is_empty() || may_be_clone) && now - admitted_at(id) < COMPARISON_WAIT {
            return Ok(None);
        }
        // A heartbeat from before this broker's restart does not show what its sender has replicated since.
        let is_outdated = |(other, sign): &Candidate<'_>| self.in_sync.contains(other) && sign.heard < admitted_at(id);
        if !best.is_verified() && self.alive.iter().any(is_outdated) {
            return Ok(None);
        }
        let reports = self.alive.iter().filter_map(|(_id, sign)| sign.report.as_ref());
        let known = reports.map(|report| report.acknowledged).max().max(self.acknowledged);
        // Asynchronous flush allows a power cut to take the tail from the whole SyncStateSet.
        let power_cut = !trusted && best.reports(Report::only_lost_power);
        if Some(best.max_offset) < known && !power_cut {
            return Err(Obstacle::Behind(id));
        }
        // What brokers know to be acknowledged is only a lower bound, so the logs of members that are no candidates count too.
        let is_longer = |(other, sign): &Candidate<'_>| {
            self.in_sync.contains(other) && (log_epoch(sign), sign.max_offset) > (log_epoch(best), best.max_offset)
        };
        if self.master.is_none()
            && !best.is_verified()
            && let Some((longer, _sign)) = longest_log(self.alive.iter().copied().filter(is_longer))
        {
            return Err(Obstacle::Shorter { id, longer });
        }
        if best.reports(|report| report.duplicate) && !trusted && self.acknowledged.is_none() {
            return Err(Obstacle::Duplicate(id));
        }
        Ok(Some(id))
    }
}

/// The SyncStateSet. If a broker has seen a later epoch, the controllers' state was rolled back, and its set counts too.
fn electable(group: &Group, alive: &[Candidate<'_>]) -> BTreeSet<i64> {
    let later = alive.iter().map(|(_id, sign)| *sign).filter(|sign| {
        sign.last_epochs > (group.master_epoch, group.in_sync_epoch)
            && sign.reports(|report| report.history == group.history)
    });
    match later.max_by_key(|sign| sign.last_epochs) {
        Some(sign) => &group.in_sync & &sign.last_in_sync,
        None => group.in_sync.clone(),
    }
}

fn members<'a>(name: &'a str, group: &Group, liveness: &'a Liveness, now: Instant) -> Vec<Candidate<'a>> {
    let alive = liveness.all_alive(name, now);
    alive.filter(|(id, _sign)| group.members.contains_key(id)).collect()
}

/// The others truncate their logs to the master's, so the longest one wins.
fn longest_log<'a>(candidates: impl IntoIterator<Item = Candidate<'a>>) -> Option<Candidate<'a>> {
    let candidates = candidates.into_iter();
    candidates.min_by_key(|(id, sign)| (Reverse(sign.max_offset), sign.priority, *id))
}

/// The first master of a group. One that had masters before is known by what its brokers have kept: controllers have lost what they knew, or an
/// operator has made them forget it. Then all that were last in sync must be there, since any of them may have been master after the others.
fn first(name: &str, group: &Group, liveness: &Liveness, now: Instant) -> Option<i64> {
    let last = last_in_sync(name, liveness, now);
    // A file may name a slave that was about to come into the set: it does not stand in for one with a longer log that cannot be master now.
    let mut longest = 0;
    for id in &last {
        longest = longest.max(liveness.alive(name, *id, now)?.max_offset);
    }
    let mut candidates = members(name, group, liveness, now);
    candidates.retain(|(id, sign)| match last.is_empty() {
        _ if sign.hands_over => false,
        true => sign.may_be_first,
        false => last.contains(id) && sign.max_offset == longest,
    });
    longest_log(candidates).map(|(id, _sign)| id)
}

/// A restarted broker may run on a backup. Its persisted SyncStateSet then proves nothing, so the other brokers get time to
/// register and to report what was acknowledged.
fn confirm_first(
    name: &str,
    liveness: &Liveness,
    id: i64,
    now: Instant,
    leads_since: Instant,
) -> Result<Option<i64>, Obstacle> {
    let is_new_group = last_in_sync(name, liveness, now).is_empty();
    let sign = liveness.alive(name, id, now);
    let Some(restarted) = sign.filter(|sign| !is_new_group && !sign.is_verified()) else {
        return Ok(Some(id));
    };
    let is_ahead = |(_other, sign): Candidate<'_>| sign.reports(|report| report.acknowledged > restarted.max_offset);
    if liveness.all_alive(name, now).any(is_ahead) && !restarted.reports(Report::only_lost_power) {
        return Err(Obstacle::Behind(id));
    }
    let since = leads_since.max(liveness.admitted_at(name, id).unwrap_or(now));
    Ok(Some(id).filter(|_id| now - since >= COMPARISON_WAIT))
}

/// Who had all that was acknowledged, as the broker knows that heard of it last.
fn last_in_sync(name: &str, liveness: &Liveness, now: Instant) -> BTreeSet<i64> {
    let knows = |(_id, sign): &(i64, &Sign)| !sign.last_in_sync.is_empty();
    let newest = liveness
        .all_alive(name, now)
        .filter(knows)
        .max_by_key(|(_id, sign)| sign.last_epochs);
    newest.map_or_else(BTreeSet::new, |(_id, sign)| sign.last_in_sync.clone())
}

#[cfg(test)]
mod tests;
