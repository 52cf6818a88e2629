//! The allocations, writes and broker requests of one call.

use super::world::{Channel, Script, UNKNOWN_OFFSET, World, send_request, serve_script, topic};
use crate::api::wire::{self, Code};
use crate::config::File;
use crate::transport::grpc::{Responder, framed, framed_all};
use crate::transport::http2::serve_connection;
use crate::{Options, Proxy, work};
use allocation_counter::AllocationInfo;
use runtime::TcpListener;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use tokio::task::LocalSet;

/// Runs a proxy with one mock server on a real event loop, because the simulator's tasks and sockets allocate
/// differently. Returns the proxy's allocations for the median send, which leaves out lookups and periodic tasks.
fn allocations_per_send(body_size: usize) -> AllocationInfo {
    let (server, listen) = (loopback::private_address(), loopback::private_address());
    let mut options = Options::read(&File::default(), Some(server.to_string())).unwrap();
    (options.listen, options.remoting) = (listen, None);
    let script = Script {
        groups: [("a", (6, [(0, 0)].into()))].into(),
        real_address: Some(server),
        ..Script::default()
    };
    let event_loop = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (proxy_tasks, other_tasks, counted) = (LocalSet::new(), LocalSet::new(), Cell::new(AllocationInfo::default()));
    let mut proxy = pin!(proxy_tasks.run_until(async { Proxy::start(options, 1).unwrap().0.serve(pending()).await }));
    let mut others = pin!(other_tasks.run_until(async {
        runtime::spawn(serve_script(
            TcpListener::bind(server, false).unwrap(),
            0,
            Rc::new(RefCell::new(script)),
        ));
        let (channel, mut all) = (Channel::connect(listen).await, Vec::new());
        let mut request = send_request("", body_size);
        request.messages[0].system_properties.as_mut().unwrap().born_host = "host".to_owned();
        for _send in 0..101 {
            channel.send(framed(&request)).await.unwrap();
            all.push(counted.take());
        }
        all.sort_by_key(|send| (send.count_total, send.bytes_total));
        all[all.len() / 2]
    }));
    event_loop.block_on(poll_fn(|cx| {
        let mut sum = counted.get();
        sum += allocation_counter::measure(|| assert!(proxy.as_mut().poll(cx).is_pending()));
        counted.set(sum);
        others.as_mut().poll(cx)
    }))
}

/// The bytes include the future of the call, which is the largest value that a send copies.
#[test]
fn a_send_allocates_few_times_and_little() {
    let median = allocations_per_send(1024);
    assert!(median.count_total <= 18 && median.bytes_total <= 5000, "{median:?}");
}

#[test]
fn a_send_allocates_no_copy_of_its_body() {
    let [small, large] = [16, 2048].map(|body_size| allocations_per_send(body_size).bytes_total);
    assert_eq!(small, large);
}

/// Most bytes that a send copies are moves of these values. An unoptimized build moves them more often, so this test
/// bounds their sizes instead of counting the copies.
#[test]
fn the_futures_and_values_that_a_send_moves_are_small() {
    fn future_size<P, C, Q, F>(_handler: impl Fn(P, C, Q) -> F) -> usize {
        size_of::<F>()
    }
    let sizes = [
        ("handler", future_size(crate::calls::sending::send), 1024),
        ("caller", size_of::<crate::clients::caller::Caller>(), 128),
        ("reader", size_of::<crate::transport::grpc::Messages>(), 112),
        ("message", size_of::<wire::Message>(), 144),
        ("properties", size_of::<wire::SystemProperties>(), 480),
        ("frame", size_of::<protocol::frame::Frame>(), 344),
    ];
    assert!(sizes.iter().all(|(_name, size, max)| size <= max), "{sizes:?}");
}

#[test]
fn a_response_of_32_messages_is_one_write() {
    let (world, address) = (World::new(), SocketAddr::from(([10, 0, 3, 1], 8081)));
    let channel = Rc::new(world.run(async move {
        let listener = TcpListener::bind(address, false).unwrap();
        runtime::spawn(async move {
            let messages = framed_all(&vec![send_request("", 1024); 32]);
            let stream = listener.accept().await.unwrap().0;
            serve_connection(stream, bytes::BytesMut::new(), 1, pending(), |_headers, stream| {
                let messages = messages.clone();
                runtime::spawn(async move {
                    while stream.read().await.unwrap().is_some() {}
                    Responder(stream).send(Ok(messages));
                });
            })
            .await;
        });
        Channel::connect(address).await
    }));
    world.wait(1);
    let writes = work::visited_by(|| {
        let channel = Rc::clone(&channel);
        let response = world.run(async move { channel.call("ReceiveMessage", framed(&())).await });
        assert_eq!(response, (Some(send_request("", 1024)), "0".to_owned()));
    });
    assert_eq!(writes, 1);
}

#[test]
fn brokers_without_acknowledgement_lists_are_offered_one_each_and_return_a_result_per_entry() {
    let world = World::new();
    let entry = |offset: usize| wire::AckMessageEntry {
        receipt_handle: format!("0 1 1000 0 0 {} 0 {offset}", ["a", "b"][offset % 2]),
        ..wire::AckMessageEntry::default()
    };
    let request = framed(&wire::AckMessageRequest {
        group: Some(topic()),
        topic: Some(topic()),
        entries: (0..300).map(entry).collect(),
    });
    world.run(async move {
        let channel = Channel::open(0).await;
        for _call in 0..2 {
            let response: wire::AckMessageResponse = channel.call("AckMessage", request.clone()).await.0.unwrap();
            assert_eq!(
                (response.status.unwrap().code(), response.entries.len()),
                (Code::MultipleResults, 300)
            );
            let codes = response.entries.into_iter().map(|entry| entry.status.unwrap().code());
            let failed: Vec<_> = codes.enumerate().filter(|(_offset, code)| *code != Code::Ok).collect();
            assert_eq!(failed, [(UNKNOWN_OFFSET, Code::InvalidReceiptHandle)]);
        }
    });
    assert_eq!(world.script.borrow().received.ack_lists, 2);
}
