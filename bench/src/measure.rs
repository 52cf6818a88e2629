//! Records the measurements of each event loop, and merges them.
//!
//! Each loop has its own histograms for each interval of the run. They are merged by bucket, so a percentile always
//! covers all messages and is never a mean of percentiles.
//!
//! A send has two latencies: **response time** starts at the scheduled send time (when the message is *due*), and
//! **service time** at the actual send time. In a closed loop they are equal. The percentiles cover every message that
//! was due during the measurement, even if a stalled server responds after the end. The rate counts only responses
//! that arrive during the measurement.

pub mod account;
pub mod lag;
pub mod verdict;

use hdrhistogram::Histogram;
use runtime::Instant;
use std::collections::BTreeMap;
use std::sync::mpsc::Sender;
use std::time::Duration;

/// Significant digits of a recorded latency.
const DIGITS: u8 = 3;
/// Error texts are truncated to this many characters.
const STATUS_LENGTH_MAX: usize = 200;
/// Maximum number of distinct statuses per interval. Further ones are counted as "other failures".
const STATUSES_MAX: usize = 100;

/// The measurement period of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Inclusive start.
    pub from: Instant,
    /// Exclusive end.
    pub until: Instant,
}

impl Window {
    #[must_use]
    pub fn contains(&self, at: Instant) -> bool {
        self.from <= at && at < self.until
    }
}

/// Creates an empty histogram for latencies in microseconds.
#[must_use]
pub fn histogram() -> Histogram<u64> {
    Histogram::new(DIGITS).expect("three digits are allowed")
}

fn record(into: &mut Histogram<u64>, latency: Duration, messages: u64) {
    let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1);
    into.record_n(micros, messages)
        .expect("an auto-resizing histogram accepts any latency of a run");
}

/// The measurements of one period, from one event loop or merged from several.
#[derive(Clone, Debug)]
pub struct Tally {
    /// Microseconds from the scheduled send time to the response.
    pub response: Histogram<u64>,
    /// Microseconds from the actual send time to the response.
    pub service: Histogram<u64>,
    /// Microseconds from the scheduled send time (or born timestamp, if another process sent it) to consumption.
    pub delivery: Histogram<u64>,
    /// Microseconds from sending an acknowledgement of popped messages to its response.
    pub acknowledgement: Histogram<u64>,
    /// The generator's own delay: microseconds from the earliest possible send time to the actual one.
    pub lag: Histogram<u64>,
    /// Messages that were acknowledged with `SEND_OK`.
    pub sent: u64,
    /// Body bytes of the acknowledged messages.
    pub sent_bytes: u64,
    /// Messages that were consumed.
    pub received: u64,
    /// Record bytes of the consumed messages.
    pub received_bytes: u64,
    /// Request counts by outcome: `SEND_OK`, or the cause of a failed send or pull.
    pub statuses: BTreeMap<String, u64>,
    /// Requests that were delayed because the in-flight limit was reached.
    pub held_back: u64,
    /// The consumer groups of the production mix, by index. Empty in other modes.
    pub groups: Vec<GroupTally>,
}

/// The messages received by one consumer group of the production mix.
#[derive(Clone, Debug)]
pub struct GroupTally {
    /// Received messages whose scheduled send time is within the measurement period.
    pub received: u64,
    /// Microseconds from the scheduled send time to arrival at this group.
    pub latency: Histogram<u64>,
}

impl Default for GroupTally {
    fn default() -> GroupTally {
        GroupTally {
            received: 0,
            latency: histogram(),
        }
    }
}

impl Default for Tally {
    fn default() -> Tally {
        Tally {
            response: histogram(),
            service: histogram(),
            delivery: histogram(),
            acknowledgement: histogram(),
            lag: histogram(),
            sent: 0,
            sent_bytes: 0,
            received: 0,
            received_bytes: 0,
            statuses: BTreeMap::new(),
            held_back: 0,
            groups: Vec::new(),
        }
    }
}

/// The status of a message that was stored with the broker's configured durability.
pub const SEND_OK: &str = "SEND_OK";

impl Tally {
    /// Merges `other` into this tally.
    pub fn add(&mut self, other: &Tally) {
        for (to, from) in [
            (&mut self.response, &other.response),
            (&mut self.service, &other.service),
            (&mut self.delivery, &other.delivery),
            (&mut self.acknowledgement, &other.acknowledgement),
            (&mut self.lag, &other.lag),
        ] {
            to.add(from).expect("auto-resizing histograms can always be merged");
        }
        self.sent += other.sent;
        self.sent_bytes += other.sent_bytes;
        self.received += other.received;
        self.received_bytes += other.received_bytes;
        self.held_back += other.held_back;
        for (status, count) in &other.statuses {
            *self.statuses.entry(status.clone()).or_default() += count;
        }
        for (index, from) in other.groups.iter().enumerate() {
            let to = self.group(index);
            to.received += from.received;
            to.latency
                .add(&from.latency)
                .expect("auto-resizing histograms can always be merged");
        }
    }

    fn group(&mut self, index: usize) -> &mut GroupTally {
        if self.groups.len() <= index {
            self.groups.resize_with(index + 1, GroupTally::default);
        }
        &mut self.groups[index]
    }

    /// Returns the number of requests with any outcome other than `SEND_OK`.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.causes().map(|(_status, count)| count).sum()
    }

    /// Returns every status except `SEND_OK`, with its count.
    pub fn causes(&self) -> impl Iterator<Item = (&str, u64)> {
        let all = self.statuses.iter().map(|(status, count)| (status.as_str(), *count));
        all.filter(|(status, _count)| *status != SEND_OK)
    }
}

/// The measurements of one interval of one loop.
#[derive(Clone, Debug)]
pub struct Report {
    /// The index of the interval.
    pub interval: u32,
    pub tally: Tally,
}

/// Records the measurements of one event loop.
#[derive(Debug)]
pub struct Recorder {
    window: Window,
    interval: Duration,
    current: Tally,
    /// Counts `SEND_OK` separately, to avoid a map lookup per request.
    ok: u64,
    number: u32,
    to: Sender<Report>,
}

impl Recorder {
    /// Creates a recorder for `window` that sends one report per interval to `to`.
    #[must_use]
    pub fn new(window: Window, interval: Duration, to: Sender<Report>) -> Recorder {
        Recorder {
            window,
            interval,
            current: Tally::default(),
            ok: 0,
            number: 0,
            to,
        }
    }

    /// Records a `SEND_OK` at `now` for a request that was scheduled for `due` and sent at `sent`.
    pub fn sent_ok(&mut self, now: Instant, due: Instant, sent: Instant, messages: u64, bytes: u64) {
        if self.window.contains(due) {
            self.times(now, due, sent, messages);
            self.ok += 1;
        }
        if self.window.contains(now) {
            self.current.sent += messages;
            self.current.sent_bytes += bytes;
        }
    }

    /// Records a response such as `FLUSH_DISK_TIMEOUT`: the messages are stored, but not with the configured
    /// durability.
    pub fn sent_degraded(&mut self, now: Instant, due: Instant, sent: Instant, messages: u64, status: &str) {
        if self.window.contains(due) {
            self.times(now, due, sent, messages);
            self.count(status, 1);
        }
    }

    fn times(&mut self, now: Instant, due: Instant, sent: Instant, messages: u64) {
        record(&mut self.current.response, now - due, messages);
        record(&mut self.current.service, now - sent, messages);
    }

    /// Records the failure of a request that was scheduled for `due`.
    pub fn failed(&mut self, due: Instant, why: &str) {
        if self.window.contains(due) {
            self.count(why, 1);
        }
    }

    /// Counts requests that were never sent or never completed as errors.
    pub fn unsent(&mut self, requests: u64, why: &str) {
        if requests > 0 {
            self.count(why, requests);
        }
    }

    /// Records the generator's delay for a request that could have been sent at `ready` and was sent at `now`.
    pub fn lagged(&mut self, now: Instant, due: Instant, ready: Instant) {
        if self.window.contains(due) {
            record(&mut self.current.lag, now - ready, 1);
        }
    }

    /// Records that the in-flight limit delayed a request.
    pub fn held_back(&mut self, due: Instant) {
        if self.window.contains(due) {
            self.current.held_back += 1;
        }
    }

    /// Counts consumed messages.
    pub fn received(&mut self, now: Instant, messages: u64, bytes: u64) {
        if self.window.contains(now) {
            self.current.received += messages;
            self.current.received_bytes += bytes;
        }
    }

    /// Records the delivery time of a message that was scheduled (or born) at `due`.
    pub fn delivered(&mut self, due: Instant, latency: Duration) {
        if self.window.contains(due) {
            record(&mut self.current.delivery, latency, 1);
        }
    }

    /// Records that a consumer group of the production mix received a message scheduled for `due`.
    ///
    /// The lagging group is excluded from the delivery time. Its latency covers the messages that it was planned to
    /// read during the measurement, even if they arrive later.
    pub fn delivered_to_group(&mut self, group: usize, now: Instant, due: Instant, planned_lag: Option<Duration>) {
        let tally = self.current.group(group);
        tally.received += u64::from(self.window.contains(due));
        if self.window.contains(due + planned_lag.unwrap_or_default()) {
            record(&mut tally.latency, now - due, 1);
        }
        if planned_lag.is_none() {
            self.delivered(due, now - due);
        }
    }

    /// Records the response to an acknowledgement that was sent at `sent`.
    pub fn acknowledged(&mut self, now: Instant, sent: Instant) {
        if self.window.contains(sent) {
            record(&mut self.current.acknowledgement, now - sent, 1);
        }
    }

    fn count(&mut self, status: &str, requests: u64) {
        let statuses = &mut self.current.statuses;
        let name: String = status.chars().take(STATUS_LENGTH_MAX).collect();
        let known = statuses.len() < STATUSES_MAX || statuses.contains_key(&name);
        let name = if known { name } else { "other failures".to_owned() };
        *statuses.entry(name).or_default() += requests;
    }

    #[must_use]
    pub fn window(&self) -> Window {
        self.window
    }

    /// Returns the end of the current interval.
    #[must_use]
    pub fn interval_end(&self) -> Instant {
        self.window.from + self.interval.saturating_mul(self.number + 1)
    }

    /// Ends the current interval and sends its report.
    pub fn finish_interval(&mut self) {
        let mut tally = std::mem::take(&mut self.current);
        if self.ok > 0 {
            tally.statuses.insert(SEND_OK.to_owned(), std::mem::take(&mut self.ok));
        }
        // The receiver outlives the event loops unless the run is being cancelled.
        let _sent = self.to.send(Report {
            interval: self.number,
            tally,
        });
        self.number += 1;
    }
}

/// One interval of a run.
#[derive(Clone, Debug)]
pub struct Interval {
    /// Start of the interval, in seconds since the start of the measurement.
    pub begin: f64,
    /// Length of the interval.
    pub seconds: f64,
    /// The merged measurements of all event loops.
    pub tally: Tally,
}

/// Measurements of a run.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// The sum of all intervals.
    pub total: Tally,
    pub intervals: Vec<Interval>,
    /// Length of the measurement.
    pub time: Duration,
    /// Start of the measurement, in Unix milliseconds.
    pub began_ms: i64,
    /// Resource usage of the `--pid` processes during the measurement.
    pub server: Option<crate::measure::account::Usage>,
    /// Resource usage of the generator during the measurement.
    pub own: Option<crate::measure::account::Usage>,
    /// The result of `--verify`.
    pub verdict: Option<crate::measure::verdict::Verdict>,
    /// Seconds until the backlog was read, in a catch-up run.
    pub caught_up_after: Option<f64>,
    /// Whether the primary latency is the delivery time even though the run also sends.
    pub delivery_is_primary: bool,
    /// The planned lag of the lagging group, in the production mix.
    pub lag: Option<crate::measure::lag::Lag>,
}

impl Measured {
    /// Returns a description of the excess lag if the lagging group of the production mix exceeded its planned lag.
    #[must_use]
    pub fn excess_lag(&self) -> Option<String> {
        self.lag?.exceeded(&self.total)
    }

    /// Returns the messages sent, or the messages consumed if this is a catch-up run or none were sent.
    #[must_use]
    pub fn messages(&self) -> u64 {
        if self.caught_up_after.is_some() || self.total.sent == 0 {
            self.total.received
        } else {
            self.total.sent
        }
    }

    /// Returns the bytes of the messages that [`Measured::messages`] counts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        if self.caught_up_after.is_some() || self.total.sent == 0 {
            self.total.received_bytes
        } else {
            self.total.sent_bytes
        }
    }

    /// Selects the run's primary latency from `tally`: the delivery time in an end-to-end run or if nothing was sent,
    /// otherwise the response time.
    #[must_use]
    pub fn primary_latency<'a>(&self, tally: &'a Tally) -> &'a Histogram<u64> {
        if self.delivery_is_primary || self.total.response.is_empty() {
            &tally.delivery
        } else {
            &tally.response
        }
    }

    /// CPU time of the `--pid` processes per message, in microseconds.
    #[must_use]
    pub fn server_cpu_us_per_message(&self) -> Option<f64> {
        let used = self.server?.cpu?.as_secs_f64();
        (self.messages() > 0).then(|| used * 1e6 / number(self.messages()))
    }

    /// Messages per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        number(self.messages()) / self.time.as_secs_f64().max(1e-9)
    }
}

/// Converts a count to `f64`.
#[must_use]
pub fn number(count: u64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "counts of one run stay below 2^52")]
    let number = count as f64;
    number
}

/// Returns a percentile (0 to 100) in milliseconds, or NaN if the histogram is empty.
#[must_use]
pub fn percentile_ms(of: &Histogram<u64>, percentile: f64) -> f64 {
    if of.is_empty() {
        return f64::NAN;
    }
    number(of.value_at_quantile(percentile / 100.0)) / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    fn window(from: Instant) -> Window {
        Window {
            from,
            until: from + Duration::from_secs(1),
        }
    }

    fn reported(record: impl FnOnce(&mut Recorder, Instant)) -> Tally {
        let start = Instant::now() + Duration::from_secs(100);
        let (to, from) = channel();
        let mut recorder = Recorder::new(window(start), Duration::from_secs(1), to);
        record(&mut recorder, start);
        recorder.finish_interval();
        from.recv().unwrap().tally
    }

    /// With a busy, fast worker and a slow one, the mean of their p99s would be 2,500 times the true p99.
    #[test]
    fn the_p99_of_skewed_workers_is_that_of_all_their_messages() {
        let mut random = fastrand::Rng::with_seed(5);
        let mut raw: Vec<u64> = Vec::new();
        let mut all = Tally::default();
        for (messages, scale) in [(90_000, 100), (9_000, 3_000), (500, 400_000), (3, 9_000_000)] {
            let tally = reported(|recorder, start| {
                for _message in 0..messages {
                    let micros = scale / 2 + random.u64(..scale);
                    raw.push(micros);
                    recorder.sent_ok(start + Duration::from_micros(micros), start, start, 1, 1);
                }
            });
            all.add(&tally);
        }
        raw.sort_unstable();
        for per_10_000 in [5_000, 9_000, 9_900, 9_990, 9_999] {
            let index = (per_10_000 * raw.len()).div_ceil(10_000);
            let percentile = per_10_000 as f64 / 100.0;
            let exact = raw[index - 1] as f64 / 1000.0;
            let merged = percentile_ms(&all.response, percentile);
            // The histogram keeps three significant digits.
            assert!(
                (merged / exact - 1.0).abs() < 0.001,
                "p{percentile}: {merged}, exact value {exact}"
            );
        }
        assert_eq!(all.response.len(), raw.len() as u64);
    }

    #[test]
    fn warm_up_is_excluded_and_late_responses_are_included() {
        let tally = reported(|recorder, start| {
            let [before, inside] = [0, 2].map(|half| start + Duration::from_millis(half * 500));
            let before = Instant::now().min(before);
            let late = start + Duration::from_secs(5);
            recorder.sent_ok(start, before, before, 1, 10);
            recorder.sent_ok(late, start, start, 1, 10);
            recorder.sent_ok(late, inside + Duration::from_secs(1), late, 1, 10);
            recorder.failed(before, "too early");
        });
        assert_eq!(
            tally.response.len(),
            1,
            "only messages due in the window have a latency"
        );
        assert_eq!(percentile_ms(&tally.response, 100.0).round(), 5001.0f64.round());
        assert_eq!(
            (tally.sent, tally.errors()),
            (1, 0),
            "only responses in the window count toward the rate"
        );
    }

    #[test]
    fn everything_but_send_ok_is_an_error() {
        let tally = reported(|recorder, start| {
            let later = start + Duration::from_millis(1);
            recorder.sent_ok(later, start, start, 1, 1);
            recorder.sent_degraded(later, start, start, 1, "FLUSH_DISK_TIMEOUT");
            recorder.failed(start, "no response");
            recorder.unsent(7, "never sent");
        });
        assert_eq!(tally.errors(), 9);
        assert_eq!(tally.statuses.get(SEND_OK), Some(&1));
        assert_eq!(tally.response.len(), 2);
    }

    #[test]
    fn different_failures_do_not_fill_the_memory() {
        let tally = reported(|recorder, start| {
            for number in 0..1000 {
                recorder.failed(start, &format!("failure {number}"));
            }
        });
        assert_eq!(tally.errors(), 1000);
        assert!(tally.statuses.len() <= STATUSES_MAX + 1);
    }
}
