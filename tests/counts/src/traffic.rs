//! Many producers and one consumer, for counting how a broker's work grows with its cores.
//!
//! One thread drives all connections in steps, so the requests do not depend on how the client's threads are scheduled.

use crate::client::{Client, Request};
use crate::session::{BODY_SIZE, Session};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;

/// The number of producers, and of the topic's queues. A broker has at most as many shards, so each has a queue.
pub const PRODUCERS: usize = 64;
/// The messages in a batch of a backlog.
const BATCH: usize = 64;

/// Producers with a connection each, and a push consumer that holds a pull on every queue.
#[derive(Debug)]
pub struct Traffic {
    producers: Vec<Client>,
    /// An encoded send for each queue. Encoding each message could keep this client from reaching its rate.
    sends: Vec<Vec<u8>>,
    consumer: Session,
    /// The messages so far. The next one goes to the queue with this number, which wraps around.
    sent: usize,
}

impl Traffic {
    /// Creates the topic, and connects the clients.
    ///
    /// # Errors
    /// The broker is unreachable, or rejects a request.
    pub fn open(address: SocketAddr) -> io::Result<Traffic> {
        let mut consumer = Session::with_queues(address, "traffic", false, PRODUCERS)?;
        let mut sends = vec![Vec::new(); PRODUCERS];
        for (queue, frame) in sends.iter_mut().enumerate() {
            consumer.send(queue).encode(0, frame);
        }
        let producers = (0..PRODUCERS).map(|_producer| Client::connect(address, None));
        let mut traffic = Traffic {
            producers: producers.collect::<io::Result<_>>()?,
            sends,
            consumer,
            sent: 0,
        };
        traffic.hold_pulls(0..PRODUCERS)?;
        Ok(traffic)
    }

    /// Lets this number of producers send one message each, together and to different queues. The consumer then
    /// receives the messages, and commits their offsets with its next pulls.
    ///
    /// # Errors
    /// A request failed, or a pull timed out because its queue had no message for 15 s.
    pub fn step(&mut self, producers: usize) -> io::Result<()> {
        let (producers, queues) = (&mut self.producers[..producers], self.sent..self.sent + producers);
        self.sent = queues.end;
        for (producer, queue) in producers.iter_mut().zip(queues.clone()) {
            producer.write(&self.sends[queue % PRODUCERS])?;
        }
        for producer in producers {
            producer.receive()?;
            self.consumer.client.receive()?;
        }
        self.hold_pulls(queues)
    }

    fn hold_pulls(&mut self, queues: Range<usize>) -> io::Result<()> {
        let pulls: Vec<Request> = queues.map(|queue| self.consumer.pull(queue, 1)).collect();
        self.consumer.client.submit(pulls)
    }
}

/// Stores messages with this many bytes of bodies, evenly in all shards.
///
/// # Errors
/// A request failed.
pub fn write_backlog(address: SocketAddr, bytes: usize) -> io::Result<()> {
    let mut session = Session::with_queues(address, "backlog", false, PRODUCERS)?;
    for _step in 0..bytes.div_ceil(PRODUCERS * BATCH * BODY_SIZE) {
        let batches: Vec<Request> = (0..PRODUCERS).map(|queue| session.send_batch(queue, BATCH)).collect();
        session.client.call(batches)?;
    }
    Ok(())
}

/// Requests the broker's runtime information, to which every core with a shard contributes.
///
/// # Errors
/// The request failed.
pub fn wake_cores(address: SocketAddr) -> io::Result<()> {
    let request = Request::new(28, &[], Vec::new());
    Client::connect(address, None)?.call([request]).map(drop)
}
