//! Collects a controller's metrics.

use crate::state::controller::Controller;
use crate::state::metrics::{GroupMetrics, Metrics, Role};
use runtime::{Instant, TimeSlice, file};
use std::io;
use std::path::Path;

impl Controller {
    pub(crate) async fn metrics(&self, disk_usage: Option<u64>) -> Metrics {
        let own = self.options.peers.borrow().own().clone();
        let own_id = self.options.peers.borrow().own_id();
        let role = match self.leader() {
            _ if self.leads() => Role::Leader,
            Some(leader) if leader != own_id => Role::Follower,
            _ => Role::Candidate,
        };
        let names: Vec<String> = self
            .machine()
            .groups
            .iter()
            .map(|(name, _group)| name.clone())
            .collect();
        let (mut groups, mut slice) = (Vec::new(), TimeSlice::start());
        for name in names {
            groups.extend(self.group_metrics(name, role));
            slice.step().await;
        }
        let labels = [
            ("address", own.address),
            ("group", self.options.group.clone()),
            ("peer_id", own.name),
        ];
        let counters = self.counters.borrow();
        Metrics {
            labels: labels.map(|(name, value)| (name.to_owned(), value)).into(),
            role,
            disk_usage,
            groups,
            requests: counters.requests.clone(),
            appends: counters.appends,
        }
    }

    fn group_metrics(&self, broker_name: String, role: Role) -> Option<GroupMetrics> {
        let cluster = self.machine().groups.get(&broker_name)?.cluster.clone();
        let alive = self.liveness.borrow().all_alive(&broker_name, Instant::now()).count();
        let elections = self.counters.borrow().elections.get(&broker_name).copied();
        Some(GroupMetrics {
            cluster,
            broker_name,
            active_brokers: (role == Role::Leader).then_some(alive),
            elections: elections.unwrap_or_default(),
        })
    }
}

pub(super) async fn size_of_files(directory: &Path) -> io::Result<u64> {
    let mut size = 0;
    for path in file::list(directory).await? {
        // The other files are the lock, markers and temporary files.
        if path.extension().is_some_and(|extension| extension == "json") {
            size += file::File::open(&path, file::OpenOptions::read_only())
                .await?
                .len()
                .await?;
        }
    }
    Ok(size)
}
