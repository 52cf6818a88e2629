//! Removes what a core holds about a deleted topic or consumer group.
//!
//! The `delete_*` functions change logged state. They run on the master, append their records without yielding, and reach slaves
//! through the log. The `forget_*` functions drop state that exists only in memory, and run on every broker that learns of the deletion.

use crate::requests::error::Error;
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use crate::storing::not_appended;
use crate::tables::meta::{Meta, OffsetsRemoved};
use engine::BatchId;
use protocol::lite_topic;
use protocol::model::names;
use runtime::collections::hash_set;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Deletion records that have been appended to the logs of one core.
#[derive(Debug)]
#[must_use = "the deletion is not durable yet"]
pub struct Deletion(Vec<(Rc<CoreShard>, BatchId)>);

impl Deletion {
    /// Waits until the records are committed and, like messages, replicated.
    ///
    /// # Errors
    /// When a group commit fails.
    pub async fn stored(self, core: &Core) -> Result<(), Error> {
        for (shard, batch) in self.0 {
            shard.await_commit(batch).await?;
            if !shard.on_slaves(core, shard.engine.committed_position()).await {
                tracing::warn!(shard = shard.id.get(), "slaves have not replicated a deletion yet");
            }
        }
        Ok(())
    }
}

/// Whether a queue named `name` is deleted with `topic`: its own queues and those of its lite topics are.
fn belongs_to(topic: &str, name: &str) -> bool {
    name == topic || lite_topic::of_light_queue(name).is_some_and(|(parent, _lite_topic)| parent == topic)
}

/// Whether queues of this name belong to no topic. LMQs and system topics need no entry in the table.
#[must_use]
pub fn is_unused(core: &Core, topic: &str) -> bool {
    let is_exempt = topic.starts_with(names::LMQ_PREFIX) || names::is_system_topic(topic);
    !is_exempt && core.tables.borrow().topic(topic).is_none()
}

/// Deletes the queues of a topic and its lite topics on this core, with all consumer progress in them.
///
/// # Errors
/// When a log refuses the records.
pub fn delete_topic(core: &Core, topic: &str) -> Result<Deletion, Error> {
    let mut batches = Vec::new();
    for shard in core.own_shards() {
        let mut deleted = BTreeSet::from([topic.to_owned()]);
        let mut note = |name: &str| {
            if belongs_to(topic, name) {
                deleted.insert(name.to_owned());
            }
        };
        shard
            .engine
            .for_each_queue(|_slot, name, _queue_id, _bounds| note(name));
        // A lite topic without messages has offsets but no queue after a restart.
        shard.consumer_offsets.borrow().topics().for_each(&mut note);
        for name in deleted {
            batches.push((Rc::clone(shard), delete_queues(shard, &name)?));
        }
    }
    Ok(Deletion(batches))
}

/// Deletes the queues of one topic in one shard, with all consumer progress in them.
///
/// # Errors
/// When the log refuses the records.
pub fn delete_queues(shard: &CoreShard, topic: &str) -> Result<BatchId, Error> {
    let removed = OffsetsRemoved {
        topic: Some(topic.to_owned()),
        consumer_group: None,
    };
    remove_progress(shard, removed)?;
    shard.engine.delete_queues(topic).map_err(|error| not_appended(&error))
}

/// Deletes the offsets and in-flight messages of a group on this core.
///
/// # Errors
/// When a log refuses the records.
pub fn delete_group_progress(core: &Core, group: &str) -> Result<Deletion, Error> {
    let mut batches = Vec::new();
    for shard in core.own_shards() {
        let removed = OffsetsRemoved {
            topic: None,
            consumer_group: Some(group.to_owned()),
        };
        batches.push((Rc::clone(shard), remove_progress(shard, removed)?));
    }
    Ok(Deletion(batches))
}

/// The record is written even if the master has nothing to remove: a slave may hold offsets that consumers committed there.
fn remove_progress(shard: &CoreShard, removed: OffsetsRemoved) -> Result<BatchId, Error> {
    let record = Meta::ConsumerOffsetsRemoved(removed.clone()).to_record();
    let appended = shard.engine.append_metadata(record.kind, &record.payload);
    let batch = appended.map_err(|error| not_appended(&error))?;
    apply_removal(shard, &removed);
    Ok(batch)
}

/// Applies a removal record: on the master, at a start and on slaves.
pub fn apply_removal(shard: &CoreShard, removed: &OffsetsRemoved) {
    shard.consumer_offsets.borrow_mut().apply_removed(removed);
    let (topic, group) = (removed.topic.as_deref(), removed.consumer_group.as_deref());
    shard.pop_ledger.borrow_mut().remove(topic, group);
}

/// Drops this core's in-memory state about a topic.
pub fn forget_topic(core: &Core, topic: &str) {
    for shard in core.own_shards() {
        // On a slave the topic's queues may be gone already, so the remaining ones are collected.
        let mut remaining = hash_set();
        shard.engine.for_each_queue(|slot, name, _queue_id, _bounds| {
            if !belongs_to(topic, name) {
                remaining.insert(slot.index());
            }
        });
        let mut pull_offsets = shard.pull_offsets.borrow_mut();
        pull_offsets.retain_queues(|slot| remaining.contains(&slot));
    }
    let mut interests = core.popping.interests.borrow_mut();
    interests.retain(|wanted| !belongs_to(topic, &wanted.topic));
    let mut lite_topics = core.lite_topics.borrow_mut();
    lite_topics.remove_clients(|taker| *taker.topic == *topic);
}

/// Drops this core's in-memory state about a consumer group.
pub fn forget_group(core: &Core, group: &str) {
    for shard in core.own_shards() {
        shard.pull_offsets.borrow_mut().forget(group);
    }
    let mut interests = core.popping.interests.borrow_mut();
    interests.retain(|wanted| *wanted.consumer_group != *group);
    let mut lite_topics = core.lite_topics.borrow_mut();
    lite_topics.remove_clients(|taker| *taker.consumer_group == *group);
}
