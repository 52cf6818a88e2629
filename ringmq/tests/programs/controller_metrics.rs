//! The metrics and health checks of name servers, controllers and proxies.

use crate::{Process, path};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

fn get(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n").as_bytes())?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}

/// Waits until a series that has `label` reaches a value that satisfies `is_expected`.
fn await_series(name: &str, label: &str, is_expected: fn(u64) -> bool) {
    let limit = Instant::now() + Duration::from_secs(120);
    loop {
        let page = get(21713, "/metrics").unwrap_or_default();
        let series = page
            .lines()
            .filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
        if series
            .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
            .any(is_expected)
        {
            return;
        }
        assert!(Instant::now() < limit, "{name} with {label}:\n{page}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn controller_metrics_follow_a_broker() {
    let folder = tempfile::tempdir().unwrap();
    let start = |program: &str, text: &str| {
        let file = path(&folder, &format!("{program}.conf"));
        std::fs::write(&file, format!("bindAddress=127.0.0.1\n{text}")).unwrap();
        Process::start(&["serve", program, "-c", &file])
    };
    let root = folder.path().display();
    let mut name_server = start(
        "namesrv",
        &format!(
            "listenPort=21711\nkvConfigPath={root}/kv.json\nenableControllerInNamesrv=true\n\
             controllerDLegerPeers=n0-127.0.0.1:21712\ncontrollerDLegerSelfId=n0\ncontrollerStorePath={root}/c\n\
             metricsExporterType=PROM\nmetricsPromExporterPort=21713\nmetricsLabel=zone:a"
        ),
    );
    let broker = start(
        "broker",
        &format!(
            "listenPort=21717\nbrokerName=b\nbrokerIP1=127.0.0.1\nnamesrvAddr=127.0.0.1:21711\n\
             enableControllerMode=true\ncontrollerAddr=127.0.0.1:21712\nstorePathRootDir={root}/store\n\
             mappedFileSizeCommitLog=16777216\ncores=1"
        ),
    );
    await_series("active_broker_num", r#"broker_set="b""#, |brokers| brokers == 1);
    await_series("election_total", "new_master_elected", |elections| elections > 0);
    await_series("role", r#"peer_id="n0""#, |role| role == 3);
    await_series("dledger_disk_usage_bytes", r#"zone="a""#, |bytes| bytes > 0);
    await_series("dledger_op_total", "success", |appends| appends > 0);
    for name in ["request_total", "request_latency_microseconds_count"] {
        await_series(name, "CONTROLLER_BROKER_HEARTBEAT", |requests| requests > 0);
    }
    await_series("ringmq_namesrv_brokers", "", |brokers| brokers == 1);
    await_series("ringmq_controller_has_majority", "", |has| has == 1);
    drop(broker);
    await_series("active_broker_num", r#"broker_set="b""#, |brokers| brokers == 0);
    assert_eq!(name_server.signal_and_wait("-TERM"), Some(0));
}

#[test]
fn a_name_server_stays_healthy_while_the_disk_of_its_controller_is_stalled() {
    let folder = tempfile::tempdir().unwrap();
    let (file, store) = (path(&folder, "namesrv.conf"), path(&folder, "c"));
    let keys = format!(
        "bindAddress=127.0.0.1\nlistenPort=21721\nkvConfigPath={}\nenableControllerInNamesrv=true\n\
         controllerDLegerPeers=n0-127.0.0.1:21722\ncontrollerDLegerSelfId=n0\ncontrollerStorePath={store}\n\
         metricsExporterType=PROM\nmetricsPromExporterPort=21723",
        path(&folder, "kv.json")
    );
    std::fs::write(&file, keys).unwrap();
    let _name_server = Process::start(&["serve", "namesrv", "-c", &file]);
    await_response(21723, "/metrics", "200", "dledger_disk_usage_bytes");

    // Opening a FIFO blocks until it has a writer.
    let created = std::process::Command::new("mkfifo")
        .arg(format!("{store}/n0/stalled.json"))
        .status();
    assert!(created.unwrap().success());
    let labels = r#"{address="127.0.0.1:21722",group="",peer_id="n0"}"#;
    // Each step needs a newer state, so together they outlast the next measurement of the disk.
    let mut clients = Vec::new();
    for open in 1..=5 {
        clients.push(TcpStream::connect("127.0.0.1:21721").unwrap());
        await_response(
            21723,
            "/metrics",
            "200",
            &format!("\nringmq_namesrv_connections{labels} {open}\n"),
        );
    }
    await_response(21723, "/readyz", "200", "ok");
}

fn await_response(port: u16, path: &str, status: &str, text: &str) {
    let limit = Instant::now() + Duration::from_secs(120);
    loop {
        let response = get(port, path).unwrap_or_default();
        if response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text) {
            return;
        }
        assert!(Instant::now() < limit, "{path} at {port}:\n{response}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_proxy_is_ready_while_a_name_server_responds_and_a_stopping_name_server_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let (names, proxy) = (path(&folder, "namesrv.conf"), path(&folder, "proxy.json"));
    let text = format!(
        "bindAddress=127.0.0.1\nlistenPort=21731\nkvConfigPath={}\nmetricsExporterType=PROM\n\
         metricsPromExporterPort=21732\nenableShutdownGracefully=true\nshutdownWaitTimeSeconds=3600",
        path(&folder, "kv.json")
    );
    std::fs::write(&names, text).unwrap();
    let text = r#"{"bindAddress": "127.0.0.1", "namesrvAddr": "127.0.0.1:21731", "grpcServerPort": 21733,
        "remotingListenPort": 0, "metricsExporterType": "PROM", "metricsPromExporterPort": 21734}"#;
    std::fs::write(&proxy, text).unwrap();
    let _proxy = Process::start(&["serve", "proxy", "-pc", &proxy]);
    await_response(21734, "/readyz", "503", "name server");
    await_response(21734, "/healthz", "200", "ok");

    let name_server = Process::start(&["serve", "namesrv", "-c", &names]);
    await_response(21732, "/readyz", "200", "ok");
    await_response(21734, "/readyz", "200", "ok");
    await_response(21734, "/metrics", "200", "ringmq_proxy_calls_total");

    let signalled = std::process::Command::new("kill")
        .arg(name_server.0.id().to_string())
        .status();
    assert!(signalled.unwrap().success());
    await_response(21732, "/readyz", "503", "shutting down");
    drop(name_server);
    await_response(21734, "/readyz", "503", "failed to reach a name server");
}

#[test]
fn a_broker_is_not_ready_while_its_address_server_lists_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (file, store) = (path(&folder, "broker.conf"), path(&folder, "store"));
    let keys = format!(
        "bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nlistenPort=21793\nstorePathRootDir={store}\ncores=1\n\
         mappedFileSizeCommitLog=16777216\nmetricsExporterType=PROM\nmetricsPromExporterPort=21796\n\
         fetchNamesrvAddrByAddressServer=true\nnamesrvDomain={}\n",
        silent.local_addr().unwrap()
    );
    std::fs::write(&file, keys).unwrap();
    let _broker = Process::start(&["serve", "broker", "-c", &file]);
    await_response(21796, "/readyz", "503", "has not listed any");
}
