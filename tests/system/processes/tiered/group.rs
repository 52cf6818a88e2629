//! A replica group of two brokers with a controller, each broker on its own small disk.

use super::bucket::Bucket;
use super::{LIMIT, await_that, run};
use client::{Admin, Client};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use tests::disks::Tmpfs;
use tests::harness::{PortBlock, Process, binary, boot, write};
use tests::load::run_on_loop;

/// Field order is drop order.
pub(super) struct Group {
    brokers: [Option<Process>; 2],
    name_server: Process,
    disks: [Tmpfs; 2],
    ports: [PortBlock; 2],
    home: TempDir,
}

impl Group {
    /// Broker 0 becomes the master.
    pub(super) fn start(bucket: &Bucket, disk_size: usize, lines: &str) -> Group {
        let disks = [(); 2].map(|()| Tmpfs::mount(disk_size));
        let (home, ports) = (tempfile::tempdir().unwrap(), [(); 2].map(|()| PortBlock::free()));
        let text = format!(
            "listenPort={}\nbindAddress=127.0.0.1\nkvConfigPath=kv.json\nenableControllerInNamesrv=true\n\
             controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-{}\ncontrollerDLegerSelfId=n0\ncontrollerStorePath=raft\n",
            ports[0].namesrv,
            ports[1].namesrv_address()
        );
        let mut command = Command::new(binary("mqnamesrv"));
        command.arg("-c").arg(write(home.path(), "namesrv.conf", &text));
        let mut group = Group {
            brokers: [None, None],
            name_server: boot("mqnamesrv", command.current_dir(home.path())),
            disks,
            ports,
            home,
        };
        for (broker, ports) in ports.iter().enumerate() {
            let text = format!(
                "brokerName=broker-a\nlistenPort={}\nbindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\n\
                 namesrvAddr={}\nenableControllerMode=true\ncontrollerAddr={}\nstorePathRootDir={}\nshards=2\n\
                 cleanResourceInterval=100\n{}{lines}",
                ports.broker,
                group.name_server(),
                group.controller(),
                group.store(broker).display(),
                bucket.lines()
            );
            std::fs::write(group.file(broker), text).unwrap();
            group.start_broker(broker);
            group.await_in_sync(broker + 1);
        }
        group
    }

    pub(super) fn name_server(&self) -> String {
        self.ports[0].namesrv_address()
    }

    fn controller(&self) -> String {
        self.ports[1].namesrv_address()
    }

    pub(super) fn file(&self, broker: usize) -> PathBuf {
        self.home.path().join(format!("broker-{broker}.conf"))
    }

    pub(super) fn store(&self, broker: usize) -> PathBuf {
        self.disks[broker].path().join("store")
    }

    pub(super) fn start_broker(&mut self, broker: usize) {
        let mut command = Command::new(binary("mqbroker"));
        command.env_remove("NAMESRV_ADDR").arg("-c").arg(self.file(broker));
        self.brokers[broker] = Some(boot(&format!("broker {broker}"), &mut command));
    }

    /// Kills a broker and deletes its store.
    pub(super) fn destroy(&mut self, broker: usize) {
        self.brokers[broker].take().unwrap().kill();
        std::fs::remove_dir_all(self.store(broker)).unwrap();
    }

    /// Runs a subcommand of `mqadmin` on the group at the controller until it succeeds.
    pub(super) fn tell_controller(&self, arguments: &str) {
        let arguments = format!("{arguments} -a {} --brokerName broker-a", self.controller());
        await_that(&arguments, LIMIT, || run("mqadmin", &arguments).0 == 0);
    }

    /// Waits until the SyncStateSet has this many live members and its master is in the route. Returns the master.
    pub(super) fn await_in_sync(&self, members: usize) -> String {
        let find = async || {
            let admin = Admin::new(&Client::new(&self.name_server()).unwrap());
            let groups = admin.replicas(&self.controller(), &["broker-a".to_owned()]).await;
            let group = groups.ok()?.replicas_info_table.remove("broker-a")?;
            let alive = group.in_sync_replicas.iter().filter(|broker| broker.alive).count();
            let master = admin.masters("DefaultCluster").await.ok()?.pop();
            let runs = |broker: usize| {
                self.brokers[broker]
                    .as_ref()
                    .map(|_| self.ports[broker].broker_address())
            };
            let is_current = master == group.master_address && [runs(0), runs(1)].contains(&master);
            master.filter(|_| alive == members && is_current)
        };
        let mut master = None;
        await_that(&format!("a master leads {members} members"), LIMIT, || {
            master = run_on_loop(find());
            master.is_some()
        });
        master.unwrap()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for process in self.brokers.iter().flatten().chain([&self.name_server]) {
                println!("{}\n", process.last_lines(15));
            }
        }
    }
}
