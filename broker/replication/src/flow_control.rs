//! Limits the rate at which a master sends its log to each slave (haFlowControlEnable).
//!
//! A slave has one connection per shard. They share its limit through a schedule on core 0, so that one busy shard can
//! use all of it.

use crate::replica::Replica;
use runtime::Instant;
use shard::context::PerCore;
use shard::map::CONTROL_CORE;

/// Returns the time at which `bytes` may be sent to a slave. `limit` is in bytes per second.
pub(crate) async fn reserve(replica: &Replica, slave: u32, bytes: u64, limit: u64) -> Instant {
    let reserved = replica.call(CONTROL_CORE, move |replica| async move {
        replica
            .coordination()
            .transfers
            .reserve(slave, bytes, limit, Instant::now())
    });
    reserved.await.unwrap_or_else(Instant::now)
}

/// Waits until `due`, but at most one heartbeat interval. Returns true if `due` has not been reached yet, in which case
/// the caller must send a heartbeat.
pub(crate) async fn is_waiting(replica: &Replica, due: Instant, limit: u64) -> bool {
    let wait = (due - Instant::now()).min(replica.settings().ha_heartbeat_interval());
    if !wait.is_zero() {
        runtime::sleep(wait).await;
    }
    Instant::now() < due && replica.settings().ha_transfer_limit() == Some(limit)
}
