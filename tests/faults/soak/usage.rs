//! One sample of the resources that a broker holds.

use super::{Broker, MIB};
use client::{Admin, Client};
use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use tests::harness::resident_bytes;

#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) memory: u64,
    pub(crate) files: u64,
    pub(crate) descriptors: u64,
    /// The files and descriptors that are not segments, whose number grows until the disk is full.
    pub(crate) other_files: u64,
    pub(crate) other_descriptors: u64,
    pub(crate) topics: u64,
    pub(crate) groups: u64,
    pub(crate) series: u64,
}

impl Usage {
    pub(crate) async fn of(broker: &Broker) -> Usage {
        let (address, pid) = (broker.ports.broker_address(), broker.process.pid());
        let admin = Admin::new(&Client::new(&address).unwrap());
        let topics = admin.all_topic_config(&address).await.unwrap().topic_config_table;
        let groups = admin.all_group_config(&address).await.unwrap().subscription_group_table;
        let files = files_in(broker.disk.path());
        let links = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
        // A descriptor can be closed at any time.
        let open: Vec<PathBuf> = links.filter_map(|link| link.unwrap().path().read_link().ok()).collect();
        let others = |paths: &[PathBuf]| paths.iter().filter(|path| !is_segment(path)).count() as u64;
        Usage {
            memory: resident_bytes(pid),
            files: files.len() as u64,
            descriptors: open.len() as u64,
            other_files: others(&files),
            other_descriptors: others(&open),
            topics: topics.len() as u64,
            groups: groups.len() as u64,
            series: count_series(broker.ports.grpc),
        }
    }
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

fn count_series(port: u16) -> u64 {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (_head, page) = response.split_once("\r\n\r\n").unwrap();
    assert!(page.contains("rocketmq_"), "{response}");
    page.lines().filter(|line| !line.starts_with('#')).count() as u64
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} MiB, {} files ({} other), {} descriptors ({} other), {} topics, {} groups, {} series",
            self.memory / MIB,
            self.files,
            self.other_files,
            self.descriptors,
            self.other_descriptors,
            self.topics,
            self.groups,
            self.series
        )
    }
}
