//! The data source of a broker's HTTP port: the broker's own metrics, and cluster queries through mqadmin.

use crate::health_metrics::HealthMetrics;
use auth::{Credentials, PasswordWatch};
use broker::config::{BrokerConfig, ConsoleAccess, ExporterType, access, preflight};
use broker::metrics::{self, MetricFilter, Monitor};
use console::{Access, BoxFuture, CommandError, Health, Options, Rejection, Rules, Source, StillStarting};
use runtime::background::BackgroundService;
use runtime::machine;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The user whose password is in `metricsPasswordFile`.
const SCRAPER: &str = "metrics";
/// How long a health check of a starting broker waits for DNS.
const LOOKUP_LIMIT: Duration = Duration::from_millis(500);
/// How long the console waits for a user's permissions, so that it stays usable on a stalled broker. The servers
/// verify each command's credentials anyway.
const SESSION_CHECK_LIMIT: Duration = Duration::from_secs(1);

/// Starts the HTTP server if it is configured. A port that is in use does not prevent the broker from starting.
#[must_use]
pub fn start_in_background(config: &BrokerConfig, questions: Monitor) -> Option<BackgroundService> {
    if config.metrics_exporter_type != ExporterType::Prom {
        return None;
    }
    let started = serve(config, questions, true);
    started
        .inspect_err(|problem| tracing::error!(error = %problem, "failed to start the HTTP server; continuing without metrics and console"))
        .ok()
}

/// Starts the HTTP server. With `retry_bind`, a port that is in use is retried in the background.
///
/// # Errors
/// The access configuration is invalid, or the port is in use and `retry_bind` is not set.
pub fn serve(config: &BrokerConfig, questions: Monitor, retry_bind: bool) -> Result<BackgroundService, String> {
    let listen = addresses(config);
    let names = config
        .console_names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.extend([machine::host_name(), config.broker_ip1.clone()]);
    let server = access::guard(config).map_err(|error| error.to_string())?.server;
    let rules = Rules {
        access: match config.console_access {
            ConsoleAccess::Local => Access::Local,
            ConsoleAccess::All => Access::All,
            ConsoleAccess::Off => Access::Off,
        },
        requires_sign_in: config.authentication_enabled || config.acl_enable,
        metrics_require_auth: config.metrics_authentication_enabled || config.metrics_password_file.is_some(),
        names,
    };
    let config = config.clone();
    let source = move || BrokerSource {
        health: HealthMetrics::new(config.clone(), server.clone()),
        questions,
        config,
        server,
        rules,
    };
    console::start_in_background(Options { listen, retry_bind }, source).map_err(|error| error.to_string())
}

/// Returns the listen addresses: the one that Apache's exporter uses, plus loopback for local users.
#[must_use]
pub fn addresses(config: &BrokerConfig) -> Vec<SocketAddr> {
    let configured = config
        .metrics_prom_exporter_host
        .as_deref()
        .and_then(|host| host.parse().ok());
    let bound = config.bind_address.parse::<IpAddr>().ok();
    let own = || {
        config
            .broker_ip1
            .parse()
            .ok()
            .filter(|own| machine::is_own_address(*own))
    };
    let first = configured
        .or_else(|| bound.filter(IpAddr::is_loopback))
        .or_else(own)
        .or(bound)
        .unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let loopback = if first.is_ipv4() {
        IpAddr::V4(Ipv4Addr::LOCALHOST)
    } else {
        IpAddr::V6(Ipv6Addr::LOCALHOST)
    };
    let mut all = vec![first];
    if !first.is_unspecified() && !first.is_loopback() {
        all.push(loopback);
    }
    let port = config.metrics_prom_exporter_port;
    all.into_iter().map(|address| SocketAddr::new(address, port)).collect()
}

/// Returns the console URL for a browser on this machine, if the console is enabled.
#[must_use]
pub fn url(config: &BrokerConfig) -> Option<String> {
    if config.metrics_exporter_type != ExporterType::Prom || config.console_access == ConsoleAccess::Off {
        return None;
    }
    let addresses = addresses(config);
    let mut address = *addresses
        .iter()
        .find(|address| address.ip().is_loopback())
        .or(addresses.first())?;
    if address.ip().is_unspecified() {
        address.set_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
    Some(format!("http://{address}"))
}

/// Accepts the user of `metricsPasswordFile`. The file is read each time, so that a new password needs no restart.
async fn check_scraper(credentials: &Credentials, file: &Path) -> Result<(), Rejection> {
    let mut password = format!("${{file:{}}}", file.display());
    let read = remoting::secrets::resolve_in_place(&mut password).await;
    read.map_err(|_names_the_path| "metricsPasswordFile is unreadable or blank")?;
    // The time that a comparison of signatures takes reveals nothing about the password.
    let challenge = runtime::rng::secure_token()?;
    let expected = Credentials::new(SCRAPER, &password).proof(challenge.as_bytes());
    if credentials.access_key() != SCRAPER || credentials.proof(challenge.as_bytes()) != expected {
        return Err("wrong user or password".into());
    }
    Ok(())
}

struct BrokerSource {
    health: Rc<HealthMetrics>,
    questions: Monitor,
    config: BrokerConfig,
    /// The server's credentials, used to authenticate the client source addresses that it reports when relaying user
    /// requests.
    server: Option<Credentials>,
    rules: Rules,
}

/// The health of a broker that is not serving yet. It may be waiting for a mistyped name.
async fn starting(config: &BrokerConfig) -> Health {
    match runtime::timeout(LOOKUP_LIMIT, preflight::unresolved_names(config)).await {
        Ok(names) if !names.is_empty() => Health::Serving(names.iter().map(ToString::to_string).collect()),
        _ => Health::Starting,
    }
}

impl Source for BrokerSource {
    fn rules(&self) -> Rules {
        self.rules.clone()
    }

    fn metrics(&self, names: Vec<String>) -> BoxFuture<'_, Result<String, StillStarting>> {
        Box::pin(async move {
            let wanted = MetricFilter(names);
            let snapshot = self.questions.snapshot(wanted.clone()).await.ok_or(StillStarting)?;
            Ok(snapshot.page(&wanted) + &self.health.page(&snapshot.common_labels(), &wanted))
        })
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        Box::pin(async move {
            match self.questions.readiness().await {
                metrics::Health::NotServing => starting(&self.config).await,
                metrics::Health::Serving(troubles) => Health::Serving(troubles),
                metrics::Health::Stalled(problem) => Health::Stalled(problem),
            }
        })
    }

    fn sign_in(&self, credentials: Credentials, peer: IpAddr) -> BoxFuture<'_, Result<PasswordWatch, Rejection>> {
        Box::pin(async move {
            self.questions
                .sign_in(credentials, peer, None)
                .await
                .map_err(Rejection::from)
        })
    }

    fn is_restricted(&self, credentials: Credentials, peer: IpAddr) -> BoxFuture<'_, bool> {
        let access = protocol::access::Access::Cluster(protocol::access::Action::Get);
        Box::pin(async move {
            let checked = runtime::timeout(
                SESSION_CHECK_LIMIT,
                self.questions.sign_in(credentials, peer, Some(access)),
            );
            matches!(checked.await, Ok(Err(metrics::SignInError::Denied(_))))
        })
    }

    fn may_read_metrics(&self, credentials: Credentials, peer: IpAddr) -> BoxFuture<'_, Result<(), Rejection>> {
        let access = protocol::access::Access::Cluster(protocol::access::Action::Get);
        Box::pin(async move {
            if let Some(file) = &self.config.metrics_password_file {
                let verdict = check_scraper(&credentials, file).await;
                if verdict.is_ok() || !self.config.metrics_authentication_enabled {
                    return verdict;
                }
            }
            self.questions
                .sign_in(credentials, peer, Some(access))
                .await
                .map(drop)
                .map_err(Rejection::from)
        })
    }

    fn run_command(
        &self,
        mut arguments: Vec<String>,
        credentials: Option<Credentials>,
        peer: IpAddr,
    ) -> BoxFuture<'_, Result<console::CommandOutput, CommandError>> {
        let credentials = credentials.map(|user| user.relayed_from(peer, self.server.as_ref()));
        arguments.push(format!("--namesrvAddr={}", self.config.name_servers().join(";")));
        Box::pin(async move {
            let output = mqadmin::run_embedded_with_warnings(arguments, credentials).await;
            let output = output.map_err(|mqadmin::EmbeddedError { cause, fix, parts }| CommandError {
                cause,
                fix,
                causes: Vec::from_iter(parts.causes.into_iter().map(|cause| (cause.server, cause.text))),
                done: parts.done,
            })?;
            Ok(console::CommandOutput {
                document: output.document,
                is_success: output.is_success,
                warnings: output.warnings.iter().map(mqadmin::Warning::label).collect(),
            })
        })
    }
}
