//! Checks the expiry of the certificates that brokers and name servers have loaded.

use super::checks::name_of;
use super::collect::Snapshot;
use super::{Finding, warning};
use serde::Serialize;

const DAY_S: i64 = 86_400;
/// A certificate is reported when it has less time left: as a warning, and then as an error.
const WARNING_S: i64 = 14 * DAY_S;
const ERROR_S: i64 = 3 * DAY_S;

/// A certificate file of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    pub server: String,
    /// The TLS property that names the file.
    pub key: String,
    /// In Unix seconds.
    pub expires_at: i64,
}

pub(super) fn all(snapshot: &Snapshot) -> Vec<Certificate> {
    let mut all = Vec::new();
    let mut add = |server: String, key: &str, time: &str| {
        all.extend(time.parse::<jiff::Timestamp>().ok().map(|time| Certificate {
            server,
            key: key.to_owned(),
            expires_at: time.as_second(),
        }));
    };
    for (address, list) in &snapshot.expected {
        for (key, time) in list.iter().flat_map(|list| &list.certificates) {
            add(format!("name server {address}"), key, time);
        }
    }
    for broker in &snapshot.brokers {
        for (name, time) in broker.response.iter().flat_map(|state| &state.statistics) {
            if let Some(key) = name.strip_prefix("certificateExpiry.") {
                add(name_of(broker), key, time);
            }
        }
    }
    all
}

pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let check = |Certificate {
                     server,
                     key,
                     expires_at,
                 }| {
        let left_s: i64 = expires_at - snapshot.now_ms / 1_000;
        let time = jiff::Timestamp::from_second(expires_at)
            .ok()
            .filter(|_time| left_s < WARNING_S)?;
        let verb = if left_s > 0 { "expires" } else { "expired" };
        let cause = format!("its certificate in {key} {verb} at {time}");
        let fix = "replace the file with a renewed certificate; the server loads it without a restart";
        let finding = warning("certificate_expiring", server, cause, fix).error_if(left_s < ERROR_S);
        Some(finding.with("key", key).with("time", time))
    };
    all(snapshot).into_iter().filter_map(check).collect()
}
