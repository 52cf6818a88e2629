//! Errors of gRPC calls, with the status codes that the official clients expect.

use crate::api::wire::{Code, Status};
use protocol::response_code::ResponseCode;
use remoting::RequestError;

/// The application-level error of a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Refusal {
    pub(crate) code: Code,
    pub(crate) text: String,
}

pub(crate) type Outcome<T> = Result<T, Refusal>;

impl Refusal {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Refusal {
        let text = text.into();
        Refusal { code, text }
    }

    pub(crate) fn internal(cause: impl std::fmt::Display) -> Refusal {
        Refusal::new(Code::InternalServerError, cause.to_string())
    }

    pub(crate) fn stopping() -> Refusal {
        Refusal::internal("the proxy is stopping")
    }

    /// Maps a broker's error response to a gRPC status code.
    pub(crate) fn of_broker(code: ResponseCode, remark: &str) -> Refusal {
        let code = match code {
            ResponseCode::SYSTEM_BUSY | ResponseCode::FLOW_CONTROL | ResponseCode::POLLING_FULL => {
                Code::TooManyRequests
            }
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED => Code::NotImplemented,
            ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST => Code::ConsumerGroupNotFound,
            ResponseCode::TOPIC_NOT_EXIST => Code::TopicNotFound,
            ResponseCode::NO_PERMISSION => Code::Forbidden,
            ResponseCode::SUBSCRIPTION_PARSE_FAILED => Code::IllegalFilterExpression,
            ResponseCode::QUERY_NOT_FOUND => Code::OffsetNotFound,
            ResponseCode::MESSAGE_ILLEGAL => Code::BadRequest,
            ResponseCode::LMQ_QUOTA_EXCEEDED => Code::LiteTopicQuotaExceeded,
            ResponseCode::LITE_SUBSCRIPTION_QUOTA_EXCEEDED => Code::LiteSubscriptionQuotaExceeded,
            _ => Code::InternalServerError,
        };
        Refusal::new(code, remark)
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        Status {
            code: refusal.code as i32,
            message: refusal.text.into(),
        }
    }
}

impl From<client::Error> for Refusal {
    fn from(error: client::Error) -> Refusal {
        match &error {
            client::Error::Refused { code, remark, .. } => Refusal::of_broker(*code, remark),
            client::Error::NoAnswer {
                error: RequestError::TimedOut { .. },
                ..
            } => Refusal::new(Code::ProxyTimeout, error.to_string()),
            _ => Refusal::internal(error),
        }
    }
}

/// Returns the success status.
pub(crate) fn ok() -> Option<Status> {
    Some(Status {
        code: Code::Ok as i32,
        message: Code::Ok.name().into(),
    })
}
