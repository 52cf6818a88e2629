//! A static topic on two brokers: the published Java client sends and consumes while the published mqadmin moves its
//! queues.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;
use tests::harness::{Client, Process, binary};

const START_LIMIT: Duration = Duration::from_secs(60);
const RUN_LIMIT: Duration = Duration::from_secs(240);
const STOP_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn clients_continue_without_loss_while_queues_are_moved() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(binary("ringmq"));
    command
        .args(["up", "2m-noslave", "--data"])
        .arg(data.path())
        .args(["--namesrv-port", "21276", "--port", "21211", "--http-port", "21291"])
        .args(["--grpc-port", "21288"])
        .env_remove("NAMESRV_ADDR");
    let mut cluster = Process::start("ringmq up 2m-noslave", &mut command);
    cluster.await_line("line that starts with `ready`", START_LIMIT, |line| {
        line.starts_with("ready")
    });
    let outcome = std::panic::catch_unwind(|| Client::static_topics().start("127.0.0.1:21276").finish(RUN_LIMIT));
    // The servers are separate processes, which would outlive a killed `ringmq up`.
    cluster.stop(STOP_LIMIT);
    let (status, lines) = outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    println!("{}", lines.join("\n"));
    assert!(status.success(), "the clients exited with {status}");
    let result = lines.iter().find_map(|line| line.strip_prefix("RESULT "));
    let counters: BTreeMap<&str, i64> = result
        .expect("the clients print a RESULT line")
        .split(' ')
        .filter_map(|counter| counter.split_once('='))
        .map(|(name, value)| (name, value.parse().expect("a number")))
        .collect();
    assert!(counters["sent"] > 1000, "too few messages for a meaningful result");
    for nothing in [
        "failed",
        "backward",
        "live_missing",
        "fresh_missing",
        "out_of_order",
        "twice",
    ] {
        assert_eq!(counters[nothing], 0, "{nothing}");
    }
}
