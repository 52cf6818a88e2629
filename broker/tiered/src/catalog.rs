//! The catalog of a shard: its objects, its queues, and how far its log is uploaded.
//!
//! Every [`Change`] sets or removes one entry as a whole, so applying changes again in order has the same result.

use crate::pages::Table;
use crate::queue::Queue;
use crate::retention::Retention;
use engine::{Position, StoreIdentity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

pub use crate::object_key::{Class, ObjectId, ObjectKey};

/// A topic and a queue id.
pub type QueueName = (Arc<str>, u32);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    pub id: ObjectId,
    pub class: Class,
    /// The part of the log that it covers. A snapshot is exact once the changes in this range are applied to it.
    pub positions: Range<Position>,
    pub oldest_ms: i64,
    pub newest_ms: i64,
    pub size: u64,
    /// For messages: the runs of each queue, and the blocks by key and position.
    pub(crate) runs: Table,
    pub(crate) lookups: Table,
    /// For a snapshot: the start of the local log when it was taken.
    pub log_start: Position,
}

/// The state of a shard's upload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The last manifest; 0 before the first.
    pub manifest: u64,
    pub store: Store,
    pub epoch: u32,
    /// The log is uploaded up to this position. `chain` is the checksum of the seal before it.
    pub uploaded: Position,
    pub chain: Option<u32>,
    /// The bucket has everything that this shard stored before this time.
    pub uploaded_ms: i64,
    /// The same for all shards. A restore ignores later progress, which may depend on a message that it lacks.
    pub settled_ms: i64,
    /// Metadata records below this position may be missing from the bucket, so an older snapshot must be replaced.
    pub complete_from: Position,
    pub restores: u32,
    /// The parts of the log whose objects may hold deleted queues, or queues of another class: one that awaits the next
    /// maintenance pass, and one that a pass has begun.
    pub to_revise: Option<Range<Position>>,
    pub in_revision: Option<Range<Position>>,
    /// `None` if 0.2.0 wrote the head, or nothing is uploaded yet.
    #[serde(skip)]
    pub retention: Option<Box<Retention>>,
}

/// The store that owns a prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    pub id: u64,
    pub format: u32,
    pub shards: u8,
    pub segment_size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    Head(Head),
    Object(Arc<Object>),
    ObjectRemoved(ObjectKey),
    Queue(QueueName, Arc<Queue>),
    QueueRemoved(QueueName),
}

#[derive(Clone, Debug, Default)]
pub struct Catalog {
    head: Option<Head>,
    objects: BTreeMap<ObjectKey, Arc<Object>>,
    queues: BTreeMap<QueueName, Arc<Queue>>,
    /// The longest range of positions that an object of each class has had, which bounds a search by position.
    spans: BTreeMap<Class, u64>,
    bytes: u64,
}

impl Catalog {
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Head(head) => self.head = Some(head),
            Change::Object(object) => {
                let span = self.spans.entry(object.class).or_default();
                *span = object.positions.end.bytes_after(object.positions.start).max(*span);
                self.bytes = self.bytes.saturating_add(object.size);
                let replaced = self.objects.insert(object.key(), object);
                self.subtract(replaced);
            }
            Change::ObjectRemoved(key) => {
                let removed = self.objects.remove(&key);
                self.subtract(removed);
            }
            Change::Queue(name, queue) => drop(self.queues.insert(name, queue)),
            Change::QueueRemoved(name) => drop(self.queues.remove(&name)),
        }
    }

    fn subtract(&mut self, object: Option<Arc<Object>>) {
        self.bytes = self.bytes.saturating_sub(object.map_or(0, |object| object.size));
    }

    /// `None` if the shard has never used tiered storage.
    #[must_use]
    pub fn head(&self) -> Option<&Head> {
        self.head.as_ref()
    }

    pub(crate) fn head_mut(&mut self) -> Option<&mut Head> {
        self.head.as_mut()
    }

    /// The total size of the objects.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    #[must_use]
    pub fn objects(&self) -> &BTreeMap<ObjectKey, Arc<Object>> {
        &self.objects
    }

    #[must_use]
    pub fn queues(&self) -> &BTreeMap<QueueName, Arc<Queue>> {
        &self.queues
    }

    pub fn queues_of(&self, topic: &Arc<str>) -> impl Iterator<Item = (&QueueName, &Arc<Queue>)> {
        self.queues
            .range((Arc::clone(topic), 0)..=(Arc::clone(topic), u32::MAX))
    }

    /// The classes that have had objects.
    pub fn classes(&self) -> impl Iterator<Item = Class> {
        self.spans.keys().copied()
    }

    /// The objects of a class, in the order of the log.
    pub fn of_class(&self, class: Class) -> impl DoubleEndedIterator<Item = &Arc<Object>> {
        self.overlapping(class, Position::ZERO..Position::MAX)
    }

    /// The objects of a class that cover any of these positions, in the order of the log.
    pub fn overlapping(
        &self,
        class: Class,
        positions: Range<Position>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Object>> {
        let span = self.spans.get(&class).copied().unwrap_or(0);
        let key = |position| (class, position, ObjectId::default());
        let from = positions.start.saturating_sub(span);
        let candidates = self.objects.range(key(from)..key(positions.end.max(from)));
        candidates
            .map(|(_key, object)| object)
            .filter(move |object| object.positions.end > positions.start)
    }

    /// Like [`Catalog::overlapping`], for all tiered classes.
    #[must_use]
    pub fn tiered_objects(&self, positions: &Range<Position>) -> Vec<Arc<Object>> {
        let classes = self.classes().filter(|class| matches!(class, Class::Tiered(_)));
        let objects = classes.flat_map(|class| self.overlapping(class, positions.clone()));
        let mut objects: Vec<Arc<Object>> = objects.cloned().collect();
        objects.sort_by_key(|object| object.positions.start);
        objects
    }

    /// The entry after `previous`, as the change that sets it: first the objects, then the queues. The catalog may
    /// change between two calls.
    #[must_use]
    pub fn entry_after(&self, previous: Option<&Change>) -> Option<Change> {
        let object = |after| self.objects.range((after, Bound::Unbounded)).next();
        let object = |after| object(after).map(|(_key, object)| Change::Object(Arc::clone(object)));
        let queue = |after: Bound<&QueueName>| {
            let (name, queue) = self.queues.range((after, Bound::Unbounded)).next()?;
            Some(Change::Queue(name.clone(), Arc::clone(queue)))
        };
        match previous {
            Some(Change::Queue(name, _)) => queue(Bound::Excluded(name)),
            Some(Change::Object(last)) => object(Bound::Excluded(last.key())).or_else(|| queue(Bound::Unbounded)),
            _ => object(Bound::Unbounded).or_else(|| queue(Bound::Unbounded)),
        }
    }

    /// All entries except the head.
    pub fn entries(&self) -> impl Iterator<Item = Change> {
        std::iter::successors(self.entry_after(None), |last| self.entry_after(Some(last)))
    }
}

impl Object {
    /// An object without index tables.
    pub(crate) fn plain(
        id: ObjectId,
        class: Class,
        positions: Range<Position>,
        times_ms: (i64, i64),
        size: usize,
    ) -> Object {
        Object {
            id,
            class,
            positions,
            oldest_ms: times_ms.0,
            newest_ms: times_ms.1,
            size: size as u64,
            runs: Table::default(),
            lookups: Table::default(),
            log_start: Position::ZERO,
        }
    }

    #[must_use]
    pub fn key(&self) -> ObjectKey {
        (self.class, self.positions.start, self.id)
    }
}

impl From<StoreIdentity> for Store {
    fn from(identity: StoreIdentity) -> Store {
        Store {
            id: identity.store_id,
            format: identity.format,
            shards: identity.shards,
            segment_size: identity.segment_size,
        }
    }
}

/// The smallest range that contains both.
#[must_use]
pub fn hull(one: Option<Range<Position>>, other: Option<Range<Position>>) -> Option<Range<Position>> {
    one.into_iter()
        .chain(other)
        .reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
}
