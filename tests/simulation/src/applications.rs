//! Consumers that behave as the published clients do, and the check of what their applications receive.
//!
//! Each keeps its position through any failure of its broker, pauses after an error, and follows offset corrections. The
//! push consumer fails a few messages, and after a failed send-back it either repeats that or sends its own copy.
//!
//! - Every message that a broker has in the end was received by each [`Habit`], unless retention had removed it from the replica that was read.
//! - A failed message has one dead letter, and at most one more for each request whose outcome was unknown.
//! - Only a broker that may have lost data skips offsets, and only with offsetGapAfterLoss.

use crate::consumers::{FINAL_GROUP, identify};
use crate::producers::{TOPIC, new_client, queues_of};
use crate::recorder::Shared;
use checker::{INTENDED_GAP_MIN, MessageId, QueueIndex};
use client::{Client, Message, Producer, PullConsumer, PullOptions, PullStatus, ReceivedMessage, RouteQueue};
use protocol::header::send::SendBackRequest;
use protocol::message::properties::names;
use protocol::model::names::dlq_topic;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::rng::random_below;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const GROUP: &str = "applications";
/// As in the Java client. Producers are therefore often back first.
const ERROR_PAUSE: Duration = Duration::from_secs(3);
const FAILS_ONE_IN: u64 = 100;
const SEND_BACK_ATTEMPTS: usize = 3;

const RESTARTS_ONE_IN: u64 = 40;

/// How a consumer saves its position. Each has a group of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Habit {
    /// Commits with each pull.
    Push,
    /// Never commits.
    Broadcasting,
    /// Commits the offset after its last message between pulls, and sometimes restarts from the committed offset.
    LitePull,
}

impl Habit {
    pub const ALL: [Habit; 3] = [Habit::Push, Habit::Broadcasting, Habit::LitePull];

    #[must_use]
    pub fn group(self) -> &'static str {
        match self {
            Habit::Push => GROUP,
            Habit::Broadcasting => "broadcasting",
            Habit::LitePull => "lite-pull",
        }
    }
}

/// What the applications have seen.
#[derive(Debug, Default)]
pub struct Applications {
    received: BTreeSet<(Habit, QueueIndex, MessageId)>,
    /// The highest min offset to which a consumer was directed.
    expired_below: BTreeMap<QueueIndex, i64>,
    /// The messages of the final read, once for each consumer.
    stored: Vec<(Habit, QueueIndex, i64, MessageId)>,
    /// By unique ID: the number of dead letters that a message may have.
    copies_max: BTreeMap<String, usize>,
    /// The brokers that have skipped offsets.
    pub skipping: BTreeSet<String>,
}

impl Applications {
    pub fn expect(&mut self, queue: QueueIndex, messages: &[ReceivedMessage]) {
        let identified = messages
            .iter()
            .filter_map(|one| Some((one.queue_offset, identify(one).ok()?.id)));
        for (offset, id) in identified {
            self.stored.extend(Habit::ALL.map(|habit| (habit, queue, offset, id)));
        }
    }

    /// The stored messages that an application has not received yet.
    pub fn missing(&mut self) -> &[(Habit, QueueIndex, i64, MessageId)] {
        self.stored.retain(|(habit, queue, offset, id)| {
            !self.received.contains(&(*habit, *queue, *id)) && Some(offset) >= self.expired_below.get(queue)
        });
        &self.stored
    }
}

#[derive(Clone)]
struct Application {
    recorder: Shared,
    client: Client,
    queue: RouteQueue,
    habit: Habit,
    /// With controllers, a send-back that is stored but not replicated fails.
    requires_replication: bool,
}

/// Starts one consumer per habit and queue on the current machine. They never stop.
pub fn start(recorder: &Shared, brokers: &[String], requires_replication: bool) {
    let client = new_client();
    let queues = brokers.iter().flat_map(|broker| queues_of(broker, TOPIC));
    for (queue, habit) in queues.flat_map(|queue| Habit::ALL.map(|habit| (queue.clone(), habit))) {
        let (recorder, client) = (Rc::clone(recorder), client.clone());
        runtime::spawn(
            Application {
                recorder,
                client,
                queue,
                habit,
                requires_replication,
            }
            .consume(),
        );
    }
}

impl Application {
    async fn consume(self) {
        let (consumer, index, mut offset) = (
            PullConsumer::new(&self.client, self.habit.group()),
            self.recorder.queue(&self.queue),
            0,
        );
        let mut polled = 0;
        loop {
            if self.habit == Habit::LitePull {
                let _repeated_later = consumer.commit_offset(&self.queue, polled).await;
                if random_below(RESTARTS_ONE_IN) == 0
                    && let Ok(committed) = consumer.committed_offset(&self.queue).await
                {
                    (offset, polled) = (committed.unwrap_or(0), committed.unwrap_or(0));
                }
            }
            let options = PullOptions {
                hold: Duration::from_secs(5),
                commit: (self.habit == Habit::Push).then_some(offset),
                ..PullOptions::default()
            };
            let Ok(result) = consumer.pull(&self.queue, offset, &options).await else {
                self.client.forget_route(TOPIC);
                runtime::sleep(ERROR_PAUSE).await;
                continue;
            };
            if offset < result.min_offset && result.next_begin_offset > offset {
                self.recorder
                    .applications
                    .borrow_mut()
                    .expired_below
                    .insert(index, result.min_offset);
            }
            for message in result.messages().unwrap_or_default() {
                polled = message.queue_offset + 1;
                self.receive(index, message);
            }
            offset = result.next_begin_offset;
            if result.status != PullStatus::Found || offset >= result.max_offset {
                runtime::sleep(Duration::from_millis(10 + random_below(200))).await;
            }
        }
    }

    fn receive(&self, index: QueueIndex, message: ReceivedMessage) {
        let Ok(identity) = identify(&message) else { return };
        let mut applications = self.recorder.applications.borrow_mut();
        applications.received.insert((self.habit, index, identity.id));
        if message.queue_offset.unsigned_abs() >= INTENDED_GAP_MIN {
            applications.skipping.insert(self.queue.broker_name.to_string());
        }
        if self.habit == Habit::Push
            && random_below(FAILS_ONE_IN) == 0
            && let Some(id) = message.property(names::UNIQ_KEY)
        {
            runtime::spawn(self.clone().fail(id.to_owned(), message));
        }
    }

    async fn fail(self, id: String, message: ReceivedMessage) {
        let allow_copy = || {
            *self
                .recorder
                .applications
                .borrow_mut()
                .copies_max
                .entry(id.clone())
                .or_default() += 1
        };
        let header = SendBackRequest {
            offset: message.physical_offset,
            group: GROUP.to_owned(),
            delay_level: -1,
            origin_msg_id: Some(id.clone()),
            origin_topic: Some(TOPIC.to_owned()),
            unit_mode: false,
            max_reconsume_times: None,
        };
        allow_copy();
        let (address, code) = (message.store_host.to_string(), RequestCode::CONSUMER_SEND_MSG_BACK);
        for _attempt in 0..SEND_BACK_ATTEMPTS {
            match self.client.invoke(&address, code, &header, Vec::new().into()).await {
                Ok(_stored) => return,
                Err(error) if error.code() == Some(ResponseCode::SYSTEM_ERROR) && !self.requires_replication => {}
                Err(_unknown_outcome) => allow_copy(),
            }
            if self.queue.queue_id % 2 == 0 {
                let queue = dead_letters(&self.queue.broker_name);
                let copy = Message::new(&queue.topic, message.body).property(names::UNIQ_KEY, &id);
                let _stored_or_not = Producer::new(&self.client, GROUP).send_to(&queue, &copy).await;
                return;
            }
            runtime::sleep(ERROR_PAUSE).await;
        }
    }
}

fn dead_letters(broker: &str) -> RouteQueue {
    RouteQueue {
        topic: dlq_topic(GROUP).into(),
        broker_name: broker.into(),
        queue_id: 0,
    }
}

/// Reports the messages that have more dead letters than their failures explain.
pub async fn check_copies(recorder: Shared, brokers: Vec<String>) {
    let (consumer, mut copies) = (
        PullConsumer::new(&new_client(), FINAL_GROUP),
        BTreeMap::<String, usize>::new(),
    );
    for queue in brokers.iter().map(|broker| dead_letters(broker)) {
        let mut offset = 0;
        // A broker on which no message has failed lacks the topic.
        while let Ok(result) = consumer.pull(&queue, offset, &PullOptions::default()).await
            && result.next_begin_offset > offset
        {
            for letter in result.messages().unwrap_or_default() {
                *copies
                    .entry(letter.property(names::UNIQ_KEY).unwrap_or_default().to_owned())
                    .or_default() += 1;
            }
            offset = result.next_begin_offset;
        }
    }
    for (id, count) in copies {
        let max = recorder.applications.borrow().copies_max.get(&id).copied().unwrap_or(0);
        if count > max {
            recorder.report_violation(format!(
                "message {id} has {count} dead letters, but its failures explain only {max}"
            ));
        }
    }
}
