//! The message pages, and the commands behind them when brokers fail or permissions apply.

use super::browse_without_authentication;
use client::{Admin, Client, Message, Producer};
use runtime::probe::{IoPath, Refusal};
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{Acl, Config, FlushMode, PortBlock, Secured, Separate, Setup, binary};

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn bodies_are_exact_and_searches_are_complete() {
    browse_without_authentication(&["--suite", "messages", "--brief", "yes"], 7);
}

#[test]
#[ignore = "long: drives a browser through dead letters, the live tail and every message page"]
fn dead_letters_are_exported_and_the_tail_reports_gaps() {
    browse_without_authentication(&["--suite", "messages"], 10);
}

/// Returns the output of a command, or its error.
pub(super) fn mqadmin(namesrv: &str, user: &str, command: &str) -> Result<String, String> {
    let output = Command::new(binary("mqadmin"))
        .args(command.split(' '))
        .args(["-n", namesrv, "--output=json", "--timeout=30"])
        .env("RINGMQ_ACCESS_KEY", user)
        .env("RINGMQ_SECRET_KEY", format!("{user}-secret"))
        .output()
        .expect("mqadmin runs");
    let text = |bytes| String::from_utf8(bytes).expect("mqadmin prints UTF-8");
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

/// Repeats a command until its output is as wanted.
pub(super) fn until(namesrv: &str, command: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let began = Instant::now();
    loop {
        match mqadmin(namesrv, "root", command) {
            Ok(output) if is_wanted(&output) => return output,
            other => assert!(began.elapsed() < LIMIT, "{command}: {other:?}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

pub(super) fn json(output: Result<String, String>) -> Value {
    serde_json::from_str(&output.expect("the command succeeds")).expect("mqadmin prints JSON")
}

#[test]
#[ignore = "long: starts three brokers"]
fn a_slave_serves_the_messages_of_its_dead_master() {
    let mut servers = Separate::with(&Setup::new(FlushMode::Async).line("cores=2\nmappedFileSizeCommitLog=33554432"));
    let (namesrv, folder) = (servers.ports.namesrv_address(), tempfile::tempdir().unwrap());
    let start = |name: &str, lines: &str| {
        let ports = PortBlock::free();
        let common = std::fs::read_to_string(servers.conf_file()).unwrap();
        let store = folder.path().join(name);
        let server = Config::of("mqbroker")
            .lines(&common)
            .set("listenPort", ports.broker)
            .path("storePathRootDir", &store)
            .path("storePathCommitLog", store.join("commitlog"))
            .lines(lines)
            .write(folder.path(), name);
        (server.option("-n", &namesrv).boot(), ports.broker_address())
    };
    let (_slave, slave_address) = start("slave", "brokerId=1\nbrokerRole=SLAVE");
    let (other, _address) = start("other", "brokerName=broker-b");
    let run = |command: &str| mqadmin(&namesrv, "root", command);
    until(&namesrv, "clusterList", |list| {
        list.contains("broker-b") && list.contains(&slave_address)
    });
    run("updateTopic -c DefaultCluster -t shop -r 2 -w 2").unwrap();
    until(&namesrv, "topicRoute -t shop", |route| {
        route.contains("broker-a") && route.contains("broker-b")
    });
    for broker in ["broker-b", "broker-a"] {
        run(&format!("sendMessage -t shop -p {broker} -k order -b {broker} -i 0")).unwrap();
    }
    until(
        &namesrv,
        &format!("queryCq -t shop -q 0 -i 0 -b {slave_address}"),
        |entries| entries.contains("physicOffset"),
    );
    // The topic's configuration is in another shard, which replicates independently.
    let has_topic = async {
        let admin = Admin::new(&Client::new(&namesrv).unwrap());
        while admin.topic_stats(&slave_address, "shop").await.is_err() {
            runtime::sleep(Duration::from_millis(100)).await;
        }
    };
    let in_time = runtime::core::run_here(
        &IoPath::Blocking(Refusal::Configured),
        runtime::timeout(LIMIT, has_topic),
    );
    in_time.unwrap().expect("the slave replicates the topic");
    let before = json(run("message search -t shop"))["messages"].clone();
    assert_eq!(before.as_array().unwrap().len(), 2);

    servers.kill_broker();
    for command in ["message search -t shop", "message search -t shop -k order"] {
        let found = json(run(command));
        assert_eq!(found["messages"], before);
        assert_eq!(found["warnings"][0]["kind"], "slave");
    }
    assert_eq!(json(run("queryMsgByKey -t shop -k order")).as_array().unwrap().len(), 2);
    let id = before[0]["offsetMessageId"].as_str().unwrap();
    let found = json(run(&format!("queryMsgById -t shop -i {id}")));
    assert!(
        found["body"] == "broker-a" && found["tracksError"].is_string(),
        "{found}"
    );

    // A stopped process stays in the routes, but does not respond.
    other.pause();
    let mut search = Command::new(binary("mqadmin"));
    let output = search
        .args([
            "message",
            "search",
            "-t",
            "shop",
            "-o",
            "json",
            "--timeout=10",
            "-n",
            &namesrv,
        ])
        .output();
    other.resume();
    let found: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    assert_eq!(found["messages"].as_array().unwrap()[..], [before[0].clone()]);
    let is_named = |warning: &Value| warning["brokerName"] == "broker-b" && warning["kind"] == "failed";
    assert!(found["warnings"].as_array().unwrap().iter().any(is_named), "{found}");
}

#[test]
#[ignore = "long: starts a cluster with authentication"]
fn a_pending_message_has_the_permissions_of_its_real_topic() {
    let cluster = Secured::start(Acl::Users);
    let namesrv = cluster.namesrv();
    cluster.admin("createUser -u clerk -p clerk-secret");
    cluster.admin("createAcl -s User:clerk -r Topic:shop -a Get -d Allow");
    for topic in ["shop", "payroll"] {
        cluster.admin(&format!("updateTopic -t {topic}"));
        until(&namesrv, &format!("topicRoute -t {topic}"), |_route| true);
    }
    let send = async {
        let client = Client::new(&namesrv).unwrap();
        client.sign_as(auth::Credentials::new("root", "root-secret"));
        let mut ids = Vec::new();
        for topic in ["shop", "payroll"] {
            let timer = Message::new(topic, topic)
                .keys("order")
                .property("TIMER_DELAY_SEC", "3600");
            ids.push(
                Producer::new(&client, "sender")
                    .send(&timer)
                    .await
                    .unwrap()
                    .offset_message_id,
            );
        }
        ids
    };
    let ids = runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), send).unwrap();
    let run = |command: &str| mqadmin(&namesrv, "clerk", command);
    let found = json(run("message search -t shop -k order"));
    assert_eq!(found["messages"].as_array().unwrap().len(), 1, "{found}");
    assert_eq!(
        json(run(&format!("queryMsgById -t shop -i {}", ids[0])))["waiting"],
        "timer"
    );
    for command in [
        "message search -t payroll -k order".to_owned(),
        format!("queryMsgById -t shop -i {}", ids[1]),
        format!("queryMsgById -t payroll -i {}", ids[1]),
    ] {
        let error = run(&command).unwrap_err();
        assert!(error.contains("permission"), "{command}: {error}");
    }
}
