//! `ringmq check --bucket`: tries the requests of tiered storage with the location and the keys of each file.

use super::BLOCKING;
use super::file_kind::FileKind;
use crate::Failure;
use broker::config::{BrokerConfig, Machine, Severity};
use broker::startup::program::{self, BAD_CONFIGURATION, Preflight};
use broker::startup::start::print_output;
use std::error::Error;
use std::path::{Path, PathBuf};
use tiered::prefix::Prefix;

/// # Errors
/// A bucket is not configured, is unreachable or refuses a request. The causes have already been printed.
pub(super) fn run(files: &[PathBuf]) -> Result<(), Failure> {
    let mut failures = 0;
    for file in files {
        let outcome = check_file(file);
        failures += usize::from(outcome.is_err());
        print_output(&match outcome {
            Ok(report) => format!("{}: {report}\n", file.display()),
            Err(error) => format!("{}: {}: {error}\n", Severity::Stop, file.display()),
        });
    }
    if failures == 0 {
        return Ok(());
    }
    Err(Failure {
        text: format!("ringmq: {failures} of {} bucket checks failed\n", files.len()),
        code: BAD_CONFIGURATION,
    })
}

fn check_file(file: &Path) -> Result<String, Box<dyn Error>> {
    if !FileKind::of(file).is_broker() {
        return Err("this is not a broker's file; fix: pass only those with --bucket".into());
    }
    // The checks of the machine would fail on the ports and the store of a running broker.
    let configured = program::configure(Some(file), &[], &Machine::detect(), Preflight::Skip);
    let (config, _notices) = configured.map_err(|findings| {
        let first = findings.into_iter().find(|finding| finding.severity == Severity::Stop);
        first.map(|finding| finding.text).unwrap_or_default()
    })?;
    runtime::core::run_here(&BLOCKING, check_bucket(&config))?
}

async fn check_bucket(config: &BrokerConfig) -> Result<String, Box<dyn Error>> {
    let location = config.bucket()?;
    let location = location.ok_or("tiered storage is not configured; fix: set tieredStoreUrl")?;
    let (cluster, broker) = (&config.broker_cluster_name, &config.broker_name);
    let prefix = Prefix::new(
        objects::open(&location, objects::Priority::Normal).await?,
        cluster,
        broker,
    );
    let usage = match tiered::manifests::newest(&prefix).await? {
        0 => "is unused",
        _ => "holds the history of a store",
    };
    prefix.check_requests().await?;
    Ok(format!(
        "writes, conditional writes, reads, listings and deletions work in {location}/{cluster}/{broker}, which {usage}"
    ))
}
