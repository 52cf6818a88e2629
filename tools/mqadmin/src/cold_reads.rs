//! Cold read commands: usage and limits per consumer group.

use super::args::BrokerSelector;
use super::context::Context;
use super::error::Error;
use super::outcomes::{addresses, by_address};
use super::registry::{Entry, Run};
use super::targets::Broker;
use super::time_text::local;
use clap::Args;
use protocol::body::stats::ColdReadInfo;
use serde_json::json;
use std::io::Write;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<Show>(
        ("getColdDataFlowCtrInfo", "broker cold-reads"),
        "Show cold read usage and limits per consumer group",
        &["-b 127.0.0.1:10911", "-c DefaultCluster -o json"],
    ),
    Entry::new::<Limit>(
        ("updateColdDataFlowCtrGroupConfig", "broker limit-cold-reads"),
        "Limit a consumer group's cold reads, in bytes per five seconds",
        &[
            "-c DefaultCluster -g replay -v 10485760",
            "-b 127.0.0.1:10911 -g replay -v 10485760",
        ],
    ),
    Entry::new::<Lift>(
        ("removeColdDataFlowCtrGroupConfig", "broker free-cold-reads"),
        "Remove a consumer group's cold read limit",
        &["-c DefaultCluster -g replay", "-b 127.0.0.1:10911 -g replay"],
    ),
    Entry::new::<ReadAhead>(
        ("setCommitLogReadAheadMode", "broker read-ahead"),
        "Set Apache's commitlog read-ahead mode; no effect on RingMQ, which chooses its own read-ahead",
        &["-b 127.0.0.1:10911 -m 0", "-c DefaultCluster -m 1"],
    ),
];

#[derive(Debug, Args)]
pub(super) struct Show {
    #[command(flatten)]
    of: BrokerSelector,
}

impl Run for Show {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let targets = context.targets(&self.of.target()?).await?;
        let outcomes = targets
            .on_all_brokers(async |broker| context.admin.cold_reads(&broker.address).await)
            .await;
        let all = outcomes.partial(context)?;
        if context.wants_document() {
            return context.keyed_document(out, &by_address(all));
        }
        for (broker, info) in all {
            writeln!(out, "============{}============", broker.address)?;
            print(&info, out)?;
        }
        Ok(())
    }
}

fn print(info: &ColdReadInfo, out: &mut dyn Write) -> Result<(), Error> {
    let of_all = if info.cold_data_flow_control_enable {
        format!("{} bytes per 5 s", info.cg_cold_read_threshold)
    } else {
        "none (coldDataFlowControlEnable=false)".to_owned()
    };
    writeln!(out, "default limit per group: {of_all}")?;
    writeln!(
        out,
        "{:<48} {:>16} {:>16} {:<20}",
        "#Group", "#Read", "#May Read", "#Last"
    )?;
    let unlimited = info
        .config_table
        .keys()
        .filter(|group| !info.runtime_table.contains_key(*group));
    for group in info.runtime_table.keys().chain(unlimited) {
        let reads = info.runtime_table.get(group).copied().unwrap_or_default();
        let limit = info.config_table.get(group).map_or("-".to_owned(), u64::to_string);
        let last = match reads.last_cold_read_time_mills {
            0 => "-".to_owned(),
            last_ms => local(last_ms),
        };
        writeln!(out, "{group:<48} {:>16} {limit:>16} {last:<20}", reads.cold_acc)?;
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(super) struct Limit {
    #[command(flatten)]
    of: BrokerSelector,
    /// Consumer group
    #[arg(short = 'g', long = "consumerGroup", value_name = "GROUP")]
    consumer_group: String,
    /// Limit in bytes per five seconds
    #[arg(short = 'v', long, value_name = "BYTES")]
    threshold: u64,
}

impl Run for Limit {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.consumer_group.trim();
        let targets = context.targets(&self.of.target()?).await?;
        let outcomes = targets
            .on_masters(async |master| {
                context
                    .admin
                    .limit_cold_reads(&master.address, group, self.threshold)
                    .await
            })
            .await;
        let line = |master: &Broker, (): &()| format!("updateColdDataFlowCtrGroupConfig success, {}", master.address);
        let brokers = addresses(&outcomes.print(context, out, line)?.complete()?);
        if context.wants_document() {
            context.document(
                out,
                &json!({"brokers": brokers, "group": group, "threshold": self.threshold}),
            )?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct Lift {
    #[command(flatten)]
    of: BrokerSelector,
    /// Consumer group
    #[arg(short = 'g', long = "consumerGroup", value_name = "GROUP")]
    consumer_group: String,
}

impl Run for Lift {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.consumer_group.trim();
        let targets = context.targets(&self.of.target()?).await?;
        let lift = async |master: &Broker| {
            let before = context.admin.cold_reads(&master.address).await;
            let is_absent = before.is_ok_and(|info| !info.config_table.contains_key(group));
            context
                .admin
                .lift_cold_read_limit(&master.address, group)
                .await
                .map(|()| !is_absent)
        };
        let line = |Broker { address, .. }: &Broker, existed: &bool| match existed {
            true => format!("remove broker cold read threshold success, {address}"),
            false => format!("a cold read limit of group [{group}] did not exist on {address}"),
        };
        let done = targets.on_masters(lift).await.print(context, out, line)?.complete()?;
        if context.wants_document() {
            let existed = done.iter().any(|(_master, existed)| *existed);
            context.document(
                out,
                &json!({"brokers": addresses(&done), "group": group, "existed": existed}),
            )?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct ReadAhead {
    #[command(flatten)]
    of: BrokerSelector,
    /// 0: kernel default; 1: no read-ahead
    #[arg(short = 'm', long = "commitLogReadAheadMode", value_name = "MODE")]
    mode: String,
}

impl Run for ReadAhead {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let targets = context.targets(&self.of.target()?).await?;
        let outcomes = targets
            .on_all_brokers(async |broker| {
                context
                    .admin
                    .set_commitlog_read_mode(&broker.address, self.mode.trim())
                    .await
            })
            .await;
        let all = outcomes
            .print(context, out, |Broker { address, .. }, response| {
                format!("============{address}============\ncommitLog set readAhead mode rstStr{response}")
            })?
            .complete()?;
        if context.wants_document() {
            return context.keyed_document(out, &by_address(all));
        }
        Ok(())
    }
}
