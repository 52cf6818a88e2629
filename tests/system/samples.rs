//! RocketMQ's sample files as they are: those of masters and slaves run, those with controllers and of DLedger groups elect another master when
//! one dies, those of what is not built stop with one line.

use std::time::{Duration, Instant};
use tests::harness::Process;
use tests::samples::{electing, refused, runnable};
use tests::servers_on_hosts::{Rehearsal, name_servers};

const LIMIT: Duration = Duration::from_secs(30);

fn stop(process: Process) {
    let (status, lines) = process.stop(LIMIT);
    assert!(status.success(), "it ended with {status}:\n{}", lines.join("\n"));
}

#[test]
fn every_sample_of_masters_and_slaves_runs_unchanged() {
    // They name neither port nor path, so master and slave are on hosts of their own.
    let servers = Rehearsal::new(2).unwrap_or_else(|why| skip::because(&why));
    let _name_server = servers.name_server(1);
    let mut files = 0;
    for (master, slave) in runnable() {
        for host in [1, 2] {
            // A store of its own for each.
            drop(std::fs::remove_dir_all(servers.home(host).join("store")));
        }
        let file = servers.write(1, &master.name, &master.text);
        let running = servers.broker(1, &file, &name_servers(&[1]));
        files += 1;
        if let Some(slave) = slave {
            let file = servers.write(2, &slave.name, &slave.text);
            stop(servers.broker(2, &file, &name_servers(&[1])));
            files += 1;
        }
        stop(running);
        println!("{}/{} runs", master.folder, master.name);
    }
    assert_eq!(files, 12);
}

/// Runs our mqadmin beside the servers, and gives what it prints if it succeeds.
fn mqadmin(servers: &Rehearsal, arguments: &[&str]) -> Option<String> {
    let output = servers.command(1, "mqadmin").args(arguments).output();
    let output = output.expect("mqadmin can be run");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(said)
}

/// Sends until a message is acknowledged; gives the time it took.
fn send_one(servers: &Rehearsal) -> Duration {
    let begun = Instant::now();
    let send = ["message", "send", "-t", "Elects", "-p", "x", "-o", "json"];
    while !mqadmin(servers, &send).is_some_and(|said| said.contains("\"SEND_OK\"")) {
        assert!(begun.elapsed() < LIMIT, "nobody takes a message");
    }
    begun.elapsed()
}

#[test]
fn every_sample_with_an_election_runs_unchanged_and_goes_on_when_the_master_dies() {
    for (name, files) in electing() {
        let servers = Rehearsal::new(1).unwrap_or_else(|why| skip::because(&why));
        drop(std::fs::remove_dir_all("/tmp/rmqstore"));
        let begun = Instant::now();
        // All at once: none of them serves before a majority of controllers does.
        let start = |(program, sample): (&'static str, tests::samples::Sample)| {
            let file = servers.write(1, &sample.name, &sample.text);
            let mut command = servers.command(1, program);
            (sample.text, Process::start(&sample.name, command.arg("-c").arg(file)))
        };
        let mut running: Vec<(String, Process)> = files.into_iter().map(start).collect();
        for (_text, process) in &mut running {
            process.await_line("`boot success`", LIMIT, |line| line.contains("boot success"));
        }
        let ready = begun.elapsed();
        let is_dledger = name == "dledger";
        let (cluster, group) = if is_dledger {
            ("RaftCluster", "RaftNode00")
        } else {
            ("DefaultCluster", "broker-a")
        };
        let topic = ["updateTopic", "-c", cluster, "-t", "Elects", "-r", "4", "-w", "4"];
        assert!(mqadmin(&servers, &topic).is_some(), "{name}: a topic is made");
        send_one(&servers);
        let controller = if is_dledger {
            "127.0.0.1:40911"
        } else {
            "127.0.0.1:9878"
        };
        let asked = ["getSyncStateSet", "-a", controller, "-b", group, "-o", "json"];
        let master = loop {
            let said = mqadmin(&servers, &asked).unwrap_or_default();
            let groups: serde_json::Value = serde_json::from_str(&said).unwrap_or_default();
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
                "{name}: they do not come to be in sync: {said}"
            );
        };
        let port = master.rsplit(':').next().expect("an address has a port");
        let place = running
            .iter()
            .position(|(text, _process)| text.contains(&format!("listenPort={port}\n")));
        running.remove(place.expect("the master is one of them")).1.kill();
        let gap = send_one(&servers);
        println!(
            "{name}: all serve after {ready:?}; the master is killed, and {gap:?} later another one takes messages"
        );
        drop(running);
        drop(std::fs::remove_dir_all("/tmp/rmqstore"));
    }
}

#[test]
fn samples_of_what_is_not_built_stop_with_one_line_that_says_so() {
    let folder = tempfile::tempdir().expect("a temporary folder");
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
