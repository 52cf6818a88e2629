//! The `group summary` command: one row per consumer group, by default with the highest lag first.
//!
//! It reads the progress of all groups in pages, and makes further requests only for the groups that it lists, unless
//! it sorts by their results.

use super::consumer::{diff, inflight};
use super::context::{Context, Target, request_all};
use super::dead_letters::counts::{self, Count};
use super::error::Error;
use super::paging::{Paging, SortKey};
use super::permitted::unless_denied;
use super::registry::{Entry, Run};
use super::selection::name_filter;
use super::time_text::local_or;
use crate::output::counted;
use clap::{Args, ValueEnum};
use protocol::body::offset::ConsumeStats;
use protocol::model::names::{DLQ_PREFIX, PREDEFINED_GROUPS, RETRY_PREFIX, SYSTEM_GROUP_PREFIX};
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

pub(super) const COMMANDS: &[Entry] = &[Entry::new::<GroupSummary>(
    ("", "group summary"),
    "List the consumer groups with the highest lag, and count the others",
    &["", "--filter billing --sort dead", "--skip 50 --limit 50 -o json"],
)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Column {
    Group,
    Lag,
    Inflight,
    Topics,
    Time,
    Dead,
}

#[derive(Debug, Args)]
pub(super) struct GroupSummary {
    /// Only groups whose name contains this text, in any case
    #[arg(long, value_name = "TEXT", default_value = "")]
    filter: String,
    /// Sort by this column
    #[arg(long, value_enum, default_value = "lag")]
    sort: Column,
    #[command(flatten)]
    paging: Paging,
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
    /// `None` if the user may not read it.
    dead_letter_count: Option<i64>,
    /// The addresses of the brokers on which the group has offsets.
    #[serde(skip)]
    with_offsets: Vec<String>,
    #[serde(skip)]
    with_dead_letters: Vec<String>,
}

fn count<S: serde::Serializer>(topics: &BTreeSet<String>, serializer: S) -> Result<S::Ok, S::Error> {
    topics.len().serialize(serializer)
}

impl Row {
    fn key(&self, column: Column) -> SortKey {
        match column {
            Column::Group => SortKey::text(&self.consumer_group),
            Column::Lag => SortKey::number(self.diff_total),
            Column::Inflight => SortKey::number(self.inflight_total),
            Column::Topics => SortKey::number(self.topics.len()),
            Column::Time => SortKey::number(self.last_timestamp),
            Column::Dead => SortKey::Number(self.dead_letter_count),
        }
    }

    /// Adds the group's row of another replica group.
    fn merge(&mut self, other: Row) {
        self.diff_total = self.diff_total.saturating_add(other.diff_total);
        self.inflight_total = self.inflight_total.saturating_add(other.inflight_total);
        self.topics.extend(other.topics);
        self.with_offsets.extend(other.with_offsets);
        self.with_dead_letters.extend(other.with_dead_letters);
    }

    fn add(&mut self, broker: &str, topics: Vec<ConsumeStats>) {
        self.with_offsets.push(broker.to_owned());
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
    PREDEFINED_GROUPS.contains(&group) || group.starts_with(SYSTEM_GROUP_PREFIX) || group.starts_with("CID_ONS")
}

impl GroupSummary {
    /// Returns the matching groups of one broker that the user may see.
    async fn of_broker(&self, context: &Context, broker: &str) -> Result<BTreeMap<String, Row>, Error> {
        let matches = name_filter(&self.filter);
        let accepts = |group: &str| matches(group) && !is_built_in(group);
        let mut rows: BTreeMap<String, Row> = BTreeMap::new();
        for topic in context.admin.permitted_topics(broker).await? {
            if let Some(group) = topic.strip_prefix(DLQ_PREFIX).filter(|group| accepts(group)) {
                rows.entry(group.to_owned())
                    .or_default()
                    .with_dead_letters
                    .push(broker.to_owned());
            }
        }
        let add = |group: String, topics| {
            if accepts(&group) {
                rows.entry(group).or_default().add(broker, topics);
            }
        };
        let has_progress = unless_denied(context.admin.visit_group_progress(broker, add).await)?.is_some();
        let listed = match context.admin.permitted_groups(broker).await {
            // Brokers that cannot filter the list deny it. It only adds the groups without offsets then.
            listed if has_progress => unless_denied(listed)?.unwrap_or_default(),
            listed => listed?,
        };
        for group in listed.into_iter().filter(|group| accepts(group)) {
            rows.entry(group).or_default();
        }
        match has_progress {
            true => Ok(rows),
            false => with_own_progress(context, broker, rows).await,
        }
    }

    /// Also returns the replica groups that are not included.
    async fn all_rows(&self, context: &Context) -> Result<(Vec<Row>, Vec<String>), Error> {
        let targets = context.targets(&Target::AllClusters).await?;
        let parts = targets
            .read(async |broker| self.of_broker(context, &broker.address).await)
            .await
            .permitted()?;
        let (mut rows, unreachable) = (BTreeMap::<String, Row>::new(), parts.missing());
        for (group, part) in parts.available(context).into_iter().flat_map(|(_broker, rows)| rows) {
            rows.entry(group).or_default().merge(part);
        }
        let named = rows
            .into_iter()
            .map(|(consumer_group, row)| Row { consumer_group, ..row });
        Ok((named.collect(), unreachable))
    }
}

/// Requests the progress of each group, which needs no permission on the cluster. Omits the groups of other users.
async fn with_own_progress(
    context: &Context,
    broker: &str,
    rows: BTreeMap<String, Row>,
) -> Result<BTreeMap<String, Row>, Error> {
    let rows = request_all(rows, |(group, mut row)| {
        let (admin, broker) = (context.admin.clone(), broker.to_owned());
        async move {
            row.add(&broker, vec![admin.consume_stats(&broker, &group, None).await?]);
            Ok((group, row))
        }
    });
    rows.await
        .into_iter()
        .filter_map(|row| unless_denied(row).transpose())
        .collect()
}

/// Adds the columns that cost requests for each group.
async fn with_details(context: &Context, rows: Vec<Row>) -> Result<Vec<Row>, Error> {
    let rows = request_all(rows, |mut row| {
        let (admin, client) = (context.admin.clone(), context.client.clone());
        async move {
            for broker in &row.with_offsets {
                let stats = unless_denied(admin.consume_stats(broker, &row.consumer_group, None).await)?;
                let queues = stats.iter().flat_map(|stats| stats.offset_table.values());
                row.last_timestamp = queues
                    .map(|offset| offset.last_timestamp)
                    .fold(row.last_timestamp, i64::max);
            }
            let mut dead = Some(Count::default());
            for broker in &row.with_dead_letters {
                let queues = unless_denied(counts::queues(&client, broker, &row.consumer_group).await)?;
                dead = dead.zip(queues).map(|(dead, queues)| dead.with(&queues));
            }
            row.has_dead_letter_topic = !row.with_dead_letters.is_empty();
            row.dead_letter_count = dead.map(|dead| dead.stored);
            Ok(row)
        }
    });
    rows.await.into_iter().collect()
}

impl Run for GroupSummary {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (all, unreachable) = self.all_rows(context).await?;
        let (total, diff_total) = (
            all.len(),
            all.iter().map(|row| row.diff_total).fold(0, i64::saturating_add),
        );
        let page = |rows| self.paging.page(rows, self.limit, |row: &Row| row.key(self.sort));
        let rows = match self.sort {
            Column::Time | Column::Dead => page(with_details(context, all).await?),
            _ => with_details(context, page(all)).await?,
        };
        if context.wants_document() {
            let document = json!({
                "groupCount": total,
                "diffTotal": diff_total,
                "unreachableMasters": unreachable,
                "groups": rows,
            });
            return context.document(out, &document);
        }
        let dead = |text: &str| match context.is_wide() || self.sort == Column::Dead {
            true => format!("{text:>12}  "),
            false => String::new(),
        };
        heading!(
            context,
            out,
            "{:<64}  {:>14}  {:>10}  {:>7}  {}#LastTime",
            "#Group",
            "#Diff",
            "#Inflight",
            "#Topics",
            dead("#DeadLetters")
        )?;
        for row in &rows {
            let (group, lag, in_flight) = (&row.consumer_group, row.diff_total, row.inflight_total);
            let last = local_or(row.last_timestamp, "N/A");
            writeln!(
                out,
                "{group:<64}  {lag:>14}  {in_flight:>10}  {:>7}  {}{last}",
                row.topics.len(),
                dead(
                    &row.dead_letter_count
                        .map_or_else(|| "N/A".to_owned(), |count| count.to_string())
                )
            )?;
        }
        writeln!(
            out,
            "\nListed {} of {}. Diff Total: {diff_total}",
            rows.len(),
            counted(total, "group")
        )?;
        Ok(())
    }
}
