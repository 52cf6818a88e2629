//! Operations on receipt handles: acknowledge, change the invisible time, and forward to the dead-letter queue.

use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::wire::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Code, ForwardMessageToDeadLetterQueueRequest,
    ForwardMessageToDeadLetterQueueResponse,
};
use crate::calls::retry_delays;
use crate::clients::caller::Caller;
use crate::cluster::acks;
use crate::cluster::receipt::{Source, check_receipt_response, checked, parsed};
use crate::cluster::scope::Scope;
use crate::service::Proxy;
use bytes::Bytes;
use client::Flagged;
use protocol::broadcast_member::owner_of;
use protocol::header::Header;
use protocol::header::pop::{ChangeInvisibleTimeRequest, ChangeInvisibleTimeResponse};
use protocol::header::query::ViewMessageRequest;
use protocol::header::send::SendBackRequest;
use protocol::message::receipt::{ORDER_REVIVE_QUEUE, ReceiptHandle};
use protocol::message::record::RecordView;
use protocol::request_code::RequestCode;
use std::rc::Rc;

/// Checks that a client may use the broker in its handle.
async fn check_scope(proxy: &Proxy, caller: &Caller, source: &Source, handle: &str) -> Outcome<()> {
    match &caller.scope {
        Scope::All => Ok(()),
        scope => {
            proxy
                .brokers
                .check_scope(scope, &source.topic, &parsed(handle)?.broker_name)
                .await
        }
    }
}

/// Handles `AckMessage`.
pub(crate) async fn acknowledge(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: AckMessageRequest,
) -> Outcome<AckMessageResponse> {
    proxy.clients().touch(&caller.client_id);
    let parent = Source::of(request.topic.as_ref(), request.group.as_ref(), None)?;
    let start = |entry: &AckMessageEntry, mut source: Source, handle: &str| {
        let newest = proxy.in_flight().take(&source, handle);
        source.lite_topic = checked(entry.lite_topic.as_deref())?;
        acks::start(&proxy.acks, source, newest.unwrap_or_else(|| handle.to_owned()))
    };
    let mut started = Vec::with_capacity(request.entries.len());
    for entry in &request.entries {
        let (source, handle) = parent.for_handle(&caller.client_id, &entry.receipt_handle);
        let checked = check_scope(proxy, caller, &source, handle).await;
        started.push(checked.and_then(|()| start(entry, source, handle)));
    }
    let mut entries = Vec::with_capacity(started.len());
    let (mut first, mut mixed) = (None, false);
    for (entry, started) in request.entries.into_iter().zip(started) {
        let done = match started {
            Ok(pending) => pending.outcome().await,
            Err(refusal) => Err(refusal),
        };
        let status = match done {
            Ok(()) => ok().unwrap_or_default(),
            Err(refusal) => refusal.into(),
        };
        mixed |= *first.get_or_insert(status.code) != status.code;
        entries.push(AckMessageResultEntry {
            message_id: entry.message_id,
            receipt_handle: entry.receipt_handle,
            status: Some(status),
        });
    }
    let status = match entries.first().and_then(|entry| entry.status.clone()) {
        _ if mixed => Refusal::new(Code::MultipleResults, Code::MultipleResults.name()).into(),
        Some(status) => status,
        None => Refusal::new(Code::BadRequest, "the request has no entries to acknowledge").into(),
    };
    Ok(AckMessageResponse {
        status: Some(status),
        entries,
    })
}

pub(crate) async fn acknowledge_one(proxy: &Rc<Proxy>, source: &Source, handle: &str) -> Outcome<()> {
    acks::start(&proxy.acks, source.clone(), handle.to_owned())?
        .outcome()
        .await
}

/// Handles `ChangeInvisibleDuration`: sets when the message is redelivered, and stops renewing it.
pub(crate) async fn change_invisible_duration(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: ChangeInvisibleDurationRequest,
) -> Outcome<ChangeInvisibleDurationResponse> {
    proxy.clients().touch(&caller.client_id);
    let source = Source::of(
        request.topic.as_ref(),
        request.group.as_ref(),
        request.lite_topic.as_deref(),
    )?;
    let (source, handle) = source.for_handle(&caller.client_id, &request.receipt_handle);
    check_scope(proxy, caller, &source, handle).await?;
    let invisible_ms = retry_delays::invisible_ms(proxy, caller, &request, (&source, handle)).await?;
    let newest = proxy.in_flight().take(&source, handle);
    let handle = newest.as_deref().unwrap_or(handle);
    let reason = Reason::returned(request.suspend.unwrap_or(false));
    let receipt_handle = change(proxy, &source, handle, (invisible_ms, reason)).await?;
    Ok(ChangeInvisibleDurationResponse {
        status: ok(),
        receipt_handle: source.handle_for_client(receipt_handle),
    })
}

/// Why the invisible time of a message changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The client still has the message.
    Renewal,
    Retry,
    /// Like a retry, but the delivery does not count as an attempt.
    Suspension,
}

impl Reason {
    pub(crate) fn returned(is_suspended: bool) -> Reason {
        if is_suspended {
            Reason::Suspension
        } else {
            Reason::Retry
        }
    }
}

/// Changes the invisible time and returns the new receipt handle.
pub(crate) async fn change(
    proxy: &Rc<Proxy>,
    source: &Source,
    handle: &str,
    (invisible_ms, reason): (i64, Reason),
) -> Outcome<String> {
    let receipt = parsed(handle)?;
    let address = proxy
        .brokers
        .master(&Scope::All, &source.topic, &receipt.broker_name)
        .await?;
    let header = ChangeInvisibleTimeRequest {
        consumer_group: source.group.to_string(),
        topic: receipt.topic.name(&source.topic, &source.group),
        queue_id: receipt.queue_id,
        extra_info: handle.to_owned(),
        offset: receipt.queue_offset,
        invisible_time: invisible_ms,
        lite_topic: source.lite_topic(),
        suspend: reason == Reason::Suspension,
    };
    let header = Flagged(header, if reason == Reason::Renewal { &["renewal"] } else { &[] });
    let code = RequestCode::CHANGE_MESSAGE_INVISIBLETIME;
    let pending = proxy.brokers.invoke(&address, code, &header, Bytes::new());
    let response = check_receipt_response(pending.await?)?;
    let changed = ChangeInvisibleTimeResponse::decode(response.ext()).map_err(Refusal::internal)?;
    let now = ReceiptHandle {
        start_offset: receipt.queue_offset,
        pop_time: changed.pop_time,
        invisible_time: changed.invisible_time,
        revive_queue_id: changed.revive_queue_id,
        ..receipt
    };
    Ok(now.to_string())
}

/// Handles `ForwardMessageToDeadLetterQueue`.
pub(crate) async fn forward_to_dead_letters(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Outcome<ForwardMessageToDeadLetterQueueResponse> {
    proxy.clients().touch(&caller.client_id);
    let source = Source::of(
        request.topic.as_ref(),
        request.group.as_ref(),
        request.lite_topic.as_deref(),
    )?;
    let (source, handle) = source.for_handle(&caller.client_id, &request.receipt_handle);
    check_scope(proxy, caller, &source, handle).await?;
    let newest = proxy.in_flight().take(&source, handle);
    let handle = newest.as_deref().unwrap_or(handle);
    let receipt = parsed(handle)?;
    let address = proxy
        .brokers
        .master(&caller.scope, &source.topic, &receipt.broker_name)
        .await?;
    check_physical_offset(proxy, &address, &source, &receipt).await?;
    if receipt.revive_queue_id == ORDER_REVIVE_QUEUE && !is_in_flight(proxy, &source, handle).await? {
        // `group unblock`, or an earlier call, has stored the dead letter while the client kept its own copy.
        acknowledge_one(proxy, &source, handle).await?;
    } else {
        to_dead_letters(proxy, &address, &source, &request.message_id, handle).await?;
    }
    Ok(ForwardMessageToDeadLetterQueueResponse { status: ok() })
}

/// Whether an orderly delivery is still current. The test renews it, which keeps such a receipt handle valid.
async fn is_in_flight(proxy: &Rc<Proxy>, source: &Source, handle: &str) -> Outcome<bool> {
    let invisible_ms = i64::try_from(proxy.options.limits.invisible_default.as_millis()).unwrap_or(i64::MAX);
    match change(proxy, source, handle, (invisible_ms, Reason::Renewal)).await {
        Err(refusal) if refusal.code == Code::InvalidReceiptHandle => Ok(false),
        outcome => outcome.map(|_handle| true),
    }
}

/// Copies a message to its group's dead-letter queue, then acknowledges it.
pub(crate) async fn to_dead_letters(
    proxy: &Rc<Proxy>,
    address: &str,
    source: &Source,
    message_id: &str,
    handle: &str,
) -> Outcome<()> {
    let receipt = parsed(handle)?;
    let offset = receipt.physical_offset;
    let offset = offset.ok_or_else(|| Refusal::new(Code::InvalidReceiptHandle, "commit log offset is empty"))?;
    let header = SendBackRequest {
        offset,
        group: owner_of(&source.group).to_owned(),
        delay_level: -1,
        origin_msg_id: Some(message_id.to_owned()),
        origin_topic: Some(receipt.topic.name(&source.topic, &source.group)),
        unit_mode: false,
        max_reconsume_times: Some(0),
    };
    proxy
        .brokers
        .invoke_checked(address, RequestCode::CONSUMER_SEND_MSG_BACK, &header)
        .await?;
    acknowledge_one(proxy, source, handle).await
}

/// Verifies that the receipt handle's physical offset points to the message that the handle identifies. The broker
/// copies the message at that offset to the dead-letter queue, so a forged handle could expose a message that the
/// client is not authorized to read.
async fn check_physical_offset(proxy: &Proxy, address: &str, source: &Source, receipt: &ReceiptHandle) -> Outcome<()> {
    let wrong = || {
        Refusal::new(
            Code::InvalidReceiptHandle,
            "the receipt handle does not match a stored message",
        )
    };
    let stored_topic = source.stored_topic(receipt);
    let header = ViewMessageRequest {
        topic: Some(stored_topic.clone()),
        offset: receipt.physical_offset.ok_or_else(wrong)?,
    };
    let code = RequestCode::VIEW_MESSAGE_BY_ID;
    let found = proxy.brokers.invoke_checked(address, code, &header).await;
    let found = found.map_err(|_refusal| wrong())?;
    let record = RecordView::decode(found.body()).map_err(|_broken| wrong())?;
    let place = (record.topic, record.queue_id.to_wire(), record.queue_offset.0);
    let is_there = place == (stored_topic.as_str(), receipt.queue_id, receipt.queue_offset);
    // An Apache broker stores one record for both the parent's queue and the lite topic.
    let names_it = || {
        let name = record.property(protocol::message::properties::names::LITE_TOPIC);
        record.topic == &*source.topic && name.is_some() && name == source.lite_topic.as_deref()
    };
    (is_there || names_it()).then_some(()).ok_or_else(wrong)
}
