//! The Java gRPC client with default settings on a FIFO topic, while the proxy restarts and masters are killed.
//!
//! The topic is on two broker groups: `a` has a controller and two brokers, `b` has one broker and never fails.
#![expect(clippy::print_stdout, reason = "the test reports its measurements")]

#[path = "fifo_faults/rolling_restart.rs"]
mod rolling_restart;

use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{PortBlock, Process, binary, boot, build_maven, counter, write};

const ROUNDS: usize = 10;
/// Longer than the invisible time, which a pop that was lost with its master or proxy has to wait out.
const LIMIT: Duration = Duration::from_secs(150);

struct Cluster {
    directory: tempfile::TempDir,
    /// One block per broker. The first also has the name server and the proxy, the second the controller.
    ports: [PortBlock; 3],
}

impl Cluster {
    fn controller(&self) -> String {
        self.ports[1].namesrv_address()
    }

    fn start(&self, program: &str, name: &str, text: &str) -> Process {
        let file = write(
            self.directory.path(),
            &format!("{name}.conf"),
            &format!("bindAddress=127.0.0.1\n{text}"),
        );
        boot(
            program,
            Command::new(binary(program))
                .env_remove("NAMESRV_ADDR")
                .arg("-c")
                .arg(file),
        )
    }

    fn name_server(&self) -> Process {
        let text = format!(
            "listenPort={}\nkvConfigPath={data}/kv.json\nenableControllerInNamesrv=true\ncontrollerDLegerGroup=g\n\
             controllerDLegerPeers=n0-{}\ncontrollerDLegerSelfId=n0\ncontrollerStorePath={data}/controller\n",
            self.ports[0].namesrv,
            self.controller(),
            data = self.directory.path().display()
        );
        self.start("mqnamesrv", "namesrv", &text)
    }

    fn broker(&self, number: usize) -> Process {
        let group = match number {
            2 => "brokerName=b".to_owned(),
            _ => format!(
                "brokerName=a\nenableControllerMode=true\ncontrollerAddr={}",
                self.controller()
            ),
        };
        let text = format!(
            "{group}\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nlistenPort={}\nnamesrvAddr={}\n\
             storePathRootDir={}/{number}\nmappedFileSizeCommitLog=8388608\nshards=2\n",
            self.ports[number].broker,
            self.ports[0].namesrv_address(),
            self.directory.path().display()
        );
        self.start("mqbroker", &format!("broker-{number}"), &text)
    }

    fn proxy(&self) -> Process {
        let ports = self.ports[0];
        let text = format!(
            r#"{{"bindAddress": "127.0.0.1", "grpcServerPort": {}, "remotingListenPort": 0}}"#,
            ports.grpc
        );
        let file = write(self.directory.path(), "rmq-proxy.json", &text);
        boot(
            "mqproxy",
            Command::new(binary("mqproxy"))
                .args(["-n", &ports.namesrv_address(), "-pc"])
                .arg(file),
        )
    }

    /// Waits until both brokers of group `a` are in the SyncStateSet, and returns the number of the master.
    fn synchronized_master(&self) -> usize {
        let end = Instant::now() + LIMIT;
        loop {
            let arguments = ["getSyncStateSet", "-a", &self.controller(), "-b", "a"];
            let output = Command::new(binary("mqadmin"))
                .args(arguments)
                .output()
                .expect("mqadmin runs");
            let state = String::from_utf8_lossy(&output.stdout);
            let is_master = |ports: &PortBlock| state.contains(&format!("#MasterAddr\t{}", ports.broker_address()));
            if let Some(master) = self.ports.iter().position(is_master)
                && state.contains("#SyncStateSetNums\t2")
            {
                return master;
            }
            assert!(Instant::now() < end, "the slave did not catch up: {state}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn load(&self) -> Process {
        let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
        let mut command = Command::new("java");
        command
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"])
            .arg(format!("-Duser.home={}", self.directory.path().display()))
            .args([
                "-cp",
                &format!("{0}/grpc.jar:{0}/lib/*", out.display()),
                "ringmq.grpc.FifoLoad",
            ])
            .args([&format!("127.0.0.1:{}", self.ports[0].grpc), "orders", "shop"]);
        Process::start("java", &mut command)
    }
}

/// Waits until everything acknowledged so far was delivered, checks its order, and returns the longest pauses of sends
/// and of deliveries.
fn progress(load: &mut Process, event: &str) -> [u64; 2] {
    load.write_line("");
    let line = load.await_line("progress", LIMIT, |line| line.starts_with("PROGRESS"));
    println!("{event}: {line}");
    assert_eq!(counter(&line, "outOfOrder"), 0, "after {event}: {line}");
    ["sendPauseMs", "deliveryPauseMs"].map(|name| counter(&line, name))
}

#[test]
#[ignore = "long: 10 proxy restarts and 10 elections"]
fn fifo_messages_survive_proxy_restarts_and_master_kills_in_order() {
    let cluster = Cluster {
        directory: tempfile::tempdir().unwrap(),
        ports: [(); 3].map(|()| PortBlock::free()),
    };
    let _name_server = cluster.name_server();
    let mut brokers = [0, 1, 2].map(|number| Some(cluster.broker(number)));
    cluster.synchronized_master();
    super::mqadmin(
        cluster.ports[0],
        "updateTopic -t orders -r 4 -w 4 -a +message.type=FIFO",
    );
    super::mqadmin(cluster.ports[0], "updateSubGroup -g shop -o true");
    let mut proxy = cluster.proxy();
    let mut load = cluster.load();
    progress(&mut load, "start");
    let (mut restarts, mut kills) = (Vec::new(), Vec::new());
    for _round in 0..ROUNDS {
        assert!(proxy.stop(LIMIT).0.success());
        proxy = cluster.proxy();
        restarts.push(progress(&mut load, "a proxy restart"));
        let master = cluster.synchronized_master();
        brokers[master].take().unwrap().kill();
        kills.push(progress(&mut load, "a master kill"));
        brokers[master] = Some(cluster.broker(master));
    }
    for (event, pauses) in [("proxy restart", restarts), ("master kill", kills)] {
        let [sends, deliveries] = [0, 1].map(|kind| pauses.iter().map(|pause| pause[kind]).max().unwrap());
        println!("longest pause after a {event}: sends {sends} ms, deliveries {deliveries} ms");
    }
}
