//! Builds or finds RingMQ's programs and Apache RocketMQ's jars.

use super::{Broker, Options};
use crate::run;
use std::path::{Path, PathBuf};
use std::process::Command;

const PROGRAMS: [&str; 3] = ["mqnamesrv", "mqbroker", "mqbench"];

pub(super) struct Programs {
    pub(super) directory: PathBuf,
    /// Absent if Apache is not measured.
    pub(super) apache_jars: Option<PathBuf>,
}

impl Programs {
    pub(super) fn prepare(options: &Options) -> Result<Programs, String> {
        // The jars come first, so that a missing Java is reported before the long build.
        let wants_apache = options.brokers.contains(&Broker::Apache);
        let apache_jars = wants_apache.then(|| apache_jars(options)).transpose()?;
        let directory = options.programs.clone().map_or_else(build, Ok)?;
        match PROGRAMS.iter().find(|name| !directory.join(name).is_file()) {
            Some(name) => Err(format!(
                "{} does not contain {name}; correct --programs or RINGMQ_BIN_DIR, or omit both to build the programs",
                directory.display()
            )),
            None => Ok(Programs { directory, apache_jars }),
        }
    }
}

/// The directory in which Cargo builds, when it runs in the workspace.
pub(super) fn target() -> PathBuf {
    run::workspace().join(run::target())
}

fn build() -> Result<PathBuf, String> {
    let mut cargo = run::command("cargo");
    cargo.args(["build", "--release", "--package", "ringmq"]);
    cargo.args(PROGRAMS.iter().flat_map(|name| ["--bin", name]));
    execute(&mut cargo)?;
    Ok(target().join("release"))
}

fn apache_jars(options: &Options) -> Result<PathBuf, String> {
    if !run::succeeds("java", &["-version"]) {
        return Err("java is not installed; install Java 17, or pass --brokers ringmq".to_owned());
    }
    let directory = options.apache_lib.clone().map_or_else(download, Ok)?;
    let mut files = std::fs::read_dir(&directory).into_iter().flatten().flatten();
    if !files.any(|file| file.file_name().to_string_lossy().starts_with("rocketmq-broker-")) {
        return Err(format!(
            "{} has no rocketmq-broker jar; correct --apache-lib or RINGMQ_APACHE_LIB, or omit both to download the jars",
            directory.display()
        ));
    }
    Ok(directory)
}

/// Uses the same Maven project and directory as the system tests, so the jars are downloaded only once.
fn download() -> Result<PathBuf, String> {
    let project = run::workspace().join("tests/apache/migration/pom.xml");
    let output = target().join("clients/apache");
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    // Maven writes this jar before it copies the others, so a failed download must remove it.
    let marker = output.join("apache.jar");
    if modified(&marker) < modified(&project) || !output.join("lib").is_dir() {
        if !run::succeeds("mvn", &["--version"]) {
            return Err("mvn is not installed; install Maven, or pass Apache's jars with --apache-lib".to_owned());
        }
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "-f"]).arg(project);
        maven.arg(format!("-Dbuild.dir={}", output.display())).arg("package");
        execute(&mut maven).inspect_err(|_error| drop(std::fs::remove_file(&marker)))?;
    }
    Ok(output.join("lib"))
}

/// Runs a build command with all of its output on standard error.
fn execute(command: &mut Command) -> Result<(), String> {
    let text = format!("{command:?}").replace('"', "");
    eprintln!("+ {text}");
    let status = command.current_dir(run::workspace()).stdout(std::io::stderr()).status();
    match status.map_err(|error| format!("cannot run {text}: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("{text} failed with {status}")),
    }
}
