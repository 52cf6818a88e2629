//! A master's record of the redelivered letters in one queue.
//!
//! A broker without `REDELIVER_DEAD_LETTERS`, such as Apache's, has only a position: the offset of TOOLS_CONSUMER. This
//! program then sends each letter, and moves the position afterwards. An interruption repeats at most one letter.

use super::counts::DeadQueue;
use super::sender::Sender;
use crate::context::Context;
use crate::error::Error;
use crate::message_text::offset_id;
use client::{ReceivedMessage, body_of};
use metadata::intervals::Intervals;
use metadata::redelivery::{CLAIM_MS, Change, Claim, LETTERS_MAX, Letter, Verdict};
use protocol::body::to_java_json;
use protocol::model::names::TOOLS_GROUP;
use protocol::request_code::RequestCode;

pub(super) struct Ledger<'a> {
    pub(super) context: &'a Context,
    pub(super) address: String,
    pub(super) queue: DeadQueue,
}

impl Ledger<'_> {
    async fn request(&self, change: &Change) -> Result<Vec<Verdict>, Error> {
        let (request, header) = (RequestCode::REDELIVER_DEAD_LETTERS, self.queue.header());
        let body = to_java_json(change).into();
        let response = self
            .context
            .client
            .invoke(&self.address, request, &header, body)
            .await?;
        Ok(body_of(request, &self.address, &response)?)
    }

    /// Moves the position of a broker that has nothing else.
    pub(super) async fn save_position(&self, position: i64) -> Result<(), Error> {
        if self.queue.has_ledger {
            return Ok(());
        }
        let (admin, queue) = (&self.context.admin, &self.queue.id);
        let saved = admin.update_offset(&self.address, TOOLS_GROUP, queue, position).await;
        saved.map_err(|error| Error::from(error).with_prefix("failed to save the redelivery position"))
    }

    /// Makes letters wait again, so that a run without `--again` can complete this one.
    pub(super) async fn rewind(&mut self, offsets: Intervals) -> Result<(), Error> {
        let before = self.queue.redelivered.clone();
        for range in offsets.ranges() {
            self.queue.redelivered.remove(range.start, range.end);
        }
        if self.queue.has_ledger && self.queue.redelivered != before {
            self.request(&Change::Rewind(offsets)).await?;
        }
        Ok(())
    }

    /// Sends at least the first of `letters` to `topic`. Returns the ID of each copy, or `None` if it was sent before.
    pub(super) async fn send(
        &self,
        sender: &Sender<'_>,
        topic: &str,
        letters: &[ReceivedMessage],
    ) -> Result<Vec<Option<String>>, Error> {
        let first = &letters[0];
        if !self.queue.has_ledger {
            return Ok(vec![Some(sender.send(first, topic, None).await?)]);
        }
        let named = |letter: &ReceivedMessage| Letter {
            queue_offset: letter.queue_offset,
            store_timestamp: letter.store_timestamp,
        };
        let change = Change::Send {
            topic: topic.to_owned(),
            letters: letters.iter().take(LETTERS_MAX).map(named).collect(),
        };
        loop {
            let mut copies = Vec::new();
            for verdict in self.request(&change).await?.into_iter().take(letters.len()) {
                copies.push(match verdict {
                    Verdict::Sent(id) => Some(id),
                    Verdict::AlreadySent => None,
                    // The caller reports the earlier letters before this one can fail.
                    _ if !copies.is_empty() => break,
                    Verdict::Claimed(claim) => Some(self.send_claimed(sender, first, topic, claim).await?),
                    Verdict::InProgress(claim) | Verdict::Abandoned(claim)
                        if sender.has_copy(first, topic, claim).await? =>
                    {
                        self.request(&Change::Confirm(claim)).await?;
                        None
                    }
                    Verdict::InProgress(_claim) => return Err(in_progress(first)),
                    Verdict::Abandoned(claim) => {
                        self.request(&Change::Release(claim)).await?;
                        break;
                    }
                });
            }
            if !copies.is_empty() {
                return Ok(copies);
            }
        }
    }

    async fn send_claimed(
        &self,
        sender: &Sender<'_>,
        letter: &ReceivedMessage,
        topic: &str,
        claim: Claim,
    ) -> Result<String, Error> {
        let sent = sender.send(letter, topic, Some(claim)).await;
        match &sent {
            Ok(_id) => drop(self.request(&Change::Confirm(claim)).await?),
            // The copy may be stored, so the next run must search for it.
            Err(Error::Client(client::Error::NoAnswer { .. }) | Error::Other { .. }) => {}
            Err(_refused) => drop(self.request(&Change::Release(claim)).await),
        }
        sent
    }
}

fn in_progress(letter: &ReceivedMessage) -> Error {
    Error::other(
        format!(
            "another redelivery is sending {}, or was interrupted",
            offset_id(letter)
        ),
        format!("repeat the command in {} s", CLAIM_MS / 1000),
    )
}
