//! The loads in which the minimal client receives each message once. Every run has its own topic and consumer group.

use super::{CPU_UNIT, Load, Values, number};
use crate::bench::rows::{Row, latency_seconds};
use crate::bench::table::{Metric, Table};
use crate::bench::{memory, name_of};
use serde_json::Value;
use std::time::{Duration, Instant};

/// The size of a backlog that only warms a broker.
const WARMUP_MESSAGES: u64 = 20_000;

impl Load<'_> {
    pub(super) fn backlog(&mut self) -> Result<Value, String> {
        if self.is_first_row() && self.case.jvm_warmup_s(self.options) > 0 {
            self.warm_pulls()?;
        }
        let (mut cycles, mut quantity) = self.cycles();
        let (queues, sends, pulls) = match self.case.row {
            // With more than one in flight, a producer would write the records of neighboring queues side by side.
            Row::BacklogSparse => (256, "--depth 1", "--pull-max 32"),
            Row::BacklogNew => {
                // A group is new only once.
                (cycles, quantity) = (1, self.options.backlog);
                (8, "--depth 4", "--pull-max 32 --new-group")
            }
            Row::Backlog200 => (8, "--depth 4 --size 200", "--pull-max 32"),
            Row::BacklogSingleLarge => (8, "--depth 4", "--pull-max 1000"),
            Row::BacklogLarge => {
                // Batches are quick to send, and so quick to read that few cycles would be noisy.
                cycles *= 3;
                (8, self.batch_arguments(), "--pull-max 1000")
            }
            _ => (8, "--depth 4", "--pull-max 32"),
        };
        let command = format!("backlog {sends} {pulls} --cycles {cycles} --quantity {quantity}");
        self.measure_in_new_topic(queues, &command)
    }

    pub(super) fn pop(&mut self) -> Result<Value, String> {
        let (command, (cycles, quantity)) = ("backlog --feature pop --depth 4", self.cycles());
        self.warm_by_repeating(&format!("{command} --quantity {WARMUP_MESSAGES}"))?;
        self.measure_in_new_topic(8, &format!("{command} --cycles {cycles} --quantity {quantity}"))
    }

    /// The rate is fixed, because at full speed each pop would find several messages, and the groups would rarely wait.
    pub(super) fn pop_filtered(&mut self) -> Result<Values, String> {
        let (command, rate) = ("filter --groups 100 --connections 8", self.options.filter_rate);
        // The JVM compiles code after a number of calls, which a higher rate reaches sooner.
        self.warm_by_repeating(&format!("{command} --rate {} --seconds 3", 4 * rate))?;
        let seconds = latency_seconds(self.options);
        let report = self.measure_in_new_topic(8, &format!("{command} --rate {rate} --seconds {seconds}"))?;
        self.record("measured", &report)?;
        let label = format!("{}, {rate} messages/s", self.case.row.label());
        let value = |(pointer, unit)| {
            Ok((
                Metric::new(Table::Delivery, &label, unit),
                Some(number(&report, pointer)?),
            ))
        };
        let fields = [
            ("/server/cpu_us_per_message", CPU_UNIT),
            ("/server/log_bytes_per_message", "log bytes per message"),
        ];
        fields.into_iter().map(value).collect()
    }

    pub(super) fn deliver(&mut self) -> Result<Value, String> {
        let command = format!("deliver --feature {} --depth 8", name_of(&self.case.row));
        self.warm_by_repeating(&format!("{command} --seconds 3"))?;
        self.measure_in_new_topic(8, &format!("{command} --seconds {}", self.options.seconds))
    }

    /// Returns the number of cycles, and the messages in each.
    fn cycles(&self) -> (u64, u64) {
        let cycles = u64::from(self.options.cycles);
        (cycles, self.options.backlog / cycles)
    }

    fn is_first_row(&self) -> bool {
        self.case == self.cluster.servers.case
    }

    /// Cycles alone would spend most of the warm-up on sends, so their backlogs are read again, with both pull sizes.
    /// A JVM discards compiled code when sends or a new topic first follow pulls, so the steps alternate.
    fn warm_pulls(&mut self) -> Result<(), String> {
        let seconds = (self.case.jvm_warmup_s(self.options) / 5).max(1);
        let cycles = format!("backlog --depth 4 --cycles 2 --quantity {}", WARMUP_MESSAGES / 2);
        for (queues, pull_max) in [(8, 32), (256, 32), (8, 1000), (8, 32), (8, 32)] {
            self.run_in_new_topic(queues, &cycles)?;
            self.run_in_last_topic(&format!(
                "read --queues {queues} --pull-max {pull_max} --seconds {seconds}"
            ))?;
        }
        Ok(())
    }

    /// After its first row, a JVM has compiled the code for sends and pulls, and gets half of its warm-up.
    fn warm_by_repeating(&mut self, command: &str) -> Result<(), String> {
        let jvm_s = self.case.jvm_warmup_s(self.options) / if self.is_first_row() { 1 } else { 2 };
        let end = Instant::now() + Duration::from_secs((jvm_s + self.options.warmup).into());
        while Instant::now() < end {
            self.run_in_new_topic(8, command)?;
        }
        Ok(())
    }

    fn measure_in_new_topic(&mut self, queues: u16, command: &str) -> Result<Value, String> {
        memory::touch(self.options.touch);
        self.run_in_new_topic(queues, command)
    }

    fn run_in_new_topic(&mut self, queues: u16, command: &str) -> Result<Value, String> {
        self.topics += 1;
        self.cluster.create_topic(&format!("bench{}", self.topics), queues)?;
        self.run_in_last_topic(&format!("{command} --queues {queues}"))
    }

    fn run_in_last_topic(&self, command: &str) -> Result<Value, String> {
        let command = format!("{command} --topic bench{}", self.topics);
        eprintln!("  minimal-client {command}");
        self.cluster.minimal_client(&command)
    }
}
