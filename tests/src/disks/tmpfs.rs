//! A small file system in memory.

use super::{must, run, text};
use std::path::Path;
use tempfile::TempDir;

/// A mounted tmpfs, unmounted when dropped.
#[derive(Debug)]
pub struct Tmpfs(TempDir);

impl Tmpfs {
    /// Skips the test if this process may not mount.
    pub fn mount(bytes: usize) -> Tmpfs {
        let dir = tempfile::Builder::new().prefix("ringmq-disk-").tempdir();
        let dir = dir.expect("a temporary directory can be created");
        let size = format!("size={bytes}");
        if let Err(why) = run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", text(dir.path())]) {
            skip::because(&format!("mounting a tmpfs needs root: {why}"));
        }
        Tmpfs(dir)
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn resize(&self, bytes: usize) {
        must("mount", &["-o", &format!("remount,size={bytes}"), text(self.path())]);
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // A lazy unmount succeeds while a killed process still holds files.
        if let Err(problem) = run("umount", &["-l", text(self.path())]) {
            eprintln!("{problem}");
        }
    }
}
