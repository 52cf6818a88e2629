//! A group with `retry.enforce=true` decides the retry limit and the delays of its remoting clients.

use super::send_backs::{json_request, replace, send_frame};
use crate::admin::{max_offset, ok};
use crate::world::{ADDRESS, Response, World};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use protocol::version::Version;
use std::time::Duration;

const RETRIES: &str = "%RETRY%g";
const CUSTOM: &str = r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1500,7300]}}"#;

fn set_group(world: &World, enforce: bool, limit: i32, policy: &str) -> Response {
    let body = format!(
        r#"{{"groupName":"g","retryMaxTimes":{limit},"groupRetryPolicy":{policy},
            "attributes":{{"+retry.enforce":"{enforce}"}}}}"#
    );
    world.request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], body.as_bytes())
}

/// Sends back the last message of a topic, as a client that wants `level` and one retry.
fn send_back(world: &World, topic: &str, level: &str) {
    let pulled = ok(world.pull("g", topic, 0, max_offset(world, topic, 0) - 1));
    let record = Records::new(pulled.0.body()).next().unwrap().unwrap();
    let offset = record.physical_offset.to_wire().to_string();
    let fields = [
        ("group", "g"),
        ("offset", &offset),
        ("delayLevel", level),
        ("maxReconsumeTimes", "1"),
    ];
    ok(world.request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields, b""));
}

#[track_caller]
fn assert_retry_after(world: &World, delay_ms: u64) {
    let before = max_offset(world, RETRIES, 0);
    world.simulation.run_for(Duration::from_millis(delay_ms - 200));
    assert_eq!(max_offset(world, RETRIES, 0), before, "the retry is early");
    world.simulation.run_for(Duration::from_millis(400));
    assert_eq!(max_offset(world, RETRIES, 0), before + 1, "the retry is late");
}

#[test]
fn the_limit_and_the_delays_of_the_group_replace_those_of_the_client() {
    let exponential = r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":700,"max":5000,"multiplier":3}}"#;
    for (policy, delays_ms) in [
        (CUSTOM, [1500, 7300, 7300]),
        (exponential, [700, 2100, 5000]),
        ("{}", [1000, 5000, 10_000]),
    ] {
        let world = World::on_cores(2, "shards=4\ntimerStopEnqueue=true\n", &[]);
        ok(set_group(&world, true, 3, policy));
        ok(world.send("T", 0, b"poison"));
        for (topic, delay_ms) in ["T", RETRIES, RETRIES].into_iter().zip(delays_ms) {
            send_back(&world, topic, "9");
            assert_retry_after(&world, delay_ms);
        }
        assert_eq!(max_offset(&world, "%DLQ%g", 0), 0);
        send_back(&world, RETRIES, "9");
        assert_eq!(max_offset(&world, "%DLQ%g", 0), 1);
    }
}

#[test]
fn without_the_attribute_the_client_decides() {
    let world = World::new("", &[]);
    ok(set_group(&world, false, 3, CUSTOM));
    ok(world.send("T", 0, b"poison"));
    send_back(&world, "T", "0");
    assert_retry_after(&world, 10_000);
    send_back(&world, RETRIES, "0");
    assert_eq!(max_offset(&world, "%DLQ%g", 0), 1);
}

#[test]
fn a_client_can_still_request_a_dead_letter_and_its_own_copy_follows_the_group() {
    let world = World::new("", &[]);
    ok(set_group(&world, true, 3, CUSTOM));
    ok(world.send("T", 0, b"poison"));
    send_back(&world, "T", "-1");
    assert_eq!(max_offset(&world, "%DLQ%g", 0), 1);
    ok(world.send_delayed(RETRIES, 0, 9));
    assert_retry_after(&world, 1500);
}

#[test]
fn the_policy_and_a_pending_retry_survive_a_kill() {
    let world = World::new("flushDiskType=SYNC_FLUSH\n", &[]);
    ok(set_group(&world, true, 3, CUSTOM));
    ok(world.send("T", 0, b"poison"));
    send_back(&world, "T", "9");
    world.simulation.kill(world.broker);
    world.restart();
    world.await_that("the retry is due", |world| max_offset(world, RETRIES, 0) == 1);
    send_back(&world, RETRIES, "9");
    assert_retry_after(&world, 7300);
}

#[test]
fn an_invalid_policy_is_refused_only_if_it_is_enforced() {
    let world = World::new("", &[]);
    for (limit, policy, problem) in [
        (-1, "{}", "retryMaxTimes is -1"),
        (3, r#"{"type":"LINEAR"}"#, r#"the type "LINEAR""#),
        (3, r#"{"exponentialRetryPolicy":{}}"#, "set the type EXPONENTIAL"),
        (3, r#"{"type":"EXPONENTIAL"}"#, "lacks exponentialRetryPolicy"),
        (
            3,
            r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"multiplier":0}}"#,
            "multiplier is 0",
        ),
        (3, r#"{"customizedRetryPolicy":{"next":[1000,-5]}}"#, "the delay -5"),
        (3, r#"{"customizedRetryPolicy":{"next":[]}}"#, "no delays"),
    ] {
        let refused = set_group(&world, true, limit, policy);
        assert_eq!(refused.code(), ResponseCode::INVALID_PARAMETER);
        assert!(refused.remark().contains(problem), "{}", refused.remark());
        ok(set_group(&world, false, limit, policy));
    }
}

fn as_ali_ons(world: &World, code: RequestCode, fields: &[(&str, &str)]) {
    let mut frame = json_request(code, fields);
    replace(
        &mut frame,
        &format!("\"version\":{}", Version::CURRENT.0),
        "\"version\":121",
    );
    let code = send_frame((&world.simulation, world.client), ADDRESS, frame);
    assert_eq!(code, Some(ResponseCode::SUCCESS));
}

#[test]
fn a_client_that_discards_further_retries_gets_the_lower_limit() {
    for (of_group, of_client) in [(5, "1"), (1, "5")] {
        let world = World::new("", &[]);
        ok(set_group(&world, true, of_group, CUSTOM));
        ok(world.send("T", 0, b"poison"));
        for (topic, dead_letters) in [("T", 0), (RETRIES, 1)] {
            let pulled = ok(world.pull("g", topic, 0, 0));
            let record = Records::new(pulled.0.body()).next().unwrap().unwrap();
            let offset = record.physical_offset.to_wire().to_string();
            let fields = [
                ("group", "g"),
                ("offset", &offset),
                ("delayLevel", "0"),
                ("maxReconsumeTimes", of_client),
            ];
            as_ali_ons(&world, RequestCode::CONSUMER_SEND_MSG_BACK, &fields);
            assert_eq!(max_offset(&world, "%DLQ%g", 0), dead_letters);
        }
    }
}

#[test]
fn a_copy_that_its_client_would_discard_is_a_dead_letter() {
    for enforce in [false, true] {
        let world = World::new("", &[]);
        ok(set_group(&world, enforce, 16, CUSTOM));
        ok(world.send("T", 0, b"poison"));
        send_back(&world, "T", "1");
        // The client's limit is 2.
        for (retries, dead_letters) in [("2", 0), ("3", 1)] {
            let fields = [
                ("producerGroup", "p"),
                ("topic", RETRIES),
                ("defaultTopic", "TBW102"),
                ("defaultTopicQueueNums", "4"),
                ("queueId", "0"),
                ("sysFlag", "0"),
                ("bornTimestamp", "1"),
                ("flag", "0"),
                ("reconsumeTimes", retries),
                ("maxReconsumeTimes", "3"),
            ];
            as_ali_ons(&world, RequestCode::SEND_MESSAGE, &fields);
            assert_eq!(max_offset(&world, "%DLQ%g", 0), dead_letters);
        }
    }
}
