//! A proxy behaves as one, whichever of its threads serves a connection.

use super::world::{Channel, THREADS, World, send_all};
use super::{assert_only_a_is_blocked, keys, placement, receive};
use crate::api::wire::Code;
use crate::transport::grpc::OVERHEAD_MAX;
use bytes::Bytes;
use runtime::sync::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

async fn open_on_each_thread() -> Vec<Channel> {
    join_all((0..THREADS).map(|_thread| Channel::open(0))).await
}

async fn receive_on_each_thread() -> Vec<Code> {
    join_all(open_on_each_thread().await.iter().map(receive)).await
}

#[test]
fn connections_are_spread_evenly_and_share_one_route_lookup() {
    let world = World::new();
    world.run(join_all(
        (0..4 * THREADS).map(|_client| send_all(0, vec!["key".to_owned()])),
    ));
    let received = world.script.borrow_mut().take_received();
    let threads: BTreeSet<_> = received.senders.iter().collect();
    let sends = threads
        .iter()
        .map(|thread| received.senders.iter().filter(|sender| sender == thread).count());
    assert_eq!(sends.collect::<Vec<_>>(), [4; THREADS]);
    assert_eq!(received.route_queries, 1);
}

#[test]
fn a_thread_that_never_saw_an_absent_broker_group_keeps_its_message_groups() {
    let world = World::new();
    let before = placement(&world);
    world.simulation.kill(world.brokers[0]);
    world.register("a", 6, &[]);
    world.wait(1);
    for _thread in 0..THREADS {
        assert_only_a_is_blocked(&world, 0, &before);
    }
}

#[test]
fn the_held_receives_of_all_threads_move_to_a_new_master() {
    let world = World::new();
    world.simulation.spawn(world.client, receive_on_each_thread());
    world.wait(1);
    world.simulation.crash(world.brokers[0]);
    world.register("a", 6, &[(0, 1)]);
    let have_moved = || world.script.borrow().received.pops.len() == 2 * THREADS;
    world.simulation.run_until(have_moved, Duration::from_secs(2)).unwrap();
}

#[test]
fn a_shutdown_ends_the_receives_of_all_threads_and_waits_for_a_send_on_another_thread() {
    let world = World::new();
    placement(&world);
    world.script.borrow_mut().send_time = Duration::from_millis(2900);
    let sending = world.simulation.spawn(world.client, send_all(0, keys()));
    world.simulation.run_for(Duration::from_millis(100));
    let receiving = world.simulation.spawn(world.client, receive_on_each_thread());
    world.wait(1);
    world.simulation.stop(world.proxies[0]);
    assert_eq!(world.run(receiving).unwrap(), [Code::MessageNotFound; THREADS]);
    assert!(world.run(sending).unwrap().iter().all(Result::is_ok));
    world.wait(2);
    assert!(!world.simulation.is_running(world.proxies[0]));
}

#[test]
fn all_threads_share_the_memory_for_requests() {
    let world = World::new();
    world.run(async {
        // The prefix of a message of 1 MiB reserves a little over 2 MiB.
        let prefix = Bytes::from([&[0][..], &u32::try_from(OVERHEAD_MAX).unwrap().to_be_bytes()].concat());
        let channels = open_on_each_thread().await;
        let calls = channels.iter().cycle().take(60 * THREADS);
        let _open = join_all(calls.map(|channel| channel.start("Telemetry", prefix.clone()))).await;
        runtime::sleep(Duration::from_secs(1)).await;
    });
    // Two connections fill three quarters of the main share of 192 MiB. The third then gets a 32nd of it.
    assert_eq!(180 - world.simulation.hits("upload waits for memory"), 71 + 2);
}
