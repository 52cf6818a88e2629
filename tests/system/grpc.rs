//! RocketMQ's unmodified 5.x gRPC clients against a proxy and a broker.

mod address_server;
mod fifo_faults;

use std::io::{Read as _, Write as _};
use std::process::Command;
use std::time::Duration;
use tests::harness::{Client, FlushMode, PortBlock, Proxy, Separate, Setup, binary, boot, grpc_topics, write};

fn mqadmin(ports: PortBlock, command: &str) {
    let output = Command::new(binary("mqadmin"))
        .args(command.split(' '))
        .args(["-n", &ports.namesrv_address(), "-c", "DefaultCluster"])
        .output()
        .expect("mqadmin runs");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "mqadmin {command}: {printed}");
}

/// A cluster with a proxy in front of it, and the topics and groups whose names contain one of `scenarios`.
fn served(scenarios: &[&str]) -> (Separate, Proxy) {
    let setup = Setup::new(FlushMode::Async)
        .line("recallMessageEnable=true")
        .line("transactionTimeOut=1000")
        .line("transactionCheckInterval=1000");
    let servers = Separate::with(&setup);
    let commands = grpc_topics::commands().filter(|command| scenarios.iter().any(|name| command.contains(name)));
    commands.for_each(|command| mqadmin(servers.ports, &command));
    let proxy = Proxy::start(servers.ports);
    (servers, proxy)
}

fn scenarios_pass(client: &Client, scenarios: &str, least: usize) {
    let (_servers, proxy) = served(&[scenarios]);
    let arguments = ["--endpoints", proxy.endpoints.as_str(), "--prefix", "grpc"];
    client.run_with(&arguments).assert_all_passed(least);
}

#[test]
fn grpc_client_for_java() {
    scenarios_pass(&Client::java_grpc(), "grpc_", 18);
}

#[test]
#[ignore = "ci: installs both clients and runs their scenarios"]
fn grpc_clients_for_python_and_node() {
    let (_servers, proxy) = served(&["grpc_python", "grpc_node"]);
    let arguments = ["--endpoints", proxy.endpoints.as_str(), "--prefix", "grpc"];
    Client::python_grpc().run_with(&arguments).assert_all_passed(3);
    Client::node_grpc().run_with(&arguments).assert_all_passed(3);
}

#[test]
#[ignore = "long: compiles the client and its dependencies"]
fn grpc_client_for_rust() {
    scenarios_pass(&Client::rust_grpc(), "grpc_rust", 2);
}

#[test]
fn bad_input_is_rejected_with_its_reason_and_affects_no_other_client() {
    scenarios_pass(&Client::python_grpc_script("bad_input.py"), "grpc_bad", 5);
}

#[test]
fn dead_letters_are_redelivered_to_a_grpc_group_unless_it_is_fifo() {
    let servers = Separate::with(&Setup::new(FlushMode::Async));
    for command in [
        "updateTopic -t orders -r 1 -w 1",
        "updateSubGroup -g plain -r 0",
        "updateSubGroup -g fifo -r 0 -o true",
    ] {
        mqadmin(servers.ports, command);
    }
    // A pop that is already held does not notice a new retry topic.
    let proxy = Proxy::start_with(
        servers.ports,
        r#", "grpcClientConsumerMaxLongPollingTimeoutMillis": 1000"#,
    );
    let (program, name_server) = (binary("mqadmin").display().to_string(), servers.ports.namesrv_address());
    let report = Client::python_grpc_script("redeliver.py").run_with(&[&proxy.endpoints, &program, &name_server]);
    report.assert_all_passed(2);
}

#[test]
fn a_broadcasting_client_starts_at_its_subscription_and_doctor_names_a_shared_id() {
    let servers = Separate::with(&Setup::new(FlushMode::Async));
    for command in [
        "updateTopic -t prices -r 1 -w 1",
        "updateTopic -t stock -r 1 -w 1",
        "updateSubGroup -g caches --attributes +consume.model=BROADCASTING",
    ] {
        mqadmin(servers.ports, command);
    }
    let proxy = Proxy::start(servers.ports);
    let (program, name_server) = (binary("mqadmin").display().to_string(), servers.ports.namesrv_address());
    let report = Client::python_grpc_script("broadcasting.py").run_with(&[&proxy.endpoints, &program, &name_server]);
    report.assert_all_passed(3);
}

#[test]
#[ignore = "long: repeats a race between two cores"]
fn a_lite_receive_with_an_attempt_id_returns_each_message_once() {
    let servers = Separate::on_two_cores(FlushMode::Async);
    mqadmin(servers.ports, "updateTopic -t grpc_lite -a +message.type=LITE");
    mqadmin(
        servers.ports,
        "updateSubGroup -g grpc_lite_group --attributes +lite.bind.topic=grpc_lite",
    );
    let proxy = Proxy::start(servers.ports);
    let report = Client::python_grpc_script("lite_attempts.py").run_with(&[&proxy.endpoints]);
    report.assert_all_passed(1);
}

#[test]
fn a_standalone_proxy_serves_its_metrics_to_prometheus() {
    let ports = PortBlock::free();
    let keys = format!(
        r#", "metricsExporterType": "PROM", "metricsPromExporterPort": {}, "proxyName": "p1", "metricsLabel": "zone:a""#,
        ports.broker
    );
    let _proxy = Proxy::start_with(ports, &keys);
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", ports.broker)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    let up =
        r#"rocketmq_proxy_up{cluster="DefaultCluster",node_id="p1",node_type="proxy",proxy_mode="cluster",zone="a"} 1"#;
    assert!(page.contains(up), "{page}");
}

#[test]
fn local_mode_starts_a_broker_and_a_proxy_from_the_files_of_the_installation() {
    let (home, ports) = (tempfile::tempdir().unwrap(), PortBlock::free());
    let conf = home.path().join("conf");
    std::fs::create_dir(&conf).unwrap();
    let broker = format!(
        "bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nlistenPort={}\nstorePathRootDir={}/store\n\
         mappedFileSizeCommitLog=8388608\nshards=1\n",
        ports.broker,
        home.path().display()
    );
    write(&conf, "broker.conf", &broker);
    let proxy = format!(
        r#"{{"proxyMode": "LOCAL", "nameSrvAddr": "{}", /* loopback only */ "bindAddress": "127.0.0.1",
            "grpcServerPort": {}, "remotingListenPort": 0}}"#,
        ports.namesrv_address(),
        ports.grpc
    );
    write(&conf, "rmq-proxy.json", &proxy);
    let mut command = Command::new(binary("mqproxy"));
    let process = boot(
        "mqproxy",
        command.env("ROCKETMQ_HOME", home.path()).env_remove("RMQ_PROXY_HOME"),
    );
    for port in [ports.broker, ports.grpc] {
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    }
    assert!(process.stop(Duration::from_secs(60)).0.success());
}

/// Remoting producers and consumers that use the proxy as both name server and broker.
#[test]
fn java_remoting_clients_work_through_the_proxy() {
    let servers = Separate::on_two_cores(FlushMode::Async);
    let proxy = Proxy::start(servers.ports);
    let all = [
        ("pop*", 6),
        ("transaction*", 2),
        ("send_*", 15),
        ("push*", 14),
        ("orderly*", 4),
    ];
    for (scenarios, least) in all {
        let client = Client::java_scenarios(scenarios, "JSON").property("ringmq.proxy", &proxy.remoting);
        let mut report = client.run(&servers.ports.namesrv_address());
        // These scenarios use the VIP port, which only brokers have.
        report.failed.retain(|failed| !failed.contains("_vip_channel"));
        report.assert_all_passed(least);
    }
}
