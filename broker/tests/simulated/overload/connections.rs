//! A full share of the connections' memory slows or refuses the clients that fill it, and no others.

use super::peers::{LARGE, Peer, assert_no_share_exceeded, pop, pull, request, run, send, tiny_world};
use crate::topic_types::create_topic;
use crate::world::{World, seed};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::sync::join_all;
use runtime::{Instant, sleep};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Queue 0 has large messages, and queue 1 small ones.
fn with_backlog() -> World {
    let world = tiny_world(seed(), 2);
    for _message in 0..8 {
        world.send_with("T", 0, "KEYS\u{1}k\u{2}", &vec![b'x'; LARGE]);
        world.send("T", 1, &[b'x'; 1000]);
    }
    world
}

async fn freeze(count: usize) -> Vec<Peer> {
    let peers = join_all((0..count).map(|_peer| Peer::connect(0))).await;
    for peer in &peers {
        peer.write(&pull(0, 0).repeat(4)).await.unwrap();
    }
    sleep(SECOND).await;
    peers
}

#[test]
fn frozen_consumers_delay_no_small_message_and_make_room_for_large_ones() {
    let world = with_backlog();
    run(&world, async {
        let (mut frozen, mut healthy) = (freeze(6).await, Peer::connect(0).await);
        let began = Instant::now();
        healthy.write(&pull(0, 0)).await.unwrap();
        for request in [pull(1, 0), send(1, LARGE)] {
            let response = healthy.call(&request).await.unwrap();
            assert!(response.code() == ResponseCode::SUCCESS && response.0.body().len() < LARGE);
        }
        assert!(began.elapsed() < SECOND);
        assert!(healthy.read().await.unwrap().0.body().len() > LARGE);
        let responses = join_all(frozen.iter_mut().map(Peer::read)).await;
        assert!(responses.iter().any(Option::is_none));
    });
    assert_no_share_exceeded(&world);
}

#[test]
fn a_frozen_consumer_stays_connected_while_no_other_needs_its_memory() {
    run(&with_backlog(), async {
        let mut frozen = freeze(1).await.remove(0);
        sleep(60 * SECOND).await;
        let mut codes = Vec::new();
        for _pull in 0..4 {
            codes.push(frozen.read().await.unwrap().code());
        }
        codes.dedup();
        assert_eq!(codes, [ResponseCode::SUCCESS, ResponseCode::PULL_RETRY_IMMEDIATELY]);
    });
}

#[test]
fn responses_shrink_and_are_then_refused_without_a_change_of_state() {
    let world = with_backlog();
    let share = &world.memory().connections.responses;
    let mut taken = share.try_reserve(share.limit() / 8 * 7).unwrap();
    assert_eq!(world.pull("g", "T", 1, 0).number("nextBeginOffset"), 1);
    taken.set(share.limit());
    let refused = world.pull("g", "T", 1, 0);
    assert_eq!(
        (refused.code(), refused.number("nextBeginOffset")),
        (ResponseCode::PULL_RETRY_IMMEDIATELY, 0)
    );
    assert_eq!(crate::pop::pop(&world, &[]).0.code(), ResponseCode::POLLING_FULL);
    run(&world, async {
        for (code, fields) in [
            (
                RequestCode::PEEK_MESSAGE,
                "consumerGroup=g topic=T queueId=0 maxMsgNums=1",
            ),
            (
                RequestCode::QUERY_MESSAGE,
                "topic=T key=k maxNum=1 beginTimestamp=0 endTimestamp=9000000000000",
            ),
        ] {
            let response = Peer::connect(0).await.call(&request(code, fields, b"")).await.unwrap();
            assert_eq!(response.code(), ResponseCode::SYSTEM_BUSY, "{}", response.remark());
        }
    });
    drop(taken);
    let popped = crate::pop::pop(&world, &[("queueId", "1")]).1;
    assert!(popped.len() == 8 && popped.iter().all(|message| message.reconsume_times == 0));
}

#[test]
fn a_pop_that_has_used_up_its_memory_reads_no_further_queue() {
    for cores in [1, 2] {
        let world = tiny_world(seed(), cores);
        for queue in (0..4).cycle().take(32) {
            world.send("T", queue, &[b'x'; 1000]);
        }
        // A group's first pop visits every queue.
        assert_eq!(crate::pop::pop(&world, &[("maxMsgNums", "1")]).1.len(), 1);
        let share = &world.memory().connections.responses;
        let _taken = share.try_reserve(share.limit() / 8 * 7).unwrap();
        let shrunk_reads = || world.simulation.report().marks.get("read shrunk for memory").copied();
        let [of_one, of_all] = ["1", "-1"].map(|queue| {
            let before = shrunk_reads().unwrap_or(0);
            let (response, popped) = crate::pop::pop(&world, &[("queueId", queue)]);
            assert!(popped.len() == 1 && response.number("restNum") > 0);
            shrunk_reads().unwrap() - before
        });
        assert!(of_all < 2 * of_one, "{of_all} for four queues, {of_one} for one");
    }
}

#[test]
fn a_pop_does_not_pass_over_a_message_that_exceeds_the_limit_of_its_connection() {
    let world = tiny_world(seed(), 2);
    let size = 2 * LARGE;
    world.send("T", 0, &vec![b'x'; size]);
    assert!(size > world.memory().connections.responses.size() / 4);
    for queue in (1..4).cycle().take(600) {
        world.send("T", queue, b"small");
    }
    for earlier_deliveries in [0, 1] {
        let pops = (0..280).flat_map(|_pop| crate::pop::pop(&world, &[("maxMsgNums", "1")]).1);
        let mut large = pops.filter(|message| message.body.len() == size);
        assert_eq!(large.next().map(|one| one.reconsume_times), Some(earlier_deliveries));
        world.simulation.run_for(61 * SECOND);
    }
}

#[test]
fn a_pop_takes_its_turn_for_a_large_message_although_other_queues_have_small_ones() {
    let world = tiny_world(seed(), 2);
    for _message in 0..8 {
        world.send("T", 0, &vec![b'x'; LARGE]);
    }
    for queue in (1..4).cycle().take(900) {
        world.send("T", queue, b"small");
    }
    run(&world, async {
        for _reader in 0..12 {
            runtime::spawn(async {
                let mut slow = Peer::connect(10).await;
                while slow.call(&pull(0, 0)).await.is_some() {}
            });
        }
        sleep(SECOND).await;
    });
    let pops = (0..800).map(|_pop| crate::pop::pop(&world, &[("maxMsgNums", "1")]).1);
    let mut sizes = pops.map(|popped| popped.first().map(|message| message.body.len()));
    assert_eq!(sizes.find(|size| *size != Some(5)), Some(Some(LARGE)));
}

#[test]
fn every_pop_of_a_priority_topic_waits_for_the_memory_of_a_large_message() {
    let world = tiny_world(seed(), 2);
    create_topic(&world, "T", "4", "+message.type=PRIORITY");
    for _message in 0..8 {
        world.send_with("T", 0, "_SYS_MSG_PRIORITY_\u{1}3\u{2}", &vec![b'x'; LARGE]);
        world.send_with("T", 0, "_SYS_MSG_PRIORITY_\u{1}0\u{2}", b"small");
    }
    let share = &world.memory().connections.responses;
    for _pop in 0..8 {
        let taken = share.try_reserve(share.limit() / 8 * 7).unwrap();
        world.simulation.spawn(world.client, async move {
            sleep(SECOND / 2).await;
            drop(taken);
        });
        assert_eq!(crate::pop::pop(&world, &[("maxMsgNums", "1")]).1[0].body.len(), LARGE);
    }
}

#[test]
fn a_pop_returns_small_messages_if_the_memory_for_a_large_one_does_not_come() {
    let world = with_backlog();
    for _message in 0..200 {
        world.send("T", 1, &[b'x'; 1000]);
    }
    let share = &world.memory().connections.responses;
    let _taken = share.try_reserve(share.limit() / 8 * 7).unwrap();
    for _pop in 0..200 {
        assert_eq!(crate::pop::pop(&world, &[]).1[0].body.len(), 1000);
    }
    assert!(world.simulation.report().marks.contains_key("read waits for memory"));
}

#[test]
fn one_large_message_reaches_many_groups_over_one_connection() {
    let world = tiny_world(seed(), 2);
    world.send("T", 0, b"first");
    run(&world, async {
        let mut proxy = Peer::connect(0).await;
        for group in 0..40 {
            proxy.call(&pop(&format!("g{group}"), false)).await.unwrap();
            proxy.write(&pop(&format!("g{group}"), false)).await.unwrap();
        }
        Peer::connect(0).await.call(&send(0, LARGE)).await.unwrap();
        for _group in 0..40 {
            assert!(proxy.read().await.unwrap().0.body().len() > LARGE);
        }
    });
    assert_no_share_exceeded(&world);
}

#[test]
fn slow_uploads_finish_or_are_refused_and_do_not_delay_a_fast_one() {
    let world = with_backlog();
    let codes = run(&world, async {
        let uploads = runtime::spawn(join_all((0..30).map(async |_producer| {
            let mut peer = Peer::connect(1000).await;
            let code = peer.call(&send(2, LARGE)).await.unwrap().code();
            assert_eq!(peer.call(&send(3, 1)).await.unwrap().code(), ResponseCode::SUCCESS);
            code
        })));
        let mut fast = Peer::connect(0).await;
        for _send in 0..10 {
            sleep(SECOND).await;
            let began = Instant::now();
            assert_eq!(fast.call(&send(3, LARGE)).await.unwrap().code(), ResponseCode::SUCCESS);
            assert!(began.elapsed() < SECOND);
        }
        uploads.await.unwrap()
    });
    let count = |code| codes.iter().filter(|other| **other == code).count();
    let (stored, refused) = (count(ResponseCode::SUCCESS), count(ResponseCode::SYSTEM_BUSY));
    assert!(stored > 15 && refused > 0 && stored + refused == 30, "{codes:?}");
    assert_eq!(
        usize::try_from(world.pull("g", "T", 2, 0).number("maxOffset")),
        Ok(stored)
    );
    assert_no_share_exceeded(&world);
}

#[test]
fn the_held_pulls_of_one_connection_leave_room_for_its_reads_and_for_other_connections() {
    let world = with_backlog();
    run(&world, async {
        let mut greedy = Peer::connect(0).await;
        greedy.write(&pull(1, 8).repeat(1000)).await.unwrap();
        assert_eq!(greedy.read().await.unwrap().code(), ResponseCode::SYSTEM_BUSY);
        sleep(SECOND).await;
        greedy.write(&pull(0, 0)).await.unwrap();
        while greedy.read().await.unwrap().code() != ResponseCode::SUCCESS {}
        let held = Peer::connect(0).await.call(&pull(1, 8)).await.unwrap();
        assert_eq!(held.code(), ResponseCode::PULL_NOT_FOUND);
    });
    assert_no_share_exceeded(&world);
}

#[test]
fn a_full_mailbox_pauses_a_producer_and_refuses_no_send() {
    let world = with_backlog();
    let queued = &world.memory().queued;
    let _taken = queued.try_reserve(queued.limit()).unwrap();
    run(&world, async {
        let mut producer = Peer::connect(0).await;
        producer
            .write(&[0, 1, 2, 3].map(|queue| send(queue, 10_000)).concat().repeat(10))
            .await
            .unwrap();
        for _send in 0..40 {
            assert_eq!(producer.read().await.unwrap().code(), ResponseCode::SUCCESS);
        }
    });
    assert!(world.simulation.hits("connection paused for a mailbox") > 0);
}

#[test]
fn incomplete_small_requests_are_limited_too() {
    let world = with_backlog();
    run(&world, async {
        let mut stalled = Vec::new();
        for _producer in 0..100 {
            let peer = Peer::connect(0).await;
            peer.write(&send(2, 30_000)[..20_000]).await.unwrap();
            stalled.push(peer);
        }
        assert_eq!(stalled[99].read().await.unwrap().code(), ResponseCode::SYSTEM_BUSY);
        let mut healthy = Peer::connect(0).await;
        for size in [1, 4000, 30_000, LARGE] {
            assert_eq!(
                healthy.call(&send(3, size)).await.unwrap().code(),
                ResponseCode::SUCCESS
            );
        }
    });
    assert_no_share_exceeded(&world);
}

#[test]
fn the_check_of_a_large_half_message_waits_for_memory() {
    let world = tiny_world(seed(), 1);
    world.produce("p");
    let share = &world.memory().connections.responses;
    let taken = share.try_reserve(share.limit());
    world.send_with("T", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}", &vec![b'x'; LARGE]);
    world.run_for(20);
    assert_eq!(world.checks().len(), 0);
    drop(taken);
    world.run_for(1);
    assert_eq!((world.checks().len(), share.used()), (1, 0));
}
