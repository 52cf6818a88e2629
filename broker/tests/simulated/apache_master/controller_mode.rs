//! A slave of an Apache master that runs in controller mode or with DLedger.

use super::{Apache, FILE_SIZE, MASTER, Pair, SLAVE, refused_takeover, write_all};
use bytes::{Buf as _, BufMut as _, BytesMut};
use protocol::body::ha::{EpochEntry, EpochEntryCache, HaConnectionRuntimeInfo, HaRuntimeInfo};
use protocol::body::to_java_json;
use protocol::request_code::RequestCode;
use runtime::TcpStream;
use runtime::sync::race;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The replica group of the mock master. A new master has the same address.
#[derive(Default)]
pub(super) struct Group {
    /// The start of each epoch, from epoch 1. Empty unless the master runs in controller mode.
    epochs: RefCell<Vec<u64>>,
    /// The position at which the slave in the SyncStateSet has stalled.
    stalled_at: Cell<Option<u64>>,
    is_demoted: Cell<bool>,
}

impl Group {
    pub(super) fn is_enabled(&self) -> bool {
        !self.epochs.borrow().is_empty()
    }

    fn entries(&self) -> Vec<EpochEntry> {
        let entry = |(epoch, start): (i32, &u64)| EpochEntry {
            epoch,
            start_offset: start.cast_signed(),
            end_offset: i64::MAX,
        };
        (1..).zip(self.epochs.borrow().iter()).map(entry).collect()
    }

    /// Responds to the two requests that only controller mode needs, for a log that ends at `end`.
    pub(super) fn respond(&self, code: RequestCode, end: u64) -> String {
        let body = if code == RequestCode::GET_BROKER_EPOCH_CACHE {
            to_java_json(&EpochEntryCache {
                epoch_list: self.entries(),
                max_offset: end.cast_signed(),
                ..EpochEntryCache::default()
            })
        } else {
            let slave = |in_sync, position: u64| HaConnectionRuntimeInfo {
                in_sync,
                slave_ack_offset: position.cast_signed(),
                ..HaConnectionRuntimeInfo::default()
            };
            to_java_json(&HaRuntimeInfo {
                master: !self.is_demoted.get(),
                master_commit_log_max_offset: end.cast_signed(),
                in_sync_slave_nums: 1,
                ha_connection_info: vec![slave(true, self.stalled_at.get().unwrap_or(end)), slave(false, 0)],
                ..HaRuntimeInfo::default()
            })
        };
        String::from_utf8(body).unwrap()
    }
}

async fn receive(stream: &TcpStream, received: &mut BytesMut, size: usize) -> Option<BytesMut> {
    while received.len() < size {
        received.reserve(64);
        stream.read(received).await.ok().filter(|read| *read > 0)?;
    }
    Some(received.split_to(size))
}

/// Apache's HA connection without allAckInSyncStateSet, where the confirm offset is the end of the log.
pub(super) async fn serve_learner(apache: Rc<Apache>, stream: TcpStream, number: u32) -> Option<()> {
    let mut received = BytesMut::new();
    let mut hello = receive(&stream, &mut received, 16).await?;
    assert_eq!((hello.get_u32(), hello.get_u16(), hello.get_u16()), (1, 0, 1));
    assert!(hello.get_u64() > u64::from(u32::MAX), "the id must not be a member's");
    let (entries, mut frame) = (apache.group.entries(), BytesMut::new());
    frame.put_u32(1);
    frame.put_u32(u32::try_from(entries.len() * 12).unwrap());
    frame.put_u64(apache.end());
    frame.put_i32(entries.last()?.epoch);
    for entry in entries {
        frame.put_i32(entry.epoch);
        frame.put_i64(entry.start_offset);
    }
    write_all(&stream, &frame).await?;
    let mut first = receive(&stream, &mut received, 12).await?;
    assert_eq!(first.get_u32(), 2);
    let from = usize::try_from(first.get_u64()).unwrap();
    let listen = async {
        while let Some(mut report) = receive(&stream, &mut received, 12).await {
            assert_eq!(report.get_u32(), 2);
            if apache.connections.get() == number {
                apache.acknowledged.set(report.get_u64());
            }
        }
    };
    race(listen, send_log(&apache, &stream, number, from)).await;
    Some(())
}

/// Sends the log from `at` on, until the connection `number` is replaced.
async fn send_log(apache: &Apache, stream: &TcpStream, number: u32, mut at: usize) -> Option<()> {
    while apache.connections.get() == number {
        let size = apache.log.borrow().len().saturating_sub(at);
        let size = size.min(700).min(FILE_SIZE - at % FILE_SIZE);
        let epoch = apache.group.entries().pop()?;
        let mut frame = BytesMut::new();
        frame.put_u32(2);
        frame.put_u32(u32::try_from(size).unwrap());
        frame.put_u64(at as u64);
        frame.put_i32(epoch.epoch);
        frame.put_i64(epoch.start_offset);
        frame.put_u64(apache.end());
        frame.put_slice(&apache.log.borrow()[at..at + size]);
        write_all(stream, &frame).await?;
        at += size;
        runtime::sleep(Duration::from_millis(if size == 0 { 100 } else { 1 })).await;
    }
    Some(())
}

/// A position in the master's log, with the next offset of each queue there.
type Mark = (u64, Vec<i64>);

impl Pair {
    fn with_controllers(messages: usize) -> Pair {
        let pair = Pair::new(messages);
        pair.apache.config.replace("enableControllerMode=true\n".to_owned());
        pair.apache.group.epochs.replace(vec![0]);
        pair
    }

    fn mark(&self) -> Mark {
        (self.apache.end(), self.apache.next.borrow().clone())
    }

    /// Elects a master whose log ends at `mark`. It continues with other messages than the old one.
    fn fail_over(&self, (end, next): Mark) {
        let (apache, group) = (&self.apache, &self.apache.group);
        apache.connections.update(|count| count + 1);
        apache.log.borrow_mut().truncate(usize::try_from(end).unwrap());
        apache.next.replace(next);
        group.epochs.borrow_mut().push(end);
        group.stalled_at.set(None);
        self.world.simulation.on(self.master, || apache.put("T", 6, 0, ""));
        self.put_some(30);
    }
}

#[test]
fn a_learner_stores_only_what_survives_a_failover_and_follows_the_new_master() {
    let pair = Pair::with_controllers(40);
    let (world, apache) = (&pair.world, &pair.apache);
    let confirmed = pair.mark();
    apache.group.stalled_at.set(Some(confirmed.0));
    pair.put_some(20);
    world.await_that("the confirmed part is stored", |_world| {
        apache.acknowledged.get() >= confirmed.0
    });
    world.run_for(2);
    assert_eq!(apache.acknowledged.get(), confirmed.0);
    // The old master is a slave before the name servers know the new one.
    apache.group.is_demoted.set(true);
    world.run_for(2);
    pair.fail_over(confirmed);
    apache.group.is_demoted.set(false);
    pair.await_replication();
    // An epoch that starts during a connection is known after a restart.
    apache.group.epochs.borrow_mut().push(apache.end());
    pair.put_some(10);
    pair.await_replication();
    world.simulation.kill(world.broker);
    pair.put_some(10);
    world.restart();
    pair.await_replication();
    let info = world.request(RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
    let info = String::from_utf8_lossy(info.0.body()).into_owned();
    assert!(
        info.contains(&format!(r#""apacheCommitLogOffset":"{}""#, apache.end())),
        "{info}"
    );
    world.simulation.kill(pair.master);
    world.restart_with(MASTER);
    pair.assert_replicated();
    assert!(world.file("apache-epochs").is_none());
}

#[test]
fn a_master_elected_without_stored_messages_stops_replication_and_the_takeover() {
    let pair = Pair::with_controllers(10);
    let early = pair.mark();
    pair.put_some(10);
    pair.await_replication();
    pair.fail_over(early);
    pair.world.run_for(4);
    assert_eq!(pair.world.pull("g", "T", 0, 0).number("maxOffset"), 5);
    assert!(refused_takeover(&pair.world).contains("a failover has lost messages"));
}

#[test]
fn a_dledger_master_is_refused_with_the_offline_steps() {
    let pair = Pair::new(1);
    pair.apache.config.replace("enableDLegerCommitLog=true\n".to_owned());
    let refusal = pair.world.await_end().unwrap_err();
    assert!(refusal.contains("mqstore import"), "{refusal}");
    assert!(pair.world.file("store.json").is_none());
}

#[test]
fn a_store_that_has_not_taken_over_does_not_start_with_controllers() {
    let pair = Pair::new(1);
    let world = &pair.world;
    pair.await_replication();
    world.stop();
    world.configure(&format!(
        "{SLAVE}enableControllerMode=true\ncontrollerAddr=10.0.0.3:10911\n"
    ));
    world.simulation.restart(world.broker);
    assert!(world.await_end().unwrap_err().contains("take over first"));
}
