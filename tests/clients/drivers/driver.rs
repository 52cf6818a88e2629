//! The input and output of both Rust drivers. tests/src/harness/driver.rs describes them.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Mutex;
use tokio::sync::{mpsc, oneshot};

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// The number of a delivery is its index.
static VERDICTS: Mutex<Vec<Option<oneshot::Sender<bool>>>> = Mutex::new(Vec::new());

pub trait Driver {
    type Producer;

    async fn producer(&self, name: &str, server: &str) -> Outcome<Self::Producer>;

    /// Returns the message's ID.
    async fn send(producer: &Self::Producer, topic: &str, tag: &str, body: &str) -> Outcome<String>;

    async fn consume(&mut self, name: &str, server: &str, topic: &str, group: &str, broadcasts: bool) -> Outcome<()>;
}

/// Reports a delivery. The channel tells whether the test has accepted it.
pub fn deliver(name: &str, body: &[u8]) -> oneshot::Receiver<bool> {
    let (sender, verdict) = oneshot::channel();
    let mut verdicts = VERDICTS.lock().expect("no holder panics");
    println!("GOT {name} {} {}", verdicts.len(), body.escape_ascii());
    verdicts.push(Some(sender));
    verdict
}

/// Serves the input, and exits at its end.
pub async fn run<D: Driver>(mut driver: D) -> ! {
    let (sender, mut commands) = mpsc::unbounded_channel();
    std::thread::spawn(move || read_input(&sender));
    let mut producers = HashMap::new();
    while let Some(line) = commands.recv().await {
        let words = <[&str; 6]>::try_from(Vec::from_iter(line.split(' '))).expect("a command has six words");
        let result = async {
            match words {
                ["send", name, server, topic, tag, body] => {
                    if !producers.contains_key(server) {
                        producers.insert(server.to_owned(), driver.producer(name, server).await?);
                    }
                    D::send(&producers[server], topic, tag, body).await
                }
                [_consume, name, server, topic, group, model] => {
                    let started = driver.consume(name, server, topic, group, model == "BROADCASTING");
                    started.await.map(|()| String::new())
                }
            }
        };
        match Box::pin(result).await {
            Ok(id) => println!("DONE {} {id}", words[1]),
            Err(error) => println!("ERROR {} {}", words[1], format!("{error:?}").replace('\n', " ")),
        }
    }
    std::process::exit(0)
}

fn read_input(commands: &mpsc::UnboundedSender<String>) {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        if let Some((verdict @ ("accept" | "fail"), number)) = line.split_once(' ') {
            let number: usize = number.parse().expect("a delivery has a number");
            let waiting = VERDICTS.lock().expect("no holder panics")[number].take();
            let _is_awaited = waiting.expect("a delivery has one verdict").send(verdict == "accept");
        } else {
            commands.send(line).expect("the driver runs");
        }
    }
}
