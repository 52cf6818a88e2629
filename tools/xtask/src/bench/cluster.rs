//! A name server and its brokers on loopback, from RingMQ or Apache RocketMQ, and `mqbench` runs against them.

use super::programs::{self, Programs};
use super::sandbox::Sandbox;
use super::{Broker, Options};
use serde_json::Value;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const START_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The ports of one cluster. A broker also listens two ports below its own, and one above.
const PORTS: u16 = 10;
const NAMESRV_HEAP_MIB: u32 = 256;
/// The garbage collector settings of Apache's start script.
const JVM_FLAGS: &str = "-XX:+UseG1GC -XX:G1HeapRegionSize=16m -XX:G1ReservePercent=25 \
    -XX:InitiatingHeapOccupancyPercent=30 -XX:SoftRefLRUPolicyMSPerMB=0 -XX:+AlwaysPreTouch -XX:MaxDirectMemorySize=4g";
/// RingMQ's defaults. With Apache's defaults, a pull returns at most 32 messages and 256 KiB.
const PULL_LIMITS: &str = "maxTransferBytesOnMessageInMemory=1048576\nmaxTransferCountOnMessageInMemory=1024\n\
    maxTransferBytesOnMessageInDisk=1048576\nmaxTransferCountOnMessageInDisk=1024\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    AsyncFlush,
    SyncFlush,
    /// A `SYNC_MASTER` and its slave, both with `ASYNC_FLUSH`.
    ReplicatedPair,
}

pub(super) struct Cluster<'a> {
    pub(super) broker: Broker,
    programs: &'a Programs,
    sandbox: Sandbox,
    first_port: u16,
    broker_pids: Vec<String>,
    /// The directory for reports, and the prefix of their names.
    reports: Option<(&'a Path, &'a str)>,
}

impl<'a> Cluster<'a> {
    /// Starts the servers and waits until they accept a message.
    pub(super) fn start(
        options: &'a Options,
        programs: &'a Programs,
        broker: Broker,
        topology: Topology,
        name: &'a str,
    ) -> Result<Cluster<'a>, String> {
        let mut cluster = Cluster {
            broker,
            programs,
            sandbox: create_sandbox(options)?,
            first_port: free_ports(options.first_port)?,
            broker_pids: Vec::new(),
            reports: options.reports.as_deref().map(|directory| (directory, name)),
        };
        cluster.start_server("mqnamesrv", "namesrv", &cluster.namesrv_config(), NAMESRV_HEAP_MIB)?;
        let count = if topology == Topology::ReplicatedPair { 2 } else { 1 };
        for id in 0..count {
            let (config, heap_mib) = (cluster.broker_config(topology, id), options.jvm_heap / u32::from(count));
            let pid = cluster.start_server("mqbroker", &format!("broker-{id}"), &config, heap_mib)?;
            cluster.broker_pids.push(pid.to_string());
        }
        cluster.await_first_message()?;
        Ok(cluster)
    }

    /// Runs `mqbench` with these arguments and returns its report.
    pub(super) fn mqbench(&self, arguments: &str) -> Result<Value, String> {
        let mut command = self.ringmq_command("mqbench");
        command.args(arguments.split_whitespace()).args(["--output", "json"]);
        command.args(["--namesrv", &self.namesrv(), "--pid", &self.broker_pids.join(",")]);
        let output = self.sandbox.output(&mut command);
        let output = output.map_err(|error| format!("cannot run mqbench: {error}"))?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            return Err(format!(
                "mqbench {arguments} failed with {}: {}",
                output.status,
                message.trim()
            ));
        }
        serde_json::from_slice(&output.stdout).map_err(|error| format!("mqbench {arguments} printed no JSON: {error}"))
    }

    /// Saves a report, if `--reports` was given.
    pub(super) fn keep(&self, kind: &str, report: &Value) -> Result<(), String> {
        let Some((directory, name)) = self.reports else {
            return Ok(());
        };
        let path = directory.join(format!("{name}-{kind}.json"));
        let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, format!("{report:#}\n")));
        written.map_err(|error| format!("cannot write {}: {error}; correct --reports", path.display()))
    }

    fn namesrv(&self) -> String {
        format!("127.0.0.1:{}", self.first_port)
    }

    fn namesrv_config(&self) -> String {
        let kv_config = self.sandbox.directory().join("kv.json");
        let port = self.first_port;
        format!(
            "bindAddress=127.0.0.1\nlistenPort={port}\nkvConfigPath={}\n",
            kv_config.display()
        )
    }

    fn broker_config(&self, topology: Topology, id: u16) -> String {
        // Without inSyncReplicas=2, Apache's SYNC_MASTER does not wait for its slave.
        let mode = match (topology, id) {
            (Topology::AsyncFlush, _) => "brokerRole=ASYNC_MASTER\nflushDiskType=ASYNC_FLUSH",
            (Topology::SyncFlush, _) => "brokerRole=ASYNC_MASTER\nflushDiskType=SYNC_FLUSH",
            (Topology::ReplicatedPair, 0) => "brokerRole=SYNC_MASTER\nflushDiskType=ASYNC_FLUSH\ninSyncReplicas=2",
            (Topology::ReplicatedPair, _) => "brokerRole=SLAVE\nflushDiskType=ASYNC_FLUSH",
        };
        let port = self.first_port + 3 + 4 * id;
        format!(
            "brokerClusterName=bench\nbrokerName=bench\nbrokerId={id}\n{mode}\nnamesrvAddr={}\n\
             bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nlistenPort={port}\nhaListenPort={}\n\
             storePathRootDir={}\n{PULL_LIMITS}",
            self.namesrv(),
            port + 1,
            self.sandbox.directory().join(format!("store-{id}")).display(),
        )
    }

    /// Starts a server, waits for its `boot success`, and returns its process id.
    fn start_server(&mut self, program: &str, name: &str, config: &str, heap_mib: u32) -> Result<u32, String> {
        let failed = |error| format!("cannot start {name}: {error}");
        let [config_path, log_path] =
            ["conf", "log"].map(|kind| self.sandbox.directory().join(format!("{name}.{kind}")));
        fs::write(&config_path, config).map_err(failed)?;
        let log = File::create(&log_path).map_err(failed)?;
        let mut command = match (self.broker, &self.programs.apache_jars) {
            (Broker::Apache, Some(jars)) => apache_command(jars, program, self.sandbox.directory(), heap_mib),
            _ => self.ringmq_command(program),
        };
        command.env_remove("NAMESRV_ADDR").arg("-c").arg(config_path);
        command.stdout(log.try_clone().map_err(failed)?).stderr(log);
        let server = self.sandbox.spawn(&mut command).map_err(failed)?;
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let exited = server.try_wait().map_err(failed)?.is_some();
            let output = fs::read_to_string(&log_path).unwrap_or_default();
            if output.contains("boot success") {
                return Ok(server.id());
            }
            if exited || Instant::now() > deadline {
                return Err(format!("{name} did not start; its output:\n{output}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn ringmq_command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.directory.join(program));
        // These belong to the user's own cluster.
        for variable in ["RINGMQ_TLS", "RINGMQ_ACCESS_KEY", "RINGMQ_SECRET_KEY"] {
            command.env_remove(variable);
        }
        command
    }

    /// `boot success` comes before the broker is registered, and before its slave has connected.
    fn await_first_message(&self) -> Result<(), String> {
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let problem = match self.mqbench("produce --topic ready --queues 1 --connections 1 --quantity 1") {
                Ok(report) if report["messages"] == 1 => return Ok(()),
                Ok(report) => report["errors_by_cause"].to_string(),
                Err(error) => error,
            };
            if Instant::now() > deadline {
                return Err(format!(
                    "the broker accepted no message within {START_LIMIT:?}: {problem}"
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn create_sandbox(options: &Options) -> Result<Sandbox, String> {
    let parent: PathBuf = options.data.clone().unwrap_or_else(|| programs::target().join("bench"));
    let directory = parent.join(format!("ringmq-bench-{}", std::process::id()));
    let created = fs::create_dir_all(&parent).and_then(|()| Sandbox::create(std::path::absolute(&directory)?));
    created.map_err(|error| format!("cannot create {}: {error}; choose another --data", directory.display()))
}

fn apache_command(jars: &Path, program: &str, home: &Path, heap_mib: u32) -> Command {
    let class = match program {
        "mqnamesrv" => "org.apache.rocketmq.namesrv.NamesrvStartup",
        _ => "org.apache.rocketmq.broker.BrokerStartup",
    };
    let mut java = Command::new("java");
    java.env("ROCKETMQ_HOME", home).args(JVM_FLAGS.split_whitespace());
    java.args([format!("-Xms{heap_mib}m"), format!("-Xmx{heap_mib}m")]);
    // Apache writes its logs below the home directory.
    java.arg(format!("-Duser.home={}", home.display()));
    java.arg("-cp").arg(jars.join("*")).arg(class);
    java
}

/// Returns the first of [`PORTS`] free ports in a row.
fn free_ports(from: u16) -> Result<u16, String> {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut firsts = (from..from + 100 * PORTS).step_by(PORTS.into());
    let first = firsts.find(|&first| (first..first + PORTS).all(is_free));
    first.ok_or_else(|| format!("found no {PORTS} free ports in a row from {from}; choose another --first-port"))
}
