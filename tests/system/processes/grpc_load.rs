//! `mqbench --grpc` against a proxy and a broker.

use serde_json::{Value, json};
use std::process::Command;
use tests::harness::{Acl, FlushMode, PortBlock, Proxy, Secured, Separate, binary};

/// A run ends when its last receives time out.
const SHORT_POLLS: &str = r#", "grpcClientConsumerMaxLongPollingTimeoutMillis": 500"#;

fn mqbench(namesrv: &str, proxy: &str, arguments: &str) -> Command {
    let mut command = Command::new(binary("mqbench"));
    command
        .args(arguments.split(' '))
        .args(["-n", namesrv, "--grpc", proxy]);
    command.args("-w 4 --cores 2 --duration 60 -o json".split(' '));
    command
}

fn report(command: &mut Command) -> Value {
    let output = command.output().expect("mqbench runs");
    assert!(output.status.success(), "{command:?}: {output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("mqbench prints JSON");
    assert_eq!(report["errors_by_cause"], json!({}), "{command:?}");
    assert_eq!(report["protocol"], "grpc");
    report
}

fn assert_fails(command: &mut Command, code: i32, text: &str) {
    let output = command.output().expect("mqbench runs");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
}

#[test]
fn every_message_is_sent_received_and_verified() {
    let servers = Separate::on_two_cores(FlushMode::Async);
    let proxy = Proxy::start_with(servers.ports, SHORT_POLLS);
    let run = |arguments| {
        report(&mut mqbench(
            &servers.ports.namesrv_address(),
            &proxy.endpoints,
            arguments,
        ))
    };

    let sent = run("produce --topics 2 -q 200 --batch 5 --size 100..40000 --keys 9 --tags 3 -p 20 --verify");
    assert_eq!([&sent["messages"], &sent["verify"]["acknowledged"]], [200, 200]);
    // Each run skips the messages of the earlier ones.
    for arguments in [
        "e2e --topics 2 -q 200 --verify --depth 4",
        "e2e --topics 2 -q 200 --verify --rate 1000 --open-loop",
    ] {
        let both = run(arguments);
        assert_eq!(
            [&both["received_messages"], &both["verify"]["acknowledged"]],
            [200, 200]
        );
        for latency in ["response_ms", "delivery_ms", "acknowledgement_ms"] {
            assert!(both[latency].is_object(), "{latency}: {both}");
        }
    }
    let read = run("consume --topics 2 -q 600 --from-first --ack-batch 32 --invisible 90");
    assert_eq!(read["received_messages"], 600);

    // Each of the 8 receivers stops at its first invalid request.
    for (run, errors) in [("consume -q 1", 8), ("e2e -q 100 --rate 200", 8 + 100)] {
        let invalid = &format!("{run} --pull-max 0 --slo errors<1");
        let output = mqbench(&servers.ports.namesrv_address(), &proxy.endpoints, invalid)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert_eq!(
            serde_json::from_slice::<Value>(&output.stdout).unwrap()["errors"],
            errors
        );
    }
}

#[test]
fn calls_are_signed_with_the_credentials_of_the_environment() {
    let cluster = Secured::start(Acl::Users);
    let proxy = cluster.proxy(SHORT_POLLS);
    let signed = |arguments, secret| {
        let mut command = mqbench(&cluster.namesrv(), &proxy.endpoints, arguments);
        command
            .env("RINGMQ_ACCESS_KEY", "root")
            .env("RINGMQ_SECRET_KEY", secret);
        command
    };
    assert_eq!(report(&mut signed("e2e -q 50", "root-secret"))["received_messages"], 50);
    assert_fails(&mut signed("produce -q 50", "wrong"), 1, "40100");
}

#[test]
fn workloads_that_need_remoting_are_refused_by_name() {
    let unused = PortBlock::free().namesrv_address();
    for (arguments, name) in [
        ("produce --transactions", "--transactions"),
        ("produce --timer 5", "--timer"),
        ("produce -d true", "--delay-level"),
        ("produce --ordered-keys 5", "--ordered-keys"),
        (&format!("produce --against a={unused}"), "--against"),
        ("consume --sql a=1", "--sql"),
        ("consume --pop", "--pop"),
        ("consume --in-hand 5", "--in-hand"),
        ("catch-up --backlog 5", "catch-up"),
        ("mix", "mix"),
    ] {
        assert_fails(&mut mqbench(&unused, &unused, arguments), 2, name);
    }
}
