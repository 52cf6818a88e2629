//! The shares of a server's memory that its connections use.

use runtime::memory::process::{self, Growth};
use runtime::memory::{Share, Usage};
use std::sync::Arc;

/// The memory for the connections of all cores.
#[derive(Debug)]
pub struct Memory {
    uploads: Uploads,
    /// Set if peers must authenticate. Until they have, they cannot take the memory of the others.
    unauthenticated_uploads: Option<Uploads>,
    /// Responses that were reserved before their messages were read.
    pub responses: Arc<Share>,
    /// Pulls and pops, for as long as they wait.
    pub long_polls: Arc<Share>,
    /// Other queued output, and the socket buffers of the connections that wait. This memory is counted when it is
    /// already in use. While it is scarce, the connections that hold it are paused, refused or closed.
    pub buffers: Arc<Share>,
    /// The read buffers of busy connections. Those that get none read in small steps.
    pub(crate) read_buffers: Arc<Share>,
}

/// The sizes of the shares, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemorySizes {
    pub requests: usize,
    pub responses: usize,
    pub long_polls: usize,
    pub buffers: usize,
}

/// The memory for large requests that are being received.
#[derive(Debug)]
pub struct Uploads {
    /// For whole requests, at any speed. Its holders wait for nothing else, so they can always finish.
    pub main: Arc<Share>,
    /// For requests that arrive quickly, so that they do not wait for slow ones.
    pub express: Arc<Share>,
}

impl Uploads {
    fn new(bytes: usize) -> Uploads {
        Uploads {
            main: Share::new(bytes - bytes / 3),
            express: Share::new(bytes / 3),
        }
    }
}

impl Default for MemorySizes {
    fn default() -> MemorySizes {
        MemorySizes {
            requests: 96 << 20,
            responses: 256 << 20,
            long_polls: 64 << 20,
            buffers: 1 << 30,
        }
    }
}

impl Memory {
    /// `signed` is [`Limits::signed`](crate::Limits::signed).
    #[must_use]
    pub fn new(sizes: MemorySizes, signed: bool) -> Arc<Memory> {
        let unauthenticated = signed.then_some((sizes.requests / 4).min(64 << 20));
        Arc::new(Memory {
            uploads: Uploads::new(sizes.requests - unauthenticated.unwrap_or(0)),
            unauthenticated_uploads: unauthenticated.map(Uploads::new),
            responses: Share::new(sizes.responses),
            long_polls: Share::new(sizes.long_polls),
            buffers: Share::new(sizes.buffers - sizes.buffers / 4),
            read_buffers: Share::new(sizes.buffers / 4),
        })
    }

    /// Makes the shares follow the memory of the process. `long_polls` may borrow only if its holders can be evicted.
    pub fn watch(&self, long_polls: Growth) {
        let uploads = self.unauthenticated_uploads.iter().chain([&self.uploads]);
        let requests = uploads.flat_map(|uploads| [&uploads.main, &uploads.express]);
        process::watch(
            Growth::Fixed,
            requests.chain([&self.responses, &self.buffers, &self.read_buffers]),
        );
        process::watch(long_polls, [&self.long_polls]);
    }

    #[must_use]
    pub fn uploads(&self, is_authenticated: bool) -> &Uploads {
        let separate = self.unauthenticated_uploads.as_ref();
        separate.filter(|_uploads| !is_authenticated).unwrap_or(&self.uploads)
    }

    /// The argument for [`runtime::TcpStream::limit_unsent`]. A lower value needs more writes.
    #[must_use]
    pub fn unsent_max(&self) -> u32 {
        u32::try_from((self.buffers.size() / 2048).clamp(16 << 10, 256 << 10)).expect("it is clamped")
    }

    /// Whether a frame of this size may be queued without a reservation.
    #[must_use]
    #[inline]
    pub fn admits_unreserved(&self, bytes: usize) -> bool {
        bytes <= 64 << 10 || self.buffers.used() < self.buffers.limit()
    }

    /// The parts of the share for requests.
    #[must_use]
    pub fn requests(&self) -> Vec<&Share> {
        let all = self.unauthenticated_uploads.iter().chain([&self.uploads]);
        all.flat_map(|uploads| [&*uploads.main, &*uploads.express]).collect()
    }

    #[must_use]
    pub fn usage(&self) -> [Usage; 4] {
        [
            Usage::of("requests", &self.requests()),
            Usage::of("responses", &[&self.responses]),
            Usage::of("long_polls", &[&self.long_polls]),
            Usage::of("buffers", &[&self.buffers, &self.read_buffers]),
        ]
    }
}
