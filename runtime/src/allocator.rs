//! Control of the global allocator, mimalloc.

use crate::world::is_simulated;

/// Returns the memory that this thread has freed to the OS. The allocator does that by itself only while it is in use.
#[expect(unsafe_code, reason = "mimalloc publishes no safe wrapper of mi_collect")]
pub fn release_memory() {
    if !is_simulated() {
        // SAFETY: it takes no pointer and touches only free memory; any thread may call it at any time.
        unsafe { libmimalloc_sys::mi_collect(true) };
    }
}
