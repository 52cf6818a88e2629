//! The programs `mqnamesrv` and `mqcontroller`: arguments and configuration, then the server until it is told to stop.
//!
//! Exit codes, as of mqbroker: 0 after a stop, `-h`, `-p` and `-m`; 2 for arguments that do not parse; 253 for a configuration with which
//! it should not start; 255 when it cannot start.

use crate::config::{CONTROLLER_TABLE, TABLE};
use crate::{Error, NameServer, start_controller};
use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use remoting::config_file::OVERRIDES_FILE;
use remoting::config_table::{ConfigTable, Settings};
use runtime::probe::{IoPath, Refusal};
use runtime::sync::{Either, race};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

/// One of the two programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// `mqnamesrv`
    NameServer,
    /// `mqcontroller`: the controller alone.
    Controller,
}

/// The RingMQ name server.
#[derive(Debug, Parser)]
#[command(name = "mqnamesrv", version, about, after_help = EXAMPLES)]
struct Arguments {
    /// Configuration file, in the form of Java's properties
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Print every configuration key with its value, and end
    #[arg(short = 'p', long = "printConfigItem")]
    print_config: bool,
    /// Print the important configuration keys with their values, and end
    #[arg(short = 'm', long = "printImportantConfig")]
    print_important: bool,
    /// Name server addresses: accepted, since all RocketMQ programs take it; a name server needs nothing of the others
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRESSES")]
    namesrv_addr: Option<String>,
    /// Print the reference of all configuration keys, and end
    #[arg(long)]
    config_reference: bool,
    /// Print the reference of all requests, and end
    #[arg(long)]
    requests_reference: bool,
    /// KEY=VALUE without an option, as start scripts have it for RocketMQ's name server, which passes it over too
    #[arg(hide = true, value_parser = remoting::properties_file::key_and_value)]
    passed_over: Vec<String>,
}

const EXAMPLES: &str = "\
Examples:
  mqnamesrv                                 on port 9876
  mqnamesrv -c namesrv.conf                 a file with listenPort=9877, for one
  mqnamesrv -c namesrv.conf -p              what holds, and nothing is started

Name servers do not know each other: give brokers and clients the addresses of all, separated by ;";

const CONTROLLER_EXAMPLES: &str = "\
Examples:
  mqcontroller -c controller.conf           controllerDLegerPeers says where it listens
  mqcontroller -c controller.conf -p        what holds, and nothing is started

A name server can be a controller too: enableControllerInNamesrv=true, and no further process is needed";

/// A name server writes a small file now and then.
const BLOCKING: IoPath = IoPath::Blocking(Refusal::Configured);
const CANNOT_START: u8 = 255;
const BAD_CONFIGURATION: u8 = 253;
const BAD_ARGUMENTS: u8 = 2;

impl Program {
    /// The command line, for its man page.
    #[must_use]
    pub fn command_line(self) -> clap::Command {
        match self {
            Program::NameServer => Arguments::command(),
            Program::Controller => Arguments::command()
                .name("mqcontroller")
                .about("The RingMQ controller: it says which broker of a group is master")
                .after_help(CONTROLLER_EXAMPLES),
        }
    }

    fn table(self) -> ConfigTable {
        match self {
            Program::NameServer => TABLE,
            Program::Controller => CONTROLLER_TABLE,
        }
    }
}

/// Runs `mqnamesrv`, from its arguments (the first is its name) to its exit code.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    run(Program::NameServer, arguments)
}

/// Runs one of them, from its arguments (the first is its name) to its exit code.
pub fn run(program: Program, arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let parsed = program.command_line().try_get_matches_from(arguments);
    let arguments = match parsed.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => {
            // Help and version come this way, too.
            let code = if error.use_stderr() {
                ExitCode::from(BAD_ARGUMENTS)
            } else {
                ExitCode::SUCCESS
            };
            let _closed_pipe = error.print();
            return code;
        }
    };
    let settings = match settings(program, &arguments) {
        Ok(settings) => settings,
        Err(problems) => {
            problems.iter().for_each(|problem| program.complain(problem));
            return ExitCode::from(BAD_CONFIGURATION);
        }
    };
    if arguments.config_reference {
        say(&program.table().reference());
    } else if arguments.requests_reference {
        say(&crate::request_table::reference());
    } else if arguments.print_config {
        say(&settings.to_text());
    } else if arguments.print_important {
        say(&settings.important_text());
    } else {
        return serve(program, settings, arguments.config_file);
    }
    ExitCode::SUCCESS
}

fn settings(program: Program, arguments: &Arguments) -> Result<Settings, Vec<String>> {
    let mut settings = program.table().defaults();
    for word in &arguments.passed_over {
        program.complain(&format!(
            "argument {word} has no effect, as with RocketMQ's; fix: write it into the file of -c"
        ));
    }
    if let Some(file) = &arguments.config_file {
        let shown = file.display().to_string();
        let contents = read(file).map_err(|error| vec![format!("cannot read {shown}: {error}")])?;
        let notices = settings
            .read_file(&shown, contents)
            .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>())?;
        notices.iter().for_each(|notice| program.complain(notice));
    }
    Ok(settings)
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    runtime::core::run_here(&BLOCKING, runtime::file::read(file)).flatten()
}

fn serve(program: Program, settings: Settings, config_file: Option<PathBuf>) -> ExitCode {
    handle_signals();
    log_to_standard_error();
    if let Err(error) = runtime::machine::raise_open_files() {
        tracing::warn!(%error, "cannot have more files open than at the start");
    }
    let ran = runtime::core::run_here(&BLOCKING, async {
        let tls = crate::config::tls(&settings);
        remoting::tls::apply(&tls).await?;
        runtime::spawn(remoting::tls::watch(tls));
        let server = Server::start(program, settings, config_file).await;
        let server = server.map_err(|error| error.to_string())?;
        let (what, address) = match &server {
            Server::Names(server) => ("Name Server", server.address()),
            Server::Controller(controller) => ("Controller Server", controller.address()),
        };
        let announce = async {
            say(&format!(
                "The {what} boot success. serializeType=JSON, address {address}\n"
            ));
            runtime::service_manager::ready(&format!("serves at {address}"));
            std::future::pending::<std::convert::Infallible>().await
        };
        // Polled first, so that a signal sent in response to the boot line gets an orderly shutdown.
        let Either::First(signal) = race(runtime::signal::terminated(), announce).await;
        let signal = signal.map_err(|error| format!("cannot wait for signals: {error}"))?;
        tracing::info!(signal, "the server stops");
        runtime::service_manager::stopping();
        server.stop().await;
        Ok::<(), String>(())
    });
    match ran
        .map_err(|error| format!("cannot make an event loop: {error}"))
        .flatten()
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            program.complain(&problem);
            ExitCode::from(CANNOT_START)
        }
    }
}

/// From now on SIGTERM and SIGINT stop the process in every phase, and SIGHUP is ignored.
pub fn handle_signals() {
    if let Err(error) = runtime::signal::install() {
        runtime::output::print_error(&format!("failed to install signal handlers: {error}\n"));
    }
}

/// Logs to standard error without blocking, from `info` on. Of how controllers agree with each other only errors are for people.
pub fn log_to_standard_error() {
    let wanted = Targets::new()
        .with_default(LevelFilter::INFO)
        // It calls each try to reach a controller an error; the controller itself tells who is away, and why Raft has ended.
        .with_target("openraft", LevelFilter::OFF);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| runtime::output::LogWriter)
        .with_ansi(false);
    tracing_subscriber::registry().with(lines.with_filter(wanted)).init();
    if let Err(error) = runtime::output::start() {
        tracing::warn!(%error, "failed to start the log writer; logging will block while standard error is full");
    }
}

enum Server {
    Names(Rc<NameServer>),
    Controller(controller::Service),
}

impl Server {
    async fn start(program: Program, settings: Settings, config_file: Option<PathBuf>) -> Result<Server, Error> {
        let variable = |name: &str| std::env::var(name).ok();
        if program == Program::NameServer {
            return NameServer::start(settings, config_file, variable)
                .await
                .map(Server::Names);
        }
        let directory = crate::name_server::path(&settings, "controllerStorePath", variable)?;
        let overrides = directory.join(format!("{}-{OVERRIDES_FILE}", settings.text("controllerDLegerSelfId")));
        let settings = crate::name_server::keep_settings(settings, config_file, overrides, variable).await?;
        start_controller(&settings, variable).await.map(Server::Controller)
    }

    async fn stop(&self) {
        match self {
            Server::Names(server) => server.stop().await,
            Server::Controller(controller) => controller.stop().await,
        }
    }
}

fn say(text: &str) {
    runtime::output::print(text);
}

impl Program {
    fn complain(self, text: &str) {
        runtime::output::print_error(&format!("{}: {text}\n", self.table().program));
    }
}
