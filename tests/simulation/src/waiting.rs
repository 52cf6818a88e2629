//! Timer messages, and transactions whose producers decide late, twice, or only on a transaction check. Each
//! acknowledged message must be delivered once, and a rolled-back message never.

use crate::cluster::NAME_SERVERS;
use crate::consumers::FINAL_GROUP;
use crate::producers::{REQUEST_LIMIT, new_client, queues_of};
use crate::recorder::{Recorder, Shared, now};
use bytes::Bytes;
use checker::body::{decode, encode, name_checksum};
use checker::{Identity, MessageId, Tick};
use client::{Client, Decision, Message, Producer, PullConsumer, PullOptions, RouteQueue, SendStatus};
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::transaction::CheckTransactionStateRequest;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::request_code::RequestCode;
use remoting::{Connection, Handler};
use runtime::rng::random_below;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The topic for timer and transactional messages.
pub const TOPIC: &str = "later";
const GROUP: &str = "deciders";
/// The number of the first producer here; the other producers have lower numbers.
const FIRST: u32 = 1_000;
const TIMERS: u32 = 2;
const TRANSACTIONS: u32 = 2;
const DELAY_MAX_MS: u64 = 4_000;
/// Heartbeat interval. A restarted broker knows a producer only after its next heartbeat.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// The sent messages, with the times of their acknowledgements.
#[derive(Debug, Default)]
pub struct Waiting(BTreeMap<MessageId, Sent>);

impl Waiting {
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

#[derive(Debug)]
struct Sent {
    broker: Rc<str>,
    began: Tick,
    stored: Option<Tick>,
}

/// How often a message must be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Once,
    AtMostOnce,
    Never,
}

/// Responds to transaction checks.
struct Decider(Producer);

impl Handler for Decider {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if !request.is_oneway() {
            connection.finish_request();
        }
        let is_check = request.request_code() == RequestCode::CHECK_TRANSACTION_STATE;
        let half = RecordView::decode(request.body()).ok().filter(|_half| is_check);
        let Some(identity) = half.and_then(|half| decode(half.body).ok()) else {
            return;
        };
        if let Ok(check) = CheckTransactionStateRequest::decode(request.ext()) {
            let end = self.0.answer_to(check, decision(identity.id));
            // The broker repeats the check if this is lost.
            let _sent = connection.notify(RequestCode::END_TRANSACTION, |out| end.encode(out), Bytes::new());
        }
    }
}

fn is_transaction(id: MessageId) -> bool {
    id.producer >= FIRST + TIMERS
}

fn decision(id: MessageId) -> Decision {
    if id.sequence.is_multiple_of(3) {
        Decision::Rollback
    } else {
        Decision::Commit
    }
}

/// The state of one producer.
struct Sender {
    recorder: Shared,
    client: Client,
    producer: Producer,
    number: u32,
    next: Cell<u64>,
}

/// Starts the producers on this machine.
pub fn start(recorder: &Shared, brokers: &[String], pause: Duration) {
    for number in FIRST..FIRST + TIMERS + TRANSACTIONS {
        let decider = Rc::new(Decider(Producer::new(&new_client(), GROUP)));
        let client = Client::with_handler(NAME_SERVERS, decider).expect("the name server addresses are valid");
        client.set_request_limit(REQUEST_LIMIT);
        let sender = Sender {
            recorder: Rc::clone(recorder),
            producer: Producer::new(&client, GROUP),
            client,
            number,
            next: Cell::new(0),
        };
        let queues: Vec<RouteQueue> = brokers.iter().flat_map(|broker| queues_of(broker, TOPIC)).collect();
        runtime::spawn(send_heartbeats(sender.client.clone()));
        runtime::spawn(async move { sender.produce(&queues, pause).await });
    }
}

/// Sends heartbeats to every master until the end of the run, so that the producer receives transaction checks.
async fn send_heartbeats(client: Client) {
    let groups = [GROUP.to_owned()];
    loop {
        match client.route(TOPIC).await {
            Ok(route) => {
                for broker in route.brokers.keys() {
                    if let Some(master) = route.master(broker)
                        && client.heartbeat(master, &groups, &[]).await.is_err()
                    {
                        client.forget_route(TOPIC);
                    }
                }
            }
            Err(_away) => client.forget_route(TOPIC),
        }
        runtime::sleep(HEARTBEAT).await;
    }
}

impl Sender {
    async fn produce(&self, queues: &[RouteQueue], pause: Duration) {
        while !self.recorder.stopping.get() {
            let place = random_below(queues.len() as u64);
            if let Some(queue) = usize::try_from(place).ok().and_then(|place| queues.get(place)) {
                self.send(queue).await;
            }
            self.recorder.pause(pause * 4).await;
        }
    }

    async fn send(&self, queue: &RouteQueue) {
        let id = MessageId {
            producer: self.number,
            sequence: self.next.replace(self.next.get() + 1),
        };
        let identity = Identity {
            id,
            sharding_key: None,
            topic: name_checksum(TOPIC.as_bytes()),
            properties: 0,
        };
        let message = Message::new(TOPIC, encode(&identity, 100));
        let message = if is_transaction(id) {
            self.producer.half(message)
        } else {
            message.property(names::TIMER_DELAY_MS, &random_below(DELAY_MAX_MS).to_string())
        };
        let sent = Sent {
            broker: Rc::clone(&queue.broker_name),
            began: now(),
            stored: None,
        };
        self.recorder.waiting.borrow_mut().0.insert(id, sent);
        let half = match self.producer.send_to(queue, &message).await {
            Ok(result) if result.status == SendStatus::Ok => result,
            _unsure => return self.client.forget_route(TOPIC),
        };
        if let Some(sent) = self.recorder.waiting.borrow_mut().0.get_mut(&id) {
            sent.stored = Some(now());
        }
        // A quarter of the transactions is left to the broker's check, and some are ended twice.
        let times = if is_transaction(id) { random_below(4).min(2) } else { 0 };
        for _time in 0..times {
            runtime::sleep(Duration::from_millis(random_below(100))).await;
            let _ended = self.producer.end_transaction(&half, decision(id)).await;
        }
    }
}

/// Reads the topic on these brokers until all required messages have arrived. Returns the violations.
pub async fn finish(recorder: Shared, brokers: Vec<String>, limit: Duration) -> Vec<String> {
    let client = new_client();
    let consumer = PullConsumer::new(&client, FINAL_GROUP);
    let deadline = now().saturating_add(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX));
    let mut places: Vec<(RouteQueue, i64)> = brokers
        .iter()
        .flat_map(|broker| queues_of(broker, TOPIC))
        .map(|queue| (queue, 0))
        .collect();
    let fates = recorder.fates(&brokers);
    let (mut delivered, mut wrong) = (BTreeMap::<MessageId, u32>::new(), Vec::new());
    loop {
        for (queue, next) in &mut places {
            loop {
                let Ok(pulled) = consumer.pull(queue, *next, &PullOptions::default()).await else {
                    client.forget_route(TOPIC);
                    break;
                };
                for message in pulled.messages().unwrap_or_default() {
                    if let Ok(identity) = decode(&message.body) {
                        *delivered.entry(identity.id).or_default() += 1;
                    }
                    let due = message
                        .property(names::TIMER_OUT_MS)
                        .and_then(|due| due.parse::<i64>().ok());
                    if due.is_some_and(|due| message.store_timestamp < due) {
                        wrong.push(format!(
                            "{queue:?}: a timer message was delivered before {due:?}: {message:?}"
                        ));
                    }
                }
                if pulled.next_begin_offset <= *next {
                    break;
                }
                *next = pulled.next_begin_offset;
            }
        }
        let is_missing = |(id, fate): &(&MessageId, &Fate)| **fate == Fate::Once && !delivered.contains_key(id);
        if now() >= deadline || !fates.iter().any(|entry| is_missing(&entry)) {
            break;
        }
        runtime::sleep(Duration::from_millis(500)).await;
    }
    for (id, fate) in &fates {
        let count = delivered.get(id).copied().unwrap_or(0);
        let is_right = match fate {
            Fate::Once => count == 1,
            Fate::AtMostOnce => count <= 1,
            Fate::Never => count == 0,
        };
        if !is_right {
            let kind = if is_transaction(*id) { "transaction" } else { "timer" };
            wrong.push(format!("{kind} {id:?} was delivered {count} times, expected {fate:?}"));
        }
    }
    wrong
}

impl Recorder {
    /// The expected delivery count of each message sent to these brokers.
    fn fates(&self, brokers: &[String]) -> BTreeMap<MessageId, Fate> {
        let waiting = self.waiting.borrow();
        let of_brokers = waiting
            .0
            .iter()
            .filter(|(_id, sent)| brokers.iter().any(|broker| **broker == *sent.broker));
        let fate = |id: MessageId, sent: &Sent| {
            if is_transaction(id) && decision(id) == Decision::Rollback {
                return Fate::Never;
            }
            let is_safe = |stored| !self.may_have_lost(&sent.broker, (sent.began, stored), true);
            if sent.stored.is_some_and(is_safe) {
                Fate::Once
            } else {
                Fate::AtMostOnce
            }
        };
        of_brokers.map(|(id, sent)| (*id, fate(*id, sent))).collect()
    }
}
