//! One sample of the resources that a broker holds.

use crate::{Broker, MIB};
use client::{Admin, Client};
use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use tests::harness::resident_bytes;

#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) memory: u64,
    pub(crate) files: u64,
    pub(crate) descriptors: u64,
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
        Usage {
            memory: resident_bytes(pid),
            files: count_files(broker.disk.path()),
            descriptors: std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count() as u64,
            topics: topics.len() as u64,
            groups: groups.len() as u64,
            series: count_series(broker.ports.grpc),
        }
    }
}

fn count_files(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .map(|path| if path.is_dir() { count_files(&path) } else { 1 })
        .sum()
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
            "{} MiB, {} files, {} descriptors, {} topics, {} groups, {} series",
            self.memory / MIB,
            self.files,
            self.descriptors,
            self.topics,
            self.groups,
            self.series
        )
    }
}
