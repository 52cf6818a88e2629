//! Responds to sends once their group commit has completed locally and, with synchronous replication, on the slaves.

use crate::context::{Context, HEADER_SIZE};
use crate::core_shard::CoreShard;
use crate::feature::Visible;
use crate::replies::{Recipient, ResponseInfo, StoreError, StoreResult, WaitingBatch, WaitingSends};
use crate::requests::Origin;
use crate::slave_waits::{SlaveWait, SlaveWaits};
use crate::slaves::RequiredReplicas;
use bytes::BytesMut;
use config::settings::SlaveRule;
use engine::{Appended, Arrival, BatchId, Commit, Position};
use metadata::error::Error;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::sync::oneshot;
use smallvec::SmallVec;
use stats::stages::Waits;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A shard's send requests that are still awaiting a response.
#[derive(Debug, Default)]
pub struct PendingResponses {
    /// Sends that wait for their group commit.
    for_commit: RefCell<WaitingSends>,
    /// Sends that are committed locally and wait for slaves.
    for_slaves: SlaveWaits,
    /// Messages after the confirm offset, each with the end position of its group commit.
    hidden: RefCell<VecDeque<(Position, Arrival)>>,
    /// Whether the task that times out `for_commit` is running.
    commits_watched: Cell<bool>,
    /// Whether the task that times out `for_slaves` is running.
    slaves_watched: Cell<bool>,
}

/// The receipt for a message appended by an internal broker task.
#[derive(Debug)]
pub struct AppendReceipt {
    pub shard: Rc<CoreShard>,
    pub batch: BatchId,
    /// The send status that a client would receive.
    pub outcome: oneshot::Receiver<StoreResult>,
}

impl AppendReceipt {
    /// Waits for the send status.
    ///
    /// # Errors
    /// The message was not stored.
    pub async fn outcome(self) -> Result<ResponseCode, Error> {
        let outcome = self.outcome.await.map_err(|_gone| Error::stopping())?;
        outcome.map_err(|error| Error::NotAvailable(error.to_string()))
    }
}

impl CoreShard {
    /// Rejects a message if too few replicas are in sync. Applies in controller mode or with `enableSlaveActingMaster`.
    ///
    /// # Errors
    /// Too few replicas are in sync, and `wait` is set.
    pub fn check_slaves(&self, wait: bool) -> Result<(), Error> {
        let Some(rule) = self.context.settings().slave_rule.filter(|_rule| wait) else {
            return Ok(());
        };
        let too_few = match self.context.in_sync() {
            Some(others) => others.len() + 1 < rule.required,
            None => rule.rejects_out_of_sync && rule.slaves(self.slaves_in_sync(&rule)).is_none(),
        };
        if too_few {
            return Err(Error::System("in-sync replicas not enough".to_owned()));
        }
        Ok(())
    }

    /// Schedules the response to one request, whose messages were appended consecutively.
    pub fn respond_when_stored(self: &Rc<Self>, stored: &[Appended], info: ResponseInfo<'_>) {
        if let Recipient::Client(to) = &info.recipient
            && to.oneway
        {
            return self.context.finish_oneway(to);
        }
        let store_host = self.context.settings().store_host;
        self.pending_responses
            .for_commit
            .borrow_mut()
            .push(stored, store_host, info);
        self.watch_commits();
    }

    /// Handles a completed group commit: responds to its sends and makes its messages readable.
    pub fn on_commit(self: &Rc<Self>, commit: &Commit<'_>) {
        let end = commit.end;
        if self.delivers.get() && !commit.arrivals.is_empty() {
            self.note_arrivals();
        }
        let slaves = match commit.result {
            Ok(()) => self.slaves_to_wait_for(),
            Err(_) => None,
        };
        let outcome = match commit.result {
            Ok(()) => Ok(ResponseCode::SUCCESS),
            Err(error) => Err(StoreError::CommitFailed(error.clone())),
        };
        loop {
            let ended = self
                .pending_responses
                .for_commit
                .borrow_mut()
                .take_until(commit.batch.0);
            let Some(mut batch) = ended else { break };
            if let Some(slaves) = slaves {
                self.wait_for_slaves(batch, end, slaves);
            } else {
                send_responses(&self.context, &mut batch, outcome.as_ref().copied());
                self.pending_responses.for_commit.borrow_mut().recycle(batch);
            }
        }
        if self.engine.hidden_from().is_some_and(|from| from < end) {
            let mut hidden = self.pending_responses.hidden.borrow_mut();
            for arrival in commit.arrivals {
                self.engine.hide(arrival);
                hidden.push_back((end, *arrival));
            }
            return;
        }
        self.on_visible(Visible::Messages(commit.arrivals));
    }

    /// Advances the confirm offset. In controller mode, consumers read only messages replicated to the whole
    /// SyncStateSet, which cannot be lost in a failover.
    fn advance_confirm_offset(&self) {
        let Some(others) = self.context.in_sync() else {
            return;
        };
        let hides = !others.is_empty();
        let from = hides.then(|| {
            let committed = self.engine.committed_position();
            // The confirm offset never moves back.
            let shown = self.engine.hidden_from().unwrap_or(committed);
            shown.max(self.slaves.acknowledged_by(&others).min(committed))
        });
        self.set_confirm_offset(from);
    }

    /// Makes the whole log readable. Called on a slave whose log is a prefix of its master's.
    pub fn clear_confirm_offset(&self) {
        self.set_confirm_offset(None);
    }

    /// On a slave that may be ahead of its master: makes the log readable only as far as it is known to be acknowledged.
    pub fn confirm_acknowledged(&self) {
        let hidden_from = self.engine.hidden_from();
        // The confirm offset never moves back. It can precede the local commit, whose messages are then never hidden.
        let shown = hidden_from.unwrap_or_else(|| self.engine.committed_position());
        let from = Some(shown.max(self.slave_state.acknowledged.get()));
        if from != hidden_from {
            self.set_confirm_offset(from);
        }
    }

    /// Makes the log readable up to `from`, or entirely for `None`, and wakes the held requests.
    fn set_confirm_offset(&self, from: Option<Position>) {
        for queue in self.engine.hide_from(from) {
            self.on_visible(Visible::Queue(queue));
        }
        let is_shown = |(end, _arrival): &mut (Position, Arrival)| from.is_none_or(|from| *end <= from);
        let mut arrivals = Vec::new();
        while let Some((_end, arrival)) = self.pending_responses.hidden.borrow_mut().pop_front_if(is_shown) {
            self.engine.show(&arrival);
            arrivals.push(arrival);
        }
        self.on_visible(Visible::Messages(&arrivals));
    }

    /// Responds to the sends with `WAIT=false` once their batch is written, before it is durable (`SYNC_FLUSH`).
    pub fn on_written(&self, batch: BatchId) {
        let unwaiting = self.pending_responses.for_commit.borrow_mut().take_unwaiting(batch.0);
        if let Some(mut batch) = unwaiting {
            send_responses(&self.context, &mut batch, Ok(ResponseCode::SUCCESS));
        }
    }

    /// The replication rule and the replicas that a send must currently wait for; `None` if it waits for none.
    fn slaves_to_wait_for(&self) -> Option<(SlaveRule, RequiredReplicas)> {
        let rule = self.context.settings().slave_rule?;
        if let Some(others) = self.context.in_sync() {
            return (!others.is_empty() || rule.required > 1).then_some((rule, RequiredReplicas::InSync));
        }
        let slaves = rule
            .slaves(self.slaves_in_sync(&rule))
            .unwrap_or(rule.replicas.saturating_sub(1));
        (slaves > 0).then_some((rule, RequiredReplicas::Slaves(slaves)))
    }

    /// Returns the position up to which enough slaves have replicated the log. The minimum replica count is checked
    /// here, because the SyncStateSet or the configuration may have changed while a send was waiting.
    fn acknowledged(&self, required_replicas: RequiredReplicas) -> Position {
        let slaves_min = self
            .context
            .settings()
            .slave_rule
            .map_or(0, |rule| rule.required.saturating_sub(1));
        match required_replicas {
            RequiredReplicas::Slaves(count) => self.slaves.acknowledged(count.max(slaves_min)),
            RequiredReplicas::InSync => match self.context.in_sync() {
                Some(others) if others.len() >= slaves_min => self.slaves.acknowledged_by(&others),
                _ => Position::ZERO,
            },
        }
    }

    /// The position below which this log is never truncated automatically. In controller mode, the whole SyncStateSet
    /// has replicated the log up to this position. Otherwise, the master has synced the log up to it, or the slaves of
    /// a `SYNC_MASTER` have replicated that far. A slave receives the position from its master.
    #[must_use]
    pub fn acknowledged_position(&self) -> Position {
        let committed = self.engine.committed_position();
        if !self.engine.follows() {
            let now = match self.context.in_sync() {
                Some(others) => self.slaves.acknowledged_by(&others),
                None => {
                    let required_replicas = self.slaves_to_wait_for();
                    let replicated = required_replicas.map_or(Position::ZERO, |(_rule, required_replicas)| {
                        self.acknowledged(required_replicas)
                    });
                    replicated.max(self.engine.synced_position())
                }
            };
            self.slave_state
                .acknowledged
                .update(|known| known.max(now.min(committed)));
        }
        self.slave_state.acknowledged.get().min(committed)
    }

    /// The acceptance time of the oldest send that is still waiting for disk I/O.
    #[must_use]
    pub fn oldest_uncommitted_send(&self) -> Option<Instant> {
        self.pending_responses.for_commit.borrow().oldest()
    }

    fn slaves_in_sync(&self, rule: &SlaveRule) -> usize {
        self.slaves.in_sync(self.engine.committed_position(), rule.gap)
    }

    /// Whether too few slaves are connected. Outside controller mode, a master continues without its slaves.
    fn too_few_connected(&self, required_replicas: RequiredReplicas) -> bool {
        matches!(required_replicas, RequiredReplicas::Slaves(slaves) if self.slaves.list().len() < slaves)
    }

    fn wait_for_slaves(
        self: &Rc<Self>,
        mut batch: WaitingBatch,
        end: Position,
        (rule, required_replicas): (SlaveRule, RequiredReplicas),
    ) {
        if let Some(mut unwaiting) = batch.take_unwaiting() {
            send_responses(&self.context, &mut unwaiting, Ok(ResponseCode::SUCCESS));
        }
        if self.too_few_connected(required_replicas) {
            // A slave replicates the messages when it reconnects.
            runtime::mark!("no slave to wait for");
            send_responses(&self.context, &mut batch, Ok(ResponseCode::SLAVE_NOT_AVAILABLE));
            return self.pending_responses.for_commit.borrow_mut().recycle(batch);
        }
        batch.committed = Some(Instant::now());
        self.pending_responses.for_slaves.push(SlaveWait {
            end,
            required_replicas,
            deadline: batch.since + rule.max_wait(),
            batch,
        });
        if !self.pending_responses.slaves_watched.replace(true) {
            runtime::spawn(Rc::clone(self).time_out_slave_waits());
        }
    }

    /// Waits until the log up to `end` is replicated under the same rules as a message. Call this before acknowledging
    /// a request.
    ///
    /// # Errors
    /// Replication timed out and a failover could undo the request, or `minInSyncReplicas` is not met.
    pub async fn await_replicated(&self, end: Position) -> Result<(), Error> {
        if !self.await_slaves(end).await && self.requires_replication() {
            return Err(Error::System(
                "in-sync replicas not enough: the request was not replicated in time; fix: send it again".to_owned(),
            ));
        }
        Ok(())
    }

    /// Whether a request fails if it is not replicated: a failover could undo it, or `minInSyncReplicas` applies.
    #[must_use]
    pub fn requires_replication(&self) -> bool {
        let required = self.context.settings().slave_rule.is_some_and(|rule| rule.required > 1);
        required || self.context.in_sync().is_some()
    }

    /// Waits until enough slaves have replicated the log up to `end`, and returns whether they did so in time. A
    /// `SYNC_MASTER` continues without its slaves unless `minInSyncReplicas` forbids that.
    pub async fn await_slaves(&self, end: Position) -> bool {
        let Some((rule, required_replicas)) = self.slaves_to_wait_for() else {
            return true;
        };
        if self.check_slaves(true).is_err() && rule.required > 1 {
            return false;
        }
        if self.too_few_connected(required_replicas) {
            if rule.required <= 1 {
                return true;
            }
            if self.slaves.list().len() + 1 < rule.required {
                return false;
            }
        }
        let replicated = self
            .slaves
            .await_progress(|| self.acknowledged(required_replicas) >= end);
        runtime::timeout(rule.max_wait(), replicated).await.is_ok()
    }

    /// Responds to the sends that are sufficiently replicated after a slave's progress report.
    pub fn on_slave_progress(&self) {
        self.advance_confirm_offset();
        let is_replicated = |oldest: &SlaveWait| self.acknowledged(oldest.required_replicas) >= oldest.end;
        while let Some(mut batch) = self.pending_responses.for_slaves.take_if(is_replicated) {
            send_responses(&self.context, &mut batch, Ok(ResponseCode::SUCCESS));
            self.pending_responses.for_commit.borrow_mut().recycle(batch);
        }
    }

    /// Times out sends that wait for slaves. Returns when none is waiting.
    async fn time_out_slave_waits(self: Rc<Self>) {
        while let Some(deadline) = self.pending_responses.for_slaves.first_deadline() {
            runtime::sleep_until(deadline).await;
            let (now, mut late) = (Instant::now(), 0);
            while let Some(mut batch) = self
                .pending_responses
                .for_slaves
                .take_if(|oldest| oldest.deadline <= now)
            {
                late += batch.len();
                send_responses(&self.context, &mut batch, Ok(ResponseCode::FLUSH_SLAVE_TIMEOUT));
            }
            if late > 0 {
                runtime::mark!("slaves late");
                tracing::warn!(
                    shard = self.id.get(),
                    sends = late,
                    "timed out waiting for slaves to replicate messages; responding with FLUSH_SLAVE_TIMEOUT"
                );
            }
        }
        self.pending_responses.slaves_watched.set(false);
    }

    /// Responds with `FLUSH_DISK_TIMEOUT` to sends that wait for the disk longer than `syncFlushTimeout`. Their
    /// messages are appended but not known to be durable. One task per shard, running only while sends wait.
    fn watch_commits(self: &Rc<Self>) {
        if self.pending_responses.commits_watched.replace(true) {
            return;
        }
        let shard = Rc::clone(self);
        runtime::spawn(async move {
            loop {
                let limit = shard.context.settings().sync_flush_timeout;
                let Some(oldest) = shard.pending_responses.for_commit.borrow().oldest() else {
                    break;
                };
                runtime::sleep_until(oldest + limit).await;
                shard.time_out_overdue(oldest);
            }
            shard.pending_responses.commits_watched.set(false);
        });
    }

    fn time_out_overdue(&self, oldest: Instant) {
        let just_after = oldest + Duration::from_nanos(1);
        loop {
            let overdue = self
                .pending_responses
                .for_commit
                .borrow_mut()
                .take_older_than(just_after);
            let Some(mut batch) = overdue else { return };
            tracing::warn!(
                shard = self.id.get(),
                sends = batch.len(),
                "the disk is slow; responding with a flush timeout to sends that are not durable yet"
            );
            // A slave counts only for committed data. Apache RocketMQ reports the slave timeout when both time out.
            let code = if self.slaves_to_wait_for().is_some() {
                ResponseCode::FLUSH_SLAVE_TIMEOUT
            } else {
                ResponseCode::FLUSH_DISK_TIMEOUT
            };
            send_responses(&self.context, &mut batch, Ok(code));
        }
    }
}

/// Responds to the sends of one batch. Responses for this core's connections are written directly; the rest are
/// forwarded in one message per core.
fn send_responses(context: &Context, batch: &mut WaitingBatch, outcome: Result<ResponseCode, &StoreError>) {
    let settings = context.settings();
    let (now, committed) = (Instant::now(), batch.committed);
    let mut elsewhere = SmallVec::<(usize, BytesMut, Vec<(Origin, usize)>), 2>::new();
    batch.drain(|recipient, (accepted, appended), mut reply| {
        let to = match recipient {
            Recipient::Client(to) => to,
            Recipient::Task(task) => {
                // The task may have stopped waiting.
                let _receiver_may_be_gone = task.send(outcome.map_err(StoreError::clone));
                return;
            }
        };
        context.stats.put_finished(now - accepted, outcome.is_ok());
        context
            .stats
            .record_waits(&Waits::new(to.arrived, appended, committed, now));
        let code = outcome.unwrap_or(ResponseCode::SERVICE_NOT_AVAILABLE);
        context.stats.record_response(to.kind(code), now - to.arrived);
        if let Some(advertised) = context.advertised_to(&to.origin) {
            reply.store_host = advertised.host(reply.store_host);
        }
        let write = |out: &mut BytesMut| match outcome {
            Ok(code) => reply.write(&to, code, &settings.send_reply, out),
            Err(error) => to.write_failure(&error.to_string(), out),
        };
        if to.origin.core == context.index {
            context.write_response(&to.origin, write, [], None);
        } else {
            // Sends arrive from one core after another, so the search starts at the end.
            let at = elsewhere
                .iter()
                .rposition(|(core, ..)| *core == to.origin.core)
                .unwrap_or_else(|| {
                    elsewhere.push((
                        to.origin.core,
                        BytesMut::with_capacity(HEADER_SIZE),
                        Vec::with_capacity(4),
                    ));
                    elsewhere.len() - 1
                });
            let (_core, frames, lengths) = &mut elsewhere[at];
            let start = frames.len();
            write(frames);
            lengths.push((to.origin, frames.len() - start));
        }
    });
    for (other, frames, lengths) in elsewhere {
        context.send_replies(other, frames.freeze(), lengths);
    }
}
