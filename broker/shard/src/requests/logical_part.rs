//! Translates between the offsets of a static topic's logical queue and those of the physical queue that holds a part of it.

use protocol::body::route::LogicQueueItem;
use protocol::header_writer::HeaderWriter;
use protocol::model::QueueId;
use protocol::response_code::ResponseCode;

/// The part of a logical queue in which a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogicalPart {
    /// The logical queue.
    pub queue_id: QueueId,
    /// What is to be added to queue offsets of the part; `i64::MIN` while that is not decided.
    pub delta: i64,
    /// Logical offset at which the next part begins, negative if that is not decided; `None` for the last one.
    next: Option<i64>,
    /// The logical queue goes to here at least.
    newest: i64,
}

/// What a pull is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// Whether there are messages, and what to do else.
    pub code: ResponseCode,
    /// Where to read on.
    pub next: i64,
    /// The oldest message.
    pub min: i64,
    /// One more than the newest.
    pub max: i64,
}

impl LogicalPart {
    pub fn new(queue: i32, parts: &[LogicQueueItem], place: usize) -> Option<LogicalPart> {
        let part = parts.get(place)?;
        Some(LogicalPart {
            queue_id: QueueId::from_wire(queue)?,
            delta: if part.is_decided() { part.delta() } else { i64::MIN },
            next: parts.get(place + 1).map(|next| next.logic_offset),
            newest: parts.iter().map(|part| part.logic_offset).max().unwrap_or(0),
        })
    }

    /// Whether the queue goes on in another part.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.next.is_some()
    }

    /// Whether a reader has to wait until it is decided where the queue goes on.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.next.is_some_and(|next| next < 0)
    }

    /// What a pull of the logical queue is told, when one of the part was told this. `at_end`: there is nothing more in a sealed part.
    #[must_use]
    pub fn read(&self, read: Read, at_end: bool) -> Read {
        let logical = |queue_offset: i64| queue_offset.saturating_add(self.delta).max(0);
        let mut told = Read {
            code: read.code,
            next: logical(read.next),
            min: logical(read.min),
            max: logical(read.max).max(self.newest),
        };
        match self.next {
            Some(next) if next >= 0 && at_end => {
                told.code = ResponseCode::PULL_RETRY_IMMEDIATELY;
                told.next = next;
            }
            Some(next) if next >= 0 => told.next = told.next.min(next),
            Some(_undecided) if at_end => told.code = ResponseCode::PULL_NOT_FOUND,
            _ => {}
        }
        told
    }
}

/// Writes the places of an answer to a pull.
pub fn put_read(out: &mut HeaderWriter<'_>, read: &Read, logical: Option<&LogicalPart>) {
    out.put_i64("nextBeginOffset", read.next);
    out.put_i64("minOffset", read.min);
    out.put_i64("maxOffset", read.max);
    if let Some(logical) = logical {
        out.put_i64("offsetDelta", logical.delta);
    }
}
