//! Sends and receives with RocketMQ's gRPC client for Rust: `grpc_client --endpoints HOST:PORT --prefix NAME`. The
//! topics NAME_rust and NAME_rust_transaction must exist.
//!
//! Prints `PASS name (ms)` or `FAIL name: reason` for each scenario, then `TOTAL passed=N failed=M ms=T`. Exits with
//! status 1 if a scenario failed.
//!
//! With `--driver`, it runs the commands of its input instead.

#[path = "../../../drivers/driver.rs"]
mod driver;
mod grpc;

use rocketmq::conf::{ClientOption, ProducerOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::MessageBuilder;
use rocketmq::model::transaction::{Transaction, TransactionResolution};
use rocketmq::{Producer, SimpleConsumer};
use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};

type Outcome = Result<(), Box<dyn Error>>;

const LIMIT: Duration = Duration::from_secs(40);

fn client(endpoints: &str) -> ClientOption {
    let mut option = ClientOption::default();
    option.set_access_url(endpoints);
    option.set_enable_tls(false);
    if let (Ok(name), Ok(password)) = (std::env::var("RINGMQ_ACCESS_KEY"), std::env::var("RINGMQ_SECRET_KEY")) {
        option.set_access_key(name);
        option.set_secret_key(password);
    }
    option
}

fn topics(topic: &str) -> ProducerOption {
    let mut option = ProducerOption::default();
    option.set_topics(vec![topic]);
    option
}

/// Receives `count` messages and returns their bodies, sorted.
async fn receive(consumer: &SimpleConsumer, topic: &str, count: usize) -> Result<Vec<String>, Box<dyn Error>> {
    let (mut got, begin) = (Vec::new(), Instant::now());
    while got.len() < count && begin.elapsed() < LIMIT {
        let filter = FilterExpression::new(FilterType::Tag, "*");
        for message in consumer.receive(topic.to_owned(), &filter).await? {
            got.push(String::from_utf8_lossy(message.body()).into_owned());
            consumer.ack(&message).await?;
        }
    }
    got.sort();
    Ok(got)
}

async fn consumer(endpoints: &str, topic: &str) -> Result<SimpleConsumer, Box<dyn Error>> {
    let mut option = SimpleConsumerOption::default();
    option.set_topics(vec![topic]);
    option.set_consumer_group(format!("{topic}_group"));
    let mut consumer = SimpleConsumer::new(option, client(endpoints))?;
    consumer.start().await?;
    // A new group starts at the end of the queues.
    let filter = FilterExpression::new(FilterType::Tag, "*");
    consumer.receive(topic.to_owned(), &filter).await?;
    Ok(consumer)
}

fn same(got: &[String], expected: &[String]) -> Outcome {
    if got == expected {
        return Ok(());
    }
    Err(format!("expected {expected:?}, got {got:?}").into())
}

/// Each sent message is received once.
async fn simple(endpoints: &str, topic: &str) -> Outcome {
    let consumer = consumer(endpoints, topic).await?;
    let mut producer = Producer::new(topics(topic), client(endpoints))?;
    producer.start().await?;
    let expected: Vec<String> = (0..10).map(|number| format!("m{number}")).collect();
    for text in &expected {
        let message = MessageBuilder::builder()
            .set_topic(topic)
            .set_tag("t")
            .set_body(text.clone().into_bytes())
            .build()?;
        producer.send(message).await?;
    }
    same(&receive(&consumer, topic, expected.len()).await?, &expected)
}

/// A committed message is delivered, and a rolled-back one is not.
async fn transaction(endpoints: &str, topic: &str) -> Outcome {
    let consumer = consumer(endpoints, topic).await?;
    let check = |_transaction_id, _message| TransactionResolution::UNKNOWN;
    let mut producer = Producer::new_transaction_producer(topics(topic), client(endpoints), Box::new(check))?;
    producer.start().await?;
    for (text, commit) in [("rolled back", false), ("committed", true)] {
        let message = MessageBuilder::transaction_message_builder(topic, text.as_bytes().to_vec()).build()?;
        let half = producer.send_transaction_message(message).await?;
        if commit {
            half.commit().await?;
        } else {
            half.rollback().await?;
        }
    }
    same(&receive(&consumer, topic, 1).await?, &["committed".to_owned()])
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments == ["--driver"] {
        driver::run(grpc::Grpc).await;
    }
    let option = |name: &str| {
        let at = arguments.iter().position(|argument| argument == name)?;
        arguments.get(at + 1).cloned()
    };
    let endpoints = option("--endpoints").unwrap_or_default();
    let prefix = option("--prefix").unwrap_or_else(|| "grpc".to_owned());
    let (begin, mut passed, mut failed) = (Instant::now(), 0, 0);
    for name in ["rust", "rust_transaction"] {
        let (start, topic) = (Instant::now(), format!("{prefix}_{name}"));
        let outcome = match name {
            "rust" => simple(&endpoints, &topic).await,
            _ => transaction(&endpoints, &topic).await,
        };
        match outcome {
            Ok(()) => {
                println!("PASS {name} ({})", start.elapsed().as_millis());
                passed += 1;
            }
            Err(error) => {
                println!("FAIL {name}: {}", error.to_string().replace('\n', " "));
                failed += 1;
            }
        }
    }
    println!(
        "TOTAL passed={passed} failed={failed} ms={}",
        begin.elapsed().as_millis()
    );
    ExitCode::from(u8::from(failed > 0))
}
