//! A churn soak: topics, groups, connections, pops, timers and transactions are created and deleted on a master with a
//! slave.
//!
//! Every round removes all that it created, so tables, metric series, files, descriptors and memory must level off on
//! both brokers. The test runs for a minute; `RINGMQ_TEST_MINUTES` (`cargo xtask soak`) makes it run for that long.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

mod churn;
mod usage;

use std::path::Path;
use std::time::{Duration, Instant};
use tests::disks::Tmpfs;
use tests::harness::{Config, PortBlock, Process, minutes};
use tests::load::run_on_loop;
use usage::Usage;

const SAMPLES: u32 = 30;
/// Sessions that run at the same time in one round.
const SESSIONS: u64 = 4;
/// Each shard keeps a reserve of 28 MiB and up to two consume queue files of 16 MiB.
const DISK_SIZE: usize = 384 << 20;
/// With the defaults, the workload fills the space between forced cleaning and a full disk before the next retention
/// pass.
const RETENTION: &str = "cleanResourceInterval=500\ndiskMaxUsedSpaceRatio=60\ndiskSpaceCleanForciblyRatio=70\n";
/// Enough to fill the disks, so that a long run samples the steady state however fast the machine is.
const WARM_UP_ROUNDS: u64 = 400;
/// Enough to fill the caches, for a short run.
const SHORT_WARM_UP_ROUNDS: u64 = 30;
/// With more than 100 sessions between the samples that are compared, even a short run finds one leaked file or
/// descriptor per session, or a leak of its messages.
const ROUNDS_PER_SAMPLE: u64 = 3;
const MIB: u64 = 1 << 20;

struct Broker {
    process: Process,
    ports: PortBlock,
    /// Small, so that forced cleaning deletes segments throughout the run. Dropped after the process.
    disk: Tmpfs,
}

impl Broker {
    fn start(dir: &Path, role: &str, id: u8, namesrv: &str) -> Broker {
        let (ports, disk) = (PortBlock::free(), Tmpfs::mount(DISK_SIZE));
        let config = Config::broker("soak", ports, &disk.path().join("store"))
            .role(role, id)
            .set("namesrvAddr", namesrv)
            .http_port(ports.grpc)
            .lines("cores=2\ntransactionCheckInterval=2000\nmaxMessageSize=65536")
            .lines("mappedFileSizeCommitLog=1048576\ntailCacheBytes=8388608")
            .lines(RETENTION);
        let process = config.write(dir, role).boot();
        Broker { process, ports, disk }
    }
}

#[test]
fn resource_use_levels_off_under_churn() {
    let length = Duration::from_secs(60 * minutes().unwrap_or(0));
    let dir = tempfile::tempdir().unwrap();
    let ports = PortBlock::free();
    let _namesrv = Config::name_server(ports).write(dir.path(), "namesrv").boot();
    let namesrv = ports.namesrv_address();
    let brokers = [("SYNC_MASTER", 0), ("SLAVE", 1)].map(|(role, id)| Broker::start(dir.path(), role, id, &namesrv));
    let cluster = churn::Cluster {
        namesrv,
        master: brokers[0].ports.broker_address(),
        long_delay: (length / 10).max(Duration::from_secs(1)),
    };
    let samples = run_on_loop(async {
        cluster.await_slave().await;
        let mut rounds = 0;
        let warm_up = if length.is_zero() {
            SHORT_WARM_UP_ROUNDS
        } else {
            WARM_UP_ROUNDS
        };
        while rounds < warm_up {
            cluster.round(rounds * SESSIONS..(rounds + 1) * SESSIONS).await;
            rounds += 1;
        }
        for broker in &brokers {
            churn::await_abandoned_transaction(&broker.ports.broker_address()).await;
        }
        let (begin, mut samples) = (Instant::now(), Vec::new());
        for sample in 1..=SAMPLES {
            while rounds < warm_up + u64::from(sample) * ROUNDS_PER_SAMPLE
                || begin.elapsed() < length * sample / SAMPLES
            {
                cluster.round(rounds * SESSIONS..(rounds + 1) * SESSIONS).await;
                rounds += 1;
            }
            let (master, slave) = (Usage::of(&brokers[0]).await, Usage::of(&brokers[1]).await);
            let (seconds, sessions) = (begin.elapsed().as_secs(), rounds * SESSIONS);
            println!("{seconds:5} s, {sessions:6} sessions; master: {master}; slave: {slave}");
            samples.push([master, slave]);
        }
        cluster.await_long_timers(rounds * SESSIONS).await;
        samples
    });
    assert_levels_off(&samples, !length.is_zero());
}

/// The least value in the last third of the run is compared with the greatest in the first third, so that a sample
/// taken just before a periodic cleanup does not count as growth.
fn assert_levels_off(samples: &[[Usage; 2]], long: bool) {
    let (early, late) = (&samples[..samples.len() / 3], &samples[2 * samples.len() / 3..]);
    for (broker, name) in ["master", "slave"].into_iter().enumerate() {
        let check = |what: &str, value: fn(&Usage) -> u64, allowed: fn(u64) -> u64| {
            let before = early.iter().map(|sample| value(&sample[broker])).max().unwrap();
            let after = late.iter().map(|sample| value(&sample[broker])).min().unwrap();
            assert!(after <= allowed(before), "{name}: {what} grew from {before} to {after}");
        };
        check("topics", |usage| usage.topics, |before| before);
        check("groups", |usage| usage.groups, |before| before);
        check("metric series", |usage| usage.series, |before| before + before / 20);
        check("memory", |usage| usage.memory, |before| before + before / 10 + 4 * MIB);
        check(
            "other descriptors",
            |usage| usage.other_descriptors,
            |before| before + 16,
        );
        check("other files", |usage| usage.other_files, |before| before + 16);
        // Only a long run fills the disks.
        if long {
            check("descriptors", |usage| usage.descriptors, |before| before + 16);
            check("files", |usage| usage.files, |before| before + before / 4);
        }
    }
    if long {
        let peak = |broker: usize| late.iter().map(|sample| sample[broker].memory).max().unwrap();
        let (master, slave) = (peak(0), peak(1));
        assert!(
            slave * 10 <= master * 13,
            "the slave uses {slave} bytes, the master {master}"
        );
    }
}
