//! `ringmq check`: validates broker configuration files, individually and against each other.

mod bucket;

use crate::Failure;
use broker::config::preflight::find_conflicts;
use broker::config::{BrokerConfig, Finding, Machine, Severity};
use broker::startup::program::{self, BAD_CONFIGURATION, Preflight};
use broker::startup::start::print_output;
use std::path::{Path, PathBuf};

/// Options of `ringmq check`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Configuration files of the brokers that will run on this machine
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Test each file's tiered storage instead of this machine: write, read and delete a temporary object. The brokers
    /// may be running
    #[arg(long)]
    bucket: bool,
}

/// # Errors
/// The configuration would prevent a broker from starting. The diagnostics have already been printed.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    if options.bucket {
        return bucket::run(&options.files);
    }
    let mut findings = Vec::new();
    let configs = read(&options.files, &mut findings);
    findings.extend(together(&configs));
    let stops = findings
        .iter()
        .filter(|finding| finding.severity == Severity::Stop)
        .count();
    for finding in &findings {
        print_output(&format!("{}: {finding}\n", finding.severity));
    }
    if stops == 0 {
        print_output(&format!("{} can start on this machine\n", count(options.files.len())));
        return Ok(());
    }
    Err(Failure {
        text: format!("ringmq: {stops} of these findings prevent startup\n"),
        code: BAD_CONFIGURATION,
    })
}

fn count(brokers: usize) -> String {
    match brokers {
        1 => "the broker".to_owned(),
        more => format!("all {more} brokers"),
    }
}

/// Loads each file the way a broker does at startup, appending diagnostics to `findings`. Files with fatal errors are
/// skipped.
pub(crate) fn read(files: &[PathBuf], findings: &mut Vec<Finding>) -> Vec<(PathBuf, BrokerConfig)> {
    let machine = Machine::detect();
    let mut configs = Vec::new();
    for file in files {
        match program::configure(Some(file), &[], &machine, Preflight::Immediate) {
            Ok((config, file_findings)) => {
                findings.extend(file_findings);
                configs.push((file.clone(), config));
            }
            Err(file_findings) => findings.extend(file_findings),
        }
    }
    configs
}

/// Returns the conflicts between any two brokers.
pub(crate) fn together(configs: &[(PathBuf, BrokerConfig)]) -> Vec<Finding> {
    let brokers: Vec<(&Path, &BrokerConfig)> = configs.iter().map(|(file, config)| (file.as_path(), config)).collect();
    find_conflicts(&brokers)
}
