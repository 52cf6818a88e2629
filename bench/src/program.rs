//! The `mqbench` command line: a load generator for any broker that supports RocketMQ's remoting or gRPC protocol.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool prints its results"
)]

use crate::load::mix::MixOptions;
use crate::options::apache::{ApacheOptions, translate};
use crate::options::{Format, Options};
use crate::report::publish;
use crate::scenario::{self, Mode};
use crate::{Error, self_test};
use clap::{CommandFactory as _, Parser, Subcommand};
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::task::{Context, Poll, Waker};

/// Exit code of a run that completed, but had errors, missed an objective or failed verification.
const CHECK_FAILED: u8 = 3;

const EXAMPLES: &str = "Examples:
  mqbench produce --topic bench --connections 64 --depth 16 --duration 20
          throughput, in a closed loop
  mqbench produce --topic bench --open-loop --rate 5000 --slo 'p99<5ms' --html run.html
          latency at a fixed 5,000 messages per second; exit code 3 if p99 is 5 ms or more
  mqbench sweep --slo 'p99<10ms' --from 10000
          the highest rate with p99 below 10 ms
  mqbench e2e --rate 1000 --open-loop            latency from the scheduled send time to arrival at a consumer
  mqbench e2e --grpc 127.0.0.1:8081 -q 100000    send, receive and acknowledge through a proxy, like a 5.x client
  mqbench catch-up --backlog 1000000 --rate 5000 speed of reading a backlog, and its effect on sends
  mqbench mix --rate 5000                        200 topics and 3 consumer groups, of which one lags
  mqbench mix --search                           the highest rate of that mix with an end-to-end p99 below 50 ms
  mqbench produce --against ours=127.0.0.1:9876@4711,apache=127.0.0.1:9877@4712 --rounds 5
  mqbench produce --verify                       report lost, duplicated, reordered and modified messages

Name servers: --namesrv or NAMESRV_ADDR. Credentials: RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY. TLS: RINGMQ_TLS=true.
Exit codes: 0 success, 1 the run failed, 2 invalid arguments, 3 errors, a missed objective or a failed verification.
To tolerate errors, set their limit: --slo 'errors<100'.
For guidance on measuring, see docs/reference/mqbench.md.";

#[derive(Debug, Parser)]
#[command(
    name = "mqbench",
    version,
    about = "Load generator for RocketMQ-compatible brokers: throughput, latency percentiles and CPU per message",
    after_help = EXAMPLES
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Send messages, in a closed loop or at a fixed --rate.
    #[command(after_help = EXAMPLES)]
    Produce {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        apache_options: ApacheOptions,
    },
    /// Consume new messages, or a backlog with --from-first.
    Consume {
        #[command(flatten)]
        options: Options,
        /// Start at the oldest message instead of the next new one.
        #[arg(long)]
        from_first: bool,
    },
    /// Send and consume; report the latency from the scheduled send time to arrival at a consumer.
    E2e {
        #[command(flatten)]
        options: Options,
    },
    /// Send and consume; report the send latency.
    Mixed {
        #[command(flatten)]
        options: Options,
    },
    /// The production mix: 200 topics with skewed rates, mixed sizes, and 3 consumer groups of which one lags.
    Mix(MixOptions),
    /// Write a backlog, then consume it at maximum speed. With --rate, sends continue meanwhile.
    CatchUp {
        #[command(flatten)]
        options: Options,
        /// Messages to write first; 0 consumes the existing backlog.
        #[arg(long, default_value_t = 0)]
        backlog: u64,
    },
    /// Find the highest rate at which every --slo is met [default objective: p99<10ms].
    Sweep {
        #[command(flatten)]
        options: Options,
        /// Messages per second of the first run.
        #[arg(long, default_value_t = 1000.0)]
        from: f64,
        /// Stop when the highest passing and lowest failing rates differ by at most this fraction (0.05 is 5%).
        #[arg(long, default_value_t = 0.05)]
        precision: f64,
    },
    /// Measure the limits of this machine's disk and loopback interface.
    SelfTest {
        /// A directory on the disk to measure.
        directory: PathBuf,
        /// Format of the result on standard output.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
}

/// Returns the command-line definition, for man pages and shell completions.
#[must_use]
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// Runs `mqbench` with the arguments of this process and returns its exit code.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse_from(translate(std::env::args()));
    match configure_tls().and_then(|()| execute(arguments.command)) {
        Ok((text, good)) => {
            print!("{text}");
            if good {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(CHECK_FAILED)
            }
        }
        Err(problem) => {
            eprintln!("mqbench: {problem}");
            match problem {
                Error::Arguments(_) => ExitCode::from(2),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

fn configure_tls() -> Result<(), Error> {
    let configured = runtime::core::run_here(&crate::load::plan::no_files(), client::environment::speak_tls());
    configured.map_err(Error::Loops)?.map_err(Error::Tls)
}

fn execute(command: Command) -> Result<(String, bool), Error> {
    let measured = |mode, options: Options| {
        let findings = scenario::measure(mode, &options)?;
        publish(&findings, &options.output)
    };
    match command {
        Command::Produce {
            mut options,
            apache_options,
        } => {
            apache_options.apply(&mut options)?;
            measured(Mode::Produce, options)
        }
        Command::Consume { options, from_first } => measured(Mode::Consume { from_first }, options),
        Command::E2e { options } => measured(Mode::EndToEnd, options),
        Command::Mixed { options } => measured(Mode::Mixed, options),
        Command::Mix(mix) => {
            // While this waits, a signal only asks the run to stop, so that it can delete its topics and groups.
            let mut signal = pin!(runtime::signal::terminated());
            if let Poll::Ready(Err(error)) = signal.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Err(Error::Signals(error));
            }
            publish(&scenario::mix(&mix)?, &mix.run_options()?.output)
        }
        Command::CatchUp { options, backlog } => measured(Mode::CatchUp { backlog }, options),
        Command::Sweep {
            options,
            from,
            precision,
        } => {
            if !(from > 0.0 && precision > 0.0) {
                return Err(Error::Arguments(
                    "--from and --precision must be greater than 0".to_owned(),
                ));
            }
            let findings = scenario::sweep(&options, from, precision)?;
            publish(&findings, &options.output)
        }
        Command::SelfTest { directory, output } => Ok((self_test::measure(&directory)?.text(output), true)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn produce(line: &str) -> Result<(Options, ApacheOptions), clap::Error> {
        let arguments = translate(line.split_whitespace().map(str::to_owned));
        match Arguments::try_parse_from(arguments)?.command {
            Command::Produce {
                options,
                apache_options,
            } => Ok((options, apache_options)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_command_line_of_the_first_version_is_accepted() {
        let line = "mqbench produce --namesrv a:1 --topic T --queues 4 --size 1024 --connections 8 --depth 2 --duration 20 \
                    --rate 100 --pid 1,2 --json out.json --warmup 1 --cores 1 --label x";
        let (options, _apache_options) = produce(line).unwrap();
        assert_eq!((options.queues, options.depth, options.pid), (4, 2, vec![1, 2]));
    }

    #[test]
    fn short_options_match_apaches_producer() {
        let line = "mqbench produce -n a:1 -t T -w 32 -s 128 -q 1000 -k true -l 3 -p 20 -y true -d true -e 2 -m false -a false -ri 500";
        let (mut options, apache_options) = produce(line).unwrap();
        apache_options.apply(&mut options).unwrap();
        assert_eq!((options.namesrv.as_str(), options.topic.as_str()), ("a:1", "T"));
        assert_eq!((options.connections, options.quantity, options.depth), (32, 1000, 64));
        let messages = &options.messages;
        assert_eq!(
            (messages.size.max(), messages.tags, messages.property_size),
            (128, 3, 20)
        );
        assert!(messages.keys > 0 && messages.delay_level == 2 && options.output.report_interval == 500);
    }

    #[test]
    fn an_unsupported_short_option_is_rejected_with_an_alternative() {
        let (mut options, apache_options) = produce("mqbench produce -c true").unwrap();
        let error = apache_options.apply(&mut options).unwrap_err().to_string();
        assert!(error.contains("--compressible"), "{error}");
    }
}
