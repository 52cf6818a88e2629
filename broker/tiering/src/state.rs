//! A shard's copy of the catalog, and what uploads and reads both need to interpret it.

use crate::error::Refusal;
use crate::provenance::Provenance;
use crate::report::{Counters, TopicCounters};
use crate::shared::Shared;
use config::settings::Settings;
use engine::Position;
use protocol::model::names::LMQ_PREFIX;
use runtime::Instant;
use runtime::sync::Notify;
use shard::core_shard::CoreShard;
use shard::feature::Watermark;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tiered::catalog::{Catalog, Change, Class, Head, Object, ObjectKey, QueueName};
use tiered::queue::Queue;
use tiered::record::Record;
use tiered::retention::Retention;

const OBJECT_BYTES_DEFAULT: u64 = 64 << 20;
const OBJECT_BYTES_MIN: u64 = 4 << 10;
/// With its tables, an object must stay below 4 GiB.
const OBJECT_BYTES_MAX: u64 = 256 << 20;
/// More damaged objects than this are not tracked. `mqstore tiered verify` lists all.
const DAMAGED_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) shard: Rc<CoreShard>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) catalog: RefCell<Catalog>,
    /// The last one in the log. Read it with [`State::provenance`].
    pub(crate) provenance: Cell<Option<Provenance>>,
    pub(crate) watermark: Watermark,
    pub(crate) status: RefCell<Status>,
    /// The settings before any runtime update.
    pub(crate) started_with: Settings,
    /// See [`crate::retention`].
    pub(crate) identity: OnceCell<String>,
    /// See [`tiered::retention::Master::was_slave`].
    pub(crate) was_slave: Cell<bool>,
    /// The topics that lacked the `reserve.time` of their queues when this master began.
    pub(crate) undeclared: RefCell<BTreeSet<Arc<str>>>,
    /// The bucket has refused a write for lack of space, and the upload has not caught up since. Deletion records then
    /// apply before the upload reaches them.
    pub(crate) was_bucket_full: Cell<bool>,
    /// The manifest of a catalog that [`crate::full_slave`] has loaded, until a checkpoint has it.
    pub(crate) unsaved_manifest: Cell<Option<u64>>,
    /// Retention needs the rest of the log uploaded now.
    pub(crate) is_flush_wanted: Cell<bool>,
    /// See [`crate::slave_check`].
    pub(crate) is_check_started: Cell<bool>,
    /// Wakes the master's task.
    pub(crate) wake: Notify,
    pub(crate) committed: Notify,
    /// Ends the task's pause after a failure, for a takeover.
    pub(crate) granted: Notify,
}

/// A place in the log before which nothing is left to upload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UploadPoint {
    pub(crate) position: Position,
    /// The checksum of the seal before it, if that is known.
    pub(crate) chain: Option<u32>,
    pub(crate) time_ms: i64,
}

impl UploadPoint {
    pub(crate) fn of(head: &Head) -> UploadPoint {
        UploadPoint {
            position: head.uploaded,
            chain: head.chain,
            time_ms: head.uploaded_ms,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    /// `None` unless this master has taken the bucket over.
    pub(crate) scanned: Option<UploadPoint>,
    pub(crate) upload_error: Option<String>,
    pub(crate) maintenance_error: Option<String>,
    /// On a slave: why it cannot reach the bucket.
    pub(crate) check_error: Option<String>,
    /// The last object that a read did not find, if another broker may have replaced it.
    pub(crate) missing: Option<(ObjectKey, (Instant, tiered::Error))>,
    /// The last read, if it failed because the bucket was unavailable.
    pub(crate) read_error: Option<(Instant, tiered::Error)>,
    /// Each damaged object, with the position of the part that failed.
    pub(crate) damaged: BTreeMap<ObjectKey, (u32, String)>,
    pub(crate) dropped_bytes: u64,
    pub(crate) left_behind_bytes: u64,
    /// Why this master only reads the bucket, as of this manifest.
    pub(crate) refused: Option<(u64, Refusal)>,
    /// An operator is waiting for a takeover.
    pub(crate) is_granted: bool,
    pub(crate) counters: Counters,
}

impl State {
    pub(crate) fn apply(&self, record: Record) {
        if matches!(record, Record::Reset(_)) {
            self.provenance.set(None);
        }
        record.apply_to(&mut self.catalog.borrow_mut());
        if let Some(position) = self.needed_from() {
            self.watermark.lower(&self.shard.engine, position);
        }
    }

    /// The entries of the catalog, without a borrow between two of them.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Change> {
        let after = |previous: Option<&Change>| self.catalog.borrow().entry_after(previous);
        std::iter::successors(after(None), move |previous| after(Some(previous)))
    }

    pub(crate) fn provenance(&self) -> Option<Provenance> {
        let manifest = self.catalog.borrow().head()?.manifest;
        self.provenance
            .get()
            .filter(|provenance| provenance.manifest == manifest)
    }

    /// Whether the catalog was written for the original of this store. A restored backup has a new store id.
    pub(crate) fn is_copy(&self) -> bool {
        let owner = self.catalog.borrow().head().map(|head| head.store.id);
        owner.is_some_and(|owner| owner != self.shard.engine.store().store_id)
            || self.provenance().is_some_and(|provenance| provenance.is_copy)
    }

    /// The position from which retention must keep the log.
    pub(crate) fn needed_from(&self) -> Option<Position> {
        let is_beginning = self.shared.is_on() && !self.shard.context.is_slave();
        let uploaded = self.catalog.borrow().head().map(|head| head.uploaded);
        let uploaded = uploaded
            .or(is_beginning.then_some(Position::ZERO))
            .filter(|_| !self.shared.is_given_up())?;
        Some(uploaded.max(self.log_start()))
    }

    /// The position of the oldest byte in the local log.
    pub(crate) fn log_start(&self) -> Position {
        self.shard.engine.log_start()
    }

    /// Whether the bucket may have messages that the catalog does not list, so that it cannot show that a message has
    /// expired. A slave receives the catalog from its master, and a master loads it when it takes the bucket over.
    pub(crate) fn lacks_catalog(&self) -> bool {
        self.shard.engine.lacks_metadata()
            && self.shared.has_bucket()
            && self.log_start() > Position::ZERO
            && self.status.borrow().scanned.is_none()
    }

    /// Call this before a lookup in the catalog whose result a client receives.
    pub(crate) fn check_catalog(&self) -> Result<(), tiered::Error> {
        if !self.lacks_catalog() {
            return Ok(());
        }
        let source = if self.shard.context.is_slave() {
            "its master"
        } else {
            "the bucket"
        };
        let error = tiered::Error::Request {
            action: "read",
            name: "the catalog".to_owned(),
            cause: runtime::objects::Error::Unavailable(format!("this broker has not loaded it from {source} yet")),
        };
        self.status.borrow_mut().read_error = Some((Instant::now(), error.clone()));
        Err(error)
    }

    /// The tiered part of a queue, unless the queue has been deleted since.
    pub(crate) fn live_queue(&self, name: &QueueName) -> Option<Arc<Queue>> {
        let queue = self.catalog.borrow().queues().get(name).cloned();
        queue.filter(|queue| !self.is_deleted(name, queue, Position::MAX))
    }

    /// Whether a queue was deleted after its last upload and before position `below`.
    pub(crate) fn is_deleted(&self, name: &QueueName, queue: &Queue, below: Position) -> bool {
        queue.is_deleted || (queue.last.position + 1..below).contains(&self.shard.engine.deleted_at(&name.0, name.1))
    }

    /// The class for a topic's messages; `None` if the topic does not exist.
    pub(crate) fn class_of(&self, topic: &str) -> Option<Class> {
        if protocol::model::names::is_internal_topic(topic) || topic.starts_with(LMQ_PREFIX) {
            return Some(Class::Local);
        }
        let topic = self.shard.context.tables.borrow().topic(topic)?;
        Some(if topic.is_compacted {
            Class::Local
        } else {
            Class::Tiered(topic.reserve_hours)
        })
    }

    /// The `reserve.time` that applies to a queue now. A failover can undo the deletion of its topic, so it then keeps
    /// the previous one.
    pub(crate) fn reserve_hours(&self, name: &QueueName, queue: &Queue) -> u32 {
        match self.class_of(&name.0) {
            Some(Class::Tiered(0))
                if self.undeclared.borrow().contains(&name.0)
                    && self.retention(0) <= self.retention(queue.reserve_hours) =>
            {
                queue.reserve_hours
            }
            Some(Class::Tiered(hours)) if !self.is_deleted(name, queue, Position::MAX) => {
                if hours > 0 {
                    self.undeclared.borrow_mut().remove(&name.0);
                }
                hours
            }
            _ => queue.reserve_hours,
        }
    }

    pub(crate) fn recorded_retention(&self) -> Option<Retention> {
        self.catalog.borrow().head()?.retention.as_deref().cloned()
    }

    /// The age at which messages with this `reserve.time` expire. Without a recorded retention, they never do.
    pub(crate) fn retention(&self, reserve_hours: u32) -> Duration {
        let catalog = self.catalog.borrow();
        let recorded = catalog.head().and_then(|head| head.retention.as_ref());
        let hours = match (recorded.filter(|recorded| recorded.deletes), reserve_hours) {
            (None, _) => u64::MAX,
            (Some(recorded), 0) => recorded.hours,
            (Some(_), hours) => hours.into(),
        };
        Duration::from_secs(hours.saturating_mul(3600))
    }

    /// The size of a full object.
    pub(crate) fn object_bytes(&self) -> u64 {
        let bytes = match self.shard.context.settings().config.tiered_store_group_commit_size {
            0 => OBJECT_BYTES_DEFAULT.min(self.shared.memory / 64),
            chosen => chosen,
        };
        bytes.clamp(OBJECT_BYTES_MIN, OBJECT_BYTES_MAX)
    }

    /// Counts messages, unless their topic has been deleted.
    pub(crate) fn count(&self, topic: &Arc<str>, add: impl FnOnce(&mut TopicCounters)) {
        if self.class_of(topic).is_some() {
            add(self
                .status
                .borrow_mut()
                .counters
                .topics
                .entry(Arc::clone(topic))
                .or_default());
        }
    }

    pub(crate) fn has(&self, object: &Object) -> bool {
        self.catalog.borrow().objects().contains_key(&object.key())
    }

    /// Reports a corrupt or missing object, once.
    pub(crate) fn note_damage(&self, object: &Object, at: u32, error: &tiered::Error) {
        let (shard, mut status) = (self.shard.id.get(), self.status.borrow_mut());
        // Only a master that has taken over the bucket knows that no other has replaced the object.
        let may_be_replaced = error.is_missing() && (status.scanned.is_none() || status.refused.is_some());
        if may_be_replaced {
            status.missing = Some((object.key(), (Instant::now(), error.clone())));
        }
        let damaged = &mut status.damaged;
        damaged.retain(|key, _| self.catalog.borrow().objects().contains_key(key));
        if self.has(object) && !may_be_replaced && damaged.len() < DAMAGED_MAX && !damaged.contains_key(&object.key()) {
            tracing::error!(shard, %error, "an object of tiered storage is corrupt or missing");
            damaged.insert(object.key(), (at, error.to_string()));
        }
    }
}
