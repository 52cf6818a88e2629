//! The audit log: the outcome of each change, and denied requests, without letting a client fill the log.

mod values;

use crate::repeats::Repeats;
use auth::{Principal, Refusal};
use parking_lot::Mutex;
use protocol::body::{lenient, properties_text};
use protocol::frame::Frame;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::fmt::Display;
use std::net::IpAddr;

/// Maximum number of subjects in one line.
const SUBJECTS_MAX: usize = 20;
/// A larger body is not decoded a second time for its subjects.
const BODY_BYTES_MAX: usize = 64 << 10;
/// The header and body fields that name the subject of a change.
const SUBJECT_FIELDS: [&str; 11] = [
    "subject",
    "username",
    "resource",
    "kind",
    "name",
    "topic",
    "group",
    "brokerName",
    "namespace",
    "key",
    "msgId",
];

/// A change that has passed the request table's check. It is logged with its outcome, because its handler may still
/// deny it.
#[derive(Debug)]
pub struct AuditedChange {
    principal: Principal,
    request: RequestCode,
    subjects: String,
    values: String,
}

impl AuditedChange {
    /// `resources` are the topics and groups that were authorized. Without any, the subjects come from the request.
    #[must_use]
    pub fn new(principal: &Principal, request: &Frame, resources: &mut dyn Iterator<Item = &str>) -> AuditedChange {
        let mut names: Vec<String> = resources.take(SUBJECTS_MAX).map(str::to_owned).collect();
        if names.is_empty() {
            names = subjects(request);
        }
        let printable = |name: &String| name.chars().filter(|c| !c.is_control()).take(256).collect::<String>();
        AuditedChange {
            principal: principal.clone(),
            request: request.request_code(),
            subjects: names
                .iter()
                .take(SUBJECTS_MAX)
                .map(printable)
                .collect::<Vec<_>>()
                .join(","),
            values: values::of(request),
        }
    }

    /// Logs the change with the code of its response. The remark is omitted, because it may quote the request.
    pub fn finish(self, code: ResponseCode) {
        let (user, peer) = (self.principal.name(), self.principal.address());
        let (request, on) = (self.request, self.subjects);
        match code {
            ResponseCode::SUCCESS => {
                tracing::info!(target: "audit", user, %peer, %request, on, values = self.values, "allowed")
            }
            ResponseCode::NO_PERMISSION => tracing::warn!(target: "audit", user, %peer, %request, on, "request denied"),
            _ => tracing::info!(target: "audit", user, %peer, %request, on, code = code.0, "failed"),
        }
    }
}

/// Whether the request's body is the text of a properties file, instead of JSON.
fn sets_properties(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::UPDATE_BROKER_CONFIG
            | RequestCode::UPDATE_NAMESRV_CONFIG
            | RequestCode::UPDATE_CONTROLLER_CONFIG
            | RequestCode::UPDATE_COLD_DATA_FLOW_CTR_CONFIG
    )
}

fn subjects(request: &Frame) -> Vec<String> {
    let body: &[u8] = if request.body().len() <= BODY_BYTES_MAX {
        request.body()
    } else {
        &[]
    };
    match request.request_code() {
        // The body of a removal is a group's name, which parses as a key without a value.
        code if sets_properties(code) || code == RequestCode::REMOVE_COLD_DATA_FLOW_CTR_CONFIG => {
            let text = String::from_utf8_lossy(body);
            properties_text::parse(&text)
                .into_iter()
                .map(|entry| entry.key)
                .collect()
        }
        _ => {
            let body: serde_json::Value = lenient::from_request(body).unwrap_or_default();
            // Both are logged if they differ, so that one cannot hide the subject that the handler uses.
            let values = |field: &str| {
                let in_header = request.ext().get(field).map(|value| value.into_cow().into_owned());
                let in_body = body.get(field).and_then(serde_json::Value::as_str).map(str::to_owned);
                [in_header, in_body]
            };
            let mut names: Vec<String> = SUBJECT_FIELDS.into_iter().flat_map(values).flatten().collect();
            names.dedup();
            names
        }
    }
}

/// Counts denied requests by user and resource, or by address for unknown senders.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<Repeats>);

impl Refusals {
    /// Counts a denied request. Logs it unless it repeats.
    pub fn note(&self, refusal: &Refusal, request: impl Display, peer: IpAddr) {
        let kind = match refusal {
            Refusal::NoPermission { user, resource, .. } => (user.clone(), resource.clone()),
            Refusal::Signature { user } => (user.clone(), "signature".to_owned()),
            Refusal::Unsigned | Refusal::Malformed(_) => (peer.to_string(), "signature".to_owned()),
        };
        if let Some(times) = self.0.lock().count(kind, runtime::wall_clock_ms()) {
            tracing::warn!(target: "audit", times, %request, %peer, cause = %refusal, "request denied");
        }
    }
}
