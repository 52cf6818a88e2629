//! The command line. It is parsed without clap, which would take longer to compile than the rest of the client.

use pico_args::Arguments;
use std::num::{NonZeroU16, NonZeroU32};
use std::str::FromStr;
use std::time::Duration;

pub(crate) const USAGE: &str = "\
Usage: minimal-client rocketmq|kafka|nats COMMAND --port PORT [OPTIONS]

Sends and reads messages in one topic of a broker on loopback, and prints a JSON report.

Commands:
  create   Create the topic, and send one message to each queue
  send     Send in a closed loop for --seconds
  fill     Send in a closed loop until --quantity messages are stored
  pace     Send at --rate for --seconds, and report the latency from the scheduled time
  read     Read the queues repeatedly from the start, for --seconds or until --quantity
  backlog  In a topic that was just created, send --quantity messages and read them once; measure only the reading
  deliver  In a topic that was just created, send for --seconds while reading; measure until all messages have arrived
  filter   RocketMQ only: send at --rate for --seconds to --groups that each pop one tag; measure until all have arrived
  sustain  RocketMQ only: send in a closed loop while reading --lag messages behind; report each of --cycles periods

Options:
  --topic NAME      The topic, and its consumer group [default: bench]
  --queues N        Queues, partitions or streams; a consumer reads 8 at a time [default: 8]
  --size N          Bytes in the body of a message [default: 1024]
  --groups N        Consumer groups of `filter`, and tags of its messages [default: 100]
  --connections N   Producers [default: 64]
  --depth N         Requests in flight on each connection of a closed loop [default: 1]
  --batch N         Messages per request; NATS allows only 1 [default: 1]
  --pull-max N      Messages per pull and queue; Kafka fetches their size, up to 1 MiB [default: 32]
  --cycles N        How often `backlog` sends and reads, or the periods of --seconds in `sustain` [default: 1]
  --lag N           Messages by which the consumer of `sustain` lags; the topic must hold them [default: 0]
  --new-group       The consumer of `backlog` does not read before the first sends
  --feature NAME    RocketMQ only: pop, delay (level 1), timer (1 s) or transaction
  --sync DIR        Sync this file system before each measurement of `backlog`, `deliver` and `filter`
  --quantity N      Number of messages
  --rate N          Messages per second [default: 1000]
  --warmup N        Seconds before the measurement [default: 0]
  --seconds N       Length of the measurement [default: 5]
  --pid PID,...     Report the CPU time and disk reads of these processes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broker {
    RocketMq,
    Kafka,
    Nats,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Create,
    Send,
    Fill,
    Pace,
    Read,
    Backlog,
    Deliver,
    Filter,
    Sustain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    Pop,
    Delay,
    Timer,
    Transaction,
}

impl FromStr for Feature {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Feature, Self::Err> {
        match name {
            "pop" => Ok(Feature::Pop),
            "delay" => Ok(Feature::Delay),
            "timer" => Ok(Feature::Timer),
            "transaction" => Ok(Feature::Transaction),
            _ => Err("expected pop, delay, timer or transaction"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) broker: Broker,
    pub(crate) command: Command,
    pub(crate) port: u16,
    pub(crate) queues: u16,
    pub(crate) body_bytes: u16,
    pub(crate) groups: u16,
    pub(crate) connections: u16,
    pub(crate) depth: u16,
    pub(crate) batch: u16,
    pub(crate) pull_max: u16,
    pub(crate) cycles: u16,
    pub(crate) lag_messages: u64,
    pub(crate) topic: String,
    pub(crate) is_new_group: bool,
    pub(crate) feature: Option<Feature>,
    pub(crate) sync_directory: Option<String>,
    pub(crate) quantity: Option<u64>,
    pub(crate) rate: u32,
    pub(crate) warmup: Duration,
    pub(crate) duration: Duration,
    pub(crate) pids: Vec<String>,
}

impl Options {
    pub(crate) fn parse(mut arguments: Arguments) -> Result<Options, String> {
        let (broker, command) = parse_words(&mut arguments)?;
        let mut count = |name| Ok::<_, String>(value::<NonZeroU16>(&mut arguments, name)?.map(NonZeroU16::get));
        let options = Options {
            broker,
            command,
            port: count("--port")?.ok_or("--port is missing")?,
            queues: count("--queues")?.unwrap_or(8),
            body_bytes: count("--size")?.unwrap_or(1024),
            groups: count("--groups")?.unwrap_or(100),
            connections: count("--connections")?.unwrap_or(64),
            depth: count("--depth")?.unwrap_or(1),
            batch: count("--batch")?.unwrap_or(1),
            pull_max: count("--pull-max")?.unwrap_or(32),
            cycles: count("--cycles")?.unwrap_or(1),
            lag_messages: value(&mut arguments, "--lag")?.unwrap_or(0),
            topic: value(&mut arguments, "--topic")?.unwrap_or_else(|| "bench".to_owned()),
            is_new_group: arguments.contains("--new-group"),
            feature: value(&mut arguments, "--feature")?,
            sync_directory: value(&mut arguments, "--sync")?,
            quantity: value(&mut arguments, "--quantity")?,
            rate: value(&mut arguments, "--rate")?.map_or(1000, NonZeroU32::get),
            warmup: Duration::from_secs(value::<u32>(&mut arguments, "--warmup")?.unwrap_or(0).into()),
            duration: Duration::from_secs(value::<u32>(&mut arguments, "--seconds")?.unwrap_or(5).into()),
            pids: value::<String>(&mut arguments, "--pid")?
                .map_or_else(Vec::new, |pids| pids.split(',').map(str::to_owned).collect()),
        };
        if let Some(argument) = arguments.finish().first() {
            return Err(format!("unknown argument {}", argument.display()));
        }
        if matches!(command, Command::Fill | Command::Backlog) && options.quantity.is_none() {
            return Err("fill and backlog need --quantity".to_owned());
        }
        if broker != Broker::RocketMq && options.feature.is_some() {
            return Err("--feature needs the protocol rocketmq".to_owned());
        }
        if command == Command::Sustain && options.depth > 1 {
            return Err("sustain times one send per connection; omit --depth".to_owned());
        }
        if broker == Broker::Nats && options.batch > 1 {
            return Err("NATS publishes one message per request; use --depth instead of --batch".to_owned());
        }
        Ok(options)
    }
}

fn parse_words(arguments: &mut Arguments) -> Result<(Broker, Command), String> {
    let mut word = || arguments.subcommand().ok().flatten().unwrap_or_default();
    let broker = match word().as_str() {
        "rocketmq" => Broker::RocketMq,
        "kafka" => Broker::Kafka,
        "nats" => Broker::Nats,
        other => return Err(format!("unknown protocol {other:?}")),
    };
    let command = match word().as_str() {
        "create" => Command::Create,
        "send" => Command::Send,
        "fill" => Command::Fill,
        "pace" => Command::Pace,
        "read" => Command::Read,
        "backlog" => Command::Backlog,
        "deliver" => Command::Deliver,
        "filter" => Command::Filter,
        "sustain" => Command::Sustain,
        other => return Err(format!("unknown command {other:?}")),
    };
    Ok((broker, command))
}

fn value<T: FromStr<Err: std::fmt::Display>>(
    arguments: &mut Arguments,
    name: &'static str,
) -> Result<Option<T>, String> {
    let value = arguments.opt_value_from_str(name);
    value.map_err(|error| format!("invalid {name}: {error}"))
}
