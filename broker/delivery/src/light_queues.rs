//! Light message queues (LMQ): a message names queues beside its own in `INNER_MULTI_DISPATCH`, and consumers of each of them get it.
//!
//! Each of these queues has a message of its own, in its own shard, so it is read, kept, copied and deleted like any other. Apache's broker has one record
//! for all, whose queues must then lie in one log. The copies are stored before the message itself: who is answered SEND_OK finds it in every queue, and
//! one that was cut short is sent again, as any other.
//!
//! A lite topic ([`protocol::lite_topic`]) is the light queue that a message for it names by its property `__LITE_TOPIC`.

use config::settings::Settings;
use metadata::error::Error;
use protocol::lite_topic;
use protocol::message::properties::{self, names};
use protocol::model::{QueueId, check_topic, names as topics};
use shard::context::PerCore;
use shard::message::OwnedMessage;
use shard::store::{MessageStore, Sender};
use std::rc::Rc;

/// Bytes of all copies of a message together.
const COPIES_SIZE_MAX: usize = 64 << 20;

/// Whether a message that goes to `topic` goes to the queues that it names, too. One that waits does so when its time has come.
#[must_use]
pub fn are_served(settings: &Settings, topic: &str) -> bool {
    let config = &settings.config;
    let is_own = !topic.starts_with(topics::RETRY_PREFIX) && !topics::is_system_topic(topic);
    config.enable_lmq && config.enable_multi_dispatch && is_own
}

/// Looks at the names in `INNER_MULTI_DISPATCH` of a message with a body of `body_size` bytes.
///
/// # Errors
/// One that is no light queue's, or too many.
pub fn check(light_queues: &str, body_size: usize) -> Result<(), Error> {
    let mut copied = 0_usize;
    for name in light_queues.split(topics::LMQ_DISPATCH_SEPARATOR) {
        if !name.starts_with(topics::LMQ_PREFIX) {
            return Err(Error::MessageIllegal(format!(
                "{}={light_queues:?}: {name:?} is no light queue, whose name begins with {}; nothing is stored",
                names::INNER_MULTI_DISPATCH,
                topics::LMQ_PREFIX
            )));
        }
        check_topic(name).map_err(|error| Error::MessageIllegal(format!("light queue {name:?}: {error}")))?;
        copied = copied.saturating_add(body_size);
    }
    if copied > COPIES_SIZE_MAX {
        return Err(Error::MessageIllegal(format!(
            "the message would take {copied} bytes in its light queues, more than the {COPIES_SIZE_MAX} that it may; name fewer at once"
        )));
    }
    Ok(())
}

/// The messages for the light queues that one names which is about to be stored in its own queue.
#[must_use]
pub fn copies_of(settings: &Settings, message: &OwnedMessage) -> Vec<OwnedMessage> {
    let Some(light_queues) = message.property(names::INNER_MULTI_DISPATCH) else {
        return Vec::new();
    };
    if !are_served(settings, &message.topic) && !is_own_lite_topic(message, light_queues) {
        return Vec::new();
    }
    let mut light_queues: Vec<&str> = light_queues.split(topics::LMQ_DISPATCH_SEPARATOR).collect();
    light_queues.sort_unstable();
    light_queues.dedup();
    // Readers of Apache's look for the offset in this pair of properties, and where it is missing at the message itself.
    let gone = [names::INNER_MULTI_DISPATCH, names::INNER_MULTI_QUEUE_OFFSET];
    let mut properties = properties::without(&message.properties, &gone);
    properties = properties::with(&properties, names::REAL_TOPIC, &message.topic);
    properties = properties::with(&properties, names::REAL_QID, &message.queue_id.get().to_string());
    let light_queues = light_queues
        .into_iter()
        .filter(|name| name.starts_with(topics::LMQ_PREFIX));
    light_queues
        .map(|name| OwnedMessage {
            topic: name.to_owned(),
            queue_id: QueueId::ZERO,
            properties: properties.clone(),
            ..message.clone()
        })
        .collect()
}

/// Lite topics need no key of the configuration: their parent says that it has them.
fn is_own_lite_topic(message: &OwnedMessage, light_queue: &str) -> bool {
    let names = lite_topic::of_light_queue(light_queue);
    names.is_some_and(|(parent, name)| parent == message.topic && message.property(names::LITE_TOPIC) == Some(name))
}

/// Stores a client's message in its light queues and then in its own, and has the client answered as for any send.
pub fn store_everywhere_and_answer(store: &Rc<MessageStore>, message: OwnedMessage, sender: Sender) {
    let copies = copies_of(&store.settings(), &message);
    let store = Rc::clone(store);
    runtime::spawn(async move {
        let stored = match check_room(&store, &copies).await {
            Ok(()) => store_all(&store, copies).await,
            Err(error) => Err(error),
        };
        match stored {
            Ok(()) => store.store_and_answer(message, sender),
            Err(error) => store.refuse_send(&sender, &error),
        }
    });
}

/// With `enableLmqQuota`: refuses the first message of a light queue when there are as many of them as there may be.
async fn check_room(store: &Rc<MessageStore>, copies: &[OwnedMessage]) -> Result<(), Error> {
    let settings = store.settings();
    let max = settings.config.max_lmq_consume_queue_num;
    if !settings.config.enable_lmq_quota {
        return Ok(());
    }
    let names: Vec<String> = copies.iter().map(|copy| copy.topic.clone()).collect();
    let wanted = u64::try_from(names.len()).unwrap_or(u64::MAX);
    let asked = store.call_all(move |store| {
        let names = names.clone();
        async move {
            let (mut all, mut known) = (0_u64, 0_u64);
            for shard in store.own_shards() {
                shard.engine.for_each_queue(|_slot, name, _queue_id, (_min, max)| {
                    let is_light = name.starts_with(topics::LMQ_PREFIX) && max.0 > 0;
                    all += u64::from(is_light);
                    known += u64::from(is_light && names.iter().any(|wanted| wanted == name));
                });
            }
            (all, known)
        }
    });
    let (all, known) = asked
        .await
        .into_iter()
        .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    if known == wanted || all + wanted - known <= max {
        return Ok(());
    }
    Err(Error::LightQueueQuota(format!(
        "there are {all} light queues, and maxLmqConsumeQueueNum={max}: the message is for one more; nothing is stored"
    )))
}

/// Stores messages, each in its home shard, at the same time.
///
/// # Errors
/// Why one of them is not stored; others may be.
pub async fn store_all(store: &Rc<MessageStore>, messages: Vec<OwnedMessage>) -> Result<(), Error> {
    let spawn = |message| {
        let store = Rc::clone(store);
        runtime::spawn(async move { store.store(message).await })
    };
    let stored: Vec<_> = messages.into_iter().map(spawn).collect();
    for one in stored {
        one.await.ok_or_else(Error::stopping)??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_light_queues_can_be_named() {
        assert!(check("%LMQ%a,%LMQ%b", 100).is_ok());
        for (wrong, says) in [
            ("%LMQ%a,orders", "\"orders\""),
            ("", "\"\""),
            ("%LMQ%a,", "\"\""),
            ("%LMQ%a\nb", "'\\n'"),
        ] {
            let error = check(wrong, 100).unwrap_err().to_string();
            assert!(error.contains(says), "{wrong}: {error}");
        }
        let many = vec!["%LMQ%a"; 100].join(",");
        assert!(check(&many, 1 << 20).unwrap_err().to_string().contains("fewer"));
    }
}
