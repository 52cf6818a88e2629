//! Command errors, each with a cause and a fix.

use client::Error as ClientError;
use protocol::response_code::ResponseCode;
use protocol::user_text::{one_line, shell_word};
use remoting::RequestError;
use serde::Serialize;
use std::fmt;
use std::io;

/// The fix for a denied request, for a user of the command line.
pub(super) const DENIED_FIX: &str = "authenticate as a user with this permission: set accessKey and secretKey in \
                                     conf/tools.yml, or RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY";

#[derive(Debug)]
pub(super) enum Error {
    /// A server did not respond, or rejected the request.
    Client(ClientError),
    /// Writing the output failed.
    Output(io::Error),
    /// The command line is invalid.
    Usage(Box<clap::Error>),
    /// The output already reports the problem.
    Reported,
    /// A dry run has printed steps.
    Differs,
    Other {
        cause: String,
        fix: String,
        /// Empty unless `cause` joins several parts.
        parts: Box<Parts>,
    },
}

/// The parts of an error's text, for a program that presents them in its own words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Parts {
    pub causes: Vec<Cause>,
    /// The servers that have the change despite the error.
    pub done: Vec<String>,
}

/// One reason why a command has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// The name of a replica group, or the address of another server.
    pub server: Option<String>,
    pub text: String,
}

impl Error {
    pub(super) fn other(cause: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::of_parts(cause.into(), fix.into(), Parts::default())
    }

    pub(super) fn of_parts(cause: String, fix: String, parts: Parts) -> Error {
        let parts = Box::new(parts);
        Error::Other { cause, fix, parts }
    }

    /// The causes, without prefixes. Those that name no server get `server`.
    pub(super) fn parts(&self, server: Option<&str>) -> Parts {
        let mut parts = match self {
            Error::Other { parts, .. } => Parts::clone(parts),
            _ => Parts::default(),
        };
        if parts.causes.is_empty() {
            let text = self.summary();
            parts.causes.push(Cause { server: None, text });
        }
        for cause in parts.causes.iter_mut().filter(|cause| cause.server.is_none()) {
            cause.server = server.map(str::to_owned);
        }
        parts
    }

    /// Puts `prefix` before the cause, and keeps the fix.
    pub(super) fn with_prefix(self, prefix: &str) -> Error {
        match &self {
            Error::Client(error) => Error::of_parts(format!("{prefix}: {error}"), fix(error), self.parts(None)),
            Error::Other { cause, fix, .. } => {
                Error::of_parts(format!("{prefix}: {cause}"), fix.clone(), self.parts(None))
            }
            Error::Output(_) | Error::Usage(_) | Error::Reported | Error::Differs => self,
        }
    }

    /// The cause, without the fix.
    pub(super) fn summary(&self) -> String {
        self.to_string().lines().next().unwrap_or_default().to_owned()
    }

    /// The fix, without the cause.
    pub(super) fn advice(&self) -> String {
        match self {
            Error::Client(error) => fix(error),
            Error::Other { fix, .. } => fix.clone(),
            Error::Output(_) | Error::Usage(_) | Error::Reported | Error::Differs => "correct the cause".to_owned(),
        }
    }

    pub(super) fn code(&self) -> Option<ResponseCode> {
        match self {
            Error::Client(error) => error.code(),
            _ => None,
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        Error::Client(error)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Output(error)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Client(error) => Some(error),
            Error::Output(error) => Some(error),
            Error::Usage(error) => Some(error),
            Error::Reported | Error::Differs | Error::Other { .. } => None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Client(error) => write!(f, "{}\nfix: {}", one_line(&error.to_string()), one_line(&fix(error))),
            Error::Output(error) => write!(f, "failed to write the output: {error}"),
            Error::Usage(error) => write!(f, "{error}"),
            Error::Reported | Error::Differs => f.write_str("see above"),
            Error::Other { cause, fix, .. } => write!(f, "{}\nfix: {}", one_line(cause), one_line(fix)),
        }
    }
}

pub(super) fn is_unsupported(error: &ClientError) -> bool {
    error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED)
}

pub(super) fn fix(error: &ClientError) -> String {
    match error {
        // The timeout includes connecting, so the server may also be unreachable.
        ClientError::NoAnswer {
            address,
            error: RequestError::TimedOut { .. },
            ..
        } => format!(
            "raise --timeout (in seconds) if {address} is busy; otherwise check that it is running and reachable"
        ),
        ClientError::NoAnswer { address, .. } => format!(
            "check that a server is listening on {address} and is reachable; set name servers with -n HOST:PORT or NAMESRV_ADDR"
        ),
        ClientError::Refused { code, .. } if *code == ResponseCode::TOPIC_NOT_EXIST => {
            "`mqadmin topicList` lists the topics; `mqadmin updateTopic -c CLUSTER -t TOPIC` creates one".to_owned()
        }
        ClientError::Refused { code, remark, .. }
            if *code == ResponseCode::NO_PERMISSION && remark.contains("in the configuration file and restart") =>
        {
            "edit that server's configuration file, then restart it".to_owned()
        }
        // RocketMQ also uses this code for settings, which no permission of a user overrides.
        ClientError::Refused { code, remark, .. }
            if *code == ResponseCode::NO_PERMISSION
                && (remark.contains("is forbidden") || remark.contains("subscription group no permission")) =>
        {
            "a setting forbids this for every user: check the topic's perm, the group's consumeEnable and the broker's \
             configuration"
                .to_owned()
        }
        ClientError::Refused { code, remark, .. }
            if *code == ResponseCode::NO_PERMISSION && remark.contains("check signature failed") =>
        {
            "check the access key and the secret key, and that the user exists and is enabled on that server".to_owned()
        }
        ClientError::Refused { code, .. } if *code == ResponseCode::NO_PERMISSION => DENIED_FIX.to_owned(),
        ClientError::Refused { address, code, .. } if *code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED => format!(
            "{address} does not support this request: check that -n is a name server address (default port 9876) \
             and -b is a broker address (default port 10911)"
        ),
        ClientError::Refused { address, .. } => {
            format!("correct the cause that {address} reported above")
        }
        ClientError::NoQueue { topic, .. } => {
            format!(
                "`mqadmin topicRoute -t {}` shows its brokers and permissions; check that each replica group has a master",
                shell_word(topic)
            )
        }
        ClientError::NoBroker { .. } => "`mqadmin clusterList` lists the brokers".to_owned(),
        _ => "check that the client and server versions are compatible".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::request_code::RequestCode;
    use std::time::Duration;

    #[test]
    fn only_a_timeout_advises_a_longer_timeout() {
        let advice = |error| {
            fix(&ClientError::NoAnswer {
                request: RequestCode::PUT_KV_CONFIG,
                address: "a:1".to_owned(),
                error,
            })
        };
        let limit = Duration::from_secs(3);
        assert!(advice(RequestError::TimedOut { limit }).starts_with("raise --timeout"));
        let (address, cause) = ("a:1".to_owned(), "refused".to_owned());
        assert!(!advice(RequestError::Connect { address, cause }).contains("--timeout"));
    }
}
