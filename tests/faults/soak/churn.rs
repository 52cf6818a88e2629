//! The soak's workload: short-lived applications that use every message type and are deleted with work still pending.

use client::{
    Admin, Client, Decision, Message, PopConsumer, PopOptions, Producer, PullConsumer, PullOptions, RouteQueue,
    SendResult, SendStatus,
};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::heartbeat::ConsumerData;
use protocol::body::topic::TopicConfig;
use protocol::message::properties::names;
use protocol::model::names::TRANS_CHECK_MAX_TIME_TOPIC;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

pub(crate) const CLUSTER_NAME: &str = "DefaultCluster";
pub(crate) const BROKER_NAME: &str = "soak";
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// Never deleted. It receives one timer message per session, often due only after retention has reached it.
pub(crate) const PERMANENT: &str = "soak_permanent";
const PLAIN_MESSAGES: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) namesrv: String,
    pub(crate) master: String,
    /// The delay of the timer messages on the permanent topic.
    pub(crate) long_delay: Duration,
    /// Whether each session waits for a timer message. After a step of the clock, that can take 10 s.
    pub(crate) awaits_timer: bool,
    /// A delay that does not end during a session.
    pub(crate) pending_delay: Duration,
}

impl Cluster {
    pub(crate) fn client(&self) -> Client {
        let client = Client::new(&self.namesrv).unwrap();
        client.set_request_limit(LIMIT);
        client
    }

    /// Creates the permanent topic and waits until the slave acknowledges messages.
    pub(crate) async fn await_slave(&self) {
        let client = self.client();
        self.create_topic(&client, PERMANENT, &[]).await;
        let (producer, queue) = (Producer::new(&client, "soak"), queue(PERMANENT, 1));
        until("the slave replicates", async || {
            let sent = producer.send_to(&queue, &Message::new(PERMANENT, "probe")).await;
            sent.is_ok_and(|sent| sent.status == SendStatus::Ok)
        })
        .await;
    }

    /// Runs these sessions concurrently.
    pub(crate) async fn round(&self, sessions: Range<u64>) {
        let tasks: Vec<_> = sessions
            .map(|number| runtime::spawn(self.clone().session(number)))
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
    }

    /// Waits until the timer message of every session has been delivered.
    pub(crate) async fn await_long_timers(&self, sessions: u64) {
        runtime::sleep(self.long_delay).await;
        let (consumer, queue) = (PullConsumer::new(&self.client(), "soak"), queue(PERMANENT, 0));
        let delivered = async || u64::try_from(consumer.max_offset(&queue).await.unwrap()).unwrap();
        until("all timer messages are delivered", async || {
            delivered().await >= sessions
        })
        .await;
        assert_eq!(delivered().await, sessions, "timer messages were duplicated");
    }

    pub(crate) async fn create_topic(&self, client: &Client, topic: &str, attributes: &[(&str, &str)]) {
        let config = TopicConfig {
            attributes: attributes
                .iter()
                .map(|&(key, value)| (key.into(), value.into()))
                .collect(),
            topic_name: topic.to_owned(),
            read_queue_nums: 4,
            write_queue_nums: 4,
            ..TopicConfig::default()
        };
        Admin::new(client).create_topic(&self.master, &config).await.unwrap();
        until("the topic has a route", async || {
            client.fresh_route(topic).await.is_ok()
        })
        .await;
    }

    /// Runs one application from start to finish, on its own connections.
    pub(crate) async fn session(self, number: u64) {
        let (client, topic) = (self.client(), format!("soak_{number}"));
        let (admin, groups) = (
            Admin::new(&client),
            ["pop", "pull"].map(|mode| format!("{topic}_{mode}")),
        );
        self.create_topic(&client, &topic, &[]).await;
        for group in &groups {
            let config = SubscriptionGroupConfig {
                group_name: group.clone(),
                ..SubscriptionGroupConfig::default()
            };
            admin.create_group(&self.master, &config).await.unwrap();
        }
        let members = groups.clone().map(|group_name| ConsumerData {
            group_name,
            ..ConsumerData::default()
        });
        let producers = std::slice::from_ref(&topic);
        client.heartbeat(&self.master, producers, &members).await.unwrap();
        let popper = PopConsumer::new(&client, &groups[0]);
        let expected = produce(&Producer::new(&client, &topic), &topic, &self).await;
        pop_all(&popper, &topic, expected, LIMIT.max(self.pending_delay)).await;
        let held = hold_pull(PullConsumer::new(&client, &groups[1]), queue(&topic, 0)).await;
        for group in &groups {
            self.delete_group(&admin, group).await;
        }
        admin.delete_topic(CLUSTER_NAME, &topic).await.unwrap();
        held.await.unwrap();
    }

    pub(crate) async fn delete_group(&self, admin: &Admin, group: &str) {
        admin.delete_group(&self.master, group, true).await.unwrap();
        admin
            .delete_topic(CLUSTER_NAME, &format!("%RETRY%{group}"))
            .await
            .unwrap();
    }
}

/// Waits for the system topic that the first abandoned transaction creates. That takes 15 check intervals however fast
/// the rounds are, and must not count as growth.
pub(crate) async fn await_abandoned_transaction(broker: &str) {
    let admin = Admin::new(&Client::new(broker).unwrap());
    until("an open transaction is abandoned", async || {
        let topics = admin.all_topic_config(broker).await.unwrap().topic_config_table;
        topics.contains_key(TRANS_CHECK_MAX_TIME_TOPIC)
    })
    .await;
}

pub(crate) fn queue(topic: &str, queue_id: i32) -> RouteQueue {
    RouteQueue {
        topic: topic.into(),
        broker_name: BROKER_NAME.into(),
        queue_id,
    }
}

pub(crate) async fn send(producer: &Producer, queue: RouteQueue, message: Message) -> SendResult {
    let sent = producer.send_to(&queue, &message).await.unwrap();
    assert_eq!(sent.status, SendStatus::Ok);
    sent
}

/// Sends every message type and returns the tags that must be delivered. One timer and one transaction stay pending.
async fn produce(producer: &Producer, topic: &str, cluster: &Cluster) -> BTreeSet<String> {
    let [long_ms, pending_ms] = [cluster.long_delay, cluster.pending_delay].map(|delay| delay.as_millis().to_string());
    let message = |tag: &str| {
        Message::new(topic, vec![b'x'; 16 << 10])
            .tag(tag)
            .keys(&format!("{topic}-{tag}"))
    };
    let mut expected: BTreeSet<String> = (0..PLAIN_MESSAGES).map(|number| format!("plain{number}")).collect();
    for (tag, queue_id) in expected.iter().zip((0..4).cycle()) {
        send(producer, queue(topic, queue_id), message(tag)).await;
    }
    let timer = cluster.awaits_timer.then_some(("timer", "50"));
    for (tag, delay_ms) in timer.into_iter().chain([("pending", pending_ms.as_str())]) {
        send(
            producer,
            queue(topic, 1),
            message(tag).property(names::TIMER_DELAY_MS, delay_ms),
        )
        .await;
    }
    let long_timer = Message::new(PERMANENT, "timer").property(names::TIMER_DELAY_MS, &long_ms);
    send(producer, queue(PERMANENT, 0), long_timer).await;
    for (tag, decision) in [("committed", Decision::Commit), ("undone", Decision::Rollback)] {
        let half = send(producer, queue(topic, 2), producer.half(message(tag))).await;
        producer.end_transaction(&half, decision).await.unwrap();
    }
    send(producer, queue(topic, 3), producer.half(message("open"))).await;
    expected.extend(timer.map(|(tag, _delay_ms)| tag.to_owned()));
    expected.insert("committed".to_owned());
    expected
}

/// Pops until every expected message has arrived. The last one stays in flight.
async fn pop_all(consumer: &PopConsumer, topic: &str, mut expected: BTreeSet<String>, invisible: Duration) {
    let options = PopOptions {
        max: 4,
        invisible,
        hold: Duration::from_secs(1),
    };
    let begin = Instant::now();
    while !expected.is_empty() {
        assert!(begin.elapsed() < LIMIT, "{topic}: {expected:?} were not delivered");
        for popped in consumer.pop(&queue(topic, -1), &options).await.unwrap() {
            let tag = popped.message.tag().unwrap();
            assert!(expected.remove(tag), "{topic}: unexpected delivery of {tag}");
            if !expected.is_empty() {
                consumer.acknowledge(&popped).await.unwrap();
            }
        }
    }
}

/// Commits the end of the queue and leaves a pull held there, to expire after its topic and group were deleted.
async fn hold_pull(consumer: PullConsumer, queue: RouteQueue) -> runtime::JoinHandle<()> {
    let end = consumer.max_offset(&queue).await.unwrap();
    consumer.commit_offset(&queue, end).await.unwrap();
    let options = PullOptions {
        hold: Duration::from_millis(300),
        ..PullOptions::default()
    };
    // An error and an empty result are both correct responses after the deletion.
    runtime::spawn(async move { drop(consumer.pull(&queue, end, &options).await) })
}

pub(crate) async fn until(what: &str, mut done: impl AsyncFnMut() -> bool) {
    let begin = Instant::now();
    while !done().await {
        assert!(begin.elapsed() < LIMIT, "timed out waiting until {what}");
        runtime::sleep(Duration::from_millis(20)).await;
    }
}
