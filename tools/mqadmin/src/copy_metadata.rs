//! Commands that give replica groups the metadata of their cluster, or of an exported file.
//!
//! They only add: an entry that exists with other settings is reported and kept.

mod exported;
mod report;
mod users;

use super::context::Context;
use super::error::Error;
use super::gaps::{Gap, Warning};
use super::registry::{Entry, Run};
use super::replica_groups::{find, master_of, some_of};
use super::state::{Cluster, Goal, Goals, Kind, Object, Plan, Scope, State, Step, Writer};
use super::targets::Broker;
use clap::Args;
use protocol::body::route::{BrokerData, ClusterInfo};
use report::Report;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<CopyMetadata>(
        ("", "broker copy-metadata"),
        "Give a replica group the topics, consumer groups, users and ACLs of its cluster",
        &["-b broker-c --dry-run", "-b broker-c --move-ordered-keys"],
    ),
    Entry::new::<ImportMetadata>(
        ("", "broker import-metadata"),
        "Create the topics and consumer groups of a file from exportMetadata",
        &[
            "-c DefaultCluster -f metadata.json --dry-run",
            "-b broker-c -f metadata.json",
        ],
    ),
];

#[derive(Debug, Args)]
struct Options {
    /// Report the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Also add queues to ordered topics. Their keys move, so new messages can overtake unconsumed ones
    #[arg(long)]
    move_ordered_keys: bool,
}

#[derive(Debug, Args)]
pub(super) struct CopyMetadata {
    /// Name of the replica group that receives the metadata
    #[arg(short, long = "brokerName", value_name = "NAME")]
    broker_name: String,
    #[command(flatten)]
    options: Options,
}

impl Run for CopyMetadata {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (info, name) = (context.expected_cluster_info().await?, self.broker_name.trim());
        let target = find(&info, name)?;
        let masters = read_masters(context, &info, &target.cluster, &[Kind::User]).await?;
        let mut sources = masters.iter().filter(|(master, _state)| master.name != name).peekable();
        if sources.peek().is_none() {
            let cause = format!("cluster {} has no other replica group", target.cluster);
            return Err(Error::other(
                cause,
                "check brokerClusterName, or use `mqadmin broker import-metadata`",
            ));
        }
        let (mut state, ambiguous) = State::merged(sources.map(|(_master, state)| state));
        let wanted = Wanted {
            revoked: users::exclude_revoked(context, &masters, &mut state).await?,
            ambiguous: ambiguous.iter().map(ToString::to_string).collect(),
            state,
        };
        complete(context, &masters, &[target], &wanted, &self.options, out).await?;
        if wanted.revoked.is_empty() {
            return Ok(());
        }
        Err(Error::other(
            format!(
                "skipped entries that a master has revoked: {}",
                some_of(&wanted.revoked)
            ),
            "repeat deleteUser or deleteAcl on the cluster, or restore them with copyUser and copyAcl",
        ))
    }
}

#[derive(Debug, Args)]
pub(super) struct ImportMetadata {
    /// metadata.json, topic.json or subscriptionGroup.json, from Apache's or RingMQ's exportMetadata
    #[arg(short, long = "filePath", value_name = "FILE")]
    file: PathBuf,
    /// Cluster name; each topic's queues are divided among its replica groups
    #[arg(
        short,
        long = "clusterName",
        value_name = "NAME",
        required_unless_present = "broker_name"
    )]
    cluster_name: Option<String>,
    /// Name of one replica group, which gets all queues
    #[arg(short, long = "brokerName", value_name = "NAME", conflicts_with = "cluster_name")]
    broker_name: Option<String>,
    #[command(flatten)]
    options: Options,
}

impl Run for ImportMetadata {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let mut state = exported::read(&self.file)?;
        let info = context.expected_cluster_info().await?;
        let (cluster, targets): (&str, Vec<&BrokerData>) = match &self.broker_name {
            Some(name) => find(&info, name.trim()).map(|group| (group.cluster.as_str(), vec![group]))?,
            None => {
                let cluster = self.cluster_name.as_deref().unwrap_or_default().trim();
                (cluster, Context::brokers_of(&info, cluster)?.into_values().collect())
            }
        };
        // An export sums the queues of all brokers.
        let shares = i32::try_from(targets.len()).unwrap_or(i32::MAX).max(1);
        for object in state.objects.values_mut() {
            let Object::Topic(topic) = object else { continue };
            for queues in [&mut topic.read_queue_nums, &mut topic.write_queue_nums] {
                *queues = *queues / shares + i32::from(*queues % shares > 0);
            }
        }
        let masters = read_masters(context, &info, cluster, &[]).await?;
        for (_master, present) in &masters {
            state.static_topics.extend(present.static_topics.iter().cloned());
        }
        let wanted = Wanted {
            state,
            ..Wanted::default()
        };
        complete(context, &masters, &targets, &wanted, &self.options, out).await
    }
}

#[derive(Debug, Default)]
struct Wanted {
    state: State,
    /// The entries on which the sources disagree.
    ambiguous: Vec<String>,
    /// The users and ACLs that are omitted, each with a master that has deleted it.
    revoked: Vec<String>,
}

/// Reads all masters of a cluster. A missing one is an error, because its topics and consumer groups are unknown.
async fn read_masters(
    context: &Context,
    info: &ClusterInfo,
    cluster: &str,
    more: &[Kind],
) -> Result<Vec<(Broker, State)>, Error> {
    let kinds = [Kind::Group, Kind::Quota, Kind::Topic, Kind::RequestMode];
    let (scope, mut masters) = (Scope::default().with_all(kinds.iter().chain(more).copied()), Vec::new());
    for (name, group) in Context::brokers_of(info, cluster)? {
        let master = Broker {
            name: name.to_owned(),
            cluster: cluster.to_owned(),
            id: 0,
            address: master_of(group)?.to_owned(),
        };
        let state = State::read(context, &master.address, &scope).await?;
        users::check_passwords(&master, &state)?;
        masters.push((master, state));
    }
    Ok(masters)
}

/// Takes the steps. Lanes that the target refuses are reported and removed from them, because it works without those.
async fn write(context: &Context, masters: &Cluster, target: &Broker, steps: &mut Vec<Step>) -> Result<(), Error> {
    let is_lane =
        |step: &mut Step| matches!(&step.after, Some(Object::Group(group)) if metadata::lanes::is_lane(group));
    let (writer, mut lanes) = (
        Writer::new(context, masters),
        Vec::from_iter(steps.extract_if(.., is_lane)),
    );
    // They precede the topics, or a canary that finds those would create its lane as an ordinary group.
    let place = steps.partition_point(|step| step.key.kind <= Kind::Group);
    writer.write(target, &steps[..place]).await?;
    if let Err(error) = writer.write(target, &lanes).await {
        let names = Vec::from_iter(lanes.drain(..).map(|step| step.key.name));
        let text = format!(
            "it lacks the lanes {}; close them, or upgrade it and repeat this command: {}",
            some_of(&names),
            error.summary()
        );
        context.gaps.fail(Warning::new(&target.name, Gap::Notice, text));
    }
    writer.write(target, &steps[place..]).await?;
    steps.splice(place..place, lanes);
    Ok(())
}

/// Adds what the targets lack, and reports it.
async fn complete(
    context: &Context,
    masters: &Cluster,
    targets: &[&BrokerData],
    wanted: &Wanted,
    options: &Options,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_target = |master: &Broker| targets.iter().any(|target| target.broker_name == master.name);
    let objects = wanted.state.objects.iter();
    let goals: Goals = objects
        .map(|(key, object)| (key.clone(), Goal::Exact(object.clone())))
        .collect();
    let mut plan = Plan::new(&goals, masters, is_target);
    let different = plan.split_off(|step| step.before.is_some());
    let is_static = |step: &Step| step.key.kind == Kind::Topic && wanted.state.static_topics.contains(&step.key.name);
    let static_topics = plan.split_off(is_static);
    plan.judge(context).await;
    let ordered = plan.split_off(|step| !step.dangers.is_empty() && !options.move_ordered_keys);
    for ((target, steps), (_target, present)) in plan
        .0
        .iter_mut()
        .zip(masters.iter().filter(|(master, _state)| is_target(master)))
    {
        let added: BTreeSet<_> = steps.iter().map(|step| step.key.clone()).collect();
        steps.retain(|step| match &step.after {
            Some(Object::RequestMode(mode)) => {
                let topic = Kind::Topic.key(&mode.topic);
                added.contains(&topic) || present.objects.contains_key(&topic)
            }
            _ => true,
        });
        // They follow the new users, because the last super user cannot be deleted.
        let place = steps.partition_point(|step| step.key.kind <= Kind::User);
        steps.splice(
            place..place,
            users::superseded(context, masters, (target, present)).await?,
        );
    }
    for (target, steps) in plan.0.iter_mut().filter(|_target| !options.dry_run) {
        let written = write(context, masters, target, steps).await;
        written.map_err(|error| error.with_prefix(&format!("{} is incomplete", target.name)))?;
    }
    let report = |target| {
        Report::new(
            wanted,
            [&plan, &different, &ordered, &static_topics].map(|plan| plan.of(target)),
        )
    };
    let reports: BTreeMap<&str, _> = plan
        .0
        .iter()
        .map(|(target, _steps)| (target.name.as_str(), report(target)))
        .collect();
    if context.wants_document() {
        context.document(out, &serde_json::json!({"dryRun": options.dry_run, "brokers": reports}))?;
    } else {
        for (name, report) in &reports {
            report.print(name, options.dry_run, out)?;
        }
    }
    let ordered: BTreeSet<&str> = ordered.steps().map(|(_target, step)| step.key.name.as_str()).collect();
    if ordered.is_empty() {
        return Ok(());
    }
    Err(Error::other(
        format!(
            "skipped ordered topics, whose keys would move: {}",
            some_of(&Vec::from_iter(ordered))
        ),
        "pause their producers until the backlog is consumed, or accept reordering; then pass --move-ordered-keys",
    ))
}
