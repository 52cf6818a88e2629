//! Finds the messages that an Apache broker has popped and still owes a redelivery.
//!
//! Apache advances the consumer offset when it pops, and logs a checkpoint (tag `ck`) and later its acknowledgements
//! (`ack`, `bAck`) as timer messages. When the invisible time ends, the timer copies them to a queue of the revive
//! topic. The revive service reads that queue, moves unacknowledged messages to the retry topic, and commits the offset
//! of the last checkpoint that it has handled.
//!
//! A change of the invisible time is a new checkpoint and an acknowledgement of the old one. With
//! `enablePopBufferMerge`, Apache holds a checkpoint in memory at first, but then it also holds back the consumer offset.

pub(crate) mod ordered;

use protocol::body::lenient;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::model::QueueId;
use protocol::model::names::TIMER_TOPIC;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Prefix of the revive topic's name. The cluster name follows it.
pub const REVIVE_TOPIC_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
/// The consumer group of the revive service.
pub const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// The body of a checkpoint or an acknowledgement. The long names are those of an acknowledgement of release 5.0.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Body {
    #[serde(rename = "t", alias = "topic")]
    topic: String,
    #[serde(rename = "c", alias = "consumerGroup")]
    group: String,
    #[serde(rename = "q", alias = "queueId")]
    queue_id: i32,
    #[serde(rename = "so", alias = "startOffset")]
    start_offset: i64,
    #[serde(rename = "pt", alias = "popTime")]
    pop_time: i64,
    #[serde(rename = "it")]
    invisible_ms: i64,
    /// Whether the consumer returned the message unprocessed, so that this delivery does not count.
    #[serde(rename = "sp")]
    is_suspended: bool,
    #[serde(rename = "n")]
    count: u8,
    /// Message offsets relative to the start offset. If absent, the messages are consecutive.
    #[serde(rename = "d")]
    distances: Option<Vec<i64>>,
    /// One bit for each message that was acknowledged before the checkpoint was written.
    #[serde(rename = "bm")]
    bitmap: i64,
    #[serde(rename = "ao", alias = "ackOffset")]
    ack_offset: Option<i64>,
    #[serde(rename = "aol", alias = "ackOffsetList")]
    ack_offsets: Vec<i64>,
}

impl Body {
    fn offset(&self, index: u8) -> i64 {
        let distance = self.distances.as_ref().and_then(|all| all.get(usize::from(index)));
        self.start_offset
            .saturating_add(distance.copied().unwrap_or(index.into()))
    }

    fn unacknowledged(&self) -> impl Iterator<Item = i64> {
        let open = (0..self.count).filter(|index| self.bitmap.checked_shr((*index).into()).unwrap_or(0) & 1 == 0);
        open.map(|index| self.offset(index))
    }

    fn queue(&self) -> Option<GroupQueue> {
        let group = Some(&self.group).filter(|group| !group.is_empty())?;
        let topic = Some(&self.topic).filter(|topic| !topic.is_empty())?;
        Some((topic.clone(), group.clone(), QueueId::from_wire(self.queue_id)?))
    }
}

/// A message that a group has popped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoppedMessage {
    /// The pop time in the consumer's receipt, in milliseconds since 1970.
    pub popped_at_ms: i64,
    /// The invisible time, measured from the pop time.
    pub invisible_ms: i64,
    /// The number of deliveries from this queue that count as attempts.
    pub deliveries: u32,
    /// Set only in an orderly pop, for a message after the first unacknowledged one.
    pub is_acknowledged: bool,
}

/// The pops of one group in one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoppedQueue {
    /// The topic that stores the messages, which may be a retry topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The queue.
    pub queue_id: QueueId,
    /// The latest range of queue offsets that the known pops cover without a gap.
    pub popped: Range<i64>,
    /// Set for an orderly pop: its attempt ID, which may be empty.
    pub attempt: Option<String>,
    /// The messages that are not finished, by queue offset.
    pub messages: BTreeMap<i64, PoppedMessage>,
}

/// Topic, group and queue.
type GroupQueue = (String, String, QueueId);

#[derive(Debug, Default)]
struct Pop {
    popped: BTreeSet<i64>,
    acknowledged: BTreeSet<i64>,
    delivery: PoppedMessage,
    /// Whether the checkpoint has reached the revive topic. If so, no further copy of it appears later in the log.
    is_due: bool,
}

#[derive(Debug, Default)]
struct QueuePops {
    /// See [`PoppedQueue::popped`].
    popped: Option<Range<i64>>,
    /// By pop time and start offset, which is how Apache matches acknowledgements.
    pops: BTreeMap<(i64, i64), Pop>,
}

impl QueuePops {
    fn cover(&mut self, checkpoint: &Body) {
        let Some(last) = checkpoint.count.checked_sub(1) else {
            return;
        };
        let (start, end) = (checkpoint.start_offset, checkpoint.offset(last).saturating_add(1));
        match &mut self.popped {
            Some(popped) if start <= popped.end => popped.end = popped.end.max(end),
            popped => *popped = Some(start..end),
        }
    }
}

/// Tracks unacknowledged pops during a log scan. A pop is dropped once its checkpoint is due and it is acknowledged or
/// revived, so memory use depends on the invisible time rather than the log length.
#[derive(Debug)]
pub struct InFlightPops {
    /// The revive service's offsets, by `topic@group` and queue.
    revived: BTreeMap<String, BTreeMap<i32, i64>>,
    queues: BTreeMap<GroupQueue, QueuePops>,
    unreadable: u64,
}

impl InFlightPops {
    /// `offsets` is the source's consumer offset table, or at least the rows of [`REVIVE_GROUP`].
    #[must_use]
    pub fn new(offsets: BTreeMap<String, BTreeMap<i32, i64>>) -> InFlightPops {
        InFlightPops {
            revived: offsets,
            queues: BTreeMap::new(),
            unreadable: 0,
        }
    }

    /// Processes a source record of any topic. A timer message must be passed in before its copy in the revive topic.
    pub fn observe(&mut self, record: &RecordView<'_>) {
        let is_revive = |topic: &str| topic.starts_with(REVIVE_TOPIC_PREFIX);
        let is_due = is_revive(record.topic);
        if !(is_due || record.topic == TIMER_TOPIC && record.property(names::REAL_TOPIC).is_some_and(is_revive)) {
            return;
        }
        let is_checkpoint = match record.property(names::TAGS) {
            Some("ck") => true,
            Some("ack" | "bAck") => false,
            _ => return,
        };
        let is_revived = is_due && self.is_revived(record);
        let body = lenient::from_slice::<Body>(record.body).ok();
        let Some((queue, body)) = body.and_then(|body| Some((body.queue()?, body))) else {
            self.unreadable += u64::from(!is_revived);
            return;
        };
        let queue = self.queues.entry(queue).or_default();
        let key = (body.pop_time, body.start_offset);
        if is_checkpoint {
            queue.cover(&body);
        }
        if is_revived && is_checkpoint {
            queue.pops.remove(&key);
            return;
        }
        let is_copy = is_due && record.property(names::TIMER_OUT_MS).is_some();
        if !is_checkpoint && (is_copy || is_revived) && !queue.pops.contains_key(&key) {
            return;
        }
        let pop = queue.pops.entry(key).or_default();
        if is_checkpoint {
            pop.popped.extend(body.unacknowledged());
            pop.is_due |= is_due;
            pop.delivery = PoppedMessage {
                popped_at_ms: body.pop_time,
                invisible_ms: body.invisible_ms,
                deliveries: u32::from(!body.is_suspended),
                is_acknowledged: false,
            };
        } else if body.ack_offsets.is_empty() {
            pop.acknowledged.extend(body.ack_offset);
        } else {
            pop.acknowledged.extend(body.ack_offsets);
        }
        if pop.is_due && pop.popped.is_subset(&pop.acknowledged) {
            queue.pops.remove(&key);
        }
    }

    fn is_revived(&self, record: &RecordView<'_>) -> bool {
        let queues = self.revived.get(&format!("{}@{REVIVE_GROUP}", record.topic));
        let last = queues.and_then(|queues| queues.get(&record.queue_id.to_wire()));
        last.is_some_and(|last| record.queue_offset.0 <= *last)
    }

    /// Every queue in which a pop was observed. If several pops have a message in flight, the latest one applies.
    #[must_use]
    pub fn queues(&self) -> Vec<PoppedQueue> {
        let queues = self.queues.iter().filter_map(|((topic, group, queue_id), queue)| {
            let mut messages = BTreeMap::new();
            for pop in queue.pops.values() {
                let open = pop.popped.difference(&pop.acknowledged);
                messages.extend(open.map(|queue_offset| (*queue_offset, pop.delivery)));
            }
            Some(PoppedQueue {
                topic: topic.clone(),
                group: group.clone(),
                queue_id: *queue_id,
                popped: queue.popped.clone()?,
                attempt: None,
                messages,
            })
        });
        queues.collect()
    }

    /// The number of checkpoints and acknowledgements that could not be parsed.
    #[must_use]
    pub fn unreadable(&self) -> u64 {
        self.unreadable
    }
}
