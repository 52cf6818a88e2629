//! Requests that name another broker, as clients send them after two replica groups have swapped addresses.

use crate::world::{Response, World};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

fn send_for(world: &World, name: &str) -> Response {
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h", "n"];
    let fields: Vec<_> = keys
        .into_iter()
        .zip(["p", "T", "TBW102", "4", "0", "0", "1", "0", name])
        .collect();
    world.request(RequestCode::SEND_MESSAGE_V2, &fields, b"body")
}

fn assert_rejected(response: &Response) {
    assert_eq!(response.code(), ResponseCode::SERVICE_NOT_AVAILABLE);
    assert!(
        response.remark().contains("is for broker other"),
        "{}",
        response.remark()
    );
}

#[test]
fn requests_for_another_broker_change_nothing() {
    let world = World::on_cores(2, "", &[]);
    assert_rejected(&send_for(&world, "other"));
    for offset in 0..3 {
        assert_eq!(send_for(&world, "broker-a").number("queueOffset"), offset);
    }
    let commit = |name, offset| {
        let fields = [
            ("consumerGroup", "g"),
            ("topic", "T"),
            ("queueId", "0"),
            ("commitOffset", offset),
            ("bname", name),
        ];
        world.request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields, b"")
    };
    world.pull("g", "T", 0, 0);
    for name in ["broker-a", "", "__syslo__global__"] {
        assert_eq!(commit(name, "1").code(), ResponseCode::SUCCESS);
    }
    assert_rejected(&commit("other", "3"));
    let committing = [("sysFlag", "1"), ("commitOffset", "3"), ("bname", "other")];
    assert_rejected(&world.pull_with("g", "T", (0, 3), &committing));
    assert_eq!(world.committed("g", "T", 0).number("offset"), 1);
    let locks = br#"{"consumerGroup":"g","clientId":"c","mqSet":[{"brokerName":"other","queueId":0,"topic":"T"}]}"#;
    assert_rejected(&world.request(RequestCode::LOCK_BATCH_MQ, &[], locks));
    assert_rejected(&world.request(RequestCode::UNLOCK_BATCH_MQ, &[], locks));
    assert_rejected(&world.request(
        RequestCode::BATCH_ACK_MESSAGE,
        &[],
        br#"{"brokerName":"other","acks":[]}"#,
    ));
}

#[test]
fn a_retried_send_may_name_the_failed_broker_unless_its_route_may_be_stale() {
    let world = World::new("", &[]);
    for name in ["broker-a", "other"] {
        assert_eq!(send_for(&world, name).code(), ResponseCode::SUCCESS);
    }
    world.restart_with("");
    assert_eq!(send_for(&world, "other").code(), ResponseCode::SUCCESS);
    world.restart_with("brokerIP1=10.0.0.9\n");
    assert_rejected(&send_for(&world, "other"));
    world.run_for(300);
    assert_eq!(send_for(&world, "other").code(), ResponseCode::SUCCESS);
}
