//! The production mix of `mqbench`, at a fixed rate and at the highest rate that meets its objective.

use super::{CPU_UNIT, Load, RATE_UNIT, Values, number};
use crate::bench::table::{Metric, Table};
use serde_json::Value;

impl Load<'_> {
    /// CPU per message falls as the rate rises, so the brokers are also compared at one common rate.
    pub(super) fn mix(&mut self) -> Result<Values, String> {
        let (rate, seconds, limit_s) = (self.options.mix_rate, self.options.seconds, self.options.search_seconds);
        // The lagging group starts after 3.5 s.
        let warmup_s = self.options.warmup.max(4);
        let run = |seconds: u32| self.mqbench(&format!("mix --rate {rate} --warmup {warmup_s} --duration {seconds}"));
        self.jvm_warmup_runs_s()
            .try_for_each(|seconds| run(seconds).map(drop))?;
        self.cluster.reset_jit_priority()?;
        let fixed = run(seconds)?;
        self.record("fixed", &fixed)?;
        let search = self.mqbench(&format!("mix --search --rate {} --time-limit {limit_s}", 4 * rate))?;
        self.record("search", &search)?;
        if search["sweep"]["knee_is_certain"] == false {
            self.warn("the search ended before it found the limit; increase --search-seconds or --mix-rate".to_owned());
        }
        let best = best_step(&search["sweep"]);
        let of_best = |field: &str| best.and_then(|step| step[field].as_f64());
        let metric = |label: &str, unit| Metric::new(Table::Mix, label, unit);
        let at_fixed_rate = format!("At {rate} messages/s");
        Ok(vec![
            (
                metric("Highest rate with an end-to-end p99 under 50 ms", RATE_UNIT),
                of_best("rate").map(|rate| rate / 1000.0),
            ),
            (metric("At that rate", CPU_UNIT), of_best("server_cpu_us_per_message")),
            (
                metric(&at_fixed_rate, CPU_UNIT),
                Some(number(&fixed, "/server/cpu_us_per_message")?),
            ),
            (
                metric(&at_fixed_rate, "ms, end-to-end p99"),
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
    steps
        .iter()
        .find(|step| step["good"] == true && step["rate"] == sweep["knee"])
}
