//! Makes the winner of an election the master.

use super::ControllerSession;
use crate::controller_client::GroupState;
use crate::replica::{Replica, promote};
use crate::tail_recovery;
use shard::context::PerCore;
use shard::phase::Phase;
use std::rc::Rc;

impl ControllerSession {
    /// Promotes this broker, unless it must fetch log tails first. Each heartbeat repeats the election's result.
    pub(super) async fn take_over(self: &Rc<Self>, state: &GroupState, before: &GroupState) {
        let epoch = state.master_epoch;
        if !self.recovery.missing(&self.succession.borrow().sources).is_empty() {
            if self.replica.phase() != Phase::Recovering {
                tracing::info!(
                    epoch,
                    "this broker was elected; recovering its log tail from the other replicas"
                );
                tail_recovery::begin(&self.replica).await;
                runtime::spawn(Rc::clone(self).recover_tails());
            }
            return;
        }
        tracing::warn!(epoch, "this broker is master now");
        if self.replica_state.is_restored() && before.in_sync.len() < 2 {
            tracing::warn!(
                "this store is a copy and no other replica could be compared with it: messages acknowledged \
                 after the copy was made, if any, are lost"
            );
        }
        self.replica_state.set_lost_tail(false);
        self.promoted_in.set(state.epochs());
        self.replica
            .coordination()
            .expected_slaves
            .replace(state.in_sync.clone());
        let (others, may_lack_messages) = (self.others_in_sync(), self.replica_state.may_lack_messages.get());
        let promote_core = move |replica: Rc<Replica>| {
            let others = others.clone();
            async move {
                promote(&replica, epoch, Some(&others), may_lack_messages).await;
                replica.start_as_master();
            }
        };
        self.replica.call_all(promote_core).await;
        self.replica_state.may_lack_messages.set(false);
        self.replica.coordination().slaves_changed.notify_one();
        self.control.pending_registration.request();
    }

    /// Runs beside the heartbeats, which keep the list of sources current.
    async fn recover_tails(self: Rc<Self>) {
        while self.replica.phase() == Phase::Recovering && !self.is_stopping() {
            let sources = self.succession.borrow().sources.clone();
            if self.recovery.fetch(&self.replica, &sources).await {
                self.heartbeat_due.notify_one();
            }
            runtime::sleep(tail_recovery::RETRY_DELAY).await;
        }
    }

    /// Corrects the state from a controller of an earlier release, which omits the members that the election kept.
    pub(super) fn with_inherited_set(&self, mut state: GroupState) -> GroupState {
        let known = self.known.borrow();
        if (state.epochs(), state.master, &state.history) == (known.epochs(), known.master, &known.history)
            && known.epochs() == self.promoted_in.get()
        {
            state.in_sync.extend(&known.in_sync);
        }
        state
    }
}
