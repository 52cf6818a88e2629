//! The three servers of docs/operating/deployment.md, observed from a fourth host.

use client::{Admin, Client};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tests::disks::{Ext4, Journal, Loop};
use tests::fake_clock::FakeClock;
use tests::harness::{Process, Programs, SHORT_RUN, Server};
use tests::hosts::{NAT, address};
use tests::load::run_on_loop;
use tests::samples;
use tests::servers_on_hosts::{Testbed, name_servers};

pub(crate) const SERVERS: [u8; 3] = [1, 2, 3];
pub(crate) const CLIENTS: u8 = 4;
/// The replica group that clients send to.
pub(crate) const WATCHED: &str = "broker-a";
const OTHER: &str = "broker-b";
const LIMIT: Duration = Duration::from_secs(90);
/// Timeout of one status request, so that a partitioned server does not block polling.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// A master that has not rejected a handover within this time is taken to be executing it.
const HANDOVER_WAIT: Duration = Duration::from_millis(200);
const DISK_SIZE: u64 = 1 << 30;

/// A process of the cluster, identified by its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    NameServer(u8),
    Broker(&'static str, u8),
}

pub(crate) const NAME_SERVERS: [Service; 3] = [Service::NameServer(1), Service::NameServer(2), Service::NameServer(3)];
/// The initial roles, as set in the configuration files.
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

    /// The port for clients outside a NAT, and the port on the service's host to which the NAT forwards it.
    pub(crate) fn external_ports(self) -> (u16, u16) {
        let port = match self {
            Service::NameServer(_) => 9877,
            Service::Broker(name, host) => initial_role(name, host).1 - 1,
        };
        (20_000 + 100 * u16::from(self.host()) + port % 100, port)
    }
}

/// Field order is drop order: processes before their disks, and disks before the directories that contain them.
pub(crate) struct Cluster {
    running: BTreeMap<Service, Process>,
    disks: BTreeMap<u8, (Ext4, Loop)>,
    clocks: BTreeMap<u8, FakeClock>,
    /// Controller addresses by host.
    controllers: BTreeMap<u8, String>,
    pub(crate) servers: Testbed,
    /// These four apply to processes that are started later.
    pub(crate) programs: Programs,
    pub(crate) elects: bool,
    pub(crate) broker_keys: &'static str,
    pub(crate) is_behind_nat: bool,
}

impl Cluster {
    /// Creates the hosts without starting any process.
    pub(crate) fn new(programs: Programs) -> Result<Cluster, String> {
        Ok(Cluster {
            running: BTreeMap::new(),
            disks: BTreeMap::new(),
            clocks: BTreeMap::new(),
            controllers: SERVERS.map(|host| (host, controller(host))).into(),
            servers: Testbed::new(CLIENTS)?,
            programs,
            elects: true,
            broker_keys: "",
            is_behind_nat: false,
        })
    }

    /// Puts each broker of the watched group on its own disk.
    pub(crate) fn add_disks(&mut self) {
        for host in [MASTERS[0].host(), SLAVES[0].host()] {
            let home = self.servers.home(host);
            let device = Loop::of_new_file(&home.join("disk"), DISK_SIZE);
            let disk = Ext4::make(device.device(), &home.join(WATCHED), Journal::With);
            self.disks.insert(host, (disk, device));
        }
    }

    /// Sets up a separate wall clock for each server.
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

    /// The store directory of a broker.
    pub(crate) fn store(&self, name: &str, host: u8) -> PathBuf {
        self.servers.home(host).join(name).join("store")
    }

    /// Starts all services that are not running.
    pub(crate) fn start(&mut self) {
        Service::all().for_each(|service| self.start_one(service));
    }

    pub(crate) fn start_one(&mut self, service: Service) {
        if !self.runs(service) {
            let process = self.servers.boot(service.host(), &self.server(service));
            self.running.insert(service, process);
        }
    }

    pub(crate) fn runs(&self, service: Service) -> bool {
        self.running.contains_key(&service)
    }

    pub(crate) fn process(&self, service: Service) -> &Process {
        &self.running[&service]
    }

    /// Makes the caller responsible for ending the process.
    pub(crate) fn take(&mut self, service: Service) -> Process {
        self.running.remove(&service).expect("the service is running")
    }

    pub(crate) fn kill(&mut self, service: Service) {
        self.take(service).kill();
    }

    pub(crate) fn stop(&mut self, service: Service) {
        self.take(service).stop_cleanly(LIMIT);
    }

    /// Sends SIGTERM to all services of a host and to its proxy at once, and waits until they have exited.
    pub(crate) fn stop_server(&mut self, host: u8, proxy: Process) {
        let services = Service::all().filter(|service| service.host() == host);
        let processes = services.filter_map(|service| self.running.remove(&service));
        std::thread::scope(|scope| {
            for process in processes.chain([proxy]) {
                scope.spawn(|| process.stop_cleanly(LIMIT));
            }
        });
    }

    /// Runs a command that must succeed.
    pub(crate) fn mqadmin(&self, arguments: &str) {
        let mut command = self.servers.command(CLIENTS, "mqadmin");
        command
            .args(arguments.split(' '))
            .env("NAMESRV_ADDR", name_servers(&SERVERS));
        let (status, printed) = Process::start("mqadmin", &mut command).finish(LIMIT);
        assert!(status.success(), "mqadmin {arguments}: {printed:?}");
    }

    /// Destroys a controller and its store, and replaces it with one at another address, as described in
    /// docs/operating/deployment.md.
    pub(crate) fn move_controller(&mut self, host: u8) {
        self.kill(Service::NameServer(host));
        std::fs::remove_dir_all(self.servers.home(host).join("controller")).expect("the controller has a store");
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
            let (_status, printed) = mqadmin.start_with(&[]).finish(LIMIT);
            let kept = std::fs::read_to_string(self.servers.home(*other).join("namesrv.conf"));
            assert!(
                kept.expect("the configuration file exists").contains("9888"),
                "{printed:?}"
            );
        }
        let new = self
            .running
            .get_mut(&Service::NameServer(host))
            .expect("the service is running");
        new.await_line("vote", LIMIT, |line| line.contains("and votes"));
    }

    /// Starts a handover by the master on `host` that cannot complete, because its slave is paused. Returns the slave.
    pub(crate) fn stall_handover(&self, host: u8) -> Service {
        let slave = Service::Broker(WATCHED, partner(host));
        let master = watched_address(host);
        self.process(slave).pause();
        self.poll_until("handover in progress", async |admin, _controller_address| {
            runtime::timeout(HANDOVER_WAIT, admin.hand_over_master(&master, None))
                .await
                .err()
        });
        slave
    }

    fn peers(&self) -> String {
        SERVERS
            .map(|host| format!("n{host}-{}", self.controllers[&host]))
            .join(";")
    }

    fn server(&self, service: Service) -> Server {
        let host = service.host();
        let (program, name, mut text) = match service {
            Service::NameServer(_) => ("mqnamesrv", "namesrv", self.name_server_file(host)),
            Service::Broker(name, _) => ("mqbroker", name, self.broker_file(name, host)),
        };
        if self.is_behind_nat {
            let (public, port) = service.external_ports();
            text += &match service {
                Service::NameServer(_) => format!("listeners=external:{port}\n"),
                Service::Broker(..) => {
                    format!("listeners=external:{port}\nadvertisedListeners=external:{NAT}:{public}\n")
                }
            };
        }
        // Apache's seven JVMs share the CPUs. With the default options, a restart under load takes over a minute.
        let is_apache = matches!(self.programs, Programs::Apache(_));
        let jvm_options = is_apache.then(|| ("JDK_JAVA_OPTIONS", SHORT_RUN.join(" ")));
        Server::new(program, self.servers.write(host, &format!("{name}.conf"), &text))
            .using(&self.programs)
            .variables(jvm_options)
            .variables(self.clocks.get(&host).into_iter().flat_map(FakeClock::variables))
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

    /// Segments are small, so that a full disk takes effect quickly. Forced cleaning is disabled, so a message that is
    /// missing at the end was lost.
    fn broker_file(&self, name: &'static str, host: u8) -> String {
        let (role, port) = initial_role(name, host);
        let mut text = samples::broker("2m-2s-async", name, role).text;
        text += &format!(
            "listenPort={port}\nhaListenPort={}\nstorePathRootDir={}\nnamesrvAddr={}\nmappedFileSizeCommitLog=8388608\n\
             cleanFileForciblyEnable=false\n",
            port + 1,
            self.store(name, host).display(),
            name_servers(&SERVERS)
        );
        if self.elects {
            // Apache gives the same guarantee as RingMQ only with `allAckInSyncStateSet`.
            let controllers = SERVERS.map(controller).join(";");
            text += &format!("enableControllerMode=true\ncontrollerAddr={controllers}\nallAckInSyncStateSet=true\n");
        }
        text + self.broker_keys
    }

    /// Waits until all brokers are in sync and all routes have the current master. Returns the host and epoch of the
    /// watched group's master.
    pub(crate) fn await_in_sync(&self) -> (u8, i32) {
        let (host, epoch) = self.poll_until("brokers in sync", async |admin, controller_address| {
            let groups = admin
                .replicas(controller_address, &[WATCHED, OTHER].map(str::to_owned))
                .await;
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

    /// Waits until a name server's route points to a master on `host`.
    pub(crate) fn await_route(&self, name_server: u8, host: u8) {
        self.poll_until(
            &format!("route to a master on {host}"),
            async |admin, _controller_address| {
                let cluster = admin.cluster_info_of(&name_servers(&[name_server])).await.ok()?;
                let master = cluster.broker_addr_table.get(WATCHED)?.broker_addrs.get(&0)?;
                (host_of(master)? == host).then_some(())
            },
        );
    }

    /// Returns the host of the controller leader.
    pub(crate) fn await_leader(&self) -> u8 {
        self.poll_until("controller leader", async |admin, controller_address| {
            let metadata = admin.controller_metadata(controller_address).await.ok()?;
            host_of(controller_address)
                .filter(|_host| metadata.controller_leader_address.as_deref() == Some(controller_address))
        })
    }

    /// Polls the controllers in turn from the clients' host until one attempt succeeds.
    fn poll_until<T: Send>(&self, what: &str, attempt: impl AsyncFn(&Admin, &str) -> Option<T> + Sync) -> T {
        let (hosts, controllers) = (&self.servers.hosts, &self.controllers);
        let polling = || {
            hosts.enter(CLIENTS);
            run_on_loop(async {
                let client = Client::new(&name_servers(&SERVERS)).expect("the name server addresses are valid");
                let (admin, begin) = (Admin::new(&client), Instant::now());
                for controller_address in controllers.values().cycle().take_while(|_host| begin.elapsed() < LIMIT) {
                    if let Ok(Some(response)) =
                        runtime::timeout(ATTEMPT_TIMEOUT, attempt(&admin, controller_address)).await
                    {
                        return Some(response);
                    }
                    runtime::sleep(Duration::from_millis(10)).await;
                }
                None
            })
        };
        let response = std::thread::scope(|scope| scope.spawn(polling).join().expect("polling does not panic"));
        response.unwrap_or_else(|| panic!("no {what} within {LIMIT:?}{}", self.logs()))
    }

    fn logs(&self) -> String {
        let log = |(service, process): (&Service, &Process)| format!("\n{service:?}:\n{}", process.last_lines(12));
        self.running.iter().map(log).collect()
    }
}

/// The host of the other broker of a group.
pub(crate) fn partner(host: u8) -> u8 {
    MASTERS[0].host() + SLAVES[0].host() - host
}

/// The client address of the watched group's broker on a host.
pub(crate) fn watched_address(host: u8) -> String {
    format!("{}:{}", address(host), initial_role(WATCHED, host).1)
}

/// The role and the port in a broker's configuration file.
fn initial_role(name: &'static str, host: u8) -> (&'static str, u16) {
    match MASTERS.contains(&Service::Broker(name, host)) {
        true => ("ASYNC_MASTER", 10_911),
        false => ("SLAVE", 10_931),
    }
}

fn controller(host: u8) -> String {
    format!("{}:9878", address(host))
}

fn host_of(service: &str) -> Option<u8> {
    let (ip, _port) = service.split_once(':')?;
    SERVERS.into_iter().find(|host| address(*host) == ip)
}
