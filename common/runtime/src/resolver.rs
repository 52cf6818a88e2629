//! Host name lookups, shared by all threads of a process.
//!
//! getaddrinfo(3) blocks for seconds if a DNS server is down, and cannot be cancelled. Each lookup therefore has its own
//! thread, so that it delays neither file operations nor other names. A name has at most one lookup in flight. That
//! lookup finishes even if its callers time out, and its result serves their next attempt.

use crate::Instant;
use crate::sync::{Either, oneshot, race};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Once a lookup has taken this long, connections use the previous addresses. It is shorter than any request timeout.
const FRESH_WAIT: Duration = Duration::from_millis(100);
/// Limits the stored names, and so the threads.
const NAMES_MAX: usize = 1024;
/// The errors of glibc and musl for a name that has no address. The standard library returns only their text.
const NO_ADDRESS: [&str; 4] = [
    "not known",
    "No address associated",
    "does not resolve",
    "no usable address",
];

type Found = io::Result<Vec<SocketAddr>>;

/// A lookup in flight. The addresses that it returns have port 0.
#[derive(Debug)]
pub struct Lookup {
    result: oneshot::Receiver<Found>,
    started: Instant,
    previous: Option<Vec<SocketAddr>>,
}

impl Lookup {
    /// Starts a lookup, or joins the one in flight.
    ///
    /// # Errors
    /// Too many lookups are in flight.
    pub fn start(host: &str) -> io::Result<Lookup> {
        let names = Names::of_process();
        let (lookup, is_first) = names.join(host)?;
        if is_first && let Err(error) = names.clone().spawn(host.to_owned()) {
            names.finish(host, &Err(error));
        }
        Ok(lookup)
    }

    /// Waits for the result of this lookup.
    ///
    /// # Errors
    /// As getaddrinfo(3).
    pub async fn current(self) -> Found {
        self.result.await.map_err(io::Error::other)?
    }

    /// Like [`Lookup::current`], but returns the previous addresses if DNS is slow or unavailable. `sleep` is the timer
    /// of the caller's event loop.
    ///
    /// # Errors
    /// The name does not exist, or the lookup failed and no earlier one has succeeded.
    pub async fn current_or_previous<S: Future>(mut self, sleep: impl FnOnce(Duration) -> S) -> Found {
        let Some(previous) = self.previous.take() else {
            return self.current().await;
        };
        let deadline = sleep(FRESH_WAIT.saturating_sub(self.started.elapsed()));
        match race(self.current(), deadline).await {
            Either::First(found) if is_conclusive(&found) => found,
            _ => Ok(previous),
        }
    }
}

/// Whether a result replaces the previous one. The address of a deleted name may soon belong to another server.
fn is_conclusive(found: &Found) -> bool {
    found
        .as_ref()
        .err()
        .is_none_or(|error| NO_ADDRESS.iter().any(|text| error.to_string().contains(text)))
}

/// The names that one process has looked up.
#[derive(Clone, Default)]
pub(crate) struct Names(Arc<Mutex<BTreeMap<String, Name>>>);

#[derive(Default)]
struct Name {
    addresses: Option<Vec<SocketAddr>>,
    in_flight_since: Option<Instant>,
    waiters: Vec<oneshot::Sender<Found>>,
}

impl Names {
    fn of_process() -> Names {
        static NAMES: LazyLock<Names> = LazyLock::new(Names::default);
        #[cfg(feature = "sim")]
        if let Some(here) = crate::world::simulated() {
            let process = (here.place.node, here.place.incarnation);
            return here.world.resolved.borrow_mut().entry(process).or_default().clone();
        }
        NAMES.clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a waiter. Also returns whether the caller must start the lookup.
    fn join(&self, host: &str) -> io::Result<(Lookup, bool)> {
        let mut names = self.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let idle = names
                .extract_if(.., |_host, name| name.in_flight_since.is_none())
                .next();
            idle.ok_or_else(|| io::Error::other("too many DNS lookups are in flight"))?;
        }
        let name = names.entry(host.to_owned()).or_default();
        let (waiter, result) = oneshot::channel();
        name.waiters.retain(|waiter| !waiter.is_closed());
        name.waiters.push(waiter);
        let is_first = name.in_flight_since.is_none();
        let lookup = Lookup {
            result,
            started: *name.in_flight_since.get_or_insert_with(Instant::now),
            previous: name.addresses.clone(),
        };
        Ok((lookup, is_first))
    }

    fn spawn(self, host: String) -> io::Result<()> {
        #[cfg(feature = "sim")]
        if crate::world::is_simulated() {
            crate::spawn(async move { self.finish(&host, &query_simulation(&host).await) });
            return Ok(());
        }
        let thread = std::thread::Builder::new().name("dns".to_owned()).spawn(move || {
            crate::low_priority::unpin_this_thread();
            self.finish(&host, &query_system(&host));
        });
        thread.map(drop)
    }

    fn finish(&self, host: &str, found: &Found) {
        let mut names = self.lock();
        let name = names.get_mut(host).expect("a name is kept during its lookup");
        name.in_flight_since = None;
        if is_conclusive(found) {
            name.addresses = found.as_ref().ok().cloned();
        }
        for waiter in name.waiters.drain(..) {
            let copy = found
                .as_ref()
                .cloned()
                .map_err(|error| io::Error::new(error.kind(), error.to_string()));
            let _cancelled = waiter.send(copy);
        }
    }
}

fn query_system(host: &str) -> Found {
    (host, 0).to_socket_addrs().map(Iterator::collect)
}

#[cfg(feature = "sim")]
async fn query_simulation(host: &str) -> Found {
    let Some((known, delay)) = crate::world::simulated().and_then(|here| here.host(host)) else {
        return query_system(host);
    };
    if !delay.is_zero() {
        crate::mark!("slow name lookup");
        crate::sleep(delay).await;
    }
    Ok(known.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_share_a_lookup_and_only_a_conclusive_result_replaces_the_addresses() {
        let (names, addresses) = (Names::default(), vec![SocketAddr::from(([10, 0, 0, 1], 0))]);
        assert!(names.join("a").unwrap().1);
        assert!(!names.join("a").unwrap().1);
        assert!(names.join("b").unwrap().1);
        let after = |found: Found| {
            names.finish("a", &found);
            names.join("a").unwrap().0.previous
        };
        assert_eq!(after(Ok(addresses.clone())).as_ref(), Some(&addresses));
        assert_eq!(
            after(Err(io::Error::other("Temporary failure in name resolution"))),
            Some(addresses)
        );
        assert_eq!(after(Err(io::Error::other("Name or service not known"))), None);
    }
}
