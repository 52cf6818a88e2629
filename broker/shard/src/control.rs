//! The control tables, on core 0: topics, subscription groups, users and connected clients.
//!
//! A change goes the same way every time ([`Control::record`]): into shard 0's log as a metadata record, to every core's
//! replica, and, for topics, to the name servers; the request that made it is answered when the record is committed
//! and the name servers know of the topic.

mod lookups;
pub mod routes;

use crate::context::{Context, PerCore};
use crate::control::routes::Routes;
use crate::feature::{Deleted, Feature, LiveRecords, Source};
use crate::map::CONTROL_CORE;
use crate::store::MessageStore;
use config::settings::Settings;
use engine::{AppendError, BatchId};
use metadata::accounts::Accounts;
use metadata::clients::Channel;
use metadata::clients::consumer_groups::ConsumerGroups;
use metadata::clients::producer_groups::ProducerGroups;
use metadata::copies::TableUpdate;
use metadata::error::Error;
use metadata::meta::{ColdReadLimit, Meta};
use metadata::news::News;
use metadata::request_modes::RequestModes;
use metadata::subscription_groups::{GroupSettings, SubscriptionGroups, forbidden_update, group_update};
use metadata::topics::{GroupTopic, Needed, SendHint, TopicSettings, Topics, mapping_update, topic_update};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfigAndMappingSerializeWrapper;
use protocol::model::ShardId;
use runtime::sync::Notify;
use stats::BrokerStats;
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
    pub store: Rc<MessageStore>,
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
    /// What happened, over time.
    pub stats: RefCell<BrokerStats>,
    /// For the name servers.
    pub news: News,
    /// When the broker started, milliseconds since 1970.
    pub started_ms: i64,
    /// Changes that the tables have but the log refused, oldest first. A repeated request finds nothing to change, so it would
    /// never log them.
    unlogged: RefCell<VecDeque<engine::MetaRecord>>,
    refused: Notify,
    /// The group commit of the newest logged change.
    last_batch: Cell<BatchId>,
}

impl Control {
    /// The tables of a broker that has just started; what its log says comes by [`Feature::apply`].
    #[must_use]
    pub fn new(store: &Rc<MessageStore>) -> Rc<Control> {
        let settings = &*store.settings();
        let now_ms = runtime::wall_clock_ms();
        let utc_offset_ms = i64::from(runtime::machine::utc_offset_minutes()) * 60_000;
        let cluster = &settings.config.broker_cluster_name;
        Rc::new(Control {
            store: Rc::clone(store),
            topics: RefCell::new(Topics::new(topic_settings(settings), now_ms)),
            subscription_groups: RefCell::new(SubscriptionGroups::new(group_settings(settings), now_ms)),
            accounts: RefCell::new(Accounts::new(settings)),
            request_modes: RefCell::default(),
            cold_read_limits: RefCell::default(),
            routes: Routes::default(),
            consumer_groups: RefCell::default(),
            producer_groups: RefCell::default(),
            stats: RefCell::new(BrokerStats::new(cluster, now_ms, utc_offset_ms)),
            news: News::default(),
            started_ms: now_ms,
            unlogged: RefCell::default(),
            refused: Notify::new(),
            last_batch: Cell::default(),
        })
        .register()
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
            | Meta::CompactedTo(_)
            | Meta::QueuesLocked(_)
            | Meta::QueuesUnlocked(_) => {}
        }
    }

    /// Removes a deleted topic or group from the other tables. No record of its own is needed: every broker derives it from the deletion.
    fn remove_dependents(&self, change: &Meta) {
        match change {
            Meta::TopicGone(topic) => {
                self.request_modes.borrow_mut().remove_topic(&topic.name);
                self.stats.borrow_mut().forget_topic(&topic.name);
            }
            Meta::SubscriptionGroupGone(group) => {
                self.request_modes.borrow_mut().remove_group(&group.name);
                self.cold_read_limits.borrow_mut().remove(&group.name);
                self.stats.borrow_mut().forget_group(&group.name);
            }
            _ => {}
        }
    }

    /// Everything as records, for a checkpoint.
    #[must_use]
    pub fn records(&self) -> Vec<Meta> {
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
    pub fn publish_all(&self) {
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
            self.store.publish(&update);
        }
    }

    /// A consumer group that is used; made if it is not there and that is allowed.
    ///
    /// # Errors
    /// A bad name, a group that may not be made, or a log that takes no records now.
    pub async fn group_of_use(&self, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Error> {
        let now_ms = runtime::wall_clock_ms();
        let used = self.subscription_groups.borrow_mut().for_consumer(group, now_ms)?;
        if let Some(change) = used.change() {
            let change = Meta::SubscriptionGroup(change.clone());
            self.record_and_wait(&change).await?;
        }
        Ok(Arc::clone(used.config()))
    }

    /// Gives a change to every core's replica and, if it is about a topic, to the name servers.
    fn spread(&self, change: &Meta) {
        if let Some(update) = update_of(change).or_else(|| self.accounts.borrow().update_of(change)) {
            self.store.publish(&update);
        }
        if matches!(change, Meta::Topic(_) | Meta::TopicGone(_) | Meta::QueueMapping(_)) {
            self.news.add();
        }
        let (name, is_topic) = match change {
            Meta::TopicGone(topic) => (&topic.name, true),
            Meta::SubscriptionGroupGone(group) => (&group.name, false),
            _ => return,
        };
        self.remove_dependents(change);
        for other in 0..self.store.map.cores() {
            let name = name.clone();
            self.store.run_on(other, move |store| {
                let deleted = if is_topic {
                    Deleted::Topic(&name)
                } else {
                    Deleted::Group(&name)
                };
                store.own_shards().for_each(|shard| shard.on_deleted(deleted));
            });
        }
    }

    /// Records a change: in every core's replica and in the log. It lasts when the batch is committed. On a slave there is no batch, and
    /// the change holds in memory alone, until the master's log says what counts: clients that come to a slave make nothing there.
    ///
    /// # Errors
    /// When the log takes no records now. The change is then in effect, and is logged as soon as the log accepts it.
    pub fn record(&self, change: &Meta) -> Result<Option<BatchId>, Error> {
        self.spread(change);
        let shard = self.store.shard(ShardId::ZERO).ok_or_else(Error::stopping)?;
        // The log of an elected master still follows while its disk fails.
        if shard.engine.follows() && self.store.is_slave() {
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
    pub fn check_writable(&self) -> Result<(), Error> {
        let log = &self.store.shard(ShardId::ZERO).ok_or_else(Error::stopping)?.engine;
        if log.follows() && self.store.is_slave() {
            return Ok(());
        }
        let writable = self.append_unlogged(log).and_then(|()| log.check_writable());
        writable.map_err(not_lasting)
    }

    /// Waits until every change so far is committed. A repeated request changes nothing, but confirms the earlier change.
    ///
    /// # Errors
    /// When the group commit fails.
    pub async fn await_committed(&self) -> Result<(), Error> {
        let log = &self.store.shard(ShardId::ZERO).ok_or_else(Error::stopping)?.engine;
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
    pub async fn log_refused_changes(self: Rc<Self>) {
        let Some(shard) = self.store.shard(ShardId::ZERO) else {
            return;
        };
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
    pub async fn record_and_wait(&self, change: &Meta) -> Result<(), Error> {
        self.await_recorded(self.record(change)?).await
    }

    /// Waits until the change for which [`Control::record`] returned `batch` lasts.
    ///
    /// # Errors
    /// When the group commit fails.
    pub async fn await_recorded(&self, batch: Option<BatchId>) -> Result<(), Error> {
        let Some(batch) = batch else {
            return Ok(());
        };
        let shard = self.store.shard(ShardId::ZERO).ok_or_else(Error::stopping)?;
        let end = shard.engine.log_end().position;
        shard.engine.committed(batch).await.map_err(not_lasting)?;
        // The same guarantee as for messages.
        if !shard.on_slaves(end).await {
            tracing::warn!("slaves are late with a change of topics or groups; it holds, and they get it");
        }
        Ok(())
    }

    /// As [`Control::record_and_wait`], and waits until the name servers know of it too: for topics that are there from now on.
    ///
    /// # Errors
    /// As [`Control::record_and_wait`].
    pub async fn record_and_tell(&self, change: &Meta) -> Result<(), Error> {
        self.record_and_wait(change).await?;
        self.news.arrive().await;
        Ok(())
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
    pub async fn ensure_group_topic(&self, wanted: GroupTopic<'_>) -> Result<(), Error> {
        let needed = self.topics.borrow_mut().for_group(wanted, runtime::wall_clock_ms())?;
        self.keep(needed).await
    }

    /// Makes the topic of a send, if it is not there and may be made.
    ///
    /// # Errors
    /// A bad name, a topic that may not be made, or a log that takes no records.
    pub async fn ensure_topic_of_send(&self, hint: SendHint<'_>) -> Result<(), Error> {
        let needed = self.topics.borrow_mut().for_send(hint, runtime::wall_clock_ms())?;
        self.keep(needed).await
    }

    async fn keep(&self, needed: Needed) -> Result<(), Error> {
        match needed {
            Needed::There(_) => Ok(()),
            Needed::Made(change) => self.record_and_tell(&Meta::Topic(change)).await,
        }
    }
}

impl PerCore for Control {
    fn context(&self) -> &Context {
        &self.store
    }
}

impl Feature for Control {
    fn apply(&self, record: &Meta, source: Source) {
        if record.is_control() {
            // After recovery, `publish_all` distributes the tables at once.
            if source == Source::Master {
                self.spread(record);
            }
            self.take_back(record.clone());
        }
    }

    fn snapshot(&self, records: &mut Vec<Meta>) {
        records.extend(self.records());
    }

    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>> {
        None
    }

    fn on_master(self: Rc<Self>) {}

    /// Deletions of topics and groups originate in these tables.
    fn on_deleted(&self, _deleted: Deleted<'_>) {}
}

impl Context {
    /// Runs `work` with the control tables on core 0, and returns its result.
    ///
    /// # Errors
    /// When `work` fails, or the broker is stopping.
    pub async fn with_control<T, F>(&self, work: impl FnOnce(Rc<Control>) -> F + Send + 'static) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
    {
        self.spawn_on(CONTROL_CORE, work)
            .await
            .map_err(|_gone| Error::stopping())?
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
