//! The output of a run: a Markdown page, which is saved after every measurement.

use super::table::{Metric, Results, Table};
use super::{Broker, Options, cpus};
use crate::run::{self, failed_to};
use std::fs;
use std::path::{Path, PathBuf};

const RESULTS: &str = "results.md";

pub(super) struct Report<'a> {
    options: &'a Options,
    directory: PathBuf,
    versions: Vec<String>,
    results: Results,
    notes: Vec<String>,
    is_finished: bool,
}

impl<'a> Report<'a> {
    /// Refuses a directory with results, because they may have taken hours.
    pub(super) fn create(options: &'a Options) -> Result<Report<'a>, String> {
        let now_s = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let default = || run::target().join(format!("bench/results-{now_s}"));
        let directory = options.output.clone().unwrap_or_else(default);
        let results = directory.join(RESULTS);
        if results.exists() {
            return Err(format!("{} already exists; choose another --output", results.display()));
        }
        fs::create_dir_all(&directory).map_err(failed_to("create", &directory))?;
        Ok(Report {
            options,
            directory,
            versions: Vec::new(),
            results: Results::default(),
            notes: Vec::new(),
            is_finished: false,
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn add_versions(&mut self, versions: Vec<String>) {
        self.versions.extend(versions);
    }

    pub(super) fn add_value(&mut self, metric: Metric, broker: Broker, value: Option<f64>) {
        self.results.add(metric, broker, value);
    }

    pub(super) fn add_note(&mut self, note: String) {
        self.notes.push(note);
    }

    pub(super) fn finish(&mut self) -> Result<(), String> {
        self.is_finished = true;
        self.save()
    }

    pub(super) fn save(&self) -> Result<(), String> {
        let path = self.directory.join(RESULTS);
        fs::write(&path, self.markdown()).map_err(failed_to("write", &path))
    }

    pub(super) fn markdown(&self) -> String {
        let options = self.options;
        let mut text = format!(
            "# Benchmark results\n\n- Machine: {}\n- Versions: {}\n\
             - Settings: `--rounds {} --seconds {} --warmup {} --jvm-warmup {} --jvm-heap {} --backlog {} --cycles {}`\n\
             - Messages: 1 KiB, except in the production mix and where a row names their size\n\
             - Cells: the median of the rounds, and their range in parentheses\n",
            machine(),
            self.versions.join(", "),
            options.rounds,
            options.seconds,
            options.warmup,
            options.jvm_warmup,
            options.jvm_heap,
            options.backlog,
            options.cycles,
        );
        if !self.is_finished {
            text += "- **Incomplete:** the run was interrupted or is still in progress\n";
        }
        for table in self.results.tables() {
            text += &format!("\n## {}\n\n{}", self.title(table), self.results.markdown(table));
        }
        if !self.notes.is_empty() {
            text += &format!("\n## Notes\n\n- {}\n", self.notes.join("\n- "));
        }
        text
    }

    fn title(&self, table: Table) -> String {
        let rate = self.options.latency_rate;
        match table {
            Table::Throughput => "Throughput".to_owned(),
            Table::Cpu => "CPU per message".to_owned(),
            Table::DiskReads => "Disk reads".to_owned(),
            Table::Delivery => "Pops, delayed messages and transactions".to_owned(),
            Table::Latency => format!("Send latency at {rate} messages/s"),
            Table::Mix => "Production mix on a master and its slave".to_owned(),
            Table::Grpc => "gRPC".to_owned(),
            Table::CloudDisk => "Cloud disk".to_owned(),
            Table::Sustained => format!(
                "Sustained load on the cloud disk for {} min, with {} MiB retained",
                self.options.minutes, self.options.retained
            ),
            Table::JavaClient => "Java client".to_owned(),
            Table::Cores => "Cores".to_owned(),
            Table::Quota => format!("Send p99 at {rate} messages/s beside a tenant with a quota"),
        }
    }
}

fn machine() -> String {
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(file).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(name))?;
        Some(
            value
                .trim_start_matches([' ', '\t', ':'])
                .trim_end_matches(" kB")
                .to_owned(),
        )
    };
    let memory_kib = field("/proc/meminfo", "MemTotal").and_then(|value| value.parse::<u64>().ok());
    format!(
        "{} CPUs ({}), {} GiB of memory, Linux {}",
        cpus(),
        field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
        memory_kib.unwrap_or(0).div_ceil(1 << 20),
        field("/proc/sys/kernel/osrelease", "").unwrap_or_default(),
    )
}
