//! Unmodified RocketMQ clients against a running cluster: one test per client, each with all of its scenarios.
#![expect(clippy::print_stdout, reason = "the test reports its measurements")]

#[path = "clients/matrix.rs"]
mod matrix;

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
    let report = client.run(&cluster.namesrv());
    println!("passed (ms): {}", report.passed.join(", "));
    report
}

#[test]
fn java_clients_with_json_headers() {
    let report = run(&Client::java("JSON"));
    println!("{} Java scenarios passed with JSON headers", report.passed.len());
    report.assert_all_passed(98);
}

#[test]
fn java_clients_with_binary_headers() {
    let (scenarios, least) = skip::sample_or_full(("send_* pull* pop*", 21), ("all", 98));
    let report = run(&Client::java_scenarios(scenarios, "ROCKETMQ"));
    println!("{} Java scenarios passed with binary headers", report.passed.len());
    report.assert_all_passed(least);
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

/// These scenarios mostly wait and have no upper time bounds, so they need the lock only on a shared cluster.
#[test]
#[ignore = "long: installs the client and runs its scenarios"]
fn cpp_client() {
    let cluster = Cluster::on_two_cores();
    let _guard = matches!(cluster, Cluster::Existing { .. }).then(exclusive);
    let namesrv = &cluster.namesrv();
    std::thread::scope(|scope| {
        for (client, scenarios) in [(Client::cpp(), 6), (Client::later_cpp(), 1)] {
            scope.spawn(move || {
                let report = client.run(namesrv);
                println!("passed (ms): {}", report.passed.join(", "));
                report.assert_all_passed(scenarios);
            });
        }
    });
}

#[test]
fn published_mqadmin() {
    let report = run(&Client::mqadmin());
    println!("{} rows of mqadmin passed", report.passed.len());
    report.assert_all_passed(66);
}
