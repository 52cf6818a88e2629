//! The lane commands on two masters, and what doctor and the commands for cluster files make of a lane.

use bytes::Bytes;
use client::{Client, Message, NoFields, Producer};
use protocol::request_code::RequestCode;
use runtime::probe::{IoPath, Refusal};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tests::harness::{Config, PortBlock, Process, Programs, Release, Server, await_that, binary, write};

const LIMIT: Duration = Duration::from_secs(120);
const OPEN: &str = "lane open -g shop --lane gray -t orders --where env='gray'";
const CLOSE: &str = "lane close --lane gray";

struct Site {
    _name_server: Process,
    ports: PortBlock,
    home: TempDir,
}

impl Site {
    fn new() -> Site {
        let (home, ports) = (tempfile::tempdir().expect("a temporary directory"), PortBlock::free());
        let config = Config::name_server(ports).path("kvConfigPath", home.path().join("kv.json"));
        Site {
            _name_server: config.write(home.path(), "namesrv").boot(),
            ports,
            home,
        }
    }

    fn broker(&self, name: &str, id: u32) -> (Server, String) {
        let (ports, file) = (PortBlock::free(), format!("{name}-{id}"));
        let config = Config::broker(name, ports, &self.home.path().join(&file))
            .role(if id == 0 { "ASYNC_MASTER" } else { "SLAVE" }, id)
            .name_servers(&[self.ports])
            .lines("cores=1\nshards=2\nmappedFileSizeCommitLog=8388608");
        (config.write(self.home.path(), &file), ports.broker_address())
    }

    fn boot(&self, (server, address): &(Server, String)) -> Process {
        let process = server.boot();
        await_that("the registration", LIMIT, || {
            self.run("clusterList").1.contains(address)
        });
        process
    }

    fn run(&self, line: &str) -> (bool, String) {
        let mut command = Command::new(binary("mqadmin"));
        command.args(line.split(' ')).current_dir(self.home.path());
        let output = command
            .args(["--timeout", "30", "-n", &self.ports.namesrv_address()])
            .output();
        let output = output.expect("mqadmin runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    #[track_caller]
    fn expect(&self, line: &str, succeeds: bool, texts: &[&str]) -> String {
        let (has_succeeded, output) = self.run(line);
        assert!(
            has_succeeded == succeeds && texts.iter().all(|text| output.contains(text)),
            "{line}: {output}"
        );
        output
    }

    #[track_caller]
    fn assert_findings(&self, expected: &[&str]) {
        let report = self.run("doctor --no-machine --disk 100 -o json").1;
        let found = Vec::from_iter(report.split('"').filter(|word| word.starts_with("lane_")));
        assert_eq!(found, expected, "{report}");
    }
}

async fn join(client: &Client, address: &str, group: &str, tags: &str) {
    let body = format!(
        r#"{{"clientID":"{group}","consumerDataSet":[{{"groupName":"{group}","consumeType":"CONSUME_PASSIVELY",
        "subscriptionDataSet":[{{"topic":"orders","subString":"{tags}"}}]}}]}}"#
    );
    let joined = client.invoke(address, RequestCode::HEART_BEAT, &NoFields, Bytes::from(body));
    joined.await.expect("the broker accepts the heartbeat");
}

#[test]
fn a_lane_is_completed_on_a_new_master_and_closed_after_an_outage() {
    let site = Site::new();
    let [a, b] = ["a", "b"].map(|name| site.broker(name, 0));
    let _a = site.boot(&a);
    site.expect("updateTopic -c DefaultCluster -t orders -r 1 -w 1", true, &[]);
    site.expect(
        OPEN,
        false,
        &["nothing was changed", "no online consumer of topic orders"],
    );
    site.expect(CLOSE, false, &["gray is not a lane"]);
    let work = async {
        let client = Client::new(&site.ports.namesrv_address()).expect("the address is valid");
        join(&client, &a.1, "shop", "A || B").await;
        site.expect(OPEN, true, &["a: lane gray is open"]);
        let message = Message::new("orders", "body").tag("A").property("env", "gray");
        Producer::new(&client, "p")
            .send(&message)
            .await
            .expect("the send succeeds");
        site.assert_findings(&["lane_offline"]);

        let running_b = site.boot(&b);
        site.expect("broker copy-metadata --brokerName b", true, &[]);
        for address in [&a.1, &b.1] {
            join(&client, address, "gray", "A").await;
        }
        site.assert_findings(&["lane_subscription_differs", "lane_partly_open"]);
        site.expect("lane list -g shop", true, &["open        a", "closed      b"]);
        site.expect(OPEN, true, &["a: lane gray is open", "b: lane gray is open"]);

        let exported = site.expect("export cluster -c DefaultCluster", true, &["because it is a lane"]);
        assert!(!exported.contains("lane.base"), "{exported}");
        write(site.home.path(), "groups.yaml", "groups:\n  shop: {}\n");
        site.expect("apply -c DefaultCluster -f groups.yaml --prune --dry-run", true, &[]);
        for (groups, refusal) in [
            ("other: {}", "cannot delete group shop while lane gray"),
            ("shop: {consumeMessageOrderly: true}", "cannot make group shop a FIFO"),
        ] {
            write(site.home.path(), "groups.yaml", &format!("groups:\n  {groups}\n"));
            site.expect(
                "apply -c DefaultCluster -f groups.yaml --prune --dry-run",
                false,
                &[refusal],
            );
        }
        site.expect("updateSubGroup -c DefaultCluster -g gray -r 3", true, &[]);
        site.expect("lane list", true, &["open        a,b"]);

        running_b.kill();
        join(&client, &a.1, "shop", "A || B").await;
        site.expect(
            CLOSE,
            false,
            &["a: lane gray is closed; 1 message", "not closed everywhere", "b: "],
        );
        site.expect(OPEN, false, &["nothing was changed", "b: "]);
        let _b = site.boot(&b);
        site.expect(
            CLOSE,
            true,
            &["a: lane gray is closed; 0 messages", "b: lane gray is closed"],
        );
        site.assert_findings(&[]);
        site.expect("deleteSubGroup -c DefaultCluster -g gray", true, &[]);
    };
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).expect("an event loop starts");
}

#[test]
#[ignore = "ci: runs earlier releases"]
fn no_lane_is_opened_while_a_master_or_slave_lacks_lanes() {
    for (name, id) in [("b", 0), ("a", 1)] {
        let site = Site::new();
        let (server, address) = site.broker(name, id);
        let old = (server.using(&Programs::Released(Release::previous())), address);
        let _brokers = [site.boot(&site.broker("a", 0)), site.boot(&old)];
        let cause = format!("{} does not support lanes", old.1);
        site.expect(OPEN, false, &["nothing was changed", &cause]);
        assert!(!site.expect("lane list", true, &[]).contains("gray"));
    }
}

#[test]
#[ignore = "ci: runs earlier releases"]
fn a_master_without_lanes_gets_all_other_metadata() {
    let site = Site::new();
    let (a, (b, address)) = (site.broker("a", 0), site.broker("b", 0));
    let _a = site.boot(&a);
    site.expect("updateTopic -c DefaultCluster -t orders -r 1 -w 1", true, &[]);
    let work = async {
        let client = Client::new(&site.ports.namesrv_address()).expect("the address is valid");
        join(&client, &a.1, "shop", "*").await;
        site.expect(OPEN, true, &[]);
    };
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).expect("an event loop starts");
    let _b = site.boot(&(b.using(&Programs::Released(Release::previous())), address));
    site.expect(
        "broker copy-metadata --brokerName b",
        false,
        &["it lacks the lanes gray"],
    );
    for settings in ["topic settings --name orders", "group settings --name shop"] {
        site.expect(settings, true, &[r#""brokerName": "b""#]);
    }
}
