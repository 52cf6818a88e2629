//! The loads that need `mqbench`, besides the mix: gRPC, and two tenants of which one has a quota.

use super::{Load, Values, number};
use crate::bench::rows::latency_seconds;
use crate::bench::table::{Metric, Table};
use serde_json::Value;

/// The messages of the first gRPC run, which finds the approximate rate.
const FIRST_QUANTITY: f64 = 2000.0;
/// The other tenant's quota, in messages per second.
const QUOTA: u32 = 1000;

impl Load<'_> {
    /// Only a run with a quantity lasts until the last acknowledgement, so the rate of one run sizes the next.
    pub(super) fn grpc(&self) -> Result<Value, String> {
        // Apache's proxy rejects a topic without a message type.
        self.cluster.mqadmin("updateTopic -t bench -a +message.type=NORMAL")?;
        let proxy = format!("--grpc 127.0.0.1:{} --topic bench", self.cluster.servers.grpc_port());
        self.cluster.create_routed_topic(&proxy)?;
        let run = |quantity: f64| {
            let quantity = quantity.max(FIRST_QUANTITY);
            self.mqbench(&format!(
                "e2e {proxy} --connections 4 --depth 16 --cores 1 --quantity {quantity:.0}"
            ))
        };
        let (mut warmup_left_s, mut rate) = (f64::from(self.whole_warmup_s()), 0.0);
        loop {
            let report = run(rate * warmup_left_s.max(f64::from(self.options.seconds)))?;
            rate = number(&report, "/messages_per_second")?;
            warmup_left_s -= number(&report, "/seconds")?;
            if warmup_left_s < 1.0 {
                return run(rate * f64::from(self.options.seconds));
            }
        }
    }

    pub(super) fn quota(&mut self) -> Result<Values, String> {
        self.cluster.create_routed_topic("--topic noisy")?;
        self.cluster
            .mqadmin(&format!("quota update -t noisy --messages {QUOTA}"))?;
        let alone_ms = self.p99_beside(0)?;
        let (at_quota_ms, above_ms) = (self.p99_beside(QUOTA)?, self.p99_beside(10 * QUOTA)?);
        let value = |label, unit, value| (Metric::new(Table::Quota, label, unit), Some(value));
        Ok(vec![
            value("Alone", "ms", alone_ms),
            value("Beside a tenant at its quota", "ms", at_quota_ms),
            value("Beside a tenant at 10 times its quota", "ms", above_ms),
            value("10 times the quota, over alone", "ratio", above_ms / alone_ms),
            value("10 times the quota, over at its quota", "ratio", above_ms / at_quota_ms),
        ])
    }

    /// Returns the send p99 of a tenant without a quota, while the other sends at this rate.
    fn p99_beside(&mut self, noisy_rate: u32) -> Result<f64, String> {
        let (warmup_s, seconds) = (self.options.warmup, latency_seconds(self.options));
        let produce = |topic: &str, rate: u32| {
            self.mqbench(&format!(
                "produce --topic {topic} --connections 4 --cores 1 --open-loop --rate {rate} \
                 --warmup {warmup_s} --duration {seconds}"
            ))
        };
        let (quiet, noisy) = std::thread::scope(|scope| {
            let noisy = (noisy_rate > 0).then(|| scope.spawn(|| produce("noisy", noisy_rate)));
            let quiet = produce("quiet", self.options.latency_rate);
            (
                quiet,
                noisy.map(|thread| thread.join().expect("the load does not panic")),
            )
        });
        let (quiet, noisy) = (quiet?, noisy.transpose()?);
        if noisy_rate > QUOTA && noisy.is_some_and(|report| report["errors"] == 0) {
            return Err("the quota rejected no send".to_owned());
        }
        self.record(&format!("beside-{noisy_rate}"), &quiet)?;
        number(&quiet, "/latency_ms/p99")
    }

    pub(super) fn mqbench(&self, arguments: &str) -> Result<Value, String> {
        eprintln!("  mqbench {arguments}");
        self.cluster.mqbench(arguments)
    }
}
