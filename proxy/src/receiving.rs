//! `ReceiveMessage`: pops from a topic, or from the client's lite topics, at the broker that the client specifies.

use crate::brokers::{REQUEST_TIMEOUT, group_of, topic_of};
use crate::in_flight::{INVISIBLE_TIME, InFlightMessage};
use crate::lite;
use crate::messages::{Delivery, of_record};
use crate::receipts::{Source, checked_time, release_message, to_dead_letters};
use crate::refusal::{Outcome, Refusal, ok};
use crate::service::{Caller, Proxy};
use crate::settings::{POLLING_MAX, attempts_max, is_lite};
use crate::wire::{
    Code, FilterExpression, FilterType, Message, PubSub, ReceiveMessageRequest, ReceiveMessageResponse, Received,
    Settings, Status, Timestamp,
};
use bytes::Bytes;
use protocol::frame::Frame;
use protocol::header::lite::{PopLiteMessageRequest, PopLiteMessageResponse};
use protocol::header::pop::{PopMessageRequest, PopMessageResponse};
use protocol::header::{Header, HeaderError};
use protocol::message::properties::names;
use protocol::message::receipt::{BadPopText, PopTexts, PopTopic, PoppedQueue, ReceiptHandle};
use protocol::message::record::{RecordView, Records};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::sync::oneshot;
use std::rc::Rc;
use std::time::Duration;

/// Minimum long-polling time.
const POLLING_MIN: Duration = Duration::from_secs(5);
const BATCH_MAX: i32 = 32;
/// Range of invisible times that a client may request.
const INVISIBLE_MS: std::ops::RangeInclusive<i64> = 10_000..=12 * 3_600_000;

/// A popped message with its receipt handle.
struct Popped {
    message: Message,
    source: Source,
    receipt_handle: String,
}

/// Parameters of a pop.
struct PopRequest {
    group: Rc<str>,
    topic: Rc<str>,
    attempts_max: i32,
    header: PopHeader,
    limit: Duration,
}

enum PopHeader {
    Topic(PopMessageRequest),
    Lite(PopLiteMessageRequest),
}

/// Handles `ReceiveMessage`.
pub(crate) async fn receive(
    proxy: Rc<Proxy>,
    caller: Caller,
    request: ReceiveMessageRequest,
) -> Outcome<Vec<ReceiveMessageResponse>> {
    let settings = proxy.clients.borrow_mut().touch(&caller.client_id);
    let queue = request.message_queue.as_ref();
    let topic: Rc<str> = topic_of(queue.and_then(|queue| queue.topic.as_ref()))?.into();
    let group: Rc<str> = group_of(request.group.as_ref())?.into();
    let broker_name = queue
        .and_then(|queue| queue.broker.as_ref())
        .map(|broker| broker.name.as_str());
    let address = address_of(&proxy, &topic, broker_name.unwrap_or_default()).await?;
    let polling = polling_of(&caller, &request)?;
    let invisible_ms = if request.auto_renew {
        i64::try_from(INVISIBLE_TIME.as_millis()).unwrap_or(i64::MAX)
    } else {
        let requested = request.invisible_duration.map_or(0, |duration| duration.millis());
        checked_time(requested, &INVISIBLE_MS)?
    };
    let max_msg_nums = batch_of(request.batch_size)?;
    let poll_time = i64::try_from(polling.as_millis()).unwrap_or(i64::MAX);
    let born_time = runtime::wall_clock_ms();
    let header = if is_lite(settings.as_ref()) {
        lite::renew(&proxy, &caller.client_id).await?;
        PopHeader::Lite(PopLiteMessageRequest {
            client_id: caller.client_id.to_string(),
            consumer_group: group.to_string(),
            topic: topic.to_string(),
            max_msg_num: max_msg_nums,
            invisible_time: invisible_ms,
            poll_time,
            born_time,
            attempt_id: request.attempt_id,
        })
    } else {
        let (expression_type, expression) = expression_of(request.filter_expression.as_ref());
        PopHeader::Topic(PopMessageRequest {
            consumer_group: group.to_string(),
            topic: topic.to_string(),
            // Like RocketMQ's proxy, pop from all of the broker's queues whichever one the client specifies: some
            // clients cycle through queues that other consumers have already drained.
            queue_id: -1,
            max_msg_nums,
            invisible_time: invisible_ms,
            poll_time,
            born_time,
            init_mode: 1,
            expression_type: Some(expression_type.to_owned()),
            expression: Some(expression),
            order: settings.as_ref().is_some_and(is_fifo),
            attempt_id: request.attempt_id,
        })
    };
    let pop_request = PopRequest {
        attempts_max: attempts_max(settings.as_ref()),
        header,
        limit: polling + REQUEST_TIMEOUT,
        group: Rc::clone(&group),
        topic: Rc::clone(&topic),
    };
    // The client may cancel the call while the broker holds the pop. A separate task then releases the messages,
    // so that they do not wait out their invisible time.
    let (sender, receiver) = oneshot::channel();
    let popping = Rc::clone(&proxy);
    runtime::spawn(async move {
        let popped = pop(&popping, &address, &pop_request).await;
        if let (Err(_gone), PopHeader::Lite(header)) = (&popped, &pop_request.header) {
            // A broker that was down or unreachable has lost its clients' subscriptions.
            popping.clients.borrow_mut().mark_for_resync(&header.client_id);
        }
        if let Err(Ok(undelivered)) = sender.send(popped) {
            for one in undelivered {
                release_message(&popping, &one.source, &one.receipt_handle, true).await;
            }
        }
    });
    let popped = receiver
        .await
        .map_err(|_ended| Refusal::new(Code::InternalServerError, "the proxy is stopping"))??;
    if request.auto_renew {
        let (mut in_flight, now) = (proxy.in_flight.borrow_mut(), Instant::now());
        for one in &popped {
            let held = InFlightMessage {
                client_id: Rc::clone(&caller.client_id),
                source: one.source.clone(),
                handle: one.receipt_handle.clone(),
            };
            in_flight.add(held, now);
        }
    }
    Ok(responses_of(popped))
}

fn responses_of(popped: Vec<Popped>) -> Vec<ReceiveMessageResponse> {
    let status = if popped.is_empty() {
        Status::from(Refusal::new(Code::MessageNotFound, "no new message"))
    } else {
        ok().unwrap_or_default()
    };
    let messages = popped.into_iter().map(|one| Received::Message(one.message));
    let delivered = Received::DeliveryTimestamp(Timestamp::of_millis(runtime::wall_clock_ms()));
    std::iter::once(Received::Status(status))
        .chain(messages)
        .chain([delivered])
        .map(|content| ReceiveMessageResponse { content: Some(content) })
        .collect()
}

fn is_fifo(settings: &Settings) -> bool {
    matches!(&settings.pub_sub, Some(PubSub::Subscription(subscription)) if subscription.fifo == Some(true))
}

fn polling_of(caller: &Caller, request: &ReceiveMessageRequest) -> Outcome<Duration> {
    let remaining = caller.remaining();
    if remaining < POLLING_MIN {
        let text = "the deadline time remaining is not enough for polling, please check network condition";
        return Err(Refusal::new(Code::IllegalPollingTime, text));
    }
    let requested = request.long_polling_timeout.map_or(POLLING_MAX, |timeout| {
        Duration::from_millis(u64::try_from(timeout.millis()).unwrap_or(0))
    });
    Ok(requested.clamp(POLLING_MIN, POLLING_MAX).min(caller.polling_max()))
}

/// Validates the requested batch size and caps it at [`BATCH_MAX`].
pub(crate) fn batch_of(size: i32) -> Outcome<i32> {
    if size > 0 {
        return Ok(size.min(BATCH_MAX));
    }
    let text = format!("invalid batch size {size}; fix: use 1 to {BATCH_MAX}");
    Err(Refusal::new(Code::BadRequest, text))
}

/// Returns a filter's expression type and expression in the broker's format.
pub(crate) fn expression_of(filter: Option<&FilterExpression>) -> (&'static str, String) {
    match filter {
        Some(filter) if filter.kind() == FilterType::Sql => ("SQL92", filter.expression.clone()),
        Some(filter) if !filter.expression.is_empty() => ("TAG", filter.expression.clone()),
        _ => ("TAG", "*".to_owned()),
    }
}

/// Returns the master address of `broker_name` or, if that is empty, of a random broker with readable queues.
async fn address_of(proxy: &Proxy, topic: &str, broker_name: &str) -> Outcome<String> {
    if !broker_name.is_empty() {
        return proxy.brokers.master(topic, broker_name).await;
    }
    let route = proxy.brokers.route(topic).await?;
    let count = u64::try_from(route.read_queues.len()).unwrap_or(0);
    let chosen = usize::try_from(runtime::rng::random_below(count.max(1))).unwrap_or(0);
    let queue = route.read_queues.get(chosen);
    let queue = queue.ok_or_else(|| Refusal::new(Code::Forbidden, "no readable queue"))?;
    proxy.brokers.master(topic, &queue.broker_name).await
}

async fn pop(proxy: &Rc<Proxy>, address: &str, pop_request: &PopRequest) -> Outcome<Vec<Popped>> {
    let (brokers, limit) = (&proxy.brokers, pop_request.limit);
    let (lite, pop) = (RequestCode::POP_LITE_MESSAGE, RequestCode::POP_MESSAGE);
    let response = match &pop_request.header {
        PopHeader::Topic(header) => brokers.invoke(address, pop, header, Bytes::new(), limit).await?,
        PopHeader::Lite(header) => brokers.invoke(address, lite, header, Bytes::new(), limit).await?,
    };
    match response.response_code() {
        ResponseCode::SUCCESS => {}
        ResponseCode::POLLING_TIMEOUT | ResponseCode::PULL_NOT_FOUND => return Ok(Vec::new()),
        code => return Err(Refusal::of_broker(code, &response.remark().unwrap_or_default())),
    }
    let internal_error = |problem: String| {
        let text = format!("invalid pop response from broker {address}: {problem}");
        Refusal::new(Code::InternalServerError, text)
    };
    let all_metadata = PopMetadata::read(&response, pop_request).map_err(|error| internal_error(error.to_string()))?;
    let broker_name = brokers.name_of(&pop_request.topic, address).await?;
    let mut popped = Vec::new();
    for (number, record) in Records::new(response.body()).enumerate() {
        let record = record.map_err(|error| internal_error(error.to_string()))?;
        let metadata = all_metadata.of(&record, number);
        let mut metadata = metadata.ok_or_else(|| internal_error("a message has no queue information".to_owned()))?;
        metadata.receipt.broker_name.clone_from(&broker_name);
        let source = Source {
            group: Rc::clone(&pop_request.group),
            topic: Rc::clone(&pop_request.topic),
            lite_topic: metadata.lite_topic,
        };
        let receipt_handle = metadata.receipt.to_string();
        if metadata.delivered_before >= pop_request.attempts_max {
            move_to_dlq(proxy, address, &source, &record, &receipt_handle).await;
            continue;
        }
        let delivery = Delivery {
            receipt_handle: Some(receipt_handle.clone()),
            delivered_before: metadata.delivered_before,
        };
        let message = of_record(&record, &pop_request.topic, delivery);
        popped.push(Popped {
            message,
            source,
            receipt_handle,
        });
    }
    Ok(popped)
}

/// Per-message metadata from the header of a pop response.
enum PopMetadata {
    Queues(PopMessageResponse, Vec<PoppedQueue>),
    Lite(PopLiteMessageResponse, Vec<i32>),
}

/// Why the header of a pop response is invalid.
#[derive(Debug, thiserror::Error)]
enum PopMetadataError {
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Offsets(#[from] BadPopText),
}

/// The location of a popped message and its number of earlier deliveries.
struct MessageMetadata {
    /// The broker name is not filled in yet.
    receipt: ReceiptHandle,
    lite_topic: Option<Rc<str>>,
    delivered_before: i32,
}

impl PopMetadata {
    fn read(response: &Frame, pop_request: &PopRequest) -> Result<PopMetadata, PopMetadataError> {
        if let PopHeader::Lite(_header) = &pop_request.header {
            let fields = PopLiteMessageResponse::decode(response.ext())?;
            let counts = fields.order_count_info.as_deref().unwrap_or_default().split(';');
            let counts = counts.map(|count| count.parse().unwrap_or(0)).collect();
            return Ok(PopMetadata::Lite(fields, counts));
        }
        let fields = PopMessageResponse::decode(response.ext())?;
        let texts = PopTexts {
            start_offsets: fields.start_offset_info.clone().unwrap_or_default(),
            offsets: fields.msg_offset_info.clone().unwrap_or_default(),
            order_counts: fields.order_count_info.clone().unwrap_or_default(),
        };
        let queues = texts.read()?;
        Ok(PopMetadata::Queues(fields, queues))
    }

    /// Returns the metadata of the record at index `number` in the response.
    fn of(&self, record: &RecordView<'_>, number: usize) -> Option<MessageMetadata> {
        // The broker copies a dead letter from this offset.
        let physical_offset = Some(record.physical_offset.to_wire());
        match self {
            PopMetadata::Queues(fields, queues) => {
                let topic = match record.topic.strip_prefix("%RETRY%") {
                    None => PopTopic::Normal,
                    Some(rest) if rest.contains('+') => PopTopic::RetryV2,
                    Some(_group_and_topic) => PopTopic::RetryV1,
                };
                let (queue_id, queue_offset) = (record.queue_id.to_wire(), record.queue_offset.0);
                let mut queues = queues.iter();
                let queue = queues.find(|queue| queue.topic == topic && queue.queue_id == queue_id)?;
                let count = queue.messages.iter().find(|(offset, _count)| *offset == queue_offset);
                let receipt = ReceiptHandle {
                    start_offset: queue.start_offset,
                    pop_time: fields.pop_time,
                    invisible_time: fields.invisible_time,
                    revive_queue_id: fields.revive_queue_id,
                    topic,
                    broker_name: String::new(),
                    queue_id,
                    queue_offset,
                    physical_offset,
                };
                Some(MessageMetadata {
                    receipt,
                    lite_topic: None,
                    delivered_before: record.reconsume_times.max(count.map_or(0, |(_offset, count)| *count)),
                })
            }
            PopMetadata::Lite(fields, counts) => {
                let queue_offset = record.property(names::INNER_MULTI_QUEUE_OFFSET)?.parse().ok()?;
                let receipt = ReceiptHandle {
                    start_offset: 0,
                    pop_time: fields.pop_time,
                    invisible_time: fields.invisible_time,
                    revive_queue_id: fields.revive_queue_id,
                    topic: PopTopic::Normal,
                    broker_name: String::new(),
                    queue_id: 0,
                    queue_offset,
                    physical_offset,
                };
                Some(MessageMetadata {
                    receipt,
                    lite_topic: Some(record.property(names::LITE_TOPIC)?.into()),
                    delivered_before: counts.get(number).copied().unwrap_or(0),
                })
            }
        }
    }
}

/// Moves a message that has used all its delivery attempts to the dead-letter queue.
async fn move_to_dlq(proxy: &Rc<Proxy>, address: &str, source: &Source, record: &RecordView<'_>, handle: &str) {
    let message_id = record.property(names::UNIQ_KEY).unwrap_or_default();
    if let Err(refusal) = to_dead_letters(proxy, address, source, message_id, handle).await {
        let (topic, group) = (&source.topic, &source.group);
        tracing::warn!(%topic, %group, message_id, cause = refusal.text, "failed to move a message to the dead-letter queue; will retry on its next pop");
    }
}
