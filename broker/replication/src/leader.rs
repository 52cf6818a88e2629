//! A master's side: slaves are let in on any core, and served on the core of the shard that they copy. A slave serves its log in the same
//! way, to a master that comes back without the end of its own (`reclaim`).

use crate::replica::Replica;
use crate::wire::{Answer, Hello, Line, Marks, Part, Purpose, Verdict, Word};
use crate::{gaps, queue_floors, slave_offsets};
use bytes::Bytes;
use engine::{LATER_META_KINDS, LogPosition, MetaRecord, ReadError, Renumbering, StoreIdentity};
use protocol::model::ShardId;
use runtime::planted::{self, Bug};
use runtime::sync::{Notify, race};
use runtime::{Detached, TcpListener};
use shard::context::PerCore;
use shard::core_shard::CoreShard;
use shard::followers::Follower;
use shard::map::CONTROL_CORE;
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// How long a new connection may take to say what it wants.
const HELLO_LIMIT: Duration = Duration::from_secs(5);
/// Bytes of the log that are sent at once, about.
const PART_BYTES: usize = 256 << 10;
/// How often a line without messages is said to be alive. RocketMQ's haSendHeartbeatInterval.
pub(crate) const ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A line on which nothing has come for so long is dead. RocketMQ's haHousekeepingInterval.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How soon an idle connection repeats the acknowledged position while that trails what was sent.
const ACKNOWLEDGED_INTERVAL: Duration = Duration::from_millis(200);
/// How long a slave is kept waiting by a broker whose election has not reached it yet.
const ELECTION_LIMIT: Duration = Duration::from_secs(1);
/// Pause after an accept that failed, as for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Lets slaves in, for ever.
pub async fn serve(replica: Rc<Replica>, listener: TcpListener, store: StoreIdentity) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let (replica, line) = (Rc::clone(&replica), Line::new(stream));
                runtime::spawn(async move {
                    if let Err(error) = let_in(&replica, line, peer, store).await {
                        tracing::warn!(%peer, %error, "a connection to the HA port was closed");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "no connection is taken on the HA port");
                runtime::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn let_in(replica: &Rc<Replica>, mut line: Line, peer: SocketAddr, store: StoreIdentity) -> io::Result<()> {
    let hello = runtime::timeout(HELLO_LIMIT, line.hear_hello()).await;
    let hello = hello.map_err(|_late| io::Error::from(io::ErrorKind::TimedOut))??;
    let known = runtime::timeout(HELLO_LIMIT, is_member(replica, &mut line, store, peer)).await;
    let known = known.map_err(|_late| io::Error::from(io::ErrorKind::TimedOut))??;
    let refusal = if !known {
        tracing::warn!(target: "audit", %peer, "refused on the HA port: no broker of this cluster");
        let remark = "this cluster is closed, and the name or password of who asks is none of its operators; fix: set \
                      innerClientAuthenticationCredentials as there";
        Some((Verdict::Refused, remark.to_owned()))
    } else if hello.purpose == Purpose::Describe {
        Some((Verdict::Welcome, String::new()))
    } else if hello.store_id != store.store_id {
        let remark = format!(
            "this master's store is {:016x}, the slave's is {:016x}: they are different logs; fix: stop the broker whose log is to be \
             given up, move its store aside and start it again",
            store.store_id, hello.store_id
        );
        Some((Verdict::Refused, remark))
    } else if hello.shard >= store.shards {
        Some((
            Verdict::Refused,
            format!("there is no shard {} of {}", hello.shard, store.shards),
        ))
    } else {
        None
    };
    if let Some((verdict, remark)) = refusal {
        let answer = Answer {
            verdict,
            store,
            begin: LogPosition::default(),
            remark,
        };
        return line.answer(&answer).await;
    }
    let shard = ShardId::new(hello.shard).unwrap_or(ShardId::ZERO);
    let detached = line.detach()?;
    replica.run_on(replica.map.core_of(shard), move |home| {
        let home = Rc::clone(home);
        runtime::spawn(async move {
            match serve_shard(&home, detached, &hello, peer, store).await {
                Ok(()) => tracing::info!(shard = hello.shard, %peer, "a slave has left"),
                Err(error) => tracing::warn!(shard = hello.shard, %peer, %error, "the connection to a slave has ended"),
            }
        });
    });
    Ok(())
}

/// Whether a slave may replicate the log: it needs the servers' secret, a super user's, or an address on the global allow list.
async fn is_member(replica: &Replica, line: &mut Line, store: StoreIdentity, peer: SocketAddr) -> io::Result<bool> {
    let guard = &replica.settings().guard;
    if guard.is_open() || replica.tables.borrow().rights.trusts(peer.ip()) {
        return Ok(true);
    }
    let question = runtime::rng::secure_token()?;
    let (name, proof) = line.ask_who(store, &question).await?;
    Ok(guard.is_member(&replica.tables.borrow().rights, &name, &proof, question.as_bytes()))
}

async fn serve_shard(
    replica: &Rc<Replica>,
    detached: Detached,
    hello: &Hello,
    peer: SocketAddr,
    store: StoreIdentity,
) -> io::Result<()> {
    let mut line = Line::new(detached.attach()?);
    let shard = ShardId::new(hello.shard).and_then(|id| replica.shard(id)).cloned();
    let shard = shard.ok_or_else(|| io::Error::other("its shard is not on this core"))?;
    let begun = async {
        check_elected(replica, hello).await?;
        let begin = begin(&shard, hello).await?;
        if hello.purpose != Purpose::Compare {
            note_slave(replica, hello, peer).await?;
        }
        Ok(begin)
    };
    let (verdict, begin, remark) = match begun.await {
        Ok(begin) => (Verdict::Welcome, begin, String::new()),
        Err((verdict, remark)) => (verdict, LogPosition::default(), remark),
    };
    let answer = Answer {
        verdict,
        store,
        begin,
        remark,
    };
    line.answer(&answer).await?;
    if hello.purpose == Purpose::Compare {
        return Ok(());
    }
    if verdict != Verdict::Welcome {
        tracing::warn!(shard = hello.shard, broker_id = hello.broker_id, %peer, remark = answer.remark, "a slave is refused");
        return Ok(());
    }
    tracing::info!(shard = hello.shard, broker_id = hello.broker_id, %peer, position = begin.position, "a slave copies this shard");
    // What older segments said of topics, groups and offsets is in no batch that follows.
    let mut metadata = if begin == hello.end && hello.purpose == Purpose::Copy {
        Vec::new()
    } else {
        let mut snapshot = committed_snapshot(&shard).await?;
        snapshot.extend(gaps::records(&shard.engine, begin.position).await?);
        snapshot
    };
    metadata.extend(queue_floors::records(&shard.engine).await);
    let mut renumbering = None;
    if hello.store_format < StoreIdentity::FORMAT {
        // Release 6702b96: it can do without these, and has no numbers but its own.
        metadata.retain(|record| record.kind < LATER_META_KINDS);
        renumbering = Renumbering::between(store, hello.store_format);
    }
    let name = shard
        .followers
        .add(Follower::new(hello.broker_id, peer, begin.position).with_learner(hello.learner));
    tell_of_slaves(replica);
    let start = Start {
        position: begin.position,
        metadata,
        // Renumbering computes new checksums, so it must only get verified bytes.
        takes_unverified: hello.takes_unverified && hello.store_format >= StoreIdentity::FORMAT,
        renumbering,
    };
    let ended = stream(&shard, &mut line, start, name).await;
    shard.followers.remove(name);
    tell_of_slaves(replica);
    ended
}

/// With controllers, only an elected master's log is authoritative: a slave would truncate its own to match any other.
async fn check_elected(replica: &Replica, hello: &Hello) -> Result<(), (Verdict, String)> {
    let deadline = runtime::Instant::now() + ELECTION_LIMIT;
    while replica.settings().enlisted.is_some() && replica.is_slave() {
        if hello.purpose == Purpose::Compare || runtime::Instant::now() >= deadline {
            return Err((Verdict::Refused, "this broker has not been elected master".to_owned()));
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Who is in sync may have changed.
fn tell_of_slaves(replica: &Replica) {
    if replica.in_sync().is_some() {
        replica.run_on(CONTROL_CORE, |replica| replica.slaves_changed.notify_one());
    }
}

/// Keeps where the slave serves its log, before anything is answered because the slave has it.
async fn note_slave(replica: &Rc<Replica>, hello: &Hello, peer: SocketAddr) -> Result<(), (Verdict, String)> {
    let (broker_id, address) = (hello.broker_id, SocketAddr::new(peer.ip(), hello.ha_port));
    if hello.ha_port == 0 || replica.settings().enlisted.is_some() {
        return Ok(());
    }
    let noted = replica.call(CONTROL_CORE, move |replica| async move {
        replica.known_slaves.note(broker_id, address).await
    });
    match noted.await {
        // A master whose disk is full acknowledges nothing new, and its slave must still get what it has.
        Some(Err(error)) if error.kind() == io::ErrorKind::StorageFull => {
            tracing::warn!(broker_id, %address, %error, "failed to record the slave; it is not consulted after a power cut");
            Ok(())
        }
        Some(Err(error)) => Err((
            Verdict::Refused,
            format!("failed to record the slave's address: {error}"),
        )),
        Some(Ok(())) | None => Ok(()),
    }
}

/// From where batches follow, for a slave whose log ends there; or why it cannot follow.
async fn begin(shard: &CoreShard, hello: &Hello) -> Result<LogPosition, (Verdict, String)> {
    let end = hello.end;
    let refused = |remark: String| (Verdict::Refused, remark);
    let (min, confirmed) = shard.engine.log_bounds();
    let chain = |position| shard.engine.chain_at(position);
    let unreadable = |error: engine::ReadError| refused(format!("this master cannot read its log there: {error}"));
    let is_new = end == LogPosition::default();
    if (is_new || end.position == min) && hello.purpose != Purpose::Compare {
        let known = if min == 0 {
            Some(0)
        } else {
            chain(min).await.map_err(unreadable)?
        };
        match known {
            // A new slave begins where the log does.
            Some(chain) if is_new => return Ok(LogPosition { position: min, chain }),
            Some(_chain) => {}
            // The slave skips the corrupt first batch, and gets the checksum with the end of the gap.
            None if shard.engine.behind_damage(min).await.is_some() => return Ok(LogPosition { position: min, ..end }),
            None => return Err(refused(format!("this master's log cannot be read at its begin, {min}"))),
        }
    }
    if end.position < min {
        return Err(refused(format!(
            "this slave's log ends at {}, and the master's begins at {min} by now: what is between is deleted; fix: stop the slave, move its \
             store away and start it again, so that it copies what there is",
            end.position
        )));
    }
    let diverged = |remark| {
        if planted::is(Bug::NeverToldApart) {
            return refused(remark);
        }
        (Verdict::Diverged, remark)
    };
    if end.position > confirmed {
        return Err(diverged(format!(
            "this slave's log reaches {}, and the master's only {confirmed}: the slave has what the master has lost",
            end.position
        )));
    }
    match chain(end.position).await.map_err(unreadable)? {
        Some(chain) if chain == end.chain => Ok(end),
        _ => Err(diverged(format!(
            "this slave's log and the master's differ before position {}: they have gone separate ways",
            end.position
        ))),
    }
}

/// Consumer offsets of a slave that are in this log now, and which of them it has been told of.
#[derive(Debug, Default)]
struct OffsetsTaken {
    taken: Cell<u64>,
    told: Cell<u64>,
    news: Notify,
}

impl OffsetsTaken {
    fn take(&self, number: u64) {
        self.taken.set(number);
        self.news.notify_one();
    }

    fn untold(&self) -> Option<u64> {
        let taken = self.taken.get();
        (self.told.replace(taken) != taken).then_some(taken)
    }
}

/// How a slave begins.
struct Start {
    /// Of the first batch that it gets.
    position: u64,
    /// What it is told before that.
    metadata: Vec<MetaRecord>,
    /// Its store has another format, and it does not know this one's.
    renumbering: Option<Renumbering>,
    /// It verifies the log itself, so catching up need not read it.
    takes_unverified: bool,
}

/// The shard's metadata, once the log has everything that it reflects. Otherwise this slave would keep state that the master and
/// the other slaves lose if the master fails now.
async fn committed_snapshot(shard: &CoreShard) -> io::Result<Vec<MetaRecord>> {
    shard.log_consumer_offsets();
    let snapshot = shard.snapshot();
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

async fn stream(shard: &CoreShard, line: &mut Line, start: Start, name: u64) -> io::Result<()> {
    let (mut receiver, sender) = line.split();
    let offsets = OffsetsTaken::default();
    let marks = || Marks {
        acknowledged: shard.acknowledged_position(),
        committed: shard.engine.committed_position(),
    };
    let send = async {
        // Says at once how far this log is.
        sender.part(&Part::Alive, marks()).await?;
        for record in start.metadata {
            let part = Part::Metadata {
                kind: record.kind,
                payload: Bytes::from(record.payload),
            };
            sender
                .part(
                    &part,
                    Marks {
                        committed: start.position,
                        acknowledged: 0,
                    },
                )
                .await?;
        }
        // The slave knows by it that this was all, and keeps it, before it says how far it is.
        sender.part(&Part::Alive, marks()).await?;
        let (mut position, mut announced) = (start.position, 0);
        let splices = start.takes_unverified && sender.can_splice();
        loop {
            if splices && let Some(span) = shard.engine.span_from(position).await {
                runtime::mark!("log sent unverified");
                shard.followers.note_sent(name, span.end);
                sender.span(&span, position, marks).await?;
                position = span.end;
                continue;
            }
            let batches = match shard.engine.batches_from(position, PART_BYTES).await {
                Ok(batches) => batches,
                Err(error @ ReadError::Damaged { .. }) => {
                    let behind = shard.engine.behind_damage(position).await;
                    let behind = behind.ok_or_else(|| io::Error::other(error.to_string()))?;
                    tracing::error!(
                        shard = shard.id.get(),
                        from = position,
                        to = behind.position,
                        "a slave does not get what is damaged here"
                    );
                    shard.followers.note_sent(name, behind.position);
                    sender.part(&Part::Hole(behind), marks()).await?;
                    position = behind.position;
                    continue;
                }
                Err(error) => return Err(io::Error::other(error)),
            };
            let now = marks();
            for (part, next) in batches {
                // Said before it goes: a slave may tell that it has it before this task goes on.
                shard.followers.note_sent(name, next);
                let part = match &start.renumbering {
                    Some(renumbering) => renumbering.apply(&part),
                    None => part,
                };
                sender.part(&Part::Batches(part), now).await?;
                announced = now.acknowledged;
                position = next;
            }
            if position < shard.engine.committed_position() {
                continue;
            }
            if shard.engine.is_stopping() {
                return Ok(());
            }
            if let Some(number) = offsets.untold() {
                sender.part(&Part::OffsetsTaken(number), marks()).await?;
                continue;
            }
            let news = race(shard.engine.grown_beyond(position), offsets.news.notified());
            let interval = if announced < position {
                ACKNOWLEDGED_INTERVAL
            } else {
                ALIVE_INTERVAL
            };
            if runtime::timeout(interval, news).await.is_err() {
                let now = marks();
                sender.part(&Part::Alive, now).await?;
                announced = now.acknowledged;
            }
        }
    };
    let hear = async {
        loop {
            let word = runtime::timeout(SILENCE_MAX, receiver.word()).await;
            let word = word.map_err(|_silent| io::Error::from(io::ErrorKind::TimedOut))??;
            match word {
                Word::Progress(progress) => {
                    let noted = shard.followers.note_progress(name, progress);
                    noted.map_err(|impossible| io::Error::new(io::ErrorKind::InvalidData, impossible))?;
                    shard.on_slave_progress();
                }
                Word::Offsets { number, payload } => {
                    slave_offsets::merge_offsets(shard, &payload)
                        .await
                        .map_err(io::Error::other)?;
                    offsets.take(number);
                }
            }
        }
    };
    match race(send, hear).await {
        runtime::sync::Either::First(ended) | runtime::sync::Either::Second(ended) => ended,
    }
}
