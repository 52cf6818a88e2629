//! Broker commands: runtime statistics, configuration and maintenance.

use super::args::{BrokerSelector, OptionalBrokerSelector};
use super::context::{Context, Target, request_all};
use super::error::Error;
use super::notices;
use super::outcomes::Outcomes;
use super::registry::{Entry, Run};
use clap::{ArgAction, Args};
use client::Admin;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<BrokerStatus>(
        ("brokerStatus", "broker status"),
        "Show broker runtime statistics",
        &["-b 127.0.0.1:10911", "-c DefaultCluster -o json"],
    ),
    Entry::new::<BrokerConfig>(
        ("getBrokerConfig", "broker config"),
        "Show broker configuration",
        &["-b 127.0.0.1:10911", "-c DefaultCluster -o json"],
    ),
    Entry::new::<UpdateBrokerConfig>(
        ("updateBrokerConfig", "broker set-config"),
        "Change a configuration key on running brokers",
        &[
            "-b 127.0.0.1:10911 -k autoCreateTopicEnable -v false",
            "-c DefaultCluster -k fileReservedTime -v 48",
        ],
    ),
    Entry::new::<CleanExpiredCq>(
        ("cleanExpiredCQ", "broker clean-queues"),
        "Delete the consume queue entries of expired messages now",
        &["-b 127.0.0.1:10911", "-c DefaultCluster"],
    ),
    Entry::new::<DeleteExpiredCommitLog>(
        ("deleteExpiredCommitLog", "broker clean-log"),
        "Delete expired commitlog segments now",
        &["-b 127.0.0.1:10911", "-c DefaultCluster"],
    ),
    Entry::new::<CleanUnusedTopic>(
        ("cleanUnusedTopic", "broker clean-topics"),
        "Delete the consume queues of deleted topics",
        &["-b 127.0.0.1:10911", "-c DefaultCluster"],
    ),
];

#[derive(Debug, Args)]
pub(super) struct BrokerStatus {
    #[command(flatten)]
    of: BrokerSelector,
}

impl Run for BrokerStatus {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        status(context, &self.of.target()?, out).await
    }
}

#[derive(Debug, Args)]
pub(super) struct BrokerConfig {
    #[command(flatten)]
    of: BrokerSelector,
}

impl Run for BrokerConfig {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        config(context, &self.of.target()?, out).await
    }
}

#[derive(Debug, Args)]
pub(super) struct UpdateBrokerConfig {
    #[command(flatten)]
    of: BrokerSelector,
    /// Also update slaves: true or false
    #[arg(short = 'a', long = "updateAllBroker", value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    all: bool,
    /// Configuration key
    #[arg(short, long)]
    key: String,
    /// New value
    #[arg(short, long)]
    value: String,
}

impl Run for UpdateBrokerConfig {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let target = self.of.target()?;
        let brokers = if self.all {
            context.all_brokers(&target).await?
        } else {
            context.masters(&target).await?
        };
        let (key, value) = (self.key.trim(), self.value.trim());
        let mut notices = BTreeSet::new();
        let mut outcomes = Outcomes::default();
        for broker in &brokers {
            let result = context
                .admin
                .update_broker_config_with_notices(broker, &[(key, value)])
                .await;
            let Some(of_broker) = outcomes.record(broker, result) else {
                continue;
            };
            notices.extend(of_broker);
            if !context.wants_document() {
                writeln!(out, "update broker config success, {broker}")?;
            }
        }
        outcomes.finish()?;
        if context.wants_document() {
            return context.document(out, &json!({"brokers": brokers, key: value, "notices": notices}));
        }
        Ok(notices::print(out, &notices)?)
    }
}

#[derive(Debug, Args)]
pub(super) struct CleanExpiredCq {
    #[command(flatten)]
    of: OptionalBrokerSelector,
}

impl Run for CleanExpiredCq {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let clean = async |admin: Admin, broker: String| admin.clean_expired_consume_queues(&broker).await;
        run_maintenance(context, &self.of, clean, out).await
    }
}

#[derive(Debug, Args)]
pub(super) struct DeleteExpiredCommitLog {
    #[command(flatten)]
    of: OptionalBrokerSelector,
}

impl Run for DeleteExpiredCommitLog {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let clean = async |admin: Admin, broker: String| admin.delete_expired_commitlog(&broker).await;
        run_maintenance(context, &self.of, clean, out).await
    }
}

#[derive(Debug, Args)]
pub(super) struct CleanUnusedTopic {
    #[command(flatten)]
    of: OptionalBrokerSelector,
}

impl Run for CleanUnusedTopic {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let clean = async |admin: Admin, broker: String| admin.clean_unused_topics(&broker).await;
        run_maintenance(context, &self.of, clean, out).await
    }
}

/// Runs a maintenance operation on each master in turn.
async fn run_maintenance(
    context: &Context,
    of: &OptionalBrokerSelector,
    clean: impl AsyncFn(Admin, String) -> Result<(), client::Error>,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let brokers = context.masters(&of.target()).await?;
    let mut outcomes = Outcomes::default();
    for broker in &brokers {
        let result = clean(context.admin.clone(), broker.clone()).await;
        outcomes.record(broker, result);
    }
    outcomes.finish()?;
    if context.wants_document() {
        return context.document(out, &json!({ "cleaned": brokers }));
    }
    Ok(writeln!(out, "success")?)
}

async fn status(context: &Context, target: &Target, out: &mut dyn Write) -> Result<(), Error> {
    let brokers = context.all_brokers(target).await?;
    let responses = request_all(brokers.clone(), |address| {
        let admin = context.admin.clone();
        async move { Ok(admin.runtime_info(&address).await?) }
    })
    .await;
    let mut all = BTreeMap::new();
    for (address, statistics) in brokers.into_iter().zip(responses) {
        all.insert(address, statistics?);
    }
    if context.wants_document() {
        return context.document(out, &all);
    }
    for (address, statistics) in all {
        for (name, value) in statistics {
            match target {
                Target::Broker(_) => writeln!(out, "{name:<32}: {value}")?,
                _ => writeln!(out, "{address:<24} {name:<32}: {value}")?,
            }
        }
    }
    Ok(())
}

async fn config(context: &Context, target: &Target, out: &mut dyn Write) -> Result<(), Error> {
    let mut all = Vec::new();
    match target {
        Target::Cluster(cluster) => {
            let info = context.admin.cluster_info().await?;
            for data in Context::brokers_of(&info, cluster)?.values() {
                let master = data.broker_addrs.get(&0).map_or("NO_MASTER", String::as_str);
                for (id, address) in &data.broker_addrs {
                    let heading = match id {
                        0 => format!("============Master: {address}============"),
                        _ => format!("============My Master: {master}=====Slave: {address}============"),
                    };
                    all.push((address.clone(), heading));
                }
            }
        }
        _ => {
            let brokers = context.all_brokers(target).await?.into_iter();
            all.extend(brokers.map(|address| (address.clone(), format!("============{address}============"))));
        }
    }
    let mut configs = BTreeMap::new();
    for (address, heading) in all {
        let config = context.admin.broker_config(&address).await?;
        if !context.wants_document() {
            writeln!(out, "{heading}")?;
            for (key, value) in &config {
                writeln!(out, "{key:<50}=  {value}")?;
            }
            writeln!(out)?;
        }
        configs.insert(address, config);
    }
    if context.wants_document() {
        context.document(out, &configs)?;
    }
    Ok(())
}
