//! A live migration from Apache RocketMQ 5.5.1 while clients keep sending and consuming.

use super::brokers::launch_apache;
use super::driver::built;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tests::harness::{
    Client, Config, JavaLoad, PortBlock, Process, Programs, apache_jars, assert_nothing_lost, counter,
};

const LIMIT: Duration = Duration::from_secs(120);
/// Messages acknowledged in each phase: before the slave starts, while it replicates, and after it has taken over.
const ACKS: u64 = 1000;

/// An Apache name server and master, and ports for a RingMQ broker with the same name.
struct Machines {
    ports: PortBlock,
    own: PortBlock,
    /// Stopped on drop.
    _namesrv: Process,
    dir: tempfile::TempDir,
}

impl Machines {
    fn start() -> Machines {
        let jars = apache_jars();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (ports, own) = (PortBlock::free(), PortBlock::free());
        let namesrv = Config::name_server(ports).write(dir.path(), "namesrv");
        let namesrv = namesrv.using(&Programs::Apache(jars)).boot_within(LIMIT);
        Machines {
            dir,
            ports,
            own,
            _namesrv: namesrv,
        }
    }

    fn namesrv(&self) -> String {
        self.ports.namesrv_address()
    }

    fn store(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn config(&self, name: &str, ports: PortBlock) -> Config {
        Config::broker("broker-a", ports, &self.store(name))
            .set("haListenPort", ports.broker + 1)
            .lines("brokerClusterName=DefaultCluster\nflushDiskType=ASYNC_FLUSH")
    }

    /// Apache's master on the store of this name.
    fn apache_master(&self, name: &str) -> Process {
        // Small files make replication cross file boundaries.
        let config = self
            .config(name, self.ports)
            .role("ASYNC_MASTER", 0)
            .name_servers(&[self.ports])
            .path("storePathCommitLog", self.store(name).join("commitlog"))
            .lines("mappedFileSizeCommitLog=1048576");
        launch_apache(&built(), &[config.write(self.dir.path(), name).file])
    }

    fn ours(&self, role: &str, broker_id: u32) -> Process {
        self.config("ours", self.own)
            .role(role, broker_id)
            .lines("mappedFileSizeCommitLog=16777216\nshards=2")
            .write(self.dir.path(), role)
            .option("-n", &self.namesrv())
            .boot()
    }
}

#[test]
#[ignore = "long: runs Apache's servers"]
fn a_broker_replaces_an_apache_master_under_load_without_loss() {
    let machines = Machines::start();
    let apache = machines.apache_master("apache");
    let mut load = JavaLoad::start(&machines.namesrv(), "it_migration");
    // An application with retrying producers and a push consumer, unaware of the migration.
    let mut application =
        Client::scene("it_application").start_with(&["--namesrv", &machines.namesrv(), "--gap", "20"]);
    application.await_line("start of the senders", LIMIT, |line| line == "STARTED");
    load.await_more(ACKS);
    let mut slave = machines.ours("SLAVE", 1);
    slave.await_line("the slave to catch up", LIMIT, |line| {
        line.contains("caught up with the Apache master's log")
    });
    load.await_more(ACKS);
    // After a kill, replication resumes at the same position.
    slave.kill();
    load.await_more(ACKS);
    let mut slave = machines.ours("SLAVE", 1);
    slave.await_line("the slave to catch up", LIMIT, |line| {
        line.contains("caught up with the Apache master's log")
    });
    load.await_more(ACKS);
    let stopping = Instant::now();
    let (_status, _lines) = apache.stop(LIMIT);
    let stopped = Instant::now();
    slave.await_line("the slave to detect the master's exit", LIMIT, |line| {
        line.contains("failed to replicate from the Apache master")
    });
    slave.stop_cleanly(LIMIT);
    let master = machines.ours("ASYNC_MASTER", 0);
    let ready = Instant::now();
    load.await_more(ACKS);
    let taken = Instant::now();
    let result = load.result();
    println!(
        "Apache stopped in {:?}, ours was master {:?} later, {ACKS} more acknowledged {:?} after that: {result}",
        stopped - stopping,
        ready - stopped,
        taken - ready,
    );
    assert_nothing_lost(&result, 5 * ACKS, 0);
    application.write_line("stop");
    let line = application.await_line("RESULT", LIMIT, |line| line.starts_with("RESULT "));
    println!("the application: {line}");
    assert!(
        counter(&line, "acknowledged") > 0 && counter(&line, "missing") == 0,
        "{line}"
    );
    assert_eq!(counter(&line, "back"), 0, "offsets moved backward: {line}");
    drop(master);
}
