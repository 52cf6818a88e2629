//! Commands that create a topic or group without overwriting one, and that change some settings and keep the others.
//!
//! Apache's `updateTopic` and `updateSubGroup` replace every setting, and brokers have no request for a partial update.
//! These commands read the settings of each broker first, and write nothing unless every read succeeded.

use super::args::attribute;
use super::context::{Context, Target};
use super::error::Error;
use super::name_server::delete_kv;
use super::outcomes::{Outcome, Outcomes, addresses};
use super::registry::{Entry, Run};
use super::targets::Broker;
use super::topic_settings::{ORDER_NAMESPACE, put_order_conf};
use super::topology::Topology;
use clap::Args;
use client::{Admin, Client};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfig;
use protocol::header::group::GetSubscriptionGroupConfigRequest;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::io::Write;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<Show<TopicConfig>>(
        ("", "topic settings"),
        "Show a topic's settings on each broker",
        &["--name Orders", "-t Orders -o json"],
    ),
    Entry::new::<Change<TopicConfig, true>>(
        ("", "topic add"),
        "Create a topic; fails if it exists",
        &[
            "-c DefaultCluster --name Orders",
            "-c DefaultCluster --name Orders --attributes +message.type=FIFO",
        ],
    ),
    Entry::new::<Change<TopicConfig, false>>(
        ("", "topic edit"),
        "Change some settings of a topic, and keep the others on each broker",
        &[
            r#"-t Orders --set '{"perm":4}'"#,
            r#"--name Orders --brokerName broker-a --set '{"readQueueNums":16,"writeQueueNums":16}'"#,
        ],
    ),
    Entry::new::<Show<SubscriptionGroupConfig>>(
        ("", "group settings"),
        "Show a consumer group's settings on each broker, and the brokers that do not respond",
        &["--name Billing", "-g Billing -o json"],
    ),
    Entry::new::<Change<SubscriptionGroupConfig, true>>(
        ("", "group add"),
        "Create a consumer group; fails if it exists",
        &[
            "-c DefaultCluster --name Billing",
            r#"-c DefaultCluster --name Billing --set '{"retryMaxTimes":3}'"#,
        ],
    ),
    Entry::new::<Change<SubscriptionGroupConfig, false>>(
        ("", "group edit"),
        "Change some settings of a consumer group, and keep the others on each broker",
        &[
            r#"-g Billing --set '{"retryMaxTimes":3}'"#,
            r#"--name Billing --brokerName broker-a --set '{"consumeEnable":false}'"#,
        ],
    ),
];

/// The settings of a topic or of a consumer group.
pub(super) trait Settings: Serialize + DeserializeOwned + 'static {
    const NOUN: &'static str;
    const NAME_FIELD: &'static str;
    /// The short and the long option with which the other commands take this name.
    const NAME_OPTION: (char, &'static str);

    /// The settings of a new topic or group.
    fn initial(name: &str) -> Self;

    /// Returns `None` only if the broker reports that the name does not exist. Creates nothing.
    async fn read(client: &Client, broker: &str, name: &str) -> Result<Option<Self>, client::Error>;

    async fn write(&self, admin: &Admin, master: &str) -> Result<(), client::Error>;

    /// Updates what the name servers store, after a master has accepted these settings.
    async fn publish(&self, _before: &Self, _context: &Context, _master: &str) -> Result<(), Error> {
        Ok(())
    }
}

impl Settings for TopicConfig {
    const NOUN: &'static str = "topic";
    const NAME_FIELD: &'static str = "topicName";
    const NAME_OPTION: (char, &'static str) = ('t', "topic");

    fn initial(name: &str) -> Self {
        TopicConfig {
            topic_name: name.to_owned(),
            read_queue_nums: 8,
            write_queue_nums: 8,
            ..TopicConfig::default()
        }
    }

    async fn read(client: &Client, broker: &str, name: &str) -> Result<Option<Self>, client::Error> {
        match Admin::new(client).topic_config(broker, name).await {
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn write(&self, admin: &Admin, master: &str) -> Result<(), client::Error> {
        admin.create_topic(master, self).await
    }

    async fn publish(&self, before: &Self, context: &Context, master: &str) -> Result<(), Error> {
        if self.order && (!before.order || self.write_queue_nums != before.write_queue_nums) {
            put_order_conf(context, &Target::Broker(master.to_owned()), self).await?;
        } else if before.order && !self.order {
            delete_kv(context, ORDER_NAMESPACE, &self.topic_name).await?;
        }
        Ok(())
    }
}

impl Settings for SubscriptionGroupConfig {
    const NOUN: &'static str = "consumer group";
    const NAME_FIELD: &'static str = "groupName";
    const NAME_OPTION: (char, &'static str) = ('g', "group");

    fn initial(name: &str) -> Self {
        SubscriptionGroupConfig {
            group_name: name.to_owned(),
            ..SubscriptionGroupConfig::default()
        }
    }

    async fn read(client: &Client, broker: &str, name: &str) -> Result<Option<Self>, client::Error> {
        let header = GetSubscriptionGroupConfigRequest { group: name.to_owned() };
        match client
            .invoke_for_body(broker, RequestCode::FIND_SUBSCRIPTION_GROUP, &header)
            .await
        {
            Err(error) if error.code() == Some(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST) => Ok(None),
            // On other brokers, the request for one group creates it. They may also deny a request that they do not know.
            Err(error)
                if matches!(
                    error.code(),
                    Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED | ResponseCode::NO_PERMISSION)
                ) =>
            {
                let mut all = Admin::new(client)
                    .all_group_config(broker)
                    .await?
                    .subscription_group_table;
                match all.remove(name) {
                    None if error.code() == Some(ResponseCode::NO_PERMISSION) => Err(error),
                    found => Ok(found),
                }
            }
            result => result.map(Some),
        }
    }

    async fn write(&self, admin: &Admin, master: &str) -> Result<(), client::Error> {
        admin.create_group(master, self).await
    }
}

fn not_found<S: Settings>(name: &str) -> Error {
    Error::other(format!("{} {name} not found", S::NOUN), "check the name")
}

#[derive(Debug, Args)]
pub(super) struct Show<S: Settings> {
    /// Name of the topic or group
    #[arg(short = S::NAME_OPTION.0, long, visible_alias = S::NAME_OPTION.1)]
    name: String,
    #[arg(skip)]
    kind: std::marker::PhantomData<S>,
}

impl<S: Settings> Run for Show<S> {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let name = self.name.trim();
        let topology = Topology::read(context).await?;
        let targets = topology.of_cluster(context, None)?;
        let outcomes = targets
            .read(async |broker| S::read(&context.client, &broker.address, name).await)
            .await
            .permitted()?;
        let failures = outcomes.gaps();
        let found = outcomes.available(context).into_iter();
        let row = |broker_name: &str, key: &str, value: Value| {
            let cluster = topology
                .info
                .broker_addr_table
                .get(broker_name)
                .map(|group| &group.cluster);
            json!({"clusterName": cluster, "brokerName": broker_name, key: value})
        };
        let mut rows: Vec<Value> = found
            .filter_map(|(broker, config)| Some(row(&broker.name, "config", json!(config?))))
            .collect();
        if rows.is_empty() {
            return Err(not_found::<S>(name));
        }
        rows.extend(
            failures
                .iter()
                .map(|gap| row(&gap.broker_name, "error", json!(gap.detail))),
        );
        rows.sort_by(|one, other| one["brokerName"].as_str().cmp(&other["brokerName"].as_str()));
        context.document(out, &rows)
    }
}

#[derive(Debug, Args)]
pub(super) struct Change<S: Settings, const IS_NEW: bool> {
    /// Name of the topic or group
    #[arg(short = S::NAME_OPTION.0, long, visible_alias = S::NAME_OPTION.1)]
    name: String,
    /// Only the brokers of this cluster
    #[arg(short, long = "clusterName", value_name = "NAME")]
    cluster_name: Option<String>,
    /// Only this replica group
    #[arg(long = "brokerName", value_name = "NAME")]
    broker_name: Option<String>,
    /// Settings to change, as a JSON object with the field names that `settings` shows
    #[arg(long, value_name = "JSON", default_value = "{}", value_parser = object)]
    set: Map<String, Value>,
    /// Comma-separated attributes: +KEY=VALUE sets one, -KEY removes one
    #[arg(long, value_delimiter = ',', value_parser = attribute)]
    attributes: Vec<(String, String)>,
    #[arg(skip)]
    kind: std::marker::PhantomData<S>,
}

fn object(text: &str) -> Result<Map<String, Value>, String> {
    serde_json::from_str(text).map_err(|error| format!("{error}; expected a JSON object"))
}

/// Returns the update request that changes the fields in `set` and the listed attributes, and nothing else.
fn edited<S: Settings>(before: &S, set: &Map<String, Value>, attributes: &[(String, String)]) -> Result<S, Error> {
    let fix = "`mqadmin topic settings` and `mqadmin group settings` show the fields and their types";
    let mut fields = json!(before);
    for (key, value) in set {
        let field = fields
            .get_mut(key)
            .filter(|_field| key != S::NAME_FIELD && key != "attributes");
        let unknown = || Error::other(format!("{key} is not a {} setting that --set can change", S::NOUN), fix);
        *field.ok_or_else(unknown)? = value.clone();
    }
    // An update lists edits of attributes, and the broker keeps the others.
    fields["attributes"] = attributes.iter().cloned().collect();
    serde_json::from_value(fields).map_err(|error| Error::other(format!("--set has an invalid value: {error}"), fix))
}

impl<S: Settings, const IS_NEW: bool> Run for Change<S, IS_NEW> {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (name, target) = (
            self.name.trim(),
            self.cluster_name.clone().map_or(Target::AllClusters, Target::Cluster),
        );
        let targets = context.targets(&target).await?.named(self.broker_name.as_deref())?;
        let read = async |broker: &Broker| S::read(&context.client, &broker.address, name).await;
        let mut updates = Vec::new();
        for (master, current) in targets.read(read).await.required("nothing was changed")? {
            let broker = &master.name;
            let before = match (current, IS_NEW) {
                (Some(_existing), true) => {
                    let cause = format!("{} {name} already exists on {broker}", S::NOUN);
                    return Err(Error::other(cause, "choose another name, or edit it"));
                }
                (None, true) => S::initial(name),
                (Some(existing), false) => existing,
                (None, false) => continue,
            };
            if master.id != 0 {
                let fix = "start its master, or select another replica group with --brokerName";
                return Err(Error::other(
                    format!("nothing was changed: {broker} has no master"),
                    fix,
                ));
            }
            updates.push((master, edited(&before, &self.set, &self.attributes)?, before));
        }
        if updates.is_empty() {
            return Err(not_found::<S>(name));
        }
        let mut outcomes = Vec::new();
        // One at a time, because each rewrites the same entry on the name servers.
        for (master, after, before) in updates {
            let saved = save(context, &master.address, &before, &after).await;
            outcomes.push(Outcome::of(master, saved));
        }
        let masters = addresses(&Outcomes::new(outcomes).complete()?);
        if context.wants_document() {
            return context.document(out, &json!({"name": name, "brokers": masters}));
        }
        Ok(writeln!(out, "{} {name} saved on {}", S::NOUN, masters.join(", "))?)
    }
}

async fn save<S: Settings>(context: &Context, master: &str, before: &S, after: &S) -> Result<(), Error> {
    after.write(&context.admin, master).await?;
    let published = after.publish(before, context, master).await;
    published.map_err(|error| error.with_prefix(&format!("changed on {master}, but not on the name servers")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_every_other_setting() {
        let before = TopicConfig {
            order: true,
            read_queue_nums: 32,
            topic_sys_flag: 1,
            ..TopicConfig::initial("T")
        };
        let after = edited(&before, &object(r#"{"perm":4}"#).unwrap(), &[]).unwrap();
        assert_eq!(after, TopicConfig { perm: 4, ..before });
    }

    #[test]
    fn unknown_fields_wrong_types_and_renaming_are_refused() {
        for set in [
            r#"{"prem":4}"#,
            r#"{"perm":"all"}"#,
            r#"{"topicName":"U"}"#,
            r#"{"attributes":{}}"#,
        ] {
            assert!(
                edited(&TopicConfig::initial("T"), &object(set).unwrap(), &[]).is_err(),
                "{set}"
            );
        }
    }
}
