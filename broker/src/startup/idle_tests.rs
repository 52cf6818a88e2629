//! Simulates an idle broker and a name server, to check how rarely the broker wakes and how fast it re-registers.

use crate::core::Core;
use config::settings::Settings;
use config::{BrokerConfig, Machine, Sources};
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::model::{OffsetForm, ShardCount};
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits};
use replication::registration;
use runtime::TcpListener;
use runtime::mailbox::Mailboxes;
use runtime::sim::{NodeId, Options, Simulation};
use shard::context::Context;
use shard::map::ShardMap;
use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Counts requests and responds to each with success.
struct MockNameServer {
    requests: Rc<Cell<u32>>,
}

impl Handler for MockNameServer {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        self.requests.set(self.requests.get() + 1);
        if !request.is_oneway() {
            let (serialize, opaque) = (request.serialize(), request.opaque());
            connection.reply(|out| {
                let header = HeaderWriter::response(out, serialize, ResponseCode::SUCCESS, opaque);
                header.finish(0).unwrap();
            });
        }
    }
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

async fn name_server(requests: Rc<Cell<u32>>) {
    let listener = TcpListener::bind(SocketAddr::new(ip(1), 9876), false).unwrap();
    let handler = Rc::new(MockNameServer { requests });
    let _never = remoting::serve(listener, Connections::new(Limits::default()), handler).await;
}

/// Runs the parts of an idle single-core broker that have timers, without its shards.
async fn broker(unregisters: bool) {
    let sources = Sources {
        file: Some((Path::new("broker.conf"), b"namesrvAddr=10.0.0.1:9876")),
        options: &[],
        machine: &Machine::detect(),
    };
    let (config, _findings) = BrokerConfig::load(&sources).unwrap();
    let settings = Settings::new(config).unwrap();
    let map = ShardMap::new(ShardCount::ONE, 1, OffsetForm::FORMAT_1);
    let store = (
        &config::plan::store_options(&settings.config, 1),
        &engine::ResourceLimits::default(),
    );
    let memory = config::memory::MemoryPlan::new(&settings.config, 1 << 30, 1, store);
    let context = Context::new(
        map,
        &settings,
        Mailboxes::new(1, 16).post(0),
        Connections::new(Limits::default()),
        shard::memory::Budget::new(memory, 1, false),
        shard::consumer_offsets::Rewinds::default(),
    );
    let tiering = tiering::Shared::new(&settings, 1);
    let core = Core::new(Rc::clone(&context), &Arc::default(), 0, &tiering, |_, _| {}, |_, _| {});
    let control = core.control().unwrap();
    runtime::spawn(Rc::clone(&context).run_outbox());
    runtime::spawn(context.run_inbox(drop));
    runtime::spawn(crate::handlers::admin::sample_stats(
        Rc::clone(&core),
        Rc::clone(control),
    ));
    let registration = registration::start(&core.replica, control);
    if unregisters {
        registration.first_round().await;
        registration.unregister().await;
    }
    std::future::pending::<()>().await;
}

/// Returns the simulation, the name server, the broker, and the name server's request count.
fn world(unregisters: bool) -> (Simulation, NodeId, NodeId, Rc<Cell<u32>>) {
    let simulation = Simulation::new(7, Options::default());
    let (server, client) = (simulation.node("namesrv", ip(1)), simulation.node("broker", ip(2)));
    let requests = Rc::new(Cell::new(0));
    let counted = Rc::clone(&requests);
    simulation.start(server, move || name_server(Rc::clone(&counted)));
    simulation.start(client, move || broker(unregisters));
    simulation.run_for(Duration::from_secs(60));
    assert!(requests.get() > 0, "the broker has not registered");
    (simulation, server, client, requests)
}

#[test]
fn an_idle_broker_and_its_name_server_are_woken_less_than_twice_per_second() {
    const SECONDS: u64 = 600;
    let (simulation, _server, _client, requests) = world(false);
    let (polls, count) = (simulation.report().polls, requests.get());
    simulation.run_for(Duration::from_secs(SECONDS));
    let (polls, count) = (simulation.report().polls - polls, requests.get() - count);
    assert!((19..=21).contains(&count), "{count} requests, expected one every 30 s");
    assert!(polls < 2 * SECONDS, "{polls} polls of tasks in {SECONDS} s");
}

#[test]
fn the_broker_registers_again_after_a_broken_connection_or_a_name_server_restart() {
    let (simulation, server, client, requests) = world(false);
    // Start just after a registration, so that no periodic one occurs for 30 s.
    let count = requests.get();
    simulation
        .run_until(|| requests.get() > count, Duration::from_secs(40))
        .unwrap();
    let count = requests.get();
    simulation.run_for(Duration::from_secs(1));
    simulation.reset_connections(server, client);
    simulation.run_for(Duration::from_secs(3));
    assert_eq!(requests.get(), count + 1, "within a brokerHeartbeatInterval");
    simulation.kill(server);
    simulation.run_for(Duration::from_secs(90));
    let count = requests.get();
    simulation.restart(server);
    simulation
        .run_until(|| requests.get() > count, Duration::from_secs(20))
        .unwrap();
}

#[test]
fn a_broker_that_has_unregistered_does_not_register_again() {
    let (_simulation, _server, _client, requests) = world(true);
    assert_eq!(requests.get(), 2, "one registration and one unregistration in 60 s");
}
