//! Operator mode: one broker group under a mixed workload while an operator works on it and machines fail.
//!
//! A seed selects a topology, topics and a subset of actions ([`plan`]). [`site`] runs the machines, [`producers`] and
//! [`consumers`] record what they observe in the [`ledger`], and [`actions`] performs operator actions and failures. At
//! the end, [`verify`] checks:
//!
//! - Every acknowledged message is delivered to each subscribed group, unless retention or an explicit command removed
//!   it. Retention may not remove pending timers, retries, half messages, in-flight messages or the newest value of a
//!   compacted key.
//! - No message that the operator's retention covers is deleted, even if it is consumed, or replicas differ in
//!   configuration and clock ([`deletions`]).
//! - Sends resume on a full disk when consuming and expiry can free enough space ([`full_disk`]).
//! - Queue offsets never go back, one broker acknowledges per epoch, and ordered consumers see FIFO order.
//! - An acknowledged message is on `minInSyncReplicas` disks.
//! - Master, slaves, restarted brokers and brokers with rebuilt indexes have the same [`digest`].
//! - Deleting everything returns tables and metric series to their initial size.
//! - With [`tiered`] storage, no history is lost, no object is leaked, and the bucket alone restores every message.
//! - Expiry and purges hide exactly the messages that they cover ([`expiry`]).
//! - A paused group gets no message, and an excluded client no queue ([`suspension`]).
//! - The loss of every copy is reported, and a failed sync fences the shard.
//!
//! A broker that refuses to continue is correct if it keeps all data and logs how to resolve the situation
//! ([`recovery`]).

mod actions;
mod configuration;
mod consumers;
mod deletions;
mod digest;
mod endings;
mod expiry;
mod faults;
mod full_disk;
mod intent;
pub(crate) mod ledger;
mod link;
pub(crate) mod logs;
mod machines;
pub mod plan;
mod producers;
mod recovery;
mod site;
mod static_topic;
mod suspension;
mod tiered;
mod topics;
mod verify;

use crate::plan::Options;
use crate::run::Outcome;
use logs::Logs;
use plan::Plan;
use site::{Site, Stop};

/// The coverage marks that a run of many seeds must hit.
pub(crate) const MARKS: [&str; 8] = [
    "LMQ pulled",
    "lite topic popped",
    "static queue moved",
    "moved static queue pulled",
    "slave with other settings promoted",
    "unread messages kept on a full disk",
    "backlog consumed on a full disk",
    "sends resumed on a disk that was full",
];
/// The further marks of `--tiered`.
pub(crate) const TIERED_MARKS: [&str; 5] = [
    "history expired in the bucket",
    "bucket retention changed by a command",
    "bucket retention changed in the files",
    "restored with a shorter retention",
    "restored days later",
];

/// Runs one seed.
pub(crate) fn run(seed: u64, options: &Options) -> Outcome {
    let logs = Logs::new(options.log);
    tracing::subscriber::with_default(logs.clone(), || {
        let mut site = Site::new(Plan::new(seed, options), logs);
        let verdict = match site.operate() {
            Err(Stop::Refused) => site.verify_data_is_kept(),
            verdict => verdict,
        };
        let ledger = site.ledger.borrow();
        let mut failures: Vec<String> = ledger.violations.iter().take(5).cloned().collect();
        if let Err(Stop::Failed(failure)) = verdict {
            failures.push(failure);
        }
        Outcome {
            world: site.simulation.report(),
            trace_hash: site.simulation.trace_hash(),
            popped: ledger.popped,
            waited: ledger.deferred(),
            messages: ledger.report(),
            failure: (!failures.is_empty()).then(|| format!("{}\n  {}", failures.join("\n"), site.history())),
        }
    })
}

impl Site {
    fn operate(&mut self) -> Result<(), Stop> {
        self.await_healthy()?;
        let initial = self.footprint()?;
        self.create_topics_and_groups()?;
        self.simulation.on(self.client_node, || {
            producers::start(&self.link, &self.plan);
            consumers::start(&self.link, &self.plan);
        });
        for _step in 0..self.plan.steps {
            self.enable_background_faults();
            self.wait(self.draw_ms(self.plan.pause_ms));
            let Some(action) = self.pick(&self.plan.actions) else {
                continue;
            };
            self.perform(action)?;
            self.verify_copies()?;
        }
        self.wait(self.draw_ms(self.plan.pause_ms));
        self.end_expiry()?;
        self.verify_delivery()?;
        self.verify_equal_state()?;
        if self.plan.drains_full_disks {
            // A bucket keeps the messages instead.
            if self.plan.tiering.is_none() {
                self.verify_full_disk_keeps_unread()?;
            }
            self.verify_full_disk_drains()?;
        }
        if self.plan.tiering.is_some() {
            self.verify_bucket()?;
        }
        self.verify_ending(&initial)
    }
}
