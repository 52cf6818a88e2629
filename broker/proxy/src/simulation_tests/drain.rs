//! Message groups during a drain that moves keys, and after the broker group is retired.

use super::world::{Channel, Stored, World, topic};
use super::{assert_only_a_is_blocked, keys, placement};
use crate::api::wire::{self, Code};
use crate::transport::grpc::framed;

fn drain(world: &World) {
    world.script.borrow_mut().retiring = Some("a");
    world.register("a", 4, &[(0, 0), (1, 1)]);
    world.wait(1);
}

fn stop(world: &World) {
    world.simulation.kill(world.brokers[0]);
    world.simulation.kill(world.brokers[1]);
    world.register("a", 4, &[]);
    world.wait(1);
}

fn sent_to_b(world: &World, proxy: u8) -> Vec<Result<Stored, Code>> {
    let sent = world.send(proxy, &keys());
    assert!(sent.iter().all(|sent| matches!(sent, Ok(('b', _)))), "{sent:?}");
    sent
}

#[test]
fn message_groups_move_once_and_stay_when_the_drained_group_stops() {
    let world = World::new();
    placement(&world);
    drain(&world);
    let moved = sent_to_b(&world, 0);
    assert_eq!(sent_to_b(&world, 1), moved);
    stop(&world);
    assert_eq!(sent_to_b(&world, 0), moved);
}

#[test]
fn message_groups_return_after_a_drain_and_then_stay_through_a_failure() {
    let world = World::new();
    let before = placement(&world);
    drain(&world);
    sent_to_b(&world, 0);
    world.script.borrow_mut().retiring = None;
    world.register("a", 6, &[(0, 0), (1, 1)]);
    world.wait(1);
    assert_eq!(placement(&world), before);
    stop(&world);
    assert_only_a_is_blocked(&world, 0, &before);
}

#[test]
fn a_topic_that_was_idle_during_the_drain_drops_the_retired_group() {
    let world = World::new();
    // The monitor polls only the first topic that it sees.
    world.run(async {
        let mut other = topic();
        other.name = "other".to_owned();
        let request = wire::QueryRouteRequest {
            topic: Some(other),
            ..wire::QueryRouteRequest::default()
        };
        let channel = Channel::open(0).await;
        drop(
            channel
                .call::<wire::QueryRouteResponse>("QueryRoute", framed(&request))
                .await,
        );
    });
    placement(&world);
    drain(&world);
    stop(&world);
    sent_to_b(&world, 0);
}
