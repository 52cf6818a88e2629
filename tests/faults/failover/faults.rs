//! Faults that can be injected into a host, and their repairs.

use super::cluster::{Cluster, SERVERS, Service, WATCHED};
use std::time::Duration;
use tests::disks::{Filler, Frozen};

const FROZEN_MAX: Duration = Duration::from_secs(120);

/// A fault affects the watched broker on a host, unless its name indicates otherwise.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// kill -9.
    Killed,
    /// SIGTERM.
    Stopped,
    /// SIGSTOP.
    Paused,
    /// Killed, then restarted with an empty store.
    Replaced,
    /// The master is killed while it hands over.
    KilledInHandover,
    /// The slave is killed while this master hands over to it.
    SuccessorKilledInHandover,
    ControllerKilled,
    ControllerPaused,
    /// The host goes silent without closing its connections.
    ServerLost,
    /// Packets from the other servers are dropped; packets from clients arrive.
    ServerDeaf,
    /// Packets to the other servers are dropped; packets to clients arrive.
    ServerMute,
    /// The wall clock jumps by this many seconds.
    ClockJumps(i64),
    DiskFrozen,
    DiskFull,
    /// Every I/O call fails, and unsynced data is lost.
    DiskFails,
}

/// Undoes a fault, but does not restart processes.
pub(crate) type Repair = Box<dyn FnOnce(&mut Cluster)>;

impl Fault {
    pub(crate) fn inflict(self, cluster: &mut Cluster, host: u8) -> Repair {
        let (broker, controller) = (Service::Broker(WATCHED, host), Service::NameServer(host));
        let others = SERVERS.into_iter().filter(|other| *other != host);
        match self {
            Fault::Killed => cluster.kill(broker),
            Fault::Stopped => cluster.stop(broker),
            Fault::ControllerKilled => cluster.kill(controller),
            Fault::Replaced => {
                cluster.kill(broker);
                std::fs::remove_dir_all(cluster.store(WATCHED, host)).expect("a store can be removed");
            }
            Fault::KilledInHandover => {
                let successor = cluster.stall_handover(host);
                cluster.kill(broker);
                cluster.process(successor).resume();
            }
            Fault::SuccessorKilledInHandover => {
                let successor = cluster.stall_handover(host);
                cluster.kill(successor);
            }
            Fault::Paused => return pause(cluster, broker),
            Fault::ControllerPaused => return pause(cluster, controller),
            Fault::ServerLost => {
                cluster.servers.hosts.cut_off(host);
                let there = Service::all().filter(|service| service.host() == host);
                there.for_each(|service| cluster.kill(service));
                return Box::new(move |cluster| cluster.servers.hosts.reconnect(host));
            }
            Fault::ServerDeaf => return partition_links(cluster, others.map(|other| (other, host)).collect()),
            Fault::ServerMute => return partition_links(cluster, others.map(|other| (host, other)).collect()),
            Fault::ClockJumps(seconds) => {
                cluster.clock(host).set(seconds);
                return Box::new(move |cluster| cluster.clock(host).set(0));
            }
            Fault::DiskFrozen => return until_dropped(Frozen::freeze(cluster.disk(host).path(), FROZEN_MAX)),
            Fault::DiskFull => return until_dropped(Filler::fill(cluster.disk(host).path())),
            Fault::DiskFails => {
                cluster.disk(host).pull_the_plug();
                return Box::new(move |cluster| {
                    cluster.kill(broker);
                    cluster.disk(host).unmount();
                    cluster.disk(host).mount_again();
                });
            }
        }
        Box::new(|_cluster| {})
    }
}

fn pause(cluster: &Cluster, service: Service) -> Repair {
    cluster.process(service).pause();
    Box::new(move |cluster| cluster.process(service).resume())
}

fn partition_links(cluster: &Cluster, links: Vec<(u8, u8)>) -> Repair {
    for (from, to) in &links {
        cluster.servers.hosts.partition_one_way(*from, *to);
    }
    Box::new(move |cluster| {
        for (from, to) in links {
            cluster.servers.hosts.heal_one_way(from, to);
        }
    })
}

fn until_dropped(fault: impl Sized + 'static) -> Repair {
    Box::new(move |_cluster| drop(fault))
}
