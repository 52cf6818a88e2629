//! `ringmq up` behind a port mapping that it cannot reach itself.

use std::net::TcpStream;
use std::time::Duration;
use tests::harness::{Process, binary};
use tests::hosts::{Hosts, address};

#[test]
fn advertised_addresses_are_in_routes_and_need_not_be_reachable_from_the_broker() {
    let hosts = Hosts::new(2).unwrap_or_else(|why| skip::because(&why));
    let data = tempfile::tempdir().unwrap();
    let mut command = hosts.command(1, binary("ringmq"));
    command.args(["up", "--advertise", "localhost:20911", "--external", "[::1]", "--data"]);
    let mut up = Process::start("ringmq", command.arg(data.path()));
    up.await_line("the ready line", Duration::from_secs(60), |line| {
        line.starts_with("ready in ")
    });
    for (port, expected) in [(9876, "localhost:20911"), (9877, "[::1]:10911")] {
        let mut command = hosts.command(2, binary("mqadmin"));
        let route = command
            .args(["topicRoute", "-t", "ringmq-up", "-n", &format!("{}:{port}", address(1))])
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&route.stdout).contains(expected), "{route:?}");
    }
    hosts.enter(2);
    for port in [10911, 8081, 5557] {
        TcpStream::connect((address(1), port)).unwrap();
    }
}
