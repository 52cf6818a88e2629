//! Compares the registered brokers with those that name servers and controllers expect.

use super::checks::{is_denied, name_of, unless_denied};
use super::collect::{Broker, Snapshot};
use super::{Finding, error, info, warning};
use protocol::body::controller::ReplicasInfo;
use protocol::response_code::ResponseCode;
use protocol::user_text::shell_word;
use serde::Serialize;
use std::collections::BTreeMap;

/// The time that a slave gets after its start to find its master and connect.
const CONNECT_MS: u64 = 5_000;
/// A master sends a heartbeat at least every 5 s. A cut connection stays open much longer, for haHousekeepingInterval.
const SILENCE_MAX_MS: u64 = 6_000;

/// The size and state of a replica group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaGroup {
    pub expected: usize,
    /// The brokers that are registered and respond.
    pub online: usize,
    /// The size of the SyncStateSet. `None` without controllers.
    pub in_sync: Option<usize>,
    /// The master epoch, which counts the elections. `None` without controllers.
    pub elections: Option<i64>,
    /// The last addresses of the expected brokers that are not registered.
    pub missing: Vec<String>,
}

/// The registered brokers, by broker name.
pub(super) fn registered(snapshot: &Snapshot) -> BTreeMap<&str, Vec<&Broker>> {
    let mut groups: BTreeMap<&str, Vec<&Broker>> = BTreeMap::new();
    for broker in &snapshot.brokers {
        groups.entry(&broker.name).or_default().push(broker);
    }
    groups
}

/// Returns the address of a group's controller leader, and that leader's view of the group.
fn controlled<'a>(snapshot: &'a Snapshot, name: &str) -> Option<(&'a str, &'a ReplicasInfo)> {
    let mut all = snapshot.controllers.iter();
    all.find_map(|controllers| {
        Some((
            controllers.leader()?,
            controllers.groups.as_ref()?.as_ref().ok()?.get(name)?,
        ))
    })
}

fn statistic<'a>(broker: &'a Broker, key: &str) -> Option<&'a str> {
    broker.response.as_ref().ok()?.statistics.get(key).map(String::as_str)
}

pub(super) fn replica_groups(snapshot: &Snapshot) -> BTreeMap<String, ReplicaGroup> {
    let registered = registered(snapshot);
    let group = |name: String| {
        let group = replica_group(snapshot, &name, registered.get(&*name).map_or(&[], Vec::as_slice));
        (name, group)
    };
    snapshot.broker_names().into_iter().map(group).collect()
}

fn replica_group(snapshot: &Snapshot, name: &str, brokers: &[&Broker]) -> ReplicaGroup {
    // A name server that was down, or has lost its file, knows fewer brokers.
    let lists = snapshot.expected.values().flatten();
    let listed = lists
        .filter_map(|list| list.groups.get(name))
        .max_by_key(|group| group.len());
    let mut expected: Vec<&String> = listed.into_iter().flat_map(BTreeMap::keys).collect();
    let view = controlled(snapshot, name).map(|(_leader, view)| view);
    // Controllers keep the ID of a replaced broker, so they count only if no list exists or no replica is left.
    if let Some(view) = view.filter(|_view| expected.len() < 2) {
        let members = view.in_sync_replicas.iter().chain(&view.not_in_sync_replicas);
        let members: Vec<&String> = members.map(|member| &member.broker_address).collect();
        if members.len() > expected.len() {
            expected = members;
        }
    }
    let missing_count = expected.len().saturating_sub(brokers.len());
    expected.retain(|address| brokers.iter().all(|broker| broker.address != **address));
    let missing: Vec<String> = expected.into_iter().take(missing_count).cloned().collect();
    let of_master = |key| statistic(brokers.iter().find(|broker| broker.id == 0)?, key);
    ReplicaGroup {
        expected: brokers.len() + missing.len(),
        online: brokers
            .iter()
            .filter(|broker| broker.response.as_ref().err().is_none_or(is_denied))
            .count(),
        in_sync: view
            .map(|view| view.in_sync_replicas.len())
            .or_else(|| of_master("syncStateSetSize")?.parse().ok()),
        elections: view
            .map(|view| view.master_epoch.into())
            .or_else(|| of_master("masterEpoch")?.parse().ok()),
        missing,
    }
}

pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = lists(snapshot);
    let registered = registered(snapshot);
    for (name, group) in replica_groups(snapshot) {
        let about = format!("replica group {name}");
        let Some(brokers) = registered.get(&*name) else {
            let (addresses, command) = (
                group.missing.join(", "),
                format!("mqadmin broker forget --brokerName {}", shell_word(&name)),
            );
            let cause = format!("none of its brokers is registered ({addresses}), so its messages are unavailable");
            let fix = format!("start its brokers; if the group was retired, run `{command}`");
            let finding = error("replica_group_missing", about, cause, fix);
            findings.push(finding.with("addresses", addresses).with("command", command));
            continue;
        };
        if snapshot.wiped.contains(&name) {
            let command = format!("mqadmin addWritePerm -b {}", shell_word(&name));
            let cause = "its write permission is wiped, so producers avoid it";
            let fix = format!("when its maintenance is over, run `{command}`");
            findings.push(warning("write_permission_wiped", about.clone(), cause, fix).with("command", command));
        }
        for address in &group.missing {
            let command = retire_command(snapshot, &name, address);
            let (count, expected) = (brokers.len(), group.expected);
            let cause = format!("it is not registered; its group has {count} of {expected} brokers");
            let fix = format!("start or replace it; if it was retired, run `{command}`");
            let finding = warning("broker_missing", format!("{name} broker {address}"), cause, fix);
            findings.push(
                finding
                    .with("count", count)
                    .with("expected", expected)
                    .with("command", command),
            );
        }
        let is_learner = |broker: &&&Broker| statistic(broker, "asyncLearner") == Some("true");
        let expected = group.expected - brokers.iter().filter(is_learner).count();
        if let Some(size) = group.in_sync.filter(|size| *size < expected) {
            let cause = format!("its SyncStateSet has {size} of {expected} brokers, so new messages have fewer copies");
            let fix = "start the slaves that are down, or wait until they have caught up; getSyncStateSet lists them";
            let finding = warning("sync_state_set_small", about, cause, fix);
            findings.push(finding.with("size", size).with("expected", expected));
        }
        findings.extend(disconnected_slaves(brokers));
    }
    findings
}

/// Never suggests removing a member of the SyncStateSet from the controllers: it may have the only complete log.
fn retire_command(snapshot: &Snapshot, name: &str, address: &str) -> String {
    let member = controlled(snapshot, name).and_then(|(leader, view)| {
        let mut others = view.not_in_sync_replicas.iter();
        let member = others.find(|member| member.broker_address == address && !member.alive)?;
        view.master_broker_id.and(Some((leader, member.broker_id)))
    });
    match member {
        Some((leader, id)) => format!(
            "mqadmin cleanBrokerMetadata -a {leader} --brokerName {name_word} -b {id}",
            name_word = shell_word(name)
        ),
        None => format!(
            "mqadmin broker forget --brokerName {name_word} -b {address}",
            name_word = shell_word(name)
        ),
    }
}

/// Finds slaves that do not replicate from a running RingMQ master. With little traffic, their lag would not show it.
fn disconnected_slaves(brokers: &[&Broker]) -> Vec<Finding> {
    let is_master = |broker: &&Broker| broker.id == 0 && statistic(broker, "shard0CommitLogMaxOffset").is_some();
    let is_disconnected = |slave: &&&Broker| {
        let boot_ms = statistic(slave, "bootTimestamp").and_then(|text| text.parse::<i64>().ok());
        let is_starting = boot_ms.is_some_and(|boot_ms| slave.request_ms.abs_diff(boot_ms) < CONNECT_MS);
        let has_conflict = statistic(slave, "truncationRefused") == Some("true");
        let silence_ms = statistic(slave, "masterSilenceMillis").and_then(|text| text.parse().ok());
        let is_cut_off = statistic(slave, "slaveCopies") == Some("false") || silence_ms > Some(SILENCE_MAX_MS);
        is_cut_off && !is_starting && !has_conflict
    };
    if !brokers
        .iter()
        .any(|broker| is_master(broker) && statistic(broker, "tailRecovery").is_none())
    {
        return Vec::new();
    }
    let fix = "check its log for a replication error, and that it can reach the master's brokerIP2 and haListenPort";
    let finding = |slave: &&Broker| warning("slave_disconnected", name_of(slave), "it is not replicating", fix);
    brokers.iter().filter(is_disconnected).map(finding).collect()
}

/// Reports the name servers whose list of expected brokers is unavailable or unreliable.
fn lists(snapshot: &Snapshot) -> Vec<Finding> {
    let has_list = snapshot.expected.values().any(Result::is_ok);
    let mut findings = Vec::new();
    for (address, response) in &snapshot.expected {
        let about = format!("name server {address}");
        let problem = match response {
            Ok(list) => list.problem.clone(),
            Err(failure) if failure.code() != Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                let cause = format!("its list of expected brokers was not read: {}", failure.summary());
                let finding = warning("expected_brokers_unknown", about, cause, "retry, and check its log");
                findings.push(unless_denied(finding, failure));
                continue;
            }
            Err(_unsupported) if has_list => None,
            Err(_unsupported) => {
                let cause = "it does not remember brokers, so a missing group, or a missing slave without controllers, \
                             is not detected";
                let fix = "run a current RingMQ name server, or alert on Prometheus' `up` metric of every broker";
                findings.push(info("expected_brokers_unsupported", about, cause, fix));
                continue;
            }
        };
        findings.extend(problem.map(|problem| {
            let cause = format!("its list of expected brokers is unreliable: {problem}");
            let fix = "make the directory of its kvConfigPath writable, and repair the list if it is corrupt";
            warning("expected_brokers_unknown", about, cause, fix).with("error", problem)
        }));
    }
    findings
}

#[cfg(test)]
#[path = "members_tests.rs"]
mod tests;
