//! A replica group whose controllers or DNS servers are slow to reach.

use crate::controller_mode::{Group, NAME_SERVER};
use protocol::body::controller::SyncStateSet;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sim::{MILLION, NodeId};
use std::net::IpAddr;
use std::time::Duration;

/// Starts one of three controllers, which are independent of the group's default controller.
fn start_controller(group: &Group, number: u8) -> NodeId {
    let node = group
        .simulation
        .node(&format!("controller-{number}"), IpAddr::from([10, 0, 3, number]));
    group.simulation.start(node, move || async move {
        let text = NAME_SERVER
            .replace("n0-10.0.1.1:9878", "n1-10.0.3.1:9878;n2-10.0.3.2:9878;n3-10.0.3.3:9878")
            .replace("=n0", &format!("=n{number}"));
        let mut settings = namesrv::config::TABLE.defaults();
        settings.read_file("namesrv.conf", &text).unwrap();
        let _server = namesrv::NameServer::start(settings, None, |_name| None).await.unwrap();
        std::future::pending::<()>().await;
    });
    node
}

/// The leader's index, the master epoch and the size of the SyncStateSet.
fn state(group: &Group) -> Option<(usize, i64, usize)> {
    (0..3).find_map(|index| {
        let (address, code) = (
            format!("10.0.3.{}:9878", index + 1),
            RequestCode::CONTROLLER_GET_REPLICA_INFO,
        );
        let response = group
            .request(&address, code, &[("brokerName", "a")], b"")
            .filter(|response| response.code() == ResponseCode::SUCCESS)?;
        let set: SyncStateSet = protocol::body::from_slice(response.0.body()).unwrap();
        Some((index, response.number("masterEpoch"), set.sync_state_set.len()))
    })
}

#[test]
fn a_leader_that_loses_packets_does_not_replace_a_master_that_the_others_hear() {
    let group = Group::new();
    let controllers = [1, 2, 3].map(|number| start_controller(&group, number));
    let lines = "controllerAddr=10.0.3.1:9878;10.0.3.2:9878;10.0.3.3:9878";
    let master = group.add(1, lines, None);
    group.await_master(master);
    let slave = group.add(2, lines, None);
    let settled = || {
        group.await_that("the slave is in sync", || matches!(state(&group), Some((_, _, 2))));
        state(&group).unwrap()
    };
    for loss in [MILLION / 4, MILLION / 3, MILLION / 2] {
        let (leader, epoch, _in_sync) = settled();
        let set_loss = |loss| {
            for other in controllers.into_iter().chain([master.node]) {
                group.simulation.set_packet_loss(controllers[leader], other, loss);
            }
        };
        set_loss(loss);
        group.run_for(20);
        set_loss(0);
        group.run_for(5);
        assert_eq!(settled().1, epoch);
    }
    group.simulation.crash(master.node);
    group.await_master(slave);
}

#[test]
fn a_broker_finds_its_controller_although_each_lookup_outlasts_the_request() {
    let addresses = [IpAddr::from([10, 0, 2, 1]), IpAddr::from([10, 0, 1, 1])];
    for (by_lookup, addresses) in [(false, &addresses[1..]), (true, &addresses[..])] {
        let group = Group::new();
        group.simulation.set_host("controllers.test", addresses);
        let lines = format!("controllerAddr=controllers.test:9878\nfetchControllerAddrByDnsLookup={by_lookup}");
        let broker = group.add(1, &lines, None);
        group.simulation.set_lookup_delay(broker.node, Duration::from_secs(5));
        group.await_master(broker);
    }
}

#[test]
fn a_former_master_truncates_its_log_although_each_lookup_outlasts_the_request() {
    let (group, lines) = (Group::new(), "controllerAddr=controllers.test:9878");
    group
        .simulation
        .set_host("controllers.test", &[IpAddr::from([10, 0, 1, 1])]);
    let master = group.add(1, lines, None);
    group.await_master(master);
    let slave = group.add(2, lines, None);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    group.send_ok(master, 1);
    for other in [group.controller, slave.node] {
        group.simulation.partition(other, master.node);
    }
    assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
    group.await_master(slave);
    group.simulation.kill(master.node);
    group.simulation.heal_all();
    group.simulation.set_lookup_delay(master.node, Duration::from_secs(5));
    group.simulation.restart(master.node);
    group.await_that("the former master is in sync", || group.state().in_sync == 2);
    assert!(group.has_truncated(master));
}
