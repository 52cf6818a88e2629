//! Lite topics: clients subscribe to them one by one, and pop from all that they have at once, each in order.
//!
//! Subscriptions and pops of a parent run on the home core of its first queue ([`crate::pop::lite_topics`]); the messages lie in light queues,
//! each at home where its name says. A message that comes there rings for those who have looked into the queue before, as for any pop.

use crate::pop::Pops;
use crate::pop::held_pops::Wanted;
use crate::pop::lite_topics::ClientKey;
use crate::pop::popping::{Found, Look};
use crate::pop::requests::{
    MESSAGES_MAX, Pop, begin, held_for, instant_of, invisible_ms, look_at, look_for, readable, says_nothing,
};
use auth::{Need, Principal};
use bytes::{Bytes, BytesMut};
use metadata::copies::LiteGroup;
use metadata::error::Error;
use protocol::access::Action;
use protocol::body::lite::{LiteAction, LiteSubscription, LiteSubscriptionCtlRequestBody, OffsetKind, OffsetOption};
use protocol::header::Header;
use protocol::header::lite::{NotifyUnsubscribeLiteRequest, PopLiteMessageRequest};
use protocol::header::pop::PopMessageResponse;
use protocol::lite_topic;
use protocol::message::properties::{self, names};
use protocol::message::receipt::{PopTopic, PoppedQueue};
use protocol::message::record::Records;
use protocol::model::QueueId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use shard::admission;
use shard::answer::{Answer, Outcome};
use shard::context::PerCore;
use shard::requests::{Call, Json, Origin, Request};
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often clients are looked for that say nothing any more.
const SILENCE_CHECK: Duration = Duration::from_secs(30);
/// Where a group begins: the values of an [`OffsetKind::Policy`].
const OLDEST: i64 = 1;
const END: i64 = 2;

/// POP_LITE_MESSAGE: messages of the lite topics that a client has.
pub fn pop(pops: &Rc<Pops>, request: Request) {
    begin(pops, request, accept);
}

fn accept(pops: &Rc<Pops>, request: Request) -> Result<Pop, Error> {
    let header: PopLiteMessageRequest = admission::decode(pops, &request)?;
    let permit = super::permit(pops, &request, &header.topic)?;
    if !(1..=MESSAGES_MAX).contains(&header.max_msg_num) {
        let count = header.max_msg_num;
        return Err(Error::InvalidParameter(format!(
            "maxMsgNum is {count}: it must be 1 to {MESSAGES_MAX}"
        )));
    }
    let attempt = header.attempt_id.unwrap_or_default();
    if attempt.len() > usize::from(u8::MAX) {
        return Err(Error::InvalidParameter("attemptId is longer than 255 bytes".to_owned()));
    }
    let invisible_ms = invisible_ms(header.invisible_time)?;
    let parent = readable(pops, &header.topic, &header.consumer_group, -1)?;
    let group = lite_group(pops, &header.consumer_group, &header.topic)?;
    let look = Look {
        messages_max: usize::try_from(header.max_msg_num).unwrap_or(1),
        invisible_ms: Some(invisible_ms),
        attempt: Some(attempt.as_str().into()),
        from_newest: true,
        ..look_for(pops, permit, &header.consumer_group)
    };
    let client_id: Arc<str> = header.client_id.into();
    let key = (Arc::clone(&parent.name), Arc::clone(&client_id));
    check_owner(pops, &key, &request.principal)?;
    let mut pop = held_for(request, parent, look, (-1, header.poll_time), false);
    pop.wanted = taker(&key, &header.consumer_group, &group);
    pop.client_id = Some(client_id);
    pops.lite_topics
        .borrow_mut()
        .asks(&key, &attempt, runtime::wall_clock_ms());
    Ok(pop)
}

/// Who looks for messages for a client.
fn taker((parent, client_id): &ClientKey, consumer_group: &str, group: &LiteGroup) -> Wanted {
    Wanted {
        topic: Arc::clone(parent),
        consumer_group: consumer_group.into(),
        queue_id: -1,
        asks_only: false,
        lite_client: Some(if group.all { "".into() } else { Arc::clone(client_id) }),
    }
}

/// Clients are known by their ids, which another group's consumer could claim.
fn check_owner(pops: &Pops, key: &ClientKey, principal: &Principal) -> Result<(), Error> {
    let lite_topics = pops.lite_topics.borrow();
    let group = lite_topics.client(key).map(|client| &client.taker.consumer_group);
    if group.is_none_or(|group| admission::allows(pops, principal, Need::Group(Action::Sub, group))) {
        return Ok(());
    }
    Err(Error::NoPermission(format!(
        "client id {} is in use in another consumer group; fix: give this client its own id",
        key.1
    )))
}

/// How a group consumes the lite topics of a parent.
fn lite_group(pops: &Rc<Pops>, consumer_group: &str, parent: &str) -> Result<Arc<LiteGroup>, Error> {
    let topic = pops.tables.borrow().topic(parent);
    let topic = topic.ok_or_else(|| Error::TopicNotExist(parent.to_owned()))?;
    if topic.lite.is_none() {
        return Err(Error::InvalidParameter(format!(
            "topic {parent} has no lite topics; fix: mqadmin updateTopic -t {parent} -a +message.type=LITE"
        )));
    }
    let group = pops.store.subscription_group(consumer_group)?;
    if !group.consume_enable {
        return Err(Error::NoPermission(format!(
            "subscription group no permission, {consumer_group}"
        )));
    }
    let bound = group.lite.clone().filter(|group| *group.parent == *parent);
    bound.ok_or_else(|| {
        Error::InvalidParameter(format!(
            "group {consumer_group} does not consume the lite topics of {parent}; fix: mqadmin updateSubGroup -g {consumer_group} \
             --attributes +lite.bind.topic={parent}"
        ))
    })
}

/// Looks into the light queues where messages may wait for a client, until there are enough.
pub(super) async fn look(pops: &Rc<Pops>, pop: &Pop) -> Result<Found, Error> {
    let mut found = Found::default();
    let client = (Arc::clone(&pop.topic.name), pop.client_id.clone().unwrap_or_default());
    let (taker, now_ms) = (&pop.wanted, pop.look.now_ms);
    while found.count < pop.look.messages_max && found.size < pop.look.bytes_max {
        let next = pops.lite_topics.borrow_mut().next(taker, Instant::now());
        let Some(light_queue) = next else { break };
        let permit = pop.look.topic.with_name(Arc::clone(&light_queue));
        let look = Look {
            topic: permit.ok_or_else(|| Error::System(format!("{light_queue} is not a lite topic of this topic")))?,
            queues: vec![(PopTopic::Normal, QueueId::ZERO)],
            messages_max: pop.look.messages_max - found.count,
            bytes_max: pop.look.bytes_max - found.size,
            waits: Some((pops.index, interest_in(&light_queue, &pop.look.consumer_group))),
            ..pop.look.clone()
        };
        let one = match look_at(pops, home_of(pops, &light_queue), look).await {
            Ok(one) => one,
            Err(error) => {
                pops.lite_topics.borrow_mut().offer(taker, &light_queue);
                if found.count == 0 {
                    return Err(error);
                }
                // What was taken must be given.
                tracing::warn!(%light_queue, %error, "messages of a lite topic come later");
                break;
            }
        };
        let mut lite_topics = pops.lite_topics.borrow_mut();
        if let Some(end_ms) = one.first_end_ms {
            lite_topics.look_later(taker, Arc::clone(&light_queue), instant_of(end_ms));
        }
        if one.count > 0 {
            lite_topics.gives(&client, &light_queue, now_ms);
        }
        drop(lite_topics);
        found.join(as_stored_by_rocketmq(one, &pop.topic.name, &light_queue)?);
    }
    let lite_topics = pops.lite_topics.borrow();
    found.rest = i64::from(lite_topics.has_next(taker));
    found.first_end_ms = lite_topics.first_end(taker).map(|end| {
        let wait_ms = (end - Instant::now()).as_nanos().div_ceil(1_000_000);
        runtime::wall_clock_ms().saturating_add(i64::try_from(wait_ms).unwrap_or(i64::MAX))
    });
    Ok(found)
}

/// Whom a core with a light queue is to tell of messages.
fn interest_in(light_queue: &Arc<str>, consumer_group: &Arc<str>) -> Wanted {
    Wanted {
        topic: Arc::clone(light_queue),
        consumer_group: Arc::clone(consumer_group),
        queue_id: 0,
        asks_only: false,
        lite_client: Some("".into()),
    }
}

/// Records of a light queue as clients know them: RocketMQ has one record for the parent's queue and the light one, whose properties say where it lies in
/// the latter.
fn as_stored_by_rocketmq(found: Found, parent: &str, light_queue: &str) -> Result<Found, Error> {
    let broken =
        |error: &dyn std::fmt::Display| Error::System(format!("a message of {light_queue} cannot be read: {error}"));
    let mut out = BytesMut::with_capacity(found.size + 128 * found.count);
    for part in &found.records {
        for record in Records::new(part) {
            let record = record.map_err(|error| broken(&error))?;
            let text = record.properties_text();
            let queue_id = record.property(names::REAL_QID).and_then(|id| id.parse().ok());
            let mut text = properties::without(&text, &[names::REAL_TOPIC, names::REAL_QID]);
            properties::push(&mut text, names::INNER_MULTI_DISPATCH, light_queue);
            properties::push(
                &mut text,
                names::INNER_MULTI_QUEUE_OFFSET,
                &record.queue_offset.0.to_string(),
            );
            let mut fields = record.fields(&text);
            fields.topic = parent;
            fields.queue_id = queue_id.and_then(QueueId::from_wire).unwrap_or(QueueId::ZERO);
            fields.encode(&mut out).map_err(|error| broken(&error))?;
        }
    }
    Ok(Found {
        size: out.len(),
        records: if out.is_empty() { Vec::new() } else { vec![out.freeze()] },
        ..found
    })
}

pub(super) fn answer(pops: &Pops, pop: &Pop, found: Found) {
    pops.stats
        .got(&pop.look.topic, &pop.look.consumer_group, found.count, found.size);
    let header = PopMessageResponse {
        order_count_info: Some(counts_of(&found.queues)),
        ..says_nothing(&pop.look, found.rest)
    };
    Answer::header(header)
        .with_parts(found.records)
        .with_code(ResponseCode::SUCCESS, "FOUND")
        .send(pops, &pop.request.reply_to());
}

/// How often each message was delivered before.
fn counts_of(queues: &[PoppedQueue]) -> String {
    let mut text = String::new();
    for (_queue_offset, count) in queues.iter().flat_map(|queue| &queue.messages) {
        let separator = if text.is_empty() { "" } else { ";" };
        // Writing to a string cannot fail.
        let _written = write!(text, "{separator}{count}");
    }
    text
}

/// There may be something in a light queue for a group. False if nobody of it has the lite topic any more.
pub(super) fn ring(pops: &Rc<Pops>, interest: &Wanted) -> bool {
    let mut lite_topics = pops.lite_topics.borrow_mut();
    let takers = lite_topics.arrived(&interest.topic, &interest.consumer_group);
    drop(lite_topics);
    for taker in &takers {
        super::ring_here(pops, taker);
    }
    !takers.is_empty()
}

/// LITE_SUBSCRIPTION_CTL: clients say which lite topics they have.
pub async fn subscribe(pops: Rc<Pops>, call: Call<Json<LiteSubscriptionCtlRequestBody>>) -> Outcome {
    let Json(body) = call.parameters;
    if body.subscription_set.is_empty() {
        return Err(Error::InvalidParameter("subscriptionSet is empty".to_owned()));
    }
    let origin = call.request.origin;
    for change in body.subscription_set {
        let (home, principal) = (home_of(&pops, &change.topic), call.request.principal.clone());
        let asked = pops.call(home, move |pops| async move {
            change_here(&pops, change, origin, &principal).await
        });
        asked.await.unwrap_or_else(|| Err(Error::stopping()))?;
    }
    Ok(Answer::done())
}

/// The home core of a topic's first queue: it has the messages of a lite topic, and knows the clients of a parent.
pub fn home_of(pops: &Pops, topic: &str) -> usize {
    pops.map.core_of(pops.map.home(topic, QueueId::ZERO))
}

async fn change_here(
    pops: &Rc<Pops>,
    change: LiteSubscription,
    origin: Origin,
    principal: &Principal,
) -> Result<(), Error> {
    if change.client_id.trim().is_empty() {
        return Err(Error::InvalidParameter("clientId is blank".to_owned()));
    }
    let key: ClientKey = (change.topic.as_str().into(), change.client_id.as_str().into());
    check_owner(pops, &key, principal)?;
    if change.action == LiteAction::CompleteRemove {
        let gone = pops.lite_topics.borrow_mut().remove_client(&key);
        if let Some(client) = gone {
            // Others of the group may have the same lite topics.
            for light_queue in client.light_queues {
                ring(pops, &interest_in(&light_queue, &client.taker.consumer_group));
            }
        }
        return Ok(());
    }
    let group = lite_group(pops, &change.group, &change.topic)?;
    let mut wanted = Vec::with_capacity(change.lite_topic_set.len());
    for name in &change.lite_topic_set {
        lite_topic::check(name).map_err(|error| Error::InvalidParameter(error.to_string()))?;
        wanted.push(Arc::<str>::from(lite_topic::light_queue(&change.topic, name)));
    }
    let taker = taker(&key, &change.group, &group);
    let is_new = pops
        .lite_topics
        .borrow_mut()
        .greet(&key, &taker, origin, Instant::now());
    if group.all {
        if change.action == LiteAction::PartialAdd {
            return Err(Error::InvalidParameter(format!(
                "group {} gets all lite topics of {} (lite.sub.wildcard): its clients cannot subscribe to some",
                change.group, change.topic
            )));
        }
        if is_new {
            for light_queue in light_queues_of(pops, &change.topic).await {
                pops.lite_topics.borrow_mut().offer(&taker, &light_queue);
            }
            super::ring_here(pops, &taker);
        }
        return Ok(());
    }
    if change.action != LiteAction::PartialAdd {
        let before = pops
            .lite_topics
            .borrow()
            .client(&key)
            .map(|client| client.light_queues.clone());
        let removes = |one: &Arc<str>| (change.action == LiteAction::PartialRemove) == wanted.contains(one);
        for light_queue in before.unwrap_or_default().into_iter().filter(removes) {
            pops.lite_topics.borrow_mut().remove(&key, &light_queue);
            if change.action == LiteAction::PartialRemove && group.from_first_when_left {
                go_to(pops, &light_queue, &change.group, OLDEST_MESSAGE).await?;
            }
        }
        if change.action == LiteAction::PartialRemove {
            return Ok(());
        }
    }
    check_quota(pops, &key, &wanted)?;
    for light_queue in &wanted {
        add(pops, &key, light_queue, (&change, &group)).await?;
    }
    super::ring_here(pops, &taker);
    Ok(())
}

const OLDEST_MESSAGE: OffsetOption = OffsetOption {
    kind: OffsetKind::Policy,
    value: OLDEST,
};

async fn add(
    pops: &Rc<Pops>,
    key: &ClientKey,
    light_queue: &Arc<str>,
    (change, group): (&LiteSubscription, &LiteGroup),
) -> Result<(), Error> {
    let has_it = |client: &crate::pop::lite_topics::Client| client.light_queues.contains(light_queue);
    if pops.lite_topics.borrow().client(key).is_some_and(has_it) {
        return Ok(());
    }
    // A client that says all it has does not take anything over: it may be the one that has lost it.
    if group.exclusive && change.action == LiteAction::PartialAdd {
        let rival = pops.lite_topics.borrow().rival(key, &change.group, light_queue);
        if let Some(rival) = rival {
            take_over(pops, &rival, light_queue);
            if group.from_first_when_taken_over {
                go_to(pops, light_queue, &change.group, OLDEST_MESSAGE).await?;
            }
        }
    }
    if let Some(option) = change
        .offset_option
        .filter(|_option| change.action == LiteAction::PartialAdd)
    {
        go_to(pops, light_queue, &change.group, option).await?;
    }
    pops.lite_topics.borrow_mut().add(key, light_queue);
    Ok(())
}

/// A client loses a lite topic to another one of its group, and is told.
fn take_over(pops: &Rc<Pops>, loser: &ClientKey, light_queue: &str) {
    let mut lite_topics = pops.lite_topics.borrow_mut();
    let Some(client) = lite_topics.client(loser) else {
        return;
    };
    let (origin, consumer_group) = (client.origin, client.taker.consumer_group.to_string());
    lite_topics.remove(loser, light_queue);
    drop(lite_topics);
    let header = NotifyUnsubscribeLiteRequest {
        lite_topic: lite_topic::of_light_queue(light_queue).map_or_else(String::new, |(_, name)| name.to_owned()),
        consumer_group,
        client_id: loser.1.to_string(),
    };
    pops.run_on(origin.core, move |pops| {
        let Some(connection) = pops.connections.get(origin.connection) else {
            return;
        };
        let fill = |out: &mut protocol::header_writer::HeaderWriter<'_>| header.encode(out);
        if let Err(error) = connection.notify(RequestCode::NOTIFY_UNSUBSCRIBE_LITE, fill, Bytes::new()) {
            tracing::debug!(%error, client = header.client_id, "a consumer was not told that it has lost a lite topic");
        }
    });
}

fn check_quota(pops: &Pops, key: &ClientKey, wanted: &[Arc<str>]) -> Result<(), Error> {
    let max = usize::try_from(pops.settings().config.max_lite_subscription_count).unwrap_or(usize::MAX);
    let lite_topics = pops.lite_topics.borrow();
    let parent = &key.0;
    let has = |one: &&Arc<str>| {
        lite_topics
            .client(key)
            .is_some_and(|client| client.light_queues.contains(*one))
    };
    let new = wanted.iter().filter(|one| !has(one)).count();
    if new == 0 || lite_topics.count_of(parent) + new <= max {
        return Ok(());
    }
    Err(Error::LiteSubscriptionQuota(format!(
        "clients have subscribed to {} lite topics of {parent}, and {new} more would be over maxLiteSubscriptionCount={max}",
        lite_topics.count_of(parent)
    )))
}

/// Sends a group to another place of a light queue.
async fn go_to(pops: &Rc<Pops>, light_queue: &Arc<str>, group: &str, option: OffsetOption) -> Result<(), Error> {
    let home = pops.map.home(light_queue, QueueId::ZERO);
    let (topic, group) = (Arc::clone(light_queue), group.to_owned());
    let done = pops.call(pops.map.core_of(home), move |pops| async move {
        let shard = pops.pop_shard(home).cloned().ok_or_else(Error::stopping)?;
        let known = shard.consumer_offsets.borrow().offset(&topic, &group, QueueId::ZERO);
        let bounds = shard
            .engine
            .find_queue(&topic, 0)
            .map(|queue| shard.engine.bounds(queue));
        let (min, max) = bounds.map_or((0, 0), |(min, max)| (min.0, max.0));
        let target = match (option.kind, option.value) {
            (OffsetKind::Policy, OLDEST) => Some(min),
            (OffsetKind::Policy, END) => Some(max),
            (OffsetKind::Offset, queue_offset) => Some(queue_offset),
            (OffsetKind::TailN, count) => known
                .filter(|&known| known >= 0)
                .map(|known| known.saturating_sub(count)),
            (OffsetKind::Policy | OffsetKind::Timestamp, _) => None,
        };
        if let Some(target) = target {
            let target = target.clamp(min, max);
            shard
                .consumer_offsets
                .borrow_mut()
                .reset(&topic, &group, QueueId::ZERO, target);
            shard.save_consumer_offsets().await?;
        }
        Ok(())
    });
    done.await.unwrap_or_else(|| Err(Error::stopping()))
}

/// The light queues of a parent's lite topics that have messages, on all cores.
pub async fn light_queues_of(pops: &Rc<Pops>, parent: &str) -> Vec<Arc<str>> {
    let parent: Arc<str> = parent.into();
    let all = pops.call_all(move |pops| {
        let parent = Arc::clone(&parent);
        async move {
            let mut found: Vec<Arc<str>> = Vec::new();
            for shard in pops.own_shards() {
                shard.engine.for_each_queue(|_slot, topic, _queue_id, (_min, max)| {
                    let is_its = |(known, _lite_topic): (&str, &str)| *known == *parent;
                    if max.0 > 0 && lite_topic::of_light_queue(topic).is_some_and(is_its) {
                        found.push(topic.into());
                    }
                });
            }
            found
        }
    });
    all.await.into_iter().flatten().collect()
}

/// A light queue has got its first message.
pub fn born(pops: &Pops, light_queue: &str) {
    let Some((parent, _lite_topic)) = lite_topic::of_light_queue(light_queue) else {
        return;
    };
    let (parent, light_queue) = (parent.to_owned(), Arc::<str>::from(light_queue));
    pops.run_on(home_of(pops, &parent), move |pops| {
        let takers = pops.lite_topics.borrow_mut().born(&parent, &light_queue);
        for taker in &takers {
            super::ring_here(pops, taker);
        }
    });
}

/// Clients of a parent that is at home here look into all of their lite topics.
pub fn look_everywhere_again(pops: &Rc<Pops>, parent: &str, consumer_group: &str, client_id: Option<&str>) {
    let takers = pops
        .lite_topics
        .borrow_mut()
        .look_again(parent, consumer_group, client_id);
    for taker in &takers {
        super::ring_here(pops, taker);
    }
}

/// Forgets clients that have said nothing for `liteSubscriptionCheckTimeoutMills`, for ever. One task a core.
pub async fn forget_silent_clients(pops: Rc<Pops>) {
    loop {
        runtime::sleep(SILENCE_CHECK).await;
        let limit = Duration::from_millis(pops.settings().config.lite_subscription_check_timeout_ms);
        let silent = pops.lite_topics.borrow().silent(limit);
        for key in silent {
            pops.lite_topics.borrow_mut().remove_client(&key);
        }
    }
}
