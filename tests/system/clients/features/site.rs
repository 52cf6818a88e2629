//! A name server and a broker, with the operator's tools.

use client::Admin;
use protocol::body::queue::WireQueue;
use runtime::probe::{IoPath, Refusal};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tests::harness::{Config, Mode, PortBlock, Process, Proxy, Server, binary};

const LIMIT: Duration = Duration::from_secs(180);
/// Dozens of cells poll, so they do it seldom.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Without a policy of the group, every retry of a remoting client is due after 1 s.
const BROKER: &str = "mappedFileSizeCommitLog=8388608\nenablePropertyFilter=true\nmessageDelayLevel=1s 1s 1s 1s 1s 1s";

pub(super) struct Site {
    /// The addresses that clients and tools use.
    name_server: String,
    broker_address: String,
    ports: PortBlock,
    endpoints: String,
    broker_server: Server,
    processes: Mutex<Processes>,
    /// Dropped last, because a running server creates files while the directory is being removed.
    folder: TempDir,
}

struct Processes {
    proxy: Option<Proxy>,
    broker: Option<Process>,
    _name_server: Process,
}

impl Site {
    pub(super) fn start() -> Site {
        Site::configured(PortBlock::free(), |name_server, broker| (name_server, broker))
    }

    /// A site that can be reached only through its listeners: nothing listens at the broker's own address.
    pub(super) fn behind_nat() -> Site {
        let ports = PortBlock::free();
        // The VIP channel of old Java clients connects two ports below, and finds `listenPort` without a forwarding.
        let outside = PortBlock {
            namesrv: ports.namesrv + 1,
            broker: ports.broker + 2,
            ..ports
        };
        let mut site = Site::configured(ports, |name_server, broker| {
            let broker = broker
                .set("brokerIP1", "127.0.0.2")
                .set("listeners", format!("external:{}", outside.broker))
                .set("advertisedListeners", format!("external:{}", outside.broker_address()));
            let name_server = name_server.set("listeners", format!("external:{}", outside.namesrv));
            (name_server, broker)
        });
        (site.name_server, site.broker_address) = (outside.namesrv_address(), outside.broker_address());
        site
    }

    fn configured(ports: PortBlock, change: impl FnOnce(Config, Config) -> (Config, Config)) -> Site {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let broker = Config::broker("broker-a", ports, &folder.path().join("store"));
        let (name_server, broker) = change(Config::name_server(ports), broker.name_servers(&[ports]));
        let broker_server = broker.lines(BROKER).write(folder.path(), "broker");
        Site {
            name_server: ports.namesrv_address(),
            broker_address: ports.broker_address(),
            ports,
            endpoints: format!("127.0.0.1:{}", ports.grpc),
            processes: Mutex::new(Processes {
                proxy: None,
                _name_server: name_server.write(folder.path(), "namesrv").boot(),
                broker: Some(broker_server.boot()),
            }),
            broker_server,
            folder,
        }
    }

    pub(super) fn with_proxy(self) -> Site {
        self.processes().proxy = Some(Proxy::start(self.ports));
        self
    }

    /// The address that a client needs.
    pub(super) fn server(&self, mode: Mode) -> &str {
        match mode {
            Mode::RemotingPush => &self.name_server,
            Mode::GrpcPush | Mode::GrpcSimple => &self.endpoints,
        }
    }

    /// Returns the output of a command that must succeed.
    pub(super) fn mqadmin(&self, words: &[&str]) -> String {
        let output = self.output_of(words);
        assert!(output.status.success(), "mqadmin {words:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn output_of(&self, words: &[&str]) -> std::process::Output {
        let mut command = Command::new(binary("mqadmin"));
        command.args(words).args(["-n", &self.name_server, "--timeout", "60"]);
        command.output().expect("mqadmin runs")
    }

    /// The topics to which the broker knows that a group's clients subscribe, as text.
    pub(super) fn subscriptions(&self, group: &str) -> Option<String> {
        let output = self.output_of(&["consumerConnection", "-g", group]).stdout;
        Some(
            String::from_utf8_lossy(&output)
                .split_once("#SubExpression")?
                .1
                .to_owned(),
        )
    }

    /// Like [`Site::mqadmin`], for words without spaces.
    pub(super) fn run(&self, line: &str) -> String {
        self.mqadmin(&Vec::from_iter(line.split(' ')))
    }

    /// Runs `work` with the broker's address.
    pub(super) fn request<T>(&self, work: impl AsyncFnOnce(&Admin, &str) -> T) -> T {
        let work = async {
            let client = client::Client::new(&self.name_server).expect("the address is valid");
            work(&Admin::new(&client), &self.broker_address).await
        };
        runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).expect("an event loop starts")
    }

    /// Creates a topic with one queue.
    pub(super) fn create_topic(&self, topic: &str) {
        self.run(&format!("updateTopic -b {} -t {topic} -r 1 -w 1", self.broker_address));
        eventually("the topic has a route", || {
            self.request(async |admin, _broker| admin.topic_route(topic).await.ok())
        });
    }

    /// Without an offset, some clients start at the end of the queue.
    pub(super) fn start_group_at_zero(&self, group: &str, topic: &str) {
        let queue = WireQueue {
            topic: topic.to_owned(),
            broker_name: String::new(),
            queue_id: 0,
        };
        eventually("the group has an offset", || {
            self.request(async |admin, broker| admin.update_offset(broker, group, &queue, 0).await.ok())
        });
    }

    /// The minimum and the maximum offset of a topic's only queue, or `None` if the topic does not exist.
    pub(super) fn offsets(&self, topic: &str) -> Option<(i64, i64)> {
        let stats = self.request(async |admin, broker| admin.topic_stats(broker, topic).await);
        let queue = stats.ok()?.offset_table.into_values().next()?;
        Some((queue.min_offset, queue.max_offset))
    }

    /// Copies the store as a snapshot of its disk would.
    pub(super) fn snapshot(&self) -> PathBuf {
        let (processes, copy) = (self.processes(), self.folder.path().join("copy"));
        let broker = processes.broker.as_ref().expect("the broker runs");
        broker.pause();
        let copied = Command::new("cp").arg("-a").arg(self.store()).arg(&copy).status();
        broker.resume();
        assert!(copied.expect("cp runs").success());
        copy
    }

    /// Replaces the store. `meanwhile` gets a site with the new store, which the clients do not know.
    pub(super) fn restore(&self, snapshot: PathBuf, meanwhile: impl FnOnce(&Site)) {
        self.take_broker().kill();
        std::fs::remove_dir_all(self.store()).expect("the store can be removed");
        std::fs::rename(snapshot, self.store()).expect("the copy is on the same disk");
        let hidden = Site::configured(PortBlock::free(), |name_server, broker| {
            (name_server, broker.path("storePathRootDir", self.store()))
        });
        meanwhile(&hidden);
        hidden.take_broker().stop_cleanly(LIMIT);
        self.processes().broker = Some(self.broker_server.boot());
    }

    fn processes(&self) -> MutexGuard<'_, Processes> {
        self.processes.lock().expect("no holder panics")
    }

    fn take_broker(&self) -> Process {
        self.processes().broker.take().expect("the broker runs")
    }

    fn store(&self) -> PathBuf {
        self.folder.path().join("store")
    }
}

/// Polls until `attempt` returns a value.
pub(super) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(began.elapsed() < LIMIT, "timed out: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}
