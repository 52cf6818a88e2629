//! What the HTTP port beside a broker knows: the broker's own figures, and the cluster as mqadmin sees it.

use auth::Credentials;
use broker::config::{BrokerConfig, ConsoleAccess, ExporterType, access};
use broker::metrics::{self, Questions, Wanted};
use console::{Access, Health, Later, Options, Rules, Source, Trouble};
use runtime::beside::Beside;
use runtime::machine;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Serves it if the configuration says so. A port that somebody else has keeps no broker from starting.
#[must_use]
pub fn beside(config: &BrokerConfig, questions: Questions) -> Option<Beside> {
    if config.metrics_exporter_type != ExporterType::Prom {
        return None;
    }
    let started = serve(config, questions, true);
    started
        .inspect_err(|problem| tracing::error!(%problem, "no metrics and no console"))
        .ok()
}

/// Serves it; a port that is taken is an error unless `patient` is set.
///
/// # Errors
/// What keeps it from serving.
pub fn serve(config: &BrokerConfig, questions: Questions, patient: bool) -> Result<Beside, String> {
    let listen = addresses(config);
    let names = config
        .console_names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.extend([machine::host_name(), config.broker_ip1.clone()]);
    let known = Known {
        questions,
        server: access::guard(config)?.server,
        name_servers: config.name_servers().join(";"),
        rules: Rules {
            access: match config.console_access {
                ConsoleAccess::Local => Access::Local,
                ConsoleAccess::All => Access::All,
                ConsoleAccess::Off => Access::Off,
            },
            signs_in: config.authentication_enabled || config.acl_enable,
            guards_metrics: config.metrics_authentication_enabled,
            names,
        },
    };
    console::beside(Options { listen, patient }, move || known)
}

/// Where it listens: as Apache's does, and on the loopback too, so that people at this machine find it.
#[must_use]
pub fn addresses(config: &BrokerConfig) -> Vec<SocketAddr> {
    let given = config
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
    let first = given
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

/// What people at this machine type into their browser, if the configuration has the port served.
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

struct Known {
    questions: Questions,
    /// Vouches for the addresses of users.
    server: Option<Credentials>,
    name_servers: String,
    rules: Rules,
}

impl Source for Known {
    fn rules(&self) -> Rules {
        self.rules.clone()
    }

    fn metrics(&self, names: Vec<String>) -> Later<'_, Result<String, String>> {
        Box::pin(async move {
            let wanted = Wanted(names);
            let figures = self.questions.figures(wanted.clone()).await;
            figures
                .map(|figures| figures.page(&wanted))
                .ok_or_else(|| "the broker does not serve yet".to_owned())
        })
    }

    fn health(&self) -> Later<'_, Health> {
        Box::pin(async move {
            match self.questions.health().await {
                metrics::Health::Away => Health::Starting,
                metrics::Health::Serves(troubles) => Health::Serves(troubles),
                metrics::Health::StandsStill(problem) => Health::StandsStill(problem),
            }
        })
    }

    fn sign_in(&self, credentials: Credentials, peer: IpAddr) -> Later<'_, Result<(), String>> {
        Box::pin(self.questions.sign_in(credentials, peer, None))
    }

    fn may_read_metrics(&self, credentials: Credentials, peer: IpAddr) -> Later<'_, Result<(), String>> {
        let access = protocol::access::Access::Cluster(protocol::access::Action::Get);
        Box::pin(self.questions.sign_in(credentials, peer, Some(access)))
    }

    fn ask(
        &self,
        mut arguments: Vec<String>,
        credentials: Option<Credentials>,
        peer: IpAddr,
    ) -> Later<'_, Result<Vec<u8>, Trouble>> {
        let credentials = credentials.map(|user| user.relayed_from(peer, self.server.as_ref()));
        arguments.push(format!("--namesrvAddr={}", self.name_servers));
        Box::pin(async move {
            let asked = tools::admin::ask(arguments, credentials).await;
            asked.map_err(|tools::admin::Unanswered { cause, fix }| Trouble { cause, fix })
        })
    }
}
