//! Uploads the log: one object for each class in a range of it, and one manifest for a few ranges.
//!
//! The number of requests therefore grows with the bytes and the classes, not with the queues.

mod snapshots;

use crate::draft::Draft;
use crate::scan::{self, Read, Scanned};
use crate::state::{State, UploadPoint};
use crate::writer::{self, Writer};
use crate::{Error, retention};
use engine::Position;
use runtime::sync::join_all;
use runtime::{Instant, JoinHandle, TimeSlice};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tiered::catalog::{Change, Class, Head, Object, QueueName};
use tiered::messages::{self, Message, Run};
use tiered::queue::Queue;
use tiered::retention::Retention;
use tiered::{manifests, tables};

/// The ranges that one manifest covers at most. They are uploaded in parallel as far as memory allows.
const RANGES_MAX: usize = 8;
/// Uploads wait for an asynchronous slave that is at most this far behind, for at most this long.
const SLAVE_LAG_MAX: u64 = 256 << 20;
/// Without these limits, a stalled slave would stop the uploads, and with them local retention.
const SLAVE_WAIT: Duration = Duration::from_secs(5);

type Stores = Vec<JoinHandle<Result<Vec<Arc<Object>>, tiered::Error>>>;

pub(crate) struct Uploader {
    pub(crate) writer: Writer,
    state: Rc<State>,
    /// Nothing below this position is left to upload. It passes the manifest's position while the log has only records
    /// of the catalog, because uploading those would never end.
    scanned: UploadPoint,
    /// Since when the log has had more.
    pending_since: Option<Instant>,
    committed_at: Instant,
    wants_snapshot: bool,
    has_failed: bool,
    /// The next writer replaces them.
    has_broken_manifests: bool,
    /// The retention in this uploader's last manifest.
    published: Option<Box<Retention>>,
}

impl Uploader {
    pub(crate) fn new(writer: Writer, wants_snapshot: bool) -> Uploader {
        let head = writer.head();
        let mut uploader = Uploader {
            state: Rc::clone(&writer.state),
            writer,
            scanned: UploadPoint::of(&head),
            pending_since: None,
            committed_at: Instant::now(),
            wants_snapshot,
            has_failed: false,
            has_broken_manifests: false,
            published: None,
        };
        uploader.advance(&head);
        uploader.state.is_flush_wanted.set(true);
        uploader
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.writer.is_valid() && !self.has_broken_manifests
    }

    pub(crate) fn wants_snapshot(&self) -> bool {
        self.wants_snapshot
    }

    /// Makes the next upload include a snapshot, which lets it remove older objects.
    pub(crate) fn request_snapshot(&mut self) {
        self.wants_snapshot = true;
        self.state.is_flush_wanted.set(true);
    }

    pub(crate) fn draft(&self) -> Draft {
        let head = Head {
            uploaded: self.scanned.position,
            chain: self.scanned.chain,
            uploaded_ms: self.scanned.time_ms,
            ..self.writer.head()
        };
        Draft::new(&self.state, head)
    }

    pub(crate) async fn commit(&mut self, mut draft: Draft) -> Result<(), Error> {
        self.settle(&mut draft);
        let shortened = draft.shortened.iter().map(|hours| (*hours, draft.head.uploaded));
        let retention = retention::update(&self.state, |retention| retention.shortened_below.extend(shortened));
        draft.head.retention = retention.await?.map(Box::new);
        let head = draft.head.clone();
        self.writer.commit(draft).await?;
        self.advance(&head);
        (self.committed_at, self.published) = (Instant::now(), head.retention);
        Ok(())
    }

    /// Writes a manifest if a restore would otherwise find an outdated retention.
    pub(crate) async fn publish_retention(&mut self) -> Result<(), Error> {
        match (self.state.recorded_retention(), &self.published) {
            (Some(recorded), Some(published)) if !recorded.differs_from(published) => Ok(()),
            _ => self.commit(self.draft()).await,
        }
    }

    fn advance(&mut self, head: &Head) {
        self.scanned = UploadPoint::of(head);
        self.advance_time(head.uploaded_ms);
    }

    fn advance_time(&mut self, time_ms: i64) {
        self.scanned.time_ms = time_ms;
        self.state.status.borrow_mut().scanned = Some(self.scanned);
        self.state.shared.note_uploaded(self.state.shard.id.get(), time_ms);
    }

    /// Returns whether it made progress.
    pub(crate) async fn upload_if_due(&mut self) -> Result<bool, Error> {
        let (state, now) = (Rc::clone(&self.state), Instant::now());
        let timeout = Duration::from_millis(
            state
                .shard
                .context
                .settings()
                .config
                .tiered_store_group_commit_timeout_ms,
        );
        if self.scanned.position >= state.shard.engine.end_position() {
            self.advance_time(runtime::wall_clock_ms());
        }
        let safe = writer::safe_position(&state);
        self.pending_since = (safe > self.scanned.position).then(|| self.pending_since.unwrap_or(now));
        let waited = self.pending_since.map(|since| now - since);
        let limit = if waited < Some(timeout + SLAVE_WAIT) {
            replicated(&state, safe)
        } else {
            safe
        };
        let backlog = limit.bytes_after(self.scanned.position);
        let is_forced = state.is_flush_wanted.take() || self.has_failed;
        let is_due = backlog >= state.object_bytes() || backlog > 0 && waited >= Some(timeout);
        if !is_due && !is_forced {
            return self.settle_if_idle(timeout).await.map(|()| false);
        }
        if std::mem::replace(&mut self.has_failed, true) {
            // Reading and encoding the log for every attempt during an outage would slow the sends.
            manifests::newest(&self.writer.prefix).await?;
        }
        let before = self.scanned.position;
        self.upload(limit, is_forced).await?;
        self.has_failed = false;
        if self.scanned.position >= limit {
            state.was_bucket_full.set(false);
        }
        if self.scanned.position > before {
            // A rest that does not fill an object waits for more.
            self.pending_since = Some(now);
        }
        Ok(self.scanned.position > before)
    }

    async fn upload(&mut self, limit: Position, is_forced: bool) -> Result<(), Error> {
        let (mut draft, from) = (self.draft(), self.scanned.position);
        let dropped = self.state.log_start().bytes_after(from);
        if dropped > 0 {
            self.skip(&mut draft, from + dropped, None).await;
        }
        let (mut stores, mut counts) = (Stores::new(), Vec::new());
        let read = self.read_ranges(&mut draft, limit, &mut stores, &mut counts).await;
        // No upload may outlive this call, or maintenance would take its objects for abandoned.
        for stored in join_all(stores).await {
            draft.added.extend(stored.expect("nothing aborts the task")?);
        }
        read?;
        let has_snapshot = self.add_snapshot_if_due(&mut draft, from).await?;
        let logged = self.writer.head();
        let is_needed =
            is_forced && draft.head.uploaded > logged.uploaded || draft.head.complete_from > logged.complete_from;
        if draft.is_empty() && !is_needed {
            self.advance(&draft.head);
            return Ok(());
        }
        self.commit(draft).await?;
        self.wants_snapshot &= !has_snapshot;
        for (topic, count) in counts {
            self.state.count(&topic, |counters| counters.uploaded += count);
        }
        if dropped > 0 {
            self.state.status.borrow_mut().dropped_bytes += dropped;
            let shard = self.state.shard.id.get();
            tracing::error!(
                shard,
                from = from.get(),
                bytes = dropped,
                "a part of the log was deleted before it was uploaded"
            );
        }
        Ok(())
    }

    /// Reads ranges of the log, and starts their uploads.
    async fn read_ranges(
        &mut self,
        draft: &mut Draft,
        limit: Position,
        stores: &mut Stores,
        counts: &mut Vec<(Arc<str>, u64)>,
    ) -> Result<(), Error> {
        let state = Rc::clone(&self.state);
        let (engine, slots, size) = (&state.shard.engine, &state.shared.upload_slots, state.object_bytes());
        while draft.head.uploaded < limit && stores.len() < RANGES_MAX {
            let from = draft.head.uploaded;
            let slot = match stores.len() {
                0 => Arc::clone(slots).acquire_owned().await.ok(),
                _ if limit - from >= size => Arc::clone(slots).try_acquire_owned().ok(),
                _ => None,
            };
            let Some(slot) = slot else { break };
            let batches = match scan::read(engine, from..limit, size).await? {
                Read::Batches(batches) => batches,
                Read::CorruptUntil(end) => {
                    tracing::error!(
                        shard = engine.id().get(),
                        from = from.get(),
                        to = end.position.get(),
                        "skipping a corrupt range of the log in the upload"
                    );
                    self.skip(draft, end.position, Some(end.chain)).await;
                    continue;
                }
            };
            let (shared, segment_size) = (Arc::clone(&state.shared), engine.store().segment_size);
            let regroup = move || Scanned::of(&batches, limit, segment_size, shared.key.as_ref());
            let scanned = runtime::low_priority::run(regroup).await;
            let Some((end, sealed_ms)) = scanned.end else { break };
            (draft.head.uploaded, draft.head.chain, draft.head.uploaded_ms) =
                (end.position, Some(end.chain), sealed_ms);
            let (prefix, encoders) = (
                self.writer.prefix.clone(),
                self.plan(draft, from, scanned, counts).await,
            );
            stores.push(runtime::spawn(async move {
                let stored = join_all(encoders.into_iter().map(|encode| writer::store(&prefix, encode))).await;
                drop(slot);
                stored.into_iter().collect()
            }));
        }
        Ok(())
    }

    /// Adds a range to its queues, and returns a function that encodes each of its objects.
    async fn plan(
        &mut self,
        draft: &mut Draft,
        from: Position,
        scanned: Scanned,
        counts: &mut Vec<(Arc<str>, u64)>,
    ) -> Vec<Encoder> {
        let (mut classes, mut slice) = (BTreeMap::<Class, Vec<Run>>::new(), TimeSlice::start());
        for (topic, queue_id) in scanned.deletions {
            match queue_id {
                Some(queue_id) => draft.delete_queue(&(topic, queue_id)),
                None => draft.delete_topic(&topic),
            }
            slice.step().await;
        }
        for (topic, queues) in scanned.topics {
            let (class, mut count) = (self.state.class_of(&topic).unwrap_or(Class::Tiered(0)), 0);
            for (queue_id, runs) in queues {
                let name = (Arc::clone(&topic), queue_id);
                let is_deleted = |messages: &Vec<Message>| {
                    let deleted_at = self.state.shard.engine.deleted_at(&topic, queue_id);
                    (messages[0].point.position + 1..writer::safe_position(&self.state)).contains(&deleted_at)
                };
                // The backlog of a deleted topic would fill the bucket again.
                for mut messages in runs
                    .into_iter()
                    .filter(|messages| !(self.state.was_bucket_full.get() && is_deleted(messages)))
                {
                    self.skip_reused_offsets(draft, &name, &mut messages);
                    if messages.is_empty() {
                        continue;
                    }
                    count += messages.len() as u64;
                    let (class, run) = add_run(draft, name.clone(), class, messages);
                    classes.entry(class).or_default().push(run);
                }
                slice.step().await;
            }
            counts.extend((class != Class::Local).then_some((topic, count)));
        }
        let mut encoders: Vec<Encoder> = Vec::new();
        for (class, runs) in classes {
            let id = self.writer.next_id();
            encoders.push(Box::new(move || messages::encode_object(id, class, &runs)));
        }
        if let Some(time_ms) = scanned.changes.iter().map(|entry| entry.time_ms).max() {
            let (id, positions, changes) = (self.writer.next_id(), from..draft.head.uploaded, scanned.changes);
            encoders.push(Box::new(move || {
                tables::encode_object(id, Class::Changes, positions, time_ms, &changes)
            }));
        }
        encoders
    }

    /// A queue whose offsets go back without a deletion record has lost its floor. That does not justify deleting its
    /// history, and the bucket cannot hold two messages at one offset, so the later ones stay only in the local log.
    fn skip_reused_offsets(&self, draft: &mut Draft, name: &QueueName, messages: &mut Vec<Message>) {
        let Some(queue) = draft.queue(name) else { return };
        if self.state.is_deleted(name, &queue, messages[0].point.position + 1) {
            return draft.delete_queue(name);
        }
        let count = messages.partition_point(|message| message.point.queue_offset < queue.end());
        if count > 0 {
            tracing::error!(
                topic = &*name.0,
                queue_id = name.1,
                count,
                "tiered storage has other messages at these offsets; skipping their upload"
            );
            self.state.status.borrow_mut().dropped_bytes += messages
                .drain(..count)
                .map(|message| message.record.len() as u64)
                .sum::<u64>();
        }
    }

    /// Continues after a range that cannot be read, in which any queue may have been deleted.
    async fn skip(&self, draft: &mut Draft, position: Position, chain: Option<u32>) {
        runtime::mark!("upload skipped a range");
        (draft.head.uploaded, draft.head.chain, draft.head.complete_from) = (position, chain, position);
        let mut slice = TimeSlice::start();
        for entry in self.state.entries() {
            if let Change::Queue(name, _) = entry
                && let Some(queue) = draft.queue(&name)
                // A later deletion is still in the log, and a failover may undo it.
                && self.state.is_deleted(&name, &queue, position)
            {
                draft.delete_queue(&name);
            }
            slice.step().await;
        }
    }
}

type Encoder = Box<dyn FnOnce() -> (Object, bytes::Bytes) + Send>;

/// Appends messages with consecutive offsets to their queue. Returns the class of the object that must hold them.
fn add_run(draft: &mut Draft, name: QueueName, class: Class, messages: Vec<Message>) -> (Class, Run) {
    let (first, last) = (messages[0].point, messages[messages.len() - 1].point);
    let mut run = Run {
        queue: name.clone(),
        since: Position::ZERO,
        children: Vec::new(),
        messages,
    };
    let Class::Tiered(hours) = class else {
        return (class, run);
    };
    let mut queue = draft
        .queue(&name)
        .map_or_else(|| Queue::new(first, hours), Arc::unwrap_or_clone);
    draft.reclassify(&name, &mut queue);
    (run.since, run.children) = (queue.since, queue.push(first, last));
    let class = Class::Tiered(queue.reserve_hours);
    draft.set_queue(name, queue);
    (class, run)
}

/// Lowers `safe` to what the slaves that keep up have replicated. Without controllers an operator may promote any slave,
/// which cannot continue a bucket that is ahead of its log.
fn replicated(state: &State, safe: Position) -> Position {
    let slaves = state
        .shard
        .slaves
        .list()
        .into_iter()
        .map(|slave| slave.progress.committed);
    let is_elected = state.shard.context.in_sync().is_some();
    slaves
        .filter(|position| !is_elected && *position + SLAVE_LAG_MAX > safe)
        .fold(safe, Position::min)
}
