//! A server's process, and the commands that run beside it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const START_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running server. Dropping it kills the process.
pub(crate) struct ServerProcess {
    child: Child,
    log: PathBuf,
}

impl ServerProcess {
    /// Runs `command` in `directory`, which gets the properties file and the log. Returns once the server is ready.
    pub(crate) fn start(mut command: Command, directory: &Path, config: &str) -> io::Result<ServerProcess> {
        fs::write(directory.join("conf"), config)?;
        command.args(["-c", "conf"]);
        ServerProcess::launch(command, directory)
    }

    /// Like [`ServerProcess::start`], for a server whose arguments already name its configuration.
    pub(crate) fn launch(mut command: Command, directory: &Path) -> io::Result<ServerProcess> {
        command.current_dir(directory).env_remove("NAMESRV_ADDR");
        let log = directory.join("log");
        let output = File::create(&log)?;
        let child = spawn(command.stdout(output.try_clone()?).stderr(output))?;
        let (mut server, deadline) = (ServerProcess { child, log }, Instant::now() + START_LIMIT);
        while !server.log()?.contains("boot success") {
            if server.child.try_wait()?.is_some() || Instant::now() > deadline {
                let log = server.log()?;
                return Err(io::Error::other(format!("the server did not start:\n{log}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(server)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn log(&self) -> io::Result<String> {
        fs::read_to_string(&self.log)
    }

    /// Shuts the server down cleanly.
    pub(crate) fn stop(&mut self) -> io::Result<()> {
        run(Command::new("kill").arg(self.id().to_string()))?;
        self.child.wait().map(drop)
    }
}

impl Drop for ServerProcess {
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
