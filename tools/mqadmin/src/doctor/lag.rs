//! The `group diagnose` command, which explains a group's lag. The console shows its document, and doctor its findings.

pub(super) mod causes;
pub(super) mod failures;
mod findings;
mod held_queues;
mod lanes;
pub(super) mod reports;

use super::finding::{Finding, info};
use super::suspensions::{self, OnMaster};
use crate::context::{Context, Target};
use crate::error::Error;
use crate::output::counted;
use crate::registry::Run;
use crate::targets::Broker;
use causes::{Cause, Report, STUCK_AFTER_S, Verdict};
use clap::Args;
use metadata::backlog::GroupBacklog;
use protocol::user_text::one_line;
use reports::Source;
use serde::Serialize;
use std::io::Write;

#[derive(Debug, Args)]
pub(super) struct Diagnose {
    /// Consumer group
    #[arg(short, long = "groupName", value_name = "GROUP")]
    group: String,
    /// Only the brokers of this cluster
    #[arg(short, long = "clusterName", value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Seconds without progress after which a queue is stuck
    #[arg(long, value_name = "S", default_value_t = STUCK_AFTER_S)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    stuck_after: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Document<'a> {
    consumer_group: &'a str,
    diff_total: i64,
    inflight_total: i64,
    /// The messages that the group has lost unread.
    lost_total: i64,
    causes: Vec<Finding>,
    /// The limits of this diagnosis.
    notices: Vec<Finding>,
    queues: Vec<Row<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row<'a> {
    topic: &'a str,
    broker_name: &'a str,
    queue_id: i32,
    diff: i64,
    inflight: i64,
    oldest_offset: Option<i64>,
    oldest_age_ms: Option<u64>,
    client_id: Option<&'a str>,
    cause: Option<Cause>,
}

impl<'a> Row<'a> {
    fn of(verdict: &Verdict<'a>) -> Row<'a> {
        let queue = verdict.queue;
        Row {
            topic: &queue.topic,
            broker_name: &verdict.report.broker_name,
            queue_id: queue.queue_id,
            diff: queue.lag,
            inflight: queue.in_flight,
            oldest_offset: queue.head_offset,
            oldest_age_ms: queue.head_age_ms,
            client_id: verdict.client,
            cause: verdict.cause,
        }
    }

    fn cells(&self) -> [String; 8] {
        let age = self.oldest_age_ms.map(|age_ms| {
            let seconds = i64::try_from(age_ms / 1000).unwrap_or(i64::MAX);
            format!("{:#}", jiff::SignedDuration::from_secs(seconds)).replace(' ', "")
        });
        [
            self.topic.to_owned(),
            self.broker_name.to_owned(),
            self.queue_id.to_string(),
            self.diff.to_string(),
            self.inflight.to_string(),
            age.unwrap_or_else(|| "-".to_owned()),
            one_line(self.client_id.unwrap_or("-")),
            self.cause.map_or("-", label).to_owned(),
        ]
    }
}

fn label(cause: Cause) -> &'static str {
    match cause {
        Cause::Disabled => "consumption disabled",
        Cause::Paused => "paused",
        Cause::Refused => "requests refused",
        Cause::NoMaster => "no master",
        Cause::NoConsumer => "no consumer",
        Cause::AwaitingLock => "awaiting a lock",
        Cause::StuckClient => "stuck client",
        Cause::FailingFifoHead => "failing FIFO head",
        Cause::FailingMessages => "failing messages",
        Cause::SubscriptionsDiffer => "subscriptions differ",
        Cause::Quota => "quota",
        Cause::BrokerMemory => "broker short of memory",
        Cause::SlowConsumption => "slower than production",
        Cause::AwaitingRetry => "awaiting retry",
    }
}

impl Diagnose {
    async fn reports(&self, context: &Context) -> Result<(Vec<Broker>, Vec<Report>), Error> {
        // A group of LMQs, or one that never had a consumer, has no retry topic whose route would list its brokers.
        let target = self.cluster.clone().map_or(Target::AllClusters, Target::Cluster);
        let targets = context.targets(&target).await?;
        let outcomes = targets.read(async |broker| {
            let source = Source {
                client: &context.client,
                broker_name: &broker.name,
                address: &broker.address,
                group: &self.group,
            };
            let mut report = source.report(self.stuck_after * 1000).await?;
            if report.is_limited {
                source.add_ages(&mut report.backlog.queues).await?;
            }
            Ok::<_, Error>(report)
        });
        let outcomes = outcomes.await;
        let (gaps, reports) = (outcomes.gaps(), outcomes.partial(context)?);
        // A replica group that is down may hold the lag, so a script must not trust the rest.
        gaps.into_iter().for_each(|warning| context.gaps.fail(warning));
        if !reports
            .iter()
            .any(|(_broker, report)| report.backlog.exists || report.is_limited)
        {
            let cause = format!("no responding broker has the consumer group {}", self.group);
            return Err(Error::other(cause, "`mqadmin group summary` lists the groups"));
        }
        Ok(reports.into_iter().unzip())
    }
}

impl Run for Diagnose {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (brokers, reports) = self.reports(context).await?;
        let masters = brokers.iter().zip(&reports).filter_map(|(broker, report)| {
            Some(OnMaster {
                cluster: &broker.cluster,
                name: &broker.name,
                suspension: report.backlog.suspension.as_ref()?,
            })
        });
        let suspensions = suspensions::of_group(&self.group, &Vec::from_iter(masters)).into_iter();
        let (suspended, exclusions): (Vec<_>, Vec<_>) = suspensions.partition(Finding::is_problem);
        let diagnosis = causes::diagnose(&Vec::from_iter(&reports), self.stuck_after * 1000);
        let total = |of: fn(&GroupBacklog) -> i64| {
            let parts = reports.iter().map(|report| of(&report.backlog));
            parts.fold(0, i64::saturating_add)
        };
        let findings = diagnosis.findings(&self.group).into_iter();
        let failures = failures::failures(&self.group, &Vec::from_iter(&reports));
        let document = Document {
            consumer_group: &self.group,
            diff_total: total(GroupBacklog::lag),
            inflight_total: total(GroupBacklog::in_flight),
            lost_total: reports
                .iter()
                .flat_map(|report| report.backlog.losses.values())
                .map(|loss| loss.messages)
                .sum(),
            causes: failures
                .into_iter()
                .chain(suspended)
                .chain(findings.map(|(_cause, finding)| finding))
                .collect(),
            notices: [exclusions, notices(&format!("consumer group {}", self.group), &reports)].concat(),
            queues: diagnosis.queues.iter().map(Row::of).collect(),
        };
        if context.wants_document() {
            return context.document(out, &document);
        }
        print_table(context, out, &document.queues)?;
        writeln!(out, "\nDiff Total: {}", document.diff_total)?;
        if let lost @ 1.. = document.lost_total {
            writeln!(out, "Lost Unread: {lost}")?;
        }
        if document.causes.is_empty() {
            writeln!(out, "No cause of lag found in the listed queues.")?;
        }
        let mut findings = document.causes.iter().chain(&document.notices);
        findings.try_for_each(|finding| super::print_finding(finding, out))
    }
}

fn print_table(context: &Context, out: &mut dyn Write, rows: &[Row<'_>]) -> Result<(), Error> {
    let titles = [
        "#Topic",
        "#Broker",
        "#QID",
        "#Diff",
        "#Inflight",
        "#Oldest",
        "#Client",
        "#Cause",
    ];
    let titles = context.headers.then(|| titles.map(str::to_owned));
    let lines: Vec<_> = titles.into_iter().chain(rows.iter().map(Row::cells)).collect();
    // One overlong client ID must not widen every line.
    let width = |column: usize| {
        lines
            .iter()
            .map(|cells| cells[column].len().min(128))
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; 7] = std::array::from_fn(width);
    for [cells @ .., cause] in &lines {
        for (cell, width) in cells.iter().zip(widths) {
            write!(out, "{cell:<width$}  ")?;
        }
        writeln!(out, "{cause}")?;
    }
    Ok(())
}

/// The notice about brokers that keep no history of progress.
pub(super) fn limited_notice(about: &str, brokers: &[&str]) -> Option<Finding> {
    let names = crate::replica_groups::some_of(brokers);
    let cause = format!("only missing consumers and differing subscriptions can be found on {names}");
    let fix = "a current RingMQ broker is needed for the other causes, and for the lag in LMQs and lite topics";
    (!brokers.is_empty()).then(|| info("lag_causes_unsupported", about, cause, fix).with("brokers", names))
}

fn notices(about: &str, reports: &[Report]) -> Vec<Finding> {
    let limited = reports.iter().filter(|report| report.is_limited);
    let limited: Vec<&str> = limited.map(|report| report.broker_name.as_str()).collect();
    let mut notices = Vec::from_iter(limited_notice(about, &limited));
    let backlogs = || reports.iter().map(|report| &report.backlog);
    if backlogs().any(|backlog| backlog.is_broadcasting) {
        let cause = "it broadcasts, so only its clients know their offsets";
        notices.push(info(
            "lag_broadcasting",
            about,
            cause,
            "`mqadmin consumerStatus` shows those of remoting clients",
        ));
    }
    if backlogs().any(|backlog| backlog.awaits_clients) {
        let cause = "a master was just elected, and its consumers may not have registered yet";
        notices.push(info("lag_master_new", about, cause, "check again in a minute"));
    }
    if let count @ 1.. = backlogs().map(|backlog| backlog.sent_back).sum::<u64>() {
        let cause = format!(
            "its consumers failed and sent back at least {} in the last hour; a retry counts as lag only once it is due",
            counted(count, "message")
        );
        let fix = "check the application's log before the messages become dead letters";
        notices.push(info("lag_retries_pending", about, cause, fix).with("count", count));
    }
    if backlogs().any(|backlog| backlog.has_hidden_topics) {
        let cause = "it also consumes topics for which this user has no permission; their lag is not included";
        notices.push(info(
            "lag_topics_hidden",
            about,
            cause,
            "use a user with Get on those topics",
        ));
    }
    if let count @ 1.. = backlogs().map(|backlog| backlog.omitted_queues).sum::<usize>() {
        let cause = format!(
            "the list omits {} with lower lag; the total is complete",
            counted(count, "queue")
        );
        notices.push(info("lag_queues_omitted", about, cause, "resolve the listed queues first").with("count", count));
    }
    notices
}
