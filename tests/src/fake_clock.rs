//! A settable wall clock for a real program.

use std::path::{Path, PathBuf};

/// libfaketime's library and the file that it reads.
#[derive(Debug)]
pub struct FakeClock {
    library: PathBuf,
    file: PathBuf,
}

impl FakeClock {
    pub fn new(dir: &Path) -> FakeClock {
        let clock = FakeClock {
            library: crate::disks::faketime().expect("the caller has checked for libfaketime"),
            file: dir.join("clock"),
        };
        clock.set(0);
        clock
    }

    /// Sets the clock's offset from the real time, in seconds.
    pub fn set(&self, ahead: i64) {
        // The rename is atomic, so libfaketime never reads a partial number.
        let new = self.file.with_extension("new");
        std::fs::write(&new, format!("{ahead:+}\n")).expect("the clock's directory is writable");
        std::fs::rename(&new, &self.file).expect("the clock's directory is writable");
    }

    /// The environment variables that make a process use this clock.
    pub fn variables(&self) -> impl Iterator<Item = (&'static str, String)> {
        let file = self.file.display().to_string();
        let library = self.library.display().to_string();
        [
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", file),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            // The monotonic clock does not jump on a real machine either. Older versions know only the second name.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
        .into_iter()
    }
}
