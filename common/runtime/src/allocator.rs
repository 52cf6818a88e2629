//! Control of the global allocator, mimalloc.

use crate::world::is_simulated;
use std::ffi::c_long;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// `mi_option_purge_delay`, which the bindings do not name: the milliseconds until freed memory returns to the OS.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
/// The allocator's default delay.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
/// So long that the allocator acts by itself only if the background thread does not run.
const FALLBACK_DELAY_MS: c_long = 60_000;

/// Starts a thread that releases freed memory to the OS. Otherwise the allocator does that within some allocation, which
/// stalls a serving core for 10 to 30 ms after a checkpoint of large tables. Only the first call has an effect.
///
/// # Errors
/// The thread cannot be created. The allocator then keeps its default behavior.
#[expect(unsafe_code, reason = "mimalloc publishes no safe wrapper of its options")]
pub fn release_in_background() -> io::Result<()> {
    static IS_STARTED: AtomicBool = AtomicBool::new(false);
    if is_simulated() || IS_STARTED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    std::thread::Builder::new().name("memory".to_owned()).spawn(|| {
        // The allocator ignores threads that have never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            std::thread::sleep(PURGE_INTERVAL);
            release_memory();
        }
    })?;
    // SAFETY: it stores one word in a static table. A thread that still reads the old delay only purges earlier.
    unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY, FALLBACK_DELAY_MS) };
    Ok(())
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

    /// Detects an allocator version that numbers its options differently.
    #[test]
    #[expect(unsafe_code, reason = "mimalloc publishes no safe wrapper of its options")]
    fn the_option_is_the_purge_delay() {
        // SAFETY: it only reads a static table.
        let delay_ms = unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(u128::try_from(delay_ms), Ok(PURGE_INTERVAL.as_millis()));
    }
}
