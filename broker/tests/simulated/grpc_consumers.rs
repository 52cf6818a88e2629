//! gRPC consumers behind proxies: order, renewal, liveness, filters, and their visibility to admin tools.

use crate::grpc_client::{Cluster, MESSAGE_NOT_FOUND, OK, Proto};
use crate::pending_messages::bodies;
use crate::world::World;
use protocol::body::from_slice;
use protocol::body::group::{ConsumerConnection, ProducerConnection};
use protocol::body::running_info::ConsumerRunningInfo;
use protocol::language::Language;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use protocol::version::Version;
use std::time::Duration;

const NONE: [&str; 0] = [];
/// The field numbers of `fifo` in a telemetry command.
const FIFO: &[u64] = &[2, 6, 3];

fn send(world: &World, bodies: &[&str]) {
    for body in bodies {
        assert_eq!(world.send("T", 0, body.as_bytes()).code(), ResponseCode::SUCCESS);
    }
}

fn with_fifo_group() -> Cluster {
    let cluster = Cluster::new("");
    cluster.set_group("g", true, 16);
    send(&cluster.world, &["0", "1", "2"]);
    cluster
}

#[test]
fn a_fifo_group_stays_ordered_on_proxies_that_lack_the_clients_settings() {
    let cluster = with_fifo_group();
    let (client, elsewhere) = (cluster.client("c", 0), cluster.client("c", 1));
    let _stream = client.open_push_consumer("g", &["T"]);
    let first = client.receive("g", 1);
    assert_eq!(first.bodies(), ["0"]);
    assert_eq!(elsewhere.receive("g", 1).code(), MESSAGE_NOT_FOUND);
    cluster.restart_proxy(0);
    assert_eq!(client.receive("g", 1).code(), MESSAGE_NOT_FOUND);
    elsewhere.acknowledge("g", &first);
    assert_eq!(client.receive("g", 8).bodies(), ["1"]);
}

#[test]
fn a_push_consumer_that_started_unordered_receives_no_fifo_batch_after_a_proxy_restart() {
    let cluster = Cluster::new("");
    let client = cluster.client("c", 0);
    let _first_stream = client.open_push_consumer("g", &["T"]);
    cluster.set_group("g", true, 16);
    send(&cluster.world, &["0", "1", "2"]);
    // The Python client does not send its settings again. The Java client does, but stays unordered.
    for (expected, reconnects) in [("0", false), ("1", true)] {
        cluster.restart_proxy(0);
        let _stream = reconnects.then(|| client.open_push_consumer("g", &["T"]));
        let received = client.receive("g", 8);
        assert_eq!(received.bodies(), [expected]);
        client.acknowledge("g", &received);
    }
}

#[test]
fn enabled_fifo_batches_reach_only_a_client_that_was_told_to_keep_their_order() {
    let cluster = Cluster::with_proxy_file("", "{enableFifoBatchDelivery: true}");
    cluster.set_group("g", true, 16);
    send(&cluster.world, &["0", "1", "2"]);
    let client = cluster.client("c", 0);
    let without_settings = client.receive("g", 8);
    assert_eq!(without_settings.bodies(), ["0"]);
    client.acknowledge("g", &without_settings);
    let _stream = client.open_push_consumer("g", &["T"]);
    assert_eq!(client.receive("g", 8).bodies(), ["1", "2"]);
}

#[test]
fn a_failed_group_lookup_is_an_error_and_ends_the_stream() {
    let cluster = with_fifo_group();
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    world.simulation.partition(cluster.proxies[0], world.broker);
    let rejected = client.finish(client.open_push_consumer("g", &["T"]));
    assert_eq!(rejected.status.get(), Some(14), "UNAVAILABLE");
    assert!(client.receive("g", 1).code() >= 50_000);
    world.simulation.heal_all();
    world.run_for(10);
    for topics in [&["T"][..], &["missing"], &[]] {
        let stream = client.open_push_consumer("g", topics);
        assert_eq!(stream.responses.borrow()[0].number(FIFO), 1, "{topics:?}");
    }
    let invalid = client.finish(client.open_push_consumer("not a name", &["T"]));
    assert_eq!(invalid.status.get(), Some(3), "INVALID_ARGUMENT");
}

#[test]
fn a_group_that_is_switched_to_fifo_becomes_ordered_for_a_running_consumer() {
    let cluster = Cluster::new("");
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    let stream = client.open_push_consumer("g", &["T"]);
    assert_eq!(stream.responses.borrow()[0].number(FIFO), 0);
    let held = client.start_receive("g", "*", 8, Duration::from_secs(20));
    world.run_for(1);
    cluster.set_group("g", true, 16);
    world.run_for(3);
    send(world, &["0", "1", "2"]);
    assert_eq!(client.finish(held).bodies(), NONE);
    for expected in ["0", "1", "2"] {
        let received = client.receive("g", 8);
        assert_eq!(received.bodies(), [expected]);
        assert_eq!(received.messages()[0].number(&[3, 16]), 1, "the delivery attempt");
        assert_eq!(client.receive("g", 8).bodies(), NONE);
        client.acknowledge("g", &received);
    }
}

#[test]
fn the_groups_retry_limit_applies_to_a_client_without_settings() {
    let cluster = Cluster::new("");
    cluster.set_group("g", false, 1);
    send(&cluster.world, &["poison"]);
    let client = cluster.client("c", 0);
    for expected in [&["poison"][..], &["poison"], &[]] {
        assert_eq!(client.receive("g", 1).bodies(), expected);
        client.call("NotifyClientTermination", &Proto::new());
    }
    assert_eq!(bodies(&cluster.world, "%DLQ%g", 0), ["poison"]);
}

#[test]
fn messages_stay_locked_only_while_their_client_is_alive() {
    for has_stream in [false, true] {
        let cluster = with_fifo_group();
        let (client, other) = (cluster.client("c", 0), cluster.client("other", 1));
        let stream = has_stream.then(|| client.open_push_consumer("g", &["T"]));
        assert_eq!(client.receive("g", 1).bodies(), ["0"]);
        drop(stream);
        client.stay_alive(70);
        // A FIFO consumer has 60 s to reconnect.
        cluster.world.run_for(35);
        assert_eq!(other.receive("g", 1).bodies(), NONE);
        cluster.world.run_for(20);
        assert_eq!(other.receive("g", 1).bodies(), ["0"]);
    }
}

#[test]
fn an_acknowledgement_in_one_group_does_not_end_the_renewal_in_another() {
    let cluster = Cluster::new("");
    let (slow, quick) = (cluster.client("slow", 0), cluster.client("quick", 0));
    let held = slow.start_receive("slow", "*", 1, Duration::from_secs(20));
    let also_held = quick.start_receive("quick", "*", 1, Duration::from_secs(20));
    cluster.world.run_for(1);
    send(&cluster.world, &["0"]);
    assert_eq!(slow.finish(held).bodies(), ["0"]);
    quick.acknowledge("quick", &quick.finish(also_held));
    slow.stay_alive(70);
    assert_eq!(slow.receive("slow", 1).bodies(), NONE);
}

#[test]
fn a_tag_with_the_same_hash_is_neither_received_nor_pulled() {
    let cluster = Cluster::new("");
    cluster.set_group("g", true, 16);
    let (world, client) = (&cluster.world, cluster.client("c", 0));
    for tag in ["BB", "Aa", "BB"] {
        world.send_with("T", 0, &format!("TAGS\u{1}{tag}\u{2}"), tag.as_bytes());
    }
    let receive = || client.finish(client.start_receive("g", "Aa || other", 8, Duration::from_secs(5)));
    assert_eq!(receive().bodies(), NONE);
    let received = receive();
    assert_eq!(received.bodies(), ["Aa"]);
    client.acknowledge("g", &received);
    assert_eq!(receive().bodies(), NONE);
    assert_eq!(world.committed("g", "T", 0).number("offset"), 3);
    let queue = Proto::new().with(1, Proto::resource("T"));
    let pull = Proto::new()
        .with(1, Proto::resource("puller"))
        .with(2, queue.with(4, Proto::new().with(1, "broker-a")))
        .with_number(4, 8)
        .with(5, Proto::new().with_number(1, 1).with(2, "Aa"));
    assert_eq!(client.call("PullMessage", &pull).bodies(), ["Aa"]);
}

#[test]
fn a_padded_star_receives_every_tag() {
    let cluster = Cluster::new("");
    cluster.set_group("g", true, 16);
    let client = cluster.client("c", 0);
    for expression in [" * ", "*\u{3000}"] {
        cluster.world.send_with("T", 0, "TAGS\u{1}A\u{2}", b"tagged");
        let received = client.finish(client.start_receive("g", expression, 8, Duration::from_secs(5)));
        assert_eq!(received.bodies(), ["tagged"], "{expression:?}");
        client.acknowledge("g", &received);
    }
}

pub(crate) fn consumers(world: &World) -> ConsumerConnection {
    let response = world.request(
        RequestCode::GET_CONSUMER_CONNECTION_LIST,
        &[("consumerGroup", "g")],
        b"",
    );
    match response.code() {
        ResponseCode::CONSUMER_NOT_ONLINE => ConsumerConnection::default(),
        _ => from_slice(response.0.body()).unwrap(),
    }
}

fn consumer_ids(world: &World) -> Vec<String> {
    let connections = consumers(world).connection_set.into_iter();
    connections.map(|connection| connection.client_id).collect()
}

#[test]
fn the_clients_of_all_proxies_are_listed_while_they_are_alive() {
    let cluster = Cluster::new("");
    let (world, first) = (&cluster.world, cluster.client("first", 0));
    let _streams = [
        first.open_push_consumer("g", &["T"]),
        cluster.client("producer", 0).open_producer(),
    ];
    cluster.client("without settings", 1).receive("g", 1);
    assert_eq!(consumer_ids(world), ["first", "without settings"]);
    let listed = consumers(world);
    let connection = &listed.connection_set[0];
    assert!(connection.client_addr.starts_with("10.0.0.2:"), "{connection:?}");
    assert_eq!(
        (connection.language, Version(connection.version).name().as_str()),
        (Language::Go, "V5_1_2")
    );
    assert_eq!(listed.subscription_table["T"].sub_string, "*");
    assert!(crate::admin::lists(
        world,
        RequestCode::GET_ALL_TOPIC_CONFIG,
        "%RETRY%g"
    ));

    let fields = [("consumerGroup", "g"), ("clientId", "first")];
    let info = world.request(RequestCode::GET_CONSUMER_RUNNING_INFO, &fields, b"");
    assert!(from_slice::<ConsumerRunningInfo>(info.0.body()).unwrap().is_push());
    let members = world.request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &fields[..1], b"");
    assert_eq!(
        members.code(),
        ResponseCode::SYSTEM_ERROR,
        "they take no part in a rebalance"
    );
    let producers = world.request(
        RequestCode::GET_PRODUCER_CONNECTION_LIST,
        &[("producerGroup", "T")],
        b"",
    );
    let producers = from_slice::<ProducerConnection>(producers.0.body())
        .unwrap()
        .connection_set;
    assert_eq!(
        producers.iter().map(|one| &one.client_id).collect::<Vec<_>>(),
        ["producer"]
    );

    world.simulation.kill(world.broker);
    world.restart();
    world.await_that("a restarted broker lists them", |world| consumer_ids(world).len() == 2);
    world.simulation.kill(cluster.proxies[1]);
    world.await_that("a dead proxy's clients leave", |world| consumer_ids(world) == ["first"]);
    assert_eq!(first.call("NotifyClientTermination", &Proto::new()).code(), OK);
    world.await_that("a terminated client leaves", |world| consumer_ids(world).is_empty());
}

#[test]
fn only_a_response_that_has_arrived_is_renewed_across_a_network_break() {
    for arrives in [true, false] {
        let cluster = Cluster::new("");
        cluster.set_group("g", true, 16);
        let (world, client) = (&cluster.world, cluster.client("c", 0));
        let _stream = client.open_push_consumer("g", &["T"]);
        let _call = client.start_receive("g", "*", 1, Duration::from_secs(20));
        world.run_for(1);
        if !arrives {
            world.simulation.partition(world.client, cluster.proxies[0]);
        }
        send(world, &["0", "1"]);
        world.run_for(2);
        world.simulation.reset_connections(world.client, cluster.proxies[0]);
        world.simulation.heal_all();
        world.run_for(30);
        assert_eq!(
            client.receive("g", 1).bodies(),
            NONE,
            "a message is never released early"
        );
        client.stay_alive(40);
        assert_eq!(client.receive("g", 1).bodies().concat(), if arrives { "" } else { "0" });
    }
}
