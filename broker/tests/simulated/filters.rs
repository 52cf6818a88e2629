//! SQL92 filters: in the pull request, registered by heartbeat, for held pulls and for retries; and invalid filters.

use crate::world::{Response, World};
use protocol::body::from_slice;
use protocol::body::heartbeat::{CheckClientRequestBody, ConsumerData};
use protocol::body::stats::QueryConsumeQueueResponseBody;
use protocol::body::subscription::{SQL92, SubscriptionData};
use protocol::body::to_java_json;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const ON: &str = "enablePropertyFilter=true\n";

fn subscription(topic: &str, expression: &str, sub_version: i64) -> SubscriptionData {
    SubscriptionData {
        topic: topic.to_owned(),
        sub_string: expression.to_owned(),
        expression_type: SQL92.to_owned(),
        sub_version,
        ..SubscriptionData::default()
    }
}

fn consumer(group: &str, subscriptions: &[SubscriptionData]) -> ConsumerData {
    ConsumerData {
        group_name: group.to_owned(),
        subscription_data_set: subscriptions.to_vec(),
        ..ConsumerData::default()
    }
}

/// Sends one message for each of these amounts.
fn send_amounts(world: &World, topic: &str, amounts: &[&str]) {
    for amount in amounts {
        let sent = world.send_with(topic, 0, &format!("amount\u{1}{amount}\u{2}"), amount.as_bytes());
        assert_eq!(sent.code(), ResponseCode::SUCCESS, "{}", sent.remark());
    }
}

fn bodies(response: &Response) -> Vec<String> {
    Records::new(response.0.body())
        .map(|record| String::from_utf8(record.unwrap().body.to_vec()).unwrap())
        .collect()
}

fn pull_sql(world: &World, expression: &str, offset: i64) -> Response {
    let more = [
        ("sysFlag", "4"),
        ("subscription", expression),
        ("expressionType", SQL92),
    ];
    world.pull_with("g", "T", (0, offset), &more)
}

#[test]
fn a_pull_returns_the_messages_that_match_its_expression() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5", "50", "500", "none"]);
    let found = pull_sql(&world, "amount > 10", 0);
    assert_eq!(
        (found.code(), bodies(&found)),
        (ResponseCode::SUCCESS, vec!["50".to_owned(), "500".to_owned()])
    );
    assert_eq!(found.number("nextBeginOffset"), 4);
    let nothing = pull_sql(&world, "amount > 1000", 0);
    assert_eq!(nothing.code(), ResponseCode::PULL_RETRY_IMMEDIATELY);
    assert_eq!(nothing.number("nextBeginOffset"), 4);

    world.heartbeat(consumer("h", &[subscription("T", "amount BETWEEN 1 AND 60", 1)]));
    let registered = |sub_version| {
        let more = [("sysFlag", "0"), ("expressionType", SQL92), ("subVersion", sub_version)];
        world.pull_with("h", "T", (0, 0), &more)
    };
    assert_eq!(bodies(&registered("1")), ["5", "50"]);
    // Clients do not re-evaluate SQL filters, so an outdated one must not be used.
    assert_eq!(registered("2").code(), ResponseCode::SUBSCRIPTION_NOT_LATEST);
}

#[test]
fn a_held_pull_is_woken_only_by_a_matching_message() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["1"]);
    for (level, amount) in [(1, "5"), (2, "50")] {
        world.send_with(
            "T",
            0,
            &format!("DELAY\u{1}{level}\u{2}amount\u{1}{amount}\u{2}"),
            amount.as_bytes(),
        );
    }
    let more = [
        ("sysFlag", "6"),
        ("subscription", "amount > 10"),
        ("expressionType", SQL92),
        ("suspendTimeoutMillis", "15000"),
    ];
    let found = world.pull_with("g", "T", (0, 1), &more);
    assert_eq!(
        (found.code(), bodies(&found)),
        (ResponseCode::SUCCESS, vec!["50".to_owned()])
    );
    assert_eq!(found.number("nextBeginOffset"), 3);
}

#[test]
fn invalid_expressions_are_refused_with_a_position_and_all_are_refused_when_disabled() {
    let check = |world: &World, expression: &str| {
        let body = CheckClientRequestBody {
            subscription_data: Some(subscription("T", expression, 1)),
            ..CheckClientRequestBody::default()
        };
        let response = world.request(RequestCode::CHECK_CLIENT_CONFIG, &[], &to_java_json(&body));
        (response.code(), response.remark())
    };
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5"]);
    assert_eq!(check(&world, "amount > 1").0, ResponseCode::SUCCESS);
    let wrong = "amount > 1 amount < 5";
    world.heartbeat(consumer("h", &[subscription("T", wrong, 1)]));
    let registered = world.pull_registered("h", "T", 0, 0);
    let pulled = pull_sql(&world, wrong, 0);
    for (code, remark) in [
        check(&world, wrong),
        (registered.code(), registered.remark()),
        (pulled.code(), pulled.remark()),
    ] {
        assert_eq!(code, ResponseCode::SUBSCRIPTION_PARSE_FAILED, "{remark}");
        assert!(remark.contains("character 12: found amount, expected AND"), "{remark}");
    }

    let world = World::new("", &[]);
    send_amounts(&world, "T", &["5"]);
    let (code, remark) = check(&world, wrong);
    let pulled = pull_sql(&world, "amount > 1", 0);
    assert_eq!(
        (code, pulled.code()),
        (ResponseCode::SYSTEM_ERROR, ResponseCode::SYSTEM_ERROR)
    );
    assert!(
        remark.contains("filter message by SQL92: enablePropertyFilter=false"),
        "{remark}"
    );
}

#[test]
fn retries_are_filtered_only_with_filter_support_retry() {
    for (lines, wanted) in [(ON, 2), ("enablePropertyFilter=true\nfilterSupportRetry=true\n", 1)] {
        let world = World::new(lines, &[]);
        let retries = SubscriptionData {
            sub_version: 1,
            ..SubscriptionData::of_tags("%RETRY%g", "*").unwrap()
        };
        world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 1), retries]));
        for amount in ["5", "50"] {
            let properties = format!("RETRY_TOPIC\u{1}T\u{2}amount\u{1}{amount}\u{2}");
            let sent = world.send_with("%RETRY%g", 0, &properties, b"");
            assert_eq!(sent.code(), ResponseCode::SUCCESS, "{}", sent.remark());
        }
        let found = world.pull_registered("g", "%RETRY%g", 0, 0);
        assert_eq!(bodies(&found).len(), wanted, "{lines}");
    }
}

#[test]
fn a_consume_queue_query_evaluates_the_groups_filter() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5", "50"]);
    world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 1)]));
    let show = |group: &str| -> QueryConsumeQueueResponseBody {
        let fields = [
            ("topic", "T"),
            ("queueId", "0"),
            ("index", "0"),
            ("count", "10"),
            ("consumerGroup", group),
        ];
        let response = world.request(RequestCode::QUERY_CONSUME_QUEUE, &fields, b"");
        assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
        from_slice(response.0.body()).unwrap()
    };
    let shown = show("g");
    assert_eq!(shown.subscription_data.unwrap().sub_string, "amount > 10");
    let wanted: Vec<bool> = shown.queue_data.unwrap().iter().map(|entry| entry.eval).collect();
    assert_eq!(wanted, [false, true]);
    let offline = show("nobody");
    assert_eq!(offline.subscription_data, None);
    assert_eq!(offline.filter_data.unwrap(), "nobody@T is not online!");
}

#[test]
fn a_tag_pull_that_overtakes_its_heartbeat_is_not_filtered() {
    let world = World::new("", &[]);
    world.send_tagged("T", 0, "a");
    let tags = SubscriptionData {
        sub_version: 1,
        ..SubscriptionData::of_tags("T", "b").unwrap()
    };
    world.heartbeat(consumer("g", &[tags]));
    assert_eq!(
        world.pull_registered("g", "T", 0, 0).code(),
        ResponseCode::PULL_RETRY_IMMEDIATELY
    );
    let newer = world.pull_with("g", "T", (0, 0), &[("sysFlag", "0"), ("subVersion", "2")]);
    assert_eq!((newer.code(), bodies(&newer).len()), (ResponseCode::SUCCESS, 1));
}

#[test]
fn a_held_pull_is_woken_by_a_subscription_change() {
    let world = World::new(ON, &[]);
    send_amounts(&world, "T", &["5"]);
    world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 1)]));
    let held = world.hold_registered("g", "T", 1);
    // Registering the same expression again is not a change.
    world.heartbeat(consumer("g", &[subscription("T", "amount > 10", 2)]));
    world.run_for(1);
    assert!(held.borrow().is_none());
    world.heartbeat(consumer("g", &[subscription("T", "amount > 1", 3)]));
    world.run_for(1);
    let response = held.borrow_mut().take().unwrap();
    assert_eq!(response.code(), ResponseCode::PULL_NOT_FOUND);
}
