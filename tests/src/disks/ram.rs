//! Disks without free space: filled by a file, or a zram device with a hidden memory limit.

use super::run;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::File;
use std::path::{Path, PathBuf};

/// A file that occupies all free space of a file system; deleted on drop.
#[derive(Debug)]
pub struct Filler {
    path: PathBuf,
}

impl Filler {
    /// Allocates space until none is left.
    pub fn fill(directory: &Path) -> Filler {
        let path = directory.join("filler");
        let file = File::create(&path).unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()));
        let mut end = 0;
        for piece in [64 << 20, 1 << 20, 4096] {
            while fallocate(&file, FallocateFlags::empty(), end, piece).is_ok() {
                end += piece;
            }
        }
        Filler { path }
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            eprintln!("cannot remove {}: {error}", self.path.display());
        }
    }
}

/// Reading this file creates a device and returns its number.
pub(super) const HOT_ADD: &str = "/sys/class/zram-control/hot_add";

/// A compressed in-memory disk with a limit that the file system cannot see. Writes beyond it fail with EIO.
#[derive(Debug)]
pub struct Zram {
    number: String,
}

impl Zram {
    pub fn new(size: u64) -> Zram {
        let number = std::fs::read_to_string(HOT_ADD).unwrap_or_else(|error| panic!("{HOT_ADD}: {error}"));
        let zram = Zram {
            number: number.trim().to_owned(),
        };
        zram.set("disksize", &size.to_string());
        zram
    }

    pub fn device(&self) -> PathBuf {
        format!("/dev/zram{}", self.number).into()
    }

    /// With `true`, every write that needs a new page fails. `false` removes the limit.
    pub fn limit(&self, limited: bool) {
        self.set("mem_limit", if limited { "4096" } else { "0" });
    }

    fn set(&self, name: &str, value: &str) {
        let path = format!("/sys/block/zram{}/{name}", self.number);
        std::fs::write(&path, value).unwrap_or_else(|error| panic!("cannot write {value} to {path}: {error}"));
    }
}

impl Drop for Zram {
    fn drop(&mut self) {
        let remove = format!("echo {} > /sys/class/zram-control/hot_remove", self.number);
        if let Err(problem) = run("sh", &["-c", &remove]) {
            eprintln!("{problem}");
        }
    }
}
