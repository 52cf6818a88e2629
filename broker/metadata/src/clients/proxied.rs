//! The gRPC clients that proxies report, on core 0.
//!
//! They appear in admin queries and metrics, but are not group members: they pop, so they need no share of the queues,
//! and counting them in a rebalance would leave queues without a pull consumer. A proxy reports its clients in numbered
//! pages, so that a change costs one page. Each page replaces the previous one with its number from that connection.

use crate::clients::{Channel, ChannelName, ClosedChannels, sent_bytes};
use crate::error::Error;
use crate::table_memory::{TableMemory, bytes};
use protocol::body::group::{Connection, ConsumerConnection, ProducerConnection, ProducerInfo, ProducerTableInfo};
use protocol::body::proxied_clients::ProxiedClient;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Limits on the pages of one connection, and on the total size of the requests that carried them.
const PAGES_MAX: u16 = 1024;
const BYTES_MAX: usize = 64 << 20;
/// The memory by which a proxy's client exceeds the member of a group.
const CLIENT_EXTRA_BYTES: usize = 60;

/// The latest report of each proxy. `C` identifies a connection.
#[derive(Debug)]
pub struct ProxiedClients<C = Channel> {
    reports: HashMap<C, Report>,
    closed: ClosedChannels<C>,
    /// The sum of [`Report::bytes`].
    bytes: usize,
}

/// A part of a proxy's client list.
#[derive(Debug)]
pub struct ClientPage {
    pub number: u16,
    pub clients: Vec<ProxiedClient>,
    /// The size of the request body, in bytes.
    pub size: usize,
}

impl ClientPage {
    /// Its memory once it is stored.
    fn bytes(&self) -> usize {
        let of_client = |client: &ProxiedClient| {
            let subscriptions = client
                .consumer
                .iter()
                .flat_map(|consumer| &consumer.subscription_data_set);
            let consumer = client.consumer.iter().map(|consumer| &consumer.group_name);
            let groups = consumer
                .chain(&client.producer_groups)
                .map(|name| bytes::PAIR / 3 + 2 * name.len());
            let texts = client.connection.client_id.len() + client.connection.client_addr.len();
            let texts = texts
                + client
                    .other_addrs
                    .iter()
                    .map(|addr| size_of::<String>() + addr.len())
                    .sum::<usize>();
            bytes::MEMBER + CLIENT_EXTRA_BYTES + texts + groups.chain(subscriptions.map(sent_bytes)).sum::<usize>()
        };
        bytes::PAIR + self.clients.iter().map(of_client).sum::<usize>()
    }
}

/// Clients by group and page number.
type Groups = BTreeMap<String, BTreeMap<u16, Vec<Arc<ProxiedClient>>>>;

#[derive(Debug, Default)]
struct Report {
    proxy_id: String,
    pages: BTreeMap<u16, StoredPage>,
    /// The total size of the pages.
    size: usize,
    /// Their memory.
    bytes: usize,
    consumers: Groups,
    producers: Groups,
}

#[derive(Debug)]
struct StoredPage {
    clients: Vec<Arc<ProxiedClient>>,
    size: usize,
    bytes: usize,
    received: Instant,
}

impl Report {
    fn insert(&mut self, page: ClientPage, received: Instant) {
        let (bytes, ClientPage { number, clients, size }) = (page.bytes(), page);
        self.bytes += bytes;
        let clients: Vec<_> = clients.into_iter().map(Arc::new).collect();
        for client in &clients {
            let add = |groups: &mut Groups, name: &String| {
                let pages = groups.entry(name.clone()).or_default();
                pages.entry(number).or_default().push(Arc::clone(client));
            };
            if let Some(consumer) = &client.consumer {
                add(&mut self.consumers, &consumer.group_name);
            }
            for name in &client.producer_groups {
                add(&mut self.producers, name);
            }
        }
        self.size += size;
        self.pages.insert(
            number,
            StoredPage {
                clients,
                size,
                bytes,
                received,
            },
        );
    }

    fn remove(&mut self, number: u16) {
        let Some(page) = self.pages.remove(&number) else { return };
        self.size -= page.size;
        self.bytes -= page.bytes;
        let remove = |groups: &mut Groups, name: &String| {
            let Some(pages) = groups.get_mut(name) else { return };
            pages.remove(&number);
            if pages.is_empty() {
                groups.remove(name);
            }
        };
        for client in &page.clients {
            if let Some(consumer) = &client.consumer {
                remove(&mut self.consumers, &consumer.group_name);
            }
            for name in &client.producer_groups {
                remove(&mut self.producers, name);
            }
        }
    }
}

impl<C: ChannelName> Default for ProxiedClients<C> {
    fn default() -> Self {
        ProxiedClients {
            reports: hash_map(),
            closed: ClosedChannels::default(),
            bytes: 0,
        }
    }
}

impl<C: ChannelName> ProxiedClients<C> {
    /// The memory of the table.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks that there is memory for a page. One that is no larger than its previous version always fits.
    ///
    /// # Errors
    /// The share is too full. These lists only serve admin tools, so they are one holder.
    pub fn check_memory(&self, channel: C, page: &ClientPage, memory: &TableMemory) -> Result<(), Error> {
        let old = self
            .reports
            .get(&channel)
            .and_then(|report| report.pages.get(&page.number));
        let added = page.bytes().saturating_sub(old.map_or(0, |old| old.bytes));
        memory.check_clients("clients of proxies", added, |_max| self.bytes)
    }

    /// Stores a page of a proxy's report, unless its connection has already closed.
    ///
    /// # Errors
    /// The connection's report exceeds a limit. Its other pages are kept.
    pub fn on_page(&mut self, channel: C, proxy_id: String, page: ClientPage, now: Instant) -> Result<(), Error> {
        if self.closed.contains(channel) {
            return Ok(());
        }
        let report = self.reports.entry(channel).or_default();
        report.proxy_id = proxy_id;
        self.bytes -= report.bytes;
        report.remove(page.number);
        self.bytes += report.bytes;
        if page.number >= PAGES_MAX || report.size + page.size > BYTES_MAX {
            return Err(Error::InvalidParameter(format!(
                "the proxy's client list has more than {PAGES_MAX} pages or {} MiB; fix: add proxies",
                BYTES_MAX >> 20
            )));
        }
        self.bytes += page.bytes();
        report.insert(page, now);
        Ok(())
    }

    /// Removes the report of a closed connection.
    pub fn on_close(&mut self, channel: C) {
        self.closed.insert(channel);
        self.bytes -= self.reports.remove(&channel).map_or(0, |report| report.bytes);
    }

    /// Unlists a consumer that has terminated at one proxy. Returns false if another proxy lists its ID, which may be
    /// that of another client.
    pub fn on_termination(&mut self, proxy_id: &str, consumer_group: &str, client_id: &str) -> bool {
        let mut is_last = true;
        for report in self.reports.values_mut() {
            let pages = report.consumers.get_mut(consumer_group).into_iter();
            for clients in pages.flat_map(BTreeMap::values_mut) {
                if report.proxy_id == proxy_id {
                    clients.retain(|client| client.connection.client_id != client_id);
                } else {
                    is_last &= clients.iter().all(|client| client.connection.client_id != client_id);
                }
            }
        }
        is_last
    }

    /// Removes the pages that are older than `limit`.
    pub fn expire(&mut self, now: Instant, limit: Duration) {
        self.reports.retain(|_channel, report| {
            let expired = report
                .pages
                .iter()
                .filter(|(_number, page)| now - page.received > limit);
            let expired: Vec<u16> = expired.map(|(number, _page)| *number).collect();
            expired.into_iter().for_each(|number| report.remove(number));
            !report.pages.is_empty()
        });
        self.bytes = self.reports.values().map(|report| report.bytes).sum();
    }

    /// Whether the connection belongs to a proxy that reports its clients.
    #[must_use]
    pub fn is_proxy(&self, channel: C) -> bool {
        self.reports.contains_key(&channel)
    }

    /// The names of the consumer groups that have a client.
    #[must_use]
    pub fn consumer_groups(&self) -> BTreeSet<&str> {
        let names = self.reports.values().flat_map(|report| report.consumers.keys());
        names.map(String::as_str).collect()
    }

    /// The consumers of a group, by client ID.
    #[must_use]
    pub fn consumers(&self, consumer_group: &str) -> BTreeMap<&str, &ProxiedClient> {
        by_id(self.reports.values().map(|report| &report.consumers), consumer_group)
    }

    /// The IDs of a group's consumers. One that is connected through several proxies is repeated.
    pub fn consumer_ids(&self, consumer_group: &str) -> impl Iterator<Item = &str> {
        let pages = self
            .reports
            .values()
            .filter_map(|report| report.consumers.get(consumer_group));
        let clients = pages.flat_map(BTreeMap::values).flatten();
        clients.map(|client| client.connection.client_id.as_str())
    }

    /// The connections of the proxies that have a consumer of the group.
    pub fn proxies_of(&self, consumer_group: &str) -> impl Iterator<Item = C> {
        let reports = self.reports.iter();
        reports.filter_map(|(channel, report)| report.consumers.contains_key(consumer_group).then_some(*channel))
    }

    /// Adds a group's proxied consumers to the connection list in `members`. The settings in `members` take precedence.
    #[must_use]
    pub fn consumer_connection(
        &self,
        consumer_group: &str,
        mut members: Option<ConsumerConnection>,
    ) -> Option<ConsumerConnection> {
        for (client, connection) in connections(self.reports.values().map(|report| &report.consumers), consumer_group) {
            let Some(consumer) = &client.consumer else { continue };
            let all = members.get_or_insert_with(|| ConsumerConnection {
                consume_from_where: consumer.consume_from_where,
                consume_type: consumer.consume_type,
                message_model: consumer.message_model,
                ..ConsumerConnection::default()
            });
            all.connection_set.push(connection);
            for data in &consumer.subscription_data_set {
                let known = all.subscription_table.entry(data.topic.clone());
                known.or_insert_with(|| data.clone());
            }
        }
        members
    }

    /// Replaces the proxies among a producer group's `members` with their clients.
    #[must_use]
    pub fn producer_connection(
        &self,
        producer_group: &str,
        members: Option<ProducerConnection>,
    ) -> Option<ProducerConnection> {
        let mut all = members.unwrap_or_default();
        all.connection_set.retain(|member| !self.has_proxy(&member.client_id));
        let clients = connections(self.reports.values().map(|report| &report.producers), producer_group);
        all.connection_set
            .extend(clients.map(|(_client, connection)| connection));
        (!all.connection_set.is_empty()).then_some(all)
    }

    /// Replaces the proxies in the table of all producers with their clients. `now` and `wall_ms` must be the same
    /// instant.
    #[must_use]
    pub fn producer_table(&self, mut table: ProducerTableInfo, now: Instant, wall_ms: i64) -> ProducerTableInfo {
        for members in table.data.values_mut() {
            members.retain(|member| !self.has_proxy(&member.client_id));
        }
        let mut listed = BTreeSet::new();
        for report in self.reports.values() {
            let received = report.pages.values().map(|page| page.received).max().unwrap_or(now);
            let ago_ms = i64::try_from((now - received).as_millis()).unwrap_or(i64::MAX);
            for (group, pages) in &report.producers {
                let connections = pages.values().flatten().map(|client| &client.connection);
                let unlisted = connections.filter(|&connection| listed.insert((group, &connection.client_id)));
                let infos = unlisted.map(|connection| ProducerInfo {
                    client_id: connection.client_id.clone(),
                    language: connection.language,
                    last_update_timestamp: wall_ms.saturating_sub(ago_ms),
                    remote_ip: format!("/{}", connection.client_addr),
                    version: connection.version,
                });
                table.data.entry(group.clone()).or_default().extend(infos);
            }
        }
        table.data.retain(|_group, members| !members.is_empty());
        table
    }

    /// Whether a client ID belongs to a proxy that reports its clients.
    #[must_use]
    pub fn has_proxy(&self, client_id: &str) -> bool {
        self.reports.values().any(|report| report.proxy_id == client_id)
    }
}

/// Returns a group's clients by ID. A client connected through several proxies is listed once.
fn by_id<'a>(reports: impl Iterator<Item = &'a Groups>, group: &str) -> BTreeMap<&'a str, &'a ProxiedClient> {
    let clients = reports.filter_map(|groups| groups.get(group));
    clients
        .flat_map(|pages| pages.values().flatten())
        .map(|client| (client.connection.client_id.as_str(), &**client))
        .collect()
}

/// Lists a group's clients in the order of their IDs. Clients that share an ID are listed once per telemetry stream.
fn connections<'a>(
    reports: impl Iterator<Item = &'a Groups>,
    group: &str,
) -> impl Iterator<Item = (&'a ProxiedClient, Connection)> {
    let mut by_id: BTreeMap<&str, Vec<&ProxiedClient>> = BTreeMap::new();
    let pages = reports
        .filter_map(|groups| groups.get(group))
        .flat_map(BTreeMap::values);
    for client in pages.flatten() {
        let same = by_id.entry(&client.connection.client_id).or_default();
        // A report from before a proxy's restart or reconnection may list the same connection.
        same.retain(|other| other.has_stream && other.connection.client_addr != client.connection.client_addr);
        if client.has_stream || same.is_empty() {
            same.push(client);
        }
    }
    by_id.into_values().flatten().flat_map(|client| {
        let addresses = std::iter::once(&client.connection.client_addr).chain(&client.other_addrs);
        addresses.map(move |address| {
            let client_addr = address.clone();
            (
                client,
                Connection {
                    client_addr,
                    ..client.connection.clone()
                },
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::body::heartbeat::ConsumerData;

    fn consumer(client_id: &str) -> ProxiedClient {
        ProxiedClient {
            connection: Connection {
                client_id: client_id.to_owned(),
                ..Connection::default()
            },
            consumer: Some(ConsumerData {
                group_name: "g".to_owned(),
                ..ConsumerData::default()
            }),
            ..ProxiedClient::default()
        }
    }

    fn ids(table: &ProxiedClients<u8>) -> Vec<&str> {
        table.consumers("g").into_keys().collect()
    }

    fn page(number: u16, ids: &[&str]) -> ClientPage {
        let clients = ids.iter().copied().map(consumer).collect();
        ClientPage {
            number,
            clients,
            size: 1 << 20,
        }
    }

    #[test]
    fn a_page_lasts_until_it_is_replaced_or_expires_or_its_connection_closes() {
        let (mut table, start) = (ProxiedClients::default(), Instant::now());
        let minute = Duration::from_secs(60);
        let report = |table: &mut ProxiedClients<u8>, proxy: u8, page, now| {
            table.on_page(proxy, proxy.to_string(), page, now).unwrap();
        };
        report(&mut table, 1, page(0, &["a", "b"]), start);
        report(&mut table, 1, page(1, &["d"]), start);
        report(&mut table, 2, page(0, &["b", "c"]), start);
        assert_eq!(ids(&table), ["a", "b", "c", "d"]);
        report(&mut table, 1, page(0, &["b"]), start + minute);
        assert_eq!(ids(&table), ["b", "c", "d"]);
        table.expire(start + 2 * minute, minute);
        assert_eq!(ids(&table), ["b"]);
        table.on_close(1);
        report(&mut table, 1, page(0, &["late"]), start + minute);
        assert_eq!(table.consumer_connection("g", None), None);
    }

    #[test]
    fn a_report_is_limited_in_pages_and_bytes() {
        let mut table = ProxiedClients::default();
        let mut accepts = |number| {
            table
                .on_page(1_u8, String::new(), page(number, &["a"]), Instant::now())
                .is_ok()
        };
        assert!(!accepts(PAGES_MAX));
        assert!((0..64).all(&mut accepts));
        assert!(!accepts(64) && accepts(63));
    }
}
