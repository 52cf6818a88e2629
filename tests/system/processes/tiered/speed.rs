//! Measures the cost of tiered storage on SeaweedFS. Run it with optimized programs.
//!
//! `RINGMQ_TEST_ROUNDS` sets the number of rounds, `RINGMQ_TEST_MIB` the amount of data, and `RINGMQ_TEST_OBJECT_MIB` the
//! size of the objects in the catch-up.

use super::bucket::{Bucket, curl};
use super::{await_uploaded, expect};
use serde_json::Value;
use std::process::Command;
use std::time::Instant;
use tests::harness::{FlushMode, Separate, Setup, setting};

fn start(lines: &str) -> Separate {
    Separate::with(&Setup::new(FlushMode::Async).line("bindAddress=127.0.0.1").line(lines))
}

fn bench(servers: &Separate, arguments: &str) -> Value {
    let name_server = servers.ports.namesrv_address();
    let output = expect(
        0,
        "mqbench",
        &format!("{arguments} --quiet -o json --cores 1 -n {name_server}"),
    );
    let json = &output[output.find('{').unwrap()..];
    let mut values = serde_json::Deserializer::from_str(json).into_iter();
    values.next().unwrap().unwrap()
}

fn median(rounds: impl FnMut(u64) -> f64) -> f64 {
    let mut values: Vec<f64> = (1..=setting("RINGMQ_TEST_ROUNDS", 3)).map(rounds).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The number of messages of 1 KiB.
fn quantity() -> u32 {
    u32::try_from(setting("RINGMQ_TEST_MIB", 256) << 10).unwrap()
}

fn fill(servers: &Separate, shape: &str) {
    bench(
        servers,
        &format!("produce -t T -q {} -w 8 --depth 16 {shape}", quantity()),
    );
    await_uploaded(&servers.ports.broker_address());
}

#[test]
#[ignore = "long: a measurement of 70 s per round"]
fn send_latency_with_and_without_tiering() {
    let bucket = Bucket::seaweedfs();
    let rate = setting("RINGMQ_TEST_RATE", 5000);
    let p99 = |lines: &str| {
        let load = format!("produce -t T -w 4 --rate {rate} --open-loop --warmup 3 --duration 30");
        bench(&start(lines), &load)["response_ms"]["p99"].as_f64().unwrap()
    };
    let ratio = median(|round| {
        let (off, on) = (p99(""), p99(&format!("{}brokerClusterName=c{round}", bucket.lines())));
        println!("round {round}: p99 {off:.3} ms without tiering, {on:.3} ms with it");
        on / off
    });
    println!("median p99 with tiering over without: {ratio:.2} (target: at most 1.2)");
    assert!(!objects(&bucket, "c1").is_empty());
}

/// The URLs and sizes of a cluster's objects in its first shard.
fn objects(bucket: &Bucket, cluster: &str) -> Vec<(String, u64)> {
    let directory = format!("{cluster}/broker-a/shard-00/objects");
    let listed = bucket.with_client(async |client| client.list(&directory).await.unwrap());
    let listed = listed.into_iter();
    listed
        .map(|object| (format!("{}/{directory}/{}", bucket.url(), object.name), object.size))
        .collect()
}

#[test]
#[ignore = "long: a measurement"]
#[expect(clippy::cast_precision_loss, reason = "a rate")]
fn catch_up_of_one_topic_among_200_and_a_plain_download() {
    let bucket = Bucket::seaweedfs();
    let object_size = setting("RINGMQ_TEST_OBJECT_MIB", 64) << 20;
    // A cleanup would replace objects during the download.
    let mut servers = start(&format!(
        "{}tieredStorageLevel=FORCE\ntieredStoreDeleteFileEnable=false\ntieredStoreGroupCommitSize={object_size}",
        bucket.lines()
    ));
    fill(&servers, "--topics 200 --queues 4");
    let mut objects = objects(&bucket, "DefaultCluster");
    objects.retain(|(_, size)| *size > object_size / 2);
    let download = |arguments: &[&str], bytes: u64| {
        let (began, mut curl) = (Instant::now(), curl());
        curl.args(["--fail-early", "--no-progress-meter"]).args(arguments);
        assert!(
            curl.args(objects.iter().map(|(url, _)| url))
                .status()
                .unwrap()
                .success()
        );
        bytes as f64 / began.elapsed().as_secs_f64() / 1e6
    };
    let ratio = median(|round| {
        let plain = download(&[], objects.iter().map(|(_, size)| size).sum());
        // The server's own limit for reads as small as one topic's part of an object.
        let part = object_size / 200;
        let range = format!("{}-{}", round * part, (round + 1) * part - 1);
        let ranged = download(
            &["--parallel", "--parallel-max", "16", "--range", &range],
            part * objects.len() as u64,
        );
        // A restart empties the cache.
        assert!(servers.stop_broker());
        servers.start_broker();
        let messages = quantity() / 200 * 9 / 10;
        let load = format!("consume -t T-{round} --from-first -q {messages} --pull-max 1024 -w 4");
        let read = bench(&servers, &load)["messages_per_second"].as_f64().unwrap() * 1024.0 / 1e6;
        println!("round {round}: catch-up {read:.0} MB/s, plain download {plain:.0} MB/s, ranges {ranged:.0} MB/s");
        read / plain
    });
    println!("median catch-up over plain download: {ratio:.2} (target: at least 0.7)");
}

#[test]
#[ignore = "long: a measurement"]
fn puts_do_not_grow_with_the_number_of_queues() {
    let bucket = Bucket::seaweedfs();
    let [few, many] = [10, 1000].map(|topics| {
        let port = tests::harness::PortBlock::free().namesrv;
        let metrics =
            format!("metricsExporterType=PROM\nmetricsPromExporterHost=127.0.0.1\nmetricsPromExporterPort={port}");
        let servers = start(&format!("{}{metrics}\nbrokerClusterName=c{topics}", bucket.lines()));
        fill(&servers, &format!("--topics {topics} --queues 10"));
        let url = format!("http://127.0.0.1:{port}/metrics");
        let page = Command::new("curl").args(["-sSf", "--noproxy", "*", &url]).output();
        let page = String::from_utf8(page.unwrap().stdout).unwrap();
        let counts = page.lines().filter(|line| {
            line.starts_with("rocketmq_tiered_store_provider_rpc_latency_milliseconds_count")
                && line.contains("\"put\"")
        });
        let puts: f64 = counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum();
        puts / (f64::from(quantity()) * 1024.0 / 1e9)
    });
    println!("PUTs per GB: {few:.1} with 100 queues, {many:.1} with 10,000");
    assert!(few > 0.0 && many <= 1.5 * few);
}
