//! Popping on the home core of the queues: what a group is to get next, and a note in the ledger that it has it.
//!
//! First come messages whose time is over, where they lie, with their count raised in what is given out; then new ones. A read of the disk
//! may take a while: meanwhile no other pop of the group looks at that queue.

use crate::pop::carried_pops::GroupQueue;
use crate::pop::held_pops::Wanted;
use crate::pop::pop_ledger::QueueLedger;
use crate::pop::{PopShard, Pops, requests};
use auth::Permit;
use bytes::{Bytes, BytesMut};
use engine::{BatchId, QueueSlot, ReadRequest, ReadStatus};
use filter::Filter;
use metadata::error::Error;
use metadata::meta::Meta;
use metadata::meta::pop::{PopChange, PopEvent};
use protocol::message::receipt::{PopTopic, PoppedQueue};
use protocol::message::record::{Records, set_reconsume_times};
use protocol::model::{QueueId, QueueOffset};
use runtime::Instant;
use runtime::planted::{self, Bug};
use shard::core_shard::not_appended;
use shard::map::QueueKey;
use std::rc::Rc;
use std::sync::Arc;

/// Messages that lie further apart do not go into one answer: a client may acknowledge all of it by bits, counted from the first.
const SPAN_MAX: i64 = 4096;
/// Messages of one shard that all groups together may have in hand; beyond that, only what is due is given.
const IN_HAND_MAX: usize = 4_000_000;

/// What a pop wants of the queues of one core.
#[derive(Clone, Debug)]
pub(super) struct Look {
    /// The topic, which the client may consume.
    pub topic: Permit<Arc<str>>,
    /// The consumer group.
    pub consumer_group: Arc<str>,
    /// The queues, in the order in which they are looked at.
    pub queues: Vec<(PopTopic, QueueId)>,
    /// Most messages.
    pub messages_max: usize,
    /// No further message is taken when there are so many bytes.
    pub bytes_max: usize,
    /// Now, milliseconds since 1970.
    pub now_ms: i64,
    /// For how long they are to be out; `None` if they are only to be looked at.
    pub invisible_ms: Option<u32>,
    /// In order: by which request, which may have no name.
    pub attempt: Option<Arc<str>>,
    /// A group that is new to a queue begins at its end.
    pub from_newest: bool,
    /// Which messages are wanted; `None` for all.
    pub filter: Option<Arc<Filter>>,
    /// Messages of a queue that a group may have in hand before it is given no new ones.
    pub in_hand_max: usize,
    /// Who is to be told when there is something more.
    pub waits: Option<(usize, Wanted)>,
}

/// What there was.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The messages, by queue.
    pub queues: Vec<PoppedQueue>,
    /// Their records, in the same order.
    pub records: Vec<Bytes>,
    /// How many messages.
    pub count: usize,
    /// How many bytes.
    pub size: usize,
    /// Messages that are still there for the group.
    pub rest: i64,
    /// When the time of the first message that is out is over, milliseconds since 1970.
    pub first_end_ms: Option<i64>,
    /// The group was new to a queue and got its first offset there.
    pub is_first_visit: bool,
}

impl Found {
    fn add(&mut self, topic: PopTopic, queue_id: QueueId, taken: Taken) {
        let Some(start_offset) = taken.queue_offsets().next() else {
            return;
        };
        let again = taken
            .again
            .iter()
            .map(|&(queue_offset, times, _)| (queue_offset, times));
        let messages: Vec<_> = again
            .chain(taken.new.iter().map(|&queue_offset| (queue_offset, 0)))
            .collect();
        self.count += messages.len();
        self.queues.push(PoppedQueue {
            topic,
            queue_id: queue_id.to_wire(),
            start_offset,
            messages,
        });
        let records = taken
            .again
            .into_iter()
            .map(|(.., record)| record)
            .chain(taken.new_records);
        for record in records {
            self.size += record.len();
            self.records.push(record);
        }
    }

    fn note_end(&mut self, end_ms: Option<i64>) {
        self.first_end_ms = [self.first_end_ms, end_ms].into_iter().flatten().min();
    }

    /// Puts what another core has found behind it.
    pub(super) fn join(&mut self, other: Found) {
        self.note_end(other.first_end_ms);
        self.queues.extend(other.queues);
        self.records.extend(other.records);
        self.count += other.count;
        self.size += other.size;
        self.rest += other.rest;
        self.is_first_visit |= other.is_first_visit;
    }
}

/// One queue, as one look sees it.
struct Place<'a> {
    pops: &'a Rc<Pops>,
    shard: &'a Rc<PopShard>,
    look: &'a Look,
    /// The topic that the messages lie in: the one asked for, or a retry topic.
    topic: &'a str,
    queue_id: QueueId,
    slot: QueueSlot,
    /// The topic has shrunk and no longer has this queue, so only its in-flight messages are delivered.
    is_retired: bool,
    /// The ledger's count of removals when the pop began here.
    removals: u64,
}

/// Looks into queues that are at home on this core.
///
/// # Errors
/// A store that cannot be read, or takes no record.
pub(super) async fn look(pops: &Rc<Pops>, look: &Look) -> Result<Found, Error> {
    let mut found = Found::default();
    for &(kind, queue_id) in &look.queues {
        let topic = kind.name(&look.topic, &look.consumer_group);
        let Some(shard) = pops.pop_shard(pops.map.home(&topic, queue_id)).cloned() else {
            continue;
        };
        let read_queues = pops.tables.borrow().topic(&topic).map(|topic| topic.read_queues);
        // A queue that was just added may not be in this core's copy of the topic yet.
        let is_retired = read_queues.is_some_and(|count| queue_id.get() >= count)
            && queue_id.get() < pops.tables.borrow().former_queues(&topic);
        let in_ledger = || {
            shard
                .pop_ledger
                .borrow()
                .queue(&topic, &look.consumer_group, queue_id)
                .is_some()
        };
        if is_retired && !in_ledger() {
            continue;
        }
        let slot = shard.engine.queue(&topic, queue_id.get());
        let slot = slot.map_err(|error| Error::store("opening the queue", &error))?;
        let key = QueueKey {
            shard: shard.id,
            slot: slot.index(),
        };
        if let Some((waiting_core, wanted)) = &look.waits {
            pops.interests.borrow_mut().note(key, *waiting_core, wanted);
        }
        let reader = (key, Arc::clone(&look.consumer_group));
        if let Some(sent_away) = pops.reading.borrow_mut().get_mut(&reader) {
            *sent_away = true;
            continue;
        }
        pops.reading.borrow_mut().insert(reader.clone(), false);
        let place = Place {
            pops,
            shard: &shard,
            look,
            topic: &topic,
            queue_id,
            slot,
            is_retired,
            removals: shard.pop_ledger.borrow().removals(),
        };
        let outcome = place.take(kind, &mut found).await;
        let sent_away = pops.reading.borrow_mut().remove(&reader);
        if sent_away == Some(true) || place.is_stale() {
            requests::ring(pops, key);
        }
        match outcome {
            Ok(()) => {}
            // Messages from earlier queues are in flight already and must reach the consumer.
            Err(_) if found.count > 0 => break,
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

impl Place<'_> {
    async fn take(&self, kind: PopTopic, found: &mut Found) -> Result<(), Error> {
        let (min, max) = self.shard.engine.bounds(self.slot);
        let look = self.look;
        let all = self.shard.engine.next_queue_offset(self.slot).0;
        if all < max.0 {
            // The topic is deleted, and readers will see that with the next commit.
            return Ok(());
        }
        if look.invisible_ms.is_some() {
            // A start may hide what the group has had: that does not send it back.
            let end = if planted::is(Bug::SendsGroupsBack) { max.0 } else { all };
            // Also in an empty queue: without an offset the group would count as new later, and start at the newest message.
            if !self.find_consumer_offset((min.0, end), found).await? {
                return Ok(());
            }
        }
        if max.0 == 0 {
            return Ok(());
        }
        let ledger = &self.shard.pop_ledger;
        ledger
            .borrow_mut()
            .observe_clock(runtime::wall_clock_ms(), Instant::now());
        let bytes_max = look.bytes_max.saturating_sub(found.size);
        let room = if bytes_max == 0 {
            0
        } else {
            look.messages_max.saturating_sub(found.count)
        };
        let mut plan = self.plan(room);
        plan.new_allowed &= !self.is_retired;
        if let Some(blocked_until_ms) = plan.blocked_until_ms {
            found.note_end(Some(blocked_until_ms));
            return Ok(());
        }
        let mut taken = Taken {
            next: plan.next.max(min.0),
            ..Taken::default()
        };
        self.read_all_again(&plan, bytes_max, &mut taken).await?;
        let near = plan.again.first().is_none_or(|first| taken.next - first < SPAN_MAX);
        let room = room.saturating_sub(taken.again.len());
        if plan.new_allowed && near && room > 0 && taken.size < bytes_max {
            self.read_new(room, bytes_max - taken.size, &mut taken).await?;
        }
        if self.is_stale() {
            return Ok(());
        }
        if look.invisible_ms.is_some() {
            self.note(&plan, &mut taken)?;
        }
        if let Some(queue) = self
            .shard
            .pop_ledger
            .borrow()
            .queue(self.topic, &look.consumer_group, self.queue_id)
        {
            found.note_end(queue.first_end_ms());
        }
        let new = if plan.new_allowed {
            (max.0 - taken.next).max(0)
        } else {
            0
        };
        let left = plan.left + plan.again.len().saturating_sub(taken.again.len());
        found.rest += new + i64::try_from(left).unwrap_or(0);
        found.add(kind, self.queue_id, taken);
        Ok(())
    }

    /// Whether a topic or group was deleted while this pop waited for a read. It may have been this one.
    fn is_stale(&self) -> bool {
        self.shard.pop_ledger.borrow().removals() != self.removals
    }

    /// Makes sure that the group has a consumer offset in the queue, and that the ledger agrees with it. Returns false if the group
    /// or the topic has been deleted.
    async fn find_consumer_offset(&self, (min, max): (i64, i64), found: &mut Found) -> Result<bool, Error> {
        let (look, group) = (self.look, &*self.look.consumer_group);
        let reset = self
            .shard
            .consumer_offsets
            .borrow_mut()
            .take_reset(self.topic, group, self.queue_id);
        if let Some(target) = reset {
            let begin = PopEvent::Begin {
                queue_offset: target.clamp(min, max),
                since_ms: look.now_ms,
            };
            self.happen(vec![begin])?;
            return Ok(true);
        }
        let known = self
            .shard
            .consumer_offsets
            .borrow()
            .offset(self.topic, group, self.queue_id);
        let queue_offset = match known.filter(|&known| known >= 0) {
            Some(known) => {
                // Carried messages stay in flight below the start of the queue.
                let ledger = self.shard.pop_ledger.borrow();
                let queue = ledger.queue(self.topic, group, self.queue_id);
                known.clamp(queue.map_or(min, QueueLedger::first_not_done).min(min), max)
            }
            None => {
                // A first offset that exists only in memory would let the group start at a later message after a failover.
                if !self.pops.is_slave() && self.shard.engine.follows() {
                    return Err(Error::Busy("the shard accepts no records yet".to_owned()));
                }
                let first = self.first_offset((min, max)).await?;
                let has_topic = max > 0 || self.pops.tables.borrow().topic(self.topic).is_some();
                if !has_topic || !self.pops.is_group(group).await || self.is_stale() {
                    return Ok(false);
                }
                found.is_first_visit = true;
                first
            }
        };
        if known != Some(queue_offset) {
            self.shard
                .commit_consumer_offset(group, self.topic, self.queue_id, queue_offset);
        }
        let moved = {
            let ledger = self.shard.pop_ledger.borrow();
            let queue = ledger.queue(self.topic, group, self.queue_id);
            queue.and_then(|queue| queue.moved(queue_offset, look.now_ms))
        };
        if let Some(event) = moved {
            self.happen(vec![event])?;
        }
        Ok(true)
    }

    /// Where a group begins that is new to the queue, by Apache's rule: one that wants the newest gets the last message, or all of a young
    /// queue.
    async fn first_offset(&self, (min, max): (i64, i64)) -> Result<i64, Error> {
        if !self.look.from_newest || self.topic != self.look.topic.topic() {
            return Ok(min);
        }
        let zero = QueueOffset(0);
        if min <= 0 && self.shard.is_in_memory(self.topic, self.queue_id, zero).await? {
            return Ok(0);
        }
        Ok((max - 1).max(min))
    }

    fn plan(&self, room: usize) -> Plan {
        let look = self.look;
        let ledger = self.shard.pop_ledger.borrow();
        let Some(queue) = ledger.queue(self.topic, &look.consumer_group, self.queue_id) else {
            return Plan {
                next: self.next_in_ledger(),
                new_allowed: ledger.in_hand() < IN_HAND_MAX,
                ..Plan::default()
            };
        };
        let mut plan = Plan {
            next: queue.next(),
            new_allowed: queue.in_hand() < look.in_hand_max && ledger.in_hand() < IN_HAND_MAX,
            ..Plan::default()
        };
        match &look.attempt {
            None => plan.again = queue.due(look.now_ms, room),
            Some(attempt) => {
                plan.blocked_until_ms = queue.blocked_until_ms(attempt, look.now_ms);
                plan.again = queue.all_out(room);
                plan.repeated = queue.is_repeated(attempt);
                plan.new_allowed &= !plan.repeated;
            }
        }
        if let Some(&first) = plan.again.first() {
            let all = plan.again.len();
            plan.again.retain(|&queue_offset| queue_offset - first < SPAN_MAX);
            plan.left = all - plan.again.len();
        }
        plan
    }

    /// The first message that was never handed out.
    fn next_in_ledger(&self) -> i64 {
        let (group, queue_id) = (&*self.look.consumer_group, self.queue_id);
        if let Some(queue) = self.shard.pop_ledger.borrow().queue(self.topic, group, queue_id) {
            return queue.next();
        }
        let offsets = self.shard.consumer_offsets.borrow();
        offsets.offset(self.topic, group, queue_id).unwrap_or(0)
    }

    /// Reads the messages to redeliver in order, each from its queue or from its carried copy.
    async fn read_all_again(&self, plan: &Plan, bytes_max: usize, taken: &mut Taken) -> Result<(), Error> {
        let source = GroupQueue {
            shard: self.shard,
            topic: self.topic,
            group: &self.look.consumer_group,
            queue_id: self.queue_id,
        };
        let sources: Vec<(i64, Option<i64>)> = plan.again.iter().map(|&at| (at, self.copy_of(at))).collect();
        for run in sources.chunk_by(|before, after| (before.0 + 1, before.1, after.1) == (after.0, None, None)) {
            match *run {
                [(from, None), ..] => {
                    self.read_again((from, run.len()), bytes_max, plan.repeated, taken)
                        .await?
                }
                [(queue_offset, copy)] if taken.size < bytes_max => match source.read(queue_offset, copy).await? {
                    Some(record) => self.take_again(&record, plan.repeated, taken, &mut Vec::new()),
                    None => taken.gone.push(queue_offset),
                },
                _ => {}
            }
        }
        // A message that was carried during the read may have been missed at its old place, and is not gone.
        let is_unmoved = |&at: &i64| sources.contains(&(at, self.copy_of(at)));
        taken.gone.retain(is_unmoved);
        Ok(())
    }

    fn copy_of(&self, queue_offset: i64) -> Option<i64> {
        let ledger = self.shard.pop_ledger.borrow();
        let queue = ledger.queue(self.topic, &self.look.consumer_group, self.queue_id)?;
        queue.copy_of(queue_offset)
    }

    /// Reads messages again that follow each other. What is there no more is done.
    async fn read_again(
        &self,
        (from, count): (i64, usize),
        bytes_max: usize,
        repeated: bool,
        taken: &mut Taken,
    ) -> Result<(), Error> {
        let end = from + i64::try_from(count).unwrap_or(0);
        let mut at = from;
        while at < end && taken.size < bytes_max {
            let count = usize::try_from(end - at).unwrap_or(1);
            let (records, next) = self.read(at, count, bytes_max - taken.size, None).await?;
            let mut there = Vec::with_capacity(count);
            for part in records {
                self.take_again(&part, repeated, taken, &mut there);
            }
            let next = next.min(end);
            taken
                .gone
                .extend((at..next).filter(|queue_offset| !there.contains(queue_offset)));
            if next <= at {
                break;
            }
            at = next;
        }
        Ok(())
    }

    /// Copies records, to say in them how often their message has been handed out.
    fn take_again(&self, part: &Bytes, repeated: bool, taken: &mut Taken, there: &mut Vec<i64>) {
        let ledger = self.shard.pop_ledger.borrow();
        let queue = ledger.queue(self.topic, &self.look.consumer_group, self.queue_id);
        for view in Records::new(part).flatten() {
            let queue_offset = view.queue_offset.0;
            there.push(queue_offset);
            let times = queue.map_or(0, |queue| queue.times(queue_offset));
            let times = i32::try_from(times.saturating_sub(u32::from(repeated))).unwrap_or(i32::MAX);
            let mut record = BytesMut::from(view.bytes);
            set_reconsume_times(&mut record, view.reconsume_times.saturating_add(times));
            taken.size += record.len();
            taken.again.push((queue_offset, times, record.freeze()));
        }
    }

    /// Which messages are wanted that were never handed out.
    fn filter(&self) -> Option<Arc<Filter>> {
        let keeps_newest = self.pops.tables.borrow().topic(self.topic)?.keeps_newest;
        if !keeps_newest {
            return self.look.filter.clone();
        }
        let of = self.look.filter.clone().unwrap_or_else(|| Arc::new(Filter::All));
        let oldest = self.shard.engine.bounds(self.slot).0.0;
        Some(Arc::new(Filter::Kept { of, oldest }))
    }

    /// Reads messages that were never handed out.
    async fn read_new(&self, room: usize, bytes_max: usize, taken: &mut Taken) -> Result<(), Error> {
        loop {
            let (records, next) = self.read(taken.next, room, bytes_max, self.filter()).await?;
            // Messages that the filter does not want are done; there may be many of them.
            let ends = !records.is_empty() || next <= taken.next;
            taken.next = next.max(taken.next);
            if ends {
                for part in &records {
                    for view in Records::new(part).flatten() {
                        let position = self.shard.engine.position(view.physical_offset);
                        taken.first_new_position.get_or_insert(position);
                        taken.new.push(view.queue_offset.0);
                    }
                    taken.size += part.len();
                }
                taken.new_records = records;
                return Ok(());
            }
            // A long search shares the core with everybody else.
            runtime::yield_now().await;
        }
    }

    /// Records from a queue offset on, and where to read on. Behind damage the reader goes on.
    async fn read(
        &self,
        from: i64,
        max_messages: usize,
        max_bytes: usize,
        filter: Option<Arc<Filter>>,
    ) -> Result<(Vec<Bytes>, i64), Error> {
        let request = ReadRequest {
            queue: self.slot,
            from: QueueOffset(from),
            max_messages,
            max_bytes: Some(max_bytes),
            filter,
        };
        // The queue was found by the permit in `look`.
        let engine = self.shard.engine.unchecked();
        let result = match engine.read_hot(&request) {
            Some(result) => result,
            None => match engine.read(&request).await {
                Ok(result) => result,
                Err(error) => {
                    let behind = self.shard.behind_damage(self.slot, request.from, &error);
                    let behind = behind.ok_or_else(|| Error::store("reading messages", &error))?;
                    return Ok((Vec::new(), behind.0));
                }
            },
        };
        let next = match result.status {
            ReadStatus::Found | ReadStatus::NoMatchedMessage | ReadStatus::MessageWasRemoving => result.next.0,
            ReadStatus::OffsetTooSmall => result.min.0,
            _ => from,
        };
        Ok((result.records, next))
    }

    /// Notes that messages are out, and that others are not there any more. What was acknowledged while the disk was read is not given.
    fn note(&self, plan: &Plan, taken: &mut Taken) -> Result<(), Error> {
        let next_now = self.next_in_ledger();
        if next_now != plan.next {
            taken.new.clear();
            taken.new_records.clear();
            taken.next = next_now;
        }
        let mut events = Vec::new();
        if !taken.gone.is_empty() {
            events.push(PopEvent::Done {
                queue_offsets: std::mem::take(&mut taken.gone),
            });
        }
        {
            let ledger = self.shard.pop_ledger.borrow();
            let known = ledger.queue(self.topic, &self.look.consumer_group, self.queue_id);
            let fresh = QueueLedger::at(next_now);
            let queue = known.unwrap_or(&fresh);
            taken.again.retain(|&(queue_offset, ..)| queue.is_out(queue_offset));
            let messages: Vec<i64> = taken.queue_offsets().collect();
            if !messages.is_empty() || taken.next != next_now {
                let time = (self.look.now_ms, self.look.invisible_ms.unwrap_or(0));
                let attempt = self.look.attempt.as_deref().unwrap_or_default();
                events.push(queue.hand_out(&messages, taken.next, time, attempt));
            }
        }
        if !events.is_empty() {
            self.happen(events)?;
        }
        if let Some(position) = taken.first_new_position {
            self.shard.watermark.lower(&self.shard.engine, position);
        }
        Ok(())
    }

    fn happen(&self, events: Vec<PopEvent>) -> Result<(), Error> {
        let group = &*self.look.consumer_group;
        happen(self.shard, (self.topic, group, self.queue_id), events)
    }
}

/// Writes down what has become of messages, and takes it over. The record lasts when [`PopShard::pop_batch`] is committed.
///
/// # Errors
/// When the log takes no record: nothing has happened then.
pub(super) fn happen(
    shard: &PopShard,
    (topic, consumer_group, queue_id): (&str, &str, QueueId),
    events: Vec<PopEvent>,
) -> Result<(), Error> {
    let meta = Meta::Pop(PopChange {
        topic: topic.to_owned(),
        consumer_group: consumer_group.to_owned(),
        queue_id,
        events,
    });
    let record = meta.to_record();
    let batch = shard.engine.append_metadata(record.kind, &record.payload);
    let batch = batch.map_err(|error| not_appended(&error))?;
    if let Meta::Pop(change) = &meta {
        apply_appended(shard, change, batch);
    }
    Ok(())
}

/// Applies a change whose record was just appended, and moves the group's consumer offset with it.
pub(super) fn apply_appended(shard: &PopShard, change: &PopChange, batch: BatchId) {
    let (topic, consumer_group, queue_id) = (&*change.topic, &*change.consumer_group, change.queue_id);
    let home = shard.context.map.home(topic, queue_id);
    assert_eq!(home, shard.id, "queue {queue_id} of {topic} has another home shard");
    shard.pop_batch.set(batch);
    shard.delivery_batch.set(batch);
    let mut ledger = shard.pop_ledger.borrow_mut();
    // Deadlines set from here on follow the current clock, and must not be moved for an earlier step.
    ledger.observe_clock(runtime::wall_clock_ms(), Instant::now());
    let first_not_done = ledger.apply(change);
    drop(ledger);
    // A carry moves no progress, and must not undo a commit by a pull consumer.
    if let Some(queue_offset) = first_not_done.filter(|_offset| !change.is_carry()) {
        let known = shard.consumer_offsets.borrow().offset(topic, consumer_group, queue_id);
        if known != Some(queue_offset) {
            shard.commit_consumer_offset(consumer_group, topic, queue_id, queue_offset);
        }
    }
}

/// What a look is to take from a queue.
#[derive(Debug, Default)]
struct Plan {
    /// Nothing, until then.
    blocked_until_ms: Option<i64>,
    /// These again, in order.
    again: Vec<i64>,
    /// So many more lie too far behind these.
    left: usize,
    /// The request is one that got them already.
    repeated: bool,
    /// New ones from here on.
    next: i64,
    new_allowed: bool,
}

/// What a look has taken from a queue.
#[derive(Debug, Default)]
struct Taken {
    /// Messages that were handed out before, in order: queue offset, how often, record.
    again: Vec<(i64, i32, Bytes)>,
    /// Messages of the ledger that are not in the queue any more.
    gone: Vec<i64>,
    /// Messages that were not.
    new: Vec<i64>,
    new_records: Vec<Bytes>,
    first_new_position: Option<u64>,
    /// The first message that was not looked at.
    next: i64,
    size: usize,
}

impl Taken {
    fn queue_offsets(&self) -> impl Iterator<Item = i64> {
        let again = self.again.iter().map(|&(queue_offset, ..)| queue_offset);
        again.chain(self.new.iter().copied())
    }
}
