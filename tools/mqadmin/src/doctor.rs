//! Health checks for a cluster and the local machine. Each finding includes a fix.
//!
//! [`collect`] queries the servers concurrently, [`checks`] derives findings from the responses without any I/O, and
//! [`machine`] inspects the local machine. A failed request becomes a finding and never aborts the run. Metrics and the
//! console use the same checks, through [`health`].

mod accounts;
mod broadcasting;
mod capacity;
mod certificates;
mod checks;
mod collect;
mod controllers;
mod finding;
mod forget;
mod health;
mod lag;
mod listeners;
mod machine;
mod masters;
mod members;
mod memory;
mod ordering;
mod protections;
mod quotas;
mod settings;
mod shared_ids;
mod suspensions;
mod tiered;

pub use certificates::Certificate;
pub use finding::{Finding, Severity};
pub(super) use forget::forget_brokers;
pub use health::{ClusterHealth, cluster_health};
pub use members::ReplicaGroup;

use super::context::Context;
use super::error::Error;
use super::registry::{Entry, Run};
use super::time_text::local;
use clap::Args;
use finding::{error, info, warning};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<Doctor>(
        ("", "doctor"),
        "Check the cluster and this machine, and suggest a fix for each problem",
        &["-n 127.0.0.1:9876", "--lag 100000 -o json", "--config broker.conf"],
    ),
    Entry::new::<StartMonitoring>(
        ("startMonitoring", "monitor"),
        "Repeat the cluster checks and report new and resolved problems",
        &["", "--every 10 --lag 100000"],
    ),
    Entry::new::<health::Health>(
        ("", "cluster health"),
        "Check only the servers, and count the expected brokers of each replica group",
        &["", "--disk 90 -o json"],
    ),
    Entry::new::<lag::Diagnose>(
        ("", "group diagnose"),
        "Explain a group's lag: each queue's client, oldest message and cause",
        &["-g billing", "-g billing --stuck-after 300 -o json"],
    ),
    Entry::new::<forget::Forget>(
        ("", "broker forget"),
        "Stop reporting retired brokers as missing; deletes no data",
        &["--brokerName broker-b", "--brokerName broker-a -b 10.0.0.2:10911"],
    ),
];

/// Thresholds for findings about servers.
#[derive(Clone, Copy, Debug, Args)]
struct ServerLimits {
    /// Maximum slave lag, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = ServerLimits::DEFAULT.slave_lag)]
    slave_lag: i64,
    /// Maximum disk usage, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = ServerLimits::DEFAULT.disk)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
    disk: u8,
    /// Maximum clock difference, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = ServerLimits::DEFAULT.clock)]
    clock: i64,
}

impl ServerLimits {
    const DEFAULT: ServerLimits = ServerLimits {
        slave_lag: 16 << 20,
        disk: 80,
        clock: 2_000,
    };
}

/// Thresholds for findings.
#[derive(Clone, Copy, Debug, Args)]
struct Limits {
    /// Maximum consumer group lag, in messages
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    lag: i64,
    #[command(flatten)]
    servers: ServerLimits,
    /// Check the clients of at most N groups, those with the highest lag; each needs its own requests
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    groups: usize,
}

#[derive(Debug, Args)]
pub(super) struct Doctor {
    #[command(flatten)]
    limits: Limits,
    /// Also check this broker configuration file; can be repeated
    #[arg(long, value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Skip the checks of this machine
    #[arg(long)]
    no_machine: bool,
    /// Skip the findings that `cluster health` reports
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", default_value_t = false)]
    #[arg(action = clap::ArgAction::Set)]
    no_health: bool,
    /// List at most N errors and N warnings about topics, and as many about groups; count the others
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: usize,
}

impl Run for Doctor {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let servers = collect::servers(&context.client).await;
        let skipped = self.no_health.then(|| checks::servers(&servers, &self.limits.servers));
        let snapshot = collect::complete(context, servers, self.limits.groups).await;
        let mut findings = checks::evaluate(&snapshot, &self.limits);
        findings.retain(|finding| !skipped.iter().flatten().any(|other| other == finding));
        if !self.no_machine {
            findings.extend(machine::findings());
        }
        for file in &self.config {
            findings.extend(machine::check_config(file));
        }
        let total = findings.iter().filter(|finding| finding.is_problem()).count();
        let findings = abridged(findings, self.limit);
        if context.wants_document() {
            context.document(out, &findings)?;
        } else {
            for finding in &findings {
                print_finding(finding, out)?;
            }
            writeln!(out, "{}: checked {}", count(total), snapshot.summary())?;
        }
        if total == 0 { Ok(()) } else { Err(Error::Reported) }
    }
}

/// Keeps `limit` findings of each severity about topics and about groups, those with rare causes first, and sorts them.
/// One finding counts the omitted ones of each kind.
fn abridged(mut findings: Vec<Finding>, limit: usize) -> Vec<Finding> {
    let mut frequencies: BTreeMap<&str, usize> = BTreeMap::new();
    for finding in &findings {
        *frequencies.entry(finding.code).or_default() += 1;
    }
    findings.sort_by_cached_key(|finding| frequencies.get(finding.code).copied());
    let mut counts: BTreeMap<(Severity, &str), usize> = BTreeMap::new();
    findings.retain(|finding| {
        let is_about = |kind: &&str| {
            finding
                .about
                .strip_prefix(kind)
                .is_some_and(|name| name.starts_with(' '))
        };
        ["topic", "consumer group"]
            .into_iter()
            .find(is_about)
            .is_none_or(|kind| {
                let count = counts.entry((finding.severity, kind)).or_default();
                *count += 1;
                *count <= limit
            })
    });
    for ((severity, kind), count) in counts.into_iter().filter(|(_kind, count)| *count > limit) {
        let omitted = count - limit;
        let cause = format!("{omitted} of {count} findings are not listed");
        let fix = format!("`mqadmin doctor --limit {count}` lists them");
        let finding = warning("findings_omitted", format!("{kind}s"), cause, fix).error_if(severity == Severity::Error);
        findings.push(finding.with("omitted", omitted).with("count", count));
    }
    findings.sort();
    findings
}

fn count(findings: usize) -> String {
    match findings {
        0 => "no problems found".to_owned(),
        1 => "1 finding".to_owned(),
        more => format!("{more} findings"),
    }
}

fn print_finding(finding: &Finding, out: &mut dyn Write) -> Result<(), Error> {
    let word = finding.severity.name().to_ascii_uppercase();
    writeln!(out, "{word:<8} {}: {}", finding.about, finding.cause)?;
    Ok(writeln!(out, "{:<8} fix: {}", "", finding.fix)?)
}

#[derive(Debug, Args)]
pub(super) struct StartMonitoring {
    #[command(flatten)]
    limits: Limits,
    /// Seconds between checks
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    every: u64,
    /// Number of checks (default: until interrupted)
    #[arg(long, value_name = "N")]
    rounds: Option<u64>,
}

impl Run for StartMonitoring {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        // Identify a finding by subject and code, since the numbers in its cause change between rounds.
        let name = |finding: &Finding| (finding.about.clone(), finding.code);
        let mut known = BTreeSet::new();
        let mut round = 0;
        loop {
            let servers = collect::servers(&context.client).await;
            let snapshot = collect::complete(context, servers, self.limits.groups).await;
            let findings = checks::evaluate(&snapshot, &self.limits);
            let now = local(runtime::wall_clock_ms());
            for finding in findings.iter().filter(|finding| !known.contains(&name(finding))) {
                write!(out, "{now} ")?;
                print_finding(finding, out)?;
            }
            let present: BTreeSet<_> = findings.iter().map(name).collect();
            for (about, _code) in known.difference(&present) {
                writeln!(out, "{now} OK       {about}: resolved")?;
            }
            out.flush()?;
            known = present;
            round += 1;
            if self.rounds.is_some_and(|rounds| round >= rounds) {
                let has_problem = findings.iter().any(Finding::is_problem);
                return if has_problem { Err(Error::Reported) } else { Ok(()) };
            }
            runtime::sleep(Duration::from_secs(self.every)).await;
        }
    }
}
