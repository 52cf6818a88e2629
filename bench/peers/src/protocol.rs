//! The operations that the load needs from each broker's protocol.

mod kafka;
mod nats;
mod rocketmq;

use crate::connection::Connection;
use crate::options::{Broker, Options};
use std::io;
use std::ops::ControlFlow;

/// The response to a send. An error is the cause of a rejection.
pub(crate) type Response = Result<(), String>;
/// Counts the messages that a consumer has read, and decides whether it continues.
pub(crate) type Counter<'a> = &'a mut dyn FnMut(u64) -> ControlFlow<()>;

/// An offset that the broker keeps for each queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetKind {
    Min,
    Max,
    Committed,
}

pub(crate) trait Protocol: Sync {
    fn connect(&self, port: u16) -> io::Result<Connection> {
        Connection::open(port)
    }

    /// Also succeeds if the topic exists.
    fn create_topic(&self, connection: &mut Connection) -> io::Result<()>;

    /// Adds one request to the connection's output.
    fn append_send(&self, connection: &mut Connection, queue: u16);

    /// Returns the next response to a send, if it has arrived.
    fn take_response(&self, connection: &mut Connection) -> io::Result<Option<Response>>;

    /// Reads consecutive queues side by side to their ends, and advances their offsets.
    fn read(
        &self,
        connection: &mut Connection,
        first_queue: usize,
        queue_offsets: &mut [u64],
        count: Counter,
    ) -> io::Result<ControlFlow<()>>;

    /// Pulls once from each queue, which commits its offset, and advances the offsets. Returns the number of messages.
    fn pull_once(&self, _connection: &mut Connection, _queue_offsets: &mut [u64]) -> io::Result<u64> {
        Err(needs_rocketmq())
    }

    /// Pops once for each group of `filter`, which creates the group and fixes its start position.
    fn join_groups(&self, _connection: &mut Connection) -> io::Result<()> {
        Err(needs_rocketmq())
    }

    /// Holds a pop for each group of `filter`, and acknowledges its messages, until `count` ends that.
    fn pop_for_groups(&self, _connection: &mut Connection, _count: Counter) -> io::Result<()> {
        Err(needs_rocketmq())
    }

    /// Returns the number of bytes that the broker has appended to its commitlog.
    fn query_log_bytes(&self, _connection: &mut Connection) -> io::Result<u64> {
        Err(needs_rocketmq())
    }

    /// Returns this offset of each queue.
    fn query_offsets(&self, _connection: &mut Connection, _kind: OffsetKind) -> io::Result<Vec<u64>> {
        Err(needs_rocketmq())
    }
}

fn needs_rocketmq() -> io::Error {
    io::Error::other("this command needs the protocol rocketmq")
}

pub(crate) fn prepare(options: &Options) -> Box<dyn Protocol> {
    // Random bytes cannot be compressed.
    let body: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..))
        .take(options.body_bytes.into())
        .collect();
    match options.broker {
        Broker::RocketMq => Box::new(rocketmq::RocketMq::new(options, &body)),
        Broker::Kafka => Box::new(kafka::Kafka::new(options, &body)),
        Broker::Nats => Box::new(nats::Nats::new(options, &body)),
    }
}

/// A length as a 32-bit field.
fn length_field(length: usize) -> [u8; 4] {
    let length = u32::try_from(length).expect("the largest batch has less than 4 GiB");
    length.to_be_bytes()
}

fn now_ms() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    elapsed.as_secs() * 1000 + u64::from(elapsed.subsec_millis())
}

/// Parses the digits at the start of a text.
fn leading_number(text: &[u8]) -> Option<u64> {
    let mut digits = text.iter().take_while(|byte| byte.is_ascii_digit()).peekable();
    digits.peek()?;
    digits.try_fold(0_u64, |number, digit| {
        number.checked_mul(10)?.checked_add((digit - b'0').into())
    })
}
