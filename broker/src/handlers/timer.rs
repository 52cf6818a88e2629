//! RECALL_MESSAGE, which cancels a pending timer message, and admin requests about timers.

use crate::core::Core;
use crate::handlers::transaction;
use bytes::Bytes;
use engine::KeyRequest;
use metadata::error::Error;
use protocol::body::stats::{TimerMetrics, TopicTimers};
use protocol::body::to_java_json;
use protocol::header::Header;
use protocol::header::transaction::{RecallMessageRequest, RecallMessageResponse};
use protocol::message::properties::{self, names};
use protocol::message::record::RecordView;
use protocol::model::{QueueId, names as topics};
use protocol::response_code::ResponseCode;
use shard::context::PerCore;
use shard::core_shard::{CoreShard, append_error};
use shard::message::OwnedMessage;
use shard::message::recall::{self, Handle};
use shard::requests::{Call, Nothing};
use shard::response::{Outcome, Response};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::rc::Rc;

/// The maximum number of timer messages read from each shard to compute the per-topic counts.
const COUNTED: usize = 10_000;

/// Recalls a message by the handle from its send response.
pub(crate) async fn recall(core: Rc<Core>, call: Call<RecallMessageRequest>) -> Outcome {
    let settings = core.settings();
    if core.is_slave() {
        return Ok(transaction::on_slave());
    }
    let illegal = |remark: &str| Ok(Response::success().with_code(ResponseCode::ILLEGAL_OPERATION, remark));
    if !settings.config.recall_message_enable {
        return Err(Error::NoPermission(
            "recall failed, operation is forbidden: recallMessageEnable=false on this broker".to_owned(),
        ));
    }
    if !settings.writable() && !settings.config.allow_recall_when_broker_not_writeable {
        return Err(Error::NotAvailable(
            "recall failed, broker service not available: brokerPermission is read-only".to_owned(),
        ));
    }
    let header = call.parameters;
    if core.tables.borrow().topic(&header.topic).is_none() {
        return Err(Error::TopicNotExist(header.topic));
    }
    let Some(handle) = Handle::decode(&header.recall_handle) else {
        return illegal("recall handle is invalid");
    };
    if handle.topic != header.topic {
        return illegal("recall failed, topic not match: the handle belongs to another topic");
    }
    if handle.broker_name != settings.config.broker_name {
        return illegal("recall failed, broker service not available: the handle belongs to another broker");
    }
    if handle.due_ms <= runtime::wall_clock_ms() {
        return illegal("recall failed, timestamp invalid: the message is already due");
    }
    let unique_id = handle.unique_id.clone();
    let peer = call.request.origin.peer;
    let own = handle
        .queue_id
        .map(|queue_id| (core.map.home(&handle.topic, queue_id), false));
    let imported = (core.map.home(topics::TIMER_TOPIC, QueueId::ZERO), true);
    let mut is_recalled = false;
    for (home, is_imported) in own.into_iter().chain([imported]) {
        let mut handle = handle.clone();
        let recalled = core.call(core.map.core_of(home), move |core| async move {
            let shard = core.shard(home).cloned().ok_or_else(Error::stopping)?;
            if is_imported && !core.delivery.of(&shard).timers.has_imported() {
                return Ok(false);
            }
            // A timer from an Apache store is due 1 ms before the time in its handle, even if RingMQ issued it.
            handle.due_ms -= i64::from(is_imported);
            recall_on_shard(&core, &shard, handle, peer).await
        });
        is_recalled |= recalled.await.unwrap_or_else(|| Err(Error::stopping()))?;
        // Without the index, it is unknown whether the first shard has the message.
        if is_recalled && settings.config.message_index_enable {
            break;
        }
    }
    if !is_recalled {
        return illegal("recall failed, no such pending message");
    }
    let region = settings.send_reply.region.clone();
    Ok(Response::success().with_fields(move |header| {
        RecallMessageResponse { msg_id: unique_id }.encode(header);
        header.put(names::MSG_REGION, &region);
    }))
}

/// Cancels a timer message by storing a deletion record that is due just before it. Returns false if no such message is
/// pending.
async fn recall_on_shard(
    core: &Rc<Core>,
    shard: &Rc<CoreShard>,
    handle: Handle,
    peer: SocketAddr,
) -> Result<bool, Error> {
    if core.settings().config.message_index_enable {
        let request = KeyRequest {
            topic: topics::TIMER_TOPIC,
            key: &handle.unique_id,
            store_time_ms: (0, i64::MAX),
            max: 1,
        };
        let due_ms = handle.due_ms.to_string();
        // A message that is sent again keeps its ID, so any number of timers can have it.
        let mut is_target = |timer: &RecordView<'_>| {
            ControlFlow::Continue(
                timer.property(names::REAL_TOPIC) == Some(&handle.topic)
                    && timer.property(names::TIMER_OUT_MS) == Some(due_ms.as_str()),
            )
        };
        let found = shard.engine.unchecked().query_where(&request, &mut is_target).await;
        let found = found.map_err(|error| Error::store("looking up the message", &error))?;
        if found.records.is_empty() {
            return Ok(false);
        }
    }
    let mut message = OwnedMessage {
        topic: handle.topic,
        queue_id: handle.queue_id.unwrap_or(QueueId::ZERO),
        flag: 0,
        sys_flag: 0,
        born_timestamp: runtime::wall_clock_ms(),
        born_host: peer,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: Bytes::from_static(b"0"),
        properties: String::new(),
        tag_hash: 0,
    };
    properties::push(&mut message.properties, names::TIMER_DEL_UNIQKEY, &handle.unique_id);
    properties::push(&mut message.properties, names::KEYS, &recall::key_of(&handle.unique_id));
    let Some(recalls) = core.delivery.of(shard).timers.recalls(&message, handle.due_ms) else {
        return Ok(false);
    };
    let batch = shard.append_together(&recalls, &[])?;
    let end = shard.engine.end_position();
    let committed = shard.engine.committed(batch).await;
    committed.map_err(|error| append_error(&error))?;
    shard.await_replicated(end).await?;
    Ok(true)
}

/// GET_TIMER_CHECK_POINT: returns the time up to which timer messages have been delivered, in Apache's checkpoint file
/// format.
pub(crate) async fn checkpoint(core: Rc<Core>, _call: Call<Nothing>) -> Outcome {
    let next = core.call_all(|core| async move {
        let next = core
            .own_shards()
            .filter_map(|shard| core.delivery.of(shard).timers.next_due_ms());
        next.min()
    });
    let now_ms = runtime::wall_clock_ms();
    let read_ms = next.await.into_iter().flatten().fold(now_ms, i64::min);
    // The last read time, three offsets in files that RingMQ does not have, and the data version (state, time,
    // counter).
    let fields = [read_ms, 0, 0, 0, 0, now_ms, 0];
    let body: Vec<u8> = fields.iter().flat_map(|field| field.to_be_bytes()).collect();
    Ok(Response::body(body))
}

/// GET_TIMER_METRICS: counts pending timer messages by topic. Only the next [`COUNTED`] timers of each shard are
/// counted.
pub(crate) async fn metrics(core: Rc<Core>, _call: Call<Nothing>) -> Outcome {
    let counted = core.call_all(|core| async move {
        let mut topics: BTreeMap<String, u64> = BTreeMap::new();
        for shard in core.own_shards() {
            for position in core.delivery.of(shard).timers.next_positions(COUNTED) {
                let physical_offset = shard.engine.physical_offset(position);
                let record = shard.engine.unchecked().record_at(physical_offset).await.ok().flatten();
                let view = record.as_ref().and_then(|record| RecordView::decode(record).ok());
                if let Some(topic) = view.and_then(|view| view.property(names::REAL_TOPIC)) {
                    *topics.entry(topic.to_owned()).or_default() += 1;
                }
            }
        }
        topics
    });
    let now_ms = runtime::wall_clock_ms();
    let mut timing_count: BTreeMap<String, TopicTimers> = BTreeMap::new();
    for (topic, count) in counted.await.into_iter().flatten() {
        let timers = timing_count.entry(topic).or_default();
        (timers.count, timers.time_stamp) = (timers.count + count, now_ms);
    }
    Ok(Response::body(to_java_json(&TimerMetrics { timing_count })))
}

/// SWITCH_TIMER_ENGINE: a no-op. RingMQ has one timer engine, which replaces both of RocketMQ's.
pub(crate) async fn switch_engine(_core: Rc<Core>, _call: Call<Nothing>) -> Outcome {
    Ok(Response::success())
}
