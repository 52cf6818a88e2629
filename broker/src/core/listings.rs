//! Limits the admin requests that gather a table or all queues of a topic at the same time. Each needs far more memory
//! than its request, and they share one core, so running more of them would not finish them sooner.
//!
//! Those that can wait for a disk take turns separately, so that a stalled disk does not stop the others.

use runtime::sync::{Either, Semaphore};
use shard::memory::Budget;

/// The memory that the running requests of each kind may use together beyond the share `handlers`. Two can always run.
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
    /// Like those, for a request that reads the store or writes to it.
    StoredTopic,
    StoredTable,
}

#[derive(Debug)]
pub(crate) struct Listings {
    in_memory: Semaphore,
    stored: Semaphore,
}

impl Default for Listings {
    fn default() -> Listings {
        Listings {
            in_memory: Semaphore::new(CAPACITY as usize),
            stored: Semaphore::new(CAPACITY as usize),
        }
    }
}

impl Listings {
    /// Waits for a request's turn, which lasts until the result is dropped.
    pub(crate) async fn permit(&self, listing: Listing, memory: &Budget) -> impl Sized + use<'_> {
        let bytes = match listing {
            Listing::Topic | Listing::StoredTopic => TOPIC_BYTES,
            Listing::Table | Listing::StoredTable => {
                TOPIC_BYTES.max(TABLE_FACTOR * (memory.tables.all.used() + memory.tables.clients.used()))
            }
        };
        // With memory to spare, even a request that needs the disk does not wait for others that do.
        if let Some(spare) = memory.spare_for_handler(bytes) {
            return Either::First(spare);
        }
        let turns = match listing {
            Listing::Topic | Listing::Table => &self.in_memory,
            Listing::StoredTopic | Listing::StoredTable => &self.stored,
        };
        let permits = turns.acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX).min(CAPACITY / 2));
        Either::Second(permits.await.expect("the semaphore is never closed"))
    }
}
