//! Producers in a closed loop or at a fixed rate. Like RocketMQ's Java producer, each has one connection, starts at a
//! random queue, and sends every request to the next queue.

use crate::connection::{Connection, READ_BYTES, RESPONSE_LIMIT, timed_out};
use crate::meter::{Progress, Worker};
use crate::options::{Command, Options};
use crate::protocol::{Protocol, Response};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};
use std::{io, thread};

/// A busy broker rejects some requests. One that rejects this many in a row on one connection will not recover.
const REJECTIONS_MAX: u32 = 10_000;

/// Each producer keeps `--depth` requests in flight. A few threads poll all connections.
pub(crate) fn closed_loop(options: &'static Options, protocol: &'static dyn Protocol) -> io::Result<Vec<Worker>> {
    let cpus = thread::available_parallelism()?.get();
    let threads = (cpus / 2).max(2).min(options.connections.into());
    let mut shares: Vec<Vec<Producer>> = (0..threads).map(|_thread| Vec::new()).collect();
    for number in 0..options.connections {
        shares[usize::from(number) % threads].push(Producer::connect(options, protocol, number)?);
    }
    let end = (options.command == Command::Deliver).then(|| Instant::now() + options.duration);
    let worker = |producers| -> Worker { Box::new(move |progress| poll_producers(producers, end, progress)) };
    Ok(shares.into_iter().map(worker).collect())
}

/// Each producer has a thread, because a sleep is more precise than the timeout of a poll. A request that is late
/// because of the previous response is still timed from its place in the schedule.
pub(crate) fn fixed_rate(options: &'static Options, protocol: &'static dyn Protocol) -> io::Result<Vec<Worker>> {
    let producers = (0..options.connections).map(|number| Producer::connect(options, protocol, number));
    let producers = producers.collect::<io::Result<Vec<Producer>>>()?;
    let interval = Duration::from_secs(options.batch.into()) / options.rate;
    // The delay lets all threads start before the first request is due.
    let start = Instant::now() + Duration::from_millis(50);
    let worker = |(producer, number): (Producer, u32)| -> Worker {
        let period = interval * options.connections.into();
        let schedule = (0..).map(move |turn| interval * number + period * turn);
        Box::new(move |progress| producer.follow_schedule(start, schedule, progress))
    };
    Ok(producers.into_iter().zip(0..).map(worker).collect())
}

/// Needs a connection in blocking mode.
pub(crate) fn send_and_wait(protocol: &dyn Protocol, connection: &mut Connection, queue: u16) -> io::Result<Response> {
    protocol.append_send(connection, queue);
    loop {
        connection.exchange(READ_BYTES)?;
        if let Some(response) = protocol.take_response(connection)? {
            return Ok(response);
        }
    }
}

/// After `end`, the producers only wait for their responses.
fn poll_producers(mut producers: Vec<Producer>, end: Option<Instant>, progress: &Progress) -> io::Result<()> {
    let mut poll = Poll::new()?;
    for (index, producer) in producers.iter().enumerate() {
        let stream = &producer.connection.stream;
        stream.set_nonblocking(true)?;
        // A new socket is writable, so its first event starts the producer.
        let interest = Interest::READABLE | Interest::WRITABLE;
        poll.registry()
            .register(&mut SourceFd(&stream.as_raw_fd()), Token(index), interest)?;
    }
    let mut events = Events::with_capacity(producers.len());
    while producers.iter().any(|producer| producer.unacknowledged > 0) {
        match poll.poll(&mut events, Some(RESPONSE_LIMIT)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            outcome => outcome?,
        }
        if events.is_empty() {
            return Err(timed_out());
        }
        let mut messages = 0;
        let has_ended = end.is_some_and(|end| Instant::now() >= end);
        for event in &events {
            let producer = &mut producers[event.token().0];
            if event.is_readable() {
                messages += producer.read_responses(progress)?;
            }
            if has_ended {
                producer.unacknowledged = producer.in_flight;
            }
            producer.refill_window()?;
        }
        progress.add_messages(messages);
    }
    Ok(())
}

struct Producer {
    options: &'static Options,
    protocol: &'static dyn Protocol,
    connection: Connection,
    queue: u16,
    in_flight: u64,
    /// The requests that the broker has yet to accept, including those in flight.
    unacknowledged: u64,
    rejections_in_a_row: u32,
    /// With one request in flight, the next send starts here. Its latency thus includes its rejected attempts.
    last_accepted: Instant,
}

impl Producer {
    fn connect(options: &'static Options, protocol: &'static dyn Protocol, number: u16) -> io::Result<Producer> {
        let share = |quantity: u64| {
            let requests = quantity.div_ceil(options.batch.into());
            requests.saturating_add(number.into()) / u64::from(options.connections)
        };
        Ok(Producer {
            options,
            protocol,
            connection: protocol.connect(options.port)?,
            queue: fastrand::u16(..options.queues),
            in_flight: 0,
            unacknowledged: options.quantity.map_or(u64::MAX, share),
            rejections_in_a_row: 0,
            last_accepted: Instant::now(),
        })
    }

    fn next_queue(&mut self) -> u16 {
        self.queue = (self.queue + 1) % self.options.queues;
        self.queue
    }

    fn refill_window(&mut self) -> io::Result<()> {
        while self.in_flight < self.unacknowledged.min(self.options.depth.into()) {
            let queue = self.next_queue();
            self.protocol.append_send(&mut self.connection, queue);
            self.in_flight += 1;
        }
        self.connection.flush()
    }

    /// Returns the number of accepted messages.
    fn read_responses(&mut self, progress: &Progress) -> io::Result<u64> {
        // A short read has emptied the socket, so no further call is needed to see that it would block.
        while self.connection.receive(READ_BYTES)? == READ_BYTES {}
        let mut messages = 0;
        while let Some(response) = self.protocol.take_response(&mut self.connection)? {
            let in_flight = self.in_flight.checked_sub(1);
            self.in_flight = in_flight.ok_or_else(|| io::Error::other("the broker sent a response to no request"))?;
            if self.check(response, progress)? {
                self.unacknowledged -= 1;
                messages += u64::from(self.options.batch);
                if self.options.command == Command::Sustain {
                    let start = std::mem::replace(&mut self.last_accepted, Instant::now());
                    progress.add_latencies([self.last_accepted - start]);
                }
            }
        }
        Ok(messages)
    }

    /// Returns whether the request was accepted.
    fn check(&mut self, response: Response, progress: &Progress) -> io::Result<bool> {
        let Err(cause) = response else {
            self.rejections_in_a_row = 0;
            return Ok(true);
        };
        self.rejections_in_a_row += 1;
        if self.rejections_in_a_row == REJECTIONS_MAX {
            return Err(io::Error::other(format!("the broker rejects every send: {cause}")));
        }
        progress.add_error(cause);
        Ok(false)
    }

    fn follow_schedule(
        mut self,
        start: Instant,
        schedule: impl Iterator<Item = Duration>,
        progress: &Progress,
    ) -> io::Result<()> {
        let Options { warmup, duration, .. } = *self.options;
        let mut latencies = Vec::new();
        for due in schedule.take_while(|due| *due < warmup + duration) {
            thread::sleep((start + due).saturating_duration_since(Instant::now()));
            let queue = self.next_queue();
            let response = send_and_wait(self.protocol, &mut self.connection, queue)?;
            if self.check(response, progress)? && due >= warmup {
                latencies.push((start + due).elapsed());
                progress.add_messages(self.options.batch.into());
            }
        }
        progress.add_latencies(latencies);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{meter, protocol};
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener};

    /// Rejects the first RocketMQ send and accepts eight more. Returns their queues.
    fn serve(listener: &TcpListener) -> Vec<u16> {
        let mut stream = listener.accept().unwrap().0;
        let mut respond = |code: u8| {
            let mut length = [0; 4];
            stream.read_exact(&mut length).unwrap();
            let mut request = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
            stream.read_exact(&mut request).unwrap();
            write!(stream, "\0\0\0\x0e\0\0\0\x0a{{\"code\":{code}}}").unwrap();
            let text = String::from_utf8_lossy(&request);
            text.split_once(r#""e":""#).unwrap().1[..1].parse().unwrap()
        };
        [2, 0, 0, 0, 0, 0, 0, 0, 0].map(&mut respond).to_vec()
    }

    #[test]
    fn a_fill_rotates_over_the_queues_and_replaces_rejected_sends() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let line = format!("rocketmq fill --port {port} --connections 1 --depth 3 --queues 4 --quantity 8");
        let arguments = pico_args::Arguments::from_vec(line.split(' ').map(Into::into).collect());
        let options = Box::leak(Box::new(Options::parse(arguments).unwrap()));
        let workers = closed_loop(options, Box::leak(protocol::prepare(options))).unwrap();
        let meter = thread::spawn(|| meter::measure(workers, Duration::ZERO, None, &[]));
        let queues = serve(&listener);
        let report = meter.join().unwrap().unwrap();
        assert_eq!((&report["messages"], &report["errors"]), (&8.into(), &1.into()));
        assert!(queues.windows(2).all(|pair| pair[1] == (pair[0] + 1) % 4), "{queues:?}");
    }
}
