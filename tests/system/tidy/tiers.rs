//! Every ignored test names its tier, and the filter of the profile `ci` agrees with those names.

use super::{read, short};
use regex::Regex;
use tests::harness::workspace;
use tests::markdown::source_files;

/// The terms of the filter that select whole targets or modules, and their sources.
const TARGETS: [(&str, &str); 3] = [
    ("binary(simulated)", "^broker/tests/simulated/"),
    ("package(simulation)", "^tests/simulation/"),
    ("test(/^released::/)", "^tests/system/released"),
];

/// For each term of the filter, a pattern for `PATH::FUNCTION`.
fn filter_of_ci() -> Vec<Regex> {
    let configuration = read(&workspace().join(".config/nextest.toml"));
    let (_before, rest) = configuration
        .split_once("default-filter = ")
        .expect("the profile has a filter");
    let filter = rest.split(r#"""""#).nth(1).expect("the filter is a multi-line string");
    let pattern = |term: &str| match TARGETS.iter().find(|(target, _sources)| *target == term) {
        Some((_target, sources)) => Regex::new(sources),
        None => Regex::new(term.strip_prefix("test").expect("other terms select tests by name")),
    };
    let patterns = filter.split('|').map(|term| pattern(term.trim()));
    patterns.map(|pattern| pattern.expect("a name is a pattern")).collect()
}

#[test]
fn ci_runs_exactly_the_ignored_tests_that_say_so() {
    let ignored = Regex::new(r"(?m)^ *#\[ignore(.*)\]\s*(?:fn )?(\w*)").unwrap();
    let (filter, mut in_ci) = (filter_of_ci(), Vec::new());
    for path in source_files(&workspace(), &["rs"]) {
        for found in ignored.captures_iter(&read(&path)) {
            let test = format!("{}::{}", short(&path), &found[2]);
            let is_selected = filter.iter().any(|term| term.is_match(&test));
            let tier = if is_selected { "ci" } else { "long" };
            assert!(
                found[1].starts_with(&format!(" = \"{tier}: ")),
                "{test} runs in the tier {tier}; fix: start its reason with `{tier}: `, or edit .config/nextest.toml"
            );
            in_ci.extend(is_selected.then_some(test));
        }
    }
    for term in filter {
        assert!(
            in_ci.iter().any(|test| term.is_match(test)),
            "{term} selects no ignored test"
        );
    }
}
