//! A child process with captured output and bounded waits. It is killed on drop.

use rustix::process::{Pid, Signal};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// How much of the output a failure shows.
const TAIL_LINES: usize = 60;

#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    stdin: Option<ChildStdin>,
    arriving: Receiver<String>,
    seen: Vec<String>,
}

impl Process {
    /// Starts the command and reads its standard output and error line by line.
    pub fn start(name: &str, command: &mut Command) -> Process {
        if !command.get_program().as_encoded_bytes().contains(&b'/') {
            skip::unless_installed(command.get_program());
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("cannot start {name} as {command:?}: {e}"));
        let (sender, arriving) = channel();
        follow(child.stdout.take(), sender.clone());
        follow(child.stderr.take(), sender);
        Process {
            name: name.to_owned(),
            stdin: child.stdin.take(),
            child,
            arriving,
            seen: Vec::new(),
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for a matching line. Panics with the last lines of output if the process exits first or `limit` passes.
    pub fn await_line(&mut self, what: &str, limit: Duration, wanted: impl Fn(&str) -> bool) -> String {
        let end = Instant::now() + limit;
        loop {
            match self
                .arriving
                .recv_timeout(end.saturating_duration_since(Instant::now()))
            {
                Ok(line) => {
                    self.seen.push(line);
                    let line = self.seen.last().expect("just pushed");
                    if wanted(line) {
                        return line.clone();
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    panic!(
                        "{}: no {what} within {limit:?}; its output:\n{}",
                        self.name,
                        self.tail()
                    )
                }
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("{} exited before {what}; its output:\n{}", self.name, self.tail())
                }
            }
        }
    }

    /// Waits until a RingMQ or Apache server reports that it has started.
    pub fn await_boot(&mut self, limit: Duration) {
        self.await_line("`boot success`", limit, |line| line.contains("boot success"));
    }

    /// Writes one line to the process.
    pub fn write_line(&mut self, line: &str) {
        let stdin = self
            .stdin
            .as_mut()
            .expect("standard input is open until the process ends");
        writeln!(stdin, "{line}")
            .and_then(|()| stdin.flush())
            .unwrap_or_else(|e| panic!("cannot write to {}: {e}", self.name));
    }

    /// Hands over the lines that no wait has seen, and all later ones.
    pub fn take_output(&mut self) -> Receiver<String> {
        std::mem::replace(&mut self.arriving, channel().1)
    }

    /// Waits for the process to exit, and returns its status and all output.
    pub fn finish(mut self, limit: Duration) -> (ExitStatus, Vec<String>) {
        drop(self.stdin.take());
        let status = self.await_end(limit);
        self.drain();
        (status, std::mem::take(&mut self.seen))
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(mut self, limit: Duration) -> (ExitStatus, Vec<String>) {
        self.terminate();
        let status = self.await_end(limit);
        self.drain();
        (status, std::mem::take(&mut self.seen))
    }

    /// Like [`Process::stop`], but panics with the output unless the exit status is 0.
    pub fn stop_cleanly(self, limit: Duration) {
        let name = self.name.clone();
        let (status, lines) = self.stop(limit);
        assert!(status.success(), "{name} exited with {status}:\n{}", lines.join("\n"));
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL.
    pub fn kill(mut self) {
        self.end();
    }

    /// Sends SIGKILL, and returns the output that no wait has seen.
    pub fn kill_and_read(&mut self) -> &[String] {
        let seen = self.seen.len();
        self.end();
        self.drain();
        &self.seen[seen..]
    }

    /// Sends SIGSTOP, which pauses the process until [`Process::resume`].
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw);
        let sent = rustix::process::kill_process(pid.expect("the process ID is valid"), signal);
        sent.unwrap_or_else(|error| panic!("cannot send {signal:?} to {}: {error}", self.name));
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    fn await_end(&mut self, limit: Duration) -> ExitStatus {
        let end = Instant::now() + limit;
        loop {
            if let Some(status) = self.child.try_wait().expect("a child can be waited for") {
                return status;
            }
            if Instant::now() >= end {
                self.drain();
                panic!(
                    "{} did not exit within {limit:?}; its output:\n{}",
                    self.name,
                    self.tail()
                );
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Collects the remaining output. The readers finish when the process exits, unless a grandchild holds the pipe.
    fn drain(&mut self) {
        while let Ok(line) = self.arriving.recv_timeout(Duration::from_millis(500)) {
            self.seen.push(line);
        }
    }

    /// The last `count` lines of output so far, for the message of a failed test. Later waits do not see them.
    pub fn last_lines(&self, count: usize) -> String {
        let lines: Vec<String> = self.seen.iter().cloned().chain(self.arriving.try_iter()).collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// The size of all output so far. Later waits do not see it.
    pub fn output_bytes(&mut self) -> u64 {
        self.seen.extend(self.arriving.try_iter());
        self.seen.iter().map(|line| line.len() as u64 + 1).sum()
    }

    fn tail(&self) -> String {
        self.seen[self.seen.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    fn end(&mut self) {
        // An error means that the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// The resident memory of any process in bytes, excluding the page cache.
pub fn resident_bytes(pid: u32) -> u64 {
    // The program's code is mapped privately. Shared, read-only mappings are the windows of a commitlog.
    let maps = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the process runs");
    let (mut is_window, mut kib) = (false, 0);
    for line in maps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Rss:", size, "kB"] if !is_window => kib += size.parse::<u64>().expect("it is a number"),
            [first, permissions, ..] if !first.ends_with(':') => is_window = permissions == "r--s",
            _ => {}
        }
    }
    kib * 1024
}

/// Resident memory without the program's code, whose size depends on the build profile.
pub fn anonymous_bytes(pid: u32) -> u64 {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, field: &str) -> u64 {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("cannot read {path}: {e}"));
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib: u64 = line
        .and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok())
        .unwrap_or_else(|| panic!("{path} has no {field}"));
    kib * 1024
}

/// The number after `name=` in a line of counts that a client has printed.
pub fn counter(line: &str, name: &str) -> u64 {
    let number = |word: &str| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok();
    line.split(' ')
        .find_map(number)
        .unwrap_or_else(|| panic!("no {name} in {line}"))
}

/// Forwards lines as they arrive; with `RINGMQ_TEST_ECHO` they are also printed.
fn follow(pipe: Option<impl Read + Send + 'static>, to: Sender<String>) {
    let echo = std::env::var_os("RINGMQ_TEST_ECHO").is_some();
    let pipe = pipe.expect("the command was given pipes");
    thread::spawn(move || {
        let mut lines = BufReader::new(pipe);
        let mut bytes = Vec::new();
        // Lines need not be UTF-8.
        while lines.read_until(b'\n', &mut bytes).is_ok_and(|length| length > 0) {
            let line = String::from_utf8_lossy(&bytes).trim_end().to_owned();
            bytes.clear();
            if echo {
                eprintln!("| {line}");
            }
            if to.send(line).is_err() {
                break;
            }
        }
    });
}

#[cfg(test)]
mod unit {
    use super::Process;
    use std::process::Command;
    use std::time::Duration;

    fn shell(script: &str) -> Process {
        Process::start("sh", Command::new("sh").arg("-c").arg(script))
    }

    #[test]
    fn a_matching_line_and_the_exit_status_are_returned() {
        let mut process = shell("echo one; echo ready 42; exit 3");
        let line = process.await_line("ready line", Duration::from_secs(10), |l| l.starts_with("ready"));
        assert_eq!(line, "ready 42");
        let (status, lines) = process.finish(Duration::from_secs(10));
        assert_eq!(status.code(), Some(3));
        assert_eq!(lines, ["one", "ready 42"]);
    }

    #[test]
    #[should_panic(expected = "exited before ready line")]
    fn a_process_that_exits_early_fails_the_wait() {
        shell("echo no").await_line("ready line", Duration::from_secs(10), |l| l.starts_with("ready"));
    }

    #[test]
    fn a_dropped_process_is_gone() {
        let process = shell("exec sleep 1000");
        let pid = process.pid();
        drop(process);
        assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    }

    #[test]
    fn a_stop_is_a_sigterm() {
        let mut process = shell("trap 'echo stopped; exit 0' TERM; echo ready; while :; do sleep 0.05; done");
        process.await_line("ready line", Duration::from_secs(10), |l| l == "ready");
        let (status, lines) = process.stop(Duration::from_secs(10));
        assert!(status.success());
        assert_eq!(lines, ["ready", "stopped"]);
    }
}
