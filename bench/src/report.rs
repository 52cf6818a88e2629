//! Reports of runs: a text table, JSON, HdrHistogram files and an HTML page with plots.

pub mod comparison;
pub mod hdr;
pub mod html;
pub mod machine;
pub mod plot;
pub mod summary;
pub mod sweep;
pub mod table;

use crate::error::Error;
use crate::measure::Measured;
use crate::options::slo::Metric;
use crate::options::{Format, Options};
use comparison::Comparison;
use serde::Serialize;
use std::path::Path;
use summary::{Origin, Summary};
use sweep::Sweep;

/// One run and its results.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The name shown in plots and tables.
    pub name: String,
    /// The subcommand, such as `produce` or `consume`.
    pub mode: &'static str,
    /// The command-line options, with this run's overrides applied.
    pub options: Options,
    pub measured: Measured,
}

impl Entry {
    /// Returns the name without its round number.
    pub(crate) fn series(&self) -> &str {
        self.name.rsplit_once(" #").map_or(&self.name, |(name, _round)| name)
    }
}

/// All results of one command.
#[derive(Clone, Debug)]
pub struct Findings {
    pub entries: Vec<Entry>,
    /// Set with `--against`.
    pub comparison: Option<Comparison>,
    /// Set by a rate search.
    pub sweep: Option<Sweep>,
    /// The failures to delete what the command had created.
    pub leftovers: Vec<String>,
    pub origin: Origin,
}

/// The JSON output for multiple runs.
#[derive(Serialize)]
struct Several<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    comparison: Option<&'a Comparison>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sweep: Option<&'a Sweep>,
    runs: &'a [Summary],
    origin: &'a Origin,
}

/// The JSON output for a single run.
#[derive(Serialize)]
struct Single<'a> {
    #[serde(flatten)]
    summary: &'a Summary,
    origin: &'a Origin,
}

/// Writes the requested files. Returns the text to print and whether all checks passed.
///
/// # Errors
/// When a file cannot be written.
pub fn publish(findings: &Findings, output: &crate::options::Output) -> Result<(String, bool), Error> {
    let summaries: Vec<Summary> = findings
        .entries
        .iter()
        .map(|entry| Summary::of(entry, findings.origin.ceilings.as_ref()))
        .collect();
    let json = json(findings, &summaries);
    if let Some(path) = &output.json {
        write(path, &json)?;
    }
    if let Some(path) = &output.html {
        write(path, &html::page(findings, &summaries))?;
    }
    if let Some(path) = &output.hlog {
        let log = hdr::interval_log(&findings.entries).map_err(|error| Error::file(path, error))?;
        std::fs::write(path, log).map_err(|error| Error::file(path, error))?;
    }
    if let Some(path) = &output.hgrm {
        // The format holds one curve per file, so only the last run is written.
        let text = findings.entries.last().map(|entry| {
            let of = entry.measured.primary_latency(&entry.measured.total);
            hdr::percentile_distribution(of, 1000.0)
        });
        write(path, &text.unwrap_or_default())?;
    }
    let text = match output.output {
        Format::Json => json,
        Format::Table => table::text(findings, &summaries),
    };
    // A sweep searches for the rate that misses the objectives, so it fails only if no rate meets them.
    let passed = match &findings.sweep {
        Some(sweep) => sweep.knee.is_some(),
        None => findings.entries.iter().zip(&summaries).all(|(entry, summary)| {
            let limits_errors = entry.options.checks.slo.iter().any(|slo| slo.metric == Metric::Errors);
            summary.meets_objectives() && (summary.errors == 0 || limits_errors)
        }),
    };
    let good = passed && summaries.iter().all(Summary::is_verified) && findings.leftovers.is_empty();
    Ok((text, good))
}

fn json(findings: &Findings, summaries: &[Summary]) -> String {
    let origin = &findings.origin;
    let text = match summaries {
        [summary] if findings.comparison.is_none() && findings.sweep.is_none() => {
            serde_json::to_string_pretty(&Single { summary, origin })
        }
        runs => serde_json::to_string_pretty(&Several {
            comparison: findings.comparison.as_ref(),
            sweep: findings.sweep.as_ref(),
            runs,
            origin,
        }),
    };
    text.expect("numbers and strings always serialize to JSON") + "\n"
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(|error| Error::file(path, error))
}
