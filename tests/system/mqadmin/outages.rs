//! Runs every command of `outages.txt`, in mqadmin and through the console, while a part of the cluster is unavailable.

mod health_checks;
mod moved_queues;
mod redelivery;
mod redelivery_failover;
mod verdicts;

use client::{Client, Message, Producer, PullConsumer, PullOptions};
use runtime::probe::{IoPath, Refusal};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::mpsc::{Sender, TryRecvError, channel};
use std::time::{Duration, Instant};
use tests::harness::{Config, FlushMode, PortBlock, Process, Separate, Setup, binary};

const LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);

/// The state of the replica group `broker-b`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    Quota,
    Master,
    Group,
}

struct Row {
    kind: &'static str,
    command: &'static str,
    options: &'static str,
    proof: &'static str,
}

fn rows() -> impl Iterator<Item = Row> {
    let lines = include_str!("outages.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let mut cells = line.split('|').map(str::trim);
        let [kind, command, options, proof] = std::array::from_fn(|_column| cells.next().unwrap_or_default());
        Row {
            kind,
            command,
            options,
            proof,
        }
    })
}

/// Apache's name of each command, by RingMQ's name.
fn registry() -> BTreeMap<String, String> {
    let output = Command::new(binary("mqadmin"))
        .args(["commands", "-o", "json"])
        .output()
        .expect("mqadmin runs");
    let all: Vec<Value> = serde_json::from_slice(&output.stdout).expect("mqadmin prints JSON");
    let text = |value: &Value| value.as_str().expect("names are text").to_owned();
    all.iter()
        .filter(|entry| entry["served"] == true)
        .map(|entry| (text(&entry["modern"]), text(&entry["apache"])))
        .collect()
}

#[derive(Debug)]
struct Reply {
    is_ok: bool,
    /// Without white space, which differs between documents and JSON lines.
    output: String,
    /// Warnings and errors.
    notes: String,
}

impl Reply {
    fn new(is_ok: bool, output: &str, notes: &str) -> Reply {
        let document: Value = serde_json::from_str(output).unwrap_or_default();
        let notes = format!("{notes} {}", document["warnings"]);
        Reply {
            is_ok,
            output: output.split_whitespace().collect(),
            notes,
        }
    }

    fn satisfies(&self, row: &Row, outage: Outage) -> bool {
        let has_proof = row.proof.split(' ').all(|text| self.output.contains(text));
        let (is_complete, is_named) = (self.is_ok && has_proof, self.notes.contains("broker-b"));
        match (row.kind, outage) {
            ("health" | "idle", Outage::Quota) => !self.notes.contains("missing from the result"),
            ("health", _) => has_proof,
            (_, Outage::Quota) | ("route", Outage::Master) => is_complete,
            ("read" | "export", Outage::Master) => is_complete && is_named && self.notes.contains("slave"),
            ("change", _) | ("export", Outage::Group) => !self.is_ok && is_named,
            ("read" | "route" | "live" | "idle", _) => is_named,
            (kind, _) => panic!("outages.txt has the unknown kind {kind}"),
        }
    }
}

/// `broker-a` with the console, and `broker-b` with a slave. Each has two messages and two dead letters.
struct Servers {
    /// The slave and the master of `broker-b`, with their addresses.
    second: Vec<(Process, String)>,
    first: Separate,
    http_port: u16,
    folder: tempfile::TempDir,
    unique_id: String,
}

impl Servers {
    fn start() -> Servers {
        Servers::with_second_master("ASYNC_MASTER")
    }

    fn with_second_master(master_role: &'static str) -> Servers {
        let http_port = PortBlock::free().broker;
        let common = "cores=1\nmappedFileSizeCommitLog=33554432\ntraceTopicEnable=true";
        let console = format!("metricsExporterType=PROM\nmetricsPromExporterPort={http_port}");
        let first = Separate::with(&Setup::new(FlushMode::Async).line(common).line(&console));
        let folder = tempfile::tempdir().expect("a temporary directory");
        let start = |(role, id)| {
            let ports = PortBlock::free();
            let config = Config::broker("broker-b", ports, &folder.path().join(role))
                .role(role, id)
                .lines(common);
            let server = config
                .write(folder.path(), role)
                .option("-n", &first.ports.namesrv_address());
            (server.boot(), ports.broker_address())
        };
        let mut second = Vec::from([(master_role, 0), ("SLAVE", 1)].map(start));
        second.reverse();
        let mut servers = Servers {
            second,
            first,
            http_port,
            folder,
            unique_id: String::new(),
        };
        servers.populate();
        servers
    }

    fn populate(&mut self) {
        self.until("clusterList", |list| list.matches("\"address\"").count() == 3);
        for topic in [
            "shop",
            "spare",
            "%RETRY%billing",
            "%DLQ%billing",
            "chats -a +message.type=LITE",
        ] {
            self.must(&format!("updateTopic -c DefaultCluster -r 1 -w 1 -t {topic}"));
        }
        for group in ["billing", "audit", "readers --attributes +lite.bind.topic=chats"] {
            self.must(&format!("updateSubGroup -c DefaultCluster -g {group}"));
        }
        self.must("createUser -c DefaultCluster -u clerk -p clerk-secret");
        self.must("createAcl -c DefaultCluster -s User:clerk -r Topic:shop -a Sub -d Allow");
        self.until("topicRoute -t chats", |route| {
            route.contains("broker-a") && route.contains("broker-b")
        });
        self.unique_id = block_on(send_messages(self.first.ports.namesrv_address()));
        self.must("resetOffsetByTime -g billing -t shop -s 0");
        let slave = &self.second[0].1;
        self.until(&format!("brokerConsumeStats -b {slave}"), |lag| {
            lag.contains("\"diffTotal\":2")
        });
        // Shards replicate independently.
        self.until(&format!("listAcl -b {slave}"), |rules| rules.contains("Topic:shop"));
        self.until(&format!("queryCq -t %DLQ%billing -q 0 -i 1 -b {slave}"), |entries| {
            entries.contains("physicOffset")
        });
        let files = [
            ("topics.json", json!([{"topicName": "listed"}])),
            ("cluster.json", json!({"topics": {"applied": {}}})),
            ("groups.json", json!([{"groupName": "listed"}])),
            (
                "metadata.json",
                json!({"subscriptionGroupTable": {"imported": {"groupName": "imported"}}}),
            ),
        ];
        for (name, content) in files {
            std::fs::write(self.folder.path().join(name), content.to_string()).expect("the directory is writable");
        }
    }

    fn mqadmin(&self, line: &str) -> Reply {
        let mut command = Command::new(binary("mqadmin"));
        command
            .args(line.split_whitespace())
            .args(["-n", &self.first.ports.namesrv_address()]);
        for (option, default) in [("--output", "json"), ("--timeout", "30")] {
            if !line.contains(option) {
                command.args([option, default]);
            }
        }
        let output = command.current_dir(self.folder.path()).output().expect("mqadmin runs");
        let notes = String::from_utf8_lossy(&output.stderr);
        assert_ne!(output.status.code(), Some(2), "{line}: {notes}");
        Reply::new(
            output.status.success(),
            &String::from_utf8_lossy(&output.stdout),
            &notes,
        )
    }

    fn must(&self, line: &str) -> String {
        let reply = self.mqadmin(line);
        assert!(reply.is_ok, "{line}: {reply:?}");
        reply.output
    }

    fn until(&self, line: &str, is_wanted: impl Fn(&str) -> bool) {
        let began = Instant::now();
        loop {
            let reply = self.mqadmin(line);
            if reply.is_ok && is_wanted(&reply.output) {
                return;
            }
            assert!(began.elapsed() < LIMIT, "{line}: {reply:?}");
            std::thread::sleep(POLL);
        }
    }

    /// Kills the master of `broker-b`, or its slave on the second call.
    fn kill(&mut self) {
        let (process, address) = self.second.pop().expect("a broker is left");
        process.kill();
        self.until("topicRoute -t shop", |route| !route.contains(&address));
    }

    fn http(&self, request: &str, body: &str) -> Reply {
        let host = format!("127.0.0.1:{}", self.http_port);
        let mut stream = TcpStream::connect(&host).expect("the console listens");
        let headers = format!("host: {host}\r\norigin: http://{host}\r\ncontent-type: application/json");
        let request = format!(
            "{request} HTTP/1.0\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).expect("the console reads");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the console responds");
        let (head, body) = response.split_once("\r\n\r\n").expect("a complete response");
        let is_ok = head.contains(" 200 OK");
        Reply::new(is_ok, body, if is_ok { head } else { body })
    }

    /// Runs a command as a console action. Returns `None` if the console has no such action.
    fn console(&self, names: [&str; 2], options: &str) -> Option<Reply> {
        let options = options.split_whitespace().map(|option| option.trim_start_matches('-'));
        let fields: BTreeMap<&str, &str> = options
            .map(|option| option.split_once('=').unwrap_or((option, "true")))
            .collect();
        let query: Vec<String> = fields
            .iter()
            .map(|(name, value)| {
                format!(
                    "{name}={}",
                    value
                        .bytes()
                        .map(|byte| format!("%{byte:02X}"))
                        .collect::<Vec<_>>()
                        .concat()
                )
            })
            .collect();
        let requests = names.into_iter().filter(|name| !name.is_empty()).flat_map(|name| {
            [
                (format!("GET /api/ask/{name}?{}", query.join("&")), String::new()),
                (format!("POST /api/do/{name}"), json!(fields).to_string()),
            ]
        });
        requests
            .map(|(request, body)| self.http(&request, &body))
            .find(|reply| !reply.notes.contains("does not allow command"))
    }

    /// Describes each command whose result is neither complete nor reported as incomplete.
    fn violations(&self, outage: Outage) -> Vec<String> {
        let (registry, mut found) = (registry(), Vec::new());
        let (mut actions, mut covered) = (BTreeSet::new(), BTreeSet::new());
        for mut row in rows().filter(|row| row.kind != "single") {
            let options = row
                .options
                .replace("CLUSTER", "--clusterName=DefaultCluster")
                .replace("ID", &self.unique_id);
            let options = |place: &str| options.replace("NEW", &format!("{place}{outage:?}"));
            let reply = self.mqadmin(&format!("{} {}", row.command, options("cli")));
            if !reply.satisfies(&row, outage) {
                found.push(format!(
                    "{outage:?}: mqadmin {} {}: {reply:?}",
                    row.command, row.options
                ));
            }
            let names = [&registry[row.command], &row.command.replace(' ', "-")];
            let Some(reply) = self.console(names.map(String::as_str), &options("web")) else {
                continue;
            };
            actions.insert(row.command);
            if reply.notes.contains("does not allow option") {
                // The console runs these for one broker at a time.
                covered.extend(
                    ["broker status", "broker config"]
                        .into_iter()
                        .filter(|name| *name == row.command),
                );
                continue;
            }
            covered.insert(row.command);
            // A page shows the rest of a result, and waits only briefly for a quota.
            if row.kind == "export" {
                row.kind = "read";
            }
            if !(reply.satisfies(&row, outage) || outage == Outage::Quota && reply.notes.contains("broker-b")) {
                found.push(format!(
                    "{outage:?}: console {} {}: {reply:?}",
                    row.command, row.options
                ));
            }
        }
        assert!(
            covered.contains("group reset") && covered.contains("message search"),
            "{covered:?}"
        );
        found.extend(
            actions
                .difference(&covered)
                .map(|action| format!("no row has the console's options for {action}")),
        );
        found
    }

    /// Keeps the tools' consumer group at a quota on `broker-b`, until the result is dropped.
    fn saturate_quota(&self) -> Sender<()> {
        let (master, namesrv) = (&self.second[1].1, self.first.ports.namesrv_address());
        self.must(&format!("quota update -b {master} -g TOOLS_CONSUMER --messages 10"));
        let (stop, stopped) = channel();
        std::thread::spawn(move || {
            block_on(async {
                let consumer = PullConsumer::new(&Client::new(&namesrv).expect("a valid address"), "TOOLS_CONSUMER");
                let queue = consumer
                    .queues("shop")
                    .await
                    .expect("a route")
                    .into_iter()
                    .max()
                    .expect("a queue");
                let options = PullOptions {
                    hold: Duration::from_secs(15),
                    ..PullOptions::default()
                };
                let read = async || {
                    while stopped.try_recv() == Err(TryRecvError::Empty) {
                        let _only_the_load_matters = consumer.pull(&queue, 0, &options).await;
                    }
                };
                runtime::sync::join_all((0..16).map(|_reader| read())).await;
            })
        });
        self.until(&format!("quota list -b {master}"), |list| {
            list.contains("\"delayed\"") && !list.contains("\"delayed\":0")
        });
        stop
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).expect("the event loop starts")
}

/// Returns the unique ID of the last message of `shop` on `broker-b`.
async fn send_messages(namesrv: String) -> String {
    let producer = Producer::new(&Client::new(&namesrv).expect("a valid address"), "shop");
    let mut id = String::new();
    for topic in ["%DLQ%billing", "shop"] {
        for queue in BTreeSet::from_iter(producer.queues(topic).await.expect("a route")) {
            for number in 0..2 {
                let message = Message::new(topic, format!("{}-{number}", queue.broker_name));
                let message = message.keys("order").property("RETRY_TOPIC", "spare");
                id = producer
                    .send_to(&queue, &message)
                    .await
                    .expect("the send succeeds")
                    .unique_id;
            }
        }
    }
    id
}

#[test]
fn every_command_has_a_row() {
    let listed: BTreeSet<&str> = rows().flat_map(|row| row.command.split(", ")).collect();
    let registry = registry();
    let known: BTreeSet<&str> = registry.keys().map(String::as_str).collect();
    let differing: Vec<_> = known.symmetric_difference(&listed).collect();
    assert!(differing.is_empty(), "update outages.txt for {differing:?}");
}

#[test]
fn every_command_names_a_replica_group_that_lacks_its_master_or_is_down() {
    let (mut servers, mut violations) = (Servers::start(), Vec::new());
    for outage in [Outage::Master, Outage::Group] {
        servers.kill();
        violations.extend(servers.violations(outage));
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(servers.must("topicStatus -t shop").contains(r#""kind":"failed""#));
    assert!(!servers.mqadmin("queryMsgByKey -t shop -k unknown").is_ok);
    let search = servers.mqadmin("message search -t shop --output table");
    assert!(
        search.notes.contains("broker-b") && !search.output.contains("warning"),
        "{search:?}"
    );
    let diagnosis = servers.mqadmin("group diagnose -g billing");
    assert!(
        !diagnosis.is_ok && diagnosis.output.contains("diffTotal"),
        "{diagnosis:?}"
    );
    servers.must("broker forget --brokerName broker-b");
    assert!(
        !servers
            .must("updateTopic -c DefaultCluster -t later")
            .contains("warnings")
    );
}

#[test]
#[ignore = "long: each scan waits for a quota"]
fn every_command_is_complete_at_a_saturated_quota() {
    let servers = Servers::start();
    let _load = servers.saturate_quota();
    let violations = servers.violations(Outage::Quota);
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn an_export_waits_for_a_quota() {
    let servers = Servers::start();
    let _load = servers.saturate_quota();
    let reply = servers.mqadmin("message export -t shop");
    assert_eq!(reply.output.matches("\"body\"").count(), 4, "{reply:?}");
    assert!(reply.is_ok && reply.notes.contains("exported 4 messages"), "{reply:?}");
}

#[test]
#[ignore = "long: waits for a frozen master's timeouts"]
fn a_slave_is_read_while_its_frozen_master_is_registered() {
    let servers = Servers::start();
    servers.second[1].0.pause();
    let reply = servers.mqadmin("consumerProgress -g billing --timeout 5");
    assert!(
        reply.is_ok && reply.output.contains("\"diffTotal\":4") && reply.notes.contains("slave"),
        "{reply:?}"
    );
    servers.second[0].0.pause();
    let reply = servers.mqadmin("consumerProgress -g billing --timeout 5");
    assert!(
        !reply.is_ok && reply.output.contains("\"diffTotal\":2") && reply.notes.contains("broker-b"),
        "{reply:?}"
    );
}

#[test]
#[ignore = "long: waits until a scan gives up"]
fn a_starved_scan_names_its_unread_offsets() {
    let servers = Servers::start();
    servers.must(&format!(
        "quota update -b {} -t shop --direction consume --bytes 1",
        servers.second[1].1
    ));
    let reply = servers.http("GET /api/ask/message-search?topic=shop", "");
    assert!(
        reply.output.contains("broker-a-0") || !reply.output.contains("\"cursor\":null"),
        "{reply:?}"
    );
    assert!(
        reply
            .notes
            .contains("offsets 0 to 0 of queue 0 on broker-b were not read"),
        "{reply:?}"
    );
}

#[test]
fn deleting_a_misspelled_name_does_not_claim_success() {
    let servers = Servers::start();
    for line in [
        "deleteTopic -c DefaultCluster -t shpo",
        "deleteSubGroup -c DefaultCluster -g biling",
        "removeColdDataFlowCtrGroupConfig -c DefaultCluster -g biling",
        "deleteKvConfig -s space -k kye",
        "updateOrderConf -m delete -t shpo",
    ] {
        assert!(
            !servers.must(&format!("{line} --output table")).contains("success"),
            "{line}"
        );
        assert!(servers.must(line).contains("\"existed\":false"), "{line}");
    }
}
