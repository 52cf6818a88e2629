//! Producers with different send modes: sequential, pipelined, batched, in bursts, and with retries.

use crate::cluster::{CLUSTER, NAME_SERVERS};
use crate::plan::Plan;
use crate::recorder::{Shared, now};
use checker::body::{encode, name_checksum};
use checker::{Identity, MessageId, Outcome, Target};
use client::{Admin, Client, Error, Message, Producer, RouteQueue, SendResult, SendStatus};
use protocol::body::topic::TopicConfig;
use protocol::response_code::ResponseCode;
use runtime::rng::random_below;
use runtime::sync::{Semaphore, join_all};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The topic that exists for the whole run.
pub const TOPIC: &str = "orders";
/// Queues per broker.
pub const QUEUES: i32 = 3;
/// The clients' request timeout.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_millis(1_500);
/// Maximum in-flight sends of the pipelined producer.
const DEPTH: usize = 16;
const BATCH_MAX: u64 = 8;
/// A burst has about 1 MiB, which is twice the space that is allocated ahead with the smallest segments.
const BURST_SENDS: usize = 64;
const BURST_BODY_BYTES_MAX: u64 = 32 << 10;
const BURST_PAUSE_MAX: Duration = Duration::from_secs(4);

/// How a producer sends.
#[derive(Clone, Copy, Debug)]
enum SendMode {
    /// Sequential, to the queue of a sharding key, without retries.
    Ordered,
    /// Sequential, to any queue, with a retry on another broker if there is no response.
    Retrying,
    /// Many concurrent sends, without retries.
    Pipelined,
    /// Several messages in one request.
    Batches,
    /// Many concurrent large sends to one queue, without retries.
    Bursts,
}

const SEND_MODES: [SendMode; 4] = [
    SendMode::Ordered,
    SendMode::Retrying,
    SendMode::Pipelined,
    SendMode::Batches,
];

/// Creates a client with the simulation's request timeout.
///
/// # Panics
/// Never: the name server addresses are constant.
#[must_use]
pub fn new_client() -> Client {
    let client = Client::new(NAME_SERVERS).expect("the name server addresses are valid");
    client.set_request_limit(REQUEST_LIMIT);
    client
}

/// The state of one producer.
struct Sender {
    recorder: Shared,
    client: Client,
    producer: Producer,
    number: u32,
    next: Cell<u64>,
    body_bytes_max: u64,
}

/// Starts the producers on this machine.
pub fn start(recorder: &Shared, plan: &Plan) {
    for (number, mode) in (0..).zip(SEND_MODES) {
        let sender = Sender::new(recorder, number, plan.body_bytes_max);
        let pause = plan.pause_between_sends;
        runtime::spawn(async move { Rc::new(sender).produce(mode, pause).await });
    }
    let number = u32::try_from(SEND_MODES.len()).unwrap_or(u32::MAX);
    if plan.bursts {
        let sender = Sender::new(recorder, number + 1, BURST_BODY_BYTES_MAX);
        runtime::spawn(Rc::new(sender).produce(SendMode::Bursts, BURST_PAUSE_MAX));
    }
    let (recorder, body_bytes_max) = (Rc::clone(recorder), plan.body_bytes_max);
    runtime::spawn(async move {
        let sender = Rc::new(Sender::new(&recorder, number, body_bytes_max));
        sender.churn_topics().await;
    });
}

/// Sends to every queue of the topic until each has accepted a message. Returns the queues that did not within `limit`.
pub async fn send_to_every_queue(recorder: Shared, brokers: Vec<String>, limit: Duration) -> Vec<RouteQueue> {
    let sender = Sender::new(&recorder, 100, 200);
    let mut left: Vec<RouteQueue> = brokers.iter().flat_map(|broker| queues_of(broker, TOPIC)).collect();
    let deadline = now().saturating_add(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX));
    while !left.is_empty() && now() < deadline {
        let mut refused = Vec::new();
        for queue in left {
            if !sender.send_to(&queue, None).await {
                sender.client.forget_route(TOPIC);
                refused.push(queue);
            }
        }
        left = refused;
        if !left.is_empty() {
            runtime::sleep(Duration::from_millis(500)).await;
        }
    }
    left
}

/// The queues of a topic on a broker.
pub fn queues_of(broker: &str, topic: &str) -> impl Iterator<Item = RouteQueue> + use<> {
    let (broker, topic): (Rc<str>, Rc<str>) = (broker.into(), topic.into());
    (0..QUEUES).map(move |queue_id| RouteQueue {
        topic: Rc::clone(&topic),
        broker_name: Rc::clone(&broker),
        queue_id,
    })
}

#[must_use]
pub fn topic_config(topic: &str) -> TopicConfig {
    TopicConfig {
        topic_name: topic.to_owned(),
        read_queue_nums: QUEUES,
        write_queue_nums: QUEUES,
        ..TopicConfig::default()
    }
}

impl Sender {
    fn new(recorder: &Shared, number: u32, body_bytes_max: u64) -> Sender {
        let client = new_client();
        Sender {
            recorder: Rc::clone(recorder),
            producer: Producer::new(&client, "producers"),
            client,
            number,
            next: Cell::new(0),
            body_bytes_max,
        }
    }

    async fn produce(self: Rc<Self>, mode: SendMode, pause: Duration) {
        let free = Arc::new(Semaphore::new(DEPTH));
        while !self.recorder.stopping.get() {
            match mode {
                SendMode::Ordered => {
                    let key = u32::try_from(random_below(20)).unwrap_or(0);
                    if let Some(queue) = self.queue_for(u64::from(key)).await {
                        self.send_to(&queue, Some(key)).await;
                    }
                }
                SendMode::Retrying => self.send_with_retries().await,
                SendMode::Pipelined => {
                    let (sender, free) = (Rc::clone(&self), Arc::clone(&free));
                    let permit = free.acquire_owned().await;
                    runtime::spawn(async move {
                        if let Some(queue) = sender.queue_for(random_below(1 << 20)).await {
                            sender.send_to(&queue, None).await;
                        }
                        drop(permit);
                    });
                }
                SendMode::Batches => self.send_batch().await,
                SendMode::Bursts => {
                    if let Some(queue) = self.queue_for(random_below(1 << 20)).await {
                        join_all((0..BURST_SENDS).map(|_send| self.send_to(&queue, None))).await;
                    }
                }
            }
            self.recorder.pause(pause).await;
        }
    }

    /// Maps a key to a queue. Queues of unavailable brokers count too, so that a key keeps its queue.
    async fn queue_for(&self, key: u64) -> Option<RouteQueue> {
        let queues = self.producer.queues(TOPIC).await.ok()?;
        let place = key % u64::try_from(queues.len()).ok()?.max(1);
        queues.into_iter().nth(usize::try_from(place).ok()?)
    }

    fn new_message(&self, topic: &str, sharding_key: Option<u32>) -> (MessageId, Message) {
        let id = MessageId {
            producer: self.number,
            sequence: self.next.get(),
        };
        self.next.set(id.sequence + 1);
        let (tag, keys) = match random_below(3) {
            0 => (Some("a"), None),
            1 => (Some("b"), Some(format!("{}-{}", id.producer, id.sequence))),
            _ => (None, None),
        };
        let identity = Identity {
            id,
            sharding_key,
            topic: name_checksum(topic.as_bytes()),
            properties: name_checksum(properties_text(tag, keys.as_deref()).as_bytes()),
        };
        let size = usize::try_from(random_below(self.body_bytes_max)).unwrap_or(0);
        let message = Message::new(topic, encode(&identity, size));
        let message = tag.into_iter().fold(message, Message::tag);
        let message = keys.iter().fold(message, |message, keys| message.keys(keys));
        (id, message)
    }

    /// Sends one message to a queue without retries. Returns whether it was acknowledged.
    async fn send_to(&self, queue: &RouteQueue, sharding_key: Option<u32>) -> bool {
        let (id, message) = self.new_message(&queue.topic, sharding_key);
        let index = self.recorder.queue(queue);
        let began = |recorder: &Shared| {
            let mut history = recorder.history.borrow_mut();
            history.send_began(id, now(), Target::Queue(index), sharding_key);
        };
        began(&self.recorder);
        let sent = self.producer.send_to(queue, &message).await;
        if sent.is_err() {
            self.client.forget_route(&queue.topic);
        }
        let outcome = match &sent {
            Err(error) if is_definite_rejection(error) => Outcome::Rejected,
            // A deleted topic's queue is not looked up by name again.
            Ok(result) if result.status == SendStatus::Ok => Outcome::Acknowledged {
                queue: index,
                queue_offset: result.queue_offset.unsigned_abs(),
            },
            _ => Outcome::Unknown,
        };
        self.ended(id, outcome)
    }

    fn ended(&self, id: MessageId, outcome: Outcome) -> bool {
        let acknowledged = matches!(outcome, Outcome::Acknowledged { .. });
        let count = self.recorder.acknowledged.get() + u64::from(acknowledged);
        self.recorder.acknowledged.set(count);
        self.recorder.history.borrow_mut().send_ended(id, now(), outcome);
        acknowledged
    }

    fn began_with_retries(&self, id: MessageId) {
        let mut history = self.recorder.history.borrow_mut();
        history.send_began(id, now(), Target::Topic(TOPIC), None);
        // The client does not report its individual retries.
        history.send_retried(id);
    }

    /// With retries, a final rejection does not rule out that an earlier attempt stored the message.
    fn outcome_of(&self, sent: &Result<SendResult, Error>, place_in_batch: u64) -> Outcome {
        match sent {
            Ok(result) if result.status == SendStatus::Ok => Outcome::Acknowledged {
                queue: self.recorder.queue(&result.queue),
                queue_offset: result.queue_offset.unsigned_abs() + place_in_batch,
            },
            _ => Outcome::Unknown,
        }
    }

    async fn send_with_retries(&self) {
        let (id, message) = self.new_message(TOPIC, None);
        self.began_with_retries(id);
        let sent = self.producer.send(&message).await;
        let outcome = self.outcome_of(&sent, 0);
        self.ended(id, outcome);
    }

    async fn send_batch(&self) {
        let messages: Vec<(MessageId, Message)> = (0..=random_below(BATCH_MAX))
            .map(|_place| self.new_message(TOPIC, None))
            .collect();
        let (ids, messages): (Vec<MessageId>, Vec<Message>) = messages.into_iter().unzip();
        for id in &ids {
            self.began_with_retries(*id);
        }
        let sent = self.producer.send_batch(&messages).await;
        for (place, id) in (0..).zip(ids) {
            let outcome = self.outcome_of(&sent, place);
            self.ended(id, outcome);
        }
    }

    /// Repeatedly creates a topic, sends to it and deletes it, reusing the name.
    async fn churn_topics(&self) {
        let admin = Admin::new(&self.client);
        let mut name = 0;
        while !self.recorder.stopping.get() {
            let topic = format!("passing-{name}");
            if self.create_everywhere(&admin, &topic).await {
                for _message in 0..10 {
                    // The final read skips these topics, so they must be deleted by then.
                    if self.recorder.stopping.get() {
                        break;
                    }
                    if let Ok(queues) = self.producer.queues(&topic).await
                        && let Some(queue) = pick(&queues)
                    {
                        self.send_to(&queue, None).await;
                    }
                    runtime::sleep(Duration::from_millis(random_below(50))).await;
                }
            }
            self.recorder.history.borrow_mut().topic_deleted(&topic);
            // A deletion without a response may still take effect later, so the name is not reused.
            let deleted = admin.delete_topic(CLUSTER, &topic).await;
            name += u64::from(deleted.is_err());
            runtime::sleep(Duration::from_millis(random_below(400))).await;
        }
    }

    async fn create_everywhere(&self, admin: &Admin, topic: &str) -> bool {
        let Ok(masters) = admin.masters(CLUSTER).await else {
            return false;
        };
        for address in masters {
            if admin.create_topic(&address, &topic_config(topic)).await.is_err() {
                return false;
            }
        }
        true
    }
}

/// The text of a message's tag and keys over which the checksum in its body is computed.
#[must_use]
pub fn properties_text(tag: Option<&str>, keys: Option<&str>) -> String {
    format!("tag {tag:?}, keys {keys:?}")
}

fn pick(queues: &[RouteQueue]) -> Option<RouteQueue> {
    let place = random_below(u64::try_from(queues.len()).ok()?);
    queues.get(usize::try_from(place).ok()?).cloned()
}

/// Whether the broker rejected the send before storing anything.
fn is_definite_rejection(error: &Error) -> bool {
    error.code().is_some_and(|code| {
        matches!(
            code,
            ResponseCode::TOPIC_NOT_EXIST
                | ResponseCode::NO_PERMISSION
                | ResponseCode::SYSTEM_BUSY
                | ResponseCode::MESSAGE_ILLEGAL
                | ResponseCode::INVALID_PARAMETER
        )
    })
}
