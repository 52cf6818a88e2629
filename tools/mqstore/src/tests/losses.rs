//! Apache stores with state that an import would lose. The records are shaped like those of RocketMQ 5.5.0.

mod tables;

use crate::import::{Error, Import};
use bytes::BytesMut;
use migration::Loss;
use protocol::message::delay_levels::DelayLevels;
use protocol::message::record::RecordFields;
use protocol::model::{PhysicalOffset, QueueId, QueueOffset};
use std::collections::BTreeMap;
use std::fs;

struct Source {
    directory: tempfile::TempDir,
    log: BytesMut,
    next: BTreeMap<&'static str, i64>,
}

impl Source {
    fn new() -> Source {
        let mut source = Source {
            directory: tempfile::tempdir().unwrap(),
            log: BytesMut::new(),
            next: BTreeMap::new(),
        };
        source.put("T", "", "");
        source
    }

    /// `properties` is `NAME=value;...`.
    fn put(&mut self, topic: &'static str, properties: &str, body: &str) {
        let host = "10.0.0.1:10911".parse().unwrap();
        let next = self.next.entry(topic).or_default();
        let fields = RecordFields {
            queue_id: QueueId::ZERO,
            flag: 0,
            queue_offset: QueueOffset(*next),
            physical_offset: PhysicalOffset::from_wire(self.log.len().try_into().unwrap()).unwrap(),
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1_700_000_000_000,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: body.as_bytes(),
            topic,
            properties: &properties.replace('=', "\u{1}").replace(';', "\u{2}"),
        };
        fields.encode(&mut self.log).unwrap();
        *next += 1;
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    /// Imports into a fresh mount point and returns the refusal, if there is one.
    fn refusal(&self, accepted: &[Loss]) -> Option<String> {
        self.write("commitlog/00000000000000000000", &[&self.log[..], &[0; 4096]].concat());
        let to = tempfile::tempdir().unwrap();
        fs::create_dir(to.path().join("lost+found")).unwrap();
        let import = Import {
            from: self.directory.path().to_owned(),
            from_commitlog: None,
            tables: None,
            to: to.path().to_owned(),
            shards: 1,
            segment_size: 1 << 20,
            delay_levels: DelayLevels::default(),
            after_crash: false,
            accepted_losses: accepted.to_vec(),
        };
        match import.run(&mut |_step, _at, _end| {}) {
            Ok(_summary) => None,
            Err(Error::WouldLose(refusal)) => {
                assert_eq!(fs::read_dir(to.path()).unwrap().count(), 1, "nothing was written");
                Some(refusal.to_string())
            }
            Err(other) => panic!("{other}"),
        }
    }

    fn assert_refused(&self, loss: Loss, text: &str) {
        let others: Vec<Loss> = Loss::ALL.iter().copied().filter(|other| *other != loss).collect();
        let refusal = self.refusal(&others).expect("the import is refused");
        assert!(
            refusal.contains(text) && refusal.ends_with(&format!("--accept-loss={}", loss.name())),
            "{refusal}"
        );
    }
}

#[test]
fn state_in_rocksdb_is_refused() {
    let source = Source::new();
    source.write("rocksdbstore/CURRENT", b"");
    assert_eq!(source.refusal(&[]), None);
    for (directory, loss) in [
        ("config/rdb", Loss::RocksDbMetadata),
        ("consumequeue", Loss::RocksDbQueues),
        ("kvStore", Loss::RocksDbPops),
    ] {
        source.write(&format!("{directory}/CURRENT"), b"");
        source.assert_refused(loss, directory);
    }
    assert_eq!(source.refusal(Loss::ALL), None);
}
