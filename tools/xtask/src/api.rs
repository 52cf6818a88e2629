//! `cargo xtask api`: checks that programs written against an earlier release of the public crates still compile.

mod rustdoc;

use crate::{requirements, run};
use rustdoc::{AUTH, CRATES, Description, Items};
use std::collections::BTreeSet;

const RELEASES: &str = include_str!("../../../tests/releases.txt");

/// The exit code of cargo-semver-checks if it has found a break.
const BREAKS_FOUND: i32 = 100;

pub(crate) fn run() -> Result<(), String> {
    require_commits(&releases().map(|(_version, commit)| commit).collect::<Vec<_>>())?;
    let tool = requirements::cargo_semver_checks()?;
    let current = Description::of_workspace()?;
    let mut problems = Vec::new();
    for (version, commit) in releases() {
        let breaks = find_breaks(&tool, [&Description::of_commit(commit)?, &current])?;
        let unexpected = compare(&breaks, accepted_breaks(version));
        println!(
            "{version} ({commit}): {} differences, {} unexpected",
            breaks.len(),
            unexpected.len()
        );
        problems.extend(unexpected.iter().map(|problem| format!("{version}: {problem}")));
    }
    if problems.is_empty() {
        return Ok(());
    }
    println!("{}", problems.join("\n"));
    Err("the public API has changed; fix: restore and deprecate these items, and add new ones beside them".to_owned())
}

/// The version and commit of each release.
fn releases() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = RELEASES.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').expect("a line has a version and a commit"))
}

fn accepted_breaks(version: &str) -> &'static str {
    match version {
        "0.1.0" => include_str!("api/conflicts-of-0.1.0.txt"),
        _ => "",
    }
}

fn require_commits(commits: &[&str]) -> Result<(), String> {
    let is_missing = |commit: &&str| !run::succeeds("git", &["cat-file", "-e", &format!("{commit}^{{commit}}")]);
    match commits
        .iter()
        .copied()
        .filter(is_missing)
        .collect::<Vec<_>>()
        .as_slice()
    {
        [] => Ok(()),
        missing => Err(format!(
            "this checkout lacks the released commits {}; fix: run `git fetch --unshallow`, or use a full clone",
            missing.join(", ")
        )),
    }
}

fn find_breaks(tool: &str, [released, current]: [&Description; 2]) -> Result<BTreeSet<String>, String> {
    let files = |name, items| [released.file(name, items), current.file(name, items)];
    let mut breaks = BTreeSet::new();
    for name in CRATES {
        let found = semver_breaks(tool, &files(name, Items::All))?;
        breaks.extend(found.iter().map(|line| format!("{name} {line}")));
        breaks.extend(changed_signatures(&files(name, Items::Public))?);
    }
    // Neither tool follows a re-export into another crate.
    if released.has(AUTH) {
        let changed = changed_signatures(&files(AUTH, Items::Public))?;
        breaks.extend(changed.into_iter().filter(|line| is_of_credentials(line)));
    }
    Ok(breaks)
}

fn is_of_credentials(signature: &str) -> bool {
    signature
        .split('(')
        .next()
        .is_some_and(|item| item.contains("::Credentials"))
}

fn semver_breaks(tool: &str, [released, current]: &[String; 2]) -> Result<Vec<String>, String> {
    // Without the release type, a new 0.x version would permit every break.
    let output = run::command(tool)
        .args(["semver-checks", "--release-type=minor", "--color=never"])
        .args(["--baseline-rustdoc", released, "--current-rustdoc", current])
        .output()
        .map_err(|error| format!("failed to run {tool}: {error}"))?;
    let [report, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let breaks = parse_report(&report);
    match (output.status.code(), breaks.is_empty()) {
        (Some(0), true) | (Some(BREAKS_FOUND), false) => Ok(breaks),
        _ => Err(format!("{tool} failed with {}:\n{errors}{report}", output.status)),
    }
}

/// Returns `LINT: ITEM` for each failure, without its source locations, which change with every edit.
fn parse_report(report: &str) -> Vec<String> {
    let mut breaks = Vec::new();
    for section in report.split("--- failure ").skip(1) {
        let lint = section.split(':').next().unwrap_or(section);
        let items = section
            .split_once("Failed in:\n")
            .map_or(section, |(_description, items)| items);
        for item in items.lines().take_while(|line| !line.is_empty()) {
            let mut words = Vec::new();
            for word in item.split_whitespace() {
                if word.contains(".rs:") {
                    while words
                        .pop_if(|last| ["file", "in", "previously"].contains(last))
                        .is_some()
                    {}
                } else {
                    words.push(word);
                }
            }
            breaks.push(format!("{lint}: {}", words.join(" ").trim_end_matches(',')));
        }
    }
    breaks
}

/// The breaks that cargo-semver-checks misses, above all changed types.
fn changed_signatures([released, current]: &[String; 2]) -> Result<Vec<String>, String> {
    let printed = run::output(
        "cargo",
        &["run", "--quiet", "--package=signatures", "--", released, current],
    )?;
    Ok(printed.lines().map(str::to_owned).collect())
}

/// An accepted break that is not found is a problem too, because it may mean that a tool no longer finds any.
fn compare(breaks: &BTreeSet<String>, accepted: &str) -> Vec<String> {
    let accepted = accepted
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let accepted: BTreeSet<String> = accepted.map(str::to_owned).collect();
    let absent = accepted
        .difference(breaks)
        .map(|line| format!("listed as an exception, but not found: {line}"));
    breaks.difference(&accepted).cloned().chain(absent).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_is_reported_without_its_location() {
        let report = "\n--- failure gone: title ---\n\nDescription:\ntext\n\nFailed in:\n  \
                      A::b, previously in file a.rs:1\n  A::c takes 1 in a.rs:2, but now takes 2 in b.rs:3\n\n\
                      --- warning other: title ---\n\nFailed in:\n  D in d.rs:4\n";
        assert_eq!(
            parse_report(report),
            ["gone: A::b", "gone: A::c takes 1 but now takes 2"]
        );
    }

    #[test]
    fn the_breaks_must_equal_the_exceptions() {
        let breaks = ["listed", "new"].map(str::to_owned).into();
        assert_eq!(
            compare(&breaks, "# A comment.\n\nlisted\nstale\n"),
            ["new", "listed as an exception, but not found: stale"]
        );
    }

    #[test]
    fn only_the_members_of_credentials_are_checked_in_their_crate() {
        let signatures = [
            "pub fn auth::Credentials::setting(&self)",
            "impl core::clone::Clone for auth::credentials::Credentials",
            "pub fn auth::relay_announcement(&auth::Credentials)",
        ];
        assert_eq!(signatures.map(is_of_credentials), [true, true, false]);
    }

    #[test]
    fn the_manual_lists_the_same_releases() {
        let rows = include_str!("../../../docs/operating/upgrade.md").lines().rev();
        let documented = rows.filter_map(|row| {
            let mut cells = row.strip_prefix("| ")?.split(" | ");
            let (version, commit) = (cells.next()?, cells.next()?);
            let is_commit = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
            is_commit.then_some((version, commit))
        });
        assert_eq!(documented.collect::<Vec<_>>(), releases().collect::<Vec<_>>());
    }

    #[test]
    fn a_missing_commit_is_an_error_that_names_it() {
        let error = require_commits(&["0123456789ab"]).unwrap_err();
        assert!(
            error.contains("0123456789ab; fix: run `git fetch --unshallow`"),
            "{error}"
        );
    }
}
