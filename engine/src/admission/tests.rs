//! The limits, on modelled disks in simulated time.

use super::commits::{CommitAdmission, Turns};
use super::reads::ReadAdmission;
use runtime::sim::{Options, Simulation};
use runtime::sync::{Notify, Semaphore, join_all, race};
use runtime::{Instant, sleep};
use std::cell::Cell;
use std::time::Duration;

const SHARDS: u8 = 8;

fn simulate(test: impl Future<Output = ()> + 'static) {
    let world = Simulation::new(1, Options::default());
    let node = world.node("broker", [10, 0, 0, 1].into());
    world.start(node, std::future::pending::<()>);
    world.block_on(node, test, Duration::from_secs(600)).unwrap();
}

/// Serves some requests in parallel, each in the same time, and the others in order of arrival.
struct Disk(Semaphore, Duration);

impl Disk {
    fn new(parallel: usize, latency_us: u64) -> Disk {
        Disk(Semaphore::new(parallel), Duration::from_micros(latency_us))
    }

    async fn request(&self) {
        let _serving = self.0.acquire().await;
        sleep(self.1).await;
    }
}

/// Runs producers that each send to a random shard and wait for the commit. Returns the messages and the writes.
async fn produce(admission: Option<&CommitAdmission>, disk: &Disk, producers: u64, seconds: u64) -> (u64, u64) {
    let shards: Vec<(Cell<u64>, Notify)> = (0..SHARDS).map(|_shard| Default::default()).collect();
    let (messages, writes) = (Cell::new(0), Cell::new(0));
    let send = |count: u64| {
        for _ in 0..count {
            let (staged, woken) = &shards[usize::try_from(runtime::rng::random_below(SHARDS.into())).unwrap()];
            staged.set(staged.get() + 1);
            woken.notify_one();
        }
    };
    let write = async |(staged, woken): &(Cell<u64>, Notify)| loop {
        while staged.get() == 0 {
            woken.notified().await;
        }
        let commit = async {
            let count = staged.take();
            disk.request().await;
            Ok::<_, ()>(count)
        };
        let count = match admission {
            Some(admission) => admission.run(commit).await.unwrap(),
            None => commit.await.unwrap(),
        };
        messages.set(messages.get() + count);
        writes.set(writes.get() + 1);
        send(count);
    };
    send(producers);
    race(join_all(shards.iter().map(&write)), sleep(Duration::from_secs(seconds))).await;
    (messages.get(), writes.get())
}

#[test]
fn shards_share_a_saturated_disk_with_fewer_writes_until_it_gets_faster() {
    simulate(async {
        let (admission, serial, parallel) = (CommitAdmission::new(SHARDS), Disk::new(1, 1_000), Disk::new(8, 1_000));
        let (alone, writes) = produce(None, &serial, 64, 3).await;
        assert!(alone < 6 * writes, "{alone} messages in {writes} writes");
        produce(Some(&admission), &serial, 64, 3).await;
        let (together, writes) = produce(Some(&admission), &serial, 64, 3).await;
        assert!(
            together > 8 * writes && together > alone * 3 / 2,
            "{together} messages in {writes} writes"
        );

        produce(Some(&admission), &parallel, 64, 1).await;
        let (unlimited, _) = produce(None, &parallel, 64, 5).await;
        let (limited, _) = produce(Some(&admission), &parallel, 64, 5).await;
        assert!(limited * 100 > unlimited * 95, "{limited} of {unlimited}");
    });
}

#[test]
fn commits_are_not_slowed_on_a_parallel_disk_or_for_one_producer() {
    for (parallel, producers) in [(8, 64), (8, 4), (1, 1)] {
        simulate(async move {
            let disk = Disk::new(parallel, 1_000);
            let (unlimited, _) = produce(None, &disk, producers, 5).await;
            let (limited, _) = produce(Some(&CommitAdmission::new(SHARDS)), &disk, producers, 5).await;
            assert!(
                limited * 100 > unlimited * 95,
                "{producers} producers: {limited} of {unlimited}"
            );
        });
    }
}

/// Commits on each shard without a break. Returns the number of writes, and the mean time that a shard was stalled.
async fn saturate(admission: &CommitAdmission, shards: u8, seconds: u64, disk: impl AsyncFn()) -> (u32, Duration) {
    let (writes, stalled) = (Cell::new(0), Cell::new(Duration::ZERO));
    let write = async |_shard| loop {
        let began = Instant::now();
        let commit = async {
            disk().await;
            Ok::<_, ()>(())
        };
        admission.run(commit).await.unwrap();
        writes.set(writes.get() + 1);
        if began.elapsed() > Duration::from_millis(20) {
            stalled.set(stalled.get() + began.elapsed());
        }
    };
    race(join_all((0..shards).map(&write)), sleep(Duration::from_secs(seconds))).await;
    (writes.get(), stalled.get() / u32::from(shards))
}

/// The latency of a disk that is not stalled.
const FAST: Duration = Duration::from_micros(200);
const PERIOD: Duration = Duration::from_millis(100);

/// A fast disk that serves a limited number of requests per period.
struct Budget {
    requests: Cell<u32>,
    /// The end of the current period, and its requests so far.
    period: Cell<(Instant, u32)>,
    stalls: Cell<u32>,
}

impl Budget {
    fn new(requests: u32) -> Budget {
        Budget {
            requests: Cell::new(requests),
            period: Cell::new((Instant::now() + PERIOD, 0)),
            stalls: Cell::new(0),
        }
    }

    async fn request(&self) {
        loop {
            let (end, used) = self.period.get();
            if Instant::now() >= end {
                self.period.set((end + PERIOD, 0));
            } else if used < self.requests.get() {
                self.period.set((end, used + 1));
                return sleep(FAST).await;
            } else {
                self.stalls.update(|stalls| stalls + 1);
                runtime::sleep_until(end).await;
            }
        }
    }
}

#[test]
fn a_budget_of_requests_is_spent_evenly_until_it_is_raised() {
    // One shard needs 30, 52 and 72 ms of each period to use up these budgets.
    for (shards, requests) in [(1, 150), (1, 260), (1, 360), (SHARDS, 150)] {
        simulate(async move {
            let budget = Budget::new(requests);
            let disk = async || budget.request().await;
            let admission = CommitAdmission::new(shards);
            saturate(&admission, shards, 3, &disk).await;
            let (writes, stalled) = saturate(&admission, shards, 20, &disk).await;
            assert!(
                writes * 150 > 26_000 * requests && stalled < Duration::from_secs(2),
                "{shards} shards, {requests} per period: {writes} writes, stalled for {stalled:?}"
            );

            budget.requests.set(u32::MAX);
            sleep(Duration::from_secs(30)).await;
            let (writes, _) = saturate(&admission, shards, 1, &disk).await;
            assert!(writes > 4_900 * u32::from(shards), "{shards} shards: {writes} writes");
        });
    }
}

#[test]
fn an_unrelated_stall_during_a_measurement_does_not_lower_the_paced_rate() {
    simulate(async {
        let (admission, budget) = (CommitAdmission::new(1), Budget::new(150));
        saturate(&admission, 1, 8, async || budget.request().await).await;
        // Paced writes do not stall, so the second stall from now on is within a measurement.
        let hangs_after = Cell::new(Some(budget.stalls.get() + 2));
        let disk = async || {
            if hangs_after.get() == Some(budget.stalls.get()) {
                hangs_after.set(None);
                sleep(3 * PERIOD).await;
            }
            budget.request().await;
        };
        let (writes, _) = saturate(&admission, 1, 20, disk).await;
        assert_eq!(hangs_after.get(), None);
        assert!(writes > 26_000, "{writes} of 30000 writes");
    });
}

#[test]
fn stalls_that_spacing_does_not_remove_cost_few_writes() {
    simulate(async {
        let next_stall = Cell::new(Instant::now());
        let disk = async || {
            if Instant::now() >= next_stall.get() {
                next_stall.set(Instant::now() + PERIOD);
                sleep(PERIOD / 2).await;
            }
            sleep(FAST).await;
        };
        let (writes, _) = saturate(&CommitAdmission::new(1), 1, 20, disk).await;
        assert!(writes > 47_000, "{writes} of 50000 writes");
    });
}

#[test]
fn stalls_slow_later_writes_for_no_longer_than_they_lasted() {
    simulate(async {
        let admission = CommitAdmission::new(1);
        saturate(&admission, 1, 1, async || sleep(PERIOD).await).await;
        let (writes, _) = saturate(&admission, 1, 3, async || sleep(FAST).await).await;
        assert!(writes >= 10_000, "{writes} writes");
    });
}

#[test]
fn a_hung_or_cancelled_commit_does_not_stop_other_shards() {
    simulate(async {
        let admission = Turns::new(1);
        for _ in 0..3 {
            let hung = || admission.run(std::future::pending::<Result<(), ()>>());
            race(race(hung(), hung()), sleep(Duration::from_millis(1))).await;
            let began = Instant::now();
            race(hung(), admission.run(async { Ok::<_, ()>(()) })).await;
            assert!((super::HOLD_MAX..2 * super::HOLD_MAX).contains(&began.elapsed()));
        }
    });
}

#[test]
fn a_hundred_lagging_consumers_fill_the_disk_but_not_its_queue() {
    for (parallel, latency_us) in [(3, 1_000), (128, 4_000)] {
        simulate(async move {
            let (admission, disk) = (ReadAdmission::default(), Disk::new(parallel, latency_us));
            let (reads, longest) = (Cell::new(0), Cell::new(Duration::ZERO));
            let consume = async |_consumer| loop {
                let pull = join_all((0..32).map(|_record| disk.request()));
                admission.run([1024; 32].into_iter(), pull).await;
                reads.set(reads.get() + 32);
            };
            let commit = async {
                loop {
                    let began = Instant::now();
                    disk.request().await;
                    longest.set(longest.get().max(began.elapsed()));
                }
            };
            race(
                race(join_all((0..100).map(&consume)), commit),
                sleep(Duration::from_secs(1)),
            )
            .await;
            let possible = parallel as u64 * 1_000_000 / latency_us;
            assert!(reads.get() * 10 > possible * 8, "{reads:?} of {possible}");
            assert!(longest.get() < Duration::from_millis(25), "{longest:?}");
        });
    }
}

#[test]
fn a_disk_counts_as_saturated_only_if_most_writes_wait() {
    for (parallel, producers, is_saturated) in [(1, 64, true), (8, 64, false), (1, 1, false)] {
        simulate(async move {
            let admission = CommitAdmission::new(SHARDS);
            produce(Some(&admission), &Disk::new(parallel, 1_000), producers, 10).await;
            assert_eq!(
                admission.saturated_at().is_some(),
                is_saturated,
                "{parallel}, {producers}"
            );
        });
    }
}
