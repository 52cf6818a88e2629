//! A file descriptor that is closed on a background thread if its file was deleted.
//!
//! The last close of a deleted file frees its blocks. With the mount option `discard`, that can block a core for half a
//! second per log segment.

use std::fs::File;
use std::ops::Deref;
use std::os::fd::{AsFd, BorrowedFd};

/// An open file that is safe to drop on a core's thread.
#[derive(Debug)]
pub(crate) struct OpenFile {
    /// `None` while it is being dropped.
    file: Option<File>,
}

impl From<File> for OpenFile {
    fn from(file: File) -> OpenFile {
        OpenFile { file: Some(file) }
    }
}

impl Deref for OpenFile {
    type Target = File;

    fn deref(&self) -> &File {
        self.file.as_ref().expect("the file is present until drop")
    }
}

impl AsFd for OpenFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        File::as_fd(self)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let Some(file) = self.file.take() else { return };
        let is_deleted = rustix::fs::fstat(&file).is_ok_and(|stat| stat.st_nlink == 0);
        if is_deleted {
            // If the thread cannot be spawned, the file is closed here.
            let _closes = std::thread::Builder::new()
                .name("closer".to_owned())
                .spawn(move || drop(file));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;
    use std::time::{Duration, Instant};

    #[test]
    fn a_deleted_file_is_eventually_closed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (opened, path) = file.into_parts();
        let number = opened.as_raw_fd();
        let shown = format!("/proc/self/fd/{number}");
        path.close().unwrap();
        let is_deleted_file = || std::fs::read_link(&shown).is_ok_and(|to| to.to_string_lossy().ends_with("(deleted)"));
        assert!(is_deleted_file());
        drop(OpenFile::from(opened));
        let limit = Instant::now() + Duration::from_secs(30);
        while is_deleted_file() {
            assert!(Instant::now() < limit, "the file is still open");
            std::thread::yield_now();
        }
    }
}
