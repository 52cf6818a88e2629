//! Describes each cause of a group's lag, with its fix.

use super::causes::{Cause, Diagnosis, Verdict, subscribed_name};
use crate::doctor::finding::{Finding, error, info, warning};
use crate::output::counted;
use crate::replica_groups::some_of;
use metadata::backlog::Period;
use protocol::user_text::shell_word;
use std::collections::{BTreeMap, BTreeSet};

impl Diagnosis<'_> {
    /// One finding for each cause.
    pub(in crate::doctor) fn findings(&self, group: &str) -> Vec<(Cause, Finding)> {
        let mut by_cause: BTreeMap<Cause, Vec<&Verdict<'_>>> = BTreeMap::new();
        if !self.disputed.is_empty() {
            by_cause.entry(Cause::SubscriptionsDiffer).or_default();
        }
        for (cause, verdict) in self.queues.iter().filter_map(|one| Some((one.cause?, one))) {
            by_cause.entry(cause).or_default().push(verdict);
        }
        let describe = |(cause, queues): (Cause, Vec<&Verdict<'_>>)| {
            // Without any client, the queues that a broker has omitted have no consumer either.
            let reports = queues.iter().map(|one| one.report);
            let omitted: BTreeMap<&str, i64> = reports
                .filter(|_report| cause == Cause::NoConsumer && self.members.is_empty())
                .map(|report| (report.broker_name.as_str(), report.backlog.omitted_lag))
                .collect();
            let affected = Affected {
                group,
                queues,
                omitted_lag: omitted.values().sum(),
            };
            let finding = match cause {
                Cause::Disabled => affected.disabled(),
                Cause::Paused | Cause::Refused => return None,
                Cause::NoMaster => affected.no_master(),
                Cause::NoConsumer => affected.no_consumer(!self.members.is_empty()),
                Cause::AwaitingLock => affected.awaiting_lock(),
                Cause::StuckClient => affected.stuck(),
                Cause::FailingFifoHead => affected.failing_head(),
                Cause::FailingMessages => affected.failing_messages(),
                Cause::SubscriptionsDiffer => self.subscriptions_differ(affected.about()),
                Cause::Quota => affected.quota(),
                Cause::BrokerMemory => affected.broker_memory(),
                Cause::SlowConsumption => affected.slow(),
                Cause::AwaitingRetry => affected.awaiting_retry(),
            };
            Some((cause, finding.with("lag", affected.lag())))
        };
        by_cause.into_iter().filter_map(describe).collect()
    }

    fn subscriptions_differ(&self, about: String) -> Finding {
        let topic = self.disputed.first().copied().unwrap_or_default();
        let (mut clients, mut variants) = (Vec::new(), BTreeMap::new());
        for (client_id, member) in &self.members {
            if let Some(all) = &member.subscriptions {
                clients.push(*client_id);
                variants
                    .entry(all.get(topic).map_or("-", String::as_str))
                    .or_insert(client_id);
            }
        }
        let variants = listed(
            variants
                .iter()
                .map(|(filter, client_id)| format!("{client_id} [{filter}]")),
        );
        let clients = some_of(&clients);
        let cause = format!(
            "its clients subscribe to different topics or tags, so some messages are never consumed: {clients}; \
             for topic {topic}: {variants}"
        );
        let fix = "use the same subscription in all clients of a group, or use separate groups";
        error("consumer_group_subscriptions_differ", about, cause, fix)
            .with("clients", clients)
            .with("topic", topic)
            .with("filters", variants)
    }
}

/// The queues that have one cause, with the highest lag first.
struct Affected<'a> {
    group: &'a str,
    queues: Vec<&'a Verdict<'a>>,
    omitted_lag: i64,
}

impl Affected<'_> {
    fn about(&self) -> String {
        format!("consumer group {}", self.group)
    }

    fn lag(&self) -> i64 {
        self.queues
            .iter()
            .map(|one| one.queue.lag)
            .fold(self.omitted_lag, i64::saturating_add)
    }

    fn messages(&self) -> String {
        counted(self.lag(), "message")
    }

    fn topics(&self) -> String {
        listed(self.queues.iter().map(|one| subscribed_name(one.queue).to_owned()))
    }

    fn brokers(&self) -> String {
        listed(self.queues.iter().map(|one| one.report.broker_name.clone()))
    }

    fn clients(&self) -> String {
        listed(self.queues.iter().filter_map(|one| one.client.map(str::to_owned)))
    }

    fn names(&self) -> String {
        let name =
            |one: &&Verdict<'_>| format!("{}/{}/{}", one.queue.topic, one.report.broker_name, one.queue.queue_id);
        listed(self.queues.iter().map(name))
    }

    /// The command that prints the head of the first queue.
    fn print_head(&self) -> String {
        let Verdict { report, queue, .. } = self.queues[0];
        let (topic, broker) = (shell_word(&queue.topic), shell_word(&report.broker_name));
        let (queue_id, offset) = (queue.queue_id, queue.head_offset.unwrap_or(0));
        format!("mqadmin queryMsgByOffset -t {topic} -b {broker} -i {queue_id} -o {offset}")
    }

    /// The command that moves the head of the first queue to the dead letters.
    fn unblock_head(&self) -> String {
        let Verdict { report, queue, .. } = self.queues[0];
        let [group, topic, broker] = [self.group, &queue.topic, &report.broker_name].map(shell_word);
        let (queue_id, offset) = (queue.queue_id, queue.head_offset.unwrap_or(0));
        format!("mqadmin group unblock -g {group} -t {topic} -b {broker} -q {queue_id} -o {offset}")
    }

    fn disabled(&self) -> Finding {
        let (topics, masters) = (self.topics(), self.brokers());
        let cause = format!(
            "it may not read {topics} on {masters}, and is {} behind there",
            self.messages()
        );
        let fix = "check the group's consumeEnable and forbidden topics, the topic's perm and readQueueNums, and brokerPermission";
        let finding = warning("consumer_group_forbidden", self.about(), cause, fix);
        finding.with("topics", topics).with("masters", masters)
    }

    fn no_master(&self) -> Finding {
        let brokers = self.brokers();
        let cause = format!(
            "it is {} behind on {brokers}, whose master is unavailable",
            self.messages()
        );
        let fix = "start the master; pop, gRPC and orderly consumers cannot use a slave";
        warning("consumer_group_no_master", self.about(), cause, fix).with("brokers", brokers)
    }

    fn no_consumer(&self, has_members: bool) -> Finding {
        if self.queues[0].report.backlog.lane.is_some() {
            return super::lanes::no_consumer(self.group, self.lag());
        }
        let topics = self.topics();
        let mut cause = format!("it is {} behind ({topics}) and has no consumer", self.messages());
        let fix = if has_members {
            cause = format!("{cause} for {}", self.names());
            "check that its clients subscribe to these queues and may read them, and that their IDs are unique"
        } else if self.queues.iter().any(|one| one.queue.in_flight > 0) {
            "it has unacknowledged messages; check that its consumers are running"
        } else {
            // Deleting the group is no advice: its consumers may only be down, and would lose their offsets.
            "start a consumer, and check its name server address and permissions"
        };
        warning("consumer_group_offline", self.about(), cause, fix).with("topics", topics)
    }

    fn awaiting_lock(&self) -> Finding {
        let holders = self.queues.iter().filter_map(|one| one.queue.departed_holder.clone());
        let (clients, queues) = (listed(holders), self.names());
        let cause = format!(
            "client {clients} has left without releasing its lock of {queues}, which delays {}",
            self.messages()
        );
        let fix = "wait: the lock expires 60 s after its last renewal, and another client takes it within 20 s more; \
                   a consumer that shuts down cleanly releases its locks";
        let finding = warning("consumer_group_awaits_lock", self.about(), cause, fix);
        finding.with("clients", clients).with("queues", queues)
    }

    fn stuck(&self) -> Finding {
        let (clients, queues, first) = (self.clients(), self.names(), self.queues[0]);
        let seconds = self.queues.iter().map(|one| one.stalled_ms / 1000).min().unwrap_or(0);
        let cause = format!(
            "client {clients} is stuck: no progress for {seconds} s in {queues}, with a lag of {}",
            self.messages()
        );
        let (group, client) = (shell_word(self.group), shell_word(first.client.unwrap_or_default()));
        let exclude = format!("mqadmin group exclude -g {group} --client {client}");
        let command = if first.queue.activity.as_ref().is_some_and(|one| one.polled_ms.is_some()) {
            // A gRPC client cannot be queried through the broker.
            "jstack PID".to_owned()
        } else {
            format!("mqadmin consumerStatus -g {group} -i {client} -s")
        };
        let fix = format!(
            "move its queues to the group's other clients with `{exclude}`; then check its log for denied requests, \
             find the blocked listener in a thread dump (`{command}`), or restart it"
        );
        warning("consumer_group_stuck", self.about(), cause, fix)
            .with("clients", clients)
            .with("queues", queues)
            .with("seconds", seconds)
            .with("exclude", exclude)
            .with("command", command)
    }

    fn failing_head(&self) -> Finding {
        let (clients, queues, command) = (self.clients(), self.names(), self.print_head());
        let cause = format!(
            "client {clients} fails to process the first FIFO message of {queues}, which blocks {}",
            self.messages()
        );
        let unblock = self.unblock_head();
        let fix = format!(
            "print the message with `{command}`, and find why the listener fails or does not return; \
             to continue without it, move it to the dead letters with `{unblock}`"
        );
        warning("consumer_group_fifo_head_failing", self.about(), cause, fix)
            .with("clients", clients)
            .with("queues", queues)
            .with("command", command)
            .with("unblock", unblock)
    }

    fn failing_messages(&self) -> Finding {
        let (topics, command) = (self.topics(), self.print_head());
        let cause = format!(
            "its clients fail to process most messages of {topics}, and it is {} behind",
            self.messages()
        );
        let fix = format!("check the consumers' logs before the messages become dead letters; `{command}` prints one");
        let finding = warning("consumer_group_messages_failing", self.about(), cause, fix);
        finding.with("topics", topics).with("command", command)
    }

    fn quota(&self) -> Finding {
        let quotas = self.queues.iter().filter_map(|one| one.queue.quota.as_ref());
        let (quota, brokers) = (listed(quotas.map(ToString::to_string)), self.brokers());
        let cause = format!(
            "it is {} behind, and is limited on {brokers} by the {quota}",
            self.messages()
        );
        let fix = "unless this is intended, raise the quota with `mqadmin quota update`; more consumers do not help";
        let finding = warning("consumer_group_throttled", self.about(), cause, fix);
        finding.with("quota", quota).with("brokers", brokers)
    }

    fn broker_memory(&self) -> Finding {
        let shares = self
            .queues
            .iter()
            .filter_map(|one| one.report.backlog.full_share.clone());
        let (share, brokers) = (listed(shares), self.brokers());
        let cause = format!(
            "it is {} behind on {brokers}, where consumers wait for the memory share {share}",
            self.messages()
        );
        let fix = "run `mqadmin doctor` to find the largest holder of that share, or give the broker more memory";
        let finding = warning("consumer_group_awaits_memory", self.about(), cause, fix);
        finding.with("share", share).with("brokers", brokers)
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate need not be exact")]
    fn rate(&self, count: fn(&Period) -> i64) -> String {
        let all = self.queues.iter().filter_map(|one| one.queue.activity.as_ref());
        let rates = all.map(|activity| {
            let [earlier, later] = &activity.periods;
            (count(earlier) + count(later)) as f64 * 1000.0 / (earlier.length_ms + later.length_ms).max(1) as f64
        });
        format!("{:.1}", rates.sum::<f64>())
    }

    fn slow(&self) -> Finding {
        let (consumed, produced) = (self.rate(|period| period.consumed), self.rate(|period| period.produced));
        let topics = self.topics();
        let cause = format!(
            "consumption is slower than production ({consumed} and {produced} messages per second), \
             and it is {} behind ({topics})",
            self.messages()
        );
        let fix = "speed up the listener, or add threads or consumers; each pull consumer needs a queue of its own";
        warning("consumer_group_slow", self.about(), cause, fix)
            .with("consumed", consumed)
            .with("produced", produced)
            .with("topics", topics)
    }

    fn awaiting_retry(&self) -> Finding {
        let (queues, command) = (self.names(), self.print_head());
        let cause = format!("the oldest message of {queues} was not acknowledged, and awaits its next delivery");
        let fix = format!("if this persists, print it with `{command}` and check the consumer's log");
        let finding = info("consumer_group_awaiting_retry", self.about(), cause, fix);
        finding.with("queues", queues).with("command", command)
    }
}

/// Lists the first distinct names, and counts the others.
pub(super) fn listed(names: impl Iterator<Item = String>) -> String {
    let names: BTreeSet<String> = names.collect();
    some_of(&Vec::from_iter(names.iter().map(String::as_str)))
}
