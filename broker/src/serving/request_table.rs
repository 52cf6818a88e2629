//! One row for every request that the broker serves: its required permission, home core, behaviour on a slave, and
//! handler. This table is the only source for dispatch, authorization and docs/reference/broker-requests.md.
//!
//! The proxy and the handlers cannot import this table. What they must also know about a code is declared with the code,
//! in [`Code::kind`] and [`Code::queue_fields`], and a row takes it from there.

use crate::core::Core;
use crate::core::listings::Listing;
use crate::handlers::permitted::{self, Alternative};
use crate::handlers::unblock::unblock;
use crate::handlers::{
    access, admin, assignment, backlog, bucket_takeover, clients, cold_reads, connections, delete_lists, drain, epochs,
    expiry, group, ha, handover, lite_info, lock, offset, progress, pull, query, quotas, rate_history, reply, reset,
    send, send_back, story, timer, topic, transaction,
};
use crate::serving::admission::audit;
use delivery::pop::requests as pop;
use metadata::error::Error;
use protocol::access::Access::{self, Cluster, Group, GroupIfNamed, Groups, InBody, Topic, TopicAndGroup, Topics};
use protocol::access::Action::{self, Create, Delete, Get, List, Pub, Sub, SubOrGet, SubOrUpdate, Update};
use protocol::header::lite::PopLiteMessageRequest;
use protocol::header::pop::{NotificationRequest, PopMessageRequest};
use protocol::request_code::{RequestCode as Code, RequestKind};
use protocol::response_code::ResponseCode;
use remoting::access::AuditedChange;
use shard::admission;
use shard::context::work::{TASK_BYTES, Work};
use shard::control::Control;
use shard::requests::{Call, Parameters, ReplyTo, Request};
use shard::response::Outcome;
use std::fmt::Write as _;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

/// The core on which a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// The core that owns the queue identified by these topic and queue ID header fields.
    Queue(&'static str, &'static str),
    /// The core that owns the queue identified by the `topic` and `queueId` fields. A request for any queue runs on a
    /// core that the topic and the consumer group determine.
    AnyQueue,
    /// The core that owns the topic's first queue. The value names the header field that holds the topic.
    FirstQueue(&'static str),
    /// The core that received the request.
    Here,
    /// The core that owns the record. The value names the header field that holds its physical offset.
    Record(&'static str),
    /// Core 0, which has the control tables.
    Control,
}

/// What a slave does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnSlave {
    Served,
    /// The request changes replicated state, and its handler never runs on a slave. Forwarded in controller mode or if
    /// its home is [`Home::Control`], and otherwise rejected.
    MastersOnly,
    /// The request stores a message, or ends a transaction. Forwarded in controller mode. Otherwise its handler rejects it.
    Writes,
    /// The request changes queue locks, which only controller mode replicates. Forwarded in that mode, and otherwise
    /// served.
    Locks,
    /// The request concerns its receiver's role as master, so it is never forwarded. Its handler rejects it.
    Rejected,
}

/// How the broker serves one request code.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub code: Code,
    pub(crate) kind: RequestKind,
    /// The permission that the sender needs.
    pub access: Access,
    /// Admits some senders who lack that permission.
    alternative: Option<Alternative>,
    pub home: Home,
    pub(crate) on_slave: OnSlave,
    /// The request may be held for long polling. It does not count against its connection's limit of in-flight requests
    /// and, as in RocketMQ, the VIP channel (listenPort - 2) does not serve it.
    pub held: bool,
    /// The handler reserves memory as a pull or pop does.
    pub(crate) polls: bool,
    /// The handler creates the group in `consumerGroup`, and cannot wait for its lookup in the cluster. A pull starts
    /// the lookup itself, which spares all others a second search of their header.
    pub(crate) creates_group: bool,
    /// Only tools send this request. Their reads are not checked after a loss.
    pub(crate) marks_tool: bool,
    /// Set if the handler needs much more memory than its request, and must wait for its turn.
    listing: Option<Listing>,
    /// The memory of what the handler's future owns while it waits.
    task_bytes: usize,
    /// Decodes, authorizes and handles the request on its home core.
    pub(crate) serve: Serve,
    /// Decodes and authorizes the request without handling it. Runs before the broker forwards the request with its own
    /// credentials.
    pub(crate) check: Check,
}

type Serve = fn(&Rc<Core>, Request);
type Check = fn(&Core, &Request) -> Result<(), Error>;

const fn row(code: Code, access: Access, home: Home, (serve, check): (Serve, Check)) -> Row {
    Row {
        code,
        kind: code.kind(),
        access,
        alternative: None,
        home,
        on_slave: OnSlave::Served,
        held: code.kind().is_long_poll(),
        polls: code.kind().is_long_poll(),
        creates_group: matches!(code.kind(), RequestKind::Pop | RequestKind::LitePop),
        marks_tool: false,
        listing: None,
        task_bytes: TASK_BYTES,
        serve,
        check,
    }
}

/// The row of a request with the header of a send.
const fn send_row(code: Code, handler: (Serve, Check)) -> Row {
    let fields = code.queue_fields();
    let home = Home::Queue(fields.topic, fields.queue_id);
    row(code, Topic(Pub, fields.topic), home, handler).on_slave(OnSlave::Writes)
}

impl Row {
    /// The action for which the sender needs permission.
    #[must_use]
    pub fn action(&self) -> Option<Action> {
        match self.access {
            Access::Open => None,
            Topic(action, _) | Group(action, _) | GroupIfNamed(action, _) | TopicAndGroup(action, _, _) => Some(action),
            InBody(action) | Topics(action) | Groups(action) | Cluster(action) => Some(action),
        }
    }

    /// Whether the request is authorized against the topic of the record at its physical offset. The topic in the
    /// header is ignored, because older clients omit it.
    #[must_use]
    pub fn is_authorized_by_record(&self) -> bool {
        matches!((self.home, self.access), (Home::Record(_), Topic(..)))
    }

    /// Whether a slave forwards the request to its master. `has_controllers` is true in controller mode.
    pub(crate) fn is_forwarded(&self, has_controllers: bool) -> bool {
        match self.on_slave {
            OnSlave::Served | OnSlave::Rejected => false,
            // Admin tools send changes of the control tables to every broker in a cluster.
            OnSlave::MastersOnly => has_controllers || self.home == Home::Control,
            OnSlave::Writes | OnSlave::Locks => has_controllers,
        }
    }

    /// Whether the request is served without the permission in `access`.
    ///
    /// # Errors
    /// The sender lacks both that permission and the narrower one of the alternative, which the error names.
    pub(crate) fn admits_otherwise(&self, core: &Core, request: &Request) -> Result<bool, Error> {
        let alternative = self.alternative.filter(|_one| core.settings().guard.authorization);
        match alternative.and_then(|alternative| (alternative.check)(core, request)) {
            None => Ok(false),
            Some(Ok(())) => Ok(true),
            Some(Err(narrower)) => admission::decide(core, request, |guard, acl| {
                let usual = guard.authorize(acl, &request.principal, self.access, &request.frame);
                usual.map(|()| false).map_err(|_wider| narrower)
            }),
        }
    }

    const fn or(self, alternative: Alternative) -> Row {
        Row {
            alternative: Some(alternative),
            ..self
        }
    }

    const fn on_slave(self, on_slave: OnSlave) -> Row {
        Row { on_slave, ..self }
    }

    const fn masters_only(self) -> Row {
        self.on_slave(OnSlave::MastersOnly)
    }

    const fn polls(self) -> Row {
        Row { polls: true, ..self }
    }

    const fn creates_group(self) -> Row {
        Row {
            creates_group: true,
            ..self
        }
    }

    const fn marks_tool(self) -> Row {
        Row {
            marks_tool: true,
            ..self
        }
    }

    /// For a handler that holds about as much as an index page or a small record.
    const fn reads(self) -> Row {
        Row {
            task_bytes: 4 * TASK_BYTES,
            ..self
        }
    }

    const fn lists(self, listing: Listing) -> Row {
        Row {
            listing: Some(listing),
            ..self
        }
    }
}

/// Wraps an async handler.
macro_rules! task {
    ($handler:expr) => {
        (
            |core, request| run(core, request, $handler),
            |core, request| check_for(core, request, $handler),
        )
    };
}

/// Like `task!`, but for pop handlers.
macro_rules! pop_task {
    ($handler:path) => {
        task!(|core: Rc<Core>, call| $handler(Rc::clone(&core.delivery.pops), call))
    };
}

/// Wraps an async handler that uses the control tables.
macro_rules! control {
    ($handler:path) => {
        control!($handler, $handler)
    };
    ($handler:path, $wrapped:expr) => {
        (
            |core, request| {
                let control = core.control().expect("Home::Control requests run on the control core");
                let control = Rc::clone(control);
                run(core, request, |core, call| ($wrapped)(core, control, call))
            },
            |core, request| check_for_control(core, request, $handler),
        )
    };
}

/// Wraps a handler that changes the control tables, and waits until the change is committed and replicated.
macro_rules! change {
    ($handler:path) => {
        change!($handler, check_writable)
    };
    ($handler:path, $check:ident) => {
        control!($handler, |core: Rc<Core>, control: Rc<Control>, call| async move {
            control.$check()?;
            let was_master = !control.store.is_slave();
            let response = $handler(Rc::clone(&core), Rc::clone(&control), call).await?;
            control.await_committed().await?;
            if was_master {
                control.store.await_change_replicated().await?;
            }
            Ok(response)
        })
    };
}

const SEND: (Serve, Check) = (send::serve, send::check);
const REPLY: (Serve, Check) = (reply::serve, send::check);
const PULL: (Serve, Check) = (pull::pull, pull::check);
const POP: (Serve, Check) = (
    |core, request| pop::pop(&core.delivery.pops, request),
    check::<PopMessageRequest>,
);
const POP_LITE: (Serve, Check) = (
    |core, request| pop::lite::pop(&core.delivery.pops, request),
    check::<PopLiteMessageRequest>,
);
const NOTIFY: (Serve, Check) = (
    |core, request| pop::notify(&core.delivery.pops, request),
    check::<NotificationRequest>,
);

const QUEUE: Home = Home::Queue("topic", "queueId");
const CONTROL: Home = Home::Control;

/// All served requests, sorted by code.
#[rustfmt::skip]
pub const REQUESTS: &[Row] = &[
    send_row(Code::SEND_MESSAGE, SEND),
    row(Code::PULL_MESSAGE, TopicAndGroup(Sub, "topic", "consumerGroup"), QUEUE, PULL),
    row(Code::QUERY_MESSAGE, Topic(SubOrGet, "topic"), CONTROL, task!(query::query)).reads(),
    row(Code::QUERY_CONSUMER_OFFSET, TopicAndGroup(SubOrGet, "topic", "consumerGroup"), QUEUE, task!(offset::query)).or(permitted::READ_REDELIVERY),
    row(Code::UPDATE_CONSUMER_OFFSET, TopicAndGroup(SubOrUpdate, "topic", "consumerGroup"), QUEUE, task!(offset::update)).or(permitted::SAVE_REDELIVERY),
    row(Code::UPDATE_AND_CREATE_TOPIC, Topic(Create, "topic"), CONTROL, change!(topic::update)).masters_only(),
    row(Code::UPDATE_AND_CREATE_TOPIC_LIST, InBody(Create), CONTROL, change!(topic::update_all)).masters_only(),
    row(Code::GET_ALL_TOPIC_CONFIG, Topics(List), CONTROL, control!(permitted::topics)).or(permitted::OWN_ENTRIES).lists(Listing::Table),
    row(Code::UPDATE_BROKER_CONFIG, Cluster(Update), CONTROL, task!(admin::update_config)),
    row(Code::GET_BROKER_CONFIG, Cluster(Get), CONTROL, control!(admin::get_config)),
    row(Code::GET_BROKER_RUNTIME_INFO, Cluster(Get), CONTROL, control!(admin::runtime_info)).reads(),
    row(Code::SEARCH_OFFSET_BY_TIMESTAMP, Topic(SubOrGet, "topic"), QUEUE, task!(offset::search)).reads(),
    row(Code::GET_MAX_OFFSET, Topic(SubOrGet, "topic"), QUEUE, task!(offset::max)),
    row(Code::GET_MIN_OFFSET, Topic(Get, "topic"), QUEUE, task!(offset::min)),
    row(Code::GET_EARLIEST_MSG_STORETIME, Topic(Get, "topic"), QUEUE, task!(offset::earliest)).reads(),
    row(Code::VIEW_MESSAGE_BY_ID, Topic(Get, "topic"), Home::Record("offset"), task!(query::view)).reads(),
    row(Code::HEART_BEAT, InBody(Sub), CONTROL, control!(clients::heartbeat)),
    row(Code::UNREGISTER_CLIENT, GroupIfNamed(Sub, "consumerGroup"), CONTROL, control!(clients::unregister)),
    row(Code::CONSUMER_SEND_MSG_BACK, Group(Sub, "group"), Home::Record("offset"), task!(send_back::send_back)).on_slave(OnSlave::Writes).reads(),
    row(Code::END_TRANSACTION, Topic(Pub, "topic"), Home::Record("commitLogOffset"), task!(transaction::end)).on_slave(OnSlave::Writes),
    row(Code::GET_CONSUMER_LIST_BY_GROUP, Group(SubOrGet, "consumerGroup"), CONTROL, control!(clients::members)),
    row(Code::LOCK_BATCH_MQ, InBody(Sub), CONTROL, control!(lock::lock)).on_slave(OnSlave::Locks),
    row(Code::UNLOCK_BATCH_MQ, InBody(Sub), CONTROL, control!(lock::unlock)).on_slave(OnSlave::Locks),
    row(Code::GET_ALL_CONSUMER_OFFSET, Cluster(Get), CONTROL, task!(progress::all_offsets)).lists(Listing::Table),
    row(Code::GET_ALL_DELAY_OFFSET, Cluster(Get), CONTROL, task!(admin::delay_offsets)),
    row(Code::CHECK_CLIENT_CONFIG, InBody(Sub), CONTROL, task!(clients::check)),
    row(Code::GET_TIMER_CHECK_POINT, Cluster(Get), CONTROL, task!(timer::checkpoint)),
    row(Code::GET_TIMER_METRICS, Cluster(Get), CONTROL, task!(timer::metrics)).lists(Listing::StoredTopic),
    row(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, InBody(Create), CONTROL, change!(group::update)).masters_only(),
    row(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, Groups(List), CONTROL, control!(permitted::groups)).or(permitted::OWN_ENTRIES).lists(Listing::Table),
    row(Code::GET_TOPIC_STATS_INFO, Topic(Get, "topic"), CONTROL, control!(progress::topic_stats)).or(permitted::OWN_DEAD_LETTER_COUNT).lists(Listing::StoredTopic),
    row(Code::GET_CONSUMER_CONNECTION_LIST, Group(Get, "consumerGroup"), CONTROL, control!(connections::consumers)),
    row(Code::GET_PRODUCER_CONNECTION_LIST, Cluster(Get), CONTROL, control!(connections::producers)),
    row(Code::DELETE_SUBSCRIPTIONGROUP, Group(Delete, "groupName"), CONTROL, change!(group::delete, check_deletions_writable)).masters_only(),
    row(Code::GET_CONSUME_STATS, Group(Get, "consumerGroup"), CONTROL, task!(progress::consume_stats)).lists(Listing::StoredTable).marks_tool(),
    row(Code::DELETE_TOPIC_IN_BROKER, Topic(Delete, "topic"), CONTROL, change!(topic::delete, check_deletions_writable)).masters_only(),
    row(Code::INVOKE_BROKER_TO_RESET_OFFSET, TopicAndGroup(Update, "topic", "group"), CONTROL, control!(reset::reset)).masters_only().lists(Listing::StoredTopic),
    row(Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS, TopicAndGroup(Get, "topic", "group"), CONTROL, control!(connections::consumer_status)),
    row(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, InBody(Create), CONTROL, change!(group::update_all)).masters_only(),
    row(Code::QUERY_TOPIC_CONSUME_BY_WHO, Topic(Get, "topic"), CONTROL, control!(progress::groups_of_topic)).lists(Listing::Topic),
    row(Code::QUERY_CONSUME_TIME_SPAN, TopicAndGroup(Get, "topic", "group"), CONTROL, control!(progress::time_span)).lists(Listing::StoredTopic),
    row(Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER, Topics(List), CONTROL, control!(admin::system_topics)),
    row(Code::CLEAN_EXPIRED_CONSUMEQUEUE, Cluster(Update), CONTROL, task!(admin::clean_expired)),
    row(Code::GET_CONSUMER_RUNNING_INFO, Group(Get, "consumerGroup"), CONTROL, task!(connections::running_info)),
    row(Code::QUERY_CORRECTION_OFFSET, TopicAndGroup(Get, "topic", "compareGroup"), CONTROL, task!(progress::correction)),
    row(Code::CONSUME_MESSAGE_DIRECTLY, TopicAndGroup(Sub, "topic", "consumerGroup"), CONTROL, task!(connections::consume_directly)),
    send_row(Code::SEND_MESSAGE_V2, SEND),
    row(Code::CLONE_GROUP_OFFSET, TopicAndGroup(Update, "topic", "destGroup"), CONTROL, task!(progress::clone_group)).masters_only(),
    row(Code::VIEW_BROKER_STATS_DATA, Cluster(Get), CONTROL, control!(admin::stats_data)).or(permitted::OWN_RATE),
    row(Code::CLEAN_UNUSED_TOPIC, Cluster(Update), CONTROL, task!(admin::clean_unused_topics)).masters_only(),
    row(Code::GET_BROKER_CONSUME_STATS, Cluster(Get), CONTROL, control!(progress::all_consume_stats)).lists(Listing::StoredTable),
    send_row(Code::SEND_BATCH_MESSAGE, SEND),
    row(Code::QUERY_CONSUME_QUEUE, Topic(Get, "topic"), QUEUE, task!(query::consume_queue)).lists(Listing::StoredTopic),
    row(Code::RESUME_CHECK_HALF_MESSAGE, Cluster(Update), CONTROL, task!(transaction::resume_check)).masters_only(),
    send_row(Code::SEND_REPLY_MESSAGE, REPLY),
    send_row(Code::SEND_REPLY_MESSAGE_V2, REPLY),
    row(Code::GET_ALL_PRODUCER_INFO, Cluster(Get), CONTROL, control!(connections::all_producers)).lists(Listing::Table),
    row(Code::DELETE_EXPIRED_COMMITLOG, Cluster(Update), CONTROL, task!(admin::clean_expired)),
    row(Code::QUERY_TOPICS_BY_CONSUMER, Group(Get, "group"), CONTROL, task!(progress::topics_by_group)).lists(Listing::Topic),
    row(Code::QUERY_SUBSCRIPTION_BY_CONSUMER, Group(Get, "group"), CONTROL, control!(connections::subscription)),
    row(Code::GET_TOPIC_CONFIG, Topic(Get, "topic"), CONTROL, control!(topic::get)),
    row(Code::GET_SUBSCRIPTIONGROUP_CONFIG, Group(Get, "group"), CONTROL, control!(group::get)),
    row(Code::UPDATE_AND_GET_GROUP_FORBIDDEN, TopicAndGroup(Update, "topic", "group"), CONTROL, change!(group::forbid)).masters_only(),
    row(Code::LITE_PULL_MESSAGE, TopicAndGroup(Sub, "topic", "consumerGroup"), QUEUE, PULL),
    row(Code::RECALL_MESSAGE, Topic(Pub, "topic"), CONTROL, task!(timer::recall)).on_slave(OnSlave::Writes),
    row(Code::QUERY_ASSIGNMENT, InBody(Sub), CONTROL, control!(assignment::query)),
    row(Code::SET_MESSAGE_REQUEST_MODE, InBody(Update), CONTROL, change!(assignment::set_mode)).masters_only(),
    row(Code::GET_ALL_MESSAGE_REQUEST_MODE, Cluster(Get), CONTROL, control!(assignment::all_modes)).lists(Listing::Table),
    row(Code::UPDATE_AND_CREATE_STATIC_TOPIC, Topic(Create, "topic"), CONTROL, change!(topic::update_static)).masters_only(),
    row(Code::NOTIFY_MIN_BROKER_ID_CHANGE, Cluster(Update), CONTROL, control!(ha::group_changed)),
    row(Code::GET_BROKER_HA_STATUS, Cluster(Get), CONTROL, task!(ha::status)),
    row(Code::GET_BROKER_EPOCH_CACHE, Cluster(Get), CONTROL, task!(epochs::list)),
    row(Code::UPDATE_COLD_DATA_FLOW_CTR_CONFIG, Cluster(Update), CONTROL, change!(cold_reads::limit)).masters_only(),
    row(Code::REMOVE_COLD_DATA_FLOW_CTR_CONFIG, Cluster(Update), CONTROL, change!(cold_reads::remove_limit)).masters_only(),
    row(Code::GET_COLD_DATA_FLOW_CTR_INFO, Cluster(Get), CONTROL, control!(cold_reads::info)),
    row(Code::SET_COMMITLOG_READ_MODE, Cluster(Update), CONTROL, task!(cold_reads::read_mode)),
    row(Code::AUTH_CREATE_USER, Cluster(Update), CONTROL, change!(access::create_user)).masters_only(),
    row(Code::AUTH_UPDATE_USER, Cluster(Update), CONTROL, change!(access::update_user)).masters_only(),
    row(Code::AUTH_DELETE_USER, Cluster(Update), CONTROL, change!(access::delete_user)).masters_only(),
    row(Code::AUTH_GET_USER, Cluster(Get), CONTROL, control!(access::get_user)),
    row(Code::AUTH_LIST_USER, Cluster(Get), CONTROL, control!(access::list_users)).lists(Listing::Table),
    row(Code::AUTH_CREATE_ACL, Cluster(Update), CONTROL, change!(access::update_acl)).masters_only(),
    row(Code::AUTH_UPDATE_ACL, Cluster(Update), CONTROL, change!(access::update_acl)).masters_only(),
    row(Code::AUTH_DELETE_ACL, Cluster(Update), CONTROL, change!(access::delete_acl)).masters_only(),
    row(Code::AUTH_GET_ACL, Cluster(Get), CONTROL, control!(access::get_acl)),
    row(Code::AUTH_LIST_ACL, Cluster(Get), CONTROL, control!(access::list_acls)).lists(Listing::Table),
    row(Code::SWITCH_TIMER_ENGINE, Cluster(Update), CONTROL, task!(timer::switch_engine)),
    row(Code::DELETE_TOPIC_IN_BROKER_LIST, InBody(Delete), CONTROL, change!(delete_lists::topics, check_deletions_writable)).masters_only(),
    row(Code::DELETE_SUBSCRIPTION_GROUP_LIST, InBody(Delete), CONTROL, change!(delete_lists::groups, check_deletions_writable)).masters_only(),
    row(Code::HAND_OVER_MASTER, Cluster(Update), CONTROL, task!(handover::hand_over)).on_slave(OnSlave::Rejected),
    row(Code::SKIP_TAIL_RECOVERY, Cluster(Update), CONTROL, task!(ha::skip_tail_recovery)).on_slave(OnSlave::Rejected),
    row(Code::TAKE_OVER_BUCKET, Cluster(Update), CONTROL, task!(bucket_takeover::take_over)).masters_only(),
    row(Code::SET_DRAIN, Cluster(Update), CONTROL, change!(drain::set)).masters_only(),
    row(Code::GET_DRAIN_REPORT, Cluster(Get), CONTROL, control!(drain::report)).masters_only().lists(Listing::StoredTable),
    row(Code::INIT_CONSUMER_OFFSETS, Cluster(Update), CONTROL, change!(drain::init_offsets)).masters_only(),
    row(Code::UPDATE_QUOTA, Cluster(Update), CONTROL, change!(quotas::update)).masters_only(),
    row(Code::LIST_QUOTAS, Cluster(Get), CONTROL, control!(quotas::list)).or(permitted::OWN_ENTRIES).lists(Listing::Table),
    row(Code::FIND_SUBSCRIPTION_GROUP, Group(Get, "group"), CONTROL, control!(group::find)),
    row(Code::GET_RATE_HISTORY, Cluster(Get), CONTROL, control!(rate_history::get)).or(permitted::OWN_RATE),
    row(Code::SUSPEND_CONSUMPTION, Group(Update, "group"), CONTROL, change!(crate::handlers::suspension::update, check_deletions_writable)).masters_only(),
    row(Code::ACK_RECEIPTS, TopicAndGroup(Sub, "topic", "consumerGroup"), Home::Here, pop_task!(pop::acknowledge_list)).masters_only(),
    row(Code::GET_GROUP_BACKLOG, Group(Get, "consumerGroup"), CONTROL, control!(backlog::of_group)).lists(Listing::StoredTable),
    row(Code::GET_LMQ_LAG, Cluster(Get), CONTROL, control!(backlog::of_lmqs)).lists(Listing::StoredTable),
    row(Code::PURGE_TOPIC, Topic(Delete, "topic"), CONTROL, change!(expiry::purge)).masters_only().lists(Listing::StoredTopic),
    row(Code::GET_MESSAGE_STORY, Topic(Sub, "topic"), CONTROL, control!(story::get)).lists(Listing::StoredTopic),
    row(Code::REDELIVER_DEAD_LETTERS, TopicAndGroup(SubOrUpdate, "topic", "consumerGroup"), QUEUE, task!(crate::handlers::redelivery::change)).or(permitted::SAVE_REDELIVERY).masters_only().reads(),
    row(Code::CHANGE_LANE, InBody(Update), CONTROL, change!(crate::handlers::lane::change)).masters_only().reads(),
    row(Code::UNBLOCK_QUEUE, TopicAndGroup(Update, "topic", "group"), QUEUE, task!(unblock)).masters_only().reads(),
    row(Code::PREVIEW_OFFSET_RESET, TopicAndGroup(Get, "topic", "group"), CONTROL, control!(reset::preview)).masters_only().lists(Listing::StoredTopic),
    row(Code::POP_MESSAGE, TopicAndGroup(Sub, "topic", "consumerGroup"), Home::AnyQueue, POP).masters_only(),
    row(Code::ACK_MESSAGE, TopicAndGroup(Sub, "topic", "consumerGroup"), QUEUE, pop_task!(pop::acknowledge)).masters_only(),
    row(Code::PEEK_MESSAGE, TopicAndGroup(Sub, "topic", "consumerGroup"), Home::AnyQueue, pop_task!(pop::peek)).masters_only().polls().creates_group(),
    row(Code::CHANGE_MESSAGE_INVISIBLETIME, TopicAndGroup(Sub, "topic", "consumerGroup"), QUEUE, pop_task!(pop::change_invisible_time)).masters_only(),
    row(Code::NOTIFICATION, TopicAndGroup(Sub, "topic", "consumerGroup"), Home::AnyQueue, NOTIFY).masters_only(),
    row(Code::POLLING_INFO, TopicAndGroup(Get, "topic", "consumerGroup"), Home::AnyQueue, pop_task!(pop::polling_info)).masters_only().creates_group(),
    row(Code::POP_ROLLBACK, Cluster(Update), CONTROL, pop_task!(pop::roll_back)),
    row(Code::POP_LITE_MESSAGE, TopicAndGroup(Sub, "topic", "consumerGroup"), Home::FirstQueue("topic"), POP_LITE).masters_only(),
    row(Code::LITE_SUBSCRIPTION_CTL, InBody(Sub), Home::Here, pop_task!(pop::lite::subscribe)).masters_only(),
    row(Code::GET_BROKER_LITE_INFO, Cluster(Get), CONTROL, control!(lite_info::broker)).lists(Listing::Table),
    row(Code::GET_PARENT_TOPIC_INFO, Topic(Get, "topic"), CONTROL, control!(lite_info::parent)),
    row(Code::GET_LITE_TOPIC_INFO, Topic(Get, "parentTopic"), CONTROL, task!(lite_info::topic)),
    row(Code::GET_LITE_CLIENT_INFO, TopicAndGroup(Get, "parentTopic", "group"), CONTROL, task!(lite_info::client)),
    row(Code::GET_LITE_GROUP_INFO, Group(Get, "group"), CONTROL, task!(lite_info::group)).lists(Listing::StoredTable),
    row(Code::TRIGGER_LITE_DISPATCH, Group(Update, "group"), CONTROL, task!(lite_info::dispatch)).masters_only(),
    row(Code::BATCH_ACK_MESSAGE, InBody(Sub), Home::Here, pop_task!(pop::acknowledge_batch)).masters_only(),
];

/// Request codes below this value are looked up by direct indexing, because every send request needs a lookup.
const INDEXED: usize = 1024;
const ABSENT: u8 = u8::MAX;

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "both are checked just before"
)]
static INDEX: [u8; INDEXED] = {
    assert!(REQUESTS.len() < ABSENT as usize, "a row number must fit in one byte");
    let mut index = [ABSENT; INDEXED];
    let mut number = 0;
    while number < REQUESTS.len() {
        let code = REQUESTS[number].code.0;
        if code >= 0 && (code as usize) < INDEXED {
            index[code as usize] = number as u8;
        }
        number += 1;
    }
    index
};

/// The row for a code, or `None` if the broker does not serve it.
#[must_use]
pub fn row_of(code: Code) -> Option<&'static Row> {
    match usize::try_from(code.0).ok().and_then(|code| INDEX.get(code)) {
        Some(&number) => REQUESTS.get(usize::from(number)),
        // Pops and acknowledgements are near the end.
        None => REQUESTS.iter().rfind(|row| row.code == code),
    }
}

/// A decoded body and the copies that its handler makes take about this multiple of its size.
const DECODED_FACTOR: usize = 6;

/// Spawns an async handler and sends its result as the response.
fn run<P, F>(core: &Rc<Core>, request: Request, handler: impl FnOnce(Rc<Core>, Call<P>) -> F)
where
    P: Parameters,
    F: Future<Output = Outcome> + 'static,
{
    let to = request.reply_to();
    let (row, parameters) = match decode::<P>(core, &request) {
        Ok(decoded) => decoded,
        Err(error) => return core.refuse(&to, &error),
    };
    let audited = audit(row, &request, &parameters);
    let decoded = DECODED_FACTOR * request.frame.body().len();
    let work = core.start_work(&to, request.size() + decoded + size_of::<F>() + row.task_bytes);
    let handled = handler(Rc::clone(core), Call { request, parameters });
    let core = Rc::clone(core);
    if let Some(listing) = row.listing {
        return run_in_turn(core, listing, Box::pin(handled), (to, audited, work));
    }
    runtime::spawn(async move {
        respond(handled.await, &core, &to, audited);
        drop(work);
    });
}

fn run_in_turn(
    core: Rc<Core>,
    listing: Listing,
    handled: Pin<Box<dyn Future<Output = Outcome>>>,
    (to, audited, work): (ReplyTo, Option<Box<AuditedChange>>, Work),
) {
    runtime::spawn(async move {
        let permit = core.listings.permit(listing, &core.memory).await;
        respond(handled.await, &core, &to, audited);
        drop((permit, work));
    });
}

#[inline(never)]
fn respond(outcome: Outcome, core: &Core, to: &ReplyTo, audited: Option<Box<AuditedChange>>) {
    if let Some(change) = audited {
        change.finish(match &outcome {
            Ok(response) => response.code(),
            // ACL 1.0 has another response code for a denial.
            Err(Error::Denied { .. }) => ResponseCode::NO_PERMISSION,
            Err(error) => error.response_code(),
        });
    }
    match outcome {
        Ok(response) => response.send(core, to),
        Err(error) => core.refuse(to, &error),
    }
}

fn check<P: Parameters>(core: &Core, request: &Request) -> Result<(), Error> {
    decode::<P>(core, request).map(drop)
}

fn decode<P: Parameters>(core: &Core, request: &Request) -> Result<(&'static Row, P), Error> {
    let row = row_of(request.code()).ok_or(Error::NotSupported(request.code()))?;
    let parameters = if row.is_authorized_by_record() || row.admits_otherwise(core, request)? {
        P::read(request).map_err(|error| admission::malformed(core, request, error))?
    } else {
        admission::decode(core, request)?
    };
    Ok((row, parameters))
}

/// Decodes and authorizes a request. `_handler` is used only to infer the parameter type.
fn check_for<P: Parameters, F>(
    core: &Core,
    request: &Request,
    _handler: fn(Rc<Core>, Call<P>) -> F,
) -> Result<(), Error> {
    check::<P>(core, request)
}

fn check_for_control<P: Parameters, F>(
    core: &Core,
    request: &Request,
    _handler: fn(Rc<Core>, Rc<Control>, Call<P>) -> F,
) -> Result<(), Error> {
    check::<P>(core, request)
}

const HEAD: &str = "\
# Broker request codes

Unlisted codes get the response REQUEST_CODE_NOT_SUPPORTED (3), with a reason if RocketMQ has such a request. The
exception is RELAY_CLIENT, with which a proxy reports the client of a connection.

- \"Permission\" is the permission that the sender needs when authorization is enabled.
- \"On a slave\": the request is served, rejected, or forwarded to the master. Where the column has two values, the first
  applies in controller mode and the second without controllers. A slave that knows no master rejects the requests
  that it would forward.
- A slave that rejects a reply message still pushes it to a requester that is connected to it. With
  `storeReplyMessageEnable=false`, the reply then succeeds.
- \"Held\": the request can wait at the broker for messages (long polling). The VIP channel (listenPort - 2) does not
  serve these requests.

This page is generated by `mqbroker --requests-reference`.

| code | name | permission | on a slave | held |
|---|---|---|---|---|
";

/// Renders the request table as Markdown, for `mqbroker --requests-reference` and docs/reference/broker-requests.md.
#[must_use]
pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    for row in REQUESTS {
        let extension = row.code.extension_name().map(|name| format!("{name} (RingMQ only)"));
        let name = row.code.name().or(extension.as_deref()).unwrap_or_default();
        let slave = match row.on_slave {
            OnSlave::Served => "served",
            OnSlave::Rejected => "rejected",
            _ if row.is_forwarded(false) => "forwarded",
            OnSlave::MastersOnly | OnSlave::Writes => "forwarded / rejected",
            OnSlave::Locks => "forwarded / served",
        };
        let held = if row.held { "yes" } else { "" };
        let access = match row.action() {
            Some(action) if row.is_authorized_by_record() => format!("{} on the topic of the message", action.name()),
            _ if row.kind == RequestKind::Reply => "see [Access control](access-control.md#indirect-access)".to_owned(),
            _ => match row.alternative {
                Some(alternative) => format!("{}; or {}", row.access, alternative.text),
                None => row.access.to_string(),
            },
        };
        // Writing to a string cannot fail.
        let _written = writeln!(page, "| {} | {name} | {access} | {slave} | {held} |", row.code.0);
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_one_row_and_is_found_by_it() {
        for pair in REQUESTS.windows(2) {
            assert!(pair[0].code < pair[1].code, "{} is out of order", pair[1].code);
        }
        for row in REQUESTS {
            assert_eq!(row_of(row.code).map(|found| found.code), Some(row.code));
        }
        for code in [-1, 0, 1023, 1024, i32::MAX] {
            assert!(row_of(Code(code)).is_none(), "{code}");
        }
    }

    #[test]
    fn every_call_that_clients_send_to_brokers_is_served() {
        // The codes sent by producers, consumers and their admin APIs in the 4.x Java, C++, Go and Python clients, and
        // in the 5.x remoting clients.
        let own = (10..=12).chain([14, 15, 17]).chain(29..=38).chain([41, 42, 46]);
        let later = [
            310, 320, 324, 325, 361, 370, 400, 401, 200_050, 200_051, 200_053, 200_054, 200_151,
        ];
        for code in own.chain(later) {
            assert!(row_of(Code(code)).is_some(), "{}", Code(code));
        }
    }

    #[test]
    fn the_reference_states_what_a_slave_does() {
        let page = reference();
        for (code, expected) in [
            (Code::PULL_MESSAGE, "served"),
            (Code::UPDATE_AND_CREATE_TOPIC, "forwarded"),
            (Code::SEND_MESSAGE_V2, "forwarded / rejected"),
            (Code::RECALL_MESSAGE, "forwarded / rejected"),
            (Code::POP_MESSAGE, "forwarded / rejected"),
            (Code::LOCK_BATCH_MQ, "forwarded / served"),
            (Code::HAND_OVER_MASTER, "rejected"),
        ] {
            let line = page.lines().find(|line| line.starts_with(&format!("| {} |", code.0)));
            assert_eq!(line.unwrap().split(" | ").nth(3), Some(expected), "{code}");
        }
    }

    #[test]
    fn the_reference_page_is_up_to_date() {
        assert!(
            include_str!("../../../docs/reference/broker-requests.md") == reference(),
            "docs/reference/broker-requests.md is out of date; fix: cargo run --bin mqbroker -- --requests-reference > docs/reference/broker-requests.md"
        );
    }
}
