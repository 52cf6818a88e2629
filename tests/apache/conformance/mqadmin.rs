//! Starts equal clusters of both products, and the driver that compares Apache's `mqadmin` with ours on them.

use super::{RUN_LIMIT, START_LIMIT, jars, java};
use std::path::Path;
use std::process::Command;
use std::{env, fs};
use tests::harness::{Config, PortBlock, Process, binary, counter, setting};

const BROKER_CONF: &str = include_str!("src/main/resources/mqadmin/broker.conf");
const BROKERS: [&str; 4] = ["broker-a", "broker-b", "broker-c", "broker-c"];
/// Every seed has more command lines than this.
const LEAST_LINES: u64 = 2000;
const IS_ISOLATED: &str = "RINGMQ_CONFORMANCE_IS_ISOLATED";
/// Apache's message queries always write to this directory.
const ISOLATE: &str =
    r#"ip link set lo up; mkdir -p /tmp/rocketmq; mount -t tmpfs tmpfs /tmp/rocketmq; exec "$0" "$@""#;

/// `cargo xtask conformance --mqadmin` sets the variables, and `cargo xtask test --all` the fresh seed.
#[test]
#[ignore = "long: runs thousands of commands"]
fn commands_have_the_effects_of_apaches() {
    if env::var_os(IS_ISOLATED).is_none() {
        return run_isolated();
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [theirs, ours] = [(); 2].map(|()| BROKERS.map(|_name| PortBlock::free()));
    let _servers = (
        start_apache(&dir.path().join("apache"), &theirs),
        start_ringmq(dir.path(), &ours),
    );

    let commands = env::var("RINGMQ_CONFORMANCE_COMMANDS").unwrap_or_else(|_unset| ".*".to_owned());
    let seed = setting("RINGMQ_CONFORMANCE_SEED", setting("PROPTEST_RNG_SEED", 1));
    let mut driver = java("ringmq.conformance.mqadmin.Main", dir.path());
    driver
        .args([ports(&theirs), ports(&ours)])
        .arg(fs::canonicalize(binary("mqadmin")).expect("the program exists"))
        .args([&seed.to_string(), &commands])
        .current_dir(dir.path())
        // Java encodes the arguments of a process as the locale says.
        .env("LC_ALL", "C.UTF-8");
    let (status, lines) = Process::start("the driver", &mut driver).finish(RUN_LIMIT);
    println!("{}", lines.join("\n"));
    assert!(status.success(), "the driver exited with {status}");

    let total = lines.iter().find(|line| line.starts_with("TOTAL "));
    let total = total.expect("the report has totals");
    let (compared, succeeded) = (counter(total, "compared"), counter(total, "succeeded"));
    assert!(
        compared > 0 && (commands != ".*" || compared >= LEAST_LINES && succeeded > compared / 2),
        "too few commands ran or succeeded: {total}"
    );
}

/// Runs the test again in a network that has only loopback, because Apache's controller and replication listen on all
/// interfaces.
fn run_isolated() {
    skip::unless_installed("unshare");
    skip::unless_installed("ip");
    let isolated = |program: &Path| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--mount", "sh", "-ec", ISOLATE]);
        command.arg(program).env(IS_ISOLATED, "1");
        command
    };
    let succeeds = |command: &mut Command| command.status().expect("unshare is installed").success();
    if !succeeds(&mut isolated(Path::new("true"))) {
        skip::because("this user cannot create namespaces");
    }
    // Maven needs the network.
    jars();
    let mut test = isolated(&env::current_exe().expect("a running test has a path"));
    assert!(succeeds(test.args(["mqadmin::", "--ignored", "--nocapture"])));
}

/// The name server with its controller, two masters, and a second cluster with an elected master and its slave.
fn configs(dir: &Path, blocks: &[PortBlock; 4]) -> Vec<Config> {
    let first = &blocks[..1];
    let name_server = Config::name_server_with_controller(first, 0, dir)
        .lines("serverChannelMaxIdleTimeSeconds=3600\nnotifyBrokerRoleChanged=false");
    let brokers = BROKERS.iter().zip(blocks).map(|(&name, block)| {
        let config = Config::broker(name, *block, &dir.join(format!("store-{}", block.broker)))
            .name_servers(first)
            .lines(BROKER_CONF)
            .set("haListenPort", block.broker + 1);
        match name {
            "broker-c" => config.controllers(first).set("brokerClusterName", "Elected"),
            _ => config,
        }
    });
    [name_server].into_iter().chain(brokers).collect()
}

fn start_apache(home: &Path, blocks: &[PortBlock; 4]) -> Process {
    fs::create_dir(home).expect("the temporary directory is writable");
    let mut command = java("ringmq.conformance.apache.AdminServers", home);
    command.arg(home);
    for (number, config) in configs(home, blocks).iter().enumerate() {
        let file = home.join(format!("{number}.conf"));
        fs::write(&file, config.to_string()).expect("the temporary directory is writable");
        command.arg(file);
    }
    let mut servers = Process::start("Apache's servers", &mut command);
    servers.await_line("`READY`", START_LIMIT, |line| line == "READY");
    servers
}

fn start_ringmq(dir: &Path, blocks: &[PortBlock; 4]) -> Vec<Process> {
    let boot = |(number, config): (usize, Config)| {
        let config = config.lines(if number == 0 { "" } else { "cores=1\nshards=2" });
        config.write(dir, &number.to_string()).boot()
    };
    configs(dir, blocks).into_iter().enumerate().map(boot).collect()
}

/// As the driver's `Site` takes them.
fn ports(blocks: &[PortBlock; 4]) -> String {
    let [a, b, master, slave] = blocks.map(|block| block.broker);
    let name_server = blocks[0].namesrv;
    format!("{name_server},{},{a},{b},{master},{slave}", name_server + 1)
}
