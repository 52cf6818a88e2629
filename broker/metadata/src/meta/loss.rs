//! The records of a possible loss of the log's end, after which queue offsets are assigned again.

use super::codec::{MetaError, Reader, Writer};
use engine::Position;
use protocol::model::QueueId;

/// Where a shard's log continued after it may have lost messages that consumers had read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossPoint {
    /// A position in the shard's log. The messages from there on may have the queue offsets of lost ones.
    pub position: Position,
    /// No lost message had this queue offset or a higher one. It is `i64::MAX` unless an offset base was retired.
    pub suspect_below: i64,
    /// Whether the positions of all readers are still being checked.
    pub in_window: bool,
}

/// The positions from which a group's readers were redirected in one queue. It replaces the previous list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirects {
    pub topic: String,
    pub consumer_group: String,
    pub queue_id: QueueId,
    pub from: Vec<i64>,
}

impl LossPoint {
    pub(super) fn write(self, writer: &mut Writer<'_>) {
        writer.position(self.position);
        writer.i64(self.suspect_below);
        writer.u8(self.in_window.into());
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<LossPoint, MetaError> {
        Ok(LossPoint {
            position: reader.position()?,
            suspect_below: reader.i64("queue offset")?,
            in_window: match reader.u8("window")? {
                state @ 2.. => return Err(reader.invalid("window", state)),
                state => state == 1,
            },
        })
    }
}

impl Redirects {
    pub(super) fn write(&self, writer: &mut Writer<'_>) {
        writer.text(&self.topic);
        writer.text(&self.consumer_group);
        writer.i32(self.queue_id.to_wire());
        writer.count(self.from.len());
        self.from.iter().for_each(|&queue_offset| writer.i64(queue_offset));
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Redirects, MetaError> {
        let (topic, consumer_group, queue_id) = reader.group_queue()?;
        Ok(Redirects {
            topic,
            consumer_group,
            queue_id,
            from: (0..reader.count("positions", 8)?)
                .map(|_| reader.i64("queue offset"))
                .collect::<Result<_, _>>()?,
        })
    }
}
