//! The keys under which each consumer group has statistics, so that deleting a group does not scan them all.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// A group and a key.
pub(crate) type GroupKey = (Box<str>, Arc<str>);

/// Pairs of group and key, each with a value.
#[derive(Debug, Default)]
pub(crate) struct GroupIndex<V = ()>(BTreeMap<GroupKey, V>);

impl<V: Default> GroupIndex<V> {
    pub(crate) fn add(&mut self, group: &str, key: &Arc<str>) {
        self.0.entry((group.into(), Arc::clone(key))).or_default();
    }

    pub(crate) fn remove(&mut self, group: &str, key: &Arc<str>) {
        self.0.remove(&(group.into(), Arc::clone(key)));
    }

    /// Removes and returns the keys of a group.
    pub(crate) fn take(&mut self, group: &str) -> Vec<Arc<str>> {
        let later = self.0.range((Box::from(group), Arc::from(""))..);
        let own = later.take_while(|((other, _key), _value)| **other == *group);
        let keys: Vec<Arc<str>> = own.map(|((_group, key), _value)| Arc::clone(key)).collect();
        keys.iter().for_each(|key| self.remove(group, key));
        keys
    }

    pub(crate) fn after(&mut self, last: Option<GroupKey>) -> impl Iterator<Item = (&GroupKey, &mut V)> {
        self.0
            .range_mut((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
