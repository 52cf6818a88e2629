//! A table keyed by topic and consumer group, in which every operation costs only the entries that it touches.
//!
//! A lookup is one hash lookup. Two sorted indexes find the entries of a topic or of a group, and change only when an
//! entry is added or removed.

use crate::split_map::SplitMap;
use hashbrown::Equivalent;
use protocol::broadcast_member;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// A topic and a consumer group.
pub type Pair = (Arc<str>, Arc<str>);

/// Hashes like a [`Pair`].
#[derive(Hash)]
struct Names<'a>(&'a str, &'a str);

impl Equivalent<Pair> for Names<'_> {
    fn equivalent(&self, key: &Pair) -> bool {
        *self.0 == *key.0 && *self.1 == *key.1
    }
}

/// One value for each pair of a topic and a consumer group.
#[derive(Debug)]
pub struct PairMap<V> {
    values: SplitMap<Pair, V>,
    by_topic: BTreeSet<Pair>,
    /// The same keys, with the group first.
    by_group: BTreeSet<Pair>,
    name_bytes: usize,
}

impl<V> Default for PairMap<V> {
    fn default() -> Self {
        PairMap {
            values: SplitMap::default(),
            by_topic: BTreeSet::new(),
            by_group: BTreeSet::new(),
            name_bytes: 0,
        }
    }
}

impl<V> PairMap<V> {
    #[must_use]
    pub fn get(&self, topic: &str, group: &str) -> Option<&V> {
        self.values.get(&Names(topic, group))
    }

    pub fn get_mut(&mut self, topic: &str, group: &str) -> Option<&mut V> {
        self.values.get_mut(&Names(topic, group))
    }

    /// Gets or creates an entry. For an existing one this takes no allocation.
    pub fn get_or_default(&mut self, topic: &str, group: &str) -> &mut V
    where
        V: Default,
    {
        self.get_or_insert_with(topic, group, V::default)
    }

    #[inline]
    pub fn get_or_insert_with(&mut self, topic: &str, group: &str, create: impl FnOnce() -> V) -> &mut V {
        self.values.get_or_insert_with(&Names(topic, group), || {
            self.name_bytes += topic.len() + group.len();
            let (topic, group) = (Arc::<str>::from(topic), Arc::<str>::from(group));
            self.by_topic.insert((Arc::clone(&topic), Arc::clone(&group)));
            self.by_group.insert((Arc::clone(&group), Arc::clone(&topic)));
            ((topic, group), create())
        })
    }

    pub fn remove(&mut self, topic: &str, group: &str) -> Option<V> {
        let (key, value) = self.values.remove_entry(&Names(topic, group))?;
        self.name_bytes -= topic.len() + group.len();
        self.by_topic.remove(&key);
        self.by_group.remove(&(key.1, key.0));
        Some(value)
    }

    /// Removes and returns the values of a topic, a group, or a group in a topic. `None` matches all.
    pub fn remove_matching(&mut self, topic: Option<&str>, group: Option<&str>) -> Vec<V> {
        let keys: Vec<Pair> = match (topic, group) {
            (Some(topic), Some(group)) => return self.remove(topic, group).into_iter().collect(),
            (Some(topic), None) => with_first(&self.by_topic, topic).cloned().collect(),
            (None, Some(group)) => with_first(&self.by_group, group)
                .map(|(group, topic)| (Arc::clone(topic), Arc::clone(group)))
                .collect(),
            (None, None) => self.by_topic.iter().cloned().collect(),
        };
        keys.iter()
            .filter_map(|(topic, group)| self.remove(topic, group))
            .collect()
    }

    /// The groups of a topic with their values, sorted by group.
    pub fn of_topic(&self, topic: &str) -> impl Iterator<Item = (&str, &V)> + use<'_, V> {
        with_first(&self.by_topic, topic).map(|(topic, group)| (&**group, self.indexed(topic, group)))
    }

    /// The topics of a group with their values, sorted by topic.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, &V)> + use<'_, V> {
        with_first(&self.by_group, group).map(|(group, topic)| (&**topic, self.indexed(topic, group)))
    }

    /// The entries of a broadcasting group's members, each with its member, sorted by member.
    pub fn of_members(&self, parent: &str) -> impl Iterator<Item = (&str, &V)> + use<'_, V> {
        let names = broadcast_member::names_of(parent);
        let keys = (names.start.into(), Arc::default())..(names.end.into(), Arc::default());
        let keys = self.by_group.range::<Pair, _>(keys);
        keys.map(|(member, topic)| (&**member, self.indexed(topic, member)))
    }

    /// The values whose memory counts against a group. The members of a broadcasting group are one holder, because
    /// nothing limits their number.
    pub fn of_holder(&self, group: &str) -> impl Iterator<Item = &V> + use<'_, V> {
        let of_members = broadcast_member::parent_of(group).map(|parent| self.of_members(parent));
        let own = of_members.is_none().then(|| self.of_group(group));
        let entries = of_members.into_iter().flatten().chain(own.into_iter().flatten());
        entries.map(|(_name, value)| value)
    }

    /// The distinct topics that start with `prefix`, sorted.
    pub fn topics_with_prefix(&self, prefix: &str) -> impl Iterator<Item = &str> + use<'_, V> {
        let prefix = Arc::<str>::from(prefix);
        let keys = self.by_topic.range((Arc::clone(&prefix), Arc::<str>::default())..);
        let mut last = None;
        keys.map(|(topic, _group)| &**topic)
            .take_while(move |topic| topic.starts_with(&*prefix))
            .filter(move |topic| last.replace(*topic) != Some(*topic))
    }

    /// The entries after `last`, sorted by topic and then by group; see [`crate::walk`].
    pub fn after(&self, last: Option<&Pair>) -> impl Iterator<Item = (&Pair, &V)> + use<'_, V> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let keys = self.by_topic.range::<Pair, _>((from, Bound::Unbounded));
        keys.map(|key| (key, self.indexed(&key.0, &key.1)))
    }

    /// Topic, group and value of every entry, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, &V)> {
        self.values
            .iter()
            .map(|((topic, group), value)| (&**topic, &**group, value))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.values.values_mut()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.values.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The memory of the entries, without what their values own.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.by_topic.len() * crate::table_memory::bytes::PAIR + self.name_bytes
    }

    /// The part of [`PairMap::bytes`] that the names take.
    #[must_use]
    pub fn name_bytes(&self) -> usize {
        self.name_bytes
    }

    fn indexed(&self, topic: &str, group: &str) -> &V {
        self.get(topic, group).expect("every indexed key has a value")
    }
}

/// The keys of an index whose first name is `name`.
fn with_first<'a>(index: &'a BTreeSet<Pair>, name: &str) -> impl Iterator<Item = &'a Pair> + use<'a> {
    // No name is between `name` and `name` followed by NUL.
    let bound = |name: &str| (Arc::<str>::from(name), Arc::<str>::default());
    index.range(bound(name)..bound(&[name, "\0"].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::walk::walk;
    use proptest::prelude::*;
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    const NAMES: [&str; 4] = ["", "a", "ab", "b"];

    #[test]
    fn the_indexes_agree_with_a_scan() {
        let step = (0..6u8, 0..NAMES.len(), 0..NAMES.len());
        proptest!(ProptestConfig::with_cases(64), |(steps in proptest::collection::vec(step, 0..40))| {
            let (mut map, mut model) = (PairMap::<u32>::default(), BTreeMap::<(&str, &str), u32>::new());
            for (action, topic, group) in steps {
                let (topic, group) = (NAMES[topic], NAMES[group]);
                if action < 3 {
                    *map.get_or_default(topic, group) += 1;
                    *model.entry((topic, group)).or_default() += 1;
                } else {
                    let (topic, group) = ((action != 3).then_some(topic), (action != 4).then_some(group));
                    let before = model.len();
                    model.retain(|key, _| topic.is_some_and(|t| t != key.0) || group.is_some_and(|g| g != key.1));
                    prop_assert_eq!(map.remove_matching(topic, group).len(), before - model.len());
                }
                let all = || model.iter().map(|(key, value)| (key.0, key.1, value));
                prop_assert!(map.after(None).map(|(key, value)| (&*key.0, &*key.1, value)).eq(all()));
                prop_assert!(map.of_topic(topic).eq(all().filter(|one| one.0 == topic).map(|one| (one.1, one.2))));
                prop_assert!(map.of_group(group).eq(all().filter(|one| one.1 == group).map(|one| (one.0, one.2))));
                let topics: BTreeSet<&str> = all().map(|one| one.0).filter(|name| name.starts_with(topic)).collect();
                prop_assert!(map.topics_with_prefix(topic).eq(topics));
                prop_assert_eq!((map.len(), map.by_group.len()), (model.len(), model.len()));
            }
        });
    }

    #[test]
    fn a_walk_visits_every_lasting_entry_once_while_the_table_changes() {
        let map = RefCell::new(PairMap::<u32>::default());
        for topic in ["b", "d", "f"] {
            map.borrow_mut().get_or_default(topic, "g");
        }
        let mut topics = walk(|last| {
            let (key, _value) = map
                .borrow()
                .after(last)
                .next()
                .map(|(key, value)| (key.clone(), *value))?;
            let topic = key.0.to_string();
            Some((key, [topic]))
        });
        assert_eq!(topics.next().unwrap(), "b");
        map.borrow_mut().remove("b", "g");
        map.borrow_mut().get_or_default("a", "g");
        assert_eq!(topics.collect::<Vec<_>>(), ["d", "f"]);
    }
}
