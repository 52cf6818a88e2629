//! Retention in simulated time: watermarks, the order across shards, ages and preallocated space.

use super::*;
use std::collections::VecDeque;

const HOUR: Duration = Duration::from_secs(3600);
const MINUTE: Duration = Duration::from_secs(60);

fn store() -> StoreOptions {
    StoreOptions {
        scrub_bytes_per_second: 0,
        ..options(Path::new("/store"))
    }
}

fn forced() -> Retention {
    Retention {
        force_ratio: Some(0.0),
        ..store().retention
    }
}

async fn open_with_holder(options: &StoreOptions) -> Shard {
    let layout = prepare_store(options).await.unwrap();
    let opened = Shard::open_with_holders(&layout, ShardId::ZERO, Hooks::default(), &["timers"]);
    opened.await.unwrap().0
}

fn first_offset(shard: &Shard) -> i64 {
    shard.queue_bounds(shard.queue("t", 0).unwrap()).min.0
}

#[test]
fn forced_cleaning_stops_at_the_watermark_and_relocating_works_on_a_full_disk() {
    Machine::new().run(async |_| {
        let shard = open_with_holder(&store()).await;
        send_large(&shard, "t", 12).await;
        let live = shard.position(send(&shard, "live", 0, b"timer").await.physical_offset);
        send_large(&shard, "t", 12).await;
        shard.set_retention(Retention {
            stop_ratio: 0.0,
            ..forced()
        });
        runtime::sleep(MINUTE).await;
        assert_eq!(shard.log_start(), Position::ZERO, "the holder has not published");
        shard.publish_low_watermark("timers", live);
        runtime::sleep(MINUTE).await;
        assert_eq!(shard.log_start(), live - live % (64 << 10));

        assert!(shard.relocation_request("timers").await > live);
        let copy = message(&shard, "live", 0, b"timer");
        assert!(matches!(shard.append(&copy), Err(AppendError::DiskFull { .. })));
        let (batch, copies) = shard.append_relocated(&[copy], &[]).unwrap();
        shard.committed(batch).await.unwrap();
        shard.publish_low_watermark("timers", shard.position(copies[0].physical_offset));
        until(|| shard.log_start() > live).await;
        assert_eq!(read_all(&shard, "live", 0).await, [(1, b"timer".to_vec())]);
    });
}

/// Stores 12 live records, which fill four segments, and returns their positions.
async fn send_live(shard: &Shard) -> VecDeque<Position> {
    let mut live = VecDeque::new();
    for _ in 0..12 {
        live.push_back(shard.position(send(shard, "t", 0, &[7; 20_000]).await.physical_offset));
    }
    live
}

/// Forces cleaning, and acts as the holder of the live records for half a minute.
async fn relocate_under_pressure(shard: &Shard, mut live: VecDeque<Position>, retention: Retention) {
    shard.set_retention(retention);
    let relocate = async {
        loop {
            let below = shard.relocation_request("timers").await;
            while live[0] < below {
                let Ok((batch, copies)) = shard.append_relocated(&[message(shard, "t", 0, &[7; 20_000])], &[]) else {
                    break;
                };
                shard.committed(batch).await.unwrap();
                live.pop_front();
                live.push_back(shard.position(copies[0].physical_offset));
            }
            shard.publish_low_watermark("timers", live[0]);
        }
    };
    runtime::sync::race(relocate, runtime::sleep(MINUTE / 2)).await;
}

/// Forced cleaning that deletes one segment in each round.
fn forced_slowly() -> Retention {
    Retention {
        batch_max: 1,
        ..forced()
    }
}

#[test]
fn live_records_that_fill_the_disk_refuse_sends_and_are_not_relocated_in_circles() {
    Machine::new().run(async |_| {
        let shard = open_with_holder(&store()).await;
        relocate_under_pressure(&shard, send_live(&shard).await, forced()).await;
        assert!(shard.stats().puts <= 4 * 12, "{} appends", shard.stats().puts);
        assert!(read_all(&shard, "t", 0).await.len() >= 12);
        let refused = shard.append(&message(&shard, "t", 0, b"x"));
        assert!(matches!(refused, Err(AppendError::DiskFull { .. })), "{refused:?}");
    });
}

#[test]
fn live_records_at_the_start_of_a_long_log_do_not_refuse_sends() {
    Machine::new().run(async |_| {
        let shard = open_with_holder(&store()).await;
        // This begins a pass while the log is still short.
        shard
            .append_relocated(&[message(&shard, "early", 0, b"x")], &[])
            .unwrap();
        let live = send_live(&shard).await;
        send_large(&shard, "other", 600).await;
        relocate_under_pressure(&shard, live, forced_slowly()).await;
        assert!(
            shard.log_start() > Position::new(8 * (64 << 10)),
            "{}",
            shard.log_start()
        );
        shard.append(&message(&shard, "t", 0, b"x")).unwrap();
    });
}

#[test]
fn live_records_that_arrive_during_a_pass_do_not_delay_the_refusal() {
    let signal = crate::signals::RetentionSignal::default();
    let at = Position::new;
    signal.note_relocated(580, at(600));
    assert!(!signal.note_deletion(at(0)..at(300), at(1200)) && signal.is_mostly_relocating());
    assert!(signal.note_deletion(at(300)..at(600), at(1500)));
}

#[test]
fn a_shard_with_only_live_records_refuses_sends_while_the_other_only_relocates() {
    Machine::new().run(async |_| {
        let layout = prepare_store(&StoreOptions { shards: 2, ..store() }).await.unwrap();
        let open = async |id| {
            let opened = Shard::open_with_holders(&layout, ShardId::new(id).unwrap(), Hooks::default(), &["timers"]);
            opened.await.unwrap().0
        };
        let (shard, other) = (open(0).await, open(1).await);
        let live = send_live(&shard).await;
        send_large(&shard, "other", 1).await;
        runtime::sleep(MINUTE).await;
        send_live(&other).await;
        other
            .append_relocated(&[message(&other, "t", 0, &[7; 20_000])], &[])
            .unwrap();
        other.set_retention(forced());
        relocate_under_pressure(&shard, live, forced()).await;
        let refused = shard.append(&message(&shard, "t", 0, b"x"));
        assert!(matches!(refused, Err(AppendError::DiskFull { .. })), "{refused:?}");
    });
}

#[test]
fn a_shard_with_only_live_records_accepts_sends_while_another_can_free_space() {
    Machine::new().run(async |_| {
        let layout = prepare_store(&StoreOptions { shards: 2, ..store() }).await.unwrap();
        let shard = Shard::open_with_holders(&layout, ShardId::ZERO, Hooks::default(), &["timers"]);
        let (shard, _) = shard.await.unwrap();
        let live = send_live(&shard).await;
        // This completes their last segment, so that all of them are older than the other shard's data.
        send_large(&shard, "other", 1).await;
        runtime::sleep(MINUTE).await;
        let other = Shard::open(&layout, ShardId::new(1).unwrap(), Hooks::default());
        let (other, _) = other.await.unwrap();
        send_large(&other, "other", 600).await;
        other.set_retention(forced_slowly());
        relocate_under_pressure(&shard, live, forced()).await;
        assert!(shard.log_start() > Position::ZERO && other.log_start() > Position::ZERO);
        shard.append(&message(&shard, "t", 0, b"x")).unwrap();
    });
}

#[test]
fn forced_cleaning_deletes_the_oldest_segments_of_all_shards_and_no_more_than_needed() {
    Machine::new().run(async |machine| {
        machine.world.set_disk_capacity(machine.node, 1 << 30);
        let layout = prepare_store(&StoreOptions { shards: 2, ..store() }).await.unwrap();
        let mut shards = Vec::new();
        // The shard with the newer messages is the first to notice the pressure.
        for id in [1, 0] {
            let (shard, _) = Shard::open(&layout, ShardId::new(id).unwrap(), Hooks::default())
                .await
                .unwrap();
            send_large(&shard, "t", 120).await;
            for _ in 0..3 {
                shard.checkpoint().await.unwrap();
            }
            runtime::sleep(MINUTE).await;
            shards.insert(0, shard);
        }
        let mut space = runtime::file::disk_space(Path::new("/store")).await.unwrap();
        space.available += 10 * (64 << 10);
        for shard in &shards {
            shard.set_retention(Retention {
                force_ratio: Some(space.used_ratio()),
                ..store().retention
            });
        }
        runtime::sleep(10 * MINUTE).await;
        assert_eq!(first_offset(&shards[0]), 0);
        assert!(
            (30..60).contains(&first_offset(&shards[1])),
            "{}",
            first_offset(&shards[1])
        );
    });
}

#[test]
fn a_clock_jump_deletes_nothing_and_later_messages_expire_on_time_across_restarts() {
    let options = || {
        let mut options = store();
        options.retention.reserved = 3 * HOUR;
        options.retention.delete_hours = (0..24).collect();
        options
    };
    let machine = Machine::new();
    machine.run(async move |_| send_large(&open(&options()).await.0, "t", 12).await);
    machine.world.shift_wall_clock(machine.node, 365 * 24 * 3_600_000);
    machine.run(async move |_| {
        let (shard, _) = open(&options()).await;
        send_large(&shard, "t", 12).await;
        runtime::sleep(2 * HOUR).await;
        assert_eq!(first_offset(&shard), 0);
        shard.close().await.unwrap();
    });
    machine.run(async move |_| {
        let (shard, _) = open(&options()).await;
        runtime::sleep(HOUR / 2).await;
        assert_eq!(first_offset(&shard), 0);
        runtime::sleep(HOUR).await;
        assert_eq!(first_offset(&shard), 21);
    });
}

#[test]
fn downtime_counts_once_the_clock_has_survived_a_send_and_a_restart() {
    for is_killed in [false, true] {
        let machine = Machine::new();
        let session = |messages, is_killed: bool| {
            machine.run(async move |_| {
                let mut options = store();
                options.retention.delete_hours = (0..24).collect();
                let (shard, _) = open(&options).await;
                send_large(&shard, "t", messages).await;
                if !is_killed {
                    runtime::sleep(MINUTE).await;
                    shard.close().await.unwrap();
                }
                first_offset(&shard)
            })
        };
        session(12, false);
        machine.world.shift_wall_clock(machine.node, 7 * 24 * 3_600_000);
        assert_eq!([session(1, is_killed), session(0, false)], [0, 9]);
    }
}

#[test]
fn a_deletion_that_fails_raises_the_bounds_for_good_and_is_finished_later() {
    let first_segment = Path::new("/store/shard-00/commitlog/00000000000000000000");
    let options = || {
        let mut options = store();
        options.retention.reserved = Duration::ZERO;
        options.retention.delete_hours = Vec::new();
        options
    };
    let machine = Machine::new();
    let first = machine.run(async move |machine| {
        let (shard, _) = open(&options()).await;
        send_large(&shard, "t", 30).await;
        for _ in 0..3 {
            shard.checkpoint().await.unwrap();
        }
        let cleaner = shard.clone();
        let deletion = runtime::spawn(async move { cleaner.clean_expired().await });
        while shard.log_start() == Position::ZERO {
            runtime::sleep(Duration::from_micros(1)).await;
        }
        machine.inject(Transient::WriteError);
        deletion.await.unwrap().unwrap_err();
        assert!(machine.world.file(machine.node, first_segment).is_some());
        assert_eq!(read_all(&shard, "t", 0).await.len(), 3);
        first_offset(&shard)
    });
    machine.heal();
    machine.run(async move |machine| {
        let (shard, _) = open(&options()).await;
        assert_eq!((first, first_offset(&shard)), (27, 27));
        until(|| machine.world.file(machine.node, first_segment).is_none()).await;
    });
}

#[test]
fn preallocation_is_bounded_and_does_not_count_as_disk_pressure() {
    for write_path in [WritePath::Buffered, WritePath::Direct] {
        for preallocation_bytes in [None, Some(u64::MAX)] {
            let machine = Machine::new();
            machine.world.set_disk_capacity(machine.node, 200 << 20);
            let mut options = StoreOptions {
                segment_size: 24 << 20,
                write_path,
                ..store()
            };
            // Reserve, data and working space take 46%; with whole segments 56% is allocated.
            options.retention.force_ratio = Some(0.5);
            options.retention.stop_ratio = 0.5;
            let limits = ResourceLimits {
                preallocation_bytes,
                ..ResourceLimits::default()
            };
            let reopened = options.clone();
            machine.run(async move |_| {
                let layout = prepare_store_with_limits(&options, limits).await.unwrap();
                let (shard, _) = Shard::open(&layout, ShardId::ZERO, Hooks::default()).await.unwrap();
                for megabytes in [1, 18, 3, 4] {
                    send(&shard, "t", 0, &vec![7; megabytes << 20]).await;
                }
                runtime::sleep(MINUTE).await;
                assert_eq!((first_offset(&shard), shard.is_disk_full()), (0, false));
                let unused = layout.shared_disk().unused_bytes(0);
                assert_eq!(unused <= 32 << 20, preallocation_bytes.is_none(), "{unused} bytes");
            });
            machine.run(async move |_| assert_eq!(read_all(&open(&reopened).await.0, "t", 0).await.len(), 4));
        }
    }
}
