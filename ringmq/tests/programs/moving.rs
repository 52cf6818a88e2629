//! Tests `mqstore import` and `export` on a store in Apache RocketMQ's format.

use bytes::BytesMut;
use mqstore::export::{Export, Summary as Exported};
use mqstore::import::{Import, Summary};
use protocol::message::record::{self, RecordFields, RecordView};
use protocol::model::{PhysicalOffset, QueueId, QueueOffset};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

const FILE_SIZE: usize = 1 << 20;
const SEGMENT_SIZE: u64 = 1 << 20;
/// A consume queue entry without a message.
const FILLER: [u8; 20] = *b"\0\0\0\0\0\0\0\0\x7f\xff\xff\xff\0\0\0\0\0\0\0\0";

/// Builds a store in Apache's format.
struct ApacheStore {
    directory: tempfile::TempDir,
    log: Vec<u8>,
    /// The consume queue entries, by topic and queue id.
    entries: BTreeMap<(String, u32), Vec<u8>>,
}

/// The queue offsets and bodies of messages, by topic and queue id.
type Found = BTreeMap<(String, u32), Vec<(i64, Vec<u8>)>>;

impl ApacheStore {
    fn new() -> ApacheStore {
        let directory = tempfile::tempdir().unwrap();
        for folder in ["commitlog", "config"] {
            fs::create_dir(directory.path().join(folder)).unwrap();
        }
        let offsets = "{\"offsetTable\":{\"t@g\":{0:7}}}";
        fs::write(directory.path().join("config/consumerOffset.json"), offsets).unwrap();
        // With an empty file, Apache's broker falls back to the `.bak` copy.
        fs::write(directory.path().join("config/topics.json"), "").unwrap();
        fs::write(
            directory.path().join("config/topics.json.bak"),
            "{\"topicConfigTable\":{}}",
        )
        .unwrap();
        ApacheStore {
            directory,
            log: Vec::new(),
            entries: BTreeMap::new(),
        }
    }

    fn put(&mut self, topic: &str, queue_id: u32, queue_offset: i64, body: &[u8]) {
        self.put_with(topic, queue_id, queue_offset, body, 0);
    }

    fn put_with(&mut self, topic: &str, queue_id: u32, queue_offset: i64, body: &[u8], sys_flag: i32) {
        let mut out = BytesMut::new();
        loop {
            out.clear();
            let fields = RecordFields {
                queue_id: QueueId::new(queue_id).unwrap(),
                flag: 0,
                queue_offset: QueueOffset(queue_offset),
                physical_offset: PhysicalOffset::from_wire(i64::try_from(self.log.len()).unwrap()).unwrap(),
                sys_flag,
                born_timestamp: 1,
                born_host: "10.0.0.1:1000".parse().unwrap(),
                store_timestamp: 1_700_000_000_000 + i64::try_from(self.log.len()).unwrap(),
                store_host: "10.0.0.2:10911".parse().unwrap(),
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body,
                topic,
                properties: "UNIQ_KEY\u{1}k\u{2}__CRC32#\u{1}0123456789\u{2}",
            };
            fields.encode(&mut out).unwrap();
            let rest = FILE_SIZE - self.log.len() % FILE_SIZE;
            if out.len() + 8 <= rest {
                break;
            }
            let mut blank = BytesMut::new();
            record::put_blank(&mut blank, i32::try_from(rest).unwrap());
            let end = self.log.len() + rest;
            self.log.extend_from_slice(&blank);
            self.log.resize(end, 0xcd);
        }
        if sys_flag != record_flags::PREPARED {
            let entries = self.entries.entry((topic.to_owned(), queue_id)).or_default();
            let size = 20 * usize::try_from(queue_offset).unwrap();
            entries.truncate(size);
            entries.extend(FILLER.iter().cycle().take(size - entries.len()));
            entries.extend((self.log.len() as u64).to_be_bytes());
            entries.extend(u32::try_from(out.len()).unwrap().to_be_bytes());
            entries.extend([0; 8]);
        }
        self.log.extend_from_slice(&out);
    }

    /// Writes the queues and the commitlog as after a clean shutdown: full-size files, plus a preallocated one.
    fn write(&self) -> &Path {
        let mut log = self.log.clone();
        log.resize(log.len().next_multiple_of(FILE_SIZE) + FILE_SIZE, 0);
        for (number, file) in log.chunks(FILE_SIZE).enumerate() {
            let name = format!("{:020}", number * FILE_SIZE);
            fs::write(self.directory.path().join("commitlog").join(name), file).unwrap();
        }
        for ((topic, queue_id), entries) in &self.entries {
            let directory = self.directory.path().join(format!("consumequeue/{topic}/{queue_id}"));
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(format!("{:020}", 0)), [entries, &[0; 200][..]].concat()).unwrap();
        }
        self.directory.path()
    }

    /// Writes the consume queue of a queue whose messages have all been deleted.
    fn put_queue_end(&mut self, topic: &str, queue_id: u32, end: usize) {
        self.entries.insert((topic.to_owned(), queue_id), FILLER.repeat(end));
    }

    fn import(&self, to: &Path) -> Import {
        Import {
            from: self.directory.path().to_owned(),
            from_commitlog: None,
            tables: None,
            to: to.to_owned(),
            shards: 3,
            segment_size: SEGMENT_SIZE,
            delay_levels: protocol::message::delay_levels::DelayLevels::default(),
            after_crash: false,
            accepted_losses: Vec::new(),
        }
    }
}

/// Reads every message of a RingMQ store through an export, which reads queues as consumers do.
fn read_by_export(store: &Path) -> (Found, Exported, PathBuf, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("apache");
    let export = Export {
        from: store.to_owned(),
        from_commitlog: None,
        to: to.clone(),
        file_size: FILE_SIZE as u64,
    };
    let summary = export.run(&mut |_done, _all| {}).unwrap();
    let mut files: Vec<PathBuf> = fs::read_dir(to.join("commitlog"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    let log: Vec<u8> = files.iter().flat_map(|file| fs::read(file).unwrap()).collect();
    assert!(log.len().is_multiple_of(FILE_SIZE));
    let mut stream = protocol::message::commitlog::CommitlogStream::new(0);
    stream.push(log.get(..usize::try_from(summary.bytes).unwrap()).unwrap());
    let mut found = Found::new();
    while let Some((_position, bytes)) = stream.next_record().unwrap() {
        let view = RecordView::decode(&bytes).unwrap();
        let properties = view.properties_text();
        assert!(!properties.contains("__CRC32#"), "{properties}");
        assert_eq!((view.store_host.port(), view.born_host.port()), (10911, 1000));
        let queue = found.entry((view.topic.to_owned(), view.queue_id.get())).or_default();
        queue.push((view.queue_offset.0, view.body.to_vec()));
    }
    (found, summary, to, directory)
}

#[test]
fn an_export_syncs_every_file_and_directory() {
    skip::unless_installed("strace");
    let mut apache = ApacheStore::new();
    apache.put("t", 0, 0, b"body");
    apache.write();
    let directory = tempfile::tempdir().unwrap();
    let [store, to] = ["store", "export"].map(|name| directory.path().canonicalize().unwrap().join(name));
    apache.import(&store).run(&mut |_step, _at, _end| {}).unwrap();
    let output = Command::new("strace")
        .args(["-f", "-y", "--trace=fsync", env!("CARGO_BIN_EXE_mqstore"), "export"])
        .args([&store, &to])
        .output()
        .unwrap();
    let calls = String::from_utf8(output.stderr).unwrap().replace(".new>", ">");
    assert!(output.status.success(), "{calls}");
    assert!(to.join("config/consumerOffset.json").exists());
    let mut paths = vec![to];
    while let Some(path) = paths.pop() {
        assert!(calls.contains(&format!("<{}>", path.display())), "{path:?}: {calls}");
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        }
    }
}

#[test]
fn a_queue_with_a_gap_closes_up_in_an_export_and_consumer_groups_stay_where_they_are() {
    let mut apache = ApacheStore::new();
    for offset in [0, 1, 5, 6] {
        apache.put("t", 0, offset, &offset.to_be_bytes());
    }
    apache.put_queue_end("gone", 0, 777);
    let offsets = "{\"offsetTable\":{\"t@g\":{0:5},\"t@new\":{0:1},\"gone@g\":{0:700},\
                   \"t@ahead\":{0:60,1:60},\"gone@ahead\":{0:800}}}";
    fs::write(apache.directory.path().join("config/consumerOffset.json"), offsets).unwrap();
    let store = tempfile::tempdir().unwrap();
    let to = store.path().join("store");
    apache.write();
    assert_eq!(apache.import(&to).run(&mut |_step, _at, _end| {}).unwrap().missing, 3);
    let (found, summary, exported, _directory) = read_by_export(&to);
    let bodies = [0_i64, 1, 5, 6].map(|body| body.to_be_bytes().to_vec());
    assert_eq!(
        found[&("t".to_owned(), 0)],
        (0..).zip(bodies).collect::<Vec<_>>(),
        "as Apache's broker will number them"
    );
    assert_eq!(summary.renumbered_queues, 1);
    let offsets = fs::read(exported.join("config/consumerOffset.json")).unwrap();
    let offsets: protocol::body::offset::ConsumerOffsetSerializeWrapper =
        protocol::body::lenient::from_slice(&offsets).unwrap();
    assert_eq!(offsets.offset_table["t@g"], [(0, 2)].into());
    assert_eq!(offsets.offset_table["t@new"], [(0, 1)].into());
    assert_eq!(offsets.offset_table["gone@g"], [(0, 0)].into());
    // Apache's broker assigns the offsets after the end again.
    assert_eq!(offsets.offset_table["t@ahead"], [(0, 4), (1, 0)].into());
    assert_eq!(offsets.offset_table["gone@ahead"], [(0, 0)].into());
}

#[test]
fn import_and_export_keep_every_message_at_its_queue_offset() {
    let mut apache = ApacheStore::new();
    let mut expected = Found::new();
    for number in 0..3000_i64 {
        let (queue_id, offset) = (u32::try_from(number % 4).unwrap(), number / 4);
        // Retention has deleted the first thousand messages of queue 3.
        let offset = if queue_id == 3 { offset + 1000 } else { offset };
        let body = number.to_be_bytes().repeat(usize::try_from(number % 200).unwrap());
        apache.put("t", queue_id, offset, &body);
        expected
            .entry(("t".to_owned(), queue_id))
            .or_default()
            .push((offset, body));
    }
    for (offset, body) in [(0, "old 0"), (1, "old 1"), (0, "new 0")] {
        apache.put("again", 0, offset, body.as_bytes());
    }
    expected.insert(("again".to_owned(), 0), vec![(0, b"new 0".to_vec())]);
    // A half message of an old version.
    apache.put_with("t", 0, 0, b"half", record_flags::PREPARED);
    apache.put_queue_end("gone", 2, 777);
    let store = tempfile::tempdir().unwrap();
    let to = store.path().join("store");
    let from = apache.write().to_owned();
    let summary = apache.import(&to).run(&mut |_step, _at, _end| {}).unwrap();
    let wanted = Summary {
        from: 0,
        to: apache.log.len() as u64,
        messages: 3001,
        queues: 5,
        empty_queues: 1,
        outside_of_queues: 1,
        deleted: 2,
        verified: true,
        tables: vec!["topics.json".to_owned(), "consumerOffset.json".to_owned()],
        notes: summary.notes.clone(),
        ..Summary::default()
    };
    assert_eq!(summary, wanted);
    assert!(
        to.join("config/import-unfinished").exists(),
        "the broker has yet to load the imported tables"
    );
    assert_eq!(
        fs::read(to.join("config/topics.json")).unwrap(),
        fs::read(from.join("config/topics.json.bak")).unwrap()
    );
    let (found, exported, again, _directory) = read_by_export(&to);
    assert_eq!(found, expected);
    assert_eq!(
        (exported.messages, exported.queues, exported.empty_queues, exported.lost),
        (3001, 5, 1, 0)
    );
    let offsets = fs::read_to_string(again.join("config/consumerOffset.json")).unwrap();
    assert!(offsets.contains("\"offsetTable\":{\"t@g\":{0:7}}"), "{offsets}");
    // Importing into a directory that already has a store is rejected.
    let refused = apache.import(&to).run(&mut |_step, _at, _end| {}).unwrap_err();
    assert!(refused.to_string().contains("already holds a store"), "{refused}");
}

mod record_flags {
    pub(super) const PREPARED: i32 = protocol::message::sys_flag::TRANSACTION_PREPARED;
}

fn mqstore(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mqstore"));
    command.args(arguments);
    command
}

fn text_of(output: &Output) -> String {
    [&output.stdout[..], &output.stderr]
        .concat()
        .iter()
        .map(|byte| char::from(*byte))
        .collect()
}

#[test]
fn a_killed_import_cannot_be_opened_and_resumes_when_rerun() {
    import_with_kills(3 << 20, 2);
}

#[test]
#[ignore = "long: imports 100 MiB in a debug build"]
fn an_import_that_is_killed_ten_times_still_verifies() {
    import_with_kills(100 << 20, 10);
}

/// Kills an import whenever it has written another share of the log, and then lets it finish.
fn import_with_kills(size: usize, kills: usize) {
    let mut apache = ApacheStore::new();
    let mut count = 0_u64;
    while apache.log.len() < size {
        let body = count.to_be_bytes().repeat(usize::try_from(count % 300).unwrap());
        let queue_id = u32::try_from(count % 8).unwrap();
        apache.put("t", queue_id, i64::try_from(count / 8).unwrap(), &body);
        count += 1;
    }
    let from = apache.write().to_str().unwrap();
    // A run can finish before its kill if this process is not scheduled in time.
    loop {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("store");
        let to = store.to_str().unwrap();
        let mut import = mqstore(&[
            "import",
            from,
            to,
            "--segment-size",
            "131072",
            "--shards",
            "4",
            "-o",
            "json",
        ]);
        import.stdout(Stdio::piped()).stderr(Stdio::piped());
        let is_killed = |kill| kill_at(&mut import, &store, size / 131_072 * kill / (kills + 1));
        if !(1..=kills).all(is_killed) {
            continue;
        }
        let refused = mqstore(&["export", to, &format!("{to}-export")]).output().unwrap();
        assert!(
            text_of(&refused).contains("holds an unfinished import"),
            "{}",
            text_of(&refused)
        );
        let last = import.output().unwrap();
        let text = text_of(&last);
        assert!(last.status.success() && text.contains("\"verified\":true"), "{text}");
        assert!(text.contains(&format!("\"messages\":{count},")), "{text}");
        let verified = mqstore(&["verify", to]).output().unwrap();
        assert!(verified.status.success(), "{}", text_of(&verified));
        // Shards allocate segments ahead, so in a small store a kill can precede the first write.
        assert!(kills < 10 || !text.contains("\"from\":0,"), "{text}");
        return;
    }
}

/// Starts an import, and kills it once the store has this many segments. Returns false if the import completed first.
fn kill_at(import: &mut Command, store: &Path, segments: usize) -> bool {
    let count = || {
        let logs = (0..4).map(|shard| fs::read_dir(store.join(format!("shard-{shard:02}/commitlog"))));
        logs.flatten().flatten().count()
    };
    let mut process = import.spawn().unwrap();
    while count() < segments && process.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(1));
    }
    process.kill().unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(
        output.status.code().is_none_or(|code| code == 0),
        "{}",
        text_of(&output)
    );
    store.join("import-unfinished").exists()
}

#[test]
fn import_errors_name_the_cause_and_the_fix() {
    let mut apache = ApacheStore::new();
    apache.put("t", 0, 0, &[7; 1000]);
    apache.put("t", 0, 1, &[7; 1000]);
    let from = apache.write().to_owned();
    let directory = tempfile::tempdir().unwrap();
    let import = |name: &str, after_crash: bool| {
        let import = Import {
            after_crash,
            ..apache.import(&directory.path().join(name))
        };
        import
            .run(&mut |_step, _at, _end| {})
            .map_err(|error| error.to_string())
    };
    fs::write(from.join("abort"), "1").unwrap();
    let running = import("a", false).unwrap_err();
    assert!(running.contains("shut it down cleanly first"), "{running}");
    assert_eq!(import("b", true).unwrap().messages, 2);
    fs::remove_file(from.join("abort")).unwrap();
    // A torn record, as after a power loss.
    let file = from.join(format!("commitlog/{:020}", 0));
    let mut torn = fs::read(&file).unwrap();
    let second = apache.log.len() / 2;
    torn[second + 20..].fill(0);
    fs::write(&file, &torn).unwrap();
    let damaged = import("c", false).unwrap_err();
    assert!(damaged.contains("the commitlog is corrupt"), "{damaged}");
    let lacking = import("d", true).unwrap_err();
    assert!(lacking.ends_with("--accept-loss=incomplete-commitlog"), "{lacking}");
    // Apache dispatches a record only after it is complete.
    let queue = from.join(format!("consumequeue/t/0/{:020}", 0));
    fs::write(&queue, [&fs::read(&queue).unwrap()[..20], &[0; 200]].concat()).unwrap();
    assert_eq!(import("d", true).unwrap().messages, 1);
    let none = Import {
        from: directory.path().join("nothing"),
        ..apache.import(&directory.path().join("e"))
    };
    let none = none.run(&mut |_step, _at, _end| {}).unwrap_err().to_string();
    assert!(none.contains("has no Apache RocketMQ commitlog"), "{none}");
}
