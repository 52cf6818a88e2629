//! Keeps the history readable on a master that does not write to its bucket, while the owner merges and expires objects.
//!
//! The queues keep their logged ends, because this log has other messages at the owner's later offsets.

use crate::lineage::{Lineage, is_same_queue};
use crate::state::State;
use crate::writer;
use engine::Position;
use runtime::TimeSlice;
use std::sync::Arc;
use tiered::catalog::{Catalog, Change, Class, QueueName};
use tiered::queue::Queue;

/// Logs what the owner has changed in the part of the history that this log knows.
pub(crate) async fn follow(state: &State, lineage: &Lineage<'_>, loaded: &Catalog) {
    if !lineage.is_descendant().await {
        return;
    }
    let (mut queues, mut removed, mut end, mut slice) = (Vec::new(), Vec::new(), Position::ZERO, TimeSlice::start());
    for entry in state.entries() {
        match entry {
            Change::Object(object)
                if matches!(object.class, Class::Tiered(_)) && !loaded.objects().contains_key(&object.key()) =>
            {
                removed.push(Change::ObjectRemoved(object.key()));
            }
            Change::Queue(name, queue) => {
                end = queue.positions().end.max(end);
                queues.extend(expiry(lineage, loaded, name, &queue));
            }
            _ => {}
        }
        slice.step().await;
    }
    let gone = queues.iter().filter(|change| matches!(change, Change::QueueRemoved(_)));
    if let count @ 1.. = gone.count() {
        tracing::warn!(
            shard = state.shard.id.get(),
            queues = count,
            "the owner of the bucket has expired or deleted the history of some queues; consumers skip it"
        );
    }
    let added = loaded
        .tiered_objects(&(Position::ZERO..end))
        .into_iter()
        .filter(|object| !state.has(object));
    // Without a head, these are like the first records of the next manifest. A replica that has it ignores them.
    let changes = added.map(Change::Object).chain(queues).chain(removed);
    writer::log_changes(state, lineage.logged.manifest + 1, changes).await;
}

fn expiry(lineage: &Lineage<'_>, loaded: &Catalog, name: QueueName, own: &Queue) -> Option<Change> {
    let Some(current) = loaded.queues().get(&name).filter(|current| is_same_queue(own, current)) else {
        // After a change of the owner, its absence proves nothing, so reads fail instead of skipping it.
        return lineage.is_same_owner().then_some(Change::QueueRemoved(name));
    };
    if current.min.position > own.last.position {
        return Some(Change::QueueRemoved(name));
    }
    let min = current.min;
    (min.position > own.min.position).then(|| Change::Queue(name, Arc::new(Queue { min, ..own.clone() })))
}
