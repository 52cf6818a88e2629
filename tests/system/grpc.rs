//! RocketMQ's unmodified 5.x gRPC clients against a proxy and a broker.

use std::process::Command;
use tests::harness::{Client, FlushMode, PortBlock, Proxy, Separate, Setup, binary, grpc_topics};

fn mqadmin(ports: PortBlock, command: &str) {
    let output = Command::new(binary("mqadmin"))
        .args(command.split(' '))
        .args(["-n", &ports.namesrv_address(), "-c", "DefaultCluster"])
        .output()
        .expect("mqadmin runs");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "mqadmin {command}: {printed}");
}

/// A cluster with the topics of the scenarios, and a proxy in front of it.
fn served() -> (Separate, Proxy) {
    let setup = Setup::new(FlushMode::Async)
        .line("recallMessageEnable=true")
        .line("transactionTimeOut=1000")
        .line("transactionCheckInterval=1000");
    let servers = Separate::with(&setup);
    grpc_topics::commands().for_each(|command| mqadmin(servers.ports, &command));
    let proxy = Proxy::start(servers.ports);
    (servers, proxy)
}

#[test]
fn grpc_clients_for_java_python_node_and_rust() {
    let (_servers, proxy) = served();
    let arguments = ["--endpoints", proxy.endpoints.as_str(), "--prefix", "grpc"];
    Client::java_grpc().run_with(&arguments).assert_all_passed(18);
    Client::python_grpc().run_with(&arguments).assert_all_passed(3);
    Client::node_grpc().run_with(&arguments).assert_all_passed(3);
    Client::rust_grpc().run_with(&arguments).assert_all_passed(2);
}

#[test]
fn bad_input_is_rejected_with_its_reason_and_affects_no_other_client() {
    let (_servers, proxy) = served();
    let arguments = ["--endpoints", proxy.endpoints.as_str(), "--prefix", "grpc"];
    Client::python_grpc_script("bad_input.py")
        .run_with(&arguments)
        .assert_all_passed(5);
}

/// Remoting producers and consumers that use the proxy as both name server and broker.
#[test]
fn java_remoting_clients_work_through_the_proxy() {
    let servers = Separate::on_two_cores(FlushMode::Async);
    let proxy = Proxy::start(servers.ports);
    for (scenarios, least) in [
        ("push*", 14),
        ("pop*", 6),
        ("orderly*", 4),
        ("transaction*", 2),
        ("send_*", 15),
    ] {
        let client = Client::java_scenarios(scenarios, "JSON").property("ringmq.proxy", &proxy.remoting);
        let mut report = client.run(&servers.ports.namesrv_address());
        // These scenarios use the VIP port, which only brokers have.
        report.failed.retain(|failed| !failed.contains("_vip_channel"));
        report.assert_all_passed(least);
    }
}
