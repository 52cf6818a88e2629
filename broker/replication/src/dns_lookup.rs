//! Expands host names to all their addresses, for fetchNameSrvAddrByDnsLookup and fetchControllerAddrByDnsLookup.

use remoting::address::resolve_all;
use runtime::resolver::Lookup;
use runtime::sync::{Either, join_all, race};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

/// The addresses of each `host:port` at its last successful lookup.
#[derive(Debug, Default)]
pub(crate) struct DnsLookup(RefCell<BTreeMap<String, Vec<String>>>);

impl DnsLookup {
    /// Resolves these names and evicts all others from the cache.
    pub(crate) async fn refresh(&self, names: &[String]) {
        self.0.borrow_mut().retain(|name, _addresses| names.contains(name));
        let lookups = names.iter().map(async |name| {
            let (current, previous) = (resolve_all(name), self.seed(name));
            let Either::First(found) = race(current, previous).await;
            self.record(name, found);
        });
        join_all(lookups).await;
    }

    /// While a lookup is slow, uses this process's previous result. A client for one request cannot wait for the next.
    async fn seed(&self, name: &str) -> Infallible {
        if let Some((host, port)) = config::split_address(name)
            && let Ok(lookup) = Lookup::start(host)
            && let Ok(mut found) = lookup.current_or_previous(runtime::sleep).await
        {
            let has_ipv4 = found.iter().any(SocketAddr::is_ipv4);
            found.retain(|address| address.is_ipv4() == has_ipv4);
            found.iter_mut().for_each(|address| address.set_port(port));
            self.record(name, Ok(found));
        }
        std::future::pending().await
    }

    fn record(&self, name: &str, found: io::Result<Vec<SocketAddr>>) {
        match found {
            Ok(mut addresses) => {
                addresses.sort();
                let addresses = addresses.iter().map(ToString::to_string).collect();
                self.0.borrow_mut().insert(name.to_owned(), addresses);
            }
            Err(error) => tracing::warn!(name, %error, "DNS lookup failed; keeping the previous addresses"),
        }
    }

    /// Replaces each resolved name with its addresses, removing duplicates.
    pub(crate) fn expand(&self, names: Vec<String>) -> Vec<String> {
        let mut all = Vec::new();
        for name in names {
            let known = self.0.borrow().get(&name).cloned();
            for address in known.unwrap_or_else(|| vec![name]) {
                if !all.contains(&address) {
                    all.push(address);
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::probe::{IoPath, Refusal};

    #[test]
    fn a_name_stands_for_all_its_last_known_addresses() {
        let lookup = DnsLookup::default();
        let names = || vec!["service:1".to_owned(), "10.0.0.1:1".to_owned(), "other:1".to_owned()];
        assert_eq!(lookup.expand(names()), names());
        lookup.record(
            "service:1",
            Ok(vec![([10, 0, 0, 2], 1).into(), ([10, 0, 0, 1], 1).into()]),
        );
        lookup.record("service:1", Err(io::ErrorKind::TimedOut.into()));
        assert_eq!(lookup.expand(names()), ["10.0.0.1:1", "10.0.0.2:1", "other:1"]);

        let local = vec!["localhost:1".to_owned()];
        runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), lookup.refresh(&local)).unwrap();
        assert_eq!(lookup.expand(local), ["127.0.0.1:1"]);
        assert_eq!(lookup.expand(names()), names());
    }
}
