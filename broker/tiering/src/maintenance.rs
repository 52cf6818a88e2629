//! Removes expired messages, deleted topics and abandoned uploads from the bucket, and merges small objects.
//!
//! An object holds topics with one `reserve.time`, so it usually expires as a whole. It is rewritten if only some of its
//! queues must go, or have another `reserve.time` now. Each step is a small commit, and due uploads run between two steps.

use crate::draft::Draft;
use crate::state::State;
use crate::upload::Uploader;
use crate::writer::{self, Writer};
use crate::{Error, retention};
use engine::Position;
use runtime::TimeSlice;
use runtime::invariant::{self, Broken, require};
use runtime::sync::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tiered::catalog::{Change, Class, Object, ObjectId, QueueName, hull};
use tiered::messages::{self, Run, RunEntry};
use tiered::queue::{Point, Queue};
use tiered::retention::Retention;

/// The objects that are read at a time, and revised for one manifest.
const OBJECTS_AT_ONCE: usize = 16;
/// The objects that are rewritten for one manifest.
const REWRITES_AT_ONCE: usize = 2;
const MERGED_MAX: usize = 512;
/// A merged object covers at most so much of the log, which bounds a search by position.
const MERGED_SPAN_MAX: u64 = 16 << 30;

struct Pass<'a> {
    uploader: &'a mut Uploader,
    state: Rc<State>,
    /// The longest retention of any queue.
    longest: Duration,
    /// For the class that is expiring. Messages stay while the local log has them, because they would not be uploaded
    /// again for a longer retention.
    expirable_below: Position,
    /// Set once the pass has met a shortened retention or an unreadable object.
    may_expire_early: bool,
    /// The number and the size of the objects that were removed, and of those that replace them.
    removed: (usize, u64),
    added: (usize, u64),
}

pub(crate) async fn run(uploader: &mut Uploader) -> Result<(), Error> {
    let state = Rc::clone(&uploader.writer.state);
    let retention = retention::update(&state, |_retention| {}).await?;
    let mut pass = Pass {
        uploader,
        longest: state.retention(0),
        expirable_below: Position::ZERO,
        may_expire_early: false,
        state,
        removed: (0, 0),
        added: (0, 0),
    };
    if retention.is_some_and(|retention| retention.deletes) {
        // This comes first because it determines `longest`. An unreadable object would otherwise expire with the
        // default retention, although it may hold a topic with a longer one.
        pass.reclassify().await?;
        pass.revise_marked().await?;
        let classes: Vec<Class> = pass.state.catalog.borrow().classes().collect();
        for class in classes {
            if let Some(recorded) = retention::update(&pass.state, |_retention| {}).await? {
                pass.expire(class, &recorded).await?;
            }
            // A merge needs room for a second copy.
            if !pass.state.was_bucket_full.get() {
                pass.merge(class).await?;
            }
        }
    }
    if pass.removed.0 > 0 {
        tracing::info!(
            shard = pass.state.shard.id.get(),
            removed_objects = pass.removed.0,
            added_objects = pass.added.0,
            freed_bytes = pass.removed.1.saturating_sub(pass.added.1),
            "cleaned up tiered storage"
        );
    }
    pass.release_local_messages();
    delete_unlisted(&pass.uploader.writer).await?;
    pass.uploader.check_recovery_point().await
}

impl Pass<'_> {
    async fn reclassify(&mut self) -> Result<(), Error> {
        let (mut draft, mut slice) = (self.uploader.draft(), TimeSlice::start());
        for entry in self.state.entries() {
            if let Change::Queue(name, queue) = entry {
                let mut queue = Arc::unwrap_or_clone(queue);
                let has_changed = draft.reclassify(&name, &mut queue);
                self.longest = self.longest.max(self.state.retention(queue.reserve_hours));
                if self.state.was_bucket_full.get()
                    && self.state.is_deleted(&name, &queue, writer::safe_position(&self.state))
                {
                    draft.delete_queue(&name);
                } else if has_changed {
                    draft.set_queue(name, queue);
                }
            }
            slice.step().await;
        }
        let Some(marked) = draft.head.to_revise.take() else {
            return Ok(());
        };
        // Uploads during the pass can mark more. With a single range, the end of the pass would clear those marks too.
        draft.head.in_revision = hull(draft.head.in_revision.take(), Some(marked));
        self.uploader.commit(draft).await
    }

    async fn revise_marked(&mut self) -> Result<(), Error> {
        let Some(positions) = self.uploader.writer.head().in_revision else {
            return Ok(());
        };
        let objects = self.state.catalog.borrow().tiered_objects(&positions);
        self.revise(objects.into_iter().map(|object| (object, None)).collect())
            .await?;
        let mut draft = self.uploader.draft();
        draft.head.in_revision = None;
        self.uploader.commit(draft).await
    }

    /// Objects expire in the order of the log, so that one with a wrong time takes no earlier one with it.
    async fn expire(&mut self, class: Class, recorded: &Retention) -> Result<(), Error> {
        let Class::Tiered(hours) = class else { return Ok(()) };
        let (retention, mut expired, mut undated) = (self.state.retention(hours), Vec::new(), Vec::new());
        let log_start = self.state.log_start();
        self.may_expire_early |= recorded.shortened_below.contains_key(&hours);
        self.expirable_below = recorded
            .shortened_below
            .get(&hours)
            .map_or(log_start, |end| log_start.max(*end));
        for object in self
            .state
            .catalog
            .borrow()
            .overlapping(class, Position::ZERO..self.expirable_below)
        {
            undated.push(Arc::clone(object));
            match recorded.clock.age_of(object.newest_ms) {
                Some(age) if age < retention => break,
                Some(age) => expired.extend(undated.drain(..).map(|object| (object, Some(age)))),
                // It is at least as old as the next object with a valid time.
                None => {}
            }
        }
        self.revise(expired).await
    }

    /// Removes or rewrites the objects that hold anything that does not belong in them. With its age, an object's
    /// messages may expire.
    async fn revise(&mut self, objects: Vec<(Arc<Object>, Option<Duration>)>) -> Result<(), Error> {
        let prefix = self.uploader.writer.prefix.clone();
        for objects in objects.chunks(OBJECTS_AT_ONCE) {
            let tables = join_all(
                objects
                    .iter()
                    .map(|(object, _age)| messages::read_runs(&prefix, object)),
            )
            .await;
            let mut draft = self.uploader.draft();
            for ((object, age), runs) in objects.iter().zip(tables) {
                let is_revised = match runs {
                    Ok(runs) => self.revise_one(&mut draft, (object, *age), &runs).await?,
                    Err(error) => self.tolerate_damage(object, error).map(|()| false)?,
                };
                // Any queue may have messages in an unreadable object, so only the longest retention proves that all
                // have expired.
                if !is_revised && *age >= Some(self.longest) {
                    self.may_expire_early = true;
                    draft.remove_unreadable(object, *age).await;
                }
                if draft.added.len() >= REWRITES_AT_ONCE {
                    self.commit(draft).await?;
                    draft = self.uploader.draft();
                }
            }
            self.commit(draft).await?;
        }
        Ok(())
    }

    /// Returns false if the object is damaged.
    async fn revise_one(
        &mut self,
        draft: &mut Draft,
        (object, age): (&Arc<Object>, Option<Duration>),
        runs: &[RunEntry],
    ) -> Result<bool, Error> {
        let (mut classes, mut slice) = (BTreeSet::new(), TimeSlice::start());
        for run in runs {
            if let Some(mut queue) = owner(draft, &run.queue, run.since, run.last).map(Arc::unwrap_or_clone)
                && run.last.position < self.expirable_below
                && age >= Some(self.state.retention(self.state.reserve_hours(&run.queue, &queue)))
            {
                queue.expire_through(run.last);
                draft.set_queue(run.queue.clone(), queue);
            }
            classes.insert(self.class_of(draft, &run.queue, run.since, run.last));
            slice.step().await;
        }
        match Vec::from_iter(classes)[..] {
            [Some(class)] if class == object.class => Ok(true),
            [None] => {
                runtime::mark!("object expired or deleted");
                draft.removed.push(Arc::clone(object));
                Ok(true)
            }
            _ => self.rewrite(draft, std::slice::from_ref(object)).await,
        }
    }

    /// The class in which a run belongs; `None` if it is expired or deleted.
    fn class_of(&self, draft: &Draft, name: &QueueName, since: Position, last: Point) -> Option<Class> {
        let queue = owner(draft, name, since, last)?;
        Some(Class::Tiered(self.state.reserve_hours(name, &queue)))
    }

    /// Replaces objects with one for each class of their remaining runs. Returns false if one of them is damaged.
    async fn rewrite(&mut self, draft: &mut Draft, objects: &[Arc<Object>]) -> Result<bool, Error> {
        let _slot = Arc::clone(&self.state.shared.upload_slots).acquire_owned().await;
        let (prefix, mut classes) = (self.uploader.writer.prefix.clone(), BTreeMap::<Class, Vec<Run>>::new());
        let (mut dropped, mut slice) = (Vec::new(), TimeSlice::start());
        for objects in objects.chunks(OBJECTS_AT_ONCE) {
            let contents = join_all(objects.iter().map(|object| messages::read_object(&prefix, object))).await;
            for (object, runs) in objects.iter().zip(contents) {
                let runs = match runs {
                    Ok(runs) => runs,
                    Err(error) => return self.tolerate_damage(object, error).map(|()| false),
                };
                for run in runs {
                    let last = run.messages[run.messages.len() - 1].point;
                    let class = match object.class {
                        Class::Tiered(_) => self.class_of(draft, &run.queue, run.since, last),
                        class => Some(class),
                    };
                    class
                        .map_or(&mut dropped, |class| classes.entry(class).or_default())
                        .push(run);
                    slice.step().await;
                }
            }
        }
        runtime::low_priority::run(move || drop(dropped)).await;
        for (class, runs) in classes {
            let id = self.uploader.writer.next_id();
            let encode = move || messages::encode_object(id, class, &messages::join_runs(runs));
            draft.added.push(writer::store(&prefix, encode).await?);
        }
        runtime::mark!("objects rewritten");
        draft.removed.extend(objects.iter().cloned());
        Ok(true)
    }

    fn tolerate_damage(&self, object: &Object, error: tiered::Error) -> Result<(), Error> {
        // An outage says nothing about the object. As damage, it would allow the object to be deleted unread.
        if !error.is_damage() {
            return Err(error.into());
        }
        self.state.note_damage(object, 0, &error);
        Ok(())
    }

    async fn merge(&mut self, class: Class) -> Result<(), Error> {
        for objects in self.groups_to_merge(class) {
            // An upload in between may have removed some.
            if objects.iter().all(|object| self.state.has(object)) {
                let mut draft = self.uploader.draft();
                self.rewrite(&mut draft, &objects).await?;
                self.commit(draft).await?;
            }
        }
        Ok(())
    }

    /// Consecutive small objects. A merged object expires with its newest message, so it covers a limited time.
    fn groups_to_merge(&self, class: Class) -> Vec<Vec<Arc<Object>>> {
        let settings = self.state.shard.context.settings();
        let retention = match class {
            Class::Tiered(hours) => self.state.retention(hours),
            Class::Local => Duration::from_millis(settings.retention_ms().unsigned_abs()),
            Class::Snapshot | Class::Changes => return Vec::new(),
        };
        let period = (retention / 4).min(Duration::from_secs(
            3600 * settings.config.commit_log_rolling_interval_hours,
        ));
        let (size_max, status) = (self.state.object_bytes(), self.state.status.borrow());
        let (mut groups, mut size): (Vec<Vec<Arc<Object>>>, u64) = (Vec::new(), 0);
        for object in self.state.catalog.borrow().of_class(class) {
            let fits = |group: &&mut Vec<Arc<Object>>| {
                size + object.size <= size_max
                    && group.len() < MERGED_MAX
                    && object.positions.end.bytes_after(group[0].positions.start) <= MERGED_SPAN_MAX
                    && Duration::from_millis(object.newest_ms.abs_diff(group[0].oldest_ms)) <= period
            };
            if object.size > size_max / 2 || status.damaged.contains_key(&object.key()) {
                size = size_max;
            } else if let Some(group) = groups.last_mut().filter(fits) {
                group.push(Arc::clone(object));
                size += object.size;
            } else {
                groups.push(vec![Arc::clone(object)]);
                size = object.size;
            }
        }
        groups.retain(|group| group.len() > 1);
        groups
    }

    /// Messages that are not tiered leave the bucket with the first snapshot after they have left the local log.
    fn release_local_messages(&mut self) {
        let log_start = self.state.log_start();
        let catalog = self.state.catalog.borrow();
        let covered = catalog
            .of_class(Class::Snapshot)
            .next_back()
            .map_or(Position::ZERO, |snapshot| snapshot.log_start);
        let mut local = catalog.overlapping(Class::Local, covered..log_start);
        if local.any(|object| object.positions.end <= log_start) {
            self.uploader.request_snapshot();
        }
    }

    /// What a step must keep in addition to [`Draft::invariants`].
    fn invariants(&self, draft: &Draft) -> Result<(), Broken> {
        let range = |objects: &[Arc<Object>]| {
            objects
                .iter()
                .map(|object| Some(object.positions.clone()))
                .fold(None, hull)
        };
        require(
            "maintenance adds objects only in place of others",
            hull(range(&draft.removed), range(&draft.added)) == range(&draft.removed),
        )?;
        let log_start = self.state.log_start();
        draft.changed_queues().try_for_each(|(old, new)| {
            require(
                "maintenance keeps the end of a queue",
                new.is_none_or(|new| new.last == old.last),
            )?;
            let expired_below = new.map_or(old.positions().end, |new| new.min.position);
            require(
                "a message stays in the bucket while the log has it",
                self.may_expire_early || expired_below <= log_start.max(old.min.position),
            )
        })
    }

    async fn commit(&mut self, draft: Draft) -> Result<(), Error> {
        invariant::check_in_simulation(|| self.invariants(&draft));
        if !draft.is_empty() {
            for (sum, objects) in [(&mut self.removed, &draft.removed), (&mut self.added, &draft.added)] {
                sum.0 += objects.len();
                sum.1 += objects.iter().map(|object| object.size).sum::<u64>();
            }
            self.uploader.commit(draft).await?;
        }
        // Otherwise a long pass would keep the local log from being deleted. In a full bucket, though, a failed upload
        // would end the pass that makes room.
        if !self.state.was_bucket_full.get() {
            self.uploader.upload_if_due().await?;
        }
        Ok(())
    }
}

/// Deletes abandoned uploads.
pub(crate) async fn delete_unlisted(writer: &Writer) -> Result<(), Error> {
    let existing = writer.prefix.list_objects().await?;
    let listed = writer.state.entries().map_while(|entry| match entry {
        Change::Object(object) => Some(object.id),
        _ => None,
    });
    let listed = writer::collect(listed).await;
    let mut unlisted: Vec<ObjectId> = runtime::low_priority::run(move || {
        let listed = BTreeSet::from_iter(listed);
        existing
            .into_iter()
            .map(|(id, _size)| id)
            .filter(|id| !listed.contains(id))
            .collect()
    })
    .await;
    unlisted.retain(|id| writer.may_delete_unlisted(*id));
    if !unlisted.is_empty() {
        runtime::mark!("abandoned object deleted");
    }
    Ok(writer.delete(&unlisted).await?)
}

/// The queue of a run, unless the run has expired or belongs to a deleted queue.
fn owner(draft: &Draft, name: &QueueName, since: Position, last: Point) -> Option<Arc<Queue>> {
    draft.queue(name).filter(|queue| queue.has_run(since, last))
}
