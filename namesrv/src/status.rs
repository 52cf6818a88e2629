//! The state that a name server or controller reports in its metrics and health checks.

use crate::name_server::NameServer;
use controller::Service;
use controller::state::metrics::Metrics;
use remoting::config_table::Settings;
use remoting::published::Published;
use runtime::background::BackgroundService;
use runtime::sync::{Either, race};
use std::convert::Infallible;

/// Starts the exporter that the settings configure, if any.
pub type StartExporter = fn(&Settings, Published<Status>) -> Option<BackgroundService>;

/// The state of the process at one moment.
#[derive(Debug)]
pub struct Status {
    /// `None` in `mqcontroller`.
    pub names: Option<NameServerStatus>,
    /// `None` without a controller, and while it restarts.
    pub controller: Option<Metrics>,
    /// Whether the controller leads or follows a leader. `None` without a controller.
    pub has_majority: Option<bool>,
    /// Why the process should receive no new clients. A missing majority is no reason: routes are still served, and
    /// controllers must be able to reach each other to form one.
    pub unready: Vec<String>,
}

/// The size of a name server's work.
#[derive(Clone, Copy, Debug)]
pub struct NameServerStatus {
    pub brokers: usize,
    pub connections: remoting::Statistics,
}

/// Keeps `published` current.
pub(crate) async fn publish(
    published: &Published<Status>,
    names: Option<&NameServer>,
    controller: Option<&Service>,
    is_stopping: bool,
) -> Infallible {
    let publishing = published.keep_current(async || Status::of(names, controller, is_stopping).await);
    let measuring = async {
        match controller {
            Some(controller) => controller.measure_disk_usage().await,
            None => std::future::pending().await,
        }
    };
    let Either::First(never) = race(publishing, measuring).await;
    never
}

impl Status {
    async fn of(names: Option<&NameServer>, controller: Option<&Service>, is_stopping: bool) -> Status {
        let metrics = match controller {
            Some(controller) => controller.metrics().await,
            None => None,
        };
        let reasons = [
            (is_stopping, "shutting down"),
            (
                names.is_some_and(|names| !names.is_ready()),
                "waiting for brokers to register (needWaitForService)",
            ),
            (names.is_none() && metrics.is_none(), "the controller is restarting"),
        ];
        let unready = reasons.into_iter().filter(|(applies, _reason)| *applies);
        Status {
            names: names.map(|names| NameServerStatus {
                brokers: names.routes.borrow().broker_count(),
                connections: names.connections.statistics(),
            }),
            controller: metrics,
            has_majority: controller.map(Service::is_with_majority),
            unready: unready.map(|(_applies, reason)| reason.to_owned()).collect(),
        }
    }
}
