//! The workloads of the table, as `mqbench` commands.

use super::cluster::{Cluster, Topology};
use super::table::Metric;
use super::{Broker, Options};
use serde_json::Value;
use std::time::{Duration, Instant};

const RATE_UNIT: &str = "thousand messages/s";
const CPU_UNIT: &str = "µs per message";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Row {
    /// 64 producers, 1 message in flight each.
    Single,
    /// 64 producers, 16 messages in flight each.
    InFlight,
    /// Batches of 1,000 on 8 connections.
    Batch,
    /// 64 producers with SYNC_FLUSH.
    Fsync,
    /// A backlog of batches, 1 MB per pull.
    BacklogLarge,
    /// A backlog of single sends, 32 messages per pull.
    BacklogSmall,
    /// A backlog in 8 of 256 busy queues.
    BacklogSparse,
    /// The production mix on a master and its slave.
    Mix,
}

/// A value is absent if the broker met the objective at no rate.
type Values = Vec<(Metric, Option<f64>)>;

impl Row {
    pub(super) fn topology(self) -> Topology {
        match self {
            Row::Fsync => Topology::SyncFlush,
            Row::Mix => Topology::ReplicatedPair,
            _ => Topology::AsyncFlush,
        }
    }

    pub(super) fn measure(self, options: &Options, cluster: &Cluster) -> Result<Values, String> {
        let load = Load { options, cluster };
        let (label, rate) = match self {
            Row::Single => ("64 producers, 1 message in flight each", load.send("--connections 64")?),
            Row::InFlight => (
                "64 producers, 16 messages in flight each",
                load.send("--connections 64 --depth 16")?,
            ),
            Row::Batch => ("Batch sends", load.send("--connections 8 --batch 1000")?),
            Row::Fsync => (
                "64 producers, fsync before each response",
                load.send("--connections 64")?,
            ),
            Row::BacklogLarge => (
                "Backlog, 1 MB per pull",
                load.read_backlog("--connections 8 --batch 1000", 1024)?,
            ),
            Row::BacklogSmall => ("Backlog, 32 messages per pull", load.read_backlog("--depth 4", 32)?),
            Row::BacklogSparse => (
                "Backlog in 8 of 256 busy queues",
                load.read_backlog("--depth 4 --topics 32", 32)?,
            ),
            Row::Mix => return load.mix(),
        };
        Ok(vec![(Metric::new(label, RATE_UNIT), Some(rate / 1000.0))])
    }
}

struct Load<'a> {
    options: &'a Options,
    cluster: &'a Cluster<'a>,
}

impl Load<'_> {
    fn warmup_s(&self) -> u32 {
        match self.cluster.broker {
            Broker::Ringmq => self.options.warmup,
            Broker::Apache => self.options.warmup + self.options.jvm_warmup,
        }
    }

    /// Runs `mqbench`, keeps the report as `kind`, and shows its errors.
    fn run(&self, kind: &str, arguments: &str) -> Result<Value, String> {
        eprintln!("  mqbench {arguments}");
        let report = self.cluster.mqbench(arguments)?;
        self.cluster.keep(kind, &report)?;
        // Rates count only SEND_OK, so a broker that rejects some requests as busy still has a valid result.
        if let Some(errors) = report["errors"].as_u64().filter(|errors| *errors > 0) {
            let causes = report["errors_by_cause"].as_object();
            let most_frequent = causes.and_then(|causes| causes.iter().max_by_key(|(_cause, count)| count.as_u64()));
            let cause = most_frequent.map_or("", |(cause, _count)| cause);
            eprintln!("  warning: {errors} errors, such as: {cause}");
        }
        Ok(report)
    }

    /// Returns the messages per second of a closed loop.
    fn send(&self, arguments: &str) -> Result<f64, String> {
        let (warmup, seconds) = (self.warmup_s(), self.options.seconds);
        let report = self.run(
            "send",
            &format!("produce {arguments} --warmup {warmup} --duration {seconds}"),
        )?;
        number(&report, "/messages_per_second")
    }

    /// Writes a backlog, reads its first topic repeatedly, and returns the messages read per second.
    fn read_backlog(&self, send_arguments: &str, pull_max: u32) -> Result<f64, String> {
        self.run(
            "fill",
            &format!("produce {send_arguments} --quantity {}", self.options.backlog),
        )?;
        let arguments = format!("catch-up --connections 8 --pull-max {pull_max}");
        eprintln!("  mqbench {arguments}");
        self.read_repeatedly(&arguments, self.warmup_s())?;
        self.read_repeatedly(&arguments, self.options.seconds)
    }

    /// One pass can take less than 0.1 s, which is too short to measure.
    fn read_repeatedly(&self, arguments: &str, seconds: u32) -> Result<f64, String> {
        let deadline = Instant::now() + Duration::from_secs(seconds.into());
        let (mut messages, mut reading_s) = (0.0, 0.0);
        loop {
            let report = self.cluster.mqbench(arguments)?;
            messages += number(&report, "/messages")?;
            reading_s += number(&report, "/seconds")?;
            if Instant::now() >= deadline {
                self.cluster.keep("last-pass", &report)?;
                return Ok(messages / reading_s);
            }
        }
    }

    /// CPU per message falls as the rate rises, so the brokers are also compared at one common rate.
    fn mix(&self) -> Result<Values, String> {
        let Options {
            mix_rate,
            seconds,
            search_seconds,
            ..
        } = self.options;
        // The lagging group starts after 3.5 s.
        let warmup = self.warmup_s().max(4);
        let fixed = self.run(
            "fixed",
            &format!("mix --rate {mix_rate} --warmup {warmup} --duration {seconds}"),
        )?;
        let first_rate = 4 * mix_rate;
        let search = self.run(
            "search",
            &format!("mix --search --rate {first_rate} --time-limit {search_seconds}"),
        )?;
        let best = best_step(&search["sweep"]);
        let of_best = |field: &str| best.and_then(|step| step[field].as_f64());
        let at_fixed_rate =
            |name: &str, unit| Metric::new(&format!("Production mix at {mix_rate} messages/s: {name}"), unit);
        Ok(vec![
            (
                Metric::new(
                    "Production mix, replicated: highest rate with p99 under 50 ms",
                    RATE_UNIT,
                ),
                of_best("rate").map(|rate| rate / 1000.0),
            ),
            (
                Metric::new("Production mix at that rate: CPU of both brokers", CPU_UNIT),
                of_best("server_cpu_us_per_message"),
            ),
            (
                at_fixed_rate("CPU of both brokers", CPU_UNIT),
                Some(number(&fixed, "/server/cpu_us_per_message")?),
            ),
            (
                at_fixed_rate("end-to-end p99", "ms"),
                Some(number(&fixed, "/delivery_ms/p99")?),
            ),
        ])
    }
}

/// Shows the steps of a search, and returns the one with the highest rate that met the objective.
fn best_step(sweep: &Value) -> Option<&Value> {
    let steps = sweep["steps"].as_array()?;
    for step in steps {
        let (rate, p99_ms) = (&step["rate"], &step["p99_ms"]);
        eprintln!(
            "    {rate} messages/s: p99 {p99_ms} ms, {}",
            step["why"].as_str().unwrap_or("passed")
        );
    }
    if sweep["knee_is_certain"] == false {
        eprintln!("  warning: the search ended before it found the limit; increase --search-seconds or --mix-rate");
    }
    steps
        .iter()
        .find(|step| step["good"] == true && step["rate"] == sweep["knee"])
}

fn number(report: &Value, pointer: &str) -> Result<f64, String> {
    let value = report.pointer(pointer).and_then(Value::as_f64);
    value.ok_or_else(|| {
        format!(
            "mqbench measured no {pointer}; its errors: {}",
            report["errors_by_cause"]
        )
    })
}
