//! Pop consumption: the broker says which messages a consumer gets, and gives them to somebody else if they are not acknowledged in time.
//!
//! The pops of a group in a topic run on one core, which asks the home cores of the queues one after the other
//! ([`crate::pop::popping`]). One that finds nothing is held there ([`crate::pop::held_pops`]).
//! Acknowledgements go to the home core of their queue and are answered when they last.

pub mod lite;
mod receipts;

pub use receipts::{acknowledge, acknowledge_batch, change_invisible_time};

use crate::filters::allowed;
use crate::pop::Pops;
use crate::pop::held_pops::{Due, Limits, NotHeld, Rung, Times, Wanted};
use crate::pop::popping::{self, Found, Look};
use auth::{Need, Permit};
use filter::Filter;
use metadata::copies::Topic;
use metadata::error::Error;
use protocol::access::Action;
use protocol::header::pop::{
    NotificationRequest, NotificationResponse, PeekMessageRequest, PollingInfoRequest, PollingInfoResponse,
    PopMessageRequest, PopMessageResponse,
};
use protocol::lite_topic;
use protocol::message::receipt::{ORDER_REVIVE_QUEUE, PopTexts, PopTopic};
use protocol::model::{QueueId, names};
use protocol::response_code::ResponseCode;
use runtime::Instant;
use shard::admission;
use shard::answer::{Answer, Outcome};
use shard::context::PerCore;
use shard::map::QueueKey;
use shard::requests::{Call, Nothing, Request};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Most messages of one pop, as in RocketMQ.
const MESSAGES_MAX: i32 = 32;
/// No further message is taken when an answer has so many bytes.
const BYTES_MAX: usize = 256 * 1024;
/// `initMode` of a group that begins at the newest message.
const FROM_NEWEST: i32 = 1;

/// A pop, or a question whether there is something to pop.
#[derive(Debug)]
pub struct Pop {
    request: Request,
    /// For a client's lite topics: which client it is.
    client_id: Option<Arc<str>>,
    topic: Arc<Topic>,
    wanted: Wanted,
    /// What each core is asked for; the queues, the time and how many come with each look.
    look: Look,
    deadline: Instant,
}

/// POP_MESSAGE: messages for a time.
pub fn pop(pops: &Rc<Pops>, request: Request) {
    begin(pops, request, accept_pop);
}

/// NOTIFICATION: whether there is something to pop; answered when there is.
pub fn notify(pops: &Rc<Pops>, request: Request) {
    begin(pops, request, accept_notification);
}

fn begin(pops: &Rc<Pops>, request: Request, accept: fn(&Rc<Pops>, Request) -> Result<Pop, Error>) {
    let to = request.reply_to();
    match accept(pops, request) {
        Ok(pop) => drop(runtime::spawn(run(Rc::clone(pops), pop))),
        Err(error) => pops.refuse(&to, &error),
    }
}

fn accept_pop(pops: &Rc<Pops>, request: Request) -> Result<Pop, Error> {
    let header: PopMessageRequest = admission::decode(pops, &request)?;
    let permit = permit(pops, &request, &header.topic)?;
    if !(1..=MESSAGES_MAX).contains(&header.max_msg_nums) {
        return Err(Error::InvalidParameter(format!(
            "the broker[{}] pop message's num is {}: it must be 1 to {MESSAGES_MAX}",
            pops.settings().store_host.ip(),
            header.max_msg_nums
        )));
    }
    let invisible_ms = invisible_ms(header.invisible_time)?;
    let topic = readable(pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let expression = header.expression.as_deref().filter(|expression| !expression.is_empty());
    let filter = match expression {
        Some(expression) => {
            let kind = header.expression_type.as_deref().unwrap_or_default();
            let filter = Filter::parse(kind, expression).map(Arc::new);
            Some(allowed(&pops.settings().config, filter)?)
        }
        None => None,
    };
    let attempt = header.order.then(|| header.attempt_id.as_deref().unwrap_or_default());
    if attempt.is_some_and(|attempt| attempt.len() > usize::from(u8::MAX)) {
        return Err(Error::InvalidParameter("attemptId is longer than 255 bytes".to_owned()));
    }
    let look = Look {
        messages_max: usize::try_from(header.max_msg_nums).unwrap_or(1),
        invisible_ms: Some(invisible_ms),
        attempt: attempt.map(Arc::from),
        from_newest: header.init_mode == FROM_NEWEST,
        filter,
        ..look_for(pops, permit, &header.consumer_group)
    };
    Ok(held_for(
        request,
        topic,
        look,
        (header.queue_id, header.poll_time),
        false,
    ))
}

fn accept_notification(pops: &Rc<Pops>, request: Request) -> Result<Pop, Error> {
    let header: NotificationRequest = admission::decode(pops, &request)?;
    let permit = permit(pops, &request, &header.topic)?;
    let topic = readable(pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let attempt = header.order.then(|| header.attempt_id.as_deref().unwrap_or_default());
    let look = Look {
        attempt: attempt.map(Arc::from),
        ..look_for(pops, permit, &header.consumer_group)
    };
    Ok(held_for(
        request,
        topic,
        look,
        (header.queue_id, header.poll_time),
        true,
    ))
}

fn permit(pops: &Pops, request: &Request, topic: &str) -> Result<Permit<Arc<str>>, Error> {
    admission::permit(pops, request, Action::Sub, topic.into())
}

/// One message of a topic, not to be taken.
fn look_for(pops: &Pops, topic: Permit<Arc<str>>, consumer_group: &str) -> Look {
    let config = &pops.settings().config;
    let in_hand_max = usize::try_from(config.pop_inflight_message_threshold).unwrap_or(usize::MAX);
    Look {
        topic,
        consumer_group: consumer_group.into(),
        queues: Vec::new(),
        messages_max: 1,
        bytes_max: BYTES_MAX,
        now_ms: 0,
        invisible_ms: None,
        attempt: None,
        from_newest: false,
        filter: None,
        in_hand_max: if config.enable_pop_message_threshold {
            in_hand_max
        } else {
            usize::MAX
        },
        waits: None,
    }
}

fn held_for(
    request: Request,
    topic: Arc<Topic>,
    look: Look,
    (queue_id, poll_time): (i32, i64),
    asks_only: bool,
) -> Pop {
    // By this clock: the client's may say anything.
    let deadline = request.arrived + Duration::from_millis(u64::try_from(poll_time).unwrap_or(0).min(POLL_TIME_MAX_MS));
    Pop {
        wanted: Wanted {
            topic: Arc::clone(&look.topic),
            consumer_group: Arc::clone(&look.consumer_group),
            queue_id: queue_id.max(-1),
            asks_only,
            lite_client: None,
        },
        request,
        client_id: None,
        topic,
        look,
        deadline,
    }
}

/// Longest time for which a pop is held: no client waits longer for an answer.
const POLL_TIME_MAX_MS: u64 = 3_600_000;

/// An invisible time that the ledger can hold.
fn invisible_ms(time_ms: i64) -> Result<u32, Error> {
    u32::try_from(time_ms)
        .map_err(|_| Error::InvalidParameter(format!("invisibleTime {time_ms} must be 0 to {} ms", u32::MAX)))
}

/// The topic, if this group may read it. Checks in the order in which Apache's broker does.
fn readable(pops: &Rc<Pops>, topic: &str, consumer_group: &str, queue_id: i32) -> Result<Arc<Topic>, Error> {
    let settings = pops.settings();
    if !settings.readable() {
        let ip = settings.store_host.ip();
        return Err(Error::NoPermission(format!(
            "the broker[{ip}] pop message is forbidden"
        )));
    }
    let found = pops.tables.borrow().topic(topic);
    let found = found.ok_or_else(|| Error::TopicNotExist(topic.to_owned()))?;
    if !found.readable() {
        return Err(Error::NoPermission(format!(
            "the topic[{topic}] peeking message is forbidden"
        )));
    }
    if u32::try_from(queue_id).is_ok_and(|queue_id| queue_id >= found.read_queues) {
        return Err(Error::InvalidParameter(format!(
            "queueId[{queue_id}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{}]",
            found.read_queues
        )));
    }
    let group = pops.store.subscription_group(consumer_group)?;
    if !group.consume_enable {
        return Err(Error::NoPermission(format!(
            "subscription group no permission, {consumer_group}"
        )));
    }
    if pops.tables.borrow().forbidden(consumer_group, topic) {
        return Err(Error::NoPermission(format!(
            "the consumer group[{consumer_group}] is forbidden for topic[{topic}]"
        )));
    }
    Ok(found)
}

/// Makes sure that the pop's group exists. A new request may create it; a held one must not bring back a deleted group, and sees the
/// topic as it is now.
async fn revalidate(pops: &Rc<Pops>, pop: &mut Pop) -> Result<(), Error> {
    let group = Arc::clone(&pop.look.consumer_group);
    if !pop.request.was_held {
        if pops.knows_group(&group) {
            return Ok(());
        }
        let created = pops.with_control(|control| async move { control.group_of_use(&group).await });
        return created.await.map(drop);
    }
    admission::permit_consumer(pops, &pop.request, &pop.look.topic, &group)?;
    if !pops.is_group(&group).await {
        return Err(Error::SubscriptionGroupNotExist(group.to_string()));
    }
    pop.topic = readable(pops, &pop.look.topic, &group, pop.wanted.queue_id)?;
    Ok(())
}

async fn run(pops: Rc<Pops>, mut pop: Pop) {
    loop {
        if let Err(error) = revalidate(&pops, &mut pop).await {
            // This pop may have used up a wake-up that the next one needs.
            ring_here(&pops, &pop.wanted);
            return pops.refuse(&pop.request.reply_to(), &error);
        }
        let rings = pops.held_pops.borrow_mut().begin_look(&pop.wanted);
        let waits = pop.deadline > Instant::now();
        pop.look.waits = waits.then(|| (pops.index, pop.wanted.clone()));
        let found = look_everywhere(&pops, &mut pop).await;
        let nothing = matches!(&found, Ok(found) if found.count == 0);
        if !nothing || pop.deadline <= Instant::now() {
            pops.held_pops.borrow_mut().end_look(&pop.wanted);
            match found {
                Ok(found) if nothing => answer_nothing(&pops, &pop, ResponseCode::POLLING_TIMEOUT, found.rest),
                Ok(found) => {
                    let is_full = found.count >= pop.look.messages_max || found.size >= pop.look.bytes_max;
                    let (more, first_end_ms) = (is_full || found.rest > 0, found.first_end_ms);
                    answer(&pops, &pop, found);
                    if more {
                        ring_here(&pops, &pop.wanted);
                    } else if let Some(end_ms) = first_end_ms {
                        let mut held_pops = pops.held_pops.borrow_mut();
                        let first_timer = held_pops.first_timer();
                        held_pops.note_message_due(&pop.wanted, instant_of(end_ms));
                        if held_pops.first_timer() != first_timer {
                            pops.held_pops_changed.notify_one();
                        }
                    }
                }
                Err(error) => pops.refuse(&pop.request.reply_to(), &error),
            }
            return;
        }
        let first_end_ms = found.ok().and_then(|found| found.first_end_ms);
        match hold(&pops, pop, rings, first_end_ms) {
            Some(again) => pop = again,
            None => return,
        }
    }
}

/// Holds a pop that has found nothing; gives it back if it is to look again.
fn hold(pops: &Pops, mut pop: Pop, rings: u64, first_end_ms: Option<i64>) -> Option<Pop> {
    pop.request.was_held = true;
    let config = &pops.settings().config;
    let limits = Limits {
        all: usize::try_from(config.max_pop_polling_size).unwrap_or(usize::MAX),
        same: usize::try_from(config.pop_polling_size).unwrap_or(usize::MAX),
    };
    let times = Times {
        deadline: pop.deadline,
        message_due: first_end_ms.map(instant_of),
    };
    let wanted = pop.wanted.clone();
    let mut held_pops = pops.held_pops.borrow_mut();
    let first_timer = held_pops.first_timer();
    match held_pops.hold(&wanted, rings, pop, times, limits) {
        Ok(()) => {
            if held_pops.first_timer() != first_timer {
                pops.held_pops_changed.notify_one();
            }
            None
        }
        Err((NotHeld::LookAgain, pop)) => Some(pop),
        Err((NotHeld::Full, pop)) => {
            drop(held_pops);
            answer_nothing(pops, &pop, ResponseCode::POLLING_FULL, 0);
            None
        }
    }
}

/// The moment of a time on the wall clock, which may be set meanwhile.
fn instant_of(time_ms: i64) -> Instant {
    let wait_ms = u64::try_from(time_ms.saturating_sub(runtime::wall_clock_ms())).unwrap_or(0);
    Instant::now() + Duration::from_millis(wait_ms)
}

/// Asks the home cores of the queues for messages, one after the other, until there are enough.
async fn look_everywhere(pops: &Rc<Pops>, pop: &mut Pop) -> Result<Found, Error> {
    pop.look.now_ms = runtime::wall_clock_ms();
    if pop.wanted.lite_client.is_some() {
        return lite::look(pops, pop).await;
    }
    let mut found = Found::default();
    for (home, queues) in by_core(pops, pop) {
        let look = Look {
            queues,
            messages_max: pop.look.messages_max.saturating_sub(found.count),
            bytes_max: pop.look.bytes_max.saturating_sub(found.size),
            ..pop.look.clone()
        };
        match look_at(pops, home, look).await {
            Ok(more) => found.join(more),
            // Messages from other cores are in flight already and must reach the consumer.
            Err(_) if found.count > 0 => break,
            Err(error) => return Err(error),
        }
        // A new group gets its offset in every queue at once, or it would skip what is sent before its next visit there.
        let is_full = found.count >= pop.look.messages_max || found.size >= pop.look.bytes_max;
        if is_full && !found.is_first_visit {
            break;
        }
    }
    Ok(found)
}

async fn look_at(pops: &Rc<Pops>, home: usize, look: Look) -> Result<Found, Error> {
    if home == pops.index {
        return popping::look(pops, &look).await;
    }
    let asked = pops.call(home, move |pops| async move { popping::look(&pops, &look).await });
    asked.await.unwrap_or_else(|| Err(Error::stopping()))
}

/// The queues that a pop may take from, by their core; it begins with any of them, so that all get their turn. Retry topics that an Apache
/// broker has left behind are read first in one of five pops, as there.
fn by_core(pops: &Pops, pop: &Pop) -> Vec<(usize, Vec<(PopTopic, QueueId)>)> {
    let mut sources = vec![(PopTopic::Normal, pop.topic.read_queues)];
    if pop.look.attempt.is_none() {
        let tables = pops.tables.borrow();
        for kind in [PopTopic::RetryV1, PopTopic::RetryV2] {
            let name = kind.name(&pop.look.topic, &pop.look.consumer_group);
            let topic = tables
                .topic(&name)
                .filter(|_topic| kind != PopTopic::RetryV1 || may_read_v1(pops, pop, &name));
            sources.extend(topic.map(|topic| (kind, topic.read_queues)));
        }
        let probability = u64::from(pops.settings().config.pop_from_retry_probability);
        if sources.len() > 1 && runtime::rng::random_below(100) < probability {
            sources.reverse();
        }
    }
    let by_priority = goes_by_priority(pops, pop);
    let mut by_core: Vec<(usize, Vec<(PopTopic, QueueId)>)> = Vec::new();
    for (kind, queues) in sources {
        let name = kind.name(&pop.look.topic, &pop.look.consumer_group);
        let any = kind != PopTopic::Normal || pop.wanted.queue_id < 0;
        let chosen = u32::try_from(pop.wanted.queue_id).unwrap_or(0);
        let (first, count) = if any {
            (runtime::rng::random_below(u64::from(queues.max(1))), queues)
        } else {
            (u64::from(chosen), 1)
        };
        let by_priority = by_priority.filter(|_highest_first| kind == PopTopic::Normal);
        for number in first..first + u64::from(count) {
            let number = match by_priority {
                Some(true) => u64::from(queues) - 1 - (number - first),
                Some(false) => number - first,
                None if any => number % u64::from(queues),
                None => number,
            };
            let Some(queue_id) = u32::try_from(number).ok().and_then(QueueId::new) else {
                continue;
            };
            let home = pops.map.core_of(pops.map.home(&name, queue_id));
            // An urgent message on another core comes before others of this one.
            let open = if by_priority.is_some() {
                by_core.len().saturating_sub(1)
            } else {
                0
            };
            match by_core.iter_mut().skip(open).find(|(known, _)| *known == home) {
                Some((_, queues)) => queues.push((kind, queue_id)),
                None => by_core.push((home, vec![(kind, queue_id)])),
            }
        }
    }
    add_retired_queues(pops, pop, &mut by_core);
    by_core
}

/// `%RETRY%group_topic` can also be the retry topic of another group, whose permission is then needed.
fn may_read_v1(pops: &Pops, pop: &Pop, retry_topic: &str) -> bool {
    let tables = pops.tables.borrow();
    let name = retry_topic.strip_prefix(names::RETRY_PREFIX).unwrap_or(retry_topic);
    let splits = name.match_indices('_').map(|(at, _separator)| name.split_at(at));
    let splits = splits.filter(|(_group, rest)| rest.get(1..).is_some_and(|topic| tables.topic(topic).is_some()));
    let groups = splits.map(|(group, _rest)| group).chain([name]);
    let mut owners = groups.filter(|group| tables.group(group).is_some());
    owners.all(|group| admission::allows(pops, &pop.request.principal, Need::Group(Action::Sub, group)))
}

/// Adds the queues that the topic had before it shrank: their in-flight messages are still redelivered. They come first, since they
/// have little to give and a busy topic would otherwise fill every response.
fn add_retired_queues(pops: &Pops, pop: &Pop, by_core: &mut Vec<(usize, Vec<(PopTopic, QueueId)>)>) {
    let is_bound_to_queue = pop.look.attempt.is_some() && pop.wanted.queue_id >= 0;
    let former = pops.tables.borrow().former_queues(&pop.topic.name);
    let retired = (pop.topic.read_queues..former).filter(|_queue_id| !is_bound_to_queue);
    for queue_id in retired.filter_map(QueueId::new) {
        let home = pops.map.core_of(pops.map.home(&pop.topic.name, queue_id));
        match by_core.iter_mut().find(|(known, _)| *known == home) {
            Some((_, queues)) => queues.insert(0, (PopTopic::Normal, queue_id)),
            None => by_core.insert(0, (home, vec![(PopTopic::Normal, queue_id)])),
        }
    }
}

/// Whether a pop looks at the queues in the order of what they mean, in a topic in which they mean how urgent a message is; and then, whether the
/// highest comes first. A group with a `priority.factor` below 100 does so in as many of 100 pops, so that the others are not left out for ever.
fn goes_by_priority(pops: &Pops, pop: &Pop) -> Option<bool> {
    if !pop.topic.by_priority || pop.look.attempt.is_some() || pop.wanted.queue_id >= 0 {
        return None;
    }
    let group = pops.tables.borrow().group(&pop.look.consumer_group);
    let factor = group.map_or(100, |group| u64::from(group.priority_factor));
    (runtime::rng::random_below(100) < factor).then(|| pops.settings().config.priority_order_asc)
}

fn answer(pops: &Pops, pop: &Pop, found: Found) {
    let to = pop.request.reply_to();
    if pop.wanted.asks_only {
        return Answer::header(NotificationResponse {
            has_msg: true,
            polling_full: false,
        })
        .send(pops, &to);
    }
    pops.stats
        .got(&pop.look.topic, &pop.look.consumer_group, found.count, found.size);
    if pop.wanted.lite_client.is_some() {
        return lite::answer(pops, pop, found);
    }
    let texts = PopTexts::of(&found.queues);
    let ordered = pop.look.attempt.is_some();
    let header = PopMessageResponse {
        start_offset_info: Some(texts.start_offsets),
        msg_offset_info: Some(texts.offsets),
        order_count_info: ordered.then_some(texts.order_counts),
        ..says_nothing(&pop.look, found.rest)
    };
    Answer::header(header)
        .with_parts(found.records)
        .with_code(ResponseCode::SUCCESS, "FOUND")
        .send(pops, &to);
}

fn answer_nothing(pops: &Pops, pop: &Pop, code: ResponseCode, rest: i64) {
    let answer = if pop.wanted.asks_only {
        Answer::header(NotificationResponse {
            has_msg: false,
            polling_full: code == ResponseCode::POLLING_FULL,
        })
    } else {
        Answer::header(says_nothing(&pop.look, rest)).with_code(code, "NO_MESSAGE_IN_QUEUE")
    };
    answer.send(pops, &pop.request.reply_to());
}

/// The fields that each answer to a pop has: Java's client reads them whatever the code.
fn says_nothing(look: &Look, rest_num: i64) -> PopMessageResponse {
    PopMessageResponse {
        pop_time: look.now_ms,
        invisible_time: look.invisible_ms.map_or(0, i64::from),
        revive_queue_id: if look.attempt.is_some() { ORDER_REVIVE_QUEUE } else { 0 },
        rest_num,
        start_offset_info: None,
        msg_offset_info: None,
        order_count_info: None,
    }
}

/// PEEK_MESSAGE: what a pop would give.
pub async fn peek(pops: Rc<Pops>, call: Call<PeekMessageRequest>) -> Outcome {
    let header = call.parameters;
    let permit = permit(&pops, &call.request, &header.topic)?;
    let topic = readable(&pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let messages_max = usize::try_from(header.max_msg_nums.clamp(1, MESSAGES_MAX)).unwrap_or(1);
    let look = Look {
        messages_max,
        ..look_for(&pops, permit, &header.consumer_group)
    };
    let mut pop = held_for(call.request, topic, look, (header.queue_id, 0), false);
    let found = look_everywhere(&pops, &mut pop).await?;
    let header = says_nothing(&pop.look, found.rest);
    Ok(if found.count == 0 {
        Answer::header(header).with_code(ResponseCode::PULL_NOT_FOUND, "NO_MESSAGE_IN_QUEUE")
    } else {
        Answer::header(header)
            .with_parts(found.records)
            .with_code(ResponseCode::SUCCESS, "FOUND")
    })
}

/// POLLING_INFO: how many pops wait.
pub async fn polling_info(pops: Rc<Pops>, call: Call<PollingInfoRequest>) -> Outcome {
    let header = call.parameters;
    let topic = readable(&pops, &header.topic, &header.consumer_group, header.queue_id)?;
    let wanted = Wanted {
        topic: Arc::clone(&topic.name),
        consumer_group: header.consumer_group.into(),
        queue_id: header.queue_id.max(-1),
        asks_only: false,
        lite_client: None,
    };
    let count = pops.held_pops.borrow().count_of(&wanted);
    Ok(Answer::header(PollingInfoResponse {
        polling_num: i32::try_from(count).unwrap_or(i32::MAX),
    }))
}

/// POP_ROLLBACK: a broker of Apache's moves what pop consumers have in hand from RocksDB back to its files. Here it has one form.
pub async fn roll_back(_pops: Rc<Pops>, _call: Call<Nothing>) -> Outcome {
    Ok(Answer::done())
}

/// There may be something in a queue of this core for pops that wait, here or on other cores.
pub fn ring(pops: &Rc<Pops>, queue: QueueKey) {
    let interested = pops.interests.borrow().of(queue).to_vec();
    for (home, wanted) in interested {
        if home == pops.index {
            if !ring_here(pops, &wanted) {
                pops.interests.borrow_mut().forget(queue, home, &wanted);
            }
            continue;
        }
        let here = pops.index;
        pops.run_on(home, move |pops| {
            if !ring_here(pops, &wanted) {
                // A pop that comes after this notes its interest after it, too.
                pops.run_on(here, move |pops| {
                    pops.interests.borrow_mut().forget(queue, home, &wanted)
                });
            }
        });
    }
}

/// Lets the pop that waits longest look again. False if nobody waits or looks.
fn ring_here(pops: &Rc<Pops>, wanted: &Wanted) -> bool {
    if lite_topic::of_light_queue(&wanted.topic).is_some() && wanted.lite_client.is_some() {
        return lite::ring(pops, wanted);
    }
    let rung = pops.held_pops.borrow_mut().ring(wanted);
    match rung {
        Rung::Look(pop) => {
            runtime::spawn(run_again(Rc::clone(pops), pop));
            true
        }
        Rung::Noted => true,
        Rung::Nobody => false,
    }
}

/// Runs a pop that was held, unless its client has gone: what it took would be in nobody's hand.
async fn run_again(pops: Rc<Pops>, pop: Pop) {
    let origin = pop.request.origin;
    let is_there = move |pops: &Pops| pops.connections.get(origin.connection).is_some();
    let connected = if origin.core == pops.index {
        is_there(&pops)
    } else {
        let asked = pops.call(origin.core, move |pops| async move { is_there(&pops) });
        asked.await.unwrap_or(false)
    };
    if connected {
        run(pops, pop).await;
    } else {
        ring_here(&pops, &pop.wanted);
    }
}

/// Answers held pops when their time is up, and lets them look again when that of a message is over. One task a core.
pub async fn expire_held_pops(pops: Rc<Pops>) {
    loop {
        let first = pops.held_pops.borrow().first_timer();
        let changed = pops.held_pops_changed.notified();
        match first {
            None => changed.await,
            Some(at) => {
                runtime::sync::race(changed, runtime::sleep_until(at)).await;
            }
        }
        let due = pops.held_pops.borrow_mut().expire(Instant::now());
        for due in due {
            match due {
                Due::TimeOut(pop) => answer_nothing(&pops, &pop, ResponseCode::POLLING_TIMEOUT, 0),
                Due::Look(pop) => drop(runtime::spawn(run_again(Rc::clone(&pops), pop))),
            }
        }
    }
}
