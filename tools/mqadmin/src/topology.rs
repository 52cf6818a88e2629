//! The replica groups that a cluster should have: the registered ones, and those that a name server still expects.

use super::context::{Context, Target};
use super::error::Error;
use super::gaps::{Gap, Warning};
use super::targets::{Group, Targets};
use crate::permitted;
use bytes::Bytes;
use client::Flagged;
use client::NoFields;
use protocol::body::route::{BrokerData, ClusterInfo};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Topology {
    /// Includes the groups that are down, without addresses.
    pub(crate) info: ClusterInfo,
    /// The addresses of the expected brokers that are not registered, by broker name.
    absent: BTreeMap<String, Vec<String>>,
    /// The replica groups that [`Topology::read_own`] has omitted.
    foreign: BTreeSet<String>,
}

/// The fields that `withExpected` adds to the cluster info.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Expected {
    groups: BTreeMap<String, BTreeMap<String, i64>>,
    /// By broker name. Lacks the groups that have not registered since clusters are recorded.
    clusters: BTreeMap<String, String>,
    /// The name server's listener, if the addresses are external ones.
    listener: Option<String>,
}

impl Topology {
    pub(crate) async fn read(context: &Context) -> Result<Topology, Error> {
        let request = RequestCode::GET_BROKER_CLUSTER_INFO;
        let (address, response) = context
            .client
            .invoke_name_server(request, &Flagged(NoFields, &["withExpected"]), Bytes::new())
            .await?;
        let info: ClusterInfo = client::body_of(request, &address, &response)?;
        let expected: Expected = client::body_of(request, &address, &response)?;
        if let Some(listener) = &expected.listener {
            check_distinct(&info, listener)?;
        }
        Ok(Topology::new(info, expected))
    }

    /// Omits the clusters in which the user has no account.
    pub(crate) async fn read_own(context: &Context) -> Result<Topology, Error> {
        let mut topology = Topology::read(context).await?;
        topology.foreign = crate::foreign_clusters::remove(&context.client, &mut topology.info).await;
        Ok(topology)
    }

    /// The topics of these clusters that the user may list.
    pub(crate) async fn topics(&self, context: &Context) -> Result<BTreeSet<String>, Error> {
        if self.foreign.is_empty() {
            permitted::topics(context).await
        } else {
            permitted::topics_of_brokers(context).await
        }
    }

    /// Like [`Topology::read`], for commands that also work with a server that provides only routes.
    pub(crate) async fn read_if_provided(context: &Context) -> Result<Topology, Error> {
        match Topology::read(context).await {
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(Topology::default()),
            Err(error) if error.code().is_some() => {
                let detail = format!("replica groups that are down cannot be detected: {}", error.summary());
                context.gaps.warn(Warning::new("name server", Gap::Unchecked, detail));
                Ok(Topology::default())
            }
            result => result,
        }
    }

    fn new(mut info: ClusterInfo, mut expected: Expected) -> Topology {
        let groups = info.broker_addr_table.values();
        let registered: BTreeSet<String> = groups.flat_map(|group| group.broker_addrs.values().cloned()).collect();
        let mut absent = BTreeMap::new();
        for (name, mut members) in expected.groups {
            // An address that is registered under another name belongs to a renamed broker.
            members.retain(|address, _id| !registered.contains(address));
            if !members.is_empty() && !info.broker_addr_table.contains_key(&name) {
                add_down_group(&mut info, &name, expected.clusters.remove(&name));
            }
            absent.insert(name, members.into_keys().collect());
        }
        Topology {
            info,
            absent,
            foreign: BTreeSet::new(),
        }
    }

    fn group(&self, data: &BrokerData) -> Group {
        // A route shows an acting master as the master, although it accepts no changes.
        let known = self.info.broker_addr_table.get(&data.broker_name);
        let data = known.filter(|known| !known.broker_addrs.is_empty()).unwrap_or(data);
        Group {
            data: data.clone(),
            absent: self.absent.get(&data.broker_name).cloned().unwrap_or_default(),
        }
    }

    /// The groups of one cluster, or of all.
    pub(crate) fn of_cluster(&self, context: &Context, cluster: Option<&str>) -> Result<Targets, Error> {
        let groups: Vec<&BrokerData> = match cluster {
            Some(cluster) => Context::brokers_of(&self.info, cluster)?.into_values().collect(),
            None => self.info.broker_addr_table.values().collect(),
        };
        Ok(Targets::new(context, groups.into_iter().map(|data| self.group(data))))
    }

    /// The groups that have a topic, or may have it. Only masters register topics, so a route can lack the others.
    pub(crate) async fn of_topic(&self, context: &Context, topic: &str) -> Result<Targets, Error> {
        let (mut hosts, unrouted) = match context.admin.topic_route(topic).await {
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => (Vec::new(), Some(error)),
            route => (route?.broker_datas, None),
        };
        // A topic without a broker of the user's own keeps the others, so that their denial is reported.
        let is_own = |host: &BrokerData| !self.foreign.contains(&host.broker_name);
        if hosts.iter().any(is_own) {
            hosts.retain(is_own);
        }
        let mut down = Vec::new();
        for (name, group) in &self.info.broker_addr_table {
            match group.broker_addrs.first_key_value() {
                _ if hosts.iter().any(|host| host.broker_name == *name) => {}
                Some((0, _master)) => {}
                Some((_id, slave)) => match context.admin.topic_config(slave, topic).await {
                    Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => {}
                    _present_or_unknown => hosts.push(group.clone()),
                },
                None => down.push(group),
            }
        }
        for group in down {
            if hosts
                .iter()
                .any(|host| group.cluster.is_empty() || host.cluster == group.cluster)
            {
                hosts.push(group.clone());
            } else {
                let detail = "all its brokers are down, so its topics are unknown";
                context
                    .gaps
                    .warn(Warning::of_absent(&group.broker_name, Gap::Unchecked, detail));
            }
        }
        match unrouted {
            Some(error) if hosts.is_empty() => Err(error.into()),
            _ => Ok(Targets::new(context, hosts.iter().map(|data| self.group(data)))),
        }
    }
}

fn add_down_group(info: &mut ClusterInfo, name: &str, cluster: Option<String>) {
    if let Some(cluster) = &cluster {
        info.cluster_addr_table.entry(cluster.clone()).or_default();
    }
    for (candidate, names) in &mut info.cluster_addr_table {
        // A group of an unknown cluster may belong to any.
        if cluster.as_ref().is_none_or(|cluster| cluster == candidate) {
            names.insert(name.to_owned());
        }
    }
    let data = BrokerData {
        broker_name: name.to_owned(),
        cluster: cluster.unwrap_or_default(),
        ..BrokerData::default()
    };
    info.broker_addr_table.insert(name.to_owned(), data);
}

/// A command would otherwise succeed twice on one broker, and never reach the other.
fn check_distinct(info: &ClusterInfo, listener: &str) -> Result<(), Error> {
    let mut owners = BTreeMap::new();
    for (name, group) in &info.broker_addr_table {
        for address in group.broker_addrs.values() {
            if let Some(other) = owners.insert(address, name) {
                let cause = format!("brokers of {other} and {name} share the address {address} of listener {listener}");
                return Err(Error::other(cause, "give each broker its own in advertisedListeners"));
            }
        }
    }
    Ok(())
}

impl Context {
    /// The expected replica groups of a target.
    pub(crate) async fn targets(&self, target: &Target) -> Result<Targets, Error> {
        let cluster = match target {
            Target::Broker(address) => return Ok(Targets::at(self, std::slice::from_ref(address))),
            Target::Cluster(cluster) => Some(cluster.as_str()),
            Target::AllClusters => None,
        };
        let topology = match cluster {
            Some(_named) => Topology::read(self).await?,
            None => Topology::read_own(self).await?,
        };
        let targets = topology.of_cluster(self, cluster)?;
        if targets.is_empty() {
            return Err(Error::other(
                "no broker is registered",
                "start one with -n or namesrvAddr",
            ));
        }
        Ok(targets)
    }

    /// See [`Topology::of_topic`].
    pub(crate) async fn targets_of_topic(&self, topic: &str) -> Result<Targets, Error> {
        Topology::read_if_provided(self).await?.of_topic(self, topic).await
    }

    /// The groups of `cluster` if one is named, and otherwise those of the topic.
    pub(crate) async fn targets_in(&self, cluster: Option<&str>, topic: &str) -> Result<Targets, Error> {
        match cluster {
            Some(cluster) => self.targets(&Target::Cluster(cluster.trim().to_owned())).await,
            None => self.targets_of_topic(topic).await,
        }
    }

    /// Name servers do not replicate to each other, so each is a target of its own.
    pub(crate) fn name_servers(&self) -> Targets {
        Targets::at(self, self.client.name_servers())
    }

    /// See [`Topology::info`].
    pub(crate) async fn expected_cluster_info(&self) -> Result<ClusterInfo, Error> {
        Ok(Topology::read(self).await?.info)
    }

    /// Warns about the groups that are down, for commands that show only the name server's tables.
    pub(crate) async fn warn_of_down_groups(&self, cluster: Option<&str>) -> Result<(), Error> {
        let topology = Topology::read_if_provided(self).await?;
        topology.of_cluster(self, cluster)?.warn_of_down_groups();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_group_that_is_down_belongs_to_its_cluster_and_a_renamed_one_to_none() {
        let mut info = ClusterInfo::default();
        add_down_group(&mut info, "up", Some("east".to_owned()));
        info.broker_addr_table
            .get_mut("up")
            .unwrap()
            .broker_addrs
            .insert(0, "a:1".to_owned());
        let expected = json!({
            "groups": {"up": {"a:1": 0}, "renamed": {"a:1": 0}, "down": {"b:1": 0}, "unknown": {"c:1": 0}},
            "clusters": {"renamed": "east", "down": "west"},
        });
        let topology = Topology::new(info, serde_json::from_value(expected).unwrap());
        assert_eq!(
            json!(topology.info.cluster_addr_table),
            json!({"east": ["unknown", "up"], "west": ["down", "unknown"]})
        );
    }
}
