//! Finds replica groups in which several masters accept sends.
//!
//! Two brokers can both report that they are master during an ordinary failover or handover, but their controllers
//! let only one acknowledge sends. Masters are rivals only if nothing arbitrates between them. Their epochs do not show
//! that, because the controllers of two sites count separately.

use super::collect::{BrokerState, Snapshot};
use super::{Finding, error};
use std::collections::BTreeMap;

/// The source of a master's role.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Authority<'a> {
    /// The controllers that know the group under this random ID.
    Controllers(&'a str),
    /// The configuration of the broker at this address.
    Configuration(&'a str),
}

/// `None` for a slave, and for an elected master that does not identify its controllers.
fn authority<'a>(address: &'a str, state: &'a BrokerState, is_listed_as_master: bool) -> Option<Authority<'a>> {
    if let Some(role) = state.statistics.get("electedAs") {
        let history = state.statistics.get("groupHistory")?;
        return (role == "master" && !history.is_empty()).then_some(Authority::Controllers(history));
    }
    let has_elections = ["enableControllerMode", "enableDLegerCommitLog"]
        .into_iter()
        .any(|key| state.config.get(key).is_some_and(|value| value == "true"));
    (is_listed_as_master && !has_elections).then_some(Authority::Configuration(address))
}

pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let registered = snapshot.brokers.iter().filter_map(|broker| {
        let authority = authority(&broker.address, broker.response.as_ref().ok()?, broker.id == 0)?;
        Some((&broker.name, &broker.address, authority))
    });
    // The address may belong to another group by now.
    let unregistered = snapshot.unregistered.iter().filter_map(|(address, state)| {
        let authority = authority(address, state, false)?;
        Some((state.statistics.get("brokerName")?, address, authority))
    });
    let mut groups: BTreeMap<&str, BTreeMap<&str, Authority<'_>>> = BTreeMap::new();
    for (name, address, authority) in registered.chain(unregistered) {
        groups.entry(name).or_default().insert(address, authority);
    }
    groups.retain(|_name, masters| masters.values().any(|one| masters.values().next() != Some(one)));
    let findings = groups.into_iter().map(|(name, masters)| {
        let addresses = Vec::from_iter(masters.into_keys()).join(", ");
        let cause = format!("it has several masters ({addresses}), and each stores messages that the others lack");
        let fix = "choose one, and kill the others and their slaves; keep their stores, and set asyncLearner=true \
                   before they restart, or brokerRole=SLAVE without controllers; see docs/operating/second-site.md";
        error("multiple_masters", format!("replica group {name}"), cause, fix).with("addresses", addresses)
    });
    findings.collect()
}
