//! `ringmq up` without a layout: a name server and a broker in one process, for a first look.
//!
//! In order: the configuration is made from the options and checked; the name server starts, on a thread of its own; the
//! broker starts, on its cores; a client sends one message through both and reads it back; a line that begins with `ready`
//! is printed. SIGTERM or SIGINT stops the broker, then the name server. The data stays, and is found again the next time.
//! Both listen on the loopback alone unless `--host` names another address: nothing here asks who a client is.

use crate::layout::{self, SEGMENT_SIZE, listen_on};
use crate::secure::Accounts;
use crate::services::Cluster;
use crate::up::Options;
use crate::{Failure, first_message, secure};
use broker::config::{BrokerConfig, Machine, access};
use broker::metrics::Questions;
use broker::serving::program::{self, BAD_ARGUMENTS, BAD_CONFIGURATION, Look, START_FAILED};
use broker::serving::start::{self, complain, say};
use proxy::config::DEFAULT_MESSAGE_SIZE;
use remoting::config_table::{ConfigError, Origin, Settings};
use runtime::beside::Beside;
use std::net::SocketAddr;
use std::time::Duration;

const BROKER_NAME: &str = "broker-a";

/// Runs until a signal.
///
/// # Errors
/// What keeps the name server or the broker from starting.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    if let Some(problem) = ports_that_meet(options) {
        return Err(Failure {
            text: format!("ringmq: {problem}\n"),
            code: BAD_ARGUMENTS,
        });
    }
    start::handle_signals();
    start::log_to_standard_error();
    let started = runtime::Instant::now();
    let accounts = Accounts::of(&options.data, options.secure)?;
    let credentials = secure::server(&options.data);
    let config = broker_config(options, accounts.as_ref())?;
    let name_server = name_server(options, accounts.as_ref())?;
    let proxy = proxy(options, &config);
    let questions = Questions::default();
    let console = console(&config, questions.clone());
    let words = Words::new(options, &config, (proxy.is_some(), console.is_some()));
    Cluster::remember_here(&layout::absolute(&options.data)?, &words.name_server, &words.broker)?;
    let ended = start::prepare(config).and_then(|prepared| {
        prepared.run(move |broker| {
            broker.answer(questions.clone());
            let (words, credentials) = (words.clone(), credentials.clone());
            async move {
                start::ready_unless_stopped(&broker).await;
                match first_message::send(&words.name_server, BROKER_NAME, credentials).await {
                    Ok(()) => say(&words.ready(started.elapsed())),
                    Err(problem) => give_up(&problem),
                }
            }
        })
    });
    for service in proxy.into_iter().chain(console).chain([name_server]) {
        if !service.stop() {
            complain("ringmq: a service beside the broker did not end well\n");
        }
    }
    ended.map_err(Failure::from)
}

/// Two of this process' own ports that are the same: the system would blame somebody else.
fn ports_that_meet(options: &Options) -> Option<String> {
    let port = options.port;
    let all = [
        (port, format!("--port {port}")),
        (port - 2, format!("--port {port} (the port two below is served too)")),
        (
            port.saturating_add(1),
            format!("--port {port} (slaves come to the next one)"),
        ),
        (options.namesrv_port, format!("--namesrv-port {}", options.namesrv_port)),
        (options.grpc_port, format!("--grpc-port {}", options.grpc_port)),
        (options.http_port, format!("--http-port {}", options.http_port)),
    ];
    let pairs = all
        .iter()
        .enumerate()
        .flat_map(|(number, one)| all.iter().skip(number + 1).map(move |other| (one, other)));
    let (one, other) = pairs.into_iter().find(|(one, other)| one.0 == other.0)?;
    Some(format!(
        "port {} is needed twice: {}, and {}; fix: choose another for one of them",
        one.0, one.1, other.1
    ))
}

fn give_up(problem: &str) -> ! {
    complain(&format!("ringmq: the first message did not come through: {problem}\n"));
    std::process::exit(START_FAILED.into());
}

fn broker_config(options: &Options, accounts: Option<&Accounts>) -> Result<BrokerConfig, Failure> {
    let (host, port, http_port) = (
        options.host.to_string(),
        options.port.to_string(),
        options.http_port.to_string(),
    );
    let store = options.data.join("broker").to_string_lossy().into_owned();
    let name_server = SocketAddr::new(options.host, options.namesrv_port).to_string();
    let access = accounts.map(Accounts::broker_keys).unwrap_or_default();
    let listen = listen_on(options.host);
    let mut settings = vec![
        ("--host", "brokerIP1", host.as_str()),
        ("--host", "bindAddress", &listen),
        ("--port", "listenPort", &port),
        ("--data", "storePathRootDir", &store),
        ("--namesrv-port", "namesrvAddr", &name_server),
        ("--http-port", "metricsPromExporterPort", &http_port),
        ("up", "metricsExporterType", "PROM"),
        ("up", "brokerName", BROKER_NAME),
        ("up", "mappedFileSizeCommitLog", SEGMENT_SIZE),
    ];
    settings.extend(access.iter().map(|(key, value)| ("--secure", *key, value.as_str())));
    match program::configure(None, &settings, &Machine::here(), Look::Patiently) {
        // That a loopback address is for this machine alone is known to who asked for a first look.
        Ok((config, _findings)) => Ok(config),
        Err(findings) => Err(Failure {
            text: program::complaint("ringmq", &findings),
            code: BAD_CONFIGURATION,
        }),
    }
}

fn name_server_settings(options: &Options, accounts: Option<&Accounts>) -> Result<Settings, ConfigError> {
    let mut settings = namesrv::config::TABLE.defaults();
    let folder = options.data.join("namesrv");
    let path = |name| folder.join(name).to_string_lossy().into_owned();
    for (option, key, value) in [
        ("--namesrv-port", "listenPort", options.namesrv_port.to_string()),
        ("--host", "bindAddress", listen_on(options.host)),
        ("--data", "kvConfigPath", path("kvConfig.json")),
        ("--data", "configStorePath", path("namesrv.properties")),
    ] {
        settings.set(key, &value, Origin::Argument(option))?;
    }
    for (key, value) in accounts.into_iter().flat_map(Accounts::name_server_keys) {
        settings.set(key, &value, Origin::Argument("--secure"))?;
    }
    Ok(settings)
}

fn name_server(options: &Options, accounts: Option<&Accounts>) -> Result<Beside, String> {
    namesrv::beside(name_server_settings(options, accounts).map_err(|error| error.to_string())?)
}

/// The gRPC service, unless its port is in use: most clients of a first look do without.
fn proxy(options: &Options, config: &BrokerConfig) -> Option<Beside> {
    let started = access::guard(config).and_then(|guard| {
        proxy::beside(proxy::Options {
            name_servers: SocketAddr::new(options.host, options.namesrv_port).to_string(),
            listen: SocketAddr::new(options.host, options.grpc_port),
            remoting: None,
            remoting_name: None,
            max_message_size: usize::try_from(config.max_message_size).unwrap_or(DEFAULT_MESSAGE_SIZE),
            credentials: guard.server.clone(),
            allow_anonymous: false,
            guard,
            tls: config.tls(),
        })
    });
    match started {
        Ok(proxy) => Some(proxy),
        Err(problem) => {
            complain(&format!(
                "ringmq: gRPC clients are not served: {problem}; fix: --grpc-port PORT\n"
            ));
            None
        }
    }
}

/// The console and the metrics, unless their port is in use.
fn console(config: &BrokerConfig, questions: Questions) -> Option<Beside> {
    match ringmq::http::serve(config, questions, false) {
        Ok(console) => Some(console),
        Err(problem) => {
            complain(&format!(
                "ringmq: there is no console: {problem}\nfix: --http-port PORT\n"
            ));
            None
        }
    }
}

/// What is told to people.
#[derive(Clone, Debug)]
struct Words {
    name_server: String,
    broker: String,
    data: String,
    cluster: String,
    /// Where the operator's name and password are, if clients must sign in.
    operator: Option<String>,
    /// Unless nobody serves it.
    grpc: Option<String>,
    /// Unless nobody serves it.
    console: Option<String>,
}

impl Words {
    fn new(options: &Options, config: &BrokerConfig, (serves_grpc, has_console): (bool, bool)) -> Words {
        Words {
            console: ringmq::http::url(config).filter(|_url| has_console),
            grpc: serves_grpc.then(|| SocketAddr::new(options.host, options.grpc_port).to_string()),
            name_server: SocketAddr::new(options.host, options.namesrv_port).to_string(),
            broker: config.broker_address(),
            data: options.data.display().to_string(),
            cluster: config.broker_cluster_name.clone(),
            operator: config
                .authentication_enabled
                .then(|| secure::file(&options.data).display().to_string()),
        }
    }

    fn ready(&self, elapsed: Duration) -> String {
        let Words {
            name_server,
            broker,
            data,
            cluster,
            operator,
            grpc,
            console,
        } = self;
        let credentials = match operator {
            Some(_file) => ", setCredentialProvider(new StaticSessionCredentialsProvider(accessKey, secretKey))",
            None => "",
        };
        let console = console
            .as_ref()
            .map_or(String::new(), |url| format!("\x20 In the browser: {url}\n"));
        let grpc = grpc.as_ref().map_or(String::new(), |address| {
            format!("\x20 clients of 5.x (gRPC): endpoints {address}{credentials}\n")
        });
        let seconds = elapsed.as_secs_f64();
        let signing = operator.as_ref().map_or_else(String::new, |file| {
            format!(
                "\n\
                 Only who signs in is served. Name and password of the operator are in {file}; mqadmin finds them with ROCKETMQ_HOME={data}.\n\
                 \x20 Java: RPCHook hook = new AclClientRPCHook(new SessionCredentials(accessKey, secretKey));\n\
                 \x20       producer = new DefaultMQProducer(\"group\", hook);\n\
                 \x20       producer.setUseTLS(true);\n"
            )
        });
        format!(
            "ready in {seconds:.3} s: a message went through (name server {name_server}, broker {broker}, data in {data})\n\
             \n\
             What next, with RocketMQ's own tools and clients:\n\
             \x20 mqadmin clusterList -n {name_server}\n\
             \x20 mqadmin updateTopic -n {name_server} -c {cluster} -t orders -r 8 -w 8\n\
             \x20 mqadmin sendMessage -n {name_server} -t orders -p hello\n\
             \x20 Java: producer.setNamesrvAddr(\"{name_server}\")\n\
             {signing}\
             {grpc}\
             {console}\
             \n\
             Stop with Ctrl-C. The data stays in {data}.\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::path::PathBuf;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }

    fn options(arguments: &[&str]) -> Result<Options, clap::Error> {
        Command::try_parse_from(std::iter::once("up").chain(arguments.iter().copied())).map(|command| command.options)
    }

    #[test]
    fn the_standard_ports_and_the_loopback_are_the_defaults() {
        let options = options(&[]).unwrap();
        assert_eq!(
            (options.namesrv_port, options.port, options.host.to_string().as_str()),
            (9876, 10911, "127.0.0.1")
        );
        assert_eq!(listen_on(options.host), "127.0.0.1");
        assert_eq!(listen_on("192.0.2.1".parse().unwrap()), "0.0.0.0");
        assert_eq!(listen_on("2001:db8::1".parse().unwrap()), "::");
        let host = |name| super::tests::options(&["--host", name]).unwrap().host.to_string();
        assert_eq!(
            [host("localhost"), host("::1"), host("[::1]")],
            ["127.0.0.1", "::1", "::1"]
        );
    }

    #[test]
    fn ports_that_are_none_are_refused() {
        for bad in [
            ["--port", "0"],
            ["--port", "2"],
            ["--port", "70000"],
            ["--namesrv-port", "x"],
            ["--host", "no-such-host.invalid"],
        ] {
            assert!(options(&bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn ports_that_meet_are_named_with_their_options() {
        let problem = |arguments: &[&str]| ports_that_meet(&options(arguments).unwrap());
        assert_eq!(problem(&[]), None);
        let said = problem(&["--namesrv-port", "10909"]).unwrap();
        assert!(
            said.contains("port 10909 is needed twice: --port 10911") && said.contains("--namesrv-port 10909"),
            "{said}"
        );
        assert!(problem(&["--http-port", "8081"]).is_some());
    }

    #[test]
    fn name_server_and_broker_keep_their_data_in_one_directory() {
        let options = options(&[
            "--data",
            "/tmp/ringmq-up-test",
            "--namesrv-port",
            "25976",
            "--port",
            "25941",
        ])
        .unwrap();
        let settings = name_server_settings(&options, None).unwrap();
        assert_eq!(
            settings.text("kvConfigPath"),
            "/tmp/ringmq-up-test/namesrv/kvConfig.json"
        );
        assert_eq!(settings.text("listenPort"), "25976");
        let config = broker_config(&options, None).unwrap();
        assert_eq!(config.store_path_root_dir, PathBuf::from("/tmp/ringmq-up-test/broker"));
        assert_eq!(config.name_servers(), ["127.0.0.1:25976"]);
        assert_eq!(config.broker_address(), "127.0.0.1:25941");
    }

    #[test]
    fn the_first_line_begins_with_ready_and_the_commands_have_the_addresses() {
        let options = options(&["--port", "25951", "--namesrv-port", "25976"]).unwrap();
        let words = Words {
            name_server: "127.0.0.1:25976".to_owned(),
            broker: "127.0.0.1:25951".to_owned(),
            data: options.data.display().to_string(),
            cluster: "DefaultCluster".to_owned(),
            operator: None,
            grpc: Some("127.0.0.1:8081".to_owned()),
            console: Some("http://127.0.0.1:5557".to_owned()),
        };
        let text = words.ready(Duration::from_millis(120));
        assert!(text.starts_with("ready in 0.120 s: "));
        assert!(text.contains("mqadmin clusterList -n 127.0.0.1:25976\n"));
        assert!(text.contains("gRPC): endpoints 127.0.0.1:8081\n"));
        assert!(text.contains("browser: http://127.0.0.1:5557\n"));
    }
}
