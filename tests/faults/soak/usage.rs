//! One sample of the resources that a server holds.

use super::MIB;
use super::node::Node;
use client::{Admin, Client};
use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tests::harness::{anonymous_bytes, resident_bytes};

/// Sizes are in bytes.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) name: String,
    pub(crate) resident: u64,
    /// The resident memory without the program's code.
    anonymous: u64,
    log_caches: u64,
    shares: Vec<(String, u64)>,
    pub(crate) stored: u64,
    pub(crate) files: u64,
    pub(crate) descriptors: u64,
    /// The files and descriptors that are not segments, whose number grows until retention deletes them.
    pub(crate) other_files: u64,
    pub(crate) other_descriptors: u64,
    pub(crate) topics: u64,
    pub(crate) groups: u64,
    pub(crate) lmqs: u64,
    pub(crate) series: u64,
    /// The output since the last sample.
    pub(crate) logged_per_session: u64,
}

/// Measures and prints the usage of all servers.
pub(crate) async fn sample(nodes: &mut [Node], begin: Instant, sessions: u64) -> Vec<Usage> {
    let mut sample = Vec::new();
    for node in nodes {
        assert!(node.process.is_running(), "{} has exited", node.name);
        let usage = Usage::of(node, sessions).await;
        println!("{:5} s, {sessions:6} sessions; {usage}", begin.elapsed().as_secs());
        sample.push(usage);
    }
    sample
}

impl Usage {
    async fn of(node: &mut Node, sessions: u64) -> Usage {
        let (pid, logged) = (node.process.pid(), node.process.output_bytes());
        let (sessions_before, logged_before) = std::mem::replace(&mut node.sampled, (sessions, logged));
        let files = files_in(&node.data);
        let links = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
        // A descriptor can be closed at any time, and a file can be deleted.
        let open: Vec<PathBuf> = links.filter_map(|link| link.unwrap().path().read_link().ok()).collect();
        let blocks = files.iter().filter_map(|file| Some(file.metadata().ok()?.blocks()));
        let others = |paths: &[PathBuf]| paths.iter().filter(|path| !is_segment(path)).count() as u64;
        let mut usage = Usage {
            name: node.name.clone(),
            resident: resident_bytes(pid),
            anonymous: anonymous_bytes(pid),
            stored: blocks.sum::<u64>() * 512,
            files: files.len() as u64,
            descriptors: open.len() as u64,
            other_files: others(&files),
            other_descriptors: others(&open),
            logged_per_session: (logged - logged_before) / (sessions - sessions_before).max(1),
            ..Usage::default()
        };
        usage.add_metrics(Node::http_port(node.ports));
        if node.is_broker {
            usage.add_tables(&node.ports.broker_address()).await;
        }
        usage
    }

    /// The memory that the log's caches do not explain. They grow and shrink with the load.
    pub(crate) fn uncached(&self) -> u64 {
        self.anonymous.saturating_sub(self.log_caches)
    }

    fn add_metrics(&mut self, port: u16) {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        write!(stream, "GET /metrics HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (_head, page) = response.split_once("\r\n\r\n").unwrap();
        assert!(page.contains("# TYPE "), "{response}");
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            // The first request of each kind adds a histogram, whose buckets would outweigh a leak.
            self.series += u64::from(!line.contains("_bucket{"));
            let value = || line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
            if line.starts_with("ringmq_log_cache_bytes") {
                self.log_caches += value();
            } else if line.starts_with("ringmq_memory_used_bytes") {
                let (_before, label) = line.split_once("share=\"").unwrap();
                self.shares.push((label.split('"').next().unwrap().to_owned(), value()));
            }
        }
    }

    async fn add_tables(&mut self, broker: &str) {
        let client = Client::new(broker).unwrap();
        client.set_request_limit(Duration::from_secs(120));
        let admin = Admin::new(&client);
        let topics = admin.all_topic_config(broker).await.unwrap().topic_config_table;
        let groups = admin.all_group_config(broker).await.unwrap().subscription_group_table;
        (self.topics, self.groups) = (topics.len() as u64, groups.len() as u64);
        self.lmqs = lmq_count(&admin, broker).await;
    }
}

pub(crate) async fn lmq_count(admin: &Admin, broker: &str) -> u64 {
    let info = admin.runtime_info(broker).await.unwrap();
    info["limit.lmqs"].split('/').next().unwrap().parse().unwrap()
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] })
        .collect()
}

/// A deleted segment that is still open does not count as one.
fn is_segment(path: &Path) -> bool {
    path.parent().is_some_and(|directory| directory.ends_with("commitlog")) && path.exists()
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: u64| format!("{:.1}", bytes as f64 / MIB as f64);
        let code = self.resident.saturating_sub(self.anonymous);
        write!(f, "{}: {} MiB (code {}", self.name, mib(self.resident), mib(code))?;
        let mut other = self.anonymous;
        let shares = self.shares.iter().map(|(name, bytes)| (name.as_str(), *bytes));
        for (name, bytes) in [("log caches", self.log_caches)].into_iter().chain(shares) {
            if bytes >= MIB / 20 {
                write!(f, ", {name} {}", mib(bytes))?;
                other = other.saturating_sub(bytes);
            }
        }
        write!(
            f,
            ", other {}), {} files ({} other) of {} MiB, {} descriptors ({} other), {} series, logs {} bytes per session",
            mib(other),
            self.files,
            self.other_files,
            self.stored / MIB,
            self.descriptors,
            self.other_descriptors,
            self.series,
            self.logged_per_session
        )?;
        match self.topics {
            0 => Ok(()),
            topics => write!(f, ", {topics} topics, {} groups, {} LMQs", self.groups, self.lmqs),
        }
    }
}
