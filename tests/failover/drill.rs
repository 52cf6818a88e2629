//! A cluster under the load of Java clients, in which faults come and go.
//!
//! One client asks for routes each second: its longest time without SEND_OK is the figure. The other one keeps its routes for half a minute, as
//! clients do by default, so it goes on sending to a master that is none any more. What that one acknowledged would be missing in the end, or
//! share a queue offset with another message.

use crate::cluster::{CLIENTS, Cluster, MASTERS, SERVERS, SLAVES, Service};
use crate::faults::{Fault, Mending};
use checker::Report;
use std::time::{Duration, Instant};
use tests::harness::{JavaLoad, Waits, assert_nothing_lost, seed};
use tests::servers_on_hosts::name_servers;

/// Messages that show that sending goes on.
const SOME: u64 = 200;
/// How long a fault lasts that nobody takes over for: longer than anybody in the cluster waits for anybody.
const OUTAGE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_secs(1);

/// A server, by what runs on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    Master,
    Slave,
    /// The controller that leads.
    Leader,
    /// Controllers are started again until the master's leads.
    MasterAndLeader,
}

/// What must happen while faults last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    SlaveTakesOver,
    SendsGoOn,
    /// Nobody may be elected, and nobody has a majority for going on alone.
    NothingIsAcknowledged,
}

pub(crate) struct Drill {
    pub(crate) quick: JavaLoad,
    pub(crate) stale: JavaLoad,
    pub(crate) cluster: Cluster,
    seed: u64,
    waits: Waits,
}

impl Drill {
    pub(crate) fn start(mut cluster: Cluster) -> Drill {
        cluster.start();
        if cluster.elects {
            cluster.await_in_sync();
        }
        let (host, names) = (cluster.servers.hosts.prefix(CLIENTS), name_servers(&SERVERS));
        let load = |topic, more: &[&str]| {
            let mut load = JavaLoad::start_with(&host, topic, &[&["--namesrv", &names, "--pause", "4"], more].concat());
            load.await_more(SOME);
            load
        };
        let seed = seed();
        Drill {
            quick: load("it_quick", &["--poll", &POLL.as_millis().to_string()]),
            stale: load("it_stale", &["--threads", "2", "--queues", "2"]),
            cluster,
            seed,
            waits: Waits::new(seed),
        }
    }

    /// Lets these faults happen at once and mends them; gives the longest time without SEND_OK.
    pub(crate) fn play(&mut self, faults: &[(At, Fault)], then: Then) -> Duration {
        if faults.iter().any(|(at, _fault)| *at == At::MasterAndLeader) {
            self.move_leader_to_master();
        }
        self.gap();
        // Anywhere between two looks of the client.
        std::thread::sleep(self.waits.wait(POLL));
        let ((master, epoch), leader) = (self.cluster.await_in_sync(), self.cluster.await_leader());
        let slave = MASTERS[0].host() + SLAVES[0].host() - master;
        // The worst choice, where the whole server is hit.
        self.quick.choose_name_server(&name_servers(&[master]));
        let begin = Instant::now();
        let inflict = |(at, fault): &(At, Fault)| {
            let host = match at {
                At::Master | At::MasterAndLeader => master,
                At::Slave => slave,
                At::Leader => leader,
            };
            fault.inflict(&mut self.cluster, host)
        };
        let mendings: Vec<Mending> = faults.iter().map(inflict).collect();
        print!("{faults:?}: ");
        let gap = match then {
            Then::SlaveTakesOver => {
                let name_server = if self.cluster.runs(Service::NameServer(slave)) {
                    slave
                } else {
                    SERVERS[0]
                };
                self.cluster.await_route(name_server, slave);
                print!("new master in the routes after {:.2?}, ", begin.elapsed());
                self.gap()
            }
            Then::SendsGoOn => {
                std::thread::sleep(OUTAGE);
                self.gap()
            }
            Then::NothingIsAcknowledged => self.assert_silence(),
        };
        mendings.into_iter().for_each(|mend| mend(&mut self.cluster));
        self.cluster.start();
        let elections = self.cluster.await_in_sync().1 - epoch;
        println!(
            "no SEND_OK for {gap:.2?}, while it is mended for {:.2?}; elections: {elections}",
            self.gap()
        );
        gap
    }

    fn assert_silence(&mut self) -> Duration {
        // Answers that were under way come in the first part.
        let [before, after] = [POLL, OUTAGE].map(|time| {
            std::thread::sleep(time);
            self.quick.acknowledged() + self.stale.acknowledged()
        });
        assert_eq!(before, after, "messages were acknowledged");
        POLL + OUTAGE
    }

    fn move_leader_to_master(&mut self) {
        for attempt in 1..=40 {
            let ((master, _epoch), leader) = (self.cluster.await_in_sync(), self.cluster.await_leader());
            if leader == master {
                return;
            }
            // Raft draws its election timeout once per start, so a controller that drew a long one loses every election.
            let restarted = if attempt % 4 == 0 { master } else { leader };
            self.cluster.kill(Service::NameServer(restarted));
            self.cluster.await_leader();
            self.cluster.start();
        }
        panic!("the controller beside the master never leads");
    }

    /// Stops and starts these, one after the other.
    pub(crate) fn restart(&mut self, why: &str, services: impl IntoIterator<Item = Service>) {
        for service in services {
            self.gap();
            self.cluster.stop(service);
            self.cluster.start();
            // The client looks for routes meanwhile.
            std::thread::sleep(POLL);
            println!("{why}, {service:?}: no SEND_OK for {:.2?}", self.gap());
        }
    }

    /// Waits until sending goes on; gives the longest time without SEND_OK since the last call.
    fn gap(&mut self) -> Duration {
        self.quick.await_more(SOME);
        self.quick.longest_gap()
    }

    /// Reads everything back.
    pub(crate) fn end(self) -> [Report; 2] {
        let reports = [self.quick.result(), self.stale.result()];
        reports.iter().for_each(|report| println!("{report}"));
        reports
    }

    /// The same; what was acknowledged must be there, once and in order.
    pub(crate) fn judge(self) {
        let seed = self.seed;
        self.end()
            .iter()
            .for_each(|report| assert_nothing_lost(report, SOME, seed));
    }
}
