//! The workload's topics and consumer groups, and the operator's actions on them.

use super::site::{Site, Stop};
use client::ResetTarget;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::topic::TopicConfig;
use protocol::broadcast_member::owner_of;
use std::time::Duration;

/// No topic has more queues.
pub(super) const QUEUES_MAX: i32 = 3;
pub(super) const LITE_PARENT: &str = "topic-lite";
pub(super) const LITE_NAME: &str = "room";
/// LMQs receive messages only while these are on.
pub(super) const LMQ_KEYS: [&str; 2] = ["enableLmq", "enableMultiDispatch"];
/// Longer than a client's packet can be in flight.
pub(super) const REQUESTS_ARRIVE: Duration = Duration::from_millis(500);

/// A consumer group; each consumes in its own way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    /// Pulls, commits offsets and sends some messages back.
    Pull,
    /// Pops from any queue and leaves some messages unacknowledged.
    Pop,
    /// Pops, beginning at the end of a queue.
    Newest,
    /// Pops in order.
    Fifo,
    /// Subscribes to a lite topic, and pops it in order.
    Lite,
    /// Pulls everything once at the end.
    Audit,
    /// Pops as a member of a broadcasting group.
    Member,
}

/// The last one needs `--features`.
pub(super) const GROUPS: [Group; 7] = [
    Group::Pull,
    Group::Pop,
    Group::Newest,
    Group::Fifo,
    Group::Lite,
    Group::Audit,
    Group::Member,
];

impl Group {
    pub(super) fn name(self) -> &'static str {
        match self {
            Group::Pull => "group-pull",
            Group::Pop => "group-pop",
            Group::Newest => "group-newest",
            Group::Fifo => "group-fifo",
            Group::Lite => "group-lite",
            Group::Audit => "group-audit",
            Group::Member => "group-broadcast#0123456789abcdef",
        }
    }
}

/// The kind of messages sent to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    Plain,
    Levels,
    Timers,
    Transactions,
    Keyed,
    /// Health probes and bursts.
    Bulk,
    Retries,
}

/// How a topic is created and addressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Ordinary,
    Lmq,
    Lite,
    Static,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) traffic: Traffic,
    pub(super) form: Form,
    groups: &'static [Group],
}

const fn topic(name: &'static str, traffic: Traffic, groups: &'static [Group]) -> Topic {
    Topic {
        name,
        traffic,
        form: Form::Ordinary,
        groups,
    }
}

const fn special(name: &'static str, form: Form, groups: &'static [Group]) -> Topic {
    Topic {
        form,
        ..topic(name, Traffic::Plain, groups)
    }
}

pub(super) static TOPICS: [Topic; 11] = [
    topic("topic-bulk", Traffic::Bulk, &[Group::Audit]),
    topic("%RETRY%group-pull", Traffic::Retries, &[Group::Pull]),
    topic(
        "topic-plain",
        Traffic::Plain,
        &[Group::Pull, Group::Pop, Group::Newest, Group::Audit],
    ),
    topic("topic-ordered", Traffic::Plain, &[Group::Pull, Group::Fifo]),
    topic("topic-levels", Traffic::Levels, &[Group::Pull, Group::Audit]),
    topic("topic-timers", Traffic::Timers, &[Group::Pop, Group::Audit]),
    topic(
        "topic-transactions",
        Traffic::Transactions,
        &[Group::Pull, Group::Audit],
    ),
    topic("topic-compacted", Traffic::Keyed, &[]),
    special("%LMQ%topic-light", Form::Lmq, &[Group::Pull, Group::Pop, Group::Audit]),
    special("%LMQ%$topic-lite$room", Form::Lite, &[Group::Lite, Group::Audit]),
    special("topic-static", Form::Static, &[Group::Pull, Group::Audit]),
];
pub(super) static BULK: &Topic = &TOPICS[0];
pub(super) static RETRIES: &Topic = &TOPICS[1];
pub(super) static LMQ: &Topic = &TOPICS[8];
pub(super) static STATIC: &Topic = &TOPICS[10];
/// Exists only to be deleted.
pub(super) static SPARE: Topic = topic("topic-spare", Traffic::Plain, &[]);

/// Whether a text names one of the topics or groups above. The broker creates its own system topics and groups on first
/// use.
pub(super) fn belongs_to_workload(text: &str) -> bool {
    text.contains("topic-") || text.contains("group-")
}

impl Topic {
    /// Whether the topic exists in every seed and is exempt from operator actions.
    pub(super) fn is_required(&self) -> bool {
        matches!(self.traffic, Traffic::Bulk | Traffic::Retries)
    }

    pub(super) fn is_retry(&self) -> bool {
        self.traffic == Traffic::Retries
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.traffic == Traffic::Keyed
    }

    pub(super) fn is_ordinary(&self) -> bool {
        self.form == Form::Ordinary
    }

    /// A lite topic is an LMQ too.
    pub(super) fn is_lmq(&self) -> bool {
        matches!(self.form, Form::Lmq | Form::Lite)
    }

    pub(super) fn is_static(&self) -> bool {
        self.form == Form::Static
    }

    /// The topic that the operator creates and producers send to. The ledger follows only the copies in an LMQ.
    pub(super) fn parent(&self) -> &'static str {
        match self.form {
            Form::Lmq => "topic-dispatch",
            Form::Lite => LITE_PARENT,
            Form::Ordinary | Form::Static => self.name,
        }
    }

    pub(super) fn queues_max(&self) -> i32 {
        if self.is_retry() || self.is_lmq() {
            1
        } else {
            QUEUES_MAX
        }
    }
}

impl Site {
    pub(super) fn create_topics_and_groups(&mut self) -> Result<(), Stop> {
        for &group in self.plan.groups {
            self.create_group(group)?;
        }
        for topic in self.plan.topics.clone() {
            let queues = self.draw_queues(topic);
            self.write_topic(topic, queues)?;
            let groups = self.groups_of(topic);
            self.ledger.borrow_mut().add_stream(topic, queues, groups, self.began);
        }
        // A group that starts at the end of a queue must receive the messages sent after its first poll.
        let link = self.link.clone();
        self.call(async move { super::consumers::Consumer::new(&link, Group::Newest).drain().await });
        self.wait(Duration::from_millis(200));
        Ok(())
    }

    fn groups_of(&self, topic: &'static Topic) -> impl Iterator<Item = Group> + use<> {
        let has_member =
            self.plan.groups.contains(&Group::Member) && topic.is_ordinary() && topic.groups.contains(&Group::Pop);
        topic.groups.iter().copied().chain(has_member.then_some(Group::Member))
    }

    fn draw_queues(&self, topic: &Topic) -> i32 {
        let fewer = if topic.is_required() || !topic.is_ordinary() {
            None
        } else {
            self.pick(&[0, 1, 2])
        };
        topic.queues_max() - fewer.unwrap_or(0)
    }

    pub(super) fn write_topic(&mut self, topic: &'static Topic, queues: i32) -> Result<(), Stop> {
        let config = TopicConfig {
            topic_name: topic.parent().to_owned(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            ..TopicConfig::default()
        };

        self.insist("create or update a topic", async move |link, master| {
            if topic.is_static() {
                return super::static_topic::create(&link, &master).await;
            }
            let mut config = config.clone();
            if topic.form == Form::Lite {
                config.attributes.insert("+message.type".to_owned(), "LITE".to_owned());
            }
            // The policy can be given only when the topic is created.
            if topic.is_compacted() && link.admin().topic_config(&master, topic.name).await.is_err() {
                config
                    .attributes
                    .insert("+cleanup.policy".to_owned(), "COMPACTION".to_owned());
            }
            link.admin().create_topic(&master, &config).await
        })
    }

    /// Makes every queue readable that the topic may have had.
    pub(super) fn restore_queues(&mut self, stream: usize) -> Result<(), Stop> {
        let topic = self.ledger.borrow().streams[stream].topic;
        self.write_topic(topic, topic.queues_max())?;
        self.ledger.borrow_mut().streams[stream].queues = topic.queues_max();
        Ok(())
    }

    /// Sets attributes (`+name`) or removes them (`-name`), one per request. After a failure, all are repeated.
    pub(super) fn write_attributes(&mut self, stream: usize, changes: &[(&str, &str)]) -> Result<(), Stop> {
        let (topic, queues) = {
            let stream = &self.ledger.borrow().streams[stream];
            (stream.topic, stream.queues)
        };
        let configs = Vec::from_iter(changes.iter().map(|&(name, value)| TopicConfig {
            topic_name: topic.name.to_owned(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            attributes: [(name.to_owned(), value.to_owned())].into(),
            ..TopicConfig::default()
        }));
        self.insist(&format!("apply {changes:?}"), async move |link, master| {
            for config in &configs {
                link.admin().create_topic(&master, config).await?;
            }
            Ok(())
        })
    }

    pub(super) fn delete_topic(&mut self, topic: &'static Topic) -> Result<(), Stop> {
        self.insist("delete a topic", async move |link, master| {
            // A lite topic is deleted with its parent.
            link.delete_topic(&master, topic.parent()).await?;
            if topic.form == Form::Lmq {
                link.delete_topic(&master, topic.name).await?;
            }
            Ok(())
        })
    }

    pub(super) fn create_group(&mut self, group: Group) -> Result<(), Stop> {
        let mut config = SubscriptionGroupConfig {
            group_name: owner_of(group.name()).to_owned(),
            ..SubscriptionGroupConfig::default()
        };
        let attribute = match group {
            Group::Lite => Some(("+lite.bind.topic", LITE_PARENT)),
            Group::Member => Some(("+consume.model", "BROADCASTING")),
            Group::Pull if self.plan.enforces_retries => Some(("+retry.enforce", "true")),
            _ => None,
        };
        config
            .attributes
            .extend(attribute.map(|(name, value)| (name.to_owned(), value.to_owned())));
        self.insist("create a group", async move |link, master| {
            link.admin().create_group(&master, &config).await
        })
    }

    pub(super) fn delete_group(&mut self, group: Group) -> Result<(), Stop> {
        self.insist("delete a group", async move |link, master| {
            link.admin().delete_group(&master, owner_of(group.name()), true).await
        })
    }

    fn pick_topic(&self) -> Option<&'static Topic> {
        let optional: Vec<_> = self
            .plan
            .topics
            .iter()
            .copied()
            .filter(|topic| !topic.is_required())
            .collect();
        self.pick(&optional)
    }

    pub(super) fn pick_stream(&self) -> Option<(usize, &'static Topic)> {
        let topic = self.pick_topic()?;
        Some((self.ledger.borrow().stream_of(topic)?, topic))
    }

    pub(super) fn resize_topic(&mut self) -> Result<(), Stop> {
        let Some((stream, topic)) = self.pick_stream() else {
            return Ok(());
        };
        let queues = self.draw_queues(topic);
        self.note(format!("{} to {queues} queues", topic.name));
        self.write_topic(topic, queues)?;
        let stream = &mut self.ledger.borrow_mut().streams[stream];
        (stream.queues, stream.queues_min) = (queues, queues.min(stream.queues_min));
        Ok(())
    }

    pub(super) fn recreate_topic(&mut self) -> Result<(), Stop> {
        let Some(topic) = self.pick_topic() else {
            return Ok(());
        };
        self.note(topic.name);
        if self.retire(topic)? && self.draw(4) == 0 {
            return Ok(());
        }
        self.revive(topic)
    }

    /// Deletes a topic if it exists. The cluster is healthy meanwhile, so that the ledger knows which lifetime of the
    /// topic a request belongs to.
    fn retire(&mut self, topic: &'static Topic) -> Result<bool, Stop> {
        let stream = self.ledger.borrow().stream_of(topic);
        let Some(stream) = stream else { return Ok(false) };
        self.settle()?;
        self.ledger.borrow_mut().streams[stream].live = false;
        self.wait(REQUESTS_ARRIVE);
        self.delete_topic(topic)?;
        Ok(true)
    }

    fn revive(&mut self, topic: &'static Topic) -> Result<(), Stop> {
        let queues = self.draw_queues(topic);
        self.settle()?;
        self.write_topic(topic, queues)?;
        let groups = self.groups_of(topic).filter(|group| *group != Group::Newest);
        self.ledger.borrow_mut().add_stream(topic, queues, groups, self.began);
        Ok(())
    }

    pub(super) fn recreate_group(&mut self) -> Result<(), Stop> {
        let group = self.pick(self.plan.groups).unwrap_or(Group::Pull);
        self.note(group.name());
        for stream in &mut self.ledger.borrow_mut().streams {
            if group == Group::Newest {
                stream.subscriptions.remove(&group);
            } else if let Some(subscription) = stream.subscriptions.get_mut(&group) {
                subscription.recreated = true;
            }
        }
        // As mqadmin does, the retry topic is deleted with its group.
        let had_retries = group == Group::Pull && self.retire(RETRIES)?;
        self.delete_group(group)?;
        self.wait(self.draw_ms(500));
        self.create_group(group)?;
        if had_retries { self.revive(RETRIES) } else { Ok(()) }
    }

    /// The outcome may remain unknown, so the ledger is updated first.
    pub(super) fn reset_offset(&mut self) {
        let Some((stream, topic)) = self.pick_stream() else {
            return;
        };
        // A reset names physical queues, which the ledger does not follow.
        let Some(group) = self.pick(topic.groups).filter(|_group| !topic.is_static()) else {
            return;
        };
        let queue_id = self.pick(&[0, 1, 2]).unwrap_or(0) % self.ledger.borrow().streams[stream].queues;
        let end = self.ledger.borrow().streams[stream].end(queue_id);
        let offset = self.draw(end.unsigned_abs() + 1).cast_signed();
        if let Some(subscription) = self.ledger.borrow_mut().streams[stream].subscriptions.get_mut(&group) {
            let highest = subscription.resets.entry(queue_id).or_default();
            *highest = offset.max(*highest);
        }
        self.note(format!("{} {} ({queue_id}, {offset})", group.name(), topic.name));
        let link = self.link.clone();
        self.call(async move {
            let target = ResetTarget::Offset { queue_id, offset };
            let master = link.master().await?;
            link.admin()
                .reset_offset(&master, group.name(), topic.name, target)
                .await
                .ok()
        });
    }
}
