//! Tests the checks of expected brokers, controllers and certificates against constructed snapshots.

use super::super::collect::BrokerState;
use super::super::controllers::Controllers;
use super::super::{ServerLimits, Severity, checks};
use super::*;
use crate::error::Error;
use protocol::body::controller::ReplicaIdentity;
use protocol::body::members::ExpectedBrokers;
use protocol::header::controller::ControllerMetadataResponse;

/// The group `g`, with the addresses that a name server lists and the registered brokers.
fn cluster(listed: &[&str], registered: &[(i64, &str)]) -> Snapshot {
    let group = listed.iter().map(|address| ((*address).to_owned(), 0)).collect();
    let list = ExpectedBrokers {
        groups: [("g".to_owned(), group)].into(),
        ..ExpectedBrokers::default()
    };
    let broker = |(id, address): &(i64, &str)| Broker {
        cluster: "C".to_owned(),
        name: "g".to_owned(),
        id: *id,
        address: (*address).to_owned(),
        response: Ok(BrokerState::default()),
        request_ms: 0,
    };
    Snapshot {
        brokers: registered.iter().map(broker).collect(),
        expected: [("n".to_owned(), Ok(list))].into(),
        ..Snapshot::default()
    }
}

/// Adds three controllers, of which `down` do not respond. A member is its address and whether it is in sync.
fn with_controllers(mut snapshot: Snapshot, down: usize, members: &[(&str, bool)]) -> Snapshot {
    let mut view = ReplicasInfo {
        master_broker_id: Some(1),
        ..ReplicasInfo::default()
    };
    for (broker_id, (address, is_in_sync)) in (1..).zip(members) {
        let member = ReplicaIdentity {
            broker_id,
            broker_address: (*address).to_owned(),
            ..ReplicaIdentity::default()
        };
        match is_in_sync {
            true => view.in_sync_replicas.push(member),
            false => view.not_in_sync_replicas.push(member),
        }
    }
    let peer = |number: usize| {
        let metadata = ControllerMetadataResponse {
            group: None,
            controller_leader_id: None,
            controller_leader_address: None,
            is_leader: number == 0,
            peers: None,
        };
        let response = (number + down < 3).then_some(metadata);
        (
            format!("c{number}"),
            response.ok_or_else(|| Error::other("refused", "")),
        )
    };
    snapshot.controllers.push(Controllers {
        peers: (0..3).map(peer).collect(),
        groups: Some(Ok([("g".to_owned(), view)].into())),
    });
    snapshot
}

fn codes(snapshot: &Snapshot) -> Vec<&'static str> {
    let findings = checks::servers(snapshot, &ServerLimits::DEFAULT);
    findings.iter().map(|finding| finding.code).collect()
}

#[test]
fn missing_brokers_are_found_without_controllers() {
    let of = |registered| codes(&cluster(&["a", "b"], registered));
    assert!(of(&[(0, "a"), (1, "b")]).is_empty() && of(&[(0, "a"), (1, "moved")]).is_empty());
    assert_eq!(of(&[(0, "a")]), ["broker_missing"]);
    assert_eq!(of(&[(1, "b")]), ["master_missing", "broker_missing"]);
    assert_eq!(of(&[]), ["replica_group_missing"]);
}

#[test]
fn controllers_know_a_dead_slave_that_name_servers_do_not_but_a_replaced_one_is_not_missed() {
    let dead = with_controllers(cluster(&["a"], &[(0, "a")]), 0, &[("a", true), ("b", false)]);
    assert_eq!(codes(&dead), ["broker_missing", "sync_state_set_small"]);
    let replaced = cluster(&["a", "c"], &[(0, "a"), (3, "c")]);
    assert!(
        codes(&with_controllers(
            replaced,
            0,
            &[("a", true), ("b", false), ("c", true)]
        ))
        .is_empty()
    );
}

#[test]
fn removing_a_member_of_the_sync_state_set_is_never_advised() {
    for is_in_sync in [true, false] {
        let snapshot = with_controllers(cluster(&["a", "b"], &[(0, "a")]), 0, &[("a", true), ("b", is_in_sync)]);
        assert_eq!(findings(&snapshot)[0].fix.contains("cleanBrokerMetadata"), !is_in_sync);
    }
}

/// A broker of the group `name` with this role from the controllers that have this history.
fn elected(name: &str, role: &str, history: &str) -> BrokerState {
    let statistics = [("electedAs", role), ("groupHistory", history), ("brokerName", name)];
    BrokerState {
        statistics: statistics.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..BrokerState::default()
    }
}

#[test]
fn two_elected_masters_are_found_unless_the_same_controllers_elected_both() {
    let beside = |role, history| {
        let mut snapshot = cluster(&["a", "b"], &[(0, "a"), (0, "b")]);
        snapshot.brokers[0].response = Ok(elected("g", "master", "east"));
        snapshot.brokers[1].response = Ok(elected("g", role, history));
        codes(&snapshot)
    };
    assert_eq!(beside("master", "west"), ["multiple_masters"]);
    assert!(beside("master", "east").is_empty(), "a failover or a handover");
    assert!(beside("slave", "west").is_empty(), "a fenced master in an old route");
    assert!(beside("master", "").is_empty(), "the controllers are unknown");
}

#[test]
fn a_second_master_is_found_although_no_name_server_lists_it() {
    let beside = |name| {
        let mut snapshot = cluster(&["a", "b"], &[(0, "a")]);
        snapshot.brokers[0].response = Ok(elected("g", "master", "east"));
        snapshot.unregistered = [("b".to_owned(), elected(name, "master", "west"))].into();
        codes(&snapshot)
    };
    assert_eq!(beside("g"), ["multiple_masters", "broker_missing"]);
    assert_eq!(beside("other"), ["broker_missing"]);
}

#[test]
fn two_configured_masters_are_found_unless_one_is_down() {
    let mut snapshot = cluster(&["a", "b"], &[(0, "a"), (0, "b")]);
    assert_eq!(codes(&snapshot), ["multiple_masters"]);
    snapshot.brokers[0].response = Err(Error::other("refused", ""));
    assert_eq!(codes(&snapshot), ["broker_unreachable"]);
}

#[test]
fn a_leader_without_a_majority_is_no_quorum() {
    let of = |down| codes(&with_controllers(cluster(&["a"], &[(0, "a")]), down, &[("a", true)]));
    assert_eq!(of(1), ["controller_unreachable"]);
    assert_eq!(of(2).last(), Some(&"controller_no_quorum"));
}

#[test]
fn a_slave_that_does_not_replicate_is_found_unless_it_has_just_started() {
    let at = |request_ms| {
        let mut snapshot = cluster(&["a", "b"], &[(0, "a"), (1, "b")]);
        for broker in &mut snapshot.brokers {
            broker.request_ms = request_ms;
            let statistics = &mut broker.response.as_mut().unwrap().statistics;
            statistics
                .extend(["shard0CommitLogMaxOffset", "bootTimestamp"].map(|key| (key.to_owned(), "0".to_owned())));
            statistics.extend((broker.id != 0).then(|| ("slaveCopies".to_owned(), "false".to_owned())));
        }
        codes(&snapshot)
    };
    assert!(at(1_000).is_empty());
    assert_eq!(at(6_000), ["slave_disconnected"]);
}

#[test]
fn a_connected_slave_is_found_once_it_misses_a_heartbeat() {
    let after = |silence_ms: &str| {
        let mut snapshot = cluster(&["a", "b"], &[(0, "a"), (1, "b")]);
        for broker in &mut snapshot.brokers {
            let statistics = &mut broker.response.as_mut().unwrap().statistics;
            statistics.insert("shard0CommitLogMaxOffset".to_owned(), "0".to_owned());
            statistics.extend((broker.id != 0).then(|| ("masterSilenceMillis".to_owned(), silence_ms.to_owned())));
        }
        codes(&snapshot)
    };
    assert!(after("5100").is_empty());
    assert_eq!(after("6100"), ["slave_disconnected"]);
}

#[test]
fn a_slave_of_another_group_is_found() {
    let mut snapshot = cluster(&["a", "b"], &[(0, "a"), (1, "b")]);
    for (name, is_found) in [(snapshot.brokers[1].name.clone(), false), ("other".to_owned(), true)] {
        let statistics = &mut snapshot.brokers[1].response.as_mut().unwrap().statistics;
        statistics.insert("masterBrokerName".to_owned(), name);
        assert_eq!(codes(&snapshot).contains(&"slave_of_other_group"), is_found);
    }
}

#[test]
fn a_list_that_cannot_be_read_is_a_finding() {
    let mut snapshot = cluster(&["a"], &[(0, "a")]);
    snapshot
        .expected
        .insert("n".to_owned(), Err(Error::other("denied", "")));
    assert_eq!(codes(&snapshot), ["expected_brokers_unknown"]);
}

#[test]
fn a_wiped_write_permission_is_reported_for_an_existing_group() {
    let mut snapshot = cluster(&["a"], &[(0, "a")]);
    snapshot.wiped = ["retired".to_owned()].into();
    assert!(codes(&snapshot).is_empty());
    snapshot.wiped.insert(snapshot.brokers[0].name.clone());
    assert_eq!(codes(&snapshot), ["write_permission_wiped"]);
}

#[test]
fn a_certificate_is_a_warning_and_then_an_error() {
    let severity = |day: &str| {
        let mut snapshot = cluster(&["a"], &[(0, "a")]);
        let statistics = &mut snapshot.brokers[0].response.as_mut().unwrap().statistics;
        statistics.insert("certificateExpiry.k".to_owned(), format!("1970-01-{day}T00:00:00Z"));
        checks::servers(&snapshot, &ServerLimits::DEFAULT)
            .pop()
            .map(|finding| finding.severity)
    };
    assert_eq!(
        ["16", "14", "02"].map(severity),
        [None, Some(Severity::Warning), Some(Severity::Error)]
    );
}

#[test]
fn every_code_is_translated_and_documented() {
    let sources = [
        include_str!("../doctor.rs"),
        include_str!("accounts.rs"),
        include_str!("capacity.rs"),
        include_str!("certificates.rs"),
        include_str!("checks.rs"),
        include_str!("controllers.rs"),
        include_str!("lag.rs"),
        include_str!("lag/failures.rs"),
        include_str!("lag/findings.rs"),
        include_str!("listeners.rs"),
        include_str!("machine.rs"),
        include_str!("masters.rs"),
        include_str!("members.rs"),
        include_str!("ordering.rs"),
        include_str!("protections.rs"),
        include_str!("quotas.rs"),
        include_str!("settings.rs"),
    ];
    let calls = sources
        .iter()
        .flat_map(|source| ["error(", "warning(", "info("].map(|call| source.split(call).skip(1)));
    let codes: Vec<&str> = calls
        .flatten()
        .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next())
        .collect();
    let translations = include_str!("../../../../broker/console/page/findings.js");
    let manual = include_str!("../../../../docs/reference/mqadmin.md");
    for code in &codes {
        assert!(
            translations.contains(&format!("\n  {code}: [")) && manual.contains(&format!("`{code}`")),
            "{code}"
        );
    }
    assert!(codes.len() > 40, "{codes:?}");
}
