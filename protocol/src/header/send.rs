//! Sending messages (codes 10, 310, 320), their response, and reply messages (codes 324, 325, 326).
//!
//! `SendMessageRequestHeader` (10, 324) and `SendMessageRequestHeaderV2` (310, 320, 325) hold the same fields under
//! long and under one-letter names; both read into [`SendHeader`].

use crate::ext::{ExtFields, ExtText};
use crate::field_name;
use crate::header::slots::Slots;
use crate::header::{HeaderError, Text, headers, parse_i32, parse_i64, required};
use crate::header_writer::{FieldName, HeaderWriter};

/// The header of a send request, borrowed from the frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendHeader<'a> {
    /// `producerGroup`, `a`.
    pub producer_group: Text<'a>,
    /// `topic`, `b`.
    pub topic: Text<'a>,
    /// `defaultTopic`, `c`: the template topic, used if this request auto-creates its topic.
    pub default_topic: Text<'a>,
    /// `defaultTopicQueueNums`, `d`: the queue count of an auto-created topic.
    pub default_topic_queue_nums: i32,
    /// `queueId`, `e`: if negative, the broker selects the queue.
    pub queue_id: i32,
    /// `sysFlag`, `f`: see [`crate::message::sys_flag`].
    pub sys_flag: i32,
    /// `bornTimestamp`, `g`: milliseconds since 1970 on the producer's clock.
    pub born_timestamp: i64,
    /// `flag`, `h`: an application-defined flag.
    pub flag: i32,
    /// `properties`, `i`: see [`crate::message::properties`].
    pub properties: Option<ExtText<'a>>,
    /// `reconsumeTimes`, `j`: 0 if absent.
    pub reconsume_times: i32,
    /// `unitMode`, `k`.
    pub unit_mode: bool,
    /// `maxReconsumeTimes`, `l`.
    pub max_reconsume_times: Option<i32>,
    /// `batch`, `m`: the body is a batch.
    pub batch: bool,
    /// `bname` or, in V2, `n`.
    pub broker_name: Option<Text<'a>>,
}

/// Maps a long field name to its one-letter name. `bname` holds the broker name in both V1 and V2 headers.
fn short_name(key: &[u8]) -> u8 {
    match key {
        _ if key == b"producerGroup" => b'a',
        _ if key == b"topic" => b'b',
        _ if key == b"defaultTopic" => b'c',
        _ if key == b"defaultTopicQueueNums" => b'd',
        _ if key == b"queueId" => b'e',
        _ if key == b"sysFlag" => b'f',
        _ if key == b"bornTimestamp" => b'g',
        _ if key == b"flag" => b'h',
        _ if key == b"properties" => b'i',
        _ if key == b"reconsumeTimes" => b'j',
        _ if key == b"unitMode" => b'k',
        _ if key == b"maxReconsumeTimes" => b'l',
        _ if key == b"batch" => b'm',
        _ if key == b"bname" => b'n',
        _ => 0,
    }
}

#[inline(always)]
fn slot(letter: u8) -> usize {
    letter.wrapping_sub(b'a').into()
}

#[inline(always)]
fn slot_of(key: &[u8]) -> usize {
    slot(if let [letter] = key { *letter } else { short_name(key) })
}

impl<'a> SendHeader<'a> {
    /// Decodes a V1 or V2 header in one pass.
    ///
    /// # Errors
    /// One of the fields `a` to `h` is missing (reported by its long name), or a number is invalid.
    #[expect(
        clippy::redundant_closure,
        reason = "a function that is passed by name is not inlined"
    )]
    pub fn decode(ext: ExtFields<'a>) -> Result<Self, HeaderError> {
        let indexed = ext.indexed::<14>(
            #[inline(always)]
            |key| slot_of(key),
        );
        if let Some(fields) = indexed
            && let Ok(header) = Self::of(&fields)
        {
            return Ok(header);
        }
        Self::decode_any_form(ext)
    }

    #[inline(never)]
    fn decode_any_form(ext: ExtFields<'a>) -> Result<Self, HeaderError> {
        Self::of(&ext.collected::<14>(slot_of))
    }

    #[inline(always)]
    fn of<S: Slots<'a>>(fields: &S) -> Result<Self, S::Error> {
        Ok(Self {
            producer_group: fields.required_text("producerGroup", slot(b'a'))?,
            topic: fields.required_text("topic", slot(b'b'))?,
            default_topic: fields.required_text("defaultTopic", slot(b'c'))?,
            default_topic_queue_nums: fields.required_number("defaultTopicQueueNums", slot(b'd'))?,
            queue_id: fields.required_number("queueId", slot(b'e'))?,
            sys_flag: fields.required_number("sysFlag", slot(b'f'))?,
            born_timestamp: fields.required_number("bornTimestamp", slot(b'g'))?,
            flag: fields.required_number("flag", slot(b'h'))?,
            properties: fields.wire_text(slot(b'i')),
            reconsume_times: fields.number("reconsumeTimes", slot(b'j'))?.unwrap_or(0),
            unit_mode: fields.flag(slot(b'k'))?,
            max_reconsume_times: fields.number("maxReconsumeTimes", slot(b'l'))?,
            batch: fields.flag(slot(b'm'))?,
            broker_name: fields.text(slot(b'n'))?,
        })
    }

    /// Encodes the fields with the long names used by request codes 10 and 324.
    pub fn encode_v1(&self, writer: &mut HeaderWriter<'_>) {
        const LONG: [FieldName; 14] = [
            field_name!("producerGroup"),
            field_name!("topic"),
            field_name!("defaultTopic"),
            field_name!("defaultTopicQueueNums"),
            field_name!("queueId"),
            field_name!("sysFlag"),
            field_name!("bornTimestamp"),
            field_name!("flag"),
            field_name!("properties"),
            field_name!("reconsumeTimes"),
            field_name!("unitMode"),
            field_name!("maxReconsumeTimes"),
            field_name!("batch"),
            field_name!("bname"),
        ];
        self.encode(writer, &LONG);
    }

    /// Encodes the fields with the one-letter names used by request codes 310, 320 and 325.
    pub fn encode_v2(&self, writer: &mut HeaderWriter<'_>) {
        const SHORT: [FieldName; 14] = [
            field_name!("a"),
            field_name!("b"),
            field_name!("c"),
            field_name!("d"),
            field_name!("e"),
            field_name!("f"),
            field_name!("g"),
            field_name!("h"),
            field_name!("i"),
            field_name!("j"),
            field_name!("k"),
            field_name!("l"),
            field_name!("m"),
            field_name!("n"),
        ];
        self.encode(writer, &SHORT);
    }

    fn encode(&self, writer: &mut HeaderWriter<'_>, names: &[FieldName; 14]) {
        let [a, b, c, d, e, f, g, h, i, j, k, l, m, n] = *names;
        writer.put_named(a, &self.producer_group);
        writer.put_named(b, &self.topic);
        writer.put_named(c, &self.default_topic);
        writer.put_named_i64(d, self.default_topic_queue_nums.into());
        writer.put_named_i64(e, self.queue_id.into());
        writer.put_named_i64(f, self.sys_flag.into());
        writer.put_named_i64(g, self.born_timestamp);
        writer.put_named_i64(h, self.flag.into());
        if let Some(properties) = &self.properties {
            writer.put_named(i, &properties.to_cow());
        }
        writer.put_named_i64(j, self.reconsume_times.into());
        writer.put_named_bool(k, self.unit_mode);
        if let Some(max_reconsume_times) = self.max_reconsume_times {
            writer.put_named_i64(l, max_reconsume_times.into());
        }
        writer.put_named_bool(m, self.batch);
        if let Some(broker_name) = &self.broker_name {
            writer.put_named(n, broker_name);
        }
    }
}

/// The header of a send response. Its strings are borrowed where possible.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendResponse<'a> {
    /// `msgId`: the offset message ID. For a batch, a comma-separated list of IDs.
    pub msg_id: Text<'a>,
    /// `queueId`.
    pub queue_id: i32,
    /// `queueOffset`: the offset of the first message.
    pub queue_offset: i64,
    /// `transactionId`: the unique ID.
    pub transaction_id: Option<Text<'a>>,
    /// `batchUniqId`.
    pub batch_uniq_id: Option<Text<'a>>,
    /// `recallHandle`: the handle for recalling a timer message.
    pub recall_handle: Option<Text<'a>>,
}

impl<'a> SendResponse<'a> {
    /// Reads a response.
    ///
    /// # Errors
    /// `msgId`, `queueId` or `queueOffset` is missing, or a number is invalid.
    pub fn decode(ext: ExtFields<'a>) -> Result<Self, HeaderError> {
        let (mut msg_id, mut queue_id, mut queue_offset) = (None, None, None);
        let (mut transaction_id, mut batch_uniq_id, mut recall_handle) = (None, None, None);
        for (key, value) in ext.raw() {
            match &*key.text().into_cow() {
                "msgId" => msg_id = Some(value.text().into_cow()),
                "queueId" => queue_id = Some(parse_i32("queueId", value)?),
                "queueOffset" => queue_offset = Some(parse_i64("queueOffset", value)?),
                "transactionId" => transaction_id = Some(value.text().into_cow()),
                "batchUniqId" => batch_uniq_id = Some(value.text().into_cow()),
                "recallHandle" => recall_handle = Some(value.text().into_cow()),
                _ => {}
            }
        }
        Ok(Self {
            msg_id: required("msgId", msg_id)?,
            queue_id: required("queueId", queue_id)?,
            queue_offset: required("queueOffset", queue_offset)?,
            transaction_id,
            batch_uniq_id,
            recall_handle,
        })
    }

    /// Writes the fields. The Java client also reads `MSG_REGION` and `TRACE_ON` from the response.
    pub fn encode(&self, writer: &mut HeaderWriter<'_>) {
        writer.put("msgId", &self.msg_id);
        writer.put_i64("queueId", self.queue_id.into());
        writer.put_i64("queueOffset", self.queue_offset);
        let optional = [
            ("transactionId", &self.transaction_id),
            ("batchUniqId", &self.batch_uniq_id),
            ("recallHandle", &self.recall_handle),
        ];
        for (name, value) in optional {
            if let Some(value) = value {
                writer.put(name, value);
            }
        }
    }
}

headers! {
    /// 326: the broker pushes a reply message to the requesting client.
    ReplyMessageRequest {
        producer_group "producerGroup": String,
        topic "topic": String,
        default_topic "defaultTopic": String,
        default_topic_queue_nums "defaultTopicQueueNums": i32,
        queue_id "queueId": i32,
        sys_flag "sysFlag": i32,
        born_timestamp "bornTimestamp": i64,
        flag "flag": i32,
        properties "properties": Option<String>,
        reconsume_times "reconsumeTimes": Option<i32>,
        unit_mode "unitMode": bool = false,
        /// `ip:port` of the client that sent the reply.
        born_host "bornHost": String,
        store_host "storeHost": String,
        store_timestamp "storeTimestamp": i64,
    }

    /// 36: a consumer sends back a message that it failed to process, for later redelivery.
    SendBackRequest {
        /// Physical offset of the message.
        offset "offset": i64,
        group "group": String,
        /// The delay level. If 0, the broker derives it from the retry count. A negative level sends the message to the
        /// dead letter queue.
        delay_level "delayLevel": i32,
        origin_msg_id "originMsgId": Option<String>,
        origin_topic "originTopic": Option<String>,
        unit_mode "unitMode": bool = false,
        max_reconsume_times "maxReconsumeTimes": Option<i32>,
    }
}
