//! The `mqproxy` program: parses the arguments and `rmq-proxy.json`, then runs the proxy until a stop signal.
//!
//! Exit codes, as in all programs: 0 after a stop, help or version; 2 for invalid arguments; 255 if startup fails.

use crate::{Options, Proxy};
use clap::Parser;
use runtime::probe::{IoPath, Refusal};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

const CANNOT_START: u8 = 255;
const BAD_ARGUMENTS: u8 = 2;
/// The proxy has no data files, so it does not need io_uring.
const BLOCKING: IoPath = IoPath::Blocking(Refusal::Configured);

/// The RingMQ proxy: serves RocketMQ's gRPC clients in front of a cluster.
#[derive(Debug, Parser)]
#[command(name = "mqproxy", version, about, after_help = EXAMPLES)]
struct Arguments {
    /// Name servers of the cluster, separated by ;
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRESSES")]
    namesrv_addr: Option<String>,
    /// Only `cluster` is supported; to embed the proxy in a broker, use mqbroker --enable-proxy  [also: -pm]
    #[arg(long = "proxyMode", value_name = "MODE")]
    proxy_mode: Option<String>,
    /// Configuration file, rmq-proxy.json  [also: -pc]
    #[arg(long = "proxyConfigPath", value_name = "FILE")]
    proxy_config_path: Option<PathBuf>,
}

const EXAMPLES: &str = "\
Examples:
  mqproxy -n 127.0.0.1:9876                                  on port 8081
  mqproxy -pm cluster -n '10.0.0.1:9876;10.0.0.2:9876' -pc rmq-proxy.json";

/// The command line, for man pages and shell completions.
#[must_use]
pub fn command_line() -> clap::Command {
    <Arguments as clap::CommandFactory>::command()
}

/// Runs the program and returns its exit code. The first argument is the program name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments = match Arguments::try_parse_from(arguments.into_iter().map(long_form)) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _closed_pipe = error.print();
            return if error.use_stderr() {
                ExitCode::from(BAD_ARGUMENTS)
            } else {
                ExitCode::SUCCESS
            };
        }
    };
    logging::handle_signals();
    logging::log_to_standard_error();
    if let Err(error) = runtime::machine::raise_open_files() {
        tracing::warn!(%error, "failed to raise RLIMIT_NOFILE");
    }
    match options(&arguments).and_then(serve) {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            runtime::output::print_error(&format!("mqproxy: {problem}\n"));
            ExitCode::from(CANNOT_START)
        }
    }
}

/// Expands the two-letter, single-dash options that RocketMQ's scripts use.
fn long_form(argument: OsString) -> OsString {
    match argument.to_str() {
        Some("-pm") => "--proxyMode".into(),
        Some("-pc") => "--proxyConfigPath".into(),
        _ => argument,
    }
}

fn options(arguments: &Arguments) -> Result<Options, String> {
    if let Some(mode) = arguments.proxy_mode.as_deref() {
        check_mode(mode)?;
    }
    let addresses = arguments
        .namesrv_addr
        .clone()
        .or_else(|| std::env::var("NAMESRV_ADDR").ok());
    Options::read(arguments.proxy_config_path.as_deref(), addresses).map_err(|error| error.to_string())
}

fn check_mode(mode: &str) -> Result<(), String> {
    if mode.eq_ignore_ascii_case("cluster") {
        return Ok(());
    }
    let text = "only proxyMode cluster is supported; fix: run mqbroker --enable-proxy to embed the proxy in the broker";
    Err(text.to_owned())
}

fn serve(options: Options) -> Result<(), String> {
    let served = runtime::core::run_here(&BLOCKING, async {
        remoting::tls::apply(&options.tls)
            .await
            .map_err(|error| error.to_string())?;
        runtime::spawn(remoting::tls::watch(options.tls.clone()));
        let (listen, remoting) = (options.listen, options.remoting);
        let proxy = Proxy::start(options).map_err(|error| error.to_string())?;
        let remoting = remoting.map_or(String::new(), |address| format!(", remoting on {address}"));
        runtime::output::print(&format!("The proxy boot success. gRPC on {listen}{remoting}\n"));
        runtime::service_manager::ready(&format!("serving gRPC at {listen}"));
        let stopped = async {
            if let Err(error) = runtime::signal::terminated().await {
                tracing::error!(%error, "failed to wait for signals; only SIGKILL can stop the proxy");
                std::future::pending::<()>().await;
            }
        };
        proxy.serve(stopped).await;
        Ok(())
    });
    served
        .map_err(|error| format!("failed to create an event loop: {error}"))
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(arguments: &[&str]) -> Result<Options, String> {
        let arguments = std::iter::once("mqproxy").chain(arguments.iter().copied());
        let arguments = Arguments::try_parse_from(arguments.map(|argument| long_form(argument.into())));
        options(&arguments.map_err(|error| error.to_string())?)
    }

    #[test]
    fn rocketmqs_arguments_are_taken() {
        let options = parsed(&["-pm", "cluster", "-n", "10.0.0.1:9876;10.0.0.2:9876"]).unwrap();
        assert_eq!(options.name_servers, "10.0.0.1:9876;10.0.0.2:9876");
        assert_eq!(options.listen.port(), 8081);
        assert_eq!(options.remoting.map(|address| address.port()), Some(8080));
        assert!(
            parsed(&["-pm", "local", "-n", "a:1"])
                .unwrap_err()
                .contains("mqbroker --enable-proxy")
        );
    }
}
