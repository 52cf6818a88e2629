//! A connection whose requests fill the share `handlers` is slowed, and nothing is refused.

use super::peers::{Peer, request, run};
use crate::admin::{create_group, ok};
use crate::world::World;
use protocol::request_code::RequestCode;
use runtime::sim::{FaultKind, Faults, MILLION};
use std::time::Duration;

const SENDS: usize = 1000;

fn assert_peak_below(world: &World, bytes: usize) {
    let handlers = world
        .memory()
        .usage()
        .into_iter()
        .find(|share| share.name == "handlers");
    assert!(handlers.unwrap().peak < bytes, "{handlers:?}");
}

#[test]
fn sends_to_lmqs_are_all_stored_with_little_memory() {
    let world = World::new("enableLmq=true\nenableMultiDispatch=true\n", &[]);
    world.adjust_memory(|plan| plan.handlers = 256 << 10);
    ok(world.send("T", 0, b"first"));
    let lmqs = Vec::from_iter((0..10).map(|number| format!("%LMQ%{number}"))).join(",");
    let fields = format!("a=p b=T c=TBW102 d=4 e=0 f=0 g=1 h=0 i=INNER_MULTI_DISPATCH\u{1}{lmqs}\u{2}");
    let sends = request(RequestCode::SEND_MESSAGE_V2, &fields, b"x").repeat(SENDS);
    run(&world, async move {
        let mut producer = Peer::connect(0).await;
        for some in sends.chunks(sends.len() / 5) {
            producer.write(some).await.unwrap();
            for _send in 0..SENDS / 5 {
                ok(producer.read().await.unwrap());
            }
        }
    });
    assert!(world.simulation.hits("connection paused for its handlers") > 0);
    for lmq in lmqs.split(',') {
        let end = world.request(RequestCode::GET_MAX_OFFSET, &[("topic", lmq), ("queueId", "0")], b"");
        assert_eq!(usize::try_from(end.number("offset")), Ok(SENDS));
    }
    assert_peak_below(&world, 512 << 10);
}

#[test]
fn requests_that_wait_slow_their_connections_on_every_core_and_no_others() {
    let world = World::on_cores(2, "", &[]);
    world.adjust_memory(|plan| plan.handlers = 256 << 10);
    ok(world.send("T", 0, b"first"));
    create_group(&world, "other");
    let flood = async {
        // It never responds to the broker.
        let mut peers = vec![Peer::connect(0).await];
        let beat = br#"{"clientID":"c","consumerDataSet":[{"groupName":"g"}]}"#;
        peers[0].call(&request(RequestCode::HEART_BEAT, "", beat)).await;
        for _connection in 0..16 {
            let peer = Peer::connect(0).await;
            let one = request(
                RequestCode::GET_CONSUMER_RUNNING_INFO,
                "consumerGroup=g clientId=c",
                b"",
            );
            peer.write(&one.repeat(300)).await;
            peers.push(peer);
            runtime::sleep(Duration::from_millis(50)).await;
        }
        runtime::sleep(Duration::from_secs(60)).await;
    };
    world.simulation.spawn(world.client, flood);
    world.run_for(3);
    let started = world.simulation.now();
    (0..20).for_each(|offset| drop(ok(world.commit("other", "T", 0, offset % 2))));
    assert!(world.simulation.now() - started < Duration::from_millis(500));
    assert_peak_below(&world, 2 << 20);
}

#[test]
fn admin_requests_that_wait_for_a_stalled_disk_stop_no_listing_from_memory() {
    let world = World::new("flushDiskType=SYNC_FLUSH\n", &[]);
    world.adjust_memory(|plan| plan.handlers = 256 << 10);
    ok(world.send("T", 0, b"first"));
    create_group(&world, "g");
    ok(world.commit("g", "T", 0, 1));
    let stalling = Faults::none().with(FaultKind::DiskStall, MILLION);
    world.simulation.set_faults(world.broker, stalling);
    let _peer = world.simulation.spawn(world.client, async {
        let reset = request(
            RequestCode::INVOKE_BROKER_TO_RESET_OFFSET,
            "topic=T group=g timestamp=0 isForce=true",
            b"",
        );
        let mut peer = Peer::connect(0).await;
        peer.write(&reset.repeat(16)).await;
        let started = runtime::Instant::now();
        peer.read().await;
        assert!(
            started.elapsed() >= Duration::from_secs(1),
            "the resets did not wait for the disk"
        );
        std::future::pending::<()>().await;
    });
    world.simulation.run_for(Duration::from_millis(100));
    let started = world.simulation.now();
    ok(world.request(RequestCode::GET_ALL_TOPIC_CONFIG, &[], b""));
    assert!(world.simulation.now() - started < Duration::from_millis(100));
    world.run_for(120);
}
