//! A proxy with tiny shares in front of a real broker.

use crate::grpc_client::{Cluster, Proto, TOO_MANY_REQUESTS};
use protocol::request_code::RequestCode;
use std::time::Duration;

/// Delivers one message to each of the waiting groups. Returns how many receives fetched it before they had the memory.
fn take_turns(groups: usize) -> u64 {
    let cluster = Cluster::with_proxy_memory(2, "", "{}", 4 << 20);
    // The broker's share determines from which backlog it applies an offer.
    cluster.world.adjust_memory(|plan| plan.connections.responses = 8 << 20);
    cluster.world.restart();
    cluster.world.run_for(2);
    let (client, polling) = (cluster.client("consumer", 0), Duration::from_secs(10));
    let start = |number| {
        cluster.set_group(&format!("g{number}"), number % 2 == 0, 0);
        client.start_receive(&format!("g{number}"), "*", 32, polling)
    };
    let calls: Vec<_> = (0..groups).map(start).collect();
    cluster.world.run_for(1);
    cluster.world.send("T", 0, &vec![b'x'; 500_000]);
    for call in calls {
        // With no retries allowed, a release that counted as an attempt would make the message a dead letter.
        let response = client.finish(call);
        assert_eq!(response.messages().len(), 1, "code {}", response.code());
    }
    assert!(cluster.world.simulation.hits("receive waits for memory") > 0);
    cluster.world.simulation.hits("receive returns its messages")
}

#[test]
fn groups_take_turns_for_a_message_that_fits_into_the_proxy_only_once() {
    assert!(take_turns(12) > 0);
}

#[test]
fn most_of_many_groups_leave_the_message_at_the_broker_until_their_turn() {
    let returned = take_turns(32);
    assert!(returned < 16, "{returned}");
}

#[test]
fn without_a_shortage_a_large_message_joins_the_batch_of_small_ones() {
    let cluster = Cluster::new("");
    for size in [1, 100_000, 1] {
        cluster.world.send("T", 0, &vec![b'x'; size]);
    }
    assert_eq!(cluster.client("consumer", 0).receive("g", 32).messages().len(), 3);
}

#[test]
fn pulls_take_turns_for_a_large_message() {
    let cluster = Cluster::with_proxy_memory(1, "", "{}", 4 << 20);
    cluster.world.send("T", 0, &vec![b'x'; 500_000]);
    let (client, broker) = (cluster.client("consumer", 0), Proto::new().with(1, "broker-a"));
    let pull = Proto::new()
        .with(1, Proto::resource("g"))
        .with(2, Proto::new().with(1, Proto::resource("T")).with(4, broker))
        .with_number(4, 8)
        .with(6, Proto::new().with_number(1, 10));
    let calls: Vec<_> = (0..12).map(|_pull| client.start("PullMessage", &pull)).collect();
    for call in calls {
        assert_eq!(client.finish(call).messages().len(), 1);
    }
}

#[test]
fn a_pull_or_pop_reports_a_message_above_the_offer_without_taking_it() {
    let world = Cluster::new("").world;
    world.send("T", 0, &[0; 5000]);
    let fields = [
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("queueId", "0"),
        ("maxMsgNums", "32"),
        ("queueOffset", "0"),
        ("sysFlag", "4"),
        ("subscription", "*"),
        ("commitOffset", "0"),
        ("suspendTimeoutMillis", "0"),
        ("subVersion", "0"),
        ("invisibleTime", "60000"),
        ("pollTime", "0"),
        ("bornTime", "0"),
        ("initMode", "0"),
        ("strictOffer", "true"),
    ];
    for code in [RequestCode::PULL_MESSAGE, RequestCode::POP_MESSAGE] {
        let offer = |bytes: usize| {
            world.request(
                code,
                &[&fields[..], &[("offeredBytes", &*bytes.to_string())]].concat(),
                b"",
            )
        };
        let needed: usize = offer(100).0.ext().number("neededBytes").unwrap();
        assert!(offer(needed - 1).0.body().is_empty());
        assert_eq!(offer(needed).0.body().len(), needed);
    }
}

#[test]
fn a_push_consumer_that_never_acknowledges_does_not_stop_the_renewals_of_another() {
    let cluster = Cluster::with_proxy_memory(1, "", "{}", 1 << 20);
    let [careless, careful] = ["careless", "careful"].map(|id| cluster.client(id, 0));
    let _streams = [&careless, &careful].map(|client| client.open_push_consumer("g", &["T"]));
    for _message in 0..300 {
        cluster.world.send("T", 0, b"x");
    }
    let calls: Vec<_> = (0..8).map(|_receive| careless.receive("g", 32)).collect();
    assert_eq!(calls[7].code(), TOO_MANY_REQUESTS);
    assert_eq!(careful.receive("g", 4).messages().len(), 4);
    calls[..2].iter().for_each(|call| careless.acknowledge("g", call));
    assert_eq!(careless.receive("g", 32).messages().len(), 32);
}
