//! One consumer per group. Consumers pause for long periods, restart from their committed offsets, send messages back,
//! leave popped messages unacknowledged and repeat old acknowledgements.

mod lite;

use super::ledger::{Id, Kind, Place, Sent};
use super::link::{Link, Logical};
use super::machines::BROKER_NAME;
use super::plan::Plan;
use super::producers::{pause, random_level};
use super::topics::{Form, GROUPS, Group, LITE_NAME, RETRIES, STATIC};
use bytes::Bytes;
use client::{Error, ReceivedMessage};
use protocol::broadcast_member::MEMBER_AGE_MS;
use protocol::ext::ExtFields;
use protocol::header::offset::{QueryConsumerOffsetRequest, QueryConsumerOffsetResponse, UpdateConsumerOffsetRequest};
use protocol::header::pop::{AckMessageRequest, ChangeInvisibleTimeRequest, PopMessageRequest, PopMessageResponse};
use protocol::header::send::SendBackRequest;
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;
use protocol::message::receipt::{PopTexts, ReceiptHandle};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::rng::random_below;
use std::collections::BTreeMap;
use std::time::Duration;

/// A bound for the requests that drain one queue, in case a broker keeps returning messages.
const DRAIN_REQUESTS_MAX: usize = 200;
/// Precedes every message on every clock. So the member is owed all messages, also after the broker has forgotten it.
const MEMBER_AGE: Duration = Duration::from_secs(10_000 * 3600);
/// The first delay of the default retry policy. An enforced delay uses a timer.
const FIRST_ENFORCED_DELAY: Duration = Duration::from_secs(1);

pub(super) fn start(link: &Link, plan: &Plan) {
    link.shared.enforces_retries.set(plan.enforces_retries);
    for group in GROUPS.into_iter().filter(|group| *group != Group::Audit) {
        let consumer = Consumer::new(link, group);
        if !consumer.streams().is_empty() {
            runtime::spawn(consumer.run(plan.pause_ms));
        }
    }
}

pub(super) struct Consumer {
    link: Link,
    group: Group,
    /// By stream and queue: the next offset to pull.
    positions: BTreeMap<(usize, i32), i64>,
    /// The ack requests of all messages consumed by pop.
    receipts: Vec<AckMessageRequest>,
    /// Whether every message is consumed immediately.
    draining: bool,
}

impl Consumer {
    pub(super) fn new(link: &Link, group: Group) -> Consumer {
        Consumer {
            link: link.clone(),
            group,
            positions: BTreeMap::new(),
            receipts: Vec::new(),
            draining: false,
        }
    }

    fn streams(&self) -> Vec<usize> {
        let ledger = self.link.ledger.borrow();
        let mut streams = ledger.live_streams();
        streams.retain(|stream| ledger.streams[*stream].subscriptions.contains_key(&self.group));
        streams
    }

    /// The queues to request; -1 stands for any.
    fn queues(&self, stream: usize) -> std::ops::Range<i32> {
        match self.group {
            Group::Pop | Group::Newest | Group::Member => -1..0,
            _ => 0..self.link.ledger.borrow().streams[stream].queues,
        }
    }

    /// The name of a stream's topic, unless it is being deleted.
    fn topic(&self, stream: usize) -> Option<&'static str> {
        let stream = &self.link.ledger.borrow().streams[stream];
        stream.live.then_some(stream.topic.name)
    }

    async fn run(mut self, pause_ms: u64) {
        let pause_ms = pause_ms << (2 * random_below(4));
        loop {
            pause(pause_ms).await;
            for stream in self.streams() {
                for queue in self.queues(stream) {
                    if self.link.shared.stopping.get() {
                        return;
                    }
                    self.poll(stream, queue).await;
                }
            }
            if random_below(3) == 0 {
                self.positions.clear();
            }
        }
    }

    /// Consumes everything that is available now.
    pub(super) async fn drain(mut self) {
        self.draining = true;
        for stream in self.streams() {
            for queue in self.queues(stream) {
                for _request in 0..DRAIN_REQUESTS_MAX {
                    if self.poll(stream, queue).await != Some(true) {
                        break;
                    }
                }
            }
        }
    }

    /// Returns whether it made progress, or `None` after a failure.
    async fn poll(&mut self, stream: usize, queue: i32) -> Option<bool> {
        let master = self.link.master().await?;
        match self.group {
            Group::Pull | Group::Audit => self.pull(&master, stream, queue).await,
            Group::Pop | Group::Newest | Group::Fifo | Group::Lite | Group::Member => {
                self.pop(&master, stream, queue).await
            }
        }
    }

    fn receive(&self, stream: usize, message: &ReceivedMessage) -> Option<Id> {
        if self.link.shared.paused.get() == Some(self.group) {
            let violation = format!(
                "{} is paused, but got a message of {}",
                self.group.name(),
                message.topic
            );
            self.link.ledger.borrow_mut().violations.push(violation);
        }
        self.link.receive(stream, message)
    }

    async fn request(&self, master: &str, code: RequestCode, header: &dyn Header) -> Option<()> {
        let response = self.link.client.invoke(master, code, header, Bytes::new()).await;
        tracing::info!(group = self.group.name(), %code, succeeded = response.is_ok(), "request");
        self.link.accept(master, response).map(drop)
    }

    async fn committed_offset(&self, master: &str, stream: usize, queue_id: i32) -> Option<i64> {
        let header = QueryConsumerOffsetRequest {
            consumer_group: self.group.name().to_owned(),
            topic: self.topic(stream)?.to_owned(),
            queue_id,
            set_zero_if_not_found: Some(false),
        };
        let code = RequestCode::QUERY_CONSUMER_OFFSET;
        let response: Result<QueryConsumerOffsetResponse, Error> =
            self.link.client.invoke_for_header(master, code, &Logical(header)).await;
        match response {
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => Some(0),
            response => Some(self.link.accept(master, response)?.offset),
        }
    }

    async fn pull(&mut self, master: &str, stream: usize, queue_id: i32) -> Option<bool> {
        let offset = match self.positions.get(&(stream, queue_id)) {
            Some(offset) => *offset,
            None => self.committed_offset(master, stream, queue_id).await?,
        };
        let names = (self.group.name(), self.topic(stream)?);
        let (pulled, messages) = self
            .link
            .pull(master, names, (queue_id, offset), Duration::ZERO)
            .await?;
        // A pull of a static topic reports the bounds of one part, so only a skip shows a deletion.
        let min_offset = match pulled.min_offset {
            min_offset if names.1 != STATIC.name => min_offset,
            min_offset if min_offset > offset => {
                let skipped = (queue_id, offset)..(queue_id, min_offset);
                self.link
                    .ledger
                    .borrow_mut()
                    .note_skip(master, (stream, self.group), skipped);
                self.link.min_offset(master, names.1, queue_id).await?
            }
            _ => 0,
        };
        self.link
            .ledger
            .borrow_mut()
            .note_start(master, stream, (queue_id, min_offset));
        for message in messages {
            let id = self.receive(stream, &message)?;
            if !self.draining && message.reconsume_times == 0 && random_below(6) == 0 {
                self.send_back(master, id, &message).await;
            }
            self.link.ledger.borrow_mut().streams[stream].consume(self.group, id);
        }
        self.positions.insert((stream, queue_id), pulled.next_begin_offset);
        if pulled.next_begin_offset == offset {
            return Some(false);
        }
        self.commit(master, stream, (queue_id, pulled.next_begin_offset))
            .await?;
        Some(true)
    }

    async fn commit(&self, master: &str, stream: usize, (queue_id, commit_offset): Place) -> Option<()> {
        let commit = UpdateConsumerOffsetRequest {
            consumer_group: self.group.name().to_owned(),
            topic: self.topic(stream)?.to_owned(),
            queue_id,
            commit_offset,
        };
        self.request(master, RequestCode::UPDATE_CONSUMER_OFFSET, &Logical(commit))
            .await
    }

    /// If the broker accepts the message, it owes a delivery from the retry topic.
    async fn send_back(&self, master: &str, id: Id, message: &ReceivedMessage) -> Option<()> {
        let retries = self.link.ledger.borrow().stream_of(RETRIES)?;
        let ((level, delay), began) = (random_level(), Instant::now());
        let kind = match self.link.shared.enforces_retries.get() {
            true => Kind::Timer(FIRST_ENFORCED_DELAY),
            false => Kind::Retry(delay),
        };
        let header = SendBackRequest {
            offset: message.physical_offset,
            group: self.group.name().to_owned(),
            delay_level: i32::from(level),
            origin_msg_id: message.unique_id().map(str::to_owned),
            origin_topic: Some(message.topic.clone()),
            unit_mode: false,
            max_reconsume_times: None,
        };
        self.request(master, RequestCode::CONSUMER_SEND_MSG_BACK, &header)
            .await?;
        let retry = Sent {
            kind,
            queue: 0,
            began,
            acknowledged: true,
        };
        self.link.ledger.borrow_mut().streams[retries]
            .messages
            .entry(id)
            .or_insert(retry);
        Some(())
    }

    async fn pop(&mut self, master: &str, stream: usize, queue_id: i32) -> Option<bool> {
        let began = Instant::now();
        let popped = match self.group {
            Group::Lite => self.pop_lite_request(master, stream).await,
            _ => self.pop_request(master, stream, queue_id).await,
        };
        let Some(popped) = popped else {
            let mut ledger = self.link.ledger.borrow_mut();
            let subscription = ledger.streams[stream].subscriptions.get_mut(&self.group)?;
            subscription.first_unanswered_pop.get_or_insert(began);
            return None;
        };
        let progress = !popped.is_empty();
        for (message, receipt) in popped {
            let id = self.receive(stream, &message)?;
            tracing::info!(id, group = self.group.name(), %receipt, "popped");
            if self.group == Group::Member {
                runtime::mark::hit("broadcasting member popped");
            }
            self.link.ledger.borrow_mut().note_pop((stream, id), self.group, began);
            if !self.draining && random_below(4) == 0 {
                if matches!(self.group, Group::Fifo | Group::Lite) {
                    break;
                }
                self.postpone(master, (stream, id), &receipt, began).await;
                continue;
            }
            self.link.ledger.borrow_mut().streams[stream].consume(self.group, id);
            let acknowledgement = AckMessageRequest {
                consumer_group: self.group.name().to_owned(),
                // The record of an LMQ's message names its parent. Clients replace that with the topic of their pop.
                topic: match self.link.ledger.borrow().streams[stream].topic {
                    topic if topic.form == Form::Lmq => topic.name.to_owned(),
                    _ => message.topic,
                },
                queue_id: receipt.queue_id,
                extra_info: receipt.to_string(),
                offset: receipt.queue_offset,
                lite_topic: (self.group == Group::Lite).then(|| LITE_NAME.to_owned()),
            };
            self.request(master, RequestCode::ACK_MESSAGE, &acknowledgement).await;
            self.receipts.push(acknowledgement);
        }
        if progress && !self.draining {
            for old in self.receipts.iter().take(12).filter(|_old| random_below(3) == 0) {
                tracing::info!(group = old.consumer_group, receipt = old.extra_info, "repeated");
                // The broker may refuse an old receipt, but must not apply it to another message.
                let _refused = self
                    .link
                    .client
                    .invoke(master, RequestCode::ACK_MESSAGE, old, Bytes::new())
                    .await;
            }
        }
        Some(progress)
    }

    /// A pop is not durable when the broker responds, but a change of its invisible time is: from then on the broker
    /// must redeliver.
    async fn postpone(
        &self,
        master: &str,
        (stream, id): (usize, Id),
        receipt: &ReceiptHandle,
        popped: Instant,
    ) -> Option<()> {
        let header = ChangeInvisibleTimeRequest {
            consumer_group: self.group.name().to_owned(),
            topic: self.topic(stream).filter(|_topic| random_below(4) > 0)?.to_owned(),
            queue_id: receipt.queue_id,
            extra_info: receipt.to_string(),
            offset: receipt.queue_offset,
            invisible_time: 500 << random_below(4),
            lite_topic: None,
            suspend: false,
        };
        self.request(master, RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &header)
            .await?;
        let mut ledger = self.link.ledger.borrow_mut();
        let subscription = ledger.streams[stream].subscriptions.get_mut(&self.group)?;
        subscription.in_flight.insert(id, (receipt.queue_id, popped));
        Some(())
    }

    async fn pop_request(
        &self,
        master: &str,
        stream: usize,
        queue_id: i32,
    ) -> Option<Vec<(ReceivedMessage, ReceiptHandle)>> {
        let header = PopMessageRequest {
            consumer_group: self.group.name().to_owned(),
            topic: self.topic(stream)?.to_owned(),
            queue_id,
            max_msg_nums: if self.draining { 32 } else { 2 << random_below(4) },
            invisible_time: 500 << random_below(3),
            poll_time: 0,
            born_time: runtime::wall_clock_ms(),
            init_mode: i32::from(self.group == Group::Newest),
            expression_type: None,
            expression: None,
            order: self.group == Group::Fifo,
            attempt_id: (self.group == Group::Fifo).then(|| runtime::rng::random_u64().to_string()),
        };
        let header = WithAge(header, (self.group == Group::Member).then_some(MEMBER_AGE));
        let response = match self
            .link
            .client
            .invoke(master, RequestCode::POP_MESSAGE, &header, Bytes::new())
            .await
        {
            Err(error) if error.code() == Some(ResponseCode::POLLING_TIMEOUT) => return Some(Vec::new()),
            response => self.link.accept(master, response)?,
        };
        let fields = PopMessageResponse::decode(response.ext()).ok()?;
        let texts = PopTexts {
            start_offsets: fields.start_offset_info.unwrap_or_default(),
            offsets: fields.msg_offset_info.unwrap_or_default(),
            order_counts: fields.order_count_info.unwrap_or_default(),
        };
        let (queues, body) = (texts.read().ok()?, response.into_body());
        let popped = Records::new(&body).map(|record| {
            let message = ReceivedMessage::new(&record.ok()?, &body);
            let queue = queues.iter().find(|queue| queue.queue_id == message.queue_id)?;
            let receipt = ReceiptHandle {
                start_offset: queue.start_offset,
                pop_time: fields.pop_time,
                invisible_time: fields.invisible_time,
                revive_queue_id: fields.revive_queue_id,
                topic: queue.topic,
                broker_name: BROKER_NAME.to_owned(),
                queue_id: message.queue_id,
                queue_offset: message.queue_offset,
                physical_offset: None,
            };
            Some((message, receipt))
        });
        popped.collect()
    }
}

/// A pop, with the age that a proxy adds for a member of a broadcasting group.
struct WithAge(PopMessageRequest, Option<Duration>);

impl Header for WithAge {
    fn decode(ext: ExtFields<'_>) -> Result<Self, HeaderError> {
        Ok(WithAge(PopMessageRequest::decode(ext)?, None))
    }

    fn encode(&self, writer: &mut HeaderWriter<'_>) {
        self.0.encode(writer);
        if let Some(age) = self.1 {
            writer.put_i64(MEMBER_AGE_MS, i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        }
    }
}
