//! Tracks started services, checks whether they are still running, and stops them. The state is kept in
//! `DIR/cluster.json` between commands.

use crate::layout::Kind;
use runtime::user_file::{self, Limit};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The service name of the broker that runs inside `ringmq up`.
pub(crate) const SINGLE_BROKER: &str = "broker (ringmq up)";
/// The seconds that a service gets to stop. They cover a graceful stop with the default wait, and a flush to a slow
/// disk.
pub(crate) const STOP_LIMIT_S: u64 = 120;

/// A service that was started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The address for clients, as `host:port`.
    pub(crate) address: String,
    pub(crate) pid: u32,
    /// The process start time in clock ticks since boot. It guards against PID reuse.
    pub(crate) started: u64,
    pub(crate) log: PathBuf,
}

/// The services of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cluster {
    /// Addresses of its name servers, separated by `;`.
    pub(crate) name_servers: String,
    pub(crate) services: Vec<Service>,
}

/// Adds a `.gitignore`, because users often try RingMQ inside a project's repository.
fn keep_out_of_git(data: &Path) {
    let file = data.join(".gitignore");
    if !file.exists() {
        // Best effort: nothing depends on this file.
        let _unwritable = fs::create_dir_all(data).and_then(|()| fs::write(file, "*\n"));
    }
}

fn state_file(data: &Path) -> PathBuf {
    data.join("cluster.json")
}

impl Cluster {
    /// Loads the services started with this data directory. Returns `None` if there is no state file.
    ///
    /// # Errors
    /// The state file is unreadable or corrupt.
    pub(crate) fn load(data: &Path) -> Result<Option<Cluster>, String> {
        let file = state_file(data);
        let text = match user_file::read_blocking(&file, Limit::Configuration) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("failed to read {}: {error}", file.display())),
        };
        let cluster = serde_json::from_slice(&text);
        cluster.map(Some).map_err(|error| {
            format!(
                "{} is corrupt: {error}; fix: stop its services manually and delete the file",
                file.display()
            )
        })
    }

    /// # Errors
    /// The state file cannot be written.
    pub(crate) fn save(&self, data: &Path) -> Result<(), String> {
        let file = state_file(data);
        keep_out_of_git(data);
        let save = || {
            let new = file.with_extension("json.new");
            fs::write(&new, serde_json::to_vec_pretty(self)?)?;
            fs::rename(&new, &file)
        };
        save().map_err(|error: io::Error| format!("failed to write {}: {error}", file.display()))
    }

    /// Records this process's name server and broker in the state file, dropping services that have exited.
    ///
    /// # Errors
    /// The state file cannot be read or written.
    pub(crate) fn record_this_process(data: &Path, name_server: &str, broker: &str) -> Result<(), String> {
        let pid = std::process::id();
        let here = |name: &str, kind, address: &str| Service {
            name: name.to_owned(),
            kind,
            address: address.to_owned(),
            pid,
            started: started(pid).unwrap_or(0),
            log: PathBuf::from("/dev/stderr"),
        };
        let known = Cluster::load(data)?.unwrap_or_default();
        let mut services: Vec<Service> = known.services.into_iter().filter(Service::is_running).collect();
        services.push(here("namesrv (ringmq up)", Kind::NameServer, name_server));
        services.push(here(SINGLE_BROKER, Kind::Master, broker));
        let name_servers = name_server.to_owned();
        Cluster { name_servers, services }.save(data)
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }
}

impl Service {
    pub(crate) fn is_running(&self) -> bool {
        started(self.pid) == Some(self.started)
    }

    /// Sends SIGTERM if the service is still running.
    pub(crate) fn request_stop(&self) {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        if self.is_running()
            && let Some(pid) = pid
        {
            // The process may have exited in the meantime, which is fine.
            let _gone = kill_process(pid, Signal::TERM);
        }
    }

    /// Waits up to `limit` for the process to exit. Returns whether it did.
    pub(crate) fn await_exit(&self, limit: Duration) -> bool {
        let end = Instant::now() + limit;
        while self.is_running() {
            if Instant::now() >= end {
                return false;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        true
    }

    /// Returns the resident memory in bytes without mapped files, or `None` if the process has exited.
    pub(crate) fn resident(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let kibibytes = |field: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(field))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        Some(kibibytes("VmRSS:")?.saturating_sub(kibibytes("RssFile:").unwrap_or(0)) * 1024)
    }

    /// Returns the uptime of the process.
    pub(crate) fn age(&self) -> Option<Duration> {
        let uptime = fs::read_to_string("/proc/uptime").ok()?;
        let up: f64 = uptime.split_whitespace().next()?.parse().ok()?;
        let since_start = self.started / rustix::param::clock_ticks_per_second();
        Duration::try_from_secs_f64(up)
            .ok()?
            .checked_sub(Duration::from_secs(since_start))
    }
}

/// Returns a process's start time in clock ticks since boot: field 22 of `stat` in proc(5). Returns `None` if the
/// process has exited or is a zombie.
pub(crate) fn started(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field, the name, may contain any character; the last parenthesis ends it.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace();
    let state = fields.next()?;
    if state == "Z" {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

/// Stops the services, brokers first so that they can unregister from the name servers. Returns the names of those
/// that did not exit in time.
pub(crate) fn stop(services: &[Service]) -> Vec<&str> {
    let mut still_running = Vec::new();
    for brokers in [true, false] {
        let of_kind = || {
            services
                .iter()
                .filter(move |service| (service.kind != Kind::NameServer) == brokers)
        };
        of_kind().for_each(Service::request_stop);
        still_running.extend(
            of_kind()
                .filter(|service| !service.await_exit(Duration::from_secs(STOP_LIMIT_S)))
                .map(|service| service.name.as_str()),
        );
    }
    still_running
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn service(pid: u32, started: u64) -> Service {
        Service {
            name: "broker-a".to_owned(),
            kind: Kind::Master,
            address: "127.0.0.1:1".to_owned(),
            pid,
            started,
            log: PathBuf::from("log"),
        }
    }

    #[test]
    fn a_process_is_known_by_its_pid_and_its_start() {
        let mut child = Command::new("sleep").arg("100").spawn().unwrap();
        let start = started(child.id()).unwrap();
        let (itself, another) = (service(child.id(), start), service(child.id(), start + 1));
        assert!(itself.is_running() && !another.is_running());
        assert!(itself.resident().is_some_and(|bytes| bytes > 0));
        assert!(itself.age().is_some_and(|age| age < Duration::from_secs(60)));
        // A different process with the same PID is not signalled.
        another.request_stop();
        assert!(child.try_wait().unwrap().is_none());
        assert!(stop(std::slice::from_ref(&itself)).is_empty());
        assert!(!itself.is_running());
        child.wait().unwrap();
    }

    #[test]
    fn the_state_file_round_trips_and_corruption_is_reported() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(Cluster::load(data.path()), Ok(None));
        let cluster = Cluster {
            name_servers: "127.0.0.1:9876".to_owned(),
            services: vec![service(1, 2)],
        };
        cluster.save(data.path()).unwrap();
        assert_eq!(Cluster::load(data.path()), Ok(Some(cluster)));
        fs::write(state_file(data.path()), "{").unwrap();
        assert!(Cluster::load(data.path()).unwrap_err().contains("is corrupt"));
    }
}
