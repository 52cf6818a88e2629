//! Real clients behind a NAT, which cannot reach the broker's internal address.

use super::LIMIT;
use serde_json::Value;
use tempfile::TempDir;
use tests::harness::{Client, Process, binary, boot, write};
use tests::hosts::{Hosts, NAT, address};

/// `ringmq up --external` on host 1.
struct Site {
    _up: Process,
    hosts: Hosts,
    outside: u8,
    data: TempDir,
}

impl Site {
    /// The broker's external address leads to `port`.
    fn start(port: u16) -> Site {
        let mut hosts = Hosts::new(1).unwrap_or_else(|why| skip::because(&why));
        let outside = hosts.add_outside_host(&[(19876, 1, 9877), (30911, 1, port), (18080, 1, 8180)]);
        let data = tempfile::tempdir().unwrap();
        write(data.path(), "broker.conf", "cores=1\nmessageDelayLevel=1s 1s 1s\n");
        let mut command = hosts.command(1, binary("ringmq"));
        command.args([
            "up",
            "--host",
            &address(1),
            "--external",
            &format!("{NAT}:30911"),
            "--data",
        ]);
        let mut up = Process::start("ringmq", command.arg(data.path()));
        up.await_line("the ready line", LIMIT, |line| line.starts_with("ready in "));
        Site {
            _up: up,
            hosts,
            outside,
            data,
        }
    }

    fn mqadmin(&self, host: u8, line: &str) -> String {
        let name_server = match host == self.outside {
            true => format!("{NAT}:19876"),
            false => format!("{}:9876", address(1)),
        };
        let mut command = self.hosts.command(host, binary("mqadmin"));
        let output = command
            .args(line.split(' '))
            .args(["-n", &name_server])
            .output()
            .unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    fn client(&self, client: Client) -> Client {
        client.within(&self.hosts.prefix(self.outside))
    }
}

fn assert_send_backs_work(site: &Site, name_server: &str) {
    std::thread::scope(|scope| {
        for client in [Client::cpp(), Client::later_cpp(), Client::go()].map(|client| site.client(client)) {
            scope.spawn(move || {
                client
                    .run_with(&["--namesrv", name_server, "send_back"])
                    .assert_all_passed(1)
            });
        }
    });
}

#[test]
#[ignore = "long: installs the clients and waits for their retries"]
fn cpp_and_go_consumers_send_failed_messages_back_through_a_proxy() {
    let site = Site::start(10910);
    let (name_server, public) = (format!("{}:9876", address(1)), format!("{NAT}:18080"));
    let file = serde_json::json!({
        "namesrvAddr": name_server, "grpcServerPort": 8181, "remotingListenPort": 8180, "remotingAccessAddr": public,
    });
    let mut command = site.hosts.command(1, binary("mqproxy"));
    command
        .arg("-pc")
        .arg(write(site.data.path(), "proxy.json", &file.to_string()));
    let _proxy = boot("mqproxy", &mut command);
    assert_send_backs_work(&site, &public);
}

#[test]
#[ignore = "long: installs the clients and waits for their retries"]
fn cpp_and_go_consumers_send_failed_messages_back_through_a_listener() {
    let site = Site::start(10910);
    assert_send_backs_work(&site, &format!("{NAT}:19876"));
    let report = site.mqadmin(site.outside, "doctor --no-machine -o json");
    assert!(
        report.contains("checked_from_outside") && !report.contains("\"external_"),
        "{report}"
    );
}

#[test]
#[ignore = "long: builds the Go client"]
fn doctor_finds_a_go_consumer_that_is_forwarded_to_listen_port() {
    let (client, site) = (Client::go(), Site::start(10911));
    let _blocked = site
        .client(client)
        .start_with(&["--namesrv", &format!("{NAT}:19876"), "send_back"]);
    for host in [1, site.outside] {
        tests::harness::await_that("doctor warns", LIMIT, || {
            let report = site.mqadmin(host, "doctor --no-machine -o json");
            let mut documents = serde_json::Deserializer::from_str(&report).into_iter::<Vec<Value>>();
            let is_it = |found: &Value| found["code"] == "external_port_bypassed" && found["severity"] == "warning";
            documents.next().unwrap().unwrap().iter().any(is_it)
        });
    }
}

#[test]
fn the_offset_message_id_of_one_network_works_in_the_other() {
    let site = Site::start(10910);
    site.mqadmin(1, "updateTopic -c DefaultCluster -t orders");
    for (sender, reader, port) in [(1, site.outside, 10911), (site.outside, 1, 30911)] {
        let sent = site.mqadmin(sender, "sendMessage -t orders -p hello -k the-key -o json");
        let (_before, rest) = sent.split_once("\"offsetMessageId\"").expect(&sent);
        let id = rest.split('"').nth(1).unwrap();
        assert_eq!(id[8..16], format!("{port:08X}"));
        let found = site.mqadmin(reader, &format!("queryMsgById -t orders -i {id} -o json"));
        assert!(found.contains("the-key"), "{found}");
        let story = site.mqadmin(reader, &format!("message story -t orders -i {id}"));
        assert!(story.contains("Offset message ID:"), "{story}");
    }
}
