//! `ringmq`: starts a broker or a whole cluster with one command. It has no counterpart in RocketMQ.

mod check;
mod cluster;
mod deploy;
mod existing;
mod first_message;
mod layout;
mod pages;
mod secure;
mod services;
mod single;
mod status;
mod up;

use broker::startup::program::BAD_ARGUMENTS;
use broker::startup::start::{print_error, print_output};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use std::ffi::OsString;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// RingMQ: a message broker that works with unmodified RocketMQ clients and tools
#[derive(Debug, Parser)]
#[command(name = "ringmq", version, about, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a broker and a name server, or a cluster of them, and send a message through each broker
    #[command(after_help = UP_EXAMPLES)]
    Up(up::Options),
    /// Show the services that `ringmq up` started
    #[command(after_help = "Exit code: 0 if all services are running, otherwise 1.")]
    Status(status::Options),
    /// Stop the services that `ringmq up` started, keeping their data
    Down(cluster::DownOptions),
    /// Check the files of brokers and proxies and ACL files, individually and for conflicts on one machine
    #[command(after_help = CHECK_EXAMPLES)]
    Check(check::Options),
    /// Generate man pages and shell completions for all programs, for packaging
    #[command(hide = true)]
    Pages(pages::Options),
    /// Run mqnamesrv, mqbroker or mqproxy; used by the processes that `up` starts
    #[command(hide = true, subcommand)]
    Serve(Serve),
}

#[derive(Debug, Subcommand)]
enum Serve {
    #[command(disable_help_flag = true)]
    Namesrv {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    #[command(disable_help_flag = true)]
    Proxy {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    #[command(disable_help_flag = true)]
    Broker {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

const EXAMPLES: &str = "\
Examples:
  ringmq up                                 a name server and a broker, for trying things out
  ringmq up 2m2s --detach                   two masters with a slave each, in the background
  ringmq status; ringmq down
  ringmq check broker-a.properties broker-b-s.properties

Run `ringmq COMMAND --help` for details.";

const UP_EXAMPLES: &str = "\
Examples:
  ringmq up                                a name server and a broker in this process
  ringmq up 2m2s                           two masters, a slave each, a name server; one process each, until Ctrl-C
  ringmq up 3m-noslave --name-servers 3 --detach
  ringmq up 2m2s --systemd units           writes a unit for each service, and starts nothing
  ringmq status
  ringmq down

With a layout, each service gets a directory in --data with a configuration file, which you can edit and which is never
overwritten. Running `up` again starts any services that are not running, and refuses options that contradict the files.";

const CHECK_EXAMPLES: &str = "\
Examples:
  ringmq check broker-a.properties
  ringmq check broker-a.properties broker-b.properties
  ringmq check broker.conf rmq-proxy.json plain_acl.yml
  ringmq check --bucket broker-a.properties

Nothing is started. Exit code: 0 if all the brokers and proxies could start together, or with --bucket if all buckets
work, otherwise 253.";

/// The failure of a command.
#[derive(Debug)]
struct Failure {
    /// The message for standard error.
    text: String,
    /// The exit code, with the same meaning as mqbroker's.
    code: u8,
}

impl From<String> for Failure {
    fn from(problem: String) -> Failure {
        Failure {
            text: format!("ringmq: {problem}\n"),
            code: broker::startup::program::START_FAILED,
        }
    }
}

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("ringmq") {
        return ExitCode::SUCCESS;
    }
    let command = match parse() {
        Ok(command) => command,
        Err(error) if error.use_stderr() => {
            print_error(&error.render().to_string());
            return ExitCode::from(BAD_ARGUMENTS);
        }
        Err(help) => {
            print_output(&help.render().to_string());
            return ExitCode::SUCCESS;
        }
    };
    let ended = match command {
        Command::Up(options) => up::run(&options).map(|()| ExitCode::SUCCESS),
        Command::Status(options) => status::run(&options),
        Command::Down(options) => cluster::down(&options).map(|()| ExitCode::SUCCESS),
        Command::Check(options) => check::run(&options).map(|()| ExitCode::SUCCESS),
        Command::Pages(options) => pages::write(&options).map(|()| ExitCode::SUCCESS),
        Command::Serve(Serve::Namesrv { arguments }) => {
            let program = namesrv::program::Program::NameServer;
            return namesrv::program::run(
                program,
                named("mqnamesrv", arguments),
                ringmq::controller_metrics::start_in_background,
            );
        }
        Command::Serve(Serve::Proxy { arguments }) => return ringmq::proxy_program::main(named("mqproxy", arguments)),
        Command::Serve(Serve::Broker { arguments }) => {
            return broker::startup::start::main(named("mqbroker", arguments), ringmq::http::start_in_background);
        }
    };
    ended.unwrap_or_else(|failure| {
        print_error(&failure.text);
        ExitCode::from(failure.code)
    })
}

fn parse() -> Result<Command, clap::Error> {
    let matches = Arguments::command().try_get_matches()?;
    let mut command = Arguments::from_arg_matches(&matches)?.command;
    if let (Command::Up(options), Some((_name, matches))) = (&mut command, matches.subcommand()) {
        options.note_explicit(matches);
    }
    Ok(command)
}

fn named(program: &str, arguments: Vec<OsString>) -> impl Iterator<Item = OsString> {
    std::iter::once(OsString::from(program)).chain(arguments)
}
