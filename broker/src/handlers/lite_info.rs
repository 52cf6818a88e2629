//! What tools ask about lite topics. Their messages are on all cores, their subscribers on the home core of the parent.

use crate::core::Core;
use delivery::pop::requests::lite::{self, home_of, light_queues_of};
use engine::QueueSlot;
use metadata::copies::LiteGroup;
use metadata::error::Error;
use protocol::body::lite::{
    ClientGroup, GetBrokerLiteInfoResponseBody, GetLiteClientInfoResponseBody, GetLiteGroupInfoResponseBody,
    GetLiteTopicInfoResponseBody, GetParentTopicInfoResponseBody, LiteLagInfo,
};
use protocol::body::offset::OffsetWrapper;
use protocol::body::to_java_json;
use protocol::body::topic::TopicOffset;
use protocol::header::lite::{
    GetLiteClientInfoRequest, GetLiteGroupInfoRequest, GetLiteTopicInfoRequest, GetParentTopicInfoRequest,
    TriggerLiteDispatchRequest,
};
use protocol::lite_topic;
use protocol::model::{QueueId, QueueOffset, names};
use shard::answer::{Answer, Outcome};
use shard::context::PerCore;
use shard::control::Control;
use shard::core_shard::CoreShard;
use shard::requests::{Call, Nothing};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Lite topics that an answer names at most.
const NAMES_MAX: usize = 10_000;

/// Figures of one core.
#[derive(Default)]
struct Counts {
    queues: usize,
    light_queues: usize,
    subscriptions: usize,
    clients: usize,
    in_hand: usize,
    offsets: usize,
}

/// GET_BROKER_LITE_INFO.
pub(crate) async fn broker(core: Rc<Core>, control: Rc<Control>, _call: Call<Nothing>) -> Outcome {
    let counts = core.call_all(|core| async move { count(&core) }).await;
    let sum = |of: fn(&Counts) -> usize| shown(counts.iter().map(of).sum());
    let config = &core.settings().config;
    let parents = control.topics.borrow();
    let parents = parents.iter().filter_map(|topic| {
        let parent = core.tables.borrow().topic(&topic.topic_name)?.lite?;
        Some((topic.topic_name.clone(), minutes(parent.expiration_minutes)))
    });
    Ok(Answer::body(to_java_json(&GetBrokerLiteInfoResponseBody {
        cq_table_size: sum(|core| core.queues),
        current_lmq_num: sum(|core| core.light_queues),
        event_map_size: sum(|core| core.clients),
        group_meta: groups_by_parent(&core, &control),
        lite_subscription_count: sum(|core| core.subscriptions),
        max_lmq_num: i32::try_from(config.max_lmq_consume_queue_num).unwrap_or(i32::MAX),
        offset_table_size: sum(|core| core.offsets),
        order_info_count: sum(|core| core.in_hand),
        store_type: "default".to_owned(),
        topic_meta: parents.collect(),
    })))
}

fn shown(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// As the attribute has it: -1 for never.
fn minutes(expiration: Option<u32>) -> i32 {
    expiration.map_or(-1, |minutes| i32::try_from(minutes).unwrap_or(i32::MAX))
}

fn count(core: &Core) -> Counts {
    let mut counts = Counts::default();
    for shard in core.own_shards() {
        shard.engine.for_each_queue(|_slot, topic, _queue_id, (_min, max)| {
            counts.queues += 1;
            counts.light_queues += usize::from(topic.starts_with(names::LMQ_PREFIX) && max.0 > 0);
        });
        let is_lite = |topic: &&str| lite_topic::of_light_queue(topic).is_some();
        counts.in_hand += core
            .delivery
            .of(shard)
            .pop
            .pop_ledger
            .borrow()
            .topics()
            .filter(is_lite)
            .count();
        counts.offsets += shard
            .consumer_offsets
            .borrow()
            .groups()
            .values()
            .map(BTreeSet::len)
            .sum::<usize>();
    }
    for (_key, client) in core.delivery.pops.lite_topics.borrow().clients() {
        counts.clients += 1;
        counts.subscriptions += client.light_queues.len();
    }
    counts
}

fn groups_by_parent(core: &Core, control: &Control) -> BTreeMap<String, BTreeSet<String>> {
    let mut by_parent: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for config in control.subscription_groups.borrow().iter() {
        let group = core.tables.borrow().group(&config.group_name);
        if let Some(lite) = group.and_then(|group| group.lite.clone()) {
            let groups = by_parent.entry(lite.parent.to_string()).or_default();
            groups.insert(config.group_name.clone());
        }
    }
    by_parent
}

/// Refuses a topic that has no lite topics.
fn check_parent(core: &Core, topic: &str) -> Result<i32, Error> {
    let found = core.tables.borrow().topic(topic);
    let found = found.ok_or_else(|| Error::TopicNotExist(topic.to_owned()))?;
    let lite = found
        .lite
        .ok_or_else(|| Error::InvalidParameter(format!("Topic [{topic}] type not match.")))?;
    Ok(minutes(lite.expiration_minutes))
}

/// GET_PARENT_TOPIC_INFO.
pub(crate) async fn parent(core: Rc<Core>, control: Rc<Control>, call: Call<GetParentTopicInfoRequest>) -> Outcome {
    let topic = call.parameters.topic;
    let ttl = check_parent(&core, &topic)?;
    let counts = core.call_all(|core| async move { count(&core) }).await;
    Ok(Answer::body(to_java_json(&GetParentTopicInfoResponseBody {
        groups: groups_by_parent(&core, &control).remove(&topic).unwrap_or_default(),
        lite_topic_count: shown(light_queues_of(&core.delivery.pops, &topic).await.len()),
        lmq_num: shown(counts.iter().map(|core| core.light_queues).sum()),
        topic,
        ttl,
    })))
}

/// GET_LITE_TOPIC_INFO.
pub(crate) async fn topic(core: Rc<Core>, call: Call<GetLiteTopicInfoRequest>) -> Outcome {
    let header = call.parameters;
    check_parent(&core, &header.parent_topic)?;
    let light_queue: Arc<str> = lite_topic::light_queue(&header.parent_topic, &header.lite_topic).into();
    let offsets = offsets_of(&core, Arc::clone(&light_queue)).await?;
    let asked = core.call(
        home_of(&core.delivery.pops, &header.parent_topic),
        move |core| async move {
            let lite_topics = core.delivery.pops.lite_topics.borrow();
            let takers = lite_topics.takers_of(&light_queue).iter();
            let subscriber = takers.map(|taker| ClientGroup {
                client_id: match taker.lite_client.as_deref() {
                    None | Some("") => "*".to_owned(),
                    Some(client_id) => client_id.to_owned(),
                },
                group: taker.consumer_group.to_string(),
            });
            subscriber.collect::<BTreeSet<_>>()
        },
    );
    Ok(Answer::body(to_java_json(&GetLiteTopicInfoResponseBody {
        subscriber: asked.await.ok_or_else(Error::stopping)?,
        // Producers know which broker has which lite topic; messages that came are the sign of it here.
        sharding_to_broker: offsets.max_offset > 0,
        topic_offset: Some(offsets),
        lite_topic: header.lite_topic,
        parent_topic: header.parent_topic,
    })))
}

async fn offsets_of(core: &Rc<Core>, light_queue: Arc<str>) -> Result<TopicOffset, Error> {
    let home = core.map.home(&light_queue, QueueId::ZERO);
    let asked = core.call(core.map.core_of(home), move |core| async move {
        let shard = core.shard(home).cloned().ok_or_else(Error::stopping)?;
        let Some(queue) = shard.engine.find_queue(&light_queue, 0) else {
            return Ok(TopicOffset::default());
        };
        let (min, max) = shard.engine.bounds(queue);
        Ok(TopicOffset {
            last_update_timestamp: time_of(&shard, queue, max.0 - 1).await?.unwrap_or(0),
            max_offset: max.0,
            min_offset: min.0,
        })
    });
    asked.await.unwrap_or_else(|| Err(Error::stopping()))
}

/// When a message was stored.
async fn time_of(shard: &CoreShard, queue: QueueSlot, queue_offset: i64) -> Result<Option<i64>, Error> {
    if queue_offset < 0 {
        return Ok(None);
    }
    let time = shard.engine.store_time_of(queue, QueueOffset(queue_offset)).await;
    time.map_err(|error| Error::store("reading a message's time", &error))
}

/// GET_LITE_CLIENT_INFO.
pub(crate) async fn client(core: Rc<Core>, call: Call<GetLiteClientInfoRequest>) -> Outcome {
    let header = call.parameters;
    check_parent(&core, &header.parent_topic)?;
    let group = lite_group(&core, &header.group)?;
    if *group.parent != *header.parent_topic {
        let (group, parent) = (header.group, header.parent_topic);
        return Err(Error::InvalidParameter(format!(
            "Subscription [{group}]-[{parent}] not match."
        )));
    }
    let names_max = usize::try_from(header.max_count).unwrap_or(0).min(NAMES_MAX);
    let key = (header.parent_topic.as_str().into(), header.client_id.as_str().into());
    let asked = core.call(
        home_of(&core.delivery.pops, &header.parent_topic),
        move |core| async move {
            let lite_topics = core.delivery.pops.lite_topics.borrow();
            let Some(client) = lite_topics.client(&key) else {
                return GetLiteClientInfoResponseBody {
                    last_access_time: -1,
                    lite_topic_count: -1,
                    ..GetLiteClientInfoResponseBody::default()
                };
            };
            let names = client.light_queues.iter().take(names_max);
            GetLiteClientInfoResponseBody {
                last_access_time: client.asked_ms.unwrap_or(-1),
                last_consume_time: client.got_ms.unwrap_or(0),
                lite_topic_count: shown(client.light_queues.len()),
                lite_topic_set: names.map(|name| name.to_string()).collect(),
                ..GetLiteClientInfoResponseBody::default()
            }
        },
    );
    Ok(Answer::body(to_java_json(&GetLiteClientInfoResponseBody {
        client_id: header.client_id,
        group: header.group,
        parent_topic: header.parent_topic,
        ..asked.await.ok_or_else(Error::stopping)?
    })))
}

fn lite_group(core: &Core, group: &str) -> Result<Arc<LiteGroup>, Error> {
    let found = core.tables.borrow().group(group);
    let found = found.ok_or_else(|| Error::SubscriptionGroupNotExist(group.to_owned()))?;
    let lite = found.lite.clone();
    lite.ok_or_else(|| Error::InvalidParameter(format!("Group [{group}] is not a LITE group.")))
}

/// GET_LITE_GROUP_INFO: how far a group is behind.
pub(crate) async fn group(core: Rc<Core>, call: Call<GetLiteGroupInfoRequest>) -> Outcome {
    let header = call.parameters;
    let lite = lite_group(&core, &header.group)?;
    let mut body = GetLiteGroupInfoResponseBody {
        earliest_unconsumed_timestamp: -1,
        group: header.group.clone(),
        parent_topic: lite.parent.to_string(),
        ..GetLiteGroupInfoResponseBody::default()
    };
    let wanted = header.lite_topic.filter(|name| !name.is_empty());
    let one = wanted
        .as_deref()
        .map(|name| lite_topic::light_queue(&lite.parent, name));
    let (parent, group) = (Arc::clone(&lite.parent), Arc::<str>::from(header.group));
    let asked = core.call_all(move |core| {
        let (parent, group, one) = (Arc::clone(&parent), Arc::clone(&group), one.clone());
        async move { lags_here(&core, &parent, &group, one.as_deref()).await }
    });
    let mut lags = Vec::new();
    for of_core in asked.await {
        lags.extend(of_core?);
    }
    if wanted.is_some() {
        let place = lags.first();
        body.total_lag_count = place.map_or(-1, |(lag, _offsets)| lag.lag_count);
        body.earliest_unconsumed_timestamp = place.map_or(-1, |(lag, _offsets)| lag.earliest_unconsumed_timestamp);
        body.lite_topic_offset_wrapper = place.map(|(_lag, offsets)| *offsets);
        body.lite_topic = wanted;
        return Ok(Answer::body(to_java_json(&body)));
    }
    let mut lags: Vec<LiteLagInfo> = lags.into_iter().map(|(lag, _offsets)| lag).collect();
    lags.retain(|lag| lag.lag_count > 0);
    body.total_lag_count = lags.iter().map(|lag| lag.lag_count).sum();
    let top = usize::try_from(header.top_k).unwrap_or(0).min(NAMES_MAX);
    lags.sort_by_key(|lag| -lag.lag_count);
    body.lag_count_top_k = lags.iter().take(top).cloned().collect();
    lags.retain(|lag| lag.earliest_unconsumed_timestamp >= 0);
    lags.sort_by_key(|lag| lag.earliest_unconsumed_timestamp);
    body.earliest_unconsumed_timestamp = lags.first().map_or(-1, |lag| lag.earliest_unconsumed_timestamp);
    body.lag_timestamp_top_k = lags.into_iter().take(top).collect();
    Ok(Answer::body(to_java_json(&body)))
}

/// Where a group is in the lite topics of this core, or in one of them, if it has ever consumed them.
async fn lags_here(
    core: &Core,
    parent: &str,
    group: &str,
    one: Option<&str>,
) -> Result<Vec<(LiteLagInfo, OffsetWrapper)>, Error> {
    let mut lags = Vec::new();
    for shard in core.own_shards() {
        let mut places = Vec::new();
        shard.engine.for_each_queue(|slot, topic, _queue_id, (_min, max)| {
            let name = lite_topic::of_light_queue(topic).filter(|(known, _name)| *known == parent);
            let Some((_parent, name)) = name.filter(|_name| one.is_none_or(|one| one == topic)) else {
                return;
            };
            let known = shard.consumer_offsets.borrow().offset(topic, group, QueueId::ZERO);
            if let Some(known) = known.filter(|&known| known >= 0 && max.0 > 0) {
                places.push((slot, name.to_owned(), known, max.0));
            }
        });
        for (slot, lite_topic, consumer_offset, broker_offset) in places {
            let waits = consumer_offset < broker_offset;
            let since = if waits {
                time_of(shard, slot, consumer_offset).await?
            } else {
                None
            };
            let last = time_of(shard, slot, consumer_offset - 1).await?;
            lags.push((
                LiteLagInfo {
                    earliest_unconsumed_timestamp: since.unwrap_or(-1),
                    lag_count: (broker_offset - consumer_offset).max(0),
                    lite_topic,
                },
                OffsetWrapper {
                    broker_offset,
                    consumer_offset,
                    last_timestamp: last.unwrap_or(0),
                    pull_offset: 0,
                },
            ));
        }
    }
    Ok(lags)
}

/// TRIGGER_LITE_DISPATCH: clients of a group look into all of their lite topics again.
pub(crate) async fn dispatch(core: Rc<Core>, call: Call<TriggerLiteDispatchRequest>) -> Outcome {
    let header = call.parameters;
    let parent = Arc::clone(&lite_group(&core, &header.group)?.parent);
    let asked = core.call(home_of(&core.delivery.pops, &parent), move |core| async move {
        let client_id = header.client_id.filter(|id| !id.is_empty());
        lite::look_everywhere_again(&core.delivery.pops, &parent, &header.group, client_id.as_deref());
    });
    asked.await.ok_or_else(Error::stopping)?;
    Ok(Answer::done())
}
