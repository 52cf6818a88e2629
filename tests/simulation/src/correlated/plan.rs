//! The topology and incidents of a seed in correlated mode.

use crate::plan::{Options, Rng, seeded_rng};
use runtime::sim::{FaultKind, Faults};

/// A set of related faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    /// All servers lose power, and boot in any order.
    PowerFailure,
    /// A server fails with its brokers and its controller.
    ServerFailure,
    /// All processes of a server get SIGTERM.
    Drain,
    /// Handovers without a fault.
    Handovers,
    /// A fault at one step of a handover.
    DisturbedHandover,
    /// A master fails, and a second fault follows at one step of the election.
    DisturbedElection,
    /// One server loses 25 to 50% of its packets.
    PacketLoss,
    /// A server restarts while name lookups take seconds.
    SlowDns,
}

/// Each incident with its weight under controllers, and with fixed roles.
const WEIGHTS: [(Incident, usize, usize); 8] = [
    (Incident::PowerFailure, 6, 12),
    (Incident::ServerFailure, 1, 3),
    (Incident::Drain, 2, 1),
    (Incident::Handovers, 2, 0),
    (Incident::DisturbedHandover, 5, 0),
    (Incident::DisturbedElection, 4, 0),
    (Incident::PacketLoss, 1, 1),
    (Incident::SlowDns, 1, 1),
];

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    /// Whether controllers elect the masters. Otherwise, the first replica of each group is a SYNC_MASTER.
    pub(super) elected: bool,
    pub(super) groups: [GroupPlan; 2],
    pub(super) incidents: Vec<Incident>,
    /// What a power cut does to unsynced data.
    pub(super) faults: Faults,
    /// The longest time that a packet takes.
    pub(super) latency_ms: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct GroupPlan {
    pub(super) name: &'static str,
    pub(super) replicas: usize,
    /// The replicas that an acknowledgement needs at least.
    pub(super) copies: usize,
    /// Also the number of queues, so that each shard has one.
    pub(super) shards: i32,
    pub(super) sync_flush: bool,
}

impl Plan {
    pub(super) fn new(seed: u64, options: &Options) -> Plan {
        let mut draws = seeded_rng(seed ^ 0x636f << 48);
        let elected = draws.below(4) > 0;
        let weighted = WEIGHTS.into_iter().flat_map(|(incident, with_controllers, fixed)| {
            std::iter::repeat_n(incident, if elected { with_controllers } else { fixed })
        });
        let choices: Vec<Incident> = weighted.collect();
        let mut faults = Faults::power_cuts_only();
        for kind in options
            .off
            .iter()
            .chain(&[FaultKind::PartialRead, FaultKind::PartialWrite])
        {
            faults.set(*kind, 0);
        }
        let count = ((1 + draws.below(2)) * options.length_percent).div_ceil(100);
        Plan {
            seed,
            elected,
            groups: ["a", "b"].map(|name| GroupPlan::new(name, elected, &mut draws)),
            latency_ms: [1, 2, 10][draws.below_usize(3)],
            incidents: (0..count)
                .map(|_number| choices[draws.below_usize(choices.len() as u64)])
                .collect(),
            faults,
        }
    }
}

impl GroupPlan {
    fn new(name: &'static str, elected: bool, draws: &mut Rng) -> GroupPlan {
        GroupPlan {
            name,
            replicas: 2 + draws.below_usize(2),
            copies: if elected { 1 + draws.below_usize(2) } else { 2 },
            shards: [2, 2, 3, 4][draws.below_usize(4)],
            sync_flush: draws.below(6) == 0,
        }
    }
}
