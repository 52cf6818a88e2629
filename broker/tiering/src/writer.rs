//! The right to change a shard's prefix.
//!
//! The manifests are the truth, and the catalog in the log is a copy that may lag behind them. A new writer therefore
//! loads the manifests, fences the previous writer with one of its own, and logs the difference. A change is committed
//! in the bucket first, then logged, and only then acted on.

use crate::Error;
use crate::draft::Draft;
use crate::state::State;
use bytes::Bytes;
use engine::Position;
use metadata::meta::Meta;
use runtime::TimeSlice;
use runtime::sync::join_all;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tiered::catalog::{Catalog, Change, Head, Object, ObjectId};
use tiered::manifests::{self, Chain};
use tiered::prefix::Prefix;
use tiered::record::{Record, next_chunk};

const APPEND_PAUSE: Duration = Duration::from_millis(20);
/// The interval and the limit of a wait for the replicas.
const REPLICA_POLL: Duration = Duration::from_millis(10);
const REPLICA_WAIT: Duration = Duration::from_secs(5);
const DELETIONS_AT_ONCE: usize = 16;

pub(crate) struct Writer {
    pub(crate) state: Rc<State>,
    pub(crate) prefix: Prefix,
    /// `None` after a commit with an unknown outcome. The writer must then be opened again.
    chain: Option<Chain>,
    /// The last id that was used.
    last_id: ObjectId,
    /// The position after the record of its first manifest.
    opened_at: Position,
}

impl Writer {
    /// Call this only through [`crate::ownership`].
    pub(crate) async fn open(
        state: &Rc<State>,
        prefix: Prefix,
        loaded: &Catalog,
        mut chain: Chain,
    ) -> Result<Writer, Error> {
        let engine = &state.shard.engine;
        let mut head = loaded.head().cloned().expect("a loaded catalog has a head");
        // A master that was deposed without knowing it gets no acknowledgement, and so does not fence its successor.
        append(state, Record::Entries(Vec::new())).await;
        if !await_safe(state, engine.end_position()).await {
            return Err(Error::Waiting("the slaves"));
        }
        (head.manifest, head.epoch) = (chain.newest + 1, engine.epoch());
        let entries = if chain.needs_full() {
            collect(loaded.entries()).await
        } else {
            Vec::new()
        };
        chain.commit(&prefix, &head, entries, true).await?;
        let logged = state.catalog.borrow().head().map_or(0, |head| head.manifest);
        if head.manifest <= logged {
            // The log has followed another prefix, and ignores the numbers that it has passed.
            (chain, head.manifest) = (Chain::broken(logged), logged + 1);
            chain
                .commit(&prefix, &head, collect(loaded.entries()).await, false)
                .await?;
        }
        let difference = collect(difference(state, loaded)).await;
        log(state, &head, difference.into_iter().flatten()).await;
        tracing::info!(
            shard = prefix.shard(),
            prefix = prefix.url(""),
            manifest = head.manifest,
            "uploading to tiered storage"
        );
        runtime::mark!("bucket taken over");
        Ok(Writer {
            state: Rc::clone(state),
            prefix,
            chain: Some(chain),
            opened_at: engine.end_position(),
            last_id: ObjectId {
                term: head.manifest,
                number: 0,
                store_id: head.store.id,
                epoch: head.epoch,
            },
        })
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.chain.is_some()
    }

    pub(crate) fn head(&self) -> Head {
        let head = self.state.catalog.borrow().head().cloned();
        head.expect("an open writer has logged a head")
    }

    pub(crate) fn next_id(&mut self) -> ObjectId {
        self.last_id.number += 1;
        self.last_id
    }

    /// Whether this writer or an earlier one wrote the object. If the catalog lacks it, no later one can list it.
    /// After a commit with an unknown outcome, a manifest may list objects that the catalog lacks. An object of a later
    /// writer may still be waiting for its manifest.
    pub(crate) fn may_delete_unlisted(&self, id: ObjectId) -> bool {
        self.is_valid() && id.term <= self.last_id.term
    }

    pub(crate) async fn commit(&mut self, mut draft: Draft) -> Result<(), Error> {
        let state = &self.state;
        // The next master must know of every writer that has uploaded its log.
        if !await_safe(state, self.opened_at).await {
            return Err(Error::Waiting("the slaves"));
        }
        let mut chain = self.chain.take().ok_or(Error::Waiting("the manifests"))?;
        let before = self.head();
        assert!(
            draft.head.uploaded >= before.uploaded,
            "the upload would go back from {before:?}"
        );
        runtime::invariant::check(draft.invariants(&before))?;
        draft.head.manifest = chain.newest + 1;
        let mut changes = if chain.needs_full() {
            collect(state.entries()).await
        } else {
            Vec::new()
        };
        changes.extend(collect(draft.changes()).await);
        chain.commit(&self.prefix, &draft.head, changes, false).await?;
        // This record releases the uploaded segments. If it came before the manifest, retention could delete messages
        // that the bucket does not list.
        log(state, &draft.head, draft.changes()).await;
        self.chain = Some(chain);
        state.committed.notify_waiters();
        // Objects are deleted last. A crash then leaves only unlisted objects, which maintenance deletes, and never a
        // manifest that lists missing ones.
        if !draft.removed.is_empty() {
            // A slave that does not know of the removal fails to read, and its consumer retries.
            state.shard.await_slaves(state.shard.engine.end_position()).await;
            let ids: Vec<ObjectId> = draft.removed.iter().map(|object| object.id).collect();
            let _maintenance_retries = self.delete(&ids).await;
        }
        Ok(())
    }

    pub(crate) async fn delete(&self, ids: &[ObjectId]) -> Result<(), tiered::Error> {
        for ids in ids.chunks(DELETIONS_AT_ONCE) {
            let deletions = ids
                .iter()
                .map(async |id| self.prefix.delete(&Prefix::object_name(*id)).await);
            join_all(deletions).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}

/// Encodes an object off the core, uploads it and verifies it.
pub(crate) async fn store(
    prefix: &Prefix,
    encode: impl FnOnce() -> (Object, Bytes) + Send + 'static,
) -> Result<Arc<Object>, tiered::Error> {
    let (object, bytes) = runtime::low_priority::run(encode).await;
    prefix.upload(object.id, bytes).await?;
    Ok(Arc::new(object))
}

/// Loads the catalog from the bucket. For an unused prefix, or for corrupt manifests of which the log has a complete
/// copy, returns the copy.
pub(crate) async fn load(state: &State, prefix: &Prefix) -> Result<(Catalog, Chain), Error> {
    let logged = state.catalog.borrow().head().map_or(0, |head| head.manifest);
    let missing = |number| tiered::Error::MissingManifest {
        name: prefix.url(""),
        number,
    };
    let chain = match manifests::load(prefix).await {
        Ok((catalog, chain)) if chain.newest > 0 => return Ok((catalog, chain)),
        // The bucket was emptied, or is the wrong one. A manifest made from the copy would list objects that it lacks.
        Ok(_empty) if logged > 0 => return Err(missing(logged).into()),
        Ok((_empty, chain)) => {
            // Shard 0 decides the owner, so that two stores cannot each take some of the shards.
            let store_id = state.shard.engine.store().store_id;
            if prefix.shard() != 0 && !manifests::check_owner(&prefix.of_shard(0), store_id).await? {
                return Err(Error::Waiting("the first manifest of shard 0"));
            }
            // They would be deleted as abandoned.
            if !prefix.list_objects().await?.is_empty() {
                return Err(missing(1).into());
            }
            chain
        }
        Err(error) if manifests::is_broken(&error) && manifests::newest(prefix).await? == logged => {
            tracing::warn!(shard = prefix.shard(), %error, "replacing damaged manifests with the catalog in the log");
            Chain::broken(logged)
        }
        Err(error) => return Err(error.into()),
    };
    let copy = state.catalog.borrow().clone();
    copy.head().ok_or(Error::Waiting("the catalog"))?;
    Ok((copy, chain))
}

/// The position up to which no crash or failover can change the log.
/// An upload beyond it could store messages at offsets that the next master assigns again.
pub(crate) fn safe_position(state: &State) -> Position {
    state
        .shard
        .acknowledged_position()
        .min(state.shard.engine.synced_position())
}

/// Returns whether the log became safe up to `position` in time.
pub(crate) async fn await_safe(state: &State, position: Position) -> bool {
    let began = runtime::Instant::now();
    while safe_position(state) < position && began.elapsed() < REPLICA_WAIT {
        runtime::sleep(REPLICA_POLL).await;
    }
    safe_position(state) >= position
}

/// For each entry of either catalog, the change that makes the logged one equal to the loaded one, if it needs any.
fn difference(state: &State, loaded: &Catalog) -> impl Iterator<Item = Option<Change>> {
    let changed = loaded.entries().map(|entry| {
        let logged = state.catalog.borrow();
        match entry {
            Change::Object(ref object) => (logged.objects().get(&object.key()) != Some(object)).then_some(entry),
            Change::Queue(name, mut queue) => {
                let logged = logged.queues().get(&name);
                if logged.is_some_and(|logged| logged.is_deleted && logged.since == queue.since) {
                    Arc::make_mut(&mut queue).is_deleted = true;
                }
                (logged != Some(&queue)).then_some(Change::Queue(name, queue))
            }
            _ => None,
        }
    });
    let removed = state.entries().map(|entry| match entry {
        Change::Object(object) if !loaded.objects().contains_key(&object.key()) => {
            Some(Change::ObjectRemoved(object.key()))
        }
        Change::Queue(name, _) if !loaded.queues().contains_key(&name) => Some(Change::QueueRemoved(name)),
        _ => None,
    });
    changed.chain(removed)
}

/// Collects in time slices.
pub(crate) async fn collect<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    let (mut collected, mut slice) = (Vec::new(), TimeSlice::start());
    for item in items {
        collected.push(item);
        slice.step().await;
    }
    collected
}

/// Logs and applies the changes of a committed manifest.
async fn log(state: &State, head: &Head, changes: impl Iterator<Item = Change>) {
    log_changes(state, head.manifest, changes.chain([Change::Head(head.clone())])).await;
}

pub(crate) async fn log_changes(state: &State, manifest: u64, mut changes: impl Iterator<Item = Change>) {
    let mut slice = TimeSlice::start();
    while let Some(chunk) = next_chunk(&mut changes) {
        append(state, Record::Committed(manifest, chunk)).await;
        slice.step().await;
    }
}

/// Appends a record and applies it, however long the log refuses it. It may use the space that sends cannot, because it
/// lets retention free the disk.
pub(crate) async fn append(state: &State, record: Record) {
    append_meta(state, record.to_meta()).await;
    state.apply(record);
}

pub(crate) async fn append_meta(state: &State, meta: Meta) {
    let meta = [meta];
    while let Err(error) = state.shard.append_relocated(&[], &meta) {
        if !matches!(error, metadata::error::Error::Busy(_)) {
            state.status.borrow_mut().upload_error = Some(format!("failed to log the catalog: {error}"));
        }
        runtime::sleep(APPEND_PAUSE).await;
    }
}
