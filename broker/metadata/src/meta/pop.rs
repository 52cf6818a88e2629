//! What a consumer group has in hand of a queue, as metadata records.
//!
//! Each record is of one group in one queue: topic, group, queue id i32, count of events u32, then the events, each beginning with
//! a byte that says which. An event says how things are after it, so that a record that is taken twice does no harm as long as
//! those behind it are taken too.
//!
//! | event | payload |
//! |---|---|
//! | 0: all begins anew | queue offset i64, time i64 |
//! | 1: messages are out | time i64, invisible for u32 ms, next queue offset i64, attempt, count u32, then (queue offset i64, times u32) |
//! | 2: messages are done | count u32, then queue offset i64 |
//! | 3: messages were carried forward | count u32, then (queue offset i64, queue offset of the copy i64) |
//!
//! Event 3 is written in records of its own kind, which earlier releases skip.

use crate::meta::codec::{MetaError, Reader, Writer};
use protocol::model::QueueId;

/// What has become of messages that a group had in hand, or has now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PopChange {
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub consumer_group: String,
    /// The queue.
    pub queue_id: QueueId,
    /// In their order.
    pub events: Vec<PopEvent>,
}

/// One thing that has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PopEvent {
    /// The group was sent here, by itself or an operator; nothing is in hand.
    Begin {
        /// The first message that is not done.
        queue_offset: i64,
        /// When, milliseconds since 1970: receipts from before count no more.
        since_ms: i64,
    },
    /// Messages were handed out, or their time was changed.
    Out(OutEvent),
    /// Messages were acknowledged.
    Done {
        /// Which.
        queue_offsets: Vec<i64>,
    },
    /// In-flight messages were copied to [`shard::in_flight_copies::TOPIC`].
    Carried {
        /// The queue offset of each message, and that of its copy.
        copies: Vec<(i64, i64)>,
    },
}

/// Messages that were handed out at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutEvent {
    /// When, milliseconds since 1970.
    pub popped_at_ms: i64,
    /// For how long.
    pub invisible_ms: u32,
    /// The first message that has never been handed out.
    pub next: i64,
    /// By which request, if messages are given in order.
    pub attempt: String,
    /// Queue offsets, and how often each has been handed out.
    pub messages: Vec<(i64, u32)>,
}

const BEGIN: u8 = 0;
const OUT: u8 = 1;
const DONE: u8 = 2;
const CARRIED: u8 = 3;

impl PopChange {
    /// Whether this records carried copies.
    #[must_use]
    pub fn is_carry(&self) -> bool {
        self.events
            .iter()
            .any(|event| matches!(event, PopEvent::Carried { .. }))
    }

    pub(super) fn write(&self, writer: &mut Writer<'_>) {
        writer.text(&self.topic);
        writer.text(&self.consumer_group);
        writer.i32(self.queue_id.to_wire());
        writer.count(self.events.len());
        for event in &self.events {
            event.write(writer);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<PopChange, MetaError> {
        let topic = reader.text("topic")?;
        let consumer_group = reader.text("consumer group")?;
        let queue_id = reader.i32("queue id")?;
        let queue_id = QueueId::from_wire(queue_id).ok_or_else(|| reader.impossible("queue id", queue_id))?;
        // A byte and a count: the least that an event takes.
        let events = (0..reader.count("events", 5)?).map(|_| PopEvent::read(reader));
        Ok(PopChange {
            topic,
            consumer_group,
            queue_id,
            events: events.collect::<Result<_, _>>()?,
        })
    }
}

impl PopEvent {
    fn write(&self, writer: &mut Writer<'_>) {
        match self {
            PopEvent::Begin { queue_offset, since_ms } => {
                writer.u8(BEGIN);
                writer.i64(*queue_offset);
                writer.i64(*since_ms);
            }
            PopEvent::Out(out) => {
                writer.u8(OUT);
                writer.i64(out.popped_at_ms);
                writer.u32(out.invisible_ms);
                writer.i64(out.next);
                writer.text(&out.attempt);
                writer.count(out.messages.len());
                for &(queue_offset, times) in &out.messages {
                    writer.i64(queue_offset);
                    writer.u32(times);
                }
            }
            PopEvent::Carried { copies } => {
                writer.u8(CARRIED);
                writer.count(copies.len());
                for &(queue_offset, copy) in copies {
                    writer.i64(queue_offset);
                    writer.i64(copy);
                }
            }
            PopEvent::Done { queue_offsets } => {
                writer.u8(DONE);
                writer.count(queue_offsets.len());
                for &queue_offset in queue_offsets {
                    writer.i64(queue_offset);
                }
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<PopEvent, MetaError> {
        match reader.u8("event")? {
            BEGIN => Ok(PopEvent::Begin {
                queue_offset: reader.i64("queue offset")?,
                since_ms: reader.i64("time")?,
            }),
            OUT => {
                let popped_at_ms = reader.i64("time")?;
                let invisible_ms = reader.u32("invisible time")?;
                let next = reader.i64("next queue offset")?;
                let attempt = reader.text("attempt")?;
                let messages = (0..reader.count("messages", 12)?).map(|_| {
                    let queue_offset = reader.i64("queue offset")?;
                    Ok((queue_offset, reader.u32("times")?))
                });
                Ok(PopEvent::Out(OutEvent {
                    messages: messages.collect::<Result<_, MetaError>>()?,
                    popped_at_ms,
                    invisible_ms,
                    next,
                    attempt,
                }))
            }
            DONE => {
                let queue_offsets = (0..reader.count("messages", 8)?).map(|_| reader.i64("queue offset"));
                Ok(PopEvent::Done {
                    queue_offsets: queue_offsets.collect::<Result<_, _>>()?,
                })
            }
            CARRIED => {
                let count = reader.count("copies", 16)?;
                let copies = (0..count).map(|_| Ok((reader.i64("queue offset")?, reader.i64("copy")?)));
                Ok(PopEvent::Carried {
                    copies: copies.collect::<Result<_, MetaError>>()?,
                })
            }
            other => Err(reader.impossible("event", other)),
        }
    }
}
