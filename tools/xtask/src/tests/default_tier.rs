//! Selects the tests of a plain `cargo xtask test`. The CI tier runs all others that are not ignored.

/// The test programs that run only in part, each with the prefixes of those tests. All others run whole.
const SAMPLES: [(&str, &[&str]); 7] = [
    ("bench::truth", &[]),
    (
        "broker::simulated",
        &[
            "accounts::",
            "admin::",
            "clients::",
            "controller_mode::handover::",
            "corruption::",
            "disk_full::",
            "filters::",
            "grpc_",
            "lite::",
            "pop_lifecycle::",
            "quotas::",
            "replication::",
            "tiered::uploads::",
            "transaction_checks::",
            "unsynced_tail::",
        ],
    ),
    ("simulation::cluster", &["seeds::a_seed_repeats", "smoke::"]),
    ("storage-checks::storage", &[]),
    ("tests::conformance", &[]),
    ("tests::faults", &[]),
    (
        "tests::system",
        &[
            "clients::java_clients_with_json_headers",
            "grpc::grpc_client_for_java",
            "tidy::",
        ],
    ),
];

/// Keeps the tests of this tier. A prefix that selects none is an error, so that a renamed test does not leave the tier.
pub(super) fn select(program: &str, mut names: Vec<String>) -> Result<Vec<String>, String> {
    if let Some((_program, prefixes)) = SAMPLES.iter().find(|(sampled, _prefixes)| *sampled == program) {
        if let Some(stale) = prefixes
            .iter()
            .find(|prefix| !names.iter().any(|name| name.starts_with(*prefix)))
        {
            return Err(format!(
                "no test of {program} starts with {stale}; fix: update {}",
                file!()
            ));
        }
        names.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    }
    Ok(names)
}

/// A filter for nextest that selects all other tests.
pub(super) fn remainder() -> String {
    let terms = SAMPLES.map(|(program, prefixes)| {
        let without: String = prefixes.iter().map(|prefix| format!(" - test(/^{prefix}/)")).collect();
        format!("(binary_id(={program}){without})")
    });
    terms.join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sampled_programs_run_in_part() {
        let names = || vec!["smoke::a".to_owned(), "other::smoke::b".to_owned()];
        assert_eq!(select("engine", names()), Ok(names()));
        assert_eq!(select("tests::faults", names()), Ok(Vec::new()));
        assert!(
            select("tests::system", names())
                .unwrap_err()
                .contains("no test of tests::system")
        );
    }
}
