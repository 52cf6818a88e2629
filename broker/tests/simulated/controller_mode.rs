//! A replica group in controller mode, and operator actions on it: reconfigure, clone, move and restore.

mod confirm_offset;
mod disk_pressure;
mod expiry;
mod handover;
mod lanes;
mod listeners;
mod lost_messages;
mod maintenance;
mod marked_stores;
mod mixed_routes;
mod network_faults;
mod pops;
mod quotas;
mod restores;
mod retries;
mod roles;
mod scripted_peers;
mod stale_logs;
mod story;
mod succession;
mod tiered;
mod wiped_controllers;

use crate::world::{LIMIT, Response, has_truncated};
use broker::config::plan;
use broker::config::settings::Settings;
use broker::config::{BrokerConfig, Machine, Sources};
use broker::startup::broker::Broker;
use broker::startup::start;
use bytes::Bytes;
use protocol::body::controller::SyncStateSet;
use protocol::header_writer::HeaderWriter;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::sim::{DiskImage, MILLION, NodeId, Options, Simulation, Transient};
use runtime::{Instant, file};
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const CONTROLLER: &str = "10.0.1.1:9878";
const SYNC_STATE_FILE: &str = "/store/controllerGroup.json";
const NAME_SERVER: &str = "kvConfigPath=/data/kv.json\nconfigStorePath=/data/n.properties\nenableControllerInNamesrv=true\n\
                           controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-10.0.1.1:9878\ncontrollerDLegerSelfId=n0\n\
                           controllerStorePath=/data/controller\n";

#[derive(Clone, Copy)]
struct Member {
    node: NodeId,
    host: u8,
}

impl Member {
    fn address(self) -> String {
        format!("10.0.0.{}:10911", self.host)
    }
}

/// The group's state according to its controller.
#[derive(Debug, Default, PartialEq)]
struct State {
    master: Option<String>,
    epoch: i64,
    in_sync: usize,
}

struct Group {
    simulation: Simulation,
    controller: NodeId,
    client: NodeId,
    /// Brokers that have exited in order to be restarted.
    restarts: Rc<RefCell<Vec<NodeId>>>,
    /// The errors of brokers that failed to start.
    failures: Rc<RefCell<Vec<String>>>,
    /// Replaces this store option, which has no configuration key, in brokers that start from now on.
    checkpoint_bytes: Rc<Cell<Option<u64>>>,
}

/// Returns whether the broker must restart. `stopping` is the start of a stop that such a restart continues.
async fn run_broker(
    conf: String,
    checkpoint_bytes: Option<u64>,
    stopping: &Cell<Option<Instant>>,
) -> Result<bool, String> {
    let machine = Machine {
        cpus: 1,
        host_name: "host".to_owned(),
        home: PathBuf::from("/home/mq"),
        address: None,
        namesrv_addr: None,
        rocketmq_home: None,
    };
    let path = Path::new("/broker.conf");
    if let Ok(false) = file::try_exists(path).await {
        file::replace(path, conf.clone().into_bytes()).await.unwrap();
    }
    let sources = Sources {
        file: Some((path, conf.as_bytes())),
        options: &[],
        machine: &machine,
    };
    let (config, _findings) = BrokerConfig::load(&sources).unwrap();
    let mut store = plan::store_options(&config, 1);
    store.checkpoint_bytes = checkpoint_bytes.unwrap_or(store.checkpoint_bytes);
    let mut settings = Settings::new(config).map_err(|error| error.to_string())?;
    broker::replication::register_identity(&mut settings)
        .await
        .map_err(|error| error.to_string())?;
    let (layout, origin) = start::open_store(&settings, &mut store)
        .await
        .map_err(|error| error.to_string())?;
    let broker = Broker::with_origin(settings, layout, 1, origin);
    if let Some(since) = stopping.take() {
        broker.continue_stop(since);
    }
    runtime::spawn(start::stop_on_signal(Arc::clone(&broker)));
    let ended = Arc::clone(&broker).run_core(0).await;
    ended.map_err(|error| error.to_string())?;
    stopping.set(broker.stopping_since().filter(|_since| broker.restart_requested()));
    Ok(broker.restart_requested())
}

impl Group {
    fn new() -> Group {
        Group::with_seed(crate::world::seed())
    }

    fn with_seed(seed: u64) -> Group {
        let simulation = Simulation::new(seed, Options::default());
        let controller = simulation.node("controller", IpAddr::from([10, 0, 1, 1]));
        simulation.start(controller, || async {
            let mut settings = namesrv::config::TABLE.defaults();
            settings.read_file("namesrv.conf", NAME_SERVER).unwrap();
            let _server = namesrv::NameServer::start(settings, None, |_name| None).await.unwrap();
            std::future::pending::<()>().await;
        });
        let client = simulation.node("client", IpAddr::from([10, 0, 2, 1]));
        simulation.start(client, runtime::signal::terminated);
        Group {
            simulation,
            controller,
            client,
            restarts: Rc::default(),
            failures: Rc::default(),
            checkpoint_bytes: Rc::default(),
        }
    }

    /// A master with `lines` in its configuration and a slave in its SyncStateSet.
    fn pair(lines: &str) -> (Group, Member, Member) {
        Group::new().with_pair(lines)
    }

    fn with_pair(self, lines: &str) -> (Group, Member, Member) {
        let master = self.add(1, lines, None);
        self.await_master(master);
        let slave = self.add(2, lines, None);
        self.await_that("the slave is in sync", || self.state().in_sync == 2);
        (self, master, slave)
    }

    fn add(&self, host: u8, lines: &str, disk: Option<DiskImage>) -> Member {
        let node = self
            .simulation
            .node(&format!("broker-{host}"), IpAddr::from([10, 0, 0, host]));
        if let Some(disk) = disk {
            self.simulation.set_disk(node, disk);
        }
        self.start(Member { node, host }, lines)
    }

    /// Starts the broker of a machine on which none runs.
    fn start(&self, Member { node, host }: Member, lines: &str) -> Member {
        let conf = format!(
            "brokerIP1=10.0.0.{host}\nbrokerName=a\nshards=2\nstorePathRootDir=/store\nmappedFileSizeCommitLog=8388608\n\
             flushDiskType=SYNC_FLUSH\nenableControllerMode=true\ncontrollerAddr={CONTROLLER}\nbrokerId=-1\nbrokerRole=SLAVE\n{lines}"
        );
        let (restarts, failures) = (Rc::clone(&self.restarts), Rc::clone(&self.failures));
        let checkpoint_bytes = Rc::clone(&self.checkpoint_bytes);
        let stopping = Rc::default();
        self.simulation.start(node, move || {
            let (checkpoint_bytes, stopping) = (checkpoint_bytes.get(), Rc::clone(&stopping));
            let (conf, restarts, failures) = (conf.clone(), Rc::clone(&restarts), Rc::clone(&failures));
            async move {
                match run_broker(conf, checkpoint_bytes, &stopping).await {
                    Ok(true) => restarts.borrow_mut().push(node),
                    Ok(false) => {}
                    Err(failure) => failures.borrow_mut().push(failure),
                }
            }
        });
        Member { node, host }
    }

    fn run_for(&self, seconds: u64) {
        (0..seconds * 10).for_each(|_step| self.step());
    }

    fn step(&self) {
        self.simulation.run_for(Duration::from_millis(100));
        for node in self.restarts.take() {
            self.simulation.restart(node);
        }
    }

    #[track_caller]
    fn await_that(&self, what: &str, holds: impl Fn() -> bool) {
        for _step in 0..300 {
            if holds() {
                return;
            }
            self.step();
        }
        panic!("not within 30 s: {what}; {:?}; {:?}", self.state(), self.failures);
    }

    #[track_caller]
    fn await_master(&self, member: Member) {
        self.await_that("the broker is master", || {
            let status = self.request(&member.address(), RequestCode::GET_BROKER_HA_STATUS, &[], b"");
            status.is_some_and(|status| String::from_utf8_lossy(status.0.body()).contains("\"master\":true"))
        });
    }

    fn request(
        &self,
        address: &str,
        code: RequestCode,
        fields: &[(&'static str, &str)],
        body: &[u8],
    ) -> Option<Response> {
        let fields: Vec<_> = fields.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        let (address, body) = (address.to_owned(), Bytes::copy_from_slice(body));
        let request = async move {
            let rpc = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
            let fill = |out: &mut HeaderWriter<'_>| fields.iter().for_each(|(key, value)| out.put(key, value));
            let response = rpc.invoke(&address, code, fill, body, Duration::from_secs(10)).await;
            rpc.disconnect(&address);
            response.ok().map(Response)
        };
        self.simulation.block_on(self.client, request, LIMIT).unwrap()
    }

    /// The response code of the controller to a request about this group.
    fn command(&self, code: RequestCode, field: (&'static str, &str)) -> ResponseCode {
        self.request(CONTROLLER, code, &[("brokerName", "a"), field], b"")
            .unwrap()
            .code()
    }

    fn state(&self) -> State {
        let response = self.request(
            CONTROLLER,
            RequestCode::CONTROLLER_GET_REPLICA_INFO,
            &[("brokerName", "a")],
            b"",
        );
        let Some(response) = response.filter(|response| response.code() == ResponseCode::SUCCESS) else {
            return State::default();
        };
        let set: SyncStateSet = protocol::body::from_slice(response.0.body()).unwrap();
        State {
            master: response
                .0
                .ext()
                .get("masterAddress")
                .map(|text| text.to_cow().into_owned()),
            epoch: response.number("masterEpoch"),
            in_sync: set.sync_state_set.len(),
        }
    }

    fn send(&self, to: Member) -> Option<ResponseCode> {
        self.send_with(to, "WAIT\u{1}true\u{2}", b"body")
    }

    fn send_with(&self, to: Member, properties: &str, body: &[u8]) -> Option<ResponseCode> {
        let fields = [
            ("producerGroup", "p"),
            ("topic", "T"),
            ("defaultTopic", "TBW102"),
            ("defaultTopicQueueNums", "1"),
            ("queueId", "0"),
            ("sysFlag", "0"),
            ("bornTimestamp", "1"),
            ("flag", "0"),
            ("properties", properties),
        ];
        let response = self.request(&to.address(), RequestCode::SEND_MESSAGE, &fields, body);
        response.map(|response| response.code())
    }

    #[track_caller]
    fn send_ok(&self, to: Member, count: usize) {
        for _message in 0..count {
            assert_eq!(self.send(to), Some(ResponseCode::SUCCESS));
        }
    }

    fn messages(&self, at: Member) -> usize {
        let (mut count, mut offset) = (0, 0);
        while let Some(response) = self.pull_from(at, offset)
            && matches!(
                response.code(),
                ResponseCode::SUCCESS | ResponseCode::PULL_RETRY_IMMEDIATELY
            )
        {
            count += Records::new(response.0.body()).count();
            let next = response.number("nextBeginOffset");
            if next <= std::mem::replace(&mut offset, next) || next >= response.number("maxOffset") {
                break;
            }
        }
        count
    }

    fn pull_from(&self, at: Member, offset: i64) -> Option<Response> {
        let fields = [
            ("consumerGroup", "g"),
            ("topic", "T"),
            ("queueId", "0"),
            ("queueOffset", &offset.to_string()),
            ("maxMsgNums", "32"),
            ("sysFlag", "4"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "0"),
            ("subscription", "*"),
            ("subVersion", "0"),
            ("expressionType", "TAG"),
        ];
        self.request(&at.address(), RequestCode::PULL_MESSAGE, &fields, b"")
    }

    fn has_truncated(&self, member: Member) -> bool {
        has_truncated(&self.simulation, member.node)
    }

    /// Sends 5 messages, backs the master up, sends 5 more, kills everything at once and restores the backup.
    fn with_restored_master() -> (Group, Member, Member) {
        let (group, master, slave) = Group::pair("");
        group.send_ok(master, 5);
        let backup = group.simulation.backup(master.node);
        group.send_ok(master, 5);
        group.run_for(2);
        for node in [group.controller, master.node, slave.node] {
            group.simulation.kill(node);
        }
        group.simulation.set_disk(master.node, backup);
        group.simulation.restart(group.controller);
        group.simulation.restart(master.node);
        (group, master, slave)
    }
}

#[test]
fn a_slave_keeps_its_id_and_forwarding_after_a_configuration_change() {
    let (group, master, slave) = Group::pair("");
    let update = group.request(
        &slave.address(),
        RequestCode::UPDATE_BROKER_CONFIG,
        &[],
        b"maxMessageSize=4096",
    );
    assert_eq!(update.unwrap().code(), ResponseCode::SUCCESS);
    group.simulation.reset_connections(master.node, slave.node);
    group.run_for(5);
    assert_eq!(group.state().in_sync, 2);
    group.send_ok(slave, 1);
    assert_eq!(group.messages(master), 1);
}

#[test]
fn a_master_that_receives_nothing_does_not_remove_its_successor() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    for sender in [group.controller, slave.node] {
        group.simulation.partition_one_way(sender, master.node);
    }
    group.simulation.reset_connections(master.node, slave.node);
    group.await_master(slave);
    assert_eq!(group.messages(slave), 1);
}

#[test]
fn an_isolated_master_does_not_stop_waiting_for_its_slave() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    for other in [group.controller, slave.node] {
        group.simulation.partition(other, master.node);
    }
    group.await_master(slave);
    for _send in 0..5 {
        assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
    }
}

#[test]
fn min_in_sync_replicas_holds_for_waiting_and_later_sends() {
    for lines in [
        "minInSyncReplicas=2\nslaveTimeout=6000",
        "inSyncReplicas=2\nslaveTimeout=6000",
    ] {
        let (group, master, slave) = Group::pair(lines);
        group.send_ok(master, 1);
        group.simulation.pause(slave.node);
        assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
        assert_eq!(group.state().in_sync, 1, "the set shrank while the send waited");
        assert_eq!(group.send(master), Some(ResponseCode::SYSTEM_ERROR));
        group.simulation.resume(slave.node);
        group.await_that("the slave is back in sync", || group.state().in_sync == 2);
        group.send_ok(master, 1);
        assert_eq!(group.messages(master), 3, "the refused message was not stored");
    }
}

#[test]
fn a_table_change_and_its_retry_fail_until_it_is_replicated() {
    let (group, master, slave) = Group::pair("minInSyncReplicas=2\nslaveTimeout=2000");
    let topics = br#"{"topicConfigList":[{"topicName":"new","readQueueNums":1,"writeQueueNums":1,"perm":6}]}"#;
    let request = |code, fields: &[(&'static str, &str)], body: &[u8]| {
        group.request(&master.address(), code, fields, body).unwrap().code()
    };
    let create = || request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, &[], topics);
    group.simulation.pause(slave.node);
    assert_eq!(create(), ResponseCode::SYSTEM_ERROR);
    assert_eq!(create(), ResponseCode::SYSTEM_ERROR, "the retry changes nothing");
    let automatic = request(
        RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG,
        &[("group", "automatic")],
        b"",
    );
    assert_eq!(automatic, ResponseCode::SUCCESS);
    group.simulation.resume(slave.node);
    group.await_that("the retry succeeds", || create() == ResponseCode::SUCCESS);
    assert_eq!(group.state().in_sync, 2);
}

#[test]
fn a_dledger_group_needs_a_majority_and_one_broker_name() {
    let dledger = "enableDLegerCommitLog=true\ndLegerGroup=g\ndLegerSelfId=n0\n\
                   dLegerPeers=n0-10.0.1.1:9878;n1-10.0.1.2:9878;n2-10.0.1.3:9878\n";
    let group = Group::new();
    let master = group.add(1, dledger, None);
    group.await_master(master);
    assert_eq!(group.send(master), Some(ResponseCode::SYSTEM_ERROR));
    group.add(2, &format!("{dledger}brokerName=b"), None);
    group.await_that("the other name is refused", || !group.failures.borrow().is_empty());
    assert!(group.failures.borrow()[0].contains("fix: set brokerName=a"));
    group.add(3, dledger, None);
    group.await_that("two of three are in sync", || group.state().in_sync == 2);
    group.send_ok(master, 1);
}

#[test]
fn a_learner_replicates_and_is_neither_in_sync_nor_elected() {
    let group = Group::new();
    let learner = group.add(2, "asyncLearner=true", None);
    group.run_for(5);
    let master = group.add(1, "", None);
    group.await_master(master);
    group.send_ok(master, 3);
    group.await_that("the learner replicates", || group.messages(learner) == 3);
    group.run_for(5);
    assert_eq!(group.state().in_sync, 1);
    group.simulation.kill(master.node);
    let forget = group.command(RequestCode::CLEAN_BROKER_DATA, ("isCleanLivingBroker", "true"));
    assert_eq!(forget, ResponseCode::SUCCESS);
    group.run_for(10);
    let elect = group.command(RequestCode::CONTROLLER_ELECT_MASTER, ("brokerId", "1"));
    assert_eq!(elect, ResponseCode::CONTROLLER_ELECT_MASTER_FAILED);
    assert_eq!(group.state().master, None);
}

#[test]
fn a_clone_is_fenced_and_does_not_replace_the_original_that_has_moved_on() {
    let group = Group::new();
    let original = group.add(1, "", None);
    group.await_master(original);
    group.send_ok(original, 2);
    let before = group.state();
    let clone = group.add(2, "", Some(group.simulation.backup(original.node)));
    group.run_for(5);
    assert_ne!(group.send(clone), Some(ResponseCode::SUCCESS));
    group.send_ok(original, 2);
    assert_eq!(group.state(), before);
    group.run_for(1);
    group.simulation.kill(original.node);
    group.run_for(10);
    assert_ne!(group.send(clone), Some(ResponseCode::SUCCESS));
    group.simulation.restart(original.node);
    group.await_master(original);
    assert_eq!(group.messages(original), 4);
    assert_eq!(group.state().master, Some(original.address()));
}

#[test]
fn a_store_that_moves_to_another_address_is_master_in_a_new_epoch() {
    let group = Group::new();
    let old = group.add(1, "", None);
    group.await_master(old);
    group.send_ok(old, 2);
    let epoch = group.state().epoch;
    group.simulation.crash(old.node);
    let moved = group.add(2, "", Some(group.simulation.disk(old.node)));
    group.await_master(moved);
    group.send_ok(moved, 1);
    assert_eq!(group.messages(moved), 3);
    let state = group.state();
    assert!(
        state.epoch > epoch && state.master == Some(moved.address()),
        "{state:?}"
    );
}

#[test]
fn a_slave_keeps_a_timer_while_its_delivery_may_still_be_truncated() {
    let lines = "mappedFileSizeCommitLog=1048576\nmaxMessageSize=500000\n";
    let (group, master, slave) = Group::pair(lines);
    let other = group.add(3, lines, None);
    group.await_that("all are in sync", || group.state().in_sync == 3);
    group.send_ok(master, 1);
    let timer = group.send_with(master, "TIMER_DELAY_SEC\u{1}30\u{2}", b"timer");
    assert_eq!(timer, Some(ResponseCode::SUCCESS));
    for _message in 0..8 {
        assert_eq!(group.send_with(master, "", &[7; 400_000]), Some(ResponseCode::SUCCESS));
    }
    let min_offset = || {
        let fields = [("topic", "T"), ("queueId", "0")];
        let response = group.request(&slave.address(), RequestCode::GET_MIN_OFFSET, &fields, b"");
        response.map(|response| response.number("offset"))
    };
    // The master and this slave are partitioned together, while the other slave is elected.
    for cut_off in [master, slave] {
        group.simulation.partition(cut_off.node, other.node);
        group.simulation.partition(cut_off.node, group.controller);
    }
    group.simulation.set_disk_capacity(slave.node, 10 << 30);
    group.simulation.fill_disk(slave.node, 1 << 30);
    group.await_master(other);
    group.run_for(90);
    assert_eq!(min_offset(), Some(0));
    group.simulation.heal_all();
    group.run_for(60);
    assert!(min_offset() > Some(0), "the new master's delivery releases the segment");
}

#[test]
fn a_new_master_confirms_no_change_until_its_log_is_writable() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    group.run_for(2);
    let period = Duration::from_secs(60);
    group
        .simulation
        .inject(slave.node, Transient::NoSpace, 1_000_000, period);
    group.simulation.kill(master.node);
    group.await_master(slave);
    let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    let create = || {
        group
            .request(&slave.address(), code, &[], br#"{"groupName":"new"}"#)
            .unwrap()
    };
    assert_eq!(create().code(), ResponseCode::SERVICE_NOT_AVAILABLE);
    group.simulation.end_injections(slave.node);
    group.await_that("the change is accepted", || create().code() == ResponseCode::SUCCESS);
}

#[test]
fn a_new_master_logs_the_offsets_that_were_committed_before_its_promotion() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 3);
    assert_eq!(group.messages(master), 3);
    group.commit(master, "1");
    group.run_for(2);
    group.simulation.pause(group.controller);
    group.simulation.pause(master.node);
    group.commit(slave, "3");
    group.simulation.kill(master.node);
    group.simulation.resume(group.controller);
    group.await_master(slave);
    group.simulation.restart(master.node);
    group.await_that("the old master is in sync", || group.state().in_sync == 2);
    group.run_for(2);
    let fields = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0")];
    let offset = group.request(&master.address(), RequestCode::QUERY_CONSUMER_OFFSET, &fields, b"");
    assert_eq!(offset.unwrap().number("offset"), 3);
}

#[test]
fn a_new_master_confirms_no_offset_reset_until_its_log_is_writable() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    assert_eq!(group.messages(master), 1);
    group.run_for(2);
    let period = Duration::from_secs(60);
    group
        .simulation
        .inject(slave.node, Transient::NoSpace, 1_000_000, period);
    group.simulation.kill(master.node);
    group.await_master(slave);
    let code = RequestCode::INVOKE_BROKER_TO_RESET_OFFSET;
    let fields = [("topic", "T"), ("group", "g"), ("timestamp", "0"), ("isForce", "true")];
    let reset = || group.request(&slave.address(), code, &fields, b"").unwrap();
    assert!(reset().remark().contains("not writable yet"), "{}", reset().remark());
    group.simulation.end_injections(slave.node);
    group.await_that("the reset is accepted", || reset().code() == ResponseCode::SUCCESS);
}

#[test]
fn a_restored_master_loses_the_election_and_catches_up() {
    let (group, restored, slave) = Group::with_restored_master();
    group.run_for(2);
    group.simulation.restart(slave.node);
    group.await_master(slave);
    group.await_that("both have everything", || {
        group.messages(restored) == 10 && group.messages(slave) == 10
    });
}

#[test]
fn a_slave_keeps_acknowledged_messages_that_its_master_lacks_and_the_printed_commands_elect_it() {
    let (group, restored, slave) = Group::with_restored_master();
    group.await_master(restored);
    group.simulation.restart(slave.node);
    group.run_for(20);
    assert!(!group.has_truncated(slave));
    assert_eq!(group.state().in_sync, 1);
    group.simulation.kill(restored.node);
    let forget = group.command(RequestCode::CLEAN_BROKER_DATA, ("isCleanLivingBroker", "true"));
    assert_eq!(forget, ResponseCode::SUCCESS);
    group.await_that("the slave can be elected", || {
        group.command(RequestCode::CONTROLLER_ELECT_MASTER, ("brokerId", "2")) == ResponseCode::SUCCESS
    });
    group.await_master(slave);
    group.send_ok(slave, 1);
    assert_eq!(group.messages(slave), 11);
}

#[test]
fn a_slave_that_lost_power_is_compared_with_a_restored_master_and_not_dropped_for_it() {
    // Only with async flush does the restored master report that it may have lost its tail too.
    for master_lines in ["flushDiskType=ASYNC_FLUSH", "flushDiskType=SYNC_FLUSH"] {
        let group = Group::new();
        let master = group.add(1, master_lines, None);
        group.await_master(master);
        let slave = group.add(2, "flushDiskType=ASYNC_FLUSH", None);
        group.await_that("the slave is in sync", || group.state().in_sync == 2);
        group.send_ok(master, 5);
        group.run_for(2);
        let backup = group.simulation.backup(master.node);
        group.send_ok(master, 5);
        group.run_for(2);
        group.simulation.kill(group.controller);
        group.simulation.kill(master.node);
        group.simulation.crash(slave.node);
        group.simulation.set_disk(master.node, backup);
        group.simulation.restart(group.controller);
        group.simulation.restart(master.node);
        group.run_for(2);
        group.simulation.restart(slave.node);
        group.await_master(slave);
        group.await_that("the new master shows its log", || group.messages(slave) > 0);
        assert_eq!(group.messages(slave), 10);
    }
}

#[test]
fn a_slave_rejoins_after_the_controller_was_restored_to_an_earlier_sync_state_set() {
    let group = Group::new();
    let master = group.add(1, "", None);
    group.await_master(master);
    let backup = group.simulation.backup(group.controller);
    let slave = group.add(2, "", None);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    group.send_ok(master, 3);
    group.simulation.kill(group.controller);
    group.simulation.set_disk(group.controller, backup);
    group.simulation.restart(group.controller);
    group.await_that("the slave is in sync again", || group.state().in_sync == 2);
    group.send_ok(master, 1);
    group.await_that("both have everything", || group.messages(slave) == 4);
}

#[test]
fn a_restored_sole_replica_waits_for_the_operator() {
    let group = Group::new();
    let sole = group.add(1, "", None);
    group.await_master(sole);
    group.send_ok(sole, 2);
    let backup = group.simulation.backup(sole.node);
    group.send_ok(sole, 2);
    group.run_for(1);
    group.simulation.kill(sole.node);
    group.simulation.set_disk(sole.node, backup);
    group.simulation.restart(sole.node);
    group.run_for(20);
    assert_ne!(group.send(sole), Some(ResponseCode::SUCCESS));
    let elect = group.command(RequestCode::CONTROLLER_ELECT_MASTER, ("brokerId", "1"));
    assert_eq!(elect, ResponseCode::SUCCESS);
    group.await_master(sole);
    group.send_ok(sole, 1);
}

fn forced_cleaning() -> String {
    let segments = crate::live_records::SMALL_SEGMENTS;
    format!("{segments}cleanFileForciblyEnable=true\ndiskSpaceCleanForciblyRatio=30\ncleanResourceInterval=500\n")
}

/// Makes the master delete segments, kills the group, and starts the master without checkpoints. It is not elected.
fn lose_checkpoints(group: &Group, master: Member, slave: Option<Member>) {
    for _message in 0..12 {
        assert_eq!(group.send_with(master, "", &[7; 400_000]), Some(ResponseCode::SUCCESS));
    }
    group.simulation.set_disk_capacity(master.node, 4 << 30);
    group.simulation.fill_disk(master.node, 1 << 30);
    group.run_for(10);
    slave.inspect(|slave| group.simulation.kill(slave.node));
    crate::checkpoints::delete_checkpoints(&group.simulation, master.node, 0);
    group.simulation.restart(master.node);
    group.run_for(20);
    assert_ne!(group.send(master), Some(ResponseCode::SUCCESS));
}

#[test]
fn a_sole_replica_that_lost_its_checkpoints_is_elected_only_with_consent() {
    let group = Group::new();
    let sole = group.add(1, &forced_cleaning(), None);
    group.await_master(sole);
    lose_checkpoints(&group, sole, None);
    crate::checkpoints::accept_metadata_loss(&group.simulation, sole.node, 0);
    group.simulation.restart(sole.node);
    group.await_master(sole);
    group.send_ok(sole, 1);
}

#[test]
fn a_master_that_lost_its_checkpoints_is_elected_only_after_it_has_replicated_the_metadata() {
    let (group, master, slave) = Group::pair(&forced_cleaning());
    lose_checkpoints(&group, master, Some(slave));
    group.simulation.restart(slave.node);
    group.await_master(slave);
    let marker = Path::new("/store/shard-00/metadata-lost");
    group.await_that("the old master is in sync", || {
        group.simulation.file(master.node, marker).is_none() && group.state().in_sync == 2
    });
    group.simulation.kill(slave.node);
    group.await_master(master);
}

#[test]
fn a_start_outlasts_system_errors_and_keeps_its_identity() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    let identity = || {
        group
            .simulation
            .file(slave.node, Path::new("/store/brokerIdentity.json"))
    };
    let before = identity();
    for error in [Transient::Descriptors, Transient::ReadError] {
        group.simulation.kill(slave.node);
        group.await_that("the slave has left the set", || group.state().in_sync == 1);
        group
            .simulation
            .inject(slave.node, error, MILLION, Duration::from_secs(2));
        group.simulation.restart(slave.node);
        group.await_that("the slave is back in sync", || group.state().in_sync == 2);
        assert_eq!(identity(), before);
    }
}

#[test]
fn a_lagging_slave_stays_in_the_sync_state_set_for_the_configured_time() {
    let (group, master, slave) = Group::pair("haMaxTimeSlaveNotCatchup=10000");
    group.send_ok(master, 1);
    group.simulation.pause(slave.node);
    assert_eq!(group.send(master), Some(ResponseCode::FLUSH_SLAVE_TIMEOUT));
    group.run_for(5);
    assert_eq!(group.state().in_sync, 2);
    group.run_for(5);
    assert_eq!(group.state().in_sync, 1);
}

#[test]
fn the_preferred_leader_takes_over_if_the_master_prefers_it_too() {
    let lines = |own: &str| {
        format!(
            "enableDLegerCommitLog=true\ndLegerPeers=n0-{CONTROLLER};n1-{CONTROLLER}\ndLegerSelfId={own}\n\
             preferredLeaderId={own}"
        )
    };
    let group = Group::new();
    let first = group.add(1, &lines("n0"), None);
    group.await_master(first);
    let second = group.add(2, &lines("n1"), None);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    group.send_ok(first, 1);
    group.run_for(15);
    assert_eq!(
        group.state().master,
        Some(first.address()),
        "each broker prefers itself"
    );
    group.request(
        &first.address(),
        RequestCode::UPDATE_BROKER_CONFIG,
        &[],
        b"preferredLeaderId=n1",
    );
    group.await_master(second);
    group.await_that("the message is readable", || group.messages(second) == 1);
}

#[test]
fn a_new_master_redelivers_an_orderly_batch_from_its_unacknowledged_head() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 6);
    let queue = [("consumerGroup", "g"), ("topic", "T"), ("queueId", "0")];
    let pop = |at: Member| {
        let more = [
            ("maxMsgNums", "3"),
            ("invisibleTime", "3000"),
            ("pollTime", "0"),
            ("bornTime", "1"),
            ("initMode", "0"),
            ("order", "true"),
        ];
        group
            .request(
                &at.address(),
                RequestCode::POP_MESSAGE,
                &[&queue[..], &more].concat(),
                b"",
            )
            .unwrap()
    };
    let popped_at_ms = pop(master).number("popTime");
    for offset in ["1", "2"] {
        let receipt = format!("0 {popped_at_ms} 3000 999 0 a 0 {offset}");
        let fields = [&queue[..], &[("extraInfo", &*receipt), ("offset", offset)]].concat();
        let acknowledged = group.request(&master.address(), RequestCode::ACK_MESSAGE, &fields, b"");
        assert_eq!(acknowledged.unwrap().code(), ResponseCode::SUCCESS);
    }
    group.simulation.kill(master.node);
    group.await_master(slave);
    group.run_for(4);
    let again = pop(slave);
    let records = protocol::message::record::Records::new(again.0.body());
    let offsets: Vec<i64> = records.map(|record| record.unwrap().queue_offset.0).collect();
    assert_eq!(offsets, [0, 1, 2]);
}

#[test]
fn a_dns_lookup_finds_a_controller_that_is_not_the_first_address_of_its_name() {
    for by_lookup in [false, true] {
        let group = Group::new();
        let addresses = [IpAddr::from([10, 0, 2, 1]), IpAddr::from([10, 0, 1, 1])];
        group.simulation.set_host("controllers.test", &addresses);
        let lines = format!("controllerAddr=controllers.test:9878\nfetchControllerAddrByDnsLookup={by_lookup}");
        group.add(1, &lines, None);
        group.run_for(8);
        assert_eq!(group.state().master.is_some(), by_lookup);
    }
}
