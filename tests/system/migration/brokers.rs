//! Starts the brokers of both projects with the same settings.

use super::driver::{built, java};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tests::harness::{Config, PortBlock, Process, build_maven, write};

/// Only a safeguard.
pub(crate) const LIMIT: Duration = Duration::from_secs(600);
/// The driver chooses the level that matches its horizon.
pub(crate) const DELAY_LEVELS: &str = "1s 5s 10s 15s 20s 25s 30s 35s 40s 45s 50s 55s 60s";
/// RingMQ preallocates one segment for each shard.
pub(crate) const SEGMENT_BYTES: &str = "16777216";
/// The super user that the driver signs as.
pub(crate) const ADMIN: (&str, &str) = ("admin", "admin-secret");

const SHARED_CONF: &str = include_str!("../../apache/migration/src/main/resources/broker.conf");
const APACHE_CONF: &str = include_str!("../../apache/migration/src/main/resources/apache-broker.conf");
const USERS_CONF: &str = include_str!("../../apache/migration/src/main/resources/apache-users.conf");

/// The version and storage of Apache's broker. All but one are 5.5.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Classic,
    RocksDb,
    Controller,
    DLedger,
    Version4,
}

impl Source {
    /// Version 4.9 keeps its accounts in a configuration file, which is not part of the store.
    pub(crate) fn has_users(self) -> bool {
        self != Source::Version4
    }

    /// The driver's names for the kinds of state that this broker cannot serve even without a migration.
    pub(crate) fn missing_kinds(self) -> &'static str {
        match self {
            Source::Version4 => "compacted timers pops fifo static modes users",
            Source::DLedger => "lmqs",
            Source::RocksDb => "compacted",
            Source::Classic | Source::Controller => "",
        }
    }

    /// The broker that starts on an export, which has a plain commitlog without epochs.
    pub(crate) fn for_export(self) -> Source {
        match self {
            Source::Controller | Source::DLedger => Source::Classic,
            other => other,
        }
    }
}

/// The directory and ports of one broker and its name server.
pub(crate) struct Site {
    home: PathBuf,
    pub(crate) ports: PortBlock,
    source: Source,
}

impl Site {
    pub(crate) fn new(home: PathBuf, source: Source) -> Site {
        fs::create_dir_all(home.join("conf")).expect("the temporary directory is writable");
        Site {
            home,
            ports: PortBlock::free(),
            source,
        }
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.home.join("store")
    }

    pub(crate) fn commitlog(&self) -> PathBuf {
        let is_dledger = self.source == Source::DLedger;
        let name = if is_dledger { "dledger-n0/data" } else { "commitlog" };
        self.store().join(name)
    }

    /// Starts Apache's name server and broker in one JVM. The broker rolls timers beyond the horizon, in seconds.
    pub(crate) fn start_apache(&self, horizon: u64) -> Process {
        let peer = self.ports.controller_address();
        let mut namesrv = Config::name_server(self.ports);
        let mut servers = built();
        let mode = match self.source {
            Source::Classic => String::new(),
            Source::RocksDb => "storeType=defaultRocksDB\n".to_owned(),
            Source::DLedger => {
                format!("enableDLegerCommitLog=true\ndLegerGroup=broker-a\ndLegerPeers=n0-{peer}\ndLegerSelfId=n0\n")
            }
            Source::Controller => {
                namesrv = namesrv
                    .embed_controller(&[self.ports], 0, &self.home)
                    .lines("controllerDLegerGroup=controllers\nmappedFileSize=1048576");
                format!("enableControllerMode=true\ncontrollerAddr={peer}\nbrokerNotActiveTimeoutMillis=600000\n")
            }
            Source::Version4 => {
                for name in ["logback_namesrv.xml", "logback_broker.xml"] {
                    let silent = r#"<configuration><root level="OFF"/></configuration>"#;
                    write(&self.home.join("conf"), name, silent);
                }
                servers = build_maven(
                    "Apache 4.9's jars",
                    "tests/apache/migration/v4",
                    "apache-4",
                    "apache-4.jar",
                );
                String::new()
            }
        };
        let users = if self.source.has_users() { USERS_CONF } else { "" };
        let broker = self
            .broker_config(self)
            .lines(APACHE_CONF)
            .lines(users)
            .lines(&mode)
            .path("storePathCommitLog", self.store().join("commitlog"))
            .set("timerRollWindowSlot", horizon + 2);
        let files =
            [("namesrv", namesrv), ("broker", broker)].map(|(name, config)| config.write(&self.home, name).file);
        launch_apache(&servers, &files)
    }

    pub(crate) fn start_namesrv(&self) -> Process {
        let server = Config::name_server(self.ports).write(&self.home, "mqnamesrv");
        server.boot_within(LIMIT)
    }

    pub(crate) fn start_master(&self) -> Process {
        self.start_ringmq(self, "ASYNC_MASTER", 0)
    }

    /// The ID is one that Apache's controller does not assign.
    pub(crate) fn start_slave_of(&self, master: &Site) -> Process {
        self.start_ringmq(master, "SLAVE", 100)
    }

    /// With four shards, the queues of a topic have different home shards.
    fn start_ringmq(&self, namesrv: &Site, role: &str, broker_id: u32) -> Process {
        self.broker_config(namesrv)
            .role(role, broker_id)
            .lines("cores=2\nshards=4")
            .set("mappedFileSizeCommitLog", SEGMENT_BYTES)
            .write(&self.home, "mqbroker")
            .boot_within(LIMIT)
    }

    fn broker_config(&self, namesrv: &Site) -> Config {
        let (user, password) = ADMIN;
        let admin = format!(r#"{{"username":"{user}","password":"{password}"}}"#);
        Config::broker("broker-a", self.ports, &self.store())
            .name_servers(&[namesrv.ports])
            .lines(SHARED_CONF)
            .set("messageDelayLevel", DELAY_LEVELS)
            .set("authenticationEnabled", self.source.has_users())
            .set("authorizationEnabled", self.source.has_users())
            .set("initAuthenticationUser", admin)
            .lines(r#"innerClientAuthenticationCredentials={"accessKey":"server","secretKey":"server-secret"}"#)
    }
}

/// Starts Apache's servers on loopback, with the configuration files of an optional name server and of a broker.
pub(crate) fn launch_apache(servers: &Path, files: &[PathBuf]) -> Process {
    let mut command = java(servers);
    for package in ["java.net", "java.nio", "jdk.internal.ref", "sun.nio.ch"] {
        command.arg(format!("--add-opens=java.base/{package}=ALL-UNNAMED"));
    }
    command.arg("ringmq.migration.Servers").args(files);
    let mut process = Process::start("Apache's servers", &mut command);
    process.await_line("`READY`", LIMIT, |line| line == "READY");
    process
}
