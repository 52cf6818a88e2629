//! Metrics, with the names, labels and meanings of Apache RocketMQ 5.x.
//!
//! [`monitor`] passes a query from another thread to core 0, which gathers a [`snapshot`]. Each core collects its share
//! in short slices, so that sends are not delayed. The caller then encodes the metrics ([`families`]) on its own
//! thread: as text for Prometheus and the log ([`text`]), or for an OpenTelemetry collector ([`collector`]).

pub mod collector;
pub mod families;
pub mod lag;
pub mod lite_lag;
pub mod log;
pub mod memory;
pub mod monitor;
mod otlp;
pub mod page;
mod quotas;
mod recovery_point;
pub mod snapshot;
pub mod source;
mod subscribed_lag;
pub mod text;
mod tiered;

pub use monitor::{Health, Monitor, SignInError};
pub use page::MetricFilter;
pub use snapshot::Snapshot;

/// The number of steps that a long task runs before it yields: about 50 microseconds.
const SLICE: usize = 256;

/// Splits a long task into slices, and yields to the core's other tasks between them.
#[derive(Debug, Default)]
struct Slices(usize);

impl Slices {
    /// Counts completed steps, and yields at the end of a slice.
    async fn advance(&mut self, steps: usize) {
        self.0 += steps;
        if self.0 >= SLICE {
            self.0 = 0;
            runtime::yield_now().await;
        }
    }
}
