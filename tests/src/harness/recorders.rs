//! Push consumers that record their messages, and a producer for them. A message's body is its key, a number.
//!
//! A consumer prints `BEGAN GROUP KEY` when its listener starts, and `CONSUMED GROUP KEY` when it returns. The input
//! `pause` blocks the listeners between the two, until `resume`. It prints `DONE` for each line of input.
//!
//! With the variable `RINGMQ_TAGS`, a consumer subscribes to those tags, and a new group starts at the newest message. Its
//! listener then also fails: the first attempt of each key that ends in 7, and every attempt of one that ends in 77.

use super::secured::{PASSWORD, USER};
use super::{Client, Process};
use client::{Credentials, Message, Producer, SendStatus};
use runtime::probe::{IoPath, Refusal};
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(180);
/// A sender starts the sends of this time together.
const STEP: Duration = Duration::from_millis(20);

/// A running consumer of [`Client::recorders`]. The lists are as old as the last [`Recorder::read`].
#[derive(Debug)]
pub struct Recorder {
    /// The keys that a listener has received, with repetitions.
    pub began: Vec<u64>,
    /// The keys for which a listener has returned.
    pub consumed: Vec<u64>,
    process: Process,
}

impl Recorder {
    /// `server` is a name server or a proxy. For credentials, use [`Client::signed`].
    pub fn start(program: &Client, server: &str, topic: &str, group: &str) -> Recorder {
        Recorder {
            began: Vec::new(),
            consumed: Vec::new(),
            process: program.start_with(&[server, topic, group]),
        }
    }

    /// Updates the lists. The first call waits until the consumer has started.
    pub fn read(&mut self) {
        self.command("");
    }

    /// Blocks the listeners. The client stays connected, and continues its heartbeats.
    pub fn hang(&mut self) {
        self.command("pause");
    }

    pub fn resume(&mut self) {
        self.command("resume");
    }

    /// Sends SIGKILL, and completes the lists.
    pub fn kill(&mut self) {
        for line in self.process.kill_and_read() {
            note(line, &mut self.began, &mut self.consumed);
        }
    }

    /// Whether a client ID is this consumer's. Each client has its process ID after an `@`.
    pub fn has_id(&self, client_id: &str) -> bool {
        let pid = client_id.split(['@', '#']).nth(1);
        pid == Some(&self.process.pid().to_string())
    }

    fn command(&mut self, command: &str) {
        let lists = RefCell::new((&mut self.began, &mut self.consumed));
        self.process.write_line(command);
        self.process.await_line("`DONE`", LIMIT, |line| {
            let (began, consumed) = &mut *lists.borrow_mut();
            note(line, began, consumed);
            line == "DONE"
        });
    }
}

fn note(line: &str, began: &mut Vec<u64>, consumed: &mut Vec<u64>) {
    let key = || line.rsplit(' ').next().and_then(|key| key.parse::<u64>().ok());
    match line.split(' ').next() {
        Some("BEGAN") => began.extend(key()),
        Some("CONSUMED") => consumed.extend(key()),
        _ => {}
    }
}

/// Sends the keys 0, 1, 2 and so on at a steady rate, as the user of [`super::Secured::sign`]. It stops on drop.
#[derive(Debug)]
pub struct Sender {
    acknowledged: Arc<Mutex<Vec<u64>>>,
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Sender {
    /// `per_second` is rounded up to a multiple of 50. `complete` can add a tag or properties to the message of a key.
    pub fn start(namesrv: &str, topic: &str, per_second: u64, complete: fn(u64, Message) -> Message) -> Sender {
        let (acknowledged, is_stopping) = (Arc::<Mutex<Vec<u64>>>::default(), Arc::<AtomicBool>::default());
        let (namesrv, topic) = (namesrv.to_owned(), topic.to_owned());
        let (list, must_stop) = (Arc::clone(&acknowledged), Arc::clone(&is_stopping));
        let work = async move || {
            let client = client::Client::new(&namesrv).expect("the address is valid");
            client.sign_as(Credentials::new(USER, PASSWORD));
            let (producer, per_step) = (Producer::new(&client, "recorded"), per_second.div_ceil(50));
            let (mut first, mut due) = (0, runtime::Instant::now());
            while !must_stop.load(Ordering::Relaxed) {
                let send = async |key: u64| {
                    let result = producer
                        .send(&complete(key, Message::new(&topic, key.to_string())))
                        .await;
                    if result.is_ok_and(|result| result.status == SendStatus::Ok) {
                        list.lock().expect("no holder panics").push(key);
                    }
                };
                runtime::sync::join_all((first..first + per_step).map(send)).await;
                (first, due) = (first + per_step, due + STEP);
                runtime::sleep_until(due).await;
            }
        };
        let run = move || runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work());
        Sender {
            acknowledged,
            is_stopping,
            thread: Some(thread::spawn(move || run().expect("an event loop starts"))),
        }
    }

    /// The keys that got `SEND_OK` so far. Other keys may be stored too, and a retry may have stored one twice.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.lock().expect("no holder panics").clone()
    }

    /// Waits for the sends in flight, and returns all acknowledged keys.
    pub fn stop(mut self) -> Vec<u64> {
        self.is_stopping.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("a sender stops once");
        thread.join().expect("the sender does not panic");
        self.acknowledged()
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}
