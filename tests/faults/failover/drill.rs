//! Injects and repairs faults in a cluster under load from Java clients.
//!
//! One client refreshes its routes every second; its longest time without SEND_OK is the measured result. The other
//! caches routes for the default 30 s, so it keeps sending to a former master. If that broker acknowledged a message,
//! the message would be missing at the end or share a queue offset with another one.

use super::cluster::{CLIENTS, Cluster, SERVERS, Service, partner};
use super::faults::{Fault, Repair};
use checker::Report;
use std::time::{Duration, Instant};
use tests::harness::{JavaLoad, Waits, assert_nothing_lost, seed};
use tests::servers_on_hosts::name_servers;

/// Number of acknowledged messages which shows that sending has resumed.
pub(crate) const SOME: u64 = 60;
/// Duration of a fault that causes no failover; longer than every timeout in the cluster.
const OUTAGE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_secs(1);

/// Selects a host by the role that it currently has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    Master,
    Slave,
    /// The controller leader.
    Leader,
    /// Controllers are restarted until the leader is on the master's host.
    MasterAndLeader,
}

/// The expected behavior while the faults last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    SlaveTakesOver,
    SendsContinue,
    /// No broker is eligible for election, and the master cannot get a majority to continue alone.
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
        // At the full rate, unoptimized brokers use a whole CPU.
        let pause_ms = skip::sample_or_full("20", "4");
        let load = |topic, more: &[&str]| {
            let mut load = JavaLoad::start_with(
                &host,
                topic,
                &[&["--namesrv", &names, "--pause", pause_ms], more].concat(),
            );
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

    /// Injects these faults together, then repairs them. Returns the longest time without SEND_OK.
    pub(crate) fn inject(&mut self, faults: &[(At, Fault)], then: Then) -> Duration {
        if faults.iter().any(|(at, _fault)| *at == At::MasterAndLeader) {
            self.move_leader_to_master();
        }
        self.gap();
        // Starts at a random point between two route refreshes.
        std::thread::sleep(self.waits.wait(POLL));
        let ((master, epoch), leader) = (self.cluster.await_in_sync(), self.cluster.await_leader());
        let slave = partner(master);
        // The worst choice if the master's whole host fails.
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
        let repairs: Vec<Repair> = faults.iter().map(inflict).collect();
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
            Then::SendsContinue => {
                std::thread::sleep(OUTAGE);
                self.gap()
            }
            Then::NothingIsAcknowledged => self.assert_silence(),
        };
        repairs.into_iter().for_each(|repair| repair(&mut self.cluster));
        self.cluster.start();
        let elections = self.cluster.await_in_sync().1 - epoch;
        println!(
            "no SEND_OK for {gap:.2?}, and for {:.2?} during the repair; elections: {elections}",
            self.gap()
        );
        gap
    }

    fn assert_silence(&mut self) -> Duration {
        // In-flight responses arrive during the first sleep.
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
            // Raft draws its election timeout once per start, so a controller that drew a long one loses every
            // election.
            let restarted = if attempt % 4 == 0 { master } else { leader };
            self.cluster.kill(Service::NameServer(restarted));
            self.cluster.await_leader();
            self.cluster.start();
        }
        panic!("the controller on the master's host never became the leader");
    }

    /// Restarts these services one at a time.
    pub(crate) fn restart(&mut self, why: &str, services: impl IntoIterator<Item = Service>) {
        for service in services {
            self.gap();
            self.cluster.stop(service);
            self.cluster.start();
            // Lets the client refresh its routes.
            std::thread::sleep(POLL);
            println!("{why}, {service:?}: no SEND_OK for {:.2?}", self.gap());
        }
    }

    /// Waits until sending resumes. Returns the longest time without SEND_OK since the last call.
    fn gap(&mut self) -> Duration {
        self.quick.await_more(SOME);
        self.quick.longest_gap()
    }

    /// Stops the load and reads all messages back.
    pub(crate) fn end(self) -> [Report; 2] {
        let reports = [self.quick.result(), self.stale.result()];
        reports.iter().for_each(|report| println!("{report}"));
        reports
    }

    /// Like `end`, and asserts that every acknowledged message is stored once and in order.
    pub(crate) fn verify(self) {
        let seed = self.seed;
        self.end()
            .iter()
            .for_each(|report| assert_nothing_lost(report, SOME, seed));
    }
}
