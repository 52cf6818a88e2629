//! Disks that can be filled, frozen, shut down and made to fail: loop devices, small file systems, zram and a FUSE
//! disk.
//!
//! They need root and devices that some machines lack; [`missing`] reports which. Each resource is released on drop,
//! including after a panic.

mod ext4;
mod frozen;
mod loops;
mod ram;
mod recorded;
mod tmpfs;

pub use ext4::{Ext4, Journal};
pub use frozen::Frozen;
pub use loops::Loop;
pub use ram::{Filler, Zram};
pub use recorded::{Fate, RecordedDisk, Recording};
pub use tmpfs::Tmpfs;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Time allowed for the kernel to release the resources of a killed process.
const RELEASE_LIMIT: Duration = Duration::from_secs(20);

/// A machine capability that a fault needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Root, and loop devices with ext4 on them.
    LoopExt4,
    /// `fsfreeze`.
    Freeze,
    /// `/dev/fuse`.
    Fuse,
    /// zram devices.
    Zram,
    /// libfaketime.
    FakeTime,
}

/// Describes the requirements that this machine does not meet, if any.
pub fn missing(requirements: &[Requirement]) -> Option<String> {
    let lacks = |requirement: &Requirement| match requirement {
        Requirement::LoopExt4 if !rustix::process::geteuid().is_root() => Some("root"),
        Requirement::LoopExt4 if !Path::new("/dev/loop-control").exists() => Some("loop devices"),
        Requirement::LoopExt4 if !runs("mkfs.ext4", &["-V"]) => Some("mkfs.ext4"),
        Requirement::Freeze if !runs("fsfreeze", &["--version"]) => Some("fsfreeze"),
        Requirement::Fuse if !Path::new("/dev/fuse").exists() => Some("FUSE"),
        Requirement::Zram if !may_make_zram() => Some("zram"),
        Requirement::FakeTime if faketime().is_none() => Some("libfaketime"),
        _ => None,
    };
    let lacking: Vec<&str> = requirements.iter().filter_map(lacks).collect();
    (!lacking.is_empty()).then(|| format!("no {}", lacking.join(", no ")))
}

/// Checks only the file mode, because reading the file creates a device. Where new devices are forbidden, not even root
/// may read it.
fn may_make_zram() -> bool {
    std::fs::metadata(ram::HOT_ADD).is_ok_and(|file| file.permissions().mode() & 0o400 != 0)
}

/// The path of the multithreaded libfaketime library.
pub fn faketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?;
    let libraries = folders
        .flatten()
        .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    libraries.into_iter().find(|library| library.exists())
}

fn runs(program: &str, arguments: &[&str]) -> bool {
    let output = Command::new(program).args(arguments).output();
    output.is_ok_and(|output| output.status.success())
}

/// Runs a program to completion and returns its standard output.
fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    Err(format!(
        "{program} {} exited with {}: {}",
        arguments.join(" "),
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}

fn must(program: &str, arguments: &[&str]) -> String {
    run(program, arguments).unwrap_or_else(|problem| panic!("{problem}"))
}

/// Retries a program until it succeeds: the files of a killed io_uring process close shortly after it exits.
fn until_released(program: &str, arguments: &[&str]) -> Result<(), String> {
    let end = Instant::now() + RELEASE_LIMIT;
    loop {
        match run(program, arguments) {
            Ok(_) => return Ok(()),
            Err(problem) if Instant::now() >= end => return Err(problem),
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("paths of tests are UTF-8")
}
