//! `ringmq up 2m2s` with three name servers, and a master that is repeatedly killed while a real Java client sends to
//! it. The test prints the time until sends are acknowledged again. It verifies that no acknowledged message is lost,
//! invented or reordered, and that the killed broker rejoins as a slave.

use client::{Admin, Client};
use protocol::body::controller::ReplicasInfo;
use runtime::core::run_here;
use runtime::probe::{IoPath, Refusal};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{JavaLoad, assert_nothing_lost, binary, seed, setting};

const NAME_SERVERS: &str = "127.0.0.1:21176;127.0.0.1:21177;127.0.0.1:21178";
const CONTROLLER: &str = "127.0.0.1:21197";
const LIMIT: Duration = Duration::from_secs(60);

/// A cluster that is stopped on drop.
struct Cluster(tempfile::TempDir);

impl Cluster {
    fn start() -> Cluster {
        let cluster = Cluster(tempfile::tempdir().expect("a temporary directory"));
        cluster.up();
        cluster
    }

    fn data(&self) -> &Path {
        self.0.path()
    }

    fn ringmq(&self, arguments: &[&str]) -> std::process::Output {
        let mut command = Command::new(binary("ringmq"));
        command.args(arguments).arg("--data").arg(self.data());
        command.env_remove("NAMESRV_ADDR").output().expect("ringmq can be run")
    }

    /// Starts all services that are not running.
    fn up(&self) {
        let output = self.ringmq(&[
            "up",
            "2m2s",
            "--name-servers",
            "3",
            "--detach",
            "--namesrv-port",
            "21176",
            "--port",
            "21111",
            "--http-port",
            "21181",
            "--grpc-port",
            "21188",
        ]);
        let printed = (
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr),
        );
        assert!(output.status.success(), "{}{}", printed.0, printed.1);
    }

    /// kill -9 of the service at an address.
    fn kill(&self, address: &str) {
        let status = self.ringmq(&["status", "--json"]).stdout;
        let status: serde_json::Value = serde_json::from_slice(&status).expect("status prints JSON");
        let services = status["services"].as_array().expect("a list of services");
        let service = services.iter().find(|service| service["address"] == address);
        let pid = service.expect("a service of the cluster")["pid"].to_string();
        let killed = Command::new("kill").args(["-9", &pid]).status();
        assert!(killed.expect("kill can be run").success());
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.ringmq(&["down"]);
    }
}

/// Waits until both brokers of a group are in sync, and returns the group's state.
fn in_sync(group: &str) -> ReplicasInfo {
    let end = Instant::now() + LIMIT;
    loop {
        let response = run_here(&IoPath::Blocking(Refusal::Configured), async {
            let client = Client::new(NAME_SERVERS).expect("the name server addresses are valid");
            Admin::new(&client).replicas(CONTROLLER, &[group.to_owned()]).await
        });
        let response = response.expect("an event loop can be created");
        if let Ok(info) = &response
            && let Some(found) = info.replicas_info_table.get(group)
            && found.in_sync_replicas.len() == 2
        {
            return found.clone();
        }
        assert!(Instant::now() < end, "{group} is not in sync: {response:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_java_client_continues_when_its_master_is_killed() {
    let kills = setting("RINGMQ_TEST_KILLS", 3);
    let cluster = Cluster::start();
    let mut load = JavaLoad::start_with(&[], "it_takeover", &["--namesrv", NAME_SERVERS, "--poll", "1000"]);
    let group = load.broker_name().to_owned();
    let mut gaps = Vec::new();
    for _kill in 0..kills {
        let before = in_sync(&group);
        load.await_more(200);
        load.longest_gap();
        cluster.kill(before.master_address.as_deref().expect("a group in sync has a master"));
        load.await_more(200);
        gaps.push(load.longest_gap());
        cluster.up();
        let after = in_sync(&group);
        assert_ne!(
            after.master_address, before.master_address,
            "the killed master must rejoin as a slave"
        );
        assert!(after.master_epoch > before.master_epoch);
    }
    let report = load.result();
    gaps.sort();
    println!("times without SEND_OK of {group}, shortest first: {gaps:?}; {report}");
    assert_nothing_lost(&report, 200 * kills, seed());
}
