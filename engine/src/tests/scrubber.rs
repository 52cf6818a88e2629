//! The background scrubber, in simulated time: its rate, its schedule, and its position across restarts.

use super::*;
use crate::index_file::seal;
use runtime::{Instant, file, sleep};

const MINUTE: Duration = Duration::from_secs(60);
/// One shard then reads 1 KiB per second, so each message of [`fill`] takes several minutes.
const SLOW: u64 = 16 << 10;
const BODY_BYTES: usize = 256 << 10;

fn store(shards: u8, scrub_bytes_per_second: u64) -> StoreOptions {
    StoreOptions {
        shards,
        scrub_bytes_per_second,
        segment_size: 16 << 20,
        ..options(Path::new("/store"))
    }
}

async fn open_all(options: &StoreOptions) -> Vec<Shard> {
    let layout = prepare_store(options).await.unwrap();
    let mut shards = Vec::new();
    for id in layout.shards().shards() {
        shards.push(Shard::open(&layout, id, Hooks::default()).await.unwrap().0);
    }
    shards
}

/// Returns the position of each message.
async fn fill(shard: &Shard, count: usize) -> Vec<u64> {
    let mut positions = Vec::new();
    for _ in 0..count {
        positions.push(
            shard
                .position(send(shard, "t", 0, &vec![7; BODY_BYTES]).await.physical_offset)
                .get(),
        );
    }
    shard.flush().await.unwrap();
    positions
}

fn corrupt(machine: &Machine, shard: &Shard, position: u64) {
    let path = format!("/store/shard-{:02}/commitlog/{:020}", shard.id().get(), 0);
    let flipped = machine.world.flip_bit(machine.node, path.as_ref(), position + 1000, 0);
    flipped.unwrap();
}

fn marked(shard: &Shard) -> Vec<u64> {
    Vec::from_iter(shard.damage().iter().map(|range| shard.position(range.from).get()))
}

/// Returns the time until every shard has found corruption.
async fn time_to_find(shards: &[Shard]) -> Duration {
    let began = Instant::now();
    while shards.iter().any(|shard| marked(shard).is_empty()) {
        sleep(Duration::from_secs(1)).await;
    }
    began.elapsed()
}

#[test]
fn all_shards_together_keep_to_one_rate() {
    Machine::new().run(async |machine| {
        const SHARDS: u8 = 32;
        const RATE: u64 = 256 << 10;
        let shards = open_all(&store(SHARDS, RATE)).await;
        for shard in &shards {
            corrupt(&machine, shard, fill(shard, 4).await[3]);
        }
        let least = Duration::from_secs(u64::from(SHARDS) * 3 * BODY_BYTES as u64 / RATE);
        let time = time_to_find(&shards).await - 10 * MINUTE;
        assert!(least < time && time < 3 * least, "{time:?}");
    });
}

#[test]
fn the_next_round_begins_after_two_days() {
    Machine::new().run(async |machine| {
        let shards = open_all(&store(1, 4 << 20)).await;
        let positions = fill(&shards[0], 2).await;
        sleep(11 * MINUTE).await;
        corrupt(&machine, &shards[0], positions[0]);
        sleep(47 * 60 * MINUTE).await;
        assert_eq!(marked(&shards[0]), [0_u64; 0]);
        assert!(time_to_find(&shards).await < 80 * MINUTE);
    });
}

#[test]
fn a_round_continues_after_each_restart() {
    for is_clean in [true, false] {
        let machine = Machine::new();
        let last = machine.run(async |machine| {
            let shards = open_all(&store(1, SLOW)).await;
            let last = fill(&shards[0], 12).await[11];
            shards[0].close().await.unwrap();
            corrupt(&machine, &shards[0], last);
            last
        });
        let finds = |_start: &u32| {
            machine.run(async move |_| {
                let shards = open_all(&store(1, SLOW)).await;
                sleep(30 * MINUTE).await;
                if is_clean {
                    shards[0].close().await.unwrap();
                }
                marked(&shards[0]) == [last]
            })
        };
        let starts = (1..=12).find(finds);
        assert!(starts.is_some_and(|starts| starts > 2), "{starts:?}");
    }
}

#[test]
fn a_saved_position_that_does_not_fit_the_log_marks_nothing_and_skips_nothing() {
    let magic = u32::from_be_bytes(*b"RQsc");
    let inside_a_batch = seal(magic, &(2 * BODY_BYTES as u64).to_be_bytes());
    for saved in [inside_a_batch, seal(magic, &[0xff; 8]), b"text".to_vec()] {
        Machine::new().run(async move |machine| {
            let shards = open_all(&store(1, 4 << 20)).await;
            let first = fill(&shards[0], 4).await[0];
            corrupt(&machine, &shards[0], first);
            let path = Path::new("/store/shard-00/scrub-position");
            file::replace(path, saved).await.unwrap();
            sleep(11 * MINUTE).await;
            assert_eq!(marked(&shards[0]), [first]);
        });
    }
}

#[test]
fn a_round_that_failed_to_read_is_repeated_soon() {
    Machine::new().run(async |machine| {
        let shards = open_all(&store(1, 4 << 20)).await;
        corrupt(&machine, &shards[0], fill(&shards[0], 2).await[0]);
        sleep(9 * MINUTE).await;
        machine.inject(Transient::ReadError);
        sleep(5 * MINUTE).await;
        assert_eq!(marked(&shards[0]), [0_u64; 0]);
        machine.heal();
        assert!(time_to_find(&shards).await < 10 * MINUTE);
    });
}

#[test]
fn a_rate_below_one_read_per_period_is_still_reached() {
    Machine::new().run(async |machine| {
        const RATE: u64 = 256;
        let shards = open_all(&store(1, 16 * RATE)).await;
        for _ in 0..500 {
            send(&shards[0], "t", 0, &[7; 1000]).await;
        }
        let last = fill(&shards[0], 1).await[0];
        corrupt(&machine, &shards[0], last);
        let time = time_to_find(&shards).await;
        assert!(time < 10 * MINUTE + 3 * Duration::from_secs(last / RATE), "{time:?}");
    });
}
