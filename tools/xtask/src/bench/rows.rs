//! The rows that can be measured, the brokers that each applies to, and the order of a round.

use super::{Broker, Options, cpus, name_of};
use clap::ValueEnum;
use std::fmt;

/// RingMQ's `cores` in [`Row::Sustained`], whatever the number of CPUs.
pub(super) const SUSTAINED_CORES: u16 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Row {
    /// 64 producers, 1 message in flight each.
    Single,
    /// 64 producers, 16 messages in flight each.
    InFlight,
    /// The same with 200-byte messages.
    #[value(name = "in-flight-200")]
    InFlight200,
    /// Batches of 1,000 on 8 connections.
    Batch,
    /// The same with 200-byte messages.
    #[value(name = "batch-200")]
    Batch200,
    /// 64 producers, with an fsync before each response.
    Fsync,
    /// The same, on a master and its slave in controller mode (RingMQ and Apache).
    ControllerFsync,
    /// A backlog of single sends outside RingMQ's tail cache, 32 per pull.
    #[value(alias = "backlog-uncached")]
    Backlog,
    /// The same with 200-byte messages.
    #[value(name = "backlog-200")]
    Backlog200,
    /// A backlog of single sends that fits into RingMQ's tail cache, 32 per pull.
    #[value(alias = "backlog-small")]
    BacklogCached,
    /// The same, read from 8 of 256 busy queues at a time.
    BacklogSparse,
    /// A backlog of single sends, 32 per pull, for a group that has not read before.
    BacklogNew,
    /// A backlog of single sends, 1 MB per pull.
    BacklogSingleLarge,
    /// A backlog of batches, 1 MB per pull.
    BacklogLarge,
    /// Pop a backlog and acknowledge each message (RingMQ and Apache).
    Pop,
    /// 100 groups that each pop one tag, at a fixed rate (RingMQ and Apache).
    PopFiltered,
    /// Send and receive messages with a delay level (RingMQ and Apache).
    Delay,
    /// Send and receive timer messages (RingMQ and Apache).
    Timer,
    /// Send, commit and receive transactional messages (RingMQ and Apache).
    Transaction,
    /// Percentiles of the send latency at a fixed rate.
    Latency,
    /// The production mix on a master and its slave (RingMQ and Apache).
    Mix,
    /// Send, receive and acknowledge over gRPC (RingMQ and Apache).
    Grpc,
    /// 64 producers with SYNC_FLUSH on a modeled cloud disk (RingMQ and Apache; needs root).
    CloudFsync,
    /// A backlog in 8 of 80 queues, read from a modeled cloud disk (RingMQ and Apache; needs root).
    CloudBacklog,
    /// 64 producers with SYNC_FLUSH and a lagging consumer on a modeled cloud disk, for --minutes (RingMQ with 32
    /// cores, and Apache; needs root).
    Sustained,
    /// 64 threads that send through Apache's Java client (RingMQ and Apache).
    JavaSend,
    /// The same, with a push consumer (RingMQ and Apache).
    JavaE2e,
    /// Pipelined sends for each value of --cores (RingMQ).
    Cores,
    /// Batch sends for each value of --cores (RingMQ).
    CoresBatch,
    /// A tenant's latency beside another that sends 10 times its quota (RingMQ; needs a quiet machine).
    Quota,
}

impl Row {
    pub(super) fn label(self) -> &'static str {
        match self {
            Row::Single => "64 producers, 1 message in flight each",
            Row::InFlight | Row::Cores => "64 producers, 16 messages in flight each",
            Row::Batch | Row::CoresBatch => "Batch sends",
            Row::InFlight200 => "64 producers, 16 messages in flight each, 200 bytes",
            Row::Batch200 => "Batch sends, 200 bytes",
            Row::Fsync | Row::CloudFsync => "64 producers, fsync before each response",
            Row::ControllerFsync => "64 producers, `SYNC_FLUSH` on a master and its slave, with a controller",
            Row::Backlog => "Backlog outside the tail cache, 32 per pull",
            Row::Backlog200 => "Backlog outside the tail cache, 32 per pull, 200 bytes",
            Row::BacklogCached => "Backlog in the tail cache, 32 per pull",
            Row::BacklogSparse => "Backlog in 8 of 256 busy queues, 32 per pull",
            Row::BacklogNew => "Backlog of a new group, 32 per pull",
            Row::BacklogSingleLarge => "Backlog, 1 MB per pull",
            Row::BacklogLarge => "Backlog of batches, 1 MB per pull",
            Row::Pop => "Pop and acknowledge",
            Row::PopFiltered => "100 pop groups with one tag each",
            Row::Delay => "Delay level: send and receive",
            Row::Timer => "Timer: send and receive",
            Row::Transaction => "Transaction: send, commit and receive",
            Row::Latency => "Send latency",
            Row::Mix => "Production mix",
            Row::Grpc => "Send, receive and acknowledge",
            Row::CloudBacklog => "Backlog in 8 of 80 queues, from disk",
            Row::Sustained => "Sustained load",
            Row::JavaSend => "64 threads, synchronous sends",
            Row::JavaE2e => "64 threads and a push consumer",
            Row::Quota => "Quota",
        }
    }

    pub(super) fn is_backlog(self) -> bool {
        matches!(
            self,
            Row::Backlog
                | Row::Backlog200
                | Row::BacklogCached
                | Row::BacklogSparse
                | Row::BacklogNew
                | Row::BacklogSingleLarge
                | Row::BacklogLarge
        )
    }

    fn is_deferred(self) -> bool {
        matches!(self, Row::Delay | Row::Timer | Row::Transaction)
    }

    /// On a shared machine, `quota` shows only noise. `sustained` takes about as long as all other rows together.
    fn selected(options: &Options) -> impl Iterator<Item = Row> {
        let rows = Row::value_variants().iter().copied();
        let is_default = |row: &Row| !matches!(row, Row::Quota | Row::Sustained);
        rows.filter(move |row| options.rows.contains(row) || (options.rows.is_empty() && is_default(row)))
    }

    pub(super) fn needs_cloud_disk(self) -> bool {
        matches!(self, Row::CloudFsync | Row::CloudBacklog | Row::Sustained)
    }

    pub(super) fn needs_fsync(self) -> bool {
        matches!(self, Row::Fsync | Row::CloudFsync)
    }

    pub(super) fn needs_java_client(self) -> bool {
        matches!(self, Row::JavaSend | Row::JavaE2e)
    }

    pub(super) fn needs_minimal_client(self) -> bool {
        !matches!(self, Row::Mix | Row::Grpc | Row::Quota) && !self.needs_java_client()
    }

    fn applies_to(self, broker: Broker) -> bool {
        match self {
            Row::Cores | Row::CoresBatch | Row::Quota => broker == Broker::Ringmq,
            _ if matches!(self, Row::Pop | Row::PopFiltered | Row::ControllerFsync)
                || self.is_deferred()
                || self.needs_cloud_disk()
                || !self.needs_minimal_client() =>
            {
                matches!(broker, Broker::Ringmq | Broker::Apache)
            }
            _ => true,
        }
    }
}

/// One start of a broker in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Case {
    /// The first of its [rows](Case::rows).
    pub(super) row: Row,
    pub(super) broker: Broker,
    /// RingMQ's `cores`, where it differs from the default.
    pub(super) cores: Option<u16>,
}

impl Case {
    /// A broker inherits the disk activity of the one before it, so their order rotates from round to round.
    pub(super) fn selected(options: &Options, round: u32) -> Vec<Case> {
        let cases_of = |row: Row| {
            let cores = |broker| match row {
                Row::Sustained if broker == Broker::Ringmq => vec![Some(SUSTAINED_CORES)],
                Row::Cores | Row::CoresBatch => core_counts(options).into_iter().map(Some).collect(),
                _ => vec![None],
            };
            let brokers = options.brokers.iter().filter(|broker| row.applies_to(**broker));
            let cases =
                brokers.flat_map(|&broker| cores(broker).into_iter().map(move |cores| Case { row, broker, cores }));
            let mut cases: Vec<Case> = cases.collect();
            let shift = (round as usize - 1) % cases.len().max(1);
            cases.rotate_left(shift);
            cases
        };
        let cases = Row::selected(options).flat_map(cases_of);
        cases
            .filter(|case| case.rows(options).next() == Some(case.row))
            .collect()
    }

    /// The rows that share the servers. Apache scans pops and transactions again long after their load, so no row
    /// follows these.
    pub(super) fn rows(self, options: &Options) -> impl Iterator<Item = Row> {
        Row::selected(options).filter(move |&row| {
            let both = |is_kind: fn(Row) -> bool| is_kind(row) && is_kind(self.row);
            row == self.row || (self.broker.is_jvm() && (both(Row::is_backlog) || both(Row::is_deferred)))
        })
    }

    /// The seconds of load that the JVMs get before the usual warm-up.
    pub(super) fn jvm_warmup_s(self, options: &Options) -> u32 {
        let servers = match self.row {
            _ if !self.broker.is_jvm() => 0,
            // A slave or a proxy has its own code to compile.
            Row::Mix | Row::ControllerFsync | Row::Grpc => 2,
            _ => 1,
        };
        options.jvm_warmup * (servers + u32::from(self.row.needs_java_client()))
    }

    /// The start-up times and fill rates are those of a machine with two CPUs.
    pub(super) fn estimate_s(self, options: &Options) -> u64 {
        let (start_s, fill_rate) = if self.broker.is_jvm() {
            (15, 16_000)
        } else {
            (2, 50_000)
        };
        let (warmup_s, seconds) = (u64::from(options.warmup), u64::from(options.seconds));
        let long_s = u64::from(latency_seconds(options));
        let further_s = |row| match row {
            Row::CloudBacklog => options.backlog / fill_rate + 2 * start_s,
            Row::Sustained => 60 * u64::from(options.minutes) + u64::from(options.retained) / 50,
            Row::Latency => long_s - seconds,
            Row::PopFiltered => long_s - seconds + 3,
            Row::Mix => u64::from(options.search_seconds) + start_s,
            Row::ControllerFsync => start_s,
            Row::Grpc => 20,
            Row::Quota => 3 * (warmup_s + long_s) - seconds,
            Row::Pop => 2 * options.backlog / fill_rate,
            _ if row.is_backlog() => options.backlog / fill_rate,
            _ if row.is_deferred() && row != self.row => u64::from(options.jvm_warmup) / 2 + 3 * seconds,
            _ => 3,
        };
        let further_s: u64 = self.rows(options).map(further_s).sum();
        start_s + u64::from(self.jvm_warmup_s(options)) + warmup_s + seconds + further_s
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let cores = self.cores.map_or_else(String::new, |cores| format!("-{cores}"));
        write!(formatter, "{}{cores}-{}", name_of(&self.row), name_of(&self.broker))
    }
}

/// High percentiles need more samples than a rate does.
pub(super) fn latency_seconds(options: &Options) -> u32 {
    4 * options.seconds
}

pub(super) fn core_counts(options: &Options) -> Vec<u16> {
    if !options.cores.is_empty() {
        return options.cores.clone();
    }
    let all = cpus().min(1024);
    let powers = (0..10).map(|exponent| 1 << exponent);
    powers.take_while(|cores| *cores < all).chain([all]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Arguments {
        #[command(flatten)]
        options: Options,
    }

    fn round(arguments: &str, number: u32) -> String {
        let options = Arguments::parse_from(format!("bench {arguments}").split(' ')).options;
        let names: Vec<String> = Case::selected(&options, number).iter().map(Case::to_string).collect();
        names.join(" ")
    }

    #[test]
    fn each_java_program_adds_its_warm_up() {
        let options = Arguments::parse_from(["bench", "--jvm-warmup", "10"]).options;
        let warmups_s = |broker| {
            let cores = None;
            [Row::Single, Row::Mix, Row::Grpc, Row::JavaE2e]
                .map(|row| Case { row, broker, cores }.jvm_warmup_s(&options))
        };
        assert_eq!(warmups_s(Broker::Apache), [10, 20, 20, 20]);
        assert_eq!(warmups_s(Broker::Ringmq), [0, 0, 0, 10]);
    }

    #[test]
    fn related_rows_share_only_a_jvm() {
        assert_eq!(
            round(
                "--rows backlog-new,backlog-large,pop,timer,delay --brokers ringmq,apache",
                1
            ),
            "backlog-new-ringmq backlog-new-apache backlog-large-ringmq pop-ringmq pop-apache \
             delay-ringmq delay-apache timer-ringmq"
        );
    }

    #[test]
    fn the_earlier_names_of_backlog_rows_still_select_them() {
        assert_eq!(
            round("--rows backlog-small,backlog-uncached --brokers ringmq", 1),
            "backlog-ringmq backlog-cached-ringmq"
        );
    }

    #[test]
    fn the_quota_row_runs_only_on_request() {
        assert!(!round("--brokers ringmq", 1).contains("quota"));
        assert_eq!(round("--rows quota", 1), "quota-ringmq");
    }

    #[test]
    fn the_sustained_row_runs_only_on_request_and_sets_only_ringmqs_cores() {
        assert!(!round("--brokers ringmq,apache", 1).contains("sustained"));
        assert_eq!(round("--rows sustained", 1), "sustained-32-ringmq sustained-apache");
    }

    #[test]
    fn the_order_rotates_among_the_brokers_that_a_row_applies_to() {
        assert_eq!(
            round("--rows mix,single,cores --cores 1,8", 2),
            "single-apache single-kafka single-nats single-ringmq mix-apache mix-ringmq cores-8-ringmq cores-1-ringmq"
        );
        assert_eq!(round("--rows grpc,quota --brokers kafka", 2), "");
    }
}
