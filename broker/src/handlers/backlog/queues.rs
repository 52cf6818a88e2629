//! Inspects a group's queues on their home cores. All queues are counted, but only those with the highest lag are read.

use crate::core::Core;
use crate::handlers::unblock::registered_filter;
use auth::{Need, Principal};
use delivery::progress::Progress;
use engine::{QueueBounds, QueueSlot};
use metadata::backlog::{GroupBacklog, QueueBacklog};
use metadata::error::Error;
use protocol::access::Action;
use protocol::lite_topic;
use protocol::message::receipt::PopTopic;
use protocol::model::names::{LMQ_PREFIX, RETRY_PREFIX};
use protocol::model::{QueueId, QueueOffset};
use runtime::TimeSlice;
use shard::context::PerCore;
use shard::queue_reads::Reader;
use shard::{admission, queue_scan};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::rc::Rc;
use std::sync::Arc;

/// The maximum number of queues that a core reports. The age of each can take a disk read.
const QUEUES_PER_CORE_MAX: usize = 512;
/// Only after this time without progress is it worth a read to find a filtering consumer's head.
const STALLED_MIN_MS: u64 = 1000;
/// That search covers the pulled messages, and at least this many, because a new master has seen no pull.
const SCANNED_MIN: i64 = 1024;

pub(super) type Found = (QueueBacklog, Option<Reader>);

pub(super) struct Selection {
    pub(super) group: Arc<str>,
    pub(super) principal: Principal,
    /// The topics to which any client subscribes, without retry topics.
    pub(super) subscribed: BTreeSet<String>,
    /// Whether the offsets of dropped subscriptions are hidden, as in GET_CONSUME_STATS.
    pub(super) hides_unsubscribed: bool,
}

/// Returns the group's queues, and notes in `report` what was skipped.
pub(super) async fn gather(
    core: &Rc<Core>,
    selection: Selection,
    report: &mut GroupBacklog,
) -> Result<Vec<Found>, Error> {
    let (mut topics, mut slice) = (BTreeSet::new(), TimeSlice::start());
    let with_offsets = crate::handlers::progress::topics_of_group(core, &selection.group).await;
    report.exists = !with_offsets.is_empty();
    let is_kept = |topic: &String| {
        let is_implied = topic.starts_with(RETRY_PREFIX) || lite_topic::of_light_queue(topic).is_some();
        !selection.subscribed.contains(topic) && (is_implied || !selection.hides_unsubscribed)
    };
    let others = with_offsets.into_iter().filter(is_kept);
    for topic in others.chain(selection.subscribed.iter().cloned()) {
        if admission::allows(core, &selection.principal, Need::Topic(Action::Use, &topic)) {
            // Redelivered dead letters wait there, and the group has no offset in it before its next pop.
            let retry = PopTopic::RetryV2.name(&topic, &selection.group);
            if core.tables.borrow().topic(&retry).is_some() {
                topics.insert(retry);
            }
            topics.insert(topic);
        } else {
            report.has_hidden_topics = true;
        }
        slice.step().await;
    }
    let (group, topics) = (Arc::clone(&selection.group), Arc::new(topics));
    let of_cores = core.call_all(move |core| of_core(core, Arc::clone(&group), Arc::clone(&topics)));
    let mut all = Vec::new();
    for part in of_cores.await {
        let part = part?;
        all.extend(part.found);
        report.omitted_queues += part.omitted_queues;
        report.omitted_lag += part.omitted_lag;
    }
    Ok(all)
}

#[derive(Default)]
struct Part {
    found: Vec<Found>,
    omitted_queues: usize,
    omitted_lag: i64,
}

async fn of_core(core: Rc<Core>, group: Arc<str>, topics: Arc<BTreeSet<String>>) -> Result<Part, Error> {
    let (mut part, mut highest, mut slice) = (Part::default(), BinaryHeap::new(), TimeSlice::start());
    let own_shard =
        |topic: &str, queue_id| Some(&core.delivery.of(core.shard(core.map.home(topic, queue_id))?).progress);
    for topic in topics.iter() {
        for queue_id in (0..queue_count(&core, topic, &group)).filter_map(QueueId::new) {
            slice.step().await;
            let Some(shard) = own_shard(topic, queue_id) else {
                continue;
            };
            let lag = lag_of(shard, (topic, &group), queue_id).await;
            if lag > 0 || !topic.starts_with(LMQ_PREFIX) {
                highest.push((Reverse(lag), topic, queue_id));
            }
            if highest.len() > QUEUES_PER_CORE_MAX
                && let Some((Reverse(lowest), ..)) = highest.pop()
            {
                part.omitted_queues += 1;
                part.omitted_lag += lowest;
            }
        }
    }
    for (_lag, topic, queue_id) in highest {
        let shard = own_shard(topic, queue_id).ok_or_else(Error::stopping)?;
        part.found.push(inspect(&core, shard, (topic, &group), queue_id).await?);
        slice.step().await;
    }
    Ok(part)
}

/// A lite group subscribes to its parent topic, but reads only the lite topics.
fn queue_count(core: &Core, topic: &str, group: &str) -> u32 {
    let tables = core.tables.borrow();
    let lite = tables.group(group).and_then(|group| group.lite.clone());
    let is_read = lite.is_none_or(|lite| *lite.parent != *topic) && !tables.is_idle_lane(group, topic);
    tables
        .topic(topic)
        .filter(|_topic| is_read)
        .map_or(0, |topic| topic.read_queues)
}

async fn lag_of(shard: &Progress, names: (&str, &str), queue_id: QueueId) -> i64 {
    match shard.engine.find_queue(names.0, queue_id.get()) {
        Some(slot) => shard.queue_lag(names, (queue_id, slot)).await.count,
        None => 0,
    }
}

async fn inspect(core: &Core, shard: &Progress, names: (&str, &str), queue_id: QueueId) -> Result<Found, Error> {
    let mut queue = QueueBacklog {
        topic: names.0.to_owned(),
        queue_id: queue_id.to_wire(),
        is_disabled: is_disabled(core, names),
        ..QueueBacklog::default()
    };
    let Some(slot) = shard.engine.find_queue(names.0, queue_id.get()) else {
        return Ok((queue, None));
    };
    let (activity, reader) = shard.activity(names, (queue_id, slot)).unzip();
    let lag = shard.queue_lag(names, (queue_id, slot)).await;
    (queue.lag, queue.in_flight, queue.activity) = (lag.count, lag.in_flight, activity);
    if let Some(head) = lag.oldest {
        if let Some((popped, first_ready)) = shard.popped_head(names, (queue_id, slot), head) {
            queue.popped_head = Some(popped);
            queue.ready_age_ms = age_ms(shard, slot, first_ready).await?;
        }
        // The lag of a lane or its base omits the other's messages, which says nothing about acknowledgements.
        let is_divided = lag.popped.is_none() && core.tables.borrow().divided_group(names.1).is_some();
        queue.is_lag_contiguous = is_divided
            || lag.count
                >= shard
                    .engine
                    .backlog(slot, head..shard.engine.queue_bounds(slot).max.0)
                    .await
                    .count;
        queue.head_offset = Some(first_wanted(core, shard, slot, &queue, (names, head)).await);
        queue.head_age_ms = age_ms(shard, slot, head).await?;
    }
    Ok((queue, reader))
}

/// A stalled pull consumer's offset stays before the messages that its filter has skipped, so its head can be later.
async fn first_wanted(
    core: &Core,
    shard: &Progress,
    slot: QueueSlot,
    queue: &QueueBacklog,
    (names, committed): ((&str, &str), i64),
) -> i64 {
    let is_stalled = (queue.activity.as_ref()).is_none_or(|one| !one.is_pop && one.stalled_ms >= STALLED_MIN_MS);
    let Some(filter) = registered_filter(core, names).filter(|_filter| is_stalled && queue.popped_head.is_none())
    else {
        return committed;
    };
    let offsets = committed..committed.saturating_add(queue.in_flight.max(SCANNED_MIN));
    // A report must not fail because of an unreadable message.
    match shard.engine.first_record(slot, offsets, Some(filter)).await {
        Ok(Some((head, _record))) => head,
        Ok(None) | Err(_) => committed,
    }
}

fn is_disabled(core: &Core, (topic, group): (&str, &str)) -> bool {
    let tables = core.tables.borrow();
    let topic = lite_topic::of_light_queue(topic).map_or(topic, |(parent, _name)| parent);
    !core.settings().readable()
        || tables.forbidden(group, topic)
        || tables.group(group).is_some_and(|group| !group.consume_enable)
        || tables.topic(topic).is_some_and(|topic| !topic.readable())
}

/// A relocated message is below the start of its queue, and at least as old as the first message there.
async fn age_ms(shard: &Progress, slot: QueueSlot, queue_offset: i64) -> Result<Option<u64>, Error> {
    let QueueBounds { min, max, .. } = shard.engine.queue_bounds(slot);
    let queue_offset = QueueOffset(shard.engine.backlog(slot, queue_offset.max(min.0)..max.0).await.first);
    if queue_offset >= max {
        return Ok(None);
    }
    let stored_ms = shard.engine.approximate_store_time_of(slot, queue_offset).await;
    let stored_ms = stored_ms.map_err(|error| Error::store("reading a queue", &error))?;
    Ok(stored_ms.map(|time| u64::try_from(runtime::wall_clock_ms().saturating_sub(time)).unwrap_or(0)))
}

/// The lag in this core's LMQs, by group and parent topic.
pub(super) async fn lmq_lag(core: Rc<Core>) -> BTreeMap<(String, String), i64> {
    let (mut sums, mut slice) = (BTreeMap::new(), TimeSlice::start());
    for shard in core.delivery.shards().map(|features| &*features.progress) {
        let mut lmqs = Vec::new();
        let visit = |_slot, topic: &str, _bounds| lmqs.extend(topic.starts_with(LMQ_PREFIX).then(|| topic.to_owned()));
        queue_scan::each_queue(&shard.engine, visit).await;
        for lmq in lmqs {
            let parent = lite_topic::of_light_queue(&lmq).map_or(LMQ_PREFIX, |(parent, _name)| parent);
            for group in shard.existing_groups(&lmq) {
                let lag = lag_of(shard, (&lmq, &group), QueueId::ZERO).await;
                if lag > 0 {
                    *sums.entry((group, parent.to_owned())).or_default() += lag;
                }
                slice.step().await;
            }
            slice.step().await;
        }
    }
    sums
}
