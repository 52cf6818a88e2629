//! Detects file systems that are mounted late. Until then, their mount points look like unused directories.
//!
//! `/etc/fstab` is only a hint, for a directory about which the server has no record of its own.

use crate::world::is_simulated;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// Linux follows at most this many links in one path.
pub(crate) const LINKS_MAX: usize = 40;
const MOUNTED: &str = "/proc/self/mounts";

/// A sign of a missing file system.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unmounted {
    #[error("{} is listed in /etc/fstab, but is not mounted", .0.display())]
    Listed(PathBuf),
    #[error("{} is a dangling link", .0.display())]
    Link(PathBuf),
}

impl Unmounted {
    #[must_use]
    pub fn fix(&self) -> &'static str {
        match self {
            Unmounted::Listed(_) => "mount it, or add the option noauto if the entry is obsolete",
            Unmounted::Link(_) => "mount its disk, or correct the link",
        }
    }
}

/// Checks that `path` may be created. One that exists passes. For `in_use`, see [`unmounted_above`].
///
/// # Errors
/// The path is missing, and belongs on a file system that is not mounted.
pub fn check(path: &Path, in_use: &[&Path]) -> Result<(), Unmounted> {
    if is_simulated() || path.exists() {
        return Ok(());
    }
    let link = path.parent().and_then(dangling_link);
    link.or_else(|| unmounted_above(path, in_use)).map_or(Ok(()), Err)
}

/// Whether a failure to access `path` can end without an operator, because its file system is late or does not respond.
#[must_use]
pub fn is_temporary(path: &Path, error: &io::Error) -> bool {
    match error.kind() {
        kind @ (ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::Other) => {
            let is_late = dangling_link(path).is_some() || !unmounted_entries(path).is_empty();
            // A file that was missing may have arrived since.
            if path.exists() {
                kind == ErrorKind::NotFound
            } else {
                is_late
            }
        }
        ErrorKind::NotADirectory
        | ErrorKind::IsADirectory
        | ErrorKind::InvalidData
        | ErrorKind::InvalidInput
        | ErrorKind::InvalidFilename
        | ErrorKind::FileTooLarge
        | ErrorKind::ReadOnlyFilesystem => false,
        _ => Errno::from_io_error(error) != Some(Errno::LOOP),
    }
}

/// The link without a target that `path` leads through.
#[must_use]
pub fn dangling_link(path: &Path) -> Option<Unmounted> {
    let is_dangling = |path: &&Path| path.is_symlink() && matches!(path.try_exists(), Ok(false));
    Some(Unmounted::Link(path.ancestors().find(is_dangling)?.to_owned()))
}

/// The file system that is expected to arrive, and would then hide `path`.
///
/// An entry counts as obsolete if its mount point does not exist, or if the server already lives beneath it: with its
/// program, a pinned directory or an existing file of `in_use`.
#[must_use]
pub fn unmounted_above(path: &Path, in_use: &[&Path]) -> Option<Unmounted> {
    let is_used = |point: &Path| {
        let files = in_use.iter().map(PathBuf::from).chain(std::env::current_exe());
        let mut used = files.chain(crate::pinned::paths());
        used.any(|used| used.canonicalize().is_ok_and(|used| used.starts_with(point)))
    };
    let is_expected = |entry: &Entry| entry.is_automatic && entry.point.canonicalize().is_ok_and(|at| !is_used(&at));
    let expected = unmounted_entries(path).into_iter().find(is_expected)?;
    Some(Unmounted::Listed(expected.point))
}

/// The entries of `/etc/fstab` that lie between `path` and the file system that holds it now.
fn unmounted_entries(path: &Path) -> Vec<Entry> {
    // Containers often lack these files.
    let (Ok(fstab), Ok(mounted)) = (std::fs::read("/etc/fstab"), std::fs::read(MOUNTED)) else {
        return Vec::new();
    };
    let places = places_of(path);
    let is_above = |point: &Path| places.last().is_some_and(|place| place.starts_with(point));
    let holders = entries(&mounted).map(|entry| entry.point).filter(|at| is_above(at));
    let holder = holders.max().unwrap_or_else(|| "/".into());
    entries(&fstab)
        // Other mount points are not accessed, because they could hang.
        .filter(|entry| places.iter().any(|place| place.starts_with(&entry.point)))
        .filter(|entry| {
            let point = places_of(&entry.point).pop();
            point.is_some_and(|point| is_above(&point) && !holder.starts_with(point))
        })
        .collect()
}

/// Notices mounts that appear or disappear beneath a directory, or at the targets of its links.
pub(crate) struct Submounts {
    directory: PathBuf,
    initial: BTreeSet<PathBuf>,
    table: Mutex<Table>,
}

struct Table {
    file: File,
    /// The mount points that differ from the initial ones. `None` while the file has changes that are not read yet.
    changed: Option<Arc<[PathBuf]>>,
}

impl Submounts {
    pub(crate) fn watch(directory: &Path) -> io::Result<Submounts> {
        let file = File::open(MOUNTED)?;
        Ok(Submounts {
            directory: directory.canonicalize()?,
            initial: read_points(&file)?,
            table: Mutex::new(Table { file, changed: None }),
        })
    }

    /// Whether a relative path leads to another file system than it did at first.
    pub(crate) fn have_replaced(&self, path: &Path) -> io::Result<bool> {
        let changed = self.changed()?;
        let is_affected = |place: &PathBuf| changed.iter().any(|point| place.starts_with(point));
        // Links are followed without the lock, because their disk can stall.
        Ok(!changed.is_empty() && places_of(&self.directory.join(path)).iter().any(is_affected))
    }

    fn changed(&self) -> io::Result<Arc<[PathBuf]>> {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let has_changed = || {
            poll(
                &mut [PollFd::new(&table.file, PollFlags::PRI)],
                Some(&Timespec::default()),
            )
        };
        if rustix::io::retry_on_intr(has_changed)? > 0 {
            table.changed = None;
        }
        if let Some(changed) = &table.changed {
            return Ok(Arc::clone(changed));
        }
        let current = read_points(&table.file)?;
        let changed = current.symmetric_difference(&self.initial);
        // The directory itself is compared by its inode.
        let changed = changed.filter(|point| !self.directory.starts_with(point));
        Ok(Arc::clone(table.changed.insert(changed.cloned().collect())))
    }
}

fn read_points(mut file: &File) -> io::Result<BTreeSet<PathBuf>> {
    let mut table = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut table)?;
    Ok(entries(&table).map(|entry| entry.point).collect())
}

/// Returns the absolute path, and its form after each symbolic link. A link's target need not exist.
fn places_of(path: &Path) -> Vec<PathBuf> {
    let follow = |path: &PathBuf| {
        let mut done = PathBuf::new();
        let mut rest = path.components();
        while let Some(part) = rest.next() {
            if part == std::path::Component::ParentDir {
                done.pop();
                return Some(done.join(rest));
            }
            if let Ok(target) = done.join(part).read_link() {
                return Some(done.join(target).join(rest));
            }
            done.push(part);
        }
        None
    };
    std::iter::successors(std::path::absolute(path).ok(), follow)
        .take(LINKS_MAX)
        .collect()
}

/// A line of a file in the format of fstab(5).
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    point: PathBuf,
    /// Whether a boot mounts it.
    is_automatic: bool,
}

fn entries(table: &[u8]) -> impl Iterator<Item = Entry> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        fields.next().filter(|source| !source.starts_with(b"#"))?;
        let point = fields.next().filter(|point| point.starts_with(b"/"))?;
        let kind = fields.next().unwrap_or_default();
        let mut options = fields.next().unwrap_or_default().rsplit(|byte| *byte == b',');
        (!matches!(kind, b"swap" | b"ignore")).then(|| Entry {
            point: unescape(point),
            is_automatic: options.find(|option| matches!(*option, b"auto" | b"noauto")) != Some(b"noauto"),
        })
    })
}

/// Replaces octal escapes, such as `\040` for a space.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let Some((first, rest)) = field.split_first() {
        let digits = rest.get(..3).filter(|_digits| *first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_swap_are_no_mount_points() {
        let table =
            b" # a /old ext4\n\nUUID=1\t/my\\040data/  xfs nofail\r\n/f none swap\n/f /f swap\nlone\nx /\xff\\9";
        let points: Vec<PathBuf> = entries(table).map(|entry| entry.point).collect();
        assert_eq!(
            points,
            [
                PathBuf::from("/my data"),
                OsString::from_vec(b"/\xff\\9".to_vec()).into()
            ]
        );
    }

    #[test]
    fn the_last_of_auto_and_noauto_applies() {
        let table = b"a /a xfs\na /a xfs noauto,auto\na /a xfs noauto_da_alloc\na /a xfs auto,noauto,nofail 0 0";
        let automatic: Vec<bool> = entries(table).map(|entry| entry.is_automatic).collect();
        assert_eq!(automatic, [true, true, true, false]);
    }

    #[test]
    fn only_errors_of_the_file_system_itself_are_temporary() {
        let is_late = |errno: Errno| is_temporary(Path::new("/proc/missing"), &errno.into());
        for errno in [
            Errno::NOTCONN,
            Errno::STALE,
            Errno::IO,
            Errno::HOSTDOWN,
            Errno::TIMEDOUT,
            Errno::NODEV,
        ] {
            assert!(is_late(errno), "{errno}");
        }
        for errno in [
            Errno::NOENT,
            Errno::ACCESS,
            Errno::ISDIR,
            Errno::NOTDIR,
            Errno::LOOP,
            Errno::NAMETOOLONG,
        ] {
            assert!(!is_late(errno), "{errno}");
        }
    }

    #[test]
    fn a_link_leads_to_its_missing_target_and_a_loop_ends() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        std::os::unix::fs::symlink("a/../disk/store", root.join("link")).unwrap();
        std::os::unix::fs::symlink("loop", root.join("loop")).unwrap();
        assert_eq!(
            places_of(&root.join("link/lock")).pop(),
            Some(root.join("disk/store/lock"))
        );
        assert_eq!(places_of(&root.join("loop")).len(), LINKS_MAX);
    }
}
