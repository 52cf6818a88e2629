//! Registrations and queue locks count in the share `clients`. A client that has too many gets no more, and keeps those that it has.

use super::peers::{Peer, request, run, tiny_world};
use crate::admin::{create_group, ok};
use crate::grpc_client::{Cluster, OK, Proto, TOO_MANY_REQUESTS};
use crate::world::{Response, World, seed};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

fn heartbeat_body(group: &str, topics: usize) -> String {
    let subscriptions = Vec::from_iter((0..topics).map(|topic| format!(r#"{{"topic":"T{topic}","subString":"*"}}"#)));
    let subscriptions = subscriptions.join(",");
    format!(
        r#"{{"clientID":"c","consumerDataSet":[{{"groupName":"{group}","subscriptionDataSet":[{subscriptions}]}}]}}"#
    )
}

fn heartbeat(world: &World, group: &str, topics: usize) -> Response {
    world.request(RequestCode::HEART_BEAT, &[], heartbeat_body(group, topics).as_bytes())
}

/// Returns the number of granted locks, or `None` for a refusal.
fn lock(world: &World, group: &str, queues: std::ops::Range<usize>) -> Option<usize> {
    let queue = |id| format!(r#"{{"topic":"T","brokerName":"broker-a","queueId":{id}}}"#);
    let queues = Vec::from_iter(queues.map(queue)).join(",");
    let body = format!(r#"{{"consumerGroup":"{group}","clientId":"c","mqSet":[{queues}]}}"#);
    let response = world.request(RequestCode::LOCK_BATCH_MQ, &[], body.as_bytes());
    let granted = |response| {
        String::from_utf8_lossy(ok(response).0.body())
            .matches("queueId")
            .count()
    };
    (response.code() != ResponseCode::SYSTEM_BUSY).then(|| granted(response))
}

#[test]
fn a_consumer_with_too_many_subscriptions_stays_a_member_and_does_not_stop_others() {
    let world = tiny_world(seed(), 1);
    let refused = (1..100).find(|tens| heartbeat(&world, "g", 10 * tens).code() == ResponseCode::SYSTEM_BUSY);
    let admitted = 10 * (refused.unwrap() - 1);
    assert!(admitted > 100, "{admitted}");
    // Refused heartbeats also renew the membership.
    for _minute in 0..3 {
        world.run_for(60);
        assert!(heartbeat(&world, "g", 1000).remark().contains("subscriptions"));
    }
    ok(world.request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], b""));
    ok(heartbeat(&world, "g", admitted));
    let joined = run(&world, async {
        let beat = request(
            RequestCode::HEART_BEAT,
            "",
            heartbeat_body("TOOLS_CONSUMER", 2).as_bytes(),
        );
        let mut other = Peer::connect(0).await;
        other.write(&beat).await;
        loop {
            // The broker also notifies the new member.
            match other.read().await.unwrap() {
                response if response.0.is_response() => return response,
                _notice => {}
            }
        }
    });
    ok(joined);
}

#[test]
fn a_group_with_too_many_locks_renews_them_and_does_not_stop_others() {
    let world = tiny_world(seed(), 1);
    ["g", "other"].iter().for_each(|group| create_group(&world, group));
    let refused = (0..100).find(|step| lock(&world, "g", 50 * step..50 * step + 50).is_none());
    let held = 50 * refused.unwrap();
    assert!(held > 500, "{held}");
    assert_eq!(lock(&world, "g", 0..held + 50), Some(held));
    assert_eq!(lock(&world, "other", 0..4), Some(4));
    world.run_for(90);
    assert_eq!(lock(&world, "g", held..held + 50), Some(50));
}

#[test]
fn clients_register_with_a_broker_whose_store_exceeds_the_budget() {
    let world = World::new("", &[]);
    (0..600).for_each(|number| create_group(&world, &format!("g{number}")));
    world.stop();
    world.adjust_memory(super::peers::tiny);
    world.restart();
    ok(heartbeat(&world, "g0", 10));
    let tables = &world.memory().tables.all;
    assert!(tables.used() > tables.limit());
    world.produce("p");
    assert_eq!(lock(&world, "g0", 0..8), Some(8));
}

#[test]
fn a_proxy_without_memory_for_a_client_serves_the_known_ones() {
    let cluster = Cluster::with_proxy_memory(1, "", "{}", 1 << 20);
    let topics = Vec::from_iter((0..1000).map(|number| format!("T{number}")));
    let topics = Vec::from_iter(topics.iter().map(String::as_str));
    let [known, new] = ["known", "new"].map(|id| cluster.client(id, 0));
    let _stream = known.open_push_consumer("g", &topics[..400]);
    assert_eq!(new.open_push_consumer("g", &topics[..400]).code(), TOO_MANY_REQUESTS);
    assert_eq!(known.open_push_consumer("g", &topics[..400]).code(), OK);
    assert_eq!(known.call("Heartbeat", &Proto::new()).code(), OK);
}
