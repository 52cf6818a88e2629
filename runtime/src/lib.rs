//! One event loop a core, and the only way to disk, network, clock and randomness.
//!
//! Everything that decides about data is written against the concrete types of this crate. Each of them is an enum inside:
//! the real world (tokio for sockets and timers, io_uring or a small thread pool for files) or the simulated world of
//! [`sim`], where many nodes run in one thread under virtual time from one seed. Which world a call reaches is decided by
//! the thread's current context ([`world`]), so no type parameter for it is plumbed through the other crates.

mod aligned;
pub mod allocator;
pub mod beside;
pub mod clock;
pub mod collections;
mod control_groups;
pub mod core;
pub mod crash_memory;
pub mod descriptors;
mod direct_file;
mod dual_stack;
pub mod file;
pub mod file_identity;
mod flusher;
pub mod kernel;
pub mod log_io;
pub mod machine;
pub mod mailbox;
mod mapped_file;
pub mod mark;
mod open_file;
pub mod output;
#[doc(hidden)]
pub mod planted;
pub mod probe;
mod real_file;
mod replace;
mod ring;
pub mod rng;
pub mod service_manager;
pub mod signal;
pub mod sim;
pub mod socket;
pub mod splice;
pub mod sync;
pub mod task;
pub mod timer;
pub mod tls;
pub mod volume;
mod world;

pub use clock::{Instant, wall_clock_ms};
pub use crash_memory::CrashMemory;
pub use direct_file::{BLOCK_SIZE, DirectFile, DirectRefusal, direct_refusal};
pub use file::{File, OpenOptions};
pub use mapped_file::MappedFile;
pub use socket::{Detached, TcpListener, TcpStream};
pub use task::{JoinHandle, spawn, yield_now};
pub use timer::{sleep, sleep_until, timeout};
