//! `group unblock`: moves the head of a blocked ordered queue to the group's dead letters.

use super::broker_named;
use crate::context::Context;
use crate::error::{Error, is_unsupported};
use crate::output::counted;
use crate::registry::Run;
use crate::targets::Broker;
use clap::Args;
use protocol::body::offset::{Continuation, UnblockedQueue};
use protocol::header::offset::UnblockQueueRequest;
use protocol::model::names::dlq_topic;
use protocol::request_code::RequestCode;
use protocol::user_text::one_line;
use serde_json::json;
use std::io::Write;

#[derive(Debug, Args)]
pub(super) struct Unblock {
    /// Consumer group
    #[arg(short, long)]
    group: String,
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// The broker's name, or the address of its master
    #[arg(short, long, value_name = "NAME")]
    broker: String,
    /// Queue ID
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    queue: i32,
    /// Queue offset of the head, from `group diagnose`; with any other offset, nothing changes
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    offset: i64,
}

impl Run for Unblock {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (group, topic) = (self.group.trim(), self.topic.trim());
        let targets = broker_named(context, &self.broker).await?;
        let done = targets
            .on_masters(async |master| self.unblock_on(context, master).await)
            .await;
        for (master, moved) in done.complete()? {
            let (dead_letters, next) = (dlq_topic(group), next_step(&moved.continuation));
            if context.wants_document() {
                let document = json!({
                    "consumerGroup": group, "topic": topic, "brokerName": master.name, "queueId": self.queue,
                    "offset": self.offset, "msgId": moved.msg_id, "deadLetterTopic": dead_letters,
                    "continuation": moved.continuation, "next": next,
                });
                return context.document(out, &document);
            }
            let id = one_line(moved.msg_id.as_deref().unwrap_or("-"));
            let place = format!("{topic}/{}/{}", master.name, self.queue);
            writeln!(
                out,
                "moved message {id} at offset {} of {place} to {dead_letters}",
                self.offset
            )?;
            writeln!(out, "{}", one_line(&next))?;
        }
        Ok(())
    }
}

impl Unblock {
    async fn unblock_on(&self, context: &Context, master: &Broker) -> Result<UnblockedQueue, Error> {
        let header = UnblockQueueRequest {
            group: self.group.trim().to_owned(),
            topic: self.topic.trim().to_owned(),
            queue_id: self.queue,
            offset: self.offset,
        };
        let (client, request) = (&context.client, RequestCode::UNBLOCK_QUEUE);
        match client.invoke_for_body(&master.address, request, &header).await {
            Err(error) if is_unsupported(&error) => Err(Error::other(
                format!("broker {} cannot unblock a queue", master.name),
                "upgrade it, or save the message and pass it with `mqadmin group reset`",
            )),
            outcome => Ok(outcome?),
        }
    }
}

fn next_step(continuation: &Continuation) -> String {
    const OWN_COPY: &str = "a gRPC push consumer may still retry its own copy of the message; restart it to end that";
    match continuation {
        Continuation::Notified { client_id } => format!(
            "client {client_id} was told to continue after it; restart that client if the queue has not moved in a \
             minute, as when its listener never returns"
        ),
        Continuation::Unreachable { client_id } => format!(
            "client {client_id} holds the queue's lock, but is not connected to this broker; restart it if it is running"
        ),
        Continuation::NextPull => {
            "no client holds the queue's lock; the group continues with its next read, so start or restart its consumer"
                .to_owned()
        }
        Continuation::NextPop { in_flight: 0 } => format!("the next message is available now; {OWN_COPY}"),
        Continuation::NextPop { in_flight } => format!(
            "the consumer still holds {}, and an ordered queue waits until it acknowledges or returns them; {OWN_COPY}",
            counted(in_flight, "later message")
        ),
        Continuation::OffsetChanged => {
            "the group's offset changed meanwhile, so it was kept; the group may have consumed the message".to_owned()
        }
    }
}
