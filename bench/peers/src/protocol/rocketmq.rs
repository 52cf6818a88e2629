//! RocketMQ's remoting protocol, with JSON headers like those of the Java client.
//!
//! A frame has its length, the length of the header, the header and the body.

mod pop;

use super::{Counter, OffsetKind, Protocol, Response, leading_number, length_field, now_ms};
use crate::connection::{Connection, hexadecimal};
use crate::options::{Command, Feature, Options};
use memchr::memmem::{self, Finder};
use serde_json::{Value, json};
use std::fmt;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::LazyLock;

const PULL_MESSAGE: u32 = 11;
const QUERY_CONSUMER_OFFSET: u32 = 14;
const UPDATE_AND_CREATE_TOPIC: u32 = 17;
const GET_BROKER_RUNTIME_INFO: u32 = 28;
const GET_MAX_OFFSET: u32 = 30;
const GET_MIN_OFFSET: u32 = 31;
const END_TRANSACTION: u32 = 37;
const SEND_MESSAGE_V2: u32 = 310;
const SEND_BATCH_MESSAGE: u32 = 320;
const SUCCESS: u64 = 0;
const PULL_NOT_FOUND: u64 = 19;
const ONE_WAY: u8 = 2;
/// Brokers index a message by its id, so every send replaces this text. Equal ids would make the index cheaper.
const ID_PLACEHOLDER: &str = "################################";

static CODE: LazyLock<Finder> = LazyLock::new(|| Finder::new(r#""code":"#));
static OPAQUE: LazyLock<Finder> = LazyLock::new(|| Finder::new(r#""opaque":"#));
static OFFSET: LazyLock<Finder> = LazyLock::new(|| Finder::new(r#""offset":""#));
static NEXT_OFFSET: LazyLock<Finder> = LazyLock::new(|| Finder::new(r#""nextBeginOffset":""#));
static MAX_OFFSET: LazyLock<Finder> = LazyLock::new(|| Finder::new(r#""maxOffset":""#));

pub(super) struct RocketMq {
    /// For each queue, a send up to its body. `filter` has one for each tag.
    heads: Vec<Vec<Template>>,
    body: Template,
    message_bytes: usize,
    /// The groups of `filter`. Each selects the tag that has its name.
    groups: Vec<String>,
    pull_max: u16,
    topic: String,
    feature: Option<Feature>,
}

impl RocketMq {
    pub(super) fn new(options: &Options, message: &[u8]) -> RocketMq {
        let (property, system_flag) = match options.feature {
            Some(Feature::Delay) => ("DELAY\u{1}1\u{2}", "0"),
            Some(Feature::Timer) => ("TIMER_DELAY_MS\u{1}1000\u{2}", "0"),
            Some(Feature::Transaction) => ("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}bench\u{2}", "4"),
            Some(Feature::Pop) | None => ("", "0"),
        };
        let properties = format!("{property}UNIQ_KEY\u{1}{ID_PLACEHOLDER}\u{2}WAIT\u{1}true\u{2}");
        let (code, body) = match options.batch {
            1 => (SEND_MESSAGE_V2, message.to_vec()),
            batch => (
                SEND_BATCH_MESSAGE,
                batch_entry(message, &properties).repeat(batch.into()),
            ),
        };
        let groups = (0..options.groups).filter(|_group| options.command == Command::Filter);
        let groups: Vec<String> = groups.map(|number| format!("tag{number}")).collect();
        let head = |queue: u16, tag: Option<&String>| {
            let properties = tag.map_or_else(String::new, |tag| tag_property(tag)) + &properties;
            // The short names are those of Apache's SendMessageRequestHeaderV2.
            let fields = json!({
                "a": "bench", "b": options.topic, "c": "TBW102", "d": "4", "e": queue.to_string(), "f": system_flag,
                "g": now_ms().to_string(), "h": "0", "i": properties, "j": "0", "k": "false",
                "m": (options.batch > 1).to_string(),
            });
            Template::new(frame_head(code, &fields, body.len()))
        };
        let heads = |queue| {
            (0..groups.len().max(1))
                .map(|tag| head(queue, groups.get(tag)))
                .collect()
        };
        RocketMq {
            heads: (0..options.queues).map(heads).collect(),
            body: Template::new(body),
            message_bytes: message.len(),
            groups,
            pull_max: options.pull_max,
            topic: options.topic.clone(),
            feature: options.feature,
        }
    }

    /// `sysFlag` 5 means that the request commits an offset and includes the subscription.
    fn append_pull(&self, output: &mut Vec<u8>, opaque: usize, queue: usize, queue_offset: u64) -> io::Result<()> {
        let (topic, pull_max) = (&self.topic, self.pull_max);
        let fields = format_args!(
            "\"consumerGroup\":\"{topic}\",\"topic\":\"{topic}\",\"queueId\":\"{queue}\",\
             \"queueOffset\":\"{queue_offset}\",\"maxMsgNums\":\"{pull_max}\",\"sysFlag\":\"5\",\
             \"commitOffset\":\"{queue_offset}\",\"suspendTimeoutMillis\":\"0\",\"subscription\":\"*\",\
             \"subVersion\":\"0\",\"expressionType\":\"TAG\""
        );
        append_request(output, PULL_MESSAGE, opaque, fields)
    }

    /// The fields that commit a half message. The `msgId` of its response ends with its physical offset.
    fn commit_fields(&self, sent: &Frame) -> io::Result<String> {
        let digits = sent.text(r#""msgId":""#)?.get(16..).unwrap_or_default();
        let physical_offset = u64::from_str_radix(digits, 16).map_err(|_error| sent.unexpected())?;
        let (queue_offset, id) = (sent.text(r#""queueOffset":""#)?, sent.text(r#""transactionId":""#)?);
        Ok(format!(
            "\"producerGroup\":\"bench\",\"topic\":\"{}\",\"tranStateTableOffset\":\"{queue_offset}\",\
             \"commitLogOffset\":\"{physical_offset}\",\"commitOrRollback\":\"8\",\
             \"fromTransactionCheck\":\"false\",\"msgId\":\"{id}\",\"transactionId\":\"{id}\"",
            self.topic
        ))
    }
}

impl Protocol for RocketMq {
    fn create_topic(&self, connection: &mut Connection) -> io::Result<()> {
        let queues = self.heads.len().to_string();
        let fields = json!({
            "topic": self.topic, "defaultTopic": "TBW102", "readQueueNums": queues, "writeQueueNums": queues,
            "perm": "6", "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0", "order": "false",
        });
        connection
            .output
            .extend(frame_head(UPDATE_AND_CREATE_TOPIC, &fields, 0));
        let frame = Frame::parse(connection.await_frame()?)?;
        match frame.number(&CODE)? {
            SUCCESS => Ok(()),
            _ => Err(frame.unexpected()),
        }
    }

    fn append_send(&self, connection: &mut Connection, queue: u16) {
        let heads = &self.heads[usize::from(queue)];
        heads[fastrand::usize(..heads.len())].append_to(connection);
        self.body.append_to(connection);
    }

    fn take_response(&self, connection: &mut Connection) -> io::Result<Option<Response>> {
        let Some(frame) = connection.take_frame()? else {
            return Ok(None);
        };
        let frame = Frame::parse(frame)?;
        Ok(Some(match frame.number(&CODE)? {
            SUCCESS if self.feature == Some(Feature::Transaction) => {
                let fields = self.commit_fields(&frame)?;
                append_request(&mut connection.output, END_TRANSACTION, 0, fields)?;
                Ok(())
            }
            SUCCESS => Ok(()),
            code => Err(format!("response code {code}")),
        }))
    }

    /// Like the Java consumer, it has one pull in flight per queue. Its opaque is the index of its offset.
    fn read(
        &self,
        connection: &mut Connection,
        first_queue: usize,
        queue_offsets: &mut [u64],
        count: Counter,
    ) -> io::Result<ControlFlow<()>> {
        if self.feature == Some(Feature::Pop) {
            return self.pop(connection, count);
        }
        let pull = |output: &mut Vec<u8>, index, queue_offset| {
            self.append_pull(output, index, first_queue + index, queue_offset)
        };
        let mut unfinished = queue_offsets.len();
        (0..unfinished).try_for_each(|index| pull(&mut connection.output, index, queue_offsets[index]))?;
        while unfinished > 0 {
            let pulled = Frame::parse(connection.await_frame()?)?.pulled(queue_offsets, self.message_bytes)?;
            if pulled.is_last {
                unfinished -= 1;
            } else {
                pull(&mut connection.output, pulled.queue, queue_offsets[pulled.queue])?;
            }
            if count(pulled.messages).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn pull_once(&self, connection: &mut Connection, queue_offsets: &mut [u64]) -> io::Result<u64> {
        for (queue, queue_offset) in queue_offsets.iter().enumerate() {
            self.append_pull(&mut connection.output, queue, queue, *queue_offset)?;
        }
        (0..queue_offsets.len())
            .map(|_pull| {
                Ok(Frame::parse(connection.await_frame()?)?
                    .pulled(queue_offsets, self.message_bytes)?
                    .messages)
            })
            .sum()
    }

    fn join_groups(&self, connection: &mut Connection) -> io::Result<()> {
        (0..self.groups.len()).try_for_each(|slot| self.join_group(connection, slot))
    }

    fn pop_for_groups(&self, connection: &mut Connection, count: Counter) -> io::Result<()> {
        self.pop(connection, count).map(drop)
    }

    fn query_log_bytes(&self, connection: &mut Connection) -> io::Result<u64> {
        append_request(&mut connection.output, GET_BROKER_RUNTIME_INFO, 0, "")?;
        let frame = Frame::parse(connection.await_frame()?)?;
        let info: Value = serde_json::from_slice(frame.body).map_err(|_error| frame.unexpected())?;
        let end = info["table"]["commitLogMaxOffset"].as_str();
        end.and_then(|end| end.parse().ok()).ok_or_else(|| frame.unexpected())
    }

    fn query_offsets(&self, connection: &mut Connection, kind: OffsetKind) -> io::Result<Vec<u64>> {
        let code = match kind {
            OffsetKind::Min => GET_MIN_OFFSET,
            OffsetKind::Max => GET_MAX_OFFSET,
            OffsetKind::Committed => QUERY_CONSUMER_OFFSET,
        };
        let query = |queue: usize| {
            let fields = json!({ "consumerGroup": self.topic, "topic": self.topic, "queueId": queue.to_string() });
            connection.output.extend(frame_head(code, &fields, 0));
            Frame::parse(connection.await_frame()?)?.number(&OFFSET)
        };
        (0..self.heads.len()).map(query).collect()
    }
}

fn tag_property(tag: &str) -> String {
    format!("TAGS\u{1}{tag}\u{2}")
}

/// Prepared bytes, and the positions of the message ids in them.
struct Template {
    bytes: Vec<u8>,
    id_positions: Vec<usize>,
}

impl Template {
    fn new(bytes: Vec<u8>) -> Template {
        let id_positions = memmem::find_iter(&bytes, ID_PLACEHOLDER).collect();
        Template { bytes, id_positions }
    }

    fn append_to(&self, connection: &mut Connection) {
        let start = connection.output.len();
        connection.output.extend_from_slice(&self.bytes);
        for position in &self.id_positions {
            let id = &mut connection.output[start + position..][..ID_PLACEHOLDER.len()];
            id[..16].copy_from_slice(&connection.name);
            id[16..].copy_from_slice(&hexadecimal(fastrand::u64(..)));
        }
    }
}

/// Adds a request without a body. As in the Java client, the end of a transaction gets no response.
fn append_request(output: &mut Vec<u8>, code: u32, opaque: usize, fields: impl fmt::Display) -> io::Result<()> {
    let flag = if code == END_TRANSACTION { ONE_WAY } else { 0 };
    let start = output.len();
    output.extend([0; 8]);
    write!(
        output,
        "{{\"code\":{code},\"extFields\":{{{fields}}},\"flag\":{flag},\"language\":\"JAVA\",\"opaque\":{opaque},\
         \"serializeTypeCurrentRPC\":\"JSON\",\"version\":513}}"
    )?;
    let header_bytes = output.len() - start - 8;
    output[start..start + 4].copy_from_slice(&length_field(4 + header_bytes));
    output[start + 4..start + 8].copy_from_slice(&length_field(header_bytes));
    Ok(())
}

fn frame_head(code: u32, fields: &Value, body_bytes: usize) -> Vec<u8> {
    let header = json!({
        "code": code, "extFields": fields, "flag": 0, "language": "JAVA", "opaque": 1,
        "serializeTypeCurrentRPC": "JSON", "version": 513,
    });
    let header = header.to_string().into_bytes();
    let lengths = [4 + header.len() + body_bytes, header.len()].map(length_field);
    [lengths.as_flattened(), &header].concat()
}

/// The magic code, body CRC and flag are 0, as the Java client sends them.
fn batch_entry(body: &[u8], properties: &str) -> Vec<u8> {
    let fields = [22 + body.len() + properties.len(), 0, 0, 0, body.len()].map(length_field);
    let properties_length = &length_field(properties.len())[2..];
    [fields.as_flattened(), body, properties_length, properties.as_bytes()].concat()
}

struct Frame<'a> {
    header: &'a [u8],
    body: &'a [u8],
}

#[derive(Debug, PartialEq, Eq)]
struct Pulled {
    queue: usize,
    messages: u64,
    is_last: bool,
}

impl<'a> Frame<'a> {
    fn parse(frame: &'a [u8]) -> io::Result<Frame<'a>> {
        let parts = frame.split_first_chunk().and_then(|(length, rest)| {
            // The first byte is the serialization type, which is 0 for JSON.
            rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
        });
        let (header, body) = parts.ok_or_else(|| io::Error::other("a response has no JSON header"))?;
        Ok(Frame { header, body })
    }

    fn number(&self, key: &Finder) -> io::Result<u64> {
        let value = key.find(self.header).map(|at| &self.header[at + key.needle().len()..]);
        value.and_then(leading_number).ok_or_else(|| self.unexpected())
    }

    /// The key includes the quote that starts the value.
    fn text(&self, key: &str) -> io::Result<&'a str> {
        let rest = memmem::find(self.header, key.as_bytes()).map(|at| &self.header[at + key.len()..]);
        let value = rest.and_then(|rest| str::from_utf8(&rest[..memchr::memchr(b'"', rest)?]).ok());
        value.ok_or_else(|| self.unexpected())
    }

    /// Advances the offset of the queue that this response belongs to.
    fn pulled(&self, queue_offsets: &mut [u64], message_bytes: usize) -> io::Result<Pulled> {
        if !matches!(self.number(&CODE)?, SUCCESS | PULL_NOT_FOUND) {
            return Err(self.unexpected());
        }
        let queue = usize::try_from(self.number(&OPAQUE)?).unwrap_or(usize::MAX);
        let queue_offset = queue_offsets.get_mut(queue).ok_or_else(|| self.unexpected())?;
        let next = self.number(&NEXT_OFFSET)?;
        let messages = next.saturating_sub(std::mem::replace(queue_offset, next));
        // Messages that the broker skipped must not count as read.
        if messages > (self.body.len() / message_bytes) as u64 {
            return Err(self.unexpected());
        }
        Ok(Pulled {
            queue,
            messages,
            is_last: next >= self.number(&MAX_OFFSET)?,
        })
    }

    fn unexpected(&self) -> io::Error {
        let (header, body_bytes) = (String::from_utf8_lossy(self.header), self.body.len());
        io::Error::other(format!("unexpected response {header} with {body_bytes} bytes of body"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::tests::pair;

    #[test]
    fn every_message_gets_its_own_id() {
        let (mut connection, _broker) = pair();
        let template = Template::new(format!("{ID_PLACEHOLDER} {ID_PLACEHOLDER} ").into_bytes());
        template.append_to(&mut connection);
        template.append_to(&mut connection);
        let text = String::from_utf8(connection.output).unwrap();
        let ids: std::collections::BTreeSet<&str> = text.split_whitespace().collect();
        assert!(ids.len() == 4 && !text.contains('#'), "{text}");
    }

    #[test]
    fn a_pull_counts_only_messages_that_its_body_can_hold() {
        let header = br#"{"code":0,"extFields":{"maxOffset":"12","nextBeginOffset":"12"},"opaque":1}"#;
        let body = &[0; 2 * 200];
        let expected = Pulled {
            queue: 1,
            messages: 2,
            is_last: true,
        };
        assert_eq!(Frame { header, body }.pulled(&mut [0, 10], 200).unwrap(), expected);
        assert!(Frame { header, body }.pulled(&mut [0, 9], 200).is_err());
    }
}
