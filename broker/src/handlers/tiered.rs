//! Administration of tiered storage: its retention, and its state in the runtime information, which doctor reads.

use crate::core::Core;
use metadata::error::Error;
use shard::context::PerCore;
use std::collections::BTreeMap;
use std::rc::Rc;
use tiering::report::Report;

/// The settings that doctor needs.
const HEALTH_INPUTS: [&str; 4] = [
    "tieredStoreDeleteFileEnable",
    "tieredStoreDropWhenDiskFull",
    "tieredStoreFileReservedTime",
    "tieredStoreGroupCommitTimeout",
];

/// Applies an update of the master's configuration to the group's retention. An unchanged value counts too, because the
/// group's may be longer.
pub(crate) async fn follow_retention(core: &Rc<Core>, keys: &[&str]) -> Result<(), Error> {
    let settings = core.settings();
    let (config, has) = (&settings.config, |key| keys.contains(&key));
    let hours = has("tieredStoreFileReservedTime").then_some(config.tiered_store_file_reserved_time_hours);
    let deletes = has("tieredStoreDeleteFileEnable").then_some(config.tiered_store_delete_file_enable);
    if hours.is_none() && deletes.is_none() {
        return Ok(());
    }
    let of_cores = core.call_all(move |core| async move {
        let shards = core.own_shards();
        runtime::sync::join_all(shards.map(|shard| core.tiered(shard).set_retention(hours, deletes))).await
    });
    let outcome: Result<(), _> = of_cores.await.into_iter().flatten().collect();
    outcome.map_err(|error| {
        Error::System(format!(
            "the configuration is updated, but the replica group may not have the new retention: {error}; fix: repeat the command"
        ))
    })
}

/// The sum of all shards; `None` if the broker does not use tiered storage.
pub(crate) async fn report(core: &Rc<Core>, with_topics: bool) -> Option<Report> {
    let of_cores = core.call_all(move |core| async move {
        let mut reports = Vec::new();
        for shard in core.own_shards() {
            reports.extend(core.tiered(shard).report(with_topics).await);
        }
        reports
    });
    of_cores.await.into_iter().flatten().reduce(Report::merged)
}

pub(crate) async fn put_runtime_info(core: &Rc<Core>, table: &mut BTreeMap<String, String>) {
    let Some(report) = report(core, false).await else {
        return;
    };
    for key in HEALTH_INPUTS {
        table.insert(
            format!("config.{key}"),
            core.settings().config.settings.text(key).to_owned(),
        );
    }
    let entries = [
        ("tieredStoreBacklogBytes", Some(report.backlog_bytes.to_string())),
        ("tieredStoreBacklogMillis", Some(report.backlog_ms.to_string())),
        (
            "tieredStoreRecoveryPoint",
            report.uploaded_ms.map(|time_ms| time_ms.to_string()),
        ),
        (
            "tieredStoreRetentionHours",
            report.retention.map(|(hours, _deletes)| hours.to_string()),
        ),
        (
            "tieredStoreRetentionDeletes",
            report.retention.map(|(_hours, deletes)| deletes.to_string()),
        ),
        ("tieredStoreBytes", Some(report.bytes.to_string())),
        ("tieredStoreObjects", Some(report.objects.to_string())),
        ("tieredStoreDroppedBytes", Some(report.dropped_bytes.to_string())),
        ("tieredStoreLeftBehindBytes", Some(report.left_behind_bytes.to_string())),
        ("tieredStoreDamagedObjects", Some(report.damaged.len().to_string())),
        ("tieredStoreDamage", report.damaged.into_iter().next()),
        ("tieredStoreUploadError", report.upload_error),
        ("tieredStoreReadError", report.read_error),
    ];
    table.extend(
        entries
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?))),
    );
}
