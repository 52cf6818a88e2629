//! The requests of a row in the remoting protocol, to the broker or through the proxy.

use super::cluster::{Cluster, route_request};
use super::load::{Connection, Event};
use super::scenario::{Filter, Interface, Kind, Reader, Scenario, TOPIC, due_time, key_of, message_id, unix_time};
use counts::{BROKER, Client, Request, Response, commit_request, length};
use serde_json::json;
use std::collections::HashMap;
use std::io;
use std::ops::Range;

const PULL_MESSAGE: i32 = 11;
const SEND_MESSAGE_V2: i32 = 310;
const SEND_BATCH_MESSAGE: i32 = 320;
const POP_MESSAGE: i32 = 200_050;
const ACK_MESSAGE: i32 = 200_051;
const NOTIFICATION: i32 = 200_054;
const POP_LITE_MESSAGE: i32 = 200_070;
const LITE_SUBSCRIPTION_CTL: i32 = 200_071;
/// `PULL_NOT_FOUND`, `PULL_RETRY_IMMEDIATELY` and `POLLING_TIMEOUT`.
const NO_MESSAGE: [i64; 3] = [19, 20, 210];
const INVISIBLE_MS: &str = "600000";
const POLLING_MS: &str = "15000";

enum Call {
    Send,
    Commit,
    Notification(usize),
    Poll(usize),
    Ack(usize),
}

pub(super) struct Remoting<'a> {
    scenario: &'a Scenario,
    client: Client,
    unwritten: Vec<Request>,
    /// By opaque.
    calls: HashMap<u64, Call>,
    /// The next offset of each slot that pulls.
    queue_offsets: Vec<u64>,
}

impl<'a> Remoting<'a> {
    pub(super) fn open(cluster: &Cluster, scenario: &'a Scenario) -> io::Result<Remoting<'a>> {
        let is_proxied = scenario.interface == Interface::Proxy;
        let mut client = Client::connect(if is_proxied { cluster.proxy } else { cluster.broker }, None)?;
        // The proxy learns the address of the broker from its client's route queries.
        client.call(is_proxied.then(route_request))?;
        if scenario.feature.kind == Kind::Lite {
            client.call((0..scenario.subscribers).map(|subscriber| {
                let subscription = json!({
                    "action": "PARTIAL_ADD", "clientId": subscriber.to_string(), "group": scenario.group_of(subscriber),
                    "topic": TOPIC, "liteTopicSet": scenario.lite_topics(subscriber).collect::<Vec<_>>(),
                });
                let body = json!({"subscriptionSet": [subscription]});
                Request::new(LITE_SUBSCRIPTION_CTL, &[], body.to_string().into())
            }))?;
        }
        Ok(Remoting {
            scenario,
            client,
            unwritten: Vec::new(),
            calls: HashMap::new(),
            queue_offsets: vec![0; scenario.slots().len()],
        })
    }

    fn start(&mut self, call: Call, request: Request) {
        let opaque = u64::from(self.client.next_opaque()) + self.unwritten.len() as u64;
        self.calls.insert(opaque, call);
        self.unwritten.push(request);
    }

    fn properties_of(&self, message: usize) -> String {
        let scenario = self.scenario;
        let special = match scenario.feature.kind {
            Kind::Plain | Kind::Batch | Kind::Compacted => String::new(),
            Kind::Fifo => format!("__SHARDINGKEY\u{1}customer-{}\u{2}", scenario.queue_of(message)),
            Kind::DelayLevel => "DELAY\u{1}1\u{2}".to_owned(),
            Kind::Timer => format!("TIMER_DELIVER_MS\u{1}{}\u{2}", due_time().as_millis()),
            Kind::Transaction => "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}order-service\u{2}".to_owned(),
            Kind::Priority => format!("_SYS_MSG_PRIORITY_\u{1}{}\u{2}", scenario.queue_of(message)),
            Kind::Lite => format!("__LITE_TOPIC\u{1}{}\u{2}", scenario.lite_topic_of(message)),
            Kind::Lmq(_) => {
                let lmqs: Vec<String> = scenario.subscribers_of(message).map(lmq_of).collect();
                format!("INNER_MULTI_DISPATCH\u{1}{}\u{2}", lmqs.join(","))
            }
        };
        let (key, id, tag) = (key_of(message), message_id(message), scenario.tag_of(message));
        format!("KEYS\u{1}{key}\u{2}UNIQ_KEY\u{1}{id}\u{2}WAIT\u{1}true\u{2}TAGS\u{1}{tag}\u{2}{special}")
    }

    /// The magic, the checksum and the flag are 0.
    fn batch_entry(&self, message: usize) -> Vec<u8> {
        let (body, properties) = (self.scenario.body_of(message), self.properties_of(message));
        let fields = [22 + body.len() + properties.len(), 0, 0, 0, body.len()].map(length);
        [
            fields.as_flattened(),
            &body,
            &length(properties.len())[2..],
            properties.as_bytes(),
        ]
        .concat()
    }

    /// `code` is that of a pull, a notification or a pop.
    fn poll_request(&self, code: i32, slot: usize, may_wait: bool) -> Request {
        let (scenario, (subscriber, queue)) = (self.scenario, self.scenario.place_of(slot));
        let (group, expression) = (scenario.group_of(subscriber), scenario.expression_of(subscriber));
        let filter = if scenario.feature.filter == Filter::Sql {
            "SQL92"
        } else {
            "TAG"
        };
        let topic = match scenario.feature.kind {
            Kind::Lmq(_) => lmq_of(subscriber),
            _ => TOPIC.to_owned(),
        };
        let (most, polling_ms) = (
            scenario.receive_max().to_string(),
            if may_wait { POLLING_MS } else { "0" },
        );
        let (queue_offset, now_ms) = (
            self.queue_offsets[slot].to_string(),
            unix_time().as_millis().to_string(),
        );
        let specific: &[(&str, &str)] = match code {
            PULL_MESSAGE => &[
                ("commitOffset", &queue_offset),
                ("expressionType", filter),
                ("maxMsgNums", &most),
                ("queueId", &queue.to_string()),
                ("queueOffset", &queue_offset),
                ("subVersion", "0"),
                ("subscription", &expression),
                ("suspendTimeoutMillis", polling_ms),
                // It commits an offset, may be held, and includes the subscription.
                ("sysFlag", if may_wait { "7" } else { "5" }),
            ],
            POP_LITE_MESSAGE => &[
                ("bornTime", &now_ms),
                ("clientId", &subscriber.to_string()),
                ("invisibleTime", INVISIBLE_MS),
                ("maxMsgNum", &most),
                ("pollTime", polling_ms),
            ],
            _ => &[
                ("bornTime", &now_ms),
                ("exp", &expression),
                ("expType", filter),
                ("initMode", "0"),
                ("invisibleTime", INVISIBLE_MS),
                ("maxMsgNums", &most),
                ("order", &(scenario.feature.kind == Kind::Fifo).to_string()),
                ("pollTime", polling_ms),
                ("queueId", "-1"),
            ],
        };
        let common = [("bname", BROKER), ("consumerGroup", &group), ("topic", &topic)];
        Request::new(code, &[&common, specific].concat(), Vec::new())
    }

    fn on_polled(&mut self, slot: usize, mut response: Response) -> io::Result<Event> {
        if !NO_MESSAGE.iter().any(|code| response.header["code"] == *code) {
            response = response.checked()?;
        }
        let (is_pull, mut is_at_end) = (self.scenario.feature.reader == Reader::Pull, false);
        if is_pull {
            let next = response.field("nextBeginOffset")?.parse().map_err(io::Error::other)?;
            is_at_end = std::mem::replace(&mut self.queue_offsets[slot], next) == next;
        }
        let (mut rest, mut messages) = (&response.body[..], Vec::new());
        while !rest.is_empty() {
            let invalid = || io::Error::other("a response has a corrupt message");
            let record = Record::take(&mut rest).ok_or_else(invalid)?;
            let message = self.scenario.number_in(record.body).ok_or_else(invalid)?;
            messages.push(message);
            if !is_pull {
                self.start(Call::Ack(slot), self.ack_request(slot, &response, &record, message)?);
            }
        }
        Ok(Event::Received {
            slot,
            messages,
            is_at_end,
        })
    }

    fn ack_request(&self, slot: usize, popped: &Response, record: &Record, message: usize) -> io::Result<Request> {
        let lite_topic = (self.scenario.feature.kind == Kind::Lite).then(|| self.scenario.lite_topic_of(message));
        let (queue, queue_offset) = (record.queue.to_string(), record.queue_offset.to_string());
        let (queue, start, queue_offset) = if lite_topic.is_some() {
            ("0", Some("0"), record.property("INNER_MULTI_QUEUE_OFFSET"))
        } else {
            let (mut starts, prefix) = (popped.field("startOffsetInfo")?.split(';'), format!("0 {queue} "));
            (
                &*queue,
                starts.find_map(|entry| entry.strip_prefix(&prefix)),
                Some(&*queue_offset),
            )
        };
        let missing = || io::Error::other(format!("a popped message has no offset: {}", popped.header));
        let (start, queue_offset) = start.zip(queue_offset).ok_or_else(missing)?;
        let (time, revive_queue) = (popped.field("popTime")?, popped.field("reviveQid")?);
        let handle = format!("{start} {time} {INVISIBLE_MS} {revive_queue} 0 {BROKER} {queue} {queue_offset}");
        let group = self.scenario.group_of(slot);
        let mut fields = vec![
            ("bname", BROKER),
            ("consumerGroup", &group),
            ("extraInfo", &handle),
            ("offset", queue_offset),
            ("queueId", queue),
            ("topic", TOPIC),
        ];
        fields.extend(lite_topic.as_deref().map(|name| ("liteTopic", name)));
        Ok(Request::new(ACK_MESSAGE, &fields, Vec::new()))
    }
}

impl Connection for Remoting<'_> {
    fn send(&mut self, messages: Range<usize>) {
        let (first, count, kind) = (messages.start, messages.len(), self.scenario.feature.kind);
        let (code, properties, body) = if kind == Kind::Batch {
            let entries: Vec<Vec<u8>> = messages.map(|message| self.batch_entry(message)).collect();
            (SEND_BATCH_MESSAGE, "WAIT\u{1}true\u{2}".to_owned(), entries.concat())
        } else {
            (SEND_MESSAGE_V2, self.properties_of(first), self.scenario.body_of(first))
        };
        let fields = [
            ("a", "order-service"),
            ("b", TOPIC),
            ("c", "TBW102"),
            ("d", "4"),
            ("e", &self.scenario.queue_of(first / count).to_string()),
            ("f", if kind == Kind::Transaction { "4" } else { "0" }),
            ("g", &unix_time().as_millis().to_string()),
            ("h", "0"),
            ("i", &properties),
            ("j", "0"),
            ("k", "false"),
            ("m", &(kind == Kind::Batch).to_string()),
            ("n", BROKER),
        ];
        self.start(Call::Send, Request::new(code, &fields, body));
    }

    fn poll(&mut self, slot: usize, may_wait: bool) {
        let (call, code) = match (self.scenario.feature.reader, self.scenario.feature.kind) {
            (Reader::Pull, _) => (Call::Poll(slot), PULL_MESSAGE),
            (Reader::Notification, _) if may_wait => (Call::Notification(slot), NOTIFICATION),
            (_, Kind::Lite) => (Call::Poll(slot), POP_LITE_MESSAGE),
            _ => (Call::Poll(slot), POP_MESSAGE),
        };
        self.start(call, self.poll_request(code, slot, may_wait));
    }

    fn next_event(&mut self) -> io::Result<Event> {
        loop {
            if !self.client.has_input() {
                self.client.submit(self.unwritten.drain(..))?;
            }
            let response = self.client.receive_unchecked()?;
            let call = response.header["opaque"]
                .as_u64()
                .and_then(|opaque| self.calls.remove(&opaque));
            match call.ok_or_else(|| io::Error::other(format!("a response has no request: {}", response.header)))? {
                Call::Send if self.scenario.feature.kind == Kind::Transaction => {
                    self.start(Call::Commit, commit_request(TOPIC, &response.checked()?)?);
                }
                Call::Send | Call::Commit => return response.checked().map(|_response| Event::Sent),
                Call::Notification(slot) => response.checked().map(|_response| self.poll(slot, false))?,
                Call::Poll(slot) => return self.on_polled(slot, response),
                Call::Ack(slot) => return response.checked().map(|_response| Event::Acknowledged { slot }),
            }
        }
    }
}

fn lmq_of(subscriber: usize) -> String {
    format!("%LMQ%device-{subscriber}")
}

/// A stored message with IPv4 hosts.
struct Record<'a> {
    queue: u32,
    queue_offset: u64,
    body: &'a [u8],
    /// The topic and the properties.
    tail: &'a [u8],
}

impl<'a> Record<'a> {
    fn take(bytes: &mut &'a [u8]) -> Option<Record<'a>> {
        let number = |bytes: &[u8], at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let record = bytes.split_off(..number(bytes, 0)? as usize)?;
        let (body, tail) = record.get(88..)?.split_at_checked(number(record, 84)? as usize)?;
        Some(Record {
            queue: number(record, 12)?,
            queue_offset: u64::from_be_bytes(*record[20..].first_chunk()?),
            body,
            tail,
        })
    }

    fn property(&self, name: &str) -> Option<&'a str> {
        let properties = self.tail.get(usize::from(*self.tail.first()?) + 3..)?;
        let mut pairs = str::from_utf8(properties).ok()?.split('\u{2}');
        pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('\u{1}'))
    }
}
