//! Imports of compacted topics, and of tables that `mqstore save-tables` has saved.

use super::Source;
use crate::export::Export;
use crate::import::{Error, Import, Summary};
use migration::Loss;
use protocol::message::commitlog::CommitlogStream;
use protocol::message::delay_levels::DelayLevels;
use protocol::message::record::RecordView;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

const COMPACTION_LOG: &str = "compaction/compactionLog/C/0";
const TOPICS: &str = r#"{"topicConfigTable":{"T":{"topicName":"T"},
    "C":{"topicName":"C","attributes":{"cleanup.policy":"COMPACTION"}}}}"#;
const ACCOUNTS: &str = r#"[{"username":"u","password":"secret","isSuper":false,"enabled":true}]"#;

fn import(source: &Source, to: &Path, tables: Option<&Source>) -> Result<Summary, Error> {
    source.write(
        "commitlog/00000000000000000000",
        &[&source.log[..], &[0; 4096]].concat(),
    );
    let import = Import {
        from: source.directory.path().to_owned(),
        from_commitlog: None,
        tables: tables.map(|tables| tables.directory.path().to_owned()),
        to: to.to_owned(),
        shards: 4,
        segment_size: 1 << 20,
        delay_levels: DelayLevels::default(),
        after_crash: false,
        accepted_losses: Vec::new(),
    };
    import.run(&mut |_step, _at, _end| {})
}

fn export(from: &Path, to: &Path) {
    let export = Export {
        from: from.to_owned(),
        from_commitlog: None,
        to: to.to_owned(),
        file_size: 1 << 16,
    };
    export.run(&mut |_done, _all| {}).unwrap();
}

/// Writes a file of the compaction log, with values whose key and body are their offset.
fn write_values(source: &Source, file: u64, offsets: &[i64]) {
    let mut values = Source::new();
    values.log.clear();
    for offset in offsets {
        values.next.insert("C", *offset);
        values.put("C", &format!("KEYS={offset};"), &offset.to_string());
    }
    source.write(
        &format!("{COMPACTION_LOG}/{file:020}"),
        &[&values.log[..], &[0; 64]].concat(),
    );
}

#[test]
fn compacted_values_that_the_commitlog_lacks_precede_it_without_gaps() {
    for in_commitlog in [true, false] {
        let (mut source, work) = (Source::new(), tempfile::tempdir().unwrap());
        source.write("config/topics.json", TOPICS.as_bytes());
        write_values(&source, 0, &[0, 4]);
        write_values(&source, 4096, &[6, 10]);
        source.write("compaction/compactionLog/Deleted/0/00000000000000000000", &[1; 100]);
        if in_commitlog {
            source.next.insert("C", 10);
            source.put("C", "KEYS=10;", "10");
        }
        let (store, back) = (work.path().join("store"), work.path().join("back"));
        import(&source, &store, None).unwrap();
        export(&store, &back);
        let (mut log, mut found) = (CommitlogStream::new(0), Vec::new());
        log.push(&fs::read(back.join("commitlog/00000000000000000000")).unwrap());
        while let Ok(Some((_position, record))) = log.next_record() {
            let record = RecordView::decode(&record).unwrap();
            if record.topic == "C" {
                found.push(format!(
                    "{}:{}",
                    record.queue_offset.0,
                    String::from_utf8_lossy(record.body)
                ));
            }
        }
        assert_eq!(found.join(" "), "7:0 8:4 9:6 10:10");
    }
}

#[test]
fn an_interrupted_compaction_is_refused_and_a_corrupt_log_is_an_error() {
    let source = Source::new();
    write_values(&source, 0, &[0]);
    source.write(&format!("{COMPACTION_LOG}/00000000000000004096.delete"), b"");
    source.assert_refused(Loss::CompactedTopics, "interrupted compaction in the topics C");
    source.write(&format!("{COMPACTION_LOG}/00000000000000004096"), &[1; 100]);
    let imported = import(&source, tempfile::tempdir().unwrap().path(), None);
    assert!(matches!(imported, Err(Error::CompactionLog { .. })), "{imported:?}");
}

#[test]
fn of_two_offset_files_that_a_broker_has_written_only_a_clearly_newer_one_is_imported() {
    let offsets = |plain_seconds, lmq_seconds, lmq_text: &str| {
        let (source, to) = (Source::new(), tempfile::tempdir().unwrap());
        for (name, seconds, text) in [
            (
                "config/consumerOffset.json",
                plain_seconds,
                r#"{"offsetTable":{"T@plain":{0:1}}}"#,
            ),
            ("config/lmqConsumerOffset.json", lmq_seconds, lmq_text),
        ] {
            source.write(&format!("{name}.bak"), text.as_bytes());
            source.write(name, text.as_bytes());
            let (file, time) = (source.directory.path().join(name), Duration::from_secs(seconds));
            let file = fs::File::open(file).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + time).unwrap();
        }
        match import(&source, to.path(), None) {
            Ok(summary) => {
                assert!(summary.notes[0].contains("those of the newer file"), "{summary:?}");
                fs::read_to_string(to.path().join("config/consumerOffset.json")).unwrap()
            }
            Err(error) => error.to_string(),
        }
    };
    let valid = r#"{"offsetTable":{"T@lmq":{0:1}}}"#;
    for (found, expected) in [
        (offsets(100, 90, valid), "T@plain"),
        (offsets(90, 100, valid), "T@lmq"),
        (offsets(100, 101, valid), "their times do not show which is current"),
        (offsets(101, 100, valid), "their times do not show which is current"),
        (offsets(90, 100, "{"), "lmqConsumerOffset.json of the source is invalid"),
    ] {
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn an_lmq_with_a_slash_in_its_name_is_not_taken_for_deleted() {
    let mut source = Source::new();
    let first_size = source.log.len();
    let lmqs = "INNER_MULTI_DISPATCH=%LMQ%a/b,%LMQ%a/7,%LMQ%deleted;INNER_MULTI_QUEUE_OFFSET=0,0,0;";
    source.put("T", lmqs, "");
    let entry =
        |position: usize, size: usize| [&position.to_be_bytes()[..], &size.to_be_bytes()[4..], &[0; 8]].concat();
    let (first, second) = (entry(0, first_size), entry(first_size, source.log.len() - first_size));
    let file = |topic: &str| format!("consumequeue/{topic}/0/00000000000000000000");
    source.write(&file("T"), &[first, second.clone()].concat());
    source.write(&file("%LMQ%a/b"), &second);
    source.write(&file("%LMQ%a/7"), &second);
    source.write("config/topics.json", TOPICS.as_bytes());
    let summary = import(&source, tempfile::tempdir().unwrap().path(), None).unwrap();
    assert_eq!((summary.messages, summary.queues, summary.deleted), (4, 3, 1));
}

/// A store with everything in RocksDB, and its tables as saved at the end of its log.
fn rocksdb_store() -> (Source, Source) {
    let (source, saved) = (Source::new(), Source::new());
    for database in ["config/topics", "config/users", "consumequeue"] {
        source.write(&format!("{database}/CURRENT"), b"");
    }
    source.write("config/topics.json", b"{}");
    let manifest = format!(
        r#"{{"savedMs":1700000000000,"logEnd":{},"omittedUsers":[],"settings":{{"hasUsers":true,"hasAcls":true,
        "protection":{{"authentication":true,"authorization":true}},"rocksdbMetadata":true,"rocksdbQueues":true,
        "hidesLmqOffsets":false}}}}"#,
        source.log.len()
    );
    for (name, text) in [
        ("savedTables.json", manifest.as_str()),
        ("topics.json", TOPICS),
        ("subscriptionGroup.json", "{}"),
        ("consumerOffset.json", "{}"),
        ("queueEnds.json", r#"[{"topic":"T","queueId":1,"queueOffset":9}]"#),
        ("accounts.json", ACCOUNTS),
    ] {
        saved.write(name, text.as_bytes());
    }
    (source, saved)
}

#[test]
fn saved_tables_replace_rocksdb_and_passwords_stay_private() {
    let ((source, saved), work) = (rocksdb_store(), tempfile::tempdir().unwrap());
    source.assert_refused(Loss::Users, "config/users");
    let (store, back) = (work.path().join("store"), work.path().join("back"));
    assert_eq!(import(&source, &store, Some(&saved)).unwrap().empty_queues, 1);
    assert_eq!(fs::read_to_string(store.join("config/topics.json")).unwrap(), TOPICS);
    assert!(store.join("config/apacheAccess.json").exists());
    export(&store, &back);
    for accounts in [store, back].map(|root| root.join("config/accounts.json")) {
        assert!(fs::read_to_string(&accounts).unwrap().contains("secret"));
        assert_eq!(fs::metadata(accounts).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn stale_or_incomplete_saved_tables_are_refused() {
    let outcome = |change: fn(&mut Source, &Source)| {
        let (mut source, saved) = rocksdb_store();
        change(&mut source, &saved);
        let imported = import(&source, tempfile::tempdir().unwrap().path(), Some(&saved));
        imported.err().map(|error| error.to_string()).unwrap_or_default()
    };
    let due = outcome(|source, _saved| {
        source.put("T", "REAL_TOPIC=T;", "delayed");
        source.put("T", "TIMER_OUT_MS=1;", "of a timer in RocksDB");
    });
    assert_eq!(due, "");
    assert!(outcome(|source, _saved| source.put("T", "", "")).contains("received 1 message after"));
    let ran_on = outcome(|source, _saved| source.write("config/timercheck", &1_700_003_600_000_i64.to_be_bytes()));
    assert!(ran_on.contains("ran for 60 minutes"), "{ran_on}");
    let incomplete =
        outcome(|_source, saved| fs::remove_file(saved.directory.path().join("savedTables.json")).unwrap());
    assert!(incomplete.contains("save-tables has completed"), "{incomplete}");
}
