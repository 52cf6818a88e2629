//! The driver of the crate `rocketmq`, which has only a simple consumer.

use crate::driver::{Driver, Outcome, deliver};
use rocketmq::conf::{ClientOption, ProducerOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::MessageBuilder;
use rocketmq::{Producer, SimpleConsumer};
use std::time::Duration;

/// This client cannot change the invisible time, so a failed message returns after it.
const INVISIBLE_TIME: Duration = Duration::from_secs(20);

pub struct Grpc;

fn client(server: &str) -> ClientOption {
    let mut option = crate::client(server);
    option.set_timeout(Duration::from_secs(30));
    option
}

impl Driver for Grpc {
    type Producer = Producer;

    async fn producer(&self, _name: &str, server: &str) -> Outcome<Producer> {
        let mut producer = Producer::new(ProducerOption::default(), client(server))?;
        producer.start().await?;
        Ok(producer)
    }

    async fn send(producer: &Producer, topic: &str, tag: &str, body: &str) -> Outcome<String> {
        let message = MessageBuilder::builder().set_topic(topic).set_tag(tag);
        let receipt = producer.send(message.set_body(body.into()).build()?).await?;
        Ok(receipt.message_id().to_owned())
    }

    async fn consume(&mut self, name: &str, server: &str, topic: &str, group: &str, _broadcasts: bool) -> Outcome<()> {
        let mut option = SimpleConsumerOption::default();
        option.set_topics(vec![topic]);
        option.set_consumer_group(group);
        let mut consumer = SimpleConsumer::new(option, client(server))?;
        consumer.start().await?;
        let (name, topic) = (name.to_owned(), topic.to_owned());
        tokio::spawn(async move {
            loop {
                if let Err(error) = receive(&consumer, &name, &topic).await {
                    eprintln!("{name}: {error}");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        });
        Ok(())
    }
}

async fn receive(consumer: &SimpleConsumer, name: &str, topic: &str) -> Result<(), String> {
    let filter = FilterExpression::new(FilterType::Tag, "*");
    let received = consumer.receive_with(topic, &filter, 1, INVISIBLE_TIME).await;
    for message in received.map_err(|error| error.to_string())? {
        if deliver(name, message.body()).await == Ok(true) {
            consumer.ack(&message).await.map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}
