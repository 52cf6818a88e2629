//! The loads that the minimal client sends, which are the same for every broker.

use super::{Load, Values, number};
use crate::bench::rows::{Row, core_counts, latency_seconds};
use crate::bench::table::{Metric, Table};
use crate::bench::{Broker, memory};
use serde_json::Value;

const BODY_BYTES: u64 = 1024;

impl Load<'_> {
    /// A NATS publish has one message, so its producers batch by pipelining.
    pub(super) fn batch_arguments(&self) -> &'static str {
        match self.case.broker {
            Broker::Nats => "--connections 8 --depth 500",
            _ => "--connections 8 --batch 1000",
        }
    }

    pub(super) fn send(&self, queues: u16, arguments: &str) -> Result<Value, String> {
        self.cluster.create_topic("bench", queues)?;
        let command = format!("send --queues {queues} {arguments}");
        self.warm_jvm(&command)?;
        self.run_timed(&command, self.options.seconds)
    }

    /// Every step of the sweep gets the same load, which has enough connections and queues for the largest.
    pub(super) fn send_to_cores(&self) -> Result<Value, String> {
        let most = core_counts(self.options).into_iter().max().unwrap_or(1);
        let (queues, connections) = ((2 * most).clamp(8, 1024), (4 * most).max(64));
        if self.case.row == Row::CoresBatch {
            return self.send(queues, &format!("--connections {queues} --batch 1000"));
        }
        self.send(queues, &format!("--connections {connections} --depth 16"))
    }

    /// Reads a tenth of the queues once. It stops at 60% of them, before the segments that a start has read.
    pub(super) fn read_from_disk(&mut self) -> Result<Value, String> {
        self.fill(80, "--depth 1", self.options.backlog)?;
        self.cluster.restart_with_empty_cache()?;
        let (warmup_s, seconds) = (self.whole_warmup_s().max(1), self.options.seconds);
        // The warm-up pulls from another topic, so that the backlog stays on disk.
        let warmup = format!("e2e --topic warm --rate 5000 --warmup 0 --duration {warmup_s}");
        self.cluster.mqbench(&warmup)?;
        self.cluster.sync()?;
        let disk = self.cluster.disk.as_ref().expect("this row has a cloud disk");
        let (bytes_before, quantity) = (disk.bytes_read()?, self.options.backlog * 6 / 100);
        let command = format!("read --quantity {quantity} --seconds {seconds}");
        let report = self.cluster.minimal_client(&command)?;
        if disk.bytes_read()? - bytes_before < report["messages"].as_u64().unwrap_or(0) * BODY_BYTES {
            return Err("the broker read the backlog from memory, not from the disk; increase --backlog".to_owned());
        }
        Ok(report)
    }

    pub(super) fn latency(&mut self) -> Result<Values, String> {
        self.cluster.create_topic("bench", 8)?;
        // The JVM compiles code after a number of calls, which a closed loop reaches sooner.
        self.warm_jvm("send")?;
        self.cluster.reset_jit_priority()?;
        let rate = self.options.latency_rate;
        let report = self.run_timed(&format!("pace --rate {rate}"), latency_seconds(self.options))?;
        self.record("measured", &report)?;
        let value = |percentile| {
            let latency_ms = number(&report, &format!("/latency_ms/{percentile}"))?;
            Ok((Metric::new(Table::Latency, percentile, "ms"), Some(latency_ms)))
        };
        ["p50", "p90", "p99", "p99.9"].into_iter().map(value).collect()
    }

    pub(super) fn fill(&self, queues: u16, arguments: &str, quantity: u64) -> Result<(), String> {
        self.cluster.create_topic("bench", queues)?;
        let command = format!("fill --queues {queues} {arguments} --quantity {quantity}");
        eprintln!("  minimal-client {command}");
        self.cluster.minimal_client(&command).map(drop)
    }

    pub(super) fn warm_jvm(&self, command: &str) -> Result<(), String> {
        self.jvm_warmup_runs_s().try_for_each(|seconds| {
            let command = format!("{command} --seconds {seconds}");
            self.cluster.minimal_client(&command).map(drop)
        })
    }

    pub(super) fn run_timed(&self, command: &str, seconds: u32) -> Result<Value, String> {
        self.cluster.sync()?;
        memory::touch(self.options.touch);
        let command = format!(
            "{} --warmup {} --seconds {seconds}",
            command.trim(),
            self.options.warmup
        );
        eprintln!("  minimal-client {command}");
        self.cluster.minimal_client(&command)
    }
}
