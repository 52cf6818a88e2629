//! The KV config: string values by namespace and key, stored in the file `kvConfigPath`.
//!
//! The file is `{"configTable":{"NAMESPACE":{"KEY":"VALUE"}}}`, as RocketMQ's `KVConfigManager` writes it.

pub(crate) mod wiped_groups;

use protocol::body::stats::KvTable;
use protocol::body::{BodyError, from_slice, to_standard_json};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Namespace for the queue counts of ordered topics.
pub const ORDER_TOPIC_CONFIG: &str = "ORDER_TOPIC_CONFIG";
/// Maximum total bytes of namespaces, keys and values. Limits how much unauthenticated clients can store.
fn size_max() -> usize {
    // Saving and listing the config copy it.
    (controller::memory::planned_bytes() / 16).min(64 << 20)
}

/// Values by namespace and key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KvConfig {
    config_table: BTreeMap<String, BTreeMap<String, String>>,
}

/// The KV config has reached its size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the KV config would exceed its limit of {} bytes; delete keys first", size_max())]
pub struct Full;

impl KvConfig {
    /// Parses the contents of the file.
    ///
    /// # Errors
    /// The bytes are not JSON of the expected structure.
    pub fn from_bytes(bytes: &[u8]) -> Result<KvConfig, BodyError> {
        from_slice(bytes)
    }

    /// Serializes the config in the file format.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_standard_json(self)
    }

    /// Sets a value.
    ///
    /// # Errors
    /// The size limit would be exceeded.
    pub fn put(&mut self, namespace: &str, key: &str, value: &str) -> Result<(), Full> {
        let replaced = self
            .get(namespace, key)
            .map_or(0, |old| namespace.len() + key.len() + old.len());
        if self.size() - replaced + namespace.len() + key.len() + value.len() > size_max() {
            return Err(Full);
        }
        self.config_table
            .entry(namespace.to_owned())
            .or_default()
            .insert(key.to_owned(), value.to_owned());
        Ok(())
    }

    #[must_use]
    pub fn get(&self, namespace: &str, key: &str) -> Option<&str> {
        self.config_table.get(namespace)?.get(key).map(String::as_str)
    }

    /// Removes a value. The namespace is kept even if it becomes empty.
    pub fn delete(&mut self, namespace: &str, key: &str) {
        if let Some(values) = self.config_table.get_mut(namespace) {
            values.remove(key);
        }
    }

    /// All values of a namespace; `None` if there is no such namespace.
    #[must_use]
    pub fn list(&self, namespace: &str) -> Option<KvTable> {
        self.config_table
            .get(namespace)
            .map(|values| KvTable { table: values.clone() })
    }

    fn size(&self) -> usize {
        let values = self.config_table.iter().flat_map(|(namespace, values)| {
            values
                .iter()
                .map(|(key, value)| namespace.len() + key.len() + value.len())
        });
        values.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_until_they_are_deleted() {
        let mut kv = KvConfig::default();
        kv.put("n", "k", "1").unwrap();
        kv.put("n", "k", "2").unwrap();
        assert_eq!(kv.get("n", "k"), Some("2"));
        assert_eq!(kv.get("m", "k"), None);
        assert_eq!(kv.list("n").unwrap().table.len(), 1);
        assert_eq!(kv.list("m"), None);
        kv.delete("n", "k");
        kv.delete("m", "k");
        assert_eq!(kv.get("n", "k"), None);
        assert_eq!(kv.list("n").unwrap().table.len(), 0);
    }

    #[test]
    fn a_value_can_be_replaced_at_the_size_limit() {
        let mut kv = KvConfig::default();
        kv.put("n", "k", &"x".repeat(size_max() - 2)).unwrap();
        assert!(kv.put("n", "other", "1").is_err());
        kv.put("n", "k", "smaller").unwrap();
    }

    #[test]
    fn the_file_format_matches_apache() {
        let mut kv = KvConfig::default();
        kv.put("ORDER_TOPIC_CONFIG", "T", "b:4").unwrap();
        assert_eq!(kv.to_bytes(), br#"{"configTable":{"ORDER_TOPIC_CONFIG":{"T":"b:4"}}}"#);
        assert_eq!(KvConfig::from_bytes(&kv.to_bytes()).unwrap(), kv);
        assert_eq!(KvConfig::from_bytes(b"{}").unwrap(), KvConfig::default());
        assert!(KvConfig::from_bytes(b"{").is_err());
    }

    #[test]
    fn the_total_size_is_limited() {
        let mut kv = KvConfig::default();
        let value = "x".repeat(15 << 20);
        let stored = (0..10).filter(|n| kv.put("n", &n.to_string(), &value).is_ok()).count();
        assert_eq!(stored, 4);
    }
}
