//! `ringmq up` without a layout: a name server and a broker in one process, for trying RingMQ out.
//!
//! It builds the configuration from the options and checks it, starts the name server on its own thread and the broker
//! on its cores, sends a test message and reads it back, then prints a line that starts with `ready`. SIGTERM or SIGINT
//! stops the broker, then the name server. The data is kept for the next run. Both listen only on loopback unless
//! `--host` or `--advertise` sets another address, because clients are not authenticated without `--secure`.

use crate::layout::{self, SEGMENT_SIZE};
use crate::secure::{self, Accounts};
use crate::services::Cluster;
use crate::up::Options;
use crate::{Failure, first_message};
use broker::config::{BrokerConfig, Machine, access};
use broker::metrics::Monitor;
use broker::startup::program::{self, BAD_ARGUMENTS, Preflight, START_FAILED};
use broker::startup::start::{self, print_error, print_output};
use proxy::config::DEFAULT_MESSAGE_SIZE;
use remoting::config_table::{ConfigError, Origin, Settings};
use runtime::background::BackgroundService;
use runtime::user_file::{self, Limit};
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) const BROKER_NAME: &str = "broker-a";
const BROKER_FILE: &str = "broker.conf";
const BROKER_FILE_HEAD: &str = "\
# The broker's settings for `ringmq up`. You can edit this file, and `mqadmin updateBrokerConfig` saves changes here.
# `ringmq up` itself sets the broker's name, addresses, ports, data directory and segment size.
";

/// Runs until a signal is received.
///
/// # Errors
/// The name server or the broker failed to start.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    if let Some(problem) = port_conflict(options) {
        return Err(Failure {
            text: format!("ringmq: {problem}\n"),
            code: BAD_ARGUMENTS,
        });
    }
    logging::handle_signals();
    logging::log_to_standard_error();
    let started = runtime::Instant::now();
    let accounts = Accounts::of(&options.data, options.secure)?;
    let credentials = secure::server(&options.data);
    // The preflight check explains an unusable data directory better, so its error comes first.
    let written = layout::write_once(&options.data.join(BROKER_FILE), BROKER_FILE_HEAD, true);
    let mut config = broker_config(options, accounts.as_ref())?;
    written?;
    start::pin(&options.data).map_err(|error| error.to_string())?;
    if let Some((host, port)) = &options.advertise {
        config
            .advertise(host, port.unwrap_or(options.port), Origin::Argument("--advertise"))
            .map_err(|error| error.to_string())?;
        remoting::own_address::set(config.broker_address(), SocketAddr::new(options.host, options.port));
    }
    let name_server = name_server(options, accounts.as_ref())?;
    let proxy = proxy(options, &config);
    let questions = Monitor::default();
    let console = console(&config, questions.clone());
    let banner = Banner::new(options, &config, (proxy.is_some(), console.is_some()));
    Cluster::record_this_process(&layout::absolute(&options.data)?, &banner.name_server, &banner.broker)?;
    let proxy = start::EmbeddedProxy::new(proxy);
    let in_front = proxy.clone();
    let ended = start::prepare(config).and_then(|prepared| {
        prepared.run(move |broker| {
            broker.serve_metrics(questions.clone());
            let (banner, credentials, proxy) = (banner.clone(), credentials.clone(), in_front.clone());
            async move {
                start::ready_unless_stopped(&broker, proxy).await;
                match first_message::send(&banner.name_server, BROKER_NAME, credentials).await {
                    Ok(()) => print_output(&banner.ready(started.elapsed())),
                    Err(problem) => exit_with_failure(&problem),
                }
            }
        })
    });
    proxy.stop();
    for service in console.into_iter().chain([name_server]) {
        if !service.stop() {
            print_error("ringmq: an auxiliary service did not shut down cleanly\n");
        }
    }
    ended.map_err(|error| Failure::from(error.to_string()))
}

/// Detects two options that specify the same port. Otherwise the bind error would wrongly suggest that another process
/// is using the port.
fn port_conflict(options: &Options) -> Option<String> {
    let port = options.port;
    let mut all = vec![
        (port, format!("--port {port}")),
        (port - 2, format!("--port {port} (the VIP channel uses this port - 2)")),
        (
            port.saturating_add(1),
            format!("--port {port} (replication uses this port + 1)"),
        ),
        (options.namesrv_port, format!("--namesrv-port {}", options.namesrv_port)),
        (options.grpc_port, format!("--grpc-port {}", options.grpc_port)),
        (options.http_port, format!("--http-port {}", options.http_port)),
    ];
    let external = options.external_namesrv_port();
    all.extend(external.map(|port| (port, "--external (uses --namesrv-port + 1)".to_owned())));
    let external = options.external_broker_port();
    all.extend(external.map(|port| (port, "--external (uses --port - 1)".to_owned())));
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

fn exit_with_failure(problem: &str) -> ! {
    print_error(&format!("ringmq: the test message failed: {problem}\n"));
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
    let listen = options.bind_address();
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
    if options.advertise.is_some() {
        settings.push(("--advertise", "metricsPromExporterHost", &listen));
    }
    let external = options.external.as_ref();
    let external = external.map(|(host, port)| format!("external:{host}:{}", port.unwrap_or(options.port)));
    settings.extend(
        external
            .as_deref()
            .map(|value| ("--external", "advertisedListeners", value)),
    );
    let listener = options.external_broker_port().map(|port| format!("external:{port}"));
    settings.extend(listener.as_deref().map(|value| ("--external", "listeners", value)));
    settings.extend(access.iter().map(|(key, value)| ("--secure", *key, value.as_str())));
    let file = Some(options.data.join(BROKER_FILE)).filter(|file| file.is_file());
    match program::configure(file.as_deref(), &settings, &Machine::detect(), Preflight::Wait) {
        // Drop the warnings: a loopback-only address is expected in this mode.
        Ok((config, _findings)) => Ok(config),
        Err(findings) => Err(Failure {
            text: program::format_errors("ringmq", &findings),
            code: program::exit_code(&findings),
        }),
    }
}

fn name_server_settings(options: &Options, accounts: Option<&Accounts>) -> Result<Settings, String> {
    let mut settings = namesrv::config::TABLE.defaults();
    let folder = options.data.join("namesrv");
    let path = |name| folder.join(name).to_string_lossy().into_owned();
    // `updateNamesrvConfig` saves its changes there.
    let saved = path("namesrv.properties");
    match user_file::read_blocking(saved.as_ref(), Limit::Configuration) {
        Ok(contents) => {
            let describe =
                |errors: Vec<ConfigError>| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
            settings.read_file(&saved, contents).map_err(describe)?;
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(format!("failed to read {saved}: {error}")),
    }
    let listener = options.external_namesrv_port();
    let listener = listener.map(|port| ("--external", "listeners", format!("external:{port}")));
    let arguments = [
        ("--namesrv-port", "listenPort", options.namesrv_port.to_string()),
        ("--host", "bindAddress", options.bind_address()),
        ("--data", "kvConfigPath", path("kvConfig.json")),
        ("--data", "configStorePath", saved.clone()),
    ];
    for (option, key, value) in arguments.into_iter().chain(listener) {
        settings
            .set(key, &value, Origin::Argument(option))
            .map_err(|error| error.to_string())?;
    }
    for (key, value) in accounts.into_iter().flat_map(Accounts::name_server_keys) {
        settings
            .set(key, &value, Origin::Argument("--secure"))
            .map_err(|error| error.to_string())?;
    }
    Ok(settings)
}

fn name_server(options: &Options, accounts: Option<&Accounts>) -> Result<BackgroundService, String> {
    let settings = name_server_settings(options, accounts)?;
    namesrv::start_in_background(settings).map_err(|error| error.to_string())
}

/// Starts the gRPC proxy. A port that is in use is not fatal, because most users trying out RingMQ do not need gRPC.
fn proxy(options: &Options, config: &BrokerConfig) -> Option<BackgroundService> {
    let guard = access::guard(config).map_err(|error| error.to_string());
    let started = guard.and_then(|guard| {
        let options = proxy::Options {
            name_servers: SocketAddr::new(options.host, options.namesrv_port).to_string(),
            address_server: None,
            grpc_on_remoting_port: true,
            balancers: config.balancers(),
            own_broker: Some(config.broker_address()),
            listen: SocketAddr::new(
                options.bind_address().parse().expect("it is an IP address"),
                options.grpc_port,
            ),
            remoting: None,
            remoting_name: None,
            max_message_size: usize::try_from(config.max_message_size).unwrap_or(DEFAULT_MESSAGE_SIZE),
            limits: proxy::Limits::default(),
            credentials: guard.server.clone(),
            allow_anonymous: false,
            guard,
            tls: config.tls(),
        };
        let plan = program::proxy_plan(config, &options.limits).map_err(|error| error.to_string())?;
        proxy::start_in_background(options, plan).map_err(|error| error.to_string())
    });
    match started {
        Ok(proxy) => Some(proxy),
        Err(problem) => {
            print_error(&format!(
                "ringmq: continuing without the gRPC proxy: {problem}; fix: --grpc-port PORT\n"
            ));
            None
        }
    }
}

/// Starts the console and the metrics endpoint. A port that is in use is not fatal.
fn console(config: &BrokerConfig, questions: Monitor) -> Option<BackgroundService> {
    match ringmq::http::serve(config, questions, false) {
        Ok(console) => Some(console),
        Err(problem) => {
            print_error(&format!(
                "ringmq: continuing without the console: {problem}\nfix: --http-port PORT\n"
            ));
            None
        }
    }
}

/// The values shown in the startup banner.
#[derive(Clone, Debug)]
struct Banner {
    name_server: String,
    broker: String,
    data: String,
    cluster: String,
    /// The file with the admin credentials, if authentication is enabled.
    operator: Option<String>,
    /// The gRPC address, if the proxy started.
    grpc: Option<String>,
    /// The console URL, if the console started.
    console: Option<String>,
}

impl Banner {
    fn new(options: &Options, config: &BrokerConfig, (serves_grpc, has_console): (bool, bool)) -> Banner {
        Banner {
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
        let Banner {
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
            .map_or(String::new(), |url| format!("\x20 Console in the browser: {url}\n"));
        let grpc = grpc.as_ref().map_or(String::new(), |address| {
            format!("\x20 5.x clients (gRPC): endpoints {address}{credentials}\n")
        });
        let seconds = elapsed.as_secs_f64();
        let signing = operator.as_ref().map_or_else(String::new, |file| {
            format!(
                "\n\
                 Authentication is enabled. The admin credentials are in {file}; mqadmin uses them if you set ROCKETMQ_HOME={data}.\n\
                 \x20 Java: RPCHook hook = new AclClientRPCHook(new SessionCredentials(accessKey, secretKey));\n\
                 \x20       producer = new DefaultMQProducer(\"group\", hook);\n\
                 \x20       producer.setUseTLS(true);\n"
            )
        });
        format!(
            "ready in {seconds:.3} s: a message went through (name server {name_server}, broker {broker}, data in {data})\n\
             \n\
             Next steps, with RocketMQ's own tools and clients:\n\
             \x20 mqadmin clusterList -n {name_server}\n\
             \x20 mqadmin updateTopic -n {name_server} -c {cluster} -t orders -r 8 -w 8\n\
             \x20 mqadmin sendMessage -n {name_server} -t orders -p hello\n\
             \x20 Java: producer.setNamesrvAddr(\"{name_server}\")\n\
             {signing}\
             {grpc}\
             {console}\
             \n\
             Stop with Ctrl-C. The data is kept in {data}.\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::listen_on;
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
    fn invalid_ports_are_rejected() {
        for bad in [
            ["--port", "0"],
            ["--port", "2"],
            ["--advertise", "localhost:0"],
            ["--advertise", ":10911"],
            ["--advertise", "http://localhost:10911"],
            ["--advertise", "::1"],
            ["--advertise", "20911"],
            ["--advertise", "0.0.0.0"],
            ["--port", "70000"],
            ["--namesrv-port", "x"],
            ["--host", "no-such-host.invalid"],
        ] {
            assert!(options(&bad).is_err(), "{bad:?}");
        }
        for address in ["--external=mq", "--advertise=mq"] {
            for of_cluster in ["--systemd=units", "--compose=units"] {
                assert!(options(&[address, of_cluster]).is_err(), "{address} {of_cluster}");
            }
        }
    }

    #[test]
    fn port_conflicts_name_their_options() {
        let problem = |arguments: &[&str]| port_conflict(&options(arguments).unwrap());
        assert_eq!(problem(&[]), None);
        let message = problem(&["--namesrv-port", "10909"]).unwrap();
        assert!(
            message.contains("port 10909 is needed twice: --port 10911") && message.contains("--namesrv-port 10909"),
            "{message}"
        );
        assert!(problem(&["--http-port", "8081"]).is_some());
        assert_eq!(problem(&["--http-port", "9877"]), None);
        assert!(problem(&["--http-port", "9877", "--external", "localhost"]).is_some());
        assert!(problem(&["--http-port", "10910", "--external", "localhost"]).is_some());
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
        let banner = Banner {
            name_server: "127.0.0.1:25976".to_owned(),
            broker: "127.0.0.1:25951".to_owned(),
            data: options.data.display().to_string(),
            cluster: "DefaultCluster".to_owned(),
            operator: None,
            grpc: Some("127.0.0.1:8081".to_owned()),
            console: Some("http://127.0.0.1:5557".to_owned()),
        };
        let text = banner.ready(Duration::from_millis(120));
        assert!(text.starts_with("ready in 0.120 s: "));
        assert!(text.contains("mqadmin clusterList -n 127.0.0.1:25976\n"));
        assert!(text.contains("gRPC): endpoints 127.0.0.1:8081\n"));
        assert!(text.contains("browser: http://127.0.0.1:5557\n"));
    }
}
