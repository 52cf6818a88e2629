//! Messages and metadata of one group commit are atomic across kills and power failures.

use super::*;
use runtime::sim::{Faults, Options, Simulation};
use std::collections::BTreeSet;

const KIND: u16 = 7;

/// The number of recoveries, and of the pairs that they found.
#[derive(Debug, Default)]
struct Seen {
    opened: u32,
    pairs: usize,
    last_number: u32,
}

fn number(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(bytes[..4].try_into().unwrap())
}

/// Stores pairs of a message and a metadata record. Like a broker, it updates its table before the commit.
async fn process(seen: Rc<RefCell<Seen>>, options: StoreOptions, seed: u64) {
    let Ok(layout) = prepare_store(&options).await else {
        return;
    };
    let table: Rc<RefCell<BTreeSet<u32>>> = Rc::default();
    let shown = Rc::clone(&table);
    let hooks = Hooks {
        snapshot: Box::new(move || {
            let record = |number: &u32| MetaRecord {
                kind: KIND,
                payload: number.to_be_bytes().to_vec(),
            };
            shown.borrow().iter().map(record).collect()
        }),
        ..Hooks::default()
    };
    let Ok((shard, recovered)) = Shard::open(&layout, ShardId::ZERO, hooks).await else {
        return;
    };
    table
        .borrow_mut()
        .extend(recovered.metadata.iter().map(|record| number(&record.payload)));
    let messages: BTreeSet<u32> = read_all(&shard, "t", 0)
        .await
        .iter()
        .map(|(_, body)| number(body))
        .collect();
    assert_eq!(
        messages,
        *table.borrow(),
        "seed {seed}: only one half of a pair was recovered"
    );
    {
        let mut seen = seen.borrow_mut();
        seen.opened += 1;
        seen.pairs += messages.len();
    }
    loop {
        let number = {
            let mut seen = seen.borrow_mut();
            seen.last_number += 1;
            seen.last_number.to_be_bytes()
        };
        let mut body = number.to_vec();
        body.resize(4 + usize::try_from(runtime::rng::random_below(5_000)).unwrap(), 1);
        let record = NewMetadata {
            kind: KIND,
            payload: &number,
        };
        match shard.append_together(&[message(&shard, "t", 0, &body)], &[record]) {
            Ok((batch, appended)) => {
                assert_eq!(appended[0].batch, batch);
                table.borrow_mut().insert(u32::from_be_bytes(number));
            }
            Err(AppendError::Busy { .. }) => runtime::sleep(Duration::from_millis(5)).await,
            Err(_) => return,
        }
        if runtime::rng::random_below(5) == 0 {
            let _taken = shard.checkpoint().await;
        }
        if runtime::rng::random_below(3) == 0 {
            runtime::sleep(Duration::from_micros(runtime::rng::random_below(9_000))).await;
        }
    }
}

#[test]
fn a_message_and_its_metadata_record_are_atomic() {
    let mut pairs = 0;
    for seed in simulated::seeds() {
        let options = StoreOptions {
            flush: if seed % 2 == 0 {
                FlushMode::Async
            } else {
                FlushMode::Sync
            },
            write_path: if seed / 2 % 2 == 0 {
                WritePath::Direct
            } else {
                WritePath::Buffered
            },
            ..options(Path::new("/store"))
        };
        let faults = Options {
            faults: Faults::power_cuts_only(),
            ..Options::default()
        };
        let simulation = Simulation::new(seed, faults);
        let node = simulation.node("broker", "10.0.0.1".parse().unwrap());
        let seen = Rc::<RefCell<Seen>>::default();
        let shared = Rc::clone(&seen);
        simulation.start(node, move || process(Rc::clone(&shared), options.clone(), seed));
        for _ in 0..6 {
            simulation.run_for(Duration::from_millis(10 + simulation.draw(100)));
            if simulation.draw(4) == 0 {
                simulation.kill(node);
            } else {
                simulation.crash(node);
            }
            simulation.restart(node);
        }
        simulation.run_for(Duration::from_millis(100));
        drop(simulation);
        assert!(seen.borrow().opened > 2, "seed {seed}: {seen:?}");
        pairs += seen.borrow().pairs;
    }
    assert!(pairs > 200, "{pairs} pairs are too few for a meaningful test");
}

#[test]
fn an_oversized_atomic_append_stores_nothing() {
    let directory = tempfile::tempdir().unwrap();
    run(async {
        let (shard, _) = open(&options(directory.path())).await;
        let large = vec![0; 40 << 10];
        let record = NewMetadata {
            kind: KIND,
            payload: &large,
        };
        let refused = shard.append_together(&[message(&shard, "t", 0, &large)], &[record]);
        assert!(matches!(refused, Err(AppendError::TooLarge { .. })), "{refused:?}");
        assert_eq!(
            send(&shard, "t", 0, b"next").await.queue_offset.0,
            0,
            "no offset was used up"
        );
        let (batch, none) = shard.append_together(&[], &[record]).unwrap();
        assert!(none.is_empty());
        shard.committed(batch).await.unwrap();
    });
}
