//! A load generator on the `client` crate that records every response with its time, and the check of the messages read
//! back.
//!
//! Each sender numbers its messages, sends each once and waits for the response. SEND_OK is an acknowledgement; after
//! any other outcome the message may or may not be stored. Sender s always uses queue s mod queues, so its numbers
//! increase within that queue. Each body contains the sender, the number and a checksum, which the checker verifies.

mod check;
mod history;
mod readback;
mod recorded;

pub use check::{check, check_after_power_cut};
pub use history::{History, Response};
pub use readback::{Pull, count, read_back};
pub use recorded::check_recording;

use bytes::Bytes;
use checker::body::{encode, name_checksum};
use checker::{Identity, MessageId};
use client::{Admin, Client, Message, Producer, RouteQueue, SendStatus};
use protocol::body::topic::TopicConfig;
use runtime::core::run_here;
use runtime::probe::{IoPath, Refusal};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Time allowed for a new topic to appear at the name server.
const ROUTE_LIMIT: Duration = Duration::from_secs(30);
/// A sender's pause after a failure, so that it does not spin while the broker is down.
const AFTER_FAILURE: Duration = Duration::from_millis(20);

/// The parameters of a load.
#[derive(Clone, Debug)]
pub struct Options {
    pub topic: String,
    pub queues: u32,
    /// Number of senders, each with one message in flight. They share one connection.
    pub senders: u32,
    /// Body size in bytes.
    pub size: usize,
    /// Request timeout.
    pub limit: Duration,
    /// A sender's pause between a response and its next send.
    pub gap: Duration,
}

impl Options {
    /// 32 senders and 8 queues, without pauses.
    pub fn new(topic: &str) -> Options {
        Options {
            topic: topic.to_owned(),
            queues: 8,
            senders: 32,
            size: 512,
            limit: Duration::from_secs(3),
            gap: Duration::ZERO,
        }
    }
}

/// A running load, stopped on drop.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    history: Mutex<History>,
}

impl Load {
    /// Creates the topic and starts sending.
    pub fn start(namesrv: &str, options: &Options) -> Load {
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            history: Mutex::new(History::new(options)),
        });
        let (ready, started) = channel();
        let (namesrv, options, of_thread) = (namesrv.to_owned(), options.clone(), Arc::clone(&shared));
        let thread = std::thread::spawn(move || {
            run_on_loop(async move {
                let client = Client::new(&namesrv).expect("the name server address is valid");
                let queues = create_topic(&client, &options).await;
                ready.send(()).expect("the caller is waiting");
                send_until_stopped(client, queues, options, of_thread).await;
            });
        });
        // If the thread exited without signaling, its panic message has the reason.
        started.recv().expect("the load starts");
        Load {
            shared,
            thread: Some(thread),
        }
    }

    /// Messages acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for `more` additional acknowledgements, and returns the elapsed time.
    pub fn await_more(&self, more: u64, limit: Duration) -> Duration {
        let (from, begin) = (self.acknowledged(), Instant::now());
        while self.acknowledged() < from + more {
            assert!(
                begin.elapsed() < limit,
                "{} of {more} messages were acknowledged within {limit:?}; failures so far: {}",
                self.acknowledged() - from,
                self.history().reasons()
            );
            std::thread::sleep(Duration::from_millis(2));
        }
        begin.elapsed()
    }

    /// The history so far.
    pub fn history(&self) -> History {
        self.shared.lock().clone()
    }

    /// How many sends failed so far.
    pub fn failed(&self) -> u64 {
        self.shared.lock().failed()
    }

    /// Waits for in-flight sends to complete or time out, and returns the history.
    pub fn stop(mut self) -> History {
        self.end();
        self.history()
    }

    fn end(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A sender's panic has already been printed, and the history up to it remains valid.
            drop(thread.join());
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.end();
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs a future on an event loop on this thread.
pub fn run_on_loop<F: Future>(work: F) -> F::Output {
    run_here(&IoPath::Blocking(Refusal::Configured), work).expect("an event loop can be created")
}

/// Creates the topic on the only master and waits until it has a route.
pub async fn create_topic(client: &Client, options: &Options) -> Vec<RouteQueue> {
    let end = Instant::now() + ROUTE_LIMIT;
    let queues = i32::try_from(options.queues).expect("the queue count fits in i32");
    let topic = TopicConfig {
        topic_name: options.topic.clone(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        ..TopicConfig::default()
    };
    loop {
        let made = async {
            let admin = Admin::new(client);
            let masters = admin.masters("DefaultCluster").await?;
            if let Some(master) = masters.first() {
                admin.create_topic(master, &topic).await?;
            }
            client.fresh_route(&options.topic).await
        };
        match made.await {
            Ok(route) if !route.write_queues.is_empty() => return route.write_queues.clone(),
            outcome => assert!(
                Instant::now() < end,
                "no queue of {} within {ROUTE_LIMIT:?}: {outcome:?}",
                options.topic
            ),
        }
        runtime::sleep(Duration::from_millis(20)).await;
    }
}

async fn send_until_stopped(client: Client, queues: Vec<RouteQueue>, options: Options, shared: Arc<Shared>) {
    client.set_request_limit(options.limit);
    let producer = Producer::new(&client, "fault_load");
    let options = Rc::new(options);
    let senders: Vec<_> = (0..options.senders)
        .map(|sender| {
            let queue = queues[sender as usize % queues.len()].clone();
            let (producer, options, shared) = (producer.clone(), Rc::clone(&options), Arc::clone(&shared));
            runtime::spawn(send(producer, sender, queue, options, shared))
        })
        .collect();
    for sender in senders {
        sender.await;
    }
}

async fn send(producer: Producer, sender: u32, queue: RouteQueue, options: Rc<Options>, shared: Arc<Shared>) {
    let mut number = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        shared.lock().sent(sender, number);
        let message = Message::new(&options.topic, body(&options.topic, sender, number, options.size));
        let response = match producer.send_to(&queue, &message).await {
            Ok(result) if result.status == SendStatus::Ok => Ok(result.queue_offset.unsigned_abs()),
            Ok(result) => Err(format!("{:?}", result.status)),
            Err(error) => Err(reason(&error)),
        };
        let failed = response.is_err();
        // Recorded before it is counted, so a thread that sees the count also finds the response.
        shared.lock().completed(sender, number, response);
        if failed {
            runtime::sleep(AFTER_FAILURE).await;
        } else {
            shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            if !options.gap.is_zero() {
                runtime::sleep(options.gap).await;
            }
        }
        number += 1;
    }
}

/// Describes a failure without the parts that differ between messages.
fn reason(error: &client::Error) -> String {
    match error {
        client::Error::Refused { code, remark, .. } => {
            let remark: String = remark.chars().filter(|c| !c.is_ascii_digit()).take(110).collect();
            format!("{code}: {remark}")
        }
        client::Error::NoAnswer { error, .. } => format!("no response: {error}"),
        other => other.to_string(),
    }
}

/// Builds a body that identifies the message to the checker.
fn body(topic: &str, sender: u32, number: u32, size: usize) -> Bytes {
    let identity = Identity {
        id: MessageId {
            producer: sender,
            sequence: u64::from(number),
        },
        sharding_key: None,
        topic: name_checksum(topic.as_bytes()),
        properties: 0,
    };
    encode(&identity, size).into()
}
