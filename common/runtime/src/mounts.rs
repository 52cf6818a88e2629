//! Detects file systems that are mounted late. Until then, their mount points look like unused directories.

use crate::world::is_simulated;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// Linux follows at most this many links in one path.
pub(crate) const LINKS_MAX: usize = 40;
const MOUNTED: &str = "/proc/self/mounts";

/// A mount point in `/etc/fstab` without a file system.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is listed in /etc/fstab, but is not mounted", .0.display())]
pub struct Unmounted(pub PathBuf);

impl Unmounted {
    pub const FIX: &str = "mount it, or remove it from /etc/fstab";
}

/// Checks that `path` may be created. One that exists passes, because the entry in `/etc/fstab` may be obsolete.
///
/// # Errors
/// The path is missing, and belongs on a file system that is not mounted.
pub fn check(path: &Path) -> Result<(), Unmounted> {
    if is_simulated() || path.exists() {
        return Ok(());
    }
    unmounted_above(path).map_or(Ok(()), Err)
}

/// The file system that would hide `path` if it were mounted.
#[must_use]
pub fn unmounted_above(path: &Path) -> Option<Unmounted> {
    let places = places_of(path);
    unmounted(|point| places.iter().any(|place| place.starts_with(point)))
}

/// The missing file system of an empty directory beneath `path`, whose relative path starts with `prefix`.
#[must_use]
pub fn unmounted_beneath(path: &Path, prefix: &str) -> Option<Unmounted> {
    let place = places_of(path).pop()?;
    unmounted(|point| {
        point
            .strip_prefix(&place)
            .is_ok_and(|rest| rest.to_string_lossy().starts_with(prefix))
            && !point.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    })
}

fn unmounted(is_wanted: impl Fn(&Path) -> bool) -> Option<Unmounted> {
    // Containers often lack these files.
    let fstab = std::fs::read("/etc/fstab").ok()?;
    let mounted: Vec<PathBuf> = mount_points(&std::fs::read(MOUNTED).ok()?).collect();
    // Mounted file systems are not accessed, because an unrelated one could hang.
    let mut absent = mount_points(&fstab).filter(|point| point.parent().is_some() && !mounted.contains(point));
    let is_match = |point: &PathBuf| {
        places_of(point)
            .pop()
            .is_some_and(|point| !mounted.contains(&point) && is_wanted(&point))
    };
    absent.find(is_match).map(Unmounted)
}

/// Notices mounts that appear or disappear beneath a directory. All points are relative to it.
pub(crate) struct Submounts {
    table: File,
    directory: PathBuf,
    initial: BTreeSet<PathBuf>,
    /// `None` while the table has changes that are not read yet.
    current: Option<BTreeSet<PathBuf>>,
}

impl Submounts {
    pub(crate) fn watch(directory: &Path) -> io::Result<Submounts> {
        let mut submounts = Submounts {
            table: File::open(MOUNTED)?,
            directory: directory.canonicalize()?,
            initial: BTreeSet::new(),
            current: None,
        };
        submounts.initial = submounts.read()?;
        Ok(submounts)
    }

    /// Whether a relative path leads to another file system than it did at first.
    pub(crate) fn have_replaced(&mut self, path: &Path) -> io::Result<bool> {
        let has_changed = || {
            poll(
                &mut [PollFd::new(&self.table, PollFlags::PRI)],
                Some(&Timespec::default()),
            )
        };
        if rustix::io::retry_on_intr(has_changed)? > 0 {
            self.current = None;
        }
        let current = self.current.take().map_or_else(|| self.read(), Ok)?;
        Ok(self
            .current
            .insert(current)
            .symmetric_difference(&self.initial)
            .any(|point| path.starts_with(point)))
    }

    fn read(&mut self) -> io::Result<BTreeSet<PathBuf>> {
        let mut table = Vec::new();
        self.table.rewind()?;
        self.table.read_to_end(&mut table)?;
        let others = mount_points(&table).filter(|point| *point != self.directory);
        Ok(others
            .filter_map(|point| Some(point.strip_prefix(&self.directory).ok()?.to_owned()))
            .collect())
    }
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

/// The second column of a file in the format of fstab(5).
fn mount_points(table: &[u8]) -> impl Iterator<Item = PathBuf> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        fields.next().filter(|source| !source.starts_with(b"#"))?;
        let point = fields.next().filter(|point| point.starts_with(b"/"))?;
        (fields.next() != Some(b"swap")).then(|| unescape(point))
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
        let points: Vec<PathBuf> = mount_points(table).collect();
        assert_eq!(
            points,
            [
                PathBuf::from("/my data"),
                OsString::from_vec(b"/\xff\\9".to_vec()).into()
            ]
        );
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
