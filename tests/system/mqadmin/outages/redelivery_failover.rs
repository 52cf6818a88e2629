//! Operators redeliver dead letters at the same time, and the master dies meanwhile.

use super::{LIMIT, block_on};
use client::{Client, Message, Producer};
use serde_json::Value;
use std::process::Command;
use tests::harness::{Config, PortBlock, Process, await_that, binary};

const LETTERS: usize = 6000;
const ALL: &str = "redeliver -g billing --all --to-topic";

async fn send_letters(namesrv: &str) {
    let producer = Producer::new(&Client::new(namesrv).unwrap(), "shop");
    let letter = |number: usize| Message::new("%DLQ%billing", number.to_string()).property("RETRY_TOPIC", "shop");
    for batch in Vec::from_iter((0..LETTERS).map(letter)).chunks(500) {
        producer.send_batch(batch).await.unwrap();
    }
}

#[test]
fn a_failover_during_two_redeliveries_neither_repeats_nor_skips_a_dead_letter() {
    let (home, servers) = (tempfile::tempdir().unwrap(), [PortBlock::free()]);
    let (home, namesrv) = (home.path(), servers[0].namesrv_address());
    let controller = servers[0].controller_address();
    let name_server = Config::name_server_with_controller(&servers, 0, home);
    let _name_server = name_server.write(home, "namesrv").boot();
    let command = |line: &str| {
        let mut command = Command::new(binary("mqadmin"));
        command.args(line.split(' ')).args(["--timeout", "30", "-n", &namesrv]);
        command
    };
    let text = |line: &str| String::from_utf8(command(line).output().unwrap().stdout).unwrap();
    let pending = || {
        let counts: Value = serde_json::from_str(&text("group dlq -g billing -o json")).unwrap_or_default();
        counts["groups"][0]["pending"].as_u64()
    };
    let [master, _slave] = [1, 2].map(|count| {
        let name = format!("broker{count}");
        let config = Config::broker("a", PortBlock::free(), &home.join(&name))
            .name_servers(&servers)
            .controllers(&servers)
            .lines("cores=2\nshards=4\nmappedFileSizeCommitLog=8388608");
        let process = config.write(home, &name).boot();
        await_that("the broker is in sync", LIMIT, || {
            text(&format!("getSyncStateSet -a {controller} -b a")).contains(&format!("#SyncStateSetNums\t{count}"))
        });
        process
    });
    for (topic, queues) in [("shop", 8), ("%DLQ%billing", 1)] {
        await_that("the topic has a route", LIMIT, || {
            text(&format!(
                "updateTopic -c DefaultCluster -t {topic} -r {queues} -w {queues}"
            ));
            text(&format!("topicRoute -t {topic}")).contains("brokerAddrs")
        });
    }
    block_on(send_letters(&namesrv));
    let newest: Value = serde_json::from_str(&text("message search -t %DLQ%billing --limit 1 -o json")).unwrap();
    let id = newest["messages"][0]["offsetMessageId"].as_str().unwrap();
    let selected = format!("redeliver -g billing --to-topic -i {id}");
    assert!(text(&selected).contains("redelivered 1 dead letter"));

    let mut operators = [(); 2].map(|()| Process::start("mqadmin", &mut command(ALL)));
    operators[0].await_line("the first letter", LIMIT, |line| {
        line.contains("redelivered") || line.contains("resent")
    });
    master.kill();
    let succeeded = operators.map(|operator| operator.finish(LIMIT).0.success());
    assert_ne!(succeeded, [true; 2], "the kill came too late");
    await_that("the new master completes the redelivery", LIMIT, || {
        command(ALL).output().unwrap().status.success()
    });
    assert!(text(&selected).contains("redelivered 0 dead letters of billing; 1 already redelivered"));
    assert_eq!(pending(), Some(0));
    let body = |line: &str| {
        serde_json::from_str::<Value>(line).unwrap()["body"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    };
    let mut copies: Vec<usize> = text("message export -t shop").lines().map(body).collect();
    copies.sort_unstable();
    assert!(copies.iter().copied().eq(0..LETTERS), "{} copies", copies.len());
}
