//! Reading: every queue has one pull after the other, on connections that the queues share.
//!
//! Delivery time of a message that this run sent counts from when it was due, by our own clock; of any other message from
//! its birth, by the wall clocks of both machines; and if a producer gave it a time of its own, from that.

mod popping;

use crate::compose::due_of;
use crate::error::Error;
use crate::lane::{self, Lane, Lanes};
use crate::measure::Recorder;
use crate::run::{ANSWERS_LIMIT, Clock, Shared};
use client::{Admin, Client, PullConsumer, PullOptions, PullStatus, RouteQueue};
use popping::Hand;
use protocol::message::properties::names;
use protocol::message::record::Records;
use runtime::Instant;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long the broker may hold a pull.
const HOLD: Duration = Duration::from_secs(1);
/// Pause after a pull that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// Where reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// At the next message.
    End,
    /// At the oldest message.
    Begin,
    /// At the oldest message, and the run ends when what was there at its begin is read.
    Backlog,
}

/// The readers of one event loop.
#[derive(Debug)]
pub struct Readers {
    shared: Arc<Shared>,
    consumer: PullConsumer,
    options: PullOptions,
    queues: Vec<Source>,
    /// Messages of a queue that stay in hand.
    in_hand: u64,
    /// When a message came last.
    last_read: Cell<Option<Instant>>,
}

/// A queue to be read.
#[derive(Debug)]
struct Source {
    queue: RouteQueue,
    address: String,
    lane: Rc<Lane>,
    from: i64,
    /// End of the backlog, if there is one to be read.
    until: Option<i64>,
    /// What was popped and is not acknowledged.
    hand: RefCell<Hand>,
}

impl Readers {
    /// Finds the queues of one event loop, their offsets, and opens their connections.
    ///
    /// # Errors
    /// When there is no queue or no connection.
    pub async fn prepare(shared: Arc<Shared>, index: usize, from: ReadFrom) -> Result<Readers, Error> {
        let options = &shared.plan.options;
        let client = lane::client(&options.namesrv)?;
        let consumer = PullConsumer::new(&client, &options.group);
        let mut lanes = Lanes::new(options.connections_of(index));
        let all = all_queues(&client, options).await?;
        let in_hand = options.popping.in_hand.div_ceil(all.len().max(1) as u64);
        let own = all.into_iter().skip(index).step_by(options.loops());
        let mut queues = Vec::new();
        for (queue, address) in own {
            let lane = lanes.next(&address).await?;
            let begin = match from {
                ReadFrom::End => consumer.max_offset(&queue).await?,
                ReadFrom::Begin | ReadFrom::Backlog => consumer.min_offset(&queue).await?,
            };
            let until = match from {
                ReadFrom::Backlog => Some(consumer.max_offset(&queue).await?),
                ReadFrom::End | ReadFrom::Begin => None,
            };
            queues.push(Source {
                queue,
                address,
                lane,
                from: begin,
                until,
                hand: RefCell::default(),
            });
        }
        let pulls = PullOptions {
            max: options.pull_max,
            hold: HOLD,
            sql: options.sql.clone(),
            ..PullOptions::default()
        };
        Ok(Readers {
            consumer,
            options: pulls,
            queues,
            in_hand,
            last_read: Cell::new(None),
            shared,
        })
    }

    /// Reads until the run ends; when the last message came.
    pub async fn read(self: Rc<Self>, clock: Clock, recorder: Rc<RefCell<Recorder>>) -> Instant {
        let tasks: Vec<_> = (0..self.queues.len())
            .map(|place| {
                let reading = Reading {
                    all: Rc::clone(&self),
                    clock,
                    recorder: Rc::clone(&recorder),
                };
                runtime::spawn(reading.read_queue(place))
            })
            .collect();
        let all = async {
            for task in tasks {
                task.await;
            }
        };
        let limit = (clock.window.until + ANSWERS_LIMIT + HOLD) - Instant::now();
        if runtime::timeout(limit, all).await.is_err() {
            recorder.borrow_mut().unsent(1, "a pull is not answered");
        }
        self.last_read.get().unwrap_or_else(Instant::now)
    }
}

/// Every queue of every topic that can be read, and its master's address. Topics that are missing are made.
///
/// # Errors
/// When a topic has none.
pub async fn all_queues(
    client: &Client,
    options: &crate::options::Options,
) -> Result<Vec<(RouteQueue, String)>, Error> {
    let admin = Admin::new(client);
    let names = options.topic_names();
    let routes = admin.ensure_topics(&names, options.queues).await?;
    let mut queues = Vec::new();
    for (topic, route) in names.into_iter().zip(routes) {
        let before = queues.len();
        queues.extend(route.read_queues.iter().filter_map(|queue| {
            let master = route.master(&queue.broker_name)?;
            Some((queue.clone(), master.to_owned()))
        }));
        if queues.len() == before {
            let wanted = "read";
            return Err(Error::NoQueue { topic, wanted });
        }
    }
    Ok(queues)
}

/// A reader while it reads.
struct Reading {
    all: Rc<Readers>,
    clock: Clock,
    recorder: Rc<RefCell<Recorder>>,
}

impl Reading {
    async fn read_queue(self, place: usize) {
        let Some(source) = self.all.queues.get(place) else {
            return;
        };
        let mut next = source.from;
        let mut end = source.until;
        while self.goes_on(source, next, &mut end).await {
            let due = Instant::now();
            match self.pull(source, next).await {
                Ok(offset) => next = offset,
                Err(why) => {
                    self.recorder.borrow_mut().failed(due, &why);
                    runtime::sleep(PAUSE).await;
                    source.lane.reopen(self.clock.window.until).await;
                }
            }
        }
    }

    /// Whether there is more to read. When sending is over, what was sent until then is read to its end.
    async fn goes_on(&self, source: &Source, next: i64, end: &mut Option<i64>) -> bool {
        let shared = &self.all.shared;
        let now = Instant::now();
        if shared.is_stopped() || now > self.clock.window.until + ANSWERS_LIMIT {
            return false;
        }
        if let Some(end) = end {
            return next < *end;
        }
        if !shared.plan.sends {
            return now < self.clock.window.until;
        }
        if shared.sending.load(Ordering::Acquire) == 0 {
            *end = self.all.consumer.max_offset(&source.queue).await.ok();
            return end.is_none_or(|end| next < end);
        }
        true
    }

    /// Reads on by pop; gives where the group is, as far as this reader knows.
    async fn pop(&self, source: &Source, offset: i64) -> Result<i64, String> {
        let (options, queue) = (&self.all.shared.plan.options, &source.queue);
        let connection = source.lane.connection();
        match popping::pop(&connection, queue, options).await? {
            Some((records, popped)) => {
                self.count(&records)?;
                source.hand.borrow_mut().take(popped);
                loop {
                    let first = source.hand.borrow_mut().give(self.all.in_hand);
                    let Some(popped) = first else { break };
                    let began = Instant::now();
                    popping::acknowledge(&connection, queue, &options.group, &popped).await?;
                    self.recorder.borrow_mut().acknowledged(Instant::now(), began);
                }
                Ok(offset)
            }
            // All that is there has been given out.
            None => {
                let end = self.all.consumer.max_offset(queue).await;
                end.map_err(|error| error.to_string())
            }
        }
    }

    async fn pull(&self, source: &Source, offset: i64) -> Result<i64, String> {
        let all = &self.all;
        if all.shared.plan.options.popping.pop {
            return self.pop(source, offset).await;
        }
        let connection = source.lane.connection();
        let pull = all
            .consumer
            .start_pull(&connection, &source.queue, offset, &all.options)
            .map_err(|error| error.to_string())?;
        let answer = pull.await.map_err(|error| error.to_string())?;
        let result = PullConsumer::result(&source.address, answer).map_err(|error| error.to_string())?;
        if result.status == PullStatus::Found {
            self.count(&result.records)?;
        }
        Ok(result.next_begin_offset)
    }

    fn count(&self, records: &[u8]) -> Result<(), String> {
        let (now, now_ms) = (Instant::now(), runtime::wall_clock_ms());
        let recorder = &mut self.recorder.borrow_mut();
        let mut messages = 0;
        for record in Records::new(records) {
            let record = record.map_err(|error| format!("a record cannot be read: {error}"))?;
            messages += 1;
            recorder.received(now, 1, record.size() as u64);
            let due = due_of(record.body, self.all.shared.number);
            match due.filter(|_due| self.all.shared.plan.options.messages.timer.is_none()) {
                Some(due) => {
                    let age = Duration::from_nanos(now.as_nanos().saturating_sub(due));
                    recorder.delivered(self.clock.at(due), age);
                }
                None => {
                    // A message that had a time of its own is late only after that.
                    let timer = record.property(names::TIMER_DELIVER_MS);
                    let timer = timer.and_then(|deliver_ms| deliver_ms.parse().ok());
                    let due_ms = timer.unwrap_or(record.born_timestamp);
                    let age = u64::try_from(now_ms.saturating_sub(due_ms)).unwrap_or(0);
                    recorder.delivered(now, Duration::from_millis(age));
                }
            }
        }
        self.all.last_read.set(Some(now));
        self.all.shared.note_read(messages);
        Ok(())
    }
}
