//! Compares the memory shares with the live bytes of the servers, for every request and every gRPC call.
//!
//! `--nocapture` prints the bytes of each case, and of each share under its heaviest load.

mod broker_cases;
mod flood;
mod grpc;
mod meter;

use crate::world::World;
use broker::config::memory::MemoryPlan;
use broker::serving::request_table::REQUESTS;
use broker_cases::{FIXTURE, GROWING, SMALL_FIXTURE, TRANSIENT};
use flood::{Clients, Step};
use meter::{Bounds, KIB, MIB, Meter};
use protocol::request_code::RequestCode;
use runtime::memory::Usage;
use runtime::sim::CountingAllocator;

/// It ignores the blocks in which the share `store` buffers and caches the log.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator { ignored_size: 2 << 20 };

const CONF: &str = "enableLmq=true\nenableMultiDispatch=true\nenablePropertyFilter=true\nrecallMessageEnable=true\n\
                    tailCacheBytes=65536\ncoldCacheBytes=65536\nflushIntervalCommitLog=100\n\
                    transactionCheckMax=1\ntransactionCheckInterval=5000\ntransactionTimeOut=5000\n\
                    channelExpiredTimeout=60000\nsubscriptionExpiredTimeout=60000\nliteSubscriptionCheckTimeoutMills=60000\n";

/// A request that is measured.
#[derive(Clone, Copy)]
struct Case {
    /// These run first. The responses to the last one provide the variables of `step`.
    before: &'static [Step],
    step: Step,
    /// Deletes what the requests have created, unless it expires within `lasts_s`.
    undo: &'static [Step],
    lasts_s: u64,
    bounds: Bounds,
}

/// The shares of a small broker.
fn small(plan: &mut MemoryPlan) {
    (plan.handlers, plan.connections.long_polls) = (2 << 20, 20 << 20);
}

fn start(plan: fn(&mut MemoryPlan), fixture: &[Step]) -> World {
    let world = World::on_cores(2, CONF, &[]);
    world.adjust_memory(plan);
    world.run_for(1);
    flood::prepare(&world, fixture, Vec::new());
    world
}

fn meter(world: &World) -> Meter<'_> {
    let memory = world.memory();
    Meter::new(&world.simulation, world.broker, move || {
        [memory.usage(), vec![Usage::of("statistics", &[&memory.statistics])]].concat()
    })
}

/// Runs a case, and returns its clients, which are still connected.
fn run(world: &World, meter: &mut Meter<'_>, case: &Case) -> Clients {
    let earlier = flood::prepare(world, case.before, Vec::new());
    meter.start(case.step.to_string(), case.bounds);
    let clients = Clients::start(world, &case.step, &earlier);
    meter.run_until(|| clients.have_finished());
    meter.report(clients.problem());
    clients
}

#[test]
fn every_request_has_a_case() {
    let has_case = |code| TRANSIENT.iter().chain(GROWING).any(|case| case.step.code == code);
    let missing: Vec<_> = REQUESTS.iter().filter(|row| !has_case(row.code)).collect();
    assert!(missing.is_empty(), "add cases to broker_cases.rs for {missing:?}");
}

#[test]
fn the_shares_count_requests_in_flight() {
    let world = start(small, FIXTURE);
    let mut meter = meter(&world);
    for case in TRANSIENT {
        let _member = Clients::start(&world, &broker_cases::MEMBER, &[]);
        world.run_for(1);
        run(&world, &mut meter, case).leave(&world);
        meter.check_rest("left", MIB + case.bounds.fixed / 2);
    }
    meter.finish();
}

#[test]
fn the_shares_count_what_requests_leave_behind() {
    let mut meters = Vec::new();
    for case in GROWING {
        let world = start(small, SMALL_FIXTURE);
        let mut meter = meter(&world);
        let clients = run(&world, &mut meter, case);
        // LMQs are counted only on demand while they are few.
        world.run_for(3);
        world.request(RequestCode::GET_BROKER_LITE_INFO, &[], b"");
        meter.check_rest("connected", 512 * KIB);
        let responses = clients.leave(&world);
        meter.check_rest("left", 512 * KIB);
        flood::prepare(&world, case.undo, responses);
        world.run_for(case.lasts_s);
        meter.check_released();
        meters.push(meter.into_results());
    }
    meter::finish(meters);
}

#[test]
fn no_request_grows_the_tables_beyond_their_share() {
    let exceeds = |case: &Case| {
        let world = start(|plan| plan.tables = 1200 << 10, SMALL_FIXTURE);
        let earlier = flood::prepare(&world, case.before, Vec::new());
        let tables = &world.memory().tables;
        let limits = [&tables.all, &tables.clients].map(|share| (share, share.limit().max(share.used()) / 4 * 5));
        Clients::start(&world, &case.step, &earlier).wait(&world);
        let exceeded = limits.into_iter().find(|(share, limit)| share.peak() > *limit);
        exceeded.map(|(share, _limit)| format!("{}: {} of {} bytes", case.step, share.peak(), share.limit()))
    };
    let exceeding: Vec<String> = GROWING.iter().filter_map(exceeds).collect();
    assert!(exceeding.is_empty(), "{exceeding:#?}");
}
