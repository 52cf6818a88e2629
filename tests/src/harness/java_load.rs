//! A load generator in Java, which records its sends and reads for the checker.

use super::{Client, Process};
use crate::load::check_recording;
use checker::Report;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Allows for reading millions of messages with sequential pulls.
const VERIFY_LIMIT: Duration = Duration::from_secs(1800);

/// A running `ringmq.interop.Load`.
#[derive(Debug)]
pub struct JavaLoad {
    process: Process,
    dir: TempDir,
    broker_name: String,
}

impl JavaLoad {
    /// Creates the topic and starts sending.
    pub fn start(namesrv: &str, topic: &str) -> JavaLoad {
        JavaLoad::start_with(&[], topic, &["--namesrv", namesrv])
    }

    /// Like `start`, on a testbed host unless `host` is empty. The Java source documents the arguments.
    pub fn start_with(host: &[String], topic: &str, arguments: &[&str]) -> JavaLoad {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut process = Client::load(topic, &recording_in(&dir))
            .within(host)
            .start_with(arguments);
        let started = process.await_line("start of the senders", RESPONSE_TIMEOUT, |l| l.starts_with("STARTED "));
        JavaLoad {
            process,
            dir,
            broker_name: started["STARTED ".len()..].to_owned(),
        }
    }

    /// The brokerName that everything is sent to.
    pub fn broker_name(&self) -> &str {
        &self.broker_name
    }

    /// Messages acknowledged so far.
    pub fn acknowledged(&mut self) -> u64 {
        self.request("count", "ACKED ")
    }

    /// The longest time between two acknowledgements since the previous call.
    pub fn longest_gap(&mut self) -> Duration {
        Duration::from_nanos(self.request("gap", "GAP "))
    }

    /// Tries to lock a fixed queue for this client ID, at the master in the client's route. Returns whether the lock
    /// was granted.
    pub fn lock(&mut self, client_id: &str) -> bool {
        self.request(&format!("lock {client_id}"), "HELD ") == 1
    }

    /// Releases the queue lock.
    pub fn unlock(&mut self, client_id: &str) {
        self.request(&format!("unlock {client_id}"), "HELD ");
    }

    /// Pins the client to this name server until the connection closes. By default it picks a random one.
    pub fn choose_name_server(&mut self, address: &str) {
        self.request(&format!("choose {address}"), "CHOSEN ");
    }

    fn request(&mut self, command: &str, prefix: &str) -> u64 {
        self.process.write_line(command);
        let line = self
            .process
            .await_line(prefix, RESPONSE_TIMEOUT, |l| l.starts_with(prefix));
        line[prefix.len()..].parse().expect("the response is a number")
    }

    /// Waits for `more` additional acknowledgements.
    pub fn await_more(&mut self, more: u64) {
        let from = self.acknowledged();
        let end = Instant::now() + RESPONSE_TIMEOUT;
        while self.acknowledged() < from + more {
            assert!(
                Instant::now() < end,
                "fewer than {more} messages were acknowledged within {RESPONSE_TIMEOUT:?}"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Pauses the process while `work` runs.
    pub fn pause_during(&self, work: impl FnOnce()) {
        self.process.pause();
        work();
        self.process.resume();
    }

    /// Stops the senders, reads all messages back and returns the checker's report.
    pub fn result(mut self) -> Report {
        self.process.write_line("stop");
        self.process
            .await_line("end of the reading", VERIFY_LIMIT, |l| l == "RECORDED");
        check_recording(&recording_in(&self.dir)).unwrap_or_else(|error| panic!("the load's recording: {error}"))
    }
}

fn recording_in(dir: &TempDir) -> PathBuf {
    dir.path().join("recording")
}

/// Panics unless at least `least` messages were acknowledged and each is stored once, intact and in order.
pub fn assert_nothing_lost(report: &Report, least: u64, seed: u64) {
    assert!(report.acknowledged >= least, "less than {least} acknowledged: {report}");
    assert!(report.is_ok(), "with RINGMQ_TEST_SEED={seed}: {report}");
    assert!(report.reads >= report.acknowledged, "{report}");
}
