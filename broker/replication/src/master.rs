//! The master's side of replication. Any core accepts a slave's connection and transfers it to the core of the shard.
//! A slave serves its log in the same way, to a master that has lost its tail ([`crate::tail_recovery`]).

use crate::controller_session::ControllerSession;
use crate::known_slaves::Lease;
use crate::replica::Replica;
use crate::wire::{
    Closed, DataFrame, Greeting, HaConnection, Handshake, HandshakeResponse, HandshakeStatus, MasterPositions, Purpose,
    SlaveReport,
};
use crate::{flow_control, gaps, queue_floors, slave_offsets};
use bytes::Bytes;
use engine::{LATER_META_KINDS, LogPosition, MetaRecord, ReadError, Renumbering, StoreIdentity};
use protocol::model::ShardId;
use runtime::sync::{Either, Notify, race};
use runtime::{Detached, TcpListener};
use shard::context::PerCore;
use shard::core_shard::CoreShard;
use shard::map::CONTROL_CORE;
use shard::phase::Phase;
use shard::slaves::SlaveConnection;
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Timeout for the handshake request of a new connection, and for its authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The approximate number of log bytes that are sent at a time.
const FRAME_BYTES: usize = 256 << 10;
/// Interval at which an idle connection resends the acknowledged position while that position is behind the data sent.
const ACKNOWLEDGED_INTERVAL: Duration = Duration::from_millis(200);
/// How long a slave's handshake is held while this broker waits to learn that it was elected master.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a failed accept, for example when no file descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts slaves forever.
pub async fn serve(replica: Rc<Replica>, listener: TcpListener, store: StoreIdentity) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let (replica, conn) = (Rc::clone(&replica), HaConnection::new(stream));
                runtime::spawn(async move {
                    if let Err(error) = accept_slave(&replica, conn, peer, store).await {
                        tracing::warn!(%peer, %error, "HA handshake failed; closing the connection");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection on the HA port; will retry");
                runtime::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn accept_slave(
    replica: &Rc<Replica>,
    mut conn: HaConnection,
    peer: SocketAddr,
    store: StoreIdentity,
) -> io::Result<()> {
    let handshake = runtime::timeout(HANDSHAKE_TIMEOUT, conn.read_handshake()).await;
    let handshake = handshake.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
    let known = runtime::timeout(HANDSHAKE_TIMEOUT, is_member(replica, &mut conn, store, peer)).await;
    let known = known.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
    let refusal = if !known {
        tracing::warn!(target: "audit", %peer, "refused on the HA port: authentication failed");
        let remark = "authentication failed: the credentials are not those of a server or super user of this cluster; \
                      fix: set the same innerClientAuthenticationCredentials on both brokers";
        Some((HandshakeStatus::Rejected, remark.to_owned()))
    } else if handshake.purpose == Purpose::Describe {
        Some((HandshakeStatus::Accepted, greeting(replica)))
    } else if handshake.store_id != store.store_id {
        let remark = format!(
            "this master's store is {:016x}, the slave's is {:016x}: they are different logs; fix: if both have the \
             same brokerName, stop the broker whose log is to be discarded, move its store aside and start it again",
            store.store_id, handshake.store_id
        );
        Some((HandshakeStatus::Rejected, remark))
    } else if handshake.shard >= store.shards {
        let remark = format!(
            "shard {} does not exist; the store has {} shards",
            handshake.shard, store.shards
        );
        Some((HandshakeStatus::Rejected, remark))
    } else {
        None
    };
    if let Some((status, remark)) = refusal {
        return conn.send_response(&HandshakeResponse::new(status, store, remark)).await;
    }
    let shard = ShardId::new(handshake.shard).unwrap_or(ShardId::ZERO);
    let detached = conn.detach()?;
    replica.run_on(replica.map.core_of(shard), move |home| {
        let home = Rc::clone(home);
        runtime::spawn(async move {
            let ended = serve_shard(&home, detached, &handshake, peer, store).await;
            let (shard, error) = (handshake.shard, ended.err().filter(|error| !Closed::is_cause_of(error)));
            match error {
                _ if is_tail_recovery(&handshake) => {
                    let error = error.map(tracing::field::display);
                    tracing::info!(shard, %peer, error, "the recovering master disconnected");
                }
                None => tracing::info!(shard, %peer, "slave disconnected"),
                Some(error) => tracing::warn!(shard, %peer, %error, "connection to a slave failed"),
            }
        });
    });
    Ok(())
}

fn greeting(replica: &Replica) -> String {
    let config = &replica.settings().config;
    let greeting = Greeting {
        cluster_name: Some(config.broker_cluster_name.clone()),
        broker_name: Some(config.broker_name.clone()),
    };
    serde_json::to_string(&greeting).expect("it has only plain values")
}

/// Whether the peer is a master recovering its lost log tail, rather than a slave.
fn is_tail_recovery(handshake: &Handshake) -> bool {
    handshake.purpose == Purpose::Replicate && handshake.broker_id == 0
}

/// Whether a slave may replicate the log. This requires the shared server secret, a super user's password, or an
/// address on the global allow list.
async fn is_member(
    replica: &Replica,
    conn: &mut HaConnection,
    store: StoreIdentity,
    peer: SocketAddr,
) -> io::Result<bool> {
    let guard = &replica.settings().guard;
    if guard.is_open() || replica.tables.borrow().acl.trusts(peer.ip()) {
        return Ok(true);
    }
    let nonce = runtime::rng::secure_token()?;
    let (name, proof) = conn.challenge(store, &nonce).await?;
    Ok(guard.is_member(&replica.tables.borrow().acl, &name, &proof, nonce.as_bytes()))
}

#[runtime::boxed(?Send)]
async fn serve_shard(
    replica: &Rc<Replica>,
    detached: Detached,
    handshake: &Handshake,
    peer: SocketAddr,
    store: StoreIdentity,
) -> io::Result<()> {
    let mut conn = HaConnection::new(detached.attach()?);
    let shard = ShardId::new(handshake.shard).and_then(|id| replica.shard(id)).cloned();
    let shard = shard.ok_or_else(|| io::Error::other("the requested shard is not on this core"))?;
    // A slave sends nothing before the response, but may give up. Its old connection must not displace a newer one.
    let elected = match race(check_elected(replica, handshake), conn.split().0.read_report()).await {
        Either::First(elected) => elected,
        Either::Second(closed) => return closed.map(drop),
    };
    let mut lease = None;
    let begun = async {
        check_recovered(replica, handshake, peer).await?;
        elected?;
        let begin = start_position(&shard, handshake).await?;
        if handshake.purpose != Purpose::Compare {
            lease = record_slave(replica, handshake, peer).await?;
        }
        Ok(begin)
    };
    let (status, begin, remark) = match begun.await {
        Ok(begin) => (HandshakeStatus::Accepted, begin, greeting(replica)),
        Err((status, remark)) => (status, LogPosition::default(), remark),
    };
    let response = HandshakeResponse {
        status,
        store,
        begin,
        remark,
    };
    conn.send_response(&response).await?;
    if status == HandshakeStatus::Diverged {
        notify_slaves_changed(replica, Some(handshake.broker_id));
    }
    if handshake.purpose == Purpose::Compare {
        return Ok(());
    }
    log_handshake(handshake, &response, peer);
    if status != HandshakeStatus::Accepted {
        return Ok(());
    }
    // The batches that follow lack the topics, groups and offsets that were recorded in older segments.
    let mut metadata = if begin == handshake.end && handshake.purpose == Purpose::Replicate {
        Vec::new()
    } else {
        let mut snapshot = committed_snapshot(&shard).await?;
        snapshot.extend(gaps::records(&shard.engine, begin.position).await?);
        snapshot
    };
    metadata.extend(queue_floors::records(&shard.engine).await);
    let mut renumbering = None;
    if handshake.store_format < StoreIdentity::FORMAT {
        // Release 0.1.0 does not need these records, and supports only its own physical offsets.
        metadata.retain(|record| record.kind < LATER_META_KINDS);
        renumbering = Renumbering::between(store, handshake.store_format);
    }
    let is_learner = handshake.learner || is_tail_recovery(handshake);
    let name = shard
        .slaves
        .add(SlaveConnection::new(handshake.broker_id, peer, begin.position).with_learner(is_learner));
    notify_slaves_changed(replica, None);
    let start = Start {
        position: begin.position,
        metadata,
        // Renumbering computes new checksums, so it must only get verified bytes.
        accepts_unverified: handshake.accepts_unverified && handshake.store_format >= StoreIdentity::FORMAT,
        renumbering,
        slave: (!is_tail_recovery(handshake)).then_some(handshake.broker_id),
    };
    let ended = stream(replica, &shard, &mut conn, start, name).await;
    shard.slaves.remove(name);
    drop(lease);
    notify_slaves_changed(replica, Some(handshake.broker_id));
    ended
}

fn log_handshake(handshake: &Handshake, response: &HandshakeResponse, peer: SocketAddr) {
    let (shard, broker_id, position) = (handshake.shard, handshake.broker_id, response.begin.position);
    match (
        is_tail_recovery(handshake),
        response.status == HandshakeStatus::Accepted,
    ) {
        (true, true) => {
            tracing::info!(shard, %peer, position, "the master is recovering its log tail from this broker")
        }
        (true, false) => tracing::info!(shard, %peer, "this broker has no log tail for the recovering master"),
        (false, true) => tracing::info!(shard, broker_id, %peer, position, "slave started replicating"),
        (false, false) => tracing::warn!(shard, broker_id, %peer, remark = response.remark, "rejected a slave"),
    }
}

/// Without controllers, rejects a slave while this master may still need the tail that the slave would truncate.
async fn check_recovered(
    replica: &Rc<Replica>,
    handshake: &Handshake,
    peer: SocketAddr,
) -> Result<(), (HandshakeStatus, String)> {
    if replica.settings().assigned_identity.is_some()
        || !matches!(replica.phase(), Phase::Recovering | Phase::Promoting)
    {
        return Ok(());
    }
    // The slave may have returned at another address.
    record_slave(replica, handshake, peer).await?;
    Err((
        HandshakeStatus::Rejected,
        "this master is recovering its log from its slaves".to_owned(),
    ))
}

/// In controller mode, rejects a slave unless this broker is the elected master. Otherwise the slave would truncate
/// its log to match a log that is not authoritative.
async fn check_elected(replica: &Replica, handshake: &Handshake) -> Result<(), (HandshakeStatus, String)> {
    let deadline = runtime::Instant::now() + ELECTION_TIMEOUT;
    while replica.settings().assigned_identity.is_some() && replica.is_slave() && !is_tail_recovery(handshake) {
        if handshake.purpose == Purpose::Compare || runtime::Instant::now() >= deadline {
            return Err((
                HandshakeStatus::Rejected,
                "this broker has not been elected master".to_owned(),
            ));
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Updates the SyncStateSet or the known slaves after a slave connects or the slave `failed` disconnects or diverges.
fn notify_slaves_changed(replica: &Replica, failed: Option<u32>) {
    if replica.in_sync().is_some() {
        replica.run_on(CONTROL_CORE, move |replica| {
            if let Some((session, failed)) = replica.local::<ControllerSession>().zip(failed) {
                session.on_slave_failed(failed);
            }
            replica.coordination().slaves_changed.notify_one();
        });
    } else if !replica.is_slave() {
        replica.run_on(CONTROL_CORE, |replica| {
            drop(runtime::spawn(forget_absent_slaves(Rc::clone(replica))))
        });
    }
}

async fn forget_absent_slaves(replica: Rc<Replica>) {
    if let Err(error) = replica
        .coordination()
        .known_slaves
        .forget_absent(replica.sync_logs())
        .await
    {
        tracing::info!(%error, "failed to remove absent slaves from the list of slaves");
    }
}

/// Persists the slave's HA address before its progress is used to acknowledge any send.
async fn record_slave(
    replica: &Rc<Replica>,
    handshake: &Handshake,
    peer: SocketAddr,
) -> Result<Option<Lease>, (HandshakeStatus, String)> {
    let (broker_id, address) = (handshake.broker_id, SocketAddr::new(peer.ip(), handshake.ha_port));
    if handshake.ha_port == 0 || replica.settings().assigned_identity.is_some() {
        return Ok(None);
    }
    let noted = replica.call(CONTROL_CORE, move |replica| async move {
        replica.coordination().known_slaves.record(broker_id, address).await
    });
    match noted.await {
        // A master with a full disk acknowledges nothing new, and its slave must still get the existing data.
        Some(Err(error)) if error.kind() == io::ErrorKind::StorageFull => {
            tracing::warn!(
                broker_id, %address, %error,
                "failed to record the slave; it will not be consulted after a power cut"
            );
            Ok(None)
        }
        Some(Err(error)) => Err((
            HandshakeStatus::Rejected,
            format!("failed to record the slave's address: {error}"),
        )),
        Some(Ok(lease)) => Ok(Some(lease)),
        None => Ok(None),
    }
}

/// The position from which to stream batches to this slave, or the reason to reject it.
async fn start_position(shard: &CoreShard, handshake: &Handshake) -> Result<LogPosition, (HandshakeStatus, String)> {
    let end = handshake.end;
    let refused = |remark: String| (HandshakeStatus::Rejected, remark);
    let (min, confirmed) = shard.engine.log_bounds();
    let chain = |position| shard.engine.chain_at(position);
    let unreadable = |error: engine::ReadError| refused(format!("the master failed to read its log: {error}"));
    let is_new = end == LogPosition::default();
    if (is_new || end.position == min) && handshake.purpose != Purpose::Compare {
        let known = if min == 0 {
            Some(0)
        } else {
            chain(min).await.map_err(unreadable)?
        };
        match known {
            // A new slave starts at the beginning of the log.
            Some(chain) if is_new => return Ok(LogPosition { position: min, chain }),
            Some(_chain) => {}
            // The slave skips the corrupt first batch, and gets the checksum with the end of the gap.
            None if shard.engine.behind_damage(min).await.is_some() => return Ok(LogPosition { position: min, ..end }),
            None => return Err(refused(format!("the master's log is unreadable at its start, {min}"))),
        }
    }
    if end.position < min {
        // Slaves of earlier releases recognize this case by the words after the colon.
        let remark = format!(
            "this slave's log ends at {}, but the master's now starts at {min}: the range between them was deleted; \
             fix: unless the slave resynchronizes by itself, stop it, move its store aside and start it again",
            end.position
        );
        return Err((HandshakeStatus::Expired, remark));
    }
    let diverged = |remark| (HandshakeStatus::Diverged, remark);
    if end.position > confirmed {
        return Err(diverged(format!(
            "this slave's log ends at {}, but the master's at {confirmed}: the slave has data that the master has lost",
            end.position
        )));
    }
    match chain(end.position).await.map_err(unreadable)? {
        Some(chain) if chain == end.chain => Ok(end),
        _ => Err(diverged(format!(
            "this slave's log and the master's differ before position {}: they have diverged",
            end.position
        ))),
    }
}

/// Sequence numbers of a slave's last stored and last acknowledged consumer offset reports.
#[derive(Debug, Default)]
struct OffsetAcks {
    stored: Cell<u64>,
    acknowledged: Cell<u64>,
    changed: Notify,
}

impl OffsetAcks {
    fn record(&self, number: u64) {
        self.stored.set(number);
        self.changed.notify_one();
    }

    fn next_ack(&self) -> Option<u64> {
        let stored = self.stored.get();
        (self.acknowledged.replace(stored) != stored).then_some(stored)
    }
}

/// The initial state of the stream to a slave.
struct Start {
    /// The position of the first batch.
    position: u64,
    /// The records to send before the first batch.
    metadata: Vec<MetaRecord>,
    /// Set if the slave uses a different store format and cannot convert the master's format itself.
    renumbering: Option<Renumbering>,
    /// The slave verifies the log itself, so the master need not read it during catch-up.
    accepts_unverified: bool,
    /// The broker id for flow control. `None` for a recovering master, which is never throttled.
    slave: Option<u32>,
}

/// Snapshots the shard's metadata and waits until every change in the snapshot is committed to the log. Otherwise, if
/// the master failed now, this slave would keep state that the master and the other slaves lose.
async fn committed_snapshot(shard: &Rc<CoreShard>) -> io::Result<Vec<MetaRecord>> {
    let snapshot = shard.snapshot_in_slices().await;
    if let Some(last) = shard.engine.log_end().position.checked_sub(1) {
        shard.engine.grown_beyond(last).await;
    }
    match shard.engine.is_stopping() {
        true => Err(io::Error::other(
            "the shard is fenced or closing, so its metadata is not sent",
        )),
        false => Ok(snapshot),
    }
}

/// A slave's progress acknowledges sends, so it receives only committed data, and in order.
fn assert_sendable(shard: &CoreShard, from: u64, to: u64) {
    let committed = shard.engine.committed_position();
    assert!(
        from < to && to <= committed,
        "sending {from}..{to} of a log that is committed up to {committed}"
    );
}

async fn stream(
    replica: &Replica,
    shard: &CoreShard,
    conn: &mut HaConnection,
    start: Start,
    name: u64,
) -> io::Result<()> {
    let (mut receiver, sender) = conn.split();
    let offsets = OffsetAcks::default();
    let positions = || MasterPositions {
        acknowledged: shard.acknowledged_position(),
        committed: shard.engine.committed_position(),
    };
    let send = async {
        // Report the master's positions immediately.
        sender.send_frame(&DataFrame::Heartbeat, positions()).await?;
        for record in start.metadata {
            let frame = DataFrame::Metadata {
                kind: record.kind,
                payload: Bytes::from(record.payload),
            };
            sender
                .send_frame(
                    &frame,
                    MasterPositions {
                        committed: start.position,
                        acknowledged: 0,
                    },
                )
                .await?;
        }
        // This heartbeat marks the end of the metadata, which the slave persists before it reports progress.
        sender.send_frame(&DataFrame::Heartbeat, positions()).await?;
        let (mut position, mut announced) = (start.position, 0);
        let splices = start.accepts_unverified && sender.can_splice();
        loop {
            let limit = start.slave.zip(replica.settings().ha_transfer_limit());
            // A span can be as long as a segment, which is too coarse for flow control.
            if splices
                && limit.is_none()
                && let Some(span) = shard.engine.span_from(position).await
            {
                runtime::mark!("log sent unverified");
                assert_sendable(shard, position, span.end);
                shard.slaves.note_sent(name, span.end);
                sender.send_span(&span, position, positions).await?;
                position = span.end;
                continue;
            }
            let batches = match shard.engine.batches_from(position, FRAME_BYTES).await {
                Ok(batches) => batches,
                Err(error @ ReadError::Damaged { .. }) => {
                    let gap_end = shard.engine.behind_damage(position).await;
                    let gap_end = gap_end.ok_or_else(|| io::Error::other(error.to_string()))?;
                    tracing::error!(
                        shard = shard.id.get(),
                        from = position,
                        to = gap_end.position,
                        "skipping a corrupt range of the log; the slave will not receive it"
                    );
                    shard.slaves.note_sent(name, gap_end.position);
                    sender.send_frame(&DataFrame::Gap(gap_end), positions()).await?;
                    position = gap_end.position;
                    continue;
                }
                Err(error) => return Err(io::Error::other(error)),
            };
            if let Some((slave, limit)) = limit.filter(|_limit| !batches.is_empty()) {
                let bytes = batches.iter().map(|(frame, _next)| frame.len() as u64).sum();
                let due = flow_control::reserve(replica, slave, bytes, limit).await;
                while flow_control::is_waiting(replica, due, limit).await {
                    sender.send_frame(&DataFrame::Heartbeat, positions()).await?;
                }
            }
            let mut parts = Vec::with_capacity(batches.len());
            for (part, next) in batches {
                assert_sendable(shard, position, next);
                // Record this before sending: the slave may acknowledge it before this task resumes.
                shard.slaves.note_sent(name, next);
                parts.push(match &start.renumbering {
                    Some(renumbering) => renumbering.apply(&part),
                    None => part,
                });
                position = next;
            }
            if !parts.is_empty() {
                let now = positions();
                sender.send_batches(&parts, now).await?;
                announced = now.acknowledged;
            }
            if position < shard.engine.committed_position() {
                continue;
            }
            if shard.engine.is_stopping() {
                return Ok(());
            }
            if let Some(number) = offsets.next_ack() {
                sender.send_frame(&DataFrame::OffsetsAck(number), positions()).await?;
                continue;
            }
            let wakeup = race(shard.engine.grown_beyond(position), offsets.changed.notified());
            let interval = if announced < position {
                ACKNOWLEDGED_INTERVAL
            } else {
                replica.settings().ha_heartbeat_interval()
            };
            if runtime::timeout(interval, wakeup).await.is_err() {
                let now = positions();
                sender.send_frame(&DataFrame::Heartbeat, now).await?;
                announced = now.acknowledged;
            }
        }
    };
    let receive = async {
        loop {
            let report = runtime::timeout(replica.settings().ha_idle_timeout(), receiver.read_report()).await;
            let report = report.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
            match report {
                SlaveReport::Progress(progress) => {
                    let noted = shard.slaves.note_progress(name, progress);
                    noted.map_err(|impossible| io::Error::new(io::ErrorKind::InvalidData, impossible))?;
                    shard.on_slave_progress();
                }
                SlaveReport::Offsets { number, payload } => {
                    slave_offsets::merge_offsets(shard, &payload)
                        .await
                        .map_err(io::Error::other)?;
                    offsets.record(number);
                }
            }
        }
    };
    match race(send, receive).await {
        Either::First(ended) | Either::Second(ended) => ended,
    }
}
