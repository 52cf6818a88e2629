//! The one way into the log: a message gets its destination ([`destination`]), is appended here, and waits for its group commit and slaves
//! ([`commits`]); then whoever stored it is told. Each step counts what it has seen.
//!
//! A client's message that goes straight to its queue is appended from where it lies in the request. Any other may have its home on another core,
//! so it owns what it holds.

pub mod batch_room;
pub mod commits;
pub mod compaction;
pub mod delayed_messages;
pub mod destination;
pub mod incoming;
pub mod light_queues;
pub mod lite_expiration;
pub mod moved_queues;
pub mod orphan_queues;
pub mod pending;
pub mod recall;
pub mod replies;
pub mod retry;
pub mod timers;
pub mod transactions;
pub mod watermarks;

use crate::requests::error::Error;
use crate::requests::{ReplyTo, Request};
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use crate::storing::commits::Receipt;
use crate::storing::replies::{Notice, Told};
use crate::tables::meta::Meta;
use auth::Permit;
use bytes::Bytes;
use engine::{AppendError, Appended, BatchId, MetaRecord, NewMessage, NewMetadata, QueueSlot};
use protocol::message::properties::{self, names};
use protocol::message::record::RecordView;
use protocol::model::{QueueId, names as topics, tag_hash};
use protocol::response_code::ResponseCode;
use runtime::Instant;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

/// A message that may go to any core.
#[derive(Clone, Debug)]
pub struct OwnedMessage {
    /// Its topic.
    pub topic: String,
    /// Its queue.
    pub queue_id: QueueId,
    /// The user's own number.
    pub flag: i32,
    /// See [`protocol::message::sys_flag`].
    pub sys_flag: i32,
    /// Milliseconds since 1970 on the producer's clock.
    pub born_timestamp: i64,
    /// The producer.
    pub born_host: SocketAddr,
    /// How often it has been given back.
    pub reconsume_times: i32,
    /// Physical offset of the half message that it was; 0 if none.
    pub prepared_transaction_offset: i64,
    /// What was sent.
    pub body: Bytes,
    /// Its properties, as they will be stored.
    pub properties: String,
    /// What tag filters compare. What waits has a number of its own there, which says until when.
    pub tag_hash: i64,
}

/// A client that may send a message, and waits for the response.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    to: ReplyTo,
    arrived: Instant,
    /// The queue as the client knows it.
    queue_id: QueueId,
}

impl Sender {
    /// The permit is demanded so that no client's message is stored without one.
    #[must_use]
    pub fn new(_permit: &Permit<&str>, request: &Request, queue_id: QueueId) -> Sender {
        Sender {
            to: request.reply_to(),
            arrived: request.arrived,
            queue_id,
        }
    }
}

impl OwnedMessage {
    /// A copy of a stored message, still in its own topic and queue.
    #[must_use]
    pub fn of_record(record: &RecordView<'_>) -> OwnedMessage {
        OwnedMessage {
            topic: record.topic.to_owned(),
            queue_id: record.queue_id,
            flag: record.flag,
            sys_flag: record.sys_flag,
            born_timestamp: record.born_timestamp,
            born_host: record.born_host,
            reconsume_times: record.reconsume_times,
            prepared_transaction_offset: record.prepared_transaction_offset,
            body: Bytes::copy_from_slice(record.body),
            properties: record.properties_text().into_owned(),
            tag_hash: tag_hash(record.property(names::TAGS)),
        }
    }

    /// A message that the broker creates for one of its system topics.
    #[must_use]
    pub fn internal(core: &Core, topic: &str, queue_id: QueueId, body: Bytes) -> OwnedMessage {
        OwnedMessage {
            topic: topic.to_owned(),
            queue_id,
            flag: 0,
            sys_flag: 0,
            born_timestamp: runtime::wall_clock_ms(),
            born_host: core.settings().store_host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            properties: String::new(),
            tag_hash: tag_hash(None),
        }
    }

    /// Sets a property.
    pub fn set_property(&mut self, name: &str, value: &str) {
        self.properties = properties::with(&self.properties, name, value);
    }

    /// A property.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    /// Its unique id and the words of its keys.
    fn keys(&self) -> SmallVec<[&str; 8]> {
        let unique_id = self.property(names::UNIQ_KEY).filter(|id| !id.is_empty());
        unique_id
            .into_iter()
            .chain(properties::keys(&self.properties))
            .collect()
    }

    fn as_new<'a>(&'a self, queue: QueueSlot, store_host: SocketAddr, keys: &'a [&'a str]) -> NewMessage<'a> {
        NewMessage {
            queue,
            topic: &self.topic,
            queue_id: self.queue_id,
            flag: self.flag,
            sys_flag: self.sys_flag,
            born_timestamp: self.born_timestamp,
            born_host: self.born_host,
            store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.prepared_transaction_offset,
            body: &self.body,
            properties: &self.properties,
            tag_hash: self.tag_hash,
            keys,
            in_consume_queue: true,
        }
    }
}

pub(crate) type EngineAppend =
    fn(&engine::Shard, &[NewMessage<'_>], &[NewMetadata<'_>]) -> Result<(BatchId, Vec<Appended>), AppendError>;

impl CoreShard {
    /// Gives a message its place in the log.
    ///
    /// # Errors
    /// When it is refused; no offset is used up then.
    pub fn append(
        &self,
        core: &Core,
        permit: &Permit<&str>,
        message: &NewMessage<'_>,
        wait: bool,
    ) -> Result<Appended, Error> {
        self.check_slaves(core, wait)?;
        self.count_appended(core, message, self.engine.append(permit, message))
    }

    #[inline]
    fn count_appended(
        &self,
        core: &Core,
        message: &NewMessage<'_>,
        appended: Result<Appended, AppendError>,
    ) -> Result<Appended, Error> {
        let appended = appended.map_err(|error| not_appended(&error))?;
        self.compaction.note(message);
        core.stats.put_accepted(message.topic, appended.size);
        Ok(appended)
    }

    /// Gives several messages their places, in one group commit: all of them are stored, or none.
    ///
    /// # Errors
    /// As [`CoreShard::append`], for all of them together.
    pub fn append_all(
        &self,
        core: &Core,
        permit: &Permit<&str>,
        messages: &[NewMessage<'_>],
    ) -> Result<Vec<Appended>, Error> {
        self.check_slaves(core, true)?;
        let appended = self
            .engine
            .append_all(permit, messages)
            .map_err(|error| not_appended(&error))?;
        for (message, one) in messages.iter().zip(&appended) {
            self.compaction.note(message);
            core.stats.put_accepted(message.topic, one.size);
        }
        Ok(appended)
    }

    /// Gives messages of this shard's queues and metadata records their places, in one group commit: all of them are stored, or none.
    ///
    /// # Errors
    /// As [`CoreShard::append`], for all of them together.
    pub fn append_together(&self, core: &Core, messages: &[OwnedMessage], metadata: &[Meta]) -> Result<BatchId, Error> {
        let (batch, appended) = self.append_with(core, messages, metadata, engine::Shard::append_together)?;
        for (message, one) in messages.iter().zip(&appended) {
            if message.topic != topics::TRANS_OP_HALF_TOPIC {
                core.stats.put_accepted(&message.topic, one.size);
            }
        }
        Ok(batch)
    }

    /// As [`CoreShard::append_together`], for records that are carried forward. They may use the space that sends may not, and are
    /// not counted as new messages.
    ///
    /// # Errors
    /// As there.
    pub fn append_carried(&self, core: &Core, messages: &[OwnedMessage], metadata: &[Meta]) -> Result<BatchId, Error> {
        let appended = self.append_with(core, messages, metadata, engine::Shard::append_carried);
        appended.map(|(batch, _appended)| batch)
    }

    /// Waits for a group commit.
    ///
    /// # Errors
    /// When it fails.
    pub async fn await_commit(&self, batch: BatchId) -> Result<(), Error> {
        self.engine.committed(batch).await.map_err(|error| not_appended(&error))
    }

    /// The group commit of the newest change to delivery state.
    #[must_use]
    pub fn last_delivery_batch(&self) -> BatchId {
        BatchId(self.delivery_batch.get().0.max(self.pop_batch.get().0))
    }

    fn append_with(
        &self,
        core: &Core,
        messages: &[OwnedMessage],
        metadata: &[Meta],
        append: EngineAppend,
    ) -> Result<(BatchId, Vec<Appended>), Error> {
        let store_host = core.settings().store_host;
        let keys: Vec<_> = messages.iter().map(OwnedMessage::keys).collect();
        let mut new = Vec::with_capacity(messages.len());
        for (message, keys) in messages.iter().zip(&keys) {
            let (topic, queue_id) = (&message.topic, message.queue_id);
            let home = core.map.home(topic, queue_id);
            assert_eq!(home, self.id, "queue {queue_id} of {topic} has another home shard");
            let queue = self.queue(topic, queue_id)?;
            new.push(message.as_new(queue, store_host, keys));
        }
        let records: Vec<MetaRecord> = metadata.iter().map(Meta::to_record).collect();
        let records: Vec<NewMetadata<'_>> = records
            .iter()
            .map(|record| NewMetadata {
                kind: record.kind,
                payload: &record.payload,
            })
            .collect();
        let appended = append(&self.engine, &new, &records);
        let (batch, appended) = appended.map_err(|error| not_appended(&error))?;
        new.iter().for_each(|message| self.compaction.note(message));
        for (message, one) in messages.iter().zip(&appended) {
            self.note_waiting(core, message, one);
        }
        self.delivery_batch.set(batch);
        Ok((batch, appended))
    }

    /// What waits is known from the moment it has its place: nothing that comes behind it may overtake it.
    fn note_waiting(&self, core: &Core, message: &OwnedMessage, appended: &Appended) {
        match &*message.topic {
            topics::TIMER_TOPIC => {
                let shards = u32::from(core.map.shards().get());
                let lane = usize::try_from(message.queue_id.get() / shards).unwrap_or(usize::MAX);
                let position = self.engine.position(appended.physical_offset);
                self.timers.add(lane, message.tag_hash, appended, position);
            }
            topics::TRANS_HALF_TOPIC => self.transactions.add(core, self, message.tag_hash, appended),
            _ => {}
        }
    }
}

impl Core {
    /// Stores a client's message in its home shard, wherever that is, and has the client answered as for any send, with the queue that it
    /// sent to.
    pub fn store_and_answer(self: &Rc<Self>, message: OwnedMessage, sender: Sender) {
        let Sender { to, arrived, queue_id } = sender;
        let home = self.home_of(&message);
        let work = move |core: &Rc<Core>| {
            let told = (Told::Client(to), arrived, queue_id);
            if let Err(error) = core.append_owned(&message, told) {
                core.stats.put_refused();
                core.refuse(&to, &error);
            }
        };
        if home == self.index {
            work(self);
        } else {
            self.run_on(home, work);
        }
    }

    /// Stores a message in its home shard, wherever that is, and waits until it is committed and, in a SYNC_MASTER, with its slaves. Says
    /// what a send would be answered: that it is stored, but slaves are late, perhaps.
    ///
    /// # Errors
    /// When it is refused or its group commit fails.
    pub async fn store(&self, message: OwnedMessage) -> Result<ResponseCode, Error> {
        let stored = self.ask(self.home_of(&message), move |core| async move {
            core.append_for_task(&message)?.outcome().await
        });
        stored.await.unwrap_or_else(|| Err(Error::stopping()))
    }

    /// Stores messages that all have this core's home in the order given, in few group commits, and waits until they are committed. What comes
    /// after one that is refused is refused with it, so that none overtakes another.
    pub async fn store_in_order(&self, home: usize, messages: Vec<OwnedMessage>) -> Vec<Result<(), Error>> {
        let count = messages.len();
        let stored = self.ask(home, move |core| async move {
            let mut refused: Option<String> = None;
            let mut receipts = Vec::with_capacity(messages.len());
            for message in &messages {
                let receipt = match &refused {
                    None => core.append_for_task(message),
                    Some(cause) => Err(Error::System(format!("the message before it was refused: {cause}"))),
                };
                if let (None, Err(error)) = (&refused, &receipt) {
                    refused = Some(error.to_string());
                }
                receipts.push(receipt);
            }
            let mut outcomes = Vec::with_capacity(receipts.len());
            let shards = receipts.iter().flatten().map(|receipt| &receipt.shard);
            let shards: BTreeMap<_, _> = shards.map(|shard| (shard.id.get(), Rc::clone(shard))).collect();
            for receipt in receipts {
                outcomes.push(match receipt {
                    Ok(receipt) => receipt.committed().await,
                    Err(error) => Err(error),
                });
            }
            // The caller logs its progress in another shard, which a new master must not have without these messages.
            for shard in shards.values() {
                let end = shard.engine.committed_position();
                let replicated = || {
                    shard
                        .followers
                        .acknowledged_by(&core.standing.in_sync().unwrap_or_default())
                        >= end
                };
                shard.followers.until(replicated).await;
            }
            outcomes
        });
        let outcomes = stored.await;
        outcomes.unwrap_or_else(|| (0..count).map(|_message| Err(Error::stopping())).collect())
    }

    /// Stores messages in their home shards as [`Core::store_in_order`] does, before the caller records them as delivered.
    ///
    /// # Errors
    /// The first failure; other messages may be stored.
    pub async fn store_at_home(self: &Rc<Self>, messages: Vec<OwnedMessage>) -> Result<(), Error> {
        self.store_each_at_home(messages).await.into_iter().collect()
    }

    /// As [`Core::store_at_home`], with one outcome per message.
    pub async fn store_each_at_home(self: &Rc<Self>, messages: Vec<OwnedMessage>) -> Vec<Result<(), Error>> {
        let mut outcomes: Vec<_> = messages.iter().map(|_message| Err(Error::stopping())).collect();
        let mut by_home: BTreeMap<usize, (Vec<usize>, Vec<OwnedMessage>)> = BTreeMap::new();
        for (number, message) in messages.into_iter().enumerate() {
            let (numbers, messages) = by_home.entry(self.home_of(&message)).or_default();
            numbers.push(number);
            messages.push(message);
        }
        let store = |(home, (numbers, messages))| {
            let core = Rc::clone(self);
            runtime::spawn(async move { (numbers, core.store_in_order(home, messages).await) })
        };
        for stored in by_home.into_iter().map(store).collect::<Vec<_>>() {
            let (numbers, stored): (Vec<usize>, _) = stored.await.unwrap_or_default();
            for (number, outcome) in numbers.into_iter().zip(stored) {
                outcomes[number] = outcome;
            }
        }
        outcomes
    }

    fn home_of(&self, message: &OwnedMessage) -> usize {
        self.map.core_of(self.map.home(&message.topic, message.queue_id))
    }

    fn append_for_task(self: &Rc<Self>, message: &OwnedMessage) -> Result<Receipt, Error> {
        let (told, outcome) = Told::task();
        let (shard, batch) = self.append_owned(message, (told, Instant::now(), message.queue_id))?;
        Ok(Receipt { shard, batch, outcome })
    }

    fn append_owned(
        self: &Rc<Self>,
        message: &OwnedMessage,
        (told, accepted, queue_id): (Told, Instant, QueueId),
    ) -> Result<(Rc<CoreShard>, BatchId), Error> {
        let shard = self.home_shard(&message.topic, message.queue_id)?;
        let keys = message.keys();
        let queue = shard.queue(&message.topic, message.queue_id)?;
        let new = message.as_new(queue, self.settings().store_host, &keys);
        shard.check_slaves(self, true)?;
        let appended = shard.count_appended(self, &new, shard.engine.unchecked().append(&new))?;
        shard.note_waiting(self, message, &appended);
        let notice = Notice {
            told,
            queue_id,
            offset_delta: 0,
            accepted,
            wait: true,
            unique_id: message.property(names::UNIQ_KEY).unwrap_or_default(),
            recall_handle: message.recall_handle(&self.settings().config.broker_name),
        };
        shard.tell_when_stored(self, &[appended], notice);
        Ok((Rc::clone(shard), appended.batch))
    }

    /// The home shard of a queue, which is one of this core.
    ///
    /// # Errors
    /// When it is not.
    pub fn home_shard(&self, topic: &str, queue_id: QueueId) -> Result<&Rc<CoreShard>, Error> {
        let home = self.map.home(topic, queue_id);
        self.shard(home)
            .ok_or_else(|| Error::System(format!("shard {} is not on this core", home.get())))
    }
}

/// Starts the delivery tasks of this core, when the broker starts as master or is promoted.
pub fn start_delivery(core: &Rc<Core>) {
    crate::consuming::progress_repair::run(core);
    crate::consuming::popping::announce_queues_in_flight(core);
    delayed_messages::start(core);
    timers::start(core);
    transactions::start(core);
    moved_queues::start(core);
    for shard in core.own_shards() {
        shard.watermarks.enable_carrying();
    }
}

/// `fileReservedTime` in milliseconds.
#[must_use]
pub fn retention_ms(core: &Core) -> i64 {
    let hours = i64::try_from(core.settings().config.file_reserved_time_hours).unwrap_or(i64::MAX);
    hours.saturating_mul(3_600_000)
}

/// What a failed append is to the client.
#[must_use]
pub fn not_appended(error: &AppendError) -> Error {
    match error {
        AppendError::TooLarge { .. } | AppendError::Unfit(_) => Error::MessageIllegal(error.to_string()),
        AppendError::Busy { .. } => Error::Busy(format!(
            "[PCBUSY_CLEAN_QUEUE]broker busy, start flow control for a while: {error}"
        )),
        _ => Error::NotAvailable(error.to_string()),
    }
}
