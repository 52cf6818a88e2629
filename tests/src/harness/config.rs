//! Builds the properties file of a name server, a controller or a broker. If a key is repeated, its last value wins.

use super::{PortBlock, Server, write};
use std::fmt::{self, Display};
use std::path::Path;

/// The configuration of one server. The constructors set only its identity, addresses and directories, so a test
/// states every other difference from the defaults.
#[derive(Clone, Debug)]
#[must_use]
pub struct Config {
    program: &'static str,
    lines: Vec<String>,
}

impl Config {
    /// An empty configuration.
    pub fn of(program: &'static str) -> Config {
        Config {
            program,
            lines: Vec::new(),
        }
    }

    fn on_loopback(program: &'static str, port: u16) -> Config {
        Config::of(program)
            .set("listenPort", port)
            .set("bindAddress", "127.0.0.1")
    }

    /// A name server on loopback.
    pub fn name_server(ports: PortBlock) -> Config {
        Config::on_loopback("mqnamesrv", ports.namesrv)
    }

    /// One of the name servers of a cluster with elections. Each block has a name server with a controller.
    pub fn name_server_with_controller(blocks: &[PortBlock], number: usize, data: &Path) -> Config {
        Config::name_server(blocks[number])
            .path("kvConfigPath", data.join("kv.json"))
            .embed_controller(blocks, number, data)
    }

    /// A standalone controller without peers, on the block's name server port.
    pub fn controller(ports: PortBlock, data: &Path) -> Config {
        Config::on_loopback("mqcontroller", ports.namesrv).raft([ports.namesrv_address()], 0, data)
    }

    /// A broker of the replica group `name`, on loopback.
    pub fn broker(name: &str, ports: PortBlock, store: &Path) -> Config {
        Config::on_loopback("mqbroker", ports.broker)
            .set("brokerName", name)
            .lines("brokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1")
            .path("storePathRootDir", store)
    }

    /// Runs the controller of `blocks[number]` in this name server. The other blocks have its peers.
    pub fn embed_controller(self, blocks: &[PortBlock], number: usize, data: &Path) -> Config {
        let peers = blocks.iter().map(PortBlock::controller_address);
        self.set("enableControllerInNamesrv", true).raft(peers, number, data)
    }

    fn raft(self, peers: impl IntoIterator<Item = String>, number: usize, data: &Path) -> Config {
        let peers = (0..).zip(peers).map(|(peer, address)| format!("n{peer}-{address}"));
        self.set("controllerDLegerGroup", "g")
            .list("controllerDLegerPeers", peers)
            .set("controllerDLegerSelfId", format!("n{number}"))
            .path("controllerStorePath", data.join("controller"))
    }

    pub fn role(self, role: &str, broker_id: impl Display) -> Config {
        self.set("brokerRole", role).set("brokerId", broker_id)
    }

    /// The broker registers with the name servers of these blocks.
    pub fn name_servers(self, blocks: &[PortBlock]) -> Config {
        self.list("namesrvAddr", blocks.iter().map(PortBlock::namesrv_address))
    }

    /// The controllers of these blocks elect the master of the broker's replica group.
    pub fn controllers(self, blocks: &[PortBlock]) -> Config {
        self.set("enableControllerMode", true)
            .list("controllerAddr", blocks.iter().map(PortBlock::controller_address))
    }

    /// The broker serves metrics, health checks and the console on this port.
    pub fn http_port(self, port: u16) -> Config {
        self.set("metricsExporterType", "PROM")
            .set("metricsPromExporterPort", port)
    }

    pub fn lines(mut self, text: &str) -> Config {
        self.lines.extend(text.lines().map(str::to_owned));
        self
    }

    pub fn set(self, key: &str, value: impl Display) -> Config {
        self.lines(&format!("{key}={value}"))
    }

    pub fn path(self, key: &str, path: impl AsRef<Path>) -> Config {
        self.set(key, path.as_ref().display())
    }

    fn list(self, key: &str, values: impl Iterator<Item = String>) -> Config {
        self.set(key, Vec::from_iter(values).join(";"))
    }

    /// Restores the default of a key that a constructor has set.
    pub fn unset(mut self, key: &str) -> Config {
        self.lines.retain(|line| line.split('=').next() != Some(key));
        self
    }

    /// Writes `NAME.conf` in `dir`, and returns the server that runs with it.
    pub fn write(&self, dir: &Path, name: &str) -> Server {
        Server::new(self.program, write(dir, &format!("{name}.conf"), &self.to_string()))
    }
}

impl Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}
