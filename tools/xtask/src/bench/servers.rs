//! The configuration files and command lines of each broker's servers.
//!
//! Unless a row needs an fsync, every broker acknowledges a message when it is in the page cache. Settings that are not
//! named here keep their defaults.

use super::cloud_disk::IMAGE_BYTES;
use super::programs::Programs;
use super::rows::{Case, Row};
use super::{Broker, jit};
use crate::run;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The number of ports that the servers of one measurement may use.
pub(super) const PORTS: u16 = 10;
/// A broker reserves the name of its cluster as a system topic, so it must differ from the topics of the load.
pub(super) const CLUSTER: &str = "BenchCluster";
const NAMESRV_HEAP_MIB: u32 = 256;
/// The garbage collector settings of Apache's start script.
const APACHE_JVM_FLAGS: &str = "-XX:+UseG1GC -XX:G1HeapRegionSize=16m -XX:G1ReservePercent=25 \
    -XX:InitiatingHeapOccupancyPercent=30 -XX:SoftRefLRUPolicyMSPerMB=0 -XX:+AlwaysPreTouch -XX:MaxDirectMemorySize=4g";
/// Those of Kafka's start script. As for Apache, the heap is touched at the start instead of during a measurement.
const KAFKA_JVM_FLAGS: &str = "-XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
    -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -XX:+AlwaysPreTouch";
/// Any 16 bytes in Base64.
const KAFKA_CLUSTER_ID: &str = "YmVuY2gtY2x1c3Rlci1pZA";
/// RingMQ's defaults. With Apache's defaults, a pull returns at most 32 messages and 256 KiB.
const PULL_LIMITS: &str = "maxTransferBytesOnMessageInMemory=1048576\nmaxTransferCountOnMessageInMemory=1024\n\
    maxTransferBytesOnMessageInDisk=1048576\nmaxTransferCountOnMessageInDisk=1024\n";

pub(super) struct Server {
    pub(super) name: String,
    pub(super) command: Command,
    /// The text in its output that shows that it has started. Without one, it has started when its port is open.
    pub(super) ready_text: Option<&'static str>,
}

pub(super) struct Servers<'a> {
    pub(super) case: Case,
    pub(super) programs: &'a Programs,
    /// Holds the configuration files and logs.
    pub(super) home: PathBuf,
    /// Holds the stores.
    pub(super) data: PathBuf,
    pub(super) first_port: u16,
    pub(super) heap_mib: u32,
    pub(super) retained_mib: u32,
}

impl Servers<'_> {
    pub(super) fn namesrv_address(&self) -> String {
        format!("127.0.0.1:{}", self.first_port)
    }

    /// A RocketMQ broker also listens two ports below its own, and one above.
    pub(super) fn broker_port(&self, id: u16) -> u16 {
        self.first_port + 3 + 4 * id
    }

    /// The row with a proxy has no slave, so the proxy gets the slave's ports.
    pub(super) fn grpc_port(&self) -> u16 {
        self.broker_port(1)
    }

    /// The controller runs in the name server, on the port after those of the slave.
    fn controller_address(&self) -> String {
        format!("127.0.0.1:{}", self.broker_port(1) + 2)
    }

    pub(super) fn namesrv(&self) -> Result<Option<Server>, String> {
        let mut command = match self.case.broker {
            Broker::Ringmq => self.programs.ringmq("mqnamesrv"),
            Broker::Apache => self.apache("org.apache.rocketmq.namesrv.NamesrvStartup", NAMESRV_HEAP_MIB),
            Broker::Kafka | Broker::Nats => return Ok(None),
        };
        let mut config = format!(
            "bindAddress=127.0.0.1\nlistenPort={}\nkvConfigPath={}\n",
            self.first_port,
            self.home.join("kv.json").display()
        );
        if self.case.row == Row::ControllerFsync {
            config += &format!(
                "enableControllerInNamesrv=true\ncontrollerDLegerGroup=bench\ncontrollerDLegerSelfId=n0\n\
                 controllerDLegerPeers=n0-{}\ncontrollerStorePath={}\n",
                self.controller_address(),
                self.data.join("controller").display()
            );
        }
        command.arg("-c").arg(self.write("namesrv.conf", &config)?);
        Ok(Some(Server {
            name: "namesrv".to_owned(),
            command,
            ready_text: Some("boot success"),
        }))
    }

    /// The servers whose CPU time is measured.
    pub(super) fn brokers(&self) -> Result<Vec<Server>, String> {
        match (self.case.broker, self.case.row) {
            (Broker::Kafka, _) => Ok(vec![self.kafka()?]),
            (Broker::Nats, _) => Ok(vec![self.nats()?]),
            (_, Row::Mix | Row::ControllerFsync) => (0..2).map(|id| self.rocketmq(id, self.heap_mib / 2)).collect(),
            _ => Ok(vec![self.rocketmq(0, self.heap_mib)?]),
        }
    }

    /// Apache's programs write their logs below the home directory.
    pub(super) fn java(&self, class_path: impl AsRef<Path>, flags: &str, heap_mib: u32) -> Command {
        let mut java = Command::new("java");
        java.env("ROCKETMQ_HOME", &self.home).args(flags.split_whitespace());
        java.args(jit::priority_flags());
        java.args([format!("-Xms{heap_mib}m"), format!("-Xmx{heap_mib}m")]);
        java.arg(format!("-Duser.home={}", self.home.display()));
        java.arg("-cp").arg(class_path.as_ref());
        java
    }

    fn apache(&self, class: &str, heap_mib: u32) -> Command {
        let mut java = self.java(self.programs.apache_jars.join("*"), APACHE_JVM_FLAGS, heap_mib);
        java.arg(class);
        java
    }

    fn rocketmq(&self, id: u16, heap_mib: u32) -> Result<Server, String> {
        let mut command = match (self.case.broker, self.case.row) {
            (Broker::Apache, Row::Grpc) => {
                let mut java = self.java(self.programs.java_class_path(), APACHE_JVM_FLAGS, heap_mib);
                java.arg("ringmq.bench.BrokerWithProxy").arg(self.proxy_config()?);
                java
            }
            (Broker::Apache, _) => self.apache("org.apache.rocketmq.broker.BrokerStartup", heap_mib),
            (_, Row::Grpc) => {
                let mut broker = self.programs.ringmq("mqbroker");
                broker.args(["--enable-proxy", "-pc"]).arg(self.proxy_config()?);
                broker
            }
            _ => self.programs.ringmq("mqbroker"),
        };
        let name = format!("broker-{id}");
        let config = self.write(&format!("{name}.conf"), &self.rocketmq_config(id))?;
        command.arg("-c").arg(config);
        Ok(Server {
            name,
            command,
            ready_text: Some("boot success"),
        })
    }

    fn rocketmq_config(&self, id: u16) -> String {
        let settings = match (self.case.row, id) {
            // Without inSyncReplicas=2, Apache's SYNC_MASTER does not wait for its slave.
            (Row::Mix, 0) => "brokerRole=SYNC_MASTER\ninSyncReplicas=2",
            (Row::Mix, _) => "brokerRole=SLAVE",
            // With minInSyncReplicas=2, no send succeeds without the slave, so the load waits for it to join.
            (Row::ControllerFsync, _) => &format!(
                "brokerRole={}\nflushDiskType=SYNC_FLUSH\nenableControllerMode=true\ncontrollerAddr={}\n\
                 allAckInSyncStateSet=true\nminInSyncReplicas=2",
                if id == 0 { "SYNC_MASTER" } else { "SLAVE" },
                self.controller_address()
            ),
            // A start reads the last segments into the page cache, so they must be a small part of the backlog.
            (Row::CloudBacklog, _) => "mappedFileSizeCommitLog=16777216",
            // These hold about 5% of a cycle with the default --backlog.
            (Row::Backlog, _) if self.case.broker == Broker::Ringmq => "tailCacheBytes=8388608",
            (Row::Backlog200, _) if self.case.broker == Broker::Ringmq => "tailCacheBytes=2097152",
            (Row::Sustained, _) => &sustained_settings(self.retained_mib),
            (row, _) if row.needs_fsync() => "flushDiskType=SYNC_FLUSH",
            _ => "",
        };
        let cores = self
            .case
            .cores
            .map_or_else(String::new, |cores| format!("cores={cores}"));
        let port = self.broker_port(id);
        format!(
            "brokerClusterName={CLUSTER}\nbrokerName=broker-a\nbrokerId={id}\n{settings}\n{cores}\nnamesrvAddr={}\n\
             bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nlistenPort={port}\nhaListenPort={}\n\
             storePathRootDir={}\n{PULL_LIMITS}",
            self.namesrv_address(),
            port + 1,
            self.data.join(format!("store-{id}")).display(),
        )
    }

    fn proxy_config(&self) -> Result<PathBuf, String> {
        let mut config = json!({
            "namesrvAddr": self.namesrv_address(),
            "rocketMQClusterName": CLUSTER,
            "grpcServerPort": self.grpc_port(),
            "remotingListenPort": self.grpc_port() + 1,
        });
        if self.case.broker == Broker::Apache {
            config["proxyMode"] = "LOCAL".into();
            config["localServeAddr"] = "127.0.0.1".into();
        } else {
            config["bindAddress"] = "127.0.0.1".into();
        }
        self.write("proxy.json", &config.to_string())
    }

    /// One process is both broker and controller. Its class path has no logging back end, so it prints nothing.
    fn kafka(&self) -> Result<Server, String> {
        let [broker, controller] = [0, 1].map(|id| format!("127.0.0.1:{}", self.broker_port(id)));
        let mut config = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{controller}\n\
             listeners=PLAINTEXT://{broker},CONTROLLER://{controller}\ncontroller.listener.names=CONTROLLER\n\
             advertised.listeners=PLAINTEXT://{broker}\nlog.dirs={}\n",
            self.data.join("kafka").display()
        );
        if self.case.row.needs_fsync() {
            config += "log.flush.interval.messages=1\n";
        }
        let (config, jars) = (self.write("kafka.conf", &config)?, self.programs.kafka_jars.join("*"));
        let mut format = self.java(&jars, "", NAMESRV_HEAP_MIB);
        format.args(["kafka.tools.StorageTool", "format", "-t", KAFKA_CLUSTER_ID, "-c"]);
        super::cluster::output_of("Kafka's storage tool", format.arg(&config).output())?;
        let mut command = self.java(&jars, KAFKA_JVM_FLAGS, self.heap_mib);
        command.arg("kafka.Kafka").arg(config);
        Ok(Server {
            name: "kafka".to_owned(),
            command,
            ready_text: None,
        })
    }

    fn nats(&self) -> Result<Server, String> {
        let mut jetstream = json!({ "store_dir": self.data.join("nats") });
        if self.case.row.needs_fsync() {
            jetstream["sync_interval"] = "always".into();
        }
        let config = json!({ "listen": format!("127.0.0.1:{}", self.broker_port(0)), "jetstream": jetstream });
        let mut command = Command::new(&self.programs.nats_server);
        command.arg("-c").arg(self.write("nats.conf", &format!("{config:#}"))?);
        Ok(Server {
            name: "nats".to_owned(),
            command,
            ready_text: Some("Server is ready"),
        })
    }

    fn write(&self, name: &str, text: &str) -> Result<PathBuf, String> {
        let path = self.home.join(name);
        std::fs::write(&path, text).map_err(run::failed_to("write", &path))?;
        Ok(path)
    }
}

/// Messages cannot expire in less than an hour, so both brokers get a share of the disk and delete what exceeds it.
/// Segments are a 64th of that size, because each of 32 shards needs two, and Apache deletes ten at a time.
fn sustained_settings(retained_mib: u32) -> String {
    let threshold = (u64::from(retained_mib) << 20) as f64 / (IMAGE_BYTES / 2) as f64;
    format!(
        "flushDiskType=SYNC_FLUSH\nmappedFileSizeCommitLog={}\nreplicasPerDiskPartition=2\n\
         logicalDiskSpaceCleanForciblyThreshold={threshold}",
        (retained_mib / 64) << 20
    )
}
