//! Identity and inode counts of the file system that holds a path.

use crate::world::is_simulated;
use std::io;
use std::path::Path;

/// File system properties that [`crate::file::disk_space`] does not report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Equal for paths on the same file system.
    pub device: u64,
    /// `None` if the file system creates inodes on demand or does not report them.
    pub inodes: Option<Inodes>,
}

/// Inode counts of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inodes {
    pub total: u64,
    /// Inodes that this process may still use.
    pub available: u64,
}

impl Volume {
    /// Inspects the file system that holds `path`.
    ///
    /// # Errors
    /// Any error from stat(2) or statvfs(3).
    pub fn of(path: &Path) -> io::Result<Volume> {
        if is_simulated() {
            // A simulated node has one disk, without an inode limit.
            return Ok(Volume {
                device: 0,
                inodes: None,
            });
        }
        let counts = rustix::fs::statvfs(path)?;
        Ok(Volume {
            device: rustix::fs::stat(path)?.st_dev,
            inodes: (counts.f_files > 0).then_some(Inodes {
                total: counts.f_files,
                available: counts.f_favail,
            }),
        })
    }
}
