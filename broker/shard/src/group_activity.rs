//! Records when a group's clients last committed, popped or acknowledged in a topic. Only an active group keeps a full
//! disk from deleting its unread messages.
//!
//! The time is stored with the group's offsets in every shard that has any, and is renewed and logged once per hour.

use crate::consumer_offsets::INACTIVE;
use crate::context::{Context, PerCore};
use crate::core_shard::CoreShard;
use crate::store::MessageStore;
use metadata::meta::{GroupActivity, Meta};
use protocol::model::names::{DLQ_PREFIX, LMQ_PREFIX, SYSTEM_GROUP_PREFIX, TOOLS_GROUP, is_internal_topic};
use std::sync::Arc;
use std::time::Duration;

const RENEWAL_MS: u64 = 3_600_000;
/// The resolution of the stored times, and the pause after the log rejected a record.
const PRECISION_MS: u64 = 60_000;

impl MessageStore {
    /// Call this after a client has committed, popped or acknowledged in a queue of `shard`.
    #[inline]
    pub fn note_activity(&self, shard: &CoreShard, topic: &str, group: &str) {
        let recorded_ms = shard.consumer_offsets.borrow().active_ms(topic, group);
        if let Some(recorded_ms) = recorded_ms {
            self.note_activity_since(shard, topic, group, recorded_ms);
        }
    }

    /// Like [`MessageStore::note_activity`], for a caller that has the recorded time.
    #[inline]
    pub fn note_activity_since(&self, shard: &CoreShard, topic: &str, group: &str, recorded_ms: i64) {
        if runtime::wall_clock_ms().abs_diff(recorded_ms) >= RENEWAL_MS {
            self.renew_activity(shard, topic, group);
        }
    }

    #[cold]
    fn renew_activity(&self, shard: &CoreShard, topic: &str, group: &str) {
        if may_hold(self, topic, group) {
            let record = record_of(topic, group, runtime::wall_clock_ms());
            shard.log_activity(&record);
            self.distribute_activity(record);
        }
    }

    /// Call this when a group has skipped all messages of a topic. It is inactive until a client returns.
    pub fn end_activity(&self, topic: &str, group: &str) {
        self.distribute_activity(record_of(topic, group, INACTIVE));
    }

    /// Thousands of groups can start at once, so the records of one loop iteration share their messages to the cores.
    fn distribute_activity(&self, record: GroupActivity) {
        self.new_activity.borrow_mut().push(record);
        if self.new_activity.borrow().len() == 1 {
            self.run_on(self.index, |store| store.send_new_activity());
        }
    }

    fn send_new_activity(&self) {
        let records = Arc::new(self.new_activity.take());
        for core in 0..self.map.cores() {
            let records = Arc::clone(&records);
            self.run_on(core, move |store| {
                for shard in store.own_shards() {
                    records.iter().for_each(|record| shard.log_activity(record));
                }
            });
        }
    }
}

impl CoreShard {
    /// Whether forced cleaning must keep a group's unread messages in a topic.
    #[must_use]
    pub fn holds_unread(&self, topic: &str, group: &str) -> bool {
        let hours = self.context.settings().config.file_reserved_time_hours;
        // The last activity may be this much later than the recorded one.
        let limit =
            Duration::from_secs(hours.saturating_mul(3600)) + Duration::from_millis(RENEWAL_MS + 2 * PRECISION_MS);
        let tables = self.context.tables.borrow();
        let is_active = |group: &str| {
            // A paused group cannot be active, and an operator expects to resume it.
            let is_recent =
                |time| tables.is_paused(group) || self.engine.unchecked().age_of(time).is_none_or(|age| age < limit);
            let recorded_ms = self.consumer_offsets.borrow().active_ms(topic, group);
            recorded_ms.is_some_and(|time| time != INACTIVE && is_recent(time))
        };
        // The messages of a lane without clients return to its base.
        (is_active(group) || tables.lane(group).is_some_and(|lane| is_active(&lane.base)))
            && may_hold(&self.context, topic, group)
            && !self.is_deleted_group(topic, group)
    }

    /// Call this before a pause ends. A group that holds messages then keeps them until its clients can return.
    pub fn renew_hold(&self, topic: &str, group: &str) {
        if self.holds_unread(topic, group) {
            self.log_activity(&record_of(topic, group, runtime::wall_clock_ms()));
        }
    }

    fn log_activity(&self, record: &GroupActivity) {
        let recorded_ms = (self.consumer_offsets.borrow()).active_ms(&record.topic, &record.consumer_group);
        if recorded_ms.is_none_or(|time| time.abs_diff(record.active_ms) < PRECISION_MS) {
            return;
        }
        let mut stored = record.clone();
        // The record decides what a full disk may delete, so it may use the reserve.
        if self.delivers.get()
            && let Err(error) = self.append_relocated(&[], &[Meta::GroupActivity(record.clone())])
        {
            tracing::debug!(shard = self.id.get(), %error, "failed to log a group's activity; will retry");
            stored.active_ms = (record.active_ms.saturating_sub_unsigned(RENEWAL_MS - PRECISION_MS)).max(INACTIVE);
        }
        self.consumer_offsets.borrow_mut().apply_activity(&stored);
    }
}

fn record_of(topic: &str, group: &str, active_ms: i64) -> GroupActivity {
    GroupActivity {
        topic: topic.to_owned(),
        consumer_group: group.to_owned(),
        active_ms,
    }
}

fn may_hold(context: &Context, topic: &str, group: &str) -> bool {
    let is_broadcasting = || {
        let tables = context.tables.borrow();
        tables.subscriptions(group).is_some_and(|all| all.broadcasting)
            || protocol::broadcast_member::parent_of(group).is_some()
    };
    !(topic.starts_with(LMQ_PREFIX)
        || topic.starts_with(DLQ_PREFIX)
        || is_internal_topic(topic)
        || group == TOOLS_GROUP
        || group.starts_with(SYSTEM_GROUP_PREFIX)
        || is_broadcasting())
}
