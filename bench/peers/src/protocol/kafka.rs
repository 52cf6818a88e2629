//! Kafka's protocol, in request versions that have fixed-width fields and that Kafka 4 still accepts.

use super::{Counter, Protocol, Response, length_field, now_ms};
use crate::connection::Connection;
use crate::options::Options;
use std::io;
use std::ops::ControlFlow;

/// The API key and version of each request.
const PRODUCE: [u16; 2] = [0, 7];
const FETCH: [u16; 2] = [1, 4];
const CREATE_TOPICS: [u16; 2] = [19, 2];
const TOPIC_ALREADY_EXISTS: i16 = 36;
const TIMEOUT_MS: i32 = 30_000;
/// No wait at the end of a partition, and the Java consumer's `fetch.min.bytes` and `fetch.max.bytes`.
const FETCH_LIMITS: [i32; 3] = [0, 1, 50 << 20];
/// The Java consumer's `max.partition.fetch.bytes`.
const PARTITION_MAX_BYTES: usize = 1 << 20;
const CRC_32C: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);

pub(super) struct Kafka {
    /// For each partition, a produce request up to its records.
    heads: Vec<Vec<u8>>,
    records: Vec<u8>,
    topic: String,
    /// A fetch has no limit in messages, so this is the size of `--pull-max` single sends.
    partition_bytes: usize,
}

impl Kafka {
    pub(super) fn new(options: &Options, body: &[u8]) -> Kafka {
        let records = record_batch(body, options.batch, now_ms());
        let head = |partition: u16| {
            // There is no transactional id, and `acks` is `all`.
            let request = Writer::request(PRODUCE)
                .i16(-1)
                .i16(-1)
                .i32(TIMEOUT_MS)
                .topic(&options.topic);
            let request = request.i32(1).i32(partition.into());
            request.bytes(&length_field(records.len())).frame(records.len())
        };
        Kafka {
            heads: (0..options.queues).map(head).collect(),
            records,
            topic: options.topic.clone(),
            partition_bytes: PARTITION_MAX_BYTES.min(usize::from(options.pull_max) * record_batch(body, 1, 0).len()),
        }
    }

    fn fetch_request(&self, first_partition: usize, queue_offsets: &[u64]) -> Vec<u8> {
        // The replica id of a consumer is -1, and isolation level 0 also reads uncommitted records.
        let request = FETCH_LIMITS
            .into_iter()
            .fold(Writer::request(FETCH).i32(-1), Writer::i32);
        let request = request.bytes(&[0]).topic(&self.topic);
        let mut request = request.bytes(&length_field(queue_offsets.len()));
        let max_bytes = length_field(self.partition_bytes);
        for (partition, next) in (first_partition..).zip(queue_offsets) {
            request = request.bytes(&length_field(partition)).u64(*next).bytes(&max_bytes);
        }
        request.frame(0)
    }
}

impl Protocol for Kafka {
    fn create_topic(&self, connection: &mut Connection) -> io::Result<()> {
        let request = Writer::request(CREATE_TOPICS).topic(&self.topic);
        // One replica, no assignments, no settings, and not a dry run.
        let request = request.bytes(&length_field(self.heads.len())).i16(1).i32(0).i32(0);
        connection.output.extend(request.i32(TIMEOUT_MS).bytes(&[0]).frame(0));
        let mut response = Reader(connection.await_frame()?);
        // The correlation id and the throttle time.
        response.skip(8)?.skip_topic()?;
        match i16::from_be_bytes(response.field()?) {
            0 | TOPIC_ALREADY_EXISTS => Ok(()),
            code => Err(io::Error::other(format!("cannot create the topic: error code {code}"))),
        }
    }

    fn append_send(&self, connection: &mut Connection, queue: u16) {
        connection.output.extend_from_slice(&self.heads[usize::from(queue)]);
        connection.output.extend_from_slice(&self.records);
    }

    fn take_response(&self, connection: &mut Connection) -> io::Result<Option<Response>> {
        let Some(mut response) = connection.take_frame()?.map(Reader) else {
            return Ok(None);
        };
        // The correlation id comes before the topic. The number of partitions and the partition follow it.
        response.skip(4)?.skip_topic()?.skip(8)?;
        Ok(Some(match i16::from_be_bytes(response.field()?) {
            0 => Ok(()),
            code => Err(format!("error code {code}")),
        }))
    }

    /// Like the Java consumer, it has one fetch in flight for all partitions.
    fn read(
        &self,
        connection: &mut Connection,
        first_queue: usize,
        queue_offsets: &mut [u64],
        count: Counter,
    ) -> io::Result<ControlFlow<()>> {
        loop {
            connection.output.extend(self.fetch_request(first_queue, queue_offsets));
            let response = Reader(connection.await_frame()?);
            let (messages, is_last) = read_fetch_response(response, first_queue, queue_offsets)?;
            let decision = count(messages);
            if decision.is_break() || is_last {
                return Ok(decision);
            }
        }
    }
}

/// Advances the offsets. Returns the number of messages, and whether all partitions are at their end.
fn read_fetch_response(
    mut response: Reader,
    first_partition: usize,
    queue_offsets: &mut [u64],
) -> io::Result<(u64, bool)> {
    let (mut messages, mut is_last) = (0, true);
    // The correlation id and the throttle time come before the topic.
    for _partition in 0..response.skip(8)?.skip_topic()?.length()? {
        let (partition, code) = (response.length()?, i16::from_be_bytes(response.field()?));
        let next = queue_offsets.get_mut(partition.wrapping_sub(first_partition));
        let Some(next) = next.filter(|_next| code == 0) else {
            let problem = format!("cannot fetch partition {partition}: error code {code}");
            return Err(io::Error::other(problem));
        };
        let end = u64::from_be_bytes(response.field()?);
        // The last stable offset, and the aborted transactions.
        let aborted = response.skip(8)?.length()?;
        let record_bytes = response.skip(aborted.saturating_mul(16))?.length()?;
        let mut batches = Reader(response.take(record_bytes)?);
        // Kafka cuts the last batch off at the size limit.
        while let Ok((base_offset, records)) = batches.record_batch() {
            *next = base_offset.saturating_add(records);
            messages += records;
        }
        is_last &= *next >= end;
    }
    Ok((messages, is_last))
}

/// An uncompressed batch in format 2, from a producer that is not idempotent.
fn record_batch(body: &[u8], records: u16, timestamp_ms: u64) -> Vec<u8> {
    let batch = Writer::default().i16(0).i32(i32::from(records) - 1);
    // The producer's id, epoch and sequence number are all -1.
    let mut batch = (batch.u64(timestamp_ms).u64(timestamp_ms).bytes(&[0xff; 14])).i32(records.into());
    for offset_delta in 0..records {
        // No attributes, a timestamp delta of 0, no key (-1 is encoded as 1), and no headers.
        let record = Writer::default().bytes(&[0, 0]).varint(offset_delta.into());
        let record = record.bytes(&[1]).varint(body.len()).bytes(body).bytes(&[0]);
        batch = batch.varint(record.0.len()).bytes(&record.0);
    }
    let checksum = CRC_32C.checksum(&batch.0).to_be_bytes();
    // The leader epoch is unknown.
    let batch = Writer::default().i32(-1).bytes(&[2]).bytes(&checksum).bytes(&batch.0);
    Writer::default().u64(0).bytes(&batch.frame(0)).0
}

#[derive(Default)]
struct Writer(Vec<u8>);

impl Writer {
    /// The header, with a constant correlation id: Kafka responds in order.
    fn request(api: [u16; 2]) -> Writer {
        let writer = Writer::default().bytes(api.map(u16::to_be_bytes).as_flattened());
        writer.i32(1).string("bench")
    }

    fn bytes(mut self, bytes: &[u8]) -> Writer {
        self.0.extend_from_slice(bytes);
        self
    }

    fn i16(self, value: i16) -> Writer {
        self.bytes(&value.to_be_bytes())
    }

    fn i32(self, value: i32) -> Writer {
        self.bytes(&value.to_be_bytes())
    }

    fn u64(self, value: u64) -> Writer {
        self.bytes(&value.to_be_bytes())
    }

    fn string(self, text: &str) -> Writer {
        self.bytes(&length_field(text.len())[2..]).bytes(text.as_bytes())
    }

    /// Starts an array of one topic.
    fn topic(self, name: &str) -> Writer {
        self.i32(1).string(name)
    }

    /// Zigzag encoding doubles a number that is not negative.
    fn varint(mut self, value: usize) -> Writer {
        let mut rest = value * 2;
        while rest > 0x7f {
            self.0.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        self.bytes(&rest.to_le_bytes()[..1])
    }

    /// Puts the length in front, which includes bytes that the caller appends.
    fn frame(self, further_bytes: usize) -> Vec<u8> {
        [&length_field(self.0.len() + further_bytes), self.0.as_slice()].concat()
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> io::Result<&'a [u8]> {
        Ok(self.0.split_off(..bytes).ok_or(io::ErrorKind::UnexpectedEof)?)
    }

    fn skip(&mut self, bytes: usize) -> io::Result<&mut Reader<'a>> {
        self.take(bytes)?;
        Ok(self)
    }

    /// Skips the start of an array of one topic.
    fn skip_topic(&mut self) -> io::Result<&mut Reader<'a>> {
        let name_bytes = u16::from_be_bytes(self.skip(4)?.field()?);
        self.skip(name_bytes.into())
    }

    fn field<const BYTES: usize>(&mut self) -> io::Result<[u8; BYTES]> {
        Ok(self.take(BYTES)?.try_into().expect("the slice has that length"))
    }

    /// A length of -1 means null, which counts as empty.
    fn length(&mut self) -> io::Result<usize> {
        Ok(usize::try_from(i32::from_be_bytes(self.field()?)).unwrap_or(0))
    }

    /// Returns the base offset and the number of records.
    fn record_batch(&mut self) -> io::Result<(u64, u64)> {
        let (base_offset, length) = (u64::from_be_bytes(self.field()?), self.length()?);
        // The number of records is the last field of the header.
        let records = u32::from_be_bytes(Reader(self.take(length)?).skip(45)?.field()?);
        Ok((base_offset, records.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_use_zigzag_encoding() {
        let writer = [0, 63, 64, 1024].into_iter().fold(Writer::default(), Writer::varint);
        assert_eq!(writer.0, [0, 0x7e, 0x80, 0x01, 0x80, 0x10]);
    }

    #[test]
    fn a_batch_that_was_cut_off_is_not_counted() {
        let batch = record_batch(b"body", 3, 0);
        let records = [&batch, &batch[..batch.len() - 1]].concat();
        let response = Writer::default().u64(0).topic("bench").i32(1);
        let response = response.i32(0).i16(0).u64(6).u64(6).i32(-1);
        let response = response.bytes(&Writer(records).frame(0));
        let mut queue_offsets = [0];
        let fetched = read_fetch_response(Reader(&response.0), 0, &mut queue_offsets).unwrap();
        assert_eq!((fetched, queue_offsets), ((3, false), [3]));
    }
}
