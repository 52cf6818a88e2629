//! The set in sync, which its master keeps: the slaves that have all that is acknowledged.
//!
//! A slave that has left, or has been behind for a while, is taken out by a change that the controllers agree on; until then sends wait for
//! it. One that has caught up comes in: sends wait for it first, then it is looked whether it has all that was committed before, then the
//! controllers are asked. So whoever is in their set has everything, at any moment.
//!
//! A master that hands over takes nobody out: its slaves leave or fall behind because it has nothing to give them, and they are who can take over.

use crate::controllers::{Failure, GroupState};
use crate::duty::Duty;
use crate::replica::Replica;
use bytes::Bytes;
use protocol::body::controller::SyncStateSet;
use protocol::body::to_java_json;
use protocol::header::Header;
use protocol::header::controller::AlterSyncStateSetRequest;
use protocol::request_code::RequestCode;
use runtime::Instant;
use runtime::planted::{self, Bug};
use shard::context::{PerCore, Role};
use shard::core_shard::CoreShard;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How often slaves are looked at, if none comes or goes.
const LOOK: Duration = Duration::from_millis(250);
/// A slave that has not had for so long what was committed a look earlier is behind.
const BEHIND_MAX: Duration = Duration::from_millis(1500);
/// How long sends may wait for a slave that is to come in.
const COMES_IN_LIMIT: Duration = Duration::from_secs(1);
/// Pause before a change is proposed again.
const RETRY: Duration = Duration::from_millis(100);

/// A shard of the master and its slaves.
#[derive(Clone, Debug)]
struct Reach {
    shard: u8,
    committed: u64,
    /// How far each slave is.
    slaves: BTreeMap<i64, u64>,
}

fn reach(replica: &Replica) -> Vec<Reach> {
    let of = |shard: &Rc<CoreShard>| Reach {
        shard: shard.id.get(),
        committed: shard.engine.committed_position(),
        slaves: shard
            .followers
            .list()
            .iter()
            .filter(|slave| !slave.learner)
            .map(|slave| (i64::from(slave.broker_id), slave.progress.committed))
            .collect(),
    };
    replica.own_shards().map(of).collect()
}

/// Who keeps up, by what is seen from time to time.
#[derive(Debug, Default)]
struct KeepingUp {
    /// What was committed at the last look, by shard.
    before: BTreeMap<u8, u64>,
    /// When a slave last had that.
    had_all: BTreeMap<i64, Instant>,
}

impl KeepingUp {
    /// Those that copy every shard and are not behind.
    fn look(&mut self, shards: &[Reach], now: Instant) -> BTreeSet<i64> {
        let mut connected: Option<BTreeSet<i64>> = None;
        for shard in shards {
            let here: BTreeSet<i64> = shard.slaves.keys().copied().collect();
            connected = Some(match connected {
                None => here,
                Some(before) => before.intersection(&here).copied().collect(),
            });
        }
        let connected = connected.unwrap_or_default();
        for id in &connected {
            let has_all = shards.iter().all(|shard| {
                let due = self.before.get(&shard.shard).copied().unwrap_or(shard.committed);
                shard.slaves.get(id).is_some_and(|progress| *progress >= due)
            });
            if has_all {
                self.had_all.insert(*id, now);
            }
        }
        self.had_all.retain(|id, _at| connected.contains(id));
        self.before = shards.iter().map(|shard| (shard.shard, shard.committed)).collect();
        let keeps_up = |(id, at): (&i64, &Instant)| (now - *at < BEHIND_MAX).then_some(*id);
        self.had_all.iter().filter_map(keeps_up).collect()
    }
}

impl Duty {
    async fn reach(&self) -> Vec<Reach> {
        let shards = self.replica.call_all(|replica| async move { reach(&replica) });
        shards.await.into_iter().flatten().collect()
    }

    /// Keeps the set, while this broker is master.
    pub(super) async fn keep_in_sync(self: Rc<Self>) {
        let mut keeping_up = KeepingUp::default();
        loop {
            let _whichever = runtime::timeout(LOOK, self.replica.slaves_changed.notified()).await;
            if self.replica.role() == Role::Slave {
                keeping_up = KeepingUp::default();
                continue;
            }
            let keep_up = keeping_up.look(&self.reach().await, Instant::now());
            // After the look at the slaves: what has made them leave is known by then.
            let hands_over = self.hands_over(&self.health().await);
            let (own, now) = (self.own_id(), self.known.borrow().in_sync.clone());
            let stay: BTreeSet<i64> = now
                .iter()
                .copied()
                .filter(|id| *id == own || keep_up.contains(id))
                .collect();
            if self.has_open_proposal() {
                // Sends wait for all that it names, until this has withdrawn it.
                self.propose(now).await;
                continue;
            }
            if stay != now && !hands_over {
                self.propose(stay).await;
                continue;
            }
            let mut with_new = now.clone();
            with_new.extend(&keep_up);
            if with_new != now {
                self.let_in(with_new).await;
            }
        }
    }

    /// Slaves come into the set.
    async fn let_in(&self, in_sync: BTreeSet<i64>) {
        *self.proposed.borrow_mut() = Some(in_sync.clone());
        // From now on nothing is acknowledged that they do not have.
        self.spread_in_sync().await;
        let due = self.reach().await;
        let others = in_sync.iter().filter(|id| **id != self.own_id());
        let others: Vec<i64> = others.copied().collect();
        let all_there = async {
            loop {
                let shards = self.reach().await;
                let has_all = |id: &i64| {
                    let mut pairs = due.iter().zip(&shards);
                    pairs.all(|(due, now)| now.slaves.get(id).is_some_and(|progress| *progress >= due.committed))
                };
                if others.iter().all(has_all) {
                    return;
                }
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        if planted::is(Bug::ComesInEarly) || runtime::timeout(COMES_IN_LIMIT, all_there).await.is_ok() {
            self.propose(in_sync).await;
        } else {
            // Nothing was proposed, so nobody counts on them.
            *self.proposed.borrow_mut() = None;
            self.spread_in_sync().await;
        }
    }

    /// Has the controllers agree on another set. Until they have said yes or no both sets count.
    async fn propose(&self, in_sync: BTreeSet<i64>) {
        assert!(
            self.replica.role() != Role::Slave,
            "only a master changes the SyncStateSet"
        );
        *self.proposed.borrow_mut() = Some(in_sync.clone());
        // Who may be master next must be known here before it may be.
        if !in_sync.is_subset(&self.known.borrow().in_sync) && !self.keep_last_word().await {
            *self.proposed.borrow_mut() = None;
            return self.spread_in_sync().await;
        }
        let (master_epoch, in_sync_epoch) = self.known.borrow().epochs();
        let header = AlterSyncStateSetRequest {
            broker_name: self.replica.settings().config.broker_name.clone(),
            master_broker_id: self.own_id(),
            master_epoch,
        };
        let body = Bytes::from(to_java_json(&SyncStateSet {
            sync_state_set: in_sync.clone(),
            sync_state_set_epoch: in_sync_epoch,
        }));
        let code = RequestCode::CONTROLLER_ALTER_SYNC_STATE_SET;
        let same_epoch = || self.known.borrow().master_epoch == master_epoch;
        // The same change again does no harm, and an answer may get lost.
        while same_epoch() {
            match self.controllers.ask(code, |out| header.encode(out), body.clone()).await {
                Ok(_agreed) => {
                    tracing::info!(?in_sync, "the set in sync has changed");
                    break;
                }
                Err(Failure::Refused { remark, .. }) => {
                    tracing::info!(?in_sync, remark, "the set in sync stays");
                    break;
                }
                Err(Failure::Nobody(_problem)) => runtime::sleep(RETRY).await,
            }
        }
        // What holds now is asked, not concluded.
        while same_epoch() {
            match self.ask_group().await {
                Some(state) => {
                    if state.epochs() >= self.known.borrow().epochs() && state.master_epoch == master_epoch {
                        *self.known.borrow_mut() = state;
                    }
                    break;
                }
                None => runtime::sleep(RETRY).await,
            }
        }
        *self.proposed.borrow_mut() = None;
        self.spread_in_sync().await;
    }

    pub(super) async fn ask_group(&self) -> Option<GroupState> {
        let settings = self.replica.settings();
        let config = &settings.config;
        let state = self.controllers.group(&config.broker_cluster_name, &config.broker_name);
        state.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches(committed: u64, slaves: &[(i64, u64)]) -> Vec<Reach> {
        vec![Reach {
            shard: 0,
            committed,
            slaves: slaves.iter().copied().collect(),
        }]
    }

    #[test]
    fn a_slave_keeps_up_while_it_has_what_was_there_a_moment_ago() {
        let simulation = runtime::sim::Simulation::new(1, runtime::sim::Options::default());
        let start = simulation.now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut keeping = KeepingUp::default();
        let both = BTreeSet::from([2, 3]);
        assert_eq!(keeping.look(&reaches(10, &[(2, 10), (3, 10)]), at(0)), both);
        // 3 stands still while the master goes on.
        assert_eq!(keeping.look(&reaches(20, &[(2, 15), (3, 10)]), at(1000)), both);
        assert_eq!(
            keeping.look(&reaches(30, &[(2, 25), (3, 10)]), at(2600)),
            BTreeSet::from([2])
        );
        // Who has left is out at once.
        assert!(keeping.look(&reaches(30, &[(3, 10)]), at(2601)).is_empty());
    }
}
