//! `--verify`: uses the queue checker to compare the acknowledged messages with those that can be read back.
//!
//! Each body carries its producer ID, a sequence number and a checksum. A ledger records the outcome of each send, in
//! 32 bytes per message. After the run, every queue is read from its previous end offset to its current one, and the
//! checker compares the two histories. No other producer may send to the topics during the run.

use crate::error::Error;
use crate::load::channel::{self, all_queues};
use crate::load::plan::{Ends, QueueName, no_files};
use crate::load::send_context::{DUE_SIZE, SendContext};
use crate::load::start::next_offset;
use crate::measure::verdict::Verdict;
use crate::options::Options;
use bytes::Bytes;
use checker::body::{self, CrcCombiner, name_checksum};
use checker::{Cause, History, Identity, MessageId, Outcome, Poll, QueueIndex, ReaderIndex, Target};
use client::{PullConsumer, PullOptions, PullResult, RouteQueue};
use protocol::message::record::Records;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Reading a queue is abandoned after this many consecutive failed pulls.
const FAILURES_MAX: u32 = 20;
/// The pause after a failed pull.
const PAUSE: Duration = Duration::from_millis(250);
/// Maximum messages per pull.
const PULL_MAX: i32 = 64;

impl QueueName {
    fn of(queue: &RouteQueue) -> QueueName {
        QueueName {
            broker: queue.broker_name.to_string(),
            topic: queue.topic.to_string(),
            queue_id: queue.queue_id,
        }
    }

    fn in_history(&self, history: &mut History) -> QueueIndex {
        // A negative queue ID from the broker is reported as a wrong queue.
        let queue_id = u32::try_from(self.queue_id).unwrap_or(u32::MAX);
        history.queue(&self.broker, &self.topic, queue_id)
    }
}

/// The outcome of one send.
#[derive(Clone, Copy, Debug)]
struct Sent {
    began_ns: u64,
    ended_ns: u64,
    /// The message's queue offset, or [`UNKNOWN`] until the message is acknowledged.
    queue_offset: u64,
    /// Index of the message's queue in the ledger.
    queue: u32,
    sharding_key: u32,
}

const NO_KEY: u32 = u32::MAX;
const UNKNOWN: u64 = u64::MAX;
/// Messages per ledger page. A single growing vector would be copied repeatedly during the measurement.
const PAGE: usize = 8192;

/// The ledger's entries, indexed by sequence number.
#[derive(Debug, Default)]
struct Pages(Vec<Vec<Sent>>);

impl Pages {
    fn push(&mut self, sent: Sent) {
        match self.0.last_mut().filter(|page| page.len() < PAGE) {
            Some(page) => page.push(sent),
            None => {
                let mut page = Vec::with_capacity(PAGE);
                page.push(sent);
                self.0.push(page);
            }
        }
    }

    fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * PAGE + last.len())
    }

    fn get_mut(&mut self, number: usize) -> Option<&mut Sent> {
        self.0.get_mut(number / PAGE)?.get_mut(number % PAGE)
    }
}

/// The ledger entries of one in-flight request, which are contiguous.
#[derive(Clone, Copy, Debug)]
pub struct MessageRange {
    first: usize,
    count: usize,
}

/// Numbers the messages of one event loop and records their outcomes.
#[derive(Debug)]
pub struct Stamps {
    producer: u32,
    run: u64,
    sent: Pages,
    /// The number of messages already assigned to a request.
    taken: usize,
    queues: Vec<(QueueName, u32)>,
    /// Indexes into `queues`, keyed by the queue ID and the memory addresses of the name strings, which live as long as
    /// the route.
    known: HashMap<(usize, usize, i32), u32>,
    combiner: Option<Rc<CrcCombiner>>,
}

/// The part of a body after its header and timestamp.
#[derive(Clone, Copy, Debug)]
pub enum Tail<'a> {
    /// A tail with a cached checksum. Holds the [combiner](Stamps::combiner) for its size, its bytes, and their CRC32
    /// excluding the first [`Stamps::READ`] bytes.
    Known(&'a CrcCombiner, &'a [u8], u32),
    /// Bytes of any size.
    Bytes(&'a [u8]),
}

/// The recorded sends of one event loop.
#[derive(Debug)]
pub struct Ledger {
    producer: u32,
    sent: Pages,
    queues: Vec<(QueueName, u32)>,
}

impl Stamps {
    /// Minimum body size: the checker's header and the scheduled send time.
    pub const SIZE_MIN: usize = body::HEADER_BYTES + DUE_SIZE;
    /// Leading bytes of the tail that are hashed for every message, even if the tail's checksum is cached.
    pub const READ: usize = body::PREFIX_BYTES - DUE_SIZE;

    /// Creates the state for event loop `index` of run `run`.
    #[must_use]
    pub fn new(run: u64, index: usize) -> Stamps {
        // 20 bits of the run ID and 12 of the loop index, so that messages of other runs are not mistaken for ours.
        #[expect(clippy::cast_possible_truncation, reason = "only the low bits are used")]
        let producer = (run as u32) << 12 | (index as u32 & 0xfff);
        Stamps {
            producer,
            run,
            sent: Pages::default(),
            taken: 0,
            queues: Vec::new(),
            known: hash_map(),
            combiner: None,
        }
    }

    /// Returns a CRC combiner that avoids rehashing tails of `size` bytes. A combiner is created only for the first
    /// size requested, because most workloads use a single size.
    pub fn combiner(&mut self, size: usize) -> Option<Rc<CrcCombiner>> {
        let suffix_size = size.checked_sub(Stamps::READ)?;
        let combiner = self
            .combiner
            .get_or_insert_with(|| Rc::new(CrcCombiner::new(suffix_size)));
        (combiner.size() == suffix_size).then(|| Rc::clone(combiner))
    }

    /// Records the next message and returns the start of its body.
    pub fn stamp(&mut self, queue: &RouteQueue, context: SendContext, rest: Tail<'_>) -> Bytes {
        let number = self.number_of(queue);
        let topic = self.queues.get(number as usize).map_or(0, |(_name, topic)| *topic);
        let sharding_key = context.key.and_then(|key| u32::try_from(key).ok());
        let identity = Identity {
            id: MessageId {
                producer: self.producer,
                sequence: self.sent.len() as u64,
            },
            sharding_key,
            topic,
            properties: 0,
        };
        self.sent.push(Sent {
            began_ns: context.now.as_nanos(),
            ended_ns: 0,
            queue_offset: UNKNOWN,
            queue: number,
            sharding_key: sharding_key.unwrap_or(NO_KEY),
        });
        let due = context.due_stamp(self.run);
        let mut head = [0; Stamps::SIZE_MIN];
        let (header_part, due_part) = head.split_at_mut(body::HEADER_BYTES);
        let header = match rest {
            Tail::Known(combiner, bytes, checksum) => {
                let mut begin = [0; body::PREFIX_BYTES];
                let (due_part, read_part) = begin.split_at_mut(DUE_SIZE);
                due_part.copy_from_slice(&due);
                read_part.copy_from_slice(&bytes[..Stamps::READ]);
                body::header_with_suffix(&identity, &begin, combiner, checksum)
            }
            Tail::Bytes(bytes) => body::header(&identity, &[&due, bytes]),
        };
        header_part.copy_from_slice(&header);
        due_part.copy_from_slice(&due);
        Bytes::copy_from_slice(&head)
    }

    fn number_of(&mut self, queue: &RouteQueue) -> u32 {
        let address = |name: &Rc<str>| Rc::as_ptr(name).cast::<u8>() as usize;
        let key = (address(&queue.topic), address(&queue.broker_name), queue.queue_id);
        let (queues, known) = (&mut self.queues, &mut self.known);
        *known.entry(key).or_insert_with(|| {
            queues.push((QueueName::of(queue), name_checksum(queue.topic.as_bytes())));
            u32::try_from(queues.len() - 1).unwrap_or(u32::MAX)
        })
    }

    /// Groups the messages stamped since the previous call into one request.
    pub fn sent(&mut self) -> MessageRange {
        let first = std::mem::replace(&mut self.taken, self.sent.len());
        MessageRange {
            first,
            count: self.sent.len() - first,
        }
    }

    /// Records that the messages of a request were acknowledged, with consecutive queue offsets.
    pub fn on_stored(&mut self, range: MessageRange, now: Instant, first_offset: u64) {
        for position in 0..range.count {
            if let Some(sent) = self.sent.get_mut(range.first + position) {
                sent.queue_offset = first_offset.saturating_add(position as u64);
                sent.ended_ns = now.as_nanos();
            }
        }
    }

    /// Returns the ledger once the event loop has finished.
    #[must_use]
    pub fn into_ledger(self) -> Ledger {
        Ledger {
            producer: self.producer,
            sent: self.sent,
            queues: self.queues,
        }
    }
}

impl Ledger {
    /// Adds the sends to a history that already has the reads.
    ///
    /// A proxy chooses among the `proxied` queues of a topic and reports only the offset. Such a message must have been
    /// read at that offset in one of them. Otherwise it is assigned to the first, which is the least read of any unread.
    fn enter(self, history: &mut History, proxied: &BTreeMap<&str, Vec<QueueIndex>>) {
        let queues: Vec<_> = self
            .queues
            .iter()
            .map(|(name, _topic)| (name.in_history(history), proxied.get_key_value(name.topic.as_str())))
            .collect();
        for (sequence, sent) in self.sent.0.into_iter().flatten().enumerate() {
            let id = MessageId {
                producer: self.producer,
                sequence: sequence as u64,
            };
            let Some(&(queue, choices)) = queues.get(sent.queue as usize) else {
                continue;
            };
            let key = (sent.sharding_key != NO_KEY).then_some(sent.sharding_key);
            let target = choices.map_or(Target::Queue(queue), |(topic, _queues)| Target::Topic(topic));
            history.send_began(id, sent.began_ns, target, key);
            if sent.queue_offset != UNKNOWN {
                let queue_offset = sent.queue_offset;
                let choices = || choices.into_iter().flat_map(|(_topic, queues)| queues).copied();
                let found = choices().find(|&queue| history.was_read_at(id, queue, queue_offset));
                let queue = found.or(choices().next()).unwrap_or(queue);
                let outcome = Outcome::Acknowledged { queue, queue_offset };
                history.send_ended(id, sent.ended_ns, outcome);
            }
        }
    }
}

/// Returns the current end offset of every queue of the run's topics.
///
/// # Errors
/// When a request to a name server or broker fails. That includes a pull, which the check needs after the run.
pub async fn ends(options: &Options) -> Result<Ends, Error> {
    let client = channel::client(&options.namesrv)?;
    let consumer = PullConsumer::new(&client, &options.group);
    let (mut ends, mut pulled) = (Ends::new(), BTreeSet::new());
    for (queue, address) in all_queues(&client, options).await? {
        let end = consumer.max_offset(&queue).await?;
        if pulled.insert(address) {
            let pull = consumer.pull(&queue, end, &PullOptions::default()).await;
            pull.map_err(|error| Error::Unreadable {
                group: options.group.clone(),
                error: Box::new(error),
            })?;
        }
        ends.push((QueueName::of(&queue), end));
    }
    Ok(ends)
}

/// Reads back the messages of a run and compares them with the ledgers.
///
/// # Errors
/// When the route lookup fails.
pub fn check(options: &Options, ledgers: Vec<Ledger>, begins: &Ends) -> Result<Verdict, Error> {
    let began = Instant::now();
    let read = runtime::core::run_here(&no_files(), read_back(options.clone(), begins.clone()));
    let (mut history, unread) = read.map_err(Error::Loops)??;
    let mut proxied: BTreeMap<&str, Vec<QueueIndex>> = BTreeMap::new();
    if options.grpc.proxy.is_some() {
        let mut names = Vec::from_iter(begins.iter().map(|(name, _end)| name));
        names.sort_by_key(|name| unread.get(name).map_or(i64::MAX, |(next, _why)| *next));
        for name in names {
            let queue = name.in_history(&mut history);
            proxied.entry(&name.topic).or_default().push(queue);
        }
    }
    for ledger in ledgers {
        ledger.enter(&mut history, &proxied);
    }
    let mut described = Vec::new();
    for (name, (next, why)) in unread {
        let queue = name.in_history(&mut history);
        history.drain_abandoned(queue, u64::try_from(next).unwrap_or(0));
        described.push(format!(
            "{}/{}/{} from offset {next}: {why}",
            name.broker, name.topic, name.queue_id
        ));
    }
    Ok(Verdict::of(&history.check(), described, began))
}

/// The queues that were not read to their end, each with its first unread offset and the cause.
type Unread = BTreeMap<QueueName, (i64, String)>;

/// Reads back all queues, as a single unfiltered reader.
struct ReadBack {
    consumer: PullConsumer,
    history: RefCell<History>,
    reader: ReaderIndex,
    unread: RefCell<Unread>,
}

async fn read_back(options: Options, begins: Ends) -> Result<(History, Unread), Error> {
    let client = channel::client(&options.namesrv)?;
    let mut history = History::new();
    let reader = history.reader(&options.group, true);
    history.drain_began();
    let read_back_state = Rc::new(ReadBack {
        consumer: PullConsumer::new(&client, &options.group),
        history: RefCell::new(history),
        reader,
        unread: RefCell::default(),
    });
    let mut begins: BTreeMap<QueueName, i64> = begins.into_iter().collect();
    let mut tasks = Vec::new();
    for (queue, _address) in all_queues(&client, &options).await? {
        let name = QueueName::of(&queue);
        // A queue that was created during the run starts at offset 0.
        let begin = begins.remove(&name).unwrap_or(0);
        let reading = Rc::clone(&read_back_state).read_queue(queue, name, begin);
        tasks.push(runtime::spawn(reading));
    }
    for (name, begin) in begins {
        read_back_state.abandon(&name, begin, "the route no longer has this queue or its master");
    }
    for task in tasks {
        task.await;
    }
    let history = read_back_state.history.take();
    let unread = read_back_state.unread.take();
    Ok((history, unread))
}

impl ReadBack {
    async fn read_queue(self: Rc<Self>, queue: RouteQueue, name: QueueName, begin: i64) {
        let index = name.in_history(&mut self.history.borrow_mut());
        let (mut next, mut failures) = (begin, 0);
        let start = u64::try_from(begin).unwrap_or(0);
        self.history.borrow_mut().queue_begin_seen(index, start);
        self.history
            .borrow_mut()
            .positioned(self.reader, index, start, Cause::Start);
        loop {
            match self.pull(&queue, index, next, start).await {
                Ok(result) => {
                    let (after, end) = (result.next_begin_offset, result.max_offset);
                    if after >= end {
                        let end = u64::try_from(end).unwrap_or(0);
                        self.history.borrow_mut().drained(index, end);
                        return;
                    }
                    // Count a pull without progress as a failure, or this loop would never end.
                    failures = if after > next { 0 } else { failures + 1 };
                    next = after;
                }
                Err(error) => {
                    failures += 1;
                    if failures < FAILURES_MAX {
                        runtime::sleep(PAUSE).await;
                    } else {
                        self.abandon(&name, next, &error.to_string());
                        return;
                    }
                }
            }
            if failures >= FAILURES_MAX {
                self.abandon(&name, next, "pulls do not advance the offset");
                return;
            }
        }
    }

    fn abandon(&self, name: &QueueName, next: i64, why: &str) {
        self.unread.borrow_mut().insert(name.clone(), (next, why.to_owned()));
    }

    async fn pull(
        &self,
        queue: &RouteQueue,
        index: QueueIndex,
        from: i64,
        start: u64,
    ) -> Result<PullResult, client::Error> {
        let options = PullOptions {
            max: PULL_MAX,
            ..PullOptions::default()
        };
        let began = Instant::now().as_nanos();
        let mut result = self.consumer.pull(queue, from, &options).await?;
        result.next_begin_offset = next_offset(&result, start.cast_signed());
        let ended = Instant::now().as_nanos();
        let offset = |number: i64| u64::try_from(number).unwrap_or(0);
        let poll = Poll {
            began,
            ended,
            from: offset(from),
            next: offset(result.next_begin_offset),
            queue_begin: offset(result.min_offset).max(start),
            queue_end: offset(result.max_offset),
        };
        let mut messages = Vec::new();
        for record in Records::new(&result.records) {
            let record = record?;
            messages.push((offset(record.queue_offset.0), body::decode(record.body)));
        }
        self.history.borrow_mut().polled(self.reader, index, &poll, messages);
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends one message through a proxy that reports offset 0, and checks it after reading it in these queues.
    fn is_good_when_read_in(holding: &[usize]) -> bool {
        let (mut stamps, now) = (Stamps::new(7, 0), Instant::now());
        let queue = RouteQueue {
            topic: "T".into(),
            broker_name: "b".into(),
            queue_id: 0,
        };
        let context = SendContext {
            number: 0,
            position: 0,
            key: None,
            due: now,
            now,
        };
        let bytes = stamps.stamp(&queue, context, Tail::Bytes(&[]));
        let range = stamps.sent();
        stamps.on_stored(range, now, 0);

        let mut history = History::new();
        let (reader, queues) = (history.reader("g", true), [0, 1].map(|id| history.queue("b", "T", id)));
        history.drain_began();
        for (number, queue) in queues.into_iter().enumerate() {
            let message = holding.contains(&number).then(|| (0, body::decode(&bytes)));
            let (tick, end) = (now.as_nanos() + 1, u64::from(message.is_some()));
            let poll = Poll {
                began: tick,
                ended: tick,
                from: 0,
                next: end,
                queue_begin: 0,
                queue_end: end,
            };
            history.polled(reader, queue, &poll, message);
            history.drained(queue, end);
        }
        stamps
            .into_ledger()
            .enter(&mut history, &[("T", queues.to_vec())].into());
        history.check().violations.is_empty()
    }

    #[test]
    fn a_message_sent_through_a_proxy_must_be_in_exactly_one_queue() {
        assert!(is_good_when_read_in(&[0]) && is_good_when_read_in(&[1]));
        assert!(!is_good_when_read_in(&[]), "lost");
        assert!(!is_good_when_read_in(&[0, 1]), "duplicated");
    }
}
