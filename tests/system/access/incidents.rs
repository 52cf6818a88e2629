//! A preview of a reset needs `Get`. Unblocking a queue needs `Update`, and `Sub` because it copies a message.

use super::{admin, as_root, secured_cluster};

#[test]
fn only_a_user_who_may_reset_a_group_and_read_its_topic_can_unblock_it() {
    let servers = secured_cluster();
    let ports = servers.ports;
    as_root(ports, "updateTopic -t orders -r 1 -w 1");
    as_root(ports, "updateSubGroup -g shop");
    for (user, actions) in [
        ("viewer", "Get,Pub,Sub"),
        ("blind", "Get,Update"),
        ("owner", "Get,Update,Sub"),
    ] {
        as_root(ports, &format!("createUser -u {user} -p {user}-secret"));
        as_root(
            ports,
            &format!("createAcl -s User:{user} -r Topic:orders,Group:shop -a {actions} -d Allow"),
        );
    }
    let unblock = "group unblock -g shop -t orders -b broker-a -q 0 -o 0";
    for (user, command, expected) in [
        ("viewer", "sendMessage -t orders -p poison", Ok("SEND_OK")),
        ("owner", "group reset -g shop -t orders -s 1h", Ok("broker-a")),
        (
            "viewer",
            "group reset -g shop -t orders -s -1 --dry-run",
            Ok("be skipped: 1"),
        ),
        ("viewer", unblock, Err("Update")),
        ("blind", unblock, Err("Sub")),
        ("owner", unblock, Ok("to %DLQ%shop")),
        ("owner", unblock, Err("already at offset 1")),
    ] {
        let (is_done, output) = admin(ports, user, command);
        let (Ok(text) | Err(text)) = expected;
        assert!(
            is_done == expected.is_ok() && output.contains(text),
            "{user}: {command}: {output}"
        );
    }
}
