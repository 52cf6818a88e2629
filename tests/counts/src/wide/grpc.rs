//! The calls of a row in the gRPC protocol. The numbers of the fields are those of `apache.rocketmq.v2`.

use super::http2::{Http2, number};
use super::load::{Connection, Event};
use super::scenario::{Filter, Kind, Reader, Scenario, TOPIC, due_time, key_of, message_id, unix_time};
use counts::BROKER;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

const OK: u64 = 20_000;
const MESSAGE_NOT_FOUND: u64 = 40_401;
const PRODUCER_ID: &str = "order-service@1";
const INVISIBLE_TIME: Duration = Duration::from_secs(600);
const POLLING_TIME: Duration = Duration::from_secs(15);

enum Call {
    Send,
    /// A call of which only the status matters.
    Control,
    Poll(usize),
    Ack(usize),
}

pub(super) struct Grpc<'a> {
    scenario: &'a Scenario,
    http2: Http2<Call>,
    /// The next offset of each slot that pulls.
    queue_offsets: Vec<u64>,
}

impl<'a> Grpc<'a> {
    pub(super) fn open(address: SocketAddr, scenario: &'a Scenario) -> io::Result<Grpc<'a>> {
        let mut grpc = Grpc {
            scenario,
            http2: Http2::connect(address)?,
            queue_offsets: vec![0; scenario.slots().len()],
        };
        for subscriber in (0..scenario.subscribers).filter(|_subscriber| scenario.feature.kind == Kind::Lite) {
            let request = Writer::default()
                .resource(2, TOPIC)
                .resource(3, &scenario.group_of(subscriber));
            let request = scenario
                .lite_topics(subscriber)
                .fold(request, |request, name| request.bytes(4, name));
            grpc.http2.start(
                Call::Control,
                "SyncLiteSubscription",
                &client_id(subscriber),
                &request.0,
            );
            grpc.next_event()?;
        }
        Ok(grpc)
    }

    fn message(&self, message: usize) -> Writer {
        let scenario = self.scenario;
        let system = Writer::default()
            .bytes(1, scenario.tag_of(message))
            .bytes(2, key_of(message));
        let system = system
            .bytes(3, message_id(message))
            .number(5, 1)
            .time(7, unix_time())
            .bytes(8, "host");
        // Field 6 is the message type.
        let system = match scenario.feature.kind {
            Kind::Fifo => system
                .number(6, 2)
                .bytes(17, format!("customer-{}", scenario.queue_of(message))),
            Kind::Timer => system.number(6, 3).time(11, due_time()),
            Kind::Transaction => system.number(6, 4),
            Kind::Lite => system.number(6, 5).bytes(21, scenario.lite_topic_of(message)),
            Kind::Priority => system.number(6, 6).number(22, scenario.queue_of(message) as u64),
            _ => system.number(6, 1),
        };
        Writer::default()
            .resource(1, TOPIC)
            .bytes(3, system)
            .bytes(4, scenario.body_of(message))
    }

    fn on_polled(&mut self, slot: usize, responses: &[Fields]) -> Option<Event> {
        let (scenario, subscriber) = (self.scenario, self.scenario.place_of(slot).0);
        let (is_pull, mut is_at_end) = (scenario.feature.reader == Reader::Pull, false);
        if is_pull {
            let next = responses.iter().find_map(|response| response.number(3));
            let next = next.unwrap_or(self.queue_offsets[slot]);
            is_at_end = std::mem::replace(&mut self.queue_offsets[slot], next) == next;
        }
        let mut messages = Vec::new();
        for delivered in responses.iter().filter_map(|response| response.nested(2)) {
            let message = scenario.number_in(delivered.nested(4)?.0)?;
            messages.push(message);
            if !is_pull {
                let handle = delivered.nested(3)?.nested(12)?.0;
                let mut entry = Writer::default().bytes(1, message_id(message)).bytes(2, handle);
                if scenario.feature.kind == Kind::Lite {
                    entry = entry.bytes(3, scenario.lite_topic_of(message));
                }
                let request = Writer::default().resource(1, &scenario.group_of(subscriber));
                let request = request.resource(2, TOPIC).bytes(3, entry);
                self.http2
                    .start(Call::Ack(slot), "AckMessage", &client_id(subscriber), &request.0);
            }
        }
        Some(Event::Received {
            slot,
            messages,
            is_at_end,
        })
    }

    fn commit(&mut self, sent: Fields) -> Option<()> {
        let entry = sent.nested(2)?;
        let request = Writer::default().resource(1, TOPIC).bytes(2, entry.nested(2)?.0);
        let request = request.bytes(3, entry.nested(3)?.0).number(4, 1).number(5, 1);
        self.http2
            .start(Call::Control, "EndTransaction", PRODUCER_ID, &request.0);
        Some(())
    }
}

impl Connection for Grpc<'_> {
    fn send(&mut self, messages: Range<usize>) {
        let request = messages.fold(Writer::default(), |request, message| {
            request.bytes(1, self.message(message))
        });
        self.http2.start(Call::Send, "SendMessage", PRODUCER_ID, &request.0);
    }

    fn poll(&mut self, slot: usize, may_wait: bool) {
        let (scenario, (subscriber, queue)) = (self.scenario, self.scenario.place_of(slot));
        let queue = Writer::default().resource(1, TOPIC).number(2, queue as u64);
        let queue = queue.bytes(4, Writer::default().bytes(1, BROKER));
        let filter = Writer::default().number(1, if scenario.feature.filter == Filter::Sql { 2 } else { 1 });
        let filter = filter.bytes(2, scenario.expression_of(subscriber));
        let request = Writer::default()
            .resource(1, &scenario.group_of(subscriber))
            .bytes(2, queue);
        let request = request.number(4, scenario.receive_max() as u64);
        let polling = if may_wait { POLLING_TIME } else { Duration::ZERO };
        let (method, request) = match scenario.feature.reader {
            Reader::Pull => (
                "PullMessage",
                request
                    .number(3, self.queue_offsets[slot])
                    .bytes(5, filter)
                    .time(6, polling),
            ),
            reader => {
                let request = request.bytes(3, filter).time(5, INVISIBLE_TIME).time(7, polling);
                ("ReceiveMessage", request.number(6, (reader == Reader::Push).into()))
            }
        };
        self.http2
            .start(Call::Poll(slot), method, &client_id(subscriber), &request.0);
    }

    fn next_event(&mut self) -> io::Result<Event> {
        loop {
            let (call, bytes) = self.http2.next_response()?;
            let failed = || {
                io::Error::other(format!(
                    "a call returned {}",
                    bytes[..bytes.len().min(300)].escape_ascii()
                ))
            };
            let responses = split_responses(&bytes).ok_or_else(failed)?;
            let status = responses.iter().find_map(|response| response.nested(1)?.number(1));
            match (call, status.ok_or_else(failed)?) {
                (Call::Send, OK) if self.scenario.feature.kind == Kind::Transaction => {
                    self.commit(responses[0]).ok_or_else(failed)?;
                }
                (Call::Send | Call::Control, OK) => return Ok(Event::Sent),
                (Call::Poll(slot), OK | MESSAGE_NOT_FOUND) => {
                    return self.on_polled(slot, &responses).ok_or_else(failed);
                }
                (Call::Ack(slot), OK) => return Ok(Event::Acknowledged { slot }),
                _ => return Err(failed()),
            }
        }
    }
}

fn client_id(subscriber: usize) -> String {
    format!("billing@{subscriber}")
}

/// Each response follows a compression flag and its length.
fn split_responses(mut bytes: &[u8]) -> Option<Vec<Fields<'_>>> {
    let mut responses = Vec::new();
    while let Some(prefix) = bytes.split_off(..5) {
        responses.push(Fields(bytes.split_off(..number(&prefix[1..]))?));
    }
    Some(responses)
}

/// Encodes a protobuf message.
#[derive(Default)]
struct Writer(Vec<u8>);

impl AsRef<[u8]> for Writer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Writer {
    fn varint(mut self, mut value: u64) -> Writer {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
        self
    }

    fn number(self, field: u64, value: u64) -> Writer {
        self.varint(field << 3).varint(value)
    }

    fn bytes(self, field: u64, value: impl AsRef<[u8]>) -> Writer {
        let mut writer = self.varint(field << 3 | 2).varint(value.as_ref().len() as u64);
        writer.0.extend(value.as_ref());
        writer
    }

    fn resource(self, field: u64, name: &str) -> Writer {
        self.bytes(field, Writer::default().bytes(2, name))
    }

    fn time(self, field: u64, time: Duration) -> Writer {
        let value = Writer::default().number(1, time.as_secs());
        self.bytes(field, value.number(2, time.subsec_nanos().into()))
    }
}

/// An encoded protobuf message that has no fields of fixed width.
#[derive(Clone, Copy)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn number(self, field: u64) -> Option<u64> {
        self.find(field << 3).map(|(number, _bytes)| number)
    }

    fn nested(self, field: u64) -> Option<Fields<'a>> {
        self.find(field << 3 | 2).map(|(_length, bytes)| Fields(bytes))
    }

    fn find(mut self, wanted: u64) -> Option<(u64, &'a [u8])> {
        loop {
            let (key, number) = (self.take_varint()?, self.take_varint()?);
            let length = if key & 7 == 2 { number } else { 0 };
            let bytes = self.0.split_off(..usize::try_from(length).ok()?)?;
            if key == wanted {
                return Some((number, bytes));
            }
        }
    }

    fn take_varint(&mut self) -> Option<u64> {
        let bytes = self.0.split_off(..=self.0.iter().position(|&byte| byte < 0x80)?)?;
        Some(bytes.iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7F)))
    }
}
