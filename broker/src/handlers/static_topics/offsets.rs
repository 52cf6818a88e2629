//! Questions about offsets of a logical queue that this broker leads: its parts are asked, here and on other brokers, and their answers put together.

use crate::core::Core;
use crate::handlers::offset;
use crate::handlers::static_topics::{LIMIT, finish, into_frame};
use auth::Principal;
use bytes::{Bytes, BytesMut};
use metadata::error::Error;
use metadata::static_topics::StaticTopic;
use protocol::access::Access;
use protocol::body::route::LogicQueueItem;
use protocol::ext::ExtFields;
use protocol::frame::{Frame, Serialize};
use protocol::header::Header;
use protocol::header::offset::{
    GetEarliestMsgStoretimeRequest, GetEarliestMsgStoretimeResponse, GetMaxOffsetRequest, GetMaxOffsetResponse,
    GetMinOffsetRequest, GetMinOffsetResponse, QueryConsumerOffsetRequest, QueryConsumerOffsetResponse,
    SearchOffsetRequest, SearchOffsetResponse, UpdateConsumerOffsetRequest,
};
use protocol::header_writer::HeaderWriter;
use protocol::model::QueueId;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use protocol::static_topic::part_at;
use runtime::Instant;
use shard::answer::{Answer, Outcome};
use shard::context::PerCore;
use shard::requests::{Call, Origin, Parameters, Request};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

/// A question about offsets of a logical queue that this broker leads.
pub(super) struct Question {
    core: Rc<Core>,
    origin: Origin,
    principal: Principal,
    access: &'static Access,
    arrived: Instant,
    code: Code,
    topic: Arc<StaticTopic>,
    queue: i32,
}

impl Question {
    pub(super) fn new(core: &Rc<Core>, request: &Request, topic: &Arc<StaticTopic>, queue: i32) -> Question {
        Question {
            core: Rc::clone(core),
            origin: request.origin,
            principal: request.principal.clone(),
            access: request.access,
            arrived: request.arrived,
            code: request.code(),
            topic: Arc::clone(topic),
            queue,
        }
    }

    /// The parts whose place in the queue is decided, oldest first.
    fn parts(&self) -> Vec<&LogicQueueItem> {
        let parts = self.topic.mapping.parts(self.queue).unwrap_or_default();
        parts.iter().filter(|part| part.is_decided()).collect()
    }

    pub(super) async fn answer(&self, ext: ExtFields<'_>) -> Outcome {
        match self.code {
            Code::GET_MAX_OFFSET => self.max(GetMaxOffsetRequest::decode(ext)?).await,
            Code::GET_MIN_OFFSET => self.min(&GetMinOffsetRequest::decode(ext)?).await,
            Code::SEARCH_OFFSET_BY_TIMESTAMP => self.search(SearchOffsetRequest::decode(ext)?).await,
            Code::GET_EARLIEST_MSG_STORETIME => self.earliest(GetEarliestMsgStoretimeRequest::decode(ext)?).await,
            Code::QUERY_CONSUMER_OFFSET => self.query_offset(QueryConsumerOffsetRequest::decode(ext)?).await,
            Code::UPDATE_CONSUMER_OFFSET => self.update_offset(UpdateConsumerOffsetRequest::decode(ext)?).await,
            other => Err(Error::NotSupported(other)),
        }
    }

    /// Asks the broker of a part about it, which may be this one.
    async fn ask(&self, part: &LogicQueueItem, code: Code, header: &dyn Header) -> Result<Frame, Error> {
        let topic = &self.topic.mapping.topic;
        let fill = |out: &mut HeaderWriter<'_>| {
            header.encode(out);
            out.put_bool("lo", false);
            out.put("bname", &part.bname);
        };
        if part.bname != self.topic.mapping.bname {
            let place = (&*part.bname, &**topic);
            return self
                .core
                .other_brokers
                .request(place, code, fill, Bytes::new(), LIMIT)
                .await;
        }
        let mut out = BytesMut::new();
        let mut writer = HeaderWriter::request(&mut out, Serialize::Binary, code, 0, 0);
        fill(&mut writer);
        let none = Bytes::new();
        finish(writer, &none)?;
        let request = Request {
            origin: self.origin,
            frame: into_frame(out, &none)?,
            arrived: self.arrived,
            chosen_queue: None,
            logical: None,
            principal: self.principal.clone(),
            access: self.access,
            was_held: false,
        };
        let queue_id = QueueId::from_wire(part.queue_id).unwrap_or(QueueId::ZERO);
        let home = self.core.map.core_of(self.core.map.home(topic, queue_id));
        let answer = self.core.call(home, move |core| answer_here(core, request));
        answer.await.unwrap_or_else(|| Err(Error::stopping()))
    }

    /// The same for questions that have an answer.
    async fn ask_for<A: Header>(&self, part: &LogicQueueItem, header: &dyn Header) -> Result<A, Error> {
        let answer = self.ask(part, self.code, header).await?;
        expect_success(&answer)?;
        Ok(A::decode(answer.ext())?)
    }

    async fn max(&self, header: GetMaxOffsetRequest) -> Outcome {
        let parts = self.parts();
        let last = parts.last().ok_or_else(Error::stopping)?;
        let header = GetMaxOffsetRequest {
            queue_id: last.queue_id,
            ..header
        };
        let found: GetMaxOffsetResponse = self.ask_for(last, &header).await?;
        let offset = last.to_logical(found.offset);
        Ok(Answer::header(GetMaxOffsetResponse { offset }))
    }

    /// The first part that has messages says it.
    async fn min(&self, header: &GetMinOffsetRequest) -> Outcome {
        let parts = self.parts();
        let mut offset = 0;
        for (place, part) in parts.iter().enumerate() {
            let (min, max) = self.bounds(part, &header.topic).await?;
            offset = part.to_logical(min);
            if min < max || place + 1 == parts.len() {
                break;
            }
        }
        Ok(Answer::header(GetMinOffsetResponse { offset }))
    }

    async fn bounds(&self, part: &LogicQueueItem, topic: &str) -> Result<(i64, i64), Error> {
        let (topic, queue_id) = (topic.to_owned(), part.queue_id);
        let header = GetMinOffsetRequest {
            topic: topic.clone(),
            queue_id,
        };
        let answer = self.ask(part, Code::GET_MIN_OFFSET, &header).await?;
        expect_success(&answer)?;
        let min = GetMinOffsetResponse::decode(answer.ext())?.offset;
        let header = GetMaxOffsetRequest {
            topic,
            queue_id,
            committed: true,
        };
        let answer = self.ask(part, Code::GET_MAX_OFFSET, &header).await?;
        expect_success(&answer)?;
        Ok((min, GetMaxOffsetResponse::decode(answer.ext())?.offset))
    }

    /// The first part that has a message of that time says it.
    async fn search(&self, header: SearchOffsetRequest) -> Outcome {
        let parts = self.parts();
        let mut offset = 0;
        for (place, part) in parts.iter().enumerate() {
            let header = SearchOffsetRequest {
                queue_id: part.queue_id,
                ..header.clone()
            };
            let found: SearchOffsetResponse = self.ask_for(part, &header).await?;
            offset = part.to_logical(found.offset);
            if place + 1 == parts.len() || found.offset < self.bounds(part, &header.topic).await?.1 {
                break;
            }
        }
        Ok(Answer::header(SearchOffsetResponse { offset }))
    }

    async fn earliest(&self, header: GetEarliestMsgStoretimeRequest) -> Outcome {
        let mut timestamp = -1;
        for part in self.parts() {
            let header = GetEarliestMsgStoretimeRequest {
                queue_id: part.queue_id,
                ..header.clone()
            };
            timestamp = self
                .ask_for::<GetEarliestMsgStoretimeResponse>(part, &header)
                .await?
                .timestamp;
            if timestamp >= 0 {
                break;
            }
        }
        Ok(Answer::header(GetEarliestMsgStoretimeResponse { timestamp }))
    }

    /// The newest part in which the group has been says it.
    async fn query_offset(&self, header: QueryConsumerOffsetRequest) -> Outcome {
        let parts = self.parts();
        let never_moved = parts.len() == 1;
        for part in parts.into_iter().rev() {
            let header = QueryConsumerOffsetRequest {
                queue_id: part.queue_id,
                set_zero_if_not_found: if never_moved {
                    header.set_zero_if_not_found
                } else {
                    Some(false)
                },
                ..header.clone()
            };
            let answer = self.ask(part, Code::QUERY_CONSUMER_OFFSET, &header).await?;
            if answer.response_code() == ResponseCode::QUERY_NOT_FOUND {
                continue;
            }
            expect_success(&answer)?;
            let offset = part.to_logical(QueryConsumerOffsetResponse::decode(answer.ext())?.offset);
            return Ok(Answer::header(QueryConsumerOffsetResponse { offset }));
        }
        let remark = "Not found, maybe this consumer group boots first";
        Ok(Answer::done().with_code(ResponseCode::QUERY_NOT_FOUND, remark))
    }

    /// Saved where the message is. What later parts say of the group is over then: it has gone back, or they were never read.
    pub(super) async fn update_offset(&self, header: UpdateConsumerOffsetRequest) -> Outcome {
        let parts = self.topic.mapping.parts(self.queue).unwrap_or_default();
        let place = part_at(parts, header.commit_offset).ok_or_else(Error::stopping)?;
        for (later, part) in parts.iter().enumerate().skip(place) {
            let commit_offset = if later == place {
                part.to_physical(header.commit_offset).max(0)
            } else if self.knows_group(part, &header).await? {
                -1
            } else {
                continue;
            };
            let header = UpdateConsumerOffsetRequest {
                queue_id: part.queue_id,
                commit_offset,
                ..header.clone()
            };
            expect_success(&self.ask(part, Code::UPDATE_CONSUMER_OFFSET, &header).await?)?;
        }
        Ok(Answer::done())
    }

    async fn knows_group(&self, part: &LogicQueueItem, header: &UpdateConsumerOffsetRequest) -> Result<bool, Error> {
        let query = QueryConsumerOffsetRequest {
            consumer_group: header.consumer_group.clone(),
            topic: header.topic.clone(),
            queue_id: part.queue_id,
            set_zero_if_not_found: Some(false),
        };
        let answer = self.ask(part, Code::QUERY_CONSUMER_OFFSET, &query).await?;
        Ok(answer.response_code() == ResponseCode::SUCCESS)
    }
}

fn expect_success(answer: &Frame) -> Result<(), Error> {
    if answer.response_code() == ResponseCode::SUCCESS {
        return Ok(());
    }
    let remark = answer.remark().unwrap_or_default();
    Err(Error::System(format!("{}: {remark}", answer.response_code())))
}

/// Answers a question about a queue of this core.
async fn answer_here(core: Rc<Core>, request: Request) -> Result<Frame, Error> {
    let outcome = match request.code() {
        Code::GET_MAX_OFFSET => call(core, request, offset::max).await,
        Code::GET_MIN_OFFSET => call(core, request, offset::min).await,
        Code::SEARCH_OFFSET_BY_TIMESTAMP => call(core, request, offset::search).await,
        Code::GET_EARLIEST_MSG_STORETIME => call(core, request, offset::earliest).await,
        Code::QUERY_CONSUMER_OFFSET => call(core, request, offset::query).await,
        Code::UPDATE_CONSUMER_OFFSET => call(core, request, offset::update).await,
        other => Err(Error::NotSupported(other)),
    };
    outcome?.into_frame()
}

async fn call<P, F>(core: Rc<Core>, request: Request, handler: impl FnOnce(Rc<Core>, Call<P>) -> F) -> Outcome
where
    P: Parameters,
    F: Future<Output = Outcome>,
{
    let parameters = P::read(&request)?;
    handler(core, Call { request, parameters }).await
}
