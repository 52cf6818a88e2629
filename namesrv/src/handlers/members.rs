//! Requests about the expected brokers: list (19,410) and forget (19,411).

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::expected_brokers::StoreReport;
use crate::listeners::View;
use crate::name_server::NameServer;
use protocol::body::lenient::from_request;
use protocol::body::members::{ExpectedBrokers, ForgetBrokers};
use protocol::body::route::ClusterInfo;
use protocol::body::to_standard_json;
use protocol::frame::Frame;
use remoting::Connection;
use std::collections::BTreeMap;

/// Any user may read this, so it has only names and addresses.
#[derive(serde::Serialize)]
struct Topology<'a> {
    #[serde(flatten)]
    registered: ClusterInfo,
    /// The expected brokers, by broker name and address.
    groups: BTreeMap<String, BTreeMap<String, i64>>,
    /// The cluster of each expected group.
    clusters: BTreeMap<String, String>,
    /// The listener that received the request.
    listener: Option<&'a str>,
}

/// The response to `GET_BROKER_CLUSTER_INFO` with `withExpected`, which mqadmin sends.
pub(crate) fn topology(server: &NameServer, view: View<'_>, registered: ClusterInfo) -> Response {
    let (groups, clusters) = (expected(server, view).groups, server.expected_brokers.clusters());
    Response::body(to_standard_json(&Topology {
        registered,
        groups,
        clusters,
        listener: view.listener,
    }))
}

/// The response to `GET_EXPECTED_BROKERS`.
#[derive(serde::Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    expected: ExpectedBrokers,
    /// The listener that received the request.
    listener: Option<&'a str>,
    /// The address of each registered broker, by listener, broker name and internal address.
    advertised: BTreeMap<&'a str, BTreeMap<String, BTreeMap<String, Option<String>>>>,
}

pub(crate) fn list(server: &NameServer, connection: &Connection) -> Response {
    let view = server.view(connection);
    let of_listener = |listener| {
        let groups = server.routes.borrow().cluster_info().broker_addr_table.into_iter();
        let groups = groups.map(|(name, group)| {
            let brokers = group.broker_addrs.into_values().map(|address| {
                let advertised = view.brokers.advertised(&name, &address).remove(listener);
                (address, advertised)
            });
            (group.broker_name, brokers.collect())
        });
        (listener, groups.collect())
    };
    Response::body(to_standard_json(&Report {
        expected: expected(server, view),
        listener: view.listener,
        advertised: server.listeners.names().map(of_listener).collect(),
    }))
}

fn expected(server: &NameServer, view: View<'_>) -> ExpectedBrokers {
    let list = &server.expected_brokers;
    list.forget_renamed(|name| server.is_registered(name));
    let mut expected = list.report();
    for (name, group) in &mut expected.groups {
        let translated = std::mem::take(group).into_iter().map(|(mut address, id)| {
            view.translate(name, &mut address);
            (address, id)
        });
        *group = translated.collect();
    }
    expected
}

/// Reads the fields that RingMQ's brokers add to a registration.
pub(crate) fn store_report(request: &Frame) -> Option<StoreReport> {
    let field = |name| request.ext().get(name).map(|text| text.into_cow().into_owned());
    Some(StoreReport {
        identity: field("storeIdentity")?,
        has_default_name: field("hasDefaultName")? == "true",
        former_address: field("formerAddr"),
    })
}

/// Records the registered brokers of a group as expected.
pub(crate) fn record(server: &NameServer, broker_name: &str, store: Option<StoreReport>) {
    let group = server.routes.borrow().member_group("", broker_name);
    server.expected_brokers.record(broker_name, &group.broker_addrs);
    if let Some(cluster) = server.routes.borrow().cluster_of(broker_name) {
        server.expected_brokers.record_cluster(broker_name, cluster);
    }
    let is_registered = |name: &str| server.is_registered(name);
    server.expected_brokers.record_store(broker_name, store, is_registered);
}

pub(crate) async fn forget(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    let ForgetBrokers { broker_name, address } = from_request(request.body())?;
    let list = &server.expected_brokers;
    let unsaved = |error| Refusal::Save {
        path: list.path(),
        error,
    };
    list.sync().await.map_err(unsaved)?;
    let registered = server.routes.borrow().member_group("", &broker_name).broker_addrs;
    let forgotten = list.forget(&broker_name, |known| {
        let is_named = |address: &String| {
            address == known
                || list
                    .advertised(&broker_name, known)
                    .values()
                    .any(|other| other == address)
        };
        address.as_ref().is_none_or(is_named) && registered.values().all(|live| live != known)
    });
    list.sync().await.map_err(unsaved)?;
    tracing::info!(broker_name, ?forgotten, "brokers are no longer expected");
    Ok(Response::body(to_standard_json(&forgotten)))
}
