//! Bounds the allocations of the cores per message, for the workloads of `cargo xtask counts`.
//!
//! The broker runs on real event loops, because the simulator's tasks and sockets allocate differently. It does not use
//! io_uring, so that the counts are the same on every machine.
#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use broker::startup::broker::Broker;
use broker::startup::start;
use config::settings::Settings;
use config::{BrokerConfig, Machine, Sources, plan};
use counts::{QUEUES, Session, Workload};
use runtime::core::run_here;
use runtime::probe::{IoPath, Refusal};
use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use tokio::task::LocalSet;

const IO_PATH: IoPath = IoPath::Blocking(Refusal::Configured);
/// The lowest count of this many steps on each queue is used. Growing buffers and periodic tasks add to the others.
const RUNS: usize = 8;
/// For steps of one message, whose bound has no room for a periodic task. Consumer offsets are logged every 50 ms, which
/// on a busy machine adds to most steps.
const SINGLE_MESSAGE_RUNS: usize = 64;
/// The lowest of so many counts can be an outlier, which would hide a regression. This many are dropped.
const OUTLIERS: usize = 2;

fn open(conf: &str, cores: usize) -> Arc<Broker> {
    let sources = Sources {
        file: Some((Path::new("broker.conf"), conf.as_bytes())),
        options: &[],
        machine: &Machine::detect(),
    };
    let config = BrokerConfig::load(&sources).unwrap().0;
    let mut store = plan::store_options(&config, cores);
    let settings = Settings::new(config).unwrap();
    let opened = run_here(&IO_PATH, start::open_store(&settings, &mut store));
    Broker::new(settings, opened.unwrap().unwrap().0, cores)
}

/// A core holds the lock while it runs, so the count never includes only part of a loop iteration.
fn run_core(broker: Arc<Broker>, core: usize, allocations: &Mutex<u64>) {
    let tasks = LocalSet::new();
    let mut running = pin!(tasks.run_until(broker.run_core(core)));
    let counted = poll_fn(|cx| {
        let (mut sum, mut outcome) = (allocations.lock().unwrap(), Poll::Pending);
        *sum += allocation_counter::measure(|| outcome = running.as_mut().poll(cx)).count_total;
        outcome
    });
    // The event loop of `run_here` would take the spawned tasks from the set.
    let event_loop = tokio::runtime::Builder::new_current_thread().enable_all().build();
    event_loop.unwrap().block_on(counted).unwrap();
}

fn assert_allocations_per_message(cores: usize, signed: bool, bounds: &[(Workload, f64)]) {
    let (store, address) = (tempfile::tempdir().unwrap(), loopback::private_address());
    let broker = open(&counts::broker_config(address, store.path(), cores, signed), cores);
    let counters: Vec<Arc<Mutex<u64>>> = (0..cores).map(|_core| Arc::default()).collect();
    let start_core = |(core, counter): (usize, &Arc<Mutex<u64>>)| {
        let (broker, counter) = (Arc::clone(&broker), Arc::clone(counter));
        std::thread::spawn(move || run_core(broker, core, &counter))
    };
    let threads: Vec<_> = counters.iter().enumerate().map(start_core).collect();
    run_here(&IO_PATH, broker.ready()).unwrap();
    let total = || counters.iter().map(|counter| *counter.lock().unwrap()).sum::<u64>();
    let measure = |&(workload, bound): &(Workload, f64)| {
        let mut session = Session::open(address, &format!("{workload:?}"), signed).unwrap();
        let messages = QUEUES * workload.messages_per_step();
        let (runs, outliers) = match workload.messages_per_step() {
            1 => (SINGLE_MESSAGE_RUNS, OUTLIERS),
            _ => (RUNS, 0),
        };
        workload.prepare(&mut session, runs * messages).unwrap();
        let mut counts = [const { Vec::new() }; QUEUES];
        for queue in (0..runs).flat_map(|_run| 0..QUEUES) {
            let before = total();
            workload.step(&mut session, queue).unwrap();
            counts[queue].push(total() - before);
        }
        let lowest = counts.map(|mut counts| *counts.select_nth_unstable(outliers).1);
        (workload, lowest.iter().sum::<u64>() as f64 / messages as f64, bound)
    };
    let found: Vec<_> = bounds.iter().map(measure).collect();
    broker.stop();
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert!(
        found
            .iter()
            .all(|(_workload, count, bound)| 0.0 < *count && count <= bound),
        "workloads, allocations per message and bounds: {found:.2?}"
    );
}

#[test]
fn requests_on_one_core_allocate_few_times() {
    let bounds = [
        (Workload::Send, 3.5),
        (Workload::PipelinedSend, 1.5),
        (Workload::Batch, 0.4),
        (Workload::Pull, 2.5),
        (Workload::PipelinedPull, 2.5),
        (Workload::BacklogPull, 3.0),
        (Workload::WokenPull, 8.2),
        (Workload::Pop, 18.9),
        (Workload::Ack, 10.9),
        (Workload::BatchPop, 1.4),
        (Workload::FifoPop, 36.0),
        (Workload::Transaction, 22.5),
    ];
    assert_allocations_per_message(1, false, &bounds);
}

#[test]
fn signed_requests_across_cores_allocate_few_times() {
    let bounds = [
        (Workload::Send, 7.0),
        (Workload::Pull, 4.4),
        (Workload::WokenPull, 13.0),
        (Workload::Pop, 21.0),
        (Workload::Ack, 12.9),
    ];
    assert_allocations_per_message(2, true, &bounds);
}
