//! Injects process and network faults, chosen from a seed.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{Process, Waits, boot};
use tests::servers_on_hosts::{Testbed, name_servers};

/// Maximum duration of a fault.
const OUTAGE_MAX: Duration = Duration::from_secs(4);
const SERVERS: [u8; 3] = [1, 2, 3];

/// A server process and the host on which it runs.
struct Service {
    name: &'static str,
    host: u8,
    process: Option<Process>,
    paused: bool,
}

/// The action that ends a fault.
enum Repair {
    Start(usize),
    Resume(usize),
    Reconnect(u8),
}

pub(crate) struct Nemesis<'a> {
    servers: &'a Testbed,
    services: Vec<Service>,
    cut_off: Vec<u8>,
    waits: Waits,
    later: Vec<(Instant, Repair)>,
    counts: BTreeMap<String, u32>,
}

const SERVICES: [(&str, u8); 7] = [
    ("namesrv-1", 1),
    ("namesrv-2", 2),
    ("namesrv-3", 3),
    ("broker-1", 2),
    ("broker-2", 3),
    ("broker-1-s", 3),
    ("broker-2-s", 2),
];

impl<'a> Nemesis<'a> {
    /// Starts all servers.
    pub(crate) fn new(servers: &'a Testbed, seed: u64) -> Nemesis<'a> {
        let mut nemesis = Nemesis {
            servers,
            services: Vec::new(),
            cut_off: Vec::new(),
            // Scrambles the seed, because adjacent seeds would start with similar values.
            waits: Waits::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            later: Vec::new(),
            counts: BTreeMap::new(),
        };
        for (name, host) in SERVICES {
            if name.starts_with("broker") {
                servers.write(host, &file(name), &configuration(name));
            }
            let process = boot(name, &mut command(servers, name, host));
            nemesis.services.push(Service {
                name,
                host,
                process: Some(process),
                paused: false,
            });
        }
        nemesis
    }

    /// Injects faults at random times for `length`.
    pub(crate) fn inject_faults(&mut self, length: Duration, interval: Duration) {
        let end = Instant::now() + length;
        let mut next = Instant::now();
        while Instant::now() < end {
            if Instant::now() >= next {
                self.inject_fault();
                // The mean delay is `interval`.
                next = Instant::now() + self.waits.wait(interval * 2);
            }
            self.repair_due(Instant::now());
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn inject_fault(&mut self) {
        let repair = Instant::now() + Duration::from_millis(50) + self.waits.wait(OUTAGE_MAX);
        let kind = self.waits.below(3);
        if kind == 2 {
            let host = SERVERS[self.draw(SERVERS.len())];
            if !self.cut_off.contains(&host) {
                self.servers.hosts.cut_off(host);
                self.cut_off.push(host);
                self.later.push((repair, Repair::Reconnect(host)));
                self.count("a host partitioned");
            }
            return;
        }
        let which = self.draw(self.services.len());
        let service = &mut self.services[which];
        let what = match service.name.split('-').collect::<Vec<_>>().as_slice() {
            ["namesrv", _] => "a name server",
            [_, _, "s"] => "a slave",
            _ => "a master",
        };
        match service.process.take() {
            Some(process) if kind == 0 => {
                process.kill();
                service.paused = false;
                self.later.push((repair, Repair::Start(which)));
                self.count(&format!("{what} killed"));
            }
            Some(process) if !service.paused => {
                process.pause();
                service.process = Some(process);
                service.paused = true;
                self.later.push((repair, Repair::Resume(which)));
                self.count(&format!("{what} paused"));
            }
            other => service.process = other,
        }
    }

    fn draw(&mut self, bound: usize) -> usize {
        let drawn = self.waits.below(u64::try_from(bound).expect("the bound fits in u64"));
        usize::try_from(drawn).expect("the value is below the bound")
    }

    fn count(&mut self, what: &str) {
        *self.counts.entry(what.to_owned()).or_insert(0) += 1;
    }

    fn repair_due(&mut self, now: Instant) {
        let (due, later) = std::mem::take(&mut self.later)
            .into_iter()
            .partition(|(when, _what)| *when <= now);
        self.later = later;
        for (_when, what) in due {
            self.repair(&what);
        }
    }

    fn repair(&mut self, what: &Repair) {
        match *what {
            Repair::Start(which) => {
                let service = &mut self.services[which];
                let started = Process::start(service.name, &mut command(self.servers, service.name, service.host));
                service.process = Some(started);
            }
            Repair::Resume(which) => {
                let service = &mut self.services[which];
                service.paused = false;
                if let Some(process) = &service.process {
                    process.resume();
                }
            }
            Repair::Reconnect(host) => {
                self.servers.hosts.reconnect(host);
                self.cut_off.retain(|cut| *cut != host);
            }
        }
    }

    /// Ends all faults, so that every server runs and is reachable.
    pub(crate) fn repair_all(&mut self) {
        self.repair_due(Instant::now() + OUTAGE_MAX * 2);
    }

    /// Returns the number of injected faults by kind.
    pub(crate) fn summary(&self) -> String {
        let words: Vec<String> = self
            .counts
            .iter()
            .map(|(what, count)| format!("{count} x {what}"))
            .collect();
        format!("{} events: {}", self.counts.values().sum::<u32>(), words.join(", "))
    }

    /// # Errors
    /// If a process exited unexpectedly.
    pub(crate) fn check_processes(&mut self) -> Result<(), String> {
        for service in &mut self.services {
            let running = service.process.as_mut().is_some_and(Process::is_running);
            if !running {
                let lines = service
                    .process
                    .take()
                    .map(|process| process.finish(Duration::from_secs(1)).1);
                return Err(format!(
                    "{} is not running:\n{}",
                    service.name,
                    lines.unwrap_or_default().join("\n")
                ));
            }
        }
        Ok(())
    }
}

fn file(name: &str) -> String {
    format!("{name}.properties")
}

fn command(servers: &Testbed, name: &str, host: u8) -> Command {
    if name.starts_with("namesrv") {
        return servers.command(host, "mqnamesrv");
    }
    let mut command = servers.command(host, "mqbroker");
    command.args(["-c", &file(name), "-n", &name_servers(&SERVERS)]);
    command
}

/// Forced cleaning is disabled, so a message that is missing at the end was lost, not deleted by retention.
fn configuration(name: &str) -> String {
    let (master, role, id, port) = match name.strip_suffix("-s") {
        Some(master) => (master, "SLAVE", 1, 10_931),
        None => (name, "ASYNC_MASTER", 0, 10_911),
    };
    format!(
        "brokerClusterName={}\nbrokerName={master}\nbrokerId={id}\nbrokerRole={role}\nlistenPort={port}\n\
         storePathRootDir=store-{name}\nmappedFileSizeCommitLog=16777216\ncores=1\nshards=2\nautoCreateTopicEnable=false\n\
         registerNameServerPeriod=10000\ncleanFileForciblyEnable=false\n",
        simulation::cluster::CLUSTER
    )
}
