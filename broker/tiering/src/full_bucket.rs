//! Frees space in a bucket that accepts no more writes.
//!
//! Maintenance deletes an object after a manifest has removed it, which a full bucket prevents. Here the order is
//! reversed: the log records the objects, they are deleted, and the first manifest that fits removes them.

use crate::state::State;
use crate::upload::Uploader;
use crate::{Error, retention, writer};
use engine::Position;
use objects::Priority;
use runtime::TimeSlice;
use std::sync::Arc;
use std::time::Duration;
use tiered::catalog::{Change, Class, Object, ObjectKey};
use tiered::manifests;
use tiered::messages::{self, RunEntry};
use tiered::prefix::Prefix;
use tiered::retention::Retention;

/// Bounds the record that lists the objects.
const FREED_MAX: usize = 256;

/// Deletes objects whose messages have all expired or been deleted.
pub(crate) async fn make_room(state: &State) -> Result<(), Error> {
    let prefix = state.shared.prefix(state.shard.id.get(), Priority::Low).await?;
    let newest = manifests::newest(&prefix).await?;
    // A manifest that this log lacks may have a longer retention.
    let is_current = state.catalog.borrow().head().map(|head| head.manifest) == Some(newest);
    let retention = retention::update(state, |_retention| {}).await?;
    let Some(retention) = retention.filter(|retention| retention.deletes && is_current) else {
        return Ok(());
    };
    let freed = unneeded_objects(state, &prefix, &retention).await?;
    retention::update(state, |retention| retention.freed.clone_from(&freed)).await?;
    // The next master must know of these deletions, or its catalog would list objects that are gone. A deposed master
    // gets no acknowledgement, and so deletes nothing.
    if !writer::await_safe(state, state.shard.engine.end_position()).await {
        return Err(Error::Waiting("the slaves"));
    }
    for (_class, _position, id) in freed {
        runtime::mark!("object deleted from a full bucket");
        prefix.delete(&Prefix::object_name(id)).await?;
    }
    Ok(())
}

/// Removes the objects that [`make_room`] has deleted from the catalog.
pub(crate) async fn remove_freed(uploader: &mut Uploader, state: &State) -> Result<(), Error> {
    let Some(retention) = state
        .recorded_retention()
        .filter(|retention| !retention.freed.is_empty())
    else {
        return Ok(());
    };
    let mut draft = uploader.draft();
    for key in &retention.freed {
        let object = state.catalog.borrow().objects().get(key).cloned();
        if let Some(object) = object {
            draft
                .remove_unreadable(&object, retention.clock.age_of(object.newest_ms))
                .await;
        }
    }
    if draft.is_empty() {
        return Ok(());
    }
    uploader.commit(draft).await
}

async fn unneeded_objects(state: &State, prefix: &Prefix, retention: &Retention) -> Result<Vec<ObjectKey>, Error> {
    let (mut unneeded, reads_all) = (retention.freed.clone(), has_pending_revision(state).await);
    let classes: Vec<Class> = state.catalog.borrow().classes().collect();
    for class in classes {
        let Class::Tiered(hours) = class else { continue };
        let objects: Vec<Arc<Object>> = state.catalog.borrow().of_class(class).cloned().collect();
        let mut age = Duration::MAX;
        for object in objects {
            // No object is older than an earlier one, whatever its timestamps are.
            age = age.min(retention.clock.age_of(object.newest_ms).unwrap_or_default());
            if unneeded.len() >= FREED_MAX || !reads_all && age < state.retention(hours) {
                break;
            }
            match messages::read_runs(prefix, &object).await {
                Ok(runs)
                    if !unneeded.contains(&object.key()) && runs.iter().all(|run| is_unneeded(state, run, age)) =>
                {
                    unneeded.push(object.key());
                }
                Err(error) if !error.is_damage() => return Err(error.into()),
                _ => {}
            }
        }
    }
    Ok(unneeded)
}

/// Whether a deleted topic or a changed `reserve.time` may free an object before its class expires.
async fn has_pending_revision(state: &State) -> bool {
    let mut slice = TimeSlice::start();
    for entry in state.entries() {
        if let Change::Queue(name, queue) = entry
            && (state.is_deleted(&name, &queue, Position::MAX)
                || state.reserve_hours(&name, &queue) != queue.reserve_hours)
        {
            return true;
        }
        slice.step().await;
    }
    let catalog = state.catalog.borrow();
    catalog
        .head()
        .is_some_and(|head| head.to_revise.is_some() || head.in_revision.is_some())
}

fn is_unneeded(state: &State, run: &RunEntry, age: Duration) -> bool {
    let queue = state.catalog.borrow().queues().get(&run.queue).cloned();
    queue
        .filter(|queue| queue.has_run(run.since, run.last))
        .is_none_or(|queue| {
            state.is_deleted(&run.queue, &queue, writer::safe_position(state))
                || age >= state.retention(state.reserve_hours(&run.queue, &queue))
        })
}
