//! The controller's counters, and the snapshot from which its metrics are exported.

use protocol::request_code::RequestCode as Code;
use runtime::histogram::Histogram;
use std::collections::BTreeMap;
use std::time::Duration;

/// The bucket bounds of latencies in microseconds, as in RocketMQ.
pub const LATENCY_BOUNDS: [u64; 22] = [
    1, 3, 5, 10, 30, 50, 100, 300, 500, 1_000, 3_000, 5_000, 10_000, 30_000, 50_000, 100_000, 300_000, 500_000,
    1_000_000, 3_000_000, 5_000_000, 10_000_000,
];

/// The counted requests, with RocketMQ's values of the label `request_type`.
const REQUEST_TYPES: [(Code, &str); 12] = [
    (Code::CONTROLLER_ALTER_SYNC_STATE_SET, "CONTROLLER_ALTER_SYNC_STATE_SET"),
    (Code::CONTROLLER_ELECT_MASTER, "CONTROLLER_ELECT_MASTER"),
    (Code::CONTROLLER_REGISTER_BROKER, "CONTROLLER_REGISTER_BROKER"),
    (Code::CONTROLLER_GET_REPLICA_INFO, "CONTROLLER_GET_REPLICA_INFO"),
    (Code::CONTROLLER_GET_METADATA_INFO, "CONTROLLER_GET_METADATA_INFO"),
    (Code::CONTROLLER_GET_SYNC_STATE_DATA, "CONTROLLER_GET_SYNC_STATE_DATA"),
    (Code::CONTROLLER_GET_NEXT_BROKER_ID, "CONTROLLER_GET_NEXT_BROKER_ID"),
    (Code::CONTROLLER_APPLY_BROKER_ID, "CONTROLLER_APPLY_BROKER_ID"),
    (Code::BROKER_HEARTBEAT, "CONTROLLER_BROKER_HEARTBEAT"),
    (Code::UPDATE_CONTROLLER_CONFIG, "CONTROLLER_UPDATE_CONTROLLER_CONFIG"),
    (Code::GET_CONTROLLER_CONFIG, "CONTROLLER_GET_CONTROLLER_CONFIG"),
    (Code::CLEAN_BROKER_DATA, "CONTROLLER_CLEAN_BROKER_DATA"),
];

/// A controller's role in Raft, with RocketMQ's values of the metric `role`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The controller knows of no leader that has a majority.
    Candidate = 1,
    Follower = 2,
    Leader = 3,
}

/// The outcomes of one kind of operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcomes {
    pub succeeded: u64,
    pub failed: u64,
}

impl Outcomes {
    fn count(&mut self, succeeded: bool) {
        self.succeeded += u64::from(succeeded);
        self.failed += u64::from(!succeeded);
    }
}

/// The outcomes and latencies of one kind of operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Operations {
    pub outcomes: Outcomes,
    pub latency: Histogram<{ LATENCY_BOUNDS.len() }>,
}

impl Operations {
    pub(crate) fn record(&mut self, succeeded: bool, latency: Duration) {
        self.outcomes.count(succeeded);
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.latency.record(&LATENCY_BOUNDS, micros);
    }
}

/// Counts since the controller started.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) requests: BTreeMap<&'static str, Operations>,
    pub(crate) appends: Operations,
    pub(crate) elections: BTreeMap<String, Outcomes>,
}

impl Counters {
    pub(crate) fn record_request(&mut self, code: Code, succeeded: bool, latency: Duration) {
        if let Some((_code, name)) = REQUEST_TYPES.iter().find(|(known, _name)| *known == code) {
            self.requests.entry(name).or_default().record(succeeded, latency);
        }
    }

    pub(crate) fn record_election(&mut self, broker_name: &str, elected: bool) {
        self.elections.entry(broker_name.to_owned()).or_default().count(elected);
    }

    pub(crate) fn remove_group(&mut self, broker_name: &str) {
        self.elections.remove(broker_name);
    }
}

/// The metrics of one replica group.
#[derive(Clone, Debug)]
pub struct GroupMetrics {
    pub cluster: String,
    pub broker_name: String,
    /// `None` unless this controller is the leader, which alone receives heartbeats.
    pub active_brokers: Option<usize>,
    pub elections: Outcomes,
}

/// A controller's metrics at one moment.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// The labels that identify the controller.
    pub labels: Vec<(String, String)>,
    pub role: Role,
    /// The size of the store in bytes, if it can be read.
    pub disk_usage: Option<u64>,
    pub groups: Vec<GroupMetrics>,
    /// By request type.
    pub requests: BTreeMap<&'static str, Operations>,
    /// Changes proposed to the Raft log.
    pub appends: Operations,
}
