//! The topology, workload and actions of a seed in operator mode.

use super::tiered::Tiering;
use super::topics::{GROUPS, Group, TOPICS, Topic};
use crate::plan::{Options, Rng, seeded_rng};
use runtime::sim::{FaultKind, Faults};

/// An operator action or a machine failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Action {
    /// Change any updatable configuration key.
    Configure,
    /// Lower `fileReservedTime`.
    LowerRetention,
    /// Give one slave a shorter retention or another clock, and maybe elect it.
    MisconfigureSlave,
    /// Move a queue of the static topic.
    MoveQueue,
    /// Make a broker read-only for a while.
    Drain,
    /// Change the number of queues of a topic.
    ResizeTopic,
    /// Delete a topic, or create a deleted one again.
    RecreateTopic,
    /// Delete a consumer group with its offsets and create it again.
    RecreateGroup,
    /// Move a group to another offset.
    ResetOffset,
    /// Send the clean-up commands.
    Clean,
    /// Write enough to roll segments.
    Burst,
    /// Suspend all machines for minutes to days.
    SkipTime,
    /// Let everything that is stored outlive its retention.
    Expire,
    /// Fill disks with other files.
    FillDisk,
    /// Replace a broker's disk by an empty one.
    WipeBroker,
    /// Restore a broker from an older backup.
    RestoreBroker,
    /// Start a second broker on a copy of a running broker's disk.
    CloneBroker,
    /// Move a broker's disk to a machine with another address.
    MoveBroker,
    /// Delete a broker's consume queues and key index.
    RebuildIndexes,
    /// Add an empty broker to the group.
    AddMember,
    /// Remove a broker from the group.
    RemoveMember,
    /// Elect another master.
    Elect,
    /// Replace the disk of one controller, or of all, by an empty one.
    WipeController,
    /// Restore a controller from an older backup.
    RestoreController,
    /// Grow one controller to three, or shrink three to one.
    ResizeControllers,
    /// Stop a server in an orderly way.
    Restart,
    /// Kill a server or cut its power.
    Crash,
    /// Crash a broker together with the controller on the same host, for seconds.
    HostFailure,
    /// Freeze a server.
    Pause,
    /// Partition two machines from each other.
    Partition,
    /// Inject a transient system error (`--transient`).
    InjectError,
    /// Step a wall clock (`--transient`, `--tiered`).
    StepClock,
    /// Make all object requests fail for a while, or pause tiered storage (`--tiered`).
    ObjectOutage,
    /// Change the `reserve.time` of a topic (`--tiered`).
    ReserveTime,
    /// Change `tieredStoreFileReservedTime` (`--tiered`).
    BucketRetention,
    /// Purge a topic (`--features`).
    Purge,
    /// Change the `message.ttl` of a topic (`--features`).
    SetExpiry,
    /// Pause a group during a restart, a crash or an election (`--features`).
    PauseGroup,
    /// Exclude a client during one of these (`--features`).
    ExcludeClient,
}

/// The actions that `--transient` mixes with its own when `--operator` is not given.
const WITH_TRANSIENT_ERRORS: [Action; 5] = [
    Action::Burst,
    Action::SkipTime,
    Action::Expire,
    Action::Restart,
    Action::Elect,
];

/// With `--tiered`, each of these is likely, so that most seeds read messages that only the bucket has.
const WITH_TIERING: [Action; 8] = [
    Action::Expire,
    Action::Expire,
    Action::FillDisk,
    Action::RecreateTopic,
    Action::ObjectOutage,
    Action::ReserveTime,
    Action::BucketRetention,
    Action::MisconfigureSlave,
];

const SUSPENSIONS: [Action; 2] = [Action::PauseGroup, Action::ExcludeClient];

const NEED_CONTROLLERS: [Action; 6] = [
    Action::ResizeControllers,
    Action::CloneBroker,
    Action::MoveBroker,
    Action::Elect,
    Action::WipeController,
    Action::RestoreController,
];

const NETWORK_FAULTS: [FaultKind; 7] = [
    FaultKind::PartialRead,
    FaultKind::PartialWrite,
    FaultKind::NetworkDelay,
    FaultKind::PacketLoss,
    FaultKind::ConnectionReset,
    FaultKind::DuplicateConnection,
    FaultKind::HalfOpen,
];

/// Only with synchronous flush, where they may not lose an acknowledged message.
const POWER_CUT_FAULTS: [FaultKind; 5] = [
    FaultKind::DroppedWrite,
    FaultKind::ReorderedWrite,
    FaultKind::TornWrite,
    FaultKind::LostLength,
    FaultKind::LostName,
];

const DISK_ERRORS: [FaultKind; 4] = [
    FaultKind::ReadError,
    FaultKind::WriteError,
    FaultKind::SyncError,
    FaultKind::DiskFull,
];

/// One seed's cluster, workload and actions.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) transient: bool,
    /// Without controllers, the first broker is the master.
    pub(super) controllers: u8,
    /// Brokers at the start.
    pub(super) brokers: usize,
    /// `minInSyncReplicas`.
    pub(super) copies: usize,
    pub(super) shards: u64,
    pub(super) sync_flush: bool,
    pub(super) auto_create_groups: bool,
    pub(super) topics: Vec<&'static Topic>,
    /// An action that occurs more than once is more likely.
    pub(super) actions: Vec<Action>,
    pub(super) steps: u64,
    /// The longest pause between two actions.
    pub(super) pause_ms: u64,
    /// Faults of servers between actions.
    pub(super) faults: Faults,
    /// Whether those include disk errors, after which a shard may be fenced.
    pub(super) disk_errors: bool,
    /// `cleanFileForciblyEnable`.
    pub(super) cleans_forcibly: bool,
    /// Whether the seed includes the check of [`super::full_disk`], which writes more than the rest of it.
    pub(super) drains_full_disks: bool,
    pub(super) tiering: Option<Tiering>,
    pub(super) groups: &'static [Group],
    /// Whether [`Group::Pull`] has `retry.enforce`.
    pub(super) enforces_retries: bool,
}

impl Plan {
    pub(super) fn has_lmqs(&self) -> bool {
        self.topics.iter().any(|topic| topic.is_lmq())
    }

    pub(super) fn new(seed: u64, options: &Options) -> Plan {
        let mut draws = seeded_rng(seed ^ 0x6f70 << 48);
        let controllers = match draws.below(8) {
            0..=2 => 0,
            3..=5 => 1,
            _ => 3,
        };
        let sync_flush = draws.below(2) == 0;
        let disk_errors = draws.below(3) == 0 && sync_flush && !options.transient;
        let mut allowed = Vec::new();
        if draws.below(2) == 0 {
            allowed.extend(NETWORK_FAULTS);
        }
        if sync_flush {
            allowed.extend(POWER_CUT_FAULTS);
        }
        if disk_errors {
            allowed.extend(DISK_ERRORS);
        }
        allowed.retain(|kind| !options.off.contains(kind));
        let brokers = [1, 2, 2, 2, 2, 3][draws.below_usize(6)];
        let topics: Vec<&Topic> = TOPICS
            .iter()
            .filter(|topic| draws.below(if topic.is_ordinary() { 2 } else { 4 }) == 0 || topic.is_required())
            .collect();
        Plan {
            seed,
            transient: options.transient,
            controllers,
            brokers,
            copies: if draws.below(6) == 0 && controllers > 0 {
                brokers.min(2)
            } else {
                1
            },
            shards: 1 + draws.below(3),
            sync_flush,
            auto_create_groups: draws.below(2) == 0,
            steps: (4 + draws.below(8)) * options.length_percent / 100,
            pause_ms: 300 << draws.below(3),
            actions: actions(&mut draws, options, controllers, &topics),
            topics,
            faults: Faults::swarm(seed, &allowed),
            disk_errors,
            cleans_forcibly: draws.below(4) > 0,
            drains_full_disks: draws.below(6) == 0 && options.operator,
            tiering: options.tiered.then(|| Tiering::new(seed, &mut draws)),
            groups: &GROUPS[..GROUPS.len() - usize::from(!options.features)],
            enforces_retries: options.features && draws.below(2) == 0,
        }
    }
}

/// A few actions that are repeated find more than all of them at once, so the size of the subset varies too.
fn actions(draws: &mut Rng, options: &Options, controllers: u8, topics: &[&Topic]) -> Vec<Action> {
    let percent = if options.operator { 12 << draws.below(3) } else { 40 };
    let mut actions = <Action as clap::ValueEnum>::value_variants().to_vec();
    actions.retain(|action| {
        !matches!(
            action,
            Action::ObjectOutage | Action::ReserveTime | Action::BucketRetention | Action::Purge | Action::SetExpiry
        )
    });
    actions.retain(|action| !SUSPENSIONS.contains(action));
    actions.retain(|action| controllers > 0 || !NEED_CONTROLLERS.contains(action));
    actions.retain(|action| {
        let drawn = draws.below(100) < percent;
        match action {
            Action::MoveQueue => options.operator && topics.iter().any(|topic| topic.is_static()),
            Action::InjectError => options.transient,
            Action::StepClock => (options.transient || options.tiered) && drawn,
            _ => drawn && (options.operator || WITH_TRANSIENT_ERRORS.contains(action)),
        }
    });
    if options.transient {
        actions.extend(vec![Action::InjectError; actions.len() / 3]);
    }
    if options.tiered {
        actions.extend(WITH_TIERING.into_iter().filter(|_action| draws.below(3) > 0));
    }
    if options.features {
        let repeated = [Action::Purge, Action::SetExpiry].repeat(1 + actions.len() / 8);
        actions.extend(repeated);
        actions.extend(SUSPENSIONS);
    }
    actions.retain(|action| !options.without.contains(action));
    actions
}
