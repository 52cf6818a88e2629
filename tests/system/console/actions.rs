//! The console's actions with two clusters and a broker down, and its sessions through a handover and a failover.

use super::messages::until;
use super::screenshots;
use std::time::Duration;
use tests::harness::{Client, Config, PortBlock, binary, write};

const LIMIT: Duration = Duration::from_secs(600);
const SMALL: &str = "cores=1\nshards=1\nmappedFileSizeCommitLog=8388608";
const SECURED: &str = r#"authenticationEnabled=true
initAuthenticationUser={"username":"root","password":"root-secret"}
innerClientAuthenticationCredentials={"accessKey":"server","secretKey":"server-secret"}"#;

/// Runs a suite, and passes each of its requests for a change of the servers to `cause`.
fn browse_and_obey(browser: &Client, options: &str, count: usize, mut cause: impl FnMut(&str)) {
    let (screenshots, mqadmin) = (screenshots(), binary("mqadmin").display().to_string());
    let mut arguments = Vec::from_iter(options.split(' ').chain(["--mqadmin", &mqadmin]));
    arguments.extend(screenshots.iter().map(String::as_str));
    let mut suite = browser.start_with(&arguments);
    loop {
        let line = suite.await_line("request or total", LIMIT, |line| {
            line.starts_with("DO ") || line.starts_with("TOTAL")
        });
        let Some(request) = line.strip_prefix("DO ") else {
            let has_passed = line.starts_with(&format!("TOTAL passed={count} failed=0"));
            return assert!(has_passed, "{}", suite.last_lines(2 * count));
        };
        cause(request);
        suite.write_line("done");
    }
}

fn browse_two_clusters(more: &str) {
    let (browser, folder, ports) = (Client::browser(), tempfile::tempdir().unwrap(), PortBlock::free());
    let name_server = Config::name_server(ports).path("kvConfigPath", folder.path().join("kv.json"));
    let _name_server = name_server.write(folder.path(), "namesrv").boot();
    let start = |name: &str, cluster: &str, role: &str| {
        let own = PortBlock::free();
        let config = Config::broker(name, own, &folder.path().join(name))
            .set("brokerClusterName", cluster)
            .role(role, 0)
            .name_servers(&[ports])
            .lines(SMALL)
            .http_port(own.grpc);
        let process = config.write(folder.path(), name).boot();
        until(&ports.namesrv_address(), "clusterList", |list| list.contains(name));
        (own, process)
    };
    let (first, _first) = start("broker-a", "east", "ASYNC_MASTER");
    let _second = start("broker-b", "west", "SYNC_MASTER");
    let mut third = Some(start("broker-c", "west", "ASYNC_MASTER").1);
    let (namesrv, broker, port) = (ports.namesrv_address(), first.broker_address(), first.grpc);
    let options = format!("--suite actions --url http://127.0.0.1:{port} --namesrv {namesrv} --broker {broker}{more}");
    browse_and_obey(&browser, &options, 14, |_kill| {
        third.take().expect("it is killed once").kill();
        until(&namesrv, "clusterList", |list| {
            list.matches(r#""address""#).count() == 2
        });
    });
}

#[test]
fn actions_name_their_target_and_report_their_real_result() {
    browse_two_clusters(" --brief yes");
}

#[test]
#[ignore = "long: checks the pages in both languages and three widths"]
fn pages_fit_with_two_clusters_and_a_broker_down() {
    browse_two_clusters("");
}

#[test]
fn a_session_over_https_survives_a_handover_and_a_failover() {
    let (browser, folder, ports) = (Client::browser(), tempfile::tempdir().unwrap(), PortBlock::free());
    let (home, namesrv) = (folder.path(), ports.namesrv_address());
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let pem = write(home, "broker.pem", &(certificate.pem() + &key.serialize_pem()));
    let tls = format!("tls.server.certPath={0}\ntls.server.keyPath={0}\n", pem.display());
    let tls = write(home, "tls.properties", &tls);
    let name_server = Config::name_server_with_controller(&[ports], 0, &home.join("controller"));
    let _name_server = name_server.lines(SECURED).write(home, "namesrv").boot();
    let start = |name: &str| {
        let own = PortBlock::free();
        let config = Config::broker("broker-a", own, &home.join(name))
            .name_servers(&[ports])
            .controllers(&[ports])
            .lines(SMALL)
            .lines(SECURED)
            .set("authorizationEnabled", true)
            .set("allAckInSyncStateSet", true)
            .path("tls.config.file", &tls)
            .http_port(own.grpc);
        (own, config.write(home, name).boot())
    };
    let await_replicas = |master: PortBlock, in_sync: usize| {
        until(&namesrv, "cluster replicas", |state| {
            state.contains(&format!(r#""masterAddress": "{}""#, master.broker_address()))
                && state.matches(r#""inSyncStateSet": true"#).count() == in_sync
        });
        until(&namesrv, "topicRoute -t broker-a", |route| {
            route.contains(&format!(r#""0": "{}""#, master.broker_address()))
        });
    };
    let (first, master) = start("first");
    await_replicas(first, 1);
    let (second, _slave) = start("second");
    await_replicas(first, 2);
    until(&namesrv, "updateTopic -c DefaultCluster -t orders", |_output| true);
    let options = format!(
        "--suite sessions --url https://127.0.0.1:{} --user root --password root-secret --broker {} --second {}",
        second.grpc,
        first.broker_address(),
        second.broker_address()
    );
    let mut master = Some(master);
    browse_and_obey(&browser, &options, 7, |request| match request {
        "fail over" => {
            master.take().expect("it is killed once").kill();
            await_replicas(second, 1);
        }
        "await second" => await_replicas(second, 2),
        _ => await_replicas(first, 2),
    });
}
