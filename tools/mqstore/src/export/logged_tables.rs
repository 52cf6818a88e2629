//! Reads users, request modes and quotas from the metadata records of a store. The broker writes no files of them.

use super::decoded;
use auth::Account;
use engine::MetaRecord;
use metadata::meta::Meta;
use metadata::request_modes::RequestModes;
use protocol::quota::{Direction, QuotaKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The users, request modes and quotas of a broker.
#[derive(Debug, Default)]
pub(super) struct LoggedTables {
    pub(super) accounts: BTreeMap<String, Account>,
    pub(super) modes: RequestModes,
    pub(super) quotas: BTreeSet<(QuotaKind, String, Direction)>,
}

impl LoggedTables {
    /// Applies the records of shard 0, in order. Returns the kind of the first invalid one as the error.
    pub(super) fn of(records: &[MetaRecord]) -> Result<LoggedTables, u16> {
        let mut tables = LoggedTables::default();
        for meta in decoded(records) {
            tables.apply(meta?);
        }
        Ok(tables)
    }

    fn apply(&mut self, meta: Meta) {
        match meta {
            Meta::Account(account) => {
                let account = Arc::unwrap_or_clone(account);
                self.accounts.insert(account.username.clone(), account);
            }
            Meta::AccountDeleted(username) => {
                self.accounts.remove(&username);
                self.remove_quotas(QuotaKind::User, &username);
            }
            Meta::Quota(quota) if quota.is_unlimited() => {
                self.quotas.remove(&(quota.kind, quota.name, quota.direction));
            }
            Meta::Quota(quota) => {
                self.quotas.insert((quota.kind, quota.name, quota.direction));
            }
            Meta::RequestMode(mode) => self.modes.set(mode),
            Meta::TopicDeleted(topic) => {
                self.modes.remove_topic(&topic.name);
                self.remove_quotas(QuotaKind::Topic, &topic.name);
            }
            Meta::SubscriptionGroupDeleted(group) => {
                self.modes.remove_group(&group.name);
                self.remove_quotas(QuotaKind::Group, &group.name);
            }
            _ => {}
        }
    }

    fn remove_quotas(&mut self, kind: QuotaKind, name: &str) {
        for direction in Direction::ALL {
            self.quotas.remove(&(kind, name.to_owned(), direction));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dump::ACCOUNT_KIND;
    use engine::LATER_META_KINDS;

    const TOPIC_DELETED: u16 = 2;
    const GROUP_DELETED: u16 = 4;
    const REQUEST_MODE: u16 = LATER_META_KINDS + 15;
    const ACCOUNT_DELETED: u16 = LATER_META_KINDS + 33;
    const QUOTA: u16 = LATER_META_KINDS + 60;
    const TABLE_VERSION_SIZE: usize = 24;

    fn record(kind: u16, parts: &[&[u8]]) -> MetaRecord {
        let payload = [&[1], &parts.concat()[..]].concat();
        MetaRecord { kind, payload }
    }

    #[test]
    fn deleted_users_and_the_modes_of_deleted_topics_and_groups_are_omitted() {
        let user = |name| format!(r#"{{"username":"{name}","password":"p","isSuper":true,"enabled":true}}"#);
        let mode = |(topic, group)| format!(r#"{{"topic":"{topic}","consumerGroup":"{group}","mode":"POP"}}"#);
        let mut records = Vec::from(["u", "v"].map(|name| record(ACCOUNT_KIND, &[user(name).as_bytes()])));
        let pairs = [("T", "g"), ("T", "h"), ("U", "g")];
        records.extend(pairs.map(|pair| record(REQUEST_MODE, &[mode(pair).as_bytes()])));
        let quota = |name| format!(r#"{{"kind":"topic","name":"{name}","direction":"send","bytesPerSecond":1}}"#);
        records.extend(["T", "U"].map(|name| record(QUOTA, &[quota(name).as_bytes()])));
        records.push(record(ACCOUNT_DELETED, &[b"\0\x01v"]));
        records.push(record(TOPIC_DELETED, &[&[0; TABLE_VERSION_SIZE], b"\0\x01U"]));
        records.push(record(GROUP_DELETED, &[&[0; TABLE_VERSION_SIZE], b"\0\x01h"]));
        let tables = LoggedTables::of(&records).unwrap();
        assert!(tables.accounts.keys().eq(["u"]));
        assert!(tables.quotas.iter().map(|quota| &quota.1).eq(["T"]));
        let modes = &tables.modes.all().message_request_mode_map;
        assert!(modes.keys().eq(["T"]) && modes["T"].keys().eq(["g"]));
        records.push(record(ACCOUNT_DELETED, &[b"\0\x09v"]));
        assert_eq!(LoggedTables::of(&records).unwrap_err(), ACCOUNT_DELETED);
    }
}
