//! `SendMessage` and `RecallMessage`. A call sends one message or one batch to a single queue.

use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::wire::{
    Code, Message, MessageType, RecallMessageRequest, RecallMessageResponse, SendMessageRequest, SendMessageResponse,
    SendResultEntry, Status, SystemProperties,
};
use crate::calls::routes::accepted_types;
use crate::calls::send_properties::{properties_of, sys_flag_of};
use crate::calls::transactions::TransactionId;
use crate::clients::caller::Caller;
use crate::cluster::brokers::{self, topic_of};
use crate::cluster::send_target::{Placement, Target};
use crate::service::Proxy;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as URL_SAFE;
use bytes::{Bytes, BytesMut};
use client::SendStatus;
use protocol::ext::ExtText;
use protocol::frame::Frame;
use protocol::header::Header as _;
use protocol::header::send::{SendHeader, SendResponse};
use protocol::header::transaction::{RecallMessageRequest as RecallHeader, RecallMessageResponse as RecalledHeader};
use protocol::header_writer::HeaderWriter;
use protocol::message::batch::{BatchItem, put_item};
use protocol::model::names::AUTO_CREATE_TOPIC;
use protocol::request_code::RequestCode;
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

/// Time reserved for the response to reach the client.
const RESPONSE_MARGIN: Duration = Duration::from_millis(20);

/// Handles `SendMessage`.
pub(crate) async fn send(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: SendMessageRequest,
) -> Outcome<SendMessageResponse> {
    let first = request.messages.first();
    let first = first.ok_or_else(|| Refusal::new(Code::MessageCorrupted, "no message to send"))?;
    let topic = topic_of(first.topic.as_ref())?;
    let (code, body, properties) = match request.messages.as_slice() {
        [one] => (
            RequestCode::SEND_MESSAGE_V2,
            one.body.clone(),
            Some(validate(proxy, caller, topic, one)?),
        ),
        all => {
            let properties = all.iter().map(|message| validate(proxy, caller, topic, message));
            let body = batch_of(all, &properties.collect::<Outcome<Vec<_>>>()?)?;
            (RequestCode::SEND_BATCH_MESSAGE, body, None)
        }
    };
    if proxy.options.limits.checks_message_type {
        let accepted = accepted_types(&*proxy.brokers.topic(topic, &caller.scope).await?);
        request
            .messages
            .iter()
            .try_for_each(|message| check_kind(message, accepted))?;
    }
    let header = |queue_id, out: &mut HeaderWriter<'_>| {
        header_of(topic, queue_id, first, properties.as_deref()).encode_v2(out);
        brokers::put_quota_user(out, proxy.quota_user(caller));
    };
    let placement = Placement {
        brokers: &proxy.brokers,
        shutdown: &proxy.shutdown,
        scope: &caller.scope,
        topic,
        key: ordering_key(&request.messages)?,
        time: caller.remaining().saturating_sub(RESPONSE_MARGIN),
    };
    let stored =
        |target: &Target<'_>, status, response: &Frame| response_of(&request.messages, target, status, response);
    placement.send(code, &header, &body, stored).await
}

/// A batch has no `properties` in its header.
fn header_of<'a>(topic: &'a str, queue_id: i32, first: &Message, properties: Option<&'a str>) -> SendHeader<'a> {
    SendHeader {
        producer_group: topic.into(),
        topic: topic.into(),
        default_topic: AUTO_CREATE_TOPIC.into(),
        default_topic_queue_nums: 4,
        queue_id,
        sys_flag: sys_flag_of(first.system_properties.as_deref()),
        born_timestamp: born_of(first),
        flag: 0,
        properties: properties.map(ExtText::Plain),
        reconsume_times: 0,
        unit_mode: false,
        max_reconsume_times: None,
        batch: properties.is_none(),
        broker_name: None,
    }
}

fn response_of(
    messages: &[Message],
    target: &Target<'_>,
    status: SendStatus,
    response: &Frame,
) -> Outcome<SendMessageResponse> {
    let stored = SendResponse::decode(response.ext())
        .map_err(|error| Refusal::internal(format!("broker {}: {error}", target.address)))?;
    let status = status_of(status);
    let entries = messages
        .iter()
        .zip(stored.msg_id.split(','))
        .zip(stored.queue_offset..)
        .map(|((message, offset_id), offset)| entry(message, target.broker_name, offset_id, offset, &stored, &status))
        .collect();
    Ok(SendMessageResponse {
        status: Some(status),
        entries,
    })
}

/// Checks a message and returns its encoded properties.
fn validate(proxy: &Proxy, caller: &Caller, topic: &str, message: &Message) -> Outcome<String> {
    let limits = &proxy.options.limits;
    if message.topic.as_ref().is_none_or(|named| named.name != topic) {
        topic_of(message.topic.as_ref())?;
        return Err(Refusal::new(Code::MessageCorrupted, "topic in message is not same"));
    }
    if message.body.is_empty() && limits.rejects_empty_body {
        return Err(Refusal::new(Code::MessageBodyEmpty, "message body cannot be empty"));
    }
    if message.body.len() > proxy.options.max_message_size {
        return Err(body_too_large(proxy.options.max_message_size));
    }
    // The topic serves as the producer group, so any producer of the topic can resolve a transaction check.
    properties_of(message, topic, caller.peer.ip(), limits)
}

/// Handles `RecallMessage`: cancels a pending timer message. The recall handle names its broker.
pub(crate) async fn recall(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: RecallMessageRequest,
) -> Outcome<RecallMessageResponse> {
    let topic = topic_of(request.topic.as_ref())?;
    let broker_name = broker_of(&request.recall_handle)
        .ok_or_else(|| Refusal::new(Code::BadRequest, "the recall handle is invalid"))?;
    let address = proxy.brokers.master(&caller.scope, topic, &broker_name).await?;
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
        .map_err(|error| Refusal::internal(format!("broker {address}: {error}")))?;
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
    broker_name: &str,
    offset_id: &str,
    offset: i64,
    stored: &SendResponse<'_>,
    status: &Status,
) -> SendResultEntry {
    let system = message.system_properties.as_deref();
    let message_id = system.map(|system| system.message_id.clone()).unwrap_or_default();
    let is_half = system.is_some_and(|system| system.message_type() == MessageType::Transaction);
    let transaction_id = is_half
        .then(|| TransactionId::new(broker_name, offset, offset_id, &message_id))
        .flatten();
    let transaction_id = transaction_id.map_or_else(|| message_id.clone(), |id| id.to_string());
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
    let system = message.system_properties.as_deref();
    let born = system.and_then(|system| system.born_timestamp);
    born.map_or_else(runtime::wall_clock_ms, |born| born.millis())
}

pub(crate) fn body_too_large(size_max: usize) -> Refusal {
    Refusal::new(
        Code::MessageBodyTooLarge,
        format!("message body cannot exceed the max {size_max}"),
    )
}

/// Returns the effective message type, as brokers will treat it, regardless of the declared type.
fn kind_of(system: &SystemProperties) -> MessageType {
    let is_set = |name: &Option<String>| name.as_ref().is_some_and(|name| !name.is_empty());
    if system.message_type() == MessageType::Transaction {
        MessageType::Transaction
    } else if system.delivery_timestamp.is_some() {
        MessageType::Delay
    } else if is_set(&system.message_group) {
        MessageType::Fifo
    } else if system.priority.is_some() {
        MessageType::Priority
    } else if is_set(&system.lite_topic) {
        MessageType::Lite
    } else {
        MessageType::Normal
    }
}

fn check_kind(message: &Message, accepted: &[MessageType]) -> Outcome<()> {
    let kind = message
        .system_properties
        .as_deref()
        .map_or(MessageType::Normal, kind_of);
    if accepted.contains(&kind) {
        return Ok(());
    }
    let name = |kind: &MessageType| format!("{kind:?}").to_uppercase();
    let expected = match accepted {
        [one] => name(one),
        _ => "MIXED".to_owned(),
    };
    // Applications match on the text before the fix.
    let text = format!(
        "TopicMessageType validate failed, the expected type is {expected}, but actual type is {}; fix: set the \
         topic's attribute message.type",
        name(&kind)
    );
    Err(Refusal::new(Code::MessagePropertyConflictWithType, text))
}

/// Returns the message group or lite topic that determines the target queue. A batch goes to a single queue, so all its
/// messages must have the same key.
fn ordering_key(messages: &[Message]) -> Outcome<Option<&str>> {
    let mut keys = messages.iter().filter_map(|message| {
        let system = message.system_properties.as_deref()?;
        [&system.message_group, &system.lite_topic]
            .into_iter()
            .flatten()
            .find(|key| !key.is_empty())
    });
    let first = keys.next();
    match (first, keys.find(|key| Some(*key) != first)) {
        (Some(first), Some(other)) => {
            let text = format!(
                "a batch cannot keep the order of both {first:?} and {other:?}; fix: send one batch per message group \
                 or lite topic"
            );
            Err(Refusal::new(Code::BadRequest, text))
        }
        _ => Ok(first.map(String::as_str)),
    }
}

fn batch_of(messages: &[Message], properties: &[String]) -> Outcome<Bytes> {
    let mut out = BytesMut::new();
    for (message, properties) in messages.iter().zip(properties) {
        // The broker would take it for a committed message that is being forwarded.
        let system = message.system_properties.as_deref();
        if system.is_some_and(|system| system.message_type() == MessageType::Transaction) {
            let text = "a batch cannot contain transactional messages; fix: send them individually";
            return Err(Refusal::new(Code::BadRequest, text));
        }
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
    fn a_batch_with_a_transactional_message_is_refused() {
        let mut messages = [Message::default(), Message::default()];
        let properties = [String::new(), String::new()];
        assert!(batch_of(&messages, &properties).is_ok());
        messages[1]
            .system_properties
            .get_or_insert_default()
            .set_message_type(MessageType::Transaction);
        assert_eq!(batch_of(&messages, &properties).unwrap_err().code, Code::BadRequest);
    }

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
    fn a_batch_goes_to_the_queue_of_its_one_message_group() {
        let message = |group: &str| Message {
            system_properties: Some(Box::new(SystemProperties {
                message_group: Some(group.to_owned()),
                ..Default::default()
            })),
            ..Message::default()
        };
        assert_eq!(ordering_key(&["", ""].map(message)), Ok(None));
        assert_eq!(ordering_key(&["g", "g"].map(message)), Ok(Some("g")));
        assert_eq!(
            ordering_key(&["g", "h"].map(message)).unwrap_err().code,
            Code::BadRequest
        );
    }
}
