//! What controllers agree on: who belongs to a group of brokers, which of them have all that is acknowledged (the set in sync), who is
//! master, and since which epoch. A state machine: the same commands in the same order give the same groups everywhere.
//!
//! - Only a broker of the set in sync becomes master. The set is then the new master alone; the others come back when they have caught up.
//! - Only the master of the newest epoch changes the set, and each change names the one that it follows. So a change to the same set
//!   withdraws those that are still under way.
//! - Ids begin with 1, and a new broker gets one that no other had: 0 is what clients call the master, whoever it is.

use protocol::body::controller::SyncStateSet;
use protocol::header::controller::GroupStateHeader;
use protocol::response_code::ResponseCode;
use runtime::planted::{self, Bug};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// No id is further from the last one than this.
const IDS_AHEAD: i64 = 1000;

/// All groups, by brokerName.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups(BTreeMap<String, Group>);

/// The brokers of one brokerName.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Its cluster.
    pub cluster: String,
    /// By id.
    pub members: BTreeMap<i64, Member>,
    /// The greatest id that was given.
    pub last_id: i64,
    /// `None` before the first election, or when the master has lost messages.
    pub master: Option<i64>,
    /// How often a master was elected.
    pub master_epoch: i32,
    /// Who has all that is acknowledged.
    pub in_sync: BTreeSet<i64>,
    /// How often that has changed.
    pub in_sync_epoch: i32,
    /// Another one each time that controllers begin with the group, knowing nothing of it.
    #[serde(default)]
    pub history: String,
}

/// One broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Where clients reach it.
    pub address: String,
    /// Where its log is copied from.
    pub ha_address: String,
    /// By which it is known when it asks for its id again.
    pub check_code: String,
}

/// A change that controllers agree on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A broker takes an id.
    TakeId {
        /// Its cluster.
        cluster: String,
        /// The id.
        id: i64,
        /// By which a repeated request is known.
        check_code: String,
        /// Names what is known of the group from now on, if nothing was.
        #[serde(default)]
        history: String,
    },
    /// A broker says where it is.
    Register {
        /// Its id.
        id: i64,
        /// Where clients reach it.
        address: String,
        /// Where its log is copied from; `None` leaves what is known.
        ha_address: Option<String>,
    },
    /// The master changes the set in sync.
    ChangeInSync {
        /// Who says so.
        master: i64,
        /// Since when it is master.
        master_epoch: i32,
        /// The change that this one follows.
        in_sync_epoch: i32,
        /// The new set.
        in_sync: BTreeSet<i64>,
    },
    /// A broker becomes master.
    Elect {
        /// It.
        id: i64,
        /// The epoch that ends: an election that comes twice does nothing.
        master_epoch: i32,
        /// The last one that a log of the group has: controllers that have lost what they knew go on from there.
        #[serde(default)]
        last_epoch: i32,
    },
    /// A broker has lost messages that it had acknowledged.
    LostMessages {
        /// It.
        id: i64,
    },
    /// Brokers are forgotten; all of them without ids.
    Forget {
        /// Their ids.
        ids: BTreeSet<i64>,
    },
}

/// What became of a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It was done, or had been.
    Done,
    /// It does not fit the group as it is.
    Refused(Refused),
}

/// Why a command was refused, as RocketMQ's brokers and tools know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{remark}")]
pub struct Refused {
    /// The response code.
    pub code: i32,
    /// What is wrong.
    pub remark: String,
}

impl Refused {
    pub(crate) fn new(code: ResponseCode, remark: impl Into<String>) -> Refused {
        Refused {
            code: code.0,
            remark: remark.into(),
        }
    }
}

impl Groups {
    /// The group of a brokerName.
    #[must_use]
    pub fn get(&self, broker_name: &str) -> Option<&Group> {
        self.0.get(broker_name)
    }

    /// All of them, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Group)> {
        self.0.iter()
    }

    /// Carries out what was agreed on.
    pub fn apply(&mut self, broker_name: &str, command: &Command) -> Outcome {
        let group = match command {
            Command::TakeId { cluster, history, .. } => {
                let group = self.0.entry(broker_name.to_owned()).or_insert_with(|| Group {
                    history: history.clone(),
                    ..Group::default()
                });
                group.cluster.clone_from(cluster);
                group
            }
            _ => match self.0.get_mut(broker_name) {
                Some(group) => group,
                None => return Outcome::Refused(unknown(broker_name)),
            },
        };
        let applied = group.apply_checked(command);
        if group.members.is_empty() && matches!(command, Command::Forget { .. }) {
            self.0.remove(broker_name);
        }
        match applied {
            Ok(()) => Outcome::Done,
            Err(refused) => Outcome::Refused(refused),
        }
    }
}

/// No broker of that name was ever here.
pub(crate) fn unknown(broker_name: &str) -> Refused {
    Refused::new(
        ResponseCode::CONTROLLER_BROKER_METADATA_NOT_EXIST,
        format!("no broker of brokerName={broker_name} has registered with the controller"),
    )
}

impl Group {
    /// Applies a command unless its result would break an invariant. Every controller applies the same log, so a panic here
    /// would stop them all, and again at every restart.
    fn apply_checked(&mut self, command: &Command) -> Result<(), Refused> {
        let mut next = self.clone();
        next.apply(command)?;
        if let Some(invariant) = next
            .broken_invariant(self)
            .filter(|_invariant| !planted::is(Bug::OldMasterChangesSet))
        {
            tracing::error!(
                ?command,
                invariant,
                "rejected a command that would break an invariant of the group"
            );
            return Err(Refused::new(ResponseCode::CONTROLLER_INVALID_REQUEST, invariant));
        }
        *self = next;
        Ok(())
    }

    fn broken_invariant(&self, before: &Group) -> Option<&'static str> {
        let elected = self.master.is_some() && self.master != before.master;
        let broken = [
            (
                self.master_epoch < before.master_epoch || self.in_sync_epoch < before.in_sync_epoch,
                "epochs never decrease",
            ),
            (
                elected && self.master_epoch == before.master_epoch,
                "a new master needs a new master epoch",
            ),
            (
                self.in_sync != before.in_sync && self.in_sync_epoch == before.in_sync_epoch,
                "a new SyncStateSet needs a new SyncStateSet epoch",
            ),
            (
                self.master.is_some_and(|master| !self.in_sync.contains(&master)),
                "the master is in the SyncStateSet",
            ),
            (
                self.in_sync.is_empty() && !before.in_sync.is_empty(),
                "the SyncStateSet never becomes empty",
            ),
        ];
        broken
            .into_iter()
            .find_map(|(broken, invariant)| broken.then_some(invariant))
    }

    fn apply(&mut self, command: &Command) -> Result<(), Refused> {
        match command {
            Command::TakeId { id, check_code, .. } => self.take_id(*id, check_code),
            Command::Register {
                id,
                address,
                ha_address,
            } => {
                let member = self.members.get_mut(id).ok_or_else(|| not_registered(*id))?;
                member.address.clone_from(address);
                if let Some(ha_address) = ha_address {
                    member.ha_address.clone_from(ha_address);
                }
                Ok(())
            }
            Command::ChangeInSync {
                master,
                master_epoch,
                in_sync_epoch,
                in_sync,
            } => self.change_in_sync(*master, (*master_epoch, *in_sync_epoch), in_sync),
            Command::Elect {
                id,
                master_epoch,
                last_epoch,
            } => self.elect(*id, *master_epoch, *last_epoch),
            Command::LostMessages { id } => {
                self.note_loss(*id);
                Ok(())
            }
            Command::Forget { ids } => self.forget(ids),
        }
    }

    fn take_id(&mut self, id: i64, check_code: &str) -> Result<(), Refused> {
        match self.members.get(&id) {
            Some(member) if member.check_code == check_code => Ok(()),
            // A broker that was forgotten, or all of them by controllers that have lost what they knew, comes back with the id that it has.
            None if (1..self.last_id + IDS_AHEAD).contains(&id) => {
                self.last_id = self.last_id.max(id);
                let member = Member {
                    check_code: check_code.to_owned(),
                    ..Member::default()
                };
                self.members.insert(id, member);
                Ok(())
            }
            _ => Err(Refused::new(
                ResponseCode::CONTROLLER_BROKER_ID_INVALID,
                format!("brokerId={id} is taken, the next one is {}", self.last_id + 1),
            )),
        }
    }

    fn change_in_sync(&mut self, master: i64, epochs: (i32, i32), in_sync: &BTreeSet<i64>) -> Result<(), Refused> {
        if planted::is(Bug::OldMasterChangesSet) {
            self.set_in_sync(in_sync.clone());
            return Ok(());
        }
        if self.master != Some(master) {
            return Err(Refused::new(
                ResponseCode::CONTROLLER_INVALID_MASTER,
                format!("broker {master} is not the master, {:?} is", self.master),
            ));
        }
        if epochs.0 != self.master_epoch {
            return Err(Refused::new(
                ResponseCode::CONTROLLER_FENCED_MASTER_EPOCH,
                format!("master epoch {} is over, it is {} now", epochs.0, self.master_epoch),
            ));
        }
        if epochs.1 != self.in_sync_epoch {
            if in_sync == &self.in_sync {
                // It has come twice.
                return Ok(());
            }
            return Err(Refused::new(
                ResponseCode::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH,
                format!("the set in sync has epoch {} now, not {}", self.in_sync_epoch, epochs.1),
            ));
        }
        if !in_sync.contains(&master) || !in_sync.iter().all(|id| self.members.contains_key(id)) {
            return Err(Refused::new(
                ResponseCode::CONTROLLER_INVALID_REPLICAS,
                "a set in sync holds the master, and only brokers that have registered",
            ));
        }
        self.set_in_sync(in_sync.clone());
        Ok(())
    }

    fn set_in_sync(&mut self, in_sync: BTreeSet<i64>) {
        self.in_sync = in_sync;
        self.in_sync_epoch = self.in_sync_epoch.saturating_add(1);
    }

    fn elect(&mut self, id: i64, master_epoch: i32, last_epoch: i32) -> Result<(), Refused> {
        if master_epoch != self.master_epoch {
            return Err(Refused::new(
                ResponseCode::CONTROLLER_FENCED_MASTER_EPOCH,
                format!("master epoch {master_epoch} is over, it is {} now", self.master_epoch),
            ));
        }
        if !self.members.contains_key(&id) {
            return Err(not_registered(id));
        }
        // A group that never had a master has acknowledged nothing.
        let lacks = !self.in_sync.is_empty() && !self.in_sync.contains(&id);
        if lacks && !planted::is(Bug::ElectsLongestLog) {
            return Err(Refused::new(
                ResponseCode::CONTROLLER_ELECT_MASTER_FAILED,
                format!(
                    "broker {id} lacks messages that were acknowledged; {:?} have all of them",
                    self.in_sync
                ),
            ));
        }
        self.master = Some(id);
        self.master_epoch = next_epoch(master_epoch, last_epoch);
        self.set_in_sync(BTreeSet::from([id]));
        Ok(())
    }

    /// It does not have all that is acknowledged, unless nobody else has it either.
    fn note_loss(&mut self, id: i64) {
        let others: BTreeSet<i64> = self.in_sync.iter().copied().filter(|&other| other != id).collect();
        if others.is_empty() || !self.in_sync.contains(&id) {
            return;
        }
        if self.master == Some(id) {
            self.master = None;
        }
        self.set_in_sync(others);
    }

    fn forget(&mut self, ids: &BTreeSet<i64>) -> Result<(), Refused> {
        let all = ids.is_empty();
        let rest: BTreeSet<i64> = self.in_sync.difference(ids).copied().collect();
        if !all && rest.is_empty() && !self.in_sync.is_empty() {
            return Err(Refused::new(
                ResponseCode::CONTROLLER_INVALID_CLEAN_BROKER_METADATA,
                format!(
                    "only {:?} have all that was acknowledged: they cannot be forgotten",
                    self.in_sync
                ),
            ));
        }
        self.members.retain(|id, _member| !all && !ids.contains(id));
        if self.master.is_some_and(|master| !self.members.contains_key(&master)) {
            self.master = None;
        }
        if rest != self.in_sync {
            self.set_in_sync(rest);
        }
        Ok(())
    }

    /// What brokers are told of the group.
    #[must_use]
    pub fn header(&self) -> GroupStateHeader {
        let master = self.master.and_then(|id| self.members.get(&id));
        GroupStateHeader {
            master_broker_id: self.master,
            master_address: master.map(|master| master.address.clone()),
            master_epoch: Some(self.master_epoch),
            sync_state_set_epoch: Some(self.in_sync_epoch),
            master_ha_address: master.map(|master| master.ha_address.clone()),
            group_history: Some(self.history.clone()).filter(|history| !history.is_empty()),
        }
    }

    /// The set in sync, as a body.
    #[must_use]
    pub fn sync_state_set(&self) -> SyncStateSet {
        SyncStateSet {
            sync_state_set: self.in_sync.clone(),
            sync_state_set_epoch: self.in_sync_epoch,
        }
    }
}

/// The epoch that [`Command::Elect`] begins.
pub(crate) fn next_epoch(master_epoch: i32, last_epoch: i32) -> i32 {
    master_epoch.max(last_epoch).saturating_add(1)
}

/// A broker has no id here.
pub(crate) fn not_registered(id: i64) -> Refused {
    Refused::new(
        ResponseCode::CONTROLLER_BROKER_NEED_TO_BE_REGISTERED,
        format!("no broker of this group has brokerId={id}: it has to register"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(groups: &mut Groups, command: Command) {
        assert_eq!(groups.apply("a", &command), Outcome::Done, "{command:?}");
    }

    fn refused(groups: &mut Groups, command: Command) -> ResponseCode {
        let before = groups.clone();
        let Outcome::Refused(refused) = groups.apply("a", &command) else {
            panic!("{command:?} was done");
        };
        assert_eq!(groups, &before, "a refused command changes nothing");
        ResponseCode(refused.code)
    }

    fn take(id: i64, code: &str) -> Command {
        Command::TakeId {
            cluster: "c".to_owned(),
            id,
            check_code: code.to_owned(),
            history: format!("since {code}"),
        }
    }

    fn in_sync(master: i64, epochs: (i32, i32), ids: &[i64]) -> Command {
        Command::ChangeInSync {
            master,
            master_epoch: epochs.0,
            in_sync_epoch: epochs.1,
            in_sync: ids.iter().copied().collect(),
        }
    }

    fn elect(id: i64, master_epoch: i32) -> Command {
        Command::Elect {
            id,
            master_epoch,
            last_epoch: 0,
        }
    }

    /// Three brokers, of which 1 is master and 2 has all that it has.
    fn three() -> Groups {
        let mut groups = Groups::default();
        for (id, code) in [(1, "x"), (2, "y"), (3, "z")] {
            done(&mut groups, take(id, code));
        }
        done(&mut groups, elect(1, 0));
        done(&mut groups, in_sync(1, (1, 1), &[1, 2]));
        groups
    }

    #[test]
    fn an_id_is_given_once_and_known_again_by_its_check_code() {
        let mut groups = three();
        done(&mut groups, take(2, "y"));
        assert_eq!(
            refused(&mut groups, take(2, "other")),
            ResponseCode::CONTROLLER_BROKER_ID_INVALID
        );
        done(&mut groups, Command::Forget { ids: [3].into() });
        assert_eq!(groups.get("a").unwrap().last_id, 3, "not given to another one");
        done(&mut groups, take(3, "z"));
        assert_eq!(
            refused(&mut groups, take(i64::MAX, "far")),
            ResponseCode::CONTROLLER_BROKER_ID_INVALID
        );
    }

    #[test]
    fn only_a_broker_in_sync_is_elected_and_once_an_epoch() {
        let mut groups = three();
        assert_eq!(
            refused(&mut groups, elect(3, 1)),
            ResponseCode::CONTROLLER_ELECT_MASTER_FAILED
        );
        done(&mut groups, elect(2, 1));
        assert_eq!(
            refused(&mut groups, elect(1, 1)),
            ResponseCode::CONTROLLER_FENCED_MASTER_EPOCH
        );
        let group = groups.get("a").unwrap();
        assert_eq!((group.master, group.master_epoch), (Some(2), 2));
        assert_eq!(group.in_sync, BTreeSet::from([2]));
        assert_eq!(
            refused(&mut groups, elect(1, 2)),
            ResponseCode::CONTROLLER_ELECT_MASTER_FAILED,
            "the old master has to catch up first"
        );
    }

    #[test]
    fn a_change_to_the_same_set_withdraws_one_that_is_under_way() {
        let mut groups = three();
        done(&mut groups, in_sync(1, (1, 2), &[1, 2]));
        assert_eq!(
            refused(&mut groups, in_sync(1, (1, 2), &[1, 2, 3])),
            ResponseCode::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH
        );
    }

    #[test]
    fn only_the_master_of_this_epoch_changes_the_set_in_sync() {
        let mut groups = three();
        done(&mut groups, elect(2, 1));
        let codes = [
            (in_sync(1, (1, 2), &[1]), ResponseCode::CONTROLLER_INVALID_MASTER),
            (
                in_sync(2, (1, 3), &[2, 3]),
                ResponseCode::CONTROLLER_FENCED_MASTER_EPOCH,
            ),
            (
                in_sync(2, (2, 2), &[2, 3]),
                ResponseCode::CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH,
            ),
            (in_sync(2, (2, 3), &[3]), ResponseCode::CONTROLLER_INVALID_REPLICAS),
            (in_sync(2, (2, 3), &[2, 9]), ResponseCode::CONTROLLER_INVALID_REPLICAS),
        ];
        for (command, code) in codes {
            assert_eq!(refused(&mut groups, command), code);
        }
        done(&mut groups, in_sync(2, (2, 3), &[2, 3]));
        // An answer that got lost: the same change again.
        done(&mut groups, in_sync(2, (2, 3), &[2, 3]));
    }

    #[test]
    fn a_broker_that_lost_messages_leaves_the_set_unless_it_is_the_last() {
        let mut groups = three();
        done(&mut groups, Command::LostMessages { id: 1 });
        let group = groups.get("a").unwrap();
        assert_eq!((group.master, &group.in_sync), (None, &BTreeSet::from([2])));
        done(&mut groups, Command::LostMessages { id: 2 });
        assert_eq!(groups.get("a").unwrap().in_sync, BTreeSet::from([2]));
        done(&mut groups, elect(2, 1));
    }

    #[test]
    fn controllers_that_know_nothing_go_on_from_the_epoch_of_the_logs() {
        let mut groups = Groups::default();
        done(&mut groups, take(1, "x"));
        done(&mut groups, take(2, "y"));
        let elect = Command::Elect {
            id: 2,
            master_epoch: 0,
            last_epoch: 7,
        };
        done(&mut groups, elect);
        let group = groups.get("a").unwrap();
        assert_eq!((group.master_epoch, &*group.history), (8, "since x"));
    }

    #[test]
    fn a_command_that_would_give_an_epoch_two_masters_is_rejected() {
        let mut groups = three();
        groups.0.get_mut("a").unwrap().master_epoch = i32::MAX;
        assert_eq!(
            refused(&mut groups, elect(2, i32::MAX)),
            ResponseCode::CONTROLLER_INVALID_REQUEST
        );
    }

    #[test]
    fn the_last_with_all_messages_is_not_forgotten_but_a_whole_group_is() {
        let mut groups = three();
        assert_eq!(
            refused(&mut groups, Command::Forget { ids: [1, 2].into() }),
            ResponseCode::CONTROLLER_INVALID_CLEAN_BROKER_METADATA
        );
        done(&mut groups, Command::Forget { ids: BTreeSet::new() });
        assert!(groups.get("a").is_none());
    }
}
