//! Addresses that are late, have no default route, or forward only some ports.

use super::LIMIT;
use tempfile::TempDir;
use tests::harness::{Process, binary, write};
use tests::hosts::Hosts;

struct Network(Hosts, TempDir);

impl Network {
    fn new(count: u8) -> Network {
        Network(
            Hosts::new(count).unwrap_or_else(|why| skip::because(&why)),
            tempfile::tempdir().unwrap(),
        )
    }

    fn run(&self, host: u8, script: &str) {
        assert!(
            self.0
                .command(host, "sh")
                .args(["-ec", script])
                .status()
                .unwrap()
                .success(),
            "{script}"
        );
    }

    fn start(&self, host: u8, program: &str, name: &str, lines: &str) -> Process {
        let (home, mut command) = (self.1.path(), self.0.command(host, binary(program)));
        Process::start(name, command.env("HOME", home).arg("-c").arg(write(home, name, lines)))
    }

    fn broker(&self, host: u8, name: &str, lines: &str) -> Process {
        let own = format!(
            "brokerName=a\ncores=1\nmappedFileSizeCommitLog=16777216\nstorePathRootDir=${{HOME}}/{name}-store\n"
        );
        self.start(host, "mqbroker", name, &(own + lines))
    }
}

#[test]
fn a_broker_is_retried_until_its_address_exists_and_needs_no_default_route() {
    let network = Network::new(1);
    for lines in ["bindAddress=10.0.0.1", "namesrvAddr=10.0.0.9:9876"] {
        network.run(1, "ip address flush dev eth0; ip route flush all");
        let (status, log) = network.broker(1, "broker", lines).finish(LIMIT);
        assert_eq!(status.code(), Some(255), "{log:#?}");
        network.run(1, "ip address add 10.0.0.1/24 dev eth0");
        let mut broker = network.broker(1, "broker", lines);
        let line = broker.await_line("the boot line", LIMIT, |line| line.contains("boot success"));
        assert!(line.contains("10.0.0.1:10911"), "{line}");
        broker.stop_cleanly(LIMIT);
    }
}

#[test]
fn the_address_of_a_bridge_is_advertised_only_if_the_name_servers_are_behind_it() {
    let network = Network::new(1);
    network.run(
        1,
        "ip link set eth0 down; ip link set eth0 name br-ex; ip link set br-ex up",
    );
    let (status, log) = network.broker(1, "broker", "namesrvAddr=10.9.0.9:9876").finish(LIMIT);
    assert_eq!(status.code(), Some(255), "{log:#?}");
    let mut broker = network.broker(1, "broker", "namesrvAddr=10.0.0.9:9876");
    let line = broker.await_line("the boot line", LIMIT, |line| line.contains("boot success"));
    assert!(line.contains("10.0.0.1:10911"), "{line}");
}

#[test]
fn a_slave_uses_the_own_address_of_a_master_whose_public_one_lacks_the_ha_port() {
    let network = Network::new(2);
    network.run(1, "ip address add 10.0.0.100/32 dev eth0");
    // Only the replies of that port are dropped, as by a firewall.
    network.run(1, "ip rule add from 10.0.0.100 sport 10912 blackhole");
    let mut name_server = network.start(1, "mqnamesrv", "names", "");
    name_server.await_boot(LIMIT);
    let mut master = network.broker(1, "master", "namesrvAddr=10.0.0.1:9876\nbrokerIP1=10.0.0.100");
    master.await_boot(LIMIT);
    let mut slave = network.broker(2, "slave", "namesrvAddr=10.0.0.1:9876\nbrokerId=1\nbrokerRole=SLAVE");
    slave.await_line("replication", LIMIT, |line| {
        line.contains("replicating from the master")
    });
    network.run(2, "ss -Htn state established dst 10.0.0.1:10912 | grep -q .");
}

#[test]
fn a_broker_does_not_share_a_port_that_was_taken_while_it_waited() {
    let network = Network::new(1);
    let lines = "listenPort=10912\nbrokerId=1\nbrokerRole=SLAVE\nhaMasterAddress=10.0.0.1:10912";
    let mut slave = network.broker(1, "slave", lines);
    slave.await_line("the wait", LIMIT, |line| line.contains("waiting for the master"));
    let _master = network.broker(1, "master", "");
    let (status, log) = slave.finish(LIMIT);
    assert!(
        !status.success() && log.concat().contains("failed to listen on 0.0.0.0:10912"),
        "{log:#?}"
    );
}
