//! `SendMessage` and `RecallMessage`. A call sends one message or one batch to a single queue.

use crate::brokers::{REQUEST_TIMEOUT, topic_of};
use crate::messages::{properties_of, sys_flag_of};
use crate::refusal::{Outcome, Refusal, ok};
use crate::routes::accepted_types;
use crate::service::{Caller, Proxy};
use crate::transactions::TransactionId;
use crate::wire::{
    Code, Message, MessageType, RecallMessageRequest, RecallMessageResponse, SendMessageRequest, SendMessageResponse,
    SendResultEntry, Status,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as URL_SAFE;
use bytes::{Bytes, BytesMut};
use client::{Route, RouteQueue, SendStatus};
use protocol::ext::ExtText;
use protocol::header::Header as _;
use protocol::header::send::{SendHeader, SendResponse};
use protocol::header::transaction::{RecallMessageRequest as RecallHeader, RecallMessageResponse as RecalledHeader};
use protocol::message::batch::{BatchItem, put_item};
use protocol::model::java_hash;
use protocol::model::names::AUTO_CREATE_TOPIC;
use protocol::request_code::RequestCode;
use std::borrow::Cow;
use std::rc::Rc;

/// Handles `SendMessage`.
pub(crate) async fn send(
    proxy: Rc<Proxy>,
    caller: Caller,
    request: SendMessageRequest,
) -> Outcome<SendMessageResponse> {
    let first = request.messages.first();
    let first = first.ok_or_else(|| Refusal::new(Code::MessageCorrupted, "no message to send"))?;
    let topic = topic_of(first.topic.as_ref())?;
    let accepted = proxy.brokers.topic(topic).await?;
    let peer = caller.peer.ip().to_string();
    let mut properties = Vec::with_capacity(request.messages.len());
    for message in &request.messages {
        if topic_of(message.topic.as_ref())? != topic {
            return Err(Refusal::new(Code::MessageCorrupted, "topic in message is not same"));
        }
        check_body(message, proxy.options.max_message_size)?;
        check_kind(message, accepted_types(&accepted))?;
        // The topic serves as the producer group, so any producer of the topic can resolve a transaction check.
        properties.push(properties_of(message, topic, &peer)?);
    }
    let route = proxy.brokers.route(topic).await?;
    let queue = choose(&route, &request.messages)
        .ok_or_else(|| Refusal::new(Code::Forbidden, format!("no writable queue of topic {topic}")))?;
    let address = proxy.brokers.master(topic, &queue.broker_name).await?;
    let (body, batch) = match request.messages.as_slice() {
        [one] => (one.body.clone(), false),
        messages => (batch_of(messages, &properties)?, true),
    };
    let header = SendHeader {
        producer_group: topic.into(),
        topic: topic.into(),
        default_topic: AUTO_CREATE_TOPIC.into(),
        default_topic_queue_nums: 4,
        queue_id: queue.queue_id,
        sys_flag: sys_flag_of(first.system_properties.as_ref()),
        born_timestamp: born_of(first),
        flag: 0,
        properties: (!batch).then(|| ExtText::Plain(properties.first().map_or("", String::as_str))),
        reconsume_times: 0,
        unit_mode: false,
        max_reconsume_times: None,
        batch,
        broker_name: None,
    };
    let code = if batch {
        RequestCode::SEND_BATCH_MESSAGE
    } else {
        RequestCode::SEND_MESSAGE_V2
    };
    let limit = caller.remaining().min(REQUEST_TIMEOUT);
    let write = |out: &mut protocol::header_writer::HeaderWriter<'_>| header.encode_v2(out);
    let response = proxy.brokers.invoke_with(&address, code, write, body, limit).await?;
    let Some(status) = SendStatus::of(response.response_code()) else {
        proxy.brokers.client().forget_route(topic);
        return Err(Refusal::of_broker(
            response.response_code(),
            &response.remark().unwrap_or_default(),
        ));
    };
    let stored = SendResponse::decode(response.ext())
        .map_err(|error| Refusal::new(Code::InternalServerError, format!("broker {address}: {error}")))?;
    let status = status_of(status);
    let entries = request
        .messages
        .iter()
        .zip(stored.msg_id.split(','))
        .zip(stored.queue_offset..)
        .map(|((message, offset_id), offset)| entry(message, &queue, offset_id, offset, &stored, &status))
        .collect();
    Ok(SendMessageResponse {
        status: Some(status),
        entries,
    })
}

/// Handles `RecallMessage`: cancels a pending timer message. The recall handle names its broker.
pub(crate) async fn recall(
    proxy: Rc<Proxy>,
    _caller: Caller,
    request: RecallMessageRequest,
) -> Outcome<RecallMessageResponse> {
    let topic = topic_of(request.topic.as_ref())?;
    let broker_name = broker_of(&request.recall_handle)
        .ok_or_else(|| Refusal::new(Code::BadRequest, "the recall handle is invalid"))?;
    let address = proxy.brokers.master(topic, &broker_name).await?;
    let header = RecallHeader {
        producer_group: Some(topic.to_owned()),
        topic: topic.to_owned(),
        recall_handle: request.recall_handle,
    };
    let response = proxy
        .brokers
        .invoke_checked(&address, RequestCode::RECALL_MESSAGE, &header)
        .await?;
    let recalled = RecalledHeader::decode(response.ext())
        .map_err(|error| Refusal::new(Code::InternalServerError, format!("broker {address}: {error}")))?;
    Ok(RecallMessageResponse {
        status: ok(),
        message_id: recalled.msg_id,
    })
}

/// Extracts the broker name from a recall handle. All brokers encode it as `v1 topic broker time uniqueKey` in base64.
pub(crate) fn broker_of(recall_handle: &str) -> Option<String> {
    let text = String::from_utf8(URL_SAFE.decode(recall_handle.trim_end_matches('=')).ok()?).ok()?;
    let mut parts = text.split(' ');
    (parts.next()? == "v1").then_some(())?;
    parts.nth(1).filter(|name| !name.is_empty()).map(str::to_owned)
}

fn entry(
    message: &Message,
    queue: &RouteQueue,
    offset_id: &str,
    offset: i64,
    stored: &SendResponse<'_>,
    status: &Status,
) -> SendResultEntry {
    let system = message.system_properties.as_ref();
    let message_id = system.map(|system| system.message_id.clone()).unwrap_or_default();
    let is_half = system.is_some_and(|system| system.message_type() == MessageType::Transaction);
    let transaction_id = match TransactionId::new(&queue.broker_name, offset, offset_id, &message_id) {
        Some(id) if is_half => id.to_string(),
        _ => String::new(),
    };
    SendResultEntry {
        status: Some(status.clone()),
        message_id,
        transaction_id,
        offset,
        recall_handle: stored.recall_handle.as_deref().unwrap_or_default().to_owned(),
    }
}

fn status_of(status: SendStatus) -> Status {
    let code = match status {
        SendStatus::Ok => return ok().unwrap_or_default(),
        SendStatus::FlushDiskTimeout => Code::MasterPersistenceTimeout,
        SendStatus::FlushSlaveTimeout => Code::SlavePersistenceTimeout,
        SendStatus::SlaveNotAvailable => Code::HaNotAvailable,
    };
    Refusal::new(code, format!("send message failed, sendStatus={}", status.name())).into()
}

fn born_of(message: &Message) -> i64 {
    let system = message.system_properties.as_ref();
    let born = system.and_then(|system| system.born_timestamp);
    born.map_or_else(runtime::wall_clock_ms, |born| born.millis())
}

fn check_body(message: &Message, size_max: usize) -> Outcome<()> {
    if message.body.is_empty() {
        return Err(Refusal::new(Code::MessageBodyEmpty, "message body cannot be empty"));
    }
    if message.body.len() > size_max {
        let text = format!("message body cannot exceed the max {size_max}");
        return Err(Refusal::new(Code::MessageBodyTooLarge, text));
    }
    Ok(())
}

fn check_kind(message: &Message, accepted: &[MessageType]) -> Outcome<()> {
    let kind = match message.system_properties.as_ref().map(|system| system.message_type()) {
        None | Some(MessageType::Unspecified) => MessageType::Normal,
        Some(kind) => kind,
    };
    if accepted.contains(&kind) {
        return Ok(());
    }
    let text =
        format!("the topic accepts messages of type {accepted:?}, not {kind:?}; fix: set its attribute message.type");
    Err(Refusal::new(Code::MessagePropertyConflictWithType, text))
}

/// Selects a queue: always the same one for a message group or lite topic, otherwise a random one.
fn choose(route: &Route, messages: &[Message]) -> Option<RouteQueue> {
    let queues = &route.write_queues;
    let count = u32::try_from(queues.len()).ok().filter(|&count| count > 0)?;
    let group = match messages {
        [one] => one.system_properties.as_ref().and_then(|system| {
            let group = system.message_group.as_deref().filter(|group| !group.is_empty());
            group.or(system.lite_topic.as_deref())
        }),
        _ => None,
    };
    let chosen = match group.filter(|group| !group.is_empty()) {
        Some(group) => bucket_of(i64::from(java_hash(group)), count),
        None => u32::try_from(runtime::rng::random_below(u64::from(count))).ok()?,
    };
    queues.get(usize::try_from(chosen).ok()?).cloned()
}

/// Jump consistent hash. It matches RocketMQ's proxy, so a message group keeps its queue when one proxy replaces the
/// other.
fn bucket_of(key: i64, buckets: u32) -> u32 {
    let mut state = key.cast_unsigned();
    let (mut bucket, mut next) = (0, 0.0);
    while next < f64::from(buckets) {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is between 0 and `buckets`"
        )]
        {
            bucket = next as u32;
        }
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let drawn = u32::try_from(state >> 33).unwrap_or(0) + 1;
        next = f64::from(bucket + 1) / (f64::from(drawn) / f64::from(1_u32 << 31));
        next = next.floor();
    }
    bucket
}

fn batch_of(messages: &[Message], properties: &[String]) -> Outcome<Bytes> {
    let mut out = BytesMut::new();
    for (message, properties) in messages.iter().zip(properties) {
        let item = BatchItem {
            flag: 0,
            body: &message.body,
            properties: Cow::Borrowed(properties),
        };
        put_item(&mut out, &item).map_err(|error| Refusal::new(Code::PayloadTooLarge, error.to_string()))?;
    }
    Ok(out.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_recall_handle_yields_a_broker_name() {
        let handle = |text: &str| URL_SAFE.encode(text);
        assert_eq!(broker_of(&handle("v1 T broker-a 1 U")).as_deref(), Some("broker-a"));
        assert_eq!(broker_of(&(handle("v1 T b 1 U 0") + "==")).as_deref(), Some("b"));
        for text in ["", "v1", "v1 T", "v1 T  1 U", "v2 T b 1 U"] {
            assert_eq!(broker_of(&handle(text)), None, "{text:?}");
        }
        assert_eq!(broker_of("no base64!"), None);
    }

    #[test]
    fn a_message_group_keeps_its_queue_and_few_move_when_queues_are_added() {
        let keys = 0..10_000_i64;
        assert!(keys.clone().all(|key| bucket_of(key, 1) == 0));
        let moved = keys.filter(|&key| bucket_of(key, 8) != bucket_of(key, 9)).count();
        assert!((800..1500).contains(&moved), "{moved} of 10,000");
    }
}
