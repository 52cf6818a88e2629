//! RocketMQ's unchanged sample files. Master and slave samples run, controller and DLedger samples elect a new master
//! after a crash, and samples of unsupported features fail with a one-line error.

use std::time::{Duration, Instant};
use tests::harness::Process;
use tests::samples::{electing, refused, runnable};
use tests::servers_on_hosts::{Testbed, name_servers};

const LIMIT: Duration = Duration::from_secs(30);

/// The directory that the samples name. It holds 6 GiB, so a failed test must not leave it behind.
struct SampleStores;

impl SampleStores {
    fn emptied() -> SampleStores {
        drop(SampleStores);
        SampleStores
    }
}

impl Drop for SampleStores {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all("/tmp/rmqstore"));
    }
}

#[test]
fn every_sample_of_masters_and_slaves_runs_unchanged() {
    // The samples set neither port nor path, so master and slave need separate hosts.
    let servers = Testbed::new(2).unwrap_or_else(|why| skip::because(&why));
    let _name_server = servers.name_server(1);
    let mut files = 0;
    for (master, slave) in runnable() {
        for host in [1, 2] {
            // Each sample starts with an empty store.
            drop(std::fs::remove_dir_all(servers.home(host).join("store")));
        }
        let file = servers.write(1, &master.name, &master.text);
        let running = servers.broker(1, &file, &name_servers(&[1]));
        files += 1;
        if let Some(slave) = slave {
            let file = servers.write(2, &slave.name, &slave.text);
            servers.broker(2, &file, &name_servers(&[1])).stop_cleanly(LIMIT);
            files += 1;
        }
        running.stop_cleanly(LIMIT);
        println!("{}/{} runs", master.folder, master.name);
    }
    assert_eq!(files, 12);
}

/// Runs mqadmin on the servers' host, and returns its output if it succeeds.
fn mqadmin(servers: &Testbed, arguments: &[&str]) -> Option<String> {
    let output = servers.command(1, "mqadmin").args(arguments).output();
    let output = output.expect("mqadmin can be run");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(printed)
}

/// Sends until a message is acknowledged, and returns the elapsed time.
fn send_one(servers: &Testbed) -> Duration {
    let begun = Instant::now();
    let send = ["message", "send", "-t", "Elects", "-p", "x", "-o", "json"];
    while !mqadmin(servers, &send).is_some_and(|printed| printed.contains("\"SEND_OK\"")) {
        assert!(begun.elapsed() < LIMIT, "no broker accepts a message");
    }
    begun.elapsed()
}

#[test]
fn every_sample_with_an_election_runs_unchanged_and_fails_over() {
    for (name, files) in electing() {
        let servers = Testbed::new(1).unwrap_or_else(|why| skip::because(&why));
        let _stores = SampleStores::emptied();
        let begun = Instant::now();
        // Started together, because none is ready before a majority of the controllers is.
        let start = |(program, sample): (&'static str, tests::samples::Sample)| {
            let file = servers.write(1, &sample.name, &sample.text);
            let mut command = servers.command(1, program);
            (sample.text, Process::start(&sample.name, command.arg("-c").arg(file)))
        };
        let mut running: Vec<(String, Process)> = files.into_iter().map(start).collect();
        for (_text, process) in &mut running {
            process.await_boot(LIMIT);
        }
        let ready = begun.elapsed();
        let is_dledger = name == "dledger";
        let (cluster, group) = if is_dledger {
            ("RaftCluster", "RaftNode00")
        } else {
            ("DefaultCluster", "broker-a")
        };
        let topic = ["updateTopic", "-c", cluster, "-t", "Elects", "-r", "4", "-w", "4"];
        assert!(
            mqadmin(&servers, &topic).is_some(),
            "{name}: failed to create the topic"
        );
        send_one(&servers);
        let controller = if is_dledger {
            "127.0.0.1:40911"
        } else {
            "127.0.0.1:9878"
        };
        let query = ["getSyncStateSet", "-a", controller, "-b", group, "-o", "json"];
        let master = loop {
            let printed = mqadmin(&servers, &query).unwrap_or_default();
            let groups: serde_json::Value = serde_json::from_str(&printed).unwrap_or_default();
            let group = &groups[group];
            let others = group["notInSyncReplicas"].as_array();
            let all = group["inSyncReplicas"]
                .as_array()
                .is_some_and(|brokers| brokers.len() > 1);
            if all && others.is_some_and(Vec::is_empty) {
                break group["masterAddress"].as_str().expect("there is a master").to_owned();
            }
            assert!(
                begun.elapsed() < LIMIT,
                "{name}: the brokers are not in sync: {printed}"
            );
        };
        let port = master.rsplit(':').next().expect("an address has a port");
        let place = running
            .iter()
            .position(|(text, _process)| text.contains(&format!("listenPort={port}\n")));
        running.remove(place.expect("the master is one of them")).1.kill();
        let gap = send_one(&servers);
        println!("{name}: all ready after {ready:?}; a new master accepted messages {gap:?} after the kill");
    }
}

#[test]
fn samples_of_unsupported_features_fail_with_a_one_line_error() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    for (sample, key) in refused() {
        let file = folder.path().join(&sample.name);
        std::fs::write(&file, &sample.text).expect("a file can be written");
        let mut command = std::process::Command::new(tests::harness::binary("mqbroker"));
        let output = command.arg("-c").arg(&file).output().expect("mqbroker can be run");
        let errors = String::from_utf8_lossy(&output.stderr);
        let shown = format!("{}/{}: {errors}", sample.folder, sample.name);
        assert_eq!(output.status.code(), Some(253), "{shown}");
        assert_eq!(errors.lines().count(), 1, "{shown}");
        assert!(
            errors.contains(&format!("{key}=")) && errors.contains("remove the line"),
            "{shown}"
        );
    }
}
