//! The kinds of state that a store holds, and how a client creates and observes each.

use crate::admin::{create_group, create_topic, delete_topic, lists, ok};
use crate::pending_messages::{COMMIT, end, half};
use crate::pop::{acknowledge, pop};
use crate::static_topics::map_to_brokers;
use crate::story;
use crate::tiered::{bodies, query, read_all};
use crate::world::{Response, World};
use protocol::message::record::RecordView;
use protocol::request_code::RequestCode as Code;

/// An instance is stored before its segment is deleted, before the copy, and after the copy.
pub(super) const LABELS: [&str; 3] = ["evicted", "local", "later"];
/// After this time, everything that was pending is due.
pub(super) const WAIT_S: u64 = 105;
const TIMER: (&str, &str) = ("TIMER_DELAY_SEC", "100");
const INVISIBLE: (&str, &str) = ("invisibleTime", "100000");
/// A pop may end at the start of the local log, or at a gap.
const POLLS: usize = 6;

pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) kept: Kept,
    pub(super) store: fn(&World, &str),
    /// Returns the labels of the instances that are in effect, in order.
    pub(super) read: fn(&World) -> Vec<String>,
}

/// When an instance outlives its segment.
pub(super) enum Kept {
    Always,
    /// Apache RocketMQ lacks the feature, and the export reports that.
    UnlessExported,
    /// Like `IfTiered`, but a restore from the bucket and an export omit it.
    UnlessRebuilt,
    IfTiered,
    WhileLocal,
}

pub(super) const KINDS: &[Kind] = &[
    Kind {
        name: "message",
        kept: Kept::IfTiered,
        store: |world, label| drop(send(world, "Plain", ("KEYS", "key"), label)),
        read: |world| read_all(world, "Plain"),
    },
    Kind {
        name: "key index",
        kept: Kept::IfTiered,
        store: |world, label| drop(send(world, "Keyed", ("KEYS", "key"), label)),
        read: |world| bodies(&query(world, "Keyed", "key")),
    },
    Kind {
        name: "static topic",
        kept: Kept::IfTiered,
        store: |world, label| drop(ok(world.send("Static", 0, label.as_bytes()))),
        read: |world| read_all(world, "Static"),
    },
    Kind {
        name: "compacted topic",
        kept: Kept::Always,
        store: |world, label| drop(send(world, "Compacted", ("KEYS", label), label)),
        read: |world| read_all(world, "Compacted"),
    },
    Kind {
        name: "LMQ",
        kept: Kept::WhileLocal,
        store: |world, label| drop(send(world, "Multi", ("INNER_MULTI_DISPATCH", "%LMQ%a"), label)),
        read: |world| read_all(world, "%LMQ%a"),
    },
    Kind {
        name: "lite topic",
        kept: Kept::WhileLocal,
        store: |world, label| drop(send(world, "Parent", ("__LITE_TOPIC", "a"), label)),
        read: |world| read_all(world, "%LMQ%$Parent$a"),
    },
    Kind {
        name: "timer",
        kept: Kept::Always,
        store: |world, label| drop(send(world, "Timer", TIMER, label)),
        read: |world| read_all(world, "Timer"),
    },
    Kind {
        name: "recalled timer",
        kept: Kept::Always,
        store: |world, label| {
            let sent = send(world, "Recalled", TIMER, label);
            let handle = sent.0.ext().get("recallHandle").unwrap().to_cow().into_owned();
            let fields = [("producerGroup", "p"), ("topic", "Recalled"), ("recallHandle", &handle)];
            ok(world.request(Code::RECALL_MESSAGE, &fields, b""));
        },
        read: |world| labels(|label| !read_all(world, "Recalled").iter().any(|body| body == label)),
    },
    Kind {
        name: "delay level",
        kept: Kept::Always,
        store: |world, label| drop(send(world, "Delayed", ("DELAY", "2"), label)),
        read: |world| read_all(world, "Delayed"),
    },
    Kind {
        name: "open transaction",
        kept: Kept::Always,
        store: |world, label| drop(half(world, "Open", 0, "", label)),
        read: |world| labels(|label| world.checks().contains(&format!("Open: {label}"))),
    },
    Kind {
        name: "committed transaction",
        kept: Kept::IfTiered,
        store: |world, label| drop(ok(end(world, &half(world, "Ended", 0, "", label), "p", COMMIT))),
        read: |world| {
            let checks = world.checks().into_iter().filter(|check| check.starts_with("Ended"));
            read_all(world, "Ended").into_iter().chain(checks).collect()
        },
    },
    Kind {
        name: "in-flight and acknowledged pops",
        kept: Kept::Always,
        store: |world, label| {
            for body in [label, "acknowledged"] {
                ok(world.send("T", 0, body.as_bytes()));
            }
            let popped: Vec<_> = (0..POLLS).flat_map(|_| pop(world, &[INVISIBLE]).1).collect();
            assert_eq!(popped.len(), 2, "{popped:?}");
            acknowledge(world, &popped[1]);
        },
        read: |world| drain(|| pop(world, &[("maxMsgNums", "1")]).0),
    },
    Kind {
        name: "orderly pop",
        kept: Kept::Always,
        store: |world, label| {
            ok(world.send(&format!("Fifo-{label}"), 0, label.as_bytes()));
            assert_eq!(pop_orderly(world, label), [label]);
        },
        read: |world| LABELS.map(|label| pop_orderly(world, label)).concat(),
    },
    Kind {
        name: "dead letter",
        kept: Kept::IfTiered,
        store: |world, label| {
            let sent = ok(world.send("Failing", 0, label.as_bytes()));
            let pulled = world.pull("g", "Failing", 0, sent.number("queueOffset"));
            let offset = RecordView::decode(pulled.0.body()).unwrap().physical_offset.to_string();
            let fields = [("offset", &*offset), ("group", "g"), ("delayLevel", "-1")];
            ok(world.request(Code::CONSUMER_SEND_MSG_BACK, &fields, b""));
        },
        read: |world| read_all(world, "%DLQ%g"),
    },
    Kind {
        name: "read history",
        kept: Kept::UnlessRebuilt,
        store: |world, label| {
            let sent = send(world, "Told", ("UNIQ_KEY", label), label);
            // The retries of the group g could not all be checked once the log has lost its start.
            ok(world.pull("reader", "Told", 0, sent.number("queueOffset")));
            ok(world.commit("reader", "Told", 0, sent.number("queueOffset") + 1));
        },
        read: |world| labels(|label| story::is_consumed(world, "Told", label)),
    },
    Kind {
        name: "consumer offset",
        kept: Kept::IfTiered,
        store: |world, label| {
            create_group(world, label);
            let sent = ok(world.send("Offsets", 0, label.as_bytes()));
            ok(world.commit(label, "Offsets", 0, sent.number("queueOffset")));
        },
        read: |world| {
            labels(|label| {
                let offset = world.committed(label, "Offsets", 0).number("offset");
                bodies(&world.pull(label, "Offsets", 0, offset))
                    .first()
                    .is_some_and(|body| body == label)
            })
        },
    },
    Kind {
        name: "recreated topic",
        kept: Kept::IfTiered,
        store: |world, label| {
            ok(world.send(label, 0, b"deleted"));
            delete_topic(world, label);
            create_topic(world, label, 1, "");
            ok(world.send(label, 0, label.as_bytes()));
        },
        read: |world| LABELS.map(|label| read_all(world, label)).concat(),
    },
    Kind {
        name: "purged messages",
        kept: Kept::IfTiered,
        store: |world, label| {
            let topic = format!("Purged-{label}");
            ok(world.send(&topic, 0, b"purged"));
            ok(world.send(&topic, 1, b"purged"));
            assert_eq!(crate::expiry::purge(world, &topic, None), 2);
            ok(world.send(&topic, 0, label.as_bytes()));
        },
        read: |world| LABELS.map(|label| read_all(world, &format!("Purged-{label}"))).concat(),
    },
    Kind {
        name: "topic",
        kept: Kept::Always,
        store: |world, label| create_topic(world, &format!("topic-{label}"), 1, ""),
        read: |world| listed(world, Code::GET_ALL_TOPIC_CONFIG, "topic-"),
    },
    Kind {
        name: "group",
        kept: Kept::Always,
        store: |world, label| create_group(world, &format!("group-{label}")),
        read: |world| listed(world, Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "group-"),
    },
    Kind {
        name: "request mode",
        kept: Kept::Always,
        store: |world, label| {
            let mode = format!(r#"{{"topic":"T","consumerGroup":"{label}","mode":"POP","popShareQueueNum":0}}"#);
            ok(world.request(Code::SET_MESSAGE_REQUEST_MODE, &[], mode.as_bytes()));
        },
        read: |world| listed(world, Code::GET_ALL_MESSAGE_REQUEST_MODE, ""),
    },
    Kind {
        name: "user and ACL",
        kept: Kept::Always,
        store: |world, label| {
            let user = format!(r#"{{"username":"{label}","password":"secret","userType":"Normal"}}"#);
            ok(world.request(Code::AUTH_CREATE_USER, &[("username", label)], user.as_bytes()));
            let entry = r#"{"resource":"Topic:T","actions":["Pub"],"decision":"Allow"}"#;
            let subject = format!("User:{label}");
            let acl = format!(r#"{{"subject":"{subject}","policies":[{{"entries":[{entry}]}}]}}"#);
            ok(world.request(Code::AUTH_CREATE_ACL, &[("subject", &subject)], acl.as_bytes()));
        },
        read: |world| listed(world, Code::AUTH_LIST_ACL, "User:"),
    },
    Kind {
        name: "quota",
        kept: Kept::UnlessExported,
        store: |world, label| crate::quotas::set(world, &format!("group quota-{label} consume"), "bytes", 1000),
        read: |world| listed(world, Code::LIST_QUOTAS, "quota-"),
    },
];

pub(super) fn create_tables(world: &World) {
    create_topic(world, "Compacted", 1, "+cleanup.policy=COMPACTION");
    create_topic(world, "Parent", 1, "+message.type=LITE");
    ok(map_to_brokers(world, 1, &[("broker-a", 0, 0)]));
}

fn send(world: &World, topic: &str, (name, value): (&str, &str), body: &str) -> Response {
    ok(world.send_with(topic, 0, &format!("{name}\u{1}{value}\u{2}"), body.as_bytes()))
}

fn labels(holds: impl Fn(&str) -> bool) -> Vec<String> {
    LABELS
        .into_iter()
        .filter(|label| holds(label))
        .map(str::to_owned)
        .collect()
}

fn listed(world: &World, code: Code, prefix: &str) -> Vec<String> {
    labels(|label| lists(world, code, &format!("{prefix}{label}")))
}

/// Redeliveries have no order, so the bodies are sorted.
fn drain(poll: impl Fn() -> Response) -> Vec<String> {
    let mut found: Vec<String> = (0..POLLS).flat_map(|_| bodies(&poll())).collect();
    found.sort_by_key(|body| LABELS.iter().position(|label| label == body));
    found
}

fn pop_orderly(world: &World, label: &str) -> Vec<String> {
    drain(|| {
        pop(
            world,
            &[("topic", &format!("Fifo-{label}")), ("order", "true"), INVISIBLE],
        )
        .0
    })
}
