//! Parses a broker's runtime statistics. A missing or invalid value counts as 0.

use std::collections::BTreeMap;

pub(super) fn number(statistics: &BTreeMap<String, String>, name: &str) -> i64 {
    statistics.get(name).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns the first value of a rate, which covers the shortest window.
pub(super) fn rate(statistics: &BTreeMap<String, String>, name: &str) -> f64 {
    let first = statistics.get(name).and_then(|text| text.split(' ').next());
    first.and_then(|first| first.parse().ok()).unwrap_or(0.0)
}
