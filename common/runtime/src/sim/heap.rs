//! Counts the live heap memory of each simulated process.
//!
//! An allocation belongs to the node that made it, wherever it is freed. The contents of disks and sockets belong to no
//! process. A simulation has one thread, so the counters are per thread.

use crate::sim::NodeId;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Further nodes are not counted.
const NODES_MAX: usize = 64;
const NOBODY: usize = usize::MAX;

thread_local! {
    // These have no destructors, so an allocator may use them at any time.
    static OWNER: Cell<usize> = const { Cell::new(NOBODY) };
    static HEAPS: [Cell<Heap>; NODES_MAX] = const { [const { Cell::new(Heap { live: 0, peak: 0 }) }; NODES_MAX] };
}

/// The global allocator of a test program that calls [`Heap::sample`].
#[derive(Debug)]
pub struct CountingAllocator {
    /// Allocations of exactly this size belong to no node. This hides buffers that come and go by rules of their own.
    pub ignored_size: usize,
}

/// The bytes that a node has requested from the allocator, in all simulations of this thread.
#[derive(Clone, Copy, Debug)]
pub struct Heap {
    pub live: isize,
    /// The highest value of `live` since the previous sample.
    pub peak: isize,
}

impl Heap {
    #[must_use]
    pub fn sample(node: NodeId) -> Heap {
        HEAPS.with(|heaps| {
            let heap = heaps[node.0].get();
            heaps[node.0].replace(Heap {
                peak: heap.live,
                ..heap
            })
        })
    }
}

/// Assigns this thread's allocations until it is dropped.
pub(crate) struct Owner(usize);

impl Owner {
    pub(crate) fn node(node: NodeId) -> Owner {
        Owner(OWNER.replace(node.0))
    }

    /// For memory that is not in a real process.
    pub(crate) fn nobody() -> Owner {
        Owner(OWNER.replace(NOBODY))
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        OWNER.set(self.0);
    }
}

fn count(owner: usize, bytes: isize) {
    HEAPS.with(|heaps| {
        if let Some(heap) = heaps.get(owner) {
            let live = heap.get().live + bytes;
            let peak = heap.get().peak.max(live);
            heap.set(Heap { live, peak });
        }
    });
}

// SAFETY: each block comes from the system's allocator with the requested alignment. It is longer by the number of its
// owner, which follows the caller's bytes.
#[expect(unsafe_code, reason = "an allocator cannot be written without it")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Ok((block, owner_at)) = layout.extend(Layout::new::<[u8; size_of::<usize>()]>()) else {
            return std::ptr::null_mut();
        };
        // SAFETY: the layout is not empty.
        let start = unsafe { System.alloc(block) };
        if !start.is_null() {
            let owner = if layout.size() == self.ignored_size {
                NOBODY
            } else {
                OWNER.get()
            };
            // SAFETY: the block has room for the number at this offset.
            unsafe { start.add(owner_at).cast::<usize>().write_unaligned(owner) };
            count(owner, layout.size().cast_signed());
        }
        start
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        // SAFETY: `alloc` has returned this block with this longer layout, and has written the number.
        unsafe {
            let owner = start.add(layout.size()).cast::<usize>().read_unaligned();
            count(owner, -layout.size().cast_signed());
            let block = Layout::from_size_align_unchecked(layout.size() + size_of::<usize>(), layout.align());
            System.dealloc(start, block);
        }
    }
}
