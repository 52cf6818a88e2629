//! Passes the master role on before the broker stops.

use super::handover::HandoverError;
use super::{ControllerSession, RETRY_DELAY};
use crate::stop::Shutdown;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use shard::context::Role;
use std::rc::Rc;
use std::time::Duration;

/// How long a stopping master retries its handover in any case. The controllers replace a failed leader sooner.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping master waits for the election of its successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a broker that serves until its clients have moved checks for a successor.
const SUCCESSOR_INTERVAL: Duration = Duration::from_secs(1);

impl ControllerSession {
    /// Begins a shutdown: a master hands over if it has a successor. The retries may use up `wait`, the time for which
    /// the broker would serve afterwards. Returns the rest of that time.
    #[runtime::boxed(?Send)]
    pub async fn leave(self: Rc<Self>, wait: Option<Duration>) -> Option<Duration> {
        self.update(|state| state.shut_down(Shutdown::Leaving));
        self.heartbeat_due.notify_one();
        let deadline = Instant::now() + LEAVE_TIMEOUT + wait.unwrap_or_default();
        // A slave that lacks a backlog would be elected after the stop anyway.
        while let Err(error) = self.hand_over_to(None, true).await {
            let is_temporary = match &error {
                _ if self.state().is_stopping() || !self.state().is_elected() => break,
                HandoverError::NoSlave => break,
                HandoverError::NotWritable | HandoverError::NoControllers => false,
                // The slaves are stopping too.
                HandoverError::Rejected { code, .. } => *code != ResponseCode::CONTROLLER_ELECT_MASTER_FAILED,
                HandoverError::NotMaster => self.replica.in_sync().is_some(),
                _ => true,
            };
            if !is_temporary || Instant::now() >= deadline {
                tracing::warn!(%error, "failed to hand over; requests may fail during the election");
                break;
            }
            runtime::mark!("handover retried at shutdown");
            runtime::sleep(RETRY_DELAY).await;
        }
        runtime::spawn(async move {
            // An election that was in flight can still make this broker master, and a slave can still join.
            while !self.state().is_stopping() {
                runtime::sleep(SUCCESSOR_INTERVAL).await;
                let _usually_not_master = self.hand_over_to(None, true).await;
            }
        });
        wait.map(|wait| wait.min(deadline - Instant::now()))
    }

    /// If this broker is still master at its shutdown, lets the controllers elect an in-sync slave.
    #[runtime::boxed(?Send)]
    pub async fn resign(&self) {
        self.update(|state| state.shut_down(Shutdown::Stopping));
        let handed = async {
            while self.replica.role() != Role::Slave && !self.state().heartbeat_failed {
                if !self.state().is_elected() || self.state().known().in_sync.len() < 2 {
                    return;
                }
                self.heartbeat_due.notify_one();
                runtime::sleep(RETRY_DELAY).await;
            }
        };
        if runtime::timeout(HANDOVER_TIMEOUT, handed).await.is_err() {
            tracing::warn!("handover timed out; the group has no master until the next election");
        }
    }
}
