//! `SendMessage`. The request names only the topic; the proxy chooses the queue.

use super::connection::check_status;
use super::wire::{self, Message, Publishing, Resource, SendMessageRequest, SendMessageResponse, Settings, Time};
use super::{CallError, Channel};
use crate::error::Error;
use crate::load::compose::Composer;
use crate::load::send_context::SendContext;
use crate::options::Options;
use client::{RouteQueue, SendStatus};
use protocol::message::properties::{self, names};
use std::pin::Pin;
use std::rc::Rc;

/// A send that returns the queue offset of its first message.
pub(crate) type Call = Pin<Box<dyn Future<Output = Result<u64, CallError>>>>;

/// Connects a producer of the run's topics.
pub(crate) async fn open(proxy: &str, options: &Options) -> Result<Channel, Error> {
    let topics = options.topic_names().into_iter().map(Resource::named).collect();
    let settings = Settings {
        client_type: wire::CLIENT_PRODUCER,
        publishing: Some(Publishing { topics }),
        subscription: None,
    };
    Channel::open(proxy, settings).await
}

/// Builds a send of `count` messages to the topic of `queue`. Also returns the total size of their bodies.
pub(crate) fn compose(
    channel: &Rc<Channel>,
    composer: &mut Composer,
    queue: &RouteQueue,
    context: SendContext,
    count: usize,
) -> (Call, u64) {
    let messages: Vec<Message> = (0..count).map(|_number| message(composer, queue, context)).collect();
    let bytes = messages.iter().map(|message| message.body.len() as u64).sum();
    let (channel, request) = (Rc::clone(channel), SendMessageRequest { messages });
    let call = async move {
        let response: SendMessageResponse = channel.unary("SendMessage", &request).await?;
        check_status(response.status)?;
        Ok(response.entries.first().ok_or(CallError::Incomplete)?.offset)
    };
    (Box::pin(call), bytes)
}

/// Returns the status of a send that was stored, but not with the configured durability.
pub(crate) fn degraded_status(error: &CallError) -> Option<SendStatus> {
    let CallError::Refused { code, .. } = error else {
        return None;
    };
    match *code {
        wire::MASTER_PERSISTENCE_TIMEOUT => Some(SendStatus::FlushDiskTimeout),
        wire::SLAVE_PERSISTENCE_TIMEOUT => Some(SendStatus::FlushSlaveTimeout),
        wire::HA_NOT_AVAILABLE => Some(SendStatus::SlaveNotAvailable),
        _ => None,
    }
}

fn message(composer: &mut Composer, queue: &RouteQueue, context: SendContext) -> Message {
    let mut message = Message {
        topic: Resource::named(&*queue.topic),
        body: composer.next_message(queue, context),
        ..Message::default()
    };
    let system = &mut message.system_properties;
    system.body_encoding = wire::ENCODING_IDENTITY;
    system.message_type = wire::MESSAGE_NORMAL;
    system.born_timestamp = Time::of_ms(runtime::wall_clock_ms());
    system.born_host = "mqbench".to_owned();
    for (name, value) in properties::iter(composer.properties()) {
        match name {
            names::UNIQ_KEY => system.message_id = value.to_owned(),
            names::KEYS => system.keys.push(value.to_owned()),
            names::TAGS => system.tag = Some(value.to_owned()),
            names::WAIT => {}
            _ => drop(message.user_properties.insert(name.to_owned(), value.to_owned())),
        }
    }
    message
}
