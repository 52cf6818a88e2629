//! What the controllers said last of this broker's group, kept beside the store: should all of them lose what they knew, the brokers still know
//! who may have the newest messages.
//!
//! A master keeps a set in sync before it asks for one with another slave in it, and what it acknowledges waits for all that its file names. So
//! whoever may be master after it is named there, and who is named has everything. Controllers that know nothing of the group wait for all that the
//! newest file names, and take one of them: `controller::election`.

use crate::controllers::GroupState;
use crate::state_files;
use config::settings::Settings;
use runtime::file;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

/// See the head of this file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LastWord {
    /// Another one when controllers have begun anew with the group.
    pub history: String,
    /// How often a master was elected.
    pub master_epoch: i32,
    /// Who has all that is acknowledged.
    pub in_sync: BTreeSet<i64>,
    /// How often that has changed.
    pub in_sync_epoch: i32,
}

fn path(settings: &Settings) -> PathBuf {
    settings.config.store_path_root_dir.join("controllerGroup.json")
}

impl LastWord {
    /// That of an earlier time; an empty one if no controllers were heard yet.
    ///
    /// # Errors
    /// A file that is there and cannot be read. Taken for an empty one, it would let this broker be the first master of its group.
    pub(crate) async fn read(settings: &Settings) -> Result<LastWord, String> {
        let path = path(settings);
        let read = state_files::read(&path).await.map(Option::unwrap_or_default);
        read.map_err(|error| {
            format!(
                "{} cannot be read: {error}; fix: mend the disk, or delete the file if mqadmin getSyncStateSet shows who is in sync",
                path.display()
            )
        })
    }

    /// Keeps it, durably.
    pub(crate) async fn write(&self, settings: &Settings) -> io::Result<()> {
        let text = serde_json::to_vec(self).map_err(io::Error::other)?;
        file::replace(&path(settings), text).await
    }

    /// What is to be kept once the controllers say this. Controllers that have begun anew count from when this broker has all that their master has:
    /// until then the old word says what its log may have alone. A proposal stands until their set has changed.
    fn after(&self, state: &GroupState, own_id: i64) -> LastWord {
        let begun_anew = !self.in_sync.is_empty() && self.history != state.history || self.has_other_master(state);
        let rolled_back = self.history == state.history && self.master_epoch > state.master_epoch;
        if state.in_sync.is_empty()
            || rolled_back
            || self.is_ahead_of(state)
            || begun_anew && !state.in_sync.contains(&own_id)
        {
            return self.clone();
        }
        LastWord {
            history: state.history.clone(),
            master_epoch: state.master_epoch,
            in_sync: state.in_sync.clone(),
            in_sync_epoch: state.in_sync_epoch,
        }
    }

    /// The same, with a set in sync that this broker has asked for. What it asked for as master is void once another one is: it would name a broker
    /// that lacks what the new master acknowledges.
    pub(crate) fn with_proposal(&self, state: &GroupState, own_id: i64, proposed: Option<&BTreeSet<i64>>) -> LastWord {
        let mut word = self.after(state, own_id);
        if let Some(proposed) = proposed
            && state.master == Some(own_id)
            && !proposed.is_subset(&word.in_sync)
        {
            word.in_sync.extend(proposed);
            word.in_sync_epoch = word.in_sync_epoch.max(state.in_sync_epoch + 1);
        }
        word
    }

    /// Whether it has a later set in sync than the controllers, of the same master.
    pub(crate) fn is_ahead_of(&self, state: &GroupState) -> bool {
        self.history == state.history
            && self.master_epoch == state.master_epoch
            && self.in_sync_epoch > state.in_sync_epoch
    }

    /// Whether the controllers give this epoch to a broker that cannot have been its master.
    fn has_other_master(&self, state: &GroupState) -> bool {
        self.history == state.history
            && self.master_epoch == state.master_epoch
            && !self.in_sync.is_empty()
            && state.master.is_some_and(|master| !self.in_sync.contains(&master))
    }

    /// Checks that the master was elected in knowledge of everything that this broker has seen, so that the part of the log
    /// which it lacks was never acknowledged.
    ///
    /// # Errors
    /// Why the election cannot be trusted.
    pub(crate) fn check_truncation(&self, state: &GroupState, log_epoch: i32) -> Result<(), String> {
        let same_history = self.history == state.history;
        let seen = log_epoch.max(if same_history { self.master_epoch } else { 0 });
        let epoch = state.master_epoch;
        if epoch < seen {
            return Err(format!(
                "the master has epoch {epoch}, and this broker has seen epoch {seen}"
            ));
        }
        if self.has_other_master(state) {
            return Err(format!("epoch {epoch} had another master before"));
        }
        let has_all = state.master.is_some_and(|master| self.in_sync.contains(&master));
        if state.history.is_empty() || self.in_sync.is_empty() || same_history || has_all {
            return Ok(());
        }
        Err(
            "the controllers had lost their state when they elected the master, which may lack acknowledged messages"
                .to_owned(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(history: &str, master: i64, in_sync: &[i64]) -> GroupState {
        GroupState {
            master: Some(master),
            master_epoch: 9,
            in_sync: in_sync.iter().copied().collect(),
            history: history.to_owned(),
            ..GroupState::default()
        }
    }

    #[test]
    fn a_proposal_counts_only_while_its_broker_is_master() {
        let both = BTreeSet::from([1, 2]);
        let named = |state| LastWord::default().with_proposal(&state, 1, Some(&both)).in_sync;
        assert_eq!(named(state("h", 1, &[1])), both);
        assert_eq!(named(state("h", 2, &[2])), BTreeSet::from([2]));
    }

    #[test]
    fn a_proposal_from_before_a_start_stands_until_the_set_has_changed() {
        let mut alone = state("h", 1, &[1]);
        let kept = LastWord::default().with_proposal(&alone, 1, Some(&[1, 2].into()));
        assert_eq!(kept.with_proposal(&alone, 1, None), kept);
        alone.in_sync_epoch += 1;
        assert_eq!(kept.with_proposal(&alone, 1, None).in_sync, alone.in_sync);
    }

    #[test]
    fn nothing_is_truncated_for_a_lower_epoch_or_a_second_master_of_one_epoch() {
        let word = LastWord::default().after(&state("h", 2, &[2]), 2);
        let in_epoch = |master_epoch| GroupState {
            master_epoch,
            ..state("h", 1, &[1])
        };
        for epoch in [8, 9] {
            assert!(word.check_truncation(&in_epoch(epoch), 1).is_err());
            assert_eq!(word.after(&in_epoch(epoch), 2), word, "the evidence is kept");
        }
        assert_eq!(word.check_truncation(&in_epoch(10), 9), Ok(()));
        assert!(LastWord::default().check_truncation(&in_epoch(8), 9).is_err());
    }

    #[test]
    fn what_was_acknowledged_is_not_cut_for_a_master_of_controllers_that_have_lost_their_memory() {
        let word = LastWord::default().after(&state("old", 2, &[2, 3]), 2);
        assert_eq!(
            word.check_truncation(
                &GroupState {
                    master_epoch: 10,
                    ..state("old", 1, &[1])
                },
                9
            ),
            Ok(()),
            "they know what was agreed on"
        );
        assert_eq!(
            word.check_truncation(&state("new", 3, &[3]), 9),
            Ok(()),
            "it had everything"
        );
        let refused = word.check_truncation(&state("new", 1, &[1]), 9).unwrap_err();
        assert!(refused.contains("lost their state"), "{refused}");
        assert_eq!(
            word.after(&state("new", 1, &[1]), 2),
            word,
            "not before it has what that master has"
        );
        assert_eq!(word.after(&state("new", 1, &[1, 2]), 2).history, "new");
    }
}
