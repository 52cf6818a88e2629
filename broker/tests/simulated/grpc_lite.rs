//! A lite simple consumer names only the first broker of the route, and receives from all.

use crate::admin::ok;
use crate::grpc_client::{Call, Client, Cluster, MESSAGE_NOT_FOUND, NAME_SERVER, OK, Proto};
use crate::lite;
use crate::world::{ADDRESS, World};
use runtime::sim::NodeId;
use std::time::Duration;

const SECOND: &str = "10.0.0.4:10911";

/// Two masters with the parent topic `P`, and the node of the second.
fn cluster() -> (Cluster, NodeId) {
    let mut cluster = Cluster::new("");
    let second = cluster
        .world
        .add_master(4, &format!("brokerName=broker-b\nnamesrvAddr={NAME_SERVER}\n"));
    for address in [ADDRESS, SECOND] {
        cluster.world.use_broker(address);
        cluster.world = lite::with_topic_and_group(cluster.world, "", "");
    }
    cluster.world.run_for(2);
    (cluster, second)
}

/// Sends all subscriptions, as clients do every 30 s.
fn subscribe(client: &Client<'_>) {
    let request = Proto::new()
        .with_number(1, 2)
        .with(2, Proto::resource("P"))
        .with(3, Proto::resource("g"));
    let request = (0..40).fold(request, |request, room| request.with(4, format!("room{room}")));
    assert_eq!(client.call("SyncLiteSubscription", &request).code(), OK);
}

fn start_receive(client: &Client<'_>) -> Call {
    let queue = Proto::new().with(1, Proto::resource("P"));
    let request = Proto::new()
        .with(1, Proto::resource("g"))
        .with(2, queue.with(4, Proto::new().with(1, "broker-a")))
        .with(3, Proto::new().with_number(1, 1).with(2, "*"))
        .with_number(4, 1)
        .with(5, Proto::new().with_number(1, 600))
        .with(7, Proto::new().with_number(1, 15));
    client.start("ReceiveMessage", &request)
}

fn send(world: &World, broker: &'static str, room: usize) {
    world.use_broker(broker);
    ok(lite::send(world, &format!("room{room}"), broker));
}

#[test]
fn a_backlog_on_one_broker_does_not_starve_the_other() {
    let (cluster, _second) = cluster();
    let client = cluster.client("c", 0);
    subscribe(&client);
    for room in 0..40 {
        send(&cluster.world, [ADDRESS, SECOND][room % 2], room);
    }
    let bodies: Vec<String> = (0..40)
        .flat_map(|_| client.finish(start_receive(&client)).bodies())
        .collect();
    assert_eq!(bodies.len(), 40);
    for broker in [ADDRESS, SECOND] {
        assert!(bodies[..20].iter().any(|body| body == broker), "{bodies:?}");
    }
    assert_eq!(client.finish(start_receive(&client)).code(), MESSAGE_NOT_FOUND);
}

#[test]
fn a_waiting_receive_gets_a_new_message_of_any_broker_at_once() {
    let (cluster, _second) = cluster();
    let (client, world) = (cluster.client("c", 0), &cluster.world);
    subscribe(&client);
    // Each call of this client reaches another thread of the proxy, which leaves its notifications at the other broker.
    for (room, broker) in [SECOND, ADDRESS, ADDRESS, ADDRESS, SECOND, SECOND, ADDRESS]
        .into_iter()
        .enumerate()
    {
        let call = start_receive(&client);
        world.run_for(1);
        send(world, broker, room);
        world.simulation.run_for(Duration::from_millis(200));
        assert_eq!(call.bodies(), [broker], "room {room}");
    }
}

#[test]
fn a_broker_that_is_down_does_not_block_the_other_and_is_read_after_its_restart() {
    let (cluster, second) = cluster();
    let (client, world) = (cluster.client("c", 0), &cluster.world);
    subscribe(&client);
    send(world, SECOND, 0);
    world.simulation.kill(second);
    for room in 1..4 {
        let call = start_receive(&client);
        world.run_for(1);
        send(world, ADDRESS, room);
        assert_eq!(client.finish(call).bodies(), [ADDRESS]);
    }
    world.simulation.restart(second);
    world.run_for(30);
    subscribe(&client);
    assert_eq!(client.finish(start_receive(&client)).bodies(), [SECOND]);
}
