//! A load that lasts long enough for checkpoints, retention and scrubbing, and its median and worst minutes.

use super::{CPU_UNIT, Load, RATE_UNIT, Values, number};
use crate::bench::rows::SUSTAINED_CORES;
use crate::bench::table::{Metric, Spread, Table, format_value};
use serde_json::Value;

/// Enough for every shard to get messages.
const QUEUES: u16 = SUSTAINED_CORES;
const MESSAGES_PER_MIB: u32 = 1024;
/// The consumer lags by the retained messages divided by this number, so that no deletion reaches it.
const LAG_DIVISOR: u32 = 16;
const SCRUB_DELAY_MINUTES: u16 = 10;

impl Load<'_> {
    /// The store is filled first, so that retention runs from the start, however slow the broker is.
    pub(super) fn sustained(&mut self) -> Result<Values, String> {
        let retained_messages = self.options.retained * MESSAGES_PER_MIB;
        let lag_messages = retained_messages / LAG_DIVISOR;
        self.fill(QUEUES, "--connections 8 --batch 100", retained_messages.into())?;
        let command = format!("sustain --queues {QUEUES} --lag {lag_messages}");
        self.warm_jvm(&command)?;
        self.cluster.reset_jit_priority()?;
        let report = self.run_timed(&format!("{command} --cycles {}", self.options.minutes), 60)?;
        let minutes = report["periods"].as_array().map_or(&[][..], Vec::as_slice);
        for (minute, ordinal) in minutes.iter().zip(1..) {
            let [rate, p99_ms] =
                ["/messages_per_second", "/latency_ms/p99"].map(|pointer| format_value(number(minute, pointer).ok()));
            eprintln!(
                "    minute {ordinal}: {rate} messages/s, p99 {p99_ms} ms, a lag of {} messages, {} deleted",
                minute["lag_messages"], minute["deleted_messages"]
            );
            self.record(&format!("minute-{ordinal}"), minute)?;
        }
        if self.options.minutes <= SCRUB_DELAY_MINUTES {
            self.warn("the run is too short to include RingMQ's scrubbing; increase --minutes".to_owned());
        }
        check(minutes, lag_messages.into())?;
        summarize(minutes)
    }
}

/// Fails unless the load was the intended one. A consumer that falls further behind spares the broker its pulls.
fn check(minutes: &[Value], lag_messages: f64) -> Result<(), String> {
    if spread(minutes, "/deleted_messages")?.max == 0.0 {
        return Err("retention deleted no message; increase --minutes or decrease --retained".to_owned());
    }
    let Spread { min, max, .. } = spread(minutes, "/lag_messages")?;
    if min < lag_messages / 2.0 || max > lag_messages * 2.0 {
        return Err(format!(
            "the committed offsets lagged by {min} to {max} messages instead of {lag_messages}"
        ));
    }
    Ok(())
}

/// The lowest rate and the highest p99 can come from different minutes.
fn summarize(minutes: &[Value]) -> Result<Values, String> {
    let (rate, p99_ms) = (
        spread(minutes, "/messages_per_second")?,
        spread(minutes, "/latency_ms/p99")?,
    );
    let cpu_us = spread(minutes, "/server/cpu_us_per_message")?;
    let value = |label, unit, value| (Metric::new(Table::Sustained, label, unit), Some(value));
    Ok(vec![
        value("Median minute", RATE_UNIT, rate.median / 1000.0),
        value("Worst minute", RATE_UNIT, rate.min / 1000.0),
        value("Median minute", "ms, send p99", p99_ms.median),
        value("Worst minute", "ms, send p99", p99_ms.max),
        // A stall delays only one send of each producer, so no percentile shows it.
        value("Longest send", "ms", spread(minutes, "/latency_ms/max")?.max),
        value("Median minute", CPU_UNIT, cpu_us.median),
    ])
}

fn spread(minutes: &[Value], pointer: &str) -> Result<Spread, String> {
    let values = minutes.iter().map(|minute| number(minute, pointer));
    Spread::of(values.collect::<Result<_, _>>()?).ok_or_else(|| "the client measured no minute".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_worst_minutes_have_the_lowest_rate_and_the_highest_p99() {
        let minutes = [(9000, 8), (1000, 6), (7000, 50), (8000, 4)].map(|(rate, p99_ms)| {
            json!({
                "messages_per_second": rate,
                "latency_ms": { "p99": p99_ms, "max": 10 * p99_ms },
                "server": { "cpu_us_per_message": 30 },
            })
        });
        let values: Vec<_> = summarize(&minutes).unwrap().iter().map(|value| value.1).collect();
        assert_eq!(values, [7.5, 1.0, 7.0, 50.0, 500.0, 30.0].map(Some));
    }

    #[test]
    fn a_run_needs_a_deletion_and_the_lag_in_every_minute() {
        let outcome = |minutes: [(u32, u32); 2]| {
            let minute = |(deleted, lag)| json!({ "deleted_messages": deleted, "lag_messages": lag });
            check(&minutes.map(minute), 100.0)
        };
        assert_eq!(outcome([(0, 90), (5, 130)]), Ok(()));
        assert!(outcome([(0, 100), (0, 100)]).unwrap_err().contains("retention"));
        assert!(outcome([(5, 100), (5, 49)]).unwrap_err().contains("49 to 100"));
        assert!(outcome([(5, 201), (5, 100)]).unwrap_err().contains("100 to 201"));
    }
}
