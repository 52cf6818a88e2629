//! The production mix against the fake broker.

use crate::fake::{Fake, Faults};
use bench::load::mix::MixOptions;
use bench::measure::lag::LAGGING;
use bench::report::publish;
use bench::scenario;
use clap::{Args, FromArgMatches};
use serde_json::Value;
use std::sync::atomic::Ordering;

fn options(fake: &Fake, line: &str) -> MixOptions {
    let command = MixOptions::augment_args(clap::Command::new("mix").no_binary_name(true));
    let line = format!("--namesrv {} --quiet -o json --topics 5 {line}", fake.namesrv);
    MixOptions::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).unwrap()).unwrap()
}

/// Runs a small mix and returns its JSON report.
fn mix(fake: &Fake, line: &str) -> Value {
    let options = options(fake, line);
    let findings = scenario::mix(&options).unwrap();
    let (json, _good) = publish(&findings, &options.run_options().unwrap().output).unwrap();
    serde_json::from_str(&json).unwrap()
}

#[test]
fn every_group_is_created_and_receives_every_message() {
    let fake = Fake::start(2, Faults::default());
    let report = mix(&fake, "--rate 300 --duration 1 --warmup 0 --lag 0.3 --cores 2");
    assert_eq!(fake.counts.groups.load(Ordering::Relaxed), 3);
    assert_eq!(report["errors"], 0, "{report:#}");
    assert_eq!(report["statuses"]["SEND_OK"], 300);
    for group in 0..3 {
        assert_eq!(report["groups"][group]["received_messages"], 300, "{report:#}");
    }
}

#[test]
fn the_lagging_group_reads_only_old_messages_and_is_not_part_of_the_delivery_time() {
    let fake = Fake::start(2, Faults::default());
    let options = options(&fake, "--rate 200 --duration 1 --warmup 1 --lag 0.5");
    let findings = scenario::mix(&options).unwrap();
    let total = &findings.entries[0].measured.total;
    let lag = &total.groups[LAGGING].latency;
    assert_eq!((lag.len(), total.delivery.len()), (200, 2 * 200));
    assert!(lag.min() >= 499_000, "the smallest lag is {} µs", lag.min());
}

#[test]
fn a_lost_message_is_an_error_in_every_group() {
    let faults = Faults {
        drop: Some(20),
        ..Faults::default()
    };
    let report = mix(
        &Fake::start(2, faults),
        "--rate 100 --duration 0.5 --warmup 0 --lag 0.1",
    );
    let causes = report["errors_by_cause"].as_object().unwrap();
    assert_eq!((causes.len(), &report["errors"]), (3, &Value::from(3)), "{causes:#?}");
    assert!(causes.keys().all(|cause| cause.starts_with("not received by group")));
}

#[test]
fn a_search_starts_no_further_run_after_its_time_limit() {
    let fake = Fake::start(2, Faults::default());
    let report = mix(&fake, "--search --rate 100 --duration 0.5 --lag 0.1 --time-limit 0.5");
    let (steps, run) = (report["sweep"]["steps"].as_array().unwrap(), &report["runs"][0]);
    assert_eq!(steps.len(), 1);
    assert_eq!(
        steps[0]["p99_ms"], run["delivery_ms"]["p99"],
        "the search uses the end-to-end latency"
    );
}
