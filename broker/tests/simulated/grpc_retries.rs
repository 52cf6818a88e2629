//! A group's retry policy with gRPC clients, each of which reads it differently.

use crate::admin::ok;
use crate::grpc_client::{Call, Client, Cluster, OK, Proto};
use protocol::request_code::RequestCode;
use std::time::Duration;

const JAVA: (&str, &str) = ("JAVA", "5.2.2");
const PYTHON: (&str, &str) = ("PYTHON", "5.1.2");
const CPP: (&str, &str) = ("CPP", "5.1.1");
const OLD_NODE: (&str, &str) = ("HTTP", "1.0.8");
const DOUBLING: &str = r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":500,"max":3000,"multiplier":2}}"#;
const ILLEGAL_INVISIBLE_TIME: u64 = 40_011;
const DAY_S: u64 = 86_400;

fn list(delays_ms: &str) -> String {
    format!(r#"{{"type":"CUSTOMIZED","customizedRetryPolicy":{{"next":[{delays_ms}]}}}}"#)
}

/// A cluster with the group `g` and one message.
fn with_policy(policy: &str, retries: i32, enforce: bool) -> Cluster {
    let cluster = Cluster::new("");
    let body = format!(
        r#"{{"groupName":"g","retryMaxTimes":{retries},"groupRetryPolicy":{policy},
            "attributes":{{"+retry.enforce":"{enforce}"}}}}"#
    );
    let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    ok(cluster.world.request(code, &[], body.as_bytes()));
    ok(cluster.world.send("T", 0, b"poison"));
    cluster
}

fn consumer<'a>(cluster: &'a Cluster, library: (&'static str, &'static str)) -> (Client<'a>, Call) {
    let mut client = cluster.client("c", 0);
    client.library = library;
    let stream = client.open_push_consumer("g", &["T"]);
    (client, stream)
}

fn policy_in(stream: &Call) -> Proto {
    stream.responses.borrow()[0].get(&[2, 3]).unwrap()
}

fn listed_ms(stream: &Call) -> Vec<u64> {
    let delays = policy_in(stream).get(&[3]).expect("a list").all(1);
    let millis = |span: Proto| span.number(&[1]) * 1000 + span.number(&[2]) / 1_000_000;
    delays.into_iter().map(millis).collect()
}

fn change(received: &Call, seconds: u64) -> Proto {
    Proto::new()
        .with(1, Proto::resource("g"))
        .with(2, Proto::resource("T"))
        .with(3, received.messages()[0].text(&[3, 12]))
        .with(4, Proto::new().with_number(1, seconds))
}

/// Sends the request, and returns the invisible time of the new receipt handle, or else the status code.
fn invisible_ms(client: &Client<'_>, request: &Proto) -> Result<u64, u64> {
    let call = client.call("ChangeInvisibleDuration", request);
    if call.code() != OK {
        return Err(call.code());
    }
    let handle = call.responses.borrow()[0].text(&[2]);
    Ok(handle.split(' ').nth(2).unwrap().parse().unwrap())
}

#[test]
fn an_exponential_policy_is_sent_as_a_list() {
    for (library, expected) in [
        (JAVA, [500, 1000, 2000, 3000]),
        (CPP, [500, 1000, 2000, 3000]),
        (("HTTP", "1.1.0"), [500, 1000, 2000, 3000]),
        (PYTHON, [1000, 1000, 2000, 3000]),
    ] {
        let cluster = with_policy(DOUBLING, 5, false);
        let (_client, stream) = consumer(&cluster, library);
        assert_eq!(listed_ms(&stream), expected, "{library:?}");
        assert_eq!(policy_in(&stream).number(&[1]), 6, "the attempts");
    }
}

#[test]
fn an_old_node_client_gets_a_formula_in_milliseconds() {
    for (policy, expected) in [
        (DOUBLING.to_owned(), (500, 3000, 2.0)),
        (list("1000,2000,9000,9000"), (1000, 9000, 3.0)),
        (list("4000"), (4000, 4000, 1.0)),
    ] {
        let cluster = with_policy(&policy, 5, false);
        let (_client, stream) = consumer(&cluster, OLD_NODE);
        let formula = policy_in(&stream).get(&[2]).expect("a formula");
        let multiplier = f32::from_le_bytes(formula.get(&[3]).unwrap().0.try_into().unwrap());
        assert_eq!((formula.number(&[1, 1]), formula.number(&[2, 1]), multiplier), expected);
    }
}

#[test]
fn the_proxy_applies_a_delay_that_is_enforced_or_that_the_client_misreads() {
    let of_group = [1500, 2500, 2500];
    for (library, enforce, expected) in [
        (JAVA, false, [1000; 3]),
        (JAVA, true, of_group),
        (PYTHON, false, of_group),
        (CPP, false, of_group),
        (OLD_NODE, false, of_group),
    ] {
        let cluster = with_policy(&list("1500,2500"), 5, enforce);
        let (client, _stream) = consumer(&cluster, library);
        for delay_ms in expected {
            let request = change(&client.receive("g", 1), 1);
            assert_eq!(invisible_ms(&client, &request), Ok(delay_ms), "{library:?}");
        }
        let suspension = change(&client.receive("g", 1), 7).with_number(7, 1);
        assert_eq!(invisible_ms(&client, &suspension), Ok(7000));
    }
}

#[test]
fn a_restarted_proxy_enforces_at_least_the_shortest_delay() {
    let cluster = with_policy(&list("30000,60000"), 5, true);
    let received = cluster.client("c", 0).receive("g", 1);
    cluster.restart_proxy(0);
    let (client, _stream) = consumer(&cluster, JAVA);
    assert_eq!(invisible_ms(&client, &change(&received, 0)), Ok(30_000));
}

#[test]
fn a_push_consumers_delay_may_exceed_the_limit_of_the_proxy() {
    for restarts in [false, true] {
        let cluster = with_policy(&list("86400000"), 5, false);
        let (client, _stream) = consumer(&cluster, JAVA);
        let received = client.receive("g", 1);
        if restarts {
            cluster.restart_proxy(0);
        }
        assert_eq!(invisible_ms(&client, &change(&received, DAY_S)), Ok(DAY_S * 1000));
    }
}

#[test]
fn any_numbers_in_a_policy_give_delays_that_work() {
    let cluster = with_policy(&list("-5,9223372036854775807"), -1, false);
    let (client, stream) = consumer(&cluster, JAVA);
    assert_eq!(listed_ms(&stream), [0, 30 * DAY_S * 1000]);
    // The client may still have the policy from an older proxy.
    let request = change(&client.receive("g", 1), 100 * DAY_S);
    assert_eq!(invisible_ms(&client, &request), Ok(30 * DAY_S * 1000));
}

#[test]
fn a_simple_consumer_keeps_its_own_time_and_its_limit() {
    let cluster = with_policy(&list("30000"), 5, true);
    let mut client = cluster.client("c", 0);
    client.library = PYTHON;
    let receive = Proto::new()
        .with(1, Proto::resource("g"))
        .with(2, Proto::new().with(1, Proto::resource("T")))
        .with(3, Proto::new().with_number(1, 1).with(2, "*"))
        .with_number(4, 1)
        .with(5, Proto::new().with_number(1, 60))
        .with(7, Proto::new().with_number(1, 5));
    let received = client.call("ReceiveMessage", &receive);
    let too_long = invisible_ms(&client, &change(&received, DAY_S));
    assert_eq!(too_long, Err(ILLEGAL_INVISIBLE_TIME));
    assert_eq!(invisible_ms(&client, &change(&received, 2)), Ok(2000));
    cluster.world.simulation.run_for(Duration::from_secs(3));
    assert_eq!(client.call("ReceiveMessage", &receive).bodies(), ["poison"]);
}
