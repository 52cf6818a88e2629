//! Topic commands: create, update and delete.

use super::args::{BrokerSelector, attribute};
use super::context::{Context, Target};
use super::error::Error;
use super::json_input::read_edits;
use super::name_server::{delete_kv, has_kv, put_kv, send_to_name_servers};
use super::outcomes::addresses;
use super::queue_lists::{self, ORDER_NAMESPACE};
use super::registry::{Entry, Run};
use super::settings::Settings as _;
use super::state::{Edit, Object, Plan, Writer};
use super::targets::{Broker, Targets};
use super::updates::{Updated, update};
use bytes::Bytes;
use clap::{ArgAction, Args, ValueEnum};
use protocol::body::topic::TopicConfig;
use protocol::header::name_server::DeleteTopicFromNamesrvRequest;
use protocol::header::topic::DeleteTopicRequest;
use protocol::message::sys_flag::perm;
use protocol::request_code::RequestCode;
use serde_json::json;
use std::io::Write;
use std::path::PathBuf;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<UpdateTopic>(
        ("updateTopic", "topic create"),
        "Create or update a topic",
        &[
            "-c DefaultCluster -t Orders -r 8 -w 8",
            "-b 127.0.0.1:10911 -t Orders -a +message.type=FIFO",
        ],
    ),
    Entry::new::<UpdateTopicList>(
        ("updateTopicList", "topic import"),
        "Create or update the topics listed in a JSON file",
        &["-c DefaultCluster -f topics.json", "-b 127.0.0.1:10911 -f topics.json"],
    ),
    Entry::new::<UpdateTopicPerm>(
        ("updateTopicPerm", "topic set-perm"),
        "Change a topic's read and write permissions",
        &["-c DefaultCluster -t Orders -p 4", "-b 127.0.0.1:10911 -t Orders -p 6"],
    ),
    Entry::new::<DeleteTopic>(
        ("deleteTopic", "topic delete"),
        "Delete a topic and its messages",
        &["-c DefaultCluster -t Orders", "-c DefaultCluster -t Orders -o json"],
    ),
    Entry::new::<UpdateOrderConf>(
        ("updateOrderConf", "topic order-conf"),
        "Get, set or delete an ordered topic's queue configuration on the name servers",
        &["-t Orders -m get", "-t Orders -m put -v 'broker-a:8;broker-b:8'"],
    ),
];

#[derive(Debug, Args)]
pub(super) struct UpdateTopic {
    #[command(flatten)]
    of: BrokerSelector,
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Number of read queues [default: unchanged, or 8]
    #[arg(short, long = "readQueueNums", value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    read_queue_nums: Option<i32>,
    /// Number of write queues [default: unchanged, or 8]
    #[arg(short, long = "writeQueueNums", value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    write_queue_nums: Option<i32>,
    /// Permissions: 2 write, 4 read, 6 both [default: unchanged, or 6]
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..=7))]
    perm: Option<i32>,
    /// Ordered topic, whose queue counts are stored on the name servers: true or false [default: unchanged, or false]
    #[arg(short, long, value_name = "BOOL", action = ArgAction::Set)]
    order: Option<bool>,
    /// Unit topic: true or false [default: unchanged, or false]
    #[arg(short, long, value_name = "BOOL", action = ArgAction::Set)]
    unit: Option<bool>,
    /// Has subscriptions from other units: true or false [default: unchanged, or false]
    #[arg(short = 's', long = "hasUnitSub", value_name = "BOOL", action = ArgAction::Set)]
    has_unit_sub: Option<bool>,
    /// Comma-separated attributes to set, as +KEY=VALUE
    #[arg(short, long, value_delimiter = ',', value_parser = attribute)]
    attributes: Vec<(String, String)>,
}

impl Run for UpdateTopic {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let flags = |value: Option<bool>| i32::from(self.unit == value) | i32::from(self.has_unit_sub == value) << 1;
        let given = json!({
            "readQueueNums": self.read_queue_nums,
            "writeQueueNums": self.write_queue_nums,
            "perm": self.perm,
            "order": self.order,
            "topicSysFlag": self.unit.or(self.has_unit_sub).map(|_given| flags(Some(true))),
        });
        let initial = Object::Topic(TopicConfig::initial(self.topic.trim()));
        let mut edit = Edit::of_options(&initial, given, &self.attributes);
        edit.kept_flags = flags(None);
        let target = self.of.target()?;
        let updated = update(context, &target, vec![edit.clone()]).await?;
        report(context, &target, updated, &edit, out).await
    }
}

#[derive(Debug, Args)]
pub(super) struct UpdateTopicList {
    #[command(flatten)]
    of: BrokerSelector,
    /// File with a JSON array of objects (topicName, readQueueNums, writeQueueNums, perm, ...)
    #[arg(short, long, value_name = "FILE")]
    filename: PathBuf,
}

impl Run for UpdateTopicList {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let edits = read_edits(
            context,
            &self.filename,
            "topics, such as [{\"topicName\":\"Orders\"}]",
            Object::Topic,
        )?;
        let what = "submit batch of topic config to";
        let Updated {
            outcomes,
            requests: topics,
            ..
        } = update(context, &self.of.target()?, edits).await?;
        let line =
            |master: &Broker, (): &()| format!("{what} {} success, please check the result later.", master.address);
        let masters = addresses(&outcomes.print(context, out, line)?.complete()?);
        if context.wants_document() {
            context.document(out, &json!({"brokers": masters, "topics": topics}))?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct UpdateTopicPerm {
    #[command(flatten)]
    of: BrokerSelector,
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Permissions: 2 write, 4 read, 6 both
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..=7))]
    perm: i32,
}

impl Run for UpdateTopicPerm {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let topic = self.topic.trim();
        let (targets, perm) = (context.targets(&self.of.target()?).await?, self.perm);
        let outcomes = targets
            .on_masters(async |master| set_perm(context, master, topic, perm).await)
            .await;
        if outcomes.all_equal(&None) {
            let cause = format!("topic {topic} does not exist on the selected brokers");
            return Err(Error::other(cause, "`mqadmin topicList` lists the topics"));
        }
        let line = |Broker { address, .. }: &Broker, before: &Option<i32>| match *before {
            None => String::new(),
            Some(before) if before == perm => "new perm equals to the old one!".to_owned(),
            Some(before) => format!("update topic perm from {before} to {perm} in {address} success."),
        };
        let done = outcomes.print(context, out, line)?.complete()?.into_iter();
        let done: Vec<_> = done
            .filter(|(_master, before)| before.is_some())
            .map(|(master, before)| json!({"broker": master.address, "before": before, "perm": perm}))
            .collect();
        if context.wants_document() {
            context.document(out, &json!({"topic": topic, "changes": done}))?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct DeleteTopic {
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Cluster to delete the topic from; it is also deleted from the name servers
    #[arg(short, long = "clusterName", value_name = "NAME")]
    cluster_name: String,
}

impl Run for DeleteTopic {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (cluster, topic) = (self.cluster_name.trim(), self.topic.trim());
        let targets = context.targets(&Target::Cluster(cluster.to_owned())).await?;
        let hosts = super::topic::hosts(context, topic).await?;
        let existed = hosts.iter().any(|host| host.cluster == cluster);
        // Delete it regardless, since a broker may have a topic that it has not registered.
        delete_everywhere(context, cluster, &targets, topic).await?;
        if context.wants_document() {
            return context.document(
                out,
                &json!({"deleted": topic, "clusterName": cluster, "existed": existed}),
            );
        }
        if !existed && topic.starts_with(protocol::model::names::LMQ_PREFIX) {
            // An LMQ has no route that would show whether it existed.
            return Ok(writeln!(
                out,
                "deleted the LMQ [{topic}] from cluster [{cluster}], if it existed"
            )?);
        }
        if !existed && !hosts.is_empty() {
            return Ok(writeln!(
                out,
                "topic [{topic}] did not exist in cluster [{cluster}]; `mqadmin topicClusterList` lists its clusters"
            )?);
        }
        if !existed {
            return Ok(writeln!(
                out,
                "topic [{topic}] did not exist; `mqadmin topicList` lists the topics"
            )?);
        }
        writeln!(out, "delete topic [{topic}] from cluster [{cluster}] success.")?;
        Ok(writeln!(out, "delete topic [{topic}] from NameServer success.")?)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Method {
    /// Show the configuration
    Get,
    /// Set the configuration
    Put,
    /// Delete the configuration
    Delete,
}

#[derive(Debug, Args)]
pub(super) struct UpdateOrderConf {
    /// Topic name
    #[arg(short, long)]
    topic: String,
    /// Operation
    #[arg(short, long, value_enum)]
    method: Method,
    /// Queue count per broker, such as broker-a:4;broker-b:4
    #[arg(
        short = 'v',
        long = "orderConf",
        value_name = "CONF",
        required_if_eq("method", "put")
    )]
    order_conf: Option<String>,
}

impl Run for UpdateOrderConf {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let topic = self.topic.trim();
        let mut conf = self.order_conf.as_deref().map(str::trim).map(str::to_owned);
        match self.method {
            Method::Get => {
                conf = context.admin.kv(ORDER_NAMESPACE, topic).await?;
                if conf.is_none() {
                    let fix = "`mqadmin topic order-conf -m put` sets one; only ordered topics need it";
                    return Err(Error::other(
                        format!("the name servers have no orderConf for topic {topic}"),
                        fix,
                    ));
                }
            }
            Method::Put => {
                let conf = conf.as_deref().unwrap_or_default();
                if conf.is_empty() {
                    return Err(Error::other("orderConf is blank", "pass a value, or use -m delete"));
                }
                put_kv(context, ORDER_NAMESPACE, topic, conf).await?;
            }
            Method::Delete => {
                let existed = has_kv(context, ORDER_NAMESPACE, topic).await;
                delete_kv(context, ORDER_NAMESPACE, topic).await?;
                if context.wants_document() {
                    return context.document(out, &json!({"topic": topic, "orderConf": conf, "existed": existed}));
                }
                if !existed {
                    return Ok(writeln!(out, "the orderConf of topic [{topic}] did not exist")?);
                }
            }
        }
        if context.wants_document() {
            return context.document(out, &json!({"topic": topic, "orderConf": conf}));
        }
        let conf = conf.unwrap_or_default();
        Ok(match self.method {
            Method::Get => writeln!(out, "get orderConf success. topic=[{topic}], orderConf=[{conf}]"),
            Method::Put => writeln!(out, "update orderConf success. topic=[{topic}], orderConf=[{conf}]"),
            Method::Delete => writeln!(out, "delete orderConf success. topic=[{topic}]"),
        }?)
    }
}

/// Sets a topic's permissions on one master, and returns the previous ones.
async fn set_perm(context: &Context, master: &Broker, topic: &str, perm: i32) -> Result<Option<i32>, Error> {
    // Read the configuration from the broker, since a route has no attributes and no order flag.
    let Some(before) = TopicConfig::read(&context.client, &master.address, topic).await? else {
        return Ok(None);
    };
    let (previous, after) = (before.perm, Object::Topic(TopicConfig { perm, ..before.clone() }));
    if previous != perm {
        let plan = Plan::of_update(context, master, Object::Topic(before), after).await;
        Writer::of_edits(context).write(master, plan.of(master)).await?;
        plan.warn(context);
    }
    Ok(Some(previous))
}

/// Prints the result of `updateTopic`, and gives the name servers the queues of an ordered topic.
async fn report(
    context: &Context,
    target: &Target,
    updated: Updated,
    edit: &Edit,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_table = !context.wants_document();
    let by_broker = matches!(target, Target::Broker(_));
    let Updated {
        outcomes,
        plan,
        requests,
    } = updated;
    let line = |master: &Broker, (): &()| {
        if by_broker {
            String::new()
        } else {
            format!("create topic to {} success.", master.address)
        }
    };
    let outcomes = outcomes.print(context, out, line)?;
    // The list follows the masters that have changed, also if another one has failed.
    let is_whole = !by_broker && outcomes.missing().is_empty();
    let order_conf = queue_lists::publish(context, &plan, edit, is_whole).await;
    let (masters, order_conf) = (addresses(&outcomes.complete()?), order_conf?);
    let Some(Object::Topic(topic)) = requests.first() else {
        return Err(Error::other(
            "the cluster has no broker",
            "`mqadmin clusterList` lists the brokers",
        ));
    };
    if let Some(conf) = order_conf.as_ref().filter(|_conf| is_table) {
        let whose = if by_broker { "broker" } else { "cluster" };
        writeln!(out, "set {whose} orderConf. isOrder=true, orderConf=[{conf}]")?;
    }
    if !is_table {
        return context.document(
            out,
            &json!({"brokers": masters, "topic": topic, "orderConf": order_conf}),
        );
    }
    if by_broker {
        for master in &masters {
            writeln!(out, "create topic to {master} success.")?;
        }
    }
    Ok(writeln!(out, "{}", java_text(topic))?)
}

/// Formats the configuration as Apache's mqadmin does.
fn java_text(topic: &TopicConfig) -> String {
    let letter = |bit: i32, letter: char| if topic.perm & bit != 0 { letter } else { '-' };
    let attributes: Vec<String> = topic
        .attributes
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    format!(
        "TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={}{}{}, topicFilterType={}, topicSysFlag={}, order={}, attributes={{{}}}]",
        topic.topic_name,
        topic.read_queue_nums,
        topic.write_queue_nums,
        letter(perm::READ, 'R'),
        letter(perm::WRITE, 'W'),
        letter(perm::INHERIT, 'X'),
        topic.topic_filter_type,
        topic.topic_sys_flag,
        topic.order,
        attributes.join(", ")
    )
}

/// Deletes a topic on the masters of a cluster, and then on every name server.
pub(super) async fn delete_everywhere(
    context: &Context,
    cluster: &str,
    targets: &Targets,
    topic: &str,
) -> Result<(), Error> {
    let (request, header) = (
        RequestCode::DELETE_TOPIC_IN_BROKER,
        DeleteTopicRequest {
            topic: topic.to_owned(),
        },
    );
    let delete = async |master: &Broker| {
        context
            .client
            .invoke(&master.address, request, &header, Bytes::new())
            .await
    };
    // While a master still has the topic, possibly because it denied the request, the route must remain.
    targets
        .on_masters(delete)
        .await
        .before(context.client.name_servers())
        .complete()?;
    delete_route(context, cluster, topic).await
}

/// Deletes a topic that no master of the cluster has any longer from every name server.
pub(super) async fn delete_route(context: &Context, cluster: &str, topic: &str) -> Result<(), Error> {
    let header = DeleteTopicFromNamesrvRequest {
        topic: topic.to_owned(),
        cluster_name: Some(cluster.to_owned()),
    };
    let deleted = send_to_name_servers(context, RequestCode::DELETE_TOPIC_IN_NAMESRV, &header).await;
    deleted.map_err(|error| {
        error.with_prefix(&format!(
            "topic {topic} is deleted on the brokers, but not on every name server"
        ))
    })
}
