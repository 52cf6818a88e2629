//! Measures cold start time, memory when idle and under load, and restart time after a kill with a large log.

use super::Plan;
use bytes::Bytes;
use client::{Client, NoFields};
use protocol::ext::ExtText;
use protocol::header::send::SendHeader;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::process::Command;
use std::time::{Duration, Instant};
use tests::harness::{Config, FlushMode, PortBlock, Process, Separate, anonymous_bytes, binary, resident_bytes};
use tests::load::{Load, Options, check, read_back, run_on_loop};

const START_LIMIT: Duration = Duration::from_secs(60);
const LOG_SIZE: u64 = 5 << 30;
const MIB: u64 = 1 << 20;

pub(crate) fn cold(plan: &Plan) {
    let rounds = plan.choose(3, 11);
    let mut namesrv: Vec<(Duration, u64)> = (0..rounds).map(|_| start_name_server()).collect();
    namesrv.sort_unstable();
    println!("  mqnamesrv: first response after {}", spread(&namesrv));
    let mut servers = Separate::start(FlushMode::Async);
    let mut broker: Vec<(Duration, u64)> = (0..rounds).map(|_| restart_broker(&mut servers)).collect();
    broker.sort_unstable();
    println!("  mqbroker: first accepted message after {}", spread(&broker));
    // Resident memory would include the program's code, which is 48 MiB in an unoptimized build.
    let allocated = anonymous_bytes(servers.broker().pid());
    assert!(allocated < 32 * MIB, "an idle broker has allocated {allocated} bytes");
    if plan.minutes.is_some() {
        println!(
            "  mqbroker under 64 connections with 16 messages each for 60 s: {}",
            under_load()
        );
    }
}

/// Starts a name server. Returns the time to its first response and its resident memory.
fn start_name_server() -> (Duration, u64) {
    let dir = tempfile::tempdir().unwrap();
    let ports = PortBlock::free();
    let mut command = Config::name_server(ports).write(dir.path(), "namesrv").command();
    let begin = Instant::now();
    let process = Process::start("mqnamesrv", &mut command);
    let responded = first_response(&ports.namesrv_address(), Probe::Cluster);
    let allocated = anonymous_bytes(process.pid());
    assert!(
        allocated < 8 * MIB,
        "an idle name server has allocated {allocated} bytes"
    );
    (responded - begin, resident_bytes(process.pid()))
}

/// Restarts the broker cleanly. Returns the time to its first accepted message and its resident memory at that point.
fn restart_broker(servers: &mut Separate) -> (Duration, u64) {
    assert!(servers.stop_broker(), "the broker exits cleanly");
    let address = servers.ports.broker_address();
    let begin = Instant::now();
    let probing = std::thread::spawn(move || first_response(&address, Probe::Send));
    servers.start_broker();
    let took = probing.join().expect("the broker accepts messages") - begin;
    (took, resident_bytes(servers.broker().pid()))
}

#[derive(Clone, Copy)]
enum Probe {
    Cluster,
    Send,
}

/// Repeats a request until it succeeds.
fn first_response(address: &str, probe: Probe) -> Instant {
    run_on_loop(async {
        let end = Instant::now() + START_LIMIT;
        loop {
            // A new client for each attempt avoids the reconnect backoff.
            let client = Client::new(address).unwrap();
            let response = match probe {
                Probe::Cluster => client
                    .invoke(address, RequestCode::GET_BROKER_CLUSTER_INFO, &NoFields, Bytes::new())
                    .await
                    .ok(),
                Probe::Send => send(&client, address).await,
            };
            if response.is_some_and(|response| response.response_code() == ResponseCode::SUCCESS) {
                return Instant::now();
            }
            assert!(
                Instant::now() < end,
                "no response from {address} within {START_LIMIT:?}"
            );
            runtime::sleep(Duration::from_millis(1)).await;
        }
    })
}

/// Sends a message directly to the broker, without a route lookup, using the default topic that every broker has.
async fn send(client: &Client, address: &str) -> Option<protocol::frame::Frame> {
    let header = SendHeader {
        producer_group: "cold".into(),
        topic: "cold_start".into(),
        default_topic: "TBW102".into(),
        default_topic_queue_nums: 1,
        queue_id: 0,
        sys_flag: 0,
        born_timestamp: 0,
        flag: 0,
        properties: Some(ExtText::Plain("")),
        reconsume_times: 0,
        unit_mode: false,
        max_reconsume_times: None,
        batch: false,
        broker_name: None,
    };
    let limit = Duration::from_secs(1);
    let body = Bytes::from_static(b"first");
    let fill = |writer: &mut protocol::header_writer::HeaderWriter<'_>| header.encode_v2(writer);
    let request = client
        .rpc()
        .invoke(address, RequestCode::SEND_MESSAGE_V2, fill, body, limit);
    request.await.ok()
}

fn spread(sorted: &[(Duration, u64)]) -> String {
    let rss: Vec<u64> = sorted.iter().map(|(_, rss)| *rss).collect();
    format!(
        "{:.1?} (median of {}; {:.1?} to {:.1?}), idle RSS {:.1} to {:.1} MB",
        sorted[sorted.len() / 2].0,
        sorted.len(),
        sorted[0].0,
        sorted[sorted.len() - 1].0,
        mb(rss.iter().min().copied().unwrap_or_default()),
        mb(rss.iter().max().copied().unwrap_or_default()),
    )
}

#[expect(clippy::cast_precision_loss, reason = "sizes are below 2^52")]
fn mb(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// Returns the peak RSS and the output of the load generator.
fn under_load() -> String {
    let mut servers = Separate::start(FlushMode::Async);
    let mut command = Command::new(binary("mqbench"));
    command
        .args([
            "produce",
            "--namesrv",
            &servers.ports.namesrv_address(),
            "--topic",
            "rss",
            "--queues",
            "8",
        ])
        // A bounded rate keeps the log within the disk.
        .args([
            "--size",
            "1024",
            "--connections",
            "64",
            "--depth",
            "16",
            "--duration",
            "60",
            "--rate",
            "60000",
        ]);
    let mut bench = Process::start("mqbench", &mut command);
    let pid = servers.broker().pid();
    let mut largest = 0;
    while bench.is_running() {
        largest = largest.max(resident_bytes(pid));
        std::thread::sleep(Duration::from_millis(100));
    }
    let (_, lines) = bench.finish(START_LIMIT);
    format!("RSS at most {:.1} MB; {}", mb(largest), lines.join(" | "))
}

/// Kills a broker under load with a 5 GB log, and measures the time until it accepts a message again.
pub(crate) fn large_log(plan: &Plan) {
    let size = plan.choose(128 * MIB, LOG_SIZE);
    let mut servers = Separate::start(FlushMode::Async);
    let namesrv = servers.ports.namesrv_address();
    let options = Options {
        size: 32 << 10,
        ..Options::new("large_log")
    };
    let load = Load::start(&namesrv, &options);
    load.await_more(size / options.size as u64 + 1, Duration::from_secs(600));
    let mut starts = Vec::new();
    for _ in 0..plan.choose(1, 5) {
        servers.kill_broker();
        let address = servers.ports.broker_address();
        let begin = Instant::now();
        let probing = std::thread::spawn(move || first_response(&address, Probe::Send));
        servers.start_broker();
        starts.push(probing.join().expect("the broker accepts messages") - begin);
        load.await_more(500, START_LIMIT);
    }
    let history = load.stop();
    let received = read_back(&namesrv, &history.topic).unwrap_or_else(|problem| panic!("{problem}"));
    let verdict = check(&history, None, &received);
    starts.sort_unstable();
    println!(
        "  log of {:.1} GB, kills={}: first accepted message after {:.0?} (median; {:.0?} to {:.0?}); {verdict}",
        mb(verdict.reads * options.size as u64) / 1e3,
        starts.len(),
        starts[starts.len() / 2],
        starts[0],
        starts[starts.len() - 1]
    );
    assert!(verdict.is_ok(), "{verdict}");
}
