//! The mapping behind a real window. Its memory can change at any time, so no reference to it is ever created.
#![expect(unsafe_code, reason = "a copy from a mapping saves a kernel request per record")]

use super::{Miss, bus_error};
use crate::cpu_cache::prefetch_address;
use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::fs::{OFlags, fcntl_getfl, fstatfs};
use rustix::io::Errno;
use rustix::param::page_size;
use smallvec::SmallVec;
use std::fs::File;
use std::io;
use std::ops::Range;

/// The copy prefetches about this many bytes ahead. The CPU cannot predict where the next range starts.
const PREFETCH_BYTES: usize = 2048;

/// A mapped part of a file.
#[derive(Debug)]
pub(super) struct Pages {
    map: MmapRaw,
    /// The position of the mapping in the file.
    start: u64,
    /// The number of leading bytes that were cached, and are in the page tables.
    populated: usize,
}

impl Pages {
    /// May block.
    pub(super) fn map(file: &File, part: Range<u64>) -> io::Result<Pages> {
        bus_error::install()?;
        // mmap(2) holds the address space's lock, which all cores need. It must not wait for a file server, or for the
        // journal to record an access time.
        if !is_local(file)? || !fcntl_getfl(file)?.contains(OFlags::NOATIME) {
            return Err(Errno::OPNOTSUPP.into());
        }
        let size = usize::try_from(part.end.saturating_sub(part.start)).map_err(io::Error::other)?;
        if !part.start.is_multiple_of(page_size() as u64) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let map = MmapOptions::new()
            .offset(part.start)
            .len(size)
            .map_raw_read_only(file)?;
        map.advise(Advice::Random)?;
        // Only ordinary reads load pages, because they are admitted to the disk and report its errors.
        let populated = cached_end(&map, 0..size)?;
        map.advise_range(Advice::PopulateRead, 0, populated)?;
        Ok(Pages {
            map,
            start: part.start,
            populated,
        })
    }

    pub(super) fn copy(&self, ranges: &[(u64, usize)], into: &mut Vec<u8>) -> Result<(), Miss> {
        let Some((first, last)) = ranges.first().zip(ranges.last()) else {
            return Ok(());
        };
        let span = self.locate(first)?.start..self.locate(last)?.end;
        if cached_end(&self.map, span.clone()).ok() != Some(span.end) {
            return Err(Miss::LostPage);
        }
        self.copy_cached(ranges, into)
    }

    fn copy_cached(&self, ranges: &[(u64, usize)], into: &mut Vec<u8>) -> Result<(), Miss> {
        let mut copy = || {
            let (mut ahead, mut prefetched) = (ranges.iter(), 0);
            for range in ranges {
                let from = self.locate(range)?;
                while prefetched < PREFETCH_BYTES + from.len().min(PREFETCH_BYTES)
                    && let Some(next) = ahead.next()
                {
                    let next = self.locate(next)?;
                    let size = next.len().min(PREFETCH_BYTES);
                    prefetch_address(self.map.as_ptr().wrapping_add(next.start), size);
                    prefetched += size;
                }
                prefetched -= from.len().min(PREFETCH_BYTES);
                into.reserve(from.len());
                // SAFETY: `locate` has checked that the source is within the mapping, and a fault there is handled.
                // `into` has room for the bytes, and any value is a valid byte.
                unsafe {
                    let end = into.as_mut_ptr().add(into.len());
                    end.copy_from_nonoverlapping(self.map.as_ptr().add(from.start), from.len());
                    into.set_len(into.len() + from.len());
                }
            }
            Ok(())
        };
        bus_error::guarded(&self.map, &mut copy).unwrap_or(Err(Miss::LostPage))
    }

    /// The offsets of a (position, size) range in the mapping.
    fn locate(&self, &(position, size): &(u64, usize)) -> Result<Range<usize>, Miss> {
        match usize::try_from(position.wrapping_sub(self.start)) {
            Ok(start) if start <= self.populated && size <= self.populated - start => Ok(start..start + size),
            _ => Err(Miss::NotMapped),
        }
    }
}

/// Whether the file is on ext4, XFS, Btrfs, F2FS, tmpfs or overlayfs. The type of `f_type` depends on the platform.
fn is_local(file: &File) -> io::Result<bool> {
    let magic_numbers = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x0102_1994, 0x794c_7630];
    Ok(magic_numbers.contains(&fstatfs(file)?.f_type))
}

/// The offset in `within`, a range of the mapping, up to which all pages are cached.
fn cached_end(map: &MmapRaw, within: Range<usize>) -> io::Result<usize> {
    let page = page_size();
    let start = within.start - within.start % page;
    let size = within.end.saturating_sub(start);
    let mut states = SmallVec::<u8, 1024>::new();
    states.resize(size.div_ceil(page), 0);
    let address = map.as_mut_ptr().wrapping_add(start);
    // SAFETY: the call does not access the mapping, and writes one byte per page, for which `states` has room.
    if unsafe { libc::mincore(address.cast(), size, states.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let missing = states.iter().position(|state| state & 1 == 0);
    Ok(missing.map_or(within.end, |cached| start + cached * page))
}

#[cfg(test)]
mod tests;
