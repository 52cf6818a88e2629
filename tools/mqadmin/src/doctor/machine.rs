//! Checks configuration files, and whether the local machine is fit to run a broker.

use super::{Finding, error, warning};
use runtime::probe::{IoPath, Refusal, probe};
use rustix::process::{Resource, getrlimit};
use std::path::Path;
use std::process::Command;

/// Enough file descriptors for a thousand clients plus the store's files.
const FILES_MIN: u64 = 10_000;

pub(super) fn findings() -> Vec<Finding> {
    let mut findings = Vec::new();
    if let IoPath::Blocking(refusal) = probe()
        && refusal != Refusal::Configured
    {
        let text = refusal.to_string();
        let (cause, fix) = text.split_once("; fix: ").unwrap_or((
            &text,
            "check dmesg; until this is fixed, brokers use blocking I/O threads",
        ));
        findings.push(
            warning(
                "io_uring_unavailable",
                "this machine",
                format!("io_uring is unavailable: {cause}"),
                fix,
            )
            .with("detail", cause),
        );
    }
    let files = getrlimit(Resource::Nofile).current;
    if let Some(limit) = files.filter(|limit| *limit < FILES_MIN) {
        let fix = "set LimitNOFILE=655350 in the systemd unit, or run ulimit -n 655350";
        findings.push(
            warning(
                "open_file_limit_low",
                "this machine",
                format!("the open file limit is only {limit}"),
                fix,
            )
            .with("limit", limit),
        );
    }
    findings
}

/// Runs `mqbroker --check` on a configuration file, which reports invalid, ineffective and conflicting keys.
pub(super) fn check_config(file: &Path) -> Vec<Finding> {
    let about = format!("configuration {}", file.display());
    let beside = std::env::current_exe()
        .ok()
        .and_then(|program| Some(program.parent()?.join("mqbroker")));
    let program = beside
        .filter(|path| path.is_file())
        .unwrap_or_else(|| "mqbroker".into());
    let checked = match Command::new(&program).arg("--check").arg("-c").arg(file).output() {
        Ok(checked) => checked,
        Err(failure) => {
            let cause = format!("failed to run {}: {failure}", program.display());
            return vec![
                warning(
                    "config_unchecked",
                    about,
                    cause,
                    "install mqbroker next to mqadmin or on PATH",
                )
                .with("error", failure),
            ];
        }
    };
    let text = [checked.stdout, checked.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut findings: Vec<Finding> = lines.clone().filter_map(|line| finding_of(&about, line)).collect();
    if !checked.status.success() && findings.is_empty() {
        let cause = lines.collect::<Vec<_>>().join(" ");
        findings
            .push(error("config_problem", about, &cause, "see docs/reference/broker-config.md").with("detail", cause));
    }
    findings
}

/// Parses a line of `mqbroker --check`: `SEVERITY: CAUSE`, optionally followed by `; fix: FIX`.
fn finding_of(about: &str, line: &str) -> Option<Finding> {
    let (word, text) = line.split_once(": ")?;
    let (cause, fix) = text
        .split_once("; fix: ")
        .unwrap_or((text, "remove the line; docs/reference/broker-config.md lists all keys"));
    let finding = warning("config_problem", about, cause, fix).with("detail", cause);
    matches!(word, "stop" | "warning" | "notice").then(|| finding.error_if(word == "stop"))
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    #[test]
    fn mqbroker_check_output_becomes_findings() {
        let of = |line| finding_of("f", line).map(|finding| (finding.severity, finding.cause, finding.fix));
        let expected = (
            Severity::Error,
            "listenPort=x is not a number".to_owned(),
            "write a number".to_owned(),
        );
        assert_eq!(
            of("stop: listenPort=x is not a number; fix: write a number"),
            Some(expected)
        );
        assert_eq!(
            of("notice: k has no effect: r").map(|finding| finding.1),
            Some("k has no effect: r".to_owned())
        );
        assert_eq!(of("a broker can start"), None);
    }
}
