//! What a controller knows about the presence of each master.

use remoting::ConnectionId;
use runtime::{Instant, JoinHandle};
use std::collections::BTreeMap;

/// This controller's contact with each master, by brokerName.
pub(crate) type Presences = BTreeMap<String, Presence>;

#[derive(Debug)]
pub(crate) struct Presence {
    pub(crate) master_epoch: i32,
    pub(crate) state: State,
}

#[derive(Debug)]
pub(crate) enum State {
    /// When the latest heartbeat on each connection times out. One that was delayed on an abandoned connection must not
    /// hide those on the current connection.
    Heard(BTreeMap<ConnectionId, Instant>),
    /// This task requests consent to replace the master.
    Suspected(JoinHandle<()>),
    /// A quorum has agreed.
    Absent { until: Instant },
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let State::Suspected(task) = &self.state {
            task.abort();
        }
    }
}
