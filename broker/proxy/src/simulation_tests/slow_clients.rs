//! Clients that stall or cancel hold limited resources, and do not block others.

use super::receive_request;
use super::world::{BODY_MAX, Channel, World, send_request, topic};
use crate::api::wire;
use crate::transport::grpc::{OVERHEAD_MAX, framed};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use runtime::sync::{Either, join_all, race};
use std::time::Duration;

/// Announces `calls` messages of `size` bytes on each connection and sends none. Then another client makes a large send.
fn send_beside_stalled_uploads(connections: usize, calls: usize, size: usize) {
    World::new().run(async move {
        let prefix = Bytes::from([&[0][..], &u32::try_from(size).unwrap().to_be_bytes()].concat());
        let channels = join_all((0..connections).map(|_client| Channel::open(0))).await;
        let mut stalled = Vec::new();
        for channel in channels.iter().cycle().take(connections * calls) {
            stalled.push(channel.start("Telemetry", prefix.clone()).await.unwrap());
        }
        runtime::sleep(Duration::from_secs(3)).await;
        let request = framed(&send_request("", BODY_MAX));
        Channel::open(0).await.send(request).await.unwrap();
        if size == OVERHEAD_MAX {
            // The longest stalled ones have ended.
            for call in stalled.drain(..4) {
                call.collect().await.unwrap();
            }
        }
    });
}

#[test]
fn stalled_large_uploads_end_when_another_request_needs_their_memory() {
    send_beside_stalled_uploads(2, 128, OVERHEAD_MAX);
}

#[test]
fn stalled_small_uploads_do_not_block_a_large_send() {
    send_beside_stalled_uploads(4, 1024, 64 << 10);
}

#[test]
fn messages_that_wait_on_a_stream_count_as_request_memory() {
    World::new().run(async {
        let (channel, mut open) = (Channel::open(0).await, Vec::new());
        // Each of these needs 1 MiB.
        let size = (512_u32 - 8) << 10;
        for size in std::iter::repeat_n(size, 127).chain([size - 2500]) {
            let prefix = [&[0][..], &size.to_be_bytes()].concat();
            open.push(channel.start("Telemetry", prefix.into()).await.unwrap());
        }
        // These empty messages exceed the 5,000 bytes that the connection has left, so their stream ends.
        let call = channel.start("Telemetry", vec![0; 500_000].into()).await;
        call.unwrap().collect().await.unwrap();
    });
}

/// Each of the 8 queues repeats the address, which makes a response of 4 MiB.
fn large_route_request() -> Bytes {
    let (host, port) = ("h".repeat(512 << 10), 1);
    framed(&wire::QueryRouteRequest {
        topic: Some(topic()),
        endpoints: Some(wire::Endpoints {
            scheme: 3,
            addresses: vec![wire::Address { host, port }],
        }),
    })
}

#[test]
fn unread_responses_are_limited_until_the_client_reads_them() {
    let (world, request) = (World::new(), large_route_request());
    world.run(async move {
        let (channel, mut unread) = (Channel::open(0).await, Vec::new());
        for _call in 0..20 {
            unread.push(channel.start("QueryRoute", request.clone()).await.unwrap());
        }
        unread.push(channel.start("ReceiveMessage", receive_request()).await.unwrap());
        let is_route = async |call: http::Response<hyper::body::Incoming>| {
            call.collect().await.unwrap().to_bytes().len() > 4 << 20
        };
        let routes = join_all(unread.into_iter().map(is_route)).await;
        assert_eq!(routes.iter().filter(|is_route| **is_route).count(), 16);
        assert!(is_route(channel.start("QueryRoute", request).await.unwrap()).await);
    });
    assert_eq!(world.script.borrow().received.pops, []);
}

#[test]
fn the_total_limit_holds_for_many_connections_until_stalled_ones_are_closed() {
    let request = large_route_request();
    World::new().run(async move {
        let mut unread = Vec::new();
        for calls in [16; 3].into_iter().chain([1; 16]) {
            let channel = Channel::open(0).await;
            for _call in 0..calls {
                unread.push(channel.start("QueryRoute", request.clone()).await.unwrap());
            }
        }
        let reading = Channel::open(0).await;
        let is_served = async || {
            let call = reading.start("QueryRoute", request.clone()).await.unwrap();
            call.collect().await.unwrap().to_bytes().len() > 4 << 20
        };
        assert!(!is_served().await);
        runtime::sleep(Duration::from_secs(35)).await;
        assert!(is_served().await);
    });
}

#[test]
fn a_send_is_refused_for_unread_responses_only_before_it_is_stored() {
    let world = World::new();
    let mut request = send_request("", 1);
    request.messages[0].system_properties.as_mut().unwrap().message_id = "A".repeat(20 << 10);
    let (request, route) = (framed(&request), large_route_request());
    world.run(async move {
        let (channel, mut unread) = (Channel::open(0).await, Vec::new());
        for _call in 0..20 {
            unread.push(channel.start("QueryRoute", route.clone()).await.unwrap());
        }
        let send = channel.start("SendMessage", request).await.unwrap();
        drop(unread);
        assert!(send.collect().await.unwrap().to_bytes().len() > 20 << 10);
    });
}

#[test]
fn cancelled_receives_leave_a_limited_number_of_pops_at_the_broker() {
    let world = World::with_file("{namesrvAddr: '10.0.1.9:1000', grpcMaxConcurrentCallsPerConnection: 2}");
    world.run(async {
        let channel = Channel::open(0).await;
        for _call in 0..20 {
            let call = channel.start("ReceiveMessage", receive_request());
            let _cancelled = runtime::timeout(Duration::from_millis(100), call).await;
        }
    });
    assert_eq!(world.script.borrow().received.pops.len(), 8);
}

#[test]
fn waiting_receives_leave_streams_for_other_calls() {
    let world = World::new();
    world.run(async {
        let channel = std::rc::Rc::new(Channel::open(0).await);
        channel.send(framed(&send_request("", 1))).await.unwrap();
        for _queue in 0..2100 {
            let channel = std::rc::Rc::clone(&channel);
            runtime::spawn(async move { channel.start("ReceiveMessage", receive_request()).await });
        }
        runtime::sleep(Duration::from_secs(1)).await;
        let send = channel.send(framed(&send_request("", 1)));
        runtime::timeout(Duration::from_secs(1), send).await.unwrap().unwrap();
    });
    assert_eq!(world.script.borrow().received.pops.len(), 2100);
}

#[test]
fn large_sends_wait_for_memory_without_blocking_each_other() {
    let world = World::new();
    world.script.borrow_mut().proxy_memory = Some(48 << 20);
    world.script.borrow_mut().send_time = Duration::from_millis(500);
    world.simulation.kill(world.proxies[0]);
    world.simulation.restart(world.proxies[0]);
    world.wait(1);
    world.run(async {
        let (channel, request) = (Channel::open(0).await, framed(&send_request("", BODY_MAX)));
        let sent = join_all((0..140).map(|_send| channel.send(request.clone()))).await;
        assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    });
    // Their first windows together exceed that of the connection.
    assert!(world.simulation.hits("upload waits for memory") > 64);
}

#[test]
fn receives_end_when_their_memory_is_needed_and_block_no_send() {
    let world = World::new();
    let budgets = world.script.borrow().budgets.clone();
    world.run(async move {
        let channel = Channel::open(0).await;
        let shortage = async {
            runtime::sleep(Duration::from_secs(1)).await;
            assert!(budgets.iter().any(|budget| budget.receives.used() > 0));
            for budget in &budgets {
                budget.receives.set_limit(0);
            }
            std::future::pending::<()>().await;
        };
        let receives = join_all((0..10).map(|_call| super::receive(&channel)));
        let Either::First(codes) = race(receives, shortage).await else {
            panic!("it never ends");
        };
        assert_eq!(codes, [wire::Code::TooManyRequests; 10]);
        channel.send(framed(&send_request("", 1))).await.unwrap();
    });
}
