//! A dense backlog in the page cache is copied from mapped windows, which change nothing but its cost.

use super::*;
use crate::log::mapped_windows::LIFETIME;
use std::path::PathBuf;

const QUEUES: u32 = 8;
const PULL: u32 = 32;
/// Messages per queue, which fill more than two segments.
const EACH: u32 = 1024;
const SEGMENT_SIZE: u64 = 4 << 20;

fn body(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(256)
}

async fn filled(options: &StoreOptions) -> Shard {
    let (shard, _) = open(options).await;
    for number in 0..QUEUES * EACH {
        append(&shard, "t", number % QUEUES, &body(number)).await;
    }
    for _ in 0..2 {
        send(&shard, "last", 0, b"last").await;
    }
    shard.flush().await.unwrap();
    shard
}

fn simulated(test: impl AsyncFnOnce(Machine, Shard) + 'static) {
    Machine::new().run(async |machine| {
        let shard = filled(&uncached(Path::new("/store"), FlushMode::Async)).await;
        test(machine, shard).await;
    });
}

/// Returns the number of messages, after checking each.
async fn pull(shard: &Shard, queue: u32, from: u32) -> Result<u32, ReadError> {
    let mut request = request(shard, "t", queue, from.into());
    request.max_messages = PULL as usize;
    let found = bodies(&shard.read(&request).await?);
    for (offset, found) in (from..).zip(&found) {
        assert!(
            *found == (offset.into(), body(offset * QUEUES + queue)),
            "offset {offset}"
        );
    }
    Ok(found.len().try_into().unwrap())
}

/// Reads the first queues side by side. Returns the number of read requests per 100 messages.
async fn consume(shard: &Shard, queues: u32) -> u64 {
    faults::READS.set(0);
    for from in (0..EACH).step_by(PULL as usize) {
        for queue in 0..queues {
            assert_eq!(pull(shard, queue, from).await.unwrap(), PULL);
        }
        // A real consumer takes time too.
        runtime::sleep(Duration::from_micros(200)).await;
    }
    faults::READS.get() * 100 / u64::from(queues * EACH)
}

fn mapped(shard: &Shard) -> usize {
    shard.0.log.segments().windows().mapped()
}

/// Maps the first window, and checks that a pull then needs no request.
async fn map_first_window(shard: &Shard) {
    for _attempt in 0..1000 {
        faults::READS.set(0);
        assert_eq!(pull(shard, 0, 0).await.unwrap(), PULL);
        if faults::READS.get() == 0 {
            return;
        }
        runtime::sleep(Duration::from_millis(1)).await;
    }
    skip::because("this kernel or the temporary directory's file system has no mapped windows");
}

fn first_segment(root: &Path) -> PathBuf {
    root.join(format!("shard-00/commitlog/{:020}", 0))
}

#[test]
fn a_dense_backlog_needs_few_requests_and_is_unmapped_afterward() {
    simulated(async |_machine, shard| {
        for _round in 0..2 {
            let requests = consume(&shard, QUEUES).await;
            assert!(requests < 15 && mapped(&shard) >= 5, "{requests}%");
            runtime::sleep(2 * LIFETIME).await;
            assert_eq!(mapped(&shard), 0);
        }
    });
}

#[test]
fn a_sparse_reader_and_a_direct_log_map_nothing() {
    simulated(async |_machine, shard| {
        assert!(consume(&shard, 1).await >= 99);
        assert_eq!(mapped(&shard), 0);
    });
    Machine::new().run(async |_machine| {
        let shard = filled(&uncached(Path::new("/store"), FlushMode::Sync)).await;
        consume(&shard, QUEUES).await;
        assert_eq!(mapped(&shard), 0);
    });
}

#[test]
fn a_lost_page_is_read_instead_and_mapped_again_later() {
    simulated(async |machine, shard| {
        consume(&shard, QUEUES).await;
        machine.inject(Transient::ShortRead);
        assert!(consume(&shard, QUEUES).await >= 99);
        assert!(machine.world.hits("mapped page lost") >= 5);
        machine.heal();
        runtime::sleep(2 * LIFETIME).await;
        assert!(consume(&shard, QUEUES).await < 15);
    });
}

#[test]
fn an_io_error_in_a_mapped_window_makes_its_messages_unavailable() {
    simulated(async |machine, shard| {
        map_first_window(&shard).await;
        machine.inject(Transient::ReadError);
        let failure = pull(&shard, 0, 0).await.unwrap_err().classify();
        assert!(matches!(failure, ReadFailure::Unavailable(_)), "{failure}");
        assert_eq!(machine.world.hits("mapped page lost"), 1);
        machine.heal();
        consume(&shard, QUEUES).await;
        assert!(shard.damage().is_empty());
    });
}

#[test]
fn a_bit_that_flips_in_a_mapped_window_is_never_served() {
    simulated(async |machine, shard| {
        let entries = shard.entries(shard.queue("t", 0).unwrap(), QueueOffset(5), 1).await;
        let (entry, path) = (entries.unwrap()[0], first_segment(Path::new("/store")));
        for at in (0..u64::from(entry.record_size)).step_by(37) {
            let flip = || {
                machine
                    .world
                    .flip_bit(machine.node, &path, entry.position.get() + at, at % 8)
            };
            map_first_window(&shard).await;
            flip().unwrap();
            let copies = machine.world.hits("log copied from a mapped window");
            assert_eq!(pull(&shard, 0, 0).await.unwrap(), 5, "byte {at}");
            assert_eq!(machine.world.hits("log copied from a mapped window"), copies + 1);
            let failure = pull(&shard, 0, 5).await.unwrap_err().classify();
            assert!(matches!(failure, ReadFailure::Corrupt(_)), "byte {at}: {failure}");
            assert_eq!(pull(&shard, 0, 6).await.unwrap(), PULL, "byte {at}");
            flip().unwrap();
        }
    });
}

#[test]
fn damage_is_logged_by_time_and_not_for_each_read() {
    let ((), events) = logging::capture(|| {
        simulated(async |machine, shard| {
            let entries = shard.entries(shard.queue("t", 0).unwrap(), QueueOffset(5), 1).await;
            let (at, path) = (entries.unwrap()[0].position.get(), first_segment(Path::new("/store")));
            machine.world.flip_bit(machine.node, &path, at + 100, 0).unwrap();
            for _minute in 0..2 {
                for _group in 0..20 {
                    pull(&shard, 0, 5).await.unwrap_err();
                }
                runtime::sleep(Duration::from_mins(1)).await;
            }
        });
    });
    let damage = events
        .iter()
        .filter(|(_level, text)| text.contains("a batch of the log is damaged"));
    assert_eq!(damage.count(), 2, "{events:?}");
}

#[test]
fn a_segment_that_is_truncated_under_its_mapping_serves_what_is_left_and_reports_the_rest() {
    let directory = tempfile::tempdir().unwrap();
    let test = async {
        let shard = filled(&uncached(directory.path(), FlushMode::Async)).await;
        let entries = shard.entries(shard.queue("t", 0).unwrap(), QueueOffset(0), 32).await;
        let entries = entries.unwrap();
        map_first_window(&shard).await;
        let file = std::fs::File::options()
            .write(true)
            .open(first_segment(directory.path()));
        let file = file.unwrap();
        // The first truncation removes no page, so only the checksum detects it.
        for (left, length) in [(31, u64::from(entries[31].record_size) - 3), (10, 100)] {
            file.set_len(entries[left as usize].position.get() + length).unwrap();
            let mut served = 0;
            while let Ok(count @ 1..) = pull(&shard, 0, served).await {
                served += count;
            }
            assert_eq!(served, left);
            let lost = pull(&shard, 0, served).await;
            assert!(matches!(lost, Err(ReadError::Damaged { .. })), "{lost:?}");
        }
        let lost = shard.record_at(shard.physical_offset(entries[20].position)).await;
        assert!(matches!(lost, Err(ReadError::Damaged { .. })), "{lost:?}");
    };
    runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
}

#[test]
fn a_segment_is_unmapped_before_it_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let path = first_segment(directory.path());
    let is_mapped = || {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        maps.contains(path.to_str().unwrap())
    };
    let test = async {
        let shard = filled(&uncached(directory.path(), FlushMode::Async)).await;
        map_first_window(&shard).await;
        assert!(is_mapped());
        let segments = shard.0.log.segments();
        assert_eq!(segments.expire_below(Position::new(SEGMENT_SIZE)), 1);
        segments.delete_first_expired(false).await.unwrap();
        assert!(!path.exists() && !is_mapped());
    };
    runtime::core::run_here(&runtime::probe::probe(), test).unwrap();
}
