//! The broker is repeatedly killed, or loses power, while timer messages are delivered and transactions end. No message
//! may be lost, duplicated or delivered early.
//!
//! A send without a response may or may not be stored, so it may be delivered once. Producers retry a commit or
//! rollback until it succeeds. For a long run, set `RINGMQ_TEST_KILLS=20 RINGMQ_TEST_TIMERS=100000`. Every tenth
//! message is transactional.

use client::{Client, Decision, Message, Producer, PullConsumer, PullOptions, RouteQueue, SendResult, SendStatus};
use protocol::message::properties::names;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use tests::disks::{Ext4, Journal, Loop, Requirement, missing};
use tests::harness::{FlushMode, Separate, Setup, Waits, seed, setting};
use tests::load::{Options, create_topic, run_on_loop};

const TOPIC: &str = "it_waiting_kills";
const GROUP: &str = "it_waiting_kills_producer";
const SENDERS: u64 = 64;
const LONGEST_DELAY_MS: u64 = 8_000;
const LIMIT: Duration = Duration::from_secs(60);
const AFTER_FAILURE: Duration = Duration::from_millis(20);

/// How often a message must be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Once,
    AtMostOnce,
    Never,
}

type Fates = Rc<RefCell<BTreeMap<String, Fate>>>;

/// A delivered message.
struct Delivery {
    body: String,
    stored_ms: i64,
    due_ms: Option<i64>,
}

async fn send_all(namesrv: String, messages: u64, completed: Arc<AtomicU64>) -> BTreeMap<String, Fate> {
    let client = Client::new(&namesrv).expect("the name server address is valid");
    client.set_request_limit(Duration::from_secs(3));
    let queues = create_topic(&client, &Options::new(TOPIC)).await;
    let producer = Producer::new(&client, GROUP);
    let fates: Fates = Rc::default();
    let senders: Vec<_> = (0..SENDERS)
        .map(|sender| {
            let queue = queues[usize::try_from(sender).expect("the value fits in usize") % queues.len()].clone();
            let producer = producer.clone();
            let (fates, completed) = (Rc::clone(&fates), Arc::clone(&completed));
            runtime::spawn(async move {
                for number in (sender..messages).step_by(usize::try_from(SENDERS).expect("the value fits in usize")) {
                    let (body, fate) = if number / SENDERS % 10 == 9 {
                        transaction(&producer, &queue, number).await
                    } else {
                        timer(&producer, &queue, number).await
                    };
                    fates.borrow_mut().insert(body, fate);
                    completed.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    for sender in senders {
        sender.await.expect("a sender ends");
    }
    fates.take()
}

/// Sends a message once.
async fn send(producer: &Producer, queue: &RouteQueue, message: &Message) -> Option<SendResult> {
    match producer.send_to(queue, message).await {
        Ok(result) if result.status == SendStatus::Ok => Some(result),
        _unsure => {
            runtime::sleep(AFTER_FAILURE).await;
            None
        }
    }
}

async fn timer(producer: &Producer, queue: &RouteQueue, number: u64) -> (String, Fate) {
    let body = format!("timer {number}");
    let delay_ms = number.wrapping_mul(7_919) % LONGEST_DELAY_MS;
    let message = Message::new(TOPIC, body.clone()).property(names::TIMER_DELAY_MS, &delay_ms.to_string());
    let sent = send(producer, queue, &message).await;
    (body, if sent.is_some() { Fate::Once } else { Fate::AtMostOnce })
}

async fn transaction(producer: &Producer, queue: &RouteQueue, number: u64) -> (String, Fate) {
    let commit = !number.is_multiple_of(3);
    let body = format!("{} {number}", if commit { "committed" } else { "rolled back" });
    let message = producer.half(Message::new(TOPIC, body.clone()));
    let Some(half) = send(producer, queue, &message).await else {
        return (body, Fate::Never);
    };
    let decision = if commit { Decision::Commit } else { Decision::Rollback };
    let begin = Instant::now();
    while let Err(error) = producer.end_transaction(&half, decision).await {
        assert!(begin.elapsed() < LIMIT, "{body} cannot be ended: {error}");
        runtime::sleep(AFTER_FAILURE).await;
    }
    (body, if commit { Fate::Once } else { Fate::Never })
}

/// Reads the topic from the start until it has `wanted` messages, and a little longer to catch extra ones.
async fn read_all(namesrv: String, wanted: usize) -> Vec<Delivery> {
    let client = Client::new(&namesrv).expect("the name server address is valid");
    let consumer = PullConsumer::new(&client, "it_waiting_kills_reader");
    let queues = consumer.queues(TOPIC).await.expect("the topic has a route");
    let mut next = vec![0; queues.len()];
    let (mut delivered, mut progress) = (Vec::new(), Instant::now());
    let patience = |count| if count < wanted { LIMIT } else { Duration::from_secs(3) };
    while progress.elapsed() < patience(delivered.len()) {
        let before = delivered.len();
        for (queue, next) in queues.iter().zip(&mut next) {
            let options = PullOptions::default();
            let pulled = consumer
                .pull(queue, *next, &options)
                .await
                .expect("a queue can be read");
            for message in pulled.messages().expect("messages can be read") {
                delivered.push(Delivery {
                    body: String::from_utf8_lossy(&message.body).into_owned(),
                    stored_ms: message.store_timestamp,
                    due_ms: message
                        .property(names::TIMER_OUT_MS)
                        .and_then(|due_ms| due_ms.parse().ok()),
                });
            }
            *next = pulled.next_begin_offset;
        }
        if delivered.len() > before {
            progress = Instant::now();
        } else {
            runtime::sleep(Duration::from_millis(20)).await;
        }
    }
    delivered
}

fn verify(fates: &BTreeMap<String, Fate>, delivered: &[Delivery], seed: u64) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for message in delivered {
        *counts.entry(&message.body).or_default() += 1;
        assert!(
            message.due_ms.is_none_or(|due_ms| message.stored_ms >= due_ms),
            "{} was delivered early, seed {seed}",
            message.body
        );
    }
    let wrong = |body: &String, fate: &Fate| {
        let count = counts.get(body.as_str()).copied().unwrap_or(0);
        match fate {
            Fate::Once => count != 1,
            Fate::AtMostOnce => count > 1,
            Fate::Never => count > 0,
        }
    };
    let wrong: Vec<_> = fates.iter().filter(|(body, fate)| wrong(body, fate)).collect();
    assert!(
        wrong.is_empty(),
        "{} of {}, seed {seed}: {:?}",
        wrong.len(),
        fates.len(),
        &wrong[..wrong.len().min(20)]
    );
}

/// Returns a summary of the deliveries.
fn kill_with_pending_messages(mut servers: Separate, mut end_broker: impl FnMut(&mut Separate)) -> String {
    let (seed, kills) = (seed(), setting("RINGMQ_TEST_KILLS", 5));
    let messages = setting("RINGMQ_TEST_TIMERS", 6_000);
    let mut waits = Waits::new(seed);
    let namesrv = servers.ports.namesrv_address();
    let completed = Arc::new(AtomicU64::new(0));
    let (of_thread, name_server) = (Arc::clone(&completed), namesrv.clone());
    let senders = thread::spawn(move || run_on_loop(send_all(name_server, messages, of_thread)));
    for kill in 1..=kills {
        let begin = Instant::now();
        while completed.load(Ordering::Relaxed) < messages * kill / (kills + 1) {
            assert!(
                begin.elapsed() < LIMIT,
                "too slow: {} responses, seed {seed}",
                completed.load(Ordering::Relaxed)
            );
            thread::sleep(Duration::from_millis(1));
        }
        thread::sleep(waits.wait(Duration::from_millis(300)));
        end_broker(&mut servers);
        servers.start_broker();
    }
    let fates = senders.join().expect("the senders end");
    // More kills while the last timers become due.
    for _kill in 0..2 {
        thread::sleep(Duration::from_millis(1_000) + waits.wait(Duration::from_secs(1)));
        end_broker(&mut servers);
        servers.start_broker();
    }
    let wanted = fates.values().filter(|&&fate| fate == Fate::Once).count();
    let delivered = run_on_loop(read_all(namesrv, wanted));
    let mut late: Vec<i64> = delivered
        .iter()
        .filter_map(|message| Some(message.stored_ms - message.due_ms?))
        .collect();
    late.sort_unstable();
    verify(&fates, &delivered, seed);
    format!(
        "{} kills: {messages} messages, {wanted} expected, {} delivered; median delay {} ms; seed {seed}",
        kills + 2,
        delivered.len(),
        late.get(late.len() / 2).copied().unwrap_or(0)
    )
}

#[test]
fn kill_9_in_async_flush_delivers_each_pending_message_once() {
    let servers = Separate::on_two_cores(FlushMode::Async);
    println!("{}", kill_with_pending_messages(servers, Separate::kill_broker));
}

#[test]
fn kill_9_in_sync_flush_delivers_each_pending_message_once() {
    let servers = Separate::on_two_cores(FlushMode::Sync);
    println!("{}", kill_with_pending_messages(servers, Separate::kill_broker));
}

#[test]
fn a_power_cut_in_sync_flush_delivers_each_pending_message_once() {
    if let Some(why) = missing(&[Requirement::LoopExt4]) {
        skip::because(&why);
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let device = Loop::of_new_file(&dir.path().join("disk"), 2 << 30);
    let mut disk = Ext4::make(device.device(), &dir.path().join("mnt"), Journal::With);
    let setup = Setup::new(FlushMode::Sync)
        .store(&disk.path().join("store"))
        .line("mappedFileSizeCommitLog=33554432");
    let cut_power = |servers: &mut Separate| {
        disk.pull_the_plug();
        servers.kill_broker();
        disk.unmount();
        disk.mount_again();
    };
    println!("{}", kill_with_pending_messages(Separate::with(&setup), cut_power));
}
