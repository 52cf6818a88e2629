//! mqadmin, doctor and the console name the same cause for a group's lag.

use client::{Admin, Message, Producer};
use protocol::body::queue::WireQueue;
use serde_json::{Value, json};
use std::process::{Command, Output};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::{Duration, Instant};
use tests::harness::{Client, Config, FlushMode, PortBlock, Proxy, Separate, Setup, await_that, binary};
use tests::load::run_on_loop;

const LIMIT: Duration = Duration::from_secs(180);

/// The cause in a queue, and the code of its finding.
type Cause = (&'static str, &'static str);
const NONE: Cause = ("", "");
const OFFLINE: Cause = ("no_consumer", "consumer_group_offline");
const STUCK: Cause = ("stuck_client", "consumer_group_stuck");
const FIFO: Cause = ("failing_fifo_head", "consumer_group_fifo_head_failing");
const DIFFERING: Cause = ("subscriptions_differ", "consumer_group_subscriptions_differ");
const QUOTA: Cause = ("quota", "consumer_group_throttled");
const SLOW: Cause = ("slow_consumption", "consumer_group_slow");
const RETRY: Cause = ("awaiting_retry", "consumer_group_awaiting_retry");

/// A group of `Lagging.java`, its cause, and a part of the client ID in each queue with that cause.
type Expected = (&'static str, Cause, &'static str);
const IN_BROWSER: [Expected; 7] = [
    ("busy", NONE, "@one"),
    ("absent", OFFLINE, ""),
    ("half_hung", STUCK, "@two"),
    ("orderly_failing", FIFO, "@one"),
    ("differing", DIFFERING, "@"),
    ("throttled", QUOTA, "@one"),
    ("slow", SLOW, "@one"),
];
const OTHERS: [Expected; 19] = [
    ("idle", NONE, ""),
    ("filtered", NONE, ""),
    ("catching_up", NONE, ""),
    ("orderly_busy", NONE, ""),
    ("orderly_hung", STUCK, "@one"),
    ("pull_busy", NONE, ""),
    ("pull_filtered", NONE, ""),
    ("pull_hung", STUCK, "@one"),
    ("pop_busy", NONE, ""),
    ("pop_hung", STUCK, "@one"),
    ("grpc_busy", NONE, ""),
    ("grpc_filtered", NONE, ""),
    ("grpc_half_hung", STUCK, "@0@"),
    ("grpc_fifo", FIFO, "@"),
    ("grpc_differing", DIFFERING, ""),
    ("grpc_throttled", QUOTA, ""),
    ("grpc_slow", SLOW, "@"),
    ("grpc_retrying", RETRY, "@"),
    ("grpc_lite", FIFO, "@"),
];

/// Runs mqadmin as a user whose password is its name and `-secret`.
struct Mqadmin<'a> {
    namesrv: &'a str,
    user: &'a str,
}

impl Mqadmin<'_> {
    fn run(&self, arguments: &str) -> Output {
        let mut command = Command::new(binary("mqadmin"));
        command.args(arguments.split(' ')).args(["-n", self.namesrv]);
        command.env("RINGMQ_ACCESS_KEY", self.user);
        command.env("RINGMQ_SECRET_KEY", format!("{}-secret", self.user));
        command.output().expect("mqadmin runs")
    }

    /// Waits until a command succeeds, since routes follow a change with a delay.
    fn change(&self, arguments: &str) {
        let began = Instant::now();
        await_that(arguments, 2 * LIMIT, || {
            let output = self.run(arguments);
            assert!(
                output.status.success() || began.elapsed() < LIMIT,
                "{arguments}: {output:?}"
            );
            output.status.success()
        });
    }

    fn json(&self, arguments: &str) -> Value {
        let output = self.run(&format!("{arguments} -o json"));
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_error| panic!("{arguments}: {output:?}"))
    }

    fn diagnose(&self, group: &str) -> Value {
        self.json(&format!("group diagnose -g {group}"))
    }

    /// Waits until mqadmin and doctor show all causes at once. A healthy group must never show one.
    fn await_causes(&self, groups: &[Expected]) {
        let began = Instant::now();
        loop {
            let (doctor, mut wrong) = (self.json("doctor --no-machine"), Vec::new());
            for &(group, cause, client) in groups {
                let (found, of_doctor) = (self.diagnose(group), codes(&doctor, group));
                let mut affected = list(&found["queues"]).iter().filter(|queue| queue["cause"] == cause.0);
                let is_right = codes(&found["causes"], group) == cause.1
                    && of_doctor == if cause == RETRY { "" } else { cause.1 }
                    && affected.all(|queue| queue["clientId"].to_string().contains(client));
                assert!(is_right || cause != NONE, "doctor has {of_doctor:?}; {found}");
                wrong.extend((!is_right).then(|| format!("doctor has {of_doctor:?}; {found}")));
            }
            if wrong.is_empty() {
                return;
            }
            assert!(began.elapsed() < LIMIT, "{}", wrong.join("\n"));
            std::thread::sleep(Duration::from_secs(2));
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn codes(findings: &Value, group: &str) -> String {
    let about = format!("consumer group {group}");
    let own = list(findings).iter().filter(|finding| finding["about"] == about);
    Vec::from_iter(own.filter_map(|finding| finding["code"].as_str())).join(",")
}

/// Sends a backlog to `still`, and then ten messages per second to `steady` until `stop` is closed.
async fn produce(namesrv: &str, stop: Receiver<()>) {
    let client = client::Client::new(namesrv).expect("a valid address");
    client.set_request_limit(LIMIT);
    let producer = Producer::new(&client, "producer");
    let backlog = vec![Message::new("still", "old"); 250];
    for _queue in 0..4 {
        producer.send_batch(&backlog).await.expect("the batch is stored");
    }
    let lite = Message::new("parent", "lite").property("__LITE_TOPIC", "child");
    producer.send(&lite).await.expect("the message is stored");
    for number in (0..).take_while(|_number| stop.try_recv() == Err(TryRecvError::Empty)) {
        let message = Message::new("steady", "new").tag(if number == 9 { "rare" } else { "common" });
        producer.send(&message).await.expect("the message is stored");
        runtime::sleep(Duration::from_millis(100)).await;
    }
}

/// Gives a group the offset 0 in the first queue of a topic.
fn start_at_zero(ports: PortBlock, group: &str, topic: &str) {
    let queue = WireQueue {
        topic: topic.to_owned(),
        broker_name: String::new(),
        queue_id: 0,
    };
    let done = run_on_loop(async {
        let client = client::Client::new(&ports.namesrv_address())?;
        Admin::new(&client)
            .update_offset(&ports.broker_address(), group, &queue, 0)
            .await
    });
    done.expect("the offset is committed");
}

#[test]
#[ignore = "long: waits twice for real consumers to count as stuck"]
fn each_cause_is_named_for_real_consumers_and_a_healthy_group_has_none() {
    let clients = Client::lagging();
    let port = PortBlock::free().broker;
    let lines = format!("cores=2\nmetricsExporterType=PROM\nmetricsPromExporterPort={port}");
    let servers = Separate::with(&Setup::new(FlushMode::Async).line(&lines));
    let namesrv = &servers.ports.namesrv_address();
    let mqadmin = Mqadmin { namesrv, user: "root" };
    for command in [
        "updateTopic -t steady -r 4 -w 4",
        "updateTopic -t still -r 4 -w 4",
        "updateTopic -t parent -r 1 -w 1 -a +message.type=LITE",
        "updateSubGroup -g grpc_lite -o true --attributes +lite.bind.topic=parent",
        "updateSubGroup -g grpc_fifo -o true",
        "updateSubGroup -g absent",
        "updateSubGroup -g throttled",
        "updateSubGroup -g grpc_throttled",
        "quota update -g throttled --direction consume --messages 1",
        "quota update -g grpc_throttled --direction consume --messages 1",
        "setConsumeMode -t steady -g pop_busy -m POP",
        "setConsumeMode -t steady -g pop_hung -m POP",
    ] {
        mqadmin.change(&format!("{command} -c DefaultCluster"));
    }
    start_at_zero(servers.ports, "absent", "steady");
    let proxy = Proxy::start(servers.ports);
    let mut consumers = [
        clients[0].start_with(&[namesrv]),
        clients[1].start_with(&[&proxy.endpoints]),
    ];
    for process in &mut consumers {
        process.await_line("start of the consumers", LIMIT, |line| line == "STARTED");
    }
    let all = [&IN_BROWSER[..], &OTHERS].concat();
    for (group, ..) in all.iter().filter(|(_group, cause, _client)| *cause != OFFLINE) {
        mqadmin.change(&format!("consumerConnection -g {group}"));
    }
    std::thread::scope(|scope| {
        let (_running, stop) = mpsc::channel();
        scope.spawn(|| run_on_loop(produce(namesrv, stop)));
        mqadmin.await_causes(&all);
        let groups = json!(IN_BROWSER.map(|(group, (cause, code), client)| [group, cause, code, client]));
        let url = format!("http://127.0.0.1:{port}");
        super::browse(&["--url", &url, "--suite", "lag", "--groups", &groups.to_string()], 3);
        mqadmin.await_causes(&all);

        let groups = [
            "busy",
            "orderly_failing",
            "pull_busy",
            "pop_busy",
            "grpc_busy",
            "grpc_fifo",
        ];
        consumers.iter().for_each(|process| process.pause());
        mqadmin.await_causes(&groups.map(|group| (group, STUCK, "@")));
        drop(consumers);
        mqadmin.await_causes(&[("busy", OFFLINE, ""), ("pop_busy", OFFLINE, "")]);
    });
}

#[test]
fn the_lag_in_lmqs_is_reported_and_survives_the_master() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (ports, home) = (PortBlock::free(), folder.path());
    let _name_server = Config::name_server(ports)
        .path("kvConfigPath", home.join("kv.json"))
        .write(home, "namesrv")
        .boot();
    let [master, slave] = [(ports, "ASYNC_MASTER", 0), (PortBlock::free(), "SLAVE", 1)].map(|(own, role, id)| {
        let config = Config::broker("broker-a", own, &home.join(role))
            .role(role, id)
            .name_servers(&[ports]);
        let lines = "cores=2\nmappedFileSizeCommitLog=8388608\nenableLmq=true\nenableMultiDispatch=true";
        (config.lines(lines).write(home, role).boot(), own)
    });
    let namesrv = &ports.namesrv_address();
    let mqadmin = Mqadmin { namesrv, user: "root" };
    mqadmin.change("updateTopic -t orders -c DefaultCluster");
    mqadmin.change("topicRoute -t orders");
    let sent = run_on_loop(async {
        let message = Message::new("orders", "x").property("INNER_MULTI_DISPATCH", "%LMQ%a,%LMQ%b");
        Producer::new(&client::Client::new(namesrv)?, "producer")
            .send(&message)
            .await
    });
    sent.expect("the message is stored");
    start_at_zero(ports, "%LMQ%g", "%LMQ%a");
    start_at_zero(ports, "%LMQ%g", "%LMQ%b");
    let check = |cause: Cause| {
        mqadmin.await_causes(&[("%LMQ%g", cause, "")]);
        let found = mqadmin.diagnose("%LMQ%g");
        assert!(
            found["diffTotal"] == 2 && found["queues"][1]["oldestAgeMs"].is_u64(),
            "{found}"
        );
        assert_eq!(mqadmin.json("group summary")["diffTotal"], 2);
        found
    };
    assert!(check(OFFLINE)["warnings"].is_null());
    await_that("the slave has the offsets", LIMIT, || {
        let lag = run_on_loop(async {
            let (client, code) = (
                client::Client::new(namesrv)?,
                protocol::request_code::RequestCode::GET_LMQ_LAG,
            );
            client
                .invoke_for_body::<Value>(&slave.1.broker_address(), code, &client::NoFields)
                .await
        });
        lag.is_ok_and(|lag| lag["%LMQ%g"]["%LMQ%"] == 2)
    });
    master.0.kill();
    assert_eq!(
        check(("no_master", "consumer_group_no_master"))["warnings"][0]["kind"],
        "slave"
    );
}

#[test]
fn a_user_sees_only_the_lag_of_their_own_groups_and_topics() {
    let cluster = tests::harness::Secured::start(tests::harness::Acl::Users);
    let namesrv = &cluster.namesrv();
    let [root, shop] = ["root", "shop"].map(|user| Mqadmin { namesrv, user });
    cluster.admin("createUser -u shop -p shop-secret");
    cluster.admin("createAcl -s User:shop -r Topic:orders,Group:shop -a Pub,Sub,Get -d Allow");
    cluster.admin("updateSubGroup -g shop");
    cluster.admin("updateSubGroup -g other");
    for topic in ["orders", "salaries"] {
        cluster.admin(&format!("updateTopic -t {topic} -r 1 -w 1"));
        root.change(&format!("sendMessage -t {topic} -p x"));
        root.change(&format!("resetOffsetByTime -g shop -t {topic} -s 0"));
    }
    assert_eq!(root.diagnose("shop")["diffTotal"], 2);
    let found = shop.diagnose("shop");
    assert!(
        found["diffTotal"] == 1 && !found.to_string().contains("salaries"),
        "{found}"
    );
    assert_eq!(shop.json("group summary")["diffTotal"], 1);
    assert_eq!(codes(&found["causes"], "shop"), OFFLINE.1);
    assert_eq!(codes(&found["notices"], "shop"), "lag_topics_hidden");
    assert!(!shop.run("group diagnose -g other").status.success());
    assert!(!root.run("group diagnose -g misspelled").status.success());
}

#[test]
fn a_denial_names_the_narrowest_permission_that_helps() {
    let cluster = tests::harness::Secured::start(tests::harness::Acl::Users);
    let namesrv = &cluster.namesrv();
    let [root, shop] = ["root", "shop"].map(|user| Mqadmin { namesrv, user });
    cluster.admin("createUser -u shop -p shop-secret");
    cluster.admin("createAcl -s User:shop -r Topic:orders -a Sub -d Allow");
    cluster.admin("updateTopic -t orders -r 1 -w 1");
    root.change("sendMessage -t orders -p x");
    let denials = run_on_loop(async {
        let client = client::Client::new(namesrv).expect("a valid address");
        client.sign_as(client::Credentials::new("shop", "shop-secret"));
        let route = client.fresh_route("orders").await.expect("a route");
        let queue = &route.read_queues[0];
        let master = route.master(&queue.broker_name).expect("a master");
        let viewer = client::PullConsumer::new(&client, "TOOLS_CONSUMER");
        let viewed = viewer.pull(queue, 0, &client::PullOptions::default()).await.map(drop);
        let rate = Admin::new(&client).stats(master, "TOPIC_PUT_NUMS", "orders").await;
        [viewed, rate.map(drop)].map(|denied| denied.expect_err("a denial").to_string())
    });
    for text in denials {
        assert!(
            text.contains("access Topic:orders") && text.contains("needs Get"),
            "{text}"
        );
    }
    let text = String::from_utf8_lossy(&shop.run("group settings --name other").stderr).into_owned();
    assert!(text.contains("Group:other") && !text.contains("Group:*"), "{text}");
}

#[test]
fn one_frame_of_top_shows_the_current_rate_of_a_topic() {
    let servers = Separate::start(FlushMode::Async);
    let namesrv = &servers.ports.namesrv_address();
    let mqadmin = Mqadmin { namesrv, user: "root" };
    mqadmin.change("updateTopic -t steady -r 1 -w 1 -c DefaultCluster");
    mqadmin.change("topicRoute -t steady");
    let sent = run_on_loop(async {
        let producer = Producer::new(&client::Client::new(namesrv)?, "producer");
        producer.send_batch(&vec![Message::new("steady", "x"); 100]).await
    });
    sent.expect("the batch is stored");
    let rate = || {
        let frame = String::from_utf8_lossy(&mqadmin.run("top --once --view topics").stdout).into_owned();
        let mut words = frame.split(['│', ' ']).filter(|word| !word.is_empty());
        words
            .find(|word| *word == "steady")
            .and(words.next())
            .expect("a row")
            .to_owned()
    };
    await_that("the broker's average has the batch", LIMIT, || {
        mqadmin.json("topicStatus -t steady")["putTps"].as_f64() > Some(0.0)
    });
    assert_eq!(rate(), "0.0");
}
