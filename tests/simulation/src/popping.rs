//! Pop consumers. Every message that is stored at the end must have been delivered, and none may be redelivered after
//! its ack succeeded.

use crate::producers::{TOPIC, new_client};
use crate::recorder::{Recorder, Shared, now};
use checker::{MessageId, QueueIndex, Tick};
use client::{Client, PopConsumer, PopOptions, Popped, RouteQueue};
use runtime::rng::random_below;
use runtime::sync::join_all;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

pub(crate) const GROUP: &str = "poppers";
const CONSUMERS: usize = 3;
const HOLD: Duration = Duration::from_millis(500);
/// Upper bound of the random part of an invisible time.
const INVISIBLE_MAX_MS: u64 = 2_000;

/// A message with its queue and offset. A message that was sent twice has two places.
pub type Place = (QueueIndex, u64, MessageId);

/// The observations of pop consumers. They belong to no machine, so they survive all faults.
#[derive(Debug, Default)]
pub struct Pops {
    delivered: RefCell<BTreeSet<Place>>,
    acked: RefCell<BTreeMap<Place, Ack>>,
    /// Messages that were redelivered after their ack, with the broker's name.
    redelivered: RefCell<Vec<(Rc<str>, Place, Ack)>>,
    /// By broker: the messages in its queues at the end of the run.
    pub kept: RefCell<BTreeMap<Rc<str>, BTreeSet<Place>>>,
}

/// A successful ack: the times of its request and its response.
#[derive(Clone, Copy, Debug)]
struct Ack {
    began: Tick,
    ended: Tick,
}

struct Popper {
    recorder: Shared,
    client: Client,
    consumer: PopConsumer,
    /// Addresses any queue of one broker.
    queue: RouteQueue,
}

/// Starts the consumers on this machine.
pub fn start(recorder: &Shared, brokers: &[String]) {
    for broker in brokers {
        recorder
            .pops
            .kept
            .borrow_mut()
            .insert(broker.as_str().into(), BTreeSet::new());
        for _consumer in 0..CONSUMERS {
            let popper = Popper::new(recorder, broker);
            runtime::spawn(async move { popper.consume().await });
        }
    }
}

/// Pops until all messages in a broker's queues have been delivered. Returns those still missing after `limit`.
pub async fn finish(recorder: Shared, broker: String, limit: Duration) -> Vec<Place> {
    let kept = recorder
        .pops
        .kept
        .borrow_mut()
        .remove(broker.as_str())
        .unwrap_or_default();
    let popper = Popper::new(&recorder, &broker);
    let deadline = now().saturating_add(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX));
    let mut in_flight: Vec<Popped> = Vec::new();
    loop {
        let missing: Vec<Place> = kept.difference(&recorder.pops.delivered.borrow()).copied().collect();
        if missing.is_empty() || now() >= deadline {
            return missing;
        }
        // Acknowledging thousands is slow, so they stay in flight until the broker may lack the memory for more.
        // A held pop would then wait for these acknowledgements.
        let hold = if in_flight.is_empty() { HOLD } else { Duration::ZERO };
        let popped = popper.pop(32, limit * 10, hold).await;
        if popped.is_empty() {
            for batch in std::mem::take(&mut in_flight).chunks(32) {
                join_all(batch.iter().map(|one| popper.acknowledge(one))).await;
            }
        }
        in_flight.extend(popped);
    }
}

impl Popper {
    fn new(recorder: &Shared, broker: &str) -> Popper {
        let client = new_client();
        Popper {
            recorder: Rc::clone(recorder),
            consumer: PopConsumer::new(&client, GROUP),
            client,
            queue: RouteQueue {
                topic: TOPIC.into(),
                broker_name: broker.into(),
                queue_id: -1,
            },
        }
    }

    /// Acknowledges some messages at once, changes the invisible time of some, and abandons the rest, like a consumer
    /// that crashes.
    async fn consume(&self) {
        while !self.recorder.stopping.get() {
            let invisible = Duration::from_millis(200 + random_below(INVISIBLE_MAX_MS));
            let max = 1 + i32::try_from(random_below(16)).unwrap_or(0);
            let hold = if random_below(2) == 1 { HOLD } else { Duration::ZERO };
            for mut popped in self.pop(max, invisible, hold).await {
                match random_below(8) {
                    0 => {}
                    1 => {
                        let time = Duration::from_millis(random_below(INVISIBLE_MAX_MS));
                        // Another consumer may have received it by now.
                        let kept = self.consumer.keep(&mut popped, time).await;
                        if kept.is_ok() && random_below(2) == 0 {
                            self.acknowledge(&popped).await;
                        }
                    }
                    _ => self.acknowledge(&popped).await,
                }
            }
            runtime::sleep(Duration::from_millis(random_below(100))).await;
        }
    }

    async fn pop(&self, max: i32, invisible: Duration, hold: Duration) -> Vec<Popped> {
        let options = PopOptions { max, invisible, hold };
        let requested = now();
        match self.consumer.pop(&self.queue, &options).await {
            Ok(mut popped) => {
                for popped in &mut popped {
                    self.note(popped, requested, invisible).await;
                }
                popped
            }
            Err(_away) => {
                self.client.forget_route(TOPIC);
                runtime::sleep(Duration::from_millis(100)).await;
                Vec::new()
            }
        }
    }

    async fn note(&self, popped: &mut Popped, requested: Tick, invisible: Duration) {
        let Some(place) = self.place(popped) else { return };
        let pops = &self.recorder.pops;
        pops.delivered.borrow_mut().insert(place);
        let acked = pops.acked.borrow().get(&place).copied();
        // A deposed master redelivers until it learns of the election, because a pop does not wait for replication. A
        // change of the invisible time does wait, so it succeeds only if the real master has redelivered the message.
        if let Some(acked) = acked.filter(|acked| acked.ended < requested)
            && self.consumer.keep(popped, invisible).await.is_ok()
        {
            let broker = Rc::clone(&self.queue.broker_name);
            pops.redelivered.borrow_mut().push((broker, place, acked));
        }
    }

    async fn acknowledge(&self, popped: &Popped) {
        let began = now();
        if self.consumer.acknowledge(popped).await.is_ok()
            && let Some(place) = self.place(popped)
        {
            let acked = Ack { began, ended: now() };
            self.recorder.pops.acked.borrow_mut().entry(place).or_insert(acked);
        }
    }

    fn place(&self, popped: &Popped) -> Option<Place> {
        let queue = RouteQueue {
            queue_id: popped.message.queue_id,
            ..self.queue.clone()
        };
        // Corrupt bodies are reported by the pull consumers.
        let identity = checker::body::decode(&popped.message.body).ok()?;
        let offset = popped.message.queue_offset.unsigned_abs();
        Some((self.recorder.queue(&queue), offset, identity.id))
    }
}

impl Pops {
    /// The number of delivered messages.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.delivered.borrow().len() as u64
    }
}

impl Recorder {
    /// Describes messages that were redelivered after their ack, unless the broker may have lost the ack.
    #[must_use]
    pub fn redeliveries(&self) -> Vec<String> {
        let redelivered = self.pops.redelivered.borrow();
        let wrong = redelivered
            .iter()
            .filter(|(broker, _place, acked)| !self.may_have_lost(broker, (acked.began, acked.ended), false));
        wrong
            .map(|(broker, place, acked)| format!("{broker} redelivered {place:?} after its ack: {acked:?}"))
            .collect()
    }
}
