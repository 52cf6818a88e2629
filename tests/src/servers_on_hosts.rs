//! Runs RingMQ's programs on testbed hosts, each with its own home directory.

use crate::harness::{Process, Server, binary, boot, write};
use crate::hosts::{Hosts, address};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Hosts and their home directories.
#[derive(Debug)]
pub struct Testbed {
    pub hosts: Hosts,
    homes: TempDir,
}

impl Testbed {
    /// # Errors
    /// If this machine cannot create the hosts.
    pub fn new(hosts: u8) -> Result<Testbed, String> {
        let homes = tempfile::Builder::new()
            .prefix("ringmq-hosts-")
            // Keeps the files for debugging.
            .disable_cleanup(std::env::var_os("RINGMQ_TEST_KEEP").is_some())
            .tempdir()
            .map_err(|error| error.to_string())?;
        for host in 1..=hosts {
            std::fs::create_dir(homes.path().join(address(host))).map_err(|error| error.to_string())?;
        }
        Ok(Testbed {
            hosts: Hosts::new(hosts)?,
            homes,
        })
    }

    pub fn home(&self, host: u8) -> PathBuf {
        self.homes.path().join(address(host))
    }

    /// Writes a file into a host's home.
    pub fn write(&self, host: u8, name: &str, text: &str) -> PathBuf {
        write(&self.home(host), name, text)
    }

    /// A command that runs a RingMQ program on a host.
    pub fn command(&self, host: u8, program: &str) -> Command {
        self.on(host, &Command::new(binary(program)))
    }

    /// Moves a command to a host, keeping its arguments and environment.
    pub fn on(&self, host: u8, program: &Command) -> Command {
        let mut command = self.hosts.command(host, program.get_program());
        let variables = program.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command.args(program.get_args()).envs(variables);
        command.env("HOME", self.home(host)).current_dir(self.home(host));
        command
    }

    /// Like [`Server::boot`], on a host.
    pub fn boot(&self, host: u8, server: &Server) -> Process {
        let name = format!("{} on {}", server.name(), address(host));
        boot(&name, &mut self.on(host, &server.command()))
    }

    /// Starts a name server on its default port.
    pub fn name_server(&self, host: u8) -> Process {
        boot(
            &format!("mqnamesrv on {}", address(host)),
            &mut self.command(host, "mqnamesrv"),
        )
    }

    /// Starts a broker with a configuration file. `name_servers` is passed as `-n`.
    pub fn broker(&self, host: u8, file: &Path, name_servers: &str) -> Process {
        self.boot(
            host,
            &Server::new("mqbroker", file.to_owned()).option("-n", name_servers),
        )
    }
}

/// The `-n` value for name servers on these hosts.
pub fn name_servers(hosts: &[u8]) -> String {
    let addresses: Vec<String> = hosts.iter().map(|host| format!("{}:9876", address(*host))).collect();
    addresses.join(";")
}
