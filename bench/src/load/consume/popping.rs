//! Pop consumption: each queue has one pop in flight at a time. The messages of a pop are acknowledged in one batch,
//! either before the next pop or, with `--in-in_flight`, once the number of in-flight messages exceeds the limit.

use super::HOLD;
use crate::options::Options;
use bytes::Bytes;
use client::RouteQueue;
use protocol::body::pop::{BatchAck, BatchAckMessageRequestBody};
use protocol::body::subscription::SQL92;
use protocol::body::to_java_json;
use protocol::header::Header;
use protocol::header::pop::{PopMessageRequest, PopMessageResponse};
use protocol::message::receipt::{PopTexts, PoppedQueue};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::Connection;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// The in-flight pops of one queue, oldest first.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    popped: VecDeque<Popped>,
    messages: u64,
}

impl InFlight {
    pub(super) fn push(&mut self, popped: Popped) {
        self.messages += popped.messages();
        self.popped.push_back(popped);
    }

    /// Removes and returns the oldest pop if more than `most` messages are in flight.
    pub(super) fn pop_excess(&mut self, most: u64) -> Option<Popped> {
        let first = (self.messages > most).then(|| self.popped.pop_front()).flatten()?;
        self.messages -= first.messages();
        Some(first)
    }
}

/// The data needed to acknowledge the messages of one pop.
#[derive(Debug)]
pub(super) struct Popped {
    header: PopMessageResponse,
    queues: Vec<PoppedQueue>,
}

impl Popped {
    fn messages(&self) -> u64 {
        self.queues.iter().map(|queue| queue.messages.len() as u64).sum()
    }
}

/// Pops from a queue. Returns the records and their receipt, or `None` if the poll timed out.
///
/// # Errors
/// The cause of the failure, as text for the report.
pub(super) async fn pop(
    connection: &Rc<Connection>,
    queue: &RouteQueue,
    options: &Options,
) -> Result<Option<(Bytes, Popped)>, String> {
    let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    let header = PopMessageRequest {
        consumer_group: options.group.clone(),
        topic: queue.topic.to_string(),
        queue_id: queue.queue_id,
        max_msg_nums: options.pull_max.min(32),
        invisible_time: millis(Duration::from_secs(options.popping.invisible)),
        poll_time: millis(HOLD),
        born_time: runtime::wall_clock_ms(),
        init_mode: 0,
        expression_type: options.sql.as_ref().map(|_sql| SQL92.to_owned()),
        expression: options.sql.clone(),
        order: false,
        attempt_id: None,
    };
    let request = connection.request(RequestCode::POP_MESSAGE, |writer| header.encode(writer), Bytes::new());
    let response = request.map_err(|error| error.to_string())?.await;
    let response = response.map_err(|error| error.to_string())?;
    match response.response_code() {
        ResponseCode::SUCCESS => {}
        ResponseCode::POLLING_TIMEOUT => return Ok(None),
        code => return Err(format!("{code}: {}", response.remark().unwrap_or_default())),
    }
    let header = PopMessageResponse::decode(response.ext()).map_err(|error| error.to_string())?;
    let texts = PopTexts {
        start_offsets: header.start_offset_info.clone().unwrap_or_default(),
        offsets: header.msg_offset_info.clone().unwrap_or_default(),
        order_counts: String::new(),
    };
    let queues = texts.read().map_err(|error| error.to_string())?;
    Ok(Some((response.into_body(), Popped { header, queues })))
}

/// Acknowledges all messages of one pop.
///
/// # Errors
/// The cause of the failure, as text for the report.
pub(super) async fn acknowledge(
    connection: &Rc<Connection>,
    queue: &RouteQueue,
    group: &str,
    popped: &Popped,
) -> Result<(), String> {
    let ack = |from: &PoppedQueue| {
        let bit = |&(offset, _): &(i64, i32)| u32::try_from(offset - from.start_offset).ok();
        BatchAck {
            consumer_group: group.to_owned(),
            topic: queue.topic.to_string(),
            retry: from.topic.flag().to_string(),
            start_offset: from.start_offset,
            queue_id: from.queue_id,
            revive_queue_id: popped.header.revive_queue_id,
            pop_time: popped.header.pop_time,
            invisible_time: popped.header.invisible_time,
            messages: from.messages.iter().filter_map(bit).collect(),
        }
    };
    let body = BatchAckMessageRequestBody {
        broker_name: queue.broker_name.to_string(),
        acks: popped.queues.iter().map(ack).collect(),
    };
    let request = connection.request(RequestCode::BATCH_ACK_MESSAGE, |_writer| {}, to_java_json(&body).into());
    let response = request.map_err(|error| error.to_string())?.await;
    let response = response.map_err(|error| error.to_string())?;
    match response.response_code() {
        ResponseCode::SUCCESS => Ok(()),
        code => Err(format!("{code}: {}", response.remark().unwrap_or_default())),
    }
}
