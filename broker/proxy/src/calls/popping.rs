//! Sends a pop to a broker, and converts the response into gRPC messages with receipt handles.

use crate::api::compression::{Decoders, plain_body, set_plain_body};
use crate::api::digest::DigestFormat;
use crate::api::messages::{Delivery, of_record};
use crate::api::refusal::{Outcome, Refusal};
use crate::api::subscription::has_wanted_tag;
use crate::api::wire::Message;
use crate::calls::receipts::{acknowledge_one, to_dead_letters};
use crate::cluster::brokers::{REQUEST_TIMEOUT, put_quota_user};
use crate::cluster::members;
use crate::cluster::offer::Offer;
use crate::cluster::receipt::Source;
use crate::service::Proxy;
use bytes::Bytes;
use protocol::body::proxied_clients::POP_CLIENT_ID;
use protocol::body::subscription::SubscriptionData;
use protocol::frame::Frame;
use protocol::header::lite::{PopLiteMessageRequest, PopLiteMessageResponse};
use protocol::header::pop::{PopMessageRequest, PopMessageResponse};
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;
use protocol::message::properties::names;
use protocol::message::receipt::{BadPopText, PopTexts, PopTopic, PoppedQueue, ReceiptHandle};
use protocol::message::record::{RecordView, Records};
use protocol::model::names::split_retry_topic;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::memory::Reservation;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const MESSAGES_EXPECTED_MAX: usize = 32;
/// Room for a typical receipt handle, in bytes.
const HANDLE_CAPACITY: usize = 80;

/// Parameters of a pop.
pub(crate) struct PopRequest {
    pub(crate) broker_name: String,
    pub(crate) address: String,
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
    pub(crate) subscription: SubscriptionData,
    pub(crate) attempts_max: i32,
    pub(crate) header: PopHeader,
    pub(crate) limit: Duration,
    pub(crate) user: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) digest_format: DigestFormat,
    pub(crate) decoders: Decoders,
    /// Set if `group` is the member of a broadcasting group: the time at which it started the topic.
    pub(crate) member_since: Option<i64>,
}

pub(crate) enum PopHeader {
    Topic(PopMessageRequest),
    Lite(PopLiteMessageRequest),
}

impl PopRequest {
    /// Makes the broker respond without holding the pop.
    pub(crate) fn stop_polling(&mut self) {
        let (PopHeader::Topic(PopMessageRequest {
            poll_time, born_time, ..
        })
        | PopHeader::Lite(PopLiteMessageRequest {
            poll_time, born_time, ..
        })) = &mut self.header;
        (*poll_time, *born_time, self.limit) = (0, runtime::wall_clock_ms(), REQUEST_TIMEOUT);
    }

    pub(crate) fn take_one(&mut self) {
        match &mut self.header {
            PopHeader::Topic(header) => header.max_msg_nums = 1,
            PopHeader::Lite(header) => header.max_msg_num = 1,
        }
    }
}

/// A popped message with its receipt handle.
pub(crate) struct Popped {
    pub(crate) message: Message,
    pub(crate) source: Source,
    pub(crate) receipt_handle: String,
    /// The number of earlier deliveries.
    pub(crate) retries: u32,
}

pub(crate) enum PopResult {
    /// The messages, and the size of their records.
    Messages(Vec<Popped>, usize),
    /// The broker has kept a message of this size, which exceeds the offer.
    Needs(usize),
}

/// Pops messages. Omits those that have exhausted their delivery attempts or that match the filter only through a tag
/// hash collision.
pub(crate) async fn pop(proxy: &Rc<Proxy>, pop_request: &PopRequest, offer: Offer) -> Outcome<PopResult> {
    let (brokers, address, limit) = (&proxy.brokers, &pop_request.address, pop_request.limit);
    let (code, header): (RequestCode, &dyn Header) = match &pop_request.header {
        PopHeader::Topic(header) => (RequestCode::POP_MESSAGE, header),
        PopHeader::Lite(header) => (RequestCode::POP_LITE_MESSAGE, header),
    };
    let write = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        if code == RequestCode::POP_MESSAGE {
            out.put(POP_CLIENT_ID, &pop_request.client_id);
        }
        if let Some(since) = pop_request.member_since {
            members::put_age(out, since);
        }
        offer.put(out);
        put_quota_user(out, pop_request.user.as_deref());
    };
    let response = brokers.invoke_with(address, code, write, Bytes::new(), limit).await?;
    if let Some(size) = offer.needed(&response) {
        return Ok(PopResult::Needs(size));
    }
    match response.response_code() {
        ResponseCode::SUCCESS => {}
        ResponseCode::POLLING_TIMEOUT | ResponseCode::PULL_NOT_FOUND => return Ok(PopResult::Messages(Vec::new(), 0)),
        code => return Err(Refusal::of_broker(code, &response.remark().unwrap_or_default())),
    }
    let internal_error = |problem: String| {
        let text = format!("invalid pop response from broker {address}: {problem}");
        Refusal::internal(text)
    };
    let all_metadata = PopMetadata::read(&response, pop_request).map_err(|error| internal_error(error.to_string()))?;
    let (mut popped, mut slice) = (Vec::with_capacity(all_metadata.count()), runtime::TimeSlice::start());
    for (number, record) in Records::new(response.body()).enumerate() {
        // Each message is hashed and copied, which must not delay other clients.
        slice.step().await;
        let record = record.map_err(|error| internal_error(error.to_string()))?;
        let metadata = all_metadata.of(&record, &pop_request.topic, number);
        let mut metadata = metadata.ok_or_else(|| internal_error("a message has no queue information".to_owned()))?;
        metadata.receipt.broker_name.clone_from(&pop_request.broker_name);
        let source = Source {
            group: Arc::clone(&pop_request.group),
            topic: Arc::clone(&pop_request.topic),
            lite_topic: metadata.lite_topic,
        };
        let mut receipt_handle = String::with_capacity(HANDLE_CAPACITY);
        write!(receipt_handle, "{}", metadata.receipt).expect("writing to a string cannot fail");
        if source.lite_topic.is_none() && !has_wanted_tag(&pop_request.subscription, &record) {
            // If this fails, the message is redelivered and filtered again.
            let _acknowledged = acknowledge_one(proxy, &source, &receipt_handle).await;
            continue;
        }
        if metadata.delivered_before >= pop_request.attempts_max {
            Box::pin(move_to_dlq(proxy, address, &source, &record, &receipt_handle)).await;
            continue;
        }
        let delivery = Delivery {
            receipt_handle: Some(source.handle_for_client(receipt_handle.clone())),
            delivered_before: metadata.delivered_before,
            digest_format: pop_request.digest_format,
        };
        let message = of_record(&record, response.body(), &pop_request.topic, delivery);
        popped.push(Popped {
            message,
            source,
            receipt_handle,
            retries: u32::try_from(metadata.delivered_before).unwrap_or(0),
        });
    }
    Ok(PopResult::Messages(popped, response.body().len()))
}

/// Decompresses the bodies that the client cannot read, as far as `reserved` can grow beyond `size`. Returns the number
/// of messages that are ready, and the size that is needed for them and the next one.
pub(crate) async fn decompress(
    request: &PopRequest,
    popped: &mut [Popped],
    reserved: &mut Reservation,
    mut size: usize,
) -> (usize, usize) {
    let mut slice = runtime::TimeSlice::start();
    for (index, Popped { message, .. }) in popped.iter_mut().enumerate() {
        slice.step().await;
        if request.decoders.cannot_read(message)
            && let Some(body) = plain_body(message)
        {
            size += body.len();
            if !reserved.try_grow_to(size) {
                return (index, size);
            }
            set_plain_body(message, body, request.digest_format);
        }
    }
    (popped.len(), size)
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
    /// The receipt handle, with the broker name not yet set.
    receipt: ReceiptHandle,
    lite_topic: Option<Arc<str>>,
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
        let mut fields = PopMessageResponse::decode(response.ext())?;
        let texts = PopTexts {
            start_offsets: fields.start_offset_info.take().unwrap_or_default(),
            offsets: fields.msg_offset_info.take().unwrap_or_default(),
            order_counts: fields.order_count_info.take().unwrap_or_default(),
        };
        let queues = texts.read()?;
        Ok(PopMetadata::Queues(fields, queues))
    }

    /// Estimates the number of messages.
    fn count(&self) -> usize {
        let listed = match self {
            PopMetadata::Queues(_fields, queues) => queues.iter().map(|queue| queue.messages.len()).sum(),
            PopMetadata::Lite(_fields, counts) => counts.len(),
        };
        listed.min(MESSAGES_EXPECTED_MAX)
    }

    /// Returns the metadata of the record at index `number` in a pop response for `topic`.
    fn of(&self, record: &RecordView<'_>, topic: &str, number: usize) -> Option<MessageMetadata> {
        // The broker copies a dead letter from this offset.
        let physical_offset = Some(record.physical_offset.to_wire());
        match self {
            PopMetadata::Queues(fields, queues) => {
                let topic = match split_retry_topic(record.topic).filter(|_parts| record.topic != topic) {
                    None => PopTopic::Normal,
                    Some((_group, Some(_origin))) => PopTopic::RetryV2,
                    Some((_group_and_origin, None)) => PopTopic::RetryV1,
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
        tracing::warn!(
            %topic, %group, message_id, cause = refusal.text,
            "failed to move a message to the dead-letter queue; will retry on its next pop"
        );
    }
}
