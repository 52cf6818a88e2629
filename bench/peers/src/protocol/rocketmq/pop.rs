//! Pop consumption. Like the Java client, it pops from any queue and acknowledges each message with its own request.

use super::{CODE, Frame, OPAQUE, PULL_NOT_FOUND, RocketMq, SUCCESS, append_request, tag_property};
use crate::connection::{Connection, READ_BYTES};
use crate::protocol::{Counter, now_ms};
use memchr::memmem;
use std::io;
use std::ops::ControlFlow;

const POP_MESSAGE: u32 = 200_050;
const ACK_MESSAGE: u32 = 200_051;
const POLLING_TIMEOUT: u64 = 210;
/// The Java consumer's `popInvisibleTime`.
const INVISIBLE_MS: u32 = 60_000;
/// The time for which the Java consumer lets the broker hold a pop.
const POLLING_MS: u32 = 15_000;
const POPS_IN_FLIGHT: usize = 8;

impl RocketMq {
    /// The opaque of a request is its slot. A slot pops again when all its acknowledgements have succeeded, and ends
    /// with an empty pop. A message counts when it is acknowledged. In `filter`, each group has one slot, whose pops
    /// are held and never end.
    pub(super) fn pop(&self, connection: &mut Connection, count: Counter) -> io::Result<ControlFlow<()>> {
        let (mut unfinished, slots, polling_ms) = match self.groups.len() {
            // Apache delivers a message twice if two pops initialize a group's offset at once, so the first pop is alone.
            0 => (1, POPS_IN_FLIGHT, 0),
            groups => (groups, groups, POLLING_MS),
        };
        let (mut acks_in_flight, mut later_slots, mut requests) = (vec![0; slots], unfinished..slots, Vec::new());
        (0..unfinished).try_for_each(|slot| self.append_pop(&mut requests, slot, polling_ms))?;
        while unfinished > 0 {
            let Some(frame) = connection.take_frame()? else {
                connection.output.append(&mut requests);
                connection.exchange(READ_BYTES)?;
                continue;
            };
            let frame = Frame::parse(frame)?;
            let slot = usize::try_from(frame.number(&OPAQUE)?).unwrap_or(usize::MAX);
            let acks = acks_in_flight.get_mut(slot).ok_or_else(|| frame.unexpected())?;
            match (*acks, frame.number(&CODE)?) {
                (0, SUCCESS) => {
                    *acks = self.append_acks(&mut requests, slot, &frame)?;
                    unfinished += later_slots.len();
                    later_slots.try_for_each(|slot| self.append_pop(&mut requests, slot, polling_ms))?;
                }
                (0, PULL_NOT_FOUND | POLLING_TIMEOUT) if polling_ms == 0 => unfinished -= 1,
                (0, PULL_NOT_FOUND | POLLING_TIMEOUT) => self.append_pop(&mut requests, slot, polling_ms)?,
                (_, SUCCESS) => {
                    *acks -= 1;
                    if *acks == 0 {
                        self.append_pop(&mut requests, slot, polling_ms)?;
                    }
                    if count(1).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                _ => return Err(frame.unexpected()),
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) fn join_group(&self, connection: &mut Connection, slot: usize) -> io::Result<()> {
        self.append_pop(&mut connection.output, slot, 0)?;
        let frame = Frame::parse(connection.await_frame()?)?;
        match frame.number(&CODE)? {
            PULL_NOT_FOUND | POLLING_TIMEOUT => Ok(()),
            _ => Err(frame.unexpected()),
        }
    }

    /// Returns the group of a slot, and its tag expression.
    fn subscription(&self, slot: usize) -> (&str, &str) {
        self.groups.get(slot).map_or((&self.topic, "*"), |name| (name, name))
    }

    fn append_pop(&self, output: &mut Vec<u8>, slot: usize, polling_ms: u32) -> io::Result<()> {
        let (group, expression) = self.subscription(slot);
        let (topic, pull_max, now_ms) = (&self.topic, self.pull_max, now_ms());
        let fields = format_args!(
            "\"consumerGroup\":\"{group}\",\"topic\":\"{topic}\",\"queueId\":\"-1\",\"maxMsgNums\":\"{pull_max}\",\
             \"invisibleTime\":\"{INVISIBLE_MS}\",\"pollTime\":\"{polling_ms}\",\"bornTime\":\"{now_ms}\",\
             \"initMode\":\"0\",\"expType\":\"TAG\",\"exp\":\"{expression}\",\"order\":\"false\""
        );
        append_request(output, POP_MESSAGE, slot, fields)
    }

    /// Returns their number. Both offset fields of a response have an entry `RETRY QUEUE OFFSETS` for each queue.
    fn append_acks(&self, output: &mut Vec<u8>, slot: usize, popped: &Frame) -> io::Result<usize> {
        let (pop_time, revive_queue) = (popped.text(r#""popTime":""#)?, popped.text(r#""reviveQid":""#)?);
        let starts = popped.text(r#""startOffsetInfo":""#)?.split(';');
        let (topic, (group, expression), mut acks) = (&self.topic, self.subscription(slot), 0);
        for (start, entry) in starts.zip(popped.text(r#""msgOffsetInfo":""#)?.split(';')) {
            let fields = parse_entry(start).zip(parse_entry(entry));
            let ((_queue, start), (queue, queue_offsets)) = fields.ok_or_else(|| popped.unexpected())?;
            for queue_offset in queue_offsets.split(',') {
                let fields = format_args!(
                    "\"consumerGroup\":\"{group}\",\"topic\":\"{topic}\",\"queueId\":\"{queue}\",\
                     \"offset\":\"{queue_offset}\",\
                     \"extraInfo\":\"{start} {pop_time} {INVISIBLE_MS} {revive_queue} 0 broker-a {queue} {queue_offset}\""
                );
                append_request(output, ACK_MESSAGE, slot, fields)?;
                acks += 1;
            }
        }
        let has_other_tags =
            expression != "*" && memmem::find_iter(popped.body, &tag_property(expression)).count() != acks;
        if has_other_tags || acks > popped.body.len() / self.message_bytes {
            return Err(popped.unexpected());
        }
        Ok(acks)
    }
}

/// Returns the queue and the offsets. A retry is an error, because every message is acknowledged in time.
fn parse_entry(entry: &str) -> Option<(&str, &str)> {
    entry.strip_prefix("0 ")?.split_once(' ')
}
