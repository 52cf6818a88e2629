//! Test clusters: an existing one, `ringmq up`, or separate `mqnamesrv` and `mqbroker` processes.

use super::server::START_LIMIT;
use super::{Config, PortBlock, Process, Programs, Server, apache, binary};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const STOP_LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    Async,
    Sync,
}

/// The cluster for client tests; stopped on drop.
#[derive(Debug)]
pub enum Cluster {
    Existing { namesrv: String },
    Up(Up, TempDir),
    Separate(Box<Separate>),
}

impl Cluster {
    /// Uses the cluster named in the environment, or starts Apache's from its jars, or starts `ringmq up` in a
    /// temporary directory.
    pub fn for_clients() -> Cluster {
        Cluster::given().unwrap_or_else(|| {
            let data = temporary("up");
            let up = Up::start(data.path(), PortBlock::free());
            Cluster::Up(up, data)
        })
    }

    /// Like [`Cluster::for_clients`], but RingMQ's broker has two cores.
    pub fn on_two_cores() -> Cluster {
        Cluster::given().unwrap_or_else(|| Cluster::Separate(Box::new(Separate::on_two_cores(FlushMode::Async))))
    }

    fn given() -> Option<Cluster> {
        if let Ok(namesrv) = std::env::var("RINGMQ_TEST_NAMESRV") {
            return Some(Cluster::Existing { namesrv });
        }
        apache::jars()?;
        Some(Cluster::Separate(Box::new(Separate::start(FlushMode::Async))))
    }

    pub fn namesrv(&self) -> String {
        match self {
            Cluster::Existing { namesrv } => namesrv.clone(),
            Cluster::Up(up, _) => up.ports.namesrv_address(),
            Cluster::Separate(servers) => servers.ports.namesrv_address(),
        }
    }
}

fn temporary(what: &str) -> TempDir {
    tempfile::Builder::new()
        .prefix(&format!("ringmq-{what}-"))
        .tempdir()
        .expect("a temporary directory")
}

/// Name server and broker in one process.
#[derive(Debug)]
pub struct Up {
    pub process: Process,
    pub ports: PortBlock,
    /// The line that starts with `ready`.
    pub ready: String,
}

impl Up {
    /// Starts `ringmq up` and waits for its `ready` line.
    pub fn start(data: &Path, ports: PortBlock) -> Up {
        let mut process = Process::start("ringmq up", &mut Up::command(data, ports));
        let ready = process.await_line("line that starts with `ready`", START_LIMIT, |line| {
            line.starts_with("ready")
        });
        Up { process, ports, ready }
    }

    pub fn command(data: &Path, ports: PortBlock) -> Command {
        let mut command = Command::new(binary("ringmq"));
        command
            .arg("up")
            .arg("--data")
            .arg(data)
            .args(["--namesrv-port", &ports.namesrv.to_string()])
            .args(["--port", &ports.broker.to_string()])
            .args(["--grpc-port", &ports.grpc.to_string()])
            // The user's environment must not affect the test.
            .env_remove("NAMESRV_ADDR");
        command
    }
}

/// The non-default settings of a broker.
#[derive(Clone, Debug)]
pub struct Setup {
    pub flush: FlushMode,
    /// The store directory; a temporary one by default.
    pub store: Option<PathBuf>,
    /// Further lines of `broker.conf`.
    pub lines: Vec<String>,
    /// Further lines of `namesrv.conf`.
    pub name_server_lines: Vec<String>,
    /// The ports of a controller that runs in the name server.
    pub controller: Option<PortBlock>,
    /// Environment of the broker's process.
    pub environment: Vec<(String, String)>,
}

impl Setup {
    pub fn new(flush: FlushMode) -> Setup {
        Setup {
            flush,
            store: None,
            lines: Vec::new(),
            name_server_lines: Vec::new(),
            controller: None,
            environment: Vec::new(),
        }
    }

    /// Places the store at `at`.
    pub fn store(mut self, at: &Path) -> Setup {
        self.store = Some(at.to_owned());
        self
    }

    /// Adds a line to the broker's configuration.
    pub fn line(mut self, line: &str) -> Setup {
        self.lines.push(line.to_owned());
        self
    }

    /// Adds a line to the configurations of the broker and the name server.
    pub fn line_of_both(mut self, line: &str) -> Setup {
        self.name_server_lines.push(line.to_owned());
        self.line(line)
    }

    /// Runs a controller in the name server. The broker uses it only if its lines say so.
    pub fn controller(mut self, ports: PortBlock) -> Setup {
        self.controller = Some(ports);
        self
    }

    /// Adds an environment variable for the broker.
    pub fn variable(mut self, name: &str, value: &str) -> Setup {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// `mqnamesrv` and `mqbroker` with Apache's arguments and properties files. The broker can be killed and restarted.
#[derive(Debug)]
pub struct Separate {
    pub ports: PortBlock,
    broker_server: Server,
    broker: Option<Process>,
    /// Dropped after the broker.
    namesrv: Process,
    /// Dropped last, because a running server creates files while the directory is being removed.
    _dir: TempDir,
}

impl Separate {
    pub fn start(flush: FlushMode) -> Separate {
        Separate::with(&Setup::new(flush))
    }

    /// Runs RingMQ's broker on two cores on any machine, so that half of the requests arrive at a core that does not
    /// own their queue.
    pub fn on_two_cores(flush: FlushMode) -> Separate {
        let setup = Setup::new(flush);
        Separate::with(&match apache::jars() {
            Some(_jars) => setup,
            None => setup.line("cores=2"),
        })
    }

    pub fn with(setup: &Setup) -> Separate {
        let dir = temporary("servers");
        let ports = PortBlock::free();
        let programs = apache::jars().map_or(Programs::Current, Programs::Apache);
        let namesrv = name_server_config(dir.path(), ports, setup).write(dir.path(), "namesrv");
        let broker_server = broker_config(dir.path(), ports, setup)
            .write(dir.path(), "broker")
            .using(&programs)
            .option("-n", &ports.namesrv_address())
            .variables(setup.environment.clone());
        let namesrv = namesrv.using(&programs).boot();
        Separate {
            ports,
            broker: Some(broker_server.boot()),
            broker_server,
            namesrv,
            _dir: dir,
        }
    }

    /// Starts the broker on the existing store and waits for its `boot success` line.
    pub fn start_broker(&mut self) {
        self.broker = Some(self.broker_server.boot());
    }

    pub fn broker_pid(&self) -> u32 {
        self.broker.as_ref().expect("the broker runs").pid()
    }

    /// Process ids of broker and name server.
    pub fn pids(&self) -> [u32; 2] {
        [self.broker_pid(), self.namesrv.pid()]
    }

    /// Sends SIGKILL.
    pub fn kill_broker(&mut self) {
        self.broker.take().expect("the broker runs").kill();
    }

    /// Sends SIGTERM. Returns whether the broker exited with status 0, or 143 as a JVM does.
    pub fn stop_broker(&mut self) -> bool {
        let (status, _) = self.broker.take().expect("the broker runs").stop(STOP_LIMIT);
        status.success() || status.code() == Some(143)
    }

    /// The broker's process, while it runs.
    pub fn broker(&mut self) -> &mut Process {
        self.broker.as_mut().expect("the broker runs")
    }

    pub fn conf_file(&self) -> PathBuf {
        self.broker_server.file.clone()
    }
}

/// A separate `mqproxy` process in front of a cluster.
#[derive(Debug)]
pub struct Proxy {
    process: Process,
    _dir: TempDir,
    pub endpoints: String,
    /// The address for remoting clients.
    pub remoting: String,
}

impl Proxy {
    pub fn start(ports: PortBlock) -> Proxy {
        Proxy::start_with(ports, "")
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Starts the proxy with more entries for `rmq-proxy.json`, in the form `, "key": value`.
    pub fn start_with(ports: PortBlock, more: &str) -> Proxy {
        let dir = temporary("proxy");
        Proxy {
            process: Server::proxy(dir.path(), ports, more).option("-pm", "cluster").boot(),
            _dir: dir,
            endpoints: format!("127.0.0.1:{}", ports.grpc),
            remoting: format!("127.0.0.1:{}", ports.remoting_proxy),
        }
    }
}

fn name_server_config(dir: &Path, ports: PortBlock, setup: &Setup) -> Config {
    let config = Config::name_server(ports)
        .path("kvConfigPath", dir.join("kvConfig.json"))
        .lines(&setup.name_server_lines.join("\n"));
    match setup.controller {
        Some(ports) => config.embed_controller(&[ports], 0, dir),
        None => config,
    }
}

fn broker_config(dir: &Path, ports: PortBlock, setup: &Setup) -> Config {
    let flush = match setup.flush {
        FlushMode::Async => "ASYNC_FLUSH",
        FlushMode::Sync => "SYNC_FLUSH",
    };
    let store = setup.store.clone().unwrap_or_else(|| dir.join("store"));
    Config::broker("broker-a", ports, &store)
        .unset("bindAddress")
        .role("ASYNC_MASTER", 0)
        .lines("brokerClusterName=DefaultCluster\ndeleteWhen=04\nfileReservedTime=48")
        .lines("enablePropertyFilter=true\nrecallMessageEnable=true")
        .set("flushDiskType", flush)
        .path("storePathCommitLog", store.join("commitlog"))
        .lines(&setup.lines.join("\n"))
}
