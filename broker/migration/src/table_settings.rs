//! Where a running Apache broker keeps its tables, according to its configuration.

use crate::{Loss, Plan, Protection};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The file with the end offsets of the consume queues that Apache keeps in RocksDB.
pub const QUEUE_ENDS_FILE: &str = "queueEnds.json";

/// The settings of an Apache broker that decide how its tables are migrated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TableSettings {
    /// The checks that the broker applies to requests.
    pub protection: Protection,
    /// The broker has a table of users. Otherwise it fails the request to list them.
    pub has_users: bool,
    /// The broker has a table of ACLs.
    pub has_acls: bool,
    /// Topics, groups and consumer offsets are in RocksDB, and any JSON files of them are out of date.
    pub rocksdb_metadata: bool,
    /// The consume queues are in RocksDB.
    pub rocksdb_queues: bool,
    /// The broker has LMQ offsets that no request lists.
    pub hides_lmq_offsets: bool,
}

impl TableSettings {
    /// Interprets a broker's configuration.
    pub fn of<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> TableSettings {
        let settings: BTreeMap<&str, &str> = settings
            .into_iter()
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect();
        let is = |key, wanted: &str| {
            settings
                .get(key)
                .is_some_and(|value| value.eq_ignore_ascii_case(wanted))
        };
        let is_set = |key| settings.get(key).is_some_and(|value| !value.is_empty());
        let (is_v2, rocksdb_queues) = (is("configManagerVersion", "v2"), is("storeType", "defaultRocksDB"));
        TableSettings {
            protection: Protection {
                authentication: is("authenticationEnabled", "true") || is("aclEnable", "true"),
                authorization: is("authorizationEnabled", "true") || is("aclEnable", "true"),
            },
            has_users: is_set("authenticationMetadataProvider"),
            has_acls: is_set("authorizationMetadataProvider"),
            rocksdb_metadata: is_v2 || rocksdb_queues,
            rocksdb_queues,
            hides_lmq_offsets: is_v2 && is("enableLmq", "true"),
        }
    }

    /// Adds a loss if the broker has tables that it does not return.
    pub fn check(&self, plan: &mut Plan) {
        if self.hides_lmq_offsets {
            let found =
                "the broker has configManagerVersion=v2 and enableLmq=true, and cannot list the offsets in LMQs";
            plan.loses(Loss::LmqOffsets, None, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lmq_offsets_of_the_second_config_manager_are_lost() {
        let is_refused = |text: &str| {
            let mut plan = Plan::default();
            TableSettings::of(text.split(' ').filter_map(|pair| pair.split_once('='))).check(&mut plan);
            plan.check(&[], "").is_err()
        };
        assert!(!is_refused(
            "storeType=defaultRocksDB configManagerVersion=v1 enableLmq=true"
        ));
        assert!(!is_refused("configManagerVersion=v2 enableLmq=false"));
        assert!(is_refused("configManagerVersion=v2 enableLmq=true"));
    }
}
