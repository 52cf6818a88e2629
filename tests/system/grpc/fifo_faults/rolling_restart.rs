//! Planned changes in two groups of two brokers, under Java clients that refresh their routes every 30 s: a plain
//! producer, a producer that chooses its queue and never retries, and a gRPC producer behind a standalone proxy.

use super::{Cluster, LIMIT, progress};
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{Client, JavaLoad, Process, assert_nothing_lost, binary, counter};

const GROUPS: [&str; 2] = ["a", "b"];

fn broker(cluster: &Cluster, number: usize) -> Process {
    cluster.broker_of(GROUPS[number % 2], number, |config| {
        config
            .controllers(&cluster.ports[..1])
            .set("enableShutdownGracefully", true)
    })
}

fn mqadmin(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(binary("mqadmin")).args(arguments).output();
    let output = output.expect("mqadmin runs");
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

fn await_in_sync(cluster: &Cluster) {
    let end = Instant::now() + LIMIT;
    for group in GROUPS {
        loop {
            let state = mqadmin(&["getSyncStateSet", "-a", &cluster.controller(), "-b", group]);
            if state.as_ref().is_ok_and(|state| state.contains("#SyncStateSetNums\t2")) {
                break;
            }
            assert!(Instant::now() < end, "the slave of {group} did not catch up: {state:?}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

#[test]
#[ignore = "long: each of four brokers forwards for 70 s"]
fn handovers_and_a_rolling_restart_fail_no_send() {
    let cluster = Cluster::new();
    let names = cluster.ports[0].namesrv_address();
    let _name_server = cluster.name_server();
    let mut brokers = [0, 1, 2, 3].map(|number| Some(broker(&cluster, number)));
    await_in_sync(&cluster);
    for command in [
        "updateTopic -t orders -r 4 -w 4 -a +message.type=FIFO",
        "updateSubGroup -g shop -o true",
    ] {
        super::super::mqadmin(cluster.ports[0], command);
    }
    let _proxy = cluster.proxy();
    let mut grpc = cluster.load();
    progress(&mut grpc, "start");
    let mut plain = Client::scene("plain").start_with(&["--namesrv", &names, "--threads", "2", "--gap", "50"]);
    plain.await_line("start of the senders", LIMIT, |line| line == "STARTED");
    let mut ordered = JavaLoad::start_with(
        &[],
        "ordered",
        &["--namesrv", &names, "--threads", "4", "--pause", "50"],
    );
    ordered.await_more(20);

    for group in [GROUPS, GROUPS].concat() {
        mqadmin(&["broker", "hand-over", "-n", &names, "-b", group]).unwrap();
        await_in_sync(&cluster);
        progress(&mut grpc, &format!("a handover in {group}"));
    }
    for (number, process) in brokers.iter_mut().enumerate() {
        process.take().unwrap().stop_cleanly(LIMIT);
        *process = Some(broker(&cluster, number));
        await_in_sync(&cluster);
        progress(&mut grpc, &format!("the restart of broker {number}"));
    }

    println!("longest pause of the ordered producer: {:?}", ordered.longest_gap());
    let report = ordered.result();
    println!("ordered: {report}");
    assert_nothing_lost(&report, 20, 0);
    assert_eq!(report.sent, report.acknowledged, "{report}");
    plain.write_line("stop");
    let result = plain.await_line("result", LIMIT, |line| line.starts_with("RESULT "));
    println!("plain: {result}");
    assert_eq!(
        ["failed", "missing"].map(|name| counter(&result, name)),
        [0, 0],
        "{result}"
    );
    grpc.write_line("");
    let line = grpc.await_line("progress", LIMIT, |line| line.starts_with("PROGRESS"));
    assert_eq!(
        ["failedSends", "outOfOrder"].map(|name| counter(&line, name)),
        [0, 0],
        "{line}"
    );
}
