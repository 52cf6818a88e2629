//! Pulling: PULL_MESSAGE and LITE_PULL_MESSAGE, with long polling.
//!
//! Runs on the home core of the queue. What lies in the tail cache is answered in the same turn; colder messages are read
//! by a task. A pull that finds nothing new and may wait is held ([`delivery::long_polling::held_pulls`]) until a message arrives that
//! passes its filter, or its time is up.

mod filters;

use crate::core::Core;
use crate::handlers::static_topics::MOVE_PAUSE;
use config::resources::HELD_PULLS_MAX;
use config::settings::Settings;
use delivery::long_polling::HeldPull;
use engine::{ReadError, ReadRequest, ReadResult, ReadStatus};
use filter::Filter;
use metadata::copies::{SubscriptionGroup, Topic};
use metadata::error::Error;
use protocol::header::pull::{PullHeader, pull_flag};
use protocol::model::{QueueId, QueueOffset};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use shard::admission;
use shard::checked_engine::PermittedRead;
use shard::core_shard::CoreShard;
use shard::map::QueueKey;
use shard::requests::Request;
use shard::requests::logical_part::{LogicalPart, Read, put_read};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Why a pull was refused with NO_PERMISSION: clients read it from `forbiddenType`.
#[derive(Clone, Copy, Debug)]
enum Forbidden {
    Broker = 1,
    Group = 2,
    Topic = 3,
    Broadcast = 4,
    Subscription = 5,
}

/// brokerId of every master.
const MASTER_ID: i64 = 0;

/// Messages asked for at most, whatever the client says: RocketMQ's clients allow 1 to 1024.
const MESSAGES_MAX: usize = 1024;

/// A pull that was let in.
struct Accepted {
    request: Request,
    shard: Rc<CoreShard>,
    read: PermittedRead,
    topic: Arc<Topic>,
    group: Arc<SubscriptionGroup>,
    filter: Arc<Filter>,
    /// How long it may be held; `None` if it may not, or was already.
    hold: Option<Duration>,
    /// The queue was moved to another broker: it ends here.
    end: Option<QueueOffset>,
}

impl Accepted {
    /// The broker of the group that the client is to pull from next. RocketMQ's rule: a consumer that is further behind than the master has
    /// memory for goes to a slave, if slaveReadEnable allows that; a slave sends one that is not back to its master, while it is there.
    fn suggested_broker(&self, core: &Core, settings: &Settings, result: &ReadResult) -> i64 {
        let slow = result.count > 0 && result.behind > self.shard.in_memory_distance;
        if core.is_slave() && !slow && self.shard.copying.connected.get() {
            return MASTER_ID;
        }
        match (settings.config.slave_read_enable, slow) {
            (true, true) => self.group.slow_broker_id,
            (true, false) => self.group.broker_id,
            (false, _) => MASTER_ID,
        }
    }

    /// What a pull is answered that wants more of a queue than there was when it was moved.
    fn behind_end(&self) -> Option<ReadResult> {
        let end = self.end.filter(|&end| self.read.from >= end)?;
        let (min, _max) = self.shard.engine.bounds(self.read.queue);
        Some(ReadResult {
            status: if self.read.from == end {
                ReadStatus::OffsetOverflowOne
            } else {
                ReadStatus::OffsetOverflowBadly
            },
            next: end,
            min: min.min(end),
            max: end,
            records: Vec::new(),
            count: 0,
            size: 0,
            behind: 0,
        })
    }

    /// Whether it has read all that there will be in a part of a logical queue.
    fn is_at_end(&self, logical: &LogicalPart, result: &ReadResult) -> bool {
        let end = self
            .end
            .unwrap_or_else(|| self.shard.engine.next_queue_offset(self.read.queue));
        logical.is_sealed() && result.count == 0 && self.read.from >= end
    }

    /// What a pull is answered that has met messages which cannot be read any more: go on behind them, at once. It is the answer to
    /// messages that were deleted while they were read; one that says "offset moved" makes Java's push consumer drop the queue
    /// and pause for ten seconds.
    fn behind_damage(&self, error: &ReadError) -> Option<ReadResult> {
        let queue = self.read.queue;
        let next = self.shard.behind_damage(queue, self.read.from, error)?;
        let (min, max) = self.shard.engine.bounds(queue);
        Some(ReadResult {
            status: ReadStatus::MessageWasRemoving,
            next,
            min,
            max,
            records: Vec::new(),
            count: 0,
            size: 0,
            behind: 0,
        })
    }
}

/// Serves a pull that has just come.
pub(crate) fn pull(core: &Rc<Core>, request: Request) {
    run(core, request, true);
}

/// Authorizes a pull without serving it.
///
/// # Errors
/// It is malformed, or its sender may not consume the topic in that group.
pub(crate) fn check(core: &Core, request: &Request) -> Result<(), Error> {
    let header = decode(core, request)?;
    admission::permit_consumer(core, request, &header.topic, &header.consumer_group).map(drop)
}

fn decode<'r>(core: &Core, request: &'r Request) -> Result<PullHeader<'r>, Error> {
    PullHeader::decode(request.frame.ext()).map_err(|error| admission::malformed(core, request, error))
}

/// Serves a pull that was held: a message came.
pub(crate) fn run_again(core: &Rc<Core>, held: HeldPull) {
    resume(core, held.request, &held.group);
}

/// Continues a pull that has waited. Unlike a new one it must not create its group, which may have been deleted meanwhile.
fn resume(core: &Rc<Core>, request: Request, group: &Arc<str>) {
    if core.knows_group(group) {
        return run(core, request, false);
    }
    let (core, group) = (Rc::clone(core), Arc::clone(group));
    runtime::spawn(async move {
        if core.is_group(&group).await {
            run(&core, request, false);
        } else {
            core.refuse(
                &request.reply_to(),
                &Error::SubscriptionGroupNotExist(group.to_string()),
            );
        }
    });
}

/// Serves a pull that has waited for something else than a message.
fn pull_again(core: &Rc<Core>, request: Request) {
    let group = request.frame.ext().get("consumerGroup");
    let group = group.map_or_else(Arc::default, |group| Arc::from(&*group.to_cow()));
    resume(core, request, &group);
}

fn run(core: &Rc<Core>, request: Request, first_time: bool) {
    let to = request.reply_to();
    match accept(core, request, first_time) {
        Ok(accepted) => serve(core, accepted),
        Err(Refused::Forbidden(why, remark)) => core.reply(
            &to,
            ResponseCode::NO_PERMISSION,
            |header| {
                header.set_remark(&remark);
                header.put_i64("forbiddenType", why as i64);
            },
            Vec::new(),
        ),
        Err(Refused::Reset(target)) => core.reply(
            &to,
            ResponseCode::PULL_OFFSET_MOVED,
            |header| {
                header.put_i64("suggestWhichBrokerId", 0);
                for name in ["nextBeginOffset", "minOffset", "maxOffset"] {
                    header.put_i64(name, target);
                }
                header.set_remark("OFFSET_RESET");
            },
            Vec::new(),
        ),
        Err(Refused::Error(error)) => core.refuse(&to, &error),
    }
}

enum Refused {
    Forbidden(Forbidden, String),
    /// An operator has set the group back: the client is told to go on from here.
    Reset(i64),
    Error(Error),
}

impl<E: Into<Error>> From<E> for Refused {
    fn from(error: E) -> Self {
        Refused::Error(error.into())
    }
}

/// Checks a pull in the order in which Apache's broker does, so that clients see the same first reason.
fn accept(core: &Rc<Core>, request: Request, first_time: bool) -> Result<Accepted, Refused> {
    let settings = core.settings();
    let header = decode(core, &request)?;
    // A held pull comes here again, so it ends when its user loses the permission.
    let permit = admission::permit_consumer(core, &request, &header.topic, &header.consumer_group)?;
    if !settings.readable() {
        let remark = format!("the broker[{}] pulling message is forbidden", settings.store_host.ip());
        return Err(Refused::Forbidden(Forbidden::Broker, remark));
    }
    if request.code() == RequestCode::LITE_PULL_MESSAGE && !settings.config.lite_pull_message_enable {
        let remark = "lite pull is switched off here: litePullMessageEnable=false".to_owned();
        return Err(Refused::Forbidden(Forbidden::Broker, remark));
    }
    let group = core.store.subscription_group(&header.consumer_group)?;
    if !group.consume_enable {
        let remark = format!("subscription group no permission, {}", header.consumer_group);
        return Err(Refused::Forbidden(Forbidden::Group, remark));
    }
    let topic = core
        .tables
        .borrow()
        .topic(&header.topic)
        .ok_or_else(|| Error::TopicNotExist(header.topic.to_string()))?;
    if !topic.readable() {
        let remark = format!("the topic[{}] pulling message is forbidden", header.topic);
        return Err(Refused::Forbidden(Forbidden::Topic, remark));
    }
    let queue_id = QueueId::from_wire(header.queue_id).filter(|queue_id| queue_id.get() < topic.read_queues);
    let queue_id = queue_id.ok_or_else(|| {
        Error::InvalidParameter(format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}] consumer:[{}]",
            header.queue_id, header.topic, topic.read_queues, request.origin.peer
        ))
    })?;
    let filter = filters::of_pull(core, &header, &group)?;
    let home = core.map.home(&header.topic, queue_id);
    let shard = core
        .shard(home)
        .cloned()
        .ok_or_else(|| Error::System(format!("shard {} is not here", home.get())))?;
    if first_time && header.sys_flag & pull_flag::COMMIT_OFFSET != 0 && header.commit_offset >= 0 {
        shard.commit_consumer_offset(&header.consumer_group, &header.topic, queue_id, header.commit_offset);
    }
    let may_hold = first_time && header.sys_flag & pull_flag::SUSPEND != 0;
    let hold = may_hold.then(|| {
        if settings.config.long_polling_enable {
            Duration::from_millis(u64::try_from(header.suspend_timeout_millis).unwrap_or(0))
        } else {
            settings.short_polling_time
        }
    });
    let queue = shard.queue(&header.topic, queue_id)?;
    let filter = if topic.keeps_newest {
        let oldest = shard.engine.bounds(queue).0.0;
        Arc::new(Filter::Kept { of: filter, oldest })
    } else {
        filter
    };
    let tables = core.tables.borrow();
    let end = tables.end_of_moved(&header.topic, queue_id).map(QueueOffset);
    drop(tables);
    let up_to_end = end.map_or(MESSAGES_MAX, |end| {
        usize::try_from(end.0.saturating_sub(header.queue_offset)).unwrap_or(0)
    });
    let read = ReadRequest {
        queue,
        from: QueueOffset(header.queue_offset),
        max_messages: usize::try_from(header.max_msg_nums)
            .unwrap_or(0)
            .min(up_to_end)
            .clamp(1, MESSAGES_MAX),
        max_bytes: header
            .max_msg_bytes
            .and_then(|bytes| usize::try_from(bytes).ok())
            .filter(|&bytes| bytes > 0),
        filter: Some(Arc::clone(&filter)),
    };
    let read = shard.engine.permit_read(&permit, queue_id, read);
    let reset = shard
        .consumer_offsets
        .borrow_mut()
        .take_reset(&header.topic, &header.consumer_group, queue_id);
    if let Some(target) = reset {
        return Err(Refused::Reset(target));
    }
    drop(header);
    Ok(Accepted {
        request,
        shard,
        read,
        topic,
        group,
        filter,
        hold,
        end,
    })
}

fn serve(core: &Rc<Core>, accepted: Accepted) {
    if let Some(result) = accepted.behind_end() {
        return answer(core, accepted, result);
    }
    if let Some(result) = accepted.shard.engine.read_hot(&accepted.read) {
        return answer(core, accepted, result);
    }
    let core = Rc::clone(core);
    runtime::spawn(async move {
        core.delivery.cold_reads.may_read_cold(&accepted.group.name).await;
        let shard = &accepted.shard;
        shard.read_turns.wait(shard.engine.log_end().position).await;
        match shard.engine.read(&accepted.read).await {
            Ok(result) => {
                core.delivery
                    .cold_reads
                    .note_cold_read(&accepted.group.name, result.size);
                answer(&core, accepted, result);
            }
            Err(error) => match accepted.behind_damage(&error) {
                Some(result) => answer(&core, accepted, result),
                None => {
                    let error = Error::store("reading messages", &error);
                    core.refuse(&accepted.request.reply_to(), &error);
                }
            },
        }
    });
}

fn answer(core: &Rc<Core>, accepted: Accepted, mut result: ReadResult) {
    if let Some(end) = accepted.end {
        (result.next, result.max) = (result.next.min(end), result.max.min(end));
    }
    let settings = core.settings();
    let mut code = response_code(result.status, accepted.read.from);
    if code == ResponseCode::PULL_OFFSET_MOVED && core.is_slave() {
        // What this slave lacks its master may have: an offset is not corrected by what is here. The pull waits until the slave has it, or
        // goes to the master, if it is there.
        result.next = accepted.read.from;
        code = if accepted.shard.copying.connected.get() {
            ResponseCode::PULL_RETRY_IMMEDIATELY
        } else {
            ResponseCode::PULL_NOT_FOUND
        };
    }
    if code == ResponseCode::PULL_NOT_FOUND
        && let Some(time) = accepted.hold
    {
        return hold(core, accepted, time);
    }
    core.stats
        .got(&accepted.topic.name, &accepted.group.name, result.count, result.size);
    if result.count > 0 {
        let mut given = accepted.shard.pull_offsets.borrow_mut();
        given.note(&accepted.group.name, accepted.read.queue.index(), result.next.0);
    }
    let suggested = accepted.suggested_broker(core, &settings, &result);
    let mut read = Read {
        code,
        next: result.next.0,
        min: result.min.0,
        max: result.max.0,
    };
    let logical = accepted.request.logical;
    if let Some(logical) = &logical {
        let at_end = accepted.is_at_end(logical, &result);
        if at_end && logical.is_moving() && !accepted.request.was_held {
            return wait_for_move(core, accepted.request);
        }
        read = logical.read(read, at_end);
        code = read.code;
    }
    let fill = |header: &mut protocol::header_writer::HeaderWriter<'_>| {
        header.put_i64("suggestWhichBrokerId", suggested);
        put_read(header, &read, logical.as_ref());
        header.put_i64("topicSysFlag", i64::from(accepted.topic.sys_flag));
        header.put_i64("groupSysFlag", i64::from(accepted.group.sys_flag));
        if code != ResponseCode::SUCCESS {
            header.set_remark(remark(result.status));
        }
    };
    core.reply(&accepted.request.reply_to(), code, fill, result.records);
}

fn hold(core: &Rc<Core>, mut accepted: Accepted, time: Duration) {
    let (_min, max) = accepted.shard.engine.bounds(accepted.read.queue);
    if accepted.end.is_none() && max > accepted.read.from {
        // A message came while this pull was read from the disk.
        return resume(core, accepted.request, &accepted.group.name);
    }
    if core.delivery.long_polling.count() >= HELD_PULLS_MAX {
        let remark = format!(
            "[OVERLOAD]system busy, start flow control for a while: core {} holds {HELD_PULLS_MAX} pulls",
            core.index
        );
        return core.refuse_with(&accepted.request.reply_to(), ResponseCode::SYSTEM_BUSY, &remark);
    }
    let queue = QueueKey {
        shard: accepted.shard.id,
        slot: accepted.read.queue.index(),
    };
    accepted.request.was_held = true;
    let held = HeldPull {
        request: accepted.request,
        group: Arc::clone(&accepted.group.name),
        filter: accepted.filter,
    };
    core.delivery.long_polling.hold(queue, Instant::now() + time, held);
}

/// RocketMQ's answer to each outcome of a read.
fn response_code(status: ReadStatus, from: QueueOffset) -> ResponseCode {
    match status {
        ReadStatus::Found => ResponseCode::SUCCESS,
        ReadStatus::NoMatchedMessage | ReadStatus::MessageWasRemoving => ResponseCode::PULL_RETRY_IMMEDIATELY,
        ReadStatus::NoMatchedLogicQueue | ReadStatus::NoMessageInQueue if from.0 != 0 => {
            ResponseCode::PULL_OFFSET_MOVED
        }
        ReadStatus::NoMatchedLogicQueue
        | ReadStatus::NoMessageInQueue
        | ReadStatus::OffsetOverflowOne
        | ReadStatus::OffsetFoundNull => ResponseCode::PULL_NOT_FOUND,
        ReadStatus::OffsetOverflowBadly | ReadStatus::OffsetTooSmall => ResponseCode::PULL_OFFSET_MOVED,
    }
}

/// What Apache's broker writes into the remark: the name of its status.
fn remark(status: ReadStatus) -> &'static str {
    match status {
        ReadStatus::Found => "FOUND",
        ReadStatus::NoMatchedMessage => "NO_MATCHED_MESSAGE",
        ReadStatus::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
        ReadStatus::NoMatchedLogicQueue => "NO_MATCHED_LOGIC_QUEUE",
        ReadStatus::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
        ReadStatus::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
        ReadStatus::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
        ReadStatus::OffsetFoundNull => "OFFSET_FOUND_NULL",
        ReadStatus::OffsetTooSmall => "OFFSET_TOO_SMALL",
    }
}

/// A pull has read all before a move that goes on: it looks once more a moment later, and is answered then.
fn wait_for_move(core: &Rc<Core>, mut request: Request) {
    let core = Rc::clone(core);
    request.was_held = true;
    runtime::spawn(async move {
        runtime::sleep(MOVE_PAUSE).await;
        pull_again(&core, request);
    });
}
