//! Reads blocks and index pages through the cache, with a bound on the requests and the bytes in flight.

use crate::cache::{Cache, Item, Slot};
use crate::state::State;
use objects::Priority;
use runtime::Instant;
use runtime::sync::{Notify, Semaphore};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tiered::Error;
use tiered::catalog::{Object, QueueName};
use tiered::messages::{self, Block, Extent, Lookup, RunEntry};

const CACHE_BYTES_DEFAULT: u64 = 256 << 20;
/// The requests in flight of all shards, for waiting consumers and as many again for read-ahead.
const REQUESTS_MAX: usize = 64;
const REQUESTS_PER_SHARD_MIN: usize = 8;
/// After a request has failed, reads fail at once for this long instead of queuing behind further timeouts.
const FAIL_FAST_PERIOD: Duration = Duration::from_millis(500);
/// The memory of a decoded run, without its blocks and children.
const RUN_OVERHEAD: usize = size_of::<RunEntry>() + 128;

/// Why something is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Now,
    Ahead,
}

/// How a consumer found a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Miss,
    /// It was read ahead, and this is its first use.
    FirstHit,
    Hit,
}

#[derive(Clone, Copy)]
enum Kind {
    Block,
    Runs,
    Lookups,
}

#[derive(Debug)]
pub(crate) struct Fetcher {
    pub(crate) state: Rc<State>,
    cache: RefCell<Cache>,
    /// By [`Need`].
    requests: [Arc<Semaphore>; 2],
    completed: Notify,
    is_expiring: Cell<bool>,
}

impl Fetcher {
    pub(crate) fn new(state: &Rc<State>) -> Rc<Fetcher> {
        let requests = (REQUESTS_MAX / state.shared.shards()).max(REQUESTS_PER_SHARD_MIN);
        Rc::new(Fetcher {
            state: Rc::clone(state),
            cache: RefCell::default(),
            requests: std::array::from_fn(|_need| Arc::new(Semaphore::new(requests))),
            completed: Notify::new(),
            is_expiring: Cell::new(false),
        })
    }

    pub(crate) fn usage(&self) -> (usize, usize) {
        self.cache.borrow().usage()
    }

    /// This shard's part of the cache.
    pub(crate) fn capacity(&self) -> usize {
        let bytes = match self.state.shard.context.settings().config.tiered_store_cache_bytes {
            0 => CACHE_BYTES_DEFAULT.min(self.state.shared.memory / 16),
            chosen => chosen,
        };
        usize::try_from(bytes).unwrap_or(usize::MAX) / self.state.shared.shards()
    }

    pub(crate) fn expiry(&self) -> Duration {
        Duration::from_millis(
            self.state
                .shard
                .context
                .settings()
                .config
                .read_ahead_cache_expire_duration_ms,
        )
    }

    pub(crate) async fn block(
        self: &Rc<Self>,
        object: &Arc<Object>,
        extent: Extent,
    ) -> Result<(Rc<Block>, Access), Error> {
        let (slot, is_new) = self.start(object, (extent, Kind::Block), Need::Now).await?;
        let access = match (is_new, slot.was_used.replace(true)) {
            (true, _) => Access::Miss,
            (false, false) => Access::FirstHit,
            (false, true) => Access::Hit,
        };
        {
            let counters = &mut self.state.status.borrow_mut().counters;
            counters.cache_accesses += 1;
            counters.cache_hits += u64::from(!is_new);
        }
        let Item::Block(block) = slot.outcome().await? else {
            unreachable!("a position in an object has one kind of content");
        };
        Ok((block, access))
    }

    /// Starts to read a block, and returns without waiting for it.
    pub(crate) async fn read_ahead(self: &Rc<Self>, object: &Arc<Object>, extent: Extent) -> Result<(), Error> {
        self.start(object, (extent, Kind::Block), Need::Ahead).await.map(drop)
    }

    /// The runs in the index page of a queue, including those of other queues.
    pub(crate) async fn runs(
        self: &Rc<Self>,
        object: &Arc<Object>,
        queue: &QueueName,
        need: Need,
    ) -> Result<Rc<[Rc<RunEntry>]>, Error> {
        let (slot, _is_new) = self
            .start(object, (messages::page_of(object, queue), Kind::Runs), need)
            .await?;
        let Item::Runs(runs) = slot.outcome().await? else {
            unreachable!("a position in an object has one kind of content");
        };
        Ok(runs)
    }

    /// The blocks that may hold a match.
    pub(crate) async fn candidates(
        self: &Rc<Self>,
        object: &Arc<Object>,
        lookup: Lookup,
    ) -> Result<Vec<Extent>, Error> {
        let (slot, _is_new) = self
            .start(object, (lookup.page(object), Kind::Lookups), Need::Now)
            .await?;
        let Item::Lookups(entries) = slot.outcome().await? else {
            unreachable!("a position in an object has one kind of content");
        };
        Ok(lookup.blocks(&entries))
    }

    /// Returns the cache's slot, and whether this call has started its request. The request runs in its own task, so it
    /// completes even if this reader is cancelled.
    async fn start(
        self: &Rc<Self>,
        object: &Arc<Object>,
        (extent, kind): (Extent, Kind),
        need: Need,
    ) -> Result<(Rc<Slot>, bool), Error> {
        let (key, mut permit) = ((object.id, extent.at), None);
        let slot = loop {
            if let Some(slot) = self.cache.borrow_mut().get(key) {
                return Ok((slot, false));
            }
            self.check_available()?;
            if permit.is_none() {
                permit = Some(Arc::clone(&self.requests[need as usize]).acquire_owned().await);
                continue;
            }
            let capacity = self.capacity();
            let loading_max = if need == Need::Now { capacity } else { capacity / 2 };
            if let Some(slot) = self
                .cache
                .borrow_mut()
                .reserve(key, extent.size as usize, (capacity, loading_max))
            {
                break slot;
            }
            self.completed.notified().await;
        };
        let (fetcher, object) = (Rc::clone(self), Arc::clone(object));
        runtime::spawn(async move {
            let read = fetcher.read(&object, extent, kind).await;
            fetcher.complete(&object, extent, read);
            drop(permit);
            fetcher.expire().await;
        });
        Ok((slot, true))
    }

    fn check_available(&self) -> Result<(), Error> {
        match &self.state.status.borrow().read_error {
            Some((at, error)) if at.elapsed() < FAIL_FAST_PERIOD => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Returns the item with its size in memory.
    async fn read(&self, object: &Object, extent: Extent, kind: Kind) -> Result<(Item, usize), Error> {
        let engine = &self.state.shard.engine;
        let prefix = self.state.shared.prefix(engine.id().get(), Priority::Normal).await?;
        Ok(match kind {
            Kind::Block => {
                let physical = |position| engine.physical_offset(position);
                let block = messages::read_block(&prefix, (object.id, extent), physical).await?;
                runtime::mark!("tiered block read");
                let size = block.size();
                (Item::Block(Rc::new(block)), size)
            }
            Kind::Runs => {
                let runs = messages::read_page(&prefix, object, extent).await?;
                let size =
                    |run: &RunEntry| RUN_OVERHEAD + size_of_val(&run.blocks[..]) + size_of_val(&run.children[..]);
                let size = runs.iter().map(size).sum();
                (Item::Runs(runs.into_iter().map(Rc::new).collect()), size)
            }
            Kind::Lookups => {
                let entries = messages::read_lookups(&prefix, object, extent).await?;
                (Item::Lookups(entries[..].into()), entries.len())
            }
        })
    }

    fn complete(&self, object: &Object, extent: Extent, read: Result<(Item, usize), Error>) {
        match &read {
            Err(error) if error.is_damage() => self.state.note_damage(object, extent.at, error),
            Err(error) => {
                let previous = self
                    .state
                    .status
                    .borrow_mut()
                    .read_error
                    .replace((Instant::now(), error.clone()));
                if previous.is_none() {
                    tracing::warn!(shard = self.state.shard.id.get(), %error, "failed to read from tiered storage; consumers will retry");
                }
            }
            Ok(_) => {
                let mut status = self.state.status.borrow_mut();
                status.read_error = None;
                if status
                    .damaged
                    .get(&object.key())
                    .is_some_and(|(at, _error)| *at == extent.at)
                {
                    status.damaged.remove(&object.key());
                }
            }
        }
        let size = RUN_OVERHEAD + read.as_ref().map_or(0, |(_item, size)| *size);
        let outcome = read.map(|(item, _size)| item);
        self.cache
            .borrow_mut()
            .complete((object.id, extent.at), outcome, size, self.capacity());
        self.completed.notify_waiters();
    }

    /// Frees idle entries until the cache is empty, unless another task does.
    async fn expire(&self) {
        if self.is_expiring.replace(true) {
            return;
        }
        while self.usage().0 > 0 {
            runtime::sleep(self.expiry() / 4 + Duration::from_millis(10)).await;
            self.cache.borrow_mut().evict_idle(self.expiry());
        }
        self.is_expiring.set(false);
    }
}
