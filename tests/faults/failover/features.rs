//! Stories, expiry and gRPC broadcasting agree with what real clients record, across a failover. The brokers have four
//! shards, and require authentication.

use super::cluster::{CLIENTS, Cluster, SERVERS, Service, WATCHED, partner};
use super::members::{LIMIT, Member, await_none, await_nothing_lost, now_ms, output_of};
use serde_json::Value;
use std::collections::HashMap;
use tests::harness::{Client, Process, Programs, Server, await_that, counter};
use tests::hosts::address;
use tests::servers_on_hosts::name_servers;

const BROKER_KEYS: &str = r#"shards=4
transactionTimeOut=1000
transactionCheckInterval=3000
transactionCheckMax=100
authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"root","password":"root-secret"}
innerClientAuthenticationCredentials={"accessKey":"server","secretKey":"server-secret"}
"#;
const PROXY_FILE: &str = r#"{"authenticationEnabled": true, "authorizationEnabled": true,
    "innerClientAuthenticationCredentials": {"accessKey": "server", "secretKey": "server-secret"}}"#;
const PROXY_HOST: u8 = 1;
const TOPIC: &str = "orders";

struct Site {
    _proxy: Process,
    cluster: Cluster,
}

impl Site {
    /// Creates the topic on both replica groups, and a user who may use only it and these groups.
    fn start(topic_options: &str, groups: &[&str], group_options: &str) -> Site {
        let mut cluster = Cluster::new(Programs::Current).unwrap_or_else(|why| skip::because(&why));
        cluster.broker_keys = BROKER_KEYS;
        cluster.start();
        cluster.await_in_sync();
        let file = cluster.servers.write(PROXY_HOST, "rmq-proxy.json", PROXY_FILE);
        let proxy = Server::new("mqproxy", file).option("-n", &name_servers(&SERVERS));
        let site = Site {
            _proxy: cluster.servers.boot(PROXY_HOST, &proxy),
            cluster,
        };
        let on_all = |line: &str| site.mqadmin(&format!("{line} -c DefaultCluster"));
        on_all(&format!("updateTopic -t {TOPIC} -r 4 -w 4 {topic_options}"));
        on_all("createUser -u app -p app-secret");
        on_all(&format!(
            "createAcl -s User:app -r Topic:{TOPIC} -a Pub,Sub,Get -d Allow"
        ));
        for group in groups {
            on_all(&format!("updateSubGroup -g {group} {group_options}"));
            on_all(&format!("createAcl -s User:app -r Group:{group} -a Sub -d Allow"));
        }
        site
    }

    fn mqadmin(&self, line: &str) -> String {
        let mut command = self.cluster.servers.command(CLIENTS, "mqadmin");
        command.args(line.split_whitespace()).args(["--timeout", "30"]);
        command.env("NAMESRV_ADDR", name_servers(&SERVERS));
        command.envs([("RINGMQ_ACCESS_KEY", "root"), ("RINGMQ_SECRET_KEY", "root-secret")]);
        output_of(Process::start("mqadmin", &mut command))
    }

    fn as_user(&self, program: &Client) -> Client {
        let program = program.clone().signed("app", "app-secret");
        program.within(&self.cluster.servers.hosts.prefix(CLIENTS))
    }

    fn member(&self, (name, program): &(&str, Client), group: &'static str) -> Member {
        let server = if *name == "grpc" {
            proxy()
        } else {
            name_servers(&SERVERS)
        };
        let mut member = Member::start(
            &self.as_user(program),
            &server,
            (TOPIC, group),
            format!("{name}-{group}"),
        );
        // JVMs that all start at once miss their timeouts on a small machine.
        member.read();
        member
    }

    /// Kills a master, and starts it again as a slave.
    fn fail_over(&mut self) {
        let master = self.cluster.await_in_sync().0;
        self.cluster.kill(Service::Broker(WATCHED, master));
        for name_server in SERVERS {
            self.cluster.await_route(name_server, partner(master));
        }
        self.cluster.start();
        self.cluster.await_in_sync();
    }

    /// The topic's visible messages by body. Of a repeated send, this is the first one.
    fn messages(&self) -> HashMap<String, Value> {
        let exported = self.mqadmin(&format!("message export -t {TOPIC}"));
        let lines = exported.lines().filter(|line| line.starts_with('{'));
        let mut messages = Vec::from_iter(lines.map(parsed));
        messages.sort_by_key(|message| -stored_ms(message));
        let body = |message: &Value| text(&message["body"]).to_owned();
        messages.into_iter().map(|message| (body(&message), message)).collect()
    }

    /// The story of a message, by group.
    fn story(&self, message: &Value) -> HashMap<String, Value> {
        let id = text(&message["messageId"]);
        let story = parsed(&self.mqadmin(&format!("message story -t {TOPIC} -i {id} -o json")));
        let groups = story["groups"].as_array().expect("a list of groups").iter();
        groups
            .map(|group| (text(&group["consumerGroup"]).to_owned(), group.clone()))
            .collect()
    }
}

fn proxy() -> String {
    format!("{}:8081", address(PROXY_HOST))
}

fn parsed(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"))
}

fn text(value: &Value) -> &str {
    value.as_str().expect("the field is text")
}

fn stored_ms(message: &Value) -> i64 {
    message["storeTimestamp"].as_i64().expect("the field is a number")
}

/// Waits until every client has sent `count` more messages.
fn await_sends(members: &mut [Member], count: usize) {
    members.iter_mut().for_each(Member::read);
    let earlier = Vec::from_iter(members.iter().map(|member| member.sent.len()));
    await_none(members, |members| {
        let slow = members
            .iter()
            .zip(&earlier)
            .find(|(member, from)| member.sent.len() < *from + count);
        slow.map(|(member, _from)| format!("{} does not send", member.name))
    });
}

#[test]
#[ignore = "long: four clients with their default intervals"]
fn the_stories_of_messages_agree_with_the_records_of_their_consumers() {
    let programs = Client::members();
    let groups = programs.each_ref().map(|(name, _program)| *name);
    let mut site = Site::start("", &groups, "");
    // A new gRPC group would start at the newest message.
    site.mqadmin(&format!("resetOffsetByTime -t {TOPIC} -g grpc -s 0"));
    let mut members = Vec::from_iter(programs.iter().map(|program| site.member(program, program.0)));
    await_sends(&mut members, 150);
    site.fail_over();
    // Clients send a heartbeat every 30 s.
    let registered_ms = runtime::wall_clock_ms() + 30_000;
    await_sends(&mut members, 150);
    let sent = Vec::from_iter(members.iter().flat_map(|member| member.sent.clone()));
    await_nothing_lost(&mut members);
    let messages = site.messages();
    for body in (0..900).map(|index| &sent[index * sent.len() / 900]) {
        // A consumer commits or acknowledges after its listener has returned.
        await_that(&format!("all groups have consumed {body}"), LIMIT, || {
            let story = site.story(&messages[body]);
            // The failed master may not have logged its last deliveries.
            let is_unproven = |told: &Value| {
                stored_ms(&messages[body]) < registered_ms
                    && told["verdict"] == "UNKNOWN"
                    && ["UNRECORDED", "UNCOMMITTED", "FILTERS_DIFFERED"].contains(&text(&told["note"]))
            };
            groups
                .iter()
                .all(|group| story[*group]["verdict"] == "CONSUMED" || is_unproven(&story[*group]))
        });
        if body.ends_with('0') {
            let story = site.story(&messages[body]);
            for group in groups {
                let count = |kind: &str| story[group]["events"].to_string().matches(kind).count();
                let has_failed = count("RETRY_QUEUED") > 0 || count("DELIVERED") > 1;
                assert!(has_failed, "{body}: {}", story[group]);
            }
        }
    }

    // The other groups go offline.
    members.retain(|member| member.group == "java5");
    await_sends(&mut members, 100);
    let first = members[0].sent.len();
    await_sends(&mut members, 100);
    let sent = members[0].sent[first..][..100].to_vec();
    await_nothing_lost(&mut members);
    let messages = site.messages();
    for body in &sent {
        await_that(&format!("java5 has consumed {body}"), LIMIT, || {
            let story = site.story(&messages[body]);
            for group in ["java4", "go", "grpc"] {
                assert_eq!(story[group]["verdict"], "WAITING", "{body}: {}", story[group]);
            }
            story["java5"]["verdict"] == "CONSUMED"
        });
    }
}

#[test]
#[ignore = "long: waits for messages to expire"]
fn late_consumers_receive_the_messages_that_have_not_expired_and_no_others() {
    const TTL_MS: i64 = 60_000;
    /// From a consumer's first message until it has fetched from all queues.
    const CATCH_UP_MS: i64 = 20_000;
    /// The broker's 10 s, and the way through the client to the test.
    const LATE_MS: i64 = 15_000;
    let programs = Client::members();
    let mut groups = Vec::from_iter(programs.iter().map(|(name, _program)| *name));
    groups.push("early");
    let mut site = Site::start(&format!("-a +message.ttl={}", TTL_MS / 1000), &groups, "");
    site.mqadmin(&format!("resetOffsetByTime -t {TOPIC} -g grpc -s 0"));
    let mut members = vec![site.member(&programs[1], "early")];
    await_sends(&mut members, 100);
    let mut messages = site.messages();
    site.fail_over();
    let oldest_ms = messages.values().map(stored_ms).min().expect("there are messages");
    while now_ms() < oldest_ms + TTL_MS + 2 * LATE_MS {
        await_sends(&mut members, 100);
        messages.extend(site.messages());
    }
    for program in &programs {
        members.truncate(1);
        members[0].read();
        messages.extend(site.messages());
        // Those that end in 0 come back as retries, which are messages of another topic.
        let mut sent = members[0].sent.clone();
        sent.retain(|body| messages.contains_key(body) && !body.ends_with('0'));
        members.push(site.member(program, program.0));
        await_none(&mut members, |members| {
            let Some(first_ms) = members[1].consumed.values().min() else {
                return Some(format!("{} receives nothing", program.0));
            };
            let is_fresh = |body: &&String| stored_ms(&messages[*body]) + TTL_MS > first_ms + CATCH_UP_MS;
            let fresh = Vec::from_iter(sent.iter().filter(is_fresh));
            assert!(!fresh.is_empty(), "{} has started too late", program.0);
            let missing = fresh.iter().find(|body| !members[1].consumed.contains_key(**body));
            missing.map(|body| format!("{} lacks {body}", program.0))
        });
        let age_ms = |body: &String| Some(members[1].consumed.get(body)? - stored_ms(&messages[body]));
        let oldest_ms = sent.iter().filter_map(age_ms).max().expect("it has consumed some");
        let skipped = sent.iter().filter(|body| age_ms(body).is_none()).count();
        println!(
            "{}: the oldest message was {oldest_ms} ms old, and {skipped} had expired",
            program.0
        );
        assert!(oldest_ms < TTL_MS + LATE_MS && skipped > 0);
    }
}

#[test]
#[ignore = "long: 100 clients"]
fn each_of_100_broadcasting_clients_gets_every_message() {
    let mut site = Site::start("", &["caches"], "--attributes +consume.model=BROADCASTING");
    let program = site.as_user(&Client::broadcast());
    let mut clients = program.start_with(&[&proxy(), TOPIC, "caches", "100"]);
    clients.await_line("all clients receive", LIMIT, |line| line == "READY");
    let await_messages = |site: &Site| {
        let earlier = site.messages().len();
        await_that("more messages are sent", LIMIT, || {
            site.messages().len() >= earlier + 30
        });
    };
    await_messages(&site);
    site.fail_over();
    await_messages(&site);
    clients.write_line("");
    let line = clients.await_line("all clients have all messages", LIMIT, |line| {
        line.starts_with("COMPLETE")
    });
    println!("{line}");
    assert!(counter(&line, "messages") >= 50);
}
