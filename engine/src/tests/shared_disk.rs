//! The shards of a store commit in turn when their disk is saturated.

use super::*;
use runtime::sync::join_all;

#[test]
fn eight_shards_make_one_durable_write_for_at_least_eight_messages_of_64_producers() {
    for write_path in [crate::WritePath::Direct, crate::WritePath::Buffered] {
        Machine::new().run(async move |_machine| {
            let options = StoreOptions {
                shards: 8,
                flush: FlushMode::Sync,
                write_path,
                segment_size: 1 << 20,
                ..options(Path::new("/store"))
            };
            let (layout, mut shards) = (prepare_store(&options).await.unwrap(), Vec::new());
            for id in layout.shards().shards() {
                shards.push(Shard::open(&layout, id, Hooks::default()).await.unwrap().0);
            }
            let produce = async |count: usize| {
                for _ in 0..count {
                    let shard = &shards[usize::try_from(runtime::rng::random_below(8)).unwrap()];
                    send(shard, "t", 0, b"message").await;
                }
            };
            // The first writes find the disk idle.
            produce(100).await;
            faults::SYNC_LIMIT.set(Some((Duration::from_millis(2), runtime::Instant::now())));
            join_all([50; 64].map(&produce)).await;
            faults::SYNCS.set(0);
            join_all([100; 64].map(&produce)).await;
            faults::SYNC_LIMIT.set(None);
            let syncs = faults::SYNCS.get();
            assert!((1..=6_400 / 8).contains(&syncs), "{write_path:?}: {syncs} syncs");
        });
    }
}
