//! The progress of consumer groups, whether they pull or pop: their lag, their activity and the messages that they miss.
//!
//! It reads the consumer offsets and the pop ledger, and logs no state of its own.

mod activity;
mod cached_backlog;
mod expired_backlogs;
mod holds;
pub mod lag;
mod repair;
pub mod reset_effect;

use crate::pop::{PopShard, Pops};
use cached_backlog::CachedBacklog;
use metadata::meta::Meta;
use shard::checked_engine::CheckedEngine;
use shard::feature::{Deleted, Feature, LiveRecords, Source, Visible};
use std::ops::Deref;
use std::rc::Rc;

/// The progress of the groups in the queues of one shard.
#[derive(Debug)]
pub struct Progress {
    pop: Rc<PopShard>,
    cached_backlog: CachedBacklog,
}

impl Progress {
    pub(crate) fn new(pop: &Rc<PopShard>) -> Rc<Progress> {
        Rc::new(Progress {
            pop: Rc::clone(pop),
            cached_backlog: CachedBacklog::default(),
        })
    }
}

/// Starts the tasks for the shards of one core.
pub(crate) fn start(pops: &Rc<Pops>, shards: Vec<Rc<Progress>>) {
    runtime::spawn(expired_backlogs::run(Rc::clone(pops)));
    for shard in &shards {
        let unread: Rc<dyn engine::UnreadMessages> = shard.clone();
        shard.engine.unchecked().set_unread_messages(Rc::downgrade(&unread));
        runtime::spawn(cached_backlog::run(Rc::clone(shard)));
    }
    runtime::spawn(activity::run_sampler(Rc::clone(pops), shards));
}

impl Deref for Progress {
    type Target = PopShard;

    fn deref(&self) -> &PopShard {
        &self.pop
    }
}

impl Feature for Progress {
    fn apply(&self, _record: &Meta, _source: Source) {}

    fn snapshot(&self, _records: &mut Vec<Meta>) {}

    fn live_records(self: Rc<Self>) -> Option<Rc<dyn LiveRecords>> {
        None
    }

    fn on_master(self: Rc<Self>) {
        repair::repair_consumers(&self);
    }

    fn on_slave(&self) {}

    fn on_deleted(&self, _deleted: Deleted<'_>) {}

    fn on_visible(&self, engine: &CheckedEngine, visible: Visible<'_>) {
        if let Visible::Messages(arrivals) = visible {
            self.cached_backlog.note(engine, arrivals);
        }
    }
}
