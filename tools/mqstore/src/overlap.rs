//! Keeps the destination of a command apart from its source, which must never be modified.

use super::files::Error;
use std::io;
use std::path::{Component, Path, PathBuf};

/// Checks that no destination is a source, is inside one, or contains one. Symbolic links are resolved, and the paths
/// need not exist.
///
/// # Errors
/// [`Error::Overlap`], [`Error::Io`]
pub(super) fn check_separate<'a>(
    sources: impl IntoIterator<Item = &'a PathBuf>,
    destination: &Path,
) -> Result<(), Error> {
    let to = resolved(destination)?;
    for source in sources {
        let from = resolved(source)?;
        let relation = match (to.starts_with(&from), from.starts_with(&to)) {
            (false, false) => continue,
            (true, true) => "is the same directory as",
            (true, false) => "is inside",
            (false, true) => "contains",
        };
        return Err(Error::Overlap {
            destination: destination.to_owned(),
            relation,
            directory: source.clone(),
        });
    }
    Ok(())
}

/// Returns the canonical path that a directory has, or will have once it is created.
fn resolved(path: &Path) -> Result<PathBuf, Error> {
    let mut resolved = PathBuf::new();
    let absolute = std::path::absolute(path).map_err(Error::io("resolve", path))?;
    for component in absolute.components() {
        if component == Component::ParentDir {
            resolved.pop();
            continue;
        }
        resolved.push(component);
        match resolved.canonicalize() {
            Ok(canonical) => resolved = canonical,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Error::io("resolve", path)(error)),
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_directories_are_found_through_links_and_missing_parents() {
        let root = tempfile::tempdir().unwrap();
        let source = root.path().join("store");
        std::fs::create_dir(&source).unwrap();
        std::os::unix::fs::symlink(&source, root.path().join("link")).unwrap();
        let check = |to: &str| check_separate([&source], &root.path().join(to));
        for to in ["store", "store/a/b", "link", "link/a", "new/../link/a", ""] {
            assert!(matches!(check(to), Err(Error::Overlap { .. })), "{to}");
        }
        for to in ["store2", "link/../new", "new/store"] {
            check(to).unwrap();
        }
    }
}
