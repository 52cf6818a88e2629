//! An ext4 file system on a dedicated device.

use super::{must, text, until_released};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Whether the file system has a journal. Without one, a device error does not make it read-only immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Journal {
    With,
    Without,
}

/// A mounted ext4, unmounted on drop. Stop the processes that use it first.
#[derive(Debug)]
pub struct Ext4 {
    device: PathBuf,
    at: PathBuf,
    mounted: bool,
}

impl Ext4 {
    /// Creates a file system on the device and mounts it.
    pub fn make(device: &Path, at: &Path, journal: Journal) -> Ext4 {
        let mut arguments = vec![
            "-q",
            "-F",
            "-m",
            "0",
            "-E",
            "lazy_itable_init=0,lazy_journal_init=0,nodiscard",
        ];
        if journal == Journal::Without {
            arguments.extend(["-O", "^has_journal"]);
        }
        arguments.push(text(device));
        must("mkfs.ext4", &arguments);
        Ext4::mount(device, at)
    }

    /// Mounts the existing file system on the device.
    pub fn mount(device: &Path, at: &Path) -> Ext4 {
        std::fs::create_dir_all(at).unwrap_or_else(|error| panic!("cannot create {}: {error}", at.display()));
        let mut ext4 = Ext4 {
            device: device.to_owned(),
            at: at.to_owned(),
            mounted: false,
        };
        ext4.mount_again();
        ext4
    }

    pub fn path(&self) -> &Path {
        &self.at
    }

    /// Remounts after [`Ext4::unmount`], which replays the journal.
    pub fn mount_again(&mut self) {
        must("mount", &["-t", "ext4", text(&self.device), text(&self.at)]);
        self.mounted = true;
    }

    pub fn unmount(&mut self) {
        if std::mem::take(&mut self.mounted) {
            let outcome = until_released("umount", &[text(&self.at)]);
            outcome.unwrap_or_else(|problem| panic!("{problem}"));
            // The mount namespace of a concurrent test can have a copy of the mount, and the next mount would then
            // reuse the old, possibly failed file system. Removing the mount point detaches all copies.
            let renewed = std::fs::remove_dir(&self.at).and_then(|()| std::fs::create_dir(&self.at));
            renewed.unwrap_or_else(|error| panic!("failed to recreate {}: {error}", self.at.display()));
        }
    }

    /// Simulates a power cut: data and journal entries that have not reached the device are discarded, and all later
    /// calls fail.
    pub fn pull_the_plug(&self) {
        let top = File::open(&self.at).unwrap_or_else(|error| panic!("cannot open {}: {error}", self.at.display()));
        shut_down(&top).unwrap_or_else(|error| panic!("cannot shut {} down: {error}", self.at.display()));
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        if self.mounted
            && let Err(problem) = until_released("umount", &[text(&self.at)])
        {
            eprintln!("{problem}");
        }
    }
}

/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. No standard utility issues this ioctl.
#[expect(
    unsafe_code,
    reason = "ioctls have no safe API, and nothing else shuts down a mounted file system"
)]
fn shut_down(top: &File) -> io::Result<()> {
    const NO_LOG_FLUSH: u32 = 2;
    const SHUTDOWN: rustix::ioctl::Opcode = rustix::ioctl::opcode::read::<u32>(b'X', 125);
    // SAFETY: the kernel's ext4.h defines this number with a pointer to one u32, which it only reads.
    let request = unsafe { rustix::ioctl::Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH) };
    // SAFETY: the request above is complete, and a file that is not on ext4 refuses it with ENOTTY.
    unsafe { rustix::ioctl::ioctl(top, request) }.map_err(io::Error::from)
}
