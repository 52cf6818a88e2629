//! The state that a standalone proxy reports in its metrics and health checks.

use crate::service::Proxy;
use protocol::model::names::AUTO_CREATE_TOPIC;
use remoting::published::Published;
use runtime::memory::Usage;
use runtime::sync::{Either, race};
use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The state of the proxy at one moment.
#[derive(Debug)]
pub struct Status {
    pub clients: usize,
    pub calls: u64,
    pub calls_in_flight: usize,
    pub reaches_name_server: bool,
    /// Why the proxy should receive no new clients.
    pub unready: Vec<String>,
}

impl Proxy {
    /// The shares of this proxy's memory.
    #[must_use]
    pub fn memory_usage(&self) -> Vec<Usage> {
        self.shared.memory.usage()
    }
}

/// The servers that responded to the last probe.
enum Reach {
    NameServer,
    /// The cached routes still work. All proxies lose the name servers together, so clients have no better one.
    MasterOnly,
    Nothing(String),
}

/// Keeps `published` current.
pub(crate) async fn publish(proxy: &Proxy, published: &Published<Status>) -> Infallible {
    let reach = RefCell::new(Reach::Nothing("no name server has responded yet".to_owned()));
    let status = async || {
        let stopping = proxy.shutdown.has_begun().then(|| "shutting down".to_owned());
        let unreachable = match &*reach.borrow() {
            Reach::Nothing(reason) => Some(reason.clone()),
            Reach::NameServer | Reach::MasterOnly => None,
        };
        Status {
            clients: proxy.clients().count(),
            calls: proxy.shared.calls.load(Ordering::Relaxed),
            calls_in_flight: proxy.shutdown.work().count(),
            reaches_name_server: matches!(*reach.borrow(), Reach::NameServer),
            unready: stopping.into_iter().chain(unreachable).collect(),
        }
    };
    let Either::First(never) = race(published.keep_current(status), keep_probing(proxy, &reach)).await;
    never
}

async fn keep_probing(proxy: &Proxy, reach: &RefCell<Reach>) -> Infallible {
    loop {
        reach.replace(match probe(proxy).await {
            Ok(()) => Reach::NameServer,
            Err(_down) if proxy.brokers.cluster().reaches_a_master().await => Reach::MasterOnly,
            Err(error) => Reach::Nothing(format!("failed to reach a name server: {error}")),
        });
        runtime::sleep(PROBE_INTERVAL).await;
    }
}

/// Any response will do, since the topic need not exist.
async fn probe(proxy: &Proxy) -> Result<(), client::Error> {
    match proxy.brokers.cluster().route_data(AUTO_CREATE_TOPIC).await {
        Ok(_) | Err(client::Error::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
