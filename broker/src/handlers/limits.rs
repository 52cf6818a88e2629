//! Gathers the usage of the broker's limits, for the runtime info and metrics. Runs on core 0.

use crate::core::Core;
use metadata::accounts::ACCOUNTS_MAX;
use metadata::limits::{Limit, Usage};
use metadata::table_memory::bytes;
use shard::context::PerCore;
use shard::control::Control;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Returns one entry for each limit.
pub(crate) async fn usage(core: &Rc<Core>, control: &Control) -> Vec<Usage> {
    let per_core = core.call_all(|core| async move { of_core(&core) }).await;
    let lmqs = core.delivery.pops.lmq_count.usage().await;
    let config = &core.settings().config;
    let (topics, queues) = control.topics.borrow().usage();
    let (groups, tables) = (control.subscription_groups.borrow().len(), &core.memory.tables);
    // An explicit limit replaces the memory check.
    let room = |is_explicit: bool, held| {
        if is_explicit {
            usize::MAX
        } else {
            tables.room_for_objects(held)
        }
    };
    let for_topics = room(
        config.is_set("maxTopicCount") || config.is_set("maxQueueCount"),
        control.topics.borrow().bytes(tables, usize::MAX),
    );
    let for_groups = room(config.is_set("maxSubscriptionGroupCount"), tables.group_bytes(groups));
    let broker_wide = [
        (Limit::Topics.usage(topics, config.max_topic_count)).with_room(for_topics / tables.topic_bytes((1, 1))),
        (Limit::Queues.usage(queues, config.max_queue_count)).with_room(for_topics / bytes::QUEUE),
        (Limit::Groups.usage(groups, config.max_subscription_group_count))
            .with_room(for_groups / tables.group_bytes(1)),
        Limit::Users.usage(control.accounts.borrow().count(), ACCOUNTS_MAX),
        Limit::StatsItems.usage(control.stats.borrow().item_count(), control.stats.borrow().items_max()),
        lmqs.with_room(room(config.enable_lmq_quota, lmqs.used * bytes::LMQ) / bytes::LMQ),
    ];
    let mut fullest: BTreeMap<Limit, Usage> = BTreeMap::new();
    for usage in per_core.into_iter().flatten().chain(broker_wide) {
        let entry = fullest.entry(usage.limit).or_insert(usage);
        let (fuller, other) = if usage.used > entry.used {
            (usage, *entry)
        } else {
            (*entry, usage)
        };
        // A core can be refusing although it does not have the most.
        *entry = fuller.with_room(other.max.saturating_sub(other.used));
    }
    fullest.into_values().collect()
}

/// The usage of the limits of one core and of each of its shards.
fn of_core(core: &Core) -> Vec<Usage> {
    let mut all = vec![core.delivery.long_polling.usage()];
    all.extend(delivery::pop::requests::usage(&core.delivery.pops));
    all.extend(core.delivery.shards().map(|shard| shard.transactions.usage()));
    all
}
