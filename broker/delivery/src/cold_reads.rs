//! Accounting and throttling of cold reads per consumer group, so that a consumer of old messages cannot monopolize the
//! disk.
//!
//! Each core counts its own reads. The reads of a group with a limit are counted on one core, chosen by the group's
//! name, so that one limit covers its queues on all cores. Core 0 counts the reads of all groups together, for
//! globalColdReadThreshold.
//!
//! A group over its limit has its next read delayed until its average rate is within the limit. Apache RocketMQ rejects
//! such pulls with `SYSTEM_BUSY` instead.

use protocol::model::java_hash;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use shard::context::{Context, PerCore};
use shard::map::CONTROL_CORE;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The rate limit period. As in RocketMQ, limits are expressed in bytes per period.
const PERIOD: Duration = Duration::from_secs(5);
/// The longest delay of a pull, regardless of the limit. Clients time out after 30 seconds.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A group's entry is removed after this long without a cold read.
const IDLE_EXPIRY: Duration = Duration::from_secs(60);

/// The cold read counters of one core.
#[derive(Debug)]
pub struct ColdReads {
    context: Rc<Context>,
    pub usage: Usage,
    /// The earliest time at which the global limit allows the next cold read. Used only on core 0.
    next_of_all: Cell<Option<Instant>>,
}

impl ColdReads {
    pub(crate) fn new(context: Rc<Context>) -> Rc<ColdReads> {
        Rc::new(ColdReads {
            context,
            usage: Usage::default(),
            next_of_all: Cell::new(None),
        })
        .register()
    }

    /// Waits until a group may read from the disk.
    pub async fn throttle(&self, consumer_group: &str) {
        if self.cold_read_limit(consumer_group).is_none() {
            return;
        }
        let group = consumer_group.to_owned();
        let counted = self.call(self.accounting_core(consumer_group), |reads| async move {
            reads.usage.wait(&group, Instant::now())
        });
        let mut wait = counted.await.unwrap_or_default();
        if self.global_limit().is_some() {
            let next = self.call(CONTROL_CORE, |reads| async move { reads.next_of_all.get() });
            if let Some(next) = next.await.flatten() {
                wait = wait.max(next - Instant::now());
            }
        }
        if !wait.is_zero() {
            runtime::mark!("a cold read waited for its turn");
            runtime::sleep(wait).await;
        }
    }

    /// Counts bytes that a group has read from the disk.
    pub fn note_cold_read(&self, consumer_group: &Arc<str>, bytes: usize) {
        if bytes == 0 {
            return;
        }
        if let Some(limit) = self.global_limit() {
            self.run_on(CONTROL_CORE, move |reads| {
                let now = Instant::now();
                let next = reads.next_of_all.get().unwrap_or(now).max(now) + cost(bytes as u64, limit);
                reads.next_of_all.set(Some(next.min(now + WAIT_MAX)));
            });
        }
        let limit = self.cold_read_limit(consumer_group);
        if limit.is_none() {
            return self.usage.note(consumer_group, bytes as u64, None, Instant::now());
        }
        let group = Arc::clone(consumer_group);
        self.run_on(self.accounting_core(consumer_group), move |reads| {
            reads.usage.note(&group, bytes as u64, limit, Instant::now());
        });
    }

    /// A group's limit in bytes per [`PERIOD`].
    fn cold_read_limit(&self, consumer_group: &str) -> Option<u64> {
        let config = &self.context.settings().config;
        let own = self.context.tables.borrow().cold_read_limit(consumer_group);
        let shared = match config.cold_ctr_strategy_enable {
            true => config.global_cold_read_threshold,
            false => config.cg_cold_read_threshold,
        };
        let all = || u64::try_from(shared).unwrap_or(1);
        own.or_else(|| config.cold_data_flow_control_enable.then(all))
    }

    /// The limit of all groups together, in bytes per [`PERIOD`].
    fn global_limit(&self) -> Option<u64> {
        let config = &self.context.settings().config;
        let limit = u64::try_from(config.global_cold_read_threshold).unwrap_or(1);
        config.cold_data_flow_control_enable.then_some(limit)
    }

    fn accounting_core(&self, consumer_group: &str) -> usize {
        let hash = java_hash(consumer_group).unsigned_abs();
        usize::try_from(hash).unwrap_or(0) % self.context.map.cores()
    }
}

/// The time budget that reading `bytes` consumes, given a limit in bytes per [`PERIOD`].
fn cost(bytes: u64, limit: u64) -> Duration {
    let micros = PERIOD.as_micros().saturating_mul(u128::from(bytes)) / u128::from(limit.max(1));
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX)).min(WAIT_MAX)
}

impl PerCore for ColdReads {
    fn context(&self) -> &Context {
        &self.context
    }
}

/// The cold read counters of one group.
#[derive(Clone, Copy, Debug)]
pub struct GroupReads {
    /// Bytes read in the current period.
    pub bytes: u64,
    /// The time of the first read, in milliseconds since 1970.
    pub first_ms: i64,
    /// The time of the last read.
    pub last_ms: i64,
    period_began: Instant,
    /// The earliest time of the next read.
    next: Instant,
}

/// The cold reads of each consumer group.
#[derive(Debug)]
pub struct Usage {
    groups: RefCell<HashMap<Arc<str>, GroupReads>>,
    /// When idle groups are next removed. Doing it for every read would scan all groups each time.
    next_sweep: Cell<Option<Instant>>,
}

impl Default for Usage {
    fn default() -> Usage {
        Usage {
            groups: RefCell::new(hash_map()),
            next_sweep: Cell::new(None),
        }
    }
}

impl Usage {
    /// How long a group must wait before its next cold read.
    fn wait(&self, consumer_group: &str, now: Instant) -> Duration {
        let groups = self.groups.borrow();
        let next = groups.get(consumer_group).map_or(now, |group| group.next);
        (next - now).min(WAIT_MAX)
    }

    /// Counts a cold read. `limit` is the group's limit in bytes per [`PERIOD`].
    fn note(&self, consumer_group: &Arc<str>, bytes: u64, limit: Option<u64>, now: Instant) {
        let mut groups = self.groups.borrow_mut();
        let now_ms = runtime::wall_clock_ms();
        if self.next_sweep.get().is_none_or(|due| due <= now) {
            self.next_sweep.set(Some(now + PERIOD));
            groups.retain(|_name, group| now - group.period_began < IDLE_EXPIRY + PERIOD);
            metadata::split_map::trim(&mut groups);
        }
        let group = groups.entry(Arc::clone(consumer_group)).or_insert(GroupReads {
            bytes: 0,
            first_ms: now_ms,
            last_ms: now_ms,
            period_began: now,
            next: now,
        });
        if now - group.period_began >= PERIOD {
            (group.bytes, group.period_began) = (0, now);
        }
        group.bytes += bytes;
        group.last_ms = now_ms;
        if let Some(limit) = limit {
            group.next = group.next.max(now) + cost(bytes, limit);
        }
    }

    /// The groups with recent cold reads.
    #[must_use]
    pub fn groups(&self) -> Vec<(Arc<str>, GroupReads)> {
        let groups = self.groups.borrow();
        groups.iter().map(|(name, group)| (Arc::clone(name), *group)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_over_its_limit_waits_until_its_rate_is_within_it() {
        let reads = Usage::default();
        let (slow, free): (Arc<str>, Arc<str>) = ("slow".into(), "free".into());
        let now = Instant::now();
        reads.note(&slow, 1_000, Some(10_000), now);
        reads.note(&free, 1_000_000, None, now);
        assert_eq!(reads.wait("slow", now), Duration::from_millis(500));
        assert_eq!(reads.wait("slow", now + Duration::from_millis(500)), Duration::ZERO);
        assert_eq!(reads.wait("free", now), Duration::ZERO);
        reads.note(&slow, 1 << 40, Some(1), now);
        assert_eq!(reads.wait("slow", now), WAIT_MAX);
    }

    #[test]
    fn an_idle_group_is_removed() {
        let reads = Usage::default();
        let now = Instant::now();
        reads.note(&"a".into(), 5, None, now);
        reads.note(&"b".into(), 5, None, now + IDLE_EXPIRY + PERIOD);
        let names: Vec<_> = reads.groups().into_iter().map(|(name, _group)| name).collect();
        assert_eq!(names, ["b".into()]);
    }
}
