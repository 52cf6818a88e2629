//! Starts a name server, a controller, a broker or a proxy: of this version, of an earlier release, or Apache's.

use super::{PortBlock, Process, Release, apache, binary, write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A cold start takes milliseconds; a JVM and a busy machine take longer.
pub(super) const START_LIMIT: Duration = Duration::from_secs(60);

/// A program with its configuration file, usually from [`super::Config::write`]. To restart it, boot it again: the
/// file is not rewritten, so the changes that the server has saved stay.
#[derive(Clone, Debug)]
pub struct Server {
    pub file: PathBuf,
    program: &'static str,
    programs: Programs,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
}

/// The implementation and version to run.
#[derive(Clone, Debug)]
pub enum Programs {
    Current,
    Released(Release),
    /// From this directory of jars. The server's home is the directory of its configuration file.
    Apache(PathBuf),
}

impl Server {
    pub fn new(program: &'static str, file: PathBuf) -> Server {
        Server {
            file,
            program,
            programs: Programs::Current,
            arguments: Vec::new(),
            environment: Vec::new(),
        }
    }

    /// A proxy on loopback for the block's name server. `more` has further entries for its `rmq-proxy.json`, in the
    /// form `, "key": value`.
    pub fn proxy(dir: &Path, ports: PortBlock, more: &str) -> Server {
        let text = format!(
            r#"{{"grpcServerPort": {}, "remotingListenPort": {}, "bindAddress": "127.0.0.1"{more}}}"#,
            ports.grpc, ports.remoting_proxy
        );
        Server::new("mqproxy", write(dir, "rmq-proxy.json", &text)).option("-n", &ports.namesrv_address())
    }

    pub fn using(mut self, programs: &Programs) -> Server {
        self.programs = programs.clone();
        self
    }

    /// Adds a command-line option.
    pub fn option(mut self, name: &str, value: &str) -> Server {
        self.arguments.extend([name, value].map(str::to_owned));
        self
    }

    /// Adds a command-line option without a value.
    pub fn flag(mut self, name: &str) -> Server {
        self.arguments.push(name.to_owned());
        self
    }

    /// Adds environment variables.
    pub fn variables(mut self, variables: impl IntoIterator<Item = (impl Into<String>, String)>) -> Server {
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value));
        self.environment.extend(variables);
        self
    }

    /// The server's name in the messages of failed tests.
    pub fn name(&self) -> String {
        let file = self.file.file_name().expect("a file has a name");
        format!("{} ({})", self.program, file.display())
    }

    pub fn command(&self) -> Command {
        let home = self.file.parent().expect("a file is in a directory");
        let mut command = match &self.programs {
            Programs::Current => Command::new(binary(self.program)),
            Programs::Released(release) => Command::new(release.program(self.program)),
            Programs::Apache(jars) => apache::server(jars, self.program, home),
        };
        command
            // The user's environment must not affect the test.
            .env_remove("NAMESRV_ADDR")
            // In a shared home directory, a name server would expect the brokers of an earlier test.
            .env("HOME", home)
            .envs(self.environment.iter().cloned())
            .args(&self.arguments)
            .arg(if self.program == "mqproxy" { "-pc" } else { "-c" })
            .arg(&self.file);
        command
    }

    /// Starts the server without waiting for it.
    pub fn spawn(&self) -> Process {
        Process::start(&self.name(), &mut self.command())
    }

    /// Starts the server and waits for its `boot success` line.
    pub fn boot(&self) -> Process {
        self.boot_within(START_LIMIT)
    }

    pub fn boot_within(&self, limit: Duration) -> Process {
        let mut process = self.spawn();
        process.await_boot(limit);
        process
    }
}

/// Like [`Server::boot`], for a server with a wrapper command or without a configuration file.
pub fn boot(name: &str, command: &mut Command) -> Process {
    let mut process = Process::start(name, command);
    process.await_boot(START_LIMIT);
    process
}
