//! Registers the proxy with the masters of its clients' topics.
//!
//! A heartbeat makes the proxy a member of its producers' groups, so that it receives their transaction checks. It also
//! reports the clients themselves, for admin tools and metrics. Each heartbeat covers one page of clients
//! ([`crate::clients::pages`]), so a change costs one page however many clients there are.

use crate::api::refusal::Outcome;
use crate::calls::exclusions;
use crate::cluster::brokers::{REQUEST_TIMEOUT, check_success};
use crate::cluster::topic_route::TopicRoute;
use crate::service::Proxy;
use protocol::body::heartbeat::ProducerData;
use protocol::body::proxied_clients::{PROXY_HEARTBEAT, ProxiedClient, ProxyHeartbeat};
use protocol::body::to_java_json;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use runtime::sync::join_all;
use runtime::{Instant, TimeSlice};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which every page is reported, because brokers expire registrations and lose them in a restart.
const INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between heartbeat rounds, so that clients connecting at about the same time are reported in one
/// round.
const PAUSE: Duration = Duration::from_millis(500);
/// Maximum total size of the client entries in one heartbeat, which must stay within the brokers' request limits.
/// Clients beyond this limit are not reported.
const CLIENTS_SIZE_MAX: usize = 2 << 20;
/// Maximum producer groups in one heartbeat. Further groups follow in more heartbeats.
const PRODUCER_GROUPS_MAX: usize = 20_000;
const LOOKUPS_AT_ONCE: usize = 64;

/// The part of a page that concerns one broker.
#[derive(Default)]
struct Report {
    producer_groups: BTreeSet<String>,
    clients: Vec<ProxiedClient>,
    clients_size: usize,
}

/// The brokers that failed in one round.
#[derive(Default)]
struct Failures {
    logged: BTreeSet<String>,
    /// These brokers are skipped, because each further page would wait for a timeout.
    unresponsive: BTreeSet<String>,
}

/// Reports all pages periodically, and a page when it changes. Never returns.
pub(crate) async fn stay_registered(proxy: Rc<Proxy>) {
    let on_change = proxy.clients().pages().on_change();
    // By page: the brokers that were sent its clients.
    let mut recipients: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
    let mut next_refresh = Instant::now();
    loop {
        let mut pages = proxy.clients().pages().take_changed();
        if Instant::now() >= next_refresh {
            next_refresh = Instant::now() + INTERVAL;
            pages.extend(0..proxy.clients().pages().count());
        }
        let (mut failures, mut slice) = (Failures::default(), TimeSlice::start());
        for page in pages {
            let recipients = recipients.entry(page).or_default();
            report_page(&proxy, page, recipients, &mut failures).await;
            slice.step().await;
        }
        runtime::sleep(PAUSE).await;
        let _changed = runtime::timeout(next_refresh - Instant::now(), on_change.notified()).await;
    }
}

async fn report_page(proxy: &Rc<Proxy>, page: usize, recipients: &mut BTreeSet<String>, failures: &mut Failures) {
    let mut reports = reports(proxy, page, &routes_by_topic(proxy, page).await);
    // An empty report removes the last clients from a broker that is no longer used. Without a connection, the broker
    // has removed them already.
    for address in std::mem::replace(recipients, reports.keys().cloned().collect()) {
        if proxy.brokers.cluster().rpc.open_connection(&address).is_some() {
            reports.entry(address).or_default();
        }
    }
    reports.retain(|address, _report| !failures.unresponsive.contains(address));
    let sends = reports.into_iter().map(async |(address, report)| {
        let response = send(proxy, &address, page, report).await;
        (address, response)
    });
    for (address, response) in join_all(sends).await {
        failures.unresponsive.extend(response.is_err().then(|| address.clone()));
        if let Err(error) = response.and_then(check_success)
            && failures.logged.insert(address.clone())
        {
            tracing::warn!(address, %error, "failed to register the proxy's clients with a broker; will retry");
        }
    }
}

fn topics_of(client: &ProxiedClient) -> impl Iterator<Item = &String> {
    let subscriptions = client.consumer.iter().flat_map(|data| &data.subscription_data_set);
    subscriptions.map(|data| &data.topic).chain(&client.producer_groups)
}

/// Returns the routes of a page's topics. A topic without a route is retried in the next round.
async fn routes_by_topic(proxy: &Proxy, page: usize) -> BTreeMap<String, Arc<TopicRoute>> {
    let topics: Vec<String> = {
        let clients = proxy.clients();
        let topics: BTreeSet<&String> = clients.descriptions(page).flat_map(topics_of).collect();
        topics.into_iter().cloned().collect()
    };
    let (mut routes, mut slice) = (BTreeMap::new(), TimeSlice::start());
    for topics in topics.chunks(LOOKUPS_AT_ONCE) {
        let found = join_all(topics.iter().map(|topic| proxy.brokers.cluster().route(topic))).await;
        routes.extend(
            topics
                .iter()
                .zip(found)
                .filter_map(|(topic, route)| Some((topic.clone(), route.ok()?))),
        );
        slice.step().await;
    }
    routes
}

/// Builds a page's report for each master address.
fn reports(proxy: &Proxy, page: usize, routes: &BTreeMap<String, Arc<TopicRoute>>) -> BTreeMap<String, Report> {
    let clients = proxy.clients();
    let mut reports: BTreeMap<String, Report> = BTreeMap::new();
    for client in clients.descriptions(page) {
        let scope = clients.get(&client.connection.client_id).map(|client| &client.scope);
        let masters_of = |topic: &String| {
            let masters = routes.get(topic).into_iter().flat_map(|route| route.masters());
            masters.filter_map(move |(member, address)| scope?.allows(&member.cluster).then_some(address))
        };
        let takes_checks = |topic: &&String| clients.takes_checks(&client.connection.client_id, topic);
        for topic in client.producer_groups.iter().filter(takes_checks) {
            for address in masters_of(topic) {
                let report = reports.entry(address.to_owned()).or_default();
                report.producer_groups.insert(topic.clone());
            }
        }
        let size = to_java_json(client).len();
        let addresses: BTreeSet<&str> = topics_of(client).flat_map(masters_of).collect();
        for address in addresses {
            let report = reports.entry(address.to_owned()).or_default();
            if report.clients_size + size <= CLIENTS_SIZE_MAX {
                report.clients_size += size;
                report.clients.push(client.clone());
            }
        }
    }
    reports
}

/// Sends a report, and returns the broker's last response.
async fn send(proxy: &Rc<Proxy>, address: &str, page: usize, report: Report) -> Outcome<Box<Frame>> {
    let mut groups = report
        .producer_groups
        .into_iter()
        .map(|group_name| ProducerData { group_name });
    let (mut clients, mut page) = (report.clients, Some(page));
    loop {
        let heartbeat = ProxyHeartbeat {
            client_id: proxy.shared.id.clone(),
            producer_data_set: groups.by_ref().take(PRODUCER_GROUPS_MAX).collect(),
            proxied_clients: std::mem::take(&mut clients),
        };
        // Only the first heartbeat is marked as a page, because each marked one replaces it.
        let number = page.take().map(|page| page.to_string());
        let fields = |out: &mut HeaderWriter<'_>| number.iter().for_each(|number| out.put(PROXY_HEARTBEAT, number));
        let (code, body) = (RequestCode::HEART_BEAT, to_java_json(&heartbeat).into());
        let response = proxy
            .brokers
            .invoke_with(address, code, fields, body, REQUEST_TIMEOUT)
            .await?;
        exclusions::on_response(proxy, &response);
        if groups.len() == 0 {
            return Ok(response);
        }
    }
}
