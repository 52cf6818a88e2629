//! The resource plan: how a broker divides the host's memory, disk and file descriptors.
//!
//! Defaults shrink to fit. Explicit settings are never changed; those that cannot fit are rejected. The shard count and
//! segment size of an existing store, or of the master that a new slave replicates, are fixed and never rejected.

use crate::error::Error;
use crate::memory::{MemoryPlan, shard_bytes};
use crate::{BrokerConfig, Finding, Severity, plan};
use engine::store_files::STORE_JSON;
use engine::{FlushMode, ResourceLimits, StoreOptions};
use runtime::descriptors::{Peers, Reserve};
use runtime::file::{self, DiskSpace};
use runtime::machine::{self, DirectoryState};
use std::io;

const MIB: u64 = 1 << 20;

/// Host memory required per core. It limits the default number of cores.
const HOST_MEMORY_PER_CORE: u64 = 64 * MIB;
/// A shard's buffers are scaled in steps of 1/`FULL_SHARE` of their full size.
const FULL_SHARE: u64 = 16;
/// Host memory required per shard. It limits the default shard count of a new store.
const HOST_MEMORY_PER_SHARD: u64 = 116 * MIB;
/// The most shards that a new store gets by default if each commit is a durable write. Shards divide the messages in
/// flight, so more of them need more disk requests for the same messages.
pub const DURABLE_SHARDS_MAX: u8 = 4;
/// The full size of the consume queue pages that may wait while the disk fails.
const UNWRITTEN_PAGES_BYTES: usize = 16 << 20;

/// Minimum default segment size. It fits the largest frame, even if `maxMessageSize` is changed later.
const SEGMENT_MIN: u64 = 32 * MIB;
/// Number of segments that each shard should have disk space for, because retention deletes only whole segments and
/// never the active one.
const SEGMENTS_PER_SHARD: u64 = 16;
/// Like `SEGMENTS_PER_SHARD`, but for an explicitly configured segment size, where only the shard count can be
/// adjusted.
const EXPLICIT_SEGMENTS_PER_SHARD: u64 = 4;
/// The disk space of a shard's reserve file and first consume queue file.
const SHARD_DISK_BYTES: u64 = 44 * MIB;
/// Preallocation uses at most 1/`PREALLOCATED_FRACTION` of the volume.
const PREALLOCATED_FRACTION: u64 = 20;
/// The engine's smallest preallocation step.
const ALLOCATION_STEP_MIN: u64 = 8 * MIB;

/// Descriptors for the event loop, io_uring and listeners of one core.
const CORE_DESCRIPTORS: u64 = 12;
/// Descriptors for name server and controller connections, and for configuration and table files.
const PROCESS_DESCRIPTORS: u64 = 48;
/// Descriptors for the files that one shard has open for writing.
const SHARD_WRITE_DESCRIPTORS: u64 = 12;
/// Descriptors for the replication connections of one shard.
const SHARD_CLUSTER_DESCRIPTORS: u64 = 4;
/// Number of caches of files open for reading: one for the commitlog and one for each of the two indexes.
const READ_CACHES: u64 = 3;
const OPEN_FILES_MIN: u64 = 2;
const SHARD_DESCRIPTORS_MIN: u64 = SHARD_WRITE_DESCRIPTORS + SHARD_CLUSTER_DESCRIPTORS + READ_CACHES * OPEN_FILES_MIN;

/// The host's resources.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// Number of CPUs, limited by the affinity mask and the cgroup quota.
    pub cpus: usize,
    /// Memory in bytes, capped at the cgroup limit.
    pub memory: u64,
    /// The hard RLIMIT_NOFILE.
    pub open_files: u64,
    /// The volume of the commitlog, if it can be measured.
    pub volume: Option<DiskSpace>,
}

/// The parameters that are fixed when a store is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreShape {
    /// Number of shards.
    pub shards: u8,
    /// Segment size, in bytes.
    pub segment_size: u64,
}

/// How the broker allocates the resources of its host.
#[derive(Clone, Debug)]
pub struct ResourcePlan {
    /// Number of event loops.
    pub cores: usize,
    pub store: StoreOptions,
    /// Limits of each shard.
    pub limits: ResourceLimits,
    /// Descriptors that client connections cannot use.
    pub reserve: Reserve,
    pub memory: MemoryPlan,
    host: Host,
    /// Whether the store's shape is fixed, because the store already exists or replicates an existing store.
    is_fixed: bool,
}

impl Host {
    /// Measures this host.
    pub async fn detect(config: &BrokerConfig) -> Host {
        let mut spaces = Vec::new();
        for directory in config.commitlog_volumes() {
            let existing = match machine::directory_state(&directory) {
                DirectoryState::Missing(above) => above,
                _ => directory,
            };
            spaces.extend(file::disk_space(&existing).await.ok());
        }
        Host {
            cpus: machine::cpus(),
            memory: plan::memory(),
            open_files: machine::open_files_max(),
            volume: engine::emptiest(spaces),
        }
    }

    /// The memory budget for shards, which is a quarter of the memory.
    fn shard_memory(&self) -> u64 {
        self.memory / 4
    }

    /// The descriptor budget for shards, which is half of the descriptors. The rest is for cores and clients.
    fn shard_descriptors(&self) -> u64 {
        (self.open_files / 2).saturating_sub(PROCESS_DESCRIPTORS)
    }
}

impl StoreShape {
    /// Reads the shard count and segment size of the configured store. `None` if the store has not been created.
    ///
    /// # Errors
    /// `store.json` cannot be read or is corrupt.
    pub async fn read(config: &BrokerConfig) -> Result<Option<StoreShape>, Error> {
        let path = config.store_path_root_dir.join(STORE_JSON);
        let text = match file::read(&path).await {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            Err(cause) => return Err(Error::Read { path, cause }),
        };
        let description = engine::inspect::Description::decode(&text)
            .map_err(|reason| Error::InvalidStoreDescription { path, reason })?;
        Ok(Some(StoreShape {
            shards: description.shards.get(),
            segment_size: description.segment_size,
        }))
    }

    /// Whether `config` explicitly sets a different shard count or segment size.
    #[must_use]
    pub fn contradicts(self, config: &BrokerConfig) -> bool {
        (config.shards > 0 && config.shards != u16::from(self.shards))
            || explicit_segment_size(config).is_some_and(|size| size != self.segment_size)
    }

    fn choose(config: &BrokerConfig, host: &Host, cores: usize) -> StoreShape {
        // A volume that other data has nearly filled counts as a smaller one, so that two segments per shard still fit.
        let volume = host.volume.map_or(u64::MAX, |space| {
            space.total.min(space.available.saturating_mul(SEGMENTS_PER_SHARD / 2))
        });
        let explicit_size = explicit_segment_size(config);
        let shards = match u64::from(config.shards) {
            0 => {
                let by_memory = host.memory / HOST_MEMORY_PER_SHARD.max(2 * shard_memory(config, FULL_SHARE / 8));
                let by_descriptors = host.shard_descriptors() / SHARD_DESCRIPTORS_MIN;
                let by_disk = match explicit_size {
                    Some(size) => volume / (size * EXPLICIT_SEGMENTS_PER_SHARD),
                    None => volume / (SEGMENT_MIN * SEGMENTS_PER_SHARD),
                };
                let by_requests = match commits_durably(&plan::full_store_options(config, 1, 0)) {
                    true => DURABLE_SHARDS_MAX.into(),
                    false => u64::MAX,
                };
                let fitting = by_memory.min(by_descriptors).min(by_disk).min(by_requests);
                (cores as u64).min(fitting).max(1)
            }
            explicit => explicit,
        };
        let fitting = power_of_two_below(volume / (shards * SEGMENTS_PER_SHARD)).max(SEGMENT_MIN);
        StoreShape {
            shards: u8::try_from(shards).expect("shards and cores are at most 64"),
            segment_size: explicit_size.unwrap_or(fitting.min(config.mapped_file_size_commit_log)),
        }
    }
}

impl ResourcePlan {
    /// Creates the resource plan for `host`. `fixed` is the shape of the existing store, or of the master's store.
    #[must_use]
    pub fn new(config: &BrokerConfig, host: Host, fixed: Option<StoreShape>) -> ResourcePlan {
        let cores = cores(config, &host);
        let shape = fixed.unwrap_or_else(|| StoreShape::choose(config, &host, cores));
        let shards = u64::from(shape.shards);
        // Explicit caches may take another quarter before the other buffers shrink.
        let explicit = shards * (config.tail_cache_bytes + config.cold_cache_bytes) as u64;
        let room = host.shard_memory() + explicit.min(host.shard_memory());
        let fits = |share: &u64| shards * shard_memory(config, *share) <= room;
        let share = (1..=FULL_SHARE).rev().find(fits).unwrap_or(1);
        let (mut store, mut limits) = buffers(config, shape.shards, host.memory, share);
        store.segment_size = shape.segment_size;
        // A shard allocates up to two steps ahead.
        let step = host
            .volume
            .map_or(u64::MAX, |volume| volume.total / PREALLOCATED_FRACTION / shards / 2);
        limits.preallocation_bytes = Some(if step < shape.segment_size {
            power_of_two_below(step)
                .max(ALLOCATION_STEP_MIN)
                .min(shape.segment_size)
        } else {
            shape.segment_size
        });
        let fixed_descriptors = SHARD_WRITE_DESCRIPTORS + SHARD_CLUSTER_DESCRIPTORS;
        let open_files = (host.shard_descriptors() / shards).saturating_sub(fixed_descriptors) / READ_CACHES;
        let open_files = usize::try_from(open_files.max(OPEN_FILES_MIN)).unwrap_or(usize::MAX);
        limits.open_segments_max = limits.open_segments_max.min(open_files);
        limits.open_index_files_max = limits.open_index_files_max.min(open_files);
        let reading = (limits.open_segments_max + 2 * limits.open_index_files_max) as u64;
        let reserve = Reserve {
            internal: PROCESS_DESCRIPTORS + shards * (SHARD_WRITE_DESCRIPTORS + reading),
            cluster: shards * SHARD_CLUSTER_DESCRIPTORS,
        };
        let memory = MemoryPlan::new(config, host.memory, cores, (&store, &limits));
        limits.cache_headroom_bytes = memory.burst() as u64;
        limits.checkpoint_metadata_bytes = memory.checkpoints as u64 / shards;
        limits.key_backlog_bytes = limits.checkpoint_metadata_bytes;
        ResourcePlan {
            cores,
            store,
            limits,
            reserve,
            memory,
            host,
            is_fixed: fixed.is_some(),
        }
    }

    /// Reports insufficient resources. A finding prevents startup if changing a setting can resolve it, and is a
    /// warning otherwise.
    #[must_use]
    pub fn findings(&self, config: &BrokerConfig) -> Vec<Finding> {
        let findings = [
            self.memory_finding(config),
            self.descriptor_finding(config),
            self.disk_finding(),
        ];
        findings.into_iter().flatten().collect()
    }

    /// The resources that remain for an embedded proxy. The store's shape thus never depends on the proxy.
    #[must_use]
    pub fn remaining(&self) -> Host {
        Host {
            cpus: self.cores,
            memory: self.memory.proxy as u64,
            open_files: self.host.open_files.saturating_sub(self.descriptors()),
            volume: None,
        }
    }

    fn descriptors(&self) -> u64 {
        self.cores as u64 * CORE_DESCRIPTORS + self.reserve.internal + self.reserve.cluster
    }

    /// This is only a warning, because the broker works until its shards have grown.
    fn disk_finding(&self) -> Option<Finding> {
        let (shards, volume) = (self.shards(), self.host.volume?.total);
        let needed = shards * (SHARD_DISK_BYTES + self.store.segment_size);
        let fix = if self.is_fixed {
            "enlarge the volume"
        } else {
            "enlarge the volume, or lower shards or mappedFileSizeCommitLog"
        };
        (volume < needed).then(|| {
            let text = format_args!(
                "under full load {shards} shards need {} MiB that retention cannot delete, but the volume has {} MiB; fix: {fix}",
                mib(needed),
                mib(volume)
            );
            Finding::new(Severity::Warning, text)
        })
    }

    fn memory_finding(&self, config: &BrokerConfig) -> Option<Finding> {
        let (shards, each) = (self.shards(), memory_of(&self.store, &self.limits));
        let needed = (self.memory.process + self.memory.store) as u64;
        let base = needed - shards * each;
        if needed <= self.host.memory {
            let problem = format!("the broker needs {}", self.memory);
            let fix = "raise the memory limit, or use fewer cores, fewer shards or smaller caches";
            return (self.memory.total() > self.memory.limit).then(|| misfit(config, None, &problem, fix));
        }
        let problem = format!(
            "{shards} shards of {} MiB and {} cores need {} MiB of memory, but the limit is {} MiB",
            mib(each),
            self.cores,
            mib(needed),
            mib(self.host.memory)
        );
        let (tail, cold) = (config.tail_cache_bytes as u64, config.cold_cache_bytes as u64);
        let caches_decide = tail + cold > 0 && needed - shards * (tail + cold) <= self.host.memory;
        let key = match caches_decide {
            true if tail >= cold => Some("tailCacheBytes"),
            true => Some("coldCacheBytes"),
            false => self.explicit_count(config, base > self.host.memory),
        };
        Some(misfit(config, key, &problem, "raise the memory limit"))
    }

    fn descriptor_finding(&self, config: &BrokerConfig) -> Option<Finding> {
        let (shards, cores) = (self.shards(), self.cores as u64 * CORE_DESCRIPTORS);
        let needed = self.descriptors();
        if needed < self.host.open_files {
            return None;
        }
        let problem = format!(
            "{shards} shards and {} cores need {needed} file descriptors before any client, but RLIMIT_NOFILE is {}",
            self.cores, self.host.open_files
        );
        let key = self.explicit_count(config, cores + PROCESS_DESCRIPTORS >= self.host.open_files);
        Some(misfit(config, key, &problem, "raise LimitNOFILE or ulimit -Hn"))
    }

    /// Returns the explicitly set key that causes a resource shortage. `cores_decide` means that the cores alone exceed
    /// the resource, even without shards.
    fn explicit_count(&self, config: &BrokerConfig, cores_decide: bool) -> Option<&'static str> {
        if !self.is_fixed && config.shards > 1 && !cores_decide {
            return Some("shards");
        }
        (config.cores > 1 && (cores_decide || !self.is_fixed)).then_some("cores")
    }

    /// Formats the plan for the log and for `--check`.
    #[must_use]
    pub fn lines(&self) -> [String; 4] {
        let (shards, host) = (self.shards(), &self.host);
        let each = memory_of(&self.store, &self.limits);
        let growth = if self.store.tail_cache_grows {
            "; caches may grow into unused memory"
        } else {
            ""
        };
        let segment = self.store.segment_size;
        // The engine allocates up to eight small segments ahead.
        let whole_segments = segment + (16_u64 << 20).clamp(segment, 8 * segment);
        let preallocated = shards * self.limits.preallocation_bytes.map_or(whole_segments, |step| 2 * step);
        let volume = host.volume.map_or_else(
            || "volume of unknown size".to_owned(),
            |space| format!("{} MiB volume, {} MiB free", mib(space.total), mib(space.available)),
        );
        let reserved = host.open_files - self.reserve.ceiling(host.open_files, Peers::Clients);
        [
            format!(
                "resource plan: {} cores on {} CPUs, {shards} shards ({}){}",
                self.cores,
                host.cpus,
                if self.is_fixed {
                    "fixed by the store"
                } else {
                    "new store"
                },
                self.shard_advice()
            ),
            format!(
                "memory: at most {} MiB for messages ({shards} shards of {} MiB); {}{growth}",
                shards * mib(each),
                mib(each),
                self.memory
            ),
            format!(
                "disk: segments of {} MiB, at most {} MiB preallocated; {volume}",
                mib(segment),
                mib(preallocated)
            ),
            format!(
                "descriptors: {reserved} of {} reserved for the store, replication and controllers; \
                 {} open segments per shard",
                host.open_files, self.limits.open_segments_max
            ),
        ]
    }

    fn shard_advice(&self) -> &'static str {
        let has_spare_cores = self.cores > usize::from(self.store.shards);
        if commits_durably(&self.store) && self.store.shards == DURABLE_SHARDS_MAX && has_spare_cores {
            "; more shards need more disk requests, and help only above about 200,000 messages per second on a local SSD"
        } else {
            ""
        }
    }

    fn shards(&self) -> u64 {
        u64::from(self.store.shards)
    }
}

fn misfit(config: &BrokerConfig, key: Option<&str>, problem: &str, fix: &str) -> Finding {
    match key {
        Some(key) => Finding::about(
            &config.settings,
            Severity::Stop,
            key,
            format_args!("does not fit: {problem}"),
            format_args!("lower or remove {key}, or {fix}"),
        ),
        None => Finding::new(Severity::Warning, format_args!("under full load {problem}; fix: {fix}")),
    }
}

fn commits_durably(store: &StoreOptions) -> bool {
    store.flush == FlushMode::Sync || store.write_path.is_direct(store.flush)
}

fn explicit_segment_size(config: &BrokerConfig) -> Option<u64> {
    config
        .is_set("mappedFileSizeCommitLog")
        .then_some(config.mapped_file_size_commit_log)
}

fn cores(config: &BrokerConfig, host: &Host) -> usize {
    let wanted = plan::cores(config, host.cpus);
    if config.cores > 0 {
        return wanted;
    }
    let fitting = (host.memory / HOST_MEMORY_PER_CORE).min(host.open_files / 4 / CORE_DESCRIPTORS);
    wanted.min(usize::try_from(fitting).unwrap_or(usize::MAX)).max(1)
}

/// Returns a shard's options with every default buffer scaled to `share`/`FULL_SHARE` of its full size.
fn buffers(config: &BrokerConfig, shards: u8, memory: u64, share: u64) -> (StoreOptions, ResourceLimits) {
    let scale = |size: &mut usize| *size = usize::try_from(*size as u64 / FULL_SHARE * share).unwrap_or(*size);
    let (mut store, mut limits) = (
        plan::full_store_options(config, shards, memory),
        ResourceLimits::default(),
    );
    if config.tail_cache_bytes == 0 {
        scale(&mut store.tail_cache_bytes);
    }
    if config.cold_cache_bytes == 0 {
        scale(&mut store.cold_cache_bytes);
    }
    scale(&mut store.queue_cache_bytes);
    // The write buffer shrinks later than the caches, because sends fail when it is full.
    let full_buffer = store.staged_bytes_max;
    scale(&mut store.staged_bytes_max);
    if share > 1 {
        store.staged_bytes_max = full_buffer.min(2 * store.staged_bytes_max);
    }
    scale(&mut limits.key_cache_bytes);
    scale(&mut limits.key_table_entries);
    limits.unwritten_pages_max = UNWRITTEN_PAGES_BYTES;
    scale(&mut limits.unwritten_pages_max);
    (store, limits)
}

fn shard_memory(config: &BrokerConfig, share: u64) -> u64 {
    let (store, limits) = buffers(config, 1, 0, share);
    memory_of(&store, &limits)
}

fn memory_of(store: &StoreOptions, limits: &ResourceLimits) -> u64 {
    shard_bytes(store, limits) as u64
}

fn power_of_two_below(number: u64) -> u64 {
    number.checked_ilog2().map_or(0, |exponent| 1 << exponent)
}

fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(MIB)
}

#[cfg(test)]
mod tests;
