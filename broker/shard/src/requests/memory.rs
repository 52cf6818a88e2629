//! The memory that a request holds while it waits.

use crate::read_memory::ReadMemory;
use crate::requests::RequestData;
use bytes::{Bytes, BytesMut};
use protocol::frame::split_frame;
use remoting::Connection;
use runtime::memory::{Recall, Reservation, Share, attach};
use std::sync::Arc;

/// A frame shares its connection's read buffer, of up to this size.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Only a filter expression makes a pull or pop larger than this. Its parsed form takes up to this multiple of its size.
const USUAL_POLL_BYTES: usize = 1 << 10;
const PARSED_FILTER_FACTOR: usize = 5;

/// The reservations of a request.
#[derive(Debug, Default)]
pub struct RequestMemory {
    /// Set for a large frame.
    frame: Option<Arc<Reservation>>,
    /// Set while the request is in a queue.
    pub queued: Option<Reservation>,
    /// For a pull or pop: the memory of its response, and its own.
    poll: Option<(ReadMemory, Reservation)>,
    is_detached: bool,
}

impl RequestMemory {
    /// The memory of the request that `connection` is passing to its handler.
    #[must_use]
    #[inline]
    pub fn of(connection: &Connection, is_poll: bool) -> RequestMemory {
        RequestMemory {
            frame: connection.frame_memory(),
            queued: None,
            poll: is_poll.then(|| {
                (
                    ReadMemory::new(connection.response_memory()),
                    connection.long_poll_memory(),
                )
            }),
            is_detached: false,
        }
    }

    pub(crate) fn has_frame(&self) -> bool {
        self.frame.is_some()
    }
}

impl RequestData {
    /// # Panics
    /// The request is neither a pull nor a pop.
    #[must_use]
    #[inline]
    pub fn read_memory(&self) -> &ReadMemory {
        &self.memory.poll.as_ref().expect("a pull or pop has accounts").0
    }

    /// The body, which keeps its reservation if it outlives the request.
    #[must_use]
    pub fn reserved_body(&self) -> Bytes {
        match &self.memory.frame {
            Some(memory) => attach(self.frame.body().clone(), Arc::clone(memory)),
            None => self.frame.body().clone(),
        }
    }

    /// Reserves the memory for waiting in a queue. Returns false if there is none.
    #[must_use]
    pub fn reserve_queued(&mut self, share: &Arc<Share>) -> bool {
        // With an account of its own, a large request is refused before a small one.
        self.memory.queued = None;
        self.memory.queued = share.account(usize::MAX).try_reserve(self.size());
        if self.memory.queued.is_some() {
            self.detach_frame();
        }
        self.memory.queued.is_some()
    }

    /// Reserves the memory of a pull or pop that cannot finish at once, with `state_bytes` for its task or its table
    /// entries. Returns false if there is none.
    #[must_use]
    pub fn reserve_poll(&mut self, state_bytes: usize) -> bool {
        let bytes = self.size() + state_bytes;
        self.poll_memory().try_grow_to(bytes)
    }

    /// Like [`RequestData::reserve_poll`], for long polling. `all` is the share of all long polls. With `is_admitted`,
    /// an explicit limit has admitted the request already.
    #[must_use]
    pub fn reserve_held(&mut self, all: &Share, state_bytes: usize, is_admitted: bool) -> bool {
        self.was_held = true;
        self.read_memory().clear();
        let parsed_filter = self.frame.size().saturating_sub(USUAL_POLL_BYTES) * PARSED_FILTER_FACTOR;
        let mut bytes = self.size() + state_bytes + parsed_filter;
        // While few requests are held, they keep their read buffers instead of being copied.
        if !self.memory.is_detached && !self.memory.has_frame() && all.used() + READ_BUFFER_BYTES < all.size() / 32 {
            bytes += READ_BUFFER_BYTES;
        } else {
            self.detach_frame();
        }
        let memory = self.poll_memory();
        let fits = is_admitted || (memory.try_grow_to(bytes) && memory.share().has_headroom());
        if fits {
            memory.set(bytes);
        }
        fits
    }

    /// Whether this held pull or pop must be evicted.
    #[must_use]
    pub fn is_recalled(&self, recall: &Recall<'_>) -> bool {
        (self.memory.poll.as_ref()).is_some_and(|(_response, own)| recall.affects(own.share()))
    }

    fn poll_memory(&mut self) -> &mut Reservation {
        &mut self.memory.poll.as_mut().expect("a pull or pop has accounts").1
    }

    /// Makes a waiting request retain only its own size, for which the caller has reserved memory.
    pub fn detach_frame(&mut self) {
        let has_own_buffer = self.memory.frame.take().is_some();
        if std::mem::replace(&mut self.memory.is_detached, true) || has_own_buffer {
            return;
        }
        // Two length fields precede the header.
        let mut copy = BytesMut::with_capacity(2 * size_of::<u32>() + self.frame.size());
        self.frame.put_head(&mut copy);
        copy.extend_from_slice(self.frame.body());
        self.frame = split_frame(&mut copy)
            .ok()
            .flatten()
            .expect("a copy of a frame is a frame");
    }
}
