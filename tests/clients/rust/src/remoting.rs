//! The driver of `rocketmq-client-rust`.

use crate::driver::{Driver, Outcome, deliver};
use rocketmq_client_rust::{
    ClientConfig, ClientResult, ClientRuntime, ConsumeConcurrentlyContext, ConsumeConcurrentlyStatus,
    DefaultMQProducer, DefaultMQPushConsumer, MQPushConsumer, MessageListenerConcurrently,
};
use rocketmq_model::common::message::MessageTrait;
use rocketmq_model::common::message::message_ext::MessageExt;
use rocketmq_model::common::message::message_single::Message;
use rocketmq_protocol::protocol::heartbeat::message_model::MessageModel;
use std::sync::Arc;

const REQUEST_TIMEOUT_MS: u64 = 30_000;

pub struct Remoting {
    pub runtime: Arc<ClientRuntime>,
    pub consumers: Vec<DefaultMQPushConsumer>,
}

fn instance(name: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set_instance_name(name.to_owned().into());
    config.set_mq_client_api_timeout(REQUEST_TIMEOUT_MS);
    config
}

impl Driver for Remoting {
    type Producer = DefaultMQProducer;

    async fn producer(&self, name: &str, server: &str) -> Outcome<DefaultMQProducer> {
        let mut producer = DefaultMQProducer::builder(self.runtime.clone())
            .client_config(instance(name))
            .producer_group(name.to_owned())
            .name_server_addr(server.to_owned())
            .build();
        producer.start().await?;
        Ok(producer)
    }

    async fn send(producer: &DefaultMQProducer, topic: &str, tag: &str, body: &str) -> Outcome<String> {
        let message = Message::builder().topic(topic.to_owned()).tags(tag);
        let message = message.body_slice(body.as_bytes()).build_unchecked();
        let result = producer.send_with_timeout(message, REQUEST_TIMEOUT_MS).await?;
        Ok(result.and_then(|sent| sent.msg_id).ok_or("no message ID")?.to_string())
    }

    async fn consume(&mut self, name: &str, server: &str, topic: &str, group: &str, broadcasts: bool) -> Outcome<()> {
        let model = match broadcasts {
            true => MessageModel::Broadcasting,
            false => MessageModel::Clustering,
        };
        let mut consumer = DefaultMQPushConsumer::builder(self.runtime.clone())
            .client_config(instance(name))
            .consumer_group(group.to_owned())
            .name_server_addr(server.to_owned())
            .message_model(model)
            .build();
        consumer.subscribe(topic, "*").await?;
        consumer.register_message_listener_concurrently(Listener(name.to_owned()));
        consumer.start().await?;
        self.consumers.push(consumer);
        Ok(())
    }
}

struct Listener(String);

impl MessageListenerConcurrently for Listener {
    fn consume_message(
        &self,
        messages: &[&MessageExt],
        _context: &ConsumeConcurrentlyContext,
    ) -> ClientResult<ConsumeConcurrentlyStatus> {
        let body = messages[0].get_body().cloned().unwrap_or_default();
        Ok(match deliver(&self.0, &body).blocking_recv() {
            Ok(true) => ConsumeConcurrentlyStatus::ConsumeSuccess,
            _ => ConsumeConcurrentlyStatus::ReconsumeLater,
        })
    }
}
