//! The topics of each broker group, with an index from each topic to its groups.
//!
//! Removing a group takes effect at once. Its entries stay in the index until [`TopicIndex::collect_garbage`] reaches
//! them, so every lookup confirms an index entry in the group's own table.

use protocol::body::route::{QueueData, QueueMapping};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::rc::Rc;

type GroupTopics = BTreeMap<Rc<str>, Hosted>;

/// The topics of all groups. The two tables share their names.
#[derive(Debug, Default)]
pub(super) struct TopicIndex {
    groups: BTreeMap<Rc<str>, GroupTopics>,
    /// The groups of each topic, sorted by name.
    hosts: BTreeMap<Rc<str>, Vec<Rc<str>>>,
    /// Removed groups, with their topics that are still in `hosts`.
    removed: VecDeque<(Rc<str>, GroupTopics)>,
}

/// One topic in one group.
#[derive(Debug)]
pub(super) struct Hosted {
    pub(super) queues: Queues,
    /// Set for a static topic.
    pub(super) mapping: Option<Box<QueueMapping>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Queues {
    pub(super) read: i32,
    pub(super) write: i32,
    pub(super) perm: i32,
    pub(super) flag: i32,
}

impl Queues {
    pub(super) fn data(self, broker_name: &str) -> QueueData {
        QueueData {
            broker_name: broker_name.to_owned(),
            perm: self.perm,
            read_queue_nums: self.read,
            topic_sys_flag: self.flag,
            write_queue_nums: self.write,
        }
    }
}

impl TopicIndex {
    /// The number of topics, including those that await garbage collection.
    pub(super) fn len(&self) -> usize {
        self.hosts.len()
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.hosts.contains_key(topic)
    }

    /// The groups that host a topic, sorted by name.
    pub(super) fn hosts<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = (&'a str, &'a Hosted)> {
        let groups = self.hosts.get(topic).into_iter().flatten();
        groups.filter_map(move |group| Some((&**group, self.groups.get(group)?.get(topic)?)))
    }

    /// The topics whose names are greater than `after`, including those that await garbage collection.
    pub(super) fn names_after(&self, after: &str) -> impl Iterator<Item = &Rc<str>> + use<'_> {
        let range = self.hosts.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        range.map(|(topic, _groups)| topic)
    }

    /// A group's first topic whose name is greater than `after`.
    pub(super) fn next_of_group(&self, group: &str, after: &str) -> Option<Rc<str>> {
        let topics = self.groups.get(group)?;
        let mut range = topics.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        range.next().map(|(topic, _hosted)| Rc::clone(topic))
    }

    pub(super) fn get_mut(&mut self, topic: &str, group: &str) -> Option<&mut Hosted> {
        self.groups.get_mut(group)?.get_mut(topic)
    }

    /// Adds a topic to a group, or replaces it.
    pub(super) fn insert(&mut self, topic: &str, group: &str, hosted: Hosted) {
        let (topic, group) = (shared_name(&self.hosts, topic), shared_name(&self.groups, group));
        let hosts = self
            .hosts
            .entry(Rc::clone(&topic))
            .or_insert_with(|| Vec::with_capacity(1));
        if let Err(place) = hosts.binary_search(&group) {
            hosts.insert(place, Rc::clone(&group));
        }
        self.groups.entry(group).or_default().insert(topic, hosted);
    }

    pub(super) fn remove(&mut self, topic: &str, group: &str) {
        if let Some(topics) = self.groups.get_mut(group) {
            topics.remove(topic);
        }
        if let Some(hosts) = self.hosts.get_mut(topic) {
            hosts.retain(|host| &**host != group);
            if hosts.is_empty() {
                self.hosts.remove(topic);
            }
        }
    }

    pub(super) fn count_of(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, BTreeMap::len)
    }

    /// Changes the permission of all topics of a group. Returns their number.
    pub(super) fn change_perm(&mut self, group: &str, change: impl Fn(i32) -> i32) -> usize {
        let Some(topics) = self.groups.get_mut(group) else {
            return 0;
        };
        for hosted in topics.values_mut() {
            hosted.queues.perm = change(hosted.queues.perm);
        }
        topics.len()
    }

    pub(super) fn remove_group(&mut self, group: &str) {
        self.removed.extend(self.groups.remove_entry(group));
    }

    /// Frees one topic of a removed group. Returns false if none is left.
    pub(super) fn collect_garbage(&mut self) -> bool {
        while let Some((group, topics)) = self.removed.front_mut() {
            let Some((topic, _hosted)) = topics.pop_first() else {
                self.removed.pop_front();
                continue;
            };
            let group = Rc::clone(group);
            // The group may have registered again.
            if self.get_mut(&topic, &group).is_none() {
                self.remove(&topic, &group);
            }
            return true;
        }
        false
    }
}

fn shared_name<T>(table: &BTreeMap<Rc<str>, T>, name: &str) -> Rc<str> {
    let known = table.get_key_value(name);
    known.map_or_else(|| Rc::from(name), |(name, _value)| Rc::clone(name))
}
