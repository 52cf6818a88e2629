//! A server of a soak, with the places where its resources can be counted.

use std::path::{Path, PathBuf};
use tests::harness::{Config, PortBlock, Process};

pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) process: Process,
    pub(crate) ports: PortBlock,
    pub(crate) data: PathBuf,
    pub(crate) is_broker: bool,
    /// The sessions and the logged bytes at the last sample.
    pub(crate) sampled: (u64, u64),
}

impl Node {
    /// The only port of a block that no other service uses.
    pub(crate) fn http_port(ports: PortBlock) -> u16 {
        ports.namesrv + 2
    }

    pub(crate) fn broker(name: &str, process: Process, ports: PortBlock, data: &Path) -> Node {
        Node {
            name: name.to_owned(),
            process,
            ports,
            data: data.to_owned(),
            is_broker: true,
            sampled: (0, 0),
        }
    }

    pub(crate) fn name_server(dir: &Path) -> Node {
        Node::start(dir, "namesrv", |ports, data| {
            Config::name_server(ports).path("kvConfigPath", data.join("kv.json"))
        })
    }

    pub(crate) fn controller(dir: &Path) -> Node {
        Node::start(dir, "controller", Config::controller)
    }

    fn start(dir: &Path, name: &str, config: fn(PortBlock, &Path) -> Config) -> Node {
        let (ports, data) = (PortBlock::free(), dir.join(format!("{name}-data")));
        std::fs::create_dir(&data).unwrap();
        let config = config(ports, &data).http_port(Node::http_port(ports));
        let server = config.set("metricsPromExporterHost", "127.0.0.1").write(dir, name);
        Node {
            name: name.to_owned(),
            process: server.boot(),
            ports,
            data,
            is_broker: false,
            sampled: (0, 0),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("End of the log of {}:\n{}", self.name, self.process.last_lines(20));
        }
    }
}
