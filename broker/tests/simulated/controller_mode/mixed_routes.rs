//! Clients after a handover, of which some have refreshed their routes or sent a heartbeat and others have not.

use super::handover::hand_over;
use super::{Group, Member};
use crate::world::{LIMIT, Response};
use auth::Credentials;
use bytes::Bytes;
use protocol::body::group::GetConsumerListByGroupResponseBody;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, RpcClient};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const REPLY_TOPIC: &str = "DefaultCluster_REPLY_TOPIC";
const TO_REQUESTER: (&str, &str) = ("properties", "REPLY_TO_CLIENT\u{1}requester\u{2}");
/// The header of every request, unless a test overrides a field.
const FIELDS: [(&str, &str); 16] = [
    ("producerGroup", "p"),
    ("consumerGroup", "g"),
    ("group", "g"),
    ("topic", "T"),
    ("queueId", "0"),
    ("defaultTopic", "TBW102"),
    ("defaultTopicQueueNums", "1"),
    ("sysFlag", "0"),
    ("bornTimestamp", "1"),
    ("flag", "0"),
    ("queueOffset", "0"),
    ("maxMsgNums", "32"),
    ("commitOffset", "0"),
    ("suspendTimeoutMillis", "0"),
    ("subVersion", "0"),
    ("expressionType", "TAG"),
];

/// The requests that brokers have sent to a client.
#[derive(Default)]
struct Pushed(RefCell<Vec<Code>>);

impl Handler for Pushed {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        self.0.borrow_mut().push(request.request_code());
        if !request.is_oneway() {
            connection.reply(|out| {
                let header = HeaderWriter::response(out, request.serialize(), ResponseCode::SUCCESS, request.opaque());
                header.finish(0).unwrap();
            });
        }
    }
}

/// A client that keeps its connections and never retries.
struct Client<'a> {
    group: &'a Group,
    /// Its client ID and user name.
    name: &'static str,
    rpc: RpcClient,
    pushed: Rc<Pushed>,
}

impl<'a> Client<'a> {
    fn new(group: &'a Group, name: &'static str) -> Client<'a> {
        let pushed = Rc::new(Pushed::default());
        let handler = Rc::clone(&pushed);
        let create = async move {
            let connections = Connections::new(Limits::default()).signing(Some(Credentials::new(name, "password")));
            let rpc = RpcClient::new(connections, handler);
            // Connections must be dropped inside the simulation.
            let kept = rpc.clone();
            runtime::spawn(async move {
                std::future::pending::<()>().await;
                drop(kept);
            });
            rpc
        };
        let rpc = group.simulation.block_on(group.client, create, LIMIT).unwrap();
        Client {
            group,
            name,
            rpc,
            pushed,
        }
    }

    fn call(&self, at: Member, code: Code, fields: &[(&'static str, &'static str)], body: &str) -> Response {
        let fields: std::collections::BTreeMap<_, _> = FIELDS.iter().chain(fields).copied().collect();
        let (rpc, body) = (self.rpc.clone(), Bytes::from(body.to_owned()));
        let call = async move {
            let fill = |out: &mut HeaderWriter<'_>| fields.iter().for_each(|(key, value)| out.put(key, value));
            rpc.invoke(&at.address(), code, fill, body, Duration::from_secs(3))
                .await
        };
        let response = self.group.simulation.block_on(self.group.client, call, LIMIT);
        Response(response.unwrap().unwrap())
    }

    #[track_caller]
    fn ok(&self, at: Member, code: Code, fields: &[(&'static str, &'static str)], body: &str) -> Response {
        let response = self.call(at, code, fields, body);
        assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
        response
    }

    fn register_producer(&self, at: Member) {
        let body = format!(
            r#"{{"clientID":"{}","producerDataSet":[{{"groupName":"p"}}]}}"#,
            self.name
        );
        self.ok(at, Code::HEART_BEAT, &[], &body);
    }

    fn register_consumer(&self, at: Member) {
        let data = r#"{"groupName":"g","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING",
            "subscriptionDataSet":[{"topic":"T","subString":"*"}]}"#;
        let body = format!(r#"{{"clientID":"{}","consumerDataSet":[{data}]}}"#, self.name);
        self.ok(at, Code::HEART_BEAT, &[], &body);
    }

    fn send_request(&self, at: Member) {
        self.ok(at, Code::SEND_MESSAGE, &[TO_REQUESTER], "request");
    }

    fn reply(&self, at: Member) -> ResponseCode {
        self.call(
            at,
            Code::SEND_REPLY_MESSAGE,
            &[("topic", REPLY_TOPIC), TO_REQUESTER],
            "reply",
        )
        .code()
    }

    fn stored_replies(&self, at: Member) -> i64 {
        self.ok(at, Code::GET_MAX_OFFSET, &[("topic", REPLY_TOPIC)], "")
            .number("offset")
    }

    fn members(&self, at: Member) -> Vec<String> {
        let response = self.ok(at, Code::GET_CONSUMER_LIST_BY_GROUP, &[], "");
        let body: GetConsumerListByGroupResponseBody = protocol::body::from_slice(response.0.body()).unwrap();
        body.consumer_id_list
    }
}

#[test]
fn a_reply_is_pushed_and_stored_once_wherever_its_requester_is_known() {
    for announce in [
        (|client, at| client.register_producer(at)) as fn(&Client<'_>, Member),
        |client, at| client.send_request(at),
    ] {
        for is_on_new_route in [false, true] {
            let (group, old, new) = Group::pair("");
            let (requester, responder) = (Client::new(&group, "requester"), Client::new(&group, "responder"));
            hand_over(&group, old, new);
            assert_eq!(
                [old, new].map(|at| responder.reply(at)),
                [ResponseCode::SYSTEM_ERROR; 2]
            );
            announce(&requester, if is_on_new_route { new } else { old });
            assert_eq!([old, new].map(|at| responder.reply(at)), [ResponseCode::SUCCESS; 2]);
            assert_eq!(requester.pushed.0.take(), [Code::PUSH_REPLY_MESSAGE_TO_CLIENT; 2]);
            assert_eq!(responder.stored_replies(new), 2);
        }
    }
}

#[test]
fn a_requester_needs_no_heartbeat_when_the_former_master_is_gone() {
    let (group, old, new) = Group::pair("");
    let (requester, responder) = (Client::new(&group, "requester"), Client::new(&group, "responder"));
    requester.register_producer(old);
    hand_over(&group, old, new);
    group.simulation.crash(old.node);
    group.await_that("the former master has left", || group.state().in_sync == 1);
    requester.send_request(new);
    // A consumer that sends the request on does not become its requester.
    responder.send_request(new);
    assert_eq!(responder.reply(new), ResponseCode::SUCCESS);
    assert_eq!(requester.pushed.0.take(), [Code::PUSH_REPLY_MESSAGE_TO_CLIENT]);
}

#[test]
fn a_reply_needs_the_same_permissions_on_every_path() {
    let lines = "authenticationEnabled=true\nauthorizationEnabled=true\n\
                 initAuthenticationUser={\"username\":\"root\",\"password\":\"password\"}\n\
                 innerClientAuthenticationCredentials={\"accessKey\":\"root\",\"secretKey\":\"password\"}\n";
    for is_on_new_route in [false, true] {
        let group = Group::new();
        let old = group.add(1, lines, None);
        group.await_that("a master is elected", || group.state().master.is_some());
        let new = group.add(2, lines, None);
        group.await_that("the slave is in sync", || group.state().in_sync == 2);
        let root = Client::new(&group, "root");
        let users = [("requester", "Pub"), ("responder", "Sub"), ("other", "Pub")];
        let [requester, responder, other] = users.map(|(name, action)| {
            let user = format!(r#"{{"username":"{name}","password":"password","userType":"Normal"}}"#);
            let entry = format!(r#"{{"resource":"Topic:T","actions":["{action}"],"decision":"Allow"}}"#);
            let acl = format!(r#"{{"subject":"User:{name}","policies":[{{"entries":[{entry}]}}]}}"#);
            root.ok(old, Code::AUTH_CREATE_USER, &[], &user);
            root.ok(old, Code::AUTH_CREATE_ACL, &[], &acl);
            Client::new(&group, name)
        });
        root.ok(old, Code::HAND_OVER_MASTER, &[], "");
        if is_on_new_route {
            requester.send_request(new);
        } else {
            requester.register_producer(old);
            other.send_request(new);
        }
        assert_eq!([old, new].map(|at| other.reply(at)), [ResponseCode::NO_PERMISSION; 2]);
        assert_eq!([old, new].map(|at| responder.reply(at)), [ResponseCode::SUCCESS; 2]);
        assert_eq!(requester.pushed.0.take(), [Code::PUSH_REPLY_MESSAGE_TO_CLIENT; 2]);
        assert_eq!(root.stored_replies(new), 2);
    }
}

#[test]
fn both_masters_list_the_same_members_and_assign_a_queue_once() {
    let (group, old, new) = Group::pair("");
    let (a, b) = (Client::new(&group, "a"), Client::new(&group, "b"));
    group.send_ok(old, 1);
    a.register_consumer(old);
    hand_over(&group, old, new);
    b.register_consumer(new);
    assert_eq!([a.members(old), b.members(new)], [["a", "b"]; 2]);
    let has_queue = [(&a, old), (&b, new)].map(|(client, at)| {
        let query = r#""topic":"T","consumerGroup":"g","strategyName":"AVG","messageModel":"CLUSTERING""#;
        let body = format!(r#"{{"clientId":"{}",{query}}}"#, client.name);
        String::from_utf8_lossy(client.ok(at, Code::QUERY_ASSIGNMENT, &[], &body).0.body()).contains("queueId")
    });
    assert_eq!(has_queue, [true, false]);
    group.simulation.pause(old.node);
    assert_eq!(b.members(new), ["b"]);
}

#[test]
fn a_new_master_serves_pulls_by_tag_before_the_first_heartbeat() {
    let (group, old, new) = Group::pair("");
    let consumer = Client::new(&group, "a");
    group.send_ok(old, 1);
    consumer.register_consumer(old);
    hand_over(&group, old, new);
    consumer.ok(old, Code::PULL_MESSAGE, &[], "");
    consumer.ok(new, Code::PULL_MESSAGE, &[], "");
    let pull = |kind| {
        consumer
            .call(new, Code::PULL_MESSAGE, &[("expressionType", kind)], "")
            .code()
    };
    assert_eq!(pull("SQL92"), ResponseCode::SUBSCRIPTION_NOT_EXIST);
    consumer.ok(new, Code::UPDATE_AND_GET_GROUP_FORBIDDEN, &[("readable", "false")], "");
    assert_ne!(pull("TAG"), ResponseCode::SUCCESS);
}

#[test]
fn a_commit_on_the_old_route_reaches_the_new_master_even_if_it_rewinds() {
    let (group, old, new) = Group::pair("");
    let consumer = Client::new(&group, "a");
    group.send_ok(old, 3);
    consumer.register_consumer(old);
    hand_over(&group, old, new);
    for offset in ["3", "1"] {
        consumer.ok(old, Code::UPDATE_CONSUMER_OFFSET, &[("commitOffset", offset)], "");
        group.step();
        for at in [new, old] {
            let found = consumer.ok(at, Code::QUERY_CONSUMER_OFFSET, &[], "");
            assert_eq!(found.number("offset").to_string(), offset);
        }
    }
}

#[test]
fn a_reset_rewinds_a_consumer_on_the_old_route_only_once() {
    let (group, old, new) = Group::pair("");
    let consumer = Client::new(&group, "a");
    group.send_ok(old, 3);
    consumer.register_consumer(old);
    consumer.register_consumer(new);
    hand_over(&group, old, new);
    let reset = [("timestamp", "0"), ("isForce", "true")];
    consumer.ok(new, Code::INVOKE_BROKER_TO_RESET_OFFSET, &reset, "");
    group.step();
    let pull_at_end = |at| {
        consumer
            .call(at, Code::PULL_MESSAGE, &[("queueOffset", "3")], "")
            .code()
    };
    assert_eq!(pull_at_end(old), ResponseCode::PULL_OFFSET_MOVED);
    consumer.ok(old, Code::UPDATE_CONSUMER_OFFSET, &[("commitOffset", "3")], "");
    group.step();
    assert_eq!([old, new].map(pull_at_end), [ResponseCode::PULL_NOT_FOUND; 2]);
}

#[test]
fn a_lock_has_one_owner_on_both_routes() {
    let (group, old, new) = Group::pair("");
    let (a, b) = (Client::new(&group, "a"), Client::new(&group, "b"));
    let is_granted = |client: &Client<'_>, at, code| {
        let queues = r#""consumerGroup":"g","mqSet":[{"topic":"T","brokerName":"a","queueId":0}]"#;
        let body = format!(r#"{{"clientId":"{}",{queues}}}"#, client.name);
        String::from_utf8_lossy(client.ok(at, code, &[], &body).0.body()).contains("queueId")
    };
    assert!(is_granted(&a, old, Code::LOCK_BATCH_MQ));
    hand_over(&group, old, new);
    assert!(!is_granted(&b, new, Code::LOCK_BATCH_MQ) && is_granted(&a, old, Code::LOCK_BATCH_MQ));
    is_granted(&a, old, Code::UNLOCK_BATCH_MQ);
    assert!(is_granted(&b, new, Code::LOCK_BATCH_MQ) && !is_granted(&a, old, Code::LOCK_BATCH_MQ));
}

#[test]
fn a_transaction_check_waits_until_its_producer_reaches_the_new_master() {
    let (group, old, new) = Group::pair("transactionCheckInterval=1000\ntransactionCheckMax=1");
    let producer = Client::new(&group, "a");
    producer.register_producer(old);
    let half = ("properties", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}");
    producer.ok(old, Code::SEND_MESSAGE, &[half], "half");
    hand_over(&group, old, new);
    group.run_for(12);
    assert_eq!(producer.pushed.0.take(), []);
    producer.register_producer(new);
    group.await_that("the check arrives", || {
        *producer.pushed.0.borrow() == [Code::CHECK_TRANSACTION_STATE]
    });
}

/// Leaves the former master with half-open connections to the broker that then becomes master again.
fn repeat_after_a_power_cut_and_a_handover(request: impl Fn(&Group, Member, Member)) {
    let (group, old, new) = Group::pair("");
    group.send_ok(old, 1);
    hand_over(&group, old, new);
    request(&group, old, new);
    hand_over(&group, new, old);
    group.simulation.crash(new.node);
    group.await_that("the slave has left", || group.state().in_sync == 1);
    group.simulation.restart(new.node);
    group.await_that("the slave is in sync", || group.state().in_sync == 2);
    group.step();
    hand_over(&group, old, new);
    request(&group, old, new);
}

#[test]
fn a_send_on_the_old_route_reaches_a_new_master_that_once_lost_power() {
    repeat_after_a_power_cut_and_a_handover(|group, old, _new| group.send_ok(old, 1));
}

#[test]
fn the_old_route_lists_the_members_of_a_new_master_that_once_lost_power() {
    repeat_after_a_power_cut_and_a_handover(|group, old, new| {
        let consumer = Client::new(group, "a");
        consumer.register_consumer(new);
        assert_eq!(consumer.members(old), ["a"]);
    });
}

#[test]
fn handovers_leave_no_connections_behind() {
    let (group, old, new) = Group::pair("");
    let consumer = Client::new(&group, "a");
    consumer.register_consumer(old);
    let connections = [(); 3].map(|()| {
        hand_over(&group, old, new);
        group.send_ok(old, 1);
        consumer.members(old);
        hand_over(&group, new, old);
        let response = consumer.ok(new, Code::GET_BROKER_RUNTIME_INFO, &[], "");
        let info: serde_json::Value = protocol::body::from_slice(response.0.body()).unwrap();
        info["table"]["connections"].as_str().unwrap().to_owned()
    });
    assert_eq!(connections[1], connections[2]);
}
