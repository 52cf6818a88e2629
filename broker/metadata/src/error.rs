//! Why a request is refused. [`Error::response_code`] alone says which response code that is.

use protocol::header::HeaderError;
use protocol::model::NameError;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The header cannot be read.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The body cannot be read.
    #[error("the body of {request} cannot be read: {cause}")]
    Body {
        /// The request.
        request: RequestCode,
        /// What is wrong.
        cause: String,
    },
    /// A topic or group has no valid name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A value that the request may not have.
    #[error("{0}")]
    InvalidParameter(String),
    /// The topic is not there.
    #[error("topic[{0}] not exist, apply first please!")]
    TopicNotExist(String),
    /// The queue of a static topic is at another broker.
    #[error("{0}")]
    NotLeader(String),
    /// The subscription group is not there, and may not be made.
    #[error("subscription group [{0}] does not exist")]
    SubscriptionGroupNotExist(String),
    /// No consumer of the group has told what it wants.
    #[error("the consumer's subscription not exist: group {0}")]
    SubscriptionNotExist(String),
    /// The consumer has changed its subscription and the heartbeat that says so has not come yet.
    #[error("the consumer's subscription not latest: group {0}")]
    SubscriptionNotLatest(String),
    /// A filter expression cannot be read.
    #[error("parse the consumer's subscription failed: {0}")]
    SubscriptionParse(String),
    /// Broker, topic or group do not allow this.
    #[error("{0}")]
    NoPermission(String),
    /// The sender is not authenticated, or lacks a permission.
    #[error("{text}")]
    Denied {
        /// ACL 1.0 and 2.0 have different response codes.
        code: ResponseCode,
        /// The reason.
        text: String,
    },
    /// The message cannot be stored as it is.
    #[error("{0}")]
    MessageIllegal(String),
    /// The store takes no messages now.
    #[error("{0}")]
    NotAvailable(String),
    /// Something is full; it passes.
    #[error("{0}")]
    Busy(String),
    /// What was asked for is not there.
    #[error("{0}")]
    NotFound(String),
    /// Clients have subscribed to too many lite topics.
    #[error("{0}")]
    LiteSubscriptionQuota(String),
    /// There are too many light queues.
    #[error("{0}")]
    LightQueueQuota(String),
    /// No such message was popped.
    #[error("{0}")]
    NoMessage(String),
    /// There is no such user.
    #[error("there is no user {0}")]
    UserNotExist(String),
    /// The user has no rule.
    #[error("user {0} has no rules of its own")]
    PolicyNotExist(String),
    /// Nobody of the group is connected.
    #[error("{0}")]
    ConsumerNotOnline(String),
    /// A client that was asked did not answer in time.
    #[error("{0}")]
    ClientTimeout(String),
    /// This broker has no handler for the code.
    #[error(" request type {} not supported{}", .0.0, why_not(*.0))]
    NotSupported(RequestCode),
    /// Anything else that went wrong here.
    #[error("{0}")]
    System(String),
}

impl Error {
    /// A body that cannot be read.
    #[must_use]
    pub fn body(request: RequestCode, cause: impl std::fmt::Display) -> Error {
        let cause = cause.to_string();
        Error::Body { request, cause }
    }

    /// The response code on which RocketMQ's clients do the right thing.
    #[must_use]
    pub fn response_code(&self) -> ResponseCode {
        match self {
            Error::Header(_) | Error::Body { .. } | Error::System(_) => ResponseCode::SYSTEM_ERROR,
            Error::Name(_) | Error::InvalidParameter(_) => ResponseCode::INVALID_PARAMETER,
            Error::TopicNotExist(_) => ResponseCode::TOPIC_NOT_EXIST,
            Error::NotLeader(_) => ResponseCode::NOT_LEADER_FOR_QUEUE,
            Error::SubscriptionGroupNotExist(_) => ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST,
            Error::SubscriptionNotExist(_) => ResponseCode::SUBSCRIPTION_NOT_EXIST,
            Error::SubscriptionNotLatest(_) => ResponseCode::SUBSCRIPTION_NOT_LATEST,
            Error::SubscriptionParse(_) => ResponseCode::SUBSCRIPTION_PARSE_FAILED,
            Error::NoPermission(_) => ResponseCode::NO_PERMISSION,
            Error::Denied { code, .. } => *code,
            Error::MessageIllegal(_) => ResponseCode::MESSAGE_ILLEGAL,
            Error::NotAvailable(_) => ResponseCode::SERVICE_NOT_AVAILABLE,
            Error::Busy(_) => ResponseCode::SYSTEM_BUSY,
            Error::UserNotExist(_) => ResponseCode::USER_NOT_EXIST,
            Error::PolicyNotExist(_) => ResponseCode::POLICY_NOT_EXIST,
            Error::NotFound(_) => ResponseCode::QUERY_NOT_FOUND,
            Error::LiteSubscriptionQuota(_) => ResponseCode::LITE_SUBSCRIPTION_QUOTA_EXCEEDED,
            Error::LightQueueQuota(_) => ResponseCode::LMQ_QUOTA_EXCEEDED,
            Error::NoMessage(_) => ResponseCode::NO_MESSAGE,
            Error::ConsumerNotOnline(_) => ResponseCode::CONSUMER_NOT_ONLINE,
            Error::ClientTimeout(_) => ResponseCode::CONSUME_MSG_TIMEOUT,
            Error::NotSupported(_) => ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
        }
    }

    /// An error of the store while it was asked for something.
    #[must_use]
    pub fn store(what: &str, error: &impl std::fmt::Display) -> Error {
        Error::System(format!("{what} failed: {error}"))
    }

    /// The broker is stopping: another core did not answer.
    #[must_use]
    pub fn stopping() -> Error {
        Error::NotAvailable("the broker is stopping; send to another one".to_owned())
    }
}

/// Why a request of RocketMQ's is not served, for people who read the refusal; empty for a code that nobody knows.
fn why_not(code: RequestCode) -> &'static str {
    match code {
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => ": this port serves no pulls; use listenPort",
        RequestCode::POP_MESSAGE | RequestCode::NOTIFICATION => ": this port serves no pops; use listenPort",
        RequestCode::EXCHANGE_BROKER_HA_INFO => ": slaves learn all of that when they connect to the HA port",
        _ => "",
    }
}
