//! Cold read commands: usage and limits per consumer group.

use super::args::BrokerSelector;
use super::context::Context;
use super::error::Error;
use super::outcomes::Outcomes;
use super::registry::{Entry, Run};
use super::time_text::local;
use clap::Args;
use protocol::body::stats::ColdReadInfo;
use serde_json::json;
use std::collections::BTreeMap;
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
        "Set Apache's commitlog read-ahead mode; no effect on RingMQ, whose commitlog is not memory-mapped",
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
        let mut all = BTreeMap::new();
        for broker in context.all_brokers(&self.of.target()?).await? {
            let info = context.admin.cold_reads(&broker).await?;
            if !context.wants_document() {
                writeln!(out, "============{broker}============")?;
                print(&info, out)?;
            }
            all.insert(broker, info);
        }
        if context.wants_document() {
            context.document(out, &all)?;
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
    #[arg(short = 'g', long = "consumerGroup", alias = "group", value_name = "GROUP")]
    consumer_group: String,
    /// Limit in bytes per five seconds
    #[arg(short = 'v', long, value_name = "BYTES")]
    threshold: u64,
}

impl Run for Limit {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.consumer_group.trim();
        let brokers = context.masters(&self.of.target()?).await?;
        let mut outcomes = Outcomes::default();
        for broker in &brokers {
            let result = context.admin.limit_cold_reads(broker, group, self.threshold).await;
            if outcomes.record(broker, result).is_some() && !context.wants_document() {
                writeln!(out, "updateColdDataFlowCtrGroupConfig success, {broker}")?;
            }
        }
        outcomes.finish()?;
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
    #[arg(short = 'g', long = "consumerGroup", alias = "group", value_name = "GROUP")]
    consumer_group: String,
}

impl Run for Lift {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let group = self.consumer_group.trim();
        let brokers = context.masters(&self.of.target()?).await?;
        let mut outcomes = Outcomes::default();
        for broker in &brokers {
            let result = context.admin.lift_cold_read_limit(broker, group).await;
            if outcomes.record(broker, result).is_some() && !context.wants_document() {
                writeln!(out, "remove broker cold read threshold success, {broker}")?;
            }
        }
        outcomes.finish()?;
        if context.wants_document() {
            context.document(out, &json!({"brokers": brokers, "group": group}))?;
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
        let mut all = BTreeMap::new();
        for broker in context.all_brokers(&self.of.target()?).await? {
            let response = context.admin.set_commitlog_read_mode(&broker, self.mode.trim()).await?;
            if !context.wants_document() {
                writeln!(out, "============{broker}============")?;
                writeln!(out, "commitLog set readAhead mode rstStr{response}")?;
            }
            all.insert(broker, response);
        }
        if context.wants_document() {
            context.document(out, &all)?;
        }
        Ok(())
    }
}
