//! The clients' connection to the cluster, and the state that they share with the operator.

use super::ledger::{self, Id, Kind, Ledger};
use super::machines::BROKER_NAME;
use super::topics::{Group, LMQ, STATIC};
use bytes::Bytes;
use client::{Admin, Client, Decision, Producer, PullConsumer, PullResult, ReceivedMessage};
use protocol::ext::ExtFields;
use protocol::frame::Frame;
use protocol::header::offset::{GetMinOffsetRequest, GetMinOffsetResponse};
use protocol::header::pull::{PullHeader, pull_flag};
use protocol::header::topic::DeleteTopicRequest;
use protocol::header::transaction::CheckTransactionStateRequest;
use protocol::header::{Header, HeaderError};
use protocol::header_writer::HeaderWriter;
use protocol::message::record::RecordView;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Handler};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

pub(super) const PRODUCER_GROUP: &str = "producers";
pub(super) const REQUEST_LIMIT: Duration = Duration::from_secs(1);

/// Shared by all client tasks. It belongs to the client node and must be dropped there.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) client: Client,
    pub(super) producer: Producer,
    pub(super) ledger: Rc<RefCell<Ledger>>,
    pub(super) shared: Rc<Shared>,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The master according to the last route; it is kept until a request fails.
    master: RefCell<Option<String>>,
    /// The addresses of all brokers, for clients with a stale route.
    pub(super) members: RefCell<Vec<String>>,
    /// The workload has ended.
    pub(super) stopping: Cell<bool>,
    /// Producers now decide their undecided transactions.
    pub(super) deciding: Cell<bool>,
    /// The group's retry policy replaces the delay level of a send-back.
    pub(super) enforces_retries: Cell<bool>,
    /// The group that must receive no message.
    pub(super) paused: Cell<Option<Group>>,
}

impl Link {
    pub(super) fn new(name_servers: &str, ledger: &Rc<RefCell<Ledger>>) -> Link {
        let shared = Rc::<Shared>::default();
        let checks = TransactionChecks {
            producer: Producer::new(
                &Client::new(name_servers).expect("the name server addresses are valid"),
                PRODUCER_GROUP,
            ),
            ledger: Rc::clone(ledger),
            shared: Rc::clone(&shared),
        };
        let client = Client::with_handler(name_servers, Rc::new(checks)).expect("the name server addresses are valid");
        client.set_request_limit(REQUEST_LIMIT);
        Link {
            producer: Producer::new(&client, PRODUCER_GROUP),
            client,
            ledger: Rc::clone(ledger),
            shared,
        }
    }

    pub(super) fn admin(&self) -> Admin {
        Admin::new(&self.client)
    }

    pub(super) async fn master(&self) -> Option<String> {
        let known = self.shared.master.borrow().clone();
        if known.is_some() {
            return known;
        }
        let cluster = self.admin().cluster_info().await.ok()?;
        let master = cluster
            .broker_addr_table
            .get(BROKER_NAME)?
            .broker_addrs
            .get(&0)
            .cloned();
        self.set_master(master.clone());
        master
    }

    pub(super) fn set_master(&self, master: Option<String>) {
        self.shared.master.replace(master);
    }

    /// The value of a response; after a failure the route is looked up again.
    pub(super) fn accept<T>(&self, address: &str, response: Result<T, client::Error>) -> Option<T> {
        let error = match response {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        tracing::info!(%error, "request failed");
        if matches!(error, client::Error::NoAnswer { .. }) {
            // The connection may be half open.
            self.client.rpc().disconnect(address);
        }
        self.set_master(None);
        None
    }

    /// Pulls from a queue offset; the broker may hold the request for `hold`. The messages have logical places.
    pub(super) async fn pull(
        &self,
        address: &str,
        (group, topic): (&str, &str),
        (queue_id, queue_offset): ledger::Place,
        hold: Duration,
    ) -> Option<(PullResult, Vec<ReceivedMessage>)> {
        let header = PullHeader {
            consumer_group: group.into(),
            topic: topic.into(),
            queue_id,
            queue_offset,
            max_msg_nums: 32,
            sys_flag: pull_flag::SUBSCRIPTION | if hold.is_zero() { 0 } else { pull_flag::SUSPEND },
            commit_offset: 0,
            suspend_timeout_millis: i64::try_from(hold.as_millis()).unwrap_or(i64::MAX),
            subscription: Some(protocol::ext::ExtText::Plain("*")),
            sub_version: 0,
            expression_type: Some("TAG".into()),
            max_msg_bytes: None,
            request_source: None,
            proxy_forward_client_id: None,
            lite_topic: None,
            broker_name: None,
        };
        let (request, rpc) = (RequestCode::PULL_MESSAGE, self.client.rpc());
        let response = rpc.invoke(
            address,
            request,
            |out| {
                header.encode(out);
                out.put_bool("lo", true);
            },
            Bytes::new(),
            REQUEST_LIMIT + hold,
        );
        let response = response.await.map_err(|error| client::Error::NoAnswer {
            request,
            address: address.to_owned(),
            error,
        });
        let frame = self.accept(address, response)?;
        let delta: i64 = frame.ext().number("offsetDelta").unwrap_or(0);
        let pulled = self.accept(address, PullConsumer::result(address, frame))?;
        let (min, next, max) = (pulled.min_offset, pulled.next_begin_offset, pulled.max_offset);
        tracing::info!(address, topic, queue_id, queue_offset, min, next, max, "pulled");
        let mut messages = pulled.messages().ok()?;
        for message in &mut messages {
            if topic == STATIC.name {
                (message.queue_id, message.queue_offset) = (queue_id, message.queue_offset + delta);
            }
            if delta > 0 {
                runtime::mark::hit("moved static queue pulled");
            } else if topic == LMQ.name {
                runtime::mark::hit("LMQ pulled");
            }
        }
        Some((pulled, messages))
    }

    pub(super) async fn delete_topic(&self, master: &str, topic: &str) -> Result<(), client::Error> {
        let header = DeleteTopicRequest {
            topic: topic.to_owned(),
        };
        let code = RequestCode::DELETE_TOPIC_IN_BROKER;
        self.client.invoke(master, code, &header, Bytes::new()).await.map(drop)
    }

    pub(super) async fn min_offset(&self, address: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let header = GetMinOffsetRequest {
            topic: topic.to_owned(),
            queue_id,
        };
        let response = self
            .client
            .invoke_for_header(address, RequestCode::GET_MIN_OFFSET, &Logical(header))
            .await;
        // A slave that has yet to receive its tables reports no deletion. The digest compares the tables.
        if matches!(&response, Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST)) {
            return Some(0);
        }
        self.accept(address, response)
            .map(|response: GetMinOffsetResponse| response.offset)
    }

    /// Records a delivery and returns the message's id.
    pub(super) fn receive(&self, stream: usize, message: &ReceivedMessage) -> Option<Id> {
        let mut ledger = self.ledger.borrow_mut();
        let place = (message.queue_id, message.queue_offset);
        let id = ledger::id_of(&message.body).filter(|id| *id < ledger.origins.len());
        tracing::info!(id, topic = message.topic, ?place, "delivered");
        match id {
            Some(id) => ledger.deliver(stream, id, place, runtime::Instant::now()),
            None => ledger
                .violations
                .push(format!("corrupt body: {} {place:?}", message.topic)),
        }
        id
    }
}

/// A request for the logical queue, if its topic is static.
pub(super) struct Logical<H>(pub(super) H);

impl<H: Header> Header for Logical<H> {
    fn decode(ext: ExtFields<'_>) -> Result<Self, HeaderError> {
        H::decode(ext).map(Logical)
    }

    fn encode(&self, writer: &mut HeaderWriter<'_>) {
        self.0.encode(writer);
        writer.put_bool("lo", true);
    }
}

/// Responds to the brokers' transaction checks.
struct TransactionChecks {
    producer: Producer,
    ledger: Rc<RefCell<Ledger>>,
    shared: Rc<Shared>,
}

impl TransactionChecks {
    fn decision(&self, request: &Frame) -> Option<Decision> {
        let id = ledger::id_of(RecordView::decode(request.body()).ok()?.body)?;
        let ledger = self.ledger.borrow();
        match ledger.streams[*ledger.origins.get(id)?].messages[&id].kind {
            Kind::Transaction { undecided: true, .. } if !self.shared.deciding.get() => None,
            Kind::Transaction { commits: true, .. } => Some(Decision::Commit),
            _ => Some(Decision::Rollback),
        }
    }
}

impl Handler for TransactionChecks {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        if !request.is_oneway() {
            connection.finish_request();
        }
        if request.request_code() == RequestCode::CHECK_TRANSACTION_STATE
            && let Some(decision) = self.decision(&request)
            && let Ok(check) = CheckTransactionStateRequest::decode(request.ext())
        {
            tracing::info!(offset = check.tran_state_table_offset, ?decision, "transaction check");
            let end = self.producer.answer_to(check, decision);
            // The broker repeats the check if this is lost.
            let _sent = connection.notify(RequestCode::END_TRANSACTION, |out| end.encode(out), Bytes::new());
        }
    }
}
