//! How a slave without controllers finds its master while a name server is frozen or outdated.
//!
//! A slave truncates its log only at startup. It would restart forever if it gave up there on a master that it can
//! reach once it runs.

use crate::admin::ok;
use crate::registration::start_name_server;
use crate::replication::{await_slave, create_topic, diverge, ha_status};
use crate::world::{LIMIT, World, has_truncated};
use bytes::BytesMut;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits};
use runtime::TcpListener;
use runtime::sim::{FaultKind, Faults, MILLION, NodeId};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

const MASTER: &str = "writePath=buffered\nflushIntervalCommitLog=1000000\nnamesrvAddr=10.0.1.1:9876\n";
const NAME_SERVER: [u8; 4] = [10, 0, 1, 1];

/// Returns a world whose slave has diverged and is down, and the name server. `first.test` and `second.test` name it.
fn diverged(slave_lines: &str) -> (World, NodeId) {
    let world = World::with_slave(MASTER, slave_lines);
    for name in ["first.test", "second.test"] {
        world.simulation.set_host(name, &[IpAddr::from(NAME_SERVER)]);
    }
    let name_server = start_name_server(&world);
    let world = diverge(world);
    world.simulation.kill(world.slave.unwrap());
    (world, name_server)
}

#[track_caller]
fn assert_one_start_truncates(world: &World) {
    let (simulation, slave) = (&world.simulation, world.slave.unwrap());
    assert!(!has_truncated(simulation, slave));
    simulation.restart(slave);
    let deadline = simulation.now() + LIMIT;
    while !has_truncated(simulation, slave) {
        assert!(simulation.is_running(slave), "the slave has requested a restart");
        assert!(simulation.now() < deadline, "the slave has not truncated its log");
        world.run_for(1);
    }
    simulation.set_all_faults(&Faults::default());
    await_slave(world);
}

/// A name server that reports the master at this IP address, or never responds.
struct Faulty(Option<&'static str>);

impl Handler for Faulty {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        let Some(master) = self.0 else { return };
        connection.reply(|out: &mut BytesMut| {
            let mut header = HeaderWriter::response(out, request.serialize(), ResponseCode::SUCCESS, request.opaque());
            header.put("masterAddr", &format!("{master}:10911"));
            header.put("haServerAddr", &format!("{master}:10912"));
            header.finish(0).unwrap();
        });
    }
}

/// Starts a [`Faulty`] name server as `first.test`.
fn start_faulty(world: &World, master: Option<&'static str>) -> NodeId {
    let address = IpAddr::from([10, 0, 1, 2]);
    let faulty = world.simulation.node("faulty", address);
    world.simulation.start(faulty, move || async move {
        let listener = TcpListener::bind((address, 9876).into(), false).unwrap();
        remoting::serve(listener, Connections::new(Limits::default()), Rc::new(Faulty(master))).await;
    });
    world.simulation.set_host("first.test", &[address]);
    faulty
}

#[test]
fn a_frozen_or_outdated_name_server_does_not_hide_the_next_one() {
    for master in [None, Some("10.0.0.9")] {
        let (world, _name_server) = diverged("haMasterAddress=\nnamesrvAddr=first.test:9876;second.test:9876\n");
        start_faulty(&world, master);
        assert_one_start_truncates(&world);
    }
}

#[test]
fn a_new_slave_skips_the_master_of_an_outdated_name_server() {
    let world = World::with_slave(MASTER, "haMasterAddress=\nnamesrvAddr=first.test:9876;10.0.1.1:9876\n");
    start_faulty(&world, Some("10.0.0.9"));
    start_name_server(&world);
    ok(world.send("T", 0, b"body"));
    await_slave(&world);
}

#[test]
fn a_slave_skips_an_outdated_master_in_either_order_of_the_reports() {
    for outdated_is_last in [false, true] {
        let world = World::with_slave(
            MASTER,
            "haMasterAddress=\nnamesrvAddr=first.test:9876;second.test:9876\n",
        );
        let (simulation, slave) = (&world.simulation, world.slave.unwrap());
        let name_servers = [start_faulty(&world, Some("10.0.0.9")), start_name_server(&world)];
        simulation.set_host("second.test", &[IpAddr::from(NAME_SERVER)]);
        ok(world.send("T", 0, b"body"));
        await_slave(&world);
        // Both report while the master is unreachable.
        let late = name_servers[usize::from(!outdated_is_last)];
        simulation.kill(slave);
        simulation.pause(late);
        simulation.partition(world.broker, slave);
        simulation.restart(slave);
        world.run_for(12);
        simulation.resume(late);
        world.run_for(5);
        simulation.heal(world.broker, slave);
        let healed = simulation.now();
        ok(world.send("T", 0, b"body"));
        await_slave(&world);
        let waited = simulation.now() - healed;
        assert!(waited < Duration::from_secs(13), "{waited:?}");
    }
}

#[test]
fn a_slave_forwards_to_the_master_that_it_replicates() {
    let world = World::with_slave(MASTER, "haMasterAddress=\nnamesrvAddr=10.0.1.1:9876;first.test:9876\n");
    start_name_server(&world);
    ok(world.send("T", 0, b"body"));
    await_slave(&world);
    start_faulty(&world, Some("10.0.0.9"));
    world.run_for(5);
    world.use_slave();
    create_topic(&world, "forwarded", "1");
}

/// The settings of a master that is not the group's, each with the text of its refusal.
const STRANGERS: [(&str, &str); 3] = [
    ("brokerName=broker-b\n", "brokerName=broker-b"),
    ("brokerClusterName=other\n", "brokerClusterName=other"),
    ("", "another store"),
];

fn has_store(world: &World) -> bool {
    let path = "/store/store.json".as_ref();
    world.simulation.file(world.slave.unwrap(), path).is_some()
}

#[test]
fn a_slave_does_not_forward_to_another_group_at_an_outdated_address() {
    for (stranger, cause) in STRANGERS {
        let world = World::with_slave(MASTER, "haMasterAddress=\nnamesrvAddr=10.0.1.1:9876;first.test:9876\n");
        start_name_server(&world);
        ok(world.send("T", 0, b"body"));
        await_slave(&world);
        world.add_master(9, stranger);
        world.simulation.kill(world.broker);
        start_faulty(&world, Some("10.0.0.9"));
        world.run_for(40);
        world.use_slave();
        let refused = world.request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "T")], b"");
        assert_eq!(refused.code(), ResponseCode::SERVICE_NOT_AVAILABLE, "{cause}");
        assert!(refused.remark().contains(cause), "{}", refused.remark());
        world.simulation.restart(world.broker);
        world.run_for(40);
        create_topic(&world, "forwarded", "1");
    }
}

#[test]
fn a_new_slave_waits_while_its_configured_address_leads_to_another_group() {
    for (stranger, cause) in STRANGERS {
        let world = World::with_slave(MASTER, "haMasterAddress=first.test:10912\nnamesrvAddr=10.0.1.1:9876\n");
        start_name_server(&world);
        world.add_master(9, stranger);
        world.run_for(5);
        world.simulation.set_host("first.test", &[IpAddr::from([10, 0, 0, 9])]);
        world.run_for(10);
        assert!(!has_store(&world), "{cause}");
        world.simulation.set_host("first.test", &[IpAddr::from([10, 0, 0, 1])]);
        ok(world.send("T", 0, b"body"));
        await_slave(&world);
    }
}

#[test]
fn a_new_slave_waits_while_the_masters_ha_address_leads_to_another_group() {
    for (stranger, cause) in STRANGERS {
        let slave_lines = "haMasterAddress=\nnamesrvAddr=10.0.1.1:9876\n";
        let world = World::with_slave(&format!("{MASTER}brokerIP2=10.0.0.9\n"), slave_lines);
        start_name_server(&world);
        world.add_master(9, stranger);
        world.run_for(10);
        assert!(!has_store(&world), "{cause}");
        world.restart_with(MASTER);
        await_slave(&world);
    }
}

#[test]
fn another_cluster_name_is_accepted_once_a_name_server_reports_that_master() {
    for address in ["", "haMasterAddress=\n"] {
        let slave_lines = format!("{address}brokerClusterName=other\nnamesrvAddr=10.0.1.1:9876\n");
        let world = World::with_slave(MASTER, &slave_lines);
        world.run_for(10);
        assert!(!has_store(&world));
        let name_server = start_name_server(&world);
        ok(world.send("T", 0, b"body"));
        await_slave(&world);
        // From now on, the store identifies the master.
        world.run_for(5);
        world.simulation.kill(name_server);
        world.use_slave();
        create_topic(&world, "forwarded", "1");
    }
}

#[test]
fn an_existing_slave_keeps_replicating_a_master_with_another_name_and_reports_it() {
    let world = World::with_slave("", "");
    await_slave(&world);
    world.restart_with("brokerName=broker-b\n");
    ok(world.send("T", 0, b"body"));
    await_slave(&world);
    world.use_slave();
    let info = world.request(RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
    assert!(String::from_utf8_lossy(info.0.body()).contains(r#""masterBrokerName":"broker-b""#));
}

#[test]
fn another_group_at_the_address_of_a_member_grants_no_strict_lock() {
    let world = World::new(
        "namesrvAddr=10.0.1.1:9876\nlockInStrictMode=true\ntotalReplicas=2\n",
        &[],
    );
    let name_server = start_name_server(&world);
    let member = "brokerId=1\nbrokerRole=SLAVE\nnamesrvAddr=10.0.1.1:9876\n";
    let member = world.add_master(9, member);
    let locks = |world: &World| {
        let body =
            br#"{"clientId":"c","consumerGroup":"g","mqSet":[{"brokerName":"broker-a","queueId":0,"topic":"T"}]}"#;
        let response = world.request(RequestCode::LOCK_BATCH_MQ, &[], body);
        String::from_utf8_lossy(response.0.body()).contains("queueId")
    };
    world.await_that("both brokers grant the lock", locks);
    world.simulation.kill(name_server);
    world.simulation.kill(member);
    world.start_master(member, 9, "brokerClusterName=other\nstorePathRootDir=/other\n");
    world.run_for(5);
    assert!(!locks(&world) && !locks(&world));
}

#[test]
fn a_new_slave_does_not_copy_another_group_at_an_outdated_address() {
    let world = World::with_slave(MASTER, "haMasterAddress=\nnamesrvAddr=first.test:9876;10.0.1.1:9876\n");
    world.add_master(9, "brokerName=broker-b\n");
    start_faulty(&world, Some("10.0.0.9"));
    world.run_for(10);
    start_name_server(&world);
    ok(world.send("T", 0, b"body"));
    await_slave(&world);
}

#[test]
fn a_new_slave_recognizes_a_group_name_that_needs_escaping() {
    const NAME: &str = "brokerName=组=a\\\\b\n";
    let slave_lines = format!("{NAME}haMasterAddress=\nnamesrvAddr=10.0.1.1:9876\n");
    let world = World::with_slave(&format!("{MASTER}{NAME}"), &slave_lines);
    start_name_server(&world);
    ok(world.send("T", 0, b"body"));
    await_slave(&world);
}

#[test]
fn a_slave_leaves_a_broker_that_no_name_server_reports() {
    let world = World::with_slave(MASTER, "haMasterAddress=\nnamesrvAddr=first.test:9876;10.0.1.1:9876\n");
    // This broker has the same log, so it accepts the slave.
    world.add_master(9, "brokerId=2\nbrokerRole=SLAVE\nhaMasterAddress=10.0.0.1:10912\n");
    let outdated = start_faulty(&world, Some("10.0.0.9"));
    ok(world.send("T", 0, b"body"));
    world.run_for(10);
    start_name_server(&world);
    world.run_for(10);
    world.simulation.set_host("first.test", &[IpAddr::from(NAME_SERVER)]);
    world.simulation.kill(outdated);
    world.await_that("the master has both slaves", |world| {
        ha_status(world).contains("\"inSyncSlaveNums\":2")
    });
}

/// It could be an Apache broker, whose HA port would misread the handshake.
#[test]
fn a_new_slave_waits_for_an_unidentified_master_although_the_last_name_server_is_down() {
    let world = World::with_slave(MASTER, "namesrvAddr=first.test:9876;10.0.1.1:9876\n");
    start_faulty(&world, Some("10.0.0.9"));
    world.run_for(30);
    assert!(!has_store(&world));
    start_name_server(&world);
    await_slave(&world);
    assert!(has_store(&world));
}

#[test]
fn a_configured_master_needs_no_name_server() {
    let (world, name_server) = diverged("namesrvAddr=first.test:9876\n");
    world.simulation.pause(name_server);
    assert_one_start_truncates(&world);
}

#[test]
fn every_address_of_a_name_is_tried() {
    let (world, _name_server) =
        diverged("haMasterAddress=\nnamesrvAddr=first.test:9876\nfetchNameSrvAddrByDnsLookup=true\n");
    let addresses = [[10, 0, 0, 9], NAME_SERVER].map(IpAddr::from);
    world.simulation.set_host("first.test", &addresses);
    assert_one_start_truncates(&world);
}

#[test]
fn a_dns_lookup_may_outlast_the_connect_timeout() {
    let (world, _name_server) = diverged("haMasterAddress=\nnamesrvAddr=first.test:9876\n");
    world
        .simulation
        .set_lookup_delay(world.slave.unwrap(), Duration::from_secs(5));
    assert_one_start_truncates(&world);
}

#[test]
fn a_comparison_continues_while_the_master_responds() {
    let (world, _name_server) = diverged("");
    let slow = Faults::none().with(FaultKind::NetworkDelay, MILLION);
    world.simulation.set_all_faults(&slow);
    assert_one_start_truncates(&world);
}

#[test]
fn the_shards_of_a_starting_slave_wait_for_a_frozen_master_together() {
    let world = World::with_slave("shards=4\n", "");
    for queue in 0..4 {
        ok(world.send("T", queue, b"body"));
    }
    await_slave(&world);
    world.simulation.pause(world.broker);
    world.simulation.restart(world.slave.unwrap());
    // The timeout of one handshake is 5 s.
    world.run_for(6);
    let started = world.simulation.now();
    world.use_slave();
    ok(world.pull("g", "T", 0, 0));
    assert!(world.simulation.now() - started < Duration::from_secs(1));
}
