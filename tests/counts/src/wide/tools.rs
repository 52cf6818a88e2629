//! The rows of the command-line tools. Each handles all messages of a backlog, and its output must show that.

use super::Costs;
use super::cluster::Cluster;
use super::load::Load;
use super::scenario::{FEATURES, Interface, Scenario, Shape};
use crate::process::spawn;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use std::fs::{self, File};
use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The most messages in a backlog, and the most bytes of their bodies. With fewer, a tool's start would dominate.
const MESSAGES: usize = 50_000;
const BYTES: usize = 64 << 20;

/// How the output shows that a tool has handled every message.
enum Evidence {
    /// It has a line with the key of each.
    Keys,
    /// It has their number.
    Count,
    /// The files at `{target}` are at least as large as their bodies.
    Files,
}

pub(super) struct Tool {
    name: &'static str,
    /// The program is the first part of the name.
    arguments: &'static str,
    evidence: Evidence,
}

const fn tool(name: &'static str, arguments: &'static str, evidence: Evidence) -> Tool {
    Tool {
        name,
        arguments,
        evidence,
    }
}

pub(super) static TOOLS: [Tool; 11] = [
    tool("mqadmin/export", "message export -t orders", Evidence::Keys),
    tool("mqadmin/print", "message print -t orders", Evidence::Keys),
    tool("mqadmin/print-json", "message print -t orders -o json", Evidence::Keys),
    tool(
        "mqadmin/search",
        "message search -t orders --body absent --scan {messages}",
        Evidence::Count,
    ),
    tool("mqstore/verify", "verify {store}", Evidence::Count),
    tool("mqstore/stats", "stats {store} -o json", Evidence::Count),
    tool("mqstore/dump", "dump {store} -t orders", Evidence::Keys),
    tool("mqstore/dump-json", "dump {store} -t orders -o json", Evidence::Keys),
    tool("mqstore/extract", "extract {store} --to {target}", Evidence::Files),
    tool("mqstore/backup", "backup create {store} {target}", Evidence::Files),
    tool(
        "mqbench/consume",
        "consume -t orders --from-first --quantity {messages} -o json",
        Evidence::Count,
    ),
];

impl Tool {
    pub(super) fn row(&self, shape: &Shape) -> String {
        format!("{}/{}", self.name, shape.name)
    }
}

/// The only messages of a cluster.
pub(super) struct Backlog<'a> {
    cluster: &'a Cluster,
    messages: usize,
    body_bytes: usize,
}

impl<'a> Backlog<'a> {
    pub(super) fn write(cluster: &'a Cluster, shape: &'static Shape) -> io::Result<Backlog<'a>> {
        let (scenario, body_bytes) = (
            Scenario::new(Interface::Remoting, &FEATURES[0], shape),
            shape.body_bytes,
        );
        let messages = MESSAGES.min(BYTES / body_bytes);
        Load::open(cluster, &scenario)?.fill(messages)?;
        Ok(Backlog {
            cluster,
            messages,
            body_bytes,
        })
    }

    /// The CPU time of the tool and the servers counts as that of receiving.
    pub(super) fn measure(&self, tool: &Tool, runs: usize) -> io::Result<Costs> {
        let lowest = (0..runs).try_fold(Duration::MAX, |lowest, _run| {
            self.run(tool).map(|time| lowest.min(time))
        })?;
        Ok(Costs {
            cpu_us: [None, Some(lowest.as_secs_f64() * 1e6 / self.messages as f64), None],
            log_bytes: None,
        })
    }

    fn run(&self, tool: &Tool) -> io::Result<Duration> {
        let (cluster, home) = (self.cluster, tempfile::tempdir()?);
        let (target, output) = (home.path().join("target"), home.path().join("output"));
        let mut command = Command::new(cluster.programs.join(tool.name.split('/').next().unwrap_or_default()));
        command.args(tool.arguments.split(' ').map(|argument| match argument {
            "{messages}" => self.messages.to_string().into(),
            "{store}" => cluster.directory.path().join("store"),
            "{target}" => target.clone(),
            _ => argument.into(),
        }));
        // The user's credentials and TLS settings belong to another cluster.
        command
            .env_clear()
            .env("HOME", home.path())
            .env("NAMESRV_ADDR", cluster.namesrv.to_string());
        let file = File::create(&output)?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let before = cluster.cpu_time()? + children_cpu_time()?;
        let status = spawn(&mut command)?.wait()?;
        let time = cluster.cpu_time()? + children_cpu_time()? - before;
        let output = fs::read(output)?;
        let output = String::from_utf8_lossy(&output);
        let is_complete = match tool.evidence {
            Evidence::Keys => output.lines().filter(|line| line.contains("order-0")).count() == self.messages,
            Evidence::Count => {
                let without_separators = output.replace(',', "");
                let mut numbers = without_separators.split(|letter: char| !letter.is_ascii_digit());
                numbers.any(|number| number == self.messages.to_string())
            }
            Evidence::Files => bytes_at(&target) >= (self.messages * self.body_bytes) as u64,
        };
        if !status.success() || !is_complete {
            let (messages, start) = (self.messages, &output[..output.floor_char_boundary(1000)]);
            return Err(io::Error::other(format!(
                "it did not handle {messages} messages ({status}):\n{start}"
            )));
        }
        Ok(time)
    }
}

/// The CPU time of the child processes that have exited.
fn children_cpu_time() -> io::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let cpu_us = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(cpu_us.unsigned_abs()))
}

fn bytes_at(path: &std::path::Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_at(&entry.path())).sum(),
        Err(_not_a_directory) => path.metadata().map_or(0, |metadata| metadata.len()),
    }
}
