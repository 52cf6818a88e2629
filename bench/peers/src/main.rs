//! The minimal client of `cargo xtask bench`: the same load for RocketMQ's protocol, Kafka and NATS JetStream.
//!
//! It shares the CPUs with the broker, so it does as little as possible: it copies prepared requests, and counts
//! messages without decoding them. It uses none of RingMQ's crates, so a change to them cannot change the load.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool prints its results"
)]

mod connection;
mod consumer;
mod meter;
mod options;
mod producers;
mod protocol;

use options::{Command, Options, USAGE};
use protocol::Protocol;
use serde_json::{Value, json};
use std::io;
use std::process::ExitCode;
use std::time::{Duration, Instant};

fn main() -> ExitCode {
    let options = match Options::parse(pico_args::Arguments::from_env()) {
        Ok(options) => options,
        Err(problem) => {
            eprintln!("minimal-client: {problem}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    // The workers are never joined: they end with the process.
    match run(Box::leak(Box::new(options))) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("minimal-client: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &'static Options) -> io::Result<Value> {
    let protocol: &'static dyn Protocol = Box::leak(protocol::prepare(options));
    let (workers, time_limit) = match options.command {
        Command::Create => return create_topic(options, protocol).map(|()| json!({})),
        Command::Send => (producers::closed_loop(options, protocol)?, Some(options.duration)),
        Command::Fill => (producers::closed_loop(options, protocol)?, None),
        Command::Pace => (producers::fixed_rate(options, protocol)?, None),
        Command::Read => (vec![consumer::repeat(options, protocol)?], Some(options.duration)),
        Command::Backlog => return consumer::backlog(options, protocol),
        Command::Deliver => return consumer::deliver(options, protocol),
        Command::Filter => return consumer::filter(options, protocol),
        Command::Sustain => return consumer::sustain(options, protocol),
    };
    meter::measure(workers, options.warmup, time_limit, &options.pids)
}

/// Stores exactly one message in each queue. Kafka accepts it only some time after it has created the topic.
fn create_topic(options: &Options, protocol: &dyn Protocol) -> io::Result<()> {
    let mut connection = protocol.connect(options.port)?;
    protocol.create_topic(&mut connection)?;
    let start = Instant::now();
    for queue in 0..options.queues {
        while let Err(cause) = producers::send_and_wait(protocol, &mut connection, queue)? {
            if start.elapsed() > connection::RESPONSE_LIMIT {
                return Err(io::Error::other(format!("queue {queue} rejected a message: {cause}")));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    Ok(())
}
