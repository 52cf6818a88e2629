//! Failover on the loopback interface. Unlike the tests in `tests/faults`, it needs no root, namespace or Java.

use crate::local_clusters::mqadmin;
use crate::replication::kill;
use crate::{Down, RINGMQ, path, run, status, text};
use std::process::Command;
use std::time::{Duration, Instant};

const PORTS: &str = "--namesrv-port 22001 --port 22111 --http-port 22051 --grpc-port 22071";
const NAME_SERVER: &str = "-n 127.0.0.1:22001";

fn await_that(what: &str, holds: impl Fn() -> bool) {
    let limit = Instant::now() + Duration::from_secs(120);
    while !holds() {
        assert!(Instant::now() < limit, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_slave_replaces_its_killed_master_with_every_acknowledged_message() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    let mut up = vec!["up", "2m2s", "--name-servers", "3", "--detach", "--data", &data];
    up.extend(PORTS.split(' '));
    let output = run(&up);
    assert!(output.status.success(), "{}", text(&output.stderr));
    await_that("the slave is in sync", || {
        let status = status(&data).1;
        let mut services = status["services"].as_array().unwrap().iter();
        services.any(|service| service["name"] == "broker-a-s" && service["inSync"] == true)
    });
    mqadmin(&format!(
        "updateTopic {NAME_SERVER} -c DefaultCluster -t orders -r 1 -w 1"
    ));
    let send = |number| {
        let result = mqadmin(&format!(
            "sendMessage {NAME_SERVER} -t orders -b broker-a -i 0 -p order-{number}."
        ));
        assert!(result.contains("SEND_OK"), "{result}");
    };

    (0..5).for_each(send);
    kill(&data, "broker-a");
    await_that("the route names the slave as master", || {
        mqadmin(&format!("topicRoute {NAME_SERVER} -t orders"))
            .replace('"', "")
            .contains("0:127.0.0.1:22151")
    });
    (5..10).for_each(send);

    let printed = mqadmin(&format!("consumeMessage {NAME_SERVER} -t orders"));
    let bodies = printed.split("BODY:order-").skip(1);
    let numbers: Vec<u32> = bodies
        .map(|rest| rest.split_once('.').unwrap().0.parse().unwrap())
        .collect();
    assert_eq!(numbers, Vec::from_iter(0..10), "{printed}");
}

#[test]
fn status_shows_the_elected_roles_over_tls_and_otherwise_warns() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    let ringmq = |line: &str, variable: (&str, &str)| {
        let mut command = Command::new(RINGMQ);
        command.args(line.split(' ')).args(["--data", &data]).envs([variable]);
        let output = command.env_remove("NAMESRV_ADDR").output().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        output
    };
    ringmq(
        "up 2m2s --name-servers 3 --detach --namesrv-port 22601 --port 22711 --http-port 22651 --grpc-port 22671",
        ("JAVA_OPT", "-Dtls.server.mode=enforcing"),
    );

    let warnings = ringmq("status", ("RINGMQ_TLS", "false")).stderr;
    assert!(
        text(&warnings).contains("the role of broker-a-s, "),
        "{}",
        text(&warnings)
    );
    await_that("all brokers report their roles", || {
        let output = ringmq("status", ("RINGMQ_TLS", "true"));
        text(&output.stdout).contains("in sync") && output.stderr.is_empty()
    });
}
