//! A backlog on disk is read with the requests and bytes that take a cloud disk the least time.

use super::*;
use crate::admission::reads::REQUEST_COST;
use filter::{Filter, Tags};
use runtime::sync::join_all;
use std::sync::Arc;

const LOG_SIZE: usize = 64 << 20;
const QUEUES: u32 = 8;

fn for_backlog(root: &Path, flush: FlushMode) -> StoreOptions {
    StoreOptions {
        segment_size: 24 << 20,
        cold_cache_bytes: 32 << 20,
        ..uncached(root, flush)
    }
}

/// Stores a message of topic `t` about every `spacing` bytes, in the queues in turn. Every tenth has the tag hash 0.
async fn fill(shard: &Shard, size: usize, spacing: usize, queues: u32) -> Vec<Appended> {
    let (body, gap, mut messages) = (vec![1; size], vec![2; spacing - size], Vec::new());
    for number in (0..).take(LOG_SIZE / spacing) {
        let mut tagged = message(shard, "t", number % queues, &body);
        tagged.tag_hash = (number % 10).into();
        messages.push(append_message(shard, &tagged).await);
        append(shard, "other", 0, &gap).await;
    }
    for _ in 0..2 {
        send(shard, "other", 0, b"last").await;
    }
    shard.flush().await.unwrap();
    messages
}

async fn read_side_by_side(shard: &Shard) -> usize {
    let queues = join_all((0..QUEUES).map(|queue| read_all(shard, "t", queue))).await;
    queues.iter().map(Vec::len).sum()
}

/// The time for which `read` occupies a cloud disk, in requests. It must return `count` messages.
async fn disk_time(count: usize, read: impl Future<Output = usize>) -> u64 {
    faults::READS.set(0);
    faults::BYTES_READ.set(0);
    assert_eq!(read.await, count);
    faults::READS.get().max(faults::BYTES_READ.get() / REQUEST_COST)
}

fn assert_near_best(shard: &Shard, count: usize, time: u64) {
    let best = (count as u64).min(shard.stats().confirmed / REQUEST_COST);
    assert!(
        time <= best + best / 8,
        "{count} messages cost {time} requests; the best is {best}"
    );
}

/// Direct reads have no page cache, so each one is a request to the disk.
fn with_direct_reads(cache_bytes: usize, test: impl AsyncFnOnce(&Shard) + 'static) {
    Machine::new().run(async move |_machine| {
        let mut options = for_backlog(Path::new("/store"), FlushMode::Sync);
        options.cold_cache_bytes = cache_bytes;
        faults::READ_TIME.set(Some(Duration::from_secs(1) / 3_000));
        test(&open(&options).await.0).await;
    });
}

#[test]
fn pulls_are_near_the_limit_of_the_disk_at_every_density() {
    for (size, share) in [
        (200, 50),
        (1024, 4),
        (1024, 50),
        (1024, 250),
        (16 << 10, 2),
        (16 << 10, 10),
    ] {
        with_direct_reads(32 << 20, async move |shard| {
            let count = fill(shard, size, size * share, QUEUES).await.len();
            assert_near_best(shard, count, disk_time(count, read_side_by_side(shard)).await);
            assert!(shard.stats().cold_cache_bytes <= 32 << 20);
        });
    }
}

#[test]
fn filters_that_wait_for_the_disk_do_not_stop_one_that_needs_no_disk() {
    with_direct_reads(32 << 20, async |shard| {
        assert_eq!(fill(shard, 1024, 32 << 10, QUEUES).await.len(), 8 * 256);
        faults::READ_TIME.set(Some(Duration::from_secs(1)));
        let read = async |queue: u32, from: i64| {
            let request = ReadRequest {
                queue: shard.find_queue("t", queue).unwrap(),
                from: QueueOffset(from),
                max_messages: 1,
                max_bytes: None,
                filter: Some(Arc::new(Filter::parse("SQL92", "k IS NULL").unwrap())),
            };
            shard.read(&request).await.unwrap().count
        };
        let slow = join_all((0..4 * QUEUES).map(|number| read(number % QUEUES, number.into())));
        let at_end = runtime::timeout(Duration::from_millis(100), read(0, 256));
        let first = runtime::sync::race(slow, at_end).await;
        assert!(matches!(first, runtime::sync::Either::Second(Ok(0))));
    });
}

#[test]
fn a_fast_disk_does_not_read_through_wide_gaps() {
    with_direct_reads(32 << 20, async |shard| {
        let count = fill(shard, 1024, 32 << 10, QUEUES).await.len();
        faults::READ_TIME.set(None);
        disk_time(count, read_side_by_side(shard)).await;
        assert!(faults::BYTES_READ.get() < LOG_SIZE as u64 / 16);
    });
}

#[test]
fn lookups_in_log_order_are_near_the_limit_of_the_disk() {
    for share in [20, 100] {
        with_direct_reads(32 << 20, async move |shard| {
            let messages = fill(shard, 1024, 1024 * share, 1).await;
            let look_up = async {
                for message in &messages {
                    let record = shard.record_at(message.physical_offset).await;
                    assert_eq!(record.unwrap().unwrap().len(), message.size);
                }
                messages.len()
            };
            assert_near_best(shard, messages.len(), disk_time(messages.len(), look_up).await);
        });
    }
}

#[test]
fn a_tag_filter_reads_only_its_matches_and_many_at_once() {
    with_direct_reads(32 << 20, async |shard| {
        fill(shard, 1024, 20 << 10, 1).await;
        let mut filtered = request(shard, "t", 0, 0);
        (filtered.max_messages, filtered.filter) = (32, Some(Arc::new(Filter::Tags(Tags::of(vec![0])))));
        faults::READS.set(0);
        faults::SUBMISSIONS.set(0);
        let result = shard.read(&filtered).await.unwrap();
        assert_eq!((result.count, result.next.0), (32, 311));
        assert_eq!((faults::READS.get(), faults::SUBMISSIONS.get()), (32, 3));
    });
}

#[test]
fn queues_too_far_apart_for_the_cache_do_not_each_read_the_whole_log() {
    with_direct_reads(8 << 20, async |shard| {
        let count = fill(shard, 1024, 20 << 10, QUEUES).await.len();
        let one_by_one = async {
            let mut count = 0;
            for queue in 0..QUEUES {
                count += read_all(shard, "t", queue).await.len();
            }
            count
        };
        let time = disk_time(count, one_by_one).await;
        assert!(time < 2 * count as u64, "{count} messages cost {time} requests");
    });
}

#[test]
fn read_ahead_that_fails_skips_nothing() {
    Machine::new().run(async |machine| {
        let (shard, _) = open(&for_backlog(Path::new("/store"), FlushMode::Sync)).await;
        let count = i64::try_from(fill(&shard, 1024, 16 << 10, 1).await.len()).unwrap();
        faults::READ_TIME.set(Some(Duration::from_millis(1)));
        let (mut next, mut failures) = (0, 0);
        while next < count {
            if next / 1_000 > failures {
                machine.inject(Transient::ReadError);
            }
            match shard.read(&request(&shard, "t", 0, next)).await {
                Ok(result) => {
                    for found in bodies(&result) {
                        assert_eq!(found, (next, vec![1; 1024]));
                        next += 1;
                    }
                }
                Err(error) => {
                    assert!(!matches!(error, ReadError::Damaged { .. }), "{error}");
                    failures += 1;
                    machine.heal();
                }
            }
        }
        assert!(failures >= 3, "{failures}");
    });
}

/// Returns how many of the messages that `read` returns miss an emptied page cache, in percent.
fn percent_missed(read: impl AsyncFn(&Shard, &[Appended]) -> usize) -> usize {
    let directory = tempfile::tempdir().unwrap();
    run(async {
        let (shard, _) = open(&for_backlog(directory.path(), FlushMode::Async)).await;
        let messages = fill(&shard, 1024, 4 << 10, QUEUES).await;
        let misses = async || {
            faults::MISSES.set(0);
            assert_eq!(read(&shard, &messages).await, messages.len());
            faults::MISSES.get()
        };
        let cached = misses().await;
        // `dd` does not evict mapped pages.
        let windows = shard.0.log.segments().windows();
        windows.release(Position::ZERO..Position::MAX).await;
        for segment in std::fs::read_dir(directory.path().join("shard-00/commitlog")).unwrap() {
            let mut evict = std::process::Command::new("dd");
            evict.args(["iflag=nocache", "count=0", "status=none"]);
            evict.stdin(std::fs::File::open(segment.unwrap().path()).unwrap());
            assert!(evict.status().unwrap().success());
        }
        let evicted = misses().await;
        if cached > messages.len() / 10 * 9 || evicted == 0 {
            skip::because("the temporary directory's file system does not report page cache misses");
        }
        evicted * 100 / messages.len()
    })
}

#[test]
fn a_dense_backlog_is_read_ahead_into_the_page_cache() {
    let missed = percent_missed(async |shard, _messages| read_side_by_side(shard).await);
    assert!(missed < 25, "{missed}%");
}

#[test]
fn dense_lookups_in_no_order_load_their_regions_into_the_page_cache() {
    let missed = percent_missed(async |shard, messages| {
        let mut found = 0;
        for number in 0..messages.len() {
            let message = messages[number * 10_125 % messages.len()];
            found += usize::from(shard.record_at(message.physical_offset).await.unwrap().is_some());
        }
        found
    });
    // The fastest disk reads a region after 512 requests.
    assert!(missed < 60, "{missed}%");
}
