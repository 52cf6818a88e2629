//! Runs the phases of a row on one connection, and checks that each subscriber receives each of its messages once.

use super::Costs;
use super::cluster::Cluster;
use super::grpc::Grpc;
use super::remoting::Remoting;
use super::scenario::{Interface, Kind, Reader, Scenario, WINDOW};
use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The most deliveries in a run with a backlog, and the most bytes of their bodies.
const BACKLOG_DELIVERIES: usize = 2560;
const BACKLOG_BYTES: usize = 8 << 20;
/// The most deliveries in a run with waiting consumers.
const WAITING_DELIVERIES: usize = 200;
const DELIVERY_LIMIT: Duration = Duration::from_secs(30);

/// The client of an interface. It writes its requests together, when it has no more responses to read.
pub(super) trait Connection {
    /// Sends these messages in one request.
    fn send(&mut self, messages: Range<usize>);

    /// Requests the messages of a slot. Unless `may_wait` is set, the server responds even if there are none.
    fn poll(&mut self, slot: usize, may_wait: bool);

    fn next_event(&mut self) -> io::Result<Event>;
}

pub(super) enum Event {
    /// A send has succeeded, with its commit if it was a transaction.
    Sent,
    /// A poll has returned these messages. Unless it was a pull, the connection is acknowledging each.
    /// `is_at_end` is set if a pull has not advanced its offset.
    Received {
        slot: usize,
        messages: Vec<usize>,
        is_at_end: bool,
    },
    Acknowledged {
        slot: usize,
    },
}

pub(super) fn measure(cluster: &Cluster, scenario: &Scenario, runs: usize) -> io::Result<Costs> {
    let mut load = Load::open(cluster, scenario)?;
    let (fanout, body_bytes) = (scenario.fanout, scenario.shape.body_bytes);
    let deliveries = BACKLOG_DELIVERIES.min(BACKLOG_BYTES / body_bytes);
    let messages = (deliveries / fanout).next_multiple_of(WINDOW);
    let mut costs = Costs::default();
    let mut time = |phase: usize, units: usize, work: &mut dyn FnMut() -> io::Result<()>| {
        let before = cluster.cpu_time()?;
        work()?;
        let cpu_us = (cluster.cpu_time()? - before).as_secs_f64() * 1e6 / units as f64;
        let lowest = costs.cpu_us[phase].get_or_insert(cpu_us);
        *lowest = lowest.min(cpu_us);
        io::Result::Ok(())
    };
    for _run in 0..runs {
        time(0, messages, &mut || load.fill(messages))?;
        time(1, messages * fanout, &mut || load.drain())?;
    }
    // One delayed message at a time would measure little more than an idle broker.
    if matches!(scenario.feature.kind, Kind::DelayLevel | Kind::Timer) {
        return Ok(costs);
    }
    let per_request = load.messages_per_request();
    let steps = (WAITING_DELIVERIES.min(deliveries / 4) / fanout).max(4);
    load.is_waiting = true;
    scenario.slots().for_each(|slot| load.poll(slot));
    let log_before = cluster.log_bytes()?;
    for _run in 0..runs {
        time(2, steps * per_request * fanout, &mut || {
            (0..steps).try_for_each(|_step| load.fill(per_request))
        })?;
    }
    costs.log_bytes = Some((cluster.log_bytes()? - log_before) as f64 / (runs * steps * per_request) as f64);
    Ok(costs)
}

pub(super) struct Load<'a> {
    scenario: &'a Scenario,
    connection: Box<dyn Connection + 'a>,
    /// Whether every slot always has a request, which the broker holds.
    is_waiting: bool,
    next_message: usize,
    /// The messages that each subscriber has yet to receive.
    pending: Vec<HashSet<usize>>,
    sends_in_flight: usize,
    polls_in_flight: usize,
    /// For each slot.
    acks_in_flight: Vec<usize>,
    /// The deliveries that have not been received and acknowledged.
    unfinished: usize,
}

impl<'a> Load<'a> {
    /// Creates the topic and the groups. Each subscriber polls once, which fixes its start position.
    pub(super) fn open(cluster: &Cluster, scenario: &'a Scenario) -> io::Result<Load<'a>> {
        cluster.create(scenario)?;
        let mut load = Load {
            scenario,
            connection: match scenario.interface {
                Interface::Remoting | Interface::Proxy => Box::new(Remoting::open(cluster, scenario)?),
                Interface::Grpc => Box::new(Grpc::open(cluster.grpc, scenario)?),
            },
            is_waiting: false,
            next_message: 0,
            pending: vec![HashSet::new(); scenario.subscribers],
            sends_in_flight: 0,
            polls_in_flight: scenario.slots().len(),
            acks_in_flight: vec![0; scenario.slots().len()],
            unfinished: 0,
        };
        scenario.slots().for_each(|slot| load.connection.poll(slot, false));
        load.run_until(|load| load.polls_in_flight == 0)?;
        Ok(load)
    }

    fn messages_per_request(&self) -> usize {
        if self.scenario.feature.kind == Kind::Batch {
            WINDOW
        } else {
            1
        }
    }

    /// Sends messages, [`WINDOW`] at a time. Consumers that are waiting receive each window before the next.
    pub(super) fn fill(&mut self, messages: usize) -> io::Result<()> {
        let (end, per_request) = (self.next_message + messages, self.messages_per_request());
        while self.next_message < end {
            let window = self.next_message..end.min(self.next_message + WINDOW);
            self.next_message = window.end;
            for message in window.clone() {
                for subscriber in self.scenario.subscribers_of(message) {
                    self.pending[subscriber].insert(message);
                    self.unfinished += 1;
                }
            }
            for first in window.step_by(per_request) {
                self.connection.send(first..first + per_request);
                self.sends_in_flight += 1;
            }
            self.run_until(|load| load.sends_in_flight == 0 && (!load.is_waiting || load.unfinished == 0))?;
        }
        Ok(())
    }

    /// Receives the backlog.
    fn drain(&mut self) -> io::Result<()> {
        self.scenario.slots().for_each(|slot| self.poll(slot));
        self.run_until(|load| load.unfinished == 0 && load.polls_in_flight == 0)
    }

    /// In a backlog, a pull must not wait, because its subscriber's remaining messages may be in other queues.
    fn poll(&mut self, slot: usize) {
        if self.is_waiting || !self.pending[self.scenario.place_of(slot).0].is_empty() {
            let may_wait = self.is_waiting || self.scenario.feature.reader != Reader::Pull;
            self.connection.poll(slot, may_wait);
            self.polls_in_flight += 1;
        }
    }

    fn run_until(&mut self, is_done: impl Fn(&Load<'_>) -> bool) -> io::Result<()> {
        let start = Instant::now();
        while !is_done(self) {
            let is_idle =
                self.sends_in_flight + self.polls_in_flight == 0 && self.acks_in_flight.iter().all(|&acks| acks == 0);
            if is_idle || start.elapsed() > DELIVERY_LIMIT {
                return Err(io::Error::other(format!("{} deliveries are missing", self.unfinished)));
            }
            match self.connection.next_event()? {
                Event::Sent => self.sends_in_flight -= 1,
                Event::Received {
                    slot,
                    messages,
                    is_at_end,
                } => self.on_received(slot, &messages, is_at_end)?,
                Event::Acknowledged { slot } => {
                    self.unfinished -= 1;
                    self.acks_in_flight[slot] -= 1;
                    if self.acks_in_flight[slot] == 0 {
                        self.poll(slot);
                    }
                }
            }
        }
        Ok(())
    }

    fn on_received(&mut self, slot: usize, messages: &[usize], is_at_end: bool) -> io::Result<()> {
        self.polls_in_flight -= 1;
        let subscriber = self.scenario.place_of(slot).0;
        if let Some(message) = messages
            .iter()
            .find(|message| !self.pending[subscriber].remove(message))
        {
            let problem = format!("subscriber {subscriber} received message {message} twice, or must not receive it");
            return Err(io::Error::other(problem));
        }
        if self.scenario.feature.reader == Reader::Pull {
            self.unfinished -= messages.len();
        } else {
            self.acks_in_flight[slot] = messages.len();
        }
        if self.acks_in_flight[slot] == 0 && (self.is_waiting || !is_at_end) {
            self.poll(slot);
        }
        Ok(())
    }
}
