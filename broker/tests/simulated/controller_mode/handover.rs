//! Planned changes of master, under a producer that never refreshes its route and never retries.

use super::{CONTROLLER, Group, Member};
use crate::world::{LIMIT, Response};
use bytes::Bytes;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RequestError, RpcClient};
use runtime::Instant;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const REGISTERED: &str = "namesrvAddr=10.0.1.1:9876\n";
const SEND_FIELDS: [(&str, &str); 9] = [
    ("producerGroup", "p"),
    ("topic", "T"),
    ("defaultTopic", "TBW102"),
    ("defaultTopicQueueNums", "1"),
    ("queueId", "0"),
    ("sysFlag", "0"),
    ("bornTimestamp", "1"),
    ("flag", "0"),
    ("properties", ""),
];

/// Sends numbered messages on one connection without waiting for responses. Every third send is one-way.
#[derive(Default)]
struct Producer {
    sent: Cell<usize>,
    stopped: Cell<bool>,
    failures: RefCell<Vec<String>>,
}

impl Producer {
    fn start(group: &Group, to: Member) -> Rc<Producer> {
        // Creates the topic.
        assert_eq!(group.send_with(to, "", b"0"), Some(ResponseCode::SUCCESS));
        let producer = Rc::new(Producer::default());
        producer.sent.set(1);
        group.simulation.spawn(group.client, Rc::clone(&producer).run(to));
        group.step();
        producer
    }

    async fn run(self: Rc<Self>, to: Member) {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let connection = rpc.connection(&to.address()).await.unwrap();
        let fill = |out: &mut HeaderWriter<'_>| SEND_FIELDS.iter().for_each(|(key, value)| out.put(key, value));
        while !self.stopped.get() {
            let number = self.sent.replace(self.sent.get() + 1);
            let body = Bytes::from(number.to_string());
            if number.is_multiple_of(3) {
                connection.notify(RequestCode::SEND_MESSAGE, fill, body).unwrap();
                continue;
            }
            let (response, this) = (
                connection.request(RequestCode::SEND_MESSAGE, fill, body),
                Rc::clone(&self),
            );
            runtime::spawn(async move {
                let failure = match runtime::timeout(Duration::from_secs(3), response.unwrap()).await {
                    Ok(Ok(response)) if response.response_code() == ResponseCode::SUCCESS => return,
                    Ok(Ok(response)) => format!("{} {:?}", response.response_code(), response.remark()),
                    Ok(Err(error)) => error.to_string(),
                    Err(_elapsed) => "timed out".to_owned(),
                };
                this.failures.borrow_mut().push(format!("{number}: {failure}"));
            });
            runtime::sleep(Duration::from_millis(10)).await;
        }
        // Dropping the client would close the connection.
        std::future::pending::<()>().await;
    }

    /// Stops, and checks that no send failed and that the broker has every message once, in order.
    #[track_caller]
    fn verify(&self, group: &Group, at: Member) {
        self.stopped.set(true);
        group.run_for(4);
        assert_eq!(*self.failures.borrow(), [""; 0]);
        let sent: Vec<String> = (0..self.sent.get()).map(|number| number.to_string()).collect();
        assert_eq!(bodies(group, at), sent);
    }
}

pub(super) fn bodies(group: &Group, at: Member) -> Vec<String> {
    let mut bodies = Vec::new();
    loop {
        let from = bodies.len();
        let fields = [
            ("consumerGroup", "g"),
            ("topic", "T"),
            ("queueId", "0"),
            ("queueOffset", &from.to_string()),
            ("maxMsgNums", "32"),
            ("sysFlag", "4"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "0"),
            ("subscription", "*"),
            ("subVersion", "0"),
            ("expressionType", "TAG"),
        ];
        let response = group.request(&at.address(), RequestCode::PULL_MESSAGE, &fields, b"");
        let response = response.unwrap();
        let records = Records::new(response.0.body());
        bodies.extend(records.map(|record| String::from_utf8_lossy(record.unwrap().body).into_owned()));
        if bodies.len() == from {
            return bodies;
        }
    }
}

fn request_handover(group: &Group, from: Member) -> Response {
    let response = group.request(&from.address(), RequestCode::HAND_OVER_MASTER, &[], b"");
    response.unwrap()
}

fn spawn_handover(group: &Group, from: Member) -> runtime::JoinHandle<Result<Frame, RequestError>> {
    group.simulation.spawn(group.client, async move {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let (code, limit) = (RequestCode::HAND_OVER_MASTER, Duration::from_secs(9));
        rpc.invoke(&from.address(), code, |_none| {}, Bytes::new(), limit).await
    })
}

#[track_caller]
pub(super) fn hand_over(group: &Group, from: Member, to: Member) {
    let response = request_handover(group, from);
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{:?}", response.0.remark());
    assert_eq!(group.state().master, Some(to.address()));
    group.await_that("the former master is in sync", || group.state().in_sync == 2);
    group.step();
}

#[track_caller]
fn assert_refused(group: &Group, from: Member, reason: &str) {
    let response = request_handover(group, from);
    let remark = response.0.remark().unwrap_or_default();
    assert!(remark.contains(reason), "{remark}");
}

#[test]
fn handovers_in_both_directions_keep_the_connection_and_the_order() {
    for lines in ["", "minInSyncReplicas=2"] {
        let (group, first, second) = Group::pair(lines);
        let producer = Producer::start(&group, first);
        hand_over(&group, first, second);
        hand_over(&group, second, first);
        hand_over(&group, first, second);
        producer.verify(&group, second);
        assert!(!group.has_truncated(first) && !group.has_truncated(second));
    }
}

#[test]
fn an_election_with_a_live_master_is_a_handover_and_the_route_keeps_a_master() {
    let (group, master, slave) = Group::pair(REGISTERED);
    let producer = Producer::start(&group, master);
    let routes = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&routes);
    let watcher = group.simulation.spawn(group.client, async move {
        let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        loop {
            let (code, limit) = (RequestCode::GET_ROUTEINFO_BY_TOPIC, Duration::from_secs(3));
            let route = rpc.invoke("10.0.1.1:9876", code, |out| out.put("topic", "T"), Bytes::new(), limit);
            let route = route.await.unwrap();
            let route: protocol::body::route::TopicRouteData = protocol::body::from_slice(route.body()).unwrap();
            seen.borrow_mut()
                .push(route.broker_datas[0].broker_addrs.get(&0).cloned());
        }
    });
    group.step();
    let elect = group.command(RequestCode::CONTROLLER_ELECT_MASTER, ("brokerId", "2"));
    assert_eq!(elect, ResponseCode::SUCCESS);
    group.step();
    watcher.abort();
    routes.borrow_mut().dedup();
    assert_eq!(*routes.borrow(), [Some(master.address()), Some(slave.address())]);
    producer.verify(&group, slave);
}

#[test]
fn delayed_and_timer_messages_are_delivered_once_across_handovers() {
    let (group, first, second) = Group::pair("messageDelayLevel=1s 2s 3s 4s 5s 6s");
    let mut sent = Vec::new();
    for seconds in 1..=6 {
        for property in ["DELAY", "TIMER_DELAY_SEC"] {
            let properties = format!("{property}\u{1}{seconds}\u{2}");
            let code = group.send_with(first, &properties, properties.as_bytes());
            assert_eq!(code, Some(ResponseCode::SUCCESS));
            sent.push(properties);
        }
    }
    for (from, to) in [(first, second), (second, first)] {
        group.run_for(2);
        hand_over(&group, from, to);
    }
    group.run_for(5);
    let mut delivered = bodies(&group, first);
    delivered.sort();
    sent.sort();
    assert_eq!(delivered, sent);
}

#[test]
fn transactions_end_once_across_handovers() {
    let (group, first, second) = Group::pair("");
    let mut fields = SEND_FIELDS;
    fields[8].1 = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}";
    let halves = [b"0", b"1"].map(|body| group.request(&first.address(), RequestCode::SEND_MESSAGE, &fields, body));
    let commit = |number: usize| {
        let half = halves[number].as_ref().unwrap();
        let id = half.0.ext().get("msgId").unwrap().to_cow().into_owned();
        let physical_offset = i64::from_str_radix(&id[16..], 16).unwrap().to_string();
        let queue_offset = half.number("queueOffset").to_string();
        let fields = [
            ("producerGroup", "p"),
            ("topic", "T"),
            ("tranStateTableOffset", &queue_offset),
            ("commitLogOffset", &physical_offset),
            ("commitOrRollback", "8"),
            ("fromTransactionCheck", "false"),
            ("msgId", &id),
        ];
        let response = group.request(&first.address(), RequestCode::END_TRANSACTION, &fields, b"");
        assert_eq!(response.unwrap().code(), ResponseCode::SUCCESS);
    };
    hand_over(&group, first, second);
    commit(0);
    hand_over(&group, second, first);
    // The first broker must not remember this transaction as open.
    commit(0);
    commit(1);
    assert_eq!(bodies(&group, first), ["0", "1"]);
}

#[test]
fn a_handover_needs_a_master_with_a_slave_in_sync() {
    let (group, master, slave) = Group::pair("");
    assert_refused(&group, slave, "not the master");
    group.simulation.kill(slave.node);
    group.await_that("the slave has left", || group.state().in_sync == 1);
    group.step();
    assert_refused(&group, master, "no slave is in the SyncStateSet");
    group.send_ok(master, 1);
}

#[test]
fn a_master_resumes_without_failing_a_send_if_no_election_takes_place() {
    let (group, master, slave) = Group::pair("");
    let producer = Producer::start(&group, master);
    group.simulation.kill(group.controller);
    assert_ne!(request_handover(&group, master).code(), ResponseCode::SUCCESS);
    group.simulation.restart(group.controller);
    group.run_for(3);
    group.simulation.pause(group.controller);
    assert_refused(&group, master, "no election was confirmed");
    producer.verify(&group, master);
    group.simulation.resume(group.controller);
    // The controller may now process the requests that have timed out.
    group.run_for(5);
    let code = RequestCode::CONTROLLER_GET_METADATA_INFO;
    assert!(group.request(CONTROLLER, code, &[], b"").is_some());
    group.send_ok(master, 1);
    group.send_ok(slave, 1);
}

/// Verifies that a handover succeeds and fails no send, with a fault that begins as it is requested.
fn hand_over_despite(fault: impl Fn(&Group)) {
    let (group, master, slave) = Group::pair("");
    let producer = Producer::start(&group, master);
    let handover = spawn_handover(&group, master);
    fault(&group);
    let response = group.simulation.block_on(group.client, handover, LIMIT);
    let response = Response(response.unwrap().unwrap().unwrap());
    assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
    producer.verify(&group, slave);
    assert_eq!(group.state().master, Some(slave.address()));
}

#[test]
fn a_handover_completes_when_a_stalled_controller_receives_its_request_twice() {
    for stall_ms in [900, 1100, 1300] {
        hand_over_despite(|group| {
            group.simulation.pause(group.controller);
            group.simulation.run_for(Duration::from_millis(stall_ms));
            group.simulation.resume(group.controller);
        });
    }
}

#[test]
fn a_handover_completes_when_the_controller_restarts_before_it_responds() {
    hand_over_despite(|group| {
        let elections = || group.simulation.hits("election committed");
        let before = elections();
        group.simulation.run_until(|| elections() > before, LIMIT).unwrap();
        group.simulation.kill(group.controller);
        group.simulation.restart(group.controller);
    });
}

#[test]
fn an_idle_master_does_not_hand_over_to_a_hung_slave() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 3);
    group.run_for(1);
    group.simulation.pause(slave.node);
    assert_ne!(request_handover(&group, master).code(), ResponseCode::SUCCESS);
    assert_eq!(group.state().epoch, 1, "the hung slave was not elected");
    group.simulation.kill(slave.node);
    group.await_that("the slave has left", || group.state().in_sync == 1);
    assert_eq!(group.state().master, Some(master.address()));
    group.send_ok(master, 1);
    assert_eq!(group.messages(master), 4);
}

#[test]
#[ignore = "ci: four groups with a restart each"]
fn killing_either_broker_during_a_handover_loses_no_message() {
    for (kills_master, millis) in [(true, 4), (true, 20), (false, 4), (false, 20)] {
        let (group, master, slave) = Group::pair("");
        group.send_ok(master, 3);
        spawn_handover(&group, master);
        group.simulation.run_for(Duration::from_millis(millis));
        let victim = if kills_master { master } else { slave };
        group.simulation.kill(victim.node);
        group.run_for(3);
        group.simulation.restart(victim.node);
        group.run_for(8);
        group.await_that("both are in sync", || group.state().in_sync == 2);
        group.send_ok(master, 1);
        group.send_ok(slave, 1);
        assert_eq!(group.messages(master), 5);
    }
}

#[test]
fn a_master_that_stops_gracefully_forwards_until_clients_have_moved() {
    let (group, master, slave) = Group::pair("enableShutdownGracefully=true");
    let producer = Producer::start(&group, master);
    group.simulation.stop(master.node);
    group.run_for(1);
    producer.verify(&group, slave);
    group.run_for(60);
    group.send_ok(master, 1);
    group.run_for(10);
    assert_eq!(group.send(master), None);
    group.send_ok(slave, 1);
}

/// Stops a master that then learns of a failover instead of its handover. Returns when its stop began.
fn depose_while_stopping(group: &Group, master: Member, slave: Member) -> Instant {
    group.send_ok(master, 1);
    let began = group.simulation.now();
    group.simulation.partition(master.node, slave.node);
    group.simulation.stop(master.node);
    group.step();
    group.simulation.partition(master.node, group.controller);
    group.await_master(slave);
    group.simulation.heal_all();
    began
}

#[test]
fn a_master_that_is_deposed_during_a_graceful_stop_forwards_for_the_rest_of_the_wait() {
    let (group, master, slave) = Group::pair("enableShutdownGracefully=true");
    let began = depose_while_stopping(&group, master, slave);
    group.run_for(10);
    group.send_ok(master, 1);
    assert_eq!(group.messages(slave), 2);
    group.run_for(68 - (group.simulation.now() - began).as_secs());
    group.send_ok(master, 1);
    group.run_for(4);
    assert!(!group.simulation.is_running(master.node));
    assert_eq!(group.state().master, Some(slave.address()));
}

#[test]
fn a_graceful_stop_ends_early_if_the_group_has_lost_its_master() {
    // The successor dies after a handover, before the restart of a deposed master, and after that restart.
    for (is_deposed, seconds) in [(false, 3), (true, 0), (true, 8)] {
        let (group, master, slave) = Group::pair("enableShutdownGracefully=true");
        if is_deposed {
            depose_while_stopping(&group, master, slave);
        } else {
            group.simulation.stop(master.node);
        }
        group.run_for(seconds);
        assert_eq!(group.state().master, Some(slave.address()));
        group.simulation.kill(slave.node);
        group.run_for(15);
        assert!(!group.simulation.is_running(master.node), "{is_deposed}, {seconds}");
        if seconds > 0 {
            group.simulation.restart(master.node);
            group.await_master(master);
        }
    }
}

#[test]
fn a_master_that_is_deposed_during_an_immediate_stop_exits() {
    let (group, master, slave) = Group::pair("");
    depose_while_stopping(&group, master, slave);
    group.run_for(10);
    assert!(!group.simulation.is_running(master.node));
}

#[test]
fn a_slave_that_stops_fails_no_send() {
    let (group, master, slave) = Group::pair("");
    let producer = Producer::start(&group, master);
    group.simulation.stop(slave.node);
    group.await_that("the slave has left", || group.state().in_sync == 1);
    producer.verify(&group, master);
}
