//! Pull consumption and consumer offsets.

use crate::core::{Client, no_response};
use crate::error::Error;
use crate::message::ReceivedMessage;
use crate::route::RouteQueue;
use bytes::Bytes;
use protocol::body::subscription;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::offset::{
    GetEarliestMsgStoretimeRequest, GetEarliestMsgStoretimeResponse, GetMaxOffsetRequest, GetMaxOffsetResponse,
    GetMinOffsetRequest, GetMinOffsetResponse, QueryConsumerOffsetRequest, QueryConsumerOffsetResponse,
    SearchOffsetRequest, SearchOffsetResponse, UpdateConsumerOffsetRequest,
};
use protocol::header::pull::{PullHeader, PullResponse, pull_flag};
use protocol::message::properties::names;
use protocol::message::record::{RecordError, RecordView, Records};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Invocation, RequestError};
use runtime::collections::{HashMap, hash_map};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Added to the long-polling timeout of a pull or pop to get the request timeout.
pub(crate) const HOLD_MARGIN: Duration = Duration::from_secs(10);

/// The outcome of a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStatus {
    /// Messages were found.
    Found,
    /// There are no new messages.
    NoNewMessage,
    /// There are new messages, but none matches the filter.
    NoMatchedMessage,
    /// The offset is outside the queue's range.
    OffsetIllegal,
}

/// The result of a pull.
#[derive(Clone, Debug)]
pub struct PullResult {
    pub status: PullStatus,
    /// The offset for the next pull.
    pub next_begin_offset: i64,
    /// The queue's minimum offset.
    pub min_offset: i64,
    /// The queue's maximum offset.
    pub max_offset: i64,
    /// The broker ID suggested for the next pull.
    pub suggested_broker_id: i64,
    /// The concatenated records.
    pub records: Bytes,
}

impl PullResult {
    /// Iterates over the records without copying them.
    pub fn views(&self) -> impl Iterator<Item = Result<RecordView<'_>, RecordError>> {
        Records::new(&self.records)
    }

    /// Decodes the messages.
    ///
    /// # Errors
    /// The error of the first invalid record.
    pub fn messages(&self) -> Result<Vec<ReceivedMessage>, RecordError> {
        self.views()
            .map(|record| record.map(|record| ReceivedMessage::new(&record, &self.records)))
            .collect()
    }

    /// Drops messages whose tag does not match the expression. Brokers compare only tag hashes, so they can return
    /// false positives.
    fn retain_tags(&mut self, expression: &str) {
        if subscription::matches_all(expression) {
            return;
        }
        let wanted: Vec<&str> = subscription::tags(expression).into_iter().flatten().collect();
        let matches = |record: &RecordView<'_>| record.property(names::TAGS).is_some_and(|tag| wanted.contains(&tag));
        // Invalid records stay, so that the caller sees their error.
        let Ok(all) = self.views().collect::<Result<Vec<_>, _>>() else {
            return;
        };
        if wanted.is_empty() || all.iter().all(matches) {
            return;
        }
        let kept: Vec<&[u8]> = all.into_iter().filter(matches).map(|record| record.bytes).collect();
        self.records = kept.concat().into();
        if self.records.is_empty() {
            self.status = PullStatus::NoMatchedMessage;
        }
    }
}

/// Options of a pull request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullOptions {
    /// Maximum number of messages.
    pub max: i32,
    /// Long-polling timeout. Zero disables long polling.
    pub hold: Duration,
    /// Tag expression: `*`, or `A || B`.
    pub tags: String,
    /// An SQL92 expression over message properties. Overrides `tags`.
    pub sql: Option<String>,
    /// A consumer offset to commit with this pull.
    pub commit: Option<i64>,
}

impl Default for PullOptions {
    fn default() -> PullOptions {
        PullOptions {
            max: 32,
            hold: Duration::ZERO,
            tags: "*".to_owned(),
            sql: None,
            commit: None,
        }
    }
}

/// Pulls messages for one consumer group.
#[derive(Clone, Debug)]
pub struct PullConsumer {
    client: Client,
    group: Rc<str>,
    /// The broker ID suggested for the next pull of each queue.
    suggested: Rc<RefCell<HashMap<RouteQueue, i64>>>,
}

impl PullConsumer {
    #[must_use]
    pub fn new(client: &Client, group: &str) -> PullConsumer {
        PullConsumer {
            client: client.clone(),
            group: group.into(),
            suggested: Rc::new(RefCell::new(hash_map())),
        }
    }

    /// Returns the readable queues of a topic.
    ///
    /// # Errors
    /// Same as [`Client::fresh_route`].
    pub async fn queues(&self, topic: &str) -> Result<Vec<RouteQueue>, Error> {
        Ok(self.client.route(topic).await?.read_queues.clone())
    }

    /// Pulls messages starting at a queue offset.
    ///
    /// # Errors
    /// The broker did not respond, or rejected the request. An empty pull is not an error.
    pub async fn pull(&self, queue: &RouteQueue, offset: i64, options: &PullOptions) -> Result<PullResult, Error> {
        let wanted = self.suggested.borrow().get(queue).copied().unwrap_or(0);
        let address = self.address(queue, wanted).await?;
        let request = RequestCode::PULL_MESSAGE;
        let header = self.header(queue, offset, options);
        let limit = self.client.request_limit().max(options.hold + HOLD_MARGIN);
        let response = self
            .client
            .rpc()
            .invoke(&address, request, |writer| header.encode(writer), Bytes::new(), limit)
            .await;
        let response = response.map_err(|error| no_response(request, &address, error))?;
        let mut result = PullConsumer::result(&address, response)?;
        if options.sql.is_none() {
            result.retain_tags(&options.tags);
        }
        if result.suggested_broker_id != wanted {
            self.suggested
                .borrow_mut()
                .insert(queue.clone(), result.suggested_broker_id);
        }
        Ok(result)
    }

    /// Starts a pull on a connection and returns the pending response. Decode it with [`PullConsumer::result`].
    ///
    /// # Errors
    /// The connection is closed or has too many in-flight requests.
    pub fn start_pull(
        &self,
        connection: &Rc<Connection>,
        queue: &RouteQueue,
        offset: i64,
        options: &PullOptions,
    ) -> Result<Invocation, RequestError> {
        let header = self.header(queue, offset, options);
        connection.request(RequestCode::PULL_MESSAGE, |writer| header.encode(writer), Bytes::new())
    }

    /// Decodes a pull response.
    ///
    /// # Errors
    /// [`Error::Refused`] and [`Error::BadHeader`].
    pub fn result(address: &str, response: Frame) -> Result<PullResult, Error> {
        let request = RequestCode::PULL_MESSAGE;
        let status = match response.response_code() {
            ResponseCode::SUCCESS => PullStatus::Found,
            ResponseCode::PULL_NOT_FOUND => PullStatus::NoNewMessage,
            ResponseCode::PULL_RETRY_IMMEDIATELY => PullStatus::NoMatchedMessage,
            ResponseCode::PULL_OFFSET_MOVED => PullStatus::OffsetIllegal,
            _ => return Err(Error::refused(request, address, &response)),
        };
        let fields = PullResponse::decode(response.ext()).map_err(|error| Error::BadHeader {
            request,
            address: address.to_owned(),
            error,
        })?;
        Ok(PullResult {
            status,
            next_begin_offset: fields.next_begin_offset,
            min_offset: fields.min_offset,
            max_offset: fields.max_offset,
            suggested_broker_id: fields.suggest_which_broker_id,
            records: if status == PullStatus::Found {
                response.into_body()
            } else {
                Bytes::new()
            },
        })
    }

    fn header<'a>(&'a self, queue: &'a RouteQueue, offset: i64, options: &'a PullOptions) -> PullHeader<'a> {
        let hold = if options.hold.is_zero() { 0 } else { pull_flag::SUSPEND };
        let commit = if options.commit.is_some() {
            pull_flag::COMMIT_OFFSET
        } else {
            0
        };
        let (expression, expression_type) = match &options.sql {
            Some(expression) => (expression, subscription::SQL92),
            None => (&options.tags, subscription::TAG),
        };
        PullHeader {
            consumer_group: (&*self.group).into(),
            topic: (&*queue.topic).into(),
            queue_id: queue.queue_id,
            queue_offset: offset,
            max_msg_nums: options.max,
            sys_flag: pull_flag::SUBSCRIPTION | hold | commit,
            commit_offset: options.commit.unwrap_or(0),
            suspend_timeout_millis: i64::try_from(options.hold.as_millis()).unwrap_or(i64::MAX),
            subscription: Some(protocol::ext::ExtText::Plain(expression)),
            sub_version: 0,
            expression_type: Some(expression_type.into()),
            max_msg_bytes: None,
            request_source: None,
            proxy_forward_client_id: None,
            lite_topic: None,
            broker_name: (!self.client.is_static(&queue.topic)).then(|| (&*queue.broker_name).into()),
        }
    }

    /// Returns the minimum offset of a queue.
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn min_offset(&self, queue: &RouteQueue) -> Result<i64, Error> {
        let header = GetMinOffsetRequest {
            topic: queue.topic.to_string(),
            queue_id: queue.queue_id,
        };
        let response: GetMinOffsetResponse = self.invoke(queue, RequestCode::GET_MIN_OFFSET, &header).await?;
        Ok(response.offset)
    }

    /// Returns the maximum offset of a queue, which is the offset of the next message.
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn max_offset(&self, queue: &RouteQueue) -> Result<i64, Error> {
        let (topic, queue_id) = (queue.topic.to_string(), queue.queue_id);
        let header = GetMaxOffsetRequest {
            topic,
            queue_id,
            committed: true,
        };
        let response: GetMaxOffsetResponse = self.invoke(queue, RequestCode::GET_MAX_OFFSET, &header).await?;
        Ok(response.offset)
    }

    /// Returns the offset of the first message stored at or after `timestamp` (milliseconds since 1970).
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn search_offset(&self, queue: &RouteQueue, timestamp: i64) -> Result<i64, Error> {
        let header = SearchOffsetRequest {
            topic: queue.topic.to_string(),
            lite_topic: None,
            queue_id: queue.queue_id,
            timestamp,
            boundary_type: None,
        };
        let response: SearchOffsetResponse = self
            .invoke(queue, RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &header)
            .await?;
        Ok(response.offset)
    }

    /// Returns the store time of a queue's first message in milliseconds since 1970, or a negative value if it is
    /// empty.
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn earliest_store_time(&self, queue: &RouteQueue) -> Result<i64, Error> {
        let header = GetEarliestMsgStoretimeRequest {
            topic: queue.topic.to_string(),
            queue_id: queue.queue_id,
        };
        let request = RequestCode::GET_EARLIEST_MSG_STORETIME;
        let response: GetEarliestMsgStoretimeResponse = self.invoke(queue, request, &header).await?;
        Ok(response.timestamp)
    }

    /// Returns the group's consumer offset for a queue, or `None` if the broker has none.
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn committed_offset(&self, queue: &RouteQueue) -> Result<Option<i64>, Error> {
        let header = QueryConsumerOffsetRequest {
            consumer_group: self.group.to_string(),
            topic: queue.topic.to_string(),
            queue_id: queue.queue_id,
            set_zero_if_not_found: Some(false),
        };
        let result = self.invoke(queue, RequestCode::QUERY_CONSUMER_OFFSET, &header).await;
        match result {
            Ok(QueryConsumerOffsetResponse { offset }) => Ok(Some(offset)),
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Commits the group's consumer offset for a queue.
    ///
    /// # Errors
    /// Same as [`Client::invoke`].
    pub async fn commit_offset(&self, queue: &RouteQueue, offset: i64) -> Result<(), Error> {
        let header = UpdateConsumerOffsetRequest {
            consumer_group: self.group.to_string(),
            topic: queue.topic.to_string(),
            queue_id: queue.queue_id,
            commit_offset: offset,
        };
        let address = self.address(queue, 0).await?;
        let (request, limit) = (RequestCode::UPDATE_CONSUMER_OFFSET, self.client.request_limit());
        let write = |writer: &mut protocol::header_writer::HeaderWriter<'_>| {
            header.encode(writer);
            // For a static topic, the name would make the broker read the queue ID as a logical one.
            if !self.client.is_static(&queue.topic) {
                writer.put("bname", &queue.broker_name);
            }
        };
        let response = self
            .client
            .rpc()
            .invoke(&address, request, write, Bytes::new(), limit)
            .await;
        let response = response.map_err(|error| no_response(request, &address, error))?;
        match response.response_code() {
            ResponseCode::SUCCESS => Ok(()),
            _ => Err(Error::refused(request, &address, &response)),
        }
    }

    async fn invoke<A: Header>(
        &self,
        queue: &RouteQueue,
        request: RequestCode,
        header: &dyn Header,
    ) -> Result<A, Error> {
        let address = self.address(queue, 0).await?;
        self.client.invoke_for_header(&address, request, header).await
    }

    async fn address(&self, queue: &RouteQueue, broker_id: i64) -> Result<String, Error> {
        // An LMQ has no route, but every broker has a topic with its own name.
        let is_lmq = queue.topic.starts_with(protocol::model::names::LMQ_PREFIX);
        let route = self
            .client
            .route(if is_lmq { &queue.broker_name } else { &queue.topic })
            .await?;
        let address = route.address(&queue.broker_name, broker_id).map(str::to_owned);
        address.ok_or_else(|| Error::NoBroker {
            broker_name: queue.broker_name.to_string(),
        })
    }
}
