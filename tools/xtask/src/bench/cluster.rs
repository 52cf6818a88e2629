//! The running servers of one measurement, on loopback, and the clients that connect to them.

use super::cloud_disk::CloudDisk;
use super::programs::Programs;
use super::rows::Case;
use super::sandbox::{MOUNT_POINT, Sandbox};
use super::servers::{CLUSTER, PORTS, Server, Servers};
use super::{Broker, Options, jit};
use crate::run;
use serde_json::Value;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const START_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const JAVA_CLIENT_HEAP_MIB: u32 = 1024;

pub(super) struct Cluster<'a> {
    pub(super) servers: Servers<'a>,
    pub(super) disk: Option<CloudDisk>,
    sandbox: Sandbox,
    broker_pids: Vec<u32>,
}

impl<'a> Cluster<'a> {
    pub(super) fn start(options: &Options, programs: &'a Programs, case: Case) -> Result<Cluster<'a>, String> {
        let sandbox = create_sandbox(options)?;
        let disk = case.row.needs_cloud_disk().then(|| CloudDisk::create(&sandbox));
        let home = sandbox.directory().to_owned();
        let mut cluster = Cluster {
            servers: Servers {
                case,
                programs,
                data: disk
                    .as_ref()
                    .map_or_else(|| home.clone(), |_disk| home.join(MOUNT_POINT)),
                home,
                first_port: free_ports(options.first_port)?,
                heap_mib: options.jvm_heap,
                retained_mib: options.retained,
            },
            disk: disk.transpose()?,
            sandbox,
            broker_pids: Vec::new(),
        };
        if let Some(namesrv) = cluster.servers.namesrv()? {
            cluster.start_server(namesrv)?;
        }
        cluster.start_brokers()?;
        Ok(cluster)
    }

    /// Empties the page cache of the cloud disk. Apache maps its files, so their pages stay as long as it runs.
    pub(super) fn restart_with_empty_cache(&mut self) -> Result<(), String> {
        for pid in std::mem::take(&mut self.broker_pids) {
            let stopped = self.sandbox.terminate(pid);
            stopped.map_err(|error| format!("cannot stop the broker: {error}"))?;
        }
        self.disk.iter().try_for_each(CloudDisk::remount)?;
        self.start_brokers()
    }

    /// Writes the dirty pages of the stores, so that the next measurement does not pay for earlier load.
    pub(super) fn sync(&self) -> Result<(), String> {
        let mut sync = Command::new("sync");
        output_of("sync", sync.arg("-f").arg(&self.servers.data).output()).map(drop)
    }

    /// Must precede a measurement of latency.
    pub(super) fn reset_jit_priority(&self) -> Result<(), String> {
        self.sandbox.pids().try_for_each(jit::reset_priority)
    }

    /// Creates a topic for the minimal client, and waits until all its queues accept messages.
    pub(super) fn create_topic(&self, topic: &str, queues: u16) -> Result<(), String> {
        let command = format!("create --topic {topic} --queues {queues}");
        retry(|| self.minimal_client(&command).map(drop))
    }

    /// Creates a topic with `mqbench`, and waits until it has a route and accepts a message.
    pub(super) fn create_routed_topic(&self, arguments: &str) -> Result<(), String> {
        retry(
            || match self.mqbench(&format!("produce {arguments} --connections 1 --quantity 1"))? {
                report if report["messages"] == 1 => Ok(()),
                report => Err(report["errors_by_cause"].to_string()),
            },
        )
    }

    pub(super) fn minimal_client(&self, arguments: &str) -> Result<Value, String> {
        let mut command = Command::new(&self.servers.programs.minimal_client);
        command.arg(match self.servers.case.broker {
            Broker::Ringmq | Broker::Apache => "rocketmq",
            Broker::Kafka => "kafka",
            Broker::Nats => "nats",
        });
        command.args(arguments.split_whitespace()).args(["--pid", &self.pids()]);
        command.arg("--sync").arg(&self.servers.data);
        command.args(["--port", &self.servers.broker_port(0).to_string()]);
        self.report_of(&format!("minimal-client {arguments}"), &mut command)
    }

    pub(super) fn mqbench(&self, arguments: &str) -> Result<Value, String> {
        let mut command = self.servers.programs.ringmq("mqbench");
        command.args(arguments.split_whitespace()).args(["--output", "json"]);
        command.args(["--namesrv", &self.servers.namesrv_address(), "--pid", &self.pids()]);
        self.report_of(&format!("mqbench {arguments}"), &mut command)
    }

    pub(super) fn java_client(&self, mode: &str, warmup_s: u32, seconds: u32) -> Result<Value, String> {
        let class_path = self.servers.programs.java_class_path();
        let mut java = self.servers.java(class_path, "", JAVA_CLIENT_HEAP_MIB);
        java.args([
            "ringmq.bench.ClientLoad",
            mode,
            &self.servers.namesrv_address(),
            &self.pids(),
        ]);
        java.args([warmup_s, seconds].map(|time| time.to_string()));
        self.report_of("the Java client", &mut java)
    }

    pub(super) fn mqadmin(&self, arguments: &str) -> Result<(), String> {
        let mut command = self.servers.programs.ringmq("mqadmin");
        command.args(arguments.split_whitespace());
        command.args(["-n", &self.servers.namesrv_address(), "-c", CLUSTER]);
        output_of(&format!("mqadmin {arguments}"), self.sandbox.output(&mut command)).map(drop)
    }

    fn report_of(&self, name: &str, command: &mut Command) -> Result<Value, String> {
        let output = match self.sandbox.output(command) {
            // The run had errors, which its report lists.
            Ok(output) if output.status.code() == Some(3) => output.stdout,
            output => output_of(name, output)?,
        };
        serde_json::from_slice(&output).map_err(|error| format!("{name} printed no JSON: {error}"))
    }

    fn pids(&self) -> String {
        let pids: Vec<String> = self.broker_pids.iter().map(u32::to_string).collect();
        pids.join(",")
    }

    fn start_brokers(&mut self) -> Result<(), String> {
        for broker in self.servers.brokers()? {
            let pid = self.start_server(broker)?;
            self.broker_pids.push(pid);
            self.disk.iter().try_for_each(|disk| disk.throttle(pid))?;
        }
        match self.servers.case.broker {
            // `boot success` comes before the broker is registered, and before its slave has connected.
            Broker::Ringmq | Broker::Apache => self.create_routed_topic("--topic ready --queues 1"),
            Broker::Kafka | Broker::Nats => Ok(()),
        }
    }

    /// Waits until the server has started, and returns its process id.
    fn start_server(&mut self, mut server: Server) -> Result<u32, String> {
        let name = &server.name;
        let failed = |error| format!("cannot start {name}: {error}");
        let log_path = self.servers.home.join(format!("{name}.log"));
        let log = File::create(&log_path).map_err(failed)?;
        server.command.env_remove("NAMESRV_ADDR");
        server.command.stdout(log.try_clone().map_err(failed)?).stderr(log);
        let process = self.sandbox.spawn(&mut server.command).map_err(failed)?;
        let listens = || TcpStream::connect((Ipv4Addr::LOCALHOST, self.servers.broker_port(0))).is_ok();
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let exited = process.try_wait().map_err(failed)?.is_some();
            let output = fs::read_to_string(&log_path).unwrap_or_default();
            if server.ready_text.map_or_else(listens, |text| output.contains(text)) {
                return Ok(process.id());
            }
            if exited || Instant::now() > deadline {
                return Err(format!("{name} did not start\n{output}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns the standard output of a program that succeeded.
pub(super) fn output_of(name: &str, output: std::io::Result<Output>) -> Result<Vec<u8>, String> {
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name} failed with {}: {}", output.status, message.trim()))
}

pub(super) fn create_sandbox(options: &Options) -> Result<Sandbox, String> {
    let parent = options.data.clone().unwrap_or_else(|| run::target().join("bench"));
    let directory = parent.join(format!("ringmq-bench-{}", std::process::id()));
    let created = fs::create_dir_all(&parent).and_then(|()| Sandbox::create(std::path::absolute(&directory)?));
    created.map_err(|error| format!("cannot create {}: {error}; choose another --data", directory.display()))
}

fn retry(send: impl Fn() -> Result<(), String>) -> Result<(), String> {
    let deadline = Instant::now() + START_LIMIT;
    while let Err(problem) = send() {
        if Instant::now() > deadline {
            return Err(format!(
                "the broker accepted no message within {START_LIMIT:?}: {problem}"
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Returns the first of [`PORTS`] free ports in a row.
fn free_ports(from: u16) -> Result<u16, String> {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut firsts = (from..from + 100 * PORTS).step_by(PORTS.into());
    let first = firsts.find(|&first| (first..first + PORTS).all(is_free));
    first.ok_or_else(|| format!("found no {PORTS} free ports in a row from {from}; choose another --first-port"))
}
