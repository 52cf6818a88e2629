//! The command that `group diagnose` prints for a failing head lets real, running consumers continue.

use client::{Message, Producer};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use tests::harness::{Client, FlushMode, Process, Proxy, Separate, Setup, await_that, binary};
use tests::load::run_on_loop;

const LIMIT: Duration = Duration::from_secs(180);
/// The messages after each queue's poison. With the first number, a client's cache is full, and it no longer pulls.
const BACKLOGS: [usize; 2] = [1100, 2];

fn mqadmin(namesrv: &str, line: &str) -> Output {
    let mut command = Command::new(binary("mqadmin"));
    command.args(line.split(' ')).args(["-n", namesrv]);
    command.output().expect("mqadmin runs")
}

fn json(namesrv: &str, line: &str) -> Value {
    serde_json::from_slice(&mqadmin(namesrv, &format!("{line} --output json")).stdout).unwrap_or_default()
}

/// The group's offset stays before the message that it does not subscribe to.
async fn fill(namesrv: &str) -> Result<(), client::Error> {
    let client = client::Client::new(namesrv)?;
    client.set_request_limit(LIMIT);
    let producer = Producer::new(&client, "producer");
    for (queue, backlog) in producer.queues("T").await?.iter().zip(BACKLOGS) {
        let start = [("first", "wanted"), ("other", "other"), ("poison", "wanted")];
        let start = start.map(|(body, tag)| Message::new("T", body).tag(tag));
        let rest = (0..backlog).map(|number| Message::new("T", format!("{backlog}-{number}")).tag("wanted"));
        for message in start.into_iter().chain(rest) {
            producer.send_to(queue, &message).await?;
        }
    }
    Ok(())
}

fn unblock_all(namesrv: &str, group: &str, mut consumer: Process) {
    let mut commands = BTreeSet::new();
    await_that(&format!("both queues of {group} are unblocked"), 2 * LIMIT, || {
        let found = json(namesrv, &format!("group diagnose -g {group} --stuck-after 10"));
        let mut causes = found["causes"].as_array().into_iter().flatten();
        let command = causes.find_map(|cause| cause["fields"]["unblock"].as_str()?.strip_prefix("mqadmin "));
        // A busy host can stall a working queue too.
        if let Some(command) = command.filter(|command| command.ends_with(" -o 2")) {
            let output = mqadmin(namesrv, command);
            assert!(output.status.success(), "{command}: {output:?}");
            assert!(!mqadmin(namesrv, command).status.success(), "{command} is repeated");
            commands.insert(command.to_owned());
        }
        commands.len() == BACKLOGS.len()
    });
    let (began, mut next) = (Instant::now(), [0; 2]);
    while next != BACKLOGS {
        let line = consumer.await_line("message", LIMIT, |line| {
            line.starts_with("CONSUMED ") && line.contains('-')
        });
        let (backlog, number) = line["CONSUMED ".len()..].split_once('-').expect("two numbers");
        let queue = usize::from(backlog != BACKLOGS[0].to_string());
        let number: usize = number.parse().expect("a number");
        assert!(number <= next[queue], "{group} has skipped to {line}");
        next[queue] = next[queue].max(number + 1);
    }
    eprintln!(
        "{group} consumed both queues {:?} after the last command",
        began.elapsed()
    );
    let dead = mqadmin(namesrv, &format!("printMsg -t %DLQ%{group}")).stdout;
    let dead = String::from_utf8_lossy(&dead);
    assert_eq!(
        ["BODY: ", "BODY: poison"].map(|text| dead.matches(text).count()),
        [2, 2],
        "{dead}"
    );
}

#[test]
#[ignore = "long: four clients with their default intervals"]
fn each_orderly_client_continues_after_the_printed_command() {
    let clients = Client::blocked();
    let servers = Separate::with(&Setup::new(FlushMode::Async).line("cores=2"));
    let namesrv = &servers.ports.namesrv_address();
    let must = |line: &str| await_that(line, LIMIT, || mqadmin(namesrv, line).status.success());
    must("updateTopic -c DefaultCluster -t T -r 2 -w 2");
    must("topicRoute -t T");
    run_on_loop(fill(namesrv)).expect("the messages are stored");
    let proxy = Proxy::start(servers.ports);
    std::thread::scope(|scope| {
        for (group, client) in &clients {
            must(&format!("updateSubGroup -c DefaultCluster -g {group} -o true"));
            must(&format!("group reset -g {group} -t T -s 1d"));
            let server = if *group == "grpc" { &proxy.endpoints } else { namesrv };
            let consumer = client.start_with(&[server, "T", group]);
            scope.spawn(move || unblock_all(namesrv, group, consumer));
        }
    });
}
