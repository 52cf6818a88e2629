//! Shrinks the caches of the store when the process needs their memory.

use crate::store::MessageStore;
use runtime::memory::process;
use std::rc::Rc;
use std::time::Duration;

/// The most that a shard frees at a time, because that blocks its core.
const STEP: usize = 32 << 20;
/// The time in which freed memory shows in the next measurement.
const PAUSE: Duration = Duration::from_millis(50);

/// One task per core; never returns.
pub async fn shrink_on_demand(store: Rc<MessageStore>) {
    loop {
        let bytes = process::cache_excess().await / usize::from(store.map.shards().get());
        for shard in store.own_shards() {
            shard.engine.shrink_caches(bytes.min(STEP));
        }
        runtime::allocator::release_memory();
        runtime::sleep(PAUSE).await;
    }
}
