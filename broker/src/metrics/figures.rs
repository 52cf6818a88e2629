//! What a broker knows of itself, put together on core 0 for one page of metrics.

use crate::core::Core;
use crate::handlers::{admin, ha};
use crate::metrics::lag::{self, Lag};
use crate::metrics::{Slices, Wanted};
use config::settings::Settings;
use protocol::body::heartbeat::ConsumeType;
use protocol::body::topic::TopicConfig;
use protocol::language::Language;
use protocol::version::Version;
use runtime::file::DiskSpace;
use shard::context::PerCore;
use shard::control::Control;
use stats::answers::Answers;
use stats::counters::TopicCounters;
use stats::stages::Stages;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Topics or groups that are copied in one go.
const COPIED_AT_ONCE: usize = 64;

/// Clients of one kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKind {
    /// Of consumers.
    pub group: Option<String>,
    /// What they are written in.
    pub language: &'static str,
    /// Their RocketMQ version.
    pub version: Version,
    /// `push`, `pull` or `pop`; empty for producers.
    pub mode: &'static str,
}

/// Everything that a page is made of.
#[derive(Debug)]
pub struct Figures {
    /// The configuration that holds.
    pub settings: Arc<Settings>,
    /// Now, milliseconds since 1970.
    pub now_ms: i64,
    /// How many topics there are.
    pub topics: usize,
    /// How many consumer groups.
    pub groups: usize,
    /// By topic, since the start.
    pub counters: Vec<(Arc<str>, TopicCounters)>,
    /// `message.type` of topics that have one.
    pub message_types: BTreeMap<String, String>,
    /// Clients that are connected.
    pub clients: BTreeMap<ClientKind, u64>,
    /// What groups subscribe to that have a consumer.
    pub subscriptions: BTreeMap<String, BTreeSet<String>>,
    /// How far groups are behind, core by core.
    pub lag: Vec<Lag>,
    /// How long answers took.
    pub answers: Answers,
    /// What sends waited for.
    pub stages: Stages,
    /// The disk of the commitlog.
    pub disk: Option<DiskSpace>,
    /// Of all shards.
    pub store: StoreFigures,
    /// Bytes that slaves are behind, by their number; of a slave, its own.
    pub slaves_behind: Vec<(String, u64)>,
}

/// What the shards of some cores say together.
#[derive(Clone, Debug, Default)]
pub struct StoreFigures {
    /// Bytes that are not durable yet.
    pub flush_behind: u64,
    /// Bytes that the indexes do not hold yet.
    pub dispatch_behind: u64,
    /// When the oldest message was stored, milliseconds since 1970.
    pub earliest_ms: Option<i64>,
    /// Shards that take no messages.
    pub closed_shards: u64,
    /// Messages that could not be read.
    pub lost: u64,
    /// Popped messages that expired without an acknowledgement.
    pub expired_pops: u64,
    /// Connections.
    pub connections: usize,
    /// Messages that wait for their time, as far as they are held in memory.
    pub timers: usize,
    /// When the next of them is due, milliseconds since 1970.
    pub next_due_ms: Option<i64>,
    /// Transactions that nobody has ended.
    pub open_transactions: usize,
}

pub(super) async fn gather(core: &Rc<Core>, control: &Control, wanted: &Wanted) -> Figures {
    admin::gather_stats(core, control).await;
    let settings = core.settings();
    let mut figures = Figures {
        now_ms: runtime::wall_clock_ms(),
        topics: control.topics.borrow().len(),
        groups: control.subscription_groups.borrow().len(),
        counters: Vec::new(),
        message_types: BTreeMap::new(),
        clients: BTreeMap::new(),
        subscriptions: BTreeMap::new(),
        lag: Vec::new(),
        answers: Answers::default(),
        stages: control.stats.borrow().stages.clone(),
        disk: None,
        store: StoreFigures::default(),
        slaves_behind: Vec::new(),
        settings,
    };
    let of_topics = [
        "rocketmq_me",
        "rocketmq_th",
        "rocketmq_se",
        "rocketmq_co",
        "rocketmq_ro",
        "rocketmq_fi",
        "rocketmq_ti",
    ];
    if of_topics.iter().any(|beginning| wanted.has(beginning)) {
        figures.copy_topics(control).await;
    }
    let of_consumers = wanted.has("rocketmq_consumer_");
    if of_consumers || wanted.has("rocketmq_producer_") {
        figures.copy_clients(control).await;
    }
    if of_consumers && figures.settings.config.enable_lag_and_dlq_metrics {
        let topics = every_topic(control).await;
        let found = core.call_all(move |core| lag::of_core(core, Arc::clone(&topics))).await;
        figures.lag = found.into_iter().flatten().collect();
    }
    for answers in core.call_all(|core| async move { core.stats.answers() }).await {
        figures.answers.merge(&answers);
    }
    let config = &figures.settings.config;
    let directory = config.commitlog_directory();
    let directory = directory.unwrap_or_else(|| config.store_path_root_dir.clone());
    figures.disk = runtime::file::disk_space(&directory).await.ok();
    for store in core.call_all(of_stores).await {
        figures.store.add(&store);
    }
    let mut table = BTreeMap::new();
    ha::put_figures(core, &mut table).await;
    for (key, bytes) in table {
        if let Some(number) = key
            .strip_prefix("slave")
            .and_then(|key| key.strip_suffix("BehindBytes"))
        {
            let number = if number.is_empty() {
                core.shown_id().to_string()
            } else {
                number.to_owned()
            };
            figures.slaves_behind.push((number, bytes.parse().unwrap_or(0)));
        }
    }
    figures
}

impl Figures {
    /// Copies what is counted by topic, some topics at a time.
    async fn copy_topics(&mut self, control: &Control) {
        let types = |topic: &Arc<str>| {
            let topics = control.topics.borrow();
            let kind = topics.get(topic)?.attributes.get("message.type")?.to_ascii_lowercase();
            Some((topic.to_string(), kind))
        };
        loop {
            let last = self.counters.last().map(|(topic, _counters)| Arc::clone(topic));
            let more = control.stats.borrow().counters.behind(last.as_ref(), COPIED_AT_ONCE);
            if more.is_empty() {
                return;
            }
            self.message_types
                .extend(more.iter().filter_map(|(topic, _counters)| types(topic)));
            self.counters.extend(more);
            runtime::yield_now().await;
        }
    }

    async fn copy_clients(&mut self, control: &Control) {
        let names: Vec<Arc<str>> = control.consumer_groups.borrow().names().cloned().collect();
        let mut slices = Slices::default();
        for name in names {
            let connection = control.consumer_groups.borrow().connection(&name);
            let Some(connection) = connection else { continue };
            slices
                .did(1 + connection.connection_set.len() + connection.subscription_table.len())
                .await;
            let mode = match connection.consume_type {
                ConsumeType::Actively => "pull",
                ConsumeType::Passively => "push",
                _ => "pop",
            };
            for client in &connection.connection_set {
                self.count(Some(&name), client.language, client.version, mode);
            }
            let topics = connection.subscription_table.into_keys().collect();
            self.subscriptions.insert(name.to_string(), topics);
        }
        let now = runtime::Instant::now();
        let producers = control.producer_groups.borrow().table(now, self.now_ms);
        for producer in producers.data.into_values().flatten() {
            self.count(None, producer.language, producer.version, "");
        }
    }

    fn count(&mut self, group: Option<&str>, language: Language, version: i32, mode: &'static str) {
        let kind = ClientKind {
            group: group.map(str::to_owned),
            language: language.as_str(),
            version: Version(version),
            mode,
        };
        *self.clients.entry(kind).or_default() += 1;
    }
}

/// All topics, copied some at a time.
async fn every_topic(control: &Control) -> Arc<Vec<Arc<TopicConfig>>> {
    let mut topics: Vec<Arc<TopicConfig>> = Vec::new();
    loop {
        let more = control.topics.borrow().behind(topics.last(), COPIED_AT_ONCE);
        if more.is_empty() {
            return Arc::new(topics);
        }
        topics.extend(more);
        runtime::yield_now().await;
    }
}

async fn of_stores(core: Rc<Core>) -> StoreFigures {
    let mut sum = StoreFigures {
        connections: core.connections.count(),
        ..StoreFigures::default()
    };
    for shard in core.own_shards() {
        let stats = shard.stats();
        sum.add(&StoreFigures {
            flush_behind: stats.end.saturating_sub(stats.flushed),
            dispatch_behind: stats.dispatch_behind,
            earliest_ms: shard.engine.earliest_store_time().await.ok().flatten(),
            closed_shards: u64::from(stats.fenced.is_some() || stats.disk_full),
            lost: shard.lost.count(),
            expired_pops: shard.lost.expired_pops(),
            connections: 0,
            timers: core.delivery.of(shard).timers.waiting().0,
            next_due_ms: core.delivery.of(shard).timers.next_due_ms(),
            open_transactions: core.delivery.of(shard).transactions.count(),
        });
    }
    sum
}

impl StoreFigures {
    fn add(&mut self, other: &StoreFigures) {
        self.flush_behind += other.flush_behind;
        self.dispatch_behind += other.dispatch_behind;
        self.closed_shards += other.closed_shards;
        self.lost += other.lost;
        self.expired_pops += other.expired_pops;
        self.connections += other.connections;
        self.timers += other.timers;
        self.open_transactions += other.open_transactions;
        let first = |one: Option<i64>, two: Option<i64>| one.into_iter().chain(two).min();
        self.earliest_ms = first(self.earliest_ms, other.earliest_ms);
        self.next_due_ms = first(self.next_due_ms, other.next_due_ms);
    }
}
