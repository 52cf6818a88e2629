//! Samples the slaves' progress, and carries out the changes of the SyncStateSet that [`super::state::membership`]
//! decides.

use crate::controller_client::{ControllerError, GroupState};
use crate::controller_session::ControllerSession;
use crate::controller_session::state::membership::Change;
use crate::replica::Replica;
use bytes::Bytes;
use engine::Position;
use protocol::body::controller::SyncStateSet;
use protocol::body::to_java_json;
use protocol::header::Header;
use protocol::header::controller::AlterSyncStateSetRequest;
use protocol::request_code::RequestCode;
use runtime::{Instant, invariant};
use shard::context::{PerCore, Role};
use shard::core_shard::CoreShard;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Interval for checking the slaves' progress while no slave connects or disconnects.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long sends may wait for a slave that is about to join the SyncStateSet.
/// Without a limit, a slave that fails at that moment would block them forever.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a removal waits for the sync of the log. Sends wait meanwhile.
const SYNC_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before a change is proposed again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The progress of the master and its slaves in one shard.
#[derive(Clone, Debug)]
struct ShardProgress {
    shard: u8,
    committed: Position,
    /// The committed position of each slave, by broker id.
    slaves: BTreeMap<i64, Position>,
}

fn shard_progress(replica: &Replica) -> Vec<ShardProgress> {
    let of = |shard: &Rc<CoreShard>| ShardProgress {
        shard: shard.id.get(),
        committed: shard.engine.committed_position(),
        slaves: shard
            .slaves
            .list()
            .iter()
            .filter(|slave| !slave.learner)
            .map(|slave| (i64::from(slave.broker_id), slave.progress.committed))
            .collect(),
    };
    replica.own_shards().map(of).collect()
}

/// Tracks which slaves keep up, from periodic samples.
#[derive(Debug, Default)]
struct LagTracker {
    /// The committed position at the previous sample, by shard.
    before: BTreeMap<u8, Position>,
    /// When each slave last caught up with the positions in `before`.
    last_caught_up: BTreeMap<i64, Instant>,
}

impl LagTracker {
    /// Takes a sample and returns the slaves that replicate every shard without lagging. A slave is lagging if it has
    /// failed to reach the previous sample's committed position for `lag_max`.
    fn sample(&mut self, shards: &[ShardProgress], now: Instant, lag_max: Duration) -> BTreeSet<i64> {
        // An election makes a broker the master of all shards, so a slave that lacks one connection does not count.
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
                // Under constant load, even a healthy slave is always behind the current position.
                let due = self.before.get(&shard.shard).copied().unwrap_or(shard.committed);
                shard.slaves.get(id).is_some_and(|progress| *progress >= due)
            });
            if has_all {
                self.last_caught_up.insert(*id, now);
            }
        }
        self.last_caught_up.retain(|id, _at| connected.contains(id));
        self.before = shards.iter().map(|shard| (shard.shard, shard.committed)).collect();
        let keeps_up = |(id, at): (&i64, &Instant)| (now - *at < lag_max).then_some(*id);
        self.last_caught_up.iter().filter_map(keeps_up).collect()
    }
}

impl ControllerSession {
    async fn shard_progress(&self) -> Vec<ShardProgress> {
        let shards = self.replica.call_all(|replica| async move { shard_progress(&replica) });
        shards.await.into_iter().flatten().collect()
    }

    /// Expands and shrinks the SyncStateSet while this broker is master.
    pub(super) async fn maintain_sync_state_set(self: Rc<Self>) {
        let (mut tracker, mut term) = (LagTracker::default(), ((0, 0), Instant::now()));
        loop {
            let _whichever =
                runtime::timeout(CHECK_INTERVAL, self.replica.coordination().slaves_changed.notified()).await;
            if self.replica.role() == Role::Slave {
                continue;
            }
            if term.0 != self.state().term() {
                (tracker, term) = (LagTracker::default(), (self.state().term(), Instant::now()));
            }
            let lag_max = self.replica.settings().slave_lag_max();
            let caught_up = tracker.sample(&self.shard_progress().await, Instant::now(), lag_max);
            let expected = self.update(|state| state.expect(&caught_up, term.1.elapsed() >= lag_max));
            let would_shrink = self.state().remaining(&caught_up, &expected) != self.state().known().in_sync;
            if would_shrink && !self.prepare_removal().await {
                continue;
            }
            // This is read after the sample. If a local failure has made the slaves disconnect, an older value would
            // let this master remove its only successors.
            let unfit = self.unfit().await;
            // A handover and another promotion can complete during the waits above, which makes the sample invalid.
            if term.0 != self.state().term() {
                continue;
            }
            match self.update(|state| state.next_change(&caught_up, &expected, unfit)) {
                Some(Change::Keep(members)) => self.propose(members).await,
                Some(Change::Expand(members)) => self.expand(members).await,
                None => {}
            }
        }
    }

    /// Stops waiting for an inherited member to connect, because it has disconnected or diverged.
    pub(crate) fn on_slave_failed(&self, broker_id: u32) {
        self.update(|state| state.on_slave_failed(broker_id.into()));
    }

    /// Syncs the log, because tail recovery does not wait for a removed slave. Returns whether the controllers respond:
    /// if this master can only send, every slave seems to lag, yet its proposal would still arrive.
    async fn prepare_removal(&self) -> bool {
        // A failed sync fences its shard, which makes this broker unfit.
        let _synced = runtime::timeout(SYNC_TIMEOUT, self.replica.sync_logs()).await;
        self.fetch_group().await.is_some()
    }

    /// Adds slaves to the SyncStateSet.
    async fn expand(&self, in_sync: BTreeSet<i64>) {
        self.update(|state| state.set_proposal(Some(in_sync.clone())));
        // From now on, no message is acknowledged before the new members have it.
        self.publish_sync_state_set().await;
        // An earlier sample would miss the messages that were acknowledged in between without the new members, and the
        // election of one of them would lose those.
        let due = self.shard_progress().await;
        let others = in_sync.iter().filter(|id| **id != self.own_id());
        let others: Vec<i64> = others.copied().collect();
        let all_caught_up = async {
            loop {
                let shards = self.shard_progress().await;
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
        if runtime::timeout(JOIN_TIMEOUT, all_caught_up).await.is_ok() {
            self.propose(in_sync).await;
        } else {
            // The change was never proposed, so the controllers cannot rely on the new members.
            self.end_proposal().await;
        }
    }

    async fn end_proposal(&self) {
        self.update(|state| state.set_proposal(None));
        self.publish_sync_state_set().await;
    }

    /// Proposes a SyncStateSet to the controllers. Both the current and the proposed set are enforced until the
    /// controllers accept or reject the proposal.
    async fn propose(&self, in_sync: BTreeSet<i64>) {
        if self.replica.is_slave() {
            // A handover has completed since the slaves were sampled.
            return self.update(|state| state.set_proposal(None));
        }
        self.update(|state| state.set_proposal(Some(in_sync.clone())));
        // Persist the new members before they become eligible for election. Controllers that lose their state would
        // otherwise not wait for a member that may have been master since.
        let expands = !in_sync.is_subset(&self.state().known().in_sync);
        if expands && !self.persist().await {
            return self.end_proposal().await;
        }
        let awaited = self.replica.in_sync();
        if invariant::check(self.state().invariants(awaited.as_deref())).is_err() {
            return self.end_proposal().await;
        }
        let (master_epoch, in_sync_epoch) = self.state().known().epochs();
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
        let same_epoch = || self.state().known().master_epoch == master_epoch;
        // A response may be lost, and repeating the change is harmless. Giving up is not: the request could still
        // commit after sends have stopped waiting for the new members.
        while same_epoch() {
            match self
                .controllers
                .request(code, |out| header.encode(out), body.clone())
                .await
            {
                Ok(_agreed) => {
                    tracing::info!(?in_sync, "changed the SyncStateSet");
                    break;
                }
                Err(ControllerError::Rejected { remark, .. }) => {
                    tracing::info!(?in_sync, remark, "controller rejected the SyncStateSet change");
                    break;
                }
                Err(_no_leader) => runtime::sleep(RETRY_DELAY).await,
            }
        }
        // Read the resulting state instead of inferring it from the response.
        while same_epoch() {
            match self.fetch_group().await {
                Some(group) => {
                    self.update(|state| state.on_proposal_decided(group, master_epoch));
                    break;
                }
                None => runtime::sleep(RETRY_DELAY).await,
            }
        }
        self.end_proposal().await;
    }

    pub(super) async fn fetch_group(&self) -> Option<GroupState> {
        let settings = self.replica.settings();
        let config = &settings.config;
        let state = self.controllers.group(&config.broker_cluster_name, &config.broker_name);
        state.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(committed: u64, slaves: &[(i64, u64)]) -> Vec<ShardProgress> {
        vec![ShardProgress {
            shard: 0,
            committed: Position::new(committed),
            slaves: slaves.iter().map(|&(id, end)| (id, Position::new(end))).collect(),
        }]
    }

    #[test]
    fn a_slave_keeps_up_while_it_reaches_the_previously_committed_position() {
        let simulation = runtime::sim::Simulation::new(1, runtime::sim::Options::default());
        let start = simulation.now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut tracker = LagTracker::default();
        let lag_max = Duration::from_millis(1500);
        let both = BTreeSet::from([2, 3]);
        assert_eq!(tracker.sample(&samples(10, &[(2, 10), (3, 10)]), at(0), lag_max), both);
        // Slave 3 stalls while the master advances.
        assert_eq!(
            tracker.sample(&samples(20, &[(2, 15), (3, 10)]), at(1000), lag_max),
            both
        );
        assert_eq!(
            tracker.sample(&samples(30, &[(2, 25), (3, 10)]), at(2600), lag_max),
            BTreeSet::from([2])
        );
        // A disconnected slave is dropped immediately.
        assert!(tracker.sample(&samples(30, &[(3, 10)]), at(2601), lag_max).is_empty());
    }
}
