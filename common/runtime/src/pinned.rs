//! Ties a server to the data directories that it found at its start.
//!
//! A mount or a rename can give a path another meaning at any time. A server that continued by path would overwrite the
//! files of a store that it has never opened. So every file operation reaches a pinned directory through its descriptor.

use crate::mounts::Submounts;
use rustix::fs::{Mode, OFlags};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

/// The exit code after which a service manager restarts a server.
const RESTART: i32 = 255;

static PINNED: RwLock<Vec<&'static Pinned>> = RwLock::new(Vec::new());
static PINS_LOCKED: AtomicBool = AtomicBool::new(false);

struct Pinned {
    path: PathBuf,
    directory: OwnedFd,
    /// The descriptor's link in `/proc`, or `path` if that is not mounted.
    link: PathBuf,
    /// `None` without `/proc`.
    submounts: Option<Submounts>,
    /// Whether the server can do nothing useful without this directory.
    is_essential: bool,
}

/// Pins a directory for the life of the process, and creates it if it is missing. The process exits when the
/// directory has left this path, so that a slave takes over and the next start opens what is there.
///
/// # Errors
/// As mkdir(2) and open(2).
pub fn pin(path: &Path) -> io::Result<()> {
    add(path, true)
}

fn add(path: &Path, is_essential: bool) -> io::Result<()> {
    if containing(path).is_some_and(|pinned| pinned.path == path) {
        return Ok(());
    }
    crate::file::create_directory_blocking(path)?;
    let directory = rustix::fs::open(
        resolve(path)?,
        OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    let link = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    let pinned = Pinned {
        path: path.to_owned(),
        directory,
        is_essential,
        submounts: link.exists().then(|| Submounts::watch(path)).transpose()?,
        link: if link.exists() { link } else { path.to_owned() },
    };
    PINNED
        .write()
        .unwrap_or_else(PoisonError::into_inner)
        .push(Box::leak(Box::new(pinned)));
    Ok(())
}

/// Makes [`crate::file::lock`] pin its directory. Only servers call this: a tool may move a store after its use.
pub fn pin_all_locked() {
    PINS_LOCKED.store(true, Ordering::Relaxed);
}

pub(crate) fn on_lock(directory: &Path) -> io::Result<()> {
    if PINS_LOCKED.load(Ordering::Relaxed) {
        add(directory, false)
    } else {
        Ok(())
    }
}

/// Returns the path to pass to system calls.
pub(crate) fn resolve(path: &Path) -> io::Result<PathBuf> {
    let Some(pinned) = containing(path) else {
        return Ok(path.to_owned());
    };
    let relative = path.strip_prefix(&pinned.path).unwrap_or(path);
    if pinned.is_replaced(relative)? {
        tracing::error!(
            path = %path.display(),
            "a mount or a rename has replaced a data directory; exiting without writing to the new one. Data since \
             the start remains in the previous directory; fix: list the disk in /etc/fstab, and leave its mount point empty"
        );
        std::process::exit(RESTART);
    }
    Ok(pinned.link.join(relative))
}

pub(crate) fn paths() -> Vec<PathBuf> {
    let all = PINNED.read().unwrap_or_else(PoisonError::into_inner);
    all.iter().map(|pinned| pinned.path.clone()).collect()
}

fn containing(path: &Path) -> Option<&'static Pinned> {
    let all = PINNED.read().unwrap_or_else(PoisonError::into_inner);
    let above = all.iter().filter(|pinned| path.starts_with(&pinned.path));
    above.max_by_key(|pinned| pinned.path.as_os_str().len()).copied()
}

impl Pinned {
    fn is_replaced(&self, relative: &Path) -> io::Result<bool> {
        let opened = rustix::fs::fstat(&self.directory)?;
        let found = match rustix::fs::stat(&self.path) {
            // After a deletion, the open files are all that remains.
            Err(rustix::io::Errno::NOENT) if self.is_essential && opened.st_nlink > 0 => return Ok(true),
            // With `NotFound`, callers would conclude that their file does not exist.
            Err(rustix::io::Errno::NOENT) => {
                let path = self.path.display();
                let text = format!("the directory {path} was moved, deleted or unmounted; fix: put it back");
                return Err(io::Error::other(text));
            }
            found => found?,
        };
        if (found.st_dev, found.st_ino) != (opened.st_dev, opened.st_ino) {
            return Ok(true);
        }
        let submounts = self.submounts.as_ref();
        submounts.map_or(Ok(false), |submounts| submounts.have_replaced(relative))
    }
}
