//! What handlers on any core look up or have made: topics and groups that come into being by use, consumer offsets,
//! unique ids.

use crate::consuming::consumer_offsets::Committed;
use crate::requests::error::Error;
use crate::requests::{ReplyTo, Request};
use crate::serving::core::Core;
use crate::serving::shard::CoreShard;
use crate::tables::copies::SubscriptionGroup;
use crate::tables::topics::{GroupTopic, SendHint};
use protocol::header::send::SendHeader;
use protocol::model::{QueueId, QueueOffset, check_group, check_new_group, names as topics};
use protocol::response_code::ResponseCode;
use std::rc::Rc;
use std::sync::Arc;

impl Core {
    /// The settings of a consumer group. A group that is not known yet is served as a new one, and made, if groups may be
    /// made by use.
    ///
    /// # Errors
    /// A bad name, or a group that is not there and may not be made.
    pub fn subscription_group(self: &Rc<Self>, group: &str) -> Result<Arc<SubscriptionGroup>, Error> {
        if let Some(known) = self.tables.borrow().group(group) {
            return Ok(known);
        }
        let config = &self.settings().config;
        if config.enable_lmq && group.starts_with(topics::LMQ_PREFIX) {
            // There may be one a client: they are no more than their offsets.
            check_group(group)?;
            return Ok(new_group(group));
        }
        check_new_group(group)?;
        let is_system = group.starts_with(topics::SYSTEM_GROUP_PREFIX) && config.enable_create_sys_group;
        if !config.auto_create_subscription_group && !is_system {
            return Err(Error::SubscriptionGroupNotExist(group.to_owned()));
        }
        let (core, name) = (Rc::clone(self), group.to_owned());
        runtime::spawn(async move {
            let made =
                core.with_control(|core, control| async move { control.group_of_use(&core, &name).await.map(drop) });
            if let Err(error) = made.await {
                tracing::warn!(%error, "a consumer group could not be made");
            }
        });
        Ok(new_group(group))
    }

    /// Whether a consumer group exists according to this core's copy of the tables. LMQ groups are in no table.
    #[must_use]
    pub fn knows_group(&self, group: &str) -> bool {
        self.tables.borrow().group(group).is_some()
            || (group.starts_with(topics::LMQ_PREFIX) && self.settings().config.enable_lmq)
    }

    /// Whether there is a consumer group of this name: in this core's replica or, if a pull that makes it is still on its way,
    /// in the table.
    pub async fn is_group(&self, group: &str) -> bool {
        if self.knows_group(group) {
            return true;
        }
        let name = group.to_owned();
        let asked = self.with_control(move |_core, control| async move {
            Ok(control.subscription_groups.borrow().get(&name).is_some())
        });
        asked.await.unwrap_or(false)
    }

    /// Creates the retry or dead letter topic for a message that is about to be stored, if it does not exist.
    ///
    /// # Errors
    /// When it cannot be created, or this broker is a slave.
    pub async fn ensure_topic(&self, topic: &str, queues: u32) -> Result<(), Error> {
        if self.tables.borrow().topic(topic).is_some() {
            return Ok(());
        }
        let topic = topic.to_owned();
        self.with_control(move |core, control| async move {
            // A slave would create it in memory only, and never log it after its election.
            if core.is_slave() {
                return Err(Error::NotAvailable(engine::AppendError::Follows.to_string()));
            }
            control.ensure_group_topic(&core, GroupTopic::new(&topic, queues)).await
        })
        .await
    }

    /// Makes the topic of a send that found none, and sends again; the send is refused if the topic may not be made.
    pub fn create_topic_and_send(self: &Rc<Self>, request: Request) {
        let core = Rc::clone(self);
        runtime::spawn(async move {
            let to = request.reply_to();
            match core.create_topic_of(&request).await {
                // The replica of this core had the topic before the answer came.
                Ok(()) => crate::serving::dispatch::send_home(&core, request),
                Err(error) => {
                    core.stats.put_refused();
                    core.refuse(&to, &error);
                }
            }
        });
    }

    /// Makes the topic of a send, if it is not there and may be made.
    ///
    /// # Errors
    /// When it cannot be made.
    pub async fn ensure_topic_of(&self, request: &Request) -> Result<(), Error> {
        let is_there = {
            let header = SendHeader::decode(request.frame.ext())?;
            self.tables.borrow().topic(&header.topic).is_some()
        };
        if is_there {
            return Ok(());
        }
        self.create_topic_of(request).await
    }

    async fn create_topic_of(&self, request: &Request) -> Result<(), Error> {
        let header = SendHeader::decode(request.frame.ext())?;
        let (topic, template) = (header.topic.to_string(), header.default_topic.to_string());
        let (queues, unit_mode) = (header.default_topic_queue_nums, header.unit_mode);
        self.with_control(move |core, control| async move {
            let hint = SendHint {
                topic: &topic,
                default_topic: &template,
                queues,
                unit_mode,
            };
            control.ensure_topic_of_send(&core, hint).await
        })
        .await
    }

    /// A group says how far it is in a queue of a shard of this core. Saved a moment later, with what else changes.
    pub fn commit_consumer_offset(
        &self,
        shard: &CoreShard,
        group: &str,
        topic: &str,
        queue_id: QueueId,
        queue_offset: i64,
    ) {
        let committed = shard
            .consumer_offsets
            .borrow_mut()
            .commit(topic, group, queue_id, queue_offset);
        if let Committed::Backward { from } = committed {
            tracing::info!(
                group,
                topic,
                queue_id = queue_id.get(),
                from,
                to = queue_offset,
                "a consumer offset moved back"
            );
        }
        shard.offsets_changed.notify_one();
    }

    /// The groups that have an offset in a topic, on any core.
    pub async fn groups_with_offsets(&self, topic: &str) -> std::collections::BTreeSet<String> {
        let topic = topic.to_owned();
        let groups = self.ask_all(move |core| {
            let mut groups = Vec::new();
            for shard in core.own_shards() {
                groups.extend(shard.consumer_offsets.borrow().groups_of(&topic).map(str::to_owned));
            }
            std::future::ready(groups)
        });
        groups.await.into_iter().flatten().collect()
    }

    /// Appends a new unique id: for a message whose producer gave none.
    pub fn make_unique_id(&self, out: &mut String) {
        self.unique_ids.borrow_mut().make(runtime::wall_clock_ms()).push_to(out);
    }

    /// A oneway request has been done.
    pub fn finish_unanswered(&self, to: &ReplyTo) {
        self.stats
            .answered(to.kind(ResponseCode::SUCCESS), to.arrived.elapsed());
        self.finish(&to.origin);
    }
}

impl CoreShard {
    /// Whether a message is young enough to count as held in memory.
    ///
    /// # Errors
    /// When the consume queue is unavailable. A new group's first offset depends on the result, so it is never guessed.
    pub async fn is_in_memory(&self, topic: &str, queue_id: QueueId, queue_offset: QueueOffset) -> Result<bool, Error> {
        let Some(queue) = self.engine.find_queue(topic, queue_id.get()) else {
            return Ok(true);
        };
        let position = self.first_position(queue, queue_offset.0).await?;
        let end = self.engine.log_end().position;
        Ok(position.is_none_or(|position| end.saturating_sub(position) <= self.in_memory_distance))
    }
}

/// What holds for a group of which nobody has said anything.
fn new_group(group: &str) -> Arc<SubscriptionGroup> {
    Arc::new(SubscriptionGroup {
        name: Arc::from(group),
        consume_enable: true,
        consume_broadcast_enable: true,
        broker_id: 0,
        slow_broker_id: 1,
        retry_queues: 1,
        retry_max_times: 16,
        priority_factor: 100,
        sys_flag: 0,
        lite: None,
    })
}
