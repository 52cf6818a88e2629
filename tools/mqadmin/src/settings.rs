//! Commands that create a topic or group without overwriting one, and that change some settings and keep the others.
//!
//! They write nothing unless they have read the settings of every broker.

use super::args::attribute;
use super::context::{Context, Target};
use super::error::Error;
use super::json_input::unknown_fields;
use super::name_server::delete_kv;
use super::outcomes::{Outcome, Outcomes};
use super::queue_lists::{self, ORDER_NAMESPACE};
use super::registry::{Entry, Run};
use super::state::{Edit, Goal, Goals, Object, Plan, Scope, State, Step, Writer};
use super::targets::Broker;
use super::topology::Topology;
use clap::Args;
use client::{Admin, Client};
use metadata::subscription_groups::policy_problem;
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

    fn into_object(self) -> Object;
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

    fn into_object(self) -> Object {
        Object::Topic(self)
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
                let all = Admin::new(client).all_group_config(broker).await;
                match all.map(|mut all| all.subscription_group_table.remove(name)) {
                    // The first denial names the narrower permission.
                    Ok(None) | Err(_) if error.code() == Some(ResponseCode::NO_PERMISSION) => Err(error),
                    found => found,
                }
            }
            result => result.map(Some),
        }
    }

    fn into_object(self) -> Object {
        Object::Group(Box::new(self))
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
    /// Only report whether the change can hide, reorder or delete messages
    #[arg(long)]
    dry_run: bool,
    #[arg(skip)]
    kind: std::marker::PhantomData<S>,
}

fn object(text: &str) -> Result<Map<String, Value>, String> {
    serde_json::from_str(text).map_err(|error| format!("{error}; expected a JSON object"))
}

/// Returns the edit that changes the fields in `set` and the listed attributes, and nothing else.
fn edit_of<S: Settings>(name: &str, set: &Map<String, Value>, attributes: &[(String, String)]) -> Result<Edit, Error> {
    let fix = "`mqadmin topic settings` and `mqadmin group settings` show the fields and their types";
    let unknown = |key: &str| Error::other(format!("{key} is not a {} setting that --set can change", S::NOUN), fix);
    let mut fields = json!(S::initial(name));
    for (key, value) in set {
        let field = fields
            .get_mut(key)
            .filter(|_field| key != S::NAME_FIELD && key != "attributes");
        *field.ok_or_else(|| unknown(key))? = value.clone();
    }
    let invalid = |error| Error::other(format!("--set has an invalid value: {error}"), fix);
    let request = serde_json::from_value::<S>(fields).map_err(invalid)?.into_object();
    if let Some((key, _nearest)) = unknown_fields(set, &request.fields()).first() {
        return Err(unknown(key));
    }
    if let Object::Group(group) = &request
        && let Some(problem) = policy_problem(&group.group_retry_policy)
    {
        let cause = format!("group {name} is unchanged, because {problem}");
        return Err(Error::other(cause, "correct groupRetryPolicy"));
    }
    Ok(Edit::new(
        request.with_attributes(attributes.iter().cloned().collect()),
        set.keys(),
    ))
}

impl<S: Settings, const IS_NEW: bool> Run for Change<S, IS_NEW> {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (name, target) = (
            self.name.trim(),
            self.cluster_name.clone().map_or(Target::AllClusters, Target::Cluster),
        );
        let edit = edit_of::<S>(name, &self.set, &self.attributes)?;
        let goals = Goals::from([(edit.initial.key(), Goal::Edit(edit.clone()))]);
        let targets = context.targets(&target).await?.named(self.broker_name.as_deref())?;
        let scope = Scope::of(goals.keys());
        let read = async |broker: &Broker| State::read(context, &broker.address, &scope).await;
        let cluster = targets.read(read).await.required("nothing was changed")?;
        let selected = cluster
            .iter()
            .filter(|(_broker, state)| IS_NEW || !state.objects.is_empty());
        let selected: Vec<&Broker> = selected.map(|(broker, _state)| broker).collect();
        if let Some(slave) = selected.iter().find(|broker| broker.id != 0) {
            let fix = "start its master, or select another replica group with --brokerName";
            return Err(Error::other(
                format!("nothing was changed: {} has no master", slave.name),
                fix,
            ));
        }
        if selected.is_empty() {
            return Err(not_found::<S>(name));
        }
        let mut plan = Plan::new(&goals, &cluster, |broker| selected.contains(&broker));
        if IS_NEW {
            check_new::<S>(&goals, &plan)?;
        }
        plan.judge(context).await;
        let masters: Vec<String> = selected.iter().map(|master| master.address.clone()).collect();
        if !self.dry_run {
            save(context, &plan, &edit).await?;
        }
        if context.wants_document() {
            return context.document(
                out,
                &json!({"name": name, "brokers": masters, "dangers": plan.dangers()}),
            );
        }
        plan.warn(context);
        let verb = if self.dry_run { "would be saved" } else { "saved" };
        Ok(writeln!(out, "{} {name} {verb} on {}", S::NOUN, masters.join(", "))?)
    }
}

/// Fails if the object exists, unless this repeats a creation that has reached only some brokers.
fn check_new<S: Settings>(goals: &Goals, plan: &Plan) -> Result<(), Error> {
    let is_partial = plan.steps().any(|(_master, step)| step.before.is_none());
    let is_repeat = |step: &Step| is_partial && step.before == goals.get(&step.key).and_then(|goal| goal.resolve(None));
    match plan
        .steps()
        .find(|(_master, step)| step.before.is_some() && !is_repeat(step))
    {
        Some((master, step)) => {
            let cause = format!("{} {} already exists on {}", S::NOUN, step.key.name, master.name);
            Err(Error::other(cause, "choose another name, or edit it"))
        }
        None => Ok(()),
    }
}

async fn save(context: &Context, plan: &Plan, edit: &Edit) -> Result<(), Error> {
    let (writer, mut outcomes) = (Writer::of_edits(context), Vec::new());
    // One at a time, because each rewrites the same entry on the name servers.
    for (master, steps) in &plan.0 {
        let saved = async {
            writer.write(master, steps).await?;
            let published = publish(context, &Plan(vec![(master.clone(), steps.clone())]), edit).await;
            published.map_err(|error| {
                error.with_prefix(&format!("changed on {}, but not on the name servers", master.address))
            })
        };
        outcomes.push(Outcome::of(master.clone(), saved.await));
    }
    Outcomes::new(outcomes).complete().map(drop)
}

/// Updates what the name servers store about an ordered topic.
async fn publish(context: &Context, plan: &Plan, edit: &Edit) -> Result<(), Error> {
    for (_master, step) in plan.steps() {
        if let (Some(Object::Topic(before)), Some(Object::Topic(after))) = (&step.before, &step.after)
            && before.order
            && !after.order
        {
            delete_kv(context, ORDER_NAMESPACE, &after.topic_name).await?;
        }
    }
    queue_lists::publish(context, plan, edit, false).await.map(drop)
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
        let edit = edit_of::<TopicConfig>("T", &object(r#"{"perm":4}"#).unwrap(), &[]).unwrap();
        let after = Goal::Edit(edit).resolve(Some(&Object::Topic(before.clone())));
        assert_eq!(after, Some(Object::Topic(TopicConfig { perm: 4, ..before })));
    }

    #[test]
    fn a_retry_policy_that_would_not_apply_is_refused() {
        for (policy, is_valid) in [
            (json!({"type": "nope"}), false),
            (json!({"customizedRetryPolicy": {"next": [-1]}}), false),
            (json!({"exponentialRetryPolicy": {}}), false),
            (json!({"customizedRetryPolicy": {"next": [1]}}), true),
        ] {
            let set = Map::from_iter([("groupRetryPolicy".to_owned(), policy)]);
            assert_eq!(
                edit_of::<SubscriptionGroupConfig>("G", &set, &[]).is_ok(),
                is_valid,
                "{set:?}"
            );
        }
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
                edit_of::<TopicConfig>("T", &object(set).unwrap(), &[]).is_err(),
                "{set}"
            );
        }
    }
}
