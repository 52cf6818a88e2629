//! Low watermarks: keeps retention from deleting records that delivery still needs.
//!
//! Each [`Holder`] provides two functions. `low_watermark` finds its oldest live record from replicated state alone, so it gives the
//! same result on a master and its slaves. `carry` copies live records to the end of the log, and runs on the master only. When the
//! engine wants to delete past a watermark, the holder's task:
//!
//! 1. carries the records in the way;
//! 2. computes the new watermark;
//! 3. waits until the log that justifies it is synced here and acknowledged, so that no truncation can undo the carry;
//! 4. publishes it.

use crate::consuming::carried_pops;
use crate::requests::error::Error;
use crate::serving::core::{CONTROL_CORE, Core};
use crate::serving::shard::CoreShard;
use crate::storing::retry::Retry;
use crate::storing::{compaction, delayed_messages, not_appended, timers, transactions};
use protocol::model::ShardId;
use runtime::sync::{Either, Notify, race};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Delay between [`Watermarks::invalidate`] and the recomputation, which bounds its cost under load.
const RECOMPUTE_DELAY: Duration = Duration::from_secs(2);

/// A feature whose records must outlive their segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// Pending timer messages.
    Timers,
    /// Pending delay-level messages, including consumer retries.
    DelayLevels,
    /// Half messages of open transactions.
    Transactions,
    /// Popped messages that are not acknowledged.
    Pops,
    /// The newest value of each key in compacted topics.
    Compaction,
}

impl Holder {
    /// Every holder.
    pub const ALL: [Holder; 5] = [
        Holder::Timers,
        Holder::DelayLevels,
        Holder::Transactions,
        Holder::Pops,
        Holder::Compaction,
    ];

    /// The name that the engine and the logs use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Holder::Timers => "timer messages",
            Holder::DelayLevels => "delayed messages",
            Holder::Transactions => "half messages",
            Holder::Pops => "in-flight messages",
            Holder::Compaction => "compacted values",
        }
    }

    async fn low_watermark(self, core: &Core, shard: &CoreShard) -> Result<Option<u64>, Error> {
        match self {
            Holder::Timers => timers::low_watermark(core, shard).await,
            Holder::DelayLevels => delayed_messages::low_watermark(core, shard).await,
            Holder::Transactions => transactions::low_watermark(core, shard).await,
            Holder::Pops => carried_pops::low_watermark(core, shard).await,
            Holder::Compaction => compaction::low_watermark(core, shard).await,
        }
    }

    /// Waits until the holder itself wants to carry the records below a position, ahead of retention.
    async fn early_request(self, core: &Core, shard: &CoreShard) -> u64 {
        match self {
            Holder::Compaction => compaction::aging_values(core, shard).await,
            _ => std::future::pending().await,
        }
    }

    async fn carry(self, core: &Core, shard: &CoreShard, below: u64) -> Result<(), Error> {
        match self {
            Holder::Timers => timers::carry(core, shard, below).await,
            Holder::DelayLevels => delayed_messages::carry(core, shard, below).await,
            Holder::Transactions => transactions::carry(core, shard, below).await,
            Holder::Pops => carried_pops::carry(core, shard, below).await,
            Holder::Compaction => compaction::carry(core, shard, below).await,
        }
    }
}

/// The watermarks of one shard.
#[derive(Debug, Default)]
pub struct Watermarks {
    holders: [Watermark; Holder::ALL.len()],
    /// The shard's delivery tasks run: the broker is master.
    carries: Cell<bool>,
}

#[derive(Debug, Default)]
struct Watermark {
    published: Cell<u64>,
    /// The running computation may not publish more than this.
    ceiling: Cell<u64>,
    invalidated: Notify,
}

impl Watermarks {
    fn of(&self, holder: Holder) -> &Watermark {
        &self.holders[holder as usize]
    }

    /// Lets the holders carry records from now on.
    pub fn enable_carrying(&self) {
        self.carries.set(true);
    }

    /// Schedules a recomputation: an old record at an unknown position has become live.
    pub fn invalidate(&self, holder: Holder) {
        self.of(holder).invalidated.notify_one();
    }
}

impl CoreShard {
    /// An old record has become live, so retention must keep the log from its position on.
    pub fn lower_watermark(&self, holder: Holder, position: u64) {
        let watermark = self.watermarks.of(holder);
        watermark.ceiling.set(watermark.ceiling.get().min(position));
        if position < watermark.published.get() {
            self.publish_watermark(holder, position);
        }
    }

    fn publish_watermark(&self, holder: Holder, position: u64) {
        self.watermarks.of(holder).published.set(position);
        self.engine.publish_low_watermark(holder.name(), position);
    }
}

/// Starts the holders' tasks for this core's shards, in any role.
pub fn start(core: &Rc<Core>) {
    for shard in core.own_shards() {
        for holder in Holder::ALL {
            runtime::spawn(run(Rc::clone(core), Rc::clone(shard), holder));
        }
    }
}

async fn run(core: Rc<Core>, shard: Rc<CoreShard>, holder: Holder) {
    let mut retry = Retry::new(&shard, format!("retention of {}", holder.name()));
    let mut request = None;
    while !shard.engine.is_stopping() {
        let carried = match request.filter(|_below| shard.watermarks.carries.get()) {
            Some(below) => holder.carry(&core, &shard, below).await,
            None => Ok(()),
        };
        // A partial carry may free the space that the rest needs.
        let advanced = advance(&core, &shard, holder, request).await;
        if let Err(error) = carried.and(advanced) {
            retry.back_off(&error).await;
            continue;
        }
        retry.reset();
        let invalidated = async {
            shard.watermarks.of(holder).invalidated.notified().await;
            runtime::sleep(RECOMPUTE_DELAY).await;
        };
        let requested = race(
            shard.engine.carry_request(holder.name()),
            holder.early_request(&core, &shard),
        );
        request = match race(requested, invalidated).await {
            Either::First(Either::First(below) | Either::Second(below)) => Some(below),
            Either::Second(()) => None,
        };
    }
}

async fn advance(core: &Core, shard: &CoreShard, holder: Holder, request: Option<u64>) -> Result<(), Error> {
    if !shard.watermarks.carries.get() && awaits_metadata(core, shard).await {
        // The engine repeats its request.
        return Ok(());
    }
    let watermark = shard.watermarks.of(holder);
    // Records committed during the computation lie at or after this position.
    watermark.ceiling.set(shard.engine.log_bounds().1);
    let mut needed = holder.low_watermark(core, shard).await?.unwrap_or(u64::MAX);
    if holder == Holder::Compaction && !shard.watermarks.carries.get() {
        // A slave may have a topic's values before shard 0 tells it that the topic is compacted, so it releases only old data.
        needed = needed.min(request.unwrap_or(0).max(watermark.published.get()));
    }
    let position = || needed.min(watermark.ceiling.get());
    if position() > watermark.published.get() && !make_durable(core, shard).await? {
        // Replication reports late slaves itself, and the engine repeats its request.
        return Ok(());
    }
    if position() != watermark.published.get() {
        shard.publish_watermark(holder, position());
    }
    Ok(())
}

/// After a truncation, a slave does not know its topics and in-flight messages until the master has sent them again.
async fn awaits_metadata(core: &Core, shard: &CoreShard) -> bool {
    let tables_are_missing = core.ask(CONTROL_CORE, |core| async move {
        match core.shard(ShardId::ZERO) {
            Some(control) => control.engine.metadata_wanted().await,
            None => true,
        }
    });
    tables_are_missing.await.unwrap_or(true) || shard.engine.metadata_wanted().await
}

/// Syncs everything appended so far. Returns whether the replicas that may be elected have it too.
async fn make_durable(core: &Core, shard: &CoreShard) -> Result<bool, Error> {
    let is_master = shard.watermarks.carries.get();
    if is_master {
        let committed = shard.engine.committed(shard.last_delivery_batch()).await;
        committed.map_err(|error| not_appended(&error))?;
    }
    let end = shard.engine.committed_position();
    let synced = shard.engine.flush().await;
    synced.map_err(|error| Error::store("syncing the log", &error))?;
    Ok(match is_master {
        true => shard.on_slaves(core, end).await,
        false => !shard.engine.follows() || shard.copying.await_acknowledged(end).await,
    })
}
