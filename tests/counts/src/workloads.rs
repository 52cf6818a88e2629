//! The workloads. Each waits for all its responses before it sends more, so the broker's work does not depend on
//! timing.

use crate::session::{BODY_SIZE, Session, TAIL_CACHE_SIZE};
use std::io;

/// The requests in one write of a pipelined workload, and the messages in a large pull.
const WINDOW: usize = 32;
/// The messages in a batch.
const BATCH: usize = 128;

/// A sequence of requests. Messages have 1 KiB, a key and a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// One send at a time, so each has its own group commit.
    Send,
    /// 32 sends in flight.
    PipelinedSend,
    /// Batches of 128 messages.
    Batch,
    /// One pull at a time, of one message in the tail cache.
    Pull,
    /// 32 such pulls in flight.
    PipelinedPull,
    /// Pulls of 32 messages in the page cache.
    BacklogPull,
    /// A held pull, and the send that wakes it.
    WokenPull,
    /// One pop of one message at a time.
    Pop,
    /// One acknowledgement at a time.
    Ack,
    /// Pops of 32 messages from any queue.
    BatchPop,
    /// One orderly pop of one message at a time, and its acknowledgement.
    FifoPop,
    /// 32 sends of timers with one due time, and a pull that waits for their delivery.
    Timer,
    /// 32 half messages in flight, and then their commits.
    Transaction,
}

impl Workload {
    /// The number of messages in one [`Workload::step`].
    #[must_use]
    pub fn messages_per_step(self) -> usize {
        match self {
            Workload::PipelinedSend | Workload::PipelinedPull | Workload::BacklogPull => WINDOW,
            Workload::BatchPop | Workload::Timer | Workload::Transaction => WINDOW,
            Workload::Batch => BATCH,
            _ => 1,
        }
    }

    /// Stores or pops the messages that later runs need. They may handle `messages` in total.
    ///
    /// # Errors
    /// A request failed.
    pub fn prepare(self, session: &mut Session, messages: usize) -> io::Result<()> {
        let messages = messages.next_multiple_of(WINDOW);
        match self {
            Workload::Send | Workload::PipelinedSend | Workload::Batch | Workload::WokenPull => Ok(()),
            Workload::Timer | Workload::Transaction => Ok(()),
            Workload::Pull | Workload::PipelinedPull | Workload::Pop | Workload::BatchPop | Workload::FifoPop => {
                Workload::PipelinedSend.run(session, messages)
            }
            Workload::BacklogPull => {
                Workload::PipelinedSend.run(session, messages)?;
                // Later messages evict these from the tail caches of two shards.
                Workload::Batch.run(session, 2 * TAIL_CACHE_SIZE / BODY_SIZE)
            }
            Workload::Ack => {
                Workload::PipelinedSend.run(session, messages)?;
                Workload::Pop.run(session, messages)?;
                session.receipts.reverse();
                Ok(())
            }
        }
    }

    /// Sends the requests for this number of messages.
    ///
    /// # Errors
    /// A request failed.
    pub fn run(self, session: &mut Session, messages: usize) -> io::Result<()> {
        let per_step = self.messages_per_step();
        assert!(
            messages.is_multiple_of(per_step),
            "{self:?} cannot handle {messages} messages"
        );
        (0..messages / per_step).try_for_each(|step| self.step(session, step))
    }

    /// Sends one write of requests, and waits for their responses. `queue` wraps around.
    ///
    /// # Errors
    /// A request failed.
    pub fn step(self, session: &mut Session, queue: usize) -> io::Result<()> {
        let requests = match self {
            Workload::Send => vec![session.send(queue)],
            Workload::PipelinedSend => (0..WINDOW).map(|queue| session.send(queue)).collect(),
            Workload::Batch => vec![session.send_batch(queue, BATCH)],
            Workload::Pull => vec![session.pull(queue, 1)],
            Workload::PipelinedPull => (0..WINDOW).map(|queue| session.pull(queue, 1)).collect(),
            Workload::BacklogPull => vec![session.pull(queue, WINDOW)],
            Workload::WokenPull => vec![session.pull(queue, 1), session.send(queue)],
            Workload::Pop => return session.pop(queue, false),
            Workload::BatchPop => vec![session.pop_request("-1", WINDOW, false)],
            Workload::FifoPop => {
                session.pop(queue, true)?;
                std::mem::take(&mut session.receipts)
            }
            Workload::Timer => return session.deliver_timers(queue, WINDOW),
            Workload::Transaction => session.begin_transactions(WINDOW)?,
            Workload::Ack => vec![session.receipts.pop().expect("a receipt was prepared for each message")],
        };
        session.client.call(requests).map(drop)
    }
}
