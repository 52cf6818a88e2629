//! Subscription group commands: create, update, delete and show.

use super::args::{BrokerSelector, attribute};
use super::context::{Context, Target};
use super::error::Error;
use super::json_input::{self, read_edits};
use super::outcomes::addresses;
use super::registry::{Entry, Run};
use super::settings::Settings as _;
use super::state::{Edit, Object};
use super::targets::Broker;
use super::topic_settings::delete_everywhere;
use super::updates::{Updated, update};
use clap::{ArgAction, Args};
use protocol::body::assignment::{RequestMode, SetMessageRequestModeRequestBody};
use protocol::body::group::{GroupRetryPolicy, SubscriptionGroupConfig};
use protocol::model::names::{dlq_topic, retry_topic};
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<UpdateSubGroup>(
        ("updateSubGroup", "group create"),
        "Create or update a consumer group",
        &[
            "-c DefaultCluster -g Billing",
            "-b 127.0.0.1:10911 -g Billing -r 3 -q 2",
        ],
    ),
    Entry::new::<UpdateSubGroupList>(
        ("updateSubGroupList", "group import"),
        "Create or update the consumer groups listed in a JSON file",
        &["-c DefaultCluster -f groups.json", "-b 127.0.0.1:10911 -f groups.json"],
    ),
    Entry::new::<DeleteSubGroup>(
        ("deleteSubGroup", "group delete"),
        "Delete a consumer group",
        &["-c DefaultCluster -g Billing", "-b 127.0.0.1:10911 -g Billing -r true"],
    ),
    Entry::new::<GetConsumerConfig>(
        ("getConsumerConfig", "group config"),
        "Show a consumer group's configuration on each broker",
        &["-g Billing", "-g Billing -o json"],
    ),
    Entry::new::<SetConsumeMode>(
        ("setConsumeMode", "group mode"),
        "Set a group's consume mode (pull or pop) for a topic; applies to clients that use server-side assignment",
        &[
            "-c DefaultCluster -t Orders -g Billing -m POP",
            "-b 127.0.0.1:10911 -t Orders -g Billing -m PULL",
        ],
    ),
];

#[derive(Debug, Args)]
pub(super) struct UpdateSubGroup {
    #[command(flatten)]
    of: BrokerSelector,
    /// Consumer group
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: String,
    /// Allow consumption: true or false [default: unchanged, or true]
    #[arg(short = 's', long = "consumeEnable", value_name = "BOOL", action = ArgAction::Set)]
    consume_enable: Option<bool>,
    /// Allow starting from the oldest message: true or false [default: unchanged, or false]
    #[arg(short = 'm', long = "consumeFromMinEnable", value_name = "BOOL", action = ArgAction::Set)]
    consume_from_min_enable: Option<bool>,
    /// Allow broadcast consumption: true or false [default: unchanged, or false]
    #[arg(short = 'd', long = "consumeBroadcastEnable", value_name = "BOOL", action = ArgAction::Set)]
    consume_broadcast_enable: Option<bool>,
    /// Deliver messages in order: true or false [default: unchanged, or false]
    #[arg(short = 'o', long = "consumeMessageOrderly", value_name = "BOOL", action = ArgAction::Set)]
    consume_message_orderly: Option<bool>,
    /// Number of queues in the retry topic [default: unchanged, or 1]
    #[arg(short = 'q', long = "retryQueueNums", value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    retry_queue_nums: Option<i32>,
    /// Maximum retries before a message is moved to the dead letter queue [default: unchanged, or 16]
    #[arg(short = 'r', long = "retryMaxTimes", value_name = "N")]
    retry_max_times: Option<i32>,
    /// Retry delays, as JSON: {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,5000]}}
    #[arg(short = 'p', long = "groupRetryPolicy", value_name = "JSON", value_parser = retry_policy)]
    group_retry_policy: Option<GroupRetryPolicy>,
    /// Broker ID to read from; 0 is the master [default: unchanged, or 0]
    #[arg(short = 'i', long = "brokerId", value_name = "N")]
    broker_id: Option<i64>,
    /// Broker ID to read from when the group lags far behind [default: unchanged, or 1]
    #[arg(short = 'w', long = "whichBrokerWhenConsumeSlowly", value_name = "N")]
    which_broker_when_consume_slowly: Option<i64>,
    /// Notify consumers when the group's membership changes: true or false [default: unchanged, or true]
    #[arg(short = 'a', long = "notifyConsumerIdsChanged", value_name = "BOOL", action = ArgAction::Set)]
    notify_consumer_ids_changed: Option<bool>,
    /// Comma-separated attributes to set, as +KEY=VALUE
    #[arg(long, value_delimiter = ',', value_parser = attribute)]
    attributes: Vec<(String, String)>,
}

fn retry_policy(text: &str) -> Result<GroupRetryPolicy, String> {
    let policy: GroupRetryPolicy = json_input::read_object(text)
        .map_err(|error| format!("{error}; expected a JSON object with a `type` field"))?;
    match policy.kind.as_str() {
        "CUSTOMIZED" | "EXPONENTIAL" => Ok(policy),
        other => Err(format!("the type {other:?} is unknown; use CUSTOMIZED or EXPONENTIAL")),
    }
}

impl Run for UpdateSubGroup {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        // These two defaults of Apache's command differ from those of a broker.
        let defaults = Object::Group(Box::new(SubscriptionGroupConfig {
            consume_from_min_enable: false,
            consume_broadcast_enable: false,
            ..SubscriptionGroupConfig::initial(self.group_name.trim())
        }));
        let given = json!({
            "consumeEnable": self.consume_enable,
            "consumeFromMinEnable": self.consume_from_min_enable,
            "consumeBroadcastEnable": self.consume_broadcast_enable,
            "consumeMessageOrderly": self.consume_message_orderly,
            "retryQueueNums": self.retry_queue_nums,
            "retryMaxTimes": self.retry_max_times,
            "groupRetryPolicy": self.group_retry_policy,
            "brokerId": self.broker_id,
            "whichBrokerWhenConsumeSlowly": self.which_broker_when_consume_slowly,
            "notifyConsumerIdsChangedEnable": self.notify_consumer_ids_changed,
        });
        let edit = Edit::of_options(&defaults, given, &self.attributes);
        let Updated { outcomes, requests, .. } = update(context, &self.of.target()?, vec![edit]).await?;
        let line = |master: &Broker, (): &()| format!("create subscription group to {} success.", master.address);
        let masters = addresses(&outcomes.print(context, out, line)?.complete()?);
        if context.wants_document() {
            return context.document(out, &json!({"brokers": masters, "group": requests.first()}));
        }
        Ok(requests
            .iter()
            .try_for_each(|config| writeln!(out, "{}", java_text(config)))?)
    }
}

#[derive(Debug, Args)]
pub(super) struct SetConsumeMode {
    #[command(flatten)]
    of: BrokerSelector,
    /// Topic name
    #[arg(short, long = "topicName", value_name = "TOPIC")]
    topic_name: String,
    /// Consumer group
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: String,
    /// Consume mode
    #[arg(short, long, value_parser = ["PULL", "POP"])]
    mode: String,
    /// With POP, the number of other consumers that share each consumer's queues; 0 for all
    #[arg(short = 'q', long = "popShareQueueNum", value_name = "N", default_value_t = 0)]
    pop_share_queue_num: i32,
}

impl Run for SetConsumeMode {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let mode = SetMessageRequestModeRequestBody {
            topic: self.topic_name.trim().to_owned(),
            consumer_group: self.group_name.trim().to_owned(),
            mode: if self.mode == "POP" {
                RequestMode::Pop
            } else {
                RequestMode::Pull
            },
            pop_share_queue_num: self.pop_share_queue_num,
        };
        let targets = context.targets(&self.of.target()?).await?;
        let outcomes = targets
            .on_masters(async |master| context.admin.set_request_mode(&master.address, &mode).await)
            .await;
        let line = |master: &Broker, (): &()| format!("set consume mode to {} success.", master.address);
        let masters = addresses(&outcomes.print(context, out, line)?.complete()?);
        if context.wants_document() {
            return context.document(out, &json!({"brokers": masters, "mode": mode}));
        }
        let (topic, group, shares) = (&mode.topic, &mode.consumer_group, mode.pop_share_queue_num);
        let text = format!(
            "topic[{topic}] group[{group}] consume mode[{}] popShareQueueNum[{shares}]",
            self.mode
        );
        Ok(writeln!(out, "{text}")?)
    }
}

/// Formats the configuration as Apache's mqadmin does.
fn java_text(config: &Object) -> String {
    let value = config.fields();
    let names = [
        "groupName",
        "consumeEnable",
        "consumeFromMinEnable",
        "consumeBroadcastEnable",
        "consumeMessageOrderly",
        "retryQueueNums",
        "retryMaxTimes",
        "groupRetryPolicy",
        "brokerId",
        "whichBrokerWhenConsumeSlowly",
        "notifyConsumerIdsChangedEnable",
        "groupSysFlag",
        "consumeTimeoutMinute",
        "attributes",
    ];
    let parts = names.map(|name| format!("{name}={}", bare(value.get(name).unwrap_or(&Value::Null))));
    format!("SubscriptionGroupConfig{{{}}}", parts.join(", "))
}

fn bare(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[derive(Debug, Args)]
pub(super) struct UpdateSubGroupList {
    #[command(flatten)]
    of: BrokerSelector,
    /// File with a JSON array of objects (groupName, retryMaxTimes, ...)
    #[arg(short, long, value_name = "FILE")]
    filename: PathBuf,
}

impl Run for UpdateSubGroupList {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let what = "groups, such as [{\"groupName\":\"Billing\"}]";
        let edits = read_edits(context, &self.filename, what, Object::Group)?;
        let what = "submit batch of subscription group config to";
        let Updated {
            outcomes,
            requests: groups,
            ..
        } = update(context, &self.of.target()?, edits).await?;
        let line =
            |master: &Broker, (): &()| format!("{what} {} success, please check the result later.", master.address);
        let masters = addresses(&outcomes.print(context, out, line)?.complete()?);
        if context.wants_document() {
            context.document(out, &json!({"brokers": masters, "groups": groups}))?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct DeleteSubGroup {
    #[command(flatten)]
    of: BrokerSelector,
    /// Consumer group
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: String,
    /// Also delete the group's consumer offsets: true or false
    #[arg(short, long = "removeOffset", value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    remove_offset: bool,
}

impl Run for DeleteSubGroup {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (group, target) = (self.group_name.trim(), self.of.target()?);
        let targets = context.targets(&target).await?;
        let delete = async |master: &Broker| {
            // A user may have the permission to delete a group, but not to read it.
            let before = SubscriptionGroupConfig::read(&context.client, &master.address, group).await;
            // Offsets can outlive their group, so the request is sent regardless.
            let deleted = context
                .admin
                .delete_group(&master.address, group, self.remove_offset)
                .await;
            deleted.map(|()| !matches!(before, Ok(None)))
        };
        let of_cluster = match &target {
            Target::Cluster(cluster) => format!(" in cluster [{cluster}]"),
            _ => String::new(),
        };
        let line = |Broker { address, .. }: &Broker, existed: &bool| match existed {
            true => format!("delete subscription group [{group}] from broker [{address}]{of_cluster} success."),
            false => format!("subscription group [{group}] did not exist on broker [{address}]"),
        };
        let done = targets.on_masters(delete).await.print(context, out, line)?.complete()?;
        if let Target::Cluster(cluster) = &target {
            let retries = delete_everywhere(context, cluster, &targets, &retry_topic(group)).await;
            let dead_letters = delete_everywhere(context, cluster, &targets, &dlq_topic(group)).await;
            retries.and(dead_letters).map_err(|error| {
                error.with_prefix(&format!(
                    "group {group} is deleted, but deleting its retry and dead letter topics failed"
                ))
            })?;
        }
        if context.wants_document() {
            let existed = done.iter().any(|(_master, existed)| *existed);
            context.document(
                out,
                &json!({"deleted": group, "brokers": addresses(&done), "existed": existed}),
            )?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct GetConsumerConfig {
    /// Consumer group
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: String,
}

impl Run for GetConsumerConfig {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.group_name.trim();
        let targets = context.targets(&Target::AllClusters).await?;
        let read = async |broker: &Broker| SubscriptionGroupConfig::read(&context.client, &broker.address, group).await;
        let found = targets.read(read).await.partial(context)?.into_iter();
        let found: Vec<_> = found.filter_map(|(broker, config)| Some((broker, config?))).collect();
        if found.is_empty() {
            let cause = format!("consumer group {group} not found on any broker");
            return Err(Error::other(
                cause,
                "`mqadmin updateSubGroup -c CLUSTER -g GROUP` creates it",
            ));
        }
        if context.wants_document() {
            let brokers = found.iter();
            let brokers: Vec<_> = brokers
                .map(|(data, config)| json!({"clusterName": data.cluster, "brokerName": data.name, "config": config}))
                .collect();
            return context.document(out, &brokers);
        }
        let bar = "=".repeat(29);
        for (data, config) in found {
            writeln!(out, "{bar}{}:{}{bar}", data.cluster, data.name)?;
            let value = serde_json::to_value(&config).unwrap_or_default();
            for (name, value) in value.as_object().into_iter().flatten() {
                writeln!(out, "{name:<40}=  {}", bare(value))?;
            }
        }
        Ok(())
    }
}
