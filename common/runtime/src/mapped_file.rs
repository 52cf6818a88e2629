//! Memory-mapped files, for tools that read at random: the kernel loads only the accessed pages, without an extra copy.
//!
//! Use it only for files that are never truncated: an access past the new end kills the process. A broker appends to,
//! replaces or deletes its index files, all of which a mapping survives. It may truncate its commitlog, so that is read
//! by other means, such as [`crate::MappedWindow`].

use std::fs::File;
use std::io;
use std::path::Path;

/// A read-only mapping of a file that must not be truncated.
#[derive(Debug)]
pub struct MappedFile(memmap2::Mmap);

impl MappedFile {
    /// Maps a file at its current length.
    ///
    /// # Errors
    /// As open(2) and mmap(2).
    pub fn open(path: &Path) -> io::Result<MappedFile> {
        let file = File::open(path)?;
        // SAFETY: the bytes are plain data without invalid values. A concurrent writer can only make two reads differ,
        // and callers validate what they decode, as with any file. See the module documentation for truncation.
        #[expect(unsafe_code, reason = "a mapped file can be changed by others; see SAFETY")]
        let map = unsafe { memmap2::Mmap::map(&file)? };
        Ok(MappedFile(map))
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The `size` bytes at `position`, or fewer at the end of the file.
    #[must_use]
    pub fn part(&self, position: u64, size: usize) -> &[u8] {
        let rest = usize::try_from(position).ok().and_then(|at| self.0.get(at..));
        let rest = rest.unwrap_or_default();
        rest.get(..size).unwrap_or(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_ends_where_the_file_does() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, b"0123456789").unwrap();
        let file = MappedFile::open(&path).unwrap();
        assert_eq!((file.part(2, 3), file.part(8, 3)), (&b"234"[..], &b"89"[..]));
        assert_eq!((file.part(10, 1), file.part(u64::MAX, 1)), (&b""[..], &b""[..]));
        std::fs::write(&path, b"").unwrap();
        assert_eq!(MappedFile::open(&path).unwrap().bytes(), b"");
    }
}
