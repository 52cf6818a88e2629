//! Measures how a quota isolates two tenants. Run it with optimized programs.
//!
//! `RINGMQ_TEST_QUOTA` sets the quota in messages per second, and `RINGMQ_TEST_QUOTA_ROUNDS` the number of rounds.

use serde_json::Value;
use std::process::{Child, Command, Stdio};
use tests::harness::{FlushMode, Separate, binary};

fn number(variable: &str, default: u32) -> u32 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

fn start(servers: &Separate, program: &str, arguments: &str) -> Child {
    let mut command = Command::new(binary(program));
    command
        .args(arguments.split(' '))
        .args(["-o", "json", "-n", &servers.ports.namesrv_address()]);
    command.stdout(Stdio::piped()).spawn().expect("the program starts")
}

fn result(child: Child) -> Value {
    let output = child.wait_with_output().expect("the program ends");
    serde_json::from_slice(&output.stdout).expect("the program prints JSON")
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[test]
#[ignore = "long: a measurement of 15 s per round"]
fn a_tenant_at_ten_times_its_quota_is_held_to_it() {
    let (quota, servers) = (
        number("RINGMQ_TEST_QUOTA", 500),
        Separate::on_two_cores(FlushMode::Async),
    );
    let broker = servers.ports.broker_address();
    result(start(
        &servers,
        "mqadmin",
        &format!("quota update -b {broker} -t noisy --messages {quota}"),
    ));
    let produce = |topic: &str, rate: u32, seconds: u32| {
        let load = format!("--rate {rate} --open-loop --warmup 2 --duration {seconds} --size 1024 --cores 1");
        start(&servers, "mqbench", &format!("produce --quiet -t {topic} -w 4 {load}"))
    };
    let quiet_p99 = || {
        result(produce("quiet", 1000, 5))["response_ms"]["p99"]
            .as_f64()
            .expect("a p99")
    };
    let (mut rates, mut latencies) = (Vec::new(), Vec::new());
    for round in 1..=number("RINGMQ_TEST_QUOTA_ROUNDS", 3) {
        let alone = quiet_p99();
        let noisy = produce("noisy", 10 * quota, 6);
        let shared = quiet_p99();
        let accepted = result(noisy)["messages_per_second"].as_f64().expect("a rate");
        println!(
            "round {round}: accepted {accepted:.0}/s of {quota}/s; p99 {alone:.3} ms alone, {shared:.3} ms shared"
        );
        rates.push(accepted / f64::from(quota));
        latencies.push(shared / alone);
    }
    let (rate, latency) = (median(rates), median(latencies));
    println!("median accepted rate over the quota: {rate:.3}; median p99 over the p99 alone: {latency:.3}");
    // A slow machine can only lower the rate.
    assert!(rate > 0.0 && rate <= 1.1, "{rate} times the quota was accepted");
    let listed = result(start(&servers, "mqadmin", &format!("quota list -b {broker}")));
    assert!(listed[0]["refused"].as_u64() > Some(0), "{listed}");
}
