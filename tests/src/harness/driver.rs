//! Controls a published client line by line, so that a scenario is written once for all clients.
//!
//! A *driver* is a small program around one client. Most are in `tests/clients/drivers`.
//!
//! | Input | Effect |
//! |---|---|
//! | `send NAME SERVER TOPIC TAG BODY` | Sends a message, with one producer for each server |
//! | `consume NAME SERVER TOPIC GROUP MODEL` | Starts a consumer as its own client. `MODEL` is for remoting clients |
//! | `accept NUMBER`, `fail NUMBER` | Lets the listener of that delivery return |
//!
//! The first two run one at a time, and end with the output `DONE NAME [MESSAGE_ID]` or `ERROR NAME TEXT`. A listener
//! prints `GOT NAME NUMBER BODY`, and then waits. The driver exits at the end of its input.

use super::{Client, Process};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Several of the clients' periods of 30 s can follow each other.
const LIMIT: Duration = Duration::from_secs(180);
const TAIL_LINES: usize = 12;

/// A running driver of [`super::Library`], which threads can share.
#[derive(Debug)]
pub struct Driver {
    process: Mutex<Process>,
    output: Arc<Mutex<Output>>,
}

/// The destinations of a driver's lines, by name.
#[derive(Debug, Default)]
struct Output {
    results: HashMap<String, Sender<Result<String, String>>>,
    deliveries: HashMap<String, Sender<String>>,
    /// The client's own log.
    other: Vec<String>,
}

impl Driver {
    pub fn start(client: &Client) -> Driver {
        let mut process = client.start_with(&[]);
        let (lines, output) = (process.take_output(), Arc::<Mutex<Output>>::default());
        let shared = Arc::clone(&output);
        std::thread::spawn(move || {
            lines.iter().for_each(|line| locked(&shared).route(line));
            // This ends the waits.
            let mut output = locked(&shared);
            output.results.clear();
            output.deliveries.clear();
        });
        Driver {
            process: Mutex::new(process),
            output,
        }
    }

    /// Returns the message's ID, or the client's error. `server` is a name server or a proxy.
    pub fn send(&self, server: &str, topic: &str, tag: &str, body: &str) -> Result<String, String> {
        self.execute("send", &new_name(), &format!("{server} {topic} {tag} {body}"))
    }

    /// Starts a consumer, which runs as long as the driver. The ID of a remoting client sorts after the earlier ones.
    pub fn consume(&self, server: &str, topic: &str, group: &str, model: &str) -> Consumer<'_> {
        let (name, (sender, deliveries)) = (new_name(), channel());
        locked(&self.output).deliveries.insert(name.clone(), sender);
        let started = self.execute("consume", &name, &format!("{server} {topic} {group} {model}"));
        started.unwrap_or_else(|error| panic!("the consumer of {group} did not start: {error}"));
        Consumer {
            driver: self,
            deliveries,
        }
    }

    fn execute(&self, command: &str, name: &str, arguments: &str) -> Result<String, String> {
        let (sender, result) = channel();
        locked(&self.output).results.insert(name.to_owned(), sender);
        self.write(&format!("{command} {name} {arguments}"));
        let result = result.recv_timeout(LIMIT);
        result.unwrap_or_else(|error| self.give_up(&format!("result of `{command}`"), error))
    }

    fn write(&self, line: &str) {
        locked(&self.process).write_line(line);
    }

    fn give_up(&self, what: &str, error: RecvTimeoutError) -> ! {
        let other = locked(&self.output).other.clone();
        let tail = other[other.len().saturating_sub(TAIL_LINES)..].join("\n");
        panic!("no {what}: {error}; the driver's last output:\n{tail}")
    }
}

/// A consumer whose listener waits for the test.
#[derive(Debug)]
pub struct Consumer<'a> {
    driver: &'a Driver,
    deliveries: Receiver<String>,
}

impl<'a> Consumer<'a> {
    /// Waits for the next delivery. `what` names it in the message of a failed test.
    pub fn receive(&self, what: &str) -> Delivery<'a> {
        let delivery = self.poll(LIMIT);
        delivery.unwrap_or_else(|| self.driver.give_up(what, RecvTimeoutError::Timeout))
    }

    /// Waits for the next delivery, which must have this body.
    pub fn expect(&self, body: &str) -> Delivery<'a> {
        let delivery = self.receive(&format!("delivery of `{body}`"));
        assert_eq!(delivery.body, body, "another message was delivered");
        delivery
    }

    /// The next delivery, if there is one within `time`.
    pub fn poll(&self, time: Duration) -> Option<Delivery<'a>> {
        let line = match self.deliveries.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => return None,
            line => line.unwrap_or_else(|error| self.driver.give_up("delivery", error)),
        };
        let (number, body) = line.split_once(' ').unwrap_or((&line, ""));
        Some(Delivery {
            body: body.to_owned(),
            number: number.to_owned(),
            driver: self.driver,
        })
    }
}

/// A message in a listener. If this is dropped, the listener hangs.
#[derive(Debug)]
#[must_use]
pub struct Delivery<'a> {
    pub body: String,
    number: String,
    driver: &'a Driver,
}

impl Delivery<'_> {
    pub fn accept(self) {
        self.driver.write(&format!("accept {}", self.number));
    }

    pub fn fail(self) {
        self.driver.write(&format!("fail {}", self.number));
    }
}

impl Output {
    fn route(&mut self, line: String) {
        let mut words = line.splitn(3, ' ');
        let [kind, name, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
        // A send fails if the scenario has ended.
        match (kind, self.results.get(name), self.deliveries.get(name)) {
            ("DONE", Some(result), _) => drop(result.send(Ok(rest.to_owned()))),
            ("ERROR", Some(result), _) => drop(result.send(Err(rest.to_owned()))),
            ("GOT", _, Some(deliveries)) => drop(deliveries.send(rest.to_owned())),
            _ => self.other.push(line),
        }
    }
}

/// Names differ between runs, because broadcasting clients keep their offsets in files that have their name.
fn new_name() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("p{}n{:06}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// A scenario that panics must not hide the results of the others.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
