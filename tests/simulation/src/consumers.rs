//! Pull consumers: a group that resumes from its committed offsets, a group that filters by tag, and the final read of
//! all queues.

use crate::producers::{TOPIC, new_client, properties_text, queues_of};
use crate::recorder::{Shared, now};
use checker::{BodyError, Cause, Identity, Poll, QueueIndex, ReaderIndex};
use client::{Client, PullConsumer, PullOptions, PullResult, PullStatus, ReceivedMessage, RouteQueue};
use protocol::message::properties::names;
use runtime::rng::random_below;
use std::rc::Rc;
use std::time::Duration;

/// One consumer's view of one queue.
struct QueueReader {
    recorder: Shared,
    client: Client,
    consumer: PullConsumer,
    queue: RouteQueue,
    index: QueueIndex,
    reader: ReaderIndex,
    tags: &'static str,
    /// Set in controller mode: every message that was seen earlier must still exist.
    compares: bool,
}

/// The group of all reads after the faults.
pub(crate) const FINAL_GROUP: &str = "drain";

/// A consumer group and its identity in the history.
struct Group {
    client: Client,
    consumer: PullConsumer,
    reader: ReaderIndex,
}

impl Group {
    fn new(client: &Client, recorder: &Shared, name: &str, takes_all: bool) -> Group {
        Group {
            consumer: PullConsumer::new(client, name),
            client: client.clone(),
            reader: recorder.history.borrow_mut().reader(name, takes_all),
        }
    }

    fn of(&self, recorder: &Shared, queue: RouteQueue) -> QueueReader {
        QueueReader {
            index: recorder.queue(&queue),
            recorder: Rc::clone(recorder),
            client: self.client.clone(),
            consumer: self.consumer.clone(),
            queue,
            reader: self.reader,
            tags: "*",
            compares: false,
        }
    }
}

/// Starts one consumer per group and queue on the current machine.
pub fn start(recorder: &Shared, brokers: &[String]) {
    let client = new_client();
    for (name, tags) in [("everything", "*"), ("some", "a || c")] {
        let group = Group::new(&client, recorder, name, tags == "*");
        for queue in brokers.iter().flat_map(|broker| queues_of(broker, TOPIC)) {
            let reader = QueueReader {
                tags,
                ..group.of(recorder, queue)
            };
            runtime::spawn(reader.consume());
        }
    }
}

/// Starts consumers that only record what they see, for clusters with failover: an election must never remove a message
/// that a consumer has seen.
pub fn watch(recorder: &Shared, brokers: &[String]) {
    let client = new_client();
    for queue in brokers.iter().flat_map(|broker| queues_of(broker, TOPIC)) {
        let reader = QueueReader {
            compares: true,
            ..Group::new(&client, recorder, "watchers", false).of(recorder, queue)
        };
        runtime::spawn(reader.observe());
    }
}

/// Like [`watch`], for one replica of a group with SYNC_FLUSH, whose slaves also serve only acknowledged messages.
pub fn watch_replica(recorder: &Shared, broker: &str, address: &str) {
    let client = new_client();
    for queue in queues_of(broker, TOPIC) {
        let reader = Group::new(&client, recorder, "watchers", false).of(recorder, queue);
        runtime::spawn(reader.observe_replica(address.to_owned()));
    }
}

impl QueueReader {
    /// Holds its pulls, so that it sees a message as soon as the replica serves it.
    async fn observe_replica(self, address: String) {
        let options = PullOptions {
            hold: Duration::from_millis(800),
            ..PullOptions::default()
        };
        let mut offset = 0;
        while !self.recorder.stopping.get() {
            let pull = async {
                let connection = self.client.rpc().connection(&address).await.ok()?;
                let response = self.consumer.start_pull(&connection, &self.queue, offset, &options);
                PullConsumer::result(&address, response.ok()?.await.ok()?).ok()
            };
            match runtime::timeout(2 * options.hold, pull).await {
                Ok(Some(result)) => {
                    self.see(&result);
                    offset = result.next_begin_offset;
                }
                // The connection may be half open.
                _ => self.client.rpc().disconnect(&address),
            }
            runtime::sleep(Duration::from_millis(random_below(100))).await;
        }
    }

    /// Pulls new messages from the master in the client's route, which may be stale.
    async fn observe(self) {
        let mut offset = 0;
        while !self.recorder.stopping.get() {
            let options = PullOptions {
                hold: Duration::from_millis(random_below(2) * 800),
                ..PullOptions::default()
            };
            match self.consumer.pull(&self.queue, offset, &options).await {
                Ok(result) => {
                    self.see(&result);
                    offset = result.next_begin_offset;
                }
                Err(_away) => self.client.forget_route(&self.queue.topic),
            }
            runtime::sleep(Duration::from_millis(random_below(100))).await;
        }
    }

    fn see(&self, result: &PullResult) {
        for message in result.messages().unwrap_or_default() {
            if let Ok(identity) = identify(&message) {
                let place = message.queue_offset.unsigned_abs();
                self.recorder.see(self.index, place, identity.id);
            }
        }
    }

    /// Records the stored messages, all of which pop consumers must receive.
    fn keep(&self, result: &PullResult) {
        let mut kept = self.recorder.pops.kept.borrow_mut();
        let Some(kept) = kept.get_mut(&self.queue.broker_name) else {
            return;
        };
        for message in result.messages().unwrap_or_default() {
            if let Ok(identity) = identify(&message) {
                kept.insert((self.index, message.queue_offset.unsigned_abs(), identity.id));
            }
        }
    }

    /// Pulls, occasionally commits the offset, and occasionally restarts from the committed offset.
    async fn consume(self) {
        let mut cause = Cause::Start;
        while !self.recorder.stopping.get() {
            if let Some(offset) = self.committed_offset().await {
                self.position(offset, cause);
                self.pull_for_a_while(offset).await;
                cause = if random_below(2) == 0 {
                    Cause::Restart
                } else {
                    Cause::Rebalance
                };
            }
            runtime::sleep(Duration::from_millis(20 + random_below(200))).await;
        }
    }

    async fn committed_offset(&self) -> Option<u64> {
        let saved = match self.consumer.committed_offset(&self.queue).await.ok()? {
            Some(saved) => saved,
            None => self.consumer.min_offset(&self.queue).await.ok()?,
        };
        u64::try_from(saved).ok()
    }

    async fn pull_for_a_while(&self, mut offset: u64) {
        for _pull in 0..20 + random_below(100) {
            if self.recorder.stopping.get() {
                return;
            }
            let options = PullOptions {
                hold: Duration::from_millis(random_below(2) * 800),
                tags: self.tags.to_owned(),
                sql: None,
                commit: (random_below(4) == 0).then_some(i64::try_from(offset).unwrap_or(i64::MAX)),
                max: i32::try_from(1 + random_below(32)).unwrap_or(1),
            };
            match self.pull(offset, &options).await {
                Some((next, true)) => offset = next,
                Some((next, false)) => {
                    offset = next;
                    runtime::sleep(Duration::from_millis(random_below(100))).await;
                }
                None => runtime::sleep(Duration::from_millis(100)).await,
            }
            if random_below(10) == 0 {
                let place = i64::try_from(offset).unwrap_or(i64::MAX);
                // If the commit fails, the messages are consumed again after the next restart.
                let _saved = self.consumer.commit_offset(&self.queue, place).await;
            }
        }
    }

    /// Pulls once. Returns the next offset and whether messages were found.
    async fn pull(&self, offset: u64, options: &PullOptions) -> Option<(u64, bool)> {
        let began = now();
        let place = i64::try_from(offset).unwrap_or(i64::MAX);
        let result = self.consumer.pull(&self.queue, place, options).await.ok()?;
        Some(self.record(offset, began, &result))
    }

    fn record(&self, from: u64, began: u64, result: &PullResult) -> (u64, bool) {
        let next = result.next_begin_offset.unsigned_abs();
        let mut history = self.recorder.history.borrow_mut();
        if result.status == PullStatus::OffsetIllegal {
            history.positioned(self.reader, self.index, next, Cause::Corrected);
            history.queue_end_seen(self.index, began, now(), result.max_offset.unsigned_abs());
            return (next, false);
        }
        let messages = match result.messages() {
            Ok(messages) => messages,
            Err(error) => {
                drop(history);
                let queue = &self.queue;
                self.recorder
                    .report_violation(format!("failed to decode the pull of {queue:?} from {from}: {error}"));
                return (next, false);
            }
        };
        let poll = Poll {
            began,
            ended: now(),
            from,
            next,
            queue_begin: result.min_offset.unsigned_abs(),
            queue_end: result.max_offset.unsigned_abs(),
        };
        let read = messages
            .iter()
            .map(|message| (message.queue_offset.unsigned_abs(), identify(message)));
        history.polled(self.reader, self.index, &poll, read);
        (next, result.status == PullStatus::Found)
    }
}

/// Returns the identity in a message's body, after verifying the body and properties.
pub(crate) fn identify(message: &ReceivedMessage) -> Result<Identity, BodyError> {
    let properties = properties_text(message.tag(), message.property(names::KEYS));
    checker::body::decode_with(&message.body, properties.as_bytes())
}

/// Reads every queue of the topic completely, and returns the failures of those that could not be read within `limit`.
/// With `compares`, the messages are compared with those that [`watch`] saw.
pub async fn drain(recorder: Shared, brokers: Vec<(String, bool)>, limit: Duration, compares: bool) -> Vec<String> {
    let client = new_client();
    let mut failures = Vec::new();
    for (broker, corrupt) in brokers {
        for queue in queues_of(&broker, TOPIC) {
            let reader = QueueReader {
                compares,
                ..Group::new(&client, &recorder, FINAL_GROUP, true).of(&recorder, queue)
            };
            if let Err(failure) = reader.read_everything(corrupt, limit).await {
                failures.push(format!("{:?}: {failure}", reader.queue));
            }
        }
    }
    failures
}

impl QueueReader {
    /// Returns the queue's min offset. Retries, because a name server may learn of a broker only at its next
    /// registration.
    async fn begin(&self, deadline: u64) -> Result<u64, String> {
        loop {
            match self.consumer.min_offset(&self.queue).await {
                Ok(begin) => return Ok(begin.unsigned_abs()),
                Err(error) if now() >= deadline => return Err(format!("failed to get the min offset: {error}")),
                Err(_not_yet) => {
                    self.client.forget_route(&self.queue.topic);
                    runtime::sleep(Duration::from_millis(500)).await;
                }
            }
        }
    }

    /// Reads from the min offset until it reaches the max offset. On a corrupt disk, unreadable offsets are skipped.
    async fn read_everything(&self, corrupt: bool, limit: Duration) -> Result<(), String> {
        let deadline = now().saturating_add(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX));
        let mut offset = self.begin(deadline).await?;
        self.position(offset, Cause::Start);
        let mut last_error = String::new();
        while now() < deadline {
            let (began, place) = (now(), i64::try_from(offset).unwrap_or(i64::MAX));
            match self.consumer.pull(&self.queue, place, &PullOptions::default()).await {
                Ok(result) => {
                    if self.compares {
                        self.see(&result);
                    }
                    let (next, _found) = self.record(offset, began, &result);
                    self.keep(&result);
                    if !corrupt {
                        self.recorder
                            .applications
                            .borrow_mut()
                            .expect(self.index, &result.messages().unwrap_or_default());
                    }
                    if result.status == PullStatus::NoNewMessage && next == offset {
                        let end = self.consumer.max_offset(&self.queue).await;
                        let end = end
                            .map_err(|error| format!("failed to get the max offset: {error}"))?
                            .unsigned_abs();
                        if end <= offset && self.compares {
                            self.recorder.see_end(self.index, end);
                        }
                        if end <= offset {
                            self.recorder.history.borrow_mut().drained(self.index, end);
                            return Ok(());
                        }
                        if corrupt {
                            offset += 1;
                            self.position(offset, Cause::Start);
                        }
                        last_error = format!("no message at {offset} although the max offset is {end}");
                    } else {
                        offset = next;
                    }
                }
                Err(error) if corrupt => {
                    last_error = error.to_string();
                    offset += 1;
                    self.position(offset, Cause::Start);
                }
                Err(error) => {
                    last_error = error.to_string();
                    runtime::sleep(Duration::from_millis(200)).await;
                }
            }
        }
        Err(format!(
            "failed to read to the end within {limit:?}, at {offset}: {last_error}"
        ))
    }

    fn position(&self, offset: u64, cause: Cause) {
        let mut history = self.recorder.history.borrow_mut();
        history.positioned(self.reader, self.index, offset, cause);
    }
}
