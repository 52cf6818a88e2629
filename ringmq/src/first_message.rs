//! The readiness check of `up`: sends a test message through a broker and reads it back, as any client would.

use client::{Admin, Client, Credentials, Message, Producer, PullConsumer, PullOptions};
use protocol::body::topic::TopicConfig;
use protocol::model::names::TOOLS_GROUP;
use std::time::Duration;

/// The topic of the test message.
const TOPIC: &str = "ringmq-up";
/// The producer group of the test message.
const GROUP: &str = "ringmq-up";
/// The remark of a master with fewer than `minInSyncReplicas`. As in RocketMQ, it has no response code of its own.
const TOO_FEW_REPLICAS: &str = "in-sync replicas not enough";
/// Timeout of the whole check.
pub(crate) const LIMIT: Duration = Duration::from_secs(10);

/// Sends a message to the master of `broker_name`, found through the name servers, and reads it back.
///
/// # Errors
/// A request failed, the message was not returned, or the check timed out.
pub(crate) async fn send(
    name_servers: &str,
    broker_name: &str,
    credentials: Option<Credentials>,
) -> Result<(), String> {
    let mut failure = format!("timed out after {} s", LIMIT.as_secs());
    let attempts = async {
        loop {
            match send_and_read(name_servers, broker_name, credentials.clone()).await {
                // A slave that has just started is not yet in the SyncStateSet.
                Err(problem) if problem.contains(TOO_FEW_REPLICAS) => failure = problem,
                outcome => return outcome,
            }
            runtime::sleep(Duration::from_millis(50)).await;
        }
    };
    let sent = runtime::timeout(LIMIT, attempts).await;
    sent.unwrap_or(Err(failure))
}

async fn send_and_read(name_servers: &str, broker_name: &str, credentials: Option<Credentials>) -> Result<(), String> {
    let problem = |error: client::Error| error.to_string();
    let client = Client::new(name_servers).map_err(problem)?;
    if let Some(credentials) = credentials {
        client.sign_as(credentials);
    }
    let topic = TopicConfig {
        topic_name: TOPIC.to_owned(),
        read_queue_nums: 1,
        write_queue_nums: 1,
        ..TopicConfig::default()
    };
    let admin = Admin::new(&client);
    // In controller mode, the elected master may differ from the configured one.
    let master = loop {
        let info = admin.cluster_info().await.map_err(problem)?;
        let group = info.broker_addr_table.get(broker_name);
        if let Some(master) = group.and_then(|group| group.broker_addrs.get(&0)) {
            break master.clone();
        }
        runtime::sleep(Duration::from_millis(5)).await;
    };
    admin.create_topic(&master, &topic).await.map_err(problem)?;
    let producer = Producer::new(&client, GROUP);
    // The broker registers a new topic with the name servers asynchronously.
    let queue = loop {
        if client.fresh_route(TOPIC).await.is_ok() {
            let queues = producer.queues(TOPIC).await.map_err(problem)?;
            if let Some(queue) = queues.into_iter().find(|queue| *queue.broker_name == *broker_name) {
                break queue;
            }
        }
        runtime::sleep(Duration::from_millis(5)).await;
    };
    let text = format!("sent at {}", runtime::wall_clock_ms());
    let sent = producer
        .send_to(&queue, &Message::new(TOPIC, text.clone()))
        .await
        .map_err(problem)?;
    let hold = PullOptions {
        hold: Duration::from_secs(3),
        ..PullOptions::default()
    };
    // After a possible loss, any other group would be redirected to the messages of earlier checks.
    let consumer = PullConsumer::new(&client, TOOLS_GROUP);
    let pulled = consumer
        .pull(&sent.queue, sent.queue_offset, &hold)
        .await
        .map_err(problem)?;
    let messages = pulled.messages().map_err(|error| error.to_string())?;
    if messages.iter().any(|message| message.body == text.as_bytes()) {
        Ok(())
    } else {
        Err(format!(
            "the message was stored as {}, but the pull did not return it: {:?}",
            sent.offset_message_id, pulled.status
        ))
    }
}
