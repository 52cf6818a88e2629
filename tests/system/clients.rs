//! Unmodified RocketMQ clients against a running cluster: one test per client, each with all of its scenarios.

mod features;
mod matrix;

use std::fs::File;
use tests::harness::{Client, Cluster, Report, lock};

/// On a shared cluster, clients run one at a time, because mqadmin briefly revokes the broker's write permission.
fn exclusive(cluster: &Cluster) -> Option<File> {
    matches!(cluster, Cluster::Existing { .. }).then(|| lock("existing-cluster"))
}

fn run(client: &Client) -> Report {
    let cluster = Cluster::on_two_cores();
    let _guard = exclusive(&cluster);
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
    let report = run(&Client::java("ROCKETMQ"));
    println!("{} Java scenarios passed with binary headers", report.passed.len());
    report.assert_all_passed(98);
}

#[test]
fn go_clients() {
    let report = run(&Client::go());
    println!("{} Go scenarios passed", report.passed.len());
    report.assert_all_passed(17);
}

#[test]
#[ignore = "ci: compiles the client and its dependencies"]
fn rust_client() {
    let report = run(&Client::rust());
    println!("{} Rust scenarios passed", report.passed.len());
    report.assert_all_passed(4);
}

#[test]
#[ignore = "ci: installs the client and runs its scenarios"]
fn cpp_client() {
    let cluster = Cluster::on_two_cores();
    let _guard = exclusive(&cluster);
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
