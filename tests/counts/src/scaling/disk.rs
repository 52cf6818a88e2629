//! An ext4 volume on a loop device that only one broker uses, so that the device's counters are that broker's.
//!
//! The volume is mounted in a private namespace, and its image has no name. However this program ends, the kernel
//! therefore frees the mount, the device and the image.

use crate::process::run;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};
use tempfile::TempDir;

/// The image is sparse. On a smaller volume, a broker with many shards would choose smaller segments.
const IMAGE_BYTES: u64 = 1 << 40;
const SECTOR_BYTES: u64 = 512;
/// The environment variable that marks this program as restarted in its own namespace.
const IN_NAMESPACE: &str = "RINGMQ_COUNTS_IN_NAMESPACE";

pub(super) struct Disk {
    directory: TempDir,
    mount_point: PathBuf,
    /// The device's directory in sysfs.
    device: PathBuf,
}

impl Disk {
    pub(super) fn create() -> io::Result<Disk> {
        let directory = tempfile::tempdir()?;
        let (image, mount_point) = (directory.path().join("image"), directory.path().join("disk"));
        File::create(&image)?.set_len(IMAGE_BYTES)?;
        fs::create_dir(&mount_point)?;
        let lazy = "lazy_itable_init=1,lazy_journal_init=1";
        run(Command::new("mkfs.ext4").args(["-q", "-E", lazy]).arg(&image))?;
        // Without `noinit_itable`, the kernel would write the inode tables during the count.
        let options = ["-o", "loop,noinit_itable"];
        run(Command::new("mount").args(options).args([&image, &mount_point]))?;
        let number = fs::metadata(&mount_point)?.dev();
        let (major, minor) = (rustix::fs::major(number), rustix::fs::minor(number));
        let disk = Disk {
            directory,
            mount_point,
            device: format!("/sys/dev/block/{major}:{minor}").into(),
        };
        fs::remove_file(image)?;
        // A loop device can inherit a much larger value than the usual default of a disk.
        fs::write(disk.device.join("queue/read_ahead_kb"), "128")?;
        Ok(disk)
    }

    /// A directory outside the volume, for the broker's other files.
    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn store(&self) -> PathBuf {
        self.mount_point.join("store")
    }

    /// Writes all dirty pages, which would otherwise be counted for a later workload.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.mount_point)?)?)
    }

    /// Evicts the store's files, so that reads reach the device, as they do when the store is larger than the memory.
    pub(super) fn empty_page_cache(&self) -> io::Result<()> {
        self.sync()?;
        let evict = "-type f -exec dd if={} iflag=nocache count=0 status=none ;";
        run(Command::new("find").arg(self.store()).args(evict.split(' ')))
    }

    /// Returns the requests and the bytes of all reads and writes so far.
    pub(super) fn totals(&self) -> io::Result<(u64, u64)> {
        let stat = fs::read_to_string(self.device.join("stat"))?;
        parse_totals(&stat).ok_or_else(|| io::Error::other(format!("invalid statistics of a block device: {stat}")))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // After an error, the mount ends with the namespace.
        drop(run(Command::new("umount").arg("--lazy").arg(&self.mount_point)));
    }
}

/// Restarts this program in a private mount namespace, unless it is already there.
pub(super) fn enter_mount_namespace() -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        let message = "--scaling needs root, to mount a loop device and to count system calls";
        return Err(io::Error::other(message));
    }
    if env::var_os(IN_NAMESPACE).is_some() {
        return Ok(());
    }
    let mut unshare = Command::new("unshare");
    unshare.arg("--mount").arg(env::current_exe()?);
    let error = unshare.args(env::args_os().skip(1)).env(IN_NAMESPACE, "1").exec();
    Err(io::Error::other(format!("failed to run unshare: {error}; install it")))
}

/// The kernel counts a sync's cache flush as a write without bytes, so the separate field for flushes is not added.
fn parse_totals(stat: &str) -> Option<(u64, u64)> {
    let field = |index| stat.split_whitespace().nth(index)?.parse::<u64>().ok();
    let (reads, sectors_read, writes, sectors_written) = (field(0)?, field(2)?, field(4)?, field(6)?);
    Some((reads + writes, (sectors_read + sectors_written) * SECTOR_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_are_added() {
        let stat = "      10   1   80   5   200   2   1600   7   0   9   12   3   0   64   0   50   4\n";
        assert_eq!(parse_totals(stat), Some((210, 1680 * 512)));
        assert_eq!(parse_totals("10 1 80 5"), None);
    }
}
