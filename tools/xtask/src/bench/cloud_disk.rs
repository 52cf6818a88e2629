//! A model of a general-purpose cloud volume: ext4 on a loop device, whose requests and bandwidth a cgroup limits.
//!
//! Unlike most real volumes, it limits reads and writes separately and adds no latency. The [`Sandbox`] removes the
//! mount and the cgroup, and the kernel frees the loop device with the mount.

use super::cluster::output_of;
use super::sandbox::{CGROUP_LINK, MOUNT_POINT, Sandbox};
use crate::run::failed_to;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

const REQUESTS_PER_SECOND: u32 = 3000;
const BYTES_PER_SECOND: u32 = 125 << 20;
/// The image is a sparse file.
pub(super) const IMAGE_BYTES: u64 = 64 << 30;
const SECTOR_BYTES: u64 = 512;
const CGROUPS_V1: &str = "/sys/fs/cgroup/blkio";
const CGROUPS_V2: &str = "/sys/fs/cgroup";

pub(super) struct CloudDisk {
    image: PathBuf,
    mount_point: PathBuf,
    cgroup: PathBuf,
}

impl CloudDisk {
    pub(super) fn create(sandbox: &Sandbox) -> Result<CloudDisk, String> {
        if !fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
            return Err("it needs root, for a loop device and a cgroup".to_owned());
        }
        let directory = sandbox.directory();
        let disk = CloudDisk {
            image: directory.join("disk.img"),
            mount_point: directory.join(MOUNT_POINT),
            cgroup: cgroup_root()?.join(format!("ringmq-bench-{}", std::process::id())),
        };
        symlink(&disk.cgroup, directory.join(CGROUP_LINK)).map_err(failed_to("link", &disk.cgroup))?;
        for path in [&disk.cgroup, &disk.mount_point] {
            fs::create_dir(path).map_err(failed_to("create", path))?;
        }
        let image = File::create(&disk.image).and_then(|image| image.set_len(IMAGE_BYTES));
        image.map_err(failed_to("create", &disk.image))?;
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-E", "lazy_itable_init=1,lazy_journal_init=1"]);
        output_of("mkfs.ext4", mkfs.arg(&disk.image).output())?;
        disk.mount()?;
        Ok(disk)
    }

    /// Applies the limits to all threads of a process.
    pub(super) fn throttle(&self, pid: u32) -> Result<(), String> {
        write(&self.cgroup.join("cgroup.procs"), &pid.to_string())
    }

    pub(super) fn remount(&self) -> Result<(), String> {
        output_of("umount", Command::new("umount").arg(&self.mount_point).output())?;
        self.mount()
    }

    pub(super) fn bytes_read(&self) -> Result<u64, String> {
        let path = PathBuf::from(format!("/sys/dev/block/{}/stat", self.device()?));
        let text = fs::read_to_string(&path).map_err(failed_to("read", &path))?;
        let sectors = text
            .split_whitespace()
            .nth(2)
            .and_then(|field| field.parse::<u64>().ok());
        Ok(sectors.ok_or_else(|| format!("{} has no sector count", path.display()))? * SECTOR_BYTES)
    }

    /// Each mount can get another loop device, so it sets the limits again.
    fn mount(&self) -> Result<(), String> {
        let mut mount = Command::new("mount");
        // Otherwise the kernel would write the inode tables during the measurement.
        mount.args(["-o", "loop,noinit_itable"]);
        output_of("mount", mount.args([&self.image, &self.mount_point]).output())?;
        let device = self.device()?;
        // A loop device can inherit a much larger value than the usual default of a disk.
        write(
            Path::new(&format!("/sys/dev/block/{device}/queue/read_ahead_kb")),
            "128",
        )?;
        let limits = [
            ("read_iops", "riops", REQUESTS_PER_SECOND),
            ("write_iops", "wiops", REQUESTS_PER_SECOND),
            ("read_bps", "rbps", BYTES_PER_SECOND),
            ("write_bps", "wbps", BYTES_PER_SECOND),
        ];
        limits.into_iter().try_for_each(|(v1_name, v2_name, limit)| {
            if self.cgroup.starts_with(CGROUPS_V1) {
                let file = self.cgroup.join(format!("blkio.throttle.{v1_name}_device"));
                write(&file, &format!("{device} {limit}"))
            } else {
                write(&self.cgroup.join("io.max"), &format!("{device} {v2_name}={limit}"))
            }
        })
    }

    /// Returns `MAJOR:MINOR`.
    fn device(&self) -> Result<String, String> {
        let mut command = Command::new("mountpoint");
        let output = output_of("mountpoint", command.arg("-d").arg(&self.mount_point).output())?;
        Ok(String::from_utf8_lossy(&output).trim().to_owned())
    }
}

fn cgroup_root() -> Result<&'static Path, String> {
    if Path::new(CGROUPS_V1).is_dir() {
        return Ok(Path::new(CGROUPS_V1));
    }
    let control = Path::new(CGROUPS_V2).join("cgroup.subtree_control");
    let controllers = fs::read_to_string(&control).unwrap_or_default();
    if controllers.split_whitespace().any(|name| name == "io") {
        return Ok(Path::new(CGROUPS_V2));
    }
    Err(format!("no cgroup can limit I/O; write +io to {}", control.display()))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(failed_to("write", path))
}
