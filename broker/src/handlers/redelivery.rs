//! REDELIVER_DEAD_LETTERS: copies dead letters to a topic, unless they were redelivered before. Runs on their home core.
//!
//! The broker stores a copy together with the record of its redelivery, so the request can be repeated at any time. If it
//! cannot store the copy in one of its own queues, the client gets a claim and sends it like a producer.

use crate::core::Core;
use crate::handlers::offset::queue_of;
use delivery::dead_letters::Ledger;
use delivery::lmq;
use metadata::copies::Topic;
use metadata::error::Error;
use metadata::redelivery::{Change, LETTERS_MAX, Letter, OMITTED_PROPERTIES, SOURCE_PROPERTY, Verdict};
use protocol::access::Action;
use protocol::body::{from_slice, to_java_json};
use protocol::header::offset::QueryConsumerOffsetRequest;
use protocol::message::id::OffsetMessageId;
use protocol::message::properties::{self, names};
use protocol::message::record::PROPERTIES_LENGTH_MAX;
use protocol::message::sys_flag;
use protocol::model::{QueueId, QueueOffset, names as topics};
use shard::admission;
use shard::core_shard::CoreShard;
use shard::message::{OwnedMessage, decode};
use shard::requests::{Call, Request};
use shard::response::{Outcome, Response};
use std::rc::Rc;

/// Holds the most ranges that a record can have, and keeps a request from stalling its core.
const BODY_MAX: usize = 128 << 10;

pub(crate) async fn change(core: Rc<Core>, call: Call<QueryConsumerOffsetRequest>) -> Outcome {
    let (request, header) = (&call.request, &call.parameters);
    let topic = header.topic.as_str();
    if !topics::is_redelivery_position(topic, &header.consumer_group) {
        return Err(Error::InvalidParameter(format!(
            "a redelivery needs a dead letter topic and the group {}",
            topics::TOOLS_GROUP
        )));
    }
    if core.tables.borrow().topic(topic).is_none() {
        return Err(Error::TopicNotExist(topic.to_owned()));
    }
    if request.frame.body().len() > BODY_MAX {
        let cause = format!("it has more than {BODY_MAX} bytes; fix: select fewer dead letters");
        return Err(Error::body(request.code(), cause));
    }
    let change: Change = from_slice(request.frame.body()).map_err(|error| Error::body(request.code(), error))?;
    let (shard, queue_id) = queue_of(&core, topic, header.queue_id)?;
    let verdicts = Ledger::change(&core.delivery, (topic, queue_id), async |mut ledger| {
        match change {
            Change::Send { topic, letters } => {
                let (core, shard, topic) = (&*core, &*shard, topic.as_str());
                let sending = Sending {
                    core,
                    shard,
                    request,
                    topic,
                };
                return sending.send(ledger, &letters).await;
            }
            Change::Confirm(claim) | Change::Release(claim) => {
                // Another client may have settled the claim.
                if ledger.state.claims.contains(&claim) {
                    ledger.state.claims.retain(|other| *other != claim);
                    if matches!(change, Change::Confirm(_)) {
                        ledger.state.offsets.add(claim.queue_offset, claim.queue_offset + 1);
                    }
                    ledger.save(Vec::new()).await?;
                }
            }
            Change::Rewind(offsets) => ledger.rewind(&offsets).await?,
        }
        Ok(Vec::new())
    });
    Ok(Response::body(to_java_json(&Box::pin(verdicts).await?)))
}

/// One request to copy the dead letters of `shard` to `topic`.
struct Sending<'a> {
    core: &'a Core,
    shard: &'a CoreShard,
    request: &'a Request,
    topic: &'a str,
}

impl Sending<'_> {
    /// Handles the leading letters whose copies can share a group commit.
    async fn send(&self, mut ledger: Ledger<'_>, letters: &[Letter]) -> Result<Vec<Verdict>, Error> {
        admission::permit(self.core, self.request, Action::Pub, self.topic)?;
        let (local, spread) = (self.local_topic(), runtime::rng::random_below(1 << 16));
        let (mut room, mut copies) = (self.shard.batch_room(), Vec::<OwnedMessage>::new());
        // `None` stands for the next of `copies`.
        let mut verdicts = Vec::new();
        for letter in letters.iter().take(LETTERS_MAX) {
            if let Some(verdict) = ledger.state.obstacle(letter.queue_offset, runtime::wall_clock_ms()) {
                // Later letters must not overtake one that may have to be sent.
                let is_last = verdict != Verdict::AlreadySent;
                verdicts.push(Some(verdict));
                if is_last { break } else { continue }
            }
            let mut copy = self.copy_of(&ledger, letter).await?;
            let Some(queue_id) = local.as_ref().and_then(|topic| self.queue_for(&copy, topic, spread)) else {
                if verdicts.is_empty() {
                    return Ok(vec![Verdict::Claimed(ledger.claim(letter.queue_offset).await?)]);
                }
                break;
            };
            copy.queue_id = queue_id;
            let home = |copy: &OwnedMessage| self.core.map.home(self.topic, copy.queue_id);
            if copies.first().is_some_and(|first| home(first) != home(&copy)) || !room.take(copy.size()) {
                break;
            }
            ledger.state.offsets.add(letter.queue_offset, letter.queue_offset + 1);
            copies.push(copy);
            verdicts.push(None);
        }
        let places = match copies.is_empty() {
            true => Vec::new(),
            false => ledger.save(copies).await?,
        };
        let store_host = self.core.settings().store_host;
        let mut sent = places.into_iter().map(|physical_offset| {
            let id = OffsetMessageId {
                store_host,
                physical_offset,
            };
            Verdict::Sent(id.to_string())
        });
        Ok(verdicts
            .into_iter()
            .filter_map(|one| one.or_else(|| sent.next()))
            .collect())
    }

    /// The destination, if a producer could send to it here, and a send would only append the message.
    fn local_topic(&self) -> Option<Topic> {
        let (core, tables) = (self.core, self.core.tables.borrow());
        let topic = tables.topic(self.topic)?;
        let is_open = topic.writable() && core.settings().writable();
        let is_limited = !core.meters_of(self.request, self.topic, None).is_empty() || self.shard.engine.is_disk_full();
        let is_plain = topic.lite.is_none()
            && tables.static_topic(self.topic).is_none()
            && !self.topic.starts_with(topics::LMQ_PREFIX)
            && !topics::is_system_topic(self.topic);
        // Neither quotas nor a full disk keep a message out of a retry topic.
        let is_retry = self.topic.starts_with(topics::RETRY_PREFIX);
        (is_open && is_plain && (is_retry || !is_limited)).then(|| Topic::clone(&topic))
    }

    /// `None` if the copy needs the checks or the further copies of a send.
    fn queue_for(&self, copy: &OwnedMessage, topic: &Topic, spread: u64) -> Option<QueueId> {
        let has_lmqs = copy.property(names::INNER_MULTI_DISPATCH).is_some()
            && lmq::is_dispatch_enabled(&self.core.settings(), self.topic);
        if has_lmqs || topic.is_compacted && copy.property(names::KEYS).is_none() {
            return None;
        }
        let count = topic.write_queues.min(topic.read_queues);
        let last = count.checked_sub(1)?;
        let priority = copy.property(names::PRIORITY).and_then(|text| text.parse::<u32>().ok());
        QueueId::new(match priority {
            // One queue keeps the letters of each message group in order.
            _ if copy.property(names::SHARDING_KEY).is_some() => 0,
            Some(priority) => priority.min(last),
            None => u32::try_from(spread).ok()? % count,
        })
    }

    /// Reads a dead letter, and returns it as its sender would have produced it.
    async fn copy_of(&self, ledger: &Ledger<'_>, letter: &Letter) -> Result<OwnedMessage, Error> {
        let (core, request, offset) = (self.core, self.request, QueueOffset(letter.queue_offset));
        let dead_topic = &ledger.state.topic;
        let gone = || Error::NotFound(format!("{dead_topic} no longer has the dead letter at offset {offset}"));
        let queue = ledger.queue().filter(|_queue| !offset.is_negative()).ok_or_else(gone)?;
        let found = self
            .shard
            .engine
            .first_record(queue, offset..offset.saturating_add(1), None);
        let record = found.await?.ok_or_else(gone)?.1.unlock(core, request, Action::Sub)?;
        let view = decode(&record)?;
        if view.store_timestamp != letter.store_timestamp {
            return Err(gone());
        }
        if let Some((group, _topic)) = topics::split_retry_topic(self.topic)
            && let Some(origin) = view.property(names::RETRY_TOPIC)
        {
            admission::require_retry_origin(core, request, group, origin)?;
        }
        let stored = OwnedMessage::of_record(&view);
        let mut copy = OwnedMessage {
            topic: self.topic.to_owned(),
            sys_flag: view.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK),
            // With a birth of its own, the copy does not expire with the original message.
            born_timestamp: runtime::wall_clock_ms(),
            born_host: request.origin.peer,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            properties: properties::without(&stored.properties, &OMITTED_PROPERTIES),
            ..stored
        };
        let source = OffsetMessageId {
            store_host: view.store_host,
            physical_offset: view.physical_offset,
        };
        copy.set_property(SOURCE_PROPERTY, &source.to_string());
        if copy.properties.len() > PROPERTIES_LENGTH_MAX {
            copy.remove_property(SOURCE_PROPERTY);
        }
        Ok(copy)
    }
}
