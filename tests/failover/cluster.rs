//! The three servers of docs/operating/deployment.md, and what an operator on a fourth host sees of them.

use client::{Admin, Client};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tests::disks::{Ext4, Journal, Loop};
use tests::fake_clock::FakeClock;
use tests::harness::{Process, Release, apache_server, binary, boot};
use tests::hosts::address;
use tests::load::on_a_loop;
use tests::samples;
use tests::servers_on_hosts::{Rehearsal, name_servers};

pub(crate) const SERVERS: [u8; 3] = [1, 2, 3];
pub(crate) const CLIENTS: u8 = 4;
/// The brokers that clients send to.
pub(crate) const WATCHED: &str = "broker-a";
const OTHER: &str = "broker-b";
const LIMIT: Duration = Duration::from_secs(90);
/// A server that is cut off holds up nobody who looks for longer.
const QUESTION_LIMIT: Duration = Duration::from_millis(500);
const DISK_SIZE: u64 = 1 << 30;

/// A process of the cluster, by its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    NameServer(u8),
    Broker(&'static str, u8),
}

pub(crate) const NAME_SERVERS: [Service; 3] = [Service::NameServer(1), Service::NameServer(2), Service::NameServer(3)];
/// As their files say.
pub(crate) const MASTERS: [Service; 2] = [Service::Broker(WATCHED, 2), Service::Broker(OTHER, 3)];
pub(crate) const SLAVES: [Service; 2] = [Service::Broker(WATCHED, 3), Service::Broker(OTHER, 2)];

impl Service {
    pub(crate) fn all() -> impl Iterator<Item = Service> {
        NAME_SERVERS.into_iter().chain(MASTERS).chain(SLAVES)
    }

    pub(crate) fn host(self) -> u8 {
        let (Service::NameServer(host) | Service::Broker(_, host)) = self;
        host
    }
}

/// Whose programs are started.
pub(crate) enum Programs {
    Today,
    Released(Release),
    Apache(PathBuf),
}

/// Fields end in this order: processes before their disks, disks before the folders that they lie in.
pub(crate) struct Cluster {
    running: BTreeMap<Service, Process>,
    disks: BTreeMap<u8, (Ext4, Loop)>,
    clocks: BTreeMap<u8, FakeClock>,
    /// Their addresses, by host.
    controllers: BTreeMap<u8, String>,
    pub(crate) servers: Rehearsal,
    /// These two hold for what is started from now on.
    pub(crate) programs: Programs,
    pub(crate) elects: bool,
}

impl Cluster {
    /// Hosts on which nothing runs yet.
    pub(crate) fn new(programs: Programs) -> Result<Cluster, String> {
        Ok(Cluster {
            running: BTreeMap::new(),
            disks: BTreeMap::new(),
            clocks: BTreeMap::new(),
            controllers: SERVERS.map(|host| (host, controller(host))).into(),
            servers: Rehearsal::new(CLIENTS)?,
            programs,
            elects: true,
        })
    }

    /// Gives the watched brokers disks of their own.
    pub(crate) fn add_disks(&mut self) {
        for host in [MASTERS[0].host(), SLAVES[0].host()] {
            let home = self.servers.home(host);
            let device = Loop::of_new_file(&home.join("disk"), DISK_SIZE);
            let disk = Ext4::make(device.device(), &home.join(WATCHED), Journal::With);
            self.disks.insert(host, (disk, device));
        }
    }

    /// Gives each server a wall clock of its own.
    pub(crate) fn add_clocks(&mut self) {
        self.clocks = SERVERS
            .map(|host| (host, FakeClock::new(&self.servers.home(host))))
            .into();
    }

    pub(crate) fn disk(&mut self, host: u8) -> &mut Ext4 {
        &mut self.disks.get_mut(&host).expect("disks were added").0
    }

    pub(crate) fn clock(&self, host: u8) -> &FakeClock {
        &self.clocks[&host]
    }

    /// The folder of a broker's store.
    pub(crate) fn store(&self, name: &str, host: u8) -> PathBuf {
        self.servers.home(host).join(name).join("store")
    }

    /// Starts whatever does not run.
    pub(crate) fn start(&mut self) {
        for service in Service::all() {
            if !self.runs(service) {
                let process = boot(&format!("{service:?}"), &mut self.command(service));
                self.running.insert(service, process);
            }
        }
    }

    pub(crate) fn runs(&self, service: Service) -> bool {
        self.running.contains_key(&service)
    }

    pub(crate) fn process(&self, service: Service) -> &Process {
        &self.running[&service]
    }

    pub(crate) fn kill(&mut self, service: Service) {
        self.running.remove(&service).expect("it runs").kill();
    }

    pub(crate) fn stop(&mut self, service: Service) {
        let (status, lines) = self.running.remove(&service).expect("it runs").stop(LIMIT);
        assert!(status.success(), "{service:?}: {status}:\n{}", lines.join("\n"));
    }

    /// A controller is lost with its store, and a new one at another address takes its place, as docs/operating/deployment.md says.
    pub(crate) fn move_controller(&mut self, host: u8) {
        self.kill(Service::NameServer(host));
        std::fs::remove_dir_all(self.servers.home(host).join("controller")).expect("it had a store");
        self.controllers.insert(host, format!("{}:9888", address(host)));
        self.start();
        for (other, address) in self.controllers.iter().filter(|(other, _address)| **other != host) {
            let update = [
                "updateControllerConfig",
                "-a",
                address,
                "-k",
                "controllerDLegerPeers",
                "-v",
                &self.peers(),
            ];
            let mqadmin = tests::harness::Client::mqadmin_command(&update).within(&self.servers.hosts.prefix(CLIENTS));
            let (_status, said) = mqadmin.start_with(&[]).finish(LIMIT);
            let kept = std::fs::read_to_string(self.servers.home(*other).join("namesrv.conf"));
            assert!(kept.expect("its file is there").contains("9888"), "{said:?}");
        }
        let new = self.running.get_mut(&Service::NameServer(host)).expect("it runs");
        new.await_line("vote", LIMIT, |line| line.contains("and votes"));
    }

    fn peers(&self) -> String {
        SERVERS
            .map(|host| format!("n{host}-{}", self.controllers[&host]))
            .join(";")
    }

    fn command(&self, service: Service) -> Command {
        let host = service.host();
        let (program, name, text) = match service {
            Service::NameServer(_) => ("mqnamesrv", "namesrv", self.name_server_file(host)),
            Service::Broker(name, _) => ("mqbroker", name, self.broker_file(name, host)),
        };
        let mut command = match &self.programs {
            Programs::Today => Command::new(binary(program)),
            Programs::Released(release) => Command::new(release.program(program)),
            Programs::Apache(jars) => apache_server(jars, program, &self.servers.home(host)),
        };
        command
            .arg("-c")
            .arg(self.servers.write(host, &format!("{name}.conf"), &text));
        command.envs(self.clocks.get(&host).into_iter().flat_map(FakeClock::variables));
        self.servers.on(host, &command)
    }

    fn name_server_file(&self, host: u8) -> String {
        if !self.elects {
            return "listenPort=9876\n".to_owned();
        }
        let peers = self.peers();
        format!(
            "enableControllerInNamesrv=true\ncontrollerDLegerGroup=group1\ncontrollerDLegerPeers={peers}\n\
             controllerDLegerSelfId=n{host}\ncontrollerStorePath=controller\n"
        )
    }

    /// Segments are small, so that a full disk is met soon, and stay however full it is: what is missing in the end was lost.
    fn broker_file(&self, name: &'static str, host: u8) -> String {
        let (role, port) = match MASTERS.contains(&Service::Broker(name, host)) {
            true => ("ASYNC_MASTER", 10_911),
            false => ("SLAVE", 10_931),
        };
        let mut text = samples::broker("2m-2s-async", name, role).text;
        text += &format!(
            "listenPort={port}\nhaListenPort={}\nstorePathRootDir={}\nnamesrvAddr={}\nmappedFileSizeCommitLog=8388608\n\
             cleanFileForciblyEnable=false\n",
            port + 1,
            self.store(name, host).display(),
            name_servers(&SERVERS)
        );
        if self.elects {
            // Apache promises what ours does with the last key only.
            let controllers = SERVERS.map(controller).join(";");
            text += &format!("enableControllerMode=true\ncontrollerAddr={controllers}\nallAckInSyncStateSet=true\n");
        }
        text
    }

    /// Waits until all brokers are in sync and routes say who is master; gives the host and the epoch of the watched one.
    pub(crate) fn await_in_sync(&self) -> (u8, i32) {
        let (host, epoch) = self.await_answer("brokers in sync", async |admin, asked| {
            let groups = admin.replicas(asked, &[WATCHED, OTHER].map(str::to_owned)).await;
            let groups = groups.ok()?.replicas_info_table;
            let brokers = groups.values().flat_map(|group| &group.in_sync_replicas);
            let watched = groups
                .get(WATCHED)
                .filter(|_group| brokers.filter(|broker| broker.alive).count() == 4)?;
            Some((host_of(watched.master_address.as_ref()?)?, watched.master_epoch))
        });
        for name_server in SERVERS {
            self.await_route(name_server, host);
        }
        (host, epoch)
    }

    /// Waits until a name server leads clients to a master on this host.
    pub(crate) fn await_route(&self, name_server: u8, host: u8) {
        self.await_answer(&format!("route to a master on {host}"), async |admin, _asked| {
            let cluster = admin.cluster_info_of(&name_servers(&[name_server])).await.ok()?;
            let master = cluster.broker_addr_table.get(WATCHED)?.broker_addrs.get(&0)?;
            (host_of(master)? == host).then_some(())
        });
    }

    /// The host of the controller that leads.
    pub(crate) fn await_leader(&self) -> u8 {
        self.await_answer("controller that leads", async |admin, asked| {
            let said = admin.controller_metadata(asked).await.ok()?;
            host_of(asked).filter(|_host| said.controller_leader_address.as_deref() == Some(asked))
        })
    }

    /// Asks from the clients' host, with one controller after the other, until there is an answer.
    fn await_answer<T: Send>(&self, what: &str, ask: impl AsyncFn(&Admin, &str) -> Option<T> + Sync) -> T {
        let (hosts, controllers) = (&self.servers.hosts, &self.controllers);
        let asking = || {
            hosts.enter(CLIENTS);
            on_a_loop(async {
                let client = Client::new(&name_servers(&SERVERS)).expect("name servers are given");
                let (admin, begin) = (Admin::new(&client), Instant::now());
                for asked in controllers.values().cycle().take_while(|_host| begin.elapsed() < LIMIT) {
                    if let Ok(Some(answer)) = runtime::timeout(QUESTION_LIMIT, ask(&admin, asked)).await {
                        return Some(answer);
                    }
                    runtime::sleep(Duration::from_millis(10)).await;
                }
                None
            })
        };
        let answer = std::thread::scope(|scope| scope.spawn(asking).join().expect("asking does not panic"));
        answer.unwrap_or_else(|| panic!("no {what} within {LIMIT:?}; RINGMQ_TEST_ECHO=1 shows the logs"))
    }
}

fn controller(host: u8) -> String {
    format!("{}:9878", address(host))
}

fn host_of(service: &str) -> Option<u8> {
    let (ip, _port) = service.split_once(':')?;
    SERVERS.into_iter().find(|host| address(*host) == ip)
}
