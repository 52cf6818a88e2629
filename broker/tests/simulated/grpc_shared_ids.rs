//! Several gRPC clients with one ID, as the official Rust client has in containers on one host's network.

use crate::admin::{create_topic, ok};
use crate::grpc_broadcast::{broadcasting, drain, members, send, terminate};
use crate::grpc_client::{Call, Client, Cluster, OK, Proto};
use crate::grpc_consumers::consumers;
use crate::transaction_checks::{CHECKS, send_half};

const NONE: [&str; 0] = [];

fn rust_client(cluster: &Cluster, proxy: u8) -> Client<'_> {
    let mut client = cluster.client("node@1#0", proxy).on_one_connection();
    client.library = ("RUST", "5.0.0");
    client
}

fn with_stream(client: Client<'_>) -> (Client<'_>, Call) {
    let stream = client.open_push_consumer("g", &["T"]);
    (client, stream)
}

#[test]
fn clients_with_one_id_are_both_listed_and_their_member_stays_until_the_last_terminates() {
    for (proxy, first_to_leave) in [(0, 0), (0, 1), (1, 0)] {
        let cluster = broadcasting("");
        let world = &cluster.world;
        let mut clients = Vec::from([0, proxy].map(|proxy| with_stream(rust_client(&cluster, proxy))));
        clients[0].0.stay_alive(10);
        assert_eq!((consumers(world).connection_set.len(), members(world)), (2, 1));
        send(world, &["0"]);
        let (leaving, stream) = clients.remove(first_to_leave);
        assert_eq!(terminate(&leaving), OK);
        drop((leaving, stream));
        let staying = &clients[0].0;
        staying.stay_alive(30);
        assert_eq!((consumers(world).connection_set.len(), members(world)), (1, 1));
        assert_eq!(drain(staying), ["0"]);
        assert_eq!((terminate(staying), members(world)), (OK, 0));
    }
}

#[test]
fn a_reconnect_is_no_second_client_although_the_old_stream_stays_open() {
    let cluster = broadcasting("");
    let world = &cluster.world;
    let _left_over = with_stream(rust_client(&cluster, 0));
    send(world, &["0"]);
    world.run_for(5);
    let (client, _stream) = with_stream(rust_client(&cluster, 0));
    assert_eq!(drain(&client), ["0"]);
    assert_eq!(consumers(world).connection_set.len(), 1);
    client.stay_alive(50);
    assert_eq!((terminate(&client), members(world)), (OK, 0));
}

#[test]
fn renewal_ends_with_the_connection_of_a_rust_client_although_its_id_stays_alive() {
    let cluster = Cluster::new("");
    let (first, stream) = with_stream(rust_client(&cluster, 0));
    let (second, _stream) = with_stream(rust_client(&cluster, 0));
    ok(cluster.world.send("T", 0, b"0"));
    assert_eq!(first.receive("g", 1).bodies(), ["0"]);
    first.stay_alive(100);
    assert_eq!(second.receive("g", 1).bodies(), NONE);
    drop((first, stream));
    second.stay_alive(70);
    assert_eq!(second.receive("g", 1).bodies(), ["0"]);
}

#[test]
fn a_producer_gets_its_checks_whatever_another_client_with_its_id_does() {
    let cluster = Cluster::new(CHECKS);
    let (world, producer) = (&cluster.world, rust_client(&cluster, 0));
    create_topic(world, "U", 1, "");
    let stream = producer.open_producer();
    let await_check = |body: &str| {
        send_half(world, body);
        world.await_that("a check arrives", |_world| {
            let responses = stream.responses.borrow();
            responses
                .iter()
                .filter_map(|one| one.get(&[5, 1]))
                .any(|message| message.text(&[4]) == body)
        });
    };
    for terminates in [false, true] {
        let other = rust_client(&cluster, 0);
        let other_stream = other.open_producer_of("U");
        await_check(&format!("beside {terminates}"));
        producer.stay_alive(10);
        if terminates {
            assert_eq!(other.call("NotifyClientTermination", &Proto::new()).code(), OK);
        }
        assert_eq!(other_stream.responses.borrow().len(), 1, "only its settings");
        drop((other, other_stream));
        world.run_for(20);
        await_check(&format!("after {terminates}"));
        producer.stay_alive(10);
    }
}
