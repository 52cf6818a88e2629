//! Differential tests: the Java driver in this directory sends the same seeded operations to Apache RocketMQ 5.5.1 and
//! to RingMQ, and compares the responses. This file starts both clusters and the driver.

mod mqadmin;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tests::harness::{Config, PortBlock, Process, Proxy, build_maven, counter, setting, workspace};

const BROKER_CONF: &str = include_str!("src/main/resources/broker.conf");
const PROXY_JSON: &str = include_str!("src/main/resources/proxy.json");
/// The shortest run, one episode of each scenario, has more operations than this.
const LEAST_OPERATIONS: u64 = 1500;
/// As in the driver's `Cluster`.
const METRICS_PORT_DISTANCE: u16 = 2;
const START_LIMIT: Duration = Duration::from_secs(300);
/// Only a safeguard: the driver limits each of its waits.
const RUN_LIMIT: Duration = Duration::from_secs(4 * 3600);

/// `cargo xtask conformance` sets the variables.
#[test]
fn every_difference_from_apache_is_explained() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (theirs, ours) = (PortBlock::free(), PortBlock::free());
    let _apache = start_apache(&dir.path().join("apache"), theirs);
    let _ringmq = start_ringmq(dir.path(), ours);

    let operations = setting("RINGMQ_CONFORMANCE_OPERATIONS", 0);
    let episode = env::var("RINGMQ_CONFORMANCE_EPISODE").ok();
    let mut driver = java("ringmq.conformance.Main", dir.path());
    driver
        .args(["--apache", &ports(theirs).join(","), "--ringmq", &ports(ours).join(",")])
        .args(["--seed", &setting("RINGMQ_CONFORMANCE_SEED", 1).to_string()])
        .args(["--operations", &operations.to_string()])
        .args(episode.iter().flat_map(|number| ["--episode", number]));
    let (status, lines) = Process::start("the conformance driver", &mut driver).finish(RUN_LIMIT);
    assert!(
        status.success(),
        "the driver exited with {status}:\n{}",
        lines.join("\n")
    );
    println!("{}", lines.join("\n"));

    let total = lines.iter().find(|line| line.starts_with("TOTAL "));
    let total = total.expect("the report has totals");
    let (compared, succeeded) = (counter(total, "compared"), counter(total, "succeeded"));
    assert!(
        episode.is_some() || (compared >= operations.max(LEAST_OPERATIONS) && succeeded > compared / 2),
        "too few operations ran or succeeded: {total}"
    );
}

#[test]
fn the_manual_lists_the_accepted_differences() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = java("ringmq.conformance.Manual", dir.path());
    command.arg(workspace().join("docs/reference/differences.md"));
    command.args(env::var_os("RINGMQ_CONFORMANCE_UPDATE_MANUAL").map(|_set| "--update"));
    let (status, lines) = Process::start("the check of the manual", &mut command).finish(START_LIMIT);
    assert!(status.success(), "{}", lines.join("\n"));
}

fn start_apache(home: &Path, block: PortBlock) -> Process {
    std::fs::create_dir(home).expect("the temporary directory is writable");
    let mut command = java("ringmq.conformance.apache.Servers", home);
    let mut servers = Process::start("Apache's servers", command.arg(home).args(ports(block)));
    servers.await_line("`READY`", START_LIMIT, |line| line == "READY");
    servers
}

/// Two cores and four shards, so that the queues of a topic have different home shards and cores.
fn start_ringmq(dir: &Path, block: PortBlock) -> (Proxy, Process, Process) {
    let namesrv = Config::name_server(block).write(dir, "namesrv").boot();
    let config = Config::broker("broker-a", block, &dir.join("store"))
        .name_servers(&[block])
        .lines(BROKER_CONF)
        .lines(&format!(
            "metricsPromExporterPort={}",
            block.broker + METRICS_PORT_DISTANCE
        ))
        .lines("cores=2\nshards=4");
    let broker = config.write(dir, "broker").boot();
    let entries = PROXY_JSON.trim().trim_matches(['{', '}']);
    // By default, push consumers of FIFO groups get single messages, and batches could not be compared.
    let entries = format!(r#",{entries}, "enableFifoBatchDelivery": true"#);
    (Proxy::start_with(block, &entries), broker, namesrv)
}

fn ports(block: PortBlock) -> [String; 3] {
    [block.namesrv, block.broker, block.grpc].map(|port| port.to_string())
}

/// The C1 compiler and the serial collector need the least CPU time in a run of this length.
fn java(class: &str, home: &Path) -> Command {
    let built = jars();
    let mut command = Command::new("java");
    command
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms256m", "-Xmx1g"])
        .arg("-Dfile.encoding=UTF-8")
        .arg(format!("-Duser.home={}", home.display()))
        .arg(format!("-Djava.io.tmpdir={}", home.display()))
        .arg("-cp")
        .arg(format!("{0}/conformance.jar:{0}/lib/*", built.display()))
        .arg(class)
        .env_remove("NAMESRV_ADDR");
    command
}

fn jars() -> PathBuf {
    build_maven(
        "the conformance driver",
        "tests/apache/conformance",
        "conformance",
        "conformance.jar",
    )
}
