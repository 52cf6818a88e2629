//! The exit code and the messages of a command match its effect.

use super::Servers;

impl Servers {
    #[track_caller]
    fn fails(&self, line: &str, cause: &str) {
        let reply = self.mqadmin(line);
        assert!(!reply.is_ok && reply.notes.contains(cause), "{line}: {reply:?}");
    }
}

#[test]
fn a_copy_of_offsets_needs_a_source_and_replaces_a_pending_reset() {
    let servers = Servers::start();
    let progress = || servers.must("consumerProgress -g audit -t shop");
    servers.must("skipAccumulatedMessage -g audit -t shop");
    servers.fails("cloneGroupOffset -s typo -d audit -t shop", "typo has no offsets");
    servers.fails(
        "cloneGroupOffset -s billing -d audit -t spare",
        "billing has no offsets",
    );
    assert!(progress().contains(r#""diffTotal":0"#));
    servers.must("cloneGroupOffset -s billing -d audit -t shop");
    assert!(progress().contains(r#""diffTotal":4"#));
}

#[test]
fn a_name_is_an_error_only_if_no_broker_has_it() {
    let servers = Servers::start();
    servers.fails("wipeWritePerm -b typo", "replica group typo");
    servers.fails("addWritePerm -b typo", "replica group typo");
    servers.fails("group dlq -g typo", "consumer group typo");
    servers.fails("consumerProgress -g audit -t typo", "topic typo");
    servers.fails("updateTopicPerm -c DefaultCluster -t typo -p 2", "topic typo");
    servers.must("group dlq -g audit");
    servers.must(&format!("updateTopic -b {} -t local", servers.second[1].1));
    let changes = servers.must("updateTopicPerm -c DefaultCluster -t local -p 2");
    assert_eq!(changes.matches("before").count(), 1);
}

#[test]
fn an_export_names_every_queue_that_it_cannot_read() {
    let servers = Servers::start();
    let update = |options| servers.must(&format!("updateTopic -c DefaultCluster -t shop {options}"));
    update("-r 4 -w 4");
    servers.until("topicRoute -t shop", |route| {
        route.matches(r#""writeQueueNums":4"#).count() == 2
    });
    servers.must("sendMessage -t shop -b broker-b -i 3 -p last");
    servers.must("message export -t shop");
    update("-r 1 -w 1");
    servers.fails("message export -t shop", "raise readQueueNums to 4");
    for reply in [
        servers.mqadmin("printMsg -t shop"),
        servers.mqadmin("consumeMessage -t shop"),
        servers.http("GET /api/ask/message-search?topic=shop&body=last", ""),
    ] {
        assert!(reply.notes.contains("raise readQueueNums to 4"), "{reply:?}");
    }
    update("-r 4 -w 4 -p 2");
    servers.fails("message export -t shop", "offsets 0 to 1 of queue 0 on broker-b");
    servers.fails("message export -t shop", "offsets 0 to 0 of queue 3 on broker-b");
}

#[test]
fn a_revocation_survives_a_copy_of_metadata_and_names_a_slave_that_misses_it() {
    let mut servers = Servers::start();
    let (first, second) = (servers.first.ports.broker_address(), servers.second[1].1.clone());
    servers.must("createUser -c DefaultCluster -u leaver -p leaver-secret");
    servers.must(&format!("createUser -b {second} -u joiner -p joiner-secret"));
    servers.must(&format!(
        "createAcl -b {second} -s User:joiner -r Topic:shop -a Sub -d Allow"
    ));
    servers.must(&format!("deleteUser -b {first} -u leaver"));
    servers.must(&format!("deleteAcl -b {first} -s User:clerk"));
    servers.fails(
        "broker copy-metadata -b broker-a",
        "ACL User:clerk (broker-a), user leaver (broker-a)",
    );
    assert!(!servers.must(&format!("listUser -b {first}")).contains("leaver"));
    let rules = servers.must(&format!("listAcl -b {first}"));
    assert!(rules.contains("joiner") && !rules.contains("clerk"), "{rules}");

    // The slave is killed instead of the master.
    servers.second.reverse();
    servers.kill();
    let reply = servers.mqadmin("deleteUser -c DefaultCluster -u clerk");
    assert!(
        reply.is_ok && reply.notes.contains("broker-b: the master has the change"),
        "{reply:?}"
    );
}

#[test]
fn the_console_returns_the_text_of_a_notice() {
    let servers = Servers::start();
    servers.must("createUser -c DefaultCluster -u chief -p chief-secret -t Super");
    let rule = serde_json::json!({
        "clusterName": "DefaultCluster", "subject": "User:chief", "resources": "Topic:shop", "actions": "Sub", "decision": "Deny",
    });
    let reply = servers.http("POST /api/do/createAcl", &rule.to_string());
    assert!(
        reply.is_ok && reply.notes.contains("rules+do+not+restrict+the+super+user+chief"),
        "{reply:?}"
    );
}

#[test]
#[ignore = "long: waits for a pull that a quota holds"]
fn an_export_fails_when_its_topic_is_recreated() {
    let servers = Servers::start();
    let master = &servers.second[1].1;
    servers.must(&format!(
        "quota update -b {master} -t shop --direction consume --bytes 1"
    ));
    let mut export = std::process::Command::new(tests::harness::binary("mqadmin"));
    export.args([
        "message",
        "export",
        "-t",
        "shop",
        "-n",
        &servers.first.ports.namesrv_address(),
    ]);
    let export = std::thread::spawn(move || export.output().unwrap());
    servers.until(&format!("quota list -b {master}"), |list| {
        list.contains(r#""delayed""#) && !list.contains(r#""delayed":0"#)
    });
    servers.must("deleteTopic -c DefaultCluster -t shop");
    servers.must("updateTopic -c DefaultCluster -t shop");
    let output = export.join().unwrap();
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && notes.contains("recreated or truncated"),
        "{notes}"
    );
}
