//! Decodes `config/consumerOrderInfo.json`: the last orderly pop of each group in each queue.
//!
//! Apache keeps the consumer offset of an orderly group at its first unacknowledged message. The file adds the time
//! until which the queue is blocked, and the delivery counts.

use crate::pops::{PoppedMessage, PoppedQueue};
use protocol::body::{BodyError, lenient};
use protocol::model::QueueId;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The file name in `config/`.
pub const ORDER_INFO_FILE: &str = "consumerOrderInfo.json";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct File {
    /// By `topic@group` and queue.
    table: BTreeMap<String, BTreeMap<i32, OrderInfo>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OrderInfo {
    #[serde(rename = "popTime")]
    pop_time: i64,
    #[serde(rename = "i")]
    invisible_ms: Option<i64>,
    /// The first queue offset, followed by the distances of the others from it.
    #[serde(rename = "o")]
    offsets: Vec<i64>,
    /// The end of each changed invisible time, by queue offset.
    #[serde(rename = "ot")]
    visible_at_ms: Option<BTreeMap<i64, i64>>,
    /// The number of earlier deliveries, by queue offset.
    #[serde(rename = "oc")]
    earlier_deliveries: Option<BTreeMap<i64, u32>>,
    /// One bit for each acknowledged message.
    #[serde(rename = "cm")]
    acknowledged: i64,
    #[serde(rename = "a")]
    attempt: Option<String>,
}

impl OrderInfo {
    /// The messages from the first unacknowledged one on.
    fn unfinished(&self) -> BTreeMap<i64, PoppedMessage> {
        let first = self.offsets.first().copied().unwrap_or(0);
        let messages = (0_u32..).zip(&self.offsets).map(|(index, distance)| {
            let queue_offset = first.saturating_add(if index == 0 { 0 } else { *distance });
            let changed = self.visible_at_ms.as_ref().and_then(|all| all.get(&queue_offset));
            let changed = changed.map(|at_ms| at_ms.saturating_sub(self.pop_time));
            let earlier = self.earlier_deliveries.as_ref().and_then(|all| all.get(&queue_offset));
            let message = PoppedMessage {
                popped_at_ms: self.pop_time,
                invisible_ms: changed.or(self.invisible_ms).unwrap_or(0),
                deliveries: earlier.map_or(1, |earlier| earlier.saturating_add(1)),
                is_acknowledged: self.acknowledged.checked_shr(index).unwrap_or(0) & 1 == 1,
            };
            (queue_offset, message)
        });
        messages
            .skip_while(|(_offset, message)| message.is_acknowledged)
            .collect()
    }
}

/// Returns the queues that have unacknowledged orderly pops.
///
/// # Errors
/// The text is not a valid consumerOrderInfo.json.
pub fn ordered_pops(text: &[u8]) -> Result<Vec<PoppedQueue>, BodyError> {
    let file: File = lenient::from_slice(text)?;
    let queues = file.table.iter().flat_map(|(key, queues)| {
        queues.iter().filter_map(move |(queue_id, info)| {
            let (topic, group) = key.split_once('@')?;
            let messages = info.unfinished();
            Some(PoppedQueue {
                topic: topic.to_owned(),
                group: group.to_owned(),
                queue_id: QueueId::from_wire(*queue_id)?,
                popped: *messages.first_key_value()?.0..messages.last_key_value()?.0.saturating_add(1),
                attempt: Some(info.attempt.clone().unwrap_or_default()),
                messages,
            })
        })
    });
    Ok(queues.collect())
}
