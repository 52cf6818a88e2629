//! The `mqnamesrv` and `mqcontroller` programs: parse arguments and configuration, then serve until a signal arrives.
//!
//! Exit codes are those of mqbroker: 0 after a clean shutdown, `-h`, `-p` or `-m`; 2 for invalid arguments; 253 for an
//! invalid configuration; 255 if startup fails.

use crate::config::{CONTROLLER_TABLE, TABLE};
use crate::status::{self, StartExporter};
use crate::{Error, NameServer, start_controller};
use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use logging::{handle_signals, log_to_standard_error};
use remoting::command_line::{PROPERTIES, normalize};
use remoting::config_file::OVERRIDES_FILE;
use remoting::config_table::{ConfigError, ConfigTable, Origin, Settings};
use remoting::environment;
use remoting::published::Published;
use runtime::mounts;
use runtime::output::{Priority, print};
use runtime::probe::{IoPath, Refusal};
use runtime::sync::{Either, race};
use runtime::user_file::{self, Limit};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;

/// One of the two programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// `mqnamesrv`
    NameServer,
    /// `mqcontroller`: a standalone controller.
    Controller,
}

/// The RingMQ name server.
#[derive(Debug, Parser)]
#[command(name = "mqnamesrv", version, about, after_help = EXAMPLES)]
struct Arguments {
    /// Configuration file in Java properties format
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Print every configuration key with its value, then exit
    #[arg(short = 'p', long = "printConfigItem")]
    print_config: bool,
    /// Print the important configuration keys with their values, then exit
    #[arg(short = 'm', long = "printImportantConfig")]
    print_important: bool,
    /// Name server addresses; accepted for compatibility with RocketMQ, and ignored
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRESSES")]
    namesrv_addr: Option<String>,
    /// Print the configuration reference, then exit
    #[arg(long)]
    config_reference: bool,
    /// Print the request reference, then exit
    #[arg(long)]
    requests_reference: bool,
    /// Positional arguments from start scripts; ignored, as by RocketMQ's name server
    #[arg(hide = true, value_parser = environment::ignored_argument)]
    ignored: Vec<String>,
}

const EXAMPLES: &str = "\
Examples:
  mqnamesrv                                 listen on port 9876
  mqnamesrv -c namesrv.conf                 read settings such as listenPort=9877 from a file
  mqnamesrv -c namesrv.conf -p              print the effective configuration and exit

Name servers are independent: configure brokers and clients with all their addresses, separated by ;";

const CONTROLLER_EXAMPLES: &str = "\
Examples:
  mqcontroller -c controller.conf           listen on this controller's port in controllerDLegerPeers
  mqcontroller -c controller.conf -p        print the effective configuration and exit

To run a controller inside a name server instead of a separate process, set enableControllerInNamesrv=true";

/// Blocking file I/O is enough: a name server only occasionally writes a small file.
const BLOCKING: IoPath = IoPath::Blocking(Refusal::Configured);
const CANNOT_START: u8 = 255;
const BAD_CONFIGURATION: u8 = 253;
const BAD_ARGUMENTS: u8 = 2;

impl Program {
    /// The command-line definition, also used for the man page.
    #[must_use]
    pub fn command_line(self) -> clap::Command {
        match self {
            Program::NameServer => Arguments::command(),
            Program::Controller => Arguments::command()
                .name("mqcontroller")
                .about("The RingMQ controller, which elects the master of each replica group")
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

/// Runs `program` and returns its exit code. The first argument is the program name.
pub fn run(program: Program, arguments: impl IntoIterator<Item = OsString>, start_exporter: StartExporter) -> ExitCode {
    let arguments = normalize(program.table().program, arguments, &[PROPERTIES]);
    let parsed = program.command_line().try_get_matches_from(arguments);
    let arguments = match parsed.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => {
            // clap also reports `--help` and `--version` as errors.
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
            problems.iter().for_each(|problem| program.print_error(&problem.text));
            let is_temporary = problems.iter().any(|problem| problem.is_temporary);
            return ExitCode::from(if is_temporary { CANNOT_START } else { BAD_CONFIGURATION });
        }
    };
    if arguments.config_reference {
        print(&program.table().reference());
    } else if arguments.requests_reference {
        print(&crate::request_table::reference());
    } else if arguments.print_config {
        print(&settings.to_text());
    } else if arguments.print_important {
        print(&settings.important_text());
    } else {
        return serve(program, settings, arguments.config_file, start_exporter);
    }
    ExitCode::SUCCESS
}

/// A reason why the configuration cannot be used.
struct Problem {
    text: String,
    /// Whether a file's disk may only be late.
    is_temporary: bool,
}

impl Problem {
    fn new(text: impl std::fmt::Display, is_temporary: bool) -> Problem {
        let text = text.to_string();
        Problem { text, is_temporary }
    }
}

impl From<ConfigError> for Problem {
    fn from(error: ConfigError) -> Problem {
        Problem::new(&error, error.is_temporary())
    }
}

fn settings(program: Program, arguments: &Arguments) -> Result<Settings, Vec<Problem>> {
    let mut settings = program.table().defaults();
    for word in &arguments.ignored {
        program.print_warning(&environment::ignored_argument_notice(word));
    }
    environment::apply_properties(&mut settings).map_err(|error| vec![Problem::new(error, false)])?;
    if let Some(file) = &arguments.config_file {
        let shown = file.display().to_string();
        let contents = read(file).map_err(|error| {
            let is_temporary = mounts::is_temporary(file, &error);
            vec![Problem::new(format!("failed to read {shown}: {error}"), is_temporary)]
        })?;
        let notices = settings
            .read_file(&shown, contents)
            .map_err(|errors| errors.into_iter().map(Problem::from).collect::<Vec<_>>())?;
        notices.iter().for_each(|notice| program.print_warning(&notice.text));
    }
    if program == Program::Controller || settings.bool("enableControllerInNamesrv") {
        crate::jraft::derive_peers(&mut settings).map_err(|error| vec![Problem::new(error, false)])?;
    }
    let located = runtime::core::run_here(&BLOCKING, locate_data(program, &mut settings));
    let warnings = located
        .unwrap_or_else(|error| Err(Problem::new(error, false)))
        .map_err(|problem| vec![problem])?;
    warnings.iter().for_each(|warning| program.print_warning(warning));
    Ok(settings)
}

/// Checks the configured paths, and moves the default ones below `-Duser.home`. Returns warnings.
async fn locate_data(program: Program, settings: &mut Settings) -> Result<Vec<String>, Problem> {
    let mut warnings = settings.check_literal_paths().await?;
    let home = PathBuf::from(environment::variable("HOME").unwrap_or_else(|| "/".to_owned()));
    let has_names = program == Program::NameServer;
    let has_controller = !has_names || settings.bool("enableControllerInNamesrv");
    // A file that sets kvConfigPath also makes configStorePath unnecessary.
    let has_default_directory = has_names && *settings.origin("kvConfigPath") == Origin::Default;
    let raft_state = format!("controller/{}", settings.text("controllerDLegerSelfId"));
    for (key, marker, is_used) in [
        ("kvConfigPath", "namesrv", has_default_directory),
        ("configStorePath", "namesrv", has_default_directory),
        ("controllerStorePath", raft_state.as_str(), has_controller),
    ] {
        if !is_used || *settings.origin(key) != Origin::Default {
            continue;
        }
        let chosen = environment::data_home(&home, key, marker).await;
        let chosen = chosen.map_err(|error| Problem::new(&error, error.is_temporary()))?;
        if chosen.path != home {
            let path = chosen.path.join(settings.text(key).trim_start_matches("~/"));
            settings.set(key, &path.to_string_lossy(), Origin::Default)?;
        }
        warnings.extend(chosen.warning);
    }
    Ok(warnings)
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    runtime::core::run_here(&BLOCKING, user_file::read(file, Limit::Configuration)).flatten()
}

fn serve(
    program: Program,
    settings: Settings,
    config_file: Option<PathBuf>,
    start_exporter: StartExporter,
) -> ExitCode {
    handle_signals();
    log_to_standard_error();
    logging::log_to_files(environment::log_file(program.table().program.trim_start_matches("mq")));
    environment::log_ignored_properties();
    if let Some(file) = &config_file {
        // The words are RocketMQ's, for scripts that search the output.
        tracing::info!("load config properties file OK, {}", file.display());
    }
    if let Err(error) = runtime::machine::raise_open_files() {
        tracing::warn!(%error, "failed to raise the open file limit; keeping the current limit");
    }
    let ran = runtime::core::run_here(&BLOCKING, async {
        let tls = crate::config::tls(&settings);
        remoting::tls::apply_to_server(&tls)
            .await
            .map_err(|error| error.to_string())?;
        runtime::spawn(remoting::tls::watch(tls));
        let server = Server::start(program, settings.clone(), config_file).await;
        let server = server.map_err(|error| error.to_string())?;
        let (what, address) = match &server {
            Server::Names(server) => ("Name Server", server.address()),
            Server::Controller(controller) => ("Controller Server", controller.address()),
        };
        let published = Published::default();
        let exporter = start_exporter(&settings, published.clone());
        let publish = async |is_stopping| match &exporter {
            Some(_exporter) => status::publish(&published, server.names(), server.controller(), is_stopping).await,
            None => std::future::pending().await,
        };
        let announce = async {
            print(&format!(
                "The {what} boot success. serializeType=JSON, address {address}\n"
            ));
            if server.names().and(server.controller()).is_some() {
                print("The ControllerManager boot success. serializeType=JSON\n");
            }
            runtime::service_manager::ready(&format!("listening on {address}"));
            publish(false).await
        };
        // Polled first, so that a signal sent in response to the boot line gets an orderly shutdown.
        let Either::First(signal) = race(runtime::signal::terminated(), announce).await;
        let signal = signal.map_err(|error| format!("failed to wait for signals: {error}"))?;
        tracing::info!(signal, "shutting down");
        runtime::service_manager::stopping();
        race(server.stop(), publish(true)).await;
        if exporter.is_some_and(|exporter| !exporter.stop()) {
            return Err("the metrics exporter panicked".to_owned());
        }
        Ok::<(), String>(())
    });
    match ran
        .map_err(|error| format!("failed to create an event loop: {error}"))
        .flatten()
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            program.print_error(&problem);
            ExitCode::from(CANNOT_START)
        }
    }
}

enum Server {
    Names(Rc<NameServer>),
    Controller(controller::Service),
}

impl Server {
    async fn start(program: Program, settings: Settings, config_file: Option<PathBuf>) -> Result<Server, Error> {
        let variable = environment::variable;
        crate::directories::claim(&settings, config_file.as_deref(), program == Program::NameServer)?;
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

    fn names(&self) -> Option<&NameServer> {
        match self {
            Server::Names(server) => Some(server),
            Server::Controller(_) => None,
        }
    }

    fn controller(&self) -> Option<&controller::Service> {
        match self {
            Server::Names(server) => server.controller.as_ref(),
            Server::Controller(controller) => Some(controller),
        }
    }

    async fn stop(&self) {
        match self {
            Server::Names(server) => server.stop().await,
            Server::Controller(controller) => controller.stop().await,
        }
    }
}

impl Program {
    fn print_warning(self, text: &str) {
        runtime::output::log(Priority::Warning, &format!("{}: {text}\n", self.table().program));
    }

    fn print_error(self, text: &str) {
        runtime::output::print_error(&format!("{}: {text}\n", self.table().program));
    }
}
