//! The loads that have a consumer. [`backlog`], [`deliver`] and [`filter`] fail unless it receives as many messages as
//! were accepted.

use crate::connection::{Connection, RESPONSE_LIMIT};
use crate::meter::{self, Progress, Usage, Worker};
use crate::options::Options;
use crate::producers;
use crate::protocol::{Counter, OffsetKind, Protocol};
use serde_json::{Value, json};
use std::ops::ControlFlow;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{io, thread};

/// A topic with more queues is read in parts, one after the other.
const QUEUES_AT_ONCE: usize = 8;
/// The pause of a consumer that has reached the end of its queues.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reads the same backlog again and again.
pub(crate) fn repeat(options: &Options, protocol: &'static dyn Protocol) -> io::Result<Worker> {
    let mut consumer = Consumer::connect(options, protocol)?;
    let quantity = options.quantity.unwrap_or(u64::MAX);
    Ok(Box::new(move |progress: &Progress| {
        let mut count = |messages| match progress.add_messages(messages) {
            total if total < quantity => ControlFlow::Continue(()),
            _ => ControlFlow::Break(()),
        };
        while consumer.read(&mut count)?.is_continue() {
            consumer.queue_offsets.fill(0);
        }
        Ok(())
    }))
}

/// Fills a backlog and reads it once, in each cycle. Only the reading is measured.
pub(crate) fn backlog(options: &'static Options, protocol: &'static dyn Protocol) -> io::Result<Value> {
    let mut consumer = Consumer::connect(options, protocol)?;
    // `create` has sent one message to each queue.
    let mut unread = u64::from(options.queues);
    if !options.is_new_group {
        consumer.receive(std::mem::take(&mut unread))?;
        consumer.commit()?;
    }
    let mut usage = Usage::default();
    for _cycle in 0..options.cycles {
        let sent = Progress::default();
        run_to_end(producers::closed_loop(options, protocol)?, &sent)?;
        let messages = std::mem::take(&mut unread) + sent.messages();
        settle(options)?;
        usage.measure(&options.pids, || consumer.receive(messages).map(|()| messages))?;
        consumer.commit()?;
    }
    Ok(usage.report(&Progress::default()))
}

/// Sends and reads at the same time. It measures from the first send until the last message has arrived.
pub(crate) fn deliver(options: &'static Options, protocol: &'static dyn Protocol) -> io::Result<Value> {
    let mut consumer = Consumer::connect(options, protocol)?;
    consumer.receive(options.queues.into())?;
    settle(options)?;
    let (sent, mut usage) = (Progress::default(), Usage::default());
    let workers = producers::closed_loop(options, protocol)?;
    usage.measure(&options.pids, || {
        thread::scope(|scope| {
            let producers = scope.spawn(|| run_to_end(workers, &sent));
            let received = consumer.receive_until(|| producers.is_finished().then(|| sent.messages()));
            producers.join().expect("no producer panics")?;
            received.map(|()| sent.messages())
        })
    })?;
    consumer.commit()?;
    Ok(usage.report(&sent))
}

/// Sends at a fixed rate while the groups wait for their tags. It measures from the first send until the last
/// acknowledgement.
pub(crate) fn filter(options: &'static Options, protocol: &'static dyn Protocol) -> io::Result<Value> {
    let mut connection = protocol.connect(options.port)?;
    protocol.join_groups(&mut connection)?;
    let received: &Progress = Box::leak(Box::default());
    let consumer = thread::spawn(move || {
        protocol.pop_for_groups(&mut connection, &mut |messages| {
            received.add_messages(messages);
            ControlFlow::Continue(())
        })
    });
    settle(options)?;
    let log_bytes = || protocol.query_log_bytes(&mut protocol.connect(options.port)?);
    let (sent, mut usage, log_start) = (Progress::default(), Usage::default(), log_bytes()?);
    let workers = producers::fixed_rate(options, protocol)?;
    usage.measure(&options.pids, || {
        run_to_end(workers, &sent)?;
        let deadline = Instant::now() + RESPONSE_LIMIT;
        while received.messages() < sent.messages() && !consumer.is_finished() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        Ok(sent.messages())
    })?;
    if consumer.is_finished() {
        consumer.join().expect("the consumer does not panic")?;
    }
    if received.messages() != sent.messages() {
        return Err(wrong_number(received.messages(), sent.messages()));
    }
    let mut report = usage.report(&sent);
    let log_growth = log_bytes()?.saturating_sub(log_start);
    report["server"]["log_bytes_per_message"] = (log_growth as f64 / sent.messages() as f64).into();
    Ok(report)
}

fn wrong_number(received: u64, expected: u64) -> io::Error {
    io::Error::other(format!(
        "the broker delivered {received} messages instead of {expected}"
    ))
}

/// Sends while a consumer follows at a distance. The lag and the deletions in each period's report come from the
/// broker's offsets, so they show that it stores the commits and that its retention runs.
pub(crate) fn sustain(options: &'static Options, protocol: &'static dyn Protocol) -> io::Result<Value> {
    let consumer = follow(options, protocol)?;
    let mut workers = producers::closed_loop(options, protocol)?;
    workers.push(consumer);
    // Apache closes a connection that is idle for two minutes.
    let sum = |kind| -> io::Result<u64> {
        let queue_offsets = protocol.query_offsets(&mut protocol.connect(options.port)?, kind)?;
        Ok(queue_offsets.iter().sum())
    };
    let mut deleted = sum(OffsetKind::Min)?;
    let periods = meter::measure_periods(workers, options, |report| {
        let committed = sum(OffsetKind::Committed)?;
        report["lag_messages"] = sum(OffsetKind::Max)?.saturating_sub(committed).into();
        let earlier = std::mem::replace(&mut deleted, sum(OffsetKind::Min)?);
        report["deleted_messages"] = deleted.saturating_sub(earlier).into();
        Ok(())
    })?;
    Ok(json!({ "periods": periods }))
}

/// Starts `--lag` messages before the end of the topic, and reads no faster than the producers send.
fn follow(options: &Options, protocol: &'static dyn Protocol) -> io::Result<Worker> {
    let mut connection = protocol.connect(options.port)?;
    let mut queue_offsets = protocol.query_offsets(&mut connection, OffsetKind::Max)?;
    for queue_offset in &mut queue_offsets {
        *queue_offset = queue_offset.saturating_sub(options.lag_messages / u64::from(options.queues));
    }
    Ok(Box::new(move |sent: &Progress| {
        let mut received = 0;
        loop {
            if received <= sent.messages() {
                received += protocol.pull_once(&mut connection, &mut queue_offsets)?;
            } else {
                thread::sleep(POLL_INTERVAL);
            }
        }
    }))
}

fn run_to_end(workers: Vec<Worker>, progress: &Progress) -> io::Result<()> {
    thread::scope(|scope| {
        let threads: Vec<_> = workers
            .into_iter()
            .map(|worker| scope.spawn(|| worker(progress)))
            .collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("no producer panics"))
    })
}

/// Keeps the work that earlier sends have left, such as indexing and writeback, out of the next measurement.
fn settle(options: &Options) -> io::Result<()> {
    if let Some(directory) = &options.sync_directory
        && !Command::new("sync").arg("-f").arg(directory).status()?.success()
    {
        return Err(io::Error::other(format!("cannot sync {directory}; check --sync")));
    }
    meter::await_idle(&options.pids)
}

struct Consumer {
    protocol: &'static dyn Protocol,
    connection: Connection,
    queue_offsets: Vec<u64>,
}

impl Consumer {
    fn connect(options: &Options, protocol: &'static dyn Protocol) -> io::Result<Consumer> {
        Ok(Consumer {
            protocol,
            connection: protocol.connect(options.port)?,
            queue_offsets: vec![0; options.queues.into()],
        })
    }

    /// A pull commits the offset at which it starts, so one more is needed at the end of each queue.
    fn commit(&mut self) -> io::Result<()> {
        self.receive(0)
    }

    fn receive(&mut self, messages: u64) -> io::Result<()> {
        self.receive_until(|| Some(messages))
    }

    /// `expected` returns the number of messages, once that is known.
    fn receive_until(&mut self, expected: impl Fn() -> Option<u64>) -> io::Result<()> {
        let (mut received, mut last_arrival) = (0, Instant::now());
        loop {
            let before = received;
            let _always_continue = self.read(&mut |messages| {
                received += messages;
                ControlFlow::Continue(())
            })?;
            if received > before {
                last_arrival = Instant::now();
            }
            match expected() {
                Some(expected) if received == expected => return Ok(()),
                Some(expected) if received > expected || last_arrival.elapsed() > RESPONSE_LIMIT => {
                    return Err(wrong_number(received, expected));
                }
                _ => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn read(&mut self, count: Counter) -> io::Result<ControlFlow<()>> {
        for (part, queue_offsets) in self.queue_offsets.chunks_mut(QUEUES_AT_ONCE).enumerate() {
            let (connection, first_queue) = (&mut self.connection, part * QUEUES_AT_ONCE);
            let decision = self.protocol.read(connection, first_queue, queue_offsets, count)?;
            if decision.is_break() {
                return Ok(decision);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
