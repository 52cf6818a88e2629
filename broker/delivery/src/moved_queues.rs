//! Queues of static topics that have moved to other brokers.
//!
//! Once this broker knows of a move, every core rejects sends to the queue, and its end offset is recorded. Messages
//! stored after the end were delayed, timer or half messages at the time of the move. They are forwarded to the queue's
//! new broker, from which consumers now read. The consumer offset of [`GROUP`] tracks the forwarding, so a crash may
//! forward a message twice but loses none.
//!
//! Every hour, the broker that currently has a queue checks whether its oldest part still has messages, and removes an
//! empty part from the mapping. The broker of that part can then be decommissioned.

use crate::long_polling::LongPolling;
use bytes::Bytes;
use engine::ReadRequest;
use metadata::error::Error;
use metadata::meta::{Meta, OffsetChanges};
use metadata::static_topics::StaticTopic;
use protocol::body::route::{LogicQueueItem, QueueMapping};
use protocol::ext::ExtText;
use protocol::header::send::SendHeader;
use protocol::header_writer::HeaderWriter;
use protocol::message::properties::{self, names};
use protocol::message::record::Records;
use protocol::model::{QueueId, QueueOffset, names as topics};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use shard::context::{Context, PerCore};
use shard::control::Control;
use shard::core_shard::CoreShard;
use shard::feature::{Deleted, Feature, LiveRecords, Source};
use shard::message::OwnedMessage;
use shard::other_brokers::OtherBrokers;
use shard::store::MessageStore;
use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The group whose consumer offsets track the forwarding.
const GROUP: &str = "CID_RMQ_SYS_MOVED_QUEUES";
/// How often moved queues are polled. A core without moved queues does not poll.
const PERIOD: Duration = Duration::from_secs(1);
/// How often old parts are checked for remaining messages.
const EXPIRY_PERIOD: Duration = Duration::from_secs(3600);
/// Maximum messages per read.
const MESSAGES_AT_ONCE: usize = 32;
/// Timeout of a request to another broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Properties that have taken effect here, and would delay the message again on the new broker.
const DELIVERY_PROPERTIES: [&str; 5] = [
    names::DELAY,
    names::TIMER_DELAY_SEC,
    names::TIMER_DELAY_MS,
    names::TIMER_DELIVER_MS,
    names::TRAN_MSG,
];

/// The tasks of one core for the moved queues in its shards.
#[derive(Debug)]
pub struct MovedQueues {
    store: Rc<MessageStore>,
    other_brokers: Rc<OtherBrokers>,
    long_polling: Rc<LongPolling>,
    /// Whether the forwarding task is running.
    watched: Cell<bool>,
    /// On core 0: whether the task that removes empty parts is running.
    expiry_watched: Cell<bool>,
}

impl MovedQueues {
    pub(crate) fn new(
        store: &Rc<MessageStore>,
        other_brokers: &Rc<OtherBrokers>,
        long_polling: &Rc<LongPolling>,
    ) -> Rc<MovedQueues> {
        Rc::new(MovedQueues {
            store: Rc::clone(store),
            other_brokers: Rc::clone(other_brokers),
            long_polling: Rc::clone(long_polling),
            watched: Cell::new(false),
            expiry_watched: Cell::new(false),
        })
        .register()
    }
}

impl Deref for MovedQueues {
    type Target = MessageStore;

    fn deref(&self) -> &MessageStore {
        &self.store
    }
}

impl PerCore for MovedQueues {
    fn context(&self) -> &Context {
        &self.store
    }
}

/// The state is in the queue mappings and in consumer offsets. There is no watermark, so retention deletes a message
/// even if it has not been forwarded yet.
impl Feature for MovedQueues {
    fn apply(&self, _record: &Meta, _source: Source) {}

    fn snapshot(&self, _records: &mut Vec<Meta>) {}

    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>> {
        None
    }

    fn on_master(self: Rc<Self>) {
        start(&self);
    }

    fn on_deleted(&self, _deleted: Deleted<'_>) {}
}

/// Resumes the work for queues that moved before this broker became master.
fn start(moves: &Rc<MovedQueues>) {
    if !moves.tables.borrow().has_static_topics() {
        return;
    }
    watch(moves);
    if let Some(control) = moves.local::<Control>() {
        watch_expiry(moves, &control);
        let moves = Rc::clone(moves);
        runtime::spawn(async move {
            let topics: Vec<String> = control.topics.borrow().mappings().into_keys().collect();
            for topic in topics {
                // A crash during a move can leave a queue without a recorded end offset.
                if let Err(error) = end_moved(&moves, &control, &topic).await {
                    tracing::warn!(topic, %error, "failed to record the end offset of a moved queue; the next start will retry");
                }
            }
        });
    }
}

/// Records the end offsets of a topic's queues that have just moved away, and resumes the pulls held there. Every core
/// must already know of the move.
///
/// # Errors
/// The log rejects the record.
pub async fn end_moved(moves: &Rc<MovedQueues>, control: &Rc<Control>, topic: &str) -> Result<(), Error> {
    watch_expiry(moves, control);
    let open = control
        .topics
        .borrow()
        .mapping(topic)
        .map(|mapping| open_parts(mapping));
    let mut ends = Vec::new();
    for (logical_queue, part) in open.unwrap_or_default() {
        let queue_id = QueueId::from_wire(part.queue_id).unwrap_or(QueueId::ZERO);
        let home = moves.map.core_of(moves.map.home(topic, queue_id));
        let topic = topic.to_owned();
        let end = moves.call(home, move |moves| async move { end_of(&moves, &topic, queue_id).await });
        let end = end.await.unwrap_or_else(|| Err(Error::stopping()))?;
        ends.push((logical_queue, part.generation, end));
    }
    let change = control
        .topics
        .borrow_mut()
        .end_parts(topic, &ends, runtime::wall_clock_ms());
    if let Some(change) = change {
        control.record_and_wait(&Meta::QueueMapping(change)).await?;
    }
    for other in 0..moves.map.cores() {
        let topic = topic.to_owned();
        moves.run_on(other, move |moves| {
            moves.long_polling.on_move(&topic);
            watch(moves);
        });
    }
    Ok(())
}

/// This broker's parts that have moved away and have no end offset yet.
fn open_parts(mapping: &QueueMapping) -> Vec<(i32, LogicQueueItem)> {
    let moved = mapping.queues().flat_map(|(logical_queue, parts)| {
        let before_last = parts.len().saturating_sub(1);
        let parts = parts.iter().take(before_last);
        parts.map(move |part| (logical_queue, part.clone()))
    });
    moved
        .filter(|(_queue, part)| part.bname == mapping.bname && part.end_offset < 0)
        .collect()
}

/// The end offset of a queue of this core that no longer accepts sends. Waits until all its messages are committed.
async fn end_of(moves: &Rc<MovedQueues>, topic: &str, queue_id: QueueId) -> Result<i64, Error> {
    let shard = moves.home_shard(topic, queue_id)?;
    let end = shard.engine.next_queue_offset(shard.queue(topic, queue_id)?).0;
    let failed = |error: engine::AppendError| Error::NotAvailable(format!("failed to move the queue: {error}"));
    // An empty record as a barrier: it commits after all earlier messages.
    let record = Meta::ConsumerOffsets(OffsetChanges::default()).to_record();
    let batch = shard
        .engine
        .append_metadata(record.kind, &record.payload)
        .map_err(failed)?;
    shard.engine.committed(batch).await.map_err(failed)?;
    Ok(end)
}

/// Starts the forwarding task if this core has moved queues and the task is not running.
fn watch(moves: &Rc<MovedQueues>) {
    if moved_here(moves).is_empty() || moves.watched.replace(true) {
        return;
    }
    let moves = Rc::clone(moves);
    runtime::spawn(async move {
        let mut last_logged: Option<String> = None;
        loop {
            let moved = moved_here(&moves);
            if moved.is_empty() || moves.is_slave() {
                moves.watched.set(false);
                return;
            }
            let mut problem = None;
            for queue in &moved {
                if let Err(error) = queue.forward(&moves).await {
                    problem = Some(format!("queue {} of topic {}: {error}", queue.queue_id, queue.topic()));
                }
            }
            if problem.is_some() && problem != last_logged {
                tracing::warn!(
                    error = problem,
                    "failed to forward messages of a moved queue to its new broker; will retry"
                );
            }
            last_logged = problem;
            runtime::sleep(PERIOD).await;
        }
    });
}

/// Starts the task that removes old parts once they have no messages.
fn watch_expiry(moves: &Rc<MovedQueues>, control: &Rc<Control>) {
    if moves.expiry_watched.replace(true) {
        return;
    }
    let (moves, control) = (Rc::clone(moves), Rc::clone(control));
    runtime::spawn(async move {
        loop {
            runtime::sleep(EXPIRY_PERIOD).await;
            if moves.is_slave() {
                continue;
            }
            let mappings = control.topics.borrow().mappings();
            for mapping in mappings.values() {
                if let Err(error) = remove_expired_parts(&moves, &control, mapping).await {
                    tracing::info!(topic = mapping.topic, %error, "failed to remove expired mapping items of a static topic; will retry");
                }
            }
        }
    });
}

async fn remove_expired_parts(moves: &Rc<MovedQueues>, control: &Control, mapping: &QueueMapping) -> Result<(), Error> {
    let mut expired = Vec::new();
    for (logical_queue, parts) in mapping.queues() {
        let [oldest, .., last] = parts else { continue };
        if last.bname == mapping.bname && is_expired(moves, mapping, oldest).await? {
            expired.push((logical_queue, oldest.generation));
        }
    }
    let now_ms = runtime::wall_clock_ms();
    let change = control
        .topics
        .borrow_mut()
        .forget_parts(&mapping.topic, &expired, now_ms);
    if let Some(change) = change {
        control.record_and_wait(&Meta::QueueMapping(change)).await?;
    }
    Ok(())
}

/// Whether the queue of a sealed part has no messages left.
async fn is_expired(moves: &Rc<MovedQueues>, mapping: &QueueMapping, part: &LogicQueueItem) -> Result<bool, Error> {
    let (topic, queue_id) = (mapping.topic.clone(), part.queue_id);
    if part.bname == mapping.bname {
        let queue_id = QueueId::from_wire(queue_id).unwrap_or(QueueId::ZERO);
        let home = moves.map.core_of(moves.map.home(&topic, queue_id));
        let bounds = moves.call(home, move |moves| async move {
            let shard = moves.home_shard(&topic, queue_id).ok()?;
            let queue = shard.engine.find_queue(&topic, queue_id.get())?;
            Some(shard.engine.bounds(queue))
        });
        let bounds = bounds.await.ok_or_else(Error::stopping)?;
        return Ok(bounds.is_none_or(|(min, max)| min == max));
    }
    let of_broker = |out: &mut HeaderWriter<'_>| {
        out.put("topic", &topic);
        out.put_i64("queueId", queue_id.into());
        out.put_bool("lo", false);
        out.put("bname", &part.bname);
    };
    let target = (&*part.bname, &*topic);
    let mut bounds = [0; 2];
    for (bound, code) in bounds
        .iter_mut()
        .zip([RequestCode::GET_MIN_OFFSET, RequestCode::GET_MAX_OFFSET])
    {
        let response = moves
            .other_brokers
            .request(target, code, of_broker, Bytes::new(), REQUEST_TIMEOUT)
            .await?;
        let offset = response.ext().number::<i64>("offset");
        *bound = offset
            .ok_or_else(|| Error::NotAvailable(format!("the response of broker {} has no offset", part.bname)))?;
    }
    Ok(bounds[0] == bounds[1])
}

/// A queue of this core that has moved away.
struct Moved {
    static_topic: Arc<StaticTopic>,
    shard: Rc<CoreShard>,
    queue_id: QueueId,
    logical_queue: i32,
    end: i64,
}

fn moved_here(moves: &MovedQueues) -> Vec<Moved> {
    let tables = moves.tables.borrow();
    let mut moved = Vec::new();
    for static_topic in tables.static_topics() {
        for (queue_id, own) in static_topic.own_queues() {
            let Some((queue_id, end)) = QueueId::new(queue_id).zip(own.end.filter(|_end| !own.is_leader)) else {
                continue;
            };
            let home = moves.map.home(&static_topic.mapping.topic, queue_id);
            moved.extend(moves.shard(home).map(|shard| Moved {
                static_topic: Arc::clone(static_topic),
                shard: Rc::clone(shard),
                queue_id,
                logical_queue: own.logical_queue,
                end,
            }));
        }
    }
    moved
}

impl Moved {
    fn topic(&self) -> &str {
        &self.static_topic.mapping.topic
    }

    /// Forwards the messages after the end offset.
    async fn forward(&self, moves: &Rc<MovedQueues>) -> Result<(), Error> {
        let engine = &self.shard.engine;
        let Some(queue) = engine.find_queue(self.topic(), self.queue_id.get()) else {
            return Ok(());
        };
        let done = self
            .shard
            .consumer_offsets
            .borrow()
            .offset(self.topic(), GROUP, self.queue_id);
        let mut next = done.unwrap_or(0).max(self.end);
        while next < engine.bounds(queue).1.0 {
            let request = ReadRequest {
                queue,
                from: QueueOffset(next),
                max_messages: MESSAGES_AT_ONCE,
                max_bytes: None,
                filter: None,
            };
            let result = match engine.unchecked().read(&request).await {
                Ok(result) => result,
                Err(error) => {
                    let resume_at = self.shard.skip_corrupt(queue, request.from, &error);
                    next = resume_at
                        .ok_or_else(|| Error::store("reading a moved queue", &error))?
                        .0;
                    continue;
                }
            };
            for part in &result.records {
                for record in Records::new(part).flatten() {
                    self.send(moves, OwnedMessage::of_record(&record)).await?;
                }
            }
            if result.next.0 <= next {
                return Ok(());
            }
            next = result.next.0;
            self.shard
                .commit_consumer_offset(GROUP, self.topic(), self.queue_id, next);
        }
        Ok(())
    }

    async fn send(&self, moves: &Rc<MovedQueues>, mut message: OwnedMessage) -> Result<(), Error> {
        let parts = self.static_topic.mapping.parts(self.logical_queue);
        let current = parts.and_then(<[_]>::last).ok_or_else(Error::stopping)?;
        message.properties = properties::without(&message.properties, &DELIVERY_PROPERTIES);
        if current.bname == self.static_topic.mapping.bname {
            // The queue has moved back to this broker.
            message.queue_id = QueueId::from_wire(current.queue_id).unwrap_or(self.queue_id);
            return moves.store.store_at_home(vec![message]).await;
        }
        let header = SendHeader {
            producer_group: GROUP.into(),
            topic: self.topic().into(),
            default_topic: topics::AUTO_CREATE_TOPIC.into(),
            default_topic_queue_nums: 0,
            queue_id: self.logical_queue,
            sys_flag: message.sys_flag,
            born_timestamp: message.born_timestamp,
            flag: message.flag,
            properties: Some(ExtText::Plain(&message.properties)),
            reconsume_times: message.reconsume_times,
            unit_mode: false,
            max_reconsume_times: None,
            batch: false,
            broker_name: Some((&*current.bname).into()),
        };
        let fill = |out: &mut HeaderWriter<'_>| {
            header.encode_v2(out);
            out.put_bool("lo", true);
        };
        let target = (&*current.bname, self.topic());
        let code = RequestCode::SEND_MESSAGE_V2;
        let response = moves
            .other_brokers
            .request(target, code, fill, message.body.clone(), REQUEST_TIMEOUT)
            .await?;
        match response.response_code() {
            ResponseCode::SUCCESS
            | ResponseCode::FLUSH_DISK_TIMEOUT
            | ResponseCode::FLUSH_SLAVE_TIMEOUT
            | ResponseCode::SLAVE_NOT_AVAILABLE => Ok(()),
            code => Err(Error::NotAvailable(format!(
                "broker {} responded with {code}: {}",
                current.bname,
                response.remark().unwrap_or_default()
            ))),
        }
    }
}
