//! Calls of pull consumers: pulling from a queue, and reading and updating offsets.

use crate::api::messages::{Delivery, of_record};
use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::subscription::{has_wanted_tag, subscription_of};
use crate::api::wire::{
    Code, GetOffsetRequest, GetOffsetResponse, MessageQueue, PullMessageRequest, PullMessageResponse, Pulled,
    QueryOffsetRequest, QueryOffsetResponse, UpdateOffsetRequest, UpdateOffsetResponse,
};
use crate::calls::receiving::batch_of;
use crate::clients::caller::Caller;
use crate::cluster::brokers::{REQUEST_TIMEOUT, check_success, group_of, put_quota_user, topic_of};
use crate::cluster::offer::Offer;
use crate::service::Proxy;
use crate::transport::long_polls::Poll;
use bytes::Bytes;
use protocol::body::heartbeat::ConsumeType;
use protocol::body::proxied_clients::FORWARDED_CLIENT_ID;
use protocol::ext::ExtText;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::offset::{
    GetMaxOffsetRequest, GetMaxOffsetResponse, GetMinOffsetRequest, GetMinOffsetResponse, QueryConsumerOffsetRequest,
    QueryConsumerOffsetResponse, SearchOffsetRequest, SearchOffsetResponse, UpdateConsumerOffsetRequest,
};
use protocol::header::pull::{PullHeader, PullResponse, pull_flag};
use protocol::header_writer::HeaderWriter;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::memory::Reservation;
use std::rc::Rc;
use std::time::Duration;

/// A queue and the address of its master.
struct Queue {
    topic: String,
    queue_id: i32,
    address: String,
}

async fn queue_of(proxy: &Proxy, caller: &Caller, queue: Option<&MessageQueue>) -> Outcome<Queue> {
    let queue = queue.ok_or_else(|| Refusal::new(Code::BadRequest, "the request has no message queue"))?;
    let topic = topic_of(queue.topic.as_ref())?.to_owned();
    let broker_name = queue
        .broker
        .as_ref()
        .map(|broker| broker.name.as_str())
        .unwrap_or_default();
    let address = proxy.brokers.master(&caller.scope, &topic, broker_name).await?;
    Ok(Queue {
        topic,
        queue_id: queue.id,
        address,
    })
}

/// Handles `PullMessage`.
pub(crate) async fn pull(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: &PullMessageRequest,
    poll: &Poll,
) -> Outcome<(Vec<PullMessageResponse>, Reservation)> {
    let group = group_of(request.group.as_ref())?;
    let queue = queue_of(proxy, caller, request.message_queue.as_ref()).await?;
    let requested = request.long_polling_timeout.map_or(0, |timeout| timeout.millis());
    let polling = Duration::from_millis(u64::try_from(requested).unwrap_or(0))
        .min(proxy.options.limits.polling_max)
        .min(caller.remaining().saturating_sub(proxy.options.limits.polling_reserve));
    let subscription = subscription_of(&queue.topic, request.filter_expression.as_ref())?;
    proxy
        .clients()
        .on_consume(caller, group, ConsumeType::Actively, &subscription);
    let header = PullHeader {
        consumer_group: group.into(),
        topic: queue.topic.as_str().into(),
        queue_id: queue.queue_id,
        queue_offset: request.offset,
        max_msg_nums: batch_of(request.batch_size)?,
        sys_flag: pull_flag::SUSPEND | pull_flag::SUBSCRIPTION,
        commit_offset: 0,
        suspend_timeout_millis: i64::try_from(polling.as_millis()).unwrap_or(0),
        subscription: Some(ExtText::Plain(&subscription.sub_string)),
        sub_version: 0,
        expression_type: Some(subscription.expression_type.as_str().into()),
        max_msg_bytes: None,
        request_source: None,
        proxy_forward_client_id: Some((&*caller.client_id).into()),
        lite_topic: None,
        broker_name: None,
    };
    let (response, reserved) = pull_within_memory(proxy, caller, &queue.address, header, (poll, polling)).await?;
    let status = match response.response_code() {
        ResponseCode::SUCCESS => ok().unwrap_or_default(),
        ResponseCode::PULL_NOT_FOUND | ResponseCode::PULL_RETRY_IMMEDIATELY => {
            Refusal::new(Code::MessageNotFound, "no new message").into()
        }
        ResponseCode::PULL_OFFSET_MOVED => {
            Refusal::new(Code::IllegalOffset, "the offset is out of range for the queue").into()
        }
        code => return Err(Refusal::of_broker(code, &response.remark().unwrap_or_default())),
    };
    let fields = PullResponse::decode(response.ext()).map_err(Refusal::internal)?;
    let mut parts = vec![Pulled::Status(status)];
    let mut slice = runtime::TimeSlice::start();
    for record in Records::new(response.body()) {
        slice.step().await;
        let record = record.map_err(Refusal::internal)?;
        if !has_wanted_tag(&subscription, &record) {
            continue;
        }
        let delivery = Delivery {
            receipt_handle: None,
            delivered_before: record.reconsume_times,
            digest_format: caller.digest_format,
        };
        parts.push(Pulled::Message(of_record(
            &record,
            response.body(),
            &queue.topic,
            delivery,
        )));
    }
    parts.push(Pulled::NextOffset(fields.next_begin_offset));
    Ok((
        parts
            .into_iter()
            .map(|content| PullMessageResponse { content: Some(content) })
            .collect(),
        reserved,
    ))
}

/// Pulls messages that fit into the memory for responses. If they do not, it pulls again when this connection has its turn.
async fn pull_within_memory(
    proxy: &Proxy,
    caller: &Caller,
    address: &str,
    mut header: PullHeader<'_>,
    (poll, polling): (&Poll, Duration),
) -> Outcome<(Box<Frame>, Reservation)> {
    let (polling_end, mut reserved) = (Instant::now() + polling, poll.unread.reservation());
    loop {
        let offer = Offer::of(&reserved, 0);
        let write = |out: &mut HeaderWriter<'_>| {
            header.encode(out);
            offer.put(out);
            put_quota_user(out, proxy.quota_user(caller));
        };
        let (code, limit) = (
            RequestCode::PULL_MESSAGE,
            (polling_end - Instant::now()) + REQUEST_TIMEOUT,
        );
        let response = proxy
            .brokers
            .invoke_with(address, code, write, Bytes::new(), limit)
            .await?;
        let needed = match offer.needed(&response) {
            None if reserved.try_grow_to(response.body().len()) => return Ok((response, reserved)),
            needed => needed.unwrap_or(response.body().len()),
        };
        drop(response);
        reserved = poll.unread.grow(reserved, needed, polling_end).await?;
        header.suspend_timeout_millis = 0;
    }
}

/// Handles `UpdateOffset`.
pub(crate) async fn update(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: UpdateOffsetRequest,
) -> Outcome<UpdateOffsetResponse> {
    let queue = queue_of(proxy, caller, request.message_queue.as_ref()).await?;
    let header = UpdateConsumerOffsetRequest {
        consumer_group: group_of(request.group.as_ref())?.to_owned(),
        topic: queue.topic,
        queue_id: queue.queue_id,
        commit_offset: request.offset,
    };
    let code = RequestCode::UPDATE_CONSUMER_OFFSET;
    // After a loss, the broker accepts only offsets that it has served to this client.
    let write = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        out.put(FORWARDED_CLIENT_ID, &caller.client_id);
    };
    let brokers = &proxy.brokers;
    check_success(
        brokers
            .invoke_with(&queue.address, code, write, Bytes::new(), REQUEST_TIMEOUT)
            .await?,
    )?;
    Ok(UpdateOffsetResponse { status: ok() })
}

/// Handles `GetOffset`.
pub(crate) async fn get(proxy: &Rc<Proxy>, caller: &Caller, request: GetOffsetRequest) -> Outcome<GetOffsetResponse> {
    let queue = queue_of(proxy, caller, request.message_queue.as_ref()).await?;
    let header = QueryConsumerOffsetRequest {
        consumer_group: group_of(request.group.as_ref())?.to_owned(),
        topic: queue.topic,
        queue_id: queue.queue_id,
        set_zero_if_not_found: Some(false),
    };
    let code = RequestCode::QUERY_CONSUMER_OFFSET;
    let found: QueryConsumerOffsetResponse = fields(proxy, &queue.address, code, &header).await?;
    Ok(GetOffsetResponse {
        status: ok(),
        offset: found.offset,
    })
}

/// Handles `QueryOffset`: returns a queue's minimum offset, maximum offset, or offset at a timestamp.
pub(crate) async fn query(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: QueryOffsetRequest,
) -> Outcome<QueryOffsetResponse> {
    let Queue {
        topic,
        queue_id,
        address,
    } = queue_of(proxy, caller, request.message_queue.as_ref()).await?;
    let offset = match request.query_offset_policy {
        0 => {
            let header = GetMinOffsetRequest { topic, queue_id };
            let found: GetMinOffsetResponse = fields(proxy, &address, RequestCode::GET_MIN_OFFSET, &header).await?;
            found.offset
        }
        1 => {
            let header = GetMaxOffsetRequest {
                topic,
                queue_id,
                committed: true,
            };
            let found: GetMaxOffsetResponse = fields(proxy, &address, RequestCode::GET_MAX_OFFSET, &header).await?;
            found.offset
        }
        2 => {
            let time = request.timestamp;
            let time = time.ok_or_else(|| Refusal::new(Code::BadRequest, "the request has no timestamp"))?;
            let header = SearchOffsetRequest {
                topic,
                lite_topic: None,
                queue_id,
                timestamp: time.millis(),
                boundary_type: None,
            };
            let code = RequestCode::SEARCH_OFFSET_BY_TIMESTAMP;
            let found: SearchOffsetResponse = fields(proxy, &address, code, &header).await?;
            found.offset
        }
        other => {
            let text = format!("invalid offset policy {other}; fix: use 0 (beginning), 1 (end) or 2 (timestamp)");
            return Err(Refusal::new(Code::BadRequest, text));
        }
    };
    Ok(QueryOffsetResponse { status: ok(), offset })
}

async fn fields<A: Header>(proxy: &Proxy, address: &str, code: RequestCode, header: &dyn Header) -> Outcome<A> {
    let response = proxy.brokers.invoke_checked(address, code, header).await?;
    A::decode(response.ext()).map_err(Refusal::internal)
}
