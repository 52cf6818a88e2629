//! Tests what an export refuses, reports and leaves behind.

use super::{SEGMENT_SIZE, open, run, send};
use crate::export::Export;
use crate::import::source::ApacheLog;
use crate::migrate::plan::ringmq::plan;
use crate::open::Store;
use engine::{Hooks, Shard, StoreOptions, prepare_store};
use metadata::drain::Drain;
use metadata::meta::{ColdReadLimit, ControlMeta, Meta};
use migration::{Loss, Plan};
use protocol::model::ShardId;
use std::fs;
use std::path::Path;

fn export(from: &Path, to: &Path) -> Export {
    Export {
        from: from.to_owned(),
        from_commitlog: None,
        to: to.to_owned(),
        file_size: 1 << 20,
    }
}

fn store_with(records: &[Meta]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let records: Vec<_> = records.iter().map(Meta::to_record).collect();
    let options = StoreOptions {
        segment_size: SEGMENT_SIZE,
        ..StoreOptions::new(directory.path(), 1)
    };
    let hooks = Hooks {
        snapshot: Box::new(move || records.clone()),
        ..Hooks::default()
    };
    run(async {
        let layout = prepare_store(&options).await.unwrap();
        let (shard, _) = Shard::open(&layout, ShardId::ZERO, hooks).await.unwrap();
        send(&shard, "T", 0, b"body").await;
        shard.close().await.unwrap();
    });
    directory
}

fn plan_of(root: &Path) -> Result<Plan, String> {
    plan(root, None, &mut |_step, _done, _all| {}).map_err(|error| error.to_string())
}

fn write_table(root: &Path, name: &str, text: &str) {
    fs::create_dir_all(root.join("config")).unwrap();
    fs::write(root.join("config").join(name), text).unwrap();
}

#[test]
fn an_export_that_fails_after_its_last_message_is_not_taken_for_a_store() {
    let (store, to) = (store_with(&[]), tempfile::tempdir().unwrap());
    write_table(store.path(), "subscriptionGroup.json", "invalid");
    let export = export(store.path(), to.path());
    let failure = export.run(&mut |_done, _all| {}).unwrap_err().to_string();
    assert!(failure.contains("subscriptionGroup.json"), "{failure}");
    let unopened = Store::find(to.path(), &[]).unwrap_err().to_string();
    let unimported = ApacheLog::find(to.path(), None, false).unwrap_err().to_string();
    for refusal in [unopened, unimported] {
        assert!(refusal.contains("holds an unfinished mqstore export"), "{refusal}");
    }
    // Apache's broker refuses such a file, but deletes an empty one.
    let sizes = fs::read_dir(to.path().join("commitlog")).unwrap();
    let mut sizes = sizes.map(|entry| entry.unwrap().metadata().unwrap().len());
    assert!(sizes.any(|size| (1..export.file_size).contains(&size)));
}

#[test]
fn only_a_closed_lane_can_be_exported() {
    let store = store_with(&[]);
    for (is_enabled, time, is_refused) in [
        (true, "opened", true),
        (false, "opened", true),
        (false, "closed", false),
    ] {
        let attributes = format!(r#""lane.base":"g","lane.topics":"T","lane.where":"a = 1","lane.{time}":"1""#);
        let lane = format!(r#""groupName":"gray","consumeEnable":{is_enabled},"attributes":{{{attributes}}}"#);
        let groups = format!(r#"{{"subscriptionGroupTable":{{"gray":{{{lane}}}}}}}"#);
        write_table(store.path(), "subscriptionGroup.json", &groups);
        let refusal = plan_of(store.path()).err().unwrap_or_default();
        assert_eq!(refusal.starts_with("lane gray of group g is not closed"), is_refused);
        assert_eq!(refusal.is_empty(), !is_refused, "{refusal}");
    }
}

#[test]
fn the_plan_refuses_an_lmq_that_apache_loses_at_a_restart() {
    for (lmq, expected) in [("%LMQ%a%b", None), ("%LMQ%a/b", Some(Loss::LmqNames))] {
        let store = tempfile::tempdir().unwrap();
        run(async {
            let shard = open(store.path()).await;
            send(&shard, lmq, 0, b"body").await;
            shard.close().await.unwrap();
        });
        assert_eq!(plan_of(store.path()).unwrap().losses(), expected.into_iter().collect());
    }
}

#[test]
fn the_plan_refuses_a_tiered_store_as_the_export_does() {
    let (store, to) = (
        store_with(&[Meta::Tiered(Default::default())]),
        tempfile::tempdir().unwrap(),
    );
    let refusal = export(store.path(), to.path()).run(&mut |_done, _all| {}).unwrap_err();
    assert_eq!(plan_of(store.path()), Err(refusal.to_string()));
}

#[test]
fn the_plan_and_the_export_name_the_drain_and_the_cold_read_limits() {
    let drain = ControlMeta::Drain(Some(Drain {
        since_ms: 1,
        permission_of: None,
        moves_keys: false,
    }));
    let limit = ControlMeta::ColdReadLimit(ColdReadLimit {
        consumer_group: "g".to_owned(),
        bytes: 9,
    });
    let (store, to) = (
        store_with(&[drain, limit].map(Meta::Control)),
        tempfile::tempdir().unwrap(),
    );
    let summary = export(store.path(), to.path()).run(&mut |_done, _all| {}).unwrap();
    assert_eq!(
        summary.skipped_settings,
        ["the drain", "the cold read limit of group g"]
    );
    let plan = plan_of(store.path()).unwrap();
    let settings = plan.items().iter().find(|item| item.kind == "settings");
    assert_eq!(settings.unwrap().count, Some(2));
}

#[test]
fn a_destination_that_no_broker_could_use_is_a_usage_error() {
    for (line, invalid, valid) in [
        ("export from to --file-size", "2147483648", "2147483647"),
        ("reshard from to --shards 2 --new-commitlog", "/a,/b", "/a"),
        ("backup restore from to --commitlog", "/a,/b", "/a"),
        ("tiered restore -c broker.conf to --commitlog", "/a,/b", "/a"),
    ] {
        let parse =
            |value| crate::cli::command_line().try_get_matches_from(format!("mqstore {line} {value}").split(' '));
        parse(valid).unwrap();
        assert_eq!(
            parse(invalid).unwrap_err().kind(),
            clap::error::ErrorKind::ValueValidation
        );
    }
}
