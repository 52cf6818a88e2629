//! A message's story needs `Sub` on its topic, and lists only the groups that the user may see.

use super::wire::Speaker;
use super::{admin, as_root, on_this_core, secured_cluster};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

#[test]
fn a_story_needs_the_topic_and_omits_the_groups_of_others() {
    let servers = secured_cluster();
    let ports = servers.ports;
    for topic in ["orders", "payroll"] {
        as_root(ports, &format!("updateTopic -t {topic} -r 1 -w 1"));
    }
    for user in ["clerk", "viewer"] {
        as_root(ports, &format!("createUser -u {user} -p {user}-secret"));
    }
    as_root(
        ports,
        "createAcl -s User:clerk -r Topic:orders,Group:billing -a Pub,Sub -d Allow",
    );
    as_root(
        ports,
        "createAcl -s User:viewer -r Topic:orders,Group:billing -a Get -d Allow",
    );
    let run = |user: &str, command: &str| {
        let (is_done, output) = admin(ports, user, command);
        assert!(is_done, "{user}: {command}: {output}");
        output
    };
    let [order, salary] = ["orders", "payroll"].map(|topic| {
        let sent = run("root", &format!("sendMessage -t {topic} -p body -o json"));
        let sent: serde_json::Value = serde_json::from_str(&sent).unwrap();
        sent["offsetMessageId"].as_str().unwrap().to_owned()
    });
    on_this_core(async {
        let root = Speaker::new(&ports.broker_address(), Some("root"));
        for (group, offset) in [("billing", "1"), ("audit", "0")] {
            as_root(ports, &format!("updateSubGroup -g {group}"));
            if offset == "1" {
                let pull = "topic=orders queueId=0 queueOffset=0 maxMsgNums=1 sysFlag=4 subscription=* commitOffset=0 \
                            suspendTimeoutMillis=0 subVersion=0 consumerGroup=billing";
                let fields = pull.split(' ').filter_map(|field| field.split_once('='));
                let fields = Vec::from_iter(fields.map(|(name, value)| (name.to_owned(), value.to_owned())));
                let response = root.call(RequestCode::PULL_MESSAGE, &fields, "").await;
                assert_eq!(response.response_code(), ResponseCode::SUCCESS);
            }
            let fields = [
                ("topic", "orders"),
                ("consumerGroup", group),
                ("queueId", "0"),
                ("commitOffset", offset),
            ];
            let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
            let response = root.call(RequestCode::UPDATE_CONSUMER_OFFSET, &fields, "").await;
            assert_eq!(response.response_code(), ResponseCode::SUCCESS);
        }
    });
    let story = format!("message story -t orders -i {order}");
    let all = run("root", &story);
    assert!(
        all.contains("audit    waiting") && all.contains("billing  consumed"),
        "{all}"
    );
    let own = run("clerk", &story);
    assert!(own.contains("billing  consumed") && !own.contains("audit"), "{own}");
    // A hidden group must look like one that does not exist.
    let [hidden, missing] = ["audit", "nosuch"].map(|group| {
        let (is_done, output) = admin(ports, "clerk", &format!("{story} -g {group}"));
        assert!(!is_done, "{output}");
        output.replace(group, "NAME")
    });
    assert_eq!(hidden, missing);
    assert!(hidden.contains("group NAME does not exist"), "{hidden}");
    for (user, command, expected) in [
        ("viewer", story, "it needs Sub"),
        ("clerk", format!("message story -t payroll -i {salary}"), "permission"),
        (
            "clerk",
            format!("message story -t orders -i {salary}"),
            "has no message",
        ),
    ] {
        let (is_done, output) = admin(ports, user, &command);
        assert!(!is_done && output.contains(expected), "{user}: {command}: {output}");
    }
    let query = format!("queryMsgById -t orders -i {order} -o json");
    for (user, verdict) in [("root", Some("CONSUMED")), ("viewer", None)] {
        let found: serde_json::Value = serde_json::from_str(&run(user, &query)).unwrap();
        let billing = found["tracks"].as_array().unwrap().last().unwrap();
        assert_eq!(
            (billing["trackType"].as_str(), billing["verdict"].as_str()),
            (Some("NOT_ONLINE"), verdict)
        );
    }
}
