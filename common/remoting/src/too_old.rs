//! The refusal of a broker or controller whose release is no longer supported.

use crate::repeats::count_failure;
use std::fmt::Display;
use std::net::SocketAddr;

/// A peer runs an unsupported release.
#[derive(Debug, thiserror::Error)]
#[error("{peer} does not run RingMQ 0.5.0 or later; fix: upgrade the cluster through 0.5.0")]
pub struct TooOld {
    peer: String,
}

impl TooOld {
    #[must_use]
    pub fn broker(address: impl Display) -> TooOld {
        let peer = format!("the broker at {address}");
        TooOld { peer }
    }

    #[must_use]
    pub fn controller(address: impl Display) -> TooOld {
        let peer = format!("the controller at {address}");
        TooOld { peer }
    }

    #[must_use]
    pub fn leading_controller() -> TooOld {
        let peer = "the leading controller".to_owned();
        TooOld { peer }
    }

    /// Logs that a request from `peer` is refused, unless that repeats. Returns the remark for the response.
    #[must_use]
    pub fn refuse(&self, peer: SocketAddr) -> String {
        let remark = self.to_string();
        if let Some(times) = count_failure(peer, 0, &remark) {
            tracing::warn!(%peer, times, remark, "refused a peer of an unsupported release");
        }
        remark
    }
}
