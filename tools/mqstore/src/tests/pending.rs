//! Tests `verify`, `stats` and `export` on a store with pending messages.

use super::{SEGMENT_SIZE, committed, open, run, verify};
use crate::export::Export;
use crate::migrate::plan::ringmq::plan;
use crate::open::Store;
use crate::pending::TopicPending;
use crate::scan::Item;
use crate::stats::Stats;
use bytes::{BufMut as _, BytesMut};
use engine::{Hooks, LATER_META_KINDS, MetaRecord, NewMessage, Shard, StoreOptions, prepare_store};
use metadata::meta::{Kind, Meta, OffsetsRemoved};
use migration::Loss;
use protocol::body::lenient;
use protocol::body::offset::ConsumerOffsetSerializeWrapper;
use protocol::message::record::{RecordFields, RecordView};
use protocol::message::waiting::{Done, IN_FLIGHT_TOPIC, Turn, key};
use protocol::model::{PhysicalOffset, QueueId, QueueOffset, ShardId, names as topics};
use std::path::Path;

/// Appends a pending message for topic Orders, as the broker stores it.
async fn put(shard: &Shard, (topic, queue_id): (&str, u32), properties: &str, number: i64, body: &[u8]) {
    let id = properties
        .split('\u{2}')
        .find_map(|property| property.strip_prefix("UNIQ_KEY\u{1}"));
    let keys: Vec<&str> = id.into_iter().collect();
    let message = NewMessage {
        queue: shard.queue(topic, queue_id).unwrap(),
        topic,
        queue_id: QueueId::new(queue_id).unwrap(),
        flag: 0,
        sys_flag: 0,
        born_timestamp: 1,
        born_host: "127.0.0.1:1000".parse().unwrap(),
        store_host: "127.0.0.1:10911".parse().unwrap(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties: &format!("REAL_TOPIC\u{1}Orders\u{2}REAL_QID\u{1}0\u{2}{properties}"),
        tag_hash: number,
        keys: &keys,
        in_consume_queue: true,
    };
    let appended = shard.append(&message).unwrap();
    committed(shard, &appended).await;
}

fn export(from: &Path, to: &Path) -> Export {
    Export {
        from: from.to_owned(),
        from_commitlog: None,
        to: to.to_owned(),
        file_size: 1 << 20,
    }
}

/// Writes three timer messages (one delivered, one recalled) and two transactions (one completed).
async fn fill(root: &Path) {
    let done = Done {
        last: Turn {
            key: key(5_000, false),
            queue_offset: QueueOffset::MAX,
        },
        base: QueueOffset::ZERO,
    };
    let mut payload = vec![1, 0, 0, 0, 3];
    for (number, offset) in done.stored_values(1) {
        payload.extend(number.to_be_bytes());
        payload.extend(offset.to_be_bytes());
    }
    let options = StoreOptions {
        segment_size: SEGMENT_SIZE,
        ..StoreOptions::new(root, 1)
    };
    let known = MetaRecord {
        kind: Kind::DelayProgress as u16,
        payload: payload.clone(),
    };
    let hooks = Hooks {
        snapshot: Box::new(move || vec![known.clone()]),
        ..Hooks::default()
    };
    let layout = prepare_store(&options).await.unwrap();
    let (shard, _) = Shard::open(&layout, ShardId::ZERO, hooks).await.unwrap();
    // In a single-shard store, lane 1 is queue 1.
    for (number, due_ms) in [(0, 5_000), (1, 6_000), (2, 7_000)] {
        let properties = format!("TIMER_OUT_MS\u{1}{due_ms}\u{2}UNIQ_KEY\u{1}U{number}\u{2}");
        put(
            &shard,
            (topics::TIMER_TOPIC, 1),
            &properties,
            key(due_ms, false),
            b"timer",
        )
        .await;
    }
    let recall = "TIMER_OUT_MS\u{1}7000\u{2}TIMER_DEL_UNIQKEY\u{1}U2\u{2}";
    put(&shard, (topics::TIMER_TOPIC, 1), recall, key(7_000, true), b"0").await;
    for body in [b"ended", b"still"] {
        put(&shard, (topics::TRANS_HALF_TOPIC, 0), "PGROUP\u{1}p\u{2}", 0, body).await;
    }
    put(
        &shard,
        (topics::TRANS_OP_HALF_TOPIC, 1),
        "TAGS\u{1}d\u{2}",
        1 << 40,
        b"0,",
    )
    .await;
    let batch = shard.append_metadata(Kind::DelayProgress as u16, &payload).unwrap();
    shard.committed(batch).await.unwrap();
    shard.close().await.unwrap();
}

#[test]
fn the_plan_of_an_export_refuses_a_pending_timer_that_apache_cannot_deliver() {
    for (size, expected) in [(32_000, None), (32_600, Some(Loss::LargeTimers))] {
        let directory = tempfile::tempdir().unwrap();
        run(async {
            let shard = open(directory.path()).await;
            let properties = format!("TIMER_OUT_MS\u{1}5000\u{2}x\u{1}{}\u{2}", "x".repeat(size));
            put(&shard, (topics::TIMER_TOPIC, 1), &properties, key(5_000, false), b"").await;
            shard.close().await.unwrap();
        });
        let plan = plan(directory.path(), None, &mut |_step, _done, _all| {}).unwrap();
        assert_eq!(plan.losses(), expected.into_iter().collect());
    }
}

#[test]
fn pending_messages_verify_and_are_counted_by_destination_topic() {
    let directory = tempfile::tempdir().unwrap();
    run(fill(directory.path()));
    let (_counts, findings) = verify(directory.path());
    assert!(findings.is_empty(), "{findings:?}");
    let store = Store::find(directory.path(), &[]).unwrap();
    let stats = Stats::collect(&store, &[ShardId::ZERO], 0, &mut |_, _| {}).unwrap();
    let wanted = TopicPending {
        timers: 2,
        transactions: 1,
        first_due: Some(6_000),
        last_due: Some(7_000),
        ..TopicPending::default()
    };
    assert_eq!(
        stats.pending.into_iter().collect::<Vec<_>>(),
        [("Orders".to_owned(), wanted)]
    );
    // Apache's broker replaces a half message at each check, and then only advances its offset.
    let offsets = r#"{"offsetTable":{"RMQ_SYS_TRANS_HALF_TOPIC@CID_RMQ_SYS_TRANS":{0:2}}}"#;
    std::fs::create_dir_all(directory.path().join("config")).unwrap();
    std::fs::write(directory.path().join("config/consumerOffset.json"), offsets).unwrap();
    let stats = Stats::collect(&store, &[ShardId::ZERO], 0, &mut |_, _| {}).unwrap();
    assert_eq!(stats.pending["Orders"].transactions, 0);
}

#[test]
fn an_export_moves_pending_messages_to_queue_0_and_skips_completed_ones() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    run(fill(from.path()));
    let export = export(from.path(), to.path());
    let summary = export.run(&mut |_written, _all| {}).unwrap();
    assert_eq!((summary.timers, summary.transactions, summary.messages), (1, 1, 2));
    let mut found = Vec::new();
    let store = Store::find(to.path(), &[]).unwrap();
    let mut scan = store.scan(ShardId::ZERO).unwrap();
    let mut visit = |_position, item: Item<'_>| {
        if let Item::Message(bytes) = item {
            let record = RecordView::decode(bytes).unwrap();
            let place = (record.topic.to_owned(), record.queue_id.get(), record.queue_offset.0);
            found.push((place, record.property("UNIQ_KEY").map(str::to_owned)));
            if record.topic == topics::TIMER_TOPIC {
                // Apache looks for a message that is due at 6,000 in the slot before.
                assert_eq!(record.property("TIMER_OUT_MS"), Some("5999"));
            }
        }
        Ok(())
    };
    while scan.next(&mut visit).unwrap().is_none() {}
    assert_eq!(
        found,
        [
            ((topics::TIMER_TOPIC.to_owned(), 0, 0), Some("U1".to_owned())),
            ((topics::TRANS_HALF_TOPIC.to_owned(), 0, 0), None),
        ]
    );
}

/// A record of a group in queue 0 of topic T: it popped `offsets` at time 1,000 for 5 s, and all others below 13 are
/// acknowledged. Offset 5 was relocated.
fn pop_record(group: &str, attempt: &str, offsets: &[i64]) -> MetaRecord {
    pop_record_in("T", group, attempt, offsets)
}

fn pop_record_in(topic: &str, group: &str, attempt: &str, offsets: &[i64]) -> MetaRecord {
    let text = |text: &str| [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    let mut payload = [vec![1], text(topic), text(group), vec![0, 0, 0, 0, 0, 0, 0, 2, 1]].concat();
    payload.put_i64(1000);
    payload.put_u32(5000);
    payload.put_i64(13);
    payload.extend(text(attempt));
    payload.put_u32(offsets.len().try_into().unwrap());
    for offset in offsets {
        payload.put_i64(*offset);
        payload.put_u32(2);
    }
    payload.extend([3, 0, 0, 0, 1]);
    payload.put_i64(5);
    payload.put_i64(0);
    let kind = LATER_META_KINDS + 51;
    MetaRecord { kind, payload }
}

/// Writes the offsets 10 to 13 of topic T, and the copy of its expired offset 5. One offset has these `properties`.
async fn fill_with_pops(root: &Path, records: Vec<MetaRecord>, (owner, properties): (i64, &str)) {
    let properties = |offset| if offset == owner { properties } else { "" };
    let options = StoreOptions {
        segment_size: SEGMENT_SIZE,
        ..StoreOptions::new(root, 1)
    };
    let hooks = Hooks {
        snapshot: Box::new(move || records.clone()),
        ..Hooks::default()
    };
    let layout = prepare_store(&options).await.unwrap();
    let (shard, _) = Shard::open(&layout, ShardId::ZERO, hooks).await.unwrap();
    shard.set_importing(true);
    shard.begin_queue("T", 0, QueueOffset(10)).unwrap();
    shard.set_importing(false);
    for offset in 10..14 {
        put(&shard, ("T", 0), properties(offset), 0, format!("m{offset}").as_bytes()).await;
    }
    let (host, mut expired) = ("127.0.0.1:1000".parse().unwrap(), BytesMut::new());
    let fields = RecordFields {
        queue_id: QueueId::ZERO,
        flag: 0,
        queue_offset: QueueOffset(5),
        physical_offset: PhysicalOffset::from_wire(0).unwrap(),
        sys_flag: 0,
        born_timestamp: 1,
        born_host: host,
        store_timestamp: 1,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"m5",
        topic: "T",
        properties: properties(5),
    };
    fields.encode(&mut expired).unwrap();
    put(&shard, (IN_FLIGHT_TOPIC, 0), "", 0, &expired).await;
    shard.close().await.unwrap();
}

#[test]
fn an_export_makes_apache_redeliver_the_in_flight_messages() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let records =
        [("g", ""), ("fifo", "a"), ("reset", "")].map(|(group, attempt)| pop_record(group, attempt, &[5, 11]));
    run(fill_with_pops(from.path(), records.to_vec(), (11, "")));
    let config = from.path().join("config");
    std::fs::create_dir_all(&config).unwrap();
    let offsets = r#"{"offsetTable":{"T@g":{0:5},"T@fifo":{0:5},"T@reset":{0:14}}}"#;
    std::fs::write(config.join("consumerOffset.json"), offsets).unwrap();
    std::fs::write(config.join("topics.json"), r#"{"topicConfigTable":{}}"#).unwrap();
    let export = export(from.path(), to.path());
    let marker = config.join("import-unfinished");
    std::fs::write(&marker, "").unwrap();
    let refused = export.run(&mut |_written, _all| {}).unwrap_err().to_string();
    assert!(refused.contains("start the broker on it as a master"), "{refused}");
    std::fs::remove_file(marker).unwrap();
    let summary = export.run(&mut |_written, _all| {}).unwrap();
    assert_eq!((summary.timers, summary.redeliveries), (0, 2));
    let source = export.open_source(&mut |_done, _all| {}).unwrap();
    crate::migrate::verify_export::verify(&export, &source, &summary, &mut |_step, _done, _all| {}).unwrap();
    let (mut queue, mut timers) = (Vec::new(), Vec::new());
    let store = Store::find(to.path(), &[]).unwrap();
    let mut scan = store.scan(ShardId::ZERO).unwrap();
    let mut visit = |_position, item: Item<'_>| {
        let Item::Message(bytes) = item else { return Ok(()) };
        let record = RecordView::decode(bytes).unwrap();
        let body = String::from_utf8_lossy(record.body);
        if record.topic == "T" {
            queue.push(format!("{}:{body}", record.queue_offset.0));
        } else {
            let [topic, due] = ["REAL_TOPIC", "TIMER_OUT_MS"].map(|name| record.property(name).unwrap());
            timers.push(format!("{body} to {topic} at {due}, retry {}", record.reconsume_times));
        }
        Ok(())
    };
    while scan.next(&mut visit).unwrap().is_none() {}
    assert_eq!(queue, ["5:m5", "6:m10", "7:m11", "8:m12", "9:m13"]);
    timers.sort();
    assert_eq!(
        timers,
        [
            "m11 to %RETRY%g_T at 6000, retry 2",
            "m5 to %RETRY%g_T at 6000, retry 2"
        ]
    );
    let table = |name| std::fs::read_to_string(to.path().join("config").join(name)).unwrap();
    let offsets: ConsumerOffsetSerializeWrapper = lenient::from_slice(table("consumerOffset.json").as_bytes()).unwrap();
    let offsets = ["T@g", "T@fifo", "T@reset"].map(|key| offsets.offset_table[key][&0]);
    assert_eq!(offsets, [9, 5, 10]);
    assert!(table("topics.json").contains("%RETRY%g_T"));
}

#[test]
fn a_group_continues_at_an_in_flight_message_that_no_timer_can_hold() {
    // With 32,500 bytes, the timer could be encoded, but Apache's broker could not deliver it.
    for (size, expected) in [(32_000, (13, 3, 0)), (32_500, (11, 1, 1)), (32_700, (11, 1, 1))] {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (in_flight, properties) = (pop_record("g", "", &[10, 11, 12]), "x".repeat(size));
        run(fill_with_pops(
            from.path(),
            vec![in_flight],
            (11, &format!("x\u{1}{properties}\u{2}")),
        ));
        let file = "config/consumerOffset.json";
        std::fs::create_dir_all(from.path().join("config")).unwrap();
        std::fs::write(from.path().join(file), r#"{"offsetTable":{"T@g":{0:10}}}"#).unwrap();
        let export = export(from.path(), to.path());
        let summary = export.run(&mut |_written, _all| {}).unwrap();
        let text = std::fs::read(to.path().join(file)).unwrap();
        let offsets: ConsumerOffsetSerializeWrapper = lenient::from_slice(&text).unwrap();
        let offset = offsets.offset_table["T@g"][&0];
        assert_eq!((offset, summary.redeliveries, summary.repeating_queues), expected);
    }
}

#[test]
fn an_export_moves_the_unfinished_retries_of_pop_groups_to_the_topic_that_apache_reads() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    run(async {
        let shard = open(from.path()).await;
        for (topic, count) in [("%RETRY%busy+T", 14), ("%RETRY%idle+T", 3), ("%RETRY%new+T", 1)] {
            for offset in 0..count {
                put(&shard, (topic, 0), "", 0, offset.to_string().as_bytes()).await;
            }
        }
        shard.close().await.unwrap();
    });
    log_and_recover(from.path(), &pop_record_in("%RETRY%busy+T", "busy", "", &[11]));
    let config = from.path().join("config");
    std::fs::create_dir_all(&config).unwrap();
    let offsets = r#"{"offsetTable":{"%RETRY%busy+T@busy":{0:11},"%RETRY%idle+T@idle":{0:2}}}"#;
    std::fs::write(config.join("consumerOffset.json"), offsets).unwrap();
    std::fs::write(config.join("topics.json"), r#"{"topicConfigTable":{}}"#).unwrap();
    let export = export(from.path(), to.path());
    export.run(&mut |_written, _all| {}).unwrap();
    let (store, mut timers) = (Store::find(to.path(), &[]).unwrap(), Vec::new());
    let mut scan = store.scan(ShardId::ZERO).unwrap();
    let mut visit = |_position, item: Item<'_>| {
        let Item::Message(bytes) = item else { return Ok(()) };
        let record = RecordView::decode(bytes).unwrap();
        if record.topic == topics::TIMER_TOPIC {
            let (body, topic) = (String::from_utf8_lossy(record.body), record.property("REAL_TOPIC"));
            timers.push(format!("{body} to {}", topic.unwrap()));
        }
        Ok(())
    };
    while scan.next(&mut visit).unwrap().is_none() {}
    assert_eq!(
        timers,
        [
            "11 to %RETRY%busy_T",
            "13 to %RETRY%busy_T",
            "2 to %RETRY%idle_T",
            "0 to %RETRY%new_T"
        ]
    );
    let table = |name| std::fs::read_to_string(to.path().join("config").join(name)).unwrap();
    let offsets: ConsumerOffsetSerializeWrapper = lenient::from_slice(table("consumerOffset.json").as_bytes()).unwrap();
    let offsets = ["busy", "idle", "new"].map(|group| {
        assert!(table("topics.json").contains(&format!("%RETRY%{group}_T")));
        offsets.offset_table[&format!("%RETRY%{group}+T@{group}")][&0]
    });
    assert_eq!(offsets, [14, 3, 1]);
}

#[test]
fn a_retry_that_no_timer_can_hold_is_a_named_loss_and_repeats_no_other() {
    for (consumed, losses, expected) in [(0, Some(Loss::LargeTimers), (3, 2)), (2, None, (3, 1))] {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        run(async {
            let shard = open(from.path()).await;
            for size in [1, 32_700, 1] {
                let properties = format!("x\u{1}{}\u{2}", "x".repeat(size));
                put(&shard, ("%RETRY%g+T", 0), &properties, 0, b"").await;
            }
            shard.close().await.unwrap();
        });
        let file = "config/consumerOffset.json";
        let offsets = format!(r#"{{"offsetTable":{{"%RETRY%g+T@g":{{0:{consumed}}}}}}}"#);
        std::fs::create_dir_all(from.path().join("config")).unwrap();
        std::fs::write(from.path().join(file), offsets).unwrap();
        let plan = plan(from.path(), None, &mut |_step, _done, _all| {}).unwrap();
        assert_eq!(plan.losses(), losses.into_iter().collect());
        let is_named = format!("{plan:?}").contains("offset 1 in queue 0 of %RETRY%g+T");
        assert_eq!(is_named, losses.is_some());
        let summary = export(from.path(), to.path()).run(&mut |_written, _all| {}).unwrap();
        assert_eq!(summary.repeating_queues, 0);
        let text = std::fs::read(to.path().join(file)).unwrap();
        let offsets: ConsumerOffsetSerializeWrapper = lenient::from_slice(&text).unwrap();
        assert_eq!(
            (offsets.offset_table["%RETRY%g+T@g"][&0], summary.redeliveries),
            expected
        );
    }
}

#[test]
fn a_relocated_message_that_no_timer_can_hold_is_a_loss_in_the_plan() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let properties = format!("x\u{1}{}\u{2}", "x".repeat(32_700));
    run(fill_with_pops(
        from.path(),
        vec![pop_record("g", "", &[5, 10])],
        (5, &properties),
    ));
    std::fs::create_dir_all(from.path().join("config")).unwrap();
    let offsets = r#"{"offsetTable":{"T@g":{0:5}}}"#;
    std::fs::write(from.path().join("config/consumerOffset.json"), offsets).unwrap();
    let plan = plan(from.path(), None, &mut |_step, _done, _all| {}).unwrap();
    assert_eq!(plan.losses(), [Loss::LargeTimers].into_iter().collect());
    let summary = export(from.path(), to.path()).run(&mut |_written, _all| {}).unwrap();
    assert_eq!((summary.redeliveries, summary.repeating_queues), (1, 0));
}

/// Logs a record, crashes, recovers and stops without a write. The checkpoint then has the record after its snapshot.
fn log_and_recover(root: &Path, record: &MetaRecord) {
    run(async {
        let shard = open(root).await;
        let batch = shard.append_metadata(record.kind, &record.payload).unwrap();
        shard.committed(batch).await.unwrap();
    });
    run(async { open(root).await.close().await.unwrap() });
}

#[test]
fn an_export_ignores_the_pops_before_a_removal_of_consumer_offsets() {
    // The group was recreated after the removal, and has pulled up to offset 10. A ledger would advance it to 13.
    for (topic, group, expected) in [
        (None, Some("g"), (10, 0)),
        (Some("T"), None, (10, 0)),
        (Some("T"), Some("g"), (10, 0)),
        (Some("T"), Some("other"), (13, 1)),
        (Some("Other"), Some("g"), (13, 1)),
    ] {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let removal = Meta::ConsumerOffsetsRemoved(OffsetsRemoved {
            topic: topic.map(str::to_owned),
            consumer_group: group.map(str::to_owned),
        });
        run(fill_with_pops(from.path(), vec![pop_record("g", "", &[10])], (11, "")));
        log_and_recover(from.path(), &removal.to_record());
        let file = "config/consumerOffset.json";
        std::fs::create_dir_all(from.path().join("config")).unwrap();
        std::fs::write(from.path().join(file), r#"{"offsetTable":{"T@g":{0:10}}}"#).unwrap();
        let export = export(from.path(), to.path());
        let summary = export.run(&mut |_written, _all| {}).unwrap();
        let text = std::fs::read(to.path().join(file)).unwrap();
        let offsets: ConsumerOffsetSerializeWrapper = lenient::from_slice(&text).unwrap();
        let found = (offsets.offset_table["T@g"][&0], summary.redeliveries);
        assert_eq!(found, expected, "{removal:?}");
    }
}
