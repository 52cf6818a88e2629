//! A slave's side: one task a shard, which connects, takes batches, and begins again when the connection breaks.

use crate::agree::{Comparison, NotTruncated};
use crate::gaps::{self, Unconfirmed};
use crate::leader::{ALIVE_INTERVAL, SILENCE_MAX};
use crate::reassembly::Reassembly;
use crate::replica::Replica;
use crate::wire::{Hello, Part, Purpose, Receiver, Sender, Verdict, Word};
use crate::{connection, queue_floors};
use bytes::Bytes;
use engine::{AppendError, CopyError, LogPosition, MetaRecord, Renumbering, StoreIdentity};
use metadata::meta::{Meta, OffsetChanges};
use runtime::Instant;
use runtime::sync::{Either, Notify, race};
use shard::context::PerCore;
use shard::copying::ACKNOWLEDGED_WAIT;
use shard::core_shard::CoreShard;
use shard::followers::Progress;
use shard::map::CONTROL_CORE;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Pause before the next try.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause while the disk has no room for what came.
const BUSY_PAUSE: Duration = Duration::from_millis(1);
/// Consumer offsets that change within this time are told together.
const OFFSETS_GATHER: Duration = Duration::from_millis(50);

/// Copies a shard of the master's, as long as this broker is a slave.
pub async fn follow(replica: Rc<Replica>, shard: Rc<CoreShard>, store_id: u64) {
    shard.copying.enter();
    let mut said = String::new();
    while !shard.engine.is_stopping() && replica.copies() {
        let moved = replica.master_moved.notified();
        let ended = match replica.master_ha_address() {
            _ if replica.is_fenced() => Err(io::Error::other("another broker has this broker's identity")),
            None if replica.settings().enlisted.is_some() => Err(io::Error::other(
                "the controllers name no master of this brokerName yet",
            )),
            None => Err(io::Error::other(
                "no name server knows a master of this brokerName, and haMasterAddress is not set",
            )),
            Some(address) => match race(copy(&replica, &shard, store_id, &address), moved).await {
                Either::First(ended) => ended,
                Either::Second(()) => {
                    shard.copying.connected.set(false);
                    continue;
                }
            },
        };
        if let Err(error) = ended {
            let text = error.to_string();
            // Told once, not every second.
            if text != said {
                tracing::warn!(
                    shard = shard.id.get(),
                    error = text,
                    "not copying the master; trying again"
                );
                said = text;
            }
        } else {
            said.clear();
        }
        let _whichever = runtime::timeout(PAUSE, replica.master_moved.notified()).await;
    }
    shard.copying.leave();
}

async fn copy(replica: &Rc<Replica>, shard: &Rc<CoreShard>, store_id: u64, address: &str) -> io::Result<()> {
    let mut line = connection::connect(address, replica.settings().credentials.as_ref()).await?;
    let end = shard.engine.log_end();
    let broker_id = u32::try_from(replica.settings().broker_id()).unwrap_or(u32::MAX);
    let metadata_wanted = shard.engine.metadata_wanted().await;
    let hello = Hello {
        store_format: StoreIdentity::FORMAT,
        purpose: if metadata_wanted {
            Purpose::CopyWithMetadata
        } else {
            Purpose::Copy
        },
        shard: shard.id.get(),
        store_id,
        end,
        broker_id,
        ha_port: replica.settings().config.ha_listen_port,
        learner: replica.settings().is_learner(),
        takes_unverified: shard.copying.rejected_at.get() != Some(end.position),
    };
    let answer = connection::greet(&mut line, &hello).await?;
    match answer.verdict {
        Verdict::Welcome => {}
        Verdict::Refused | Verdict::Prove => {
            return Err(io::Error::other(format!(
                "the master at {address} refuses: {}",
                answer.remark
            )));
        }
        Verdict::Diverged => {
            drop(line);
            let settings = replica.settings();
            let group = replica.call(CONTROL_CORE, |replica| async move { replica.group.borrow().clone() });
            let group = group.await.flatten();
            let comparison = Comparison {
                master: address,
                store_id,
                settings: &settings,
                group: group.as_ref(),
                acknowledged: shard.acknowledged_position(),
            };
            let compared = comparison.where_to_cut(&shard.engine).await;
            if let Err(refusal @ NotTruncated::Conflict(_)) = &compared
                && !shard.copying.conflicts.replace(true)
            {
                runtime::mark!("truncation refused");
                tracing::error!(shard = shard.id.get(), "{refusal}");
            }
            if let Some(at) = compared.map_err(io::Error::other)? {
                shard.copying.conflicts.set(false);
                let conflicts = |replica: Rc<Replica>| async move {
                    replica.own_shards().any(|shard| shard.copying.conflicts.get())
                };
                if replica.call_all(conflicts).await.contains(&true) {
                    return Err(io::Error::other(
                        "not truncating this shard while another refuses to be truncated",
                    ));
                }
                tracing::warn!(
                    shard = shard.id.get(),
                    remark = answer.remark,
                    position = at.position,
                    "the end of this slave's log is to be cut: the broker starts again for that"
                );
                replica.stop.restart();
            }
            return Ok(());
        }
    }
    if answer.begin != end {
        shard.engine.want_metadata().await.map_err(io::Error::other)?;
        shard.engine.begin_at(answer.begin).map_err(io::Error::other)?;
    }
    shard.copying.conflicts.set(false);
    shard.show_all();
    let metadata_comes = metadata_wanted || answer.begin != end;
    tracing::info!(
        shard = shard.id.get(),
        master = address,
        position = answer.begin.position,
        "copying the master"
    );
    let (mut receiver, sender) = line.split();
    shard.copying.connected.set(true);
    let offsets = OffsetsSent::default();
    let begin = Begin::default();
    if metadata_comes {
        begin.unconfirmed.replace(Unconfirmed::of(shard));
    }
    let answers = async {
        if metadata_comes {
            // Who says how far it is may be master next, and must know the topics then, after a kill too.
            begin.is_over().await;
            shard.engine.metadata_came().await.map_err(io::Error::other)?;
        }
        begin.saved.notify_one();
        tell(shard, sender, &offsets).await
    };
    let ended = race(
        take_all(shard, &mut receiver, answer.store, (&offsets, &begin)),
        answers,
    )
    .await;
    shard.copying.connected.set(false);
    match ended {
        Either::First(gap_end) => skip_gap(shard, gap_end?).await,
        Either::Second(ended) => ended,
    }
}

/// Skips a range that is corrupt at the master. Only the next connection reports the new position, after it has brought the
/// [`gaps`] effects, so this slave cannot be elected without them.
async fn skip_gap(shard: &Rc<CoreShard>, to: LogPosition) -> io::Result<()> {
    tracing::error!(
        shard = shard.id.get(),
        from = shard.engine.log_end().position,
        to = to.position,
        "the master has lost a part of its log, which is not copied"
    );
    shard.engine.want_metadata().await.map_err(io::Error::other)?;
    // A change of master must not interrupt this halfway.
    let skipping = Rc::clone(shard);
    shard.copying.enter();
    let skipped = runtime::spawn(async move {
        let skipped = skipping.engine.skip_to(to).await;
        skipping.copying.leave();
        skipped
    });
    skipped.await.transpose().map(drop).map_err(io::Error::other)
}

/// What a master says first: that it is alive, then all metadata if that is wanted.
#[derive(Debug, Default)]
struct Begin {
    /// Parts that were no metadata: the second one comes after all of it.
    others: Cell<u8>,
    over: Notify,
    /// Notified once, when the metadata is durable.
    saved: Notify,
    unconfirmed: RefCell<Unconfirmed>,
}

impl Begin {
    fn note(&self, shard: &CoreShard, part: &Part) {
        if !matches!(part, Part::Metadata { .. }) && self.others.get() < 2 {
            self.others.set(self.others.get() + 1);
            if self.others.get() == 2 {
                self.unconfirmed.borrow_mut().delete(shard);
            }
            self.over.notify_one();
        }
    }

    async fn is_over(&self) {
        while self.others.get() < 2 {
            self.over.notified().await;
        }
    }
}

/// Returns the end of a gap that the slave must skip.
async fn take_all(
    shard: &Rc<CoreShard>,
    receiver: &mut Receiver<'_>,
    master: StoreIdentity,
    (offsets, begin): (&OffsetsSent, &Begin),
) -> io::Result<LogPosition> {
    let mut reassembly = Reassembly::default();
    loop {
        let part = runtime::timeout(SILENCE_MAX, receiver.part()).await;
        let (part, marks) = part.map_err(|_silent| io::Error::from(io::ErrorKind::TimedOut))??;
        let copying = &shard.copying;
        copying.master_end.set(marks.committed);
        copying.last_read_ms.set(runtime::wall_clock_ms());
        begin.note(shard, &part);
        let is_metadata = matches!(part, Part::Metadata { .. });
        let note_acknowledged = || {
            let end = shard.engine.log_end().position;
            copying
                .acknowledged
                .update(|known| known.max(marks.acknowledged.min(end)));
            end
        };
        let before = note_acknowledged();
        if !matches!(part, Part::Unverified { .. }) {
            reassembly.finish(before).map_err(|error| reject(shard, error))?;
        }
        match part {
            Part::Alive => copying
                .is_unreported
                .set(marks.acknowledged == 0 && marks.committed > 0),
            Part::Hole(to) => {
                // Saving the metadata clears the request for it, which the gap is about to set again.
                begin.saved.notified().await;
                return Ok(to);
            }
            Part::OffsetsTaken(number) => offsets.taken(shard, number),
            Part::Batches(batches) => take_or_reconnect(shard, master, batches).await?,
            Part::Unverified { position, bytes } => {
                let batches = reassembly
                    .add(before, position, bytes)
                    .map_err(|error| reject(shard, error))?;
                take_or_reconnect(shard, master, batches).await?;
            }
            Part::Metadata { kind, payload } if kind == queue_floors::KIND => {
                shard.engine.raise_queue_floors(&payload).map_err(io::Error::other)?;
            }
            Part::Metadata { kind, payload } if kind == gaps::KIND => {
                shard.engine.apply_gap_effect(&payload).map_err(io::Error::other)?;
            }
            Part::Metadata { kind, payload } => {
                let record = MetaRecord {
                    kind,
                    payload: payload.to_vec(),
                };
                begin.unconfirmed.borrow_mut().confirm(&record);
                shard.apply_replicated(&record);
            }
        }
        if note_acknowledged() >= marks.committed && !is_metadata {
            copying.caught_up.set(true);
        }
    }
}

/// Ends the connection because of invalid bytes. On the next one the master verifies what it sends.
fn reject(shard: &CoreShard, cause: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    runtime::mark!("replicated bytes rejected");
    shard.copying.rejected_at.set(Some(shard.engine.log_end().position));
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

/// As [`take`]. Retention frees a full disk only once the end of the log is acknowledged, which a new connection will report.
async fn take_or_reconnect(shard: &CoreShard, master: StoreIdentity, batches: Bytes) -> io::Result<()> {
    let (copying, end) = (&shard.copying, shard.engine.log_end().position);
    copying.speed.borrow_mut().add(batches.len() as u64, Instant::now());
    let mut taken = std::pin::pin!(take(shard, master, batches));
    loop {
        match runtime::timeout(ACKNOWLEDGED_WAIT, &mut taken).await {
            Ok(Err(CopyError::Refused(error))) => return Err(io::Error::other(error)),
            Ok(taken) => return taken.map_err(|error| reject(shard, error)),
            Err(_late) if copying.acknowledged.get() < end && !copying.is_unreported.get() => {
                return Err(io::Error::other("the disk accepts no more data"));
            }
            Err(_late) => {}
        }
    }
}

/// Gives batches of another store to the shard, as soon as it has room.
pub(crate) async fn take(shard: &CoreShard, from: StoreIdentity, mut batches: Bytes) -> Result<(), CopyError> {
    if let Some(renumbering) = Renumbering::between(from, shard.engine.store().format) {
        batches = renumbering.apply(&batches);
    }
    loop {
        match shard.engine.append_copied(&mut batches) {
            Err(CopyError::Refused(AppendError::Busy { .. } | AppendError::DiskFull { .. })) => {
                runtime::sleep(BUSY_PAUSE).await;
            }
            taken => return taken,
        }
    }
}

/// Says how far the shard is, as often as that changes, and that it is alive; and where consumers are that have come here, until the
/// master has that in its log.
async fn tell(shard: &CoreShard, sender: Sender<'_>, offsets: &OffsetsSent) -> io::Result<()> {
    let mut told: Option<(Progress, Instant)> = None;
    let mut offsets_next = Instant::now();
    loop {
        let progress = Progress {
            committed: shard.engine.committed_position(),
            synced: shard.engine.synced_position(),
        };
        if told.is_none_or(|(told, at)| told != progress || at.elapsed() >= ALIVE_INTERVAL) {
            sender.word(&Word::Progress(progress)).await?;
            shard.copying.last_write_ms.set(runtime::wall_clock_ms());
            told = Some((progress, Instant::now()));
        }
        if shard.engine.is_stopping() {
            return Ok(());
        }
        let may_tell_offsets = offsets.all_taken() && Instant::now() >= offsets_next;
        if may_tell_offsets {
            offsets_next = Instant::now() + OFFSETS_GATHER;
            for word in offsets.next(shard) {
                sender.word(&word).await?;
            }
        }
        let more = shard.engine.grown_beyond(progress.committed);
        let limit = if shard.consumer_offsets.borrow().has_pending() && offsets.all_taken() {
            OFFSETS_GATHER
        } else {
            ALIVE_INTERVAL
        };
        let news = race(
            more,
            race(shard.offsets_changed.notified(), offsets.taken_news.notified()),
        );
        // Either way there may be something to say then.
        let _news = runtime::timeout(limit, news).await;
    }
}

/// Consumer offsets on their way to the master.
#[derive(Debug, Default)]
struct OffsetsSent {
    number: Cell<u64>,
    waiting: RefCell<VecDeque<(u64, OffsetChanges)>>,
    taken_news: Notify,
}

impl OffsetsSent {
    fn all_taken(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    /// What is to be told.
    fn next(&self, shard: &CoreShard) -> Vec<Word> {
        let changes = shard.consumer_offsets.borrow().pending_changes();
        let mut words = Vec::with_capacity(changes.len());
        for change in changes {
            let number = self.number.get() + 1;
            self.number.set(number);
            let record = Meta::ConsumerOffsets(change.clone()).to_record();
            words.push(Word::Offsets {
                number,
                payload: record.payload.into(),
            });
            self.waiting.borrow_mut().push_back((number, change));
        }
        words
    }

    /// The master has those up to this number.
    fn taken(&self, shard: &CoreShard, number: u64) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some((_number, change)) = waiting.pop_front_if(|(sent, _change)| *sent <= number) {
            shard.consumer_offsets.borrow_mut().confirm(&change);
        }
        self.taken_news.notify_one();
    }
}
