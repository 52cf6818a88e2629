//! What `ringmq up` keeps across restarts, and the gRPC port of its clusters.

use crate::{Down, Process, path, run, services, status, text};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

/// Returns the output without its whitespace.
pub(crate) fn mqadmin(line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqadmin"));
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    text(&output.stdout).split_whitespace().collect()
}

#[test]
fn configuration_changes_survive_a_restart_of_a_single_broker() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let ports = "--namesrv-port 21741 --port 21745 --http-port 21747 --grpc-port 21748";
    let arguments: Vec<&str> = ["up", "--data", &data].into_iter().chain(ports.split(' ')).collect();
    for is_first in [true, false] {
        let mut up = Process::start(&arguments);
        let (line, _rest) = up.first_line();
        assert!(line.starts_with("ready in "), "{line:?}");
        if is_first {
            mqadmin("updateBrokerConfig -b 127.0.0.1:21745 -k fileReservedTime -v 123");
            mqadmin("updateNamesrvConfig -n 127.0.0.1:21741 -k orderMessageEnable -v true");
        }
        assert!(mqadmin("getBrokerConfig -b 127.0.0.1:21745").contains("fileReservedTime=123"));
        assert!(mqadmin("getNamesrvConfig -n 127.0.0.1:21741").contains("orderMessageEnable=true"));
        assert_eq!(up.signal_and_wait("-TERM"), Some(0));
    }
}

#[test]
fn a_signal_during_startup_stops_the_services_that_have_started() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    let options = "1m-noslave --namesrv-port 22481 --port 22485 --http-port 22487 --grpc-port 22488";
    let arguments: Vec<&str> = ["up", "--data", &data].into_iter().chain(options.split(' ')).collect();
    let state_file = folder.path().join("data/cluster.json");
    for spawned in ["namesrv-1", "broker-a", "proxy"] {
        let mut up = Process::start(&arguments);
        let limit = Instant::now() + Duration::from_secs(60);
        while !std::fs::read_to_string(&state_file).is_ok_and(|state| state.contains(spawned)) {
            assert!(Instant::now() < limit, "{spawned} was not started");
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(up.signal_and_wait("-INT"), Some(0));
        let listed = services(&status(&data).1);
        assert!(listed.iter().all(|(_name, _pid, runs)| !runs), "{listed:?}");
        assert!(TcpStream::connect("127.0.0.1:22488").is_err());
        std::fs::remove_file(&state_file).unwrap();
    }
}

#[test]
fn a_secured_cluster_starts_its_proxy_once_the_port_is_free() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    let up = |grpc_port: &str| {
        let options = "1m-noslave --secure --detach --namesrv-port 21751 --port 21755 --http-port 21757";
        let options: Vec<&str> = options.split(' ').collect();
        let output = run(&[&["up", "--data", &data, "--grpc-port", grpc_port], &options[..]].concat());
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stderr).to_owned()
    };
    let _taken = TcpListener::bind("127.0.0.1:21758").unwrap();
    assert!(up("21758").contains("continuing without the gRPC proxy"));
    assert_eq!(status(&data).0, Some(0));

    assert_eq!(up("21759"), "");
    TcpStream::connect("127.0.0.1:21759").unwrap();
    let keys = std::fs::read_to_string(folder.path().join("data/proxy/rmq-proxy.json")).unwrap();
    assert!(keys.contains(r#""authorizationEnabled": true"#), "{keys}");
    let (_code, running) = status(&data);
    assert_eq!(running["proxies"][0]["address"], "127.0.0.1:21759");
    assert_eq!(running["services"].as_array().unwrap().len(), 2);
}

#[test]
fn a_cluster_that_needs_two_copies_is_ready_once_its_slave_is_in_sync() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    let up = || {
        let options = "1m1s --name-servers 3 --namesrv-port 21801 --port 21845 --http-port 21871 --grpc-port 21875";
        let options: Vec<&str> = options.split(' ').collect();
        let output = run(&[&["up", "--detach", "--data", &data], &options[..]].concat());
        assert!(output.status.success(), "{}", text(&output.stderr));
    };
    up();
    assert!(run(&["down", "--data", &data]).status.success());
    for broker in ["broker-a", "broker-a-s"] {
        let file = format!("{data}/{broker}/broker.conf");
        let keys = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, keys + "minInSyncReplicas=2\n").unwrap();
    }
    up();
}

#[test]
fn options_that_contradict_an_existing_cluster_are_refused_and_omitted_ones_are_inherited() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    let up = |options: &str| {
        let options: Vec<&str> = options.split(' ').collect();
        let output = run(&[&["up", "--detach", "--data", &data], &options[..]].concat());
        (output.status.success(), text(&output.stderr).to_owned())
    };
    let first = up("1m-noslave --name-servers 3 --namesrv-port 22301 --port 22345 --http-port 22311 --grpc-port 22315");
    assert_eq!(first, (true, String::new()));
    for option in [
        "--name-servers 1",
        "--name-servers 5",
        "--namesrv-port 22305",
        "--port 22335",
        "--http-port 22313",
        "--grpc-port 22316",
        "--host 127.0.0.2",
    ] {
        let (is_ready, error) = up(&format!("1m-noslave {option}"));
        assert!(
            !is_ready && error.contains(&format!("{option} differs")),
            "{option}: {error}"
        );
    }
    assert!(up("1m1s").1.contains("has fixed roles"));
    assert_eq!(up("2m-noslave"), (true, String::new()));
    assert!(mqadmin("getBrokerConfig -b 127.0.0.1:22365").contains("22302;127.0.0.1:22303"));
    assert!(up("1m-noslave").1.contains("also has broker-b,"));
}

#[test]
fn a_layout_that_reuses_a_port_is_refused_before_it_writes_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let (data, units) = (path(&folder, "data"), path(&folder, "units"));
    let up = |layout| run(&["up", layout, "--data", &data, "--systemd", &units]);
    assert!(up("2m-noslave").status.success());
    assert!(up("2m2s").status.success());
    let refused = up("3m3s");
    assert!(!refused.status.success());
    assert!(!folder.path().join("data/broker-c").exists());
    assert!(
        text(&refused.stderr).contains("broker-c on port 10951, which belongs to broker-a-s"),
        "{refused:?}"
    );
}

#[test]
fn an_update_of_one_part_of_the_advertised_address_keeps_the_other() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    // The advertised port equals the local replication port.
    let options = "--namesrv-port 22441 --port 22445 --http-port 22447 --grpc-port 22448 --advertise 127.0.0.9:22446";
    let arguments: Vec<&str> = ["up", "--data", &data].into_iter().chain(options.split(' ')).collect();
    for (key, value, expected) in [
        ("listenPort", "22445", "127.0.0.9:22445"),
        ("brokerIP1", "127.0.0.8", "127.0.0.8:22446"),
    ] {
        let mut up = Process::start(&arguments);
        let (line, _rest) = up.first_line();
        assert!(line.contains("broker 127.0.0.9:22446"), "{line:?}");
        mqadmin(&format!("updateBrokerConfig -b 127.0.0.1:22445 -k {key} -v {value}"));
        let limit = Instant::now() + Duration::from_secs(10);
        while !mqadmin("topicRoute -n 127.0.0.1:22441 -t ringmq-up").contains(expected) {
            assert!(Instant::now() < limit, "no route to {expected}");
        }
        assert_eq!(status(&data).1["services"][1]["address"], expected);
        assert_eq!(up.signal_and_wait("-TERM"), Some(0));
    }
}
