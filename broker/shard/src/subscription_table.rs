//! One core's bounded table of the subscriptions that requests carry.

use metadata::table_memory::TableMemory;
use protocol::body::subscription::{self, SubscriptionData};
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::memory::Reservation;
use std::time::Duration;

/// Memory limit per core. Further subscriptions are not recorded until others expire.
const BYTES_MAX: usize = 16 << 20;
/// The memory of an entry without its expression, or of a group's table, with names of typical length.
const ENTRY_BYTES: usize = 256;
/// Minimum time between two scans for expired entries.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) is_sql: bool,
    pub(crate) expression: String,
    pub(crate) seen: Instant,
}

impl Entry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.expression.len()
    }

    pub(crate) fn to_data(&self, topic: &str) -> Option<SubscriptionData> {
        if !self.is_sql {
            return SubscriptionData::of_tags(topic, &self.expression).ok();
        }
        Some(SubscriptionData {
            expression_type: subscription::SQL92.to_owned(),
            sub_string: self.expression.clone(),
            topic: topic.to_owned(),
            ..SubscriptionData::default()
        })
    }
}

/// One core's subscriptions, by group and topic.
#[derive(Debug)]
pub(crate) struct RequestSubscriptions {
    pub(crate) groups: HashMap<String, HashMap<String, Entry>>,
    memory: Reservation,
    scanned: Option<Instant>,
}

impl RequestSubscriptions {
    pub(crate) fn new(tables: &TableMemory) -> RequestSubscriptions {
        RequestSubscriptions {
            groups: hash_map(),
            memory: tables.clients.reservation(),
            scanned: None,
        }
    }

    /// Renews an unchanged subscription without allocating. Returns false if it is new or has changed.
    pub(crate) fn renew(&mut self, group: &str, topic: &str, (is_sql, expression): (bool, &str), now: Instant) -> bool {
        let known = self.groups.get_mut(group).and_then(|topics| topics.get_mut(topic));
        let same = known.filter(|entry| entry.is_sql == is_sql && entry.expression == expression);
        same.map(|entry| entry.seen = now).is_some()
    }

    pub(crate) fn insert(&mut self, group: &str, topic: &str, entry: Entry, expiry: Duration) {
        self.remove_expired(entry.seen, expiry);
        let replaced = self.groups.get_mut(group).and_then(|topics| topics.remove(topic));
        let mut bytes = self.memory.bytes() - replaced.as_ref().map_or(0, Entry::bytes);
        let added = entry.bytes()
            + if self.groups.contains_key(group) {
                0
            } else {
                ENTRY_BYTES
            };
        // Only admin tools need these, so they leave half of the share to the other state of clients.
        let share = self.memory.share();
        let of_others = share.used() - self.memory.bytes();
        if bytes + added <= BYTES_MAX && of_others + bytes + added <= share.limit() / 2 {
            bytes += added;
            let topics = self.groups.entry_ref(group).or_insert_with(hash_map);
            topics.insert(topic.to_owned(), entry);
        }
        self.memory.set(bytes);
    }

    pub(crate) fn remove_group(&mut self, group: &str) {
        if let Some(topics) = self.groups.remove(group) {
            let removed = ENTRY_BYTES + topics.values().map(Entry::bytes).sum::<usize>();
            self.memory.set(self.memory.bytes() - removed);
        }
    }

    pub(crate) fn remove_expired(&mut self, now: Instant, expiry: Duration) {
        if self.scanned.is_some_and(|scanned| now - scanned < SCAN_INTERVAL) {
            return;
        }
        self.scanned = Some(now);
        self.groups.retain(|_group, topics| {
            topics.retain(|_topic, entry| now - entry.seen <= expiry);
            metadata::split_map::trim(topics);
            !topics.is_empty()
        });
        metadata::split_map::trim(&mut self.groups);
        let entries = self.groups.values().flat_map(HashMap::values).map(Entry::bytes);
        self.memory
            .set(entries.sum::<usize>() + self.groups.len() * ENTRY_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_expired_entries_make_room() {
        let mut table = RequestSubscriptions::new(&TableMemory::new(8 * BYTES_MAX, 1));
        let start = Instant::now();
        let entry = |seen| Entry {
            is_sql: false,
            expression: "a".repeat(BYTES_MAX / 3),
            seen,
        };
        for group in ["a", "a", "b", "c"] {
            table.insert(group, "T", entry(start), SCAN_INTERVAL);
        }
        assert_eq!(table.groups.len(), 2);
        table.insert("c", "T", entry(start + 2 * SCAN_INTERVAL), SCAN_INTERVAL);
        assert_eq!(
            (table.groups.len(), table.memory.bytes()),
            (1, 2 * ENTRY_BYTES + BYTES_MAX / 3)
        );
    }
}
