//! One event loop per core, and the only access to disk, network, clock and randomness.
//!
//! All data-path code is written against the concrete types of this crate. Each type is internally an enum with a real
//! variant (tokio for sockets and timers, io_uring or a small thread pool for files) and with the feature `sim`, a simulated one (`sim`,
//! which runs many nodes in one thread under virtual time from one seed). A thread-local context ([`world`]) selects
//! the variant, so other crates need no type parameter for it.

mod aligned;
pub mod allocator;
pub mod background;
pub mod clock;
pub mod collections;
mod control_groups;
pub mod core;
pub mod cpu_cache;
pub mod crash_memory;
pub mod descriptors;
mod direct_file;
mod dual_stack;
pub mod file;
pub mod file_identity;
mod flusher;
pub mod histogram;
pub mod invariant;
pub mod kernel;
pub mod log_io;
pub mod low_priority;
pub mod machine;
pub mod mailbox;
mod mapped_file;
pub mod mapped_window;
pub mod mark;
pub mod memory;
pub mod mounts;
pub mod objects;
mod open_file;
pub mod output;
pub mod pinned;
pub mod probe;
mod real_file;
mod replace;
pub mod resolver;
mod retries;
mod ring;
pub mod rng;
pub mod service_manager;
pub mod signal;
#[cfg(feature = "sim")]
pub mod sim;
pub mod socket;
pub mod splice;
pub mod stalls;
pub mod sync;
pub mod task;
mod time_slice;
pub mod time_zone;
pub mod timer;
pub mod tls;
pub mod user_file;
pub mod volume;
#[cfg(feature = "sim")]
mod world;
#[cfg(not(feature = "sim"))]
mod world {
    pub(crate) const fn is_simulated() -> bool {
        false
    }
}

/// `#[runtime::boxed(?Send)]` makes an async function return a boxed future, so that it is compiled once. Otherwise it
/// is compiled again, with all that it awaits, in every crate and codegen unit that awaits it.
///
/// Each call allocates, so use it for large functions that do I/O. A parameter that the body does not use is dropped
/// at the call.
pub use async_recursion::async_recursion as boxed;
pub use clock::{Instant, wall_clock_ms};
pub use crash_memory::CrashMemory;
pub use direct_file::{BLOCK_SIZE, DirectFile, DirectRefusal, direct_refusal};
pub use file::{File, OpenOptions};
pub use mapped_file::MappedFile;
pub use mapped_window::MappedWindow;
pub use retries::{Backoff, LastError};
pub use socket::{Detached, TcpListener, TcpStream};
pub use task::{JoinHandle, spawn, yield_now};
pub use time_slice::TimeSlice;
pub use timer::{sleep, sleep_until, timeout};
