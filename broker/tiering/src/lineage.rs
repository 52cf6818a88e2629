//! Compares the catalog in the bucket with this log. It changes neither.

use crate::Error;
use crate::error::Refusal;
use crate::state::State;
use engine::{LogPosition, Position};
use protocol::message::record::RecordView;
use runtime::TimeSlice;
use std::sync::Arc;
use tiered::catalog::{Catalog, Change, Class, Head, Object};
use tiered::prefix::Prefix;
use tiered::queue::Queue;

pub(crate) struct Lineage<'a> {
    state: &'a State,
    prefix: &'a Prefix,
    loaded: &'a Catalog,
    /// The heads in the bucket and in the log.
    pub(crate) head: Head,
    pub(crate) logged: Head,
}

impl<'a> Lineage<'a> {
    pub(crate) fn new(state: &'a State, prefix: &'a Prefix, loaded: &'a Catalog) -> Lineage<'a> {
        Lineage {
            state,
            prefix,
            loaded,
            head: loaded.head().cloned().expect("a loaded catalog has a head"),
            logged: state.catalog.borrow().head().cloned().unwrap_or_default(),
        }
    }

    /// Why this master needs a takeover; `None` if it may write.
    ///
    /// # Errors
    /// A takeover would not help, or the log cannot be read.
    pub(crate) async fn obstacle(&self) -> Result<Option<&'static str>, Error> {
        const COPY: &str = "this store is a copy or a restored backup";
        let Lineage {
            state, head, logged, ..
        } = self;
        let (own_id, own_epoch) = (state.shard.engine.store().store_id, state.shard.engine.epoch());
        // An election shows that the original is not the master. A restored backup is elected in another group.
        let is_elected = state.shard.context.in_sync().is_some() && logged.store.id == own_id;
        if state.is_copy() && (!is_elected || head.epoch > own_epoch) {
            return Ok(Some(COPY));
        }
        head.check_owner(self.prefix, own_id)?;
        let has_history = logged.manifest > 0 || logged.restores > 0;
        if has_history && head.restores != logged.restores {
            return Ok(Some("a copy has taken over, or this store has used another prefix"));
        }
        if head.manifest < logged.manifest {
            return Err(self.missing_manifest());
        }
        if head.epoch > own_epoch {
            return Err(Error::Deposed {
                bucket: head.epoch,
                own: own_epoch,
            });
        }
        let continues = self.log_continues(true).await?;
        Ok((!continues).then_some("this log is shorter or differs from the uploaded one"))
    }

    /// The changes with which this log can continue the bucket. They remove no message.
    ///
    /// # Errors
    /// There are none, or the log cannot be read.
    pub(crate) async fn takeover(&self) -> Result<Vec<Change>, Error> {
        let Lineage { state, logged, .. } = self;
        let mut head = Head {
            store: state.shard.engine.store().into(),
            // Replicas of the previous owner then need a takeover themselves.
            restores: self.head.restores.max(logged.restores) + 1,
            ..self.head.clone()
        };
        let is_related = self.is_descendant().await;
        if self.log_continues(is_related).await? {
            return Ok(vec![Change::Head(head)]);
        }
        let common = if is_related { self.common_end().await? } else { None };
        let Some((position, chain)) = common else {
            self.head.check_owner(self.prefix, logged.store.id)?;
            if self.head.manifest < logged.manifest && self.is_same_owner() {
                return Err(self.missing_manifest());
            }
            let (name, uploaded) = (self.prefix.url(""), self.head.uploaded);
            return Err(Refusal::Diverged { name, uploaded }.into());
        };
        self.check_reserve_times().await?;
        (head.uploaded, head.chain, head.complete_from) = (position, chain, position);
        (head.uploaded_ms, head.settled_ms) = (logged.uploaded_ms, logged.settled_ms);
        // They describe the other log. The first upload replaces them with a snapshot.
        let tables = self
            .loaded
            .of_class(Class::Snapshot)
            .chain(self.loaded.of_class(Class::Changes));
        let removals = tables.map(|object| Change::ObjectRemoved(object.key()));
        Ok(removals.chain([Change::Head(head)]).collect())
    }

    /// Whether no restore or takeover lies between the two catalogs.
    pub(crate) fn is_same_owner(&self) -> bool {
        (self.head.store.id, self.head.restores) == (self.logged.store.id, self.logged.restores)
    }

    /// Whether the bucket's catalog is the logged one, or a later version of it.
    pub(crate) async fn is_descendant(&self) -> bool {
        if self.head.manifest < self.logged.manifest || self.head.restores < self.logged.restores {
            return false;
        }
        let is_shared = |entry| {
            let logged = self.state.catalog.borrow();
            match entry {
                Change::Object(object) => logged.objects().contains_key(&Object::key(&object)),
                Change::Queue(name, queue) => logged.queues().get(&name).is_some_and(|own| is_same_queue(own, &queue)),
                _ => false,
            }
        };
        self.is_same_owner() || any(self.loaded.entries(), is_shared).await
    }

    /// Whether this log contains the uploaded one. If it no longer has the seal to compare, it must have received that
    /// position from the master that uploaded it.
    async fn log_continues(&self, is_related: bool) -> Result<bool, Error> {
        let Lineage { head, logged, .. } = self;
        let engine = &self.state.shard.engine;
        let chain = engine.chain_at(head.uploaded).await?;
        let (start, end) = (engine.log_start(), engine.committed_position());
        let is_unknown =
            head.chain.is_none() || head.uploaded < start || chain.is_none() && !engine.damage().is_empty();
        if !is_unknown {
            return Ok(chain == head.chain);
        }
        let is_of_unknown_master = |object: &Arc<Object>| logged.manifest > 0 && object.id.term > logged.manifest;
        Ok(is_related
            && head.uploaded <= end.min(self.inherited_end())
            && !any(self.loaded.objects().values(), is_of_unknown_master).await)
    }

    fn inherited_end(&self) -> Position {
        self.state
            .provenance()
            .map_or(Position::MAX, |provenance| provenance.inherited_end)
    }

    /// A position of both logs, with its chain, after which the bucket has no message.
    async fn common_end(&self) -> Result<Option<(Position, Option<u32>)>, Error> {
        let (engine, logged) = (&self.state.shard.engine, &self.logged);
        let known = (logged.uploaded <= self.inherited_end()).then_some((logged.uploaded, logged.chain));
        let objects = self.loaded.objects().values();
        let messages = objects.filter(|object| matches!(object.class, Class::Local | Class::Tiered(_)));
        let Some(newest) = messages.max_by_key(|object| object.positions.end) else {
            return Ok(known);
        };
        let position = newest.positions.end.saturating_sub(1);
        if position < logged.uploaded && self.is_same_owner() {
            return Ok(known);
        }
        if position >= engine.committed_position().min(self.inherited_end()) {
            return Ok(None);
        }
        let record = engine.unchecked().record_at(engine.physical_offset(position)).await?;
        let stored_ms = record.and_then(|record| RecordView::decode(&record).ok().map(|view| view.store_timestamp));
        if stored_ms != Some(newest.newest_ms) {
            return Ok(None);
        }
        if position < logged.uploaded {
            return Ok(known);
        }
        let end = self.end_of_batch(position).await?;
        Ok(end.map(|end| (end.position, Some(end.chain))))
    }

    /// The end of the batch that contains a position after the logged upload.
    async fn end_of_batch(&self, position: Position) -> Result<Option<LogPosition>, Error> {
        let engine = &self.state.shard.engine;
        let from = self.logged.uploaded.max(engine.log_start());
        let mut begins = engine.batch_begins(from, position + 1).await?.into_iter();
        let Some(begin) = begins.rfind(|begin| begin.position <= position) else {
            return Ok(None);
        };
        let read = engine.unchecked().batches_from(begin.position, 1).await?;
        let next = read.last().map_or(position, |(_bytes, next)| *next);
        let begins = engine.batch_begins(begin.position, next + 1).await?;
        Ok(begins.into_iter().find(|begin| begin.position > position))
    }

    /// An outdated `reserve.time` in this store would look like an operator's change.
    async fn check_reserve_times(&self) -> Result<(), Refusal> {
        let (state, mut slice) = (self.state, TimeSlice::start());
        for (name, queue) in self.loaded.queues() {
            let hours = queue.reserve_hours;
            let logged = state.catalog.borrow().queues().get(name).map(|own| own.reserve_hours);
            if logged != Some(hours) && state.reserve_hours(name, queue) != hours {
                let topic = name.0.to_string();
                return Err(Refusal::ReserveTime { topic, hours });
            }
            slice.step().await;
        }
        Ok(())
    }

    fn missing_manifest(&self) -> Error {
        let (name, number) = (self.prefix.url(""), self.logged.manifest);
        tiered::Error::MissingManifest { name, number }.into()
    }
}

/// Whether two queues began with the same message.
pub(crate) fn is_same_queue(one: &Queue, other: &Queue) -> bool {
    let first = |queue: &Queue| (queue.since, queue.roots.first().map(|root| (root.first, root.first_ms)));
    first(one) == first(other)
}

/// Searches in time slices.
async fn any<T>(items: impl Iterator<Item = T>, matches: impl Fn(T) -> bool) -> bool {
    let mut slice = TimeSlice::start();
    for item in items {
        if matches(item) {
            return true;
        }
        slice.step().await;
    }
    false
}
