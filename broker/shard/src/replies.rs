//! What is to be said of messages that wait for their group commit.
//!
//! A send is answered when the batch that its record lies in has been committed, which many sends share. What the answer
//! will say is kept in one vector and one text buffer a batch, so that a waiting send costs no allocation of its own.

use crate::requests::ReplyTo;
use bytes::BytesMut;
use config::settings::SendReplyFields;
use engine::Appended;
use protocol::field_name;
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::model::QueueId;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::sync::oneshot;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;

/// Who is told what has become of a message.
#[derive(Debug)]
pub enum Told {
    /// A client, by the answer to its send.
    Client(ReplyTo),
    /// A task of the broker.
    Task(oneshot::Sender<Result<ResponseCode, String>>),
}

impl Told {
    /// A task, which hears it by the other end.
    #[must_use]
    pub fn task() -> (Told, oneshot::Receiver<Result<ResponseCode, String>>) {
        let (told, outcome) = oneshot::channel();
        (Told::Task(told), outcome)
    }
}

/// What is to be told of a request's messages, beside their places.
#[derive(Debug)]
pub struct Notice<'a> {
    /// Who wants to know.
    pub told: Told,
    /// The queue it was sent to.
    pub queue_id: QueueId,
    /// What is to be added to the queue offset: of a static topic's queue the client knows another one.
    pub offset_delta: i64,
    /// When the request came: for the latency statistics.
    pub accepted: Instant,
    /// The answer waits for flush and slaves (property WAIT).
    pub wait: bool,
    /// The id by which the producer knows its message.
    pub unique_id: &'a str,
    /// By which it can be called back, if it waits for its time.
    pub recall_handle: Option<String>,
}

/// One send that waits.
#[derive(Debug)]
struct WaitingSend {
    told: Told,
    accepted: Instant,
    appended: Instant,
    wait: bool,
    queue_id: QueueId,
    /// Of a batch, that of the first message.
    queue_offset: i64,
    message_ids: Range<usize>,
    unique_id: Range<usize>,
    recall_handle: Option<Box<str>>,
}

/// What an answer to a send says.
#[derive(Clone, Copy, Debug)]
pub struct SendReply<'a> {
    message_ids: &'a str,
    unique_id: &'a str,
    recall_handle: Option<&'a str>,
    queue_id: QueueId,
    queue_offset: i64,
}

impl SendReply<'_> {
    /// Appends the answer. `code` is a send status: success, or one of the "stored, but" codes.
    pub fn write(&self, to: &ReplyTo, code: ResponseCode, fields: &SendReplyFields, out: &mut BytesMut) {
        let mut header = HeaderWriter::response(out, to.serialize, code, to.opaque);
        header.put_named(field_name!("msgId"), self.message_ids);
        header.put_named_i64(field_name!("queueId"), i64::from(self.queue_id.to_wire()));
        header.put_named_i64(field_name!("queueOffset"), self.queue_offset);
        if !self.unique_id.is_empty() {
            header.put_named(field_name!("transactionId"), self.unique_id);
        }
        if let Some(handle) = self.recall_handle {
            header.put_named(field_name!("recallHandle"), handle);
        }
        header.put_named(field_name!("MSG_REGION"), &fields.region);
        header.put_named_bool(field_name!("TRACE_ON"), fields.trace_on);
        // The fields of this answer are a few hundred bytes, far below what a frame may hold.
        let written = header.finish(0);
        debug_assert!(
            written.is_ok(),
            "an answer to a send does not fit into a frame: {written:?}"
        );
    }
}

impl ReplyTo {
    /// Appends the answer to a send whose batch could not be stored.
    pub(super) fn write_failure(&self, remark: &str, out: &mut BytesMut) {
        let code = ResponseCode::SERVICE_NOT_AVAILABLE;
        let mut header = HeaderWriter::response(out, self.serialize, code, self.opaque);
        header.set_remark(remark);
        let written = header.finish(0);
        debug_assert!(written.is_ok(), "an error does not fit into a frame: {written:?}");
    }
}

/// The sends of one group commit.
#[derive(Debug)]
pub struct WaitingBatch {
    /// The engine's number of the group commit.
    batch: u64,
    /// When the first of them was accepted.
    pub since: Instant,
    /// When it was committed here, if it has to wait for slaves since.
    pub committed: Option<Instant>,
    text: String,
    sends: Vec<WaitingSend>,
}

impl WaitingBatch {
    /// How many sends.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a batch has a send")]
    pub fn len(&self) -> usize {
        self.sends.len()
    }

    /// Tells of all of them, in the order in which they were appended: whom, when it was accepted and when appended, and what the answer says.
    pub fn tell(&mut self, mut tell: impl FnMut(Told, (Instant, Instant), SendReply<'_>)) {
        let text = |range: &Range<usize>| self.text.get(range.clone()).unwrap_or_default();
        for send in self.sends.drain(..) {
            let reply = SendReply {
                message_ids: text(&send.message_ids),
                unique_id: text(&send.unique_id),
                recall_handle: send.recall_handle.as_deref(),
                queue_id: send.queue_id,
                queue_offset: send.queue_offset,
            };
            tell(send.told, (send.accepted, send.appended), reply);
        }
    }

    /// Takes its sends out that do not wait for flush and slaves; `None` if there are none.
    pub fn take_unwaiting(&mut self) -> Option<WaitingBatch> {
        if self.sends.iter().all(|send| send.wait) {
            return None;
        }
        Some(WaitingBatch {
            batch: self.batch,
            since: self.since,
            committed: self.committed,
            text: self.text.clone(),
            sends: self.sends.extract_if(.., |send| !send.wait).collect(),
        })
    }
}

/// The sends of one shard that wait, oldest batch first.
#[derive(Debug, Default)]
pub struct WaitingSends {
    batches: VecDeque<WaitingBatch>,
    /// Buffers of a batch that was answered, to be used again.
    spare: Option<(String, Vec<WaitingSend>)>,
}

impl WaitingSends {
    /// Remembers a send whose messages have these places.
    pub fn push(&mut self, stored: &[Appended], store_host: SocketAddr, notice: Notice<'_>) {
        let (Some(first), Some(last)) = (stored.first(), stored.last()) else {
            return;
        };
        let batch = last.batch.0;
        if self.batches.back().is_none_or(|waiting| waiting.batch != batch) {
            let (text, sends) = self.spare.take().unwrap_or_default();
            self.batches.push_back(WaitingBatch {
                batch,
                since: notice.accepted,
                committed: None,
                text,
                sends,
            });
        }
        let Some(waiting) = self.batches.back_mut() else { return };
        let text = &mut waiting.text;
        let start = text.len();
        for one in stored {
            if text.len() > start {
                text.push(',');
            }
            let physical_offset = one.physical_offset;
            OffsetMessageId {
                store_host,
                physical_offset,
            }
            .push_to(text);
        }
        let middle = text.len();
        text.push_str(notice.unique_id);
        waiting.sends.push(WaitingSend {
            told: notice.told,
            accepted: notice.accepted,
            appended: Instant::now(),
            wait: notice.wait,
            queue_id: notice.queue_id,
            // While a queue is being moved, nobody can say yet.
            queue_offset: first.queue_offset.0.saturating_add(notice.offset_delta).max(-1),
            message_ids: start..middle,
            unique_id: middle..text.len(),
            recall_handle: notice.recall_handle.map(String::into_boxed_str),
        });
    }

    /// Takes out the oldest batch if it is `batch` or older.
    pub fn take_until(&mut self, batch: u64) -> Option<WaitingBatch> {
        self.batches.front().filter(|oldest| oldest.batch <= batch)?;
        self.batches.pop_front()
    }

    /// Takes the sends of a batch out that do not wait for flush and slaves; `None` if there are none.
    pub fn take_unwaiting(&mut self, batch: u64) -> Option<WaitingBatch> {
        let waiting = self.batches.iter_mut().find(|waiting| waiting.batch == batch)?;
        waiting.take_unwaiting()
    }

    /// Takes out the oldest batch if it has waited since before `limit`.
    pub fn take_older_than(&mut self, limit: Instant) -> Option<WaitingBatch> {
        self.batches.front().filter(|oldest| oldest.since < limit)?;
        self.batches.pop_front()
    }

    /// Since when the oldest batch waits.
    #[must_use]
    pub fn oldest(&self) -> Option<Instant> {
        self.batches.front().map(|oldest| oldest.since)
    }

    /// Gives the buffers of an answered batch back.
    pub fn recycle(&mut self, answered: WaitingBatch) {
        let WaitingBatch {
            mut text, mut sends, ..
        } = answered;
        // One huge batch must not keep its buffers for ever.
        if text.capacity() <= 256 * 1024 {
            text.clear();
            sends.clear();
            self.spare = Some((text, sends));
        }
    }
}
