//! The changes for the next manifest. They have no effect until the [`crate::writer`] commits them.

use crate::state::State;
use runtime::TimeSlice;
use runtime::invariant::{self, Broken, require};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tiered::catalog::{Change, Class, Head, Object, QueueName, hull};
use tiered::queue::Queue;

pub(crate) struct Draft {
    state: Rc<State>,
    pub(crate) head: Head,
    /// Objects that are uploaded and verified.
    pub(crate) added: Vec<Arc<Object>>,
    pub(crate) removed: Vec<Arc<Object>>,
    /// The values of `reserve.time` to which a topic was shortened.
    pub(crate) shortened: BTreeSet<u32>,
    /// `None` removes the queue.
    queues: BTreeMap<QueueName, Option<Arc<Queue>>>,
}

impl Draft {
    pub(crate) fn new(state: &Rc<State>, head: Head) -> Draft {
        Draft {
            state: Rc::clone(state),
            head,
            added: Vec::new(),
            removed: Vec::new(),
            shortened: BTreeSet::new(),
            queues: BTreeMap::new(),
        }
    }

    /// Whether it changes nothing but the head.
    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty() && self.queues.is_empty()
    }

    /// A queue as it is after these changes.
    pub(crate) fn queue(&self, name: &QueueName) -> Option<Arc<Queue>> {
        match self.queues.get(name) {
            Some(changed) => changed.clone(),
            None => self.state.catalog.borrow().queues().get(name).cloned(),
        }
    }

    /// Sets a queue, or removes it if all its messages have expired.
    pub(crate) fn set_queue(&mut self, name: QueueName, queue: Queue) {
        let has_messages = !queue.positions().is_empty();
        self.queues.insert(name, has_messages.then(|| Arc::new(queue)));
    }

    /// Removes a deleted queue. Maintenance then removes its messages from the objects.
    pub(crate) fn delete_queue(&mut self, name: &QueueName) {
        if let Some(queue) = self.queue(name) {
            self.revise_later(&queue);
            self.queues.insert(name.clone(), None);
        }
    }

    pub(crate) fn delete_topic(&mut self, topic: &Arc<str>) {
        let changed = self
            .queues
            .range((Arc::clone(topic), 0)..=(Arc::clone(topic), u32::MAX));
        let mut names: Vec<QueueName> = changed.map(|(name, _)| name.clone()).collect();
        names.extend(
            self.state
                .catalog
                .borrow()
                .queues_of(topic)
                .map(|(name, _)| name.clone()),
        );
        names.iter().for_each(|name| self.delete_queue(name));
    }

    /// Applies a change of the topic's `reserve.time` to a queue. Returns whether there was one.
    pub(crate) fn reclassify(&mut self, name: &QueueName, queue: &mut Queue) -> bool {
        let hours = self.state.reserve_hours(name, queue);
        if self.state.retention(hours) < self.state.retention(queue.reserve_hours) {
            self.shortened.insert(hours);
        }
        let has_changed = std::mem::replace(&mut queue.reserve_hours, hours) != hours;
        if has_changed {
            self.revise_later(queue);
        }
        has_changed
    }

    /// Removes an object whose queues are unknown. Every queue for which `age` is enough expires up to it.
    pub(crate) async fn remove_unreadable(&mut self, object: &Arc<Object>, age: Option<Duration>) {
        let (state, mut slice) = (Rc::clone(&self.state), TimeSlice::start());
        for entry in state.entries() {
            if let Change::Queue(name, _) = entry
                && let Some(queue) = self.queue(&name)
                && queue.min.position < object.positions.end
                && age >= Some(state.retention(state.reserve_hours(&name, &queue)))
            {
                let mut queue = Arc::unwrap_or_clone(queue);
                queue.min.position = object.positions.end;
                self.set_queue(name, queue);
            }
            slice.step().await;
        }
        self.removed.push(Arc::clone(object));
    }

    fn revise_later(&mut self, queue: &Queue) {
        self.head.to_revise = hull(self.head.to_revise.take(), Some(queue.positions()));
    }

    /// What every manifest must keep, since its commit lets retention delete segments and objects.
    pub(crate) fn invariants(&self, before: &Head) -> Result<(), Broken> {
        let (catalog, log_end) = (self.state.catalog.borrow(), self.state.shard.engine.end_position());
        let is_listed = |object: &Arc<Object>| catalog.objects().contains_key(&object.key());
        let snapshots =
            |objects: &[Arc<Object>]| objects.iter().filter(|object| object.class == Class::Snapshot).count();
        require("the prefix keeps its store", self.head.store == before.store)?;
        require(
            "the upload stays within the log",
            self.head.uploaded <= log_end.max(before.uploaded),
        )?;
        require("an added object is new", !self.added.iter().any(is_listed))?;
        require("a removed object is listed", self.removed.iter().all(is_listed))?;
        require(
            "the last snapshot stays",
            snapshots(&self.removed) < catalog.of_class(Class::Snapshot).count().max(1),
        )?;
        // A draft can have so many queues that this would stall a real core.
        invariant::check_in_simulation(|| {
            let mut kept = self.changed_queues().filter_map(|(old, new)| Some((old, new?)));
            require(
                "the bounds of a queue never go back",
                kept.all(|(old, new)| {
                    old.since != new.since || new.end() >= old.end() && new.min.queue_offset >= old.min.queue_offset
                }),
            )
        });
        Ok(())
    }

    /// The listed queues that this draft changes or removes, before and after.
    pub(crate) fn changed_queues(&self) -> impl Iterator<Item = (Arc<Queue>, Option<&Queue>)> {
        let listed = |name| self.state.catalog.borrow().queues().get(name).cloned();
        self.queues
            .iter()
            .filter_map(move |(name, new)| Some((listed(name)?, new.as_deref())))
    }

    /// The changes, in an order in which every queue always finds its objects.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change> {
        let queues = self.queues.iter().map(|(name, queue)| match queue {
            Some(queue) => Change::Queue(name.clone(), Arc::clone(queue)),
            None => Change::QueueRemoved(name.clone()),
        });
        let removed = self.removed.iter().map(|object| Change::ObjectRemoved(object.key()));
        self.added
            .iter()
            .cloned()
            .map(Change::Object)
            .chain(queues)
            .chain(removed)
    }
}
