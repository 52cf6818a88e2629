//! From the end of a group commit to the answers: who stored something is told when it is committed here and, in a SYNC_MASTER, with its slaves.

use crate::context::Context;
use crate::core_shard::{CoreShard, not_appended};
use crate::feature::Visible;
use crate::followers::Wanted;
use crate::replies::{Notice, Told, WaitingBatch, WaitingSends};
use crate::requests::Origin;
use crate::slave_waits::{SlaveWait, SlaveWaits};
use bytes::BytesMut;
use config::settings::SlaveRule;
use engine::{Appended, Arrival, BatchId, Commit, QueueSlot};
use metadata::error::Error;
use protocol::model::QueueId;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::planted::{self, Bug};
use runtime::sync::oneshot;
use stats::stages::Waits;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// What a shard has not answered yet.
#[derive(Debug, Default)]
pub struct Unanswered {
    /// Waits for its group commit.
    for_commit: RefCell<WaitingSends>,
    /// Is committed here and waits for slaves.
    for_slaves: SlaveWaits,
    /// Messages that readers do not see yet, with the end of their commits.
    hidden: RefCell<VecDeque<(u64, Arrival)>>,
    /// A task looks for what has waited for its group commit too long.
    commits_watched: Cell<bool>,
    /// Another one for what waits for slaves.
    slaves_watched: Cell<bool>,
}

/// A message that a task of the broker has appended.
#[derive(Debug)]
pub struct Receipt {
    /// Where.
    pub shard: Rc<CoreShard>,
    /// With which group commit.
    pub batch: BatchId,
    /// What a send would be answered.
    pub outcome: oneshot::Receiver<Result<ResponseCode, String>>,
}

impl Receipt {
    /// Waits until it is known what a send would be answered.
    ///
    /// # Errors
    /// When it is not stored.
    pub async fn outcome(self) -> Result<ResponseCode, Error> {
        let outcome = self.outcome.await.map_err(|_gone| Error::stopping())?;
        outcome.map_err(Error::NotAvailable)
    }

    /// Waits until it is committed, however slow the disk is.
    ///
    /// # Errors
    /// When it is not stored.
    pub async fn committed(self) -> Result<(), Error> {
        let (shard, batch) = (Rc::clone(&self.shard), self.batch);
        self.outcome().await?;
        shard
            .engine
            .committed(batch)
            .await
            .map_err(|error| not_appended(&error))
    }
}

impl CoreShard {
    /// The engine's handle of a queue.
    ///
    /// # Errors
    /// When there can be no such queue.
    pub fn queue(&self, topic: &str, queue_id: QueueId) -> Result<QueueSlot, Error> {
        let queue = self.engine.queue(topic, queue_id.get());
        queue.map_err(|error| Error::store("opening the queue", &error))
    }

    /// Refuses a message that too few replicas would have: with controllers, or with enableSlaveActingMaster.
    pub(crate) fn check_slaves(&self, wait: bool) -> Result<(), Error> {
        let Some(rule) = self.context.settings().slave_rule.filter(|_rule| wait) else {
            return Ok(());
        };
        let too_few = match self.context.in_sync() {
            Some(others) => others.len() + 1 < rule.required,
            None => rule.refuses && rule.slaves(self.slaves_in_sync(&rule)).is_none(),
        };
        if too_few {
            return Err(Error::System("in-sync replicas not enough".to_owned()));
        }
        Ok(())
    }

    /// Has somebody told what has become of messages that were appended one behind the other, for one request.
    pub fn tell_when_stored(self: &Rc<Self>, stored: &[Appended], notice: Notice<'_>) {
        if let Told::Client(to) = &notice.told
            && to.oneway
        {
            return self.context.finish_unanswered(to);
        }
        let store_host = self.context.settings().store_host;
        self.unanswered.for_commit.borrow_mut().push(stored, store_host, notice);
        self.watch_commits();
    }

    /// A group commit has ended: its sends are answered and its messages can be read.
    pub fn on_commit(self: &Rc<Self>, commit: &Commit<'_>) {
        let slaves = match commit.result {
            Ok(()) => self.slaves_to_wait_for(),
            Err(_) => None,
        };
        let outcome = match commit.result {
            Ok(()) => Ok(ResponseCode::SUCCESS),
            Err(error) => Err(format!("the message was not stored: {error}")),
        };
        loop {
            let ended = self.unanswered.for_commit.borrow_mut().take_until(commit.batch.0);
            let Some(mut batch) = ended else { break };
            if let Some(slaves) = slaves {
                self.wait_for_slaves(batch, commit.end, slaves);
            } else {
                answer(
                    &self.context,
                    &mut batch,
                    outcome.as_ref().copied().map_err(String::as_str),
                );
                self.unanswered.for_commit.borrow_mut().recycle(batch);
            }
        }
        if self.engine.hidden_from().is_some() {
            let mut hidden = self.unanswered.hidden.borrow_mut();
            for arrival in commit.arrivals {
                self.engine.hide(arrival);
                hidden.push_back((commit.end, *arrival));
            }
            return;
        }
        self.on_visible(Visible::Messages(commit.arrivals));
    }

    /// With controllers readers see what the whole set in sync has: that cannot be lost with this master.
    fn show_acknowledged(&self) {
        let Some(others) = self.context.in_sync() else {
            return;
        };
        let hides = !others.is_empty() && !planted::is(Bug::ReadsUnacknowledged);
        let from = hides.then(|| {
            let committed = self.engine.committed_position();
            // What was seen once stays to be seen.
            let shown = self.engine.hidden_from().unwrap_or(committed);
            shown.max(self.followers.acknowledged_by(&others).min(committed))
        });
        self.show_up_to(from);
    }

    /// This log is a part of its master's: readers see all of it.
    pub fn show_all(&self) {
        self.show_up_to(None);
    }

    /// Lets readers see the log up to there, or all of it, and wakes those who wait for that.
    fn show_up_to(&self, from: Option<u64>) {
        for queue in self.engine.hide_from(from) {
            self.on_visible(Visible::Queue(queue));
        }
        let is_shown = |(end, _arrival): &mut (u64, Arrival)| from.is_none_or(|from| *end <= from);
        let mut arrivals = Vec::new();
        while let Some((_end, arrival)) = self.unanswered.hidden.borrow_mut().pop_front_if(is_shown) {
            self.engine.show(&arrival);
            arrivals.push(arrival);
        }
        self.on_visible(Visible::Messages(&arrivals));
    }

    /// A batch has been written and is not durable yet (sync flush): sends that do not want to wait are answered.
    pub fn on_written(&self, batch: BatchId) {
        let unwaiting = self.unanswered.for_commit.borrow_mut().take_unwaiting(batch.0);
        if let Some(mut batch) = unwaiting {
            answer(&self.context, &mut batch, Ok(ResponseCode::SUCCESS));
        }
    }

    /// The rule by which sends wait for slaves, and for whom now; `None` if for none.
    fn slaves_to_wait_for(&self) -> Option<(SlaveRule, Wanted)> {
        let rule = self.context.settings().slave_rule?;
        if let Some(others) = self.context.in_sync() {
            return (!others.is_empty() || rule.required > 1).then_some((rule, Wanted::InSync));
        }
        let slaves = rule
            .slaves(self.slaves_in_sync(&rule))
            .unwrap_or(rule.copies.saturating_sub(1));
        (slaves > 0).then_some((rule, Wanted::Slaves(slaves)))
    }

    /// Up to here enough slaves have the log. The minimum is checked now, since the SyncStateSet or the configuration may have
    /// changed while a send was waiting.
    fn acknowledged(&self, wanted: Wanted) -> u64 {
        let slaves_min = self
            .context
            .settings()
            .slave_rule
            .map_or(0, |rule| rule.required.saturating_sub(1));
        match wanted {
            Wanted::Slaves(count) => self.followers.acknowledged(count.max(slaves_min)),
            Wanted::InSync => match self.context.in_sync() {
                Some(others) if others.len() >= slaves_min => self.followers.acknowledged_by(&others),
                _ => 0,
            },
        }
    }

    /// The position below which this log is never truncated automatically. With controllers it is what the SyncStateSet has;
    /// without, what the master has synced or the slaves of a SYNC_MASTER have. A slave learns it from its master.
    #[must_use]
    pub fn acknowledged_position(&self) -> u64 {
        let committed = self.engine.committed_position();
        if !self.engine.follows() {
            let now = match self.context.in_sync() {
                Some(others) => self.followers.acknowledged_by(&others),
                None => {
                    let wanted = self.slaves_to_wait_for();
                    let replicated = wanted.map_or(0, |(_rule, wanted)| self.acknowledged(wanted));
                    replicated.max(self.engine.synced_position())
                }
            };
            self.copying.acknowledged.update(|known| known.max(now.min(committed)));
        }
        self.copying.acknowledged.get().min(committed)
    }

    /// Since when the oldest message waits for the disk.
    #[must_use]
    pub fn waits_for_disk_since(&self) -> Option<Instant> {
        self.unanswered.for_commit.borrow().oldest()
    }

    fn slaves_in_sync(&self, rule: &SlaveRule) -> usize {
        self.followers.in_sync(self.engine.committed_position(), rule.gap)
    }

    /// Without controllers a master goes on when its slaves are away.
    fn nobody_is_there(&self, wanted: Wanted) -> bool {
        matches!(wanted, Wanted::Slaves(slaves) if self.followers.list().len() < slaves)
    }

    fn wait_for_slaves(self: &Rc<Self>, mut batch: WaitingBatch, end: u64, (rule, wanted): (SlaveRule, Wanted)) {
        if let Some(mut unwaiting) = batch.take_unwaiting() {
            answer(&self.context, &mut unwaiting, Ok(ResponseCode::SUCCESS));
        }
        if self.nobody_is_there(wanted) {
            // Nobody is there to wait for; a slave that comes back gets it.
            runtime::mark!("no slave to wait for");
            answer(&self.context, &mut batch, Ok(ResponseCode::SLAVE_NOT_AVAILABLE));
            return self.unanswered.for_commit.borrow_mut().recycle(batch);
        }
        batch.committed = Some(Instant::now());
        self.unanswered.for_slaves.push(SlaveWait {
            end,
            wanted,
            deadline: batch.since + rule.patience(),
            batch,
        });
        if !self.unanswered.slaves_watched.replace(true) {
            runtime::spawn(Rc::clone(self).answer_when_slaves_are_late());
        }
    }

    /// Waits until the log up to `end` is replicated as a message would be, for a request that is then acknowledged.
    ///
    /// # Errors
    /// When slaves are late and a failover could undo the request, or minInSyncReplicas is not met.
    pub async fn replicated(&self, end: u64) -> Result<(), Error> {
        let in_time = self.on_slaves(end).await;
        let required = self.context.settings().slave_rule.is_some_and(|rule| rule.required > 1);
        if !in_time && (required || self.context.in_sync().is_some()) {
            return Err(Error::System(
                "in-sync replicas not enough: the request was not replicated in time; fix: send it again".to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits until enough slaves have the log up to `end`, and returns whether they had it in time. A SYNC_MASTER continues
    /// without its slaves unless minInSyncReplicas forbids that.
    pub async fn on_slaves(&self, end: u64) -> bool {
        let Some((rule, wanted)) = self.slaves_to_wait_for() else {
            return true;
        };
        if self.check_slaves(true).is_err() && rule.required > 1 {
            return false;
        }
        if self.nobody_is_there(wanted) {
            if rule.required <= 1 {
                return true;
            }
            if self.followers.list().len() + 1 < rule.required {
                return false;
            }
        }
        let there = self.followers.until(|| self.acknowledged(wanted) >= end);
        runtime::timeout(rule.patience(), there).await.is_ok()
    }

    /// A slave has said how far it is: sends that waited for that are answered.
    pub fn on_slave_progress(&self) {
        self.show_acknowledged();
        let has_it = |oldest: &SlaveWait| self.acknowledged(oldest.wanted) >= oldest.end;
        while let Some(mut batch) = self.unanswered.for_slaves.take_if(has_it) {
            answer(&self.context, &mut batch, Ok(ResponseCode::SUCCESS));
            self.unanswered.for_commit.borrow_mut().recycle(batch);
        }
    }

    /// Answers sends that wait for slaves too long; until none waits.
    async fn answer_when_slaves_are_late(self: Rc<Self>) {
        while let Some(deadline) = self.unanswered.for_slaves.first_deadline() {
            runtime::sleep_until(deadline).await;
            let (now, mut late) = (Instant::now(), 0);
            while let Some(mut batch) = self.unanswered.for_slaves.take_if(|oldest| oldest.deadline <= now) {
                late += batch.len();
                answer(&self.context, &mut batch, Ok(ResponseCode::FLUSH_SLAVE_TIMEOUT));
            }
            if late > 0 {
                runtime::mark!("slaves late");
                tracing::warn!(
                    shard = self.id.get(),
                    sends = late,
                    "too few slaves have these messages in time: sends answered FLUSH_SLAVE_TIMEOUT"
                );
            }
        }
        self.unanswered.slaves_watched.set(false);
    }

    /// Answers sends that wait for the disk longer than `syncFlushTimeout` with FLUSH_DISK_TIMEOUT: they are stored, but
    /// nobody knows yet whether durably. One task a shard, and only while sends wait.
    fn watch_commits(self: &Rc<Self>) {
        if self.unanswered.commits_watched.replace(true) {
            return;
        }
        let shard = Rc::clone(self);
        runtime::spawn(async move {
            loop {
                let limit = shard.context.settings().sync_flush_timeout;
                let Some(oldest) = shard.unanswered.for_commit.borrow().oldest() else {
                    break;
                };
                runtime::sleep_until(oldest + limit).await;
                shard.answer_overdue(oldest);
            }
            shard.unanswered.commits_watched.set(false);
        });
    }

    fn answer_overdue(&self, oldest: Instant) {
        let just_after = oldest + Duration::from_nanos(1);
        loop {
            let overdue = self.unanswered.for_commit.borrow_mut().take_older_than(just_after);
            let Some(mut batch) = overdue else { return };
            tracing::warn!(
                shard = self.id.get(),
                sends = batch.len(),
                "the disk is slow: sends are answered that nobody knows whether it has them"
            );
            // No slave can have what is not committed here; Apache tells the slave's status when both are late.
            let code = if self.slaves_to_wait_for().is_some() {
                ResponseCode::FLUSH_SLAVE_TIMEOUT
            } else {
                ResponseCode::FLUSH_DISK_TIMEOUT
            };
            answer(&self.context, &mut batch, Ok(code));
        }
    }
}

/// Answers the sends of one batch: those of this core's connections at once, those of other cores in one message each.
fn answer(context: &Context, batch: &mut WaitingBatch, outcome: Result<ResponseCode, &str>) {
    let settings = context.settings();
    let (now, committed) = (Instant::now(), batch.committed);
    let mut elsewhere: BTreeMap<usize, (BytesMut, Vec<(Origin, usize)>)> = BTreeMap::new();
    batch.tell(|told, (accepted, appended), answer| {
        let to = match told {
            Told::Client(to) => to,
            Told::Task(task) => {
                // Who asked may have given up.
                let _unheard = task.send(outcome.map_err(str::to_owned));
                return;
            }
        };
        context.stats.put_finished(now - accepted, outcome.is_ok());
        context.stats.waited(&Waits::new(to.arrived, appended, committed, now));
        let code = outcome.unwrap_or(ResponseCode::SERVICE_NOT_AVAILABLE);
        context.stats.answered(to.kind(code), now - to.arrived);
        let write = |out: &mut BytesMut| match outcome {
            Ok(code) => answer.write(&to, code, &settings.send_reply, out),
            Err(remark) => to.write_failure(remark, out),
        };
        if to.origin.core == context.index {
            context.answer(&to.origin, write, Vec::new());
        } else {
            let (frames, lengths) = elsewhere.entry(to.origin.core).or_default();
            let start = frames.len();
            write(frames);
            lengths.push((to.origin, frames.len() - start));
        }
    });
    for (other, (frames, lengths)) in elsewhere {
        context.send_replies(other, frames.freeze(), lengths);
    }
}
