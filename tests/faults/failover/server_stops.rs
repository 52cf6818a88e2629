//! Graceful stops, in which a broker serves until its clients have moved.

use super::cluster::{CLIENTS, Cluster, SERVERS, Service, WATCHED, partner, watched_address};
use std::time::{Duration, Instant};
use tests::harness::{Client, Process, Programs, Server, build_maven, counter};
use tests::hosts::address;
use tests::servers_on_hosts::name_servers;

/// Longer than the invisible time, which a pop that was lost with its proxy has to wait out.
const LIMIT: Duration = Duration::from_secs(150);

/// Each server stops with all its processes at once, as in a node drain, under Java clients with default settings. Each
/// server also runs a proxy, and the gRPC client knows all three.
#[test]
#[ignore = "long: the brokers of each server forward for 70 s"]
fn stopping_each_server_in_turn_fails_no_send() {
    let mut cluster = Cluster::new(Programs::Current).unwrap_or_else(|why| skip::because(&why));
    cluster.broker_keys = "enableShutdownGracefully=true\n";
    cluster.start();
    cluster.await_in_sync();
    for command in [
        "updateTopic -t plain -r 4 -w 4",
        "updateTopic -t ordered -r 4 -w 4",
        "updateTopic -t requests -r 2 -w 2",
        "updateTopic -t fifo -r 4 -w 4 -a +message.type=FIFO",
        "updateSubGroup -g shop -o true",
    ] {
        cluster.mqadmin(&format!("{command} -c DefaultCluster"));
    }
    let mut remaining = Vec::from(SERVERS.map(|host| (host, proxy(&cluster, host))));
    let remoting = Client::defaults().within(&cluster.servers.hosts.prefix(CLIENTS));
    let mut clients = [remoting.start_with(&[&name_servers(&SERVERS)]), grpc_client(&cluster)];
    let mut totals = progress(&mut clients, "start");
    let mut restarted = Vec::new();
    while !remaining.is_empty() {
        let (master, leader) = (cluster.await_in_sync().0, cluster.await_leader());
        // In this order, at least one master stops together with the leading controller.
        remaining.sort_by_key(|(host, _proxy)| *host != leader);
        let (host, stopping) = remaining.remove(0);
        cluster.stop_server(host, stopping);
        cluster.start();
        restarted.push(proxy(&cluster, host));
        totals = progress(
            &mut clients,
            &format!("server {host} (master on {master}, leader on {leader})"),
        );
    }
    assert!(
        totals.iter().all(|line| counter(line, "failedSends") == 0),
        "{totals:?}"
    );
    assert_eq!(counter(&totals[1], "outOfOrder"), 0, "{totals:?}");
}

#[test]
#[ignore = "long: the broker serves for 40 s"]
fn a_master_that_is_deposed_during_its_stop_serves_for_the_rest_of_the_wait() {
    let mut cluster = Cluster::new(Programs::Current).unwrap_or_else(|why| skip::because(&why));
    cluster.broker_keys = "enableShutdownGracefully=true\nshutdownWaitTimeSeconds=40\n";
    cluster.start();
    let (host, _epoch) = cluster.await_in_sync();
    let mut master = cluster.take(Service::Broker(WATCHED, host));
    // The slave never acknowledges the end of the log, so the handover cannot succeed.
    let slave = Service::Broker(WATCHED, partner(host));
    cluster.process(slave).pause();
    let signaled = Instant::now();
    master.terminate();
    master.await_line("the stop", LIMIT, |line| line.contains("stopping the broker"));
    master.pause();
    cluster.kill(slave);
    cluster.start_one(slave);
    cluster.await_route(SERVERS[0], partner(host));
    master.resume();
    master.await_boot(LIMIT);
    master.await_line("the wait", LIMIT, |line| line.contains("serving clients for"));
    cluster.mqadmin(&format!("getBrokerConfig -b {}", watched_address(host)));
    master.stop_cleanly(LIMIT);
    assert!(signaled.elapsed() >= Duration::from_secs(40));
}

fn proxy(cluster: &Cluster, host: u8) -> Process {
    let file = cluster.servers.write(host, "rmq-proxy.json", "{}");
    cluster.servers.boot(
        host,
        &Server::new("mqproxy", file).option("-n", &name_servers(&SERVERS)),
    )
}

fn grpc_client(cluster: &Cluster) -> Process {
    let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
    let endpoints = SERVERS.map(|host| format!("{}:8081", address(host))).join(";");
    let mut command = cluster.servers.hosts.command(CLIENTS, "java");
    command
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"])
        .arg(format!("-Duser.home={}", cluster.servers.home(CLIENTS).display()))
        .args(["-cp", &format!("{0}/grpc.jar:{0}/lib/*", out.display())])
        .args(["ringmq.grpc.FifoLoad", &endpoints, "fifo", "shop"]);
    Process::start("java", &mut command)
}

/// Waits until every client has sent more messages, and returns their totals.
fn progress(clients: &mut [Process; 2], event: &str) -> [String; 2] {
    clients.each_mut().map(|client| {
        client.write_line("");
        let line = client.await_line("progress", LIMIT, |line| line.starts_with("PROGRESS"));
        println!("{event}: {line}");
        line
    })
}
