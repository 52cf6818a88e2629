//! A master and its slave on this machine, either RingMQ's or Apache's.

use crate::segments_in;
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{Config, PortBlock, Process, Programs, apache_jars, binary};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "replication";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Ours,
    Apache,
}

/// Both roles have a slave; only `SyncMaster` waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    AsyncMaster,
    SyncMaster,
}

pub(crate) struct Pair {
    kind: Kind,
    dir: PathBuf,
    /// One block for the name server and the master, and one for the slave.
    ports: [PortBlock; 2],
    role: Role,
    slave: Option<Process>,
    master: Process,
    /// Dropped last.
    _namesrv: Process,
}

/// The results of one mqbench run.
pub(crate) struct LoadResult {
    rate: f64,
    p50: f64,
    p99: f64,
    p999: f64,
    cpu: f64,
}

impl fmt::Display for LoadResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.0} msg/s, p50 {:.3} p99 {:.2} p99.9 {:.2} ms, master {:.2} CPU s/M",
            self.rate, self.p50, self.p99, self.p999, self.cpu
        )
    }
}

impl Pair {
    /// Starts the name server and the master.
    pub(crate) fn start(kind: Kind, role: Role, dir: &Path) -> Pair {
        let ports = [PortBlock::free(), PortBlock::free()];
        let namesrv = Config::name_server(ports[0]).write(dir, "namesrv");
        let namesrv = namesrv.using(&programs(kind)).boot();
        let master = broker(kind, role, 0, dir, &ports);
        Pair {
            kind,
            dir: dir.to_owned(),
            ports,
            role,
            slave: None,
            master,
            _namesrv: namesrv,
        }
    }

    pub(crate) fn start_slave(&mut self) {
        self.slave = Some(broker(self.kind, self.role, 1, &self.dir, &self.ports));
    }

    pub(crate) fn namesrv(&self) -> String {
        self.ports[0].namesrv_address()
    }

    pub(crate) fn master_address(&self) -> String {
        self.ports[0].broker_address()
    }

    pub(crate) fn master_pid(&self) -> u32 {
        self.master.pid()
    }

    pub(crate) fn slave_pid(&self) -> u32 {
        self.slave.as_ref().expect("the slave runs").pid()
    }

    /// The size of the master's log in bytes.
    pub(crate) fn end(&self) -> u64 {
        self.ha_status("/masterCommitLogMaxOffset").unwrap_or(0)
    }

    /// The position that the slave has acknowledged; 0 before it connects.
    pub(crate) fn acknowledged_by_slave(&self) -> u64 {
        self.ha_status("/haConnectionInfo/0/slaveAckOffset").unwrap_or(0)
    }

    /// Waits until the slave has caught up.
    pub(crate) fn await_slave(&mut self) {
        let until = Instant::now() + LIMIT;
        self.load(&["--connections", "1", "--duration", "1", "--size", "1024"]);
        while self.ha_status("/haConnectionInfo/0/diff") != Some(0) {
            assert!(Instant::now() < until, "the slave did not catch up");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn ha_status(&self, pointer: &str) -> Option<u64> {
        let mut command = Command::new(binary("mqadmin"));
        command
            .args(["haStatus", "-o", "json", "-n", &self.ports[0].namesrv_address()])
            .args(["-b", &self.ports[0].broker_address()]);
        let done = command.output().expect("mqadmin runs");
        let status: Value = serde_json::from_slice(&done.stdout).ok()?;
        let master = status.as_object()?.values().next()?;
        master.pointer(pointer)?.as_u64()
    }

    /// Runs mqbench against the master.
    pub(crate) fn load(&self, arguments: &[&str]) -> LoadResult {
        let file = tempfile::NamedTempFile::new().expect("a temporary file can be created");
        let mut command = Command::new(binary("mqbench"));
        command
            .args(["produce", "--topic", TOPIC, "--queues", "8"])
            .args(["--namesrv", &self.ports[0].namesrv_address()])
            .args(["--pid", &self.master.pid().to_string()])
            .args(arguments)
            .arg("--json")
            .arg(file.path());
        // The broker may be ready before it has registered with the name server.
        let until = Instant::now() + LIMIT;
        loop {
            let done = command.output().expect("mqbench runs");
            // With exit code 3, the report lists the errors.
            if matches!(done.status.code(), Some(0 | 3)) {
                break;
            }
            let printed = String::from_utf8_lossy(&done.stderr).into_owned();
            assert!(
                printed.contains("no master") && Instant::now() < until,
                "mqbench: {printed}"
            );
            std::thread::sleep(Duration::from_millis(200));
        }
        let result = std::fs::read(file.path()).expect("mqbench wrote its JSON");
        let result: Value = serde_json::from_slice(&result).expect("mqbench writes JSON");
        let number = |pointer| result.pointer(pointer).and_then(Value::as_f64).unwrap_or(f64::NAN);
        LoadResult {
            rate: number("/messages_per_second"),
            p50: number("/latency_ms/p50"),
            p99: number("/latency_ms/p99"),
            p999: number("/latency_ms/p99.9"),
            cpu: number("/server_cpu_seconds_per_million"),
        }
    }

    /// The master's full segments, with their sizes.
    pub(crate) fn master_segments(&self) -> Vec<(PathBuf, u64)> {
        let store = self.dir.join("store-0");
        let shards = segments_in(&store)
            .into_iter()
            .filter(|path| path.join("commitlog").is_dir());
        let files = shards.flat_map(|shard| {
            let mut files = segments_in(&shard.join("commitlog"));
            // The last segment is preallocated and only partly written.
            files.pop();
            files
        });
        files
            .map(|path| {
                let size = path.metadata().expect("the segment exists").len();
                (path, size)
            })
            .collect()
    }
}

fn broker(kind: Kind, role: Role, id: u32, dir: &Path, ports: &[PortBlock; 2]) -> Process {
    let role = match (id, role) {
        (0, Role::AsyncMaster) => "ASYNC_MASTER",
        (0, Role::SyncMaster) => "SYNC_MASTER",
        _ => "SLAVE",
    };
    let own = ports[id as usize];
    let store = dir.join(format!("store-{id}"));
    // Without `inSyncReplicas=2`, Apache's SYNC_MASTER does not wait for a slave.
    let mut config = Config::broker("broker-a", own, &store)
        .unset("bindAddress")
        .role(role, id)
        .set("haListenPort", own.broker + 1)
        .lines("brokerClusterName=DefaultCluster\nflushDiskType=ASYNC_FLUSH\ninSyncReplicas=2");
    if kind == Kind::Apache {
        config = config.path("storePathCommitLog", store.join("commitlog"));
    }
    let server = config.write(dir, &format!("broker-{id}")).using(&programs(kind));
    server.option("-n", &ports[0].namesrv_address()).boot()
}

fn programs(kind: Kind) -> Programs {
    match kind {
        Kind::Ours => Programs::Current,
        Kind::Apache => Programs::Apache(apache_jars()),
    }
}
