//! A name server's listener returns the brokers' external addresses, and doctor finds wrong ones. Here, `localhost` is
//! the external name of 127.0.0.1.

use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;
use tests::harness::{Config, PortBlock, Process, Server, await_that, binary};

const LIMIT: Duration = Duration::from_secs(60);

/// Whether the command succeeded, and its output.
fn mqadmin(name_server: &str, line: &str) -> (bool, String) {
    let mut command = Command::new(binary("mqadmin"));
    command
        .args(line.split(' '))
        .args(["-n", name_server, "--timeout", "30"]);
    let output = command.output().expect("mqadmin runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

/// The codes of doctor's findings about listeners and brokers' addresses, each with its subject.
fn findings(name_server: &str) -> Vec<String> {
    let (_is_healthy, text) = mqadmin(name_server, "doctor --no-machine -o json");
    let mut documents = serde_json::Deserializer::from_str(&text).into_iter::<Vec<Value>>();
    let all = documents.next().expect("a document").expect("doctor prints JSON");
    let text = |value: &Value| value.as_str().expect("the field is text").to_owned();
    let all = all
        .iter()
        .map(|found| format!("{} {}", text(&found["code"]), text(&found["about"])));
    let prefixes = ["external_", "listener_", "broker_missing", "broker_unreachable"];
    all.filter(|found| prefixes.iter().any(|prefix| found.starts_with(prefix)))
        .collect()
}

struct Cluster {
    brokers: Vec<(Process, PortBlock)>,
    name_server: (Process, Server),
    inside: String,
    outside: String,
    folder: tempfile::TempDir,
}

fn external(ports: PortBlock) -> String {
    format!("localhost:{}", ports.broker)
}

impl Cluster {
    /// Only the first broker has an external address.
    fn start() -> Cluster {
        let (folder, names) = (tempfile::tempdir().expect("a temporary directory"), PortBlock::free());
        let listeners = Config::name_server(names).set("listeners", format!("external:{}", names.broker));
        let server = listeners.write(folder.path(), "namesrv");
        let name_server = (server.boot(), server);
        let brokers = ["broker-a", "broker-b"].map(|name| {
            let ports = PortBlock::free();
            let mut config = Config::broker(name, ports, &folder.path().join(name))
                .name_servers(&[names])
                .lines("cores=1\nmappedFileSizeCommitLog=33554432");
            if name == "broker-a" {
                config = config.set("advertisedListeners", format!("external:{}", external(ports)));
            }
            (config.write(folder.path(), name).boot(), ports)
        });
        let cluster = Cluster {
            brokers: brokers.into(),
            name_server,
            inside: names.namesrv_address(),
            outside: names.broker_address(),
            folder,
        };
        cluster.await_route(
            &cluster
                .brokers
                .iter()
                .map(|(_process, ports)| ports.broker.to_string())
                .collect::<Vec<_>>(),
        );
        cluster
    }

    fn await_route(&self, parts: &[String]) {
        await_that("the listener's route has the addresses", LIMIT, || {
            let route = mqadmin(&self.outside, "topicRoute -t TBW102").1;
            parts.iter().all(|part| route.contains(part))
        });
    }

    fn advertise(&self, broker: usize, value: &str) {
        let address = self.brokers[broker].1.broker_address();
        let line = format!("updateBrokerConfig -b {address} -k advertisedListeners -v {value}");
        let (is_ok, text) = mqadmin(&self.inside, &line);
        assert!(is_ok, "{text}");
    }

    fn await_findings(&self, name_server: &str, expected: &[String]) {
        let what = format!(
            "doctor finds {expected:?}; at first it found {:?}",
            findings(name_server)
        );
        await_that(&what, LIMIT, || findings(name_server) == expected);
    }
}

#[test]
fn a_listener_has_the_external_addresses_also_of_absent_brokers() {
    let mut cluster = Cluster::start();
    let [first, second] = [0, 1].map(|index| cluster.brokers[index].1);
    for line in ["topicRoute -t TBW102", "clusterList"] {
        let (inside, outside) = (mqadmin(&cluster.inside, line).1, mqadmin(&cluster.outside, line).1);
        assert!(
            inside.contains(&first.broker_address()) && !inside.contains("localhost"),
            "{inside}"
        );
        assert!(
            outside.contains(&external(first)) && !outside.contains(&first.broker_address()),
            "{outside}"
        );
        assert!(outside.contains(&second.broker_address()), "{outside}");
    }
    cluster.advertise(1, &format!("external:{}", external(second)));
    cluster.await_route(&[external(second)]);

    let intruder = Config::broker("broker-c", PortBlock::free(), &cluster.folder.path().join("c"))
        .lines("cores=1\nmappedFileSizeCommitLog=33554432")
        .set("namesrvAddr", &cluster.outside);
    let mut intruder = intruder.write(cluster.folder.path(), "c").spawn();
    intruder.await_line("the refusal", LIMIT, |line| line.contains("is only for clients"));
    assert!(!mqadmin(&cluster.inside, "clusterList").1.contains("broker-c"));

    // The command returns once the name server has saved its list.
    mqadmin(&cluster.inside, "broker forget --brokerName nobody");
    cluster.brokers.remove(0).0.kill();
    let (process, server) = cluster.name_server;
    process.kill();
    let _restarted = server.boot();
    let report = mqadmin(&cluster.outside, "doctor --no-machine").1;
    assert!(
        report.contains(&external(first)) && !report.contains(&first.broker_address()),
        "{report}"
    );
    let line = format!("broker forget --brokerName broker-a -b {}", external(first));
    assert!(mqadmin(&cluster.outside, &line).0);
    assert!(!mqadmin(&cluster.outside, "doctor --no-machine").1.contains("broker-a"));
}

#[test]
fn doctor_finds_missing_and_wrong_external_addresses() {
    let cluster = Cluster::start();
    let [first, second] = [0, 1].map(|index| cluster.brokers[index].1);
    let about_second = |code: &str| format!("{code} broker-b broker {}", second.broker_address());
    for name_server in [&cluster.inside, &cluster.outside] {
        cluster.await_findings(name_server, &[about_second("external_address_missing")]);
    }
    let line = "updateBrokerConfig -c DefaultCluster -k advertisedListeners -v external:localhost:30911";
    let (is_ok, text) = mqadmin(&cluster.inside, line);
    assert!(!is_ok && text.contains("with -b"), "{text}");
    cluster.advertise(1, &format!("extern:{}", external(second)));
    let typo = [
        about_second("external_address_missing"),
        "listener_unused listener extern".to_owned(),
    ];
    cluster.await_findings(&cluster.inside, &typo);

    cluster.advertise(1, &format!("external:{}", external(first)));
    cluster.await_findings(&cluster.inside, &[about_second("external_address_wrong")]);
    let (is_ok, text) = mqadmin(&cluster.outside, "updateSubGroup -c DefaultCluster -g G");
    assert!(!is_ok && text.contains("share the address"), "{text}");
    let report = mqadmin(&cluster.outside, "doctor --no-machine").1;
    assert!(
        report.contains("also or only leads") && !report.contains("forget"),
        "{report}"
    );

    // The two ports are forwarded crosswise.
    cluster.advertise(0, &format!("external:{}", external(second)));
    let about_first = format!("external_address_wrong broker-a broker {}", first.broker_address());
    cluster.await_findings(&cluster.outside, &[about_first, about_second("external_address_wrong")]);

    for (index, ports) in [first, second].into_iter().enumerate() {
        cluster.advertise(index, &format!("external:{}", external(ports)));
    }
    for name_server in [&cluster.inside, &cluster.outside] {
        cluster.await_findings(name_server, &[]);
    }
}

#[test]
fn the_check_finds_a_shared_address_and_rules_that_trust_addresses() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let acl = "globalWhiteRemoteAddresses: [10.0.0.*]\naccounts: [{accessKey: operator, secretKey: long-secret, admin: true}]";
    std::fs::write(folder.path().join("plain_acl.yml"), acl).expect("the directory is writable");
    let mut check = Command::new(binary("ringmq"));
    check.arg("check").env_remove("ROCKETMQ_HOME");
    for name in ["broker-a", "broker-b"] {
        let config = Config::broker(name, PortBlock::free(), &folder.path().join(name));
        let config = config.lines("aclEnable=true\nadvertisedListeners=external:127.0.0.1:30911");
        check.arg(config.write(folder.path(), name).file);
    }
    let output = check.output().expect("ringmq runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(253), "{text}");
    for finding in [
        "has 127.0.0.1:30911, as the other broker does",
        "together with globalWhiteRemoteAddresses",
    ] {
        assert!(text.contains(finding), "{text}");
    }
}

#[test]
fn doctor_asks_for_a_port_only_while_a_consumer_needs_it() {
    let cluster = Cluster::start();
    let [first, second] = [0, 1].map(|index| cluster.brokers[index].1);
    cluster.advertise(1, &format!("external:{}", external(second)));
    let mut connections = Vec::new();
    let missing = format!("external_port_missing broker-a broker {}", first.broker_address());
    for (language, expected) in [("JAVA", vec![]), ("CPP", vec![missing])] {
        let header = format!(r#"{{"code":34,"language":"{language}","version":63,"opaque":1,"flag":0}}"#);
        let body = format!(r#"{{"clientID":"{language}","consumerDataSet":[{{"groupName":"{language}"}}]}}"#);
        let sizes =
            [4 + header.len() + body.len(), header.len()].map(|size| u32::try_from(size).unwrap().to_be_bytes());
        let mut connection = TcpStream::connect(first.broker_address()).unwrap();
        connection
            .write_all(&[sizes.as_flattened(), header.as_bytes(), body.as_bytes()].concat())
            .unwrap();
        connection.read_exact(&mut [0; 4]).unwrap();
        connections.push(connection);
        cluster.await_findings(&cluster.inside, &expected);
    }
    drop(connections);
    cluster.await_findings(&cluster.inside, &[]);
}
