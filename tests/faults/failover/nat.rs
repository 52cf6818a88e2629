//! Java 4.9 and 5.5, Go and gRPC clients on both sides of a NAT share consumer groups while their master is killed.

use super::cluster::{CLIENTS, Cluster, MASTERS, NAME_SERVERS, SERVERS, SLAVES, Service, WATCHED, partner};
use super::members::{Member, await_none, await_nothing_lost, output_of};
use std::time::Instant;
use tests::harness::{Client, Process, Programs, Server, binary};
use tests::hosts::{NAT, OUTSIDE, address};
use tests::servers_on_hosts::name_servers;

const TOPIC: &str = "orders";
/// The group of the remoting clients.
const GROUP: &str = "shop";
const PROXY_HOST: u8 = 1;
const PUBLIC_GRPC_PORT: u16 = 28_081;

#[test]
#[ignore = "long: eight clients with their default intervals"]
fn clients_on_both_sides_of_a_nat_lose_nothing_in_one_group() {
    fail_over(GROUP);
}

/// In one group, the pops could hide a message that the pulls have lost, and the reverse.
#[test]
#[ignore = "long: eight clients with their default intervals"]
fn clients_on_both_sides_of_a_nat_lose_nothing_in_a_group_per_protocol() {
    fail_over("shop-grpc");
}

fn fail_over(grpc_group: &'static str) {
    let mut cluster = Cluster::new(Programs::Current).unwrap_or_else(|why| skip::because(&why));
    let (programs, outside) = (Client::members(), add_nat(&mut cluster));
    cluster.broker_keys = "transactionTimeOut=1000\ntransactionCheckInterval=3000\ntransactionCheckMax=100\n";
    cluster.start();
    let master = cluster.await_in_sync().0;
    let file = cluster.servers.write(PROXY_HOST, "rmq-proxy.json", "{}");
    let proxy = Server::new("mqproxy", file).option("-n", &name_servers(&SERVERS));
    let _proxy = cluster.servers.boot(PROXY_HOST, &proxy);
    let inside = Side {
        name: "inside",
        prefix: cluster.servers.hosts.prefix(CLIENTS),
        name_servers: name_servers(&SERVERS),
        proxy: format!("{}:8081", address(PROXY_HOST)),
    };
    // All queues are in the replica group that fails over.
    let public = |host| public_address(Service::Broker(WATCHED, host));
    outside.mqadmin(&format!("updateTopic -b {} -t {TOPIC} -r 12 -w 12", public(master)));
    outside.mqadmin(&format!("updateSubGroup -c DefaultCluster -g {grpc_group}"));

    let mut members = Vec::new();
    for (name, program) in programs {
        members.extend([&inside, &outside].map(|side| side.start(name, &program, grpc_group)));
        // JVMs that all start at once miss their timeouts on a small machine.
        members.iter_mut().for_each(Member::read);
    }
    await_shared_consumption(&mut members, "before the failover");
    cluster.kill(Service::Broker(WATCHED, master));
    for name_server in SERVERS {
        cluster.await_route(name_server, partner(master));
    }
    await_shared_consumption(&mut members, "after the failover");
    await_nothing_lost(&mut members);

    for mqadmin in [Side::mqadmin, Side::apache_mqadmin] {
        let listed = mqadmin(&outside, "clusterList");
        assert!(listed.contains(&public(partner(master))), "{listed}");
        assert!(!listed.contains("10.0.0."), "{listed}");
        let listed = mqadmin(&inside, "clusterList");
        assert!(listed.contains("10.0.0.") && !listed.contains(NAT), "{listed}");
        let connected = mqadmin(&outside, &format!("consumerConnection -g {GROUP}"));
        for host in [&address(CLIENTS), OUTSIDE] {
            assert_eq!(connected.matches(&format!("{host}@")).count(), 3, "{connected}");
        }
    }
    let sent = outside.mqadmin(&format!("sendMessage -t {TOPIC} -p admin"));
    assert!(sent.contains("SEND_OK"), "{sent}");
}

fn add_nat(cluster: &mut Cluster) -> Side {
    let mut forwarded = vec![(PUBLIC_GRPC_PORT, PROXY_HOST, 8081)];
    for service in Service::all() {
        let (public, port) = service.external_ports();
        forwarded.push((public, service.host(), port));
    }
    for broker in MASTERS.into_iter().chain(SLAVES) {
        let (public, port) = broker.external_ports();
        // The VIP channel is on the port below the listener's.
        forwarded.push((public - 2, broker.host(), port - 1));
    }
    cluster.is_behind_nat = true;
    let host = cluster.servers.hosts.add_outside_host(&forwarded);
    Side {
        name: "outside",
        prefix: cluster.servers.hosts.prefix(host),
        name_servers: NAME_SERVERS.map(public_address).join(";"),
        proxy: format!("{NAT}:{PUBLIC_GRPC_PORT}"),
    }
}

fn public_address(service: Service) -> String {
    format!("{NAT}:{}", service.external_ports().0)
}

/// A host of clients, and the addresses that they are configured with.
struct Side {
    name: &'static str,
    prefix: Vec<String>,
    name_servers: String,
    proxy: String,
}

impl Side {
    fn start(&self, client: &str, program: &Client, grpc_group: &'static str) -> Member {
        let name = format!("{client}-{}", self.name);
        let (server, group) = match client == "grpc" {
            true => (&self.proxy, grpc_group),
            false => (&self.name_servers, GROUP),
        };
        let program = program.clone().within(&self.prefix);
        Member::start(&program, server, (TOPIC, group), name)
    }

    fn mqadmin(&self, line: &str) -> String {
        let mut command = std::process::Command::new(&self.prefix[0]);
        command.args(&self.prefix[1..]).arg(binary("mqadmin"));
        command.args(line.split(' ')).args(["-n", &self.name_servers]);
        output_of(Process::start("mqadmin", &mut command))
    }

    fn apache_mqadmin(&self, line: &str) -> String {
        let mqadmin = Client::mqadmin_command(&line.split(' ').collect::<Vec<_>>());
        output_of(mqadmin.within(&self.prefix).start_with(&["-n", &self.name_servers]))
    }
}

/// Waits until every client has sent new messages, and has consumed new ones that no other client of its protocol has.
fn await_shared_consumption(members: &mut [Member], when: &str) {
    const SOME: usize = 30;
    members.iter_mut().for_each(Member::read);
    let earlier: Vec<usize> = members.iter().map(|member| member.sent.len()).collect();
    let began = Instant::now();
    await_none(members, |members| {
        let new = || members.iter().zip(&earlier).map(|(member, from)| &member.sent[*from..]);
        members.iter().zip(new()).find_map(|(member, sent)| {
            let readers = |body: &String| {
                let peers = members.iter().filter(|peer| peer.pops() == member.pops());
                peers.filter(|peer| peer.consumed.contains_key(body)).count()
            };
            let is_own = |body: &&String| member.consumed.contains_key(*body) && readers(body) == 1;
            let (sent, own) = (sent.len(), new().flatten().filter(is_own).count());
            (sent.min(own) < SOME).then(|| format!("{when}, {} sent {sent} and alone consumed {own}", member.name))
        })
    });
    println!("{when}: all clients send and consume after {:.1?}", began.elapsed());
}
