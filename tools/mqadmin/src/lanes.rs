//! The `lane` commands, which give a canary the matching messages of a consumer group.
//!
//! Each master divides its own messages, so a command that misses one loses nothing and can be repeated.

use super::context::{Context, Target};
use super::error::{Error, is_unsupported};
use super::output::counted;
use super::registry::{Entry, Run};
use super::settings::Settings as _;
use super::targets::{Broker, Targets};
use clap::Args;
use client::NoFields;
use metadata::lanes::{Lane, LaneChange, LaneChanged, Step, TOPICS_MAX};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::to_standard_json;
use protocol::request_code::RequestCode;
use protocol::user_text::{one_line, shell_word};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<Open>(
        ("", "lane open"),
        "Give the matching messages of a consumer group to another group, for a canary release",
        &[
            r#"-g shop --lane shop_gray -t orders --where "env='gray'""#,
            r#"-g shop --lane shop_gray -t orders,refunds --where "userId<1000""#,
        ],
    ),
    Entry::new::<Close>(
        ("", "lane close"),
        "Stop a lane, and copy the messages that it has not consumed to its base",
        &["--lane shop_gray", "--lane shop_gray -c DefaultCluster -o json"],
    ),
    Entry::new::<List>(
        ("", "lane list"),
        "List the lanes, with their state on each master",
        &["", "-g shop -o json"],
    ),
];

const UNCHANGED: &str = "nothing was changed";
/// A master syncs and replicates its logs several times before it responds.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);
/// A master responds once it has copied the lane's backlog. It continues after a timeout.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
struct Cluster {
    /// Only this cluster [default: all]
    #[arg(short, long = "clusterName", value_name = "NAME")]
    cluster_name: Option<String>,
}

impl Cluster {
    async fn targets(&self, context: &Context) -> Result<Targets, Error> {
        let name = self.cluster_name.as_deref().map(|name| name.trim().to_owned());
        context
            .targets(&name.map_or(Target::AllClusters, Target::Cluster))
            .await
    }
}

fn extend_timeout(context: &Context, limit: Duration) {
    context
        .client
        .set_request_limit(context.client.request_limit().max(limit));
}

/// Sends one step to a broker.
async fn send(context: &Context, broker: &Broker, change: &LaneChange, step: Step) -> Result<LaneChanged, Error> {
    let (client, code) = (&context.client, RequestCode::CHANGE_LANE);
    let body = to_standard_json(&LaneChange { step, ..change.clone() }).into();
    match client.invoke(&broker.address, code, &NoFields, body).await {
        Ok(response) => Ok(client::body_of(code, &broker.address, &response)?),
        Err(error) if is_unsupported(&error) => Err(Error::other(
            format!("broker {} does not support lanes", broker.address),
            "upgrade all masters and slaves to RingMQ 0.6.0 or later, or select another cluster with -c",
        )),
        Err(error) => Err(error.into()),
    }
}

#[derive(Debug, Args)]
struct Open {
    /// The base: the consumer group of the stable version
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: String,
    /// The consumer group of the canary; it must be new, or a lane of this base
    #[arg(long, value_name = "GROUP")]
    lane: String,
    /// Comma-separated topics to divide
    #[arg(short, long, value_name = "TOPIC", required = true, value_parser = topics)]
    topic: Vec<BTreeSet<String>>,
    /// SQL92 condition on message properties that selects the lane's messages
    #[arg(long = "where", value_name = "SQL")]
    condition: String,
    #[command(flatten)]
    cluster: Cluster,
}

fn topics(list: &str) -> Result<BTreeSet<String>, String> {
    if list.split(',').count() > TOPICS_MAX {
        return Err(format!("a lane has at most {TOPICS_MAX} topics"));
    }
    Ok(list.split(',').map(|topic| topic.trim().to_owned()).collect())
}

impl Run for Open {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let change = LaneChange {
            step: Step::Check,
            lane: self.lane.trim().to_owned(),
            base: self.group_name.trim().to_owned(),
            topics: self.topic.iter().flatten().cloned().collect(),
            expression: self.condition.trim().to_owned(),
        };
        let targets = self.cluster.targets(context).await?;
        check(context, &targets, &change).await?;
        extend_timeout(context, SWITCH_TIMEOUT);
        let step = async |step| {
            targets
                .on_masters(async |master| send(context, master, &change, step).await)
                .await
        };
        let created = step(Step::Create).await.complete();
        created.map_err(|error| error.with_prefix(&format!("lane {} was not opened", change.lane)))?;
        let line = |master: &Broker, _changed: &_| format!("{}: lane {} is open", master.name, change.lane);
        let opened = step(Step::Open).await.print(context, out, line)?.complete()?;
        if context.wants_document() {
            let names = Vec::from_iter(opened.iter().map(|(master, _changed)| &master.name));
            context.document(
                out,
                &json!({"lane": change.lane, "base": change.base, "brokerNames": names}),
            )?;
        }
        Ok(())
    }
}

/// Checks what no single master can.
async fn check(context: &Context, targets: &Targets, change: &LaneChange) -> Result<(), Error> {
    let checked = targets.on_masters(async |master| send(context, master, change, Step::Check).await);
    let masters = checked.await.required(UNCHANGED)?;
    // An old slave would give the canary all messages. One that is down may be old too, but is no reason to refuse.
    let slaves = targets.on_all_brokers(async |broker| {
        let request = context.client.invoke(
            &broker.address,
            RequestCode::CHANGE_LANE,
            &NoFields,
            to_standard_json(change).into(),
        );
        Ok::<_, Error>(broker.id != 0 && request.await.is_err_and(|error| is_unsupported(&error)))
    });
    if let Some((slave, _is_old)) = slaves.await.split().0.iter().find(|(_slave, is_old)| *is_old) {
        let cause = format!("{UNCHANGED}: slave {} does not support lanes", slave.address);
        return Err(Error::other(cause, "upgrade it to RingMQ 0.6.0 or later"));
    }
    for topic in &change.topics {
        let route = context.admin.topic_route(topic).await?;
        let is_selected = |name: &str| masters.iter().any(|(master, _changed)| master.name == name);
        if let Some(other) = route.broker_datas.iter().find(|host| !is_selected(&host.broker_name)) {
            let (name, cluster) = (&other.broker_name, &other.cluster);
            let cause = format!(
                "{UNCHANGED}: topic {topic} is also on {name} of cluster {cluster}, where the canary would receive all messages"
            );
            return Err(Error::other(
                cause,
                "omit -c, as a user who has an account in both clusters",
            ));
        }
        if !masters
            .iter()
            .any(|(_master, changed)| changed.subscribed.contains(topic))
        {
            let cause = format!(
                "{UNCHANGED}: group {} has no online consumer of topic {topic}",
                change.base
            );
            return Err(Error::other(cause, "start one, and wait for its first heartbeat"));
        }
    }
    Ok(())
}

#[derive(Debug, Args)]
struct Close {
    /// The consumer group of the canary
    #[arg(long, value_name = "GROUP")]
    lane: String,
    /// The lane's base [default: read from the lane]
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: Option<String>,
    #[command(flatten)]
    cluster: Cluster,
}

impl Run for Close {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (name, targets) = (self.lane.trim(), self.cluster.targets(context).await?);
        let read = async |master: &Broker| SubscriptionGroupConfig::read(&context.client, &master.address, name).await;
        let (configs, masters) = targets.on_masters(read).await.split();
        let lanes = configs
            .iter()
            .filter_map(|(master, config)| Some((&master.name, Lane::of(config.as_ref()?)?)));
        let lanes: BTreeMap<_, _> = lanes.collect();
        if lanes.is_empty() {
            masters.required(UNCHANGED)?;
            return Err(Error::other(
                format!("{name} is not a lane"),
                "`mqadmin lane list` lists the lanes",
            ));
        }
        let step = async |master: &Broker, step| {
            let Some(lane) = lanes.get(&master.name) else {
                return Ok(None);
            };
            let change = LaneChange {
                step,
                lane: name.to_owned(),
                base: self.group_name.as_deref().map_or(&*lane.base, str::trim).to_owned(),
                topics: BTreeSet::new(),
                expression: String::new(),
            };
            send(context, master, &change, step)
                .await
                .map(|changed| Some(changed.copied))
        };
        extend_timeout(context, SWITCH_TIMEOUT);
        let disabled = masters.then(async |master| step(master, Step::Disable).await).await;
        extend_timeout(context, CLOSE_TIMEOUT);
        let closed = disabled.then(async |master| step(master, Step::Close).await).await;
        let line = |master: &Broker, copied: &Option<u64>| match copied {
            Some(count) => format!(
                "{}: lane {name} is closed; {} returned to its base",
                master.name,
                counted(count, "message")
            ),
            None => String::new(),
        };
        let closed = closed.print(context, out, line)?.complete();
        let closed = closed.map_err(|error| error.with_prefix(&format!("lane {name} is not closed everywhere")))?;
        if context.wants_document() {
            let row = |(master, copied): &(Broker, Option<u64>)| {
                Some(json!({"brokerName": master.name, "copiedMessages": (*copied)?}))
            };
            let brokers = Vec::from_iter(closed.iter().filter_map(row));
            context.document(out, &json!({"lane": name, "brokers": brokers}))?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
struct List {
    /// Only this lane, or the lanes of this base
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group_name: Option<String>,
    #[command(flatten)]
    cluster: Cluster,
}

impl Run for List {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let targets = self.cluster.targets(context).await?;
        let tables = targets.read(async |broker| {
            let mut lanes = Vec::new();
            let add = |config: SubscriptionGroupConfig| lanes.extend(Lane::of(&config));
            context.admin.visit_permitted_groups(&broker.address, add).await?;
            Ok::<_, Error>(lanes)
        });
        let tables = tables.await.partial(context)?;
        let only = self.group_name.as_deref().map(str::trim);
        let mut rows = BTreeMap::<_, Vec<&str>>::new();
        for (broker, lanes) in &tables {
            let lanes = lanes.iter().cloned();
            for lane in lanes.filter(|lane| only.is_none_or(|group| group == &*lane.name || group == &*lane.base)) {
                let key = (lane.name, lane.base, lane.state, lane.topics, lane.expression);
                rows.entry(key).or_default().push(&broker.name);
            }
        }
        if context.wants_document() {
            let lanes = rows.iter().map(|((lane, base, state, topics, condition), brokers)| {
                json!({"lane": &**lane, "base": &**base, "state": state, "topics": topics, "where": condition, "brokerNames": brokers})
            });
            return context.document(out, &json!({"lanes": Vec::from_iter(lanes)}));
        }
        let line = |[lane, base, state, brokers, topics, condition]: [&str; 6]| {
            one_line(&format!(
                "{lane:<24}  {base:<24}  {state:<10}  {brokers:<24}  {topics:<24}  {condition}"
            ))
        };
        if context.headers {
            writeln!(
                out,
                "{}",
                line(["#Lane", "#Base", "#State", "#Brokers", "#Topics", "#Where"])
            )?;
        }
        for ((lane, base, state, topics, condition), brokers) in &rows {
            let topics = Vec::from_iter(topics.iter().map(String::as_str)).join(",");
            writeln!(
                out,
                "{}",
                line([lane, base, state.name(), &brokers.join(","), &topics, condition])
            )?;
        }
        Ok(())
    }
}

pub(crate) fn close_command(lane: &str) -> String {
    format!("mqadmin lane close --lane {}", shell_word(lane))
}
