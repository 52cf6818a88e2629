//! Testbed hosts: network namespaces on one bridge, with addresses that exist only inside them.
//!
//! The bridge has its own namespace, so the machine's network does not change. All namespaces are deleted on drop. A
//! host can be partitioned: the bridge silently drops its packets, as if a cable behind a switch were pulled.

use crate::harness::await_that;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A set of hosts on one network.
#[derive(Debug)]
pub struct Hosts {
    prefix: String,
    count: u8,
}

/// The public address of the NAT of [`Hosts::add_outside_host`].
pub const NAT: &str = "192.0.2.1";
/// The address of the host outside the NAT.
pub const OUTSIDE: &str = "192.0.2.2";

static NEXT: AtomicU32 = AtomicU32::new(0);

impl Hosts {
    /// Creates `count` hosts with the addresses 10.0.0.1, 10.0.0.2 and so on.
    ///
    /// # Errors
    /// If this machine cannot create network namespaces.
    pub fn new(count: u8) -> Result<Hosts, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("network namespaces need root".to_owned());
        }
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let hosts = Hosts {
            prefix: format!("ringmq-{}-{number}", std::process::id()),
            count,
        };
        hosts.make()?;
        Ok(hosts)
    }

    fn make(&self) -> Result<(), String> {
        let switch = self.switch();
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "bridge", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", "bridge", "up"])?;
        for host in 1..=self.count {
            let (name, port) = (self.name(host), port(host));
            ip(&["netns", "add", &name])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&[
                "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name,
            ])?;
            ip(&["-n", &switch, "link", "set", &port, "master", "bridge", "up"])?;
            let address = format!("{}/24", address(host));
            ip(&["-n", &name, "address", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
            // A broker without a configured address uses that of the default route.
            ip(&["-n", &name, "route", "add", "default", "dev", "eth0"])?;
            await_link((&switch, &port), (&name, "eth0"));
        }
        Ok(())
    }

    /// Adds a host that has no route to the others, and returns its number. It reaches them only through a NAT at
    /// [`NAT`], which forwards each `(public port, host, port)` and hides the source address.
    pub fn add_outside_host(&mut self, forwarded: &[(u16, u8, u16)]) -> u8 {
        skip::unless_installed("nft");
        self.count += 1;
        let (router, outside) = (self.switch(), self.name(self.count));
        let words = |line: String| ip(&line.split(' ').collect::<Vec<_>>()).unwrap_or_else(|error| panic!("{error}"));
        words(format!("netns add {outside}"));
        words(format!(
            "-n {router} link add wan up type veth peer name eth0 netns {outside}"
        ));
        words(format!("-n {router} address add {NAT}/24 dev wan"));
        words(format!("-n {router} address add {}/24 dev bridge", address(254)));
        words(format!("-n {outside} address add {OUTSIDE}/24 dev eth0"));
        words(format!("-n {outside} link set eth0 up"));
        words(format!("-n {outside} link set lo up"));
        await_link((&router, "wan"), (&outside, "eth0"));
        let rule = |(public, host, port): &(u16, u8, u16)| {
            format!("iifname wan tcp dport {public} dnat to {}:{port};", address(*host))
        };
        let table = format!(
            "table ip nat {{ chain inbound {{ type nat hook prerouting priority -100; {} }}; \
             chain outbound {{ type nat hook postrouting priority 100; ip saddr {OUTSIDE} masquerade; }}; }}",
            forwarded.iter().map(rule).collect::<String>()
        );
        let script = r#"echo 1 >/proc/sys/net/ipv4/ip_forward && nft "$0""#;
        let output = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{router}"))
            .args(["sh", "-c", script, &table])
            .output();
        assert!(output.as_ref().is_ok_and(|done| done.status.success()), "{output:?}");
        self.count
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.prefix)
    }

    fn name(&self, host: u8) -> String {
        format!("{}-{host}", self.prefix)
    }

    /// The command prefix that runs a program on a host. `ip netns exec` is unsuitable: it copies all mounts, which
    /// keeps test disks mounted.
    pub fn prefix(&self, host: u8) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net=/run/netns/{}", self.name(host))]
    }

    /// A command that runs `program` on a host.
    pub fn command(&self, host: u8, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let prefix = self.prefix(host);
        let mut command = Command::new(&prefix[0]);
        command.args(&prefix[1..]).arg(program);
        command.env_remove("NAMESRV_ADDR");
        command
    }

    /// Silently partitions a host; its link stays up. Disabling the bridge port is not enough, because the kernel
    /// enables it again on the link-up event, which can be a second late.
    pub fn cut_off(&self, host: u8) {
        self.set_port(host, &["nomaster"]);
    }

    /// Ends the partition of a host.
    pub fn reconnect(&self, host: u8) {
        self.set_port(host, &["master", "bridge"]);
    }

    /// Silently drops packets in one direction, by sending them to a MAC address that no host has.
    pub fn partition_one_way(&self, from: u8, to: u8) {
        self.set_neighbour(from, &["replace", &address(to), "lladdr", "02:00:00:00:00:00"]);
    }

    /// Ends a one-way partition.
    pub fn heal_one_way(&self, from: u8, to: u8) {
        self.set_neighbour(from, &["flush", "to", &address(to), "nud", "all"]);
    }

    fn set_neighbour(&self, host: u8, how: &[&str]) {
        let set = ip(&[&["-n", &self.name(host), "neighbour"], how, &["dev", "eth0"]].concat());
        set.unwrap_or_else(|error| panic!("{error}"));
    }

    fn set_port(&self, host: u8, how: &[&str]) {
        let (switch, port) = (self.switch(), port(host));
        let set = ip(&[&["-n", &switch, "link", "set", &port], how].concat());
        set.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Moves this thread, and the threads that it starts later, to a host.
    pub fn enter(&self, host: u8) {
        enter(&self.prefix(host));
    }
}

/// Like [`Hosts::enter`], for a prefix from [`Hosts::prefix`].
pub fn enter(prefix: &[String]) {
    let path = prefix.last().and_then(|word| word.strip_prefix("--net="));
    let path = path.expect("a prefix names a host");
    let space = File::open(path).unwrap_or_else(|e| panic!("cannot open {path}: {e}"));
    move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))
        .unwrap_or_else(|e| panic!("cannot enter {path}: {e}"));
}

/// The address of a host.
pub fn address(host: u8) -> String {
    format!("10.0.0.{host}")
}

fn port(host: u8) -> String {
    format!("port{host}")
}

/// Waits until both ends of a link, each a namespace and a device, carry packets. The kernel enables them some time
/// after `ip link set` has returned, and an ARP request that is lost meanwhile is repeated only after a second.
fn await_link(one: (&str, &str), other: (&str, &str)) {
    for (namespace, device) in [one, other] {
        await_that(
            &format!("{device} of {namespace} is up"),
            Duration::from_mins(1),
            || {
                let shown = ip(&["-n", namespace, "link", "show", device]);
                shown.unwrap_or_else(|error| panic!("{error}")).contains(" state UP ")
            },
        );
    }
}

/// Runs `ip`, and returns its output.
fn ip(arguments: &[&str]) -> Result<String, String> {
    let shown = || format!("ip {}", arguments.join(" "));
    let output = Command::new("ip")
        .args(arguments)
        .output()
        .map_err(|error| format!("{}: {error}", shown()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!(
        "{}: {}",
        shown(),
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for name in (1..=self.count).map(|host| self.name(host)).chain([self.switch()]) {
            if let Err(error) = ip(&["netns", "delete", &name])
                && !error.contains("No such file")
            {
                eprintln!("failed to delete a namespace: {error}");
            }
        }
    }
}

#[cfg(test)]
mod unit {
    use super::{Hosts, address};
    use std::io::{Read as _, Write as _};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::time::Duration;

    #[test]
    fn hosts_reach_each_other_until_one_is_cut_off() {
        let hosts = Hosts::new(2).unwrap_or_else(|why| skip::because(&why));
        let to: SocketAddr = format!("{}:4000", address(2)).parse().expect("an address");
        let connect = || TcpStream::connect_timeout(&to, Duration::from_millis(300));
        std::thread::scope(|scope| {
            let listening = scope.spawn(|| {
                hosts.enter(2);
                TcpListener::bind(to).expect("the address belongs to this host")
            });
            let listener = listening.join().expect("the listener is bound");
            let client = scope.spawn(|| {
                hosts.enter(1);
                connect()
                    .and_then(|mut s| s.write_all(b"x"))
                    .expect("they reach each other");
                hosts.cut_off(2);
                assert!(connect().is_err(), "the partitioned host is reachable");
                hosts.reconnect(2);
                connect().expect("they reach each other again");
            });
            // The connections wait in the backlog. After a failure of the client, `accept` would block forever.
            client.join().expect("the client's assertions hold");
            let mut got = [0];
            let (mut accepted, _peer) = listener.accept().expect("the other host connects");
            accepted.read_exact(&mut got).expect("a byte arrives");
            assert_eq!(&got, b"x");
        });
    }
}
