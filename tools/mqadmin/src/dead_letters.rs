//! The `redeliver` command: resends dead letters to their consumer group.
//!
//! Dead letters cannot be deleted, so `--all` saves its position on the brokers, as the offset of TOOLS_CONSUMER in the
//! dead letter topic. It does so after each send: an interruption loses no message, and repeats at most one.

pub(super) mod counts;
mod sender;

use super::context::Context;
use super::error::Error;
use super::message_read::replicas::{self, Replica};
use super::message_text;
use super::registry::{Entry, Run};
use crate::output::counted;
use clap::{ArgAction, Args};
use client::ReceivedMessage;
use counts::{Count, CountDeadLetters, DeadQueue};
use metadata::topic_gaps::OffsetGaps;
use protocol::model::names::{TOOLS_GROUP, dlq_topic};
use sender::Sender;
use serde_json::{Value, json};
use std::io::Write;
use std::rc::Rc;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<Redeliver>(
        ("", "redeliver"),
        "Redeliver dead letters to their consumer group",
        &[
            "-g Billing -i 7F00000100002A9F0000000000000000",
            "-g Billing --all -o json",
            "-g Billing --all --again --to-topic",
        ],
    ),
    Entry::new::<CountDeadLetters>(
        ("", "group dlq"),
        "Count dead letters, and those that are left to redeliver",
        &["", "-g Billing -o json"],
    ),
];

#[derive(Debug, Args)]
pub(super) struct Redeliver {
    /// Consumer group whose dead letters to redeliver
    #[arg(short, long)]
    group: String,
    /// Comma-separated offset message IDs of the dead letters
    #[arg(
        short = 'i',
        long = "msgId",
        value_name = "IDS",
        value_delimiter = ',',
        required_unless_present = "all"
    )]
    ids: Vec<String>,
    /// Redeliver all dead letters that an earlier --all has not sent
    #[arg(long, conflicts_with = "ids", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false, action = ArgAction::Set)]
    all: bool,
    /// With --all, start over from the oldest dead letter
    #[arg(long, conflicts_with = "ids", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false, action = ArgAction::Set)]
    again: bool,
    /// With --all, stop after N dead letters
    #[arg(long, conflicts_with = "ids", value_name = "N", value_parser = clap::value_parser!(i64).range(1..))]
    limit: Option<i64>,
    /// With --all, omit the dead letters that arrived after the run that returned this `until` in its JSON output
    #[arg(long, conflicts_with = "ids", value_name = "ENDS", value_delimiter = ',', value_parser = parse_end)]
    until: Vec<(String, i64)>,
    /// Resend to the original topic, where all its groups receive them; needed for orderly, FIFO, lite, lite pull and broadcasting groups
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false, action = ArgAction::Set)]
    to_topic: bool,
}

/// Parses `BROKER:QUEUE:OFFSET` into the queue's [`name_of`] and its end offset.
fn parse_end(text: &str) -> Result<(String, i64), &'static str> {
    let end = text
        .rsplit_once(':')
        .and_then(|(queue, end)| Some((queue.to_owned(), end.parse().ok()?)));
    end.ok_or("pass the `until` of an earlier run unchanged")
}

fn name_of(queue: &DeadQueue) -> String {
    format!("{}:{}", queue.id.broker_name, queue.id.queue_id)
}

/// One run of the command, and its progress.
struct Redelivery<'a> {
    context: &'a Context,
    out: &'a mut dyn Write,
    sender: Sender<'a>,
    sent: usize,
    remaining: i64,
    /// The sent messages, if the output is a document.
    rows: Vec<Value>,
    /// The offset message IDs of the dead letters that have no destination.
    skipped: Vec<String>,
    ends: Vec<String>,
}

impl Run for Redeliver {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.group.trim();
        let sender = Sender::new(context, group, self.to_topic).await?;
        let mut run = Redelivery {
            context,
            out,
            sender,
            sent: 0,
            remaining: 0,
            rows: Vec::new(),
            skipped: Vec::new(),
            ends: Vec::new(),
        };
        let result = match self.all {
            true => self.send_all(&mut run, group).await,
            false => self.send_selected(&mut run, group).await,
        };
        match result {
            Err(error) if run.sent == 0 && run.skipped.is_empty() => Err(error),
            result => run.report(group, result),
        }
    }
}

impl Redeliver {
    async fn send_selected(&self, run: &mut Redelivery<'_>, group: &str) -> Result<(), Error> {
        let (context, topic) = (run.context, dlq_topic(group));
        let ids = self.ids.iter().map(|id| id.trim()).filter(|id| !id.is_empty());
        // A wrong ID must fail before any send. The messages are fetched twice, because all of them may not fit in memory.
        for id in ids.clone() {
            replicas::by_offset_id(context, &topic, id).await?;
            run.remaining += 1;
        }
        for id in ids {
            let line = run.send(&replicas::by_offset_id(context, &topic, id).await?).await?;
            run.print(&line)?;
        }
        Ok(())
    }

    async fn send_all(&self, run: &mut Redelivery<'_>, group: &str) -> Result<(), Error> {
        let mut planned = Vec::new();
        for master in masters(run.context, group).await? {
            let mut queues = counts::queues(&run.context.client, &master.address, group).await?;
            for queue in &mut queues {
                // Only the replica has the gaps that a broker does not list. `--limit` could never pass them.
                if queue.gaps == OffsetGaps::default() {
                    queue.gaps = master.skipped.of(queue.id.queue_id);
                }
                self.select(queue);
            }
            run.remaining = run.remaining.saturating_add(Count::default().with(&queues).pending);
            planned.extend(queues.into_iter().map(|queue| (Rc::clone(&master), queue)));
        }
        for (master, queue) in &planned {
            run.ends.push(format!("{}:{}", name_of(queue), queue.pending.end));
            // This makes --again resumable, and fails before any send if positions cannot be saved.
            run.save(master, queue, queue.pending.start).await?;
        }
        let mut allowed = self.limit.unwrap_or(i64::MAX);
        for (master, queue) in &planned {
            let end = queue.gaps.after_first(allowed, queue.pending.clone());
            if end > queue.pending.start {
                allowed -= queue.gaps.count(queue.pending.start..end);
                run.send_queue(master, queue, end).await?;
            }
        }
        Ok(())
    }

    /// Applies `--again` and `--until`.
    fn select(&self, queue: &mut DeadQueue) {
        if self.again {
            queue.pending.start = queue.min_offset;
        }
        if !self.until.is_empty() {
            let known = self.until.iter().find(|(name, _end)| *name == name_of(queue));
            queue.pending.end = queue.pending.end.min(known.map_or(0, |(_name, end)| *end));
        }
    }
}

/// Returns every master that has dead letters of the group. A slave cannot save the position.
async fn masters(context: &Context, group: &str) -> Result<Vec<Rc<Replica>>, Error> {
    let (masters, gaps) = replicas::select(context, &dlq_topic(group)).await?;
    if gaps.is_empty() {
        return Ok(masters);
    }
    let gaps: Vec<String> = gaps
        .iter()
        .map(|gap| format!("{}: {}", gap.broker_name, gap.detail))
        .collect();
    let cause = format!("redelivering all dead letters needs every master; {}", gaps.join("; "));
    Err(Error::other(
        cause,
        "start those masters, or redeliver selected dead letters",
    ))
}

impl Redelivery<'_> {
    async fn send_queue(&mut self, master: &Replica, queue: &DeadQueue, end: i64) -> Result<(), Error> {
        // Offsets can lack a message, for example if it has expired meanwhile.
        let remaining_after = self.remaining - queue.gaps.count(queue.pending.start..end);
        let mut scan = master.scan(queue.id.queue_id, queue.pending.start..end);
        while let Some(letters) = scan.next().await? {
            for letter in &letters {
                let line = self.send(letter).await?;
                self.save(master, queue, letter.queue_offset + 1).await?;
                self.print(&line)?;
            }
        }
        self.remaining = remaining_after;
        self.save(master, queue, end).await
    }

    async fn save(&self, master: &Replica, queue: &DeadQueue, position: i64) -> Result<(), Error> {
        let saved = self
            .context
            .admin
            .update_offset(&master.address, TOOLS_GROUP, &queue.id, position)
            .await;
        saved.map_err(|error| Error::from(error).with_prefix("failed to save the redelivery position"))
    }

    /// Returns the line that reports the outcome.
    async fn send(&mut self, letter: &ReceivedMessage) -> Result<String, Error> {
        let (result, from) = (self.sender.send(letter).await?, message_text::offset_id(letter));
        self.remaining -= 1;
        let Some(result) = result else {
            self.skipped.push(from.clone());
            return Ok(format!("{from} skipped: its original topic is unknown or deleted"));
        };
        let (topic, id) = (&*result.queue.topic, &result.offset_message_id);
        self.sent += 1;
        if self.context.wants_document() {
            self.rows
                .push(json!({"offsetMessageId": from, "topic": topic, "sentAs": id}));
        }
        Ok(format!("{from} resent as {id} to {topic}"))
    }

    fn print(&mut self, line: &str) -> Result<(), Error> {
        if !self.context.wants_document() {
            writeln!(self.out, "{line}")?;
            self.out.flush()?;
        }
        Ok(())
    }

    fn report(self, group: &str, result: Result<(), Error>) -> Result<(), Error> {
        let left = if self.remaining > 0 {
            format!("; {} left", self.remaining)
        } else {
            String::new()
        };
        let skipped = match self.skipped.len() {
            0 => String::new(),
            count => format!("; {count} skipped"),
        };
        let summary = format!(
            "redelivered {} of {group}{skipped}{left}",
            counted(self.sent, "dead letter")
        );
        let is_success = result.is_ok() && self.skipped.is_empty();
        if self.context.wants_document() {
            let failure = result.err().map(|error| {
                let text = error.to_string();
                let (cause, fix) = text.split_once("\nfix: ").unwrap_or((&text, ""));
                json!({"cause": cause, "fix": fix})
            });
            let document = json!({
                "consumerGroup": group,
                "messages": self.rows,
                "skipped": self.skipped,
                "remaining": self.remaining,
                "until": self.ends.join(","),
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
