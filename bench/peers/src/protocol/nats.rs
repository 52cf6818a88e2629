//! The text protocol of NATS, with JetStream. Each queue is a stream, because NATS is faster with several than with
//! one.

use super::{Counter, Protocol, Response, leading_number};
use crate::connection::{Connection, READ_BYTES};
use crate::options::Options;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::ops::ControlFlow;

/// The subscription for responses. That of a queue's messages has its consumer's index, which is always lower.
const RESPONSES: u64 = 1 << 16;

pub(super) struct Nats {
    /// For each queue, a publish up to the connection's name, which ends the reply subject.
    heads: Vec<Vec<u8>>,
    tail: Vec<u8>,
    pull_max: u64,
    topic: String,
}

impl Nats {
    pub(super) fn new(options: &Options, body: &[u8]) -> Nats {
        let head = |queue| format!("PUB {}-{queue} _INBOX.", options.topic).into_bytes();
        Nats {
            heads: (0..options.queues).map(head).collect(),
            tail: [format!(" {}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat(),
            pull_max: options.pull_max.into(),
            topic: options.topic.clone(),
        }
    }
}

impl Protocol for Nats {
    fn connect(&self, port: u16) -> io::Result<Connection> {
        let mut connection = Connection::open(port)?;
        // With `no_responders`, a publish to a missing stream gets a response.
        let settings = json!({ "verbose": false, "protocol": 1, "headers": true, "no_responders": true });
        let inbox = inbox(&connection);
        write!(connection.output, "CONNECT {settings}\r\nSUB {inbox} {RESPONSES}\r\n")?;
        connection.flush()?;
        Ok(connection)
    }

    fn create_topic(&self, connection: &mut Connection) -> io::Result<()> {
        for queue in 0..self.heads.len() {
            let stream = format!("{}-{queue}", self.topic);
            let settings = json!({ "name": stream, "subjects": [stream], "storage": "file", "num_replicas": 1 });
            call(connection, &format!("STREAM.CREATE.{stream}"), &settings.to_string())?;
        }
        Ok(())
    }

    fn append_send(&self, connection: &mut Connection, queue: u16) {
        connection.output.extend_from_slice(&self.heads[usize::from(queue)]);
        connection.output.extend_from_slice(&connection.name);
        connection.output.extend_from_slice(&self.tail);
    }

    fn take_response(&self, connection: &mut Connection) -> io::Result<Option<Response>> {
        Ok(take_message(connection)?.map(|message| {
            // A rejection starts with the key `error`, or is a status.
            if message.payload.starts_with(br#"{"stream":"#) {
                Ok(())
            } else {
                Err(message.text())
            }
        }))
    }

    /// Like the ordered consumer of the official clients, it keeps its state in memory and acknowledges nothing.
    fn read(
        &self,
        connection: &mut Connection,
        first_queue: usize,
        queue_offsets: &mut [u64],
        count: Counter,
    ) -> io::Result<ControlFlow<()>> {
        let mut consumers = Vec::new();
        for (index, queue_offset) in queue_offsets.iter_mut().enumerate() {
            let stream = format!("{}-{}", self.topic, first_queue + index);
            let consumer = Consumer::open(connection, &stream, index, *queue_offset == 0)?;
            *queue_offset += consumer.unrequested;
            consumers.push(consumer);
        }
        let mut unread: u64 = consumers.iter().map(|consumer| consumer.unrequested).sum();
        while unread > 0 {
            for consumer in &mut consumers {
                consumer.request_more(connection, self.pull_max)?;
            }
            connection.exchange(READ_BYTES)?;
            let messages = take_deliveries(connection, &mut consumers)?;
            unread -= messages;
            if count(messages).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        for consumer in consumers {
            write!(connection.output, "UNSUB {}\r\n", consumer.index)?;
        }
        Ok(ControlFlow::Continue(()))
    }
}

struct Consumer {
    index: usize,
    /// The names of the stream and the consumer, as they appear in subjects.
    path: String,
    unrequested: u64,
    in_flight: u64,
}

impl Consumer {
    /// The server keeps the position, so reading from the start needs a new consumer.
    fn open(connection: &mut Connection, stream: &str, index: usize, is_at_start: bool) -> io::Result<Consumer> {
        let (path, inbox) = (format!("{stream}.bench"), inbox(connection));
        write!(connection.output, "SUB {inbox}.{index} {index}\r\n")?;
        let response = if is_at_start {
            // This fails if there is no earlier consumer.
            drop(call(connection, &format!("CONSUMER.DELETE.{path}"), ""));
            let config = json!({ "durable_name": "bench", "ack_policy": "none", "mem_storage": true });
            let request = json!({ "stream_name": stream, "config": config }).to_string();
            call(connection, &format!("CONSUMER.CREATE.{path}"), &request)?
        } else {
            call(connection, &format!("CONSUMER.INFO.{path}"), "")?
        };
        let unexpected = || io::Error::other(format!("unexpected response {response}"));
        let unrequested = response["num_pending"].as_u64().ok_or_else(unexpected)?;
        Ok(Consumer {
            index,
            path,
            unrequested,
            in_flight: 0,
        })
    }

    /// As with the other brokers, a queue has one pull in flight.
    fn request_more(&mut self, connection: &mut Connection, pull_max: u64) -> io::Result<()> {
        if self.unrequested == 0 || self.in_flight > 0 {
            return Ok(());
        }
        let batch = self.unrequested.min(pull_max);
        self.unrequested -= batch;
        self.in_flight += batch;
        let reply = format!("{}.{}", inbox(connection), self.index);
        let operation = format!("CONSUMER.MSG.NEXT.{}", self.path);
        append_request(connection, &operation, &reply, &json!({ "batch": batch }).to_string())
    }
}

/// Returns the number of messages that have arrived.
fn take_deliveries(connection: &mut Connection, consumers: &mut [Consumer]) -> io::Result<u64> {
    let mut messages = 0;
    while let Some(message) = take_message(connection)? {
        let queue = usize::try_from(message.subscription).unwrap_or(usize::MAX);
        match consumers.get_mut(queue) {
            Some(consumer) if consumer.in_flight > 0 && !message.is_status => consumer.in_flight -= 1,
            _ => return Err(io::Error::other(format!("unexpected delivery {}", message.text()))),
        }
        messages += 1;
    }
    Ok(messages)
}

fn inbox(connection: &Connection) -> String {
    format!("_INBOX.{}", String::from_utf8_lossy(&connection.name))
}

fn append_request(connection: &mut Connection, operation: &str, reply: &str, request: &str) -> io::Result<()> {
    let length = request.len();
    write!(
        connection.output,
        "PUB $JS.API.{operation} {reply} {length}\r\n{request}\r\n"
    )
}

/// Calls the JetStream API and waits for the response.
fn call(connection: &mut Connection, operation: &str, request: &str) -> io::Result<Value> {
    append_request(connection, operation, &inbox(connection), request)?;
    loop {
        connection.exchange(READ_BYTES)?;
        if let Some(message) = take_message(connection)? {
            let response = serde_json::from_slice::<Value>(message.payload).ok();
            let response = response.filter(|response| response.get("error").is_none());
            return response.ok_or_else(|| io::Error::other(format!("{operation} failed: {}", message.text())));
        }
    }
}

struct Message<'a> {
    subscription: u64,
    /// The client publishes no headers, so only the server's statuses have them.
    is_status: bool,
    payload: &'a [u8],
}

impl Message<'_> {
    fn text(&self) -> String {
        String::from_utf8_lossy(self.payload).trim().to_owned()
    }
}

/// Returns the next message if it has arrived, and handles the lines before it.
fn take_message(connection: &mut Connection) -> io::Result<Option<Message<'_>>> {
    while let Some(line_end) = memchr::memchr(b'\n', connection.unparsed()) {
        let line = &connection.unparsed()[..=line_end];
        let invalid = || io::Error::other(format!("the broker sent {}", String::from_utf8_lossy(line).trim()));
        let is_status = line.starts_with(b"HMSG ");
        if is_status || line.starts_with(b"MSG ") {
            let (subscription, payload_bytes) = parse_message_line(line).ok_or_else(invalid)?;
            let length = line.len() + payload_bytes + b"\r\n".len();
            return Ok((length <= connection.unparsed().len()).then(|| Message {
                subscription,
                is_status,
                payload: &connection.take(length)[line_end + 1..][..payload_bytes],
            }));
        }
        if line.starts_with(b"-ERR") {
            return Err(invalid());
        }
        if connection.take(line_end + 1).starts_with(b"PING") {
            connection.output.extend_from_slice(b"PONG\r\n");
        }
    }
    Ok(None)
}

/// The third word is the subscription, and the last one is the length of the payload.
fn parse_message_line(line: &[u8]) -> Option<(u64, usize)> {
    let words = || line.split(|byte| *byte == b' ');
    let payload_bytes = u32::try_from(leading_number(words().next_back()?)?).ok()?;
    Some((leading_number(words().nth(2)?)?, payload_bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::tests::pair;

    #[test]
    fn messages_are_found_between_other_lines_however_they_are_split() {
        let (mut connection, mut broker) = pair();
        let input = b"INFO {}\r\nMSG bench3 3 $JS.ACK.1 4\r\na\r\nb\r\nPING\r\nHMSG x 65536 12 12\r\nNATS/1.0 503\r\n";
        broker.write_all(input).unwrap();
        let mut messages = Vec::new();
        for _byte in input {
            assert_eq!(connection.receive(1).unwrap(), 1);
            let message = take_message(&mut connection).unwrap();
            messages.extend(message.map(|message| (message.subscription, message.is_status, message.text())));
        }
        let expected = [(3, false, "a\r\nb".into()), (RESPONSES, true, "NATS/1.0 503".into())];
        assert_eq!(messages, expected);
        assert_eq!(connection.output, b"PONG\r\n");
    }
}
