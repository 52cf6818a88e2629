//! Bodies of RingMQ's requests about the brokers that a name server expects.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Response to `GET_EXPECTED_BROKERS`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExpectedBrokers {
    /// By broker name and address: the broker ID of the last registration.
    pub groups: BTreeMap<String, BTreeMap<String, i64>>,
    /// Why the list may be incomplete, or will not survive a restart.
    pub problem: Option<String>,
    /// The expiry times of the name server's certificates in RFC 3339 format, by TLS property.
    pub certificates: BTreeMap<String, String>,
}

/// Request `FORGET_BROKERS`. The response is a list of the addresses that were removed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForgetBrokers {
    pub broker_name: String,
    /// `None` selects every broker of the group that is not registered.
    pub address: Option<String>,
}
