//! Java 4.9 and 5.5, Go and gRPC clients on both sides of a NAT share consumer groups while their master is killed.
//!
//! Each client sends the bodies `NAME-1`, `NAME-2` and so on, and prints `SENT BODY` for an acknowledged one. Its
//! consumer prints `CONSUMED BODY`, but fails a body that ends in 0 until the broker redelivers it. The Java remoting
//! clients send those that end in 1 or 2 in transactions, and commit the latter only in a transaction check. For each
//! line of input, a client prints `DONE`.

use super::cluster::{CLIENTS, Cluster, MASTERS, NAME_SERVERS, SERVERS, SLAVES, Service, WATCHED, partner};
use std::cell::RefCell;
use std::collections::HashSet;
use std::time::{Duration, Instant};
use tests::harness::{Client, Process, Programs, Server, binary};
use tests::hosts::{NAT, OUTSIDE, address};
use tests::servers_on_hosts::name_servers;

/// Allows for the clients' route refresh, heartbeat and rebalance, and the invisible time of a pop that was lost.
const LIMIT: Duration = Duration::from_secs(240);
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
        forwarded.push((public - 2, broker.host(), port - 2));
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
        let (name, pops) = (format!("{client}-{}", self.name), client == "grpc");
        let (server, group) = match pops {
            true => (&self.proxy, grpc_group),
            false => (&self.name_servers, GROUP),
        };
        let program = program.clone().within(&self.prefix);
        Member {
            process: program.start_with(&[server, TOPIC, group, &name]),
            name,
            group,
            pops,
            sent: Vec::new(),
            consumed: HashSet::new(),
        }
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

fn output_of(process: Process) -> String {
    let (status, lines) = process.finish(LIMIT);
    assert!(status.success(), "{}", lines.join("\n"));
    lines.join("\n")
}

/// A running client, and the bodies that it has reported so far.
struct Member {
    name: String,
    group: &'static str,
    pops: bool,
    process: Process,
    sent: Vec<String>,
    consumed: HashSet<String>,
}

impl Member {
    fn read(&mut self) {
        let reports = RefCell::new((&mut self.sent, &mut self.consumed));
        self.process.write_line("");
        self.process.await_line(&self.name, LIMIT, |line| {
            let (sent, consumed) = &mut *reports.borrow_mut();
            sent.extend(line.strip_prefix("SENT ").map(str::to_owned));
            consumed.extend(line.strip_prefix("CONSUMED ").map(str::to_owned));
            line == "DONE"
        });
    }
}

/// Reads the clients' reports until `find_problem` finds none.
fn await_none(members: &mut [Member], find_problem: impl Fn(&[Member]) -> Option<String>) {
    let began = Instant::now();
    while let Some(problem) = find_problem(members) {
        let output = |member: &Member| format!("\n{}:\n{}", member.name, member.process.last_lines(6));
        assert!(
            began.elapsed() < LIMIT,
            "{problem}{}",
            members.iter().map(output).collect::<String>()
        );
        std::thread::sleep(Duration::from_millis(200));
        members.iter_mut().for_each(Member::read);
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
                let peers = members.iter().filter(|peer| peer.pops == member.pops);
                peers.filter(|peer| peer.consumed.contains(body)).count()
            };
            let is_own = |body: &&String| member.consumed.contains(*body) && readers(body) == 1;
            let (sent, own) = (sent.len(), new().flatten().filter(is_own).count());
            (sent.min(own) < SOME).then(|| format!("{when}, {} sent {sent} and alone consumed {own}", member.name))
        })
    });
    println!("{when}: all clients send and consume after {:.1?}", began.elapsed());
}

/// Waits until each group has consumed every message that is acknowledged by now.
fn await_nothing_lost(members: &mut [Member]) {
    let acknowledged: Vec<String> = members.iter().flat_map(|member| member.sent.clone()).collect();
    for group in members.iter().map(|member| member.group).collect::<HashSet<_>>() {
        let readers = |members: &[Member], body: &String| {
            let in_group = members.iter().filter(|member| member.group == group);
            in_group.filter(|member| member.consumed.contains(body)).count()
        };
        await_none(members, |members| {
            let lost: Vec<_> = acknowledged.iter().filter(|body| readers(members, body) == 0).collect();
            (!lost.is_empty()).then(|| format!("{group} has not consumed {lost:?}"))
        });
        let shared = acknowledged.iter().filter(|body| readers(members, body) > 1).count();
        let all = acknowledged.len();
        println!("{group} consumed all {all} messages, {shared} of them in several clients");
    }
}
