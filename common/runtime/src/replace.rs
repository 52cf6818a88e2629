//! Atomic replacement of a real file, preserving symbolic links, mode and owner.

use crate::file::{parent, temporary_name};
use crate::mounts::LINKS_MAX;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The permissions of the new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// The permissions of the replaced file, or else the default.
    Inherited,
    /// Accessible to the owner only.
    Private,
}

/// Writes a temporary file beside the target and renames it. Blocks the thread.
pub(crate) fn replace(path: &Path, contents: &[u8], access: Access) -> io::Result<()> {
    let (target, existing) = follow_links(path)?;
    let model = existing.filter(|_existing| access == Access::Inherited);
    write_and_install(&target, &[contents], access, model.as_ref(), |new| {
        fs::rename(new, &target)
    })
}

/// Implements [`crate::file::rotate`]. Blocks the thread.
pub(crate) fn rotate(path: &Path, previous: &Path, parts: &[impl AsRef<[u8]>]) -> io::Result<()> {
    write_and_install(path, parts, Access::Inherited, None, |new| {
        match renameat_with(CWD, new, CWD, path, RenameFlags::EXCHANGE) {
            Ok(()) => fs::rename(new, previous),
            // There is no file yet, or the file system (NFS) or a system call filter does not support the exchange.
            Err(Errno::NOENT | Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::PERM) => {
                match fs::rename(path, previous) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => fs::rename(new, path),
                }
            }
            Err(error) => Err(error.into()),
        }
    })
}

/// Writes and syncs a temporary file beside `target`, lets `install` rename it, and syncs the directory.
fn write_and_install(
    target: &Path,
    parts: &[impl AsRef<[u8]>],
    access: Access,
    model: Option<&Metadata>,
    install: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = temporary_name(target);
    let replaced = create(&temporary, access, model).and_then(|mut file| {
        parts.iter().try_for_each(|part| file.write_all(part.as_ref()))?;
        file.sync_all()?;
        // Opened before the rename, so that running out of descriptors leaves the old file in place.
        let directory = File::open(parent(target))?;
        install(&temporary)?;
        directory.sync_all()
    });
    if replaced.is_err() {
        // A partial file would waste space on a full disk. It may not exist.
        let _absent = fs::remove_file(&temporary);
    }
    replaced
}

/// Resolves symbolic links in `path`. Returns the final target, with its metadata if it exists.
fn follow_links(path: &Path) -> io::Result<(PathBuf, Option<Metadata>)> {
    let mut path = path.to_owned();
    for _link in 0..LINKS_MAX {
        match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_symlink() => path = parent(&path).join(fs::read_link(&path)?),
            Ok(metadata) => return Ok((path, Some(metadata))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((path, None)),
            Err(error) => return Err(error),
        }
    }
    Err(Errno::LOOP.into())
}

fn create(path: &Path, access: Access, model: Option<&Metadata>) -> io::Result<File> {
    let restricted = access == Access::Private || model.is_some();
    let mut options = fs::OpenOptions::new();
    options
        .write(true)
        .create_new(true)
        .mode(if restricted { 0o600 } else { crate::file::FILE_MODE });
    let file = match options.open(path) {
        // Left by a crash, possibly with a wider mode.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::remove_file(path)?;
            options.open(path)?
        }
        opened => opened?,
    };
    if let Some(model) = model {
        copy_access(&file, model)?;
    }
    Ok(file)
}

fn copy_access(file: &File, model: &Metadata) -> io::Result<()> {
    use std::os::unix::fs::{PermissionsExt as _, fchown};
    let own = file.metadata()?;
    let mut mode = model.mode() & 0o777;
    if own.uid() != model.uid() {
        // Only root may give a file away; otherwise this user, who may replace the file anyway, owns it.
        let _not_root = fchown(file, Some(model.uid()), None);
    }
    if own.gid() != model.gid() && fchown(file, None, Some(model.gid())).is_err() {
        // The group's permissions must not pass to a different group.
        mode &= !0o070 | (mode << 3);
    }
    if own.mode() & 0o777 == mode {
        return Ok(());
    }
    match file.set_permissions(fs::Permissions::from_mode(mode)) {
        // File systems without modes refuse this; the file then stays private.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        set => set,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn a_link_stays_a_link_and_its_target_keeps_its_mode() {
        let directory = tempfile::tempdir().unwrap();
        let (link, target) = (directory.path().join("link"), directory.path().join("real/file"));
        fs::create_dir(parent(&target)).unwrap();
        fs::write(&target, "old").unwrap();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).unwrap();
        symlink("real/file", &link).unwrap();
        replace(&link, b"new", Access::Inherited).unwrap();
        assert!(link.is_symlink());
        assert_eq!((fs::read(&target).unwrap(), mode(&target)), (b"new".to_vec(), 0o640));
    }

    #[test]
    fn a_rotation_keeps_the_last_two_versions_and_a_failed_one_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let (path, previous) = (directory.path().join("file"), directory.path().join("previous"));
        let versions = || [&path, &previous].map(|path| fs::read_to_string(path).unwrap_or_default());
        for expected in [["1", ""], ["2", "1"], ["3", "2"]] {
            rotate(&path, &previous, &[expected[0]]).unwrap();
            assert_eq!(versions(), expected);
        }
        fs::remove_file(&path).unwrap();
        rotate(&path, &previous, &["4"]).unwrap();
        assert_eq!(versions(), ["4", "2"]);
        fs::create_dir(temporary_name(&path)).unwrap();
        rotate(&path, &previous, &["5"]).unwrap_err();
        assert_eq!(versions(), ["4", "2"]);
    }

    #[test]
    fn a_private_file_does_not_take_the_mode_of_a_leftover() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        for leftover in [path.clone(), temporary_name(&path)] {
            fs::write(&leftover, "old").unwrap();
            fs::set_permissions(&leftover, fs::Permissions::from_mode(0o666)).unwrap();
        }
        replace(&path, b"secret", Access::Private).unwrap();
        assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"secret".to_vec(), 0o600));
    }

    #[test]
    fn a_loop_of_links_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("loop");
        symlink("loop", &path).unwrap();
        assert!(replace(&path, b"", Access::Inherited).is_err());
    }
}
