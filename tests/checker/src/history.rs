//! Records the events of a run.

use crate::body::name_checksum;
use crate::pages::Pages;
use crate::queue::{EndSeen, Queue};
use crate::reader::{Reader, ReaderIndex};
use crate::report::Report;
use std::collections::BTreeMap;

/// A timestamp in any unit. The whole history must use one monotonic clock.
pub type Tick = u64;

/// Identifies a message. A producer's sequence numbers should be dense, because they index a paged table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    pub producer: u32,
    pub sequence: u64,
}

/// Identifies a queue of a broker. A topic that is deleted and recreated has new queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueIndex(u32);

impl QueueIndex {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

/// The destination of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// Any queue of a topic.
    Topic(&'a str),
    /// One specific queue.
    Queue(QueueIndex),
}

/// The outcome of a send. A send that never completes is `Unknown`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// `SEND_OK`, with the reported position.
    Acknowledged { queue: QueueIndex, queue_offset: u64 },
    /// Rejected before anything was stored, so the message must never be read.
    Rejected,
    /// No response, or a response that does not show whether the message was stored.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Unknown,
    Rejected,
    Acknowledged,
}

/// The recorded send of one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    pub(crate) began: Tick,
    pub(crate) ended: Tick,
    pub(crate) queue_offset: u64,
    /// The queue reported in the response.
    pub(crate) queue: u32,
    /// A queue index if `to_queue` is set, otherwise a topic checksum.
    pub(crate) target: u32,
    pub(crate) sharding_key: u32,
    /// Send attempts; 0 if the message was never sent.
    pub(crate) attempts: u8,
    pub(crate) to_queue: bool,
    pub(crate) state: State,
    /// Set when the checker finds the message at an offset that was not reported in any response.
    pub(crate) seen: bool,
}

pub(crate) const NO_KEY: u32 = u32::MAX;

impl Sent {
    const NEVER: Sent = Sent {
        began: 0,
        ended: Tick::MAX,
        queue_offset: 0,
        queue: 0,
        target: 0,
        sharding_key: NO_KEY,
        attempts: 0,
        to_queue: false,
        state: State::Unknown,
        seen: false,
    };

    pub(crate) fn acknowledged_at(&self, queue: QueueIndex, queue_offset: u64) -> bool {
        self.state == State::Acknowledged && self.queue == queue.0 && self.queue_offset == queue_offset
    }
}

/// A power cut. Messages acknowledged within the preceding `window` may be lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PowerCut {
    pub(crate) tick: Tick,
    pub(crate) window: Tick,
}

#[derive(Debug, Default)]
pub(crate) struct Broker {
    pub(crate) cuts: Vec<PowerCut>,
    pub(crate) corruption_allowed: bool,
}

impl Broker {
    pub(crate) fn epochs(&self) -> u16 {
        u16::try_from(self.cuts.len()).expect("the number of power cuts fits in a u16")
    }

    pub(crate) fn epoch_at(&self, tick: Tick) -> u16 {
        let before = self.cuts.partition_point(|cut| cut.tick <= tick);
        u16::try_from(before).expect("the number of power cuts fits in a u16")
    }
}

/// All recorded events of one run.
#[derive(Debug, Default)]
pub struct History {
    broker_names: BTreeMap<String, usize>,
    queue_names: BTreeMap<(String, String, u32), QueueIndex>,
    group_names: BTreeMap<String, u32>,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) queues: Vec<Queue>,
    pub(crate) readers: Vec<Reader>,
    pub(crate) producers: BTreeMap<u32, Pages<Sent>>,
    pub(crate) draining: bool,
    /// Counts and violations found during recording.
    pub(crate) report: Report,
}

impl History {
    #[must_use]
    pub fn new() -> History {
        History::default()
    }

    fn broker(&mut self, name: &str) -> usize {
        if let Some(&known) = self.broker_names.get(name) {
            return known;
        }
        self.brokers.push(Broker::default());
        self.broker_names.insert(name.to_owned(), self.brokers.len() - 1);
        self.brokers.len() - 1
    }

    /// Returns the index of a queue. After [`History::topic_deleted`], the same name gets a new index.
    pub fn queue(&mut self, broker: &str, topic: &str, queue_id: u32) -> QueueIndex {
        let name = (broker.to_owned(), topic.to_owned(), queue_id);
        if let Some(&known) = self.queue_names.get(&name) {
            return known;
        }
        let index = QueueIndex(u32::try_from(self.queues.len()).expect("the number of queues fits in a u32"));
        let label = format!("{broker}/{topic}/{queue_id}");
        let broker = self.broker(broker);
        self.queues.push(Queue::new(label, broker, topic));
        self.queue_names.insert(name, index);
        index
    }

    /// Adds a reader to a group. If `takes_all` is set, the reader has no filter, so any message that it skips counts
    /// as missing.
    pub fn reader(&mut self, group: &str, takes_all: bool) -> ReaderIndex {
        let next = u32::try_from(self.group_names.len()).expect("the number of groups fits in a u32");
        let group = *self.group_names.entry(group.to_owned()).or_insert(next);
        self.readers.push(Reader {
            group,
            takes_all,
            positions: BTreeMap::new(),
        });
        ReaderIndex(self.readers.len() - 1)
    }

    /// Records the start of a send.
    pub fn send_began(&mut self, id: MessageId, tick: Tick, target: Target<'_>, sharding_key: Option<u32>) {
        let (target, to_queue) = match target {
            Target::Topic(name) => (name_checksum(name.as_bytes()), false),
            Target::Queue(queue) => (queue.0, true),
        };
        *self.sent_mut(id) = Sent {
            began: tick,
            target,
            to_queue,
            sharding_key: sharding_key.unwrap_or(NO_KEY),
            attempts: 1,
            ..Sent::NEVER
        };
        self.report.sent += 1;
    }

    /// Records that a producer retries a send whose outcome is unknown.
    pub fn send_retried(&mut self, id: MessageId) {
        let sent = self.sent_mut(id);
        sent.attempts = sent.attempts.saturating_add(1);
    }

    /// Records the outcome of a send.
    pub fn send_ended(&mut self, id: MessageId, tick: Tick, outcome: Outcome) {
        let sent = self.sent_mut(id);
        match outcome {
            Outcome::Unknown => sent.state = State::Unknown,
            Outcome::Rejected => sent.state = State::Rejected,
            Outcome::Acknowledged { queue, queue_offset } => {
                sent.state = State::Acknowledged;
                sent.queue = queue.0;
                sent.queue_offset = queue_offset;
                sent.ended = tick;
            }
        }
    }

    fn sent_mut(&mut self, id: MessageId) -> &mut Sent {
        let producer = self
            .producers
            .entry(id.producer)
            .or_insert_with(|| Pages::new(Sent::NEVER));
        producer.get_mut(id.sequence)
    }

    /// Records a reported end offset of a queue, which is the offset of its next message.
    pub fn queue_end_seen(&mut self, queue: QueueIndex, requested: Tick, responded: Tick, end: u64) {
        let ends = &mut self.queues[queue.index()].ends;
        ends.push(EndSeen {
            requested,
            responded,
            end,
            omits_gaps: false,
        });
    }

    /// Records a reported minimum offset of a queue.
    pub fn queue_begin_seen(&mut self, queue: QueueIndex, begin: u64) {
        let queue = &mut self.queues[queue.index()];
        queue.begin = queue.begin.max(begin);
    }

    /// Allows retention to delete the oldest messages of a queue.
    pub fn allow_retention(&mut self, queue: QueueIndex) {
        self.queues[queue.index()].retention = true;
    }

    /// Records the deletion of a topic. Its messages are not checked, and a later topic of the same name is distinct.
    pub fn topic_deleted(&mut self, topic: &str) {
        let gone: Vec<_> = self
            .queue_names
            .keys()
            .filter(|name| name.1 == topic)
            .cloned()
            .collect();
        for name in gone {
            if let Some(queue) = self.queue_names.remove(&name) {
                self.queues[queue.index()].deleted = true;
            }
        }
    }

    /// Records a power cut. The broker may lose messages acknowledged within the preceding `window`, but only from the
    /// tail of each queue, without leaving a gap.
    pub fn power_cut(&mut self, broker: &str, tick: Tick, window: Tick) {
        let broker = self.broker(broker);
        self.brokers[broker].cuts.push(PowerCut { tick, window });
    }

    /// Records disk corruption on a broker. The broker may skip messages, but must never deliver corrupt ones.
    pub fn allow_corruption(&mut self, broker: &str) {
        let broker = self.broker(broker);
        self.brokers[broker].corruption_allowed = true;
    }

    /// Records the start of the drain: the final pass that reads every queue once, from its minimum offset.
    pub fn drain_began(&mut self) {
        self.draining = true;
    }

    /// Records that the drain reached the end of a queue at offset `end`.
    pub fn drained(&mut self, queue: QueueIndex, end: u64) {
        self.queues[queue.index()].drained_to = Some(end);
    }

    /// Records that the drain could not read a queue from `offset` on. Those messages count as unseen, and not as lost.
    pub fn drain_abandoned(&mut self, queue: QueueIndex, offset: u64) {
        self.queues[queue.index()].abandoned_at = Some(offset);
    }

    pub(crate) fn epoch_at(&self, queue: QueueIndex, tick: Tick) -> u16 {
        self.brokers[self.queues[queue.index()].broker].epoch_at(tick)
    }

    pub(crate) fn queue_indexes(&self) -> impl Iterator<Item = QueueIndex> + use<> {
        (0..u32::try_from(self.queues.len()).unwrap_or(u32::MAX)).map(QueueIndex)
    }
}
