//! The servers of one measurement, and the resources that the measured one uses.

use crate::relay::Relay;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::TcpListener;
use std::time::Duration;
use tempfile::TempDir;
use tests::fake_clock::FakeClock;
use tests::harness::{Config, PortBlock, Process, Server, anonymous_bytes};

/// The server whose costs a dimension measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Broker,
    NameServer,
    Proxy,
    Controller,
}

/// The longest run of one task, by the server's stall detector.
#[derive(Clone, Debug)]
pub(crate) struct LongestTask {
    pub(crate) cpu: Duration,
    pub(crate) name: String,
}

#[derive(Debug)]
pub(crate) struct Servers {
    pub(crate) ports: PortBlock,
    /// Between the broker and the name server.
    pub(crate) relay: Relay,
    pub(crate) clock: Option<FakeClock>,
    measured: Process,
    /// The last known CPU time of each thread in nanoseconds, so that the total does not drop when a thread exits.
    thread_times: RefCell<BTreeMap<OsString, u64>>,
    _others: Vec<Process>,
    /// Holds the broker's port if there is no broker, because a controller sends notifications to it.
    _absent_broker: Option<TcpListener>,
    /// Dropped after the processes.
    _directory: TempDir,
}

impl Servers {
    /// Starts the measured server and those that it needs. A controller uses the name server's port.
    pub(crate) fn start(server: Program, broker_lines: &str, sets_clock: bool) -> Servers {
        let (directory, ports) = (tempfile::tempdir().unwrap(), PortBlock::free());
        let (home, relay) = (directory.path(), Relay::to(ports.namesrv_address()));
        let has_faketime = tests::disks::faketime().is_some();
        assert!(
            has_faketime || !sets_clock,
            "this dimension needs libfaketime; install it"
        );
        let clock = sets_clock.then(|| FakeClock::new(directory.path()));
        let boot_with_clock = |server: Server| server.variables(clock.iter().flat_map(FakeClock::variables)).boot();
        let first = match server {
            Program::Controller => Config::controller(ports, home).set("controllerDLegerGroup", "scale"),
            _ => Config::name_server(ports).path("kvConfigPath", home.join("kv.json")),
        };
        let first = first.path("configStorePath", home.join("saved.properties"));
        let mut processes = vec![boot_with_clock(first.write(home, "first"))];
        if server != Program::Controller {
            // The small cache keeps recent messages from being counted as memory of the objects.
            let broker = Config::broker("broker-a", ports, &home.join("store"))
                .set("namesrvAddr", relay.address)
                .lines("tailCacheBytes=8388608")
                .lines(broker_lines);
            processes.push(boot_with_clock(broker.write(home, "broker")));
        }
        if server == Program::Proxy {
            processes.push(boot_with_clock(Server::proxy(home, ports, "").option("-pm", "cluster")));
        }
        let place = if server == Program::NameServer {
            0
        } else {
            processes.len() - 1
        };
        Servers {
            ports,
            relay,
            clock,
            measured: processes.remove(place),
            thread_times: RefCell::default(),
            _others: processes,
            _absent_broker: (server == Program::Controller).then(|| TcpListener::bind(ports.broker_address()).unwrap()),
            _directory: directory,
        }
    }

    /// The CPU time of all threads, with the scheduler's precision.
    pub(crate) fn cpu(&self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.measured.pid()))
            .unwrap()
            .flatten();
        let mut times = self.thread_times.borrow_mut();
        for thread in threads {
            // A thread can exit meanwhile.
            if let Ok(line) = fs::read_to_string(thread.path().join("schedstat")) {
                times.insert(thread.file_name(), line.split(' ').next().unwrap().parse().unwrap());
            }
        }
        Duration::from_nanos(times.values().sum())
    }

    /// The bytes written to the disk, in whole pages. Always 0 on tmpfs.
    pub(crate) fn written_bytes(&self) -> u64 {
        let counters = fs::read_to_string(format!("/proc/{}/io", self.measured.pid())).unwrap();
        let written = counters.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        written.unwrap().parse().unwrap()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        anonymous_bytes(self.measured.pid())
    }

    /// Stops the servers, and returns the longest stall in the log of the measured one.
    pub(crate) fn stop(self) -> Option<LongestTask> {
        let (_status, lines) = self.measured.stop(Duration::from_secs(300));
        let stalls = lines.iter().filter(|line| line.contains("a task stalled its core"));
        let stalls = stalls.map(|line| {
            let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name));
            let name = field("request=").or_else(|| field("task=")).unwrap();
            LongestTask {
                cpu: Duration::from_millis(field("cpu_ms=").unwrap().parse().unwrap()),
                name: name.trim_matches('"').to_owned(),
            }
        });
        stalls.max_by_key(|stall| stall.cpu)
    }
}
