//! Reading one record costs one record, and verifies it.

use super::*;

const MESSAGES: u32 = 7_680;

/// Returns the messages of queue 0.
async fn interleave(shard: &Shard, queues: u32) -> Vec<Appended> {
    let mut first_queue = Vec::new();
    for number in 0..MESSAGES {
        let appended = append(shard, "t", number % queues, &[7; 1024]).await;
        first_queue.extend((number % queues == 0).then_some(appended));
    }
    send(shard, "last", 0, b"last").await;
    send(shard, "last", 0, b"last").await;
    first_queue
}

/// Retention reads the start of each segment once in the background, so a pass is repeated until it runs alone. No
/// cache helps it.
async fn assert_reads_little(shard: &Shard, messages: &[Appended], case: &str) {
    let size: u64 = messages.iter().map(|message| message.size as u64).sum();
    let mut read = (0, 0);
    for _pass in 0..1000 {
        faults::BYTES_READ.set(0);
        assert_eq!(read_all(shard, "t", 0).await.len(), messages.len());
        let by_pulls = faults::BYTES_READ.replace(0);
        for message in messages {
            let record = shard.record_at(message.physical_offset).await.unwrap().unwrap();
            assert_eq!(record.len(), message.size);
        }
        read = (by_pulls, faults::BYTES_READ.get());
        assert_eq!(shard.stats().cold_cache_bytes, 0, "{case}: a block was read");
        if read.0 == size && read.1 < size + size / 10 {
            return;
        }
    }
    panic!("{case}: pulls and lookups read {read:?} bytes for {size}");
}

#[test]
fn one_queue_among_many_is_read_without_the_others_also_after_its_index_was_rebuilt() {
    for (flush, queues) in [(FlushMode::Async, 8), (FlushMode::Async, 2_560), (FlushMode::Sync, 256)] {
        let directory = tempfile::tempdir().unwrap();
        let options = uncached(directory.path(), flush);
        let test = async {
            let (shard, _) = open(&options).await;
            let messages = interleave(&shard, queues).await;
            assert_reads_little(&shard, &messages, &format!("{flush:?}, {queues} queues")).await;
            shard.close().await.unwrap();
            drop(shard);
            std::fs::remove_dir_all(directory.path().join("shard-00/consumequeue")).unwrap();
            let (shard, _) = open(&options).await;
            assert_reads_little(&shard, &messages, "rebuilt").await;
        };
        runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
    }
}

#[test]
fn single_reads_use_blocks_only_in_log_order_however_densely_they_cover_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let options = uncached(directory.path(), FlushMode::Sync);
    let test = async {
        let (shard, _) = open(&options).await;
        let messages = interleave(&shard, 1).await;
        let read = async |number: usize| {
            let record = shard.record_at(messages[number].physical_offset).await;
            assert_eq!(record.unwrap().unwrap().len(), messages[number].size);
        };
        for number in 0..1_500 {
            read(number * 611 % 1_500).await;
        }
        assert_eq!(shard.stats().cold_cache_bytes, 0, "a block was read");
        for number in 0..1_500 {
            read(number).await;
        }
        let is_direct = shard.0.log.segments().is_direct();
        assert_eq!(shard.stats().cold_cache_bytes > 0, is_direct);
    };
    runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
}

#[test]
fn intact_records_of_a_corrupt_batch_are_served_in_both_flush_modes_and_after_a_scrub() {
    for mode in [FlushMode::Async, FlushMode::Sync] {
        let directory = tempfile::tempdir().unwrap();
        let options = uncached(directory.path(), mode);
        let test = async {
            let (shard, _) = open(&options).await;
            let mut messages = interleave(&shard, 1).await;
            messages.truncate(600);
            shard.flush().await.unwrap();
            let corrupt = messages.len() / 2;
            assert_eq!(messages[corrupt].batch, messages[corrupt + 1].batch);
            let path = directory.path().join(format!("shard-00/commitlog/{:020}", 0));
            let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
            let at = shard.position(messages[corrupt].physical_offset).get() + 200;
            std::os::unix::fs::FileExt::write_all_at(&file, b"corrupt", at).unwrap();
            file.sync_all().unwrap();
            for scrubbed in [false, true] {
                let mut refused = Vec::new();
                for (offset, message) in (0..).zip(&messages) {
                    let mut one = request(&shard, "t", 0, offset);
                    one.max_messages = 1;
                    let served = shard.read(&one).await.is_ok_and(|read| read.count == 1);
                    let found = matches!(shard.record_at(message.physical_offset).await, Ok(Some(_)));
                    assert_eq!(served, found, "offset {offset}");
                    refused.extend((!served).then_some(offset));
                }
                assert_eq!(refused, [i64::try_from(corrupt).unwrap()], "{mode:?}, {scrubbed}");
                shard.scrub().await;
            }
        };
        runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
    }
}

#[test]
fn records_that_are_adjacent_near_and_far_apart_are_read_together() {
    for flush in [FlushMode::Async, FlushMode::Sync] {
        let directory = tempfile::tempdir().unwrap();
        let options = uncached(directory.path(), flush);
        let test = async {
            let (shard, _) = open(&options).await;
            let (mut random, mut bodies) = (fastrand::Rng::with_seed(1), Vec::new());
            for _ in 0..1000 {
                let (queue, body) = (random.u32(..2), vec![random.u8(..); random.usize(1..5000)]);
                let appended = append(&shard, "t", queue, &body).await;
                if random.u8(..4) == 0 {
                    shard.committed(appended.batch).await.unwrap();
                }
                bodies.extend((queue == 0).then_some(body));
            }
            send(&shard, "last", 0, b"last").await;
            let read = read_all(&shard, "t", 0).await;
            assert!(read.iter().map(|(_offset, body)| body).eq(&bodies), "{flush:?}");
            let stats = shard.stats();
            assert_eq!(stats.read_cold + stats.read_hot, bodies.len() as u64);
            assert!(stats.read_cold > 400, "{flush:?}");
            assert!(
                flush == FlushMode::Sync || stats.cold_cache_bytes == 0,
                "a block was read"
            );
        };
        runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
    }
}

#[test]
fn a_corrupt_record_is_never_served_and_its_intact_neighbours_are() {
    let directory = tempfile::tempdir().unwrap();
    let options = uncached(directory.path(), FlushMode::Async);
    let test = async {
        let (shard, _) = open(&options).await;
        let messages = interleave(&shard, 8).await;
        let path = directory.path().join(format!("shard-00/commitlog/{:020}", 0));
        let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
        let flip = |at: u64| {
            let mut byte = [0];
            std::os::unix::fs::FileExt::read_exact_at(&file, &mut byte, at).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&file, &[byte[0] ^ 1], at).unwrap();
        };
        let (corrupt, start) = (messages[1], shard.position(messages[1].physical_offset).get());
        for at in (0..100).chain(corrupt.size as u64 - 20..corrupt.size as u64) {
            flip(start + at);
            assert_eq!(
                shard.read(&request(&shard, "t", 0, 0)).await.unwrap().count,
                1,
                "byte {at}"
            );
            let refused = shard.read(&request(&shard, "t", 0, 1)).await;
            assert!(matches!(refused, Err(ReadError::Damaged { .. })), "byte {at}");
            assert!(
                !matches!(shard.record_at(corrupt.physical_offset).await, Ok(Some(_))),
                "byte {at}"
            );
            assert!(
                shard.read(&request(&shard, "t", 0, 2)).await.unwrap().count > 1,
                "byte {at}"
            );
            flip(start + at);
        }
    };
    runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
}

/// The core's other tasks include the heartbeats, whose delay causes a failover.
#[test]
fn many_readers_of_the_page_cache_let_other_tasks_run() {
    let directory = tempfile::tempdir().unwrap();
    let options = uncached(directory.path(), FlushMode::Async);
    let test = async {
        let (shard, _) = open(&options).await;
        let large = send(&shard, "large", 0, &vec![7; 1 << 20]).await.physical_offset;
        interleave(&shard, 1).await;
        for kind in ["large", "t", "lookup"] {
            let read = |shard: Shard| async move {
                for _repetition in 0..4 {
                    match kind {
                        "lookup" => assert!(shard.record_at(large).await.unwrap().is_some()),
                        topic => assert!(shard.read(&request(&shard, topic, 0, 0)).await.unwrap().count > 0),
                    }
                }
            };
            let count = if kind == "t" { 1_000 } else { 32 };
            let readers: Vec<_> = (0..count).map(|_| runtime::spawn(read(shard.clone()))).collect();
            let mut between_runs = Vec::new();
            faults::BYTES_READ.set(0);
            while !readers.iter().all(runtime::JoinHandle::is_finished) {
                runtime::spawn(runtime::yield_now()).await;
                between_runs.push(faults::BYTES_READ.replace(0));
            }
            runtime::sync::join_all(readers).await;
            assert!(between_runs.iter().sum::<u64>() > 100 << 20, "{kind}: {between_runs:?}");
            assert!(
                between_runs.iter().all(|bytes| *bytes < 32 << 20),
                "{kind}: {between_runs:?}"
            );
        }
    };
    runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
}
