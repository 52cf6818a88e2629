//! Unmodified RocketMQ clients against a running cluster: one test per client, each with all of its scenarios.

use std::sync::{Mutex, MutexGuard, PoisonError};
use tests::harness::{Client, Cluster, Report};

/// Clients run one at a time: scenarios measure times, and mqadmin briefly revokes the broker's write permission.
static EXCLUSIVE: Mutex<()> = Mutex::new(());

fn exclusive() -> MutexGuard<'static, ()> {
    EXCLUSIVE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run(client: &Client) -> Report {
    let _guard = exclusive();
    let cluster = Cluster::on_two_cores();
    client.run(&cluster.namesrv())
}

#[test]
fn java_clients_with_json_headers() {
    let report = run(&Client::java("JSON"));
    println!("{} Java scenarios passed with JSON headers", report.passed.len());
    report.assert_all_passed(97);
}

#[test]
fn java_clients_with_binary_headers() {
    let report = run(&Client::java("ROCKETMQ"));
    println!("{} Java scenarios passed with binary headers", report.passed.len());
    report.assert_all_passed(97);
}

#[test]
fn go_clients() {
    let report = run(&Client::go());
    println!("{} Go scenarios passed", report.passed.len());
    report.assert_all_passed(17);
}

#[test]
#[ignore = "long: compiles the client and its dependencies"]
fn rust_client() {
    let report = run(&Client::rust());
    println!("{} Rust scenarios passed", report.passed.len());
    report.assert_all_passed(4);
}

#[test]
fn cpp_client() {
    for (client, scenarios) in [(Client::cpp(), 6), (Client::later_cpp(), 1)] {
        let report = run(&client);
        println!("{} C++ scenarios passed", report.passed.len());
        report.assert_all_passed(scenarios);
    }
}

#[test]
fn published_mqadmin() {
    let report = run(&Client::mqadmin());
    println!("{} rows of mqadmin passed", report.passed.len());
    report.assert_all_passed(56);
}
