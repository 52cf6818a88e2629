//! A broker's process, and the commands that run beside it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const START_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running broker. Dropping it kills the process.
pub(crate) struct BrokerProcess {
    child: Child,
    log: PathBuf,
}

impl BrokerProcess {
    /// Runs `command` in `directory`, which gets the properties file and the log. Returns once the broker is ready.
    pub(crate) fn start(mut command: Command, directory: &Path, config: &str) -> io::Result<BrokerProcess> {
        fs::write(directory.join("conf"), config)?;
        command.args(["-c", "conf"]);
        command.current_dir(directory).env_remove("NAMESRV_ADDR");
        let log = directory.join("log");
        let output = File::create(&log)?;
        let child = spawn(command.stdout(output.try_clone()?).stderr(output))?;
        let (mut broker, deadline) = (BrokerProcess { child, log }, Instant::now() + START_LIMIT);
        while !broker.log()?.contains("boot success") {
            if broker.child.try_wait()?.is_some() || Instant::now() > deadline {
                let log = broker.log()?;
                return Err(io::Error::other(format!("the broker did not start:\n{log}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(broker)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn log(&self) -> io::Result<String> {
        fs::read_to_string(&self.log)
    }

    /// Shuts the broker down cleanly.
    pub(crate) fn stop(&mut self) -> io::Result<()> {
        run(Command::new("kill").arg(self.id().to_string()))?;
        self.child.wait().map(drop)
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    command.spawn().map_err(|error| {
        let program = command.get_program().display();
        io::Error::other(format!("failed to run {program}: {error}; install it"))
    })
}

/// Runs a command to its end. If it fails, the error has its message.
pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let output = spawn(command.stderr(Stdio::piped()))?.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{command:?} failed: {message}")))
}
