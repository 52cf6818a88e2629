//! Request-reply messaging: the broker pushes a consumer's reply to the producer that is waiting for it.
//!
//! The producer must be connected to the master that receives the reply, or to its [`counterpart`]. The broker that has
//! the connection authorizes and pushes the reply, and the master stores it. If the master rejects the reply, the
//! consumer's client retries on another broker.

use crate::core::Core;
use crate::handlers::{connections, counterpart, listeners, requesters, send};
use metadata::error::Error;
use protocol::header::Header;
use protocol::header::send::{ReplyMessageRequest, SendHeader};
use protocol::header_writer::HeaderWriter;
use protocol::message::properties::{self, names};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use shard::admission;
use shard::context::work::TASK_BYTES;
use shard::requests::Request;
use shard::response::Response;
use std::rc::Rc;

/// SEND_REPLY_MESSAGE (V1 and V2): pushes the reply to the requester, then stores it if storeReplyMessageEnable is set.
pub(crate) fn serve(core: &Rc<Core>, request: Request) {
    if request.chosen_queue.is_some() {
        // The reply was pushed before the broker chose its queue, and has come to that queue's core to be stored.
        return send::serve(core, request);
    }
    if let Err(error) = send::check(core, &request) {
        return core.refuse(&request.reply_to(), &error);
    }
    let core = Rc::clone(core);
    // The push has its own header and task.
    let work = core.start_work(&request.reply_to(), request.size() + 3 * TASK_BYTES);
    runtime::spawn(async move {
        let _work = work;
        let stores = core.settings().config.store_reply_message_enable && !counterpart::is_local_only(&request);
        // Create the topic before the push: a send that creates its topic is rerouted, and would push the reply twice.
        let has_topic = if stores {
            core.ensure_topic_of(&request).await
        } else {
            Ok(())
        };
        match push(&core, &request).await {
            Ok(_queue_id) if stores => match has_topic {
                Ok(()) => send::serve(&core, request),
                Err(error) => core.refuse(&request.reply_to(), &error),
            },
            Ok(queue_id) => not_stored(&core, queue_id).send(&core, &request.reply_to()),
            Err(error) => core.refuse(&request.reply_to(), &error),
        }
    });
}

/// Pushes a reply to the client named in its properties. Returns the reply's queue ID.
async fn push(core: &Rc<Core>, request: &Request) -> Result<i32, Error> {
    let (mut header, client_id) = {
        let sent = SendHeader::decode(request.frame.ext())?;
        let properties = sent.properties.as_ref().map(|text| text.to_cow()).unwrap_or_default();
        let client_id = properties::get(&properties, names::REPLY_TO_CLIENT).map(str::to_owned);
        let now_ms = runtime::wall_clock_ms();
        let header = ReplyMessageRequest {
            producer_group: sent.producer_group.to_string(),
            topic: sent.topic.to_string(),
            default_topic: sent.default_topic.to_string(),
            default_topic_queue_nums: sent.default_topic_queue_nums,
            queue_id: sent.queue_id,
            sys_flag: sent.sys_flag,
            born_timestamp: sent.born_timestamp,
            flag: sent.flag,
            properties: Some(properties::with(
                &properties,
                names::PUSH_REPLY_TIME,
                &now_ms.to_string(),
            )),
            reconsume_times: Some(sent.reconsume_times),
            unit_mode: sent.unit_mode,
            born_host: request.origin.peer.to_string(),
            store_host: core.settings().store_host.to_string(),
            store_timestamp: now_ms,
        };
        (header, client_id)
    };
    let client_id = client_id.ok_or_else(|| {
        let name = names::REPLY_TO_CLIENT;
        Error::System(format!(
            "the reply has no property {name}; only messages sent with producer.request() can be replied to"
        ))
    })?;
    let id = client_id.clone();
    let mut client = core
        .with_control(move |control| async move { Ok(control.producer_groups.borrow().client(&id).cloned()) })
        .await?;
    let not_found = || format!("push reply message fail, channel of <{client_id}> not found.");
    if client.is_none() {
        if let Some(response) = counterpart::repeat(core, request).await {
            let (code, text) = (
                response.response_code(),
                response.remark().unwrap_or_default().into_owned(),
            );
            if code == ResponseCode::SUCCESS {
                return Ok(header.queue_id);
            }
            // ACL 1.0 denies a request with the same code as for an unknown client.
            if code == core.settings().guard.refusal_code() && text != not_found() {
                return Err(Error::Denied { code, text });
            }
        }
        client = requesters::find(core, client_id.clone()).await;
    }
    let client = client.ok_or_else(|| Error::System(not_found()))?;
    admission::decide(core, request, |guard, rights| {
        guard.check_reply(rights, (&request.principal, &client.principal), &header.topic)
    })?;
    if let Some(advertised) = listeners::advertised_to(core, client.channel).await {
        header.store_host = advertised.host(core.settings().store_host).to_string();
    }
    let queue_id = header.queue_id;
    let fill = move |out: &mut HeaderWriter<'_>| header.encode(out);
    let code = RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT;
    let response = connections::invoke(core, &client, code, fill, request.frame.body().clone()).await?;
    if response.response_code() == ResponseCode::SUCCESS {
        return Ok(queue_id);
    }
    let remark = response.remark().unwrap_or_default().into_owned();
    Err(Error::System(format!(
        "push reply message to {client_id} fail: {remark}"
    )))
}

/// The response for a reply that is not stored. Java's client requires a message ID and the usual send response fields.
fn not_stored(core: &Core, queue_id: i32) -> Response {
    let send_reply = core.settings().send_reply.clone();
    Response::success().with_fields(move |header| {
        header.put("msgId", "0");
        header.put_i64("queueId", i64::from(queue_id.max(0)));
        header.put_i64("queueOffset", 0);
        header.put("MSG_REGION", &send_reply.region);
        header.put_bool("TRACE_ON", send_reply.trace_on);
    })
}
