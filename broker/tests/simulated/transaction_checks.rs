//! Transaction checks: which ones count, their pace, and their path through proxies.

use crate::admin::{create_topic, ok};
use crate::grpc_client::{Cluster, OK, Proto};
use crate::pending_messages::{bodies, half};
use crate::world::World;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::time::Duration;

pub(crate) const CHECKS: &str = "transactionTimeOut=5000\ntransactionCheckInterval=5000\ntransactionCheckMax=2\n";
const ABANDONED: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

/// Sends a half message as a gRPC producer of `T` would.
pub(crate) fn send_half(world: &World, body: &str) {
    let sent = world.send_with("T", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}T\u{2}", body.as_bytes());
    assert_eq!(sent.code(), ResponseCode::SUCCESS);
}

fn check_times(message: &Proto) -> String {
    let mut properties = message.all(2).into_iter();
    let found = properties.find(|entry| entry.text(&[1]) == "TRANSACTION_CHECK_TIMES");
    found.unwrap().text(&[2])
}

#[test]
fn the_open_stream_of_a_deleted_user_gets_no_more_checks() {
    let file =
        r#"{"authenticationEnabled":true,"innerClientAuthenticationCredentials":{"accessKey":"s","secretKey":"s"}}"#;
    let cluster = Cluster::with_proxy_file(CHECKS, file);
    let (world, user) = (&cluster.world, [("username", "shop")]);
    ok(world.request(RequestCode::AUTH_CREATE_USER, &user, br#"{"password":"password"}"#));
    let mut client = cluster.client("p", 0);
    client.credentials = Some(auth::Credentials::new("shop", "password"));
    let stream = client.open_producer();
    let was_checked = |body: &str| {
        let responses = stream.responses.borrow();
        responses
            .iter()
            .filter_map(|one| one.get(&[5, 1]))
            .any(|message| message.text(&[4]) == body)
    };
    send_half(world, "before");
    world.await_that("a check arrives", |_world| was_checked("before"));
    ok(world.request(RequestCode::AUTH_DELETE_USER, &user, b""));
    // The proxy caches a user for this long.
    world.run_for(10);
    send_half(world, "after");
    world.run_for(30);
    assert!(!was_checked("after"));
}

#[test]
fn a_check_counts_only_if_a_proxy_passes_it_to_a_producer() {
    let cluster = Cluster::new(CHECKS);
    let world = &cluster.world;
    // The first proxy stays a member of the producer group after its producer has left.
    let stream = cluster.client("gone", 0).open_producer();
    world.run_for(1);
    drop(stream);
    send_half(world, "paid");
    world.run_for(40);

    let client = cluster.client("p", 1);
    let stream = client.open_producer();
    let checks = || -> Vec<Proto> {
        stream
            .responses
            .borrow()
            .iter()
            .filter_map(|one| one.get(&[5]))
            .collect()
    };
    world.await_that("two checks arrive", |_world| checks().len() == 2);
    let times: Vec<String> = checks()
        .iter()
        .map(|check| check_times(&check.get(&[1]).unwrap()))
        .collect();
    assert_eq!(times, ["1", "2"]);
    let commit = Proto::new()
        .with(1, Proto::resource("T"))
        .with(3, checks()[1].text(&[2]))
        .with_number(4, 1)
        .with_number(5, 2);
    assert_eq!(client.call("EndTransaction", &commit).code(), OK);

    let received = cluster.client("c", 0).receive("g", 1);
    assert_eq!(received.bodies(), ["paid"]);
    let message = &received.messages()[0];
    assert_eq!(message.number(&[3, 6]), 4, "the message type is TRANSACTION");
    assert_eq!(check_times(message), "2");
}

#[test]
fn a_producer_that_reports_no_outcomes_is_checked_slowly_and_delays_no_other_group() {
    let world = World::new(CHECKS, &[]);
    create_topic(&world, "T", 1, "");
    for _number in 0..300 {
        half(&world, "T", 0, "", "silent");
    }
    send_half(&world, "other");
    world.produce("p");
    world.produce("T");
    world.await_that("the other group is checked", |world| {
        world.checks().contains(&"T: other".to_owned())
    });
    assert!(world.checks().len() <= 2 * 64, "{} checks", world.checks().len());
    world.simulation.run_for(Duration::from_secs(30));
    assert_eq!(world.checks().len(), 2 * 301, "each transaction gets all its checks");
    assert_eq!(bodies(&world, ABANDONED, 0).len(), 301);
}

#[test]
fn a_retried_transactional_message_does_not_become_a_half_message() {
    let world = World::new("", &[]);
    create_topic(&world, "%RETRY%g", 1, "");
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}DELAY\u{1}1\u{2}";
    assert_eq!(
        world.send_with("%RETRY%g", 0, properties, b"again").code(),
        ResponseCode::SUCCESS
    );
    world.await_that("the retry is delivered", |world| {
        bodies(world, "%RETRY%g", 0) == ["again"]
    });
}
