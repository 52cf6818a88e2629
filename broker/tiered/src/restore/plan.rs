//! Reads and verifies everything that a restore needs. It only lists and reads, so the brokers may be running.

use super::state::State;
use super::topics::Topics;
use super::{Damage, Error, Expiry, Loss, Restored, Users, load_all};
use crate::catalog::{Catalog, Class, Head, ObjectId, QueueName};
use crate::manifests::{self, Chain};
use crate::prefix::Prefix;
use crate::retention::{Retention, UNLIMITED_HOURS};
use crate::{messages, verify};
use engine::Position;
use protocol::model::names::{LMQ_PREFIX, is_internal_topic};
use std::collections::{BTreeMap, BTreeSet};

/// Reading is repeated if a master replaces a needed object meanwhile.
const ATTEMPTS: u32 = 8;

#[derive(Debug)]
pub struct Plan {
    pub report: Restored,
    pub(super) shards: Vec<ShardPlan>,
    pub(super) topics: Topics,
}

/// What the bucket has of a shard.
#[derive(Debug)]
pub(super) struct ShardPlan {
    pub(super) prefix: Prefix,
    pub(super) head: Head,
    pub(super) catalog: Catalog,
    pub(super) chain: Chain,
    pub(super) state: State,
    /// The damaged objects of [`Class::Local`], with their remaining size and their number of intact messages.
    pub(super) salvaged: BTreeMap<ObjectId, (u64, usize)>,
    /// The queues of compacted topics that have messages.
    compacted: BTreeSet<QueueName>,
}

impl Plan {
    /// Of the history, it checks only names and sizes. `configured` is from the new broker's file.
    ///
    /// # Errors
    /// A request failed, a manifest and its copy are damaged, or the key is wrong. A damaged object is only reported.
    #[runtime::boxed(?Send)]
    pub async fn read(prefix: &Prefix, users: &Users, configured: Expiry) -> Result<Plan, Error> {
        let mut attempts = 1..ATTEMPTS;
        let mut plan = loop {
            match Plan::read_once(prefix, users).await {
                Err(Error::Unsteady(_)) if attempts.next().is_some() => {}
                read => break read?,
            }
        };
        plan.settle_topics(plan.report.expiry(configured).hours);
        if !plan.shards[0].state.damage.is_empty() {
            plan.suspend_expiry();
        }
        Ok(plan)
    }

    async fn read_once(prefix: &Prefix, users: &Users) -> Result<Plan, Error> {
        let (loaded, mut shards) = (load_all(prefix).await?, Vec::new());
        let mut report = Restored {
            store_id: runtime::rng::random_u64(),
            heads: loaded.iter().map(|(head, ..)| head.clone()).collect(),
            ..Restored::default()
        };
        for (number, (head, catalog, chain)) in (0..).zip(loaded) {
            let prefix = prefix.of_shard(number);
            let state = State::read(&prefix, &catalog, report.settled_ms(), users).await?;
            report.recovered_manifests.extend(chain.is_broken().then_some(number));
            report.lacks_users |= state.lacks_users;
            report.downloaded_bytes += state.downloaded_bytes;
            let mut shard = ShardPlan {
                prefix,
                head,
                catalog,
                chain,
                state,
                salvaged: BTreeMap::new(),
                compacted: BTreeSet::new(),
            };
            let damage = shard.check_messages(&mut report).await?;
            report.damage.extend(shard.still_listed(damage).await?);
            shards.push(shard);
        }
        let topics = Topics::of(&shards[0].state.records);
        Ok(Plan { report, shards, topics })
    }

    /// Also verifies every byte of the history. `progress` receives the bytes that are done and their total.
    ///
    /// # Errors
    /// A request failed.
    #[runtime::boxed(?Send)]
    pub async fn read_history(&mut self, progress: &mut dyn FnMut(u64, u64)) -> Result<(), Error> {
        self.report.damage.retain(|damage| damage.loss().is_some());
        for shard in &self.shards {
            let is_history = |class| matches!(class, Class::Tiered(_));
            let verified = verify::verify_classes(&shard.prefix, is_history, true, progress).await?;
            let damaged = verified.damaged_objects.iter().zip(verified.damaged);
            self.report
                .damage
                .extend(damaged.map(|(object, error)| Damage::new(shard.prefix.shard(), object, error)));
        }
        Ok(())
    }

    /// # Errors
    /// [`Error::Damaged`], if the restore would lose more than `accepted`.
    pub fn check_losses(&self, accepted: &[Loss]) -> Result<(), Error> {
        let losses: BTreeSet<Loss> = self.report.damage.iter().filter_map(Damage::loss).collect();
        match losses.iter().all(|loss| accepted.contains(loss)) {
            true => Ok(()),
            false => Err(Error::Damaged(losses)),
        }
    }

    /// Lost metadata may have held a longer `reserve.time`, so nothing expires until the operator allows it again.
    fn suspend_expiry(&mut self) {
        let heads = self.shards.iter_mut().map(|shard| &mut shard.head);
        for head in heads.chain(&mut self.report.heads) {
            let retention = head.retention.get_or_insert_with(|| {
                let mut unknown = Box::<Retention>::default();
                (unknown.hours, unknown.clock.read_ms) = (UNLIMITED_HOURS, head.uploaded_ms);
                unknown
            });
            retention.deletes = false;
        }
    }

    /// Compares the topics with the queues that have messages.
    fn settle_topics(&mut self, default_hours: u64) {
        let (report, topics) = (&mut self.report, &mut self.topics);
        let tiered = || {
            let queues = self.shards.iter().flat_map(|shard| shard.catalog.queues());
            queues
                .filter(|(_name, queue)| !queue.is_deleted)
                .map(|(name, queue)| (name, queue.reserve_hours))
        };
        let compacted = self.shards.iter().flat_map(|shard| &shard.compacted);
        let queues = tiered().map(|(name, hours)| (name, Class::Tiered(hours)));
        for (name, class) in queues.chain(compacted.map(|name| (name, Class::Local))) {
            if !self.shards[0].state.damage.is_empty() && topics.rebuild(name, class, default_hours) {
                report.rebuilt_topics.insert(name.0.clone());
            } else if !topics.contains(&name.0) {
                report.undefined_topics.insert(name.0.clone());
            }
        }
        // A broker keeps the longer retention of messages whose topic lacks their `reserve.time`.
        let inherited = tiered().filter(|(_name, hours)| u64::from(*hours) > default_hours);
        let inherited = inherited.map(|(name, hours)| (name.0.clone(), hours));
        report.reserve_hours.extend(inherited.chain(topics.reserve_hours()));
        let records = report.rebuilt_topics.iter().map(|topic| topics.record(topic));
        self.shards[0].state.records.extend(records);
    }
}

impl ShardPlan {
    /// Returns all damage of the shard.
    async fn check_messages(&mut self, report: &mut Restored) -> Result<Vec<Damage>, Error> {
        let (prefix, mut damage) = (&self.prefix, self.state.damage.clone());
        let sizes: BTreeMap<ObjectId, u64> = prefix.list_objects().await?.into_iter().collect();
        for object in self.catalog.of_class(Class::Local) {
            report.downloaded_bytes += object.size;
            let runs = match messages::read_object(prefix, object).await {
                Err(error) if error.is_damage() => {
                    let size = sizes.get(&object.id).copied().unwrap_or(0);
                    let salvage = messages::salvage(prefix, object, size).await?;
                    self.salvaged.insert(object.id, (size, salvage.count()));
                    damage.push(Damage {
                        lost_messages: salvage.lost,
                        ..Damage::new(prefix.shard(), object, error)
                    });
                    salvage.runs
                }
                read => read?,
            };
            let compacted = runs.into_iter().filter(|run| {
                let (topic, last) = (&run.queue.0, run.messages[run.messages.len() - 1].point);
                !is_internal_topic(topic)
                    && !topic.starts_with(LMQ_PREFIX)
                    && self.state.is_live(&run.queue, last.position)
            });
            self.compacted.extend(compacted.map(|run| run.queue));
        }
        for object in self.catalog.tiered_objects(&(Position::ZERO..Position::MAX)) {
            report.tiered_bytes += object.size;
            let error = verify::check_size(prefix, &object, sizes.get(&object.id).copied()).err();
            damage.extend(error.map(|error| Damage::new(prefix.shard(), &object, error)));
        }
        Ok(damage)
    }

    /// An object that a running master has removed meanwhile is not damage.
    async fn still_listed(&self, mut damage: Vec<Damage>) -> Result<Vec<Damage>, Error> {
        if !damage.is_empty() {
            let (newer, _chain) = manifests::load_or_recover(&self.prefix).await?;
            let is_listed = |damage: &Damage| newer.objects().contains_key(&damage.object.key());
            if damage
                .iter()
                .any(|damage| damage.loss().is_some() && !is_listed(damage))
            {
                return Err(Error::Unsteady(self.prefix.url("")));
            }
            damage.retain(is_listed);
        }
        Ok(damage)
    }
}
