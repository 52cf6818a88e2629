//! The load of each row, and the values that it yields. All clients report JSON with the field names of `mqbench`.

mod consuming;
mod minimal;
mod mix;
mod mqbench;
mod sustained;

use super::Options;
use super::cluster::Cluster;
use super::rows::{Case, Row};
use super::table::{Metric, Table};
use crate::run::failed_to;
use serde_json::Value;

const RATE_UNIT: &str = "thousand messages/s";
const CPU_UNIT: &str = "µs of broker CPU per message";

/// A value is absent if the broker met an objective at no rate.
type Values = Vec<(Metric, Option<f64>)>;

pub(super) struct Load<'a> {
    options: &'a Options,
    cluster: Cluster<'a>,
    case: Case,
    round: u32,
    /// The number of topics that the rows with a consumer have created.
    topics: u32,
    /// Anything that a reader of the values must know.
    pub(super) warnings: Vec<String>,
}

impl<'a> Load<'a> {
    pub(super) fn new(options: &'a Options, cluster: Cluster<'a>, round: u32) -> Load<'a> {
        Load {
            options,
            case: cluster.servers.case,
            cluster,
            round,
            topics: 0,
            warnings: Vec::new(),
        }
    }

    pub(super) fn measure(&mut self, row: Row) -> Result<Values, String> {
        self.case.row = row;
        let (table, report) = match row {
            Row::Single | Row::Fsync | Row::ControllerFsync => (Table::Throughput, self.send(8, "")?),
            Row::InFlight => (Table::Throughput, self.send(8, "--depth 16")?),
            Row::InFlight200 => (Table::Throughput, self.send(8, "--depth 16 --size 200")?),
            Row::Batch => (Table::Throughput, self.send(8, self.batch_arguments())?),
            Row::Batch200 => (
                Table::Throughput,
                self.send(8, &format!("{} --size 200", self.batch_arguments()))?,
            ),
            Row::Backlog
            | Row::Backlog200
            | Row::BacklogCached
            | Row::BacklogSparse
            | Row::BacklogNew
            | Row::BacklogSingleLarge
            | Row::BacklogLarge => (Table::Throughput, self.backlog()?),
            Row::Pop => (Table::Delivery, self.pop()?),
            Row::Delay | Row::Timer | Row::Transaction => (Table::Delivery, self.deliver()?),
            Row::Grpc => (Table::Grpc, self.grpc()?),
            Row::CloudFsync => (Table::CloudDisk, self.send(8, "")?),
            Row::CloudBacklog => (Table::CloudDisk, self.read_from_disk()?),
            Row::JavaSend => (Table::JavaClient, self.java_client("send")?),
            Row::JavaE2e => (Table::JavaClient, self.java_client("e2e")?),
            Row::Cores | Row::CoresBatch => (Table::Cores, self.send_to_cores()?),
            Row::PopFiltered => return self.pop_filtered(),
            Row::Latency => return self.latency(),
            Row::Mix => return self.mix(),
            Row::Sustained => return self.sustained(),
            Row::Quota => return self.quota(),
        };
        self.record("measured", &report)?;
        let label = match self.case.cores {
            Some(cores) => format!("{}, `cores={cores}`", row.label()),
            None => row.label().to_owned(),
        };
        let cpu_table = if table == Table::Throughput { Table::Cpu } else { table };
        let rate = number(&report, "/messages_per_second")? / 1000.0;
        let cpu_us = number(&report, "/server/cpu_us_per_message")?;
        let mut values = vec![
            (Metric::new(table, &label, RATE_UNIT), Some(rate)),
            (Metric::new(cpu_table, &label, CPU_UNIT), Some(cpu_us)),
        ];
        if row.is_backlog() {
            let bytes = number(&report, "/server/disk_read_bytes_per_message")?;
            values.push((Metric::new(Table::DiskReads, &label, "bytes per message"), Some(bytes)));
        }
        Ok(values)
    }

    fn java_client(&self, mode: &str) -> Result<Value, String> {
        self.cluster.create_routed_topic("--topic bench")?;
        self.cluster
            .java_client(mode, self.whole_warmup_s(), self.options.seconds)
    }

    /// The lengths of the runs that warm a JVM. It discards compiled code when clients first reconnect, so that must
    /// happen before the measured run.
    fn jvm_warmup_runs_s(&self) -> impl Iterator<Item = u32> {
        let total_s = self.case.jvm_warmup_s(self.options);
        let runs_s = [total_s - total_s / 3, total_s / 3];
        runs_s.into_iter().filter(|seconds| *seconds > 0)
    }

    fn whole_warmup_s(&self) -> u32 {
        self.case.jvm_warmup_s(self.options) + self.options.warmup
    }

    /// Notes the errors of a report, and saves it if `--reports` was given.
    fn record(&mut self, kind: &str, report: &Value) -> Result<(), String> {
        // Rates count only accepted messages, so a broker that rejects some requests as busy still has a valid result.
        if let Some(errors) = report["errors"].as_u64().filter(|errors| *errors > 0) {
            let causes = report["errors_by_cause"].as_object();
            let most_frequent = causes.and_then(|causes| causes.iter().max_by_key(|(_cause, count)| count.as_u64()));
            let cause = most_frequent.map_or("", |(cause, _count)| cause);
            self.warn(format!("{errors} errors, such as: {cause}"));
        }
        let Some(directory) = &self.options.reports else {
            return Ok(());
        };
        let path = directory.join(format!("{}-{}-{kind}.json", self.case, self.round));
        let written = std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&path, format!("{report:#}\n")));
        written.map_err(failed_to("write", &path))
    }

    fn warn(&mut self, warning: String) {
        eprintln!("  warning: {warning}");
        self.warnings.push(warning);
    }
}

fn number(report: &Value, pointer: &str) -> Result<f64, String> {
    let value = report.pointer(pointer).and_then(Value::as_f64);
    let errors = &report["errors_by_cause"];
    value.ok_or_else(|| format!("the client measured no {pointer}; its errors: {errors}"))
}
