//! Requests that name a queue of a static topic: they are led to the part of the queue that they are about, here or on another broker, and
//! the answer speaks of the logical queue again.
//!
//! Java's clients from 5.0 on know logical queues; they name the broker in each request, or say `lo=true`. All others see the queues of the
//! brokers as they are, and read and write those. RocketMQ's broker takes every queue id for a logical one.
//!
//! Clients know of a move when they ask for the route again, up to 30 s later. Until then they go where the queue was, and that broker
//! hands over what they ask. RocketMQ's refuses them.

mod offsets;

use crate::core::Core;
use crate::handlers::relay::{self, copy_fields};
use auth::Need;
use bytes::{Bytes, BytesMut};
use metadata::error::Error;
use metadata::static_topics::StaticTopic;
use offsets::Question;
use protocol::access::Action;
use protocol::body::route::LogicQueueItem;
use protocol::frame::{Frame, split_frame};
use protocol::header::Header;
use protocol::header::offset::{GetMaxOffsetRequest, GetMaxOffsetResponse, UpdateConsumerOffsetRequest};
use protocol::header::pull::{PullHeader, PullResponse, pull_flag};
use protocol::header_writer::HeaderWriter;
use protocol::language::Language;
use protocol::model::QueueId;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use protocol::static_topic::part_at;
use shard::admission;
use shard::requests::Request;
use shard::requests::logical_part::{LogicalPart, Read, put_read};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long another broker may take.
const LIMIT: Duration = Duration::from_secs(3);
/// The same for what it may hold.
const HELD_LIMIT: Duration = Duration::from_secs(60);
/// How long a consumer waits that has read all before a move, while the move goes on.
pub(super) const MOVE_PAUSE: Duration = Duration::from_millis(200);
/// A field that counts how often a request was handed over: none goes in circles.
const HOPS: &str = "queueHops";
/// A queue may have been moved on while a broker on the way was down.
const HOPS_MAX: i32 = 4;

/// A request that names a queue of a static topic.
struct Asked {
    topic: Arc<StaticTopic>,
    queue: i32,
    /// The queue is a logical one.
    logical: bool,
}

impl Asked {
    fn of(core: &Core, request: &Request) -> Option<Asked> {
        let field = |name| request.frame.ext().get(name);
        let (topic, queue, broker) = match request.code() {
            Code::SEND_MESSAGE_V2 | Code::SEND_BATCH_MESSAGE => ("b", "e", "n"),
            _ => ("topic", "queueId", "bname"),
        };
        let topic = core.tables.borrow().static_topic(&field(topic)?.to_cow())?;
        let logical = match field("lo") {
            Some(said) => said.to_cow().eq_ignore_ascii_case("true"),
            None => request.frame.language() == Language::Java && field(broker).is_some(),
        };
        Some(Asked {
            topic,
            queue: request.frame.ext().number(queue)?,
            logical,
        })
    }

    fn parts(&self) -> Result<&[LogicQueueItem], Error> {
        self.topic.mapping.parts(self.queue).ok_or_else(|| self.not_here())
    }

    fn not_here(&self) -> Error {
        let mapping = &self.topic.mapping;
        Error::NotLeader(format!(
            "queue {} of static topic {} is not at broker {}; refresh its route",
            self.queue, mapping.topic, mapping.bname
        ))
    }
}

/// Takes a request over if it names a queue of a static topic and cannot be served as any other. To be asked only where there are static
/// topics.
pub(crate) fn take(
    core: &Rc<Core>,
    request: Request,
    action: Option<Action>,
    check: fn(&Core, &Request) -> Result<(), Error>,
) -> Option<Request> {
    let code = request.code();
    let is_send = matches!(
        code,
        Code::SEND_MESSAGE | Code::SEND_MESSAGE_V2 | Code::SEND_BATCH_MESSAGE
    );
    let is_pull = matches!(code, Code::PULL_MESSAGE | Code::LITE_PULL_MESSAGE);
    let is_of_offsets = matches!(
        code,
        Code::QUERY_CONSUMER_OFFSET
            | Code::UPDATE_CONSUMER_OFFSET
            | Code::SEARCH_OFFSET_BY_TIMESTAMP
            | Code::GET_MAX_OFFSET
            | Code::GET_MIN_OFFSET
            | Code::GET_EARLIEST_MSG_STORETIME
    );
    if !is_send && !is_pull && !is_of_offsets {
        return Some(request);
    }
    let Some(asked) = Asked::of(core, &request) else {
        return Some(request);
    };
    let to = request.reply_to();
    // The parts are accessed in the broker's name, so the request is authorized first.
    let need = action.map(|action| Need::Topic(action, &asked.topic.mapping.topic));
    let need = need.filter(|_need| is_send || is_pull);
    let allowed = check(core, &request).and_then(|()| admission::require(core, &request, need.as_slice()));
    let taken = if let Err(error) = allowed {
        Err(error)
    } else if is_send {
        take_send(core, request, &asked)
    } else if !asked.logical {
        return Some(request);
    } else if is_pull {
        take_pull(core, request, &asked)
    } else {
        take_question(core, request, asked)
    };
    taken.unwrap_or_else(|error| {
        core.refuse(&to, &error);
        None
    })
}

/// Whether the queue of a send has been moved away since it was chosen; on the home core of the queue, so that nothing is stored behind its
/// end.
pub(crate) fn has_moved(core: &Core, request: &Request) -> bool {
    let Some(asked) = Asked::of(core, request) else {
        return false;
    };
    let queue = request.chosen_queue.map_or(asked.queue, QueueId::to_wire);
    let own = u32::try_from(queue).ok().and_then(|queue| asked.topic.own(queue));
    own.is_some_and(|own| !own.leads)
}

/// Sends a request on its way again, after its queue has moved.
pub(crate) fn begin_again(core: &Rc<Core>, mut request: Request) {
    request.chosen_queue = None;
    request.logical = None;
    core.reroute(request);
}

fn take_send(core: &Rc<Core>, mut request: Request, asked: &Asked) -> Result<Option<Request>, Error> {
    let mapping = &asked.topic.mapping;
    let queue = match (asked.logical, u32::try_from(asked.queue)) {
        (true, Ok(_)) => asked.queue,
        (false, Ok(queue_id)) => match asked.topic.own(queue_id) {
            Some(own) if own.leads => return Ok(Some(request)),
            Some(moved) => moved.logical_queue,
            // It says that there is no such queue.
            None => return Ok(Some(request)),
        },
        // The client leaves the queue to the broker.
        (_, Err(_negative)) => any_queue(&asked.topic).ok_or_else(|| asked.not_here())?,
    };
    let parts = mapping.parts(queue).ok_or_else(|| asked.not_here())?;
    let place = parts.len() - 1;
    let last = &parts[place];
    if last.bname != mapping.bname {
        hand_over(core, request, last.bname.clone(), queue, LIMIT)?;
        return Ok(None);
    }
    request.chosen_queue = QueueId::from_wire(last.queue_id);
    if asked.logical {
        request.logical = LogicalPart::new(queue, parts, place);
    }
    Ok(Some(request))
}

/// A queue that this broker leads; one that it has led if there is none.
fn any_queue(topic: &StaticTopic) -> Option<i32> {
    let mut queues: Vec<i32> = topic
        .own_queues()
        .filter(|(_queue_id, own)| own.leads)
        .map(|(_queue_id, own)| own.logical_queue)
        .collect();
    if queues.is_empty() {
        queues.extend(topic.mapping.queues().map(|(queue, _parts)| queue));
    }
    let chosen = runtime::rng::random_below(u64::try_from(queues.len()).ok().filter(|&count| count > 0)?);
    queues.get(usize::try_from(chosen).ok()?).copied()
}

/// Has the broker answer that has the queue now.
fn hand_over(core: &Rc<Core>, request: Request, broker: String, queue: i32, limit: Duration) -> Result<(), Error> {
    let hops = request.frame.ext().number::<i32>(HOPS).unwrap_or(0);
    if hops >= HOPS_MAX {
        return Err(Error::NotLeader(format!(
            "the brokers do not agree on who has queue {queue}: it was handed over {hops} times; run remappingStaticTopic again"
        )));
    }
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let (to, code, frame) = (request.reply_to(), request.code(), &request.frame);
        let short = matches!(code, Code::SEND_MESSAGE_V2 | Code::SEND_BATCH_MESSAGE);
        let (topic, queue_id, broker_name) = if short {
            ("b", "e", "n")
        } else {
            ("topic", "queueId", "bname")
        };
        let topic = frame.ext().get(topic).map(|topic| topic.to_cow().into_owned());
        let fill = |header: &mut HeaderWriter<'_>| {
            relay::relay_fields(&request, header, &[queue_id, broker_name, "lo", HOPS]);
            header.put_i64(queue_id, queue.into());
            header.put(broker_name, &broker);
            header.put_bool("lo", true);
            header.put_i64(HOPS, i64::from(hops) + 1);
        };
        let place = (&*broker, topic.as_deref().unwrap_or_default());
        match core
            .other_brokers
            .request(place, code, fill, frame.body().clone(), limit)
            .await
        {
            Ok(answer) => relay::answer_with(&core, &to, &answer),
            Err(error) => core.refuse(&to, &error),
        }
    });
    Ok(())
}

fn take_pull(core: &Rc<Core>, mut request: Request, asked: &Asked) -> Result<Option<Request>, Error> {
    let mapping = &asked.topic.mapping;
    let parts = asked.parts()?;
    let last = parts.len() - 1;
    if parts[last].bname != mapping.bname {
        hand_over(core, request, parts[last].bname.clone(), asked.queue, HELD_LIMIT)?;
        return Ok(None);
    }
    let header = PullHeader::decode(request.frame.ext())?;
    let place = part_at(parts, header.queue_offset).ok_or_else(|| asked.not_here())?;
    let part = &parts[place];
    let mut flags = header.sys_flag;
    let mut commit_offset = header.commit_offset;
    if flags & pull_flag::COMMIT_OFFSET != 0 && commit_offset >= 0 {
        if place == last && part_at(parts, commit_offset) == Some(last) {
            commit_offset = part.to_physical(commit_offset);
        } else {
            flags &= !pull_flag::COMMIT_OFFSET;
            let update = UpdateConsumerOffsetRequest {
                consumer_group: header.consumer_group.to_string(),
                topic: mapping.topic.clone(),
                queue_id: asked.queue,
                commit_offset: header.commit_offset,
            };
            let question = Question::new(core, &request, &asked.topic, asked.queue);
            runtime::spawn(async move {
                if let Err(error) = question.update_offset(update).await {
                    tracing::warn!(%error, "a consumer offset in a static topic is not saved");
                }
            });
        }
    }
    if place != last {
        // Nothing will come there.
        flags &= !pull_flag::SUSPEND;
    }
    let fields = [
        ("queueId", i64::from(part.queue_id)),
        ("queueOffset", part.to_physical(header.queue_offset)),
        ("sysFlag", i64::from(flags)),
        ("commitOffset", commit_offset),
    ];
    let frame = with_numbers(&request.frame, &fields, &part.bname)?;
    drop(header);
    request.logical = LogicalPart::new(asked.queue, parts, place);
    request.frame = frame;
    if part.bname == mapping.bname {
        return Ok(Some(request));
    }
    let (core, part) = (Rc::clone(core), part.clone());
    runtime::spawn(async move {
        if let Err(error) = pull_elsewhere(&core, &request, &part).await {
            core.refuse(&request.reply_to(), &error);
        }
    });
    Ok(None)
}

/// The same request with other numbers, about a queue of that broker.
fn with_numbers(frame: &Frame, fields: &[(&str, i64)], broker: &str) -> Result<Frame, Error> {
    let mut out = BytesMut::new();
    let mut header = HeaderWriter::request(
        &mut out,
        frame.serialize(),
        frame.request_code(),
        frame.opaque(),
        frame.flag(),
    );
    let replaced: Vec<&str> = fields
        .iter()
        .map(|(name, _value)| *name)
        .chain(["lo", "bname"])
        .collect();
    copy_fields(frame, &mut header, &replaced);
    for (name, value) in fields {
        header.put_i64(name, *value);
    }
    header.put_bool("lo", false);
    header.put("bname", broker);
    finish(header, frame.body())?;
    into_frame(out, frame.body())
}

fn finish(header: HeaderWriter<'_>, body: &Bytes) -> Result<(), Error> {
    header
        .finish(body.len())
        .map_err(|error| Error::System(format!("a request cannot be written anew: {error}")))
}

fn into_frame(mut out: BytesMut, body: &Bytes) -> Result<Frame, Error> {
    out.extend_from_slice(body);
    let frame = split_frame(&mut out).ok().flatten();
    frame.ok_or_else(|| Error::System("a request cannot be read again".to_owned()))
}

/// Reads a part that another broker has.
async fn pull_elsewhere(core: &Rc<Core>, request: &Request, part: &LogicQueueItem) -> Result<(), Error> {
    let logical = request.logical.ok_or_else(Error::stopping)?;
    let frame = &request.frame;
    let header = PullHeader::decode(frame.ext())?;
    let (topic, from) = (header.topic.to_string(), header.queue_offset);
    let fill = |out: &mut HeaderWriter<'_>| copy_fields(frame, out, &[]);
    let place = (&*part.bname, &*topic);
    let answer = core
        .other_brokers
        .request(place, Code::PULL_MESSAGE, fill, Bytes::new(), LIMIT)
        .await?;
    let code = answer.response_code();
    let Ok(response) = PullResponse::decode(answer.ext()) else {
        relay::answer_with(core, &request.reply_to(), &answer);
        return Ok(());
    };
    let mut at_end = false;
    if code != ResponseCode::SUCCESS && from >= response.max_offset {
        // What its consumers do not see yet is there nevertheless.
        let question = GetMaxOffsetRequest {
            topic: topic.clone(),
            queue_id: part.queue_id,
            committed: false,
        };
        let fill = |out: &mut HeaderWriter<'_>| {
            question.encode(out);
            out.put_bool("lo", false);
            out.put("bname", &part.bname);
        };
        let answer = core
            .other_brokers
            .request(place, Code::GET_MAX_OFFSET, fill, Bytes::new(), LIMIT)
            .await?;
        at_end = GetMaxOffsetResponse::decode(answer.ext()).is_ok_and(|end| from >= end.offset);
    }
    let read = Read {
        code,
        next: response.next_begin_offset,
        min: response.min_offset,
        max: response.max_offset,
    };
    let read = logical.read(read, at_end);
    if at_end && logical.is_moving() {
        runtime::sleep(MOVE_PAUSE).await;
    }
    let fill = |out: &mut HeaderWriter<'_>| {
        out.put_i64("suggestWhichBrokerId", 0);
        put_read(out, &read, Some(&logical));
        if let Some(remark) = answer.remark() {
            out.set_remark(&remark);
        }
    };
    core.reply(&request.reply_to(), read.code, fill, vec![answer.body().clone()]);
    Ok(())
}

fn take_question(core: &Rc<Core>, request: Request, asked: Asked) -> Result<Option<Request>, Error> {
    let parts = asked.parts()?;
    if let Some(last) = parts.last()
        && last.bname != asked.topic.mapping.bname
    {
        hand_over(core, request, last.bname.clone(), asked.queue, LIMIT)?;
        return Ok(None);
    }
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let to = request.reply_to();
        let question = Question::new(&core, &request, &asked.topic, asked.queue);
        match question.answer(request.frame.ext()).await {
            Ok(answer) => answer.send(&core, &to),
            Err(error) => core.refuse(&to, &error),
        }
    });
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(place: usize) -> LogicalPart {
        let parts = [
            LogicQueueItem::new(0, "a", 3, 0),
            LogicQueueItem::new(1, "b", 0, 101),
            LogicQueueItem::new(2, "a", 4, -1),
        ];
        LogicalPart::new(7, &parts, place).unwrap()
    }

    fn read(code: ResponseCode, next: i64) -> Read {
        Read {
            code,
            next,
            min: 0,
            max: 100,
        }
    }

    #[test]
    fn a_reader_at_the_end_of_a_part_goes_on_in_the_next() {
        let told = part(0).read(read(ResponseCode::PULL_NOT_FOUND, 100), true);
        assert_eq!((told.code, told.next), (ResponseCode::PULL_RETRY_IMMEDIATELY, 101));
        let told = part(0).read(read(ResponseCode::SUCCESS, 40), false);
        assert_eq!((told.code, told.next, told.max), (ResponseCode::SUCCESS, 40, 101));
    }

    #[test]
    fn a_reader_waits_while_it_is_not_decided_where_the_queue_goes_on() {
        let moving = part(1);
        assert!(moving.is_moving());
        let told = moving.read(read(ResponseCode::PULL_OFFSET_MOVED, 100), true);
        assert_eq!(
            (told.code, told.next, told.min),
            (ResponseCode::PULL_NOT_FOUND, 201, 101)
        );
    }
}
