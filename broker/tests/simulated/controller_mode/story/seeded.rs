//! Consumers start late, change their tags, crash, seek, fail and are reset, while messages expire and masters fail
//! over. Each verdict must agree with what their listeners did.
#![expect(clippy::print_stdout, reason = "the seed and the counts are shown with --nocapture")]

use crate::admin::ok;
use crate::controller_mode::pops::acknowledge;
use crate::controller_mode::{Group, Member};
use crate::world::{LIMIT, Response, seed};
use bytes::Bytes;
use metadata::story::{Note, Story, Verdict};
use protocol::body::heartbeat::{ConsumerData, HeartbeatData, MessageModel};
use protocol::body::subscription::SubscriptionData;
use protocol::body::{from_slice, to_java_json};
use protocol::header_writer::HeaderWriter;
use protocol::message::record::Records;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

const SEEDS: u64 = 6;
const STEPS: usize = 700;
/// The first sends its tags with each pull, the second registers them, and the third pops.
const GROUPS: [&str; 3] = ["own", "push", "g"];
const POPS: usize = 2;
const FILTERS: [&str; 4] = ["*", "A", "B", "A||B"];
/// A master that fails may not have logged the deliveries of this many steps.
const UNLOGGED_STEPS: usize = 25;

/// A message's number is its queue offset.
fn tag_of(number: i64) -> &'static str {
    ["A", "B", "C"][usize::try_from(number % 3).unwrap()]
}

fn selects(filter: &str, number: i64) -> bool {
    filter == "*" || filter.contains(tag_of(number))
}

/// What a group's applications and its operator did.
#[derive(Default)]
struct Truth {
    /// The step at which a listener last received each message.
    seen: BTreeMap<i64, usize>,
    /// Those that a listener received just before a failover, or had yet to process then.
    unlogged: BTreeSet<i64>,
    succeeded: BTreeSet<i64>,
    failed: BTreeSet<i64>,
    /// The dead letters that were not redelivered.
    dead: BTreeSet<i64>,
    filters: BTreeSet<&'static str>,
    resets: Vec<i64>,
    start: i64,
}

/// A pull consumer's state in one queue.
#[derive(Default)]
struct Queue {
    next: i64,
    /// The queue offset, number and physical offset of the messages that wait for the listener.
    cached: VecDeque<(i64, i64, String)>,
}

impl Queue {
    fn consumed(&self) -> i64 {
        self.cached.front().map_or(self.next, |message| message.0)
    }
}

struct Consumer {
    rpc: RpcClient,
    filter: &'static str,
    version: i64,
    /// The topic's queue, and the retry queue.
    queues: [Queue; 2],
}

struct Run {
    group: Group,
    replicas: [Member; 2],
    random: u64,
    step: usize,
    sent: i64,
    purged: i64,
    truths: [Truth; 3],
    consumers: [Option<Consumer>; 3],
    /// The connections of former members that have not left.
    idle: Vec<RpcClient>,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.disconnect_all();
    }
}

impl Run {
    fn below(&mut self, bound: i64) -> i64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        i64::try_from(self.random >> 33).unwrap() % bound
    }

    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(i64::try_from(bound).unwrap())).unwrap()
    }

    fn admin(&self, code: Code, fields: &[(&'static str, &str)], body: &[u8]) -> Response {
        self.group
            .request(&self.replicas[0].address(), code, fields, body)
            .unwrap()
    }

    fn consumer(&mut self, index: usize) -> &mut Consumer {
        self.consumers[index].as_mut().unwrap()
    }

    /// Uses the connection of a group's consumer.
    fn request(&mut self, index: usize, code: Code, fields: &[(&'static str, &str)], body: &[u8]) -> Response {
        let fields = Vec::from_iter(fields.iter().map(|&(key, value)| (key, value.to_owned())));
        let (rpc, address) = (self.consumer(index).rpc.clone(), self.replicas[0].address());
        let body = Bytes::copy_from_slice(body);
        let request = async move {
            let fill = |out: &mut HeaderWriter<'_>| fields.iter().for_each(|(key, value)| out.put(key, value));
            Response(
                rpc.invoke(&address, code, fill, body, Duration::from_secs(10))
                    .await
                    .unwrap(),
            )
        };
        self.group
            .simulation
            .block_on(self.group.client, request, LIMIT)
            .unwrap()
    }

    fn close(&self, rpc: RpcClient) {
        let addresses = self.replicas.map(Member::address);
        let close = move || addresses.iter().for_each(|address| rpc.disconnect(address));
        self.group.simulation.on(self.group.client, close);
    }

    /// Simulated sockets must be dropped inside the simulation.
    fn disconnect_all(&mut self) {
        let consumers = Vec::from_iter(
            self.consumers
                .iter_mut()
                .filter_map(|consumer| Some(consumer.take()?.rpc)),
        );
        std::mem::take(&mut self.idle)
            .into_iter()
            .chain(consumers)
            .for_each(|rpc| self.close(rpc));
    }

    fn store(&self, topic: &str, number: i64, more: &str) {
        let properties = format!("UNIQ_KEY\u{1}m{number}\u{2}TAGS\u{1}{}\u{2}{more}", tag_of(number));
        let fields = [
            ("producerGroup", "p"),
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("defaultTopicQueueNums", "1"),
            ("queueId", "0"),
            ("sysFlag", "0"),
            ("bornTimestamp", "1"),
            ("flag", "0"),
            ("properties", &properties),
        ];
        ok(self.admin(Code::SEND_MESSAGE, &fields, number.to_string().as_bytes()));
    }

    fn send(&mut self) {
        self.store("T", self.sent, "");
        self.sent += 1;
    }

    fn topic_of(index: usize, queue: usize) -> String {
        [String::from("T"), format!("%RETRY%{}", GROUPS[index])][queue].clone()
    }

    fn stored_offset(&self, index: usize, queue: usize) -> Option<i64> {
        let topic = Run::topic_of(index, queue);
        let fields = [
            ("consumerGroup", GROUPS[index]),
            ("topic", &topic),
            ("queueId", "0"),
            ("setZeroIfNotFound", "false"),
        ];
        let response = self.admin(Code::QUERY_CONSUMER_OFFSET, &fields, b"");
        (response.code() == ResponseCode::SUCCESS).then(|| response.number("offset"))
    }

    /// Replaces a group's consumer, which loses its cached messages. A new group starts at the end of the queue.
    fn restart(&mut self, index: usize) {
        let connect = || RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
        let rpc = self.group.simulation.on(self.group.client, connect);
        let mut queues: [Queue; 2] = Default::default();
        queues[1].next = self.stored_offset(index, 1).unwrap_or(0);
        queues[0].next = self.stored_offset(index, 0).unwrap_or_else(|| {
            self.truths[index].start = self.sent;
            self.sent
        });
        // The clock of its host may be behind those of the earlier members.
        let version = i64::try_from(self.step).unwrap() + if self.below(4) == 0 { 1 } else { 10_000 };
        let filter = FILTERS[self.index(FILTERS.len())];
        self.truths[index].filters.insert(filter);
        let consumer = Consumer {
            rpc,
            filter,
            version,
            queues,
        };
        match self.consumers[index].replace(consumer) {
            Some(old) if self.below(3) == 0 => self.idle.push(old.rpc),
            Some(old) => self.close(old.rpc),
            None => {}
        }
        self.heartbeat(index);
    }

    fn heartbeat(&mut self, index: usize) {
        if GROUPS[index] != "push" {
            return;
        }
        let Consumer { filter, version, .. } = *self.consumer(index);
        let mut subscription = SubscriptionData::of_tags("T", filter).unwrap();
        subscription.sub_version = version;
        let data = ConsumerData {
            group_name: "push".to_owned(),
            message_model: MessageModel::Clustering,
            subscription_data_set: vec![subscription],
            ..ConsumerData::default()
        };
        let beat = HeartbeatData {
            client_id: format!("10.0.2.1@{version}"),
            consumer_data_set: vec![data].into_iter().collect(),
            ..HeartbeatData::default()
        };
        ok(self.request(index, Code::HEART_BEAT, &[], &to_java_json(&beat)));
    }

    fn pull(&mut self, index: usize, queue: usize) {
        let (topic, consumer) = (Run::topic_of(index, queue), self.consumer(index));
        let filter = if queue == 0 { consumer.filter } else { "*" };
        let state = &consumer.queues[queue];
        let [from, commit, version] = [state.next, state.consumed(), consumer.version].map(|number| number.to_string());
        let fields = [
            ("consumerGroup", GROUPS[index]),
            ("topic", &topic),
            ("queueId", "0"),
            ("queueOffset", &from),
            ("maxMsgNums", "3"),
            (
                "sysFlag",
                if GROUPS[index] == "push" && queue == 0 {
                    "1"
                } else {
                    "5"
                },
            ),
            ("commitOffset", &commit),
            ("suspendTimeoutMillis", "0"),
            ("subscription", filter),
            ("subVersion", &version),
            ("expressionType", "TAG"),
        ];
        let response = self.request(index, Code::PULL_MESSAGE, &fields, b"");
        let state = &mut self.consumer(index).queues[queue];
        match response.code() {
            ResponseCode::PULL_OFFSET_MOVED => state.cached.clear(),
            ResponseCode::SUCCESS | ResponseCode::PULL_NOT_FOUND | ResponseCode::PULL_RETRY_IMMEDIATELY => {}
            _unregistered => return self.heartbeat(index),
        }
        state.next = response.number("nextBeginOffset");
        for record in Records::new(response.0.body()).map(Result::unwrap) {
            let number = String::from_utf8_lossy(record.body).parse().unwrap();
            let message = (
                record.queue_offset.0,
                number,
                record.physical_offset.to_wire().to_string(),
            );
            state.cached.extend(selects(filter, number).then_some(message));
        }
    }

    /// Runs the listener for the cached messages, or for some of them.
    fn process(&mut self, index: usize, queue: usize) {
        for _message in 0..=self.below(6) {
            let Some((_offset, number, physical_offset)) = self.consumer(index).queues[queue].cached.pop_front() else {
                return;
            };
            self.truths[index].seen.insert(number, self.step);
            let level = match self.below(16) {
                0 => "-1",
                1 => "1",
                _ => {
                    self.truths[index].succeeded.insert(number);
                    continue;
                }
            };
            let fields = [
                ("group", GROUPS[index]),
                ("offset", &physical_offset),
                ("delayLevel", level),
            ];
            ok(self.request(index, Code::CONSUMER_SEND_MSG_BACK, &fields, b""));
            self.truths[index].failed.insert(number);
            self.truths[index].dead.extend((level == "-1").then_some(number));
        }
    }

    fn commit(&mut self, index: usize, queue: usize) {
        let (topic, offset) = (
            Run::topic_of(index, queue),
            self.consumer(index).queues[queue].consumed().to_string(),
        );
        let fields = [
            ("consumerGroup", GROUPS[index]),
            ("topic", &topic),
            ("queueId", "0"),
            ("commitOffset", &offset),
        ];
        self.request(index, Code::UPDATE_CONSUMER_OFFSET, &fields, b"");
    }

    /// A seek to a message that the consumer has cached looks like its consumption, so the target is outside those.
    fn seek(&mut self, index: usize) {
        let (distance, sent) = (self.below(20) - 10, self.sent);
        let queue = &mut self.consumer(index).queues[0];
        let target = if distance < 0 {
            queue.consumed() + distance
        } else {
            queue.next + 1 + distance
        };
        if (0..=sent).contains(&target) {
            *queue = Queue {
                next: target,
                cached: VecDeque::new(),
            };
            self.pull(index, 0);
        }
    }

    fn pop(&mut self) {
        let filter = self.consumer(POPS).filter;
        let fields = [
            ("consumerGroup", "g"),
            ("topic", "T"),
            ("queueId", "0"),
            ("maxMsgNums", "4"),
            ("invisibleTime", "3000"),
            ("pollTime", "0"),
            ("bornTime", "1"),
            ("initMode", "1"),
            ("exp", filter),
            ("expType", "TAG"),
        ];
        if self.stored_offset(POPS, 0).is_none() {
            self.truths[POPS].start = self.sent;
        }
        let popped = self.request(POPS, Code::POP_MESSAGE, &fields, b"");
        for record in Records::new(popped.0.body()).map(Result::unwrap) {
            let number = record.queue_offset.0;
            self.truths[POPS].seen.insert(number, self.step);
            if self.below(8) > 0 {
                self.truths[POPS].succeeded.insert(number);
                acknowledge(&self.group, self.replicas[0], &popped, number);
            }
        }
    }

    fn reset(&mut self, index: usize) {
        if self.stored_offset(index, 0).is_none() {
            return;
        }
        let target = (self.sent - self.below(25)).max(self.purged);
        let offset = target.to_string();
        let fields = [
            ("consumerGroup", GROUPS[index]),
            ("topic", "T"),
            ("queueId", "0"),
            ("commitOffset", &offset),
            ("reset", "true"),
        ];
        ok(self.admin(Code::UPDATE_CONSUMER_OFFSET, &fields, b""));
        self.truths[index].resets.push(target);
    }

    fn redeliver(&mut self, index: usize) {
        if let Some(number) = self.truths[index]
            .dead
            .pop_last()
            .filter(|&number| number >= self.purged)
        {
            self.store(&Run::topic_of(index, 1), number, "RETRY_TOPIC\u{1}T\u{2}");
        }
    }

    fn fail_over(&mut self) {
        let [master, slave] = self.replicas;
        self.group.simulation.kill(master.node);
        self.group.await_master(slave);
        self.group.simulation.restart(master.node);
        self.group
            .await_that("the slave is in sync", || self.group.state().in_sync == 2);
        self.replicas = [slave, master];
        for (truth, consumer) in self.truths.iter_mut().zip(&self.consumers) {
            let cached = consumer.iter().flat_map(|consumer| &consumer.queues[0].cached);
            truth.unlogged.extend(cached.map(|message| message.1));
            let recent = truth
                .seen
                .iter()
                .filter(|(_number, step)| **step + UNLOGGED_STEPS >= self.step);
            truth.unlogged.extend(recent.map(|(number, _step)| *number));
        }
    }

    fn act(&mut self) {
        let (index, queue, action) = (self.index(3), usize::from(self.below(4) == 0), self.below(1000));
        match action {
            0..300 => self.send(),
            300..304 => self.fail_over(),
            304..308 => {
                ok(self.admin(Code::PURGE_TOPIC, &[("topic", "T")], b""));
                self.purged = self.sent;
            }
            308..325 => self.reset(index),
            325..350 => self.restart(index),
            _ if self.consumers[index].is_none() => {}
            _ if index == POPS => self.pop(),
            350..360 => self.seek(index),
            360..380 => self.redeliver(index),
            380..440 => self.commit(index, queue),
            440..500 => self.pull(index, queue),
            _ => {
                self.pull(index, queue);
                self.process(index, queue);
            }
        }
        self.group.step();
        self.step += 1;
    }

    /// Checks the verdicts on some messages, and returns them.
    fn check(&self, numbers: Range<i64>, scan_bytes: &str) -> Vec<(String, i64, Verdict, Option<Note>)> {
        let mut verdicts = Vec::new();
        for number in numbers {
            let id = format!("m{number}");
            let fields = [("topic", "T"), ("msgId", &id), ("scanBytes", scan_bytes)];
            let story: Story = from_slice(ok(self.admin(Code::GET_MESSAGE_STORY, &fields, b"")).0.body()).unwrap();
            for told in story.groups {
                let index = GROUPS.iter().position(|name| *name == told.consumer_group).unwrap();
                let truth = &self.truths[index];
                let has_failed = truth.failed.contains(&number);
                let is_seen = truth.seen.contains_key(&number);
                // A verdict on a retry speaks of that copy.
                let is_unseen = !is_seen || has_failed || truth.unlogged.contains(&number);
                let admits_delivery = is_unseen || told.note == Some(Note::Uncommitted);
                let is_true = match (told.verdict, told.note) {
                    (Verdict::Consumed, _) | (Verdict::Waiting, Some(Note::Rewound)) => {
                        truth.succeeded.contains(&number)
                    }
                    (Verdict::FilteredOut, _) => {
                        admits_delivery && truth.filters.iter().any(|filter| !selects(filter, number))
                    }
                    (Verdict::Expired, _) => admits_delivery && number < self.purged,
                    (Verdict::Skipped, Some(Note::StartedLater)) => is_unseen && number < truth.start,
                    (Verdict::Skipped, Some(Note::Reset)) => {
                        is_unseen && truth.resets.iter().any(|&target| number < target)
                    }
                    (Verdict::Skipped, Some(Note::Dropped)) => is_seen,
                    (Verdict::DeadLetter, _) => has_failed && (truth.dead.contains(&number) || number < self.purged),
                    (Verdict::Retrying, _) => is_seen,
                    // A full history forgets earlier deliveries, but the group will receive the message all the same.
                    (Verdict::Waiting, _) => number >= self.purged && self.stored_offset(index, 0) <= Some(number),
                    (Verdict::InFlight | Verdict::Unknown, _) => true,
                    _ => false,
                };
                assert!(
                    is_true,
                    "step {}, message {number}, seen {is_seen}: {told:?}",
                    self.step
                );
                verdicts.push((told.consumer_group, number, told.verdict, told.note));
            }
        }
        verdicts
    }
}

/// Returns the final verdicts.
fn run(seed: u64) -> Vec<(Verdict, Option<Note>)> {
    println!("seed {seed}");
    let (group, master, slave) =
        Group::with_seed(seed).with_pair("messageDelayLevel=1s\ninitPopOffsetByCheckMsgInMem=false");
    let mut run = Run {
        group,
        replicas: [master, slave],
        random: seed,
        step: 0,
        sent: 0,
        purged: 0,
        truths: Default::default(),
        consumers: Default::default(),
        idle: Vec::new(),
    };
    run.send();
    for name in GROUPS {
        let config = format!(r#"{{"groupName":"{name}"}}"#);
        ok(run.admin(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.as_bytes()));
    }
    while run.step < STEPS {
        run.act();
        if run.step.is_multiple_of(20) {
            run.check((run.sent - 12).max(0)..run.sent, "0");
        }
    }
    // Pending retries become due, and invisible times and the scan for expired messages end.
    run.group.run_for(15);
    let verdicts = run.check(0..run.sent, "0");
    run.disconnect_all();
    run.fail_over();
    let later = run.check(0..run.sent, "1000000");
    let changed = Vec::from_iter(verdicts.iter().zip(&later).filter(|(before, after)| before != after));
    assert!(changed.is_empty() && verdicts.len() == later.len(), "{changed:?}");
    verdicts
        .into_iter()
        .map(|(_group, _number, verdict, note)| (verdict, note))
        .collect()
}

#[test]
fn every_verdict_agrees_with_what_the_consumers_did() {
    let all = Vec::from_iter((0..SEEDS).flat_map(|number| run(seed() * SEEDS + number)));
    let mut counts = BTreeMap::<String, usize>::new();
    for (verdict, note) in &all {
        *counts.entry(format!("{verdict:?} {note:?}")).or_default() += 1;
    }
    println!("{counts:#?}");
    let count = |wanted| all.iter().filter(|(verdict, _note)| *verdict == wanted).count();
    for verdict in [
        Verdict::Consumed,
        Verdict::FilteredOut,
        Verdict::Skipped,
        Verdict::Expired,
        Verdict::DeadLetter,
    ] {
        assert!(count(verdict) > 0, "no verdict was {verdict:?}");
    }
    assert!(count(Verdict::Unknown) * 4 < all.len(), "too many verdicts are unknown");
}
