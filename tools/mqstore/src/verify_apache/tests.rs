//! Tests `verify` on stores in Apache's layout, both intact and with a single fault.

use super::verify_apache;
use crate::apache_store::tests::{Sent, TestStore};
use crate::findings::{Counts, Finding, Part};
use crate::verify::Watcher;
use protocol::message::sys_flag::TRANSACTION_PREPARED;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;

#[derive(Default)]
struct Found(Vec<Finding>);

impl Watcher for Found {
    fn on_finding(&mut self, finding: &Finding) -> io::Result<()> {
        self.0.push(finding.clone());
        Ok(())
    }
}

fn verify(store: &TestStore) -> (Counts, Vec<Finding>) {
    let mut found = Found::default();
    let counts = verify_apache(&store.open(), &mut found).unwrap();
    (counts, found.0)
}

fn parts(store: &TestStore) -> Vec<Part> {
    verify(store).1.iter().map(|finding| finding.part).collect()
}

fn overwrite(store: &TestStore, name: &str, at: u64, bytes: &[u8]) {
    let file = fs::OpenOptions::new().write(true).open(store.path(name)).unwrap();
    file.write_all_at(bytes, at).unwrap();
}

#[test]
fn an_intact_store_is_clean_and_fully_checked() {
    let mut store = TestStore::new();
    for number in 0..40 {
        store.send(Sent::new("Orders", number % 3, b"body"));
    }
    // Half messages are in the log and the key index, but not in a consume queue.
    store.send(Sent {
        sys_flag: TRANSACTION_PREPARED,
        ..Sent::new("Half", 0, b"half")
    });
    store.write();
    let (counts, findings) = verify(&store);
    assert_eq!(findings, []);
    assert_eq!((counts.messages, counts.entries, counts.index_entries), (41, 40, 41));
}

#[test]
fn a_flipped_bit_in_a_redundantly_stored_field_is_found() {
    // Size, magic, CRC, queue ID, queue offset, physical offset, body length, body, topic length, topic, tag and key.
    let fields = [3, 4, 9, 15, 27, 35, 87, 90, 148, 150, 165, 172];
    let store = TestStore::filled();
    assert_eq!(verify(&store).1, []);
    for field in fields {
        let position = store.messages[20].start + field;
        store.overwrite(position, &[store.byte_at(position) ^ 1]);
        assert!(!verify(&store).1.is_empty(), "byte {field}");
        store.overwrite(position, &[store.byte_at(position)]);
    }
    assert_eq!(verify(&store).1, []);
}

#[test]
fn each_field_of_an_entry_is_compared() {
    for (at, name) in [(7, "position"), (11, "size"), (19, "tag hash")] {
        let store = TestStore::filled();
        let path = "consumequeue/Bills/0/00000000000000000000";
        let byte = fs::read(store.path(path)).unwrap()[60 + at];
        overwrite(&store, path, 60 + at as u64, &[byte ^ 2]);
        assert!(parts(&store).contains(&Part::ConsumeQueue), "{name}");
    }
}

#[test]
fn a_missing_entry_is_corruption_but_undispatched_messages_are_not() {
    let store = TestStore::filled();
    overwrite(&store, "consumequeue/Bills/1/00000000000000000000", 40, &[0; 20]);
    let findings = verify(&store).1;
    assert!(
        findings
            .iter()
            .any(|finding| finding.reason.contains("is missing entries 2 to 2")),
        "{findings:?}"
    );

    // The last message in the log has offset 19 in its queue.
    let store = TestStore::filled();
    overwrite(&store, "consumequeue/Bills/1/00000000000000000320", 60, &[0; 20]);
    let (counts, findings) = verify(&store);
    assert_eq!((findings, counts.undispatched), (Vec::new(), 1));
}

#[test]
fn a_deleted_and_recreated_topic_is_not_corruption() {
    let mut store = TestStore::new();
    for _ in 0..3 {
        store.send(Sent::new("Gone", 0, b"before"));
    }
    store.forget_queue("Gone", 0);
    store.send(Sent::new("Gone", 0, b"after"));
    store.send(Sent::new("Gone", 0, b"after"));
    store.write();
    assert_eq!(verify(&store).1, []);
}

#[test]
fn the_index_is_compared_both_ways_and_its_table_too() {
    let name = "index/20260101000000000";
    let entry = |number: u64, field: u64| 40 + 20 * 4 + number * 20 + field;
    for (at, what) in [
        (entry(7, 3), "hash"),
        (entry(7, 11), "position"),
        (entry(30, 19), "chain"),
        (40 + 3, "slot"),
    ] {
        let store = TestStore::filled();
        let byte = fs::read(store.path(name)).unwrap()[usize::try_from(at).unwrap()];
        overwrite(&store, name, at, &[byte ^ 1]);
        assert!(parts(&store).contains(&Part::KeyIndex), "{what}");
    }
}

#[test]
fn an_index_of_any_size_is_clean_and_fully_checked() {
    for messages in [1, 2, 60] {
        let mut store = TestStore::new();
        for number in 0..messages {
            store.send(Sent::new("Orders", number % 3, b"body"));
        }
        store.write();
        for (slots, entries) in [(1, 61), (3, 500), (1009, 20_000), (5000, 61), (100_003, 100)] {
            store.write_index(slots, entries);
            let (counts, findings) = verify(&store);
            assert_eq!(findings, [], "{messages} messages, {slots} slots");
            assert_eq!(counts.index_entries, u64::from(messages));
        }
    }
}

#[test]
fn a_torn_tail_is_corruption_only_after_a_clean_shutdown() {
    let store = TestStore::filled();
    let end = store.messages.last().unwrap().end;
    store.overwrite(end, b"half a record");
    assert_eq!(parts(&store), [Part::Log]);
    fs::write(store.path("abort"), "1").unwrap();
    let (counts, findings) = verify(&store);
    assert_eq!((findings, counts.torn_bytes), (Vec::new(), 13));
}

#[test]
fn arbitrary_bytes_do_not_cause_a_panic() {
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    for _ in 0..40 {
        let store = TestStore::filled();
        for name in [
            "commitlog/00000000000000000000",
            "consumequeue/Bills/0/00000000000000000000",
            "index/20260101000000000",
            "checkpoint",
        ] {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let mut bytes = fs::read(store.path(name)).unwrap();
            let at = usize::try_from(random >> 33).unwrap() % bytes.len();
            let end = (at + 40).min(bytes.len());
            bytes[at..end].fill((random & 0xff) as u8);
            fs::write(store.path(name), bytes).unwrap();
        }
        verify(&store);
    }
}

#[test]
fn a_store_with_queues_in_any_rocksdb_directory_must_have_its_checkpoint() {
    for directory in ["consumequeue", "consumequeue_r", "consumequeue_rocksdb"] {
        let store = TestStore::filled();
        fs::remove_dir_all(store.path("consumequeue")).unwrap();
        fs::create_dir(store.path(directory)).unwrap();
        fs::write(store.path(directory).join("CURRENT"), "").unwrap();
        assert_eq!(parts(&store), [], "{directory}");
        fs::remove_file(store.path("checkpoint")).unwrap();
        assert_eq!(parts(&store), [Part::Checkpoint], "{directory}");
    }
}
