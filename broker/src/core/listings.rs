//! Limits the admin requests that gather a table or all queues of a topic at the same time. Each needs far more memory
//! than its request, and they share one core, so running more of them would not finish them sooner.

use runtime::sync::Semaphore;
use shard::memory::Budget;

/// The memory that the running requests may use together. Two can always run.
const CAPACITY: u32 = 4 << 20;
/// The memory for the queues of the largest topic, or for the entries of one query.
const TOPIC_BYTES: usize = 512 << 10;
/// A listing, with its encoded response, takes up to this multiple of its table's memory.
const TABLE_FACTOR: usize = 3;

/// What a request gathers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Listing {
    Topic,
    Table,
}

#[derive(Debug)]
pub(crate) struct Listings(Semaphore);

impl Default for Listings {
    fn default() -> Listings {
        Listings(Semaphore::new(CAPACITY as usize))
    }
}

impl Listings {
    /// Waits for a request's turn, which lasts until the result is dropped.
    pub(crate) async fn permit(&self, listing: Listing, memory: &Budget) -> impl Sized + use<'_> {
        let bytes = match listing {
            Listing::Topic => TOPIC_BYTES,
            Listing::Table => TOPIC_BYTES.max(TABLE_FACTOR * memory.tables.all.used()),
        };
        let permits = self
            .0
            .acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX).min(CAPACITY / 2));
        permits.await.expect("the semaphore is never closed")
    }
}
