//! The way in which an Apache broker replicates, which decides how it can be migrated.

/// The reason why a DLedger group cannot be copied live, and the steps that migrate it.
pub const DLEDGER_STEPS: &str = "the master uses DLedger (enableDLegerCommitLog=true), which has no HA port to \
    replicate from; fix: migrate offline: stop the group's brokers, run mqstore plan on each store, and run mqstore \
    import on the one whose last entry has the highest term and index";

/// The replication mode of an Apache broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HaMode {
    /// Fixed roles and the default HA service.
    Classic,
    /// `enableControllerMode`
    Controller,
    /// `enableDLegerCommitLog`
    DLedger,
}

impl HaMode {
    /// Reads the mode from the response to `GET_BROKER_CONFIG`, which has one `key=value` per line.
    #[must_use]
    pub fn of_config(config: &str) -> HaMode {
        let is_set = |name: &str| {
            let mut settings = config.lines().filter_map(|line| line.split_once('='));
            settings.any(|(key, value)| key.trim() == name && value.trim().eq_ignore_ascii_case("true"))
        };
        if is_set("enableDLegerCommitLog") {
            HaMode::DLedger
        } else if is_set("enableControllerMode") {
            HaMode::Controller
        } else {
            HaMode::Classic
        }
    }
}
