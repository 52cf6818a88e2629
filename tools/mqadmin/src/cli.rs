//! The mqadmin command line, built from the commands in [`registry`]. Apache's command names are hidden from the
//! overview, but each has its own help.

use super::context::{Context, NAMESRV_DEFAULT};
use super::credentials;
use super::error::{Error, Parts};
use super::format::Format;
use super::gaps::{Gaps, Warning};
use super::registry::{self, Entry, Implementation, NOUNS, RunCommand};
use super::spelling::normalize;
use crate::output;
use crate::terminal;
use auth::Credentials;
use clap::builder::{EnumValueParser, RangedU64ValueParser};
use clap::{Arg, ArgAction, ArgMatches, Command};
use runtime::probe::{IoPath, Refusal};
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

const AFTER_HELP: &str = "Examples:
  mqadmin cluster list -n 127.0.0.1:9876        or  mqadmin clusterList -n 127.0.0.1:9876
  mqadmin topic create -t Orders -c DefaultCluster -r 8 -w 8
  mqadmin group progress -g Billing --watch     show a consumer group's lag per queue every 2 s
  mqadmin message send -t Orders -p 'hello' -k order-17 -c TagA
  mqadmin apply -f cluster.yaml -c DefaultCluster
  mqadmin doctor                                check the cluster and suggest fixes

Apache's command names and options work unchanged. `mqadmin commands` lists them; `mqadmin NAME --help` describes one.
Name servers: -n, then NAMESRV_ADDR, then 127.0.0.1:9876. Every command accepts -o table|wide|json|yaml and --watch.
Credentials: accessKey and secretKey in conf/tools.yml, or RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY.
Exit codes: 0 success, 1 failure, 2 invalid command line, 3 `apply --dry-run` has found differences.";

/// Builds the complete command line.
#[must_use]
pub fn command_line() -> Command {
    let mut top = Command::new("mqadmin")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Administer a RocketMQ-compatible cluster")
        .arg_required_else_help(true)
        .subcommand_required(true)
        .after_help(AFTER_HELP);
    let mut nouns: Vec<Command> = NOUNS
        .iter()
        .map(|(noun, about)| {
            Command::new(*noun)
                .about(*about)
                .subcommand_required(true)
                .arg_required_else_help(true)
        })
        .collect();
    for entry in registry::entries() {
        if !entry.apache.is_empty() {
            top = top.subcommand(one(entry, entry.apache).hide(true));
        }
        match entry.modern.split_once(' ') {
            Some((noun, verb)) => {
                let place = nouns.iter_mut().find(|command| command.get_name() == noun);
                let place = place.expect("NOUNS has the noun of every command");
                *place = std::mem::take(place).subcommand(one(entry, verb));
            }
            None if !entry.modern.is_empty() => top = top.subcommand(one(entry, entry.modern)),
            None => assert!(!entry.apache.is_empty(), "every command has a name"),
        }
    }
    top.subcommands(nouns)
}

fn one(entry: &Entry, name: &'static str) -> Command {
    let command = Command::new(name).about(entry.about);
    match entry.implementation {
        Implementation::Missing(feature) => command.after_help(format!("Not supported: {feature}.")).arg(
            Arg::new("anything")
                .num_args(0..)
                .trailing_var_arg(true)
                .allow_hyphen_values(true)
                .hide(true),
        ),
        Implementation::Run { arguments, .. } => {
            let lines = entry
                .command_lines()
                .fold("Examples:".to_owned(), |text, line| text + "\n  " + &line);
            // Flattened arguments overwrite `about` with their own doc comment, so set it again.
            with_common(arguments(command)).about(entry.about).after_help(lines)
        }
    }
}

/// Adds the common options. The short option `-o` is added only if the command does not already use it for an
/// Apache-compatible option.
fn with_common(command: Command) -> Command {
    let short_is_taken = command
        .get_arguments()
        .any(|argument| argument.get_short() == Some('o'));
    let output = Arg::new("output-format")
        .long("output")
        .value_name("FORMAT")
        .value_parser(EnumValueParser::<Format>::new())
        .default_value("table")
        .hide_possible_values(true)
        .help("Output format: table, wide, json or yaml");
    let seconds = |last| RangedU64ValueParser::<u64>::new().range(1..=last);
    let common = [
        Arg::new("namesrv-addresses")
            .short('n')
            .long("namesrvAddr")
            .value_name("ADDRS")
            .help("Name server addresses (HOST:PORT) separated by ';' [default: NAMESRV_ADDR, then 127.0.0.1:9876]"),
        if short_is_taken { output } else { output.short('o') },
        Arg::new("watch-interval")
            .long("watch")
            .value_name("S")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("2")
            .value_parser(seconds(86_400))
            .help("Repeat every S seconds (default 2) until interrupted"),
        Arg::new("no-headers")
            .long("no-headers")
            .action(ArgAction::SetTrue)
            .help("Omit table headers"),
        Arg::new("request-timeout")
            .long("timeout")
            .value_name("S")
            .default_value("3")
            .value_parser(seconds(3_600))
            .help("Request timeout in seconds"),
    ];
    command.args(common.map(|argument| argument.help_heading("Common options").display_order(1_000)))
}

/// Runs mqadmin. The first argument is the program name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let command = command_line();
    let normalized = normalize(&command, arguments);
    let matches = match command.try_get_matches_from(normalized.arguments) {
        Ok(matches) => matches,
        Err(error) => return output::usage(&error),
    };
    for warning in normalized.warnings {
        let _closed = writeln!(io::stderr(), "warning: {warning}");
    }
    let Some((entry, matches)) = chosen(&matches) else {
        return ExitCode::from(output::USAGE);
    };
    if let Err(error) = crate::passwords::leave_process_list(matches) {
        let _closed = writeln!(
            io::stderr(),
            "warning: failed to remove the password from the process list: {error}; fix: pass '${{file:PATH}}' instead"
        );
    }
    let mut out = terminal::guarded(io::stdout().lock());
    let no_files = IoPath::Blocking(Refusal::Configured);
    let done = runtime::core::run_here(&no_files, perform(entry, matches, &mut out));
    // Flush partial output even if the command failed.
    let flushed = out.flush().map_err(Error::from);
    match done.map_err(Error::from).and_then(|done| done).and(flushed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Error::Reported) => ExitCode::from(output::FAILED),
        Err(Error::Differs) => ExitCode::from(output::DIFFERS),
        Err(Error::Usage(error)) => output::usage(&error),
        Err(error) => output::failure(&error),
    }
}

/// Returns the selected command and its arguments.
fn chosen(matches: &ArgMatches) -> Option<(&'static Entry, &ArgMatches)> {
    let (name, matches) = matches.subcommand()?;
    if let Some((verb, matches)) = matches.subcommand() {
        let modern = format!("{name} {verb}");
        return registry::entries()
            .find(|entry| entry.modern == modern)
            .map(|entry| (entry, matches));
    }
    let entry = registry::entries().find(|entry| entry.apache == name || entry.modern == name);
    entry.map(|entry| (entry, matches))
}

/// Limit on a decompressed message body when the command runs inside a broker process.
const EMBEDDED_BODY_MAX: u64 = 256 << 10;
/// A browser waits for an embedded command.
const EMBEDDED_SCAN_PATIENCE: Duration = Duration::from_secs(5);
/// An embedded command does not read mqadmin's credentials.
const EMBEDDED_DENIED_FIX: &str = "sign in as a user with this permission, or have a super user grant it";

/// The failure of an embedded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmbeddedError {
    pub cause: String,
    pub fix: String,
    pub parts: Parts,
}

/// The output of an embedded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmbeddedOutput {
    pub document: Vec<u8>,
    /// Whether mqadmin would exit with 0. Otherwise the document or the warnings have the cause.
    pub is_success: bool,
    pub warnings: Vec<Warning>,
}

/// Runs a command inside another program and returns its output. `arguments` starts with the command name. Requests are
/// signed only with `credentials`, never with this process's own.
///
/// # Errors
/// The error that mqadmin would print to standard error.
#[runtime::boxed(?Send)]
pub async fn run_embedded(arguments: Vec<String>, credentials: Option<Credentials>) -> Result<Vec<u8>, EmbeddedError> {
    Ok(run_embedded_with_warnings(arguments, credentials).await?.document)
}

/// Like [`run_embedded`], and also returns the warnings that mqadmin would print to standard error.
///
/// # Errors
/// The error that mqadmin would print to standard error. Its cause includes the warnings.
#[runtime::boxed(?Send)]
pub async fn run_embedded_with_warnings(
    arguments: Vec<String>,
    credentials: Option<Credentials>,
) -> Result<EmbeddedOutput, EmbeddedError> {
    let (mut out, gaps) = (Bounded(Vec::new()), Gaps::default());
    let execution = async {
        let command = command_line();
        let arguments = std::iter::once("mqadmin".to_owned()).chain(arguments);
        let normalized = normalize(&command, arguments.map(OsString::from));
        // A form has no reason to rely on Apache's leniency.
        if let Some(warning) = normalized.warnings.first() {
            let (cause, fix) = warning.split_once("; fix: ").unwrap_or((warning, ""));
            return Err(Error::other(cause, fix));
        }
        let usage = |error| Error::Usage(Box::new(error));
        let matches = command.try_get_matches_from(normalized.arguments).map_err(usage)?;
        let (entry, matches) = chosen(&matches).ok_or_else(|| Error::other("unknown command", ""))?;
        let context = Context {
            body_max: EMBEDDED_BODY_MAX,
            scan_patience: EMBEDDED_SCAN_PATIENCE,
            gaps: gaps.clone(),
            ..context_of(matches).await?
        };
        if let Some(credentials) = credentials {
            context.client.sign_as(credentials);
        }
        // These take no address from their caller, and also connect to servers that are not in the routes.
        if !matches!(entry.modern, "doctor" | "cluster health" | "cluster replicas") {
            restrict_to_cluster(&context).await;
        }
        runner(entry)?(matches, &context, &mut out).await
    };
    match execution.await {
        // Any problems are reported in the output.
        done @ (Ok(()) | Err(Error::Reported)) => Ok(EmbeddedOutput {
            document: out.0,
            is_success: done.is_ok() && !gaps.has_failed(),
            warnings: gaps.take(),
        }),
        Err(error) => {
            let text = error.to_string().replace(super::error::DENIED_FIX, EMBEDDED_DENIED_FIX);
            let (cause, fix) = text.split_once("\nfix: ").unwrap_or((text.as_str(), ""));
            let (warnings, mut parts) = (gaps.take(), error.parts(None));
            parts.causes.extend(warnings.iter().map(Warning::cause));
            Err(EmbeddedError {
                parts,
                cause: warnings
                    .iter()
                    .fold(cause.trim().to_owned(), |text, gap| format!("{text}; {gap}")),
                fix: fix.trim().to_owned(),
            })
        }
    }
}

/// Restricts connections to cluster members. Arguments such as `brokerAddr` and message IDs come from a browser, and
/// must not make this server connect to arbitrary addresses.
async fn restrict_to_cluster(context: &Context) {
    let mut members = context.client.name_servers().to_vec();
    // If this request fails, the command fails too and reports the cause.
    let groups = context.admin.cluster_info().await.unwrap_or_default().broker_addr_table;
    members.extend(groups.into_values().flat_map(|group| group.broker_addrs.into_values()));
    context.client.rpc().restrict_to(members);
}

/// A size-limited buffer for the output of an embedded command.
struct Bounded(Vec<u8>);

impl Bounded {
    const MAX_SIZE: usize = 64 << 20;
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > Bounded::MAX_SIZE {
            return Err(io::Error::other("the output exceeds 64 MiB; narrow the query"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn runner(entry: &Entry) -> Result<RunCommand, Error> {
    match entry.implementation {
        Implementation::Run { run, .. } => Ok(run),
        Implementation::Missing(feature) => Err(Error::other(
            format!("{} is not supported: {feature}", entry.apache),
            "`mqadmin commands` lists the supported commands; for an Apache cluster, use Apache's mqadmin",
        )),
    }
}

async fn perform(entry: &Entry, matches: &ArgMatches, out: &mut dyn Write) -> Result<(), Error> {
    let run = runner(entry)?;
    let mut context = Context {
        is_own_process: true,
        ..context_of(matches).await?
    };
    credentials::enable_tls().await?;
    if let Some(credentials) = credentials::find().await? {
        context.username = Some(credentials.access_key().to_owned());
        context.client.sign_as(credentials);
    }
    let Some(&interval) = matches.get_one::<u64>("watch-interval") else {
        let done = run(matches, &context, out).await;
        let flushed = out.flush().map_err(Error::from);
        return context.gaps.conclude(done.and(flushed));
    };
    loop {
        let mut text = Vec::new();
        let done = run(matches, &context, &mut text).await;
        if io::stdout().is_terminal() {
            // Move the cursor home and clear the screen.
            write!(io::stdout(), "\x1b[H\x1b[2J")?;
        }
        out.write_all(&text)?;
        out.flush()?;
        match context.gaps.conclude(done) {
            Ok(()) | Err(Error::Reported | Error::Differs) => {}
            Err(error @ (Error::Output(_) | Error::Usage(_))) => return Err(error),
            // Keep watching while a broker is temporarily unavailable.
            Err(error) => std::writeln!(terminal::guarded(io::stderr().lock()), "error: {error}")?,
        }
        runtime::sleep(Duration::from_secs(interval)).await;
    }
}

/// The name servers to use if none are given: those of the address server in the JVM options, or else the local one.
async fn default_name_servers() -> Result<String, Error> {
    let Some(server) = remoting::address_server::AddressServer::configured(None, None) else {
        return Ok(NAMESRV_DEFAULT.to_owned());
    };
    server.fetch().await.map_err(|error| {
        Error::other(
            format!("failed to fetch the name servers from {server}: {error}"),
            "check -Drocketmq.namesrv.domain in JAVA_OPT, or pass -n HOST:PORT",
        )
    })
}

async fn context_of(matches: &ArgMatches) -> Result<Context, Error> {
    let from_environment = || remoting::environment::variable("NAMESRV_ADDR");
    let given = matches.get_one::<String>("namesrv-addresses").cloned();
    let addresses = match given.or_else(from_environment) {
        Some(addresses) => addresses,
        None => default_name_servers().await?,
    };
    let seconds = matches.get_one::<u64>("request-timeout").copied().unwrap_or(3);
    let format = matches.get_one::<Format>("output-format").copied().unwrap_or_default();
    let headers = !matches.get_flag("no-headers");
    Context::new(&addresses, Duration::from_secs(seconds), format, headers)
}
