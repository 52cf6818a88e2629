//! The `group summary` command: one row per consumer group, with the highest lag first.
//!
//! It reads the progress of all groups in pages, and makes further requests only for the groups that it lists.

use super::consumer::{diff, inflight};
use super::context::{Context, Target, request_all};
use super::error::Error;
use super::registry::{Entry, Run};
use super::selection::name_filter;
use super::time_text::local;
use crate::output::counted;
use clap::Args;
use protocol::body::offset::ConsumeStats;
use protocol::model::names::{DLQ_PREFIX, RETRY_PREFIX, SYSTEM_GROUP_PREFIX};
use serde::Serialize;
use serde_json::json;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

pub(super) const COMMANDS: &[Entry] = &[Entry::new::<GroupSummary>(
    ("", "group summary"),
    "List the consumer groups with the highest lag, and count the others",
    &["", "--filter billing", "--skip 50 --limit 50 -o json"],
)];

#[derive(Debug, Args)]
pub(super) struct GroupSummary {
    /// Only groups whose name contains this text, in any case
    #[arg(long, value_name = "TEXT", default_value = "")]
    filter: String,
    /// Omit the first N groups
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: usize,
    /// List at most N groups
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: usize,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    consumer_group: String,
    diff_total: i64,
    inflight_total: i64,
    /// Without the group's retry topics.
    #[serde(rename = "topicCount", serialize_with = "count")]
    topics: BTreeSet<String>,
    /// The store time of the newest consumed message, or 0.
    last_timestamp: i64,
    has_dead_letter_topic: bool,
    /// The masters on which the group has offsets, as positions in their list.
    #[serde(skip)]
    masters: Vec<usize>,
}

fn count<S: serde::Serializer>(topics: &BTreeSet<String>, serializer: S) -> Result<S::Ok, S::Error> {
    topics.len().serialize(serializer)
}

impl Row {
    fn add(&mut self, master: usize, topics: Vec<ConsumeStats>) {
        self.masters.push(master);
        for (queue, offset) in topics.into_iter().flat_map(|stats| stats.offset_table) {
            self.diff_total = self.diff_total.saturating_add(diff(&offset));
            self.inflight_total = self.inflight_total.saturating_add(inflight(&offset));
            if !queue.topic.starts_with(RETRY_PREFIX) {
                self.topics.insert(queue.topic);
            }
        }
    }
}

/// Whether RocketMQ's servers or tools use this group.
fn is_built_in(group: &str) -> bool {
    ["TOOLS_CONSUMER", "FILTERSRV_CONSUMER", "SELF_TEST_C_GROUP"].contains(&group)
        || group.starts_with(SYSTEM_GROUP_PREFIX)
        || group.starts_with("CID_ONS")
}

impl GroupSummary {
    /// Returns the matching groups that have offsets, a retry topic or a dead letter topic, with the highest lag first.
    async fn all_rows(&self, context: &Context, masters: &[String]) -> Result<Vec<Row>, Error> {
        let matches = name_filter(&self.filter);
        let accepts = |group: &str| matches(group) && !is_built_in(group);
        let mut rows: BTreeMap<String, Row> = BTreeMap::new();
        for topic in context.admin.topics().await? {
            let dead_letters_of = topic.strip_prefix(DLQ_PREFIX);
            let group = dead_letters_of.or_else(|| topic.strip_prefix(RETRY_PREFIX));
            if let Some(group) = group.filter(|group| accepts(group)) {
                rows.entry(group.to_owned()).or_default().has_dead_letter_topic |= dead_letters_of.is_some();
            }
        }
        for (place, master) in masters.iter().enumerate() {
            let add = |group: String, topics| {
                if accepts(&group) {
                    rows.entry(group).or_default().add(place, topics);
                }
            };
            context.admin.visit_group_progress(master, add).await?;
        }
        let named = rows
            .into_iter()
            .map(|(consumer_group, row)| Row { consumer_group, ..row });
        let mut rows: Vec<Row> = named.collect();
        rows.sort_by_key(|row| Reverse(row.diff_total));
        Ok(rows)
    }
}

/// Returns the masters that respond, and the addresses of the others. A dead master stays registered for a while.
async fn responding_masters(context: &Context) -> Result<(Vec<String>, Vec<String>), Error> {
    let masters = context.masters(&Target::AllClusters).await?;
    let probes = request_all(masters.clone(), |master| {
        let client = context.client.clone();
        async move { Ok(client.rpc().connection(&master).await.is_ok()) }
    });
    let (mut responding, mut unreachable) = (Vec::new(), Vec::new());
    for (master, responds) in masters.into_iter().zip(probes.await) {
        if responds? {
            responding.push(master);
        } else {
            unreachable.push(master);
        }
    }
    Ok((responding, unreachable))
}

async fn add_timestamps(context: &Context, masters: &[String], rows: &mut [Row]) -> Result<(), Error> {
    let timestamps = request_all(rows.iter(), |row| {
        let (admin, group) = (context.admin.clone(), row.consumer_group.clone());
        let masters: Vec<String> = row.masters.iter().map(|&place| masters[place].clone()).collect();
        async move {
            let mut newest = 0;
            for master in masters {
                let queues = admin.consume_stats(&master, &group, None).await?.offset_table;
                newest = queues
                    .values()
                    .map(|offset| offset.last_timestamp)
                    .fold(newest, i64::max);
            }
            Ok(newest)
        }
    })
    .await;
    for (row, timestamp) in rows.iter_mut().zip(timestamps) {
        row.last_timestamp = timestamp?;
    }
    Ok(())
}

impl Run for GroupSummary {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (masters, unreachable) = responding_masters(context).await?;
        let all = self.all_rows(context, &masters).await?;
        let (total, diff_total) = (
            all.len(),
            all.iter().map(|row| row.diff_total).fold(0, i64::saturating_add),
        );
        let mut rows: Vec<Row> = all.into_iter().skip(self.skip).take(self.limit).collect();
        add_timestamps(context, &masters, &mut rows).await?;
        if context.wants_document() {
            let document = json!({
                "groupCount": total,
                "diffTotal": diff_total,
                "unreachableMasters": unreachable,
                "groups": rows,
            });
            return context.document(out, &document);
        }
        heading!(
            context,
            out,
            "{:<64}  {:>14}  {:>10}  {:>7}  #LastTime",
            "#Group",
            "#Diff",
            "#Inflight",
            "#Topics"
        )?;
        for row in &rows {
            let (group, lag, in_flight) = (&row.consumer_group, row.diff_total, row.inflight_total);
            let last = if row.last_timestamp > 0 {
                local(row.last_timestamp)
            } else {
                "N/A".to_owned()
            };
            writeln!(
                out,
                "{group:<64}  {lag:>14}  {in_flight:>10}  {:>7}  {last}",
                row.topics.len()
            )?;
        }
        writeln!(
            out,
            "\nListed {} of {}. Diff Total: {diff_total}",
            rows.len(),
            counted(total, "group")
        )?;
        for master in unreachable {
            writeln!(
                out,
                "warning: master {master} is unreachable, so its lag is not included"
            )?;
        }
        Ok(())
    }
}
