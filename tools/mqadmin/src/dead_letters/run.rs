//! One run of `redeliver`: sends dead letters, and reports the outcome of each.

use super::ledger::Ledger;
use super::sender::Sender;
use crate::context::Context;
use crate::error::Error;
use crate::message_text::offset_id;
use crate::output::counted;
use client::ReceivedMessage;
use serde_json::{Value, json};
use std::io::Write;

pub(super) struct Redelivery<'a> {
    pub(super) context: &'a Context,
    out: &'a mut dyn Write,
    sender: Sender<'a>,
    /// The number of letters that may still be sent.
    pub(super) allowed: usize,
    pub(super) remaining: i64,
    /// The offsets of each queue that a later run with `--until` covers.
    pub(super) until: Vec<String>,
    sent: usize,
    /// The sent messages, if the output is a document.
    rows: Vec<Value>,
    /// The offset message IDs of the dead letters that an earlier or concurrent run has sent.
    repeated: Vec<String>,
    /// The offset message IDs of the dead letters that have no destination.
    skipped: Vec<String>,
}

impl<'a> Redelivery<'a> {
    pub(super) fn new(
        context: &'a Context,
        out: &'a mut dyn Write,
        sender: Sender<'a>,
        limit: usize,
    ) -> Redelivery<'a> {
        Redelivery {
            context,
            out,
            sender,
            allowed: limit,
            remaining: 0,
            until: Vec::new(),
            sent: 0,
            rows: Vec::new(),
            repeated: Vec::new(),
            skipped: Vec::new(),
        }
    }

    /// Handles at least the first of `letters`, which are in one queue, and returns their number.
    pub(super) async fn send_leading(
        &mut self,
        ledger: &Ledger<'_>,
        letters: &[ReceivedMessage],
    ) -> Result<usize, Error> {
        let Some(topic) = self.sender.destination(&letters[0]).await? else {
            let from = offset_id(&letters[0]);
            self.remaining -= 1;
            self.skipped.push(from.clone());
            self.print(&[format!("{from} skipped: its original topic is unknown or deleted")])?;
            return Ok(1);
        };
        let alike = letters.iter().take(self.allowed.max(1));
        let count = alike
            .take_while(|one| self.sender.have_one_destination(one, &letters[0]))
            .count();
        let copies = ledger.send(&self.sender, &topic, &letters[..count]).await?;
        let mut lines = Vec::new();
        for (from, copy) in letters.iter().map(offset_id).zip(&copies) {
            (self.remaining, self.allowed) = (self.remaining - 1, self.allowed.saturating_sub(1));
            let Some(id) = copy else {
                lines.push(format!("{from} was already redelivered"));
                self.repeated.push(from);
                continue;
            };
            self.sent += 1;
            lines.push(format!("{from} resent as {id} to {topic}"));
            if self.context.wants_document() {
                self.rows
                    .push(json!({"offsetMessageId": from, "topic": topic, "sentAs": id}));
            }
        }
        self.print(&lines)?;
        Ok(copies.len())
    }

    fn print(&mut self, lines: &[String]) -> Result<(), Error> {
        if !self.context.wants_document() {
            for line in lines {
                writeln!(self.out, "{line}")?;
            }
            self.out.flush()?;
        }
        Ok(())
    }

    pub(super) fn report(self, group: &str, result: Result<(), Error>) -> Result<(), Error> {
        if result.is_err() && self.sent + self.repeated.len() + self.skipped.len() == 0 {
            return result;
        }
        let mut parts = vec![format!("redelivered {} of {group}", counted(self.sent, "dead letter"))];
        for (count, state) in [
            (self.repeated.len(), "already redelivered"),
            (self.skipped.len(), "skipped"),
            (usize::try_from(self.remaining).unwrap_or(0), "left"),
        ] {
            parts.extend((count > 0).then(|| format!("{count} {state}")));
        }
        let (summary, is_success) = (parts.join("; "), result.is_ok() && self.skipped.is_empty());
        if self.context.wants_document() {
            let failure = result.err().map(|error| {
                let text = error.to_string();
                let (cause, fix) = text.split_once("\nfix: ").unwrap_or((&text, ""));
                json!({"cause": cause, "fix": fix})
            });
            let document = json!({
                "consumerGroup": group,
                "messages": self.rows,
                "alreadyRedelivered": self.repeated,
                "skipped": self.skipped,
                "remaining": self.remaining,
                "until": self.until.join(","),
                "failure": failure,
            });
            self.context.document(self.out, &document)?;
        } else {
            result.map_err(|error| error.with_prefix(&summary))?;
            writeln!(self.out, "{summary}")?;
        }
        if is_success { Ok(()) } else { Err(Error::Reported) }
    }
}
