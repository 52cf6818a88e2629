//! The control tables, on core 0: topics, subscription groups, who is connected, who holds which queue.
//!
//! A change goes the same way every time ([`Control::record`]): into shard 0's log as a metadata record, to every core's
//! replica, and, for topics, to the name servers; the request that made it is answered when the record is committed
//! and the name servers know of the topic.

use crate::clients::Channel;
use crate::clients::consumer_groups::ConsumerGroups;
use crate::clients::producer_groups::ProducerGroups;
use crate::clients::routes::Routes;
use crate::consuming::deletion;
use crate::consuming::queue_locks::QueueLocks;
use crate::replication::known_slaves::KnownSlaves;
use crate::requests::error::Error;
use crate::serving::core::{CONTROL_CORE, Core};
use crate::serving::settings::Settings;
use crate::stats::BrokerStats;
use crate::tables::accounts::Accounts;
use crate::tables::copies::TableUpdate;
use crate::tables::meta::{ColdReadLimit, Meta};
use crate::tables::news::News;
use crate::tables::request_modes::RequestModes;
use crate::tables::subscription_groups::{GroupSettings, SubscriptionGroups, forbidden_update, group_update};
use crate::tables::topics::{GroupTopic, Needed, SendHint, TopicSettings, Topics, mapping_update, topic_update};
use engine::{AppendError, BatchId};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfigAndMappingSerializeWrapper;
use protocol::model::ShardId;
use runtime::Instant;
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Pause between attempts to log refused changes.
const LOG_RETRY: Duration = Duration::from_millis(200);

/// The control tables. They exist once, on core 0.
#[derive(Debug)]
pub struct Control {
    /// Every topic.
    pub topics: RefCell<Topics>,
    /// Every subscription group.
    pub subscription_groups: RefCell<SubscriptionGroups>,
    /// Every user and its rights.
    pub accounts: RefCell<Accounts>,
    /// How groups get the messages of topics, where that was set.
    pub request_modes: RefCell<RequestModes>,
    /// Bytes that groups may read of old messages in five seconds, where an operator has set it.
    pub cold_read_limits: RefCell<BTreeMap<String, u64>>,
    /// Topics on all brokers, for members of groups that leave it to the broker which queues are theirs.
    pub routes: Routes,
    /// Consumers that are connected.
    pub consumer_groups: RefCell<ConsumerGroups<Channel>>,
    /// Producers that are connected.
    pub producer_groups: RefCell<ProducerGroups<Channel>>,
    /// Queues that orderly consumers hold.
    pub queue_locks: RefCell<QueueLocks>,
    /// What happened, over time.
    pub stats: RefCell<BrokerStats>,
    /// For the name servers.
    pub news: News,
    /// When the broker started, milliseconds since 1970.
    pub started_ms: i64,
    /// Where the slaves of this master are.
    pub known_slaves: KnownSlaves,
    /// Changes that the tables have but the log refused, oldest first. A repeated request finds nothing to change, so it would
    /// never log them.
    unlogged: RefCell<VecDeque<engine::MetaRecord>>,
    refused: Notify,
    /// The group commit of the newest logged change.
    last_batch: Cell<BatchId>,
}

impl Control {
    /// The tables of a broker that has just started; what its log says comes by [`Control::take_back`].
    #[must_use]
    pub fn new(settings: &Settings) -> Rc<Control> {
        let now_ms = runtime::wall_clock_ms();
        let utc_offset_ms = i64::from(runtime::machine::utc_offset_minutes()) * 60_000;
        let cluster = &settings.config.broker_cluster_name;
        Rc::new(Control {
            topics: RefCell::new(Topics::new(topic_settings(settings), now_ms)),
            subscription_groups: RefCell::new(SubscriptionGroups::new(group_settings(settings), now_ms)),
            accounts: RefCell::new(Accounts::new(settings)),
            request_modes: RefCell::default(),
            cold_read_limits: RefCell::default(),
            routes: Routes::default(),
            consumer_groups: RefCell::default(),
            producer_groups: RefCell::default(),
            queue_locks: RefCell::default(),
            stats: RefCell::new(BrokerStats::new(cluster, now_ms, utc_offset_ms)),
            news: News::default(),
            started_ms: now_ms,
            unlogged: RefCell::default(),
            refused: Notify::new(),
            last_batch: Cell::default(),
            known_slaves: KnownSlaves::new(&settings.config.store_path_root_dir),
        })
    }

    /// Other rules hold from now on; what is there stays.
    pub fn set_settings(&self, settings: &Settings) {
        self.topics.borrow_mut().set_settings(topic_settings(settings));
        self.subscription_groups
            .borrow_mut()
            .set_settings(group_settings(settings));
        // The broker's permission is part of what the name servers know.
        self.news.add();
    }

    /// Takes a record that was written before; for a start.
    pub fn take_back(&self, record: Meta) {
        self.remove_dependents(&record);
        match record {
            Meta::Topic(change) => self.topics.borrow_mut().apply(change),
            Meta::TopicGone(gone) => self.topics.borrow_mut().apply_gone(&gone),
            Meta::QueueMapping(change) => self.topics.borrow_mut().apply_mapping(change),
            Meta::SubscriptionGroup(change) => self.subscription_groups.borrow_mut().apply(change),
            Meta::SubscriptionGroupGone(gone) => self.subscription_groups.borrow_mut().apply_gone(&gone),
            Meta::GroupForbidden(forbidden) => self.subscription_groups.borrow_mut().apply_forbidden(&forbidden),
            Meta::Account(account) => self.accounts.borrow_mut().apply(&account),
            Meta::AccountGone(username) => self.accounts.borrow_mut().apply_gone(&username),
            Meta::RequestMode(mode) => self.request_modes.borrow_mut().set(mode),
            Meta::QueuesLocked(locks) => self.queue_locks.borrow_mut().apply_locked(locks, Instant::now()),
            Meta::QueuesUnlocked(locks) => self.queue_locks.borrow_mut().apply_unlocked(locks),
            Meta::ColdReadLimit(limit) => {
                let mut limits = self.cold_read_limits.borrow_mut();
                limits.remove(&limit.consumer_group);
                if limit.bytes > 0 {
                    limits.insert(limit.consumer_group, limit.bytes);
                }
            }
            Meta::ConsumerOffsets(_)
            | Meta::ConsumerOffsetsRemoved(_)
            | Meta::DelayProgress(_)
            | Meta::Pop(_)
            | Meta::CompactedTo(_) => {}
        }
    }

    /// Removes a deleted topic or group from the other tables. No record of its own is needed: every broker derives it from the deletion.
    fn remove_dependents(&self, change: &Meta) {
        match change {
            Meta::TopicGone(topic) => {
                self.request_modes.borrow_mut().remove_topic(&topic.name);
                self.queue_locks.borrow_mut().remove_topic(&topic.name);
                self.stats.borrow_mut().forget_topic(&topic.name);
            }
            Meta::SubscriptionGroupGone(group) => {
                self.request_modes.borrow_mut().remove_group(&group.name);
                self.queue_locks.borrow_mut().remove_group(&group.name);
                self.cold_read_limits.borrow_mut().remove(&group.name);
                self.stats.borrow_mut().forget_group(&group.name);
            }
            _ => {}
        }
    }

    /// Everything as records, for a checkpoint.
    #[must_use]
    pub fn snapshot(&self) -> Vec<Meta> {
        let topics = self.topics.borrow();
        let groups = self.subscription_groups.borrow();
        let modes = self.request_modes.borrow();
        let modes = modes.iter().cloned().map(Meta::RequestMode);
        let accounts = self.accounts.borrow();
        topics
            .snapshot()
            .chain(groups.snapshot())
            .chain(modes)
            .chain(self.cold_read_limits())
            .chain(accounts.snapshot())
            .collect()
    }

    fn cold_read_limits(&self) -> Vec<Meta> {
        let limits = self.cold_read_limits.borrow();
        let limit = |(consumer_group, &bytes): (&String, &u64)| ColdReadLimit {
            consumer_group: consumer_group.clone(),
            bytes,
        };
        limits.iter().map(limit).map(Meta::ColdReadLimit).collect()
    }

    /// Gives every core its replica of the tables.
    pub fn publish_all(&self, core: &Core) {
        let updates: Vec<TableUpdate> = {
            let topics = self.topics.borrow();
            let groups = self.subscription_groups.borrow();
            let accounts = self.accounts.borrow();
            let limits = self.cold_read_limits();
            topics
                .updates()
                .chain(groups.updates())
                .chain(limits.iter().filter_map(update_of))
                .chain(accounts.updates())
                .collect()
        };
        for update in updates {
            publish(core, &update);
        }
    }

    /// A consumer group that is used; made if it is not there and that is allowed.
    ///
    /// # Errors
    /// A bad name, a group that may not be made, or a log that takes no records now.
    pub async fn group_of_use(&self, core: &Core, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Error> {
        let now_ms = runtime::wall_clock_ms();
        let used = self.subscription_groups.borrow_mut().for_consumer(group, now_ms)?;
        if let Some(change) = used.change() {
            let change = Meta::SubscriptionGroup(change.clone());
            self.record_and_wait(core, &change).await?;
        }
        Ok(Arc::clone(used.config()))
    }

    /// Gives a change to every core's replica and, if it is about a topic, to the name servers.
    pub fn spread(&self, core: &Core, change: &Meta) {
        if let Some(update) = update_of(change).or_else(|| self.accounts.borrow().update_of(change)) {
            publish(core, &update);
        }
        if matches!(change, Meta::Topic(_) | Meta::TopicGone(_) | Meta::QueueMapping(_)) {
            self.news.add();
        }
        let (name, forget): (_, fn(&Core, &str)) = match change {
            Meta::TopicGone(topic) => (&topic.name, deletion::forget_topic),
            Meta::SubscriptionGroupGone(group) => (&group.name, deletion::forget_group),
            _ => return,
        };
        self.remove_dependents(change);
        for other in 0..core.map.cores() {
            let name = name.clone();
            core.run_on(other, move |core| forget(core, &name));
        }
    }

    /// Records a change: in every core's replica and in the log. It lasts when the batch is committed. On a slave there is no batch, and
    /// the change holds in memory alone, until the master's log says what counts: clients that come to a slave make nothing there.
    ///
    /// # Errors
    /// When the log takes no records now. The change is then in effect, and is logged as soon as the log accepts it.
    pub fn record(&self, core: &Core, change: &Meta) -> Result<Option<BatchId>, Error> {
        self.spread(core, change);
        let shard = core.shard(ShardId::ZERO).ok_or_else(Error::stopping)?;
        // The log of an elected master still follows while its disk fails.
        if shard.engine.follows() && core.is_slave() {
            return Ok(None);
        }
        let record = change.to_record();
        let appended = self
            .append_unlogged(&shard.engine)
            .and_then(|()| shard.engine.append_metadata(record.kind, &record.payload));
        // Clients renew locks themselves, and a late record would extend one.
        let is_lock = matches!(change, Meta::QueuesLocked(_) | Meta::QueuesUnlocked(_));
        if appended.is_err() && !is_lock {
            self.unlogged.borrow_mut().push_back(record);
            self.refused.notify_one();
        }
        let batch = appended.map_err(not_lasting)?;
        self.last_batch.set(batch);
        Ok(Some(batch))
    }

    /// Refuses an operator's change before it reaches the tables. Otherwise a checkpoint could preserve a change that the log, and
    /// so the slaves, never get.
    ///
    /// # Errors
    /// When the log takes no records now.
    pub fn check_writable(&self, core: &Core) -> Result<(), Error> {
        let log = &core.shard(ShardId::ZERO).ok_or_else(Error::stopping)?.engine;
        if log.follows() && core.is_slave() {
            return Ok(());
        }
        let writable = self.append_unlogged(log).and_then(|()| log.check_writable());
        writable.map_err(not_lasting)
    }

    /// Waits until every change so far is committed. A repeated request changes nothing, but confirms the earlier change.
    ///
    /// # Errors
    /// When the group commit fails.
    pub async fn await_committed(&self, core: &Core) -> Result<(), Error> {
        let log = &core.shard(ShardId::ZERO).ok_or_else(Error::stopping)?.engine;
        log.committed(self.last_batch.get()).await.map_err(not_lasting)
    }

    fn append_unlogged(&self, log: &engine::Shard) -> Result<(), AppendError> {
        let mut unlogged = self.unlogged.borrow_mut();
        while let Some(record) = unlogged.front() {
            match log.append_metadata(record.kind, &record.payload) {
                Ok(batch) => self.last_batch.set(batch),
                // A record that can never fit was reported to its requester, and must not block the others.
                Err(AppendError::TooLarge { .. } | AppendError::Unfit(_)) => {}
                Err(error) => return Err(error),
            }
            unlogged.pop_front();
        }
        Ok(())
    }

    /// Logs refused changes once the log accepts records again, for ever.
    async fn log_refused_changes(self: Rc<Self>, core: Rc<Core>) {
        let Some(shard) = core.shard(ShardId::ZERO) else { return };
        loop {
            self.refused.notified().await;
            while self.append_unlogged(&shard.engine).is_err() {
                runtime::sleep(LOG_RETRY).await;
            }
        }
    }

    /// As [`Control::record`], and waits until the change lasts.
    ///
    /// # Errors
    /// As [`Control::record`], and when the group commit fails.
    pub async fn record_and_wait(&self, core: &Core, change: &Meta) -> Result<(), Error> {
        self.await_recorded(core, self.record(core, change)?).await
    }

    /// Waits until the change for which [`Control::record`] returned `batch` lasts.
    ///
    /// # Errors
    /// When the group commit fails.
    pub async fn await_recorded(&self, core: &Core, batch: Option<BatchId>) -> Result<(), Error> {
        let Some(batch) = batch else {
            return Ok(());
        };
        let shard = core.shard(ShardId::ZERO).ok_or_else(Error::stopping)?;
        let end = shard.engine.log_end().position;
        shard.engine.committed(batch).await.map_err(not_lasting)?;
        // The same guarantee as for messages.
        if !shard.on_slaves(core, end).await {
            tracing::warn!("slaves are late with a change of topics or groups; it holds, and they get it");
        }
        Ok(())
    }

    /// As [`Control::record_and_wait`], and waits until the name servers know of it too: for topics that are there from now on.
    ///
    /// # Errors
    /// As [`Control::record_and_wait`].
    pub async fn record_and_tell(&self, core: &Core, change: &Meta) -> Result<(), Error> {
        self.record_and_wait(core, change).await?;
        self.news.arrive().await;
        Ok(())
    }

    /// Starts what goes on beside the requests: clients that fall silent are forgotten, statistics are sampled.
    pub fn start_upkeep(self: &Rc<Self>, core: &Rc<Core>) {
        runtime::spawn(Rc::clone(self).log_refused_changes(Rc::clone(core)));
        runtime::spawn(crate::handlers::clients::expire(Rc::clone(core), Rc::clone(self)));
        runtime::spawn(crate::handlers::admin::sample_stats(Rc::clone(core), Rc::clone(self)));
    }

    /// The topics as the name servers shall know them.
    #[must_use]
    pub fn topics_to_register(&self, settings: &Settings) -> TopicConfigAndMappingSerializeWrapper {
        self.topics.borrow().registration(settings.permission)
    }

    /// Makes the retry or dead letter topic of a group, if it is not there; or an order topic of it, if that is wanted.
    ///
    /// # Errors
    /// A bad name, or a log that takes no records.
    pub async fn ensure_group_topic(&self, core: &Core, wanted: GroupTopic<'_>) -> Result<(), Error> {
        let needed = self.topics.borrow_mut().for_group(wanted, runtime::wall_clock_ms())?;
        self.keep(core, needed).await
    }

    /// Makes the topic of a send, if it is not there and may be made.
    ///
    /// # Errors
    /// A bad name, a topic that may not be made, or a log that takes no records.
    pub async fn ensure_topic_of_send(&self, core: &Core, hint: SendHint<'_>) -> Result<(), Error> {
        let needed = self.topics.borrow_mut().for_send(hint, runtime::wall_clock_ms())?;
        self.keep(core, needed).await
    }

    async fn keep(&self, core: &Core, needed: Needed) -> Result<(), Error> {
        match needed {
            Needed::There(_) => Ok(()),
            Needed::Made(change) => self.record_and_tell(core, &Meta::Topic(change)).await,
        }
    }

    /// Whether an orderly consumer of a group holds a queue.
    #[must_use]
    pub fn holds_locks(&self, consumer_group: &str) -> bool {
        self.queue_locks.borrow().is_locked(consumer_group, Instant::now())
    }
}

fn topic_settings(settings: &Settings) -> TopicSettings {
    let config = &settings.config;
    TopicSettings {
        broker_name: config.broker_name.clone(),
        cluster_name: config.broker_cluster_name.clone(),
        auto_create: config.auto_create_topic_enable,
        default_queues: i32::try_from(config.default_topic_queue_nums).unwrap_or(8),
        cluster_topic: config.cluster_topic_enable,
        broker_topic: config.broker_topic_enable,
        trace_topic: config.trace_topic_enable.then(|| config.msg_trace_topic_name.clone()),
        revive_queues: 8,
        timer_wheel: true,
        protect_system_topics: config.validate_system_topic_when_update_topic,
        mixed_messages: config.enable_mixed_message_type,
        key_index: config.message_index_enable,
    }
}

fn group_settings(settings: &Settings) -> GroupSettings {
    let config = &settings.config;
    GroupSettings {
        auto_create: config.auto_create_subscription_group,
        auto_create_system: config.enable_create_sys_group,
    }
}

fn not_lasting(error: AppendError) -> Error {
    Error::NotAvailable(format!("the change does not last: {error}"))
}

/// What a change is to the tables, if they need to know it.
fn update_of(change: &Meta) -> Option<TableUpdate> {
    Some(match change {
        Meta::Topic(change) => topic_update(&change.config),
        Meta::TopicGone(gone) => TableUpdate::TopicGone(gone.name.as_str().into()),
        Meta::QueueMapping(change) => mapping_update(&change.mapping),
        Meta::SubscriptionGroup(change) => group_update(&change.config),
        Meta::SubscriptionGroupGone(gone) => TableUpdate::GroupGone(gone.name.as_str().into()),
        Meta::GroupForbidden(one) => forbidden_update(&one.consumer_group, &one.topic, one.bits),
        Meta::ColdReadLimit(limit) => {
            let bytes = Some(limit.bytes).filter(|&bytes| bytes > 0);
            TableUpdate::ColdReadLimit(limit.consumer_group.as_str().into(), bytes)
        }
        Meta::Account(_) | Meta::AccountGone(_) => return None,
        Meta::ConsumerOffsets(_)
        | Meta::ConsumerOffsetsRemoved(_)
        | Meta::DelayProgress(_)
        | Meta::Pop(_)
        | Meta::CompactedTo(_)
        | Meta::QueuesLocked(_)
        | Meta::QueuesUnlocked(_)
        | Meta::RequestMode(_) => return None,
    })
}

/// Gives a change to every core's replica; to this core's at once.
pub fn publish(core: &Core, update: &TableUpdate) {
    for other in 0..core.map.cores() {
        if other == core.index {
            core.tables.borrow_mut().apply(update.clone());
        } else {
            let update = update.clone();
            core.run_on(other, move |core| core.tables.borrow_mut().apply(update));
        }
    }
}

impl Core {
    /// Has core 0 do something with the control tables, and waits for it.
    ///
    /// # Errors
    /// What `work` fails with; or that the broker is stopping.
    pub async fn with_control<T, F>(
        &self,
        work: impl FnOnce(Rc<Core>, Rc<Control>) -> F + Send + 'static,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
    {
        let answer = self.ask(CONTROL_CORE, move |core| async move {
            let control = core.control().cloned().ok_or_else(Error::stopping)?;
            work(core, control).await
        });
        answer.await.unwrap_or_else(|| Err(Error::stopping()))
    }
}
