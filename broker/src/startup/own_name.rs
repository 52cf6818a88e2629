//! Keeps the address in message IDs equal to that of the host name in brokerIP1.

use crate::core::Core;
use crate::startup::program;
use config::{BrokerConfig, preflight};
use shard::context::PerCore as _;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const FAILURES_PER_LOG_LINE: u32 = 60;
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until brokerIP1 resolves. A broker that started without it could become a master that no client can reach.
pub(super) async fn await_address(config: &mut BrokerConfig) {
    let mut failures: u32 = 0;
    while config.named_ip.is_none() && config.broker_ip1.parse::<IpAddr>().is_err() {
        if let Some(notice) = preflight::resolve_name(config) {
            return program::log(&[notice]);
        }
        if failures.is_multiple_of(FAILURES_PER_LOG_LINE) {
            tracing::warn!(host = %config.broker_ip1, "waiting for the name in brokerIP1 to resolve");
        }
        failures = failures.wrapping_add(1);
        runtime::sleep(RETRY_DELAY).await;
    }
}

/// Follows changes of the address, because DNS can still have the previous one when a broker starts. The controller
/// session keeps the address from its start, which is part of the identity of an incarnation.
pub(super) async fn follow_address(core: Rc<Core>) {
    while core.settings().config.named_ip.is_some() {
        runtime::sleep(LOOKUP_INTERVAL).await;
        let any_version = core.settings();
        let Some(address) = preflight::changed_address(&any_version.config).await else {
            continue;
        };
        let _exclusive = any_version.config.lock_updates().await;
        core.call_all(move |core| async move {
            let mut settings = config::settings::Settings::clone(&core.settings());
            settings.config.named_ip = Some(address);
            settings.store_host.set_ip(address);
            core.set_settings(&settings);
        })
        .await;
        tracing::info!("brokerIP1 has a new address; message IDs contain {address}");
    }
}
