//! Control of the global allocator, mimalloc.

use crate::world::is_simulated;
use std::ffi::c_long;

/// So long that the allocator acts by itself only if the background thread does not run.
const FALLBACK_DELAY_MS: c_long = 60_000;

/// For a background thread that calls [`release_memory`] every second. Otherwise the allocator does that within some
/// allocation, which stalls a serving core for 10 to 30 ms after a checkpoint of large tables.
#[expect(unsafe_code, reason = "mimalloc publishes no safe wrapper of its options")]
pub(crate) fn leave_releasing_to_caller() {
    // SAFETY: it stores one word in a static table. A thread that still reads the old delay only purges earlier.
    unsafe { libmimalloc_sys::mi_option_set_default(libmimalloc_sys::mi_option_purge_delay, FALLBACK_DELAY_MS) };
}

/// Like [`release_memory`], but also for the programs that use the C library's allocator, which would keep the memory
/// of a past burst for ever. It locks that allocator for some milliseconds.
pub(crate) fn release_all_memory() {
    release_memory();
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "libc has no safe wrapper of malloc_trim")]
    // SAFETY: it takes no pointer and touches only free memory; any thread may call it at any time.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Releases to the OS the free memory that this thread caches, and that which no thread caches. An idle thread would
/// otherwise keep its cache.
#[expect(unsafe_code, reason = "mimalloc publishes no safe wrapper of mi_collect")]
pub fn release_memory() {
    if !is_simulated() {
        // SAFETY: it takes no pointer and touches only free memory; any thread may call it at any time.
        unsafe { libmimalloc_sys::mi_collect(true) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "the tests have another global allocator")]
    fn memory_that_is_freed_between_live_blocks_is_released() {
        const SIZE: usize = 512 << 10;
        let page = rustix::param::page_size();
        // SAFETY: each block is written only within its size, and freed once. `mincore` writes one byte for one page.
        let resident = unsafe {
            let blocks: Vec<_> = (0..16).map(|_| libmimalloc_sys::mi_malloc(SIZE)).collect();
            blocks.iter().for_each(|block| block.write_bytes(1, SIZE));
            blocks
                .iter()
                .step_by(2)
                .for_each(|block| libmimalloc_sys::mi_free(*block));
            release_memory();
            Vec::from_iter(blocks.iter().map(|block| {
                let (middle, mut state) = (block.map_addr(|start| (start + SIZE / 2) / page * page), 0);
                assert_eq!(libc::mincore(middle, page, &raw mut state), 0);
                state & 1
            }))
        };
        assert_eq!(resident, [0, 1].repeat(8));
    }
}
