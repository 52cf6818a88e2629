//! A lane consumes in place of its base, so opening one needs the permissions of the base's owner.

use super::wire::Speaker;
use super::{admin, as_root, on_this_core, secured_cluster};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const MEMBER: &str = r#"{"clientID":"c","consumerDataSet":[{"groupName":"shop","consumeType":"CONSUME_PASSIVELY",
    "subscriptionDataSet":[{"topic":"orders","subString":"*"}]}]}"#;

#[test]
fn only_the_owner_of_a_group_can_open_or_close_its_lane() {
    let servers = secured_cluster();
    let ports = servers.ports;
    as_root(ports, "updateTopic -t orders -r 1 -w 1");
    for (user, rules) in [
        (
            "canary",
            ["Topic:orders -a All", "Group:gray -a All", "Group:shop -a Get"],
        ),
        (
            "consumer",
            ["Topic:orders -a Sub", "Group:gray -a All", "Group:shop -a Sub"],
        ),
        (
            "editor",
            ["Topic:orders -a Sub", "Group:gray -a All", "Group:shop -a Update"],
        ),
        (
            "blind",
            ["Topic:orders -a Get,Pub", "Group:gray -a All", "Group:shop -a All"],
        ),
        (
            "squatter",
            ["Topic:orders -a All", "Group:gray -a Get", "Group:shop -a All"],
        ),
        (
            "owner",
            [
                "Topic:orders -a Sub,Get",
                "Group:gray -a Create,Get",
                "Group:shop -a Sub,Update",
            ],
        ),
    ] {
        as_root(ports, &format!("createUser -u {user} -p {user}-secret"));
        for rule in rules {
            as_root(ports, &format!("createAcl -s User:{user} -r {rule} -d Allow"));
        }
    }
    on_this_core(async {
        let member = Speaker::new(&ports.broker_address(), Some("consumer"));
        let joined = member.call(RequestCode::HEART_BEAT, &Vec::new(), MEMBER).await;
        assert_eq!(joined.response_code(), ResponseCode::SUCCESS);
        let (open, close) = (
            "lane open -g shop --lane gray -t orders --where env='gray'",
            "lane close --lane gray",
        );
        for (user, command, expected) in [
            ("canary", open, Err("Group:shop")),
            ("consumer", open, Err("Group:shop")),
            ("editor", open, Err("Group:shop")),
            ("blind", open, Err("Topic:orders")),
            ("squatter", open, Err("Group:gray")),
            ("owner", open, Ok("lane gray is open")),
            ("canary", "lane list", Ok("env='gray'")),
            ("canary", close, Err("Group:shop")),
            (
                "canary",
                "lane close --lane gray -g gray",
                Err("belongs to another group"),
            ),
            (
                "canary",
                "updateSubGroup -c DefaultCluster -g gray -s false",
                Err("is a lane"),
            ),
            ("canary", "deleteSubGroup -c DefaultCluster -g gray", Err("lane close")),
            ("squatter", close, Ok("lane gray is closed")),
        ] {
            let (is_done, output) = admin(ports, user, command);
            let (Ok(text) | Err(text)) = expected;
            assert!(
                is_done == expected.is_ok() && output.contains(text),
                "{user}: {command}: {output}"
            );
        }
    });
}
