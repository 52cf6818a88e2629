//! Appends messages and metadata records to a shard.

use crate::core_shard::CoreShard;
use crate::message::OwnedMessage;
use auth::Permit;
use engine::{AppendError, Appended, BatchId, MetaRecord, NewMessage, NewMetadata, QueueSlot};
use metadata::error::Error;
use metadata::meta::Meta;
use metadata::table_memory::bytes;
use protocol::model::{QueueId, names as topics};
use smallvec::SmallVec;

/// Why a message is stored, which decides whether a full disk accepts it.
#[derive(Clone, Copy, Debug)]
pub enum Purpose {
    /// A producer's new message.
    Send,
    /// The next step of a stored message: its delivery when it is due, a retry or a dead letter.
    Delivery,
}

pub(crate) type EngineAppend =
    fn(&engine::Shard, &[NewMessage<'_>], &[NewMetadata<'_>]) -> Result<(BatchId, Vec<Appended>), AppendError>;

impl CoreShard {
    /// The engine's handle of a queue.
    ///
    /// # Errors
    /// The engine cannot open the queue.
    #[inline]
    pub fn queue(&self, topic: &str, queue_id: QueueId) -> Result<QueueSlot, Error> {
        let queue = self.engine.queue(topic, queue_id.get());
        queue.map_err(|error| Error::store("opening the queue", &error))
    }

    /// Like [`CoreShard::queue`], for a reader. It can name any LMQ, and each takes memory until it is released.
    ///
    /// # Errors
    /// The LMQ is new, and the share `clients` is full.
    #[inline]
    pub fn queue_to_read(&self, topic: &str, queue_id: QueueId) -> Result<QueueSlot, Error> {
        if topic.starts_with(topics::LMQ_PREFIX) && self.engine.find_queue(topic, queue_id.get()).is_none() {
            // LMQs are spread evenly over the shards.
            let all = self.count_unused_queues() * usize::from(self.context.map.shards().get());
            let tables = &self.context.memory.tables;
            tables.check_clients("empty LMQs", bytes::LMQ, |_max| all)?;
        }
        self.queue(topic, queue_id)
    }

    /// Reports and returns the memory of the queues that wait to be released.
    ///
    /// Those that tiered storage needs are omitted. They would refuse all new objects for hours, and no deletion helps.
    pub fn count_unused_queues(&self) -> usize {
        let bytes = (self.engine.unused_topics() - self.engine.topics_kept_for_archive()) * bytes::LMQ;
        self.unused_queues_memory.borrow_mut().set(bytes);
        bytes
    }

    /// Appends a message to the log.
    ///
    /// # Errors
    /// The message is rejected. It then uses no queue offset.
    pub fn append(&self, permit: &Permit<&str>, message: &NewMessage<'_>, wait: bool) -> Result<Appended, Error> {
        self.check_slaves(wait)?;
        self.count_appended(message, self.engine.append(permit, message))
    }

    /// Like [`CoreShard::append`], for a message that was authorized earlier.
    #[inline]
    pub(crate) fn append_owned(
        &self,
        message: &OwnedMessage,
        unique_id: Option<&str>,
        purpose: Purpose,
    ) -> Result<Appended, Error> {
        let keys = message.keys(unique_id);
        let queue = self.queue(&message.topic, message.queue_id)?;
        let new = message.as_new(queue, self.context.settings().store_host, &keys);
        self.check_slaves(true)?;
        let appended = match purpose {
            Purpose::Send => self.engine.unchecked().append(&new),
            Purpose::Delivery => {
                let appended = self
                    .engine
                    .unchecked()
                    .append_deliveries(std::slice::from_ref(&new), &[]);
                appended.map(|(_batch, mut all)| all.pop().expect("one message was appended"))
            }
        };
        let appended = self.count_appended(&new, appended)?;
        self.on_append(message, &appended);
        Ok(appended)
    }

    #[inline]
    pub(super) fn count_appended(
        &self,
        message: &NewMessage<'_>,
        appended: Result<Appended, AppendError>,
    ) -> Result<Appended, Error> {
        let appended = appended.map_err(|error| append_error(&error))?;
        self.key_watch.note(message);
        self.context.stats.put_accepted(message.topic, appended.size);
        Ok(appended)
    }

    /// Appends several messages atomically, in one group commit.
    ///
    /// # Errors
    /// Same as [`CoreShard::append`]; an error applies to all the messages.
    pub fn append_all(&self, permit: &Permit<&str>, messages: &[NewMessage<'_>]) -> Result<Vec<Appended>, Error> {
        self.check_slaves(true)?;
        let appended = self
            .engine
            .append_all(permit, messages)
            .map_err(|error| append_error(&error))?;
        for message in messages {
            self.key_watch.note(message);
        }
        let sizes = appended.iter().map(|one| one.size);
        self.context.stats.puts_accepted(permit.topic(), sizes);
        Ok(appended)
    }

    /// Atomically appends metadata records and messages for this shard's queues, in one group commit. This is for
    /// deliveries of stored messages, which continue on a disk that refuses sends.
    ///
    /// # Errors
    /// Same as [`CoreShard::append`]; an error applies to all the records.
    pub fn append_together(&self, messages: &[OwnedMessage], metadata: &[Meta]) -> Result<BatchId, Error> {
        self.append_located(messages, metadata).map(|(batch, _appended)| batch)
    }

    /// Like [`CoreShard::append_together`], but also returns where each message is stored.
    ///
    /// # Errors
    /// Same as [`CoreShard::append_together`].
    pub fn append_located(
        &self,
        messages: &[OwnedMessage],
        metadata: &[Meta],
    ) -> Result<(BatchId, Vec<Appended>), Error> {
        let (batch, appended) = self.append_with(messages, metadata, engine::Shard::append_deliveries)?;
        for (message, one) in messages.iter().zip(&appended) {
            if message.topic != topics::TRANS_OP_HALF_TOPIC {
                self.context.stats.put_accepted(&message.topic, one.size);
            }
        }
        Ok((batch, appended))
    }

    /// Like [`CoreShard::append_together`], but for relocated records. They may use the reserved disk space that
    /// deliveries cannot use, and are not counted as new messages.
    ///
    /// # Errors
    /// Same as [`CoreShard::append_together`].
    pub fn append_relocated(&self, messages: &[OwnedMessage], metadata: &[Meta]) -> Result<BatchId, Error> {
        let appended = self.append_with(messages, metadata, engine::Shard::append_relocated);
        appended.map(|(batch, _appended)| batch)
    }

    /// Waits for a group commit.
    ///
    /// # Errors
    /// The group commit fails.
    pub async fn await_commit(&self, batch: BatchId) -> Result<(), Error> {
        self.engine.committed(batch).await.map_err(|error| append_error(&error))
    }

    fn append_with(
        &self,
        messages: &[OwnedMessage],
        metadata: &[Meta],
        append: EngineAppend,
    ) -> Result<(BatchId, Vec<Appended>), Error> {
        let store_host = self.context.settings().store_host;
        let keys: SmallVec<_, 2> = messages
            .iter()
            .map(|message| message.keys(message.unique_id()))
            .collect();
        let mut new = SmallVec::<_, 2>::with_capacity(messages.len());
        for (message, keys) in messages.iter().zip(&keys) {
            let (topic, queue_id) = (&message.topic, message.queue_id);
            let home = self.context.map.home(topic, queue_id);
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
        let appended = append(self.engine.unchecked(), &new, &records);
        let (batch, appended) = appended.map_err(|error| append_error(&error))?;
        new.iter().for_each(|message| self.key_watch.note(message));
        for (message, one) in messages.iter().zip(&appended) {
            self.on_append(message, one);
        }
        self.delivery_batch.set(batch);
        Ok((batch, appended))
    }
}

/// Converts a failed append to the error that the client receives.
#[must_use]
pub fn append_error(error: &AppendError) -> Error {
    match error {
        AppendError::TooLarge { .. } | AppendError::Unfit(_) => Error::too_large(error),
        AppendError::Busy { .. } => Error::Busy(format!(
            "[PCBUSY_CLEAN_QUEUE]broker busy, start flow control for a while: {error}"
        )),
        AppendError::DiskFull { .. } => Error::NotAvailable(format!("the broker's disk is full: {error}")),
        _ => Error::NotAvailable(error.to_string()),
    }
}
