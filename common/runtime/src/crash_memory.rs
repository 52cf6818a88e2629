//! Shared memory left by a killed broker. Earlier releases acknowledged messages once they were in this memory, and
//! wrote them to disk later.
//!
//! It is a System V shared memory segment (shmget(2)), which the kernel keeps until it is removed. Startup recovers its
//! contents and removes it. Only tests create new segments.

use crate::world::is_simulated;
use std::io;
use std::ptr::NonNull;

/// A shared memory segment attached to this process. Dropping it detaches the segment but does not remove it.
#[derive(Debug)]
pub struct CrashMemory {
    id: i32,
    size: usize,
    base: NonNull<u8>,
}

impl CrashMemory {
    /// Attaches a shared memory segment left by an earlier process. Returns `None` if it no longer exists.
    ///
    /// # Errors
    /// `ResourceBusy` if a running process has it attached; otherwise the errors of shmctl(2) and shmat(2).
    pub fn attach(id: i32) -> io::Result<Option<CrashMemory>> {
        if is_simulated() {
            return Ok(None);
        }
        let Some((size, attached)) = real::stat(id)? else {
            return Ok(None);
        };
        if attached > 0 {
            return Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("another process has shared memory {id} attached (see ipcs -m)"),
            ));
        }
        let base = real::attach(id)?;
        Ok(Some(CrashMemory { id, size, base }))
    }

    /// For tests: leaves `bytes` in a new segment, as a killed process would, and returns the segment ID.
    ///
    /// # Errors
    /// As shmget(2) and shmat(2).
    pub fn leave(bytes: &[u8]) -> io::Result<i32> {
        let id = real::get(bytes.len())?;
        let memory = CrashMemory {
            id,
            size: bytes.len(),
            base: real::attach(id)?,
        };
        real::store(&memory, bytes);
        Ok(id)
    }

    /// The size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// A copy of `size` bytes at `at`.
    ///
    /// # Panics
    /// The range is out of bounds.
    #[must_use]
    pub fn load(&self, at: usize, size: usize) -> Vec<u8> {
        assert!(
            at.checked_add(size).is_some_and(|end| end <= self.size),
            "{size} bytes at {at} exceed the {} bytes of shared memory",
            self.size
        );
        real::load(self, at, size)
    }

    /// Removes the segment, so that it is not found after a restart.
    ///
    /// # Errors
    /// Same as shmctl(2).
    pub fn remove(self) -> io::Result<()> {
        real::remove(self.id)
    }
}

impl Drop for CrashMemory {
    fn drop(&mut self) {
        real::detach(self);
    }
}

#[expect(
    unsafe_code,
    reason = "the dependencies have no safe wrapper for System V shared memory, which may hold messages"
)]
mod real {
    use super::CrashMemory;
    use std::io;
    use std::ptr::NonNull;

    /// Creates a zeroed segment that only this user can access.
    pub(super) fn get(size: usize) -> io::Result<i32> {
        // SAFETY: the call takes no pointers.
        let id = unsafe { libc::shmget(libc::IPC_PRIVATE, size, libc::IPC_CREAT | 0o600) };
        if id < 0 {
            Err(io::Error::last_os_error())
        } else {
            Ok(id)
        }
    }

    pub(super) fn attach(id: i32) -> io::Result<NonNull<u8>> {
        // SAFETY: with no address given, the kernel chooses one where nothing is mapped.
        let address = unsafe { libc::shmat(id, std::ptr::null(), 0) };
        if address.addr() == usize::MAX {
            return Err(io::Error::last_os_error());
        }
        NonNull::new(address.cast::<u8>()).ok_or_else(|| io::ErrorKind::InvalidInput.into())
    }

    pub(super) fn store(memory: &CrashMemory, bytes: &[u8]) {
        assert!(bytes.len() <= memory.size, "the bytes exceed the segment");
        // SAFETY: the range lies in the segment, which is mapped for as long as `memory` lives; no reference into it
        // exists.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), memory.base.as_ptr(), bytes.len()) }
    }

    /// Copies `size` bytes at offset `at`. The caller must have checked the bounds.
    pub(super) fn load(memory: &CrashMemory, at: usize, size: usize) -> Vec<u8> {
        let mut bytes = vec![0; size];
        // SAFETY: as in `store`, with source and destination swapped.
        unsafe { std::ptr::copy_nonoverlapping(memory.base.as_ptr().add(at), bytes.as_mut_ptr(), size) };
        bytes
    }

    pub(super) fn detach(memory: &CrashMemory) {
        // SAFETY: it was attached at this address, once, and nothing refers to it any more.
        let _detached = unsafe { libc::shmdt(memory.base.as_ptr().cast()) };
    }

    /// Returns the size and attachment count of a segment; `None` if it does not exist.
    pub(super) fn stat(id: i32) -> io::Result<Option<(usize, u64)>> {
        // SAFETY: all bytes of the structure may be zero; the kernel fills it in.
        let mut found: libc::shmid_ds = unsafe { std::mem::zeroed() };
        // SAFETY: the structure outlives the call.
        if unsafe { libc::shmctl(id, libc::IPC_STAT, &raw mut found) } == 0 {
            return Ok(Some((found.shm_segsz, found.shm_nattch)));
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::EINVAL | libc::EIDRM) => Ok(None),
            _ => Err(error),
        }
    }

    pub(super) fn remove(id: i32) -> io::Result<()> {
        // SAFETY: this command takes no structure.
        let done = unsafe { libc::shmctl(id, libc::IPC_RMID, std::ptr::null_mut()) };
        if done == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_can_be_attached_exclusively_until_it_is_removed() {
        let id = CrashMemory::leave(b"left by a broker").unwrap();
        let memory = CrashMemory::attach(id)
            .unwrap()
            .expect("the segment outlives its creator");
        assert_eq!((memory.size(), memory.load(8, 8)), (16, b"a broker".to_vec()));
        let busy = CrashMemory::attach(id).unwrap_err();
        assert_eq!(busy.kind(), io::ErrorKind::ResourceBusy, "{busy}");
        memory.remove().unwrap();
        assert!(CrashMemory::attach(id).unwrap().is_none());
    }
}
