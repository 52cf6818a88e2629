//! Metrics export to an OpenTelemetry collector, to the log, and to Prometheus with the packaged dashboard and alert
//! rules.

use std::fs;
use std::process::Command;
use std::time::Duration;
use tests::harness::{Client, Config, FlushMode, PortBlock, Process, Separate, Setup, binary, workspace, write};

/// Sends three messages, so that the metrics are not empty.
fn send(servers: &Separate) {
    for body in ["one", "two", "three"] {
        let output = Command::new(binary("mqadmin"))
            .args(["sendMessage", "-t", "told", "-p", body])
            .args(["-n", &servers.ports.namesrv_address()])
            .output()
            .expect("mqadmin runs");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{printed}");
    }
}

fn exporting(target: &str) -> Setup {
    Setup::new(FlushMode::Async)
        .line("metricsExporterType=OTLP_GRPC")
        .line(&format!("metricsGrpcExporterTarget={target}"))
        .line("metricsGrpcExporterHeader=x-tenant:t:1")
        .line("metricGrpcExporterIntervalInMills=200")
        .line("metricsExportBatchMaxDataPoints=20")
        .line("metricsLabel=zone:a")
}

/// The collector starts after the broker, and receives the earlier counts with the next export.
#[test]
fn a_collector_receives_the_metrics() {
    let port = PortBlock::free().broker.to_string();
    let servers = Separate::with(&exporting(&format!("http://127.0.0.1:{port}")));
    send(&servers);
    let collector = Client::python_grpc_script("collector.py");
    collector
        .run_with(&["--port", &port, "--topic", "told"])
        .assert_all_passed(4);
}

#[test]
fn a_tls_collector_is_verified_with_the_system_certificates() {
    skip::unless_installed("openssl");
    let folder = tempfile::tempdir().expect("a temporary directory");
    let pem = folder.path().join("collector.pem").display().to_string();
    let made = Command::new("openssl")
        .args([
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=collector",
        ])
        .args([
            "-addext",
            "basicConstraints=critical,CA:FALSE",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
        ])
        .args(["-keyout", &pem, "-out", &format!("{pem}.certificate")])
        .output()
        .expect("openssl runs");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let both = [&pem, &format!("{pem}.certificate")].map(|path| std::fs::read(path).expect("openssl has written it"));
    std::fs::write(&pem, both.concat()).expect("the directory is writable");

    let port = PortBlock::free().broker.to_string();
    let setup = exporting(&format!("127.0.0.1:{port}")).variable("SSL_CERT_FILE", &format!("{pem}.certificate"));
    let servers = Separate::with(&setup);
    send(&servers);
    let collector = Client::python_grpc_script("collector.py");
    collector
        .run_with(&["--port", &port, "--topic", "told", "--identity", &pem])
        .assert_all_passed(4);
}

#[test]
fn the_log_has_a_line_for_each_series() {
    let setup = Setup::new(FlushMode::Async)
        .line("metricsExporterType=LOG")
        .line("metricLoggingExporterIntervalInMills=200");
    let mut servers = Separate::with(&setup);
    send(&servers);
    let stored = |line: &str| {
        line.contains("rocketmq_messages_in_total") && line.contains("topic=\"told\"") && line.ends_with(" 3")
    };
    let limit = Duration::from_secs(20);
    servers.broker().await_line("line of three messages", limit, stored);
}

/// A master under load with a slave, scraped by a real Prometheus that uses the packaged configuration.
#[test]
fn every_dashboard_panel_has_data_and_the_alert_rules_fire() {
    skip::unless_installed("promtool");
    let (other, port) = (PortBlock::free(), PortBlock::free().broker.to_string());
    let setup = Setup::new(FlushMode::Async)
        .line("metricsExporterType=PROM")
        .line(&format!("metricsPromExporterPort={port}"));
    let servers = Separate::with(&setup);
    let (namesrv, broker) = (servers.ports.namesrv_address(), servers.ports.broker_address());

    let folder = tempfile::tempdir().expect("a temporary directory");
    let slave = Config::broker("broker-a", other, &folder.path().join("slave")).role("SLAVE", 1);
    let _slave = slave.write(folder.path(), "slave").option("-n", &namesrv).boot();
    let _load = Process::start(
        "mqbench",
        Command::new(binary("mqbench")).args([
            "e2e",
            "-n",
            &namesrv,
            "-t",
            "board",
            "-w",
            "2",
            "--rate",
            "50",
            "--duration",
            "600",
        ]),
    );

    let shipped = workspace().join("deploy/monitoring");
    let file = |name: &str| fs::read_to_string(shipped.join(name)).expect("the package has it");
    write(folder.path(), "alerts.yml", &file("alerts.yml"));
    let scrape_config = file("prometheus.yml")
        .replace("5557", &port)
        .replace("15s", "1s\n  evaluation_interval: 1s");
    let conf = write(folder.path(), "prometheus.yml", &scrape_config);
    let checked = Command::new("promtool")
        .args(["check", "config"])
        .arg(&conf)
        .output()
        .expect("promtool runs");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
    let address = format!("127.0.0.1:{}", other.grpc);
    let mut prometheus = Process::start(
        "prometheus",
        Command::new("prometheus")
            .arg(format!("--config.file={}", conf.display()))
            .arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()))
            .arg(format!("--web.listen-address={address}")),
    );
    prometheus.await_line("the ready line", Duration::from_secs(60), |line| {
        line.contains("ready to receive web requests")
    });

    let dashboard = shipped.join("grafana.json").display().to_string();
    let (prometheus, console) = (format!("http://{address}"), format!("http://127.0.0.1:{port}"));
    let arguments = [
        "--prometheus",
        &prometheus,
        "--board",
        &dashboard,
        "--broker",
        &broker,
        "--console",
        &console,
        "--topic",
        "board",
    ];
    Client::panels().run_with(&arguments).assert_all_passed(25);
}
