//! Reads users, request modes and quotas from the metadata records of a store. The broker writes no files of them.
//!
//! The record formats are those of the broker's `metadata::meta`.

use crate::dump::ACCOUNT_KIND;
use auth::Account;
use engine::{LATER_META_KINDS, MetaRecord};
use protocol::body::assignment::{MessageRequestModes, SetMessageRequestModeRequestBody};
use protocol::quota::{Direction, Quota, QuotaKind};
use std::collections::{BTreeMap, BTreeSet};

const TOPIC_DELETED: u16 = 2;
const GROUP_DELETED: u16 = 4;
const REQUEST_MODE: u16 = LATER_META_KINDS + 15;
const ACCOUNT_DELETED: u16 = LATER_META_KINDS + 33;
const QUOTA: u16 = LATER_META_KINDS + 60;
/// The size of the table version that precedes the name of a deleted topic or group.
const TABLE_VERSION_SIZE: usize = 24;

/// The users, request modes and quotas of a broker.
#[derive(Debug, Default)]
pub(super) struct LoggedTables {
    pub(super) accounts: BTreeMap<String, Account>,
    pub(super) modes: MessageRequestModes,
    pub(super) quotas: BTreeSet<(QuotaKind, String, Direction)>,
}

impl LoggedTables {
    /// Applies the records of shard 0, in order. Returns the kind of the first invalid one as the error.
    pub(super) fn of(records: &[MetaRecord]) -> Result<LoggedTables, u16> {
        let mut tables = LoggedTables::default();
        for record in records {
            tables.apply(record).ok_or(record.kind)?;
        }
        tables
            .modes
            .message_request_mode_map
            .retain(|_topic, groups| !groups.is_empty());
        Ok(tables)
    }

    fn apply(&mut self, record: &MetaRecord) -> Option<()> {
        let payload = record.payload.strip_prefix(&[1]);
        let name_at = |at: usize| {
            let (length, rest) = payload?.get(at..)?.split_first_chunk()?;
            str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*length)))?).ok()
        };
        let deleted = match record.kind {
            ACCOUNT_DELETED => Some((QuotaKind::User, name_at(0)?)),
            TOPIC_DELETED => Some((QuotaKind::Topic, name_at(TABLE_VERSION_SIZE)?)),
            GROUP_DELETED => Some((QuotaKind::Group, name_at(TABLE_VERSION_SIZE)?)),
            _ => None,
        };
        if let Some((kind, name)) = deleted {
            for direction in Direction::ALL {
                self.quotas.remove(&(kind, name.to_owned(), direction));
            }
        }
        let modes = &mut self.modes.message_request_mode_map;
        match record.kind {
            ACCOUNT_KIND => {
                let account: Account = serde_json::from_slice(payload?).ok()?;
                self.accounts.insert(account.username.clone(), account);
            }
            ACCOUNT_DELETED => drop(self.accounts.remove(name_at(0)?)),
            QUOTA => {
                let quota: Quota = serde_json::from_slice(payload?).ok()?;
                let key = (quota.kind, quota.name.clone(), quota.direction);
                self.quotas.remove(&key);
                self.quotas.extend((!quota.is_unlimited()).then_some(key));
            }
            REQUEST_MODE => {
                let mode: SetMessageRequestModeRequestBody = serde_json::from_slice(payload?).ok()?;
                let groups = modes.entry(mode.topic.clone()).or_default();
                groups.insert(mode.consumer_group.clone(), mode);
            }
            TOPIC_DELETED => drop(modes.remove(name_at(TABLE_VERSION_SIZE)?)),
            GROUP_DELETED => {
                let group = name_at(TABLE_VERSION_SIZE)?;
                for groups in modes.values_mut() {
                    groups.remove(group);
                }
            }
            _ => {}
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let modes = tables.modes.message_request_mode_map;
        assert!(modes.keys().eq(["T"]) && modes["T"].keys().eq(["g"]));
        records.push(record(ACCOUNT_DELETED, &[b"\0\x09v"]));
        assert_eq!(LoggedTables::of(&records).unwrap_err(), ACCOUNT_DELETED);
    }
}
